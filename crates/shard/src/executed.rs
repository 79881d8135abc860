//! The results of executing a command of an entry.

use kvorum_base::Slot;
use kvorum_base::receipt::Question;
use kvorum_kv::loans::LoanId;
use kvorum_kv::{TakenBack, Work};

use crate::batch::BatchAnswer;
use crate::draft::Draft;
use crate::epoch::EpochReplies;
use crate::moves::Whereabouts;

/// The result of executing a command.
#[derive(Debug)]
pub enum Executed {
    /// The command has not run yet, and cannot need a rollback. The caller runs it, and sends its reply.
    Plain,
    /// The command has run in the mode that allows a rollback.
    Ran(Ran),
    /// The command needs more work than [`Runner::timeout_units`] allows, and has had no effect.
    Long,
    /// The command has not run, because this shard does not own its slot, or is handing it over.
    NotServed(NotServed),
    /// The command has not run: its sender tied it to one Raft term, and it was logged in another.
    TooLate,
    /// The command was refused, because the cluster is a standby or is becoming one.
    Closed,
    /// The command is a node's or router's query for the stored reply (receipt) of a write that it sent
    /// earlier.
    ReceiptQuery(Box<Question>),
    /// The command was an eviction, and removed this many keys.
    Evicted(u64),
    /// This shard has applied another shard's request to borrow keys, and locked them if they were available.
    Lent(LoanId),
    /// The replies of an epoch (cross-shard pipelines that commit together); `None` if it could not run.
    Epoch(Option<EpochReplies>),
    /// A no-op that stands for one waiting client. It gets the next reply of the preceding `Epoch` command.
    EpochReply,
    /// An internal command without a reply was applied, such as one for lending keys between shards.
    LoanStep,
    /// A member or a marker of a batch that has not ended. A batch is one request, with one reply.
    InBatch,
    /// The last marker of a batch.
    Batch(Box<BatchAnswer>),
}

/// The refusal of a command whose slot this shard does not own, or is handing over, as of this entry.
#[derive(Debug)]
pub struct NotServed {
    pub slot: Slot,
    /// The slot's owner, if this shard's log has recorded where the slot went.
    pub whose: Option<Whereabouts>,
}

/// The result of a command whose changes were recorded as it ran, so that they could be rolled back.
#[derive(Debug)]
pub enum Ran {
    /// The command has run, and its reply was discarded, since none of this node's clients waits for it.
    Unseen,
    /// The reply, to be sent to a client, or stored so that the sender can fetch it after a failover.
    Replied(Draft),
    /// A long read that has begun, and continues in later iterations of the event loop.
    Begun(Box<dyn Work>),
    /// The command was rolled back, and has left no trace.
    TakenBack(TakenBack),
}

impl Ran {
    /// Returns whether the command was rolled back as too slow, and must run again outside the event loop.
    pub fn is_long(&self) -> bool {
        matches!(self, Self::TakenBack(TakenBack::Long))
    }
}
