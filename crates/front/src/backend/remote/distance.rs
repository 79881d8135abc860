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
    is_near: bool,
    slow_probes: u32,
    next_probe_tick: u64,
}

impl Distance {
    pub(super) fn note_round_trip(&mut self, took_us: u64) {
        self.is_near |= took_us < FAR_LINK_US;
        self.slow_probes = self.slow_probes.saturating_add(1);
    }

    fn is_far(self) -> bool {
        !self.is_near && self.slow_probes >= FAR_PROBES
    }
}

impl Remote {
    /// Returns true if the round trip from this process to any node is long.
    pub(crate) fn has_far_node(&self) -> bool {
        self.main_links().any(|link| link.distance.is_far())
    }

    pub(super) fn maybe_probe(&mut self, env: &Env, index: u32) {
        let link = &mut self[index];
        let distance = link.distance;
        if !distance.is_near
            && env.now_tick >= distance.next_probe_tick
            && link.is_usable(env.now_tick)
        {
            let gap = if distance.is_far() { FAR_PROBES } else { 1 };
            link.distance.next_probe_tick = env.now_tick + u64::from(gap) * PROBE_TICKS;
            let awaited = Awaited::Probe(env.now_us);
            self.touch(index).put_text(&["PING"], awaited, env.now_tick);
        }
    }
}
