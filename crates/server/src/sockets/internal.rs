//! Internal clients without a socket: the commands that the control thread runs for HTTP callers.
//!
//! To the front end each is a one-Redis client that sends one pipeline and ends. So it has the same routing
//! and the same permission checks as any other, whichever ports the node has opened.

use kvorum_base::ConnId;
use kvorum_front::{Event, PortMode};
use tokio::sync::oneshot;

use super::table::SocketId;
use super::{Host, Sockets};

/// If an in-process client's replies exceed this size, the client is closed and gets none of them.
const REPLY_BYTES_MAX: usize = 16 << 20;

/// The requests of one in-process client, which has no socket.
#[derive(Debug)]
pub struct Pipeline {
    /// The caller's address, for CLIENT LIST and the logs.
    pub(crate) address: String,
    /// Whether the caller has proved the cluster's secret.
    pub(crate) is_trusted: bool,
    pub(crate) requests: Vec<u8>,
    pub(crate) reply_to: oneshot::Sender<Vec<u8>>,
}

/// The replies that an in-process client has received so far, and the channel that will deliver them.
pub(super) struct Collected {
    replies: Vec<u8>,
    reply_to: oneshot::Sender<Vec<u8>>,
}

impl<H: Host> Sockets<H> {
    /// Runs the pipeline on a new client that has no socket. Only the event loop's main task calls this.
    pub(crate) fn open_internal(&mut self, pipeline: Pipeline) {
        let Pipeline {
            address,
            is_trusted,
            requests,
            reply_to,
        } = pipeline;
        let conn = self.table.reserve();
        self.internal.insert(
            conn,
            Collected {
                replies: Vec::new(),
                reply_to,
            },
        );
        self.report_clocks();
        self.deliver(Event::Opened {
            conn,
            address: &address,
            local_address: &address,
            mode: PortMode::Redis,
        });
        self.host.front().mark_internal(conn, is_trusted);
        self.deliver(Event::Bytes {
            conn,
            data: &requests,
        });
        self.deliver(Event::Ended { conn });
    }

    /// Appends an internal client's pending output to its collected replies.
    pub(super) fn collect(&mut self, conn: ConnId) {
        let (Some(collected), Some(output)) =
            (self.internal.get_mut(&conn), self.host.front().output(conn))
        else {
            return;
        };
        if collected.replies.len() + output.len() > REPLY_BYTES_MAX {
            collected.replies.clear();
            return self.dead.push((SocketId::Client(conn), String::new()));
        }
        collected.replies.extend(output.to_vec());
        output.advance(output.len());
        self.drained.push(conn);
    }

    /// Delivers a closed client's replies, if it is an internal one.
    pub(super) fn finish_internal(&mut self, conn: ConnId) {
        if let Some(Collected { replies, reply_to }) = self.internal.remove(&conn) {
            // Sending fails if the requester has stopped waiting, which is harmless.
            let _ = reply_to.send(replies);
        }
    }
}
