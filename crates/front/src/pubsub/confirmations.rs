//! Replies to SUBSCRIBE that wait until the other nodes know of the subscription ([`super::reporter`]).
//!
//! The subscription itself takes effect immediately, so a client that PUBLISH has counted gets the message.
//! Only its confirmation waits, for at most [`CONFIRMATION_MS_MAX`]. Further subscriptions of the connection
//! continue meanwhile and are acknowledged together: a router that resubscribes sends thousands.
//!
//! - A client's confirmation keeps its position in the connection, and later replies and messages queue
//!   behind it.
//! - A router's link is sent its confirmation later, as a push. Messages for the router's other clients must
//!   not wait, and the router would take a PING without an answer for a dead node.

use std::collections::VecDeque;

use kvorum_base::ConnId;
use kvorum_resp::{OutBuf, Replies};

use super::listeners::Listeners;
use crate::context::Context;
use crate::limits::CONFIRMATION_MS_MAX;
use crate::request::RequestId;

#[derive(Debug)]
enum Reply {
    /// The confirmation is held back in the client's connection, as the reply with this sequence number.
    Withheld(u32),
    /// The encoded confirmations for a router, which gets them as pushes.
    Pushes(OutBuf),
}

#[derive(Debug)]
struct Waiting {
    conn: ConnId,
    reply: Reply,
    epoch: u64,
    since_tick: u64,
}

/// The pending SUBSCRIBE confirmations. They are sent in order, since a router matches them by counting.
#[derive(Default, Debug)]
pub(super) struct Confirmations {
    waiting: VecDeque<Waiting>,
}

impl Confirmations {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Builds a SUBSCRIBE confirmation, and withholds it until the other nodes know of the subscription,
    /// which they show by acknowledging the sequence number `epoch`.
    pub(super) fn withhold(
        &mut self,
        cx: &mut Context,
        request_id: RequestId,
        epoch: u64,
        write: impl FnOnce(&mut Replies<'_>),
    ) {
        let (conn, seq) = request_id.key();
        let client = &mut cx.clients[conn];
        let reply = if client.is_link() {
            let mut pushes = OutBuf::new();
            write(&mut Replies::client(
                &mut pushes,
                client.connection.version(seq),
            ));
            client.connection.skip_reply(seq);
            Reply::Pushes(pushes)
        } else {
            client.connection.withhold(seq, write);
            client.withheld_count += 1;
            Reply::Withheld(seq)
        };
        self.waiting.push_back(Waiting {
            conn,
            reply,
            epoch,
            since_tick: cx.env.now_tick,
        });
    }

    /// Confirms the SUBSCRIBEs numbered up to `epoch`, which all other nodes now know of. Also confirms those
    /// that have waited so long that no node still filters messages by this node's earlier list of
    /// subscriptions.
    pub(super) fn release(&mut self, cx: &mut Context, listeners: &mut Listeners, epoch: u64) {
        while let Some(first) = self.waiting.front()
            && (first.epoch <= epoch || cx.env.ms_since(first.since_tick) >= CONFIRMATION_MS_MAX)
        {
            let Waiting { conn, reply, .. } = self.waiting.pop_front().expect("the first");
            listeners.note_confirmed(conn, cx.env.now_tick);
            match reply {
                Reply::Pushes(pushes) => cx
                    .clients
                    .notice(conn, |replies| replies.encoded(&pushes.to_vec())),
                Reply::Withheld(seq) => {
                    if let Some(client) = cx.clients.touch(conn) {
                        client.connection.release(seq);
                        client.withheld_count -= 1;
                        if !client.held.is_empty() || !client.backlog.is_empty() {
                            cx.clients.resumed.insert(conn);
                        }
                    }
                }
            }
        }
    }
}
