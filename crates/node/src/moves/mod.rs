//! Slots on their way from one group to another.
//!
//! - [`state`]: what the logs of both have decided, checked where it is applied;
//! - [`order`]: what the shard manager wants;
//! - [`driver`]: what primaries do to get there, which may be lost at any moment;
//! - [`source`]: the stream of changes;
//! - [`target`]: pieces into the log, and the answers.
//!
//! The driver never decides anything: it proposes entries and sends messages, again and again, until the
//! state says that the move is over. A new primary starts with nothing but the state and the orders.
//!
//! Apply checks the ownership of each command's slot again: a command that passed admission before the seal
//! would otherwise be lost. The target refuses a move if the source asks for that first, or if it has no
//! room.
//!
//! If the target was retired before the source heard its decision, the source goes by the shard manager's
//! state. The manager retires no group with open moves, and closes a move only on the target's word.

pub(crate) mod bandwidth;
pub(crate) mod driver;
pub mod order;
mod source;
mod target;

use kvorum_shard::moves::Moves;

pub use kvorum_shard::moves as state;

/// What the moves of all groups of a node share.
#[derive(Default, Debug)]
pub(crate) struct Moving {
    /// What the shard manager wants moved.
    pub(crate) orders: order::MoveOrders,
    pub(crate) bandwidth: bandwidth::Bandwidth,
    /// What the logs of all replicas here had decided at the last tick.
    pub(crate) decided: Vec<std::sync::Arc<Moves>>,
    /// When a replica here last applied a piece of a move.
    pub(crate) staged_tick: Option<u64>,
    /// What one group here says to another one here.
    pub(crate) loopback: Vec<crate::format::moves::MoveMessage>,
}
