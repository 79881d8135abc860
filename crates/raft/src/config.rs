//! The inputs for creating a replica: its settings, and the state restored from disk.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::{Index, Planted, ReplicaId, Term};

use crate::types::{Entry, HardState, Membership, Payload};

/// The settings of one replica. All replicas of a group should have the same, except for `id`.
#[derive(Clone, Debug)]
pub struct Config {
    pub id: ReplicaId,
    /// The shortest election timeout in ticks. Also how long after a leader's message a replica refuses to
    /// vote for others. Should span several heartbeats, or a single lost heartbeat starts an election.
    pub election_ticks_min: u32,
    /// The longest election timeout in ticks. Each timeout is random between the two bounds, so that two
    /// replicas seldom campaign together; equal bounds cause repeated split votes. Also how long a leader
    /// stays in office without replies from a majority.
    pub election_ticks_max: u32,
    /// Ticks between two heartbeats of a leader.
    pub heartbeat_ticks: u32,
    /// The most entry bytes in one append message. A larger entry is still sent, alone.
    pub append_bytes_max: usize,
    /// The most unacknowledged appends to one follower before the leader waits for a reply. At least 1.
    pub appends_in_flight_max: usize,
    /// The most unacknowledged entry bytes to one follower; one append is always allowed. The leader may emit
    /// all of these bytes together, so the transport must buffer that much per follower, or the largest entry
    /// if that is more.
    pub bytes_in_flight_max: usize,
    /// The most unacknowledged snapshot chunks to one follower. At least 1.
    pub chunks_in_flight_max: u64,
    /// The most uncommitted bytes that a leader holds before it refuses proposals. If nothing is uncommitted,
    /// a proposal of any size is accepted.
    pub uncommitted_bytes_max: usize,
    /// True if the caller can read compacted entries from disk ([`crate::Effect::EntriesWanted`]). Otherwise
    /// a follower that needs such entries gets a snapshot.
    pub has_stored_entries: bool,
    /// Encodes the entries that Raft itself creates: no-op entries and membership changes.
    pub encode: fn(Term, Index, &Payload) -> Bytes,
    /// A bug injected on purpose to test the checkers; none outside of the simulator.
    pub planted: Planted,
}

impl Config {
    /// Returns the defaults: at 10 ms a tick, heartbeats every 100 ms and elections after 500 to 1000 ms.
    #[must_use]
    pub fn new(id: ReplicaId, encode: fn(Term, Index, &Payload) -> Bytes) -> Self {
        Self {
            id,
            election_ticks_min: 50,
            election_ticks_max: 100,
            heartbeat_ticks: 10,
            append_bytes_max: 1 << 20,
            appends_in_flight_max: 64,
            bytes_in_flight_max: 4 << 20,
            chunks_in_flight_max: 4,
            uncommitted_bytes_max: 64 << 20,
            has_stored_entries: false,
            encode,
            planted: Planted::default(),
        }
    }

    /// Returns the size limit of an append that has more than one entry.
    pub(crate) fn append_bytes(&self) -> usize {
        self.append_bytes_max.min(self.bytes_in_flight_max)
    }

    /// Panics if the settings contradict each other. They come from kvorum's own code, so that is a bug.
    pub(crate) fn validate(&self) {
        assert!(self.heartbeat_ticks >= 1, "a heartbeat needs a tick");
        assert!(
            self.heartbeat_ticks < self.election_ticks_min
                && self.election_ticks_min <= self.election_ticks_max,
            "heartbeat {} < election {}..={} does not hold",
            self.heartbeat_ticks,
            self.election_ticks_min,
            self.election_ticks_max
        );
        assert!(
            self.appends_in_flight_max >= 1 && self.chunks_in_flight_max >= 1,
            "nothing could ever be sent"
        );
    }
}

/// The Raft state that a replica restores from its disk at startup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Restored {
    /// The persisted term and vote.
    pub hard_state: HardState,
    /// The index of the last entry that the restored snapshot covers; 0 for an empty state.
    pub base_index: Index,
    /// The term of the entry at `base_index`; 0 for an empty state.
    pub base_term: Term,
    /// The membership as of `base_index`. A replica that joins an existing group passes the group's initial
    /// membership (which excludes it), or an empty one if that is no longer known. It learns the current
    /// membership from the log or a snapshot, and cannot take a snapshot before then.
    pub base_membership: Arc<Membership>,
    /// The entries from `base_index + 1` on, without gaps. The caller must have made them durable.
    pub entries: Vec<Entry>,
    /// An index known to be committed, or 0. Entries up to it can be applied before a leader is heard from.
    pub commit: Index,
}

impl Restored {
    /// Returns the empty state of a new replica. `membership` is the group's first one, whether this replica
    /// is in it or joins later.
    #[must_use]
    pub fn fresh(membership: Membership) -> Self {
        Self {
            hard_state: HardState::default(),
            base_index: Index::ZERO,
            base_term: Term::ZERO,
            base_membership: Arc::new(membership),
            entries: Vec::new(),
            commit: Index::ZERO,
        }
    }
}
