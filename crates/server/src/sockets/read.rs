//! Reading from clients and links.
//!
//! Each connection has a task, and all share one scratch buffer: a read borrows it only within its poll, and
//! the core copies what it needs. Reading with `poll_read` matters: a read that does not fill the buffer
//! tells tokio that the socket is empty, where `try_read` would make one more system call after every
//! request.

use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};

use kvorum_base::ConnId;
use kvorum_front::Event;
use tokio::io::{AsyncRead, ReadBuf};

use super::table::SocketId;
use super::{Host, Keeper, Sockets};

pub(super) async fn read(keeper: Rc<impl Keeper>, id: SocketId) {
    while poll_fn(|context| keeper.sockets().poll_read(&keeper, id, context)).await {
        // Yield to the loop's main task, which may apply backpressure, and to timers and other sockets.
        tokio::task::yield_now().await;
    }
}

impl<H: Host> Sockets<H> {
    /// Reads until a read fills the scratch buffer or the connection ends. Returns true if input may be left.
    fn poll_read(
        &mut self,
        keeper: &Rc<impl Keeper>,
        id: SocketId,
        context: &mut Context<'_>,
    ) -> Poll<bool> {
        while let room = self.read_bytes_max(id)
            && let Some(socket) = self.table.get(id)
        {
            if socket.paused {
                socket.paused_reader = Some(context.waker().clone());
                return Poll::Pending;
            }
            let mut buffer = ReadBuf::new(&mut self.scratch[..room]);
            if let Err(error) =
                ready!(Pin::new(&mut socket.stream.reader).poll_read(context, &mut buffer))
            {
                self.close(id, &error.to_string());
                break;
            }
            let len = buffer.filled().len();
            if len == 0 {
                match id {
                    // The client may have closed only its sending side, so answer its requests first.
                    SocketId::Client(conn) => self.step(Event::Ended { conn }),
                    SocketId::Link(_) => self.close(id, "the node closed it"),
                }
                break;
            }
            self.hand_in(keeper, id, len);
            if len == room {
                return Poll::Ready(true);
            }
        }
        Poll::Ready(false)
    }

    fn read_bytes_max(&mut self, id: SocketId) -> usize {
        match id {
            SocketId::Client(conn) => self
                .host
                .front()
                .read_bytes_max(conn)
                .min(self.scratch.len()),
            SocketId::Link(_) => self.scratch.len(),
        }
    }

    /// Passes the first `len` bytes of the scratch buffer to the node or router, as this socket's input.
    fn hand_in(&mut self, keeper: &Rc<impl Keeper>, id: SocketId, len: usize) {
        self.report_clocks();
        self.take_mail(keeper);
        let event = match id {
            SocketId::Client(conn) => {
                self.metrics.client_reads.one();
                self.metrics.client_bytes_in.add(len as u64);
                Event::Bytes {
                    conn,
                    data: &self.scratch[..len],
                }
            }
            SocketId::Link(link) => Event::LinkBytes {
                link,
                data: &self.scratch[..len],
            },
        };
        self.host.receive(event, &mut self.effects);
        self.wakeup.notify();
    }

    /// Stops reading from a client, as backpressure.
    pub(super) fn pause(&mut self, conn: ConnId) {
        let Some(socket) = self.table.get(SocketId::Client(conn)) else {
            return;
        };
        socket.paused = true;
        // The client is paused because it had too much unsent output. If all of that has been written since,
        // report the buffer as drained now. No later write would do so, and the pause would never end.
        let output = self.host.front().output(conn);
        if !socket.blocked && output.is_none_or(|output| output.is_empty()) {
            self.drained.push(conn);
        }
    }

    pub(super) fn resume(&mut self, conn: ConnId) {
        let socket = self.table.get(SocketId::Client(conn));
        if let Some(socket) = socket.filter(|socket| !socket.closing) {
            socket.paused = false;
            socket
                .paused_reader
                .take()
                .into_iter()
                .for_each(Waker::wake);
        }
    }
}
