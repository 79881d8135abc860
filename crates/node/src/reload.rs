//! The order to load a state from the disk again.

use bytes::Bytes;
use kvorum_base::{GroupId, Index, Term};
use kvorum_raft::{Entry, Payload};

use crate::config::Config;
use crate::log::{Recovered, RecoveredGroup};

/// What a `Replay` needs to load a state again that has made room for a snapshot from the primary.
#[derive(Debug)]
pub struct Reload {
    pub(crate) config: Config,
    pub(crate) group: GroupId,
    /// Without entries. The state ends at its commit index.
    pub(crate) found: RecoveredGroup,
    /// The terms of the entries after its snapshot, each with its first index.
    pub(crate) terms: Vec<(Index, Term)>,
}

impl Reload {
    /// The node's settings, and the group as a start would have left it for later. There may be millions of
    /// entries, so this is not for the event loop.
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
