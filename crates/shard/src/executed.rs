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
    /// The command needs no step, and has not run yet: the caller knows where its reply goes.
    Plain,
    /// The command has run as a step.
    Ran(Ran),
    /// The command exceeds [`Runner::patience_units`], and has had no effect.
    Long,
    /// The command's slot is not served here.
    NotServed(NotServed),
    /// The command's receipt id names another term.
    TooLate,
    /// The shard is closed to its clients.
    Closed,
    /// The command asks for a receipt.
    Asked(Box<Question>),
    /// The number of evicted keys.
    Evicted(u64),
    /// The first step of this loan was applied. Its keys are locked, unless they were not free.
    Lent(LoanId),
    /// The replies of an epoch; `None` if it has not run.
    Epoch(Option<EpochReplies>),
    /// The command stands for the next burst of that epoch.
    EpochReply,
    /// Another step of a loan was applied.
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

/// The result of running a command as a step.
#[derive(Debug)]
pub enum Ran {
    /// No reply was kept, since no local client awaits it.
    Unseen,
    /// The reply, for a client or a receipt.
    Replied(Draft),
    /// A read that goes on in later turns.
    Begun(Box<dyn Work>),
    /// The step has left no trace.
    TakenBack(TakenBack),
}

impl Ran {
    /// Whether the step must run again outside the event loop.
    pub fn is_long(&self) -> bool {
        matches!(self, Self::TakenBack(TakenBack::Long))
    }
}
