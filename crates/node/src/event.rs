//! Everything that can happen to a node. Coarse on purpose: what one socket read delivered, what one
//! peer frame carried. An event per command would cost more than the command.
#![allow(missing_docs, reason = "some names say it all")]

use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::{GroupId, NodeId, Term, UnixMillis};
use kvorum_cluster::Request;
use kvorum_shard::precautions::Place;

pub use crate::background::ProcessorTime;
use crate::format::chunk::Loaded;
use crate::graph_files::LoadedGraphs;
use crate::log::{BatchSeq, LogRead, SegmentId};
use crate::long_step::LongStep;

/// One event. Borrowed bytes are read during the call and not kept.
#[derive(Debug)]
pub enum Event<'a> {
    /// Something about clients or links. Ticks, the clocks, the end of a turn and that of the process
    /// reach the front end through the node's own events.
    Front(kvorum_front::Event<'a>),
    /// One frame of a peer, without its length prefix. Owned: entries are kept as slices of it.
    Peer {
        /// Who sent it, as proved by the handshake.
        from: NodeId,
        frame: Bytes,
    },
    /// The link to a peer was reset: its process is gone, or restarts. (A link that just goes silent
    /// is not reported.)
    PeerReset { node: NodeId },
    /// Every log batch up to this one is durable.
    Synced {
        /// The last such batch.
        upto: BatchSeq,
    },
    /// The disk has no room for a log batch. The shell writes it again until it can say `Event::Synced`.
    NoRoom { batch: BatchSeq },
    /// So many bytes of the disk are free for this node.
    DiskSpace(u64),
    /// Whether the process nearly has all the memory that the system gives it.
    MemoryExhausted(bool),
    /// The process's memory is fragmented. See [`crate::Node::compactions`] for the outcome.
    Compact,
    /// The bytes that the process needs beside its data, without the peaks of single requests.
    MemoryOverhead(u64),
    /// How busy the process was since the last such event. Sent once a second, if the system tells.
    Processor(ProcessorTime),
    /// The segment asked for by `Effect::PrepareSegment` can be written: the file exists in its full
    /// size and its directory entry is durable.
    SegmentReady { segment: SegmentId },
    /// There is no room to make the segment. Asked again with the next `Effect::PrepareSegment`.
    SegmentRefused { segment: SegmentId },
    /// A snapshot file is durable and was read back whole, or could not be made.
    SnapshotStored {
        group: GroupId,
        /// The number from `Effect::StoreSnapshot` or `Effect::StorePiece`.
        number: u64,
        /// Its size in bytes, or why it failed (full disk: the node goes on without).
        result: Result<u64, String>,
    },
    /// A piece of `Effect::StorePiece` has left the memory.
    PieceStored {
        group: GroupId,
        /// Names the file.
        number: u64,
    },
    /// The work of `Effect::ReadLog` is done.
    LogRead(Box<LogRead>),
    /// The files that `Effect::GraphFiles` has asked for.
    GraphsLoaded(Box<LoadedGraphs>),
    /// A state is loaded, or cannot be: one that was left for later at the start ([`crate::replay`]), or
    /// that of `Effect::LoadState`.
    StateLoaded {
        group: GroupId,
        /// The state, or why not.
        result: Box<Result<Loaded, String>>,
    },
    /// The work of `Effect::RunLongStep` is done.
    LongStepEnded(Box<LongStep>),
    /// One tick of protocol time has passed. After a pause the missed ticks are one tick, and frames
    /// that waited come before it: else every pause would be an election.
    Tick,
    /// See [`kvorum_front::Event::Clocks`]. Also sent after a peer's socket was read, and before its frames.
    Clocks(u32, UnixMillis),
    /// An operator's request.
    Control(Control),
    /// Nothing more is at hand: seal batches, number the reads, release what is due.
    EndOfTurn,
}

/// What an operator can ask of a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Control {
    /// Hand the leadership of this group to the replica on that node.
    Transfer {
        group: GroupId,
        /// The node to take over; `None` for the one best prepared.
        to: Option<NodeId>,
    },
    /// Hand over all leaderships, take no new clients' writes, and say `Effect::Stop` when done.
    Shutdown,
    /// Have this done by the shard manager, and say what became of it by `Effect::Managed`.
    Manage {
        /// Names the answer.
        token: u64,
        request: Box<Request>,
    },
    /// Have the shard manager's group go on with the replica here, since its majority is lost for good; say
    /// what became of it by `Effect::Managed`.
    RecoverManager {
        /// Names the answer.
        token: u64,
        /// The highest term that was seen at any of its replicas.
        term: Term,
    },
    /// End a suspension, so that replicas here can be recovered.
    Pardon,
    /// The shard manager's state at some entry. An older one than is known is ignored.
    Cluster(Arc<kvorum_cluster::State>),
    /// Take a snapshot of this group now.
    Snapshot { group: GroupId },
    /// Do not run this command, unless its entry has begun. Older programs must not open the directory again.
    Pause(Place),
    /// End the pause before this command, and run it.
    Resume(Place),
    /// End the pause before this command, and pass over it.
    Skip(Place),
}
