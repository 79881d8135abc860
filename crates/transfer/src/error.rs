//! Why a transfer has failed. Each failure that some caller acts on has a variant.

use std::io;
use std::path::PathBuf;

use kvorum_client::reply_text;

pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why an import, export, backup or restore has failed. The text is for the operator.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The cluster does not reply.
    #[error(transparent)]
    Cluster(#[from] kvorum_client::Error),
    /// The source of an import does not reply.
    #[error("the source: {0}")]
    Source(#[source] kvorum_client::Error),
    /// The source of an import has begun a snapshot, and not sent all of it.
    #[error("the source's snapshot broke off: {0}")]
    BrokenSnapshot(#[source] kvorum_client::Error),
    /// The source of an import has answered a command with an error.
    #[error("the source {server} refuses {command}: {reply}")]
    SourceRefuses {
        server: String,
        command: String,
        /// The text of the error reply.
        reply: String,
    },
    /// An object store has failed.
    #[error(transparent)]
    Objects(#[from] kvorum_objects::Error),
    /// A file or a folder cannot be read.
    #[error("cannot read {0}: {1}")]
    Read(PathBuf, #[source] io::Error),
    /// A file or a folder cannot be written.
    #[error("cannot write {0}: {1}")]
    Write(PathBuf, #[source] io::Error),
    /// The content of an RDB or AOF file cannot be used.
    #[error(transparent)]
    Format(#[from] kvorum_rdb::Error),
    /// A reply does not have the expected form.
    #[error("the server's reply is not valid RESP")]
    Protocol,
    /// The text of an error reply.
    #[error("{0}")]
    Reply(String),
    /// The cluster's memory is full; with its error reply.
    #[error("the target refuses to write: {0}")]
    OutOfMemory(String),
    /// No node still has the shard snapshot to read, or the earlier one that a differential backup needs.
    #[error(
        "no node has the view of a shard any more: its replicas were restarted or replaced, or the shard \
         was removed. Run the command again"
    )]
    ViewLost,
    /// A client has overwritten a large value between two of the requests that read it.
    #[error("the value was replaced while it was read")]
    Replaced,
    /// A hash field has a TTL, but the hash is already being written in an RDB encoding without field TTLs.
    #[error("a field has a TTL")]
    FieldExpiry,
    /// The source's replication stream cannot be resumed, for this reason, so a full resync is needed.
    #[error("{0}")]
    NeedsSnapshot(String),
    /// Another command has changed the replication position that is stored in the cluster.
    #[error(
        "another 'ctl import --follow' has taken over, or 'ctl import --detach' has ended the import"
    )]
    TakenOver,
    /// A batch of a journal is missing or damaged, so reading it again will not help.
    #[error("{0}")]
    BrokenJournal(String),
    /// A Redis replica that `ctl export --serve` feeds cannot apply the writes. A resync will not help.
    #[error("{0}")]
    UnfitReplica(String),
    /// Only the operator can help; the text says how.
    #[error("{0}")]
    Failed(String),
}

macro_rules! failed {
    ($($text:tt)*) => { $crate::Error::Failed(format!($($text)*)) };
}
pub(crate) use failed;

impl Error {
    pub(crate) fn of_reply(reply: &[u8]) -> Self {
        Self::Reply(reply_text(reply))
    }

    /// Returns true if this is an error reply that begins with this text.
    pub(crate) fn is_reply(&self, prefix: &str) -> bool {
        matches!(self, Self::Reply(reply) | Self::SourceRefuses { reply, .. } if reply.starts_with(prefix))
    }

    /// Returns true if a server is only down or busy, so that a later try may succeed.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::Cluster(error) | Self::Source(error) => !error.is_denied(),
            Self::BrokenSnapshot(_) => true,
            Self::SourceRefuses { reply, .. } => {
                let others = ["NOMASTERLINK ", "BUSY ", "ASK ", "OOM "];
                kvorum_client::Retry::of(reply).is_some()
                    || others.iter().any(|prefix| reply.starts_with(prefix))
            }
            _ => false,
        }
    }

    /// Returns true if a read failed only because the key no longer holds the expected value.
    pub(crate) fn is_replaced(&self) -> bool {
        let replies = ["WRONGTYPE", "NOGROUP", "ERR no such key", "ERR not found"];
        matches!(self, Self::Replaced) || replies.iter().any(|prefix| self.is_reply(prefix))
    }
}

impl From<String> for Error {
    fn from(text: String) -> Self {
        Self::Failed(text)
    }
}

impl From<&str> for Error {
    fn from(text: &str) -> Self {
        Self::Failed(text.to_owned())
    }
}

impl From<Error> for String {
    fn from(error: Error) -> Self {
        error.to_string()
    }
}
