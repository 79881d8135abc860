//! Writing to clients and links.
//!
//! Once a turn the driver writes each connection's output. Waking a task would cost more than the write. Only
//! a full socket gets a task, which ends when all output is written.

use std::io;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use kvorum_base::ConnId;
use kvorum_front::Event;
use kvorum_resp::OutBuf;

use super::table::SocketId;
use super::wire::{CLOSE_TIMEOUT, write_all};
use super::{Host, Keeper, Sockets};

impl<H: Host> Sockets<H> {
    /// Writes a socket's output. If the socket is full, spawns a task for the rest.
    pub(super) fn output(&mut self, keeper: &Rc<impl Keeper>, id: SocketId) {
        if self.table.get(id).is_none_or(|socket| socket.blocked) {
            return;
        }
        let written = self.write(id);
        let socket = self.table.get(id).expect("just seen");
        match (written, id) {
            (Err(error), _) => self.dead.push((id, error.to_string())),
            _ if socket.blocked => {
                let keeper = keeper.clone();
                tokio::task::spawn_local(std::future::poll_fn(move |context| {
                    keeper.sockets().poll_write(id, context)
                }));
            }
            _ if socket.closing => self.dead.push((id, String::new())),
            (_, SocketId::Client(conn)) if socket.paused => self.drained.push(conn),
            _ => {}
        }
    }

    /// Writes as much output as the socket accepts. Marks it blocked if some is left.
    fn write(&mut self, id: SocketId) -> io::Result<()> {
        let Some(socket) = self.table.get(id) else {
            return Ok(());
        };
        let (front, metrics) = (self.host.front(), &self.metrics);
        let (out, written) = match id {
            SocketId::Client(conn) => (front.output(conn), &metrics.client_bytes_out),
            SocketId::Link(link) => (front.link_output(link), &metrics.link_bytes_out),
        };
        // A connection that the state machine has already dropped has no output.
        let mut nothing = OutBuf::new();
        let out = out.unwrap_or(&mut nothing);
        let count = |len| {
            written.add(len as u64);
            if matches!(id, SocketId::Client(_)) {
                metrics.client_writes.one();
            }
        };
        socket.blocked = !write_all(&socket.stream.writer, out, count)?;
        Ok(())
    }

    /// Closes a client's connection once its output is written.
    pub(super) fn close_after_output(&mut self, keeper: &Rc<impl Keeper>, conn: ConnId) {
        let id = SocketId::Client(conn);
        // The request to close may repeat with each new message. Ignore repeats, so that only one timer
        // starts.
        let Some(socket) = self.table.get(id).filter(|socket| !socket.closing) else {
            return;
        };
        socket.closing = true;
        socket.paused = true;
        self.output(keeper, id);
        if self.table.get(id).is_some_and(|socket| socket.blocked) {
            let keeper = keeper.clone();
            tokio::task::spawn_local(async move {
                tokio::time::sleep(CLOSE_TIMEOUT).await;
                keeper.sockets().close(id, "");
            });
        }
    }

    /// Writes more of a full socket's output, and notifies the state machine once all is written.
    fn write_on(&mut self, id: SocketId) {
        if let Err(error) = self.write(id) {
            return self.close(id, &error.to_string());
        }
        match (self.table.get(id).filter(|socket| !socket.blocked), id) {
            (None, _) => {}
            (Some(socket), _) if socket.closing => self.close(id, ""),
            (_, SocketId::Client(conn)) => self.step(Event::Drained { conn }),
            (_, SocketId::Link(link)) => self.step(Event::LinkDrained { link }),
        }
    }

    /// Continues to write a blocked socket whenever it is writable, until all is written.
    fn poll_write(&mut self, id: SocketId, context: &mut Context<'_>) -> Poll<()> {
        while let Some(socket) = self.table.get(id).filter(|socket| socket.blocked) {
            // Ignore an error here: the write reports it.
            let _ = ready!(socket.stream.writer.socket().poll_write_ready(context));
            if self.clocks.is_awake {
                // The replies of this turn must follow its mail to other threads.
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            self.write_on(id);
        }
        Poll::Ready(())
    }
}
