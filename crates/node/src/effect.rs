//! The effects: all I/O that a node can request from its shell. They are as coarse as the events: at most one
//! log append per turn, and one output per connection and turn.
//!
//! A vote, acknowledgement or reply that depends on an fsync becomes an effect only after `Event::Synced`;
//! until then it waits inside the core. So the shell cannot get the order wrong.

use std::fmt;

use bytes::Bytes;
use kvorum_base::{GroupId, NodeId};

use crate::format::manager::Answer;
use crate::format::patch::SnapshotWriter;
use crate::graph_files::GraphFiles;
use crate::log::{BatchSeq, LogEffect, LogRead, SegmentId};
use crate::long_step::LongStep;
use crate::reload::Reload;
use crate::scrub::Scrub;

/// An I/O request from the deterministic core to the shell (the I/O layer), to be carried out in order.
#[derive(Debug)]
pub enum Effect {
    /// Write `frame` to a log segment at `offset` and fsync; then answer with `Event::Synced { upto }`.
    Append {
        segment: SegmentId,
        /// The byte offset in the segment; a multiple of the sector size.
        offset: u32,
        /// The sequence number of the batch in `frame`.
        upto: BatchSeq,
        /// The encoded batch. Its length is a multiple of the sector size.
        frame: Bytes,
    },
    /// Record this feature level durably in the data directory, before the next `Effect::Append` is written.
    /// Binaries that know only lower levels cannot read the data written from here on.
    RaiseLevel(u32),
    /// Durably replace the [file](crate::format::evidence) that records how far each node has synced its log.
    /// Nothing waits for this write.
    KeepEvidence(Bytes),
    /// Create or recycle the file of this log segment, and answer with `Event::SegmentReady`.
    PrepareSegment { segment: SegmentId },
    /// Recycle or remove the file of a log segment that is no longer needed. It is always the oldest segment.
    FreeSegment { segment: SegmentId },
    /// Send a frame to a peer, or drop it if there is no link: the protocol retries lost messages.
    Send {
        to: NodeId,
        /// The link to use: urgent or bulk.
        link: Link,
        /// The frame as consecutive chunks, length prefix included. Entry bytes are shared with the log and
        /// with the frames to other peers.
        frame: Vec<Bytes>,
    },
    /// Send a best-effort frame, such as a pub/sub message, over the bulk link. Drop it if that link has a
    /// backlog: log entries must not wait behind it. The shell never retries it.
    Notify {
        to: NodeId,
        /// The frame as consecutive chunks, length prefix included.
        frame: Vec<Bytes>,
    },
    /// An I/O request of the front end, on a connection from a client or to another node.
    Front(kvorum_front::Effect),
    /// Write a snapshot file on a background thread, sync it and its directory, read it back, and answer with
    /// `Event::SnapshotStored`.
    StoreSnapshot {
        group: GroupId,
        /// The number in the snapshot file's name; never reused by this node.
        number: u64,
        /// The encoder that produces the file's bytes, chunk by chunk.
        writer: Box<SnapshotWriter>,
    },
    /// Append a chunk to a snapshot file that arrives from the primary, and answer with `Event::ChunkStored`.
    /// The first chunk creates the file. After the last one, or on any failure, finish as for
    /// `Effect::StoreSnapshot`.
    StoreChunk {
        group: GroupId,
        /// The number in the snapshot file's name; never reused by this node.
        number: u64,
        /// The next bytes of the file.
        chunk: Bytes,
        /// True if this is the file's last chunk.
        is_last: bool,
    },
    /// Stop writing an unfinished snapshot file, and remove it. An event about the file may still follow.
    AbandonSnapshot {
        group: GroupId,
        /// The number in the snapshot file's name.
        number: u64,
    },
    /// Load a replica's state from the disk on another thread, and answer with `Event::StateLoaded`.
    LoadState(Box<Reload>),
    /// Read a part of a segment on another thread, call [`LogRead::decode`], and answer with
    /// `Event::LogRead`.
    ReadLog(Box<LogRead>),
    /// Read a piece of a file on another thread, call [`Scrub::check`], and answer with `Event::Scrubbed`.
    Scrub(Box<Scrub>),
    /// Run this operation on vector graph files on another thread. Answer a load with `Event::GraphsLoaded`.
    GraphFiles(Box<GraphFiles>),
    /// Call [`LongStep::run`] on another thread, and answer with `Event::LongStepEnded`.
    RunLongStep(Box<LongStep>),
    /// Drop this large value on another thread: freeing it would block the event loop for too long.
    Discard(Discarded),
    DropSnapshot {
        group: GroupId,
        /// The number in the snapshot file's name.
        number: u64,
    },
    /// Send `Event::EndOfTurn` once more, so that the node applies entries and answers clients while the disk
    /// and the peers work on the output so far. Newly arrived events may be delivered first.
    Again,
    /// The current list of peers, each with its peer address as `host:port`. Connect to new peers, and close
    /// the links to nodes that are not listed.
    Peers(Box<[(NodeId, String)]>),
    /// Work is left over: run another iteration of the event loop soon, even if no event arrives.
    Continue,
    /// The result of a `Control::Manage` or `Control::RecoverManager` request.
    Managed { token: u64, answer: Box<Answer> },
    /// Log a message for the operator.
    Note(Box<Note>),
    /// End the process.
    Stop(Box<StopReason>),
}

const _: () = assert!(
    size_of::<Effect>() <= 56,
    "effects are moved through a queue: keep them small"
);

/// A large value that is no longer needed, to be freed outside the event loop.
pub struct Discarded(#[allow(dead_code, reason = "it is only dropped")] Box<dyn Send>);

impl Discarded {
    pub(crate) fn new(what: impl Send + 'static) -> Self {
        Self(Box::new(what))
    }
}

impl fmt::Debug for Discarded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Discarded")
    }
}

/// The two links between a pair of nodes. Votes and heartbeats never queue behind large entries.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Link {
    /// Votes, heartbeats and their answers.
    Urgent,
    /// Entries, their acknowledgements, and snapshots.
    Bulk,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Level {
    /// Part of normal work: elections, snapshots.
    Info,
    /// An operator should investigate.
    Warn,
    /// An error: something is broken.
    Error,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Note {
    pub level: Level,
    pub group: Option<GroupId>,
    pub text: String,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StopReason {
    /// The node was asked to shut down, and has handed over its primaries.
    Shutdown,
    /// The node's state cannot be trusted; the text says what an operator should do.
    Broken(String),
}

impl From<LogEffect> for Effect {
    fn from(effect: LogEffect) -> Self {
        match effect {
            LogEffect::Append(segment, offset, upto, frame) => Self::Append {
                segment,
                offset,
                upto,
                frame,
            },
            LogEffect::PrepareSegment(segment) => Self::PrepareSegment { segment },
            LogEffect::FreeSegment(segment) => Self::FreeSegment { segment },
        }
    }
}
