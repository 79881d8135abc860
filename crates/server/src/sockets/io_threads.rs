//! The event loop's side of its I/O threads: assigning clients to them, and handling their reports.

use std::io;
use std::rc::Rc;

use kvorum_base::ConnId;
use kvorum_front::Event;
use kvorum_tls::stream::Stream;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::demand::Demand;
use super::io_thread::{
    IoThread, OUTPUT_WINDOW_BYTES, Orders, Report, Reports, SocketCommand, WINDOW_STEP_BYTES,
};
use super::read::read;
use super::table::{Handed, Socket, SocketId, SocketOwner};
use super::{Host, Keeper, Sockets};

/// The most I/O threads. This many saturate the event loop; more would only send it smaller batches.
const IO_THREADS_MAX: usize = 8;

/// At most this many sockets change their thread in a second: each costs the event loop two system calls.
const MOVED_AT_ONCE: usize = 2000;

/// All I/O threads of a process: none if it uses one core. Their channels need no bound, since each
/// connection has flow control.
pub(crate) struct IoThreads {
    /// Each I/O thread, with the instructions for it that this iteration of the event loop has queued.
    threads: Vec<(IoThread, Orders)>,
    /// The receiver of the threads' reports, until [`relay_input`] takes it.
    reports: Option<UnboundedReceiver<Reports>>,
    /// The index of the thread that got the last client.
    last: usize,
    /// Clients from which reading has resumed, after backpressure, in this iteration of the event loop.
    pub(super) resumed: Vec<ConnId>,
    /// The load measurement that turns the threads on and off; `None` if they are always used.
    demand: Option<Demand>,
    is_wanted: bool,
}

impl IoThreads {
    /// Starts one I/O thread for each core except the event loop's.
    pub(super) fn start(cores: u16, is_on_demand: bool) -> io::Result<Self> {
        let (sender, reports) = unbounded_channel();
        let start = |number| Ok((IoThread::start(number, sender.clone())?, Orders::new()));
        Ok(Self {
            threads: (1..cores.into())
                .take(IO_THREADS_MAX)
                .map(start)
                .collect::<io::Result<_>>()?,
            reports: Some(reports),
            last: 0,
            resumed: Vec::new(),
            demand: (is_on_demand && cores > 1).then(|| Demand::new(cores)),
            is_wanted: !is_on_demand,
        })
    }

    /// Returns true if clients are currently assigned to the I/O threads.
    pub(crate) fn is_on(&self) -> bool {
        !self.threads.is_empty() && self.is_wanted
    }

    fn next_thread(&mut self) -> usize {
        self.last = (self.last + 1) % self.threads.len();
        self.last
    }

    /// Chooses an I/O thread for a new client, if any are in use, and moves the socket to its runtime.
    pub(super) fn assign(&mut self, socket: TcpStream) -> io::Result<(TcpStream, Option<usize>)> {
        if !self.is_on() {
            return Ok((socket, None));
        }
        let thread = self.next_thread();
        let _there = self.threads[thread].0.runtime.enter();
        Ok((TcpStream::from_std(socket.into_std()?)?, Some(thread)))
    }

    /// Passes a client's socket to an I/O thread, which reads and writes it from now on.
    pub(super) fn hand_over(&mut self, conn: ConnId, stream: Stream, thread: usize) -> Socket {
        let handed = Handed {
            conn,
            thread,
            writable_bytes: OUTPUT_WINDOW_BYTES,
            ..Handed::default()
        };
        self.order(&handed, SocketCommand::Open(stream));
        Socket::at(SocketOwner::Thread(handed))
    }

    /// Moves a socket of the event loop to a thread.
    fn take_over(&mut self, conn: ConnId, socket: &mut Socket) {
        let thread = self.next_thread();
        let SocketOwner::Here(own) =
            std::mem::replace(&mut socket.owner, SocketOwner::Thread(Handed::default()))
        else {
            unreachable!("the caller looked");
        };
        let (reader, writer) = (own.reader.expect("the caller looked"), own.writer);
        let mut stream = Stream { reader, writer };
        stream.move_to(&self.threads[thread].0.runtime);
        *socket = self.hand_over(conn, stream, thread);
    }

    #[inline]
    pub(super) fn order(&mut self, socket: &Handed, order: SocketCommand) {
        self.threads[socket.thread].1.push((socket.conn, order));
    }

    /// Sends each thread its collected instructions, as one batch.
    pub(super) fn send_orders(&mut self) {
        for (thread, orders) in self
            .threads
            .iter_mut()
            .filter(|(_, orders)| !orders.is_empty())
        {
            let batch = std::mem::replace(orders, Vec::with_capacity(orders.len()));
            thread
                .orders
                .send(batch)
                .expect("a thread ends only when it is stopped");
        }
    }

    /// Stops the threads, once they have written the last replies to the sockets.
    pub(crate) fn stop(&mut self) {
        self.send_orders();
        let ending: Vec<_> = self
            .threads
            .drain(..)
            .map(|(thread, _)| thread.running)
            .collect();
        ending.into_iter().for_each(|thread| drop(thread.join()));
    }
}

/// Passes the I/O threads' socket events to the node or router, for ever.
pub(crate) async fn relay_input(keeper: Rc<impl Keeper>) {
    let mut reported = keeper.sockets().io.reports.take().expect("one relay");
    let mut batches = Vec::new();
    while reported.recv_many(&mut batches, usize::MAX).await > 0 {
        batches
            .drain(..)
            .for_each(|batch| keeper.sockets().take_reports(&keeper, batch));
        // Yield, or a stream of socket events from the I/O threads would starve the loop's other tasks.
        tokio::task::yield_now().await;
    }
}

