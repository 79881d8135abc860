//! Messages from other threads to the event loop: one bounded queue, and a wake-up for the loop's driver.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use kvorum_base::GroupId;
use kvorum_node::format::chunk::Loaded;
use kvorum_node::{BatchSeq, Control, Node, SegmentId};
use tokio::sync::Notify;

use crate::sockets::internal::Pipeline;

/// The capacity of the event loop's mailbox. Disk threads cannot fill it, since they only answer the loop's
/// requests. The control thread can, and its further requests are then refused.
const MAILBOX_LEN: usize = 4096;

#[derive(Debug)]
pub enum Mail {
    Disk(DiskReport),
    /// A batch of commands that a worker thread has applied, and that thread's index if it can be reused.
    LongStep(Box<kvorum_node::LongStep>, Option<usize>),
    Control(Control),
    /// Asks the event loop to publish the node's status now, instead of at its next once-a-second update.
    Publish,
    /// True if the process has used nearly all the memory that the system allows it.
    MemoryExhausted(bool),
    /// The process's memory is fragmented, so the node should compact its data.
    Compact,
    /// The bytes of memory that the process needs besides its data, not counting short peaks.
    MemoryOverhead(u64),
    /// Redis commands that the control thread wants run.
    Pipeline(Pipeline),
    Inspect(Inspection),
}

/// A short function that reads the node's state on the event loop's thread.
pub struct Inspection(pub(crate) Box<dyn FnOnce(&Node) + Send>);

impl std::fmt::Debug for Inspection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Inspection")
    }
}

/// A disk thread's report of finished or failed work.
#[derive(Debug)]
pub enum DiskReport {
    /// Every log batch up to this one is durable.
    Synced(BatchSeq),
    /// The disk is too full for this log batch; `Synced` follows once there is space.
    NoRoom(BatchSeq),
    /// The free disk space for this node, in bytes.
    Space(u64),
    /// The file of this log segment has been created and is durable.
    SegmentReady(SegmentId),
    /// The disk has no room for the file of this log segment.
    SegmentRefused(SegmentId),
    /// A snapshot file is durable and verified, or has failed.
    SnapshotStored {
        group: GroupId,
        /// The snapshot's number in its group.
        number: u64,
        /// The size of the snapshot file in bytes, or why it could not be stored.
        result: Result<u64, String>,
    },
    /// A chunk of an incoming snapshot file is written, and its buffer is freed.
    ChunkStored {
        group: GroupId,
        /// The snapshot's number in its group.
        number: u64,
    },
    /// A read of old log entries has finished or failed.
    LogRead(Box<kvorum_node::log::LogRead>),
    /// A piece of a file has been checked for damage.
    Scrubbed(Box<kvorum_node::scrub::Scrub>),
    /// The cache files of a search index have been read from the disk.
    GraphsLoaded(Box<kvorum_node::graph_files::LoadedGraphs>),
    /// A thread has finished loading a shard's state from the disk, or has failed to.
    StateLoaded {
        group: GroupId,
        result: Box<Result<Loaded, String>>,
        /// Obsolete snapshot files, to be deleted after the log's first writes at startup have finished.
        stale_snapshots: Vec<(GroupId, u64)>,
    },
    /// A write or a sync of the log failed. The process must end.
    Failed(String),
}

#[derive(Clone, Debug)]
pub struct Mailbox {
    queue: SyncSender<Mail>,
    wake: Arc<Notify>,
}

impl Mailbox {
    #[must_use]
    pub fn new(wake: Arc<Notify>) -> (Self, Receiver<Mail>) {
        let (queue, receiver) = sync_channel(MAILBOX_LEN);
        (Self { queue, wake }, receiver)
    }

    /// Sends a message, and blocks while the mailbox is full. Does nothing if the event loop has ended.
    pub fn send(&self, mail: Mail) {
        let _ = self.queue.send(mail);
        self.wake.notify_one();
    }

    /// Sends a message without blocking. Returns false if the mailbox is full or closed.
    #[must_use]
    pub fn try_send(&self, mail: Mail) -> bool {
        let sent = self.queue.try_send(mail).is_ok();
        self.wake.notify_one();
        sent
    }
}
