//! Clients share the queries behind INFO. Many libraries send that command whenever they connect, so
//! thousands can arrive together.
//!
//! One client at a time asks the other nodes and counts the keys. Those that arrive meanwhile wait, and share
//! the next query. So no client sees figures from before its request. An INFO without the keyspace takes no
//! part, since a count waits for a shard that is down.

use std::collections::BTreeMap;

use kvorum_base::ConnId;

use crate::request::RequestId;

#[derive(Default, Debug)]
pub(super) struct SharedInfo {
    /// The request that has begun the last query.
    pub(super) asker: Option<RequestId>,
    /// The sequence numbers of the requests that get a copy of its answers, and (`waiting`) of those that
    /// came too late for that.
    guests: BTreeMap<ConnId, u32>,
    waiting: BTreeMap<ConnId, u32>,
}

impl SharedInfo {
    /// Makes a request wait for the next query, unless it is a guest of the current one.
    pub(super) fn wait(&mut self, RequestId { conn, seq, .. }: RequestId) {
        if self.guests.get(&conn) != Some(&seq) {
            self.waiting.insert(conn, seq);
        }
    }

    /// Begins a query for all that wait, also for the guests of an asker that has left.
    pub(super) fn begin(&mut self, asker: RequestId) {
        self.guests.append(&mut self.waiting);
        self.guests.remove(&asker.conn);
        self.asker = Some(asker);
    }

    /// Ends the query, and returns its guests.
    pub(super) fn end(&mut self) -> BTreeMap<ConnId, u32> {
        self.asker = None;
        std::mem::take(&mut self.guests)
    }

    pub(super) fn next_asker(&self) -> Option<ConnId> {
        self.waiting.keys().next().copied()
    }

    pub(super) fn closed(&mut self, conn: ConnId) {
        self.guests.remove(&conn);
        self.waiting.remove(&conn);
    }
}
