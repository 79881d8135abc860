//! The results of executing a command of an entry.

use kvorum_base::Slot;
use kvorum_base::receipt::Question;
use kvorum_kv::loans::LoanId;
use kvorum_kv::{TakenBack, Work};

use crate::draft::Draft;
use crate::epoch::EpochReplies;
use crate::moves::Whereabouts;

/// The result of executing a command.
#[derive(Debug)]
pub enum Executed {
    /// The command has not run yet, and cannot need a rollback. The caller runs it and directs its reply.
    Plain,
    /// The command has run as a step, which can be rolled back.
    Ran(Ran),
    /// The command needs more work than [`Runner::timeout_units`] allows, and has had no effect.
    Long,
    /// The command's slot is not served here.
    NotServed(NotServed),
    /// The command has not run, because its receipt id names another term than its entry.
    TooLate,
    /// The command was refused, because the shard is closed to clients.
    Closed,
    /// The command is a front end's query for the stored reply (receipt) of an earlier write.
    ReceiptQuery(Box<Question>),
    /// The number of evicted keys.
    Evicted(u64),
    /// The lender has applied this loan's `Lend` step. The keys are locked, unless they were unavailable.
    Lent(LoanId),
    /// The replies of an epoch (the joined pipelines of all front ends); `None` if it has not run.
    Epoch(Option<EpochReplies>),
    /// The command is a placeholder that receives the reply of the preceding epoch's next burst.
    EpochReply,
    /// A loan step without a result was applied: borrow, close, return or forget.
    LoanStep,
}

/// Why a command must not be applied: its slot is not served here as of this entry.
#[derive(Debug)]
pub struct NotServed {
    /// The first slot that is not served.
    pub slot: Slot,
    /// The slot's owner, if this log knows.
    pub whose: Option<Whereabouts>,
}

/// The result of running a command as a step, which can be rolled back.
#[derive(Debug)]
pub enum Ran {
    /// No reply was kept, since no local client awaits it.
    Unseen,
    /// The reply, for a client or a receipt.
    Replied(Draft),
    /// A long read that has begun, and continues in later turns of the event loop.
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
