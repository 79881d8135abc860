//! Everything that a node can ask of its shell. Coarse as the events: at most one log append a turn,
//! one output for each connection and turn.
//!
//! No promise is ever in here before it may be kept: what depends on a sync waits inside the core
//! until `Event::Synced`. The shell cannot get the order wrong.
#![allow(missing_docs, reason = "some names say it all")]

use std::fmt;

use bytes::Bytes;
use kvorum_base::{GroupId, NodeId};

use crate::format::manager::Answer;
use crate::format::patch::SnapshotWriter;
use crate::graph_files::GraphFiles;
use crate::log::{BatchSeq, LogEffect, LogRead, SegmentId};
use crate::long_step::LongStep;
use crate::reload::Reload;

/// One request to the shell, to be carried out in order.
#[derive(Debug)]
pub enum Effect {
    /// Write these bytes at this place and sync; then `Event::Synced { upto }`.
    Append {
        segment: SegmentId,
        /// Where in it, in bytes; a multiple of the sector size.
        offset: u32,
        /// The batch that the bytes are.
        upto: BatchSeq,
        /// The bytes; a multiple of the sector size.
        frame: Bytes,
    },
    /// What is written from here on cannot be read by programs that know only lower levels: note it in the
    /// directory, durably, before the next `Effect::Append` is written.
    RaiseLevel(u32),
    /// Replace the file of [evidence](crate::format::evidence), durably and soon. Nothing waits for it.
    KeepEvidence(Bytes),
    /// Make the file of this segment, new or recycled, and answer with `Event::SegmentReady`.
    PrepareSegment { segment: SegmentId },
    /// Nothing in this segment is needed any more: recycle or remove its file. Always the oldest.
    FreeSegment { segment: SegmentId },
    /// Send a frame to a peer, or drop it if there is no link: peers repeat themselves.
    Send {
        to: NodeId,
        /// Which of the two links.
        link: Link,
        /// The frame as consecutive pieces, length prefix included. Entry bytes are shared with the
        /// log and with the frames to other peers.
        frame: Vec<Bytes>,
    },
    /// Send a frame to a peer over the link for entries if little waits there, else drop it: messages to
    /// whoever listens. Nobody repeats them, and entries must not wait behind them.
    Tell {
        to: NodeId,
        /// The frame as consecutive pieces, length prefix included.
        frame: Vec<Bytes>,
    },
    /// Something about clients or links.
    Front(kvorum_front::Effect),
    /// Write a snapshot file on the bulk thread, sync it and its directory, read it back, and answer
    /// with `Event::SnapshotStored`.
    StoreSnapshot {
        group: GroupId,
        /// Names the file; never reused by this node.
        number: u64,
        /// Makes the file's bytes, piece by piece.
        writer: Box<SnapshotWriter>,
    },
    /// Add a piece to a snapshot file that arrives from the primary, and answer with `Event::PieceStored`.
    /// The first piece begins the file. After the last one, or at any failure, end as for
    /// `Effect::StoreSnapshot`.
    StorePiece {
        group: GroupId,
        /// Names the file; never reused by this node.
        number: u64,
        /// The next bytes of the file.
        piece: Bytes,
        /// Whether the file ends with them.
        is_last: bool,
    },
    /// An unfinished snapshot file is not wanted any more: stop writing it, and remove it. A report may
    /// follow.
    AbandonSnapshot {
        group: GroupId,
        /// Names the file.
        number: u64,
    },
    /// Load a state from the disk on another thread, and answer with `Event::StateLoaded`.
    LoadState(Box<Reload>),
    /// Read a part of a segment on another thread, call [`LogRead::decode`], and answer with
    /// `Event::LogRead`.
    ReadLog(Box<LogRead>),
    /// Do this on another thread. Answer a load with `Event::GraphsLoaded`.
    GraphFiles(Box<GraphFiles>),
    /// Call [`LongStep::run`] on another thread, and answer with `Event::LongStepEnded`.
    RunLongStep(Box<LongStep>),
    /// Drop this, on another thread: it is large, and to free all of it takes longer than a turn may.
    Discard(Discarded),
    DropSnapshot {
        group: GroupId,
        /// Names the file.
        number: u64,
    },
    /// The state is changed and clients are answered next, while disk and peers have what this turn
    /// made: end the turn once more. What comes in between may be handed in before.
    Again,
    /// These are the other nodes and where they are reached by nodes, as `host:port`. Links to new
    /// ones are made, and those to nodes that are not among them are closed.
    Peers(Box<[(NodeId, String)]>),
    /// More work is at hand than one turn should do: end another turn soon, whatever else happens.
    Continue,
    /// What became of `Control::Manage` or `Control::RecoverManager`.
    Managed { token: u64, answer: Box<Answer> },
    /// Tell the operator.
    Note(Box<Note>),
    /// End the process.
    Stop(Box<StopReason>),
}

const _: () = assert!(
    size_of::<Effect>() <= 56,
    "effects are moved through a queue: keep them small"
);

/// Something large that nobody needs any more.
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

/// How much a note matters.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Level {
    /// Part of normal work: elections, snapshots.
    Info,
    /// An operator should look.
    Warn,
    /// Something is broken.
    Error,
}

/// Something that an operator may want to know.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Note {
    pub level: Level,
    /// The group it is about, if one.
    pub group: Option<GroupId>,
    /// What happened, in words, with the numbers.
    pub text: String,
}

/// Why a node ends.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StopReason {
    /// It was asked to, and has handed over.
    Shutdown,
    /// Its state cannot be trusted; the text says what an operator should do.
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
