//! Nodes that are alive but should not lead: their clock is wrong, their disk has no room or does not answer,
//! or the other nodes cannot forward requests to them.
//!
//! A leadership transfer stops a shard's writes until the successor campaigns, and an unfit node never does.
//! So an unfit node reports that to all others every second. Neither they nor the shard manager then
//! transfer leadership to it.
//!
//! A node cannot see that its own client port is unreachable. A peer reports it if that peer receives the
//! node's frames, cannot link to it, and does link to half of the others. So a peer that reaches none of
//! several nodes blames nobody.

use std::collections::BTreeMap;

use kvorum_base::{NodeId, UnixMillis};

use super::Env;
use crate::bugs;
use crate::effect::{Level, Link};
use crate::format::peer::PeerMessage;
use crate::limits::{
    SKEWED_SECONDS_MIN, SLOW_SYNC_KEEP_MS, SLOW_SYNC_MS, SLOW_SYNCS_MIN, SYMPTOM_SECONDS,
    UNREACHED_SECONDS_MIN,
};
use crate::peers::Peers;
use crate::status::Symptoms;
use crate::turn::Outbox;

#[derive(Default, Debug)]
pub(crate) struct Fitness {
    /// The wall clock's distance from the median. `skewed_seconds` is how long it has been too great.
    skew_ms: u64,
    skewed_seconds: u64,
    /// The distance between the only two known wall clocks, while this node cannot tell which is right.
    doubt_ms: Option<u64>,
    /// The number of seconds for which the disk has been full or unresponsive.
    bad_disk_seconds: u64,
    /// The number of slow syncs in a row, and the duration and the tick of the last.
    slow_syncs: (u64, u64, u64),
    /// For each live peer whose client port this node cannot connect to: the seconds since that began.
    unreached: BTreeMap<NodeId, u64>,
    /// The nodes that cannot connect to this node's client port, and the seconds until each report expires.
    complaints: BTreeMap<NodeId, u64>,
    /// The other nodes that are unfit to lead, and the seconds until each report expires.
    unfit: BTreeMap<NodeId, u64>,
    /// True if this node's last report to its peers said that it is unfit to lead.
    has_said_unfit: bool,
}

impl Fitness {
    pub(crate) fn has_good_clock(&self) -> bool {
        self.skewed_seconds < SKEWED_SECONDS_MIN && self.doubt_ms.is_none()
    }

    pub(crate) fn is_reachable(&self) -> bool {
        self.complaints.is_empty()
    }

    pub(crate) fn receive_complaint(&mut self, from: NodeId) {
        self.complaints.insert(from, SYMPTOM_SECONDS);
    }

    pub(crate) fn receive(&mut self, node: NodeId, is_fit: bool) {
        match is_fit {
            true => self.unfit.remove(&node),
            false => self.unfit.insert(node, SYMPTOM_SECONDS),
        };
    }

    pub(crate) fn synced(&mut self, took_ms: u64, now_tick: u64) {
        let count = if took_ms < SLOW_SYNC_MS {
            0
        } else {
            self.slow_syncs.0 + 1
        };
        self.slow_syncs = (count, took_ms, now_tick);
    }

    /// Returns whether this node may lead. A single disk stall is ignored: it ends before peers could react.
    fn is_fit(&self) -> bool {
        self.has_good_clock() && self.is_reachable() && self.bad_disk_seconds < 2
    }
}

impl Env {
    /// Returns whether `node` is fit to host a primary, according to its last report.
    pub(crate) fn is_fit(&self, node: NodeId) -> bool {
        match node == self.config.node {
            true => !self.fitness.has_said_unfit,
            false => !self.fitness.unfit.contains_key(&node),
        }
    }

    /// Checks each tick whether this node is fit to lead. `logged` is the latest timestamp in any local log.
    pub(crate) fn watch_fitness(
        &mut self,
        logged: UnixMillis,
        has_bad_disk: bool,
        peers: &mut Peers,
        out: &mut Outbox,
    ) {
        let (config, now_tick) = (&self.config, self.now_tick);
        if !config.planted.has(bugs::LOWER_CLOCK_TRUSTED) {
            let nodes = config.members.keys().copied();
            let doubt_ms = (self.clocks).tick(nodes, now_tick, logged, config.clock_skew_ms_max);
            self.fitness.doubt_ms = doubt_ms.or_else(|| self.lag_behind_fit_node(peers));
        }
        let is_due = self.is_at_full_second();
        if is_due {
            self.watch_clock(peers, out);
            for reports in [&mut self.fitness.complaints, &mut self.fitness.unfit] {
                reports.retain(|_, seconds| {
                    *seconds -= 1;
                    *seconds > 0
                });
            }
        }
        let fitness = &mut self.fitness;
        fitness.bad_disk_seconds =
            (fitness.bad_disk_seconds + u64::from(is_due)) * u64::from(has_bad_disk);
        // Announce a fault only if it lasts, but a recovery at once, so this node can regain its leaderships.
        let mut is_fit = fitness.is_fit();
        is_fit |= self.config.planted.has(bugs::UNFITNESS_UNTOLD);
        if is_fit && fitness.has_said_unfit || !is_fit && is_due {
            fitness.has_said_unfit = !is_fit;
            for node in self.config.members.keys() {
                peers.push(*node, Link::Urgent, PeerMessage::Fitness(is_fit));
            }
        }
    }

