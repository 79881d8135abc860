//! The events: all input to a node. They are coarse on purpose, such as one socket read or one peer frame. An
//! event per command would cost more than the command.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::{GroupId, NodeId, Term, UnixMillis};
use kvorum_manager::Request;
use kvorum_shard::precautions::LogPosition;

pub use crate::background::CpuTime;
use crate::format::chunk::Loaded;
use crate::graph_files::LoadedGraphs;
use crate::log::{BatchSeq, LogRead, SegmentId};
use crate::long_step::LongStep;
use crate::scrub::Scrub;

/// One input to a node. Borrowed bytes are read during the call and not kept.
#[derive(Debug)]
pub enum Event<'a> {
    /// A socket event for the front end (the layer that serves clients and proxies their requests). Ticks,
    /// clock readings, `EndOfTurn` and shutdown reach it through the node's own events instead.
    Front(kvorum_front::Event<'a>),
    /// One frame of a peer, without its length prefix. Owned: entries are kept as slices of it.
    Peer {
        /// The sender, as authenticated by the handshake.
        from: NodeId,
        frame: Bytes,
    },
    /// The link to a peer was reset: its process is gone, or restarts. (A link that just goes silent
    /// is not reported.)
    PeerReset { node: NodeId },
    /// Every log batch up to and including `upto` is durable.
    Synced {
        /// The last durable batch.
        upto: BatchSeq,
    },
    /// The disk is too full for a log batch. The I/O layer retries until it can send `Event::Synced`.
    NoRoom { batch: BatchSeq },
    /// The free disk space available to this node, in bytes.
    DiskSpace(u64),
    /// True if the process has used nearly all the memory that the system allows it.
    MemoryExhausted(bool),
    /// Defragment the process's memory. [`crate::Node::compactions`] reports the outcome.
    Compact,
    /// The process's memory use apart from its data, in bytes. Excludes peaks from single requests.
    MemoryOverhead(u64),
    /// The CPU time used since the last such event. Sent once a second, if the system reports it.
    Cpu(CpuTime),
    /// The segment requested by `Effect::PrepareSegment` can be written: the file exists in its full size and
    /// its directory entry is durable.
    SegmentReady { segment: SegmentId },
    /// The disk is too full to create the segment. The node retries with a later `Effect::PrepareSegment`.
    SegmentRefused { segment: SegmentId },
    /// A snapshot file is durable and was read back whole, or could not be written.
    SnapshotStored {
        group: GroupId,
        /// The number from `Effect::StoreSnapshot` or `Effect::StoreChunk`.
        number: u64,
        /// The file's size in bytes, or the error. On a full disk the node continues without the snapshot.
        result: Result<u64, String>,
    },
    /// The chunk of an `Effect::StoreChunk` has been written, and no longer takes memory.
    ChunkStored {
        group: GroupId,
        /// The number in the snapshot file's name.
        number: u64,
    },
    /// The result of an `Effect::ReadLog`.
    LogRead(Box<LogRead>),
    /// The result of an `Effect::Scrub`.
    Scrubbed(Box<Scrub>),
    /// The contents of the files of vector search graphs that an `Effect::GraphFiles` asked to load.
    GraphsLoaded(Box<LoadedGraphs>),
    /// The result of loading a shard's state: deferred at the start ([`crate::replay`]), or requested by
    /// `Effect::LoadState`.
    StateLoaded {
        group: GroupId,
        /// The loaded state, or the error.
        result: Box<Result<Loaded, String>>,
    },
    /// The result of an `Effect::RunLongStep`.
    LongStepEnded(Box<LongStep>),
    /// One tick of protocol time has passed. After a process pause, all missed ticks count as one, and queued
    /// frames are delivered first. Otherwise every pause would cause an election.
    Tick,
    /// New readings of the monotonic and wall clocks ([`kvorum_front::Event::Clocks`]). Also sent after
    /// reading a peer's socket and before delivering its frames, so that their timestamps are compared with a
    /// fresh reading.
    Clocks(u32, UnixMillis),
    /// An operator's request.
    Control(Control),
    /// No more input is ready: propose batched writes, start ReadIndex rounds, and emit all due output.
    EndOfTurn,
}

/// An operator's request to a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Control {
    /// Transfer the leadership of this group to the replica on node `to`.
    Transfer {
        group: GroupId,
        /// The new leader's node; `None` for the most up-to-date follower.
        to: Option<NodeId>,
    },
    /// Transfer all leaderships, accept no new client writes, and emit `Effect::Stop` when done.
    Shutdown,
    /// Submit a request to the shard manager, and report the result with `Effect::Managed`.
    Manage {
        /// The id that `Effect::Managed` returns with the answer.
        token: u64,
        request: Box<Request>,
    },
    /// Force the shard manager's group to continue with the local replica, since its quorum is lost for good.
    /// Report the result with `Effect::Managed`.
    RecoverManager {
        /// The id that `Effect::Managed` returns with the answer.
        token: u64,
        /// The highest term seen at any replica of the shard manager.
        term: Term,
    },
    /// Lift the suspension of a node that was started with outdated data, so that it can be recovered.
    Pardon,
    /// A copy of the shard manager's state. It is ignored if the node knows a newer one.
    Cluster(Arc<kvorum_manager::State>),
    /// Take a snapshot of this group now.
    Snapshot { group: GroupId },
    /// Stop applying the log before this command, unless its entry is already being applied. Older binaries
    /// must not open the data directory afterwards.
    Pause(LogPosition),
    /// Resume a replica that was paused just before this logged command, and run the command.
    Resume(LogPosition),
    /// Resume a replica that was paused just before this logged command, but skip the command.
    Skip(LogPosition),
}
