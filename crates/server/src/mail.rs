//! Messages from other threads to the event loop: one bounded queue, and a wake-up for the loop's driver.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use kvorum_base::GroupId;
use kvorum_node::format::chunk::Loaded;
use kvorum_node::{BatchSeq, Control, Node, SegmentId};
use tokio::sync::Notify;

use crate::sockets::internal::Pipeline;

/// Messages that may wait. Disk threads answer what they were asked, so only control requests could
/// ever fill it, and those are refused then.
const MAILBOX_LEN: usize = 4096;

/// One message to an event loop.
#[derive(Debug)]
pub enum Mail {
    /// From the disk threads.
    Disk(DiskReport),
    /// From the thread of a step, with its number if it takes further ones.
    LongStep(Box<kvorum_node::LongStep>, Option<usize>),
    /// From an operator.
    Control(Control),
    /// Publish the status now instead of at the next second.
    Publish,
    /// See [`kvorum_node::Event::MemoryExhausted`].
    MemoryExhausted(bool),
    /// See [`kvorum_node::Event::Compact`].
    Compact,
    /// See [`kvorum_node::Event::MemoryOverhead`].
    MemoryOverhead(u64),
    /// Commands of the control thread.
    Pipeline(Pipeline),
    /// From the control thread.
    Inspect(Inspection),
}

/// A short look at the node, on the event loop's thread.
pub struct Inspection(pub(crate) Box<dyn FnOnce(&Node) + Send>);

impl std::fmt::Debug for Inspection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Inspection")
    }
}

/// What a disk thread has done.
#[derive(Debug)]
pub enum DiskReport {
    /// Every batch up to this one is durable.
    Synced(BatchSeq),
    /// This batch found no room; `Synced` follows when there is some.
    NoRoom(BatchSeq),
    /// So many bytes are free for this node.
    Space(u64),
    /// The segment's file is there and durable.
    SegmentReady(SegmentId),
    /// There is no room for the segment's file.
    SegmentRefused(SegmentId),
    /// A snapshot file is durable and was read back, or why not.
    SnapshotStored {
        /// The group.
        group: GroupId,
        /// Which of its snapshots.
        number: u64,
        /// The file's size in bytes.
        result: Result<u64, String>,
    },
    /// A piece of a snapshot file that arrives has left the memory.
    PieceStored {
        /// The group.
        group: GroupId,
        /// Which of its snapshots.
        number: u64,
    },
    /// Old entries were read, or cannot be.
    LogRead(Box<kvorum_node::log::LogRead>),
    /// The cache files of an index were read.
    GraphsLoaded(Box<kvorum_node::graph_files::LoadedGraphs>),
    /// A state is loaded, or cannot be.
    StateLoaded {
        /// The group.
        group: GroupId,
        /// The state, or why not.
        result: Box<Result<Loaded, String>>,
        /// Files that are of no use once the log has started.
        stale_snapshots: Vec<(GroupId, u64)>,
    },
    /// A write or a sync of the log failed: nothing after it can be believed.
    Failed(String),
}

/// The sending side; cheap to copy.
#[derive(Clone, Debug)]
pub struct Mailbox {
    queue: SyncSender<Mail>,
    wake: Arc<Notify>,
}

impl Mailbox {
    /// A mailbox that wakes through `wake`, and its receiving side.
    #[must_use]
    pub fn new(wake: Arc<Notify>) -> (Self, Receiver<Mail>) {
        let (queue, receiver) = sync_channel(MAILBOX_LEN);
        (Self { queue, wake }, receiver)
    }

    /// Sends, waiting for room. Nothing happens if the event loop has ended.
    pub fn send(&self, mail: Mail) {
        let _ = self.queue.send(mail);
        self.wake.notify_one();
    }

    /// Sends if there is room; says whether.
    #[must_use]
    pub fn try_send(&self, mail: Mail) -> bool {
        let sent = self.queue.try_send(mail).is_ok();
        self.wake.notify_one();
        sent
    }
}