    /// Tells a live peer if its client port stays unreachable from here. Call this once a second. `failed`
    /// lists the nodes that cannot be connected to.
    pub(crate) fn watch_links(&mut self, failed: &[NodeId], peers: &mut Peers, out: &mut Outbox) {
        let others = (self.config.members.keys().copied()).filter(|node| *node != self.config.node);
        let (down, up): (Vec<_>, Vec<_>) = others
            .filter(|node| self.is_in_contact(*node, peers))
            .partition(|node| failed.contains(node));
        let earlier = std::mem::take(&mut self.fitness.unreached);
        for node in down
            .iter()
            .filter(|_| up.len() >= down.len() || down.len() == 1)
        {
            let seconds = earlier.get(node).map_or(1, |seconds| seconds + 1);
            self.fitness.unreached.insert(*node, seconds);
            if seconds >= UNREACHED_SECONDS_MIN {
                peers.push(*node, Link::Urgent, PeerMessage::PortUnreachable);
            }
            if seconds == UNREACHED_SECONDS_MIN {
                let text = format!(
                    "node {node} is alive, but its client port cannot be reached from here"
                );
                out.note(Level::Warn, None, text);
            }
        }
    }

    pub(crate) fn is_at_full_second(&self) -> bool {
        self.now_tick
            .is_multiple_of((1000 / self.config.tick_ms).max(1))
    }

    pub(crate) fn symptoms(&self) -> Symptoms {
        let fitness = &self.fitness;
        let (count, took_ms, tick) = fitness.slow_syncs;
        let is_recent = (self.now_tick - tick) * self.config.tick_ms < SLOW_SYNC_KEEP_MS;
        Symptoms {
            clock_skew_ms: (fitness.skewed_seconds >= SKEWED_SECONDS_MIN)
                .then_some(fitness.skew_ms),
            unreachable_from: fitness.complaints.keys().copied().collect(),
            slow_sync_ms: (count >= SLOW_SYNCS_MIN && is_recent).then_some(took_ms),
        }
    }

    /// Returns how far this node's wall clock lags behind the only other known clock. Returns `None` unless
    /// the lag exceeds the allowed skew and both nodes trust their own clocks.
    fn lag_behind_fit_node(&self, peers: &Peers) -> Option<u64> {
        let (config, now_tick) = (&self.config, self.now_tick);
        let nodes = config.members.keys().copied();
        let (other, lag_ms) = self.clocks.only_other(nodes.clone(), now_tick)?;
        // Only a connected node could have reported a fault.
        let claims_fitness = || self.is_fit(other) && peers.is_connected(other);
        let trusts_own = || self.clocks.skew_ms(nodes, now_tick) == Some(0);
        (lag_ms > config.clock_skew_ms_max && claims_fitness() && trusts_own()).then_some(lag_ms)
    }

    fn watch_clock(&mut self, peers: &mut Peers, out: &mut Outbox) {
        let (config, fitness) = (&self.config, &mut self.fitness);
        let skew = self
            .clocks
            .skew_ms(config.members.keys().copied(), self.now_tick);
        let Some(skew) = fitness.doubt_ms.or(skew) else {
            return;
        };
        fitness.skew_ms = skew;
        fitness.skewed_seconds = if skew > config.clock_skew_ms_max {
            fitness.skewed_seconds + 1
        } else {
            0
        };
        if fitness.skewed_seconds > 0 && fitness.doubt_ms.is_none() {
            for node in config.members.keys() {
                peers.push(*node, Link::Urgent, PeerMessage::ClockWrong);
            }
        }
        if fitness.skewed_seconds >= SKEWED_SECONDS_MIN {
            let text = match fitness.doubt_ms {
                Some(_) => format!(
                    "the wall clocks of the nodes that answer are {skew} ms apart, and this node cannot tell \
                     which is right: correct the wrong one"
                ),
                None => format!(
                    "the wall clock is {skew} ms off the median of the nodes: this node will not be a \
                     primary until you correct its clock"
                ),
            };
            out.note(Level::Warn, None, text);
        }
    }
}
