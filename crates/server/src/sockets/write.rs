//! Writing to clients and links.
//!
//! The driver writes each connection's output once a turn, itself: waking a task for it would cost more
//! than the write. Only a socket that did not take everything gets a task, which ends when it has.

use std::io::{self, IoSlice};
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use kvorum_base::ConnId;
use kvorum_front::{Event, Front};
use kvorum_resp::OutBuf;
use kvorum_tls::stream::Writer;

use super::table::SocketId;
use super::{Host, Keeper, Sockets};
use crate::metrics::front::SocketMetrics;

/// Parts written at once.
const SLICES: usize = 64;
/// How long a connection that is to be closed may take its last output.
const CLOSE_PATIENCE: Duration = Duration::from_secs(10);

/// One system call. Most output is one part, and `send` is cheaper than `writev`, which passes the file
/// layer.
fn write_once(socket: &Writer, out: &OutBuf) -> io::Result<usize> {
    if let Some(only) = out.parts().next().filter(|part| part.len() == out.len()) {
        return socket.try_write(only);
    }
    let slices: Vec<_> = out.parts().take(SLICES).map(IoSlice::new).collect();
    socket.try_write_vectored(&slices)
}

/// Writes what the socket takes; says whether that was all.
fn write(
    front: &mut Front,
    id: SocketId,
    socket: &Writer,
    metrics: &SocketMetrics,
) -> io::Result<bool> {
    let (out, written) = match id {
        SocketId::Client(conn) => (front.output(conn), &metrics.client_bytes_out),
        SocketId::Link(link) => (front.link_output(link), &metrics.link_bytes_out),
    };
    // A connection that the front end has forgotten has nothing to say.
    let Some(out) = out else {
        return socket.try_flush();
    };
    while !out.is_empty() {
        match write_once(socket, out) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(len) => {
                out.advance(len);
                written.add(len as u64);
                if matches!(id, SocketId::Client(_)) {
                    metrics.client_writes.one();
                }
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
            Err(error) => return Err(error),
        }
    }
    socket.try_flush()
}

impl<H: Host> Sockets<H> {
    /// Writes a socket's output, in the driver. A blocked socket gets a task.
    pub(super) fn output(&mut self, keeper: &Rc<impl Keeper>, id: SocketId) {
        let Some(socket) = self.table.get(id).filter(|socket| !socket.blocked) else {
            return;
        };
        match write(self.host.front(), id, &socket.writer, &self.metrics) {
            Ok(true) => match id {
                _ if socket.closing => self.dead.push((id, String::new())),
                SocketId::Client(conn) if socket.paused => self.drained.push(conn),
                _ => {}
            },
            Ok(false) => {
                socket.blocked = true;
                let keeper = keeper.clone();
                tokio::task::spawn_local(std::future::poll_fn(move |context| {
                    keeper.sockets().poll_write(id, context)
                }));
            }
            Err(error) => self.dead.push((id, error.to_string())),
        }
    }

    /// Closes a client's connection once its output is written.
    pub(super) fn close_after_output(&mut self, keeper: &Rc<impl Keeper>, conn: ConnId) {
        let id = SocketId::Client(conn);
        let Some(socket) = self.table.get(id) else {
            return;
        };
        socket.closing = true;
        socket.paused = true;
        self.output(keeper, id);
        if self.table.get(id).is_some_and(|socket| socket.blocked) {
            let keeper = keeper.clone();
            tokio::task::spawn_local(async move {
                tokio::time::sleep(CLOSE_PATIENCE).await;
                keeper.sockets().close(id, "");
            });
        }
    }

    /// Goes on with a blocked socket's output.
    fn poll_write(&mut self, id: SocketId, context: &mut Context<'_>) -> Poll<()> {
        while let Some(socket) = self.table.get(id) {
            match write(self.host.front(), id, &socket.writer, &self.metrics) {
                Ok(true) if socket.closing => self.close(id, ""),
                Ok(true) => {
                    socket.blocked = false;
                    self.step(match id {
                        SocketId::Client(conn) => Event::Drained { conn },
                        SocketId::Link(link) => Event::LinkDrained { link },
                    });
                    break;
                }
                Ok(false) => {
                    if socket
                        .writer
                        .socket()
                        .poll_write_ready(context)
                        .is_pending()
                    {
                        return Poll::Pending;
                    }
                }
                Err(error) => self.close(id, &error.to_string()),
            }
        }
        Poll::Ready(())
    }
}
