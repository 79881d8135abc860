//! The effects that Raft asks its caller to carry out, in order.

use std::sync::Arc;

use kvorum_base::{Index, ReplicaId, Term};

use crate::message::{Chunk, Message, SnapshotId};
use crate::types::{Entry, HardState, Membership};

/// The sequence number of a disk write, from 1 after every restart. The caller reports with
/// `Raft::persisted(seq)` that all writes up to `seq` are durable.
pub type PersistSeq = u64;

/// An action for the caller to carry out. A vote or an acknowledgement is emitted only once the data behind
/// it is durable, so the caller can send every message immediately.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Write this record to disk, in order, and report when it is durable.
    Persist {
        /// The number to pass to `Raft::persisted`.
        seq: PersistSeq,
        what: Persist,
    },
    /// Send this message now.
    Send { to: ReplicaId, message: Message },
    /// Reads that wait for this ReadIndex round or an earlier one may run once `index` is applied.
    ReadConfirmed {
        /// The number of the confirmed ReadIndex round.
        number: u64,
        /// The read index: the commit index when the ReadIndex round began, or a later one.
        index: Index,
    },
    /// All unconfirmed reads have failed, because this replica is no longer the leader. They changed nothing.
    ReadsVoid,
    /// The role or the known leader changed.
    RoleChanged {
        term: Term,
        /// The leader of that term, once known.
        leader: Option<ReplicaId>,
        /// Whether this replica is the leader.
        leading: bool,
    },
    /// A leadership transfer (`Raft::transfer`) failed: this replica still leads, and accepts proposals
    /// again. A successful transfer, like any other loss of leadership, is reported by
    /// [`Effect::RoleChanged`].
    TransferFailed {
        /// The replica that did not take over.
        to: ReplicaId,
    },
    /// A follower needs compacted entries: read some from disk and call `Raft::entries_ready`, or else
    /// `Raft::entries_refused`. At most one such request is pending for each follower.
    EntriesWanted {
        to: ReplicaId,
        /// Read the entries after this index. If the leader's entry at this index has a term above
        /// `term_max`, start instead after the last entry whose term is at most `term_max`.
        after: Index,
        /// The term of the follower's own entry at `after`, if the follower has reported it.
        term_max: Option<Term>,
    },
    /// A follower needs entries that are gone: take a snapshot of the state machine and call
    /// `Raft::snapshot_ready`.
    SnapshotWanted { to: ReplicaId },
    /// Supply a chunk of the snapshot by calling `Raft::chunk_ready`.
    ChunkWanted {
        to: ReplicaId,
        snapshot: SnapshotId,
        /// The chunk number, from 0: the next new chunk, or an earlier one again. A new request replaces the
        /// pending one. No chunk past the last is ever requested.
        seq: u64,
    },
    /// The caller can release the snapshot that it took for this follower.
    SnapshotDone { to: ReplicaId, snapshot: SnapshotId },
    /// Store this received snapshot chunk aside, leaving the current state intact. Chunk 0 discards all
    /// earlier chunks. After the last chunk, verify the snapshot, make it durable, and call `Raft::install`.
    /// If any chunk cannot be stored, call `Raft::install_failed`.
    StageChunk(Chunk),
}

/// A record that the caller must write to disk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Persist {
    HardState(HardState),
    /// Log entries. An append at index i also truncates all old entries from i on.
    Append(Vec<Entry>),
    /// Replaces the log by a snapshot that is already durable. All earlier entries are discarded.
    Reset {
        /// The last entry that the snapshot covers.
        index: Index,
        /// The term of the last entry that the snapshot covers.
        term: Term,
        /// The membership as of the last entry that the snapshot covers.
        membership: Arc<Membership>,
    },
}
