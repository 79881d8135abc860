//! The event loop's side of its I/O threads: which one gets a client, and what their reports mean.

use std::io;
use std::rc::Rc;

use kvorum_base::ConnId;
use kvorum_front::Event;
use kvorum_tls::stream::Stream;
use tokio::net::TcpStream;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::io_thread::{
    IoThread, OUTPUT_WINDOW_BYTES, Order, Orders, Report, Reports, WINDOW_STEP_BYTES,
};
use super::table::{Handed, Place, Socket, SocketId};
use super::{Host, Keeper, Sockets};

/// So many bring more requests than one event loop can serve. Further ones would only make batches smaller.
const IO_THREADS_MAX: usize = 8;

/// All I/O threads of a process: none if it uses one core. The windows of the connections bound the channels.
pub(crate) struct IoThreads {
    /// Each with the orders that this turn has for it.
    threads: Vec<(IoThread, Orders)>,
    /// Until [`relay_input`] takes it.
    reports: Option<UnboundedReceiver<Reports>>,
    /// The one that got the last client.
    last: usize,
    /// Clients whose pause has ended in this turn.
    pub(super) resumed: Vec<ConnId>,
}

impl IoThreads {
    /// Starts one for each core but that of the event loop.
    pub(super) fn start(cores: u16) -> io::Result<Self> {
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
        })
    }

    pub(crate) fn is_on(&self) -> bool {
        !self.threads.is_empty()
    }

    /// Chooses the thread of a new client, which watches its socket from now on.
    pub(super) fn assign(&mut self, socket: TcpStream) -> io::Result<(TcpStream, Option<usize>)> {
        if !self.is_on() {
            return Ok((socket, None));
        }
        self.last = (self.last + 1) % self.threads.len();
        let _there = self.threads[self.last].0.runtime.enter();
        Ok((TcpStream::from_std(socket.into_std()?)?, Some(self.last)))
    }

    /// Has that thread read and write it.
    pub(super) fn hand_over(&mut self, conn: ConnId, stream: Stream, thread: usize) -> Socket {
        let handed = Handed {
            conn,
            thread,
            writable_bytes: OUTPUT_WINDOW_BYTES,
            ..Handed::default()
        };
        self.order(&handed, Order::Open(stream));
        Socket::at(Place::Thread(handed))
    }

    #[inline]
    pub(super) fn order(&mut self, socket: &Handed, order: Order) {
        self.threads[socket.thread].1.push((socket.conn, order));
    }

    /// Sends each thread its orders, as one batch.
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

    /// Ends the threads, once they have given the last replies to the sockets.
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

/// Hands in what the I/O threads report.
pub(crate) async fn relay_input(keeper: Rc<impl Keeper>) {
    let mut reported = keeper.sockets().io.reports.take().expect("one relay");
    let mut batches = Vec::new();
    while reported.recv_many(&mut batches, usize::MAX).await > 0 {
        batches
            .drain(..)
            .for_each(|batch| keeper.sockets().take_reports(&batch));
        // The driver comes first; then ticks and the loop's own sockets, which a stream of reports would
        // starve.
        tokio::task::yield_now().await;
    }
}

impl<H: Host> Sockets<H> {
    fn take_reports(&mut self, batch: &Reports) {
        let mut bytes = &batch.bytes[..];
        for &(conn, report) in &batch.reports {
            let id = SocketId::Client(conn);
            match report {
                Report::Read(len) => {
                    self.count_read(len);
                    self.take_input(conn, bytes.split_off(..len).expect("reported bytes"), false);
                }
                Report::Ended => self.take_input(conn, &[], true),
                Report::Written(len) => {
                    if let Some(Socket {
                        place: Place::Thread(handed),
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
            }
        }
    }

    /// Hands a client's bytes, and perhaps their end, to the host. During a pause they wait, and so the
    /// window stays shut.
    fn take_input(&mut self, conn: ConnId, data: &[u8], has_ended: bool) {
        let Some(Socket {
            place: Place::Thread(handed),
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
            self.io.order(handed, Order::Read(bytes));
        }
        if !data.is_empty() {
            self.awake();
            self.step(Event::Bytes { conn, data });
        }
        if has_ended {
            self.step(Event::Ended { conn });
        }
    }

    /// Hands in what came during the pauses that have ended.
    pub(super) fn hand_in_resumed(&mut self) {
        while let Some(conn) = self.io.resumed.pop() {
            if let Some(Socket {
                place: Place::Thread(handed),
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
