//! Whether the nodes are far apart, by the shortest round trip of each link.
//!
//! A busy node answers late too, so a link counts as far only after many probes. The first quick answer ends
//! the probing for the life of the link.

use super::Remote;
use super::link::Awaited;
use crate::env::Env;
use crate::limits::{FAR_LINK_US, FAR_PROBES, PROBE_TICKS};

#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Distance {
    shortest_us: Option<u64>,
    slow_probes: u32,
    next_probe_tick: u64,
}

impl Distance {
    pub(super) fn note_round_trip(&mut self, took_us: u64) {
        self.shortest_us = Some(self.shortest_us.map_or(took_us, |known| known.min(took_us)));
        self.slow_probes = self.slow_probes.saturating_add(1);
    }

    fn is_near(self) -> bool {
        self.shortest_us
            .is_some_and(|took_us| took_us < FAR_LINK_US)
    }

    fn is_beyond(self, round_trip_us: u64) -> bool {
        self.slow_probes >= FAR_PROBES && self.shortest_us >= Some(round_trip_us)
    }
}

impl Remote {
    /// Returns true if the round trip from this process to any node is long.
    pub(crate) fn has_far_node(&self) -> bool {
        self.has_node_beyond(FAR_LINK_US)
    }

    pub(crate) fn has_node_beyond(&self, round_trip_us: u64) -> bool {
        (self.main_links()).any(|link| link.distance.is_beyond(round_trip_us))
    }

    pub(super) fn maybe_probe(&mut self, env: &Env, index: u32) {
        let link = &mut self[index];
        let distance = link.distance;
        if !distance.is_near()
            && env.now_tick >= distance.next_probe_tick
            && link.is_usable(env.now_tick)
        {
            let gap = if distance.is_beyond(FAR_LINK_US) {
                FAR_PROBES
            } else {
                1
            };
            link.distance.next_probe_tick = env.now_tick + u64::from(gap) * PROBE_TICKS;
            let awaited = Awaited::Probe(env.now_us);
            self.touch(index).put_text(&["PING"], awaited, env.now_tick);
        }
    }
}
