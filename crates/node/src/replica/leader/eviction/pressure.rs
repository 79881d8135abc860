//! Memory pressure: how full the nodes are, how much each primary evicts, and when its writes are delayed.
//!
//! A primary computes the memory load of every node that hosts a replica of its group. It uses the sizes of
//! local replicas where it can, and that node's reports only for other groups. Otherwise a lagging follower
//! would keep requesting memory that eviction has already freed.
//!
//! Eviction begins a little below the limit, and counts the writes in flight. If writes outpace eviction,
//! they are delayed. They get `OOM` only when a full node has nothing to evict.
//!
//! Writes wait at admission, not at apply. So apply needs no eviction policy, and never stops a pipeline.

use std::collections::BTreeMap;

use kvorum_base::NodeId;

use super::Evictor;
use crate::limits::{EVICTION_MARGIN_BYTES_MAX, EVICTION_MARGIN_DIVISOR};
use crate::peers::Peers;
use crate::replica::consensus::Consensus;
use crate::replica::executor::Executor;

#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Load {
    pub(crate) limit: u64,
    pub(crate) used: u64,
    pub(crate) replicas: u64,
    /// Bytes of the writes that local primaries have admitted and not yet applied.
    pub(crate) coming: u64,
    pub(crate) evictable: u64,
    /// The part of `evictable` that belongs to groups which also have a replica on the local node.
    pub(crate) evictable_here: u64,
}

/// The memory use of the fullest node that hosts a replica of a group.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Room {
    load: Load,
    /// True if a node's process is nearly out of memory, even if its data is below the memory limit.
    is_blocked: bool,
}

impl Load {
    /// Returns the bytes to evict from a node that is above the eviction threshold.
    pub(crate) fn wanted_bytes(self) -> u64 {
        self.excess() as u64 + self.margin() / 4
    }

    fn margin(self) -> u64 {
        (self.limit / EVICTION_MARGIN_DIVISOR).min(EVICTION_MARGIN_BYTES_MAX)
    }

    /// Returns the bytes above the eviction threshold. Writes in flight count only up to a cap, since they
    /// may overwrite data instead of adding to it.
    fn excess(self) -> i128 {
        i128::from(self.used) + i128::from(self.coming.min(2 * self.margin()) + self.margin())
            - i128::from(self.limit)
    }
}

impl Room {
    /// Returns whether the fullest node has memory for another write, with `coming_bytes` in flight.
    #[inline]
    pub(crate) fn takes_more(self, coming_bytes: u64) -> bool {
        !self.is_blocked
            && self.load.used + coming_bytes
                < self.load.limit.saturating_add(2 * self.load.margin())
    }

    /// Returns the most bytes by which commands may grow the group's data, on top of their own size. Only
    /// commands that create far more data than their arguments contain reach this limit.
    pub(crate) fn growth_max(self) -> u64 {
        let kept = self.load.used.saturating_sub(self.load.evictable / 2);
        self.load.limit.saturating_sub(kept) / self.load.replicas
    }
}

impl Evictor {
    #[inline]
    pub(crate) fn room(&self) -> Option<Room> {
        self.room
    }

    pub(crate) fn has_measured(&self, raft: &Consensus) -> bool {
        self.measured_term == raft.term()
    }

    /// Records the memory use of the fullest node with a replica of this group. Returns that node if this
    /// primary should evict keys for it.
    pub(crate) fn measure(
        &mut self,
        loads: &BTreeMap<NodeId, Load>,
        raft: &Consensus,
        executor: &Executor,
        peers: &Peers,
    ) -> Option<(NodeId, Load)> {
        if raft.leading(executor) {
            self.measured_term = raft.term();
        }
        if !raft.leading(executor) {
            self.room = None;
            return None;
        }
        let own = || (raft.nodes()).filter_map(|node| Some((node, *loads.get(&node)?)));
        let is_stuck = |load: Load| load.evictable == 0 && load.used + load.margin() >= load.limit;
        let fullest = own()
            .filter(|(_, load)| !is_stuck(*load))
            .max_by_key(|(_, load)| load.excess());
        let lacks_room = |node| peers.room_at(node) == Some(0);
        let can_make_room =
            !own().any(|(node, load)| is_stuck(load) || load.evictable == 0 && lacks_room(node));
        let is_blocked = own().any(|(node, _)| lacks_room(node));
        self.room = fullest
            .filter(|_| can_make_room)
            .map(|(_, load)| Room { load, is_blocked });
        self.stall
            .take_if(|_| fullest.is_none_or(|(_, load)| load.used < load.limit));
        fullest.filter(|(_, load)| load.excess() > 0 && load.evictable_here > 0)
    }
}
