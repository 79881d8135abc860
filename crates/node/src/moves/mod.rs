//! The node's part in moves of slots: the shard manager's orders, and the bandwidth.
//!
//! [`kvorum_shard::moves`] has the replicated state, and `replica/leader/moves` the primaries' work.

pub(crate) mod bandwidth;
pub mod order;

use kvorum_shard::moves::Moves;

/// The state that the slot moves of all groups on a node share.
#[derive(Default, Debug)]
pub(crate) struct Moving {
    pub(crate) orders: order::MoveOrders,
    pub(crate) bandwidth: bandwidth::Bandwidth,
    /// Each local replica's record of slot moves, copied from its applied state at the last tick.
    pub(crate) decided: Vec<std::sync::Arc<Moves>>,
    /// Messages about slot moves between two groups that are both on this node.
    pub(crate) loopback: Vec<crate::format::moves::MoveMessage>,
}
