//! An I/O thread: it reads, decrypts, encrypts and writes the sockets of some clients.
//!
//! Its loop has the shape of the event loop. It reads all sockets that are ready, and then reports them in
//! one batch. It gets one batch of orders for a turn of the event loop. With nothing to do it waits in the
//! kernel.
//!
//! To the front end it is only a larger buffer of the socket. Each direction of a connection has a window, as
//! in TCP, so neither side can run far ahead of the other.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};
use std::thread::JoinHandle;
use std::time::Duration;

use kvorum_base::ConnId;
use kvorum_resp::OutBuf;
use kvorum_tls::stream::{Reader, Stream, Writer};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::runtime::Handle;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::{AbortHandle, JoinSet, spawn_local, yield_now};
use tokio::time::timeout;

use super::runtime::{run_driver, runtime};
use super::wakeup::Wakeup;
use super::wire::{CLOSE_TIMEOUT, SCRATCH_BYTES, write_all};

/// The input window: the bytes that may be read from a client before the event loop has consumed them.
pub(super) const INPUT_WINDOW_BYTES: usize = SCRATCH_BYTES;
/// The most output bytes for one client that an I/O thread buffers (its flow-control window).
pub(super) const OUTPUT_WINDOW_BYTES: usize = 1 << 20;
/// The flow-control windows between threads are refilled in steps of at least this size, to save messages.
pub(super) const WINDOW_STEP_BYTES: usize = 64 << 10;

/// An I/O thread sends its socket events to the event loop without waiting for more once it has this many.
const REPORTS_ENOUGH: usize = 16;
/// How long closed connections may take to flush their output when the process ends.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// An instruction from the event loop about one connection.
#[derive(Debug)]
pub(super) enum SocketCommand {
    Open(Stream),
    Write(OutBuf),
    /// Opens the input window: this many more bytes may be read.
    Read(usize),
    /// Flush the buffered output, and close.
    Close,
    /// Return the socket to the event loop, unless output is still buffered.
    Recall,
}

/// An event at one connection, for the event loop.
#[derive(Debug)]
pub(super) enum Report {
    /// This many bytes were read from the connection. They are the next ones in `Reports::bytes`.
    Read(usize),
    Ended,
    /// This many more bytes were written to the socket.
    Written(usize),
    Failed,
    /// The answer to [`SocketCommand::Recall`]; `None` if the thread keeps the socket.
    Recalled(Option<Box<Stream>>),
}

#[derive(Default, Debug)]
pub(super) struct Reports {
    pub(super) reports: Vec<(ConnId, Report)>,
    pub(super) bytes: Vec<u8>,
}

pub(super) type Orders = Vec<(ConnId, SocketCommand)>;

/// The event loop's handle on an I/O thread. The thread ends when it has executed its last instructions.
#[derive(Debug)]
pub(super) struct IoThread {
    pub(super) orders: UnboundedSender<Orders>,
    /// The thread's runtime, with which its sockets must be registered.
    pub(super) runtime: Handle,
    pub(super) running: JoinHandle<()>,
}

struct Connection {
    conn: ConnId,
    reader: Reader,
    writer: Writer,
    /// The handle that aborts the reading task. `writing` does so for the task that waits on a full socket.
    reading: AbortHandle,
    writing: Option<AbortHandle>,
    /// Flow control: how many more bytes may be read. At 0, `waiting_reader` waits for the event loop.
    readable_bytes: usize,
    waiting_reader: Option<Waker>,
    out: OutBuf,
    unreported_bytes: usize,
}

/// The state that the tasks of an I/O thread share.
struct Connections {
    open: Vec<Option<Box<Connection>>>,
    scratch: Box<[u8]>,
    /// The tasks that write the last output of closed connections.
    closing: JoinSet<()>,
    batch: Reports,
    wakeup: Rc<Wakeup>,
}

impl IoThread {
    pub(super) fn start(number: usize, reports: UnboundedSender<Reports>) -> io::Result<Self> {
        let (orders, ordered) = unbounded_channel();
        let (tell, started) = std::sync::mpsc::channel();
        let thread = std::thread::Builder::new().name(format!("kvorum-io-{number}"));
        let running = thread.spawn(move || match runtime() {
            Ok(runtime) => {
                let _ = tell.send(Ok(runtime.handle().clone()));
                let _ = runtime.block_on(run_driver(serve(ordered, reports)));
            }
            Err(error) => drop(tell.send(Err(error))),
        })?;
        let runtime = started.recv().map_err(io::Error::other)??;
        Ok(Self {
            orders,
            runtime,
            running,
        })
    }
}

async fn serve(mut ordered: UnboundedReceiver<Orders>, reports: UnboundedSender<Reports>) {
    let wakeup = Rc::<Wakeup>::default();
    let shared = Rc::new(RefCell::new(Connections {
        open: Vec::new(),
        scratch: vec![0; SCRATCH_BYTES].into_boxed_slice(),
        closing: JoinSet::new(),
        batch: Reports::default(),
        wakeup: wakeup.clone(),
    }));
    spawn_local(report(shared.clone(), wakeup, reports));
    let mut batches = Vec::new();
    while ordered.recv_many(&mut batches, usize::MAX).await > 0 {
        for (conn, order) in batches.drain(..).flatten() {
            shared.borrow_mut().carry_out(&shared, conn, order);
        }
        // Yield, or a stream of instructions from the event loop would keep the sockets from being read.
        yield_now().await;
    }
    let closing = std::mem::take(&mut shared.borrow_mut().closing);
    let _ = timeout(STOP_TIMEOUT, closing.join_all()).await;
}

