//! Clients share the queries behind INFO. Many libraries send that command whenever they connect, so thousands
//! can arrive together.
//!
//! One client at a time asks the other nodes and counts the keys. Those that arrive meanwhile wait, and share
//! the next query. So no client sees figures from before its request.

use std::collections::BTreeMap;

use kvorum_base::ConnId;

use crate::request::RequestId;

#[derive(Default, Debug)]
pub(super) struct SharedInfo {
    /// The request that has begun the last query.
    pub(super) asker: Option<RequestId>,
    /// The requests that get a copy of its answers, and (`waiting`) those that came too late for that.
    guests: BTreeMap<ConnId, Guest>,
    waiting: BTreeMap<ConnId, Guest>,
}

#[derive(Clone, Copy, Debug)]
struct Guest {
    seq: u32,
    needs_keys: bool,
}

impl SharedInfo {
    /// Makes a request wait for the next query, unless it is a guest of the current one.
    pub(super) fn wait(&mut self, RequestId { conn, seq, .. }: RequestId, needs_keys: bool) {
        if self.guests.get(&conn).is_none_or(|guest| guest.seq != seq) {
            self.waiting.insert(conn, Guest { seq, needs_keys });
        }
    }

    /// Begins a query for all that wait, also for the guests of an asker that has left. Returns whether any
    /// of them needs the keys counted.
    pub(super) fn begin(&mut self, asker: RequestId) -> bool {
        self.guests.append(&mut self.waiting);
        self.guests.remove(&asker.conn);
        self.asker = Some(asker);
        self.guests.values().any(|guest| guest.needs_keys)
    }

    /// Ends the query. Returns its guests, each with the sequence number of its request.
    pub(super) fn end(&mut self) -> impl Iterator<Item = (ConnId, u32)> + use<> {
        self.asker = None;
        let guests = std::mem::take(&mut self.guests).into_iter();
        guests.map(|(conn, guest)| (conn, guest.seq))
    }

    pub(super) fn next_asker(&self) -> Option<ConnId> {
        self.waiting.keys().next().copied()
    }

    pub(super) fn closed(&mut self, conn: ConnId) {
        self.guests.remove(&conn);
        self.waiting.remove(&conn);
    }
}
