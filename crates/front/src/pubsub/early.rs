//! Messages that reach a router before the node has confirmed a client's subscription.
//!
//! PUBLISH counts a subscriber as soon as the node has its SUBSCRIBE, but the node confirms that only once
//! the other nodes know. A publisher that was told of a receiver relies on the delivery. So the router keeps
//! such messages, and sends them behind the client's confirmation.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::ConnId;
use kvorum_resp::Args;

use super::listeners::{Kind, Message};
use super::names::Names;
use crate::limits::LISTENER_BYTES_MAX;
use crate::request::RequestId;

/// At a router: a client's SUBSCRIBE that waits for a node to confirm it.
#[derive(Debug)]
pub(super) struct Pending {
    pub(super) seq: u32,
    kind: Kind,
    names: Vec<Vec<u8>>,
    /// The buffered messages, each with the pattern that it matches if the client subscribes to patterns.
    pub(super) messages: Vec<(Message, Option<Vec<u8>>)>,
    bytes: usize,
}

#[derive(Default, Debug)]
pub(super) struct EarlyMessages {
    /// Each client's unconfirmed SUBSCRIBE. It has at most one, since its later requests are not read.
    pending: BTreeMap<ConnId, Pending>,
    /// The clients in `pending`, indexed by the channels and patterns that they wait for.
    clients: Names<BTreeSet<ConnId>>,
}

impl EarlyMessages {
    /// Starts buffering messages for the new channels of an unconfirmed SUBSCRIBE, unless already started.
    pub(super) fn begin<'a>(
        &mut self,
        request_id: RequestId,
        kind: Kind,
        names: impl Iterator<Item = &'a [u8]>,
    ) {
        let (conn, seq) = request_id.key();
        if (self.pending.get(&conn)).is_some_and(|pending| pending.seq == seq) {
            return;
        }
        self.end(conn);
        let names: Vec<_> = names.map(<[u8]>::to_vec).collect();
        for name in &names {
            self.clients.get_or_insert(kind, name).insert(conn);
        }
        let pending = Pending {
            seq,
            kind,
            names,
            messages: Vec::new(),
            bytes: 0,
        };
        self.pending.insert(conn, pending);
    }

    /// Buffers a message for the clients whose SUBSCRIBE to `name` is unconfirmed, up to their output limit.
    pub(super) fn keep(&mut self, kind: Kind, name: &[u8], message: &Message) {
        for conn in self.clients[kind].get(name).into_iter().flatten() {
            let pending = self.pending.get_mut(conn).expect("an indexed client");
            if pending.bytes <= LISTENER_BYTES_MAX {
                pending.bytes +=
                    size_of::<Message>() + name.len() + message.channel.len() + message.text.len();
                let pattern = (kind == Kind::Pattern).then(|| name.to_vec());
                pending.messages.push((message.clone(), pattern));
            }
        }
    }

    /// Returns true if this PUBLISH or SPUBLISH would reach a client whose subscription is unconfirmed.
    pub(super) fn awaits(&self, args: Args<'_>) -> bool {
        self.clients.reached_by_request(args).next().is_some()
    }

    pub(super) fn end(&mut self, conn: ConnId) -> Option<Pending> {
        let pending = self.pending.remove(&conn)?;
        for name in &pending.names {
            let clients = self.clients.get_or_insert(pending.kind, name);
            clients.remove(&conn);
            if clients.is_empty() {
                self.clients.remove(pending.kind, name);
            }
        }
        Some(pending)
    }

    /// Forgets the clients whose requests no longer wait: they were refused, or are gone.
    pub(super) fn retain(&mut self, waits: impl Fn(ConnId) -> bool) {
        let ended = self.pending.keys().copied().filter(|conn| !waits(*conn));
        for conn in Vec::from_iter(ended) {
            self.end(conn);
        }
    }
}