impl<H: Host> Sockets<H> {
    /// Moves sockets to the I/O threads or back, as the load demands. Called about once a second.
    pub(super) fn follow_demand(&mut self) {
        // Move nothing during a shutdown: a socket in transit would not get its last replies.
        if !self.host.front().is_stopping()
            && let Some(wants_threads) = self.io.demand.as_mut().map(Demand::measure)
        {
            self.place_sockets(wants_threads);
        }
    }

    /// Moves sockets to the I/O threads or back, except those that are paused, blocked or closing.
    pub(crate) fn place_sockets(&mut self, wants_threads: bool) {
        self.io.is_wanted = wants_threads;
        let is_on = self.io.is_on();
        let misplaced = self.table.client_ids().filter(|(_, socket)| {
            let is_calm = !(socket.paused || socket.blocked || socket.closing);
            match &socket.owner {
                SocketOwner::Here(own) => is_on && is_calm && own.reader.is_some(),
                SocketOwner::Thread(handed) => !is_on && is_calm && !handed.is_recalled,
            }
        });
        for conn in Vec::from_iter(misplaced.map(|(conn, _)| conn).take(MOVED_AT_ONCE)) {
            let socket = self.table.get(SocketId::Client(conn)).expect("just seen");
            if let SocketOwner::Thread(handed) = &mut socket.owner {
                handed.is_recalled = true;
                self.io.order(handed, SocketCommand::Recall);
            } else {
                self.io.take_over(conn, socket);
            }
        }
        self.io.send_orders();
    }

    /// Adopts a socket that its I/O thread has returned.
    fn take_back(&mut self, keeper: &Rc<impl Keeper>, conn: ConnId, stream: Option<Box<Stream>>) {
        let id = SocketId::Client(conn);
        let Some(socket) = self.table.get(id) else {
            return;
        };
        let SocketOwner::Thread(handed) = &mut socket.owner else {
            unreachable!("only a thread's socket is recalled");
        };
        handed.is_recalled = false;
        let Some(mut stream) = stream else {
            if socket.blocked {
                self.write_on(id);
            }
            return self.wakeup.notify();
        };
        stream.move_to(&Handle::current());
        let Stream { reader, writer } = *stream;
        let unread = std::mem::take(&mut handed.unread);
        socket.owner = Socket::here(writer, read(keeper.clone(), id, reader)).owner;
        if std::mem::take(&mut socket.blocked) {
            self.output(keeper, id);
        }
        // Deliver the bytes that the I/O thread has read ahead. An EOF is left for the next read to find.
        if !unread.is_empty() {
            self.report_clocks();
            self.deliver(Event::Bytes {
                conn,
                data: &unread,
            });
        }
        self.wakeup.notify();
    }

    fn take_reports(&mut self, keeper: &Rc<impl Keeper>, batch: Reports) {
        if !batch.bytes.is_empty() {
            // Tell the state machine the time only once: all input in `batch` has already been received.
            self.report_clocks();
        }
        let mut bytes = &batch.bytes[..];
        for (conn, report) in batch.reports {
            let id = SocketId::Client(conn);
            match report {
                Report::Read(len) => {
                    self.count_read(len);
                    self.take_input(conn, bytes.split_off(..len).expect("reported bytes"), false);
                }
                Report::Ended => self.take_input(conn, &[], true),
                Report::Written(len) => {
                    if let Some(Socket {
                        owner: SocketOwner::Thread(handed),
                        blocked,
                        ..
                    }) = self.table.get(id)
                    {
                        handed.writable_bytes += len;
                        if *blocked {
                            self.write_on(id);
                            self.wakeup.notify();
                        }
                    }
                }
                Report::Failed => self.close(id, ""),
                Report::Recalled(stream) => self.take_back(keeper, conn, stream),
            }
        }
    }

    /// Passes a client's input, and perhaps its end, to the node or router. If the client is paused by
    /// backpressure, buffers the input instead, and the I/O thread soon stops reading.
    fn take_input(&mut self, conn: ConnId, data: &[u8], has_ended: bool) {
        let Some(Socket {
            owner: SocketOwner::Thread(handed),
            paused,
            ..
        }) = self.table.get(SocketId::Client(conn))
        else {
            return;
        };
        if *paused {
            handed.unread.extend_from_slice(data);
            handed.has_ended |= has_ended;
            return;
        }
        handed.taken_bytes += data.len();
        if handed.taken_bytes >= WINDOW_STEP_BYTES {
            let bytes = std::mem::take(&mut handed.taken_bytes);
            self.io.order(handed, SocketCommand::Read(bytes));
        }
        if !data.is_empty() {
            self.step(Event::Bytes { conn, data });
        }
        if has_ended {
            self.step(Event::Ended { conn });
        }
    }

    /// Passes on the buffered input of clients that are no longer paused by backpressure.
    pub(super) fn hand_in_resumed(&mut self) {
        while let Some(conn) = self.io.resumed.pop() {
            if let Some(Socket {
                owner: SocketOwner::Thread(handed),
                ..
            }) = self.table.get(SocketId::Client(conn))
            {
                let (unread, has_ended) = (
                    std::mem::take(&mut handed.unread),
                    std::mem::take(&mut handed.has_ended),
                );
                self.take_input(conn, &unread, has_ended);
            }
        }
    }
}
