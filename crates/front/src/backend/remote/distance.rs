//! Whether the nodes are far apart, by the shortest round trip of each link.
//!
//! A busy node answers late too, and a near one that counts as far costs most of the rate of writes over
//! shards. So a link counts as far only after many probes, and under load only if they all took very long.
//! The first quick answer ends the probing for the life of the link.

use super::Remote;
use super::link::Awaited;
use crate::env::Env;
use crate::limits::{FAR_BUSY_LINK_US, FAR_LINK_US, FAR_PROBES, PROBE_TICKS};

#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Distance {
    shortest_us: Option<u64>,
    answered: u32,
    /// The probes that left while clients sent at most one command in a tick.
    sent_idle: u32,
    last_sent_tick: u64,
    /// The number of clients' commands until the last probe.
    last_sent_commands: u64,
}

impl Distance {
    pub(super) fn note_round_trip(&mut self, took_us: u64) {
        self.shortest_us = Some(self.shortest_us.map_or(took_us, |us| us.min(took_us)));
        self.answered = self.answered.saturating_add(1);
    }

    /// Returns true if a probe is due, and then counts it as sent.
    fn maybe_send(&mut self, now_tick: u64, commands: u64) -> bool {
        let ticks = now_tick - self.last_sent_tick;
        let gap = if self.answered < FAR_PROBES {
            1
        } else {
            FAR_PROBES
        };
        let is_due = ticks >= u64::from(gap) * PROBE_TICKS
            && self.shortest_us.is_none_or(|us| us >= FAR_LINK_US);
        if is_due {
            let is_idle = commands.saturating_sub(self.last_sent_commands) <= ticks;
            self.sent_idle = self.sent_idle.saturating_add(is_idle.into());
            (self.last_sent_tick, self.last_sent_commands) = (now_tick, commands);
        }
        is_due
    }

    fn is_far(self) -> bool {
        let far_us = match self.sent_idle >= FAR_PROBES {
            true => FAR_LINK_US,
            false => FAR_BUSY_LINK_US,
        };
        self.answered >= FAR_PROBES && self.shortest_us >= Some(far_us)
    }
}

impl Remote {
    /// Returns true if the round trip from this process to any node is long.
    pub(crate) fn has_far_node(&self) -> bool {
        self.is_loop_far || self.main_links().any(|link| link.distance.is_far())
    }

    pub(super) fn maybe_probe(&mut self, env: &Env, index: u32) {
        let link = &mut self[index];
        if link.is_usable(env.now_tick)
            && (link.distance).maybe_send(env.now_tick, env.counters.client_commands)
        {
            let awaited = Awaited::Probe(env.now_us);
            self.touch(index).put_text(&["PING"], awaited, env.now_tick);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn load_is_not_taken_for_distance() {
        let is_far = |took_us, commands_per_tick: u64| {
            let mut distance = Distance::default();
            for tick in 0..200 {
                if distance.maybe_send(tick, tick * commands_per_tick) {
                    distance.note_round_trip(took_us);
                }
            }
            distance.is_far()
        };
        let round_trips_us = [1_000, 5_000, 20_000];
        assert_eq!(round_trips_us.map(|us| is_far(us, 0)), [false, true, true]);
        assert_eq!(round_trips_us.map(|us| is_far(us, 9)), [false, false, true]);
    }
}