/// Sends the collected socket events to the event loop once no further socket is ready, or there are enough.
/// Each batch costs the event loop a wake-up, which takes as long as several requests.
async fn report(
    shared: Rc<RefCell<Connections>>,
    wakeup: Rc<Wakeup>,
    reports: UnboundedSender<Reports>,
) {
    loop {
        wakeup.wait().await;
        let mut seen = 0;
        while let count @ ..REPORTS_ENOUGH = { shared.borrow().batch.reports.len() }
            && count > seen
        {
            seen = count;
            yield_now().await;
        }
        let batch = std::mem::take(&mut shared.borrow_mut().batch);
        if !batch.reports.is_empty() && reports.send(batch).is_err() {
            return;
        }
    }
}

impl Connections {
    fn carry_out(&mut self, shared: &Rc<RefCell<Self>>, conn: ConnId, order: SocketCommand) {
        let at = conn.index as usize;
        match order {
            SocketCommand::Open(Stream { reader, writer }) => {
                let shared = shared.clone();
                let read = poll_fn(move |context| shared.borrow_mut().poll_read(at, context));
                self.open.resize_with(self.open.len().max(at + 1), || None);
                self.open[at] = Some(Box::new(Connection {
                    conn,
                    reader,
                    writer,
                    reading: spawn_local(read).abort_handle(),
                    writing: None,
                    readable_bytes: INPUT_WINDOW_BYTES,
                    waiting_reader: None,
                    out: OutBuf::new(),
                    unreported_bytes: 0,
                }));
            }
            // Ignore an instruction for a socket that this thread has meanwhile returned to the event loop.
            _ if !matches!(self.open.get(at), Some(Some(open)) if open.conn == conn) => {}
            SocketCommand::Recall if self.get(at).writing.is_some() => {
                self.report(at, Report::Recalled(None));
            }
            SocketCommand::Recall => {
                let Connection {
                    reader,
                    writer,
                    reading,
                    ..
                } = *self.open[at].take().expect("an open connection");
                reading.abort();
                let stream = Some(Box::new(Stream { reader, writer }));
                self.batch.reports.push((conn, Report::Recalled(stream)));
                self.wakeup.notify();
            }
            SocketCommand::Write(out) if self.get(at).writing.is_some() => {
                self.get(at).out.append(out);
            }
            SocketCommand::Write(out) => {
                self.get(at).out = out;
                if !self.write(at) {
                    let shared = shared.clone();
                    let write = poll_fn(move |context| shared.borrow_mut().poll_write(at, context));
                    self.get(at).writing = Some(spawn_local(write).abort_handle());
                }
            }
            SocketCommand::Read(bytes) => {
                self.get(at).readable_bytes += bytes;
                self.get(at)
                    .waiting_reader
                    .take()
                    .into_iter()
                    .for_each(Waker::wake);
            }
            SocketCommand::Close => self.open[at]
                .take()
                .expect("an open connection")
                .close(&mut self.closing),
        }
    }

    /// Returns an open connection. This cannot fail: when a connection is removed, its tasks end too.
    fn get(&mut self, at: usize) -> &mut Connection {
        self.open[at].as_mut().expect("an open connection")
    }

    fn report(&mut self, at: usize, report: Report) {
        let conn = self.get(at).conn;
        self.batch.reports.push((conn, report));
        self.wakeup.notify();
    }

    fn poll_read(&mut self, at: usize, context: &mut Context<'_>) -> Poll<()> {
        let end = loop {
            let room = self.get(at).readable_bytes;
            if room == 0 {
                self.get(at).waiting_reader = Some(context.waker().clone());
                return Poll::Pending;
            }
            let mut buffer = ReadBuf::new(&mut self.scratch[..room]);
            let reader = &mut self.open[at].as_mut().expect("an open connection").reader;
            let len = match ready!(Pin::new(reader).poll_read(context, &mut buffer)) {
                Err(_) => break Report::Failed,
                Ok(()) if buffer.filled().is_empty() => break Report::Ended,
                Ok(()) => buffer.filled().len(),
            };
            self.batch.bytes.extend_from_slice(&self.scratch[..len]);
            self.get(at).readable_bytes -= len;
            self.report(at, Report::Read(len));
        };
        self.report(at, end);
        Poll::Ready(())
    }

    /// Writes output until the socket is full. Returns true if nothing is left to write.
    fn write(&mut self, at: usize) -> bool {
        let Connection {
            writer,
            out,
            unreported_bytes,
            ..
        } = self.get(at);
        let written = write_all(writer, out, |len| *unreported_bytes += len);
        if written.is_err() {
            self.report(at, Report::Failed);
        } else if *unreported_bytes >= WINDOW_STEP_BYTES {
            let bytes = std::mem::take(unreported_bytes);
            self.report(at, Report::Written(bytes));
        }
        written.unwrap_or(true)
    }

    /// Continues to write a full socket's output whenever the socket is writable.
    fn poll_write(&mut self, at: usize, context: &mut Context<'_>) -> Poll<()> {
        while !self.write(at) {
            // Ignore an error here: the next write reports it.
            let _ = ready!(self.get(at).writer.socket().poll_write_ready(context));
        }
        self.get(at).writing = None;
        Poll::Ready(())
    }
}

impl Connection {
    fn close(self, closing: &mut JoinSet<()>) {
        let Self {
            writer,
            reading,
            writing,
            mut out,
            ..
        } = self;
        reading.abort();
        if let Some(writing) = writing {
            writing.abort();
            let write = async move {
                while !write_all(&writer, &mut out, drop)? {
                    writer.socket().writable().await?;
                }
                io::Result::Ok(())
            };
            while closing.try_join_next().is_some() {}
            closing.spawn_local(async { drop(timeout(CLOSE_TIMEOUT, write).await) });
        }
    }
}
