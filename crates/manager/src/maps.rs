//! The two slot maps: which shard should own a slot, and which does.
//!
//! The *desired* map is the newest config. The *actual* map has each slot's real owner, as far as the shard
//! manager has evidence, and the move that brought it there. Where they differ, slots have to move, a few at
//! a time. Each [`Move`] has one source, one target and at most 64 slots, so that a restart, a seal and the
//! doubled memory stay small.
//!
//! A slot has at most one open move. The shard manager does not decide how a move ends. The target's log does
//! (`received` or `refused`), or the source's while it is still sending (`cancelled`). The manager closes a
//! move on proof of one of the three, and never on a timeout, since the decision may already have been made.
//! That is why cancelling is only a request. Otherwise:
//! 1. the operator cancels; the manager writes "the source keeps the slots";
//! 2. the source has sealed long ago, the target commits `received`;
//! 3. two shards own the slots.
//!
//! A slot is granted without a source only if nobody ever had it. Anything else would make a second,
//! empty owner.

use kvorum_base::{GroupId, Index};

use crate::numbers::{MoveId, OrderNumber};
use crate::runs::SlotRuns;

/// A slot's actual owner, and the moves that involve the slot.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Owned {
    /// The shard that owns the slot; `None` if it never had an owner.
    pub owner: Option<GroupId>,
    /// The move that brought the slot to its owner; 0 if it was there from the beginning.
    pub by: MoveId,
    /// The open move that includes the slot; 0 if none.
    pub open: MoveId,
}

/// A slot move in progress. Nodes report how far it has got, but that is not replicated (`reported.rs`).
///
/// Invariant: the slots belong to `from` in the actual map, and name this move as open.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Move {
    pub slots: SlotRuns,
    /// The source shard; `None` if the slots never had an owner.
    pub from: Option<GroupId>,
    pub to: GroupId,
    /// The number of the shard manager's instruction that started the move.
    pub order: OrderNumber,
    /// True if an operator has requested cancellation. The request may come too late.
    pub cancel_requested: bool,
}

/// The proof of how a slot move ended: the deciding group and its log index. Closing a move requires it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Evidence {
    /// The target has applied the log entry that accepts the move, and owns the slots.
    Received {
        /// The shard to which the slots have moved.
        by: GroupId,
        /// The index of the entry in the target's log that accepts the move.
        at: Index,
    },
    /// The target has applied the log entry that refuses the move. This move can no longer succeed.
    Refused {
        /// The shard to which the slots were to move.
        by: GroupId,
        /// The index of the entry in the target's log that refuses the move.
        at: Index,
    },
    /// The source has applied the log entry that cancels the move, while it still served the slots.
    Cancelled {
        /// The source shard.
        by: GroupId,
        /// The index of the entry in the source's log that cancels the move.
        at: Index,
    },
}

impl Evidence {
    /// Returns whether the evidence comes from the group that may make this decision for the move.
    #[must_use]
    pub fn fits(&self, of: &Move) -> bool {
        match self {
            Self::Received { by, at } | Self::Refused { by, at } => {
                *by == of.to && *at > Index::ZERO
            }
            Self::Cancelled { by, at } => Some(*by) == of.from && *at > Index::ZERO,
        }
    }

    /// Returns whether the slot move has succeeded.
    #[must_use]
    pub fn moved(&self) -> bool {
        matches!(self, Self::Received { .. })
    }
}
