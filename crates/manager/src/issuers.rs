//! Issuers: client sessions that make retried commands idempotent.
//!
//! A client opens an issuer by a command, gets a unique id, and numbers its commands, one at a time. The
//! state keeps the last number and its reply. The table is bounded: beyond the limit, the least recently used
//! issuer is evicted. That executes nothing twice, because commands with an unknown id are refused, and so
//! the client learns of the eviction.

use std::collections::BTreeMap;

use kvorum_base::Index;

use crate::limits::ISSUERS_MAX;
use crate::numbers::IssuerId;
use crate::reply::{Refusal, Reply};

/// The deduplication record of one client of the shard manager.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Issuer {
    /// The sequence number of the client's last command; 0 before the first.
    pub(crate) sequence: u64,
    /// The reply to the client's last command, which a retry of that command gets again.
    pub(crate) reply: Reply,
    /// The index of the client's last logged command, for LRU eviction.
    pub(crate) last_index: Index,
}

/// The deduplication records of all clients that number their commands.
///
/// Invariant: at most [`ISSUERS_MAX`].
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Issuers {
    pub(crate) known: BTreeMap<IssuerId, Issuer>,
}

impl Issuers {
    /// Registers a client, with the entry's index as its id. Evicts the least recently used client if full.
    pub(crate) fn open(&mut self, index: Index) -> IssuerId {
        if self.known.len() >= ISSUERS_MAX {
            let silent = self
                .known
                .iter()
                .min_by_key(|(_, issuer)| issuer.last_index);
            let silent = *silent.expect("the table is full").0;
            self.known.remove(&silent);
        }
        let id = IssuerId(index.get());
        let issuer = Issuer {
            sequence: 0,
            reply: Reply::Done,
            last_index: index,
        };
        self.known.insert(id, issuer);
        id
    }

    /// Returns the reply for a command that must not be applied, because it is a duplicate or stale, or its
    /// client is unknown.
    pub(crate) fn answered(&mut self, id: IssuerId, sequence: u64, index: Index) -> Option<Reply> {
        let Some(issuer) = self.known.get_mut(&id) else {
            return Some(Reply::Refused(Refusal::NoSuchIssuer));
        };
        issuer.last_index = index;
        match sequence {
            0 => Some(Reply::Refused(Refusal::Malformed)),
            _ if sequence == issuer.sequence => Some(issuer.reply.clone()),
            _ if sequence < issuer.sequence => Some(Reply::Refused(Refusal::Outdated)),
            _ => None,
        }
    }

    /// Stores the reply to a client's command, for retries. Does nothing if the client has just been evicted.
    pub(crate) fn remember(&mut self, id: IssuerId, sequence: u64, reply: &Reply) {
        if let Some(issuer) = self.known.get_mut(&id) {
            issuer.sequence = sequence;
            issuer.reply = reply.clone();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoever_is_forgotten_is_told_so_and_runs_nothing_twice() {
        let mut issuers = Issuers::default();
        let first = issuers.open(Index(1));
        assert_eq!(issuers.answered(first, 1, Index(2)), None);
        issuers.remember(first, 1, &Reply::Done);
        let second = issuers.open(Index(3));
        for index in 0..ISSUERS_MAX as u64 - 1 {
            if index == 500 {
                // Use the first issuer again, so that the second is the least recently used.
                let again = issuers.answered(first, 1, Index(9999));
                assert_eq!(again, Some(Reply::Done));
            }
            issuers.open(Index(10_000 + index));
        }
        let unknown = Some(Reply::Refused(Refusal::NoSuchIssuer));
        assert_eq!(issuers.answered(second, 1, Index(20_000)), unknown);
        assert_eq!(issuers.answered(first, 1, Index(20_001)), Some(Reply::Done));
        assert_eq!(issuers.known.len(), ISSUERS_MAX);
    }
}
