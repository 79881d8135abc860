//! A node's load over the last minutes, so that a single query can tell a sustained load from a spike.

use std::collections::VecDeque;

use kvorum_manager::limits::BUSY_PERCENT;
use serde::{Deserialize, Serialize};

use super::NodeStatus;

/// The period over which a node's load is summed, for the advice to merge all shards into one. It is long so
/// that a short burst of load does not trigger that advice.
pub const WINDOW_MS: u64 = 300_000;

/// Totals of the last [`WINDOW_MS`], or of the node's whole uptime if that is shorter.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct RecentLoad {
    pub elapsed_ms: u64,
    /// The part of `elapsed_ms` in which the node's CPU usage was at least the balancer's `BUSY_PERCENT`.
    pub busy_ms: u64,
    /// The number of reads and writes that this node's replicas have accepted.
    pub requests: u64,
    /// The number of requests at the port that serves the cluster as a single Redis. A read counts only if
    /// this node served it without forwarding.
    pub one_redis_requests: u64,
    /// The number of command batches that were applied on other threads than the event loop's.
    pub parallel_steps: u64,
}

/// Samples of the node's cumulative counters, oldest first. Only the first is older than [`WINDOW_MS`].
#[derive(Default, Debug)]
pub(super) struct Window(VecDeque<RecentLoad>);

impl Window {
    /// Records the counters in `status`, and returns by how much they grew over the last [`WINDOW_MS`].
    pub(super) fn follow(&mut self, status: &NodeStatus) -> RecentLoad {
        let counter = |name: &str| status.counters.get(name).copied().unwrap_or(0);
        let is_busy = (status.load.as_ref()).is_some_and(|load| load.busy_percent >= BUSY_PERCENT);
        let last = self.0.back().copied().unwrap_or_default();
        let passed_ms = status.uptime_ms.saturating_sub(last.elapsed_ms);
        let now = RecentLoad {
            elapsed_ms: last.elapsed_ms + passed_ms,
            busy_ms: last.busy_ms + u64::from(is_busy) * passed_ms,
            requests: counter("reads") + counter("writes"),
            one_redis_requests: counter("one_redis_requests"),
            parallel_steps: counter("parallel_steps"),
        };
        if passed_ms > 0 {
            self.0.push_back(now);
        }
        while (self.0.get(1)).is_some_and(|next| next.elapsed_ms + WINDOW_MS <= now.elapsed_ms) {
            self.0.pop_front();
        }
        let first = self.0.front().unwrap_or(&now);
        let grown = |of: fn(&RecentLoad) -> u64| of(&now).saturating_sub(of(first));
        RecentLoad {
            elapsed_ms: grown(|it| it.elapsed_ms),
            busy_ms: grown(|it| it.busy_ms),
            requests: grown(|it| it.requests),
            one_redis_requests: grown(|it| it.one_redis_requests),
            parallel_steps: grown(|it| it.parallel_steps),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::status::load::LoadStatus;

    #[test]
    fn a_spike_counts_for_its_length_and_then_leaves_the_window() {
        let mut window = Window::default();
        // The node is busy for a minute, with ten reads a second.
        let mut at = |second: u64| {
            let load = LoadStatus {
                busy_percent: if (101..=160).contains(&second) { 90 } else { 5 },
                ..LoadStatus::default()
            };
            window.follow(&NodeStatus {
                uptime_ms: second * 1000,
                load: Some(load),
                counters: [("reads".to_owned(), 10 * (second.clamp(100, 160) - 100))].into(),
                ..NodeStatus::default()
            })
        };
        // Each status is passed in twice, which must not change the totals.
        let all: Vec<RecentLoad> = (0..1000).map(|half| at(half / 2)).collect();
        let figures = |second: usize| {
            let load = all[2 * second];
            (load.elapsed_ms, load.busy_ms, load.requests)
        };
        assert_eq!(figures(131), (130_000, 31_000, 310));
        assert_eq!(figures(400), (WINDOW_MS, 60_000, 600));
        assert_eq!(figures(460), (WINDOW_MS, 0, 0));
        assert_eq!(window.0.len(), 301);
    }
}
