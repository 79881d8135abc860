//! The request to load a shard's state from the disk again.

use bytes::Bytes;
use kvorum_base::{GroupId, Index, Term};
use kvorum_raft::{Entry, Payload};

use crate::config::Config;
use crate::log::{Recovered, RecoveredGroup};

/// The input for a `Replay` that reloads a replica's state from disk. The state was dropped, for example to
/// free memory for an incoming snapshot that then did not complete.
#[derive(Debug)]
pub struct Reload {
    pub(crate) config: Config,
    pub(crate) group: GroupId,
    /// The group's Raft state, without entries. The shard is replayed up to its commit index.
    pub(crate) found: RecoveredGroup,
    /// The terms of the log entries after the group's snapshot, each with the index at which it begins.
    pub(crate) terms: Vec<(Index, Term)>,
}

impl Reload {
    /// Returns the input for reloading the shard, in the same form as after a restart. There may be millions
    /// of entries, so do not call this on the event loop.
    #[must_use]
    pub fn unpack(mut self) -> (Config, Recovered) {
        let shed = |index| Entry {
            index,
            term: self.terms[self.terms.partition_point(|(first, _)| *first <= index) - 1].1,
            payload: Payload::Empty,
            data: Bytes::new(),
        };
        let indexes = self.found.snapshot.index.next().get()..=self.found.commit.get();
        self.found.entries = indexes.map(Index).map(shed).collect();
        let mut recovered = Recovered::nothing();
        recovered.groups.insert(self.group, self.found);
        (self.config, recovered)
    }
}
