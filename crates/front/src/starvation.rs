//! A node that is short of CPU time asks its peers to wait longer for its heartbeats.
//!
//! A crowd of clients can make its turns long, and an election would only add to the load. Unlike a
//! [pause](crate::pause), this postpones no deadline, and says nothing about any other node.

use std::collections::BTreeMap;

use kvorum_base::NodeId;

use crate::limits::{STARVED_SILENCE_FACTOR, STARVED_SILENCE_TICKS_MAX, STARVED_TICKS};

#[derive(Default, Debug)]
pub(crate) struct Starvation {
    /// The monotonic time of the last tick, in ticks.
    last_clock: Option<u64>,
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
        let passed = clock.saturating_sub(self.last_clock.replace(clock)?);
        (passed >= STARVED_TICKS)
            .then(|| STARVED_SILENCE_TICKS_MAX.min(passed.saturating_mul(STARVED_SILENCE_FACTOR)))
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
    fn only_late_ticks_are_announced_and_they_do_not_add_up() {
        let mut starvation = Starvation::default();
        let announced = [1000, 1005, 1017, 1018, 1060, 9000].map(|clock| starvation.tick(clock));
        assert_eq!(
            announced,
            [None, None, Some(120), None, Some(200), Some(200)]
        );
    }
}
