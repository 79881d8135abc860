//! The messages between the replicas of one group. Every request has at most one reply, so an RPC transport
//! can carry them as well as a one-way transport.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::{Index, ReplicaId, Term};

use crate::membership;
use crate::types::{Entry, Membership, Payload};

/// Terms and indexes at or above this value are invalid. No group gets that far, and the bound keeps
/// increments from overflowing.
const LIMIT: u64 = 1 << 62;

/// The `next` of a [`Body::ChunkReply`] that tells the leader to stop sending a snapshot. It implies that the
/// follower's log is durable up to the snapshot's index. If the follower had lost its state machine, that is
/// now restored, or needs a later snapshot. [`AppendOutcome::Matched`] cannot signal this, since a follower
/// with an intact log may acknowledge that index at any time. No message carries a larger number.
pub const NO_CHUNK: u64 = LIMIT;

/// A Raft message. Sender and receiver travel in the envelope that the caller adds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Message {
    /// The sender's term; for [`Body::PreVote`] the term in which it would campaign.
    pub term: Term,
    pub body: Body,
}

impl Message {
    /// Returns whether a correct replica can have sent this message, judged without the receiver's state. The
    /// message handlers rely on this check.
    pub(crate) fn is_plausible(&self) -> bool {
        if self.term.get() >= LIMIT {
            return false;
        }
        match &self.body {
            Body::Append {
                prev_index,
                prev_term,
                entries,
                ..
            } => {
                if prev_index.get() >= LIMIT {
                    return false;
                }
                let mut before = (*prev_index, *prev_term);
                let in_order = entries.iter().all(|entry| {
                    let follows = entry.index == before.0.next() && entry.term >= before.1;
                    before = (entry.index, entry.term);
                    follows && entry.term > Term::ZERO && is_sound(entry)
                });
                in_order
                    && before.1 <= self.term
                    && (*prev_index == Index::ZERO) == (*prev_term == Term::ZERO)
            }
            Body::Chunk(chunk) => {
                (1..LIMIT).contains(&chunk.snapshot.index.get())
                    && chunk.snapshot.term > Term::ZERO
                    && chunk.snapshot.term <= self.term
                    && membership::is_sound(&chunk.membership)
            }
            _ => true,
        }
    }
}

fn is_sound(entry: &Entry) -> bool {
    match &entry.payload {
        Payload::Membership(membership) => membership::is_sound(membership),
        Payload::Empty | Payload::Command => true,
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Body {
    /// Asks whether the receiver would grant its vote. Changes nothing there (Raft thesis, section 9.6).
    PreVote {
        /// The index of the sender's last entry.
        last_index: Index,
        last_term: Term,
    },
    /// The reply to a [`Body::PreVote`]. Its term is the requested one if granted, else the voter's.
    PreVoteReply { granted: bool },
    /// RequestVote (Raft paper, section 5.2).
    Vote {
        /// The index of the candidate's last entry.
        last_index: Index,
        last_term: Term,
        /// True in a leadership transfer: the receiver may vote even though its leader is alive.
        transfer: bool,
    },
    /// The answer to a [`Body::Vote`].
    VoteReply { granted: bool },
    /// AppendEntries (Raft paper, section 5.3). Without entries, it probes whether the logs agree.
    Append {
        /// The index of the entry just before `entries`.
        prev_index: Index,
        prev_term: Term,
        /// The entries, consecutive from `prev_index + 1`.
        entries: Vec<Entry>,
        /// The leader's commit index.
        commit: Index,
    },
    /// The answer to an [`Body::Append`].
    AppendReply {
        /// The `prev_index` of the append, so that the leader can tell a stale refusal from a fresh one.
        prev_index: Index,
        outcome: AppendOutcome,
    },
    /// Asserts the sender's leadership, and carries the number of the newest ReadIndex round.
    Heartbeat {
        /// The leader's commit index, capped at the receiver's match index.
        commit: Index,
        /// The number of the newest ReadIndex round; 0 for none. Never reused within a term: a restarted
        /// leader counts from the start, but in a newer term.
        read: u64,
    },
    /// The answer to a [`Body::Heartbeat`].
    HeartbeatReply {
        /// The ReadIndex round number of the heartbeat; 0 if the heartbeat was of an older term.
        read: u64,
    },
    /// Makes the receiver campaign immediately, for a leadership transfer (Raft thesis, section 3.10).
    TimeoutNow,
    /// A chunk of a snapshot: InstallSnapshot (Raft paper, section 7).
    Chunk(Chunk),
    /// The reply to a [`Body::Chunk`]. The last chunk is answered only once the snapshot is installed.
    ChunkReply {
        snapshot: SnapshotId,
        /// The next chunk that the follower wants: 0 to start over, or [`NO_CHUNK`] to end the transfer.
        next: u64,
    },
}

/// A follower's result for an AppendEntries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AppendOutcome {
    /// The follower's log matches the leader's up to this index, and is synced that far.
    Matched(Index),
    /// The entry at `prev_index` is missing or of another term. The leader may go back to its last entry
    /// whose index is at most `index` and whose term is at most `term` (Raft paper, end of section 5.3).
    Conflict {
        /// An index at or before which the logs may agree.
        index: Index,
        /// The term of the follower's entry at `index`.
        term: Term,
    },
}

/// Identifies one snapshot of one sender, so that a follower never mixes the chunks of different snapshots.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SnapshotId {
    /// The index of the last entry that the snapshot covers.
    pub index: Index,
    /// The term of the last entry that the snapshot covers.
    pub term: Term,
    pub sender: ReplicaId,
    /// A number that the sender chooses and never reuses.
    pub number: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Chunk {
    pub snapshot: SnapshotId,
    /// The membership as of the snapshot's index.
    pub membership: Arc<Membership>,
    /// The chunk number, from 0.
    pub seq: u64,
    pub last: bool,
    /// The chunk's bytes, which Raft does not interpret.
    pub data: Bytes,
}
