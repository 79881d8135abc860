//! A node that is short of CPU time asks its peers to wait longer for its heartbeats.
//!
//! A crowd of clients can make its turns long, and an election would only add to the load. Unlike a
//! [pause](crate::pause), this postpones no deadline, and says nothing about any other node.
//!
//! Such a node also answers late. So front ends wait longer before they call a write's outcome unknown.

use std::collections::BTreeMap;

use kvorum_base::NodeId;

use crate::limits::{STARVED_SILENCE_FACTOR, STARVED_SILENCE_TICKS_MAX, STARVED_TICKS};

#[derive(Default, Debug)]
pub(crate) struct Starvation {
    /// The monotonic time of the last tick, in ticks.
    last_clock: Option<u64>,
    /// For how many more ticks this node counts as starved.
    own_ticks: u64,
    /// For how many more ticks each starved peer may be silent.
    pub(crate) of_nodes: BTreeMap<NodeId, u64>,
}

impl Starvation {
    /// Counts a tick at the monotonic time `clock`. If it is late, returns the silence to announce.
    pub(crate) fn tick(&mut self, clock: u64) -> Option<u64> {
        self.of_nodes.retain(|_, ticks| {
            *ticks = ticks.saturating_sub(1);
            *ticks > 0
        });
        self.own_ticks = self.own_ticks.saturating_sub(1);
        let passed = clock.saturating_sub(self.last_clock.replace(clock)?);
        let ticks = STARVED_SILENCE_TICKS_MAX.min(passed.saturating_mul(STARVED_SILENCE_FACTOR));
        (passed >= STARVED_TICKS).then(|| {
            self.own_ticks = self.own_ticks.max(ticks);
            ticks
        })
    }

    pub(crate) fn affects_any_node(&self) -> bool {
        self.own_ticks > 0 || !self.of_nodes.is_empty()
    }

    pub(crate) fn receive(&mut self, node: NodeId, ticks: u32) {
        let left = self.of_nodes.entry(node).or_default();
        *left = STARVED_SILENCE_TICKS_MAX.min((*left).max(ticks.into()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn starvation_ends_by_itself() {
        let ticks_until_end = |mut starvation: Starvation| {
            (101..).position(|clock| {
                starvation.tick(clock);
                !starvation.affects_any_node()
            })
        };
        let (mut own, mut peer) = (Starvation::default(), Starvation::default());
        assert_eq!([88, 100].map(|clock| own.tick(clock)), [None, Some(120)]);
        peer.receive(NodeId(2), u32::MAX);
        assert_eq!([own, peer].map(ticks_until_end), [Some(119), Some(199)]);
    }

    #[test]
    fn only_late_ticks_are_announced_and_they_do_not_add_up() {
        let mut starvation = Starvation::default();
        let announced = [1000, 1005, 1017, 1018, 1060, 9000].map(|clock| starvation.tick(clock));
        assert_eq!(
            announced,
            [None, None, Some(120), None, Some(200), Some(200)]
        );
    }
}
