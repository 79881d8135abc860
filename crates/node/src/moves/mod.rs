//! The node's part in moves of slots: the shard manager's orders, and the bandwidth.
//!
//! [`kvorum_shard::moves`] has what the logs decide, and `replica/leader/moves` what primaries do.

pub(crate) mod bandwidth;
pub mod order;

use kvorum_shard::moves::Moves;

/// What the moves of all groups of a node share.
#[derive(Default, Debug)]
pub(crate) struct Moving {
    /// What the shard manager wants moved.
    pub(crate) orders: order::MoveOrders,
    pub(crate) bandwidth: bandwidth::Bandwidth,
    /// What the logs of all replicas here had decided at the last tick.
    pub(crate) decided: Vec<std::sync::Arc<Moves>>,
    /// What one group here says to another one here.
    pub(crate) loopback: Vec<crate::format::moves::MoveMessage>,
}
