//! Reading from the event loop's own sockets: links, and the clients that no I/O thread has.
//!
//! One task for each connection, and one buffer for all of them: a read borrows the shared scratch only
//! within its poll, and the core takes from it what it needs. Reading with `poll_read` matters: a read
//! that does not fill the buffer tells tokio that the socket is empty, where `try_read` would ask the
//! kernel once more after every request.

use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};

use kvorum_base::ConnId;
use kvorum_front::Event;
use kvorum_tls::stream::Reader;
use tokio::io::{AsyncRead, ReadBuf};

use super::table::{Place, SocketId};
use super::{Host, Keeper, Sockets};

/// Reads until the connection ends.
pub(super) async fn read(keeper: Rc<impl Keeper>, id: SocketId, reader: Reader) {
    if let Some(Place::Here(own)) = keeper.sockets().table.get(id).map(|one| &mut one.place) {
        own.reader = Some(reader);
    }
    while poll_fn(|context| keeper.sockets().poll_read(id, context)).await {
        // The driver comes first, which may pause it; then ticks and the sockets that are ready by now.
        tokio::task::yield_now().await;
    }
}

impl<H: Host> Sockets<H> {
    /// Reads until the scratch was full or the connection has ended; says whether more may be waiting.
    fn poll_read(&mut self, id: SocketId, context: &mut Context<'_>) -> Poll<bool> {
        while let Some(socket) = self.table.get(id)
            && let Place::Here(own) = &mut socket.place
            && let Some(reader) = &mut own.reader
        {
            if socket.paused {
                own.paused_reader = Some(context.waker().clone());
                return Poll::Pending;
            }
            let mut buffer = ReadBuf::new(&mut self.scratch);
            if let Err(error) = ready!(Pin::new(reader).poll_read(context, &mut buffer)) {
                self.close(id, &error.to_string());
                break;
            }
            let len = buffer.filled().len();
            if len == 0 {
                match id {
                    // It may still read: what it asked for is answered first.
                    SocketId::Client(conn) => self.step(Event::Ended { conn }),
                    SocketId::Link(_) => self.close(id, "the node closed it"),
                }
                break;
            }
            self.hand_in(id, len);
            if len == self.scratch.len() {
                return Poll::Ready(true);
            }
        }
        Poll::Ready(false)
    }

    /// Hands the first `len` bytes of the scratch to the host.
    fn hand_in(&mut self, id: SocketId, len: usize) {
        self.tell_clocks();
        let event = match id {
            SocketId::Client(conn) => {
                self.count_read(len);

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
        self.host.hear(event, &mut self.effects);
        self.wakeup.notify();
    }

    pub(super) fn count_read(&self, len: usize) {
        self.metrics.client_reads.one();
        self.metrics.client_bytes_in.add(len as u64);
    }

    /// A client is not to be read.
    pub(super) fn pause(&mut self, conn: ConnId) {
        let Some(socket) = self.table.get(SocketId::Client(conn)) else {
            return;
        };
        socket.paused = true;
        // The front end judged by what waited before the write. If the socket took all of it at once,
        // nothing else would tell the front end, and the pause would never end.
        let output = self.host.front().output(conn);
        if !socket.blocked && output.is_none_or(|output| output.is_empty()) {
            self.drained.push(conn);
        }
    }

    /// A client is to be read again.
    pub(super) fn resume(&mut self, conn: ConnId) {
        let socket = self.table.get(SocketId::Client(conn));
        if let Some(socket) = socket.filter(|socket| !socket.closing) {
            socket.paused = false;
            match &mut socket.place {
                Place::Here(own) => own.paused_reader.take().into_iter().for_each(Waker::wake),
                Place::Thread(_) => self.io.resumed.push(conn),
            }
        }
    }
}
