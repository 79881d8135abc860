//! Deadlines pause while a shard is busy with a large request. In Redis other clients wait too.
//!
//! A node counts the ticks for which it was busy, and subtracts one for each tick that it was not. It reports
//! the count to the other nodes and to its routers. Every deadline is postponed by the largest known count.
//! Through loans a request may wait for any shard, so there is one count for all shards.
//!
//! A request of many megabytes stalls the event loops that it passes, so it is announced while it comes in.
//! Elections wait only for the nodes that are stalled, so each node's count is kept too.

use std::collections::BTreeMap;

use kvorum_base::NodeId;

use crate::limits::{LARGE_REQUEST_TICKS, PAUSE_REPORT_TICKS};

/// How long request deadlines are postponed because a node is busy, as with a large request.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Stall {
    /// The length of the delay. It grows with each tick in which the node is busy, and shrinks otherwise.
    pub ticks: u64,
    /// The part of `ticks` that is due to an incoming large request, whose log entry will stall followers
    /// too.
    pub large_request_ticks: u64,
}

#[derive(Default, Debug)]
pub(crate) struct Pause {
    is_busy: bool,
    own_ticks: u64,
    own_large_request_ticks: u64,
    contact_ticks: u64,
    of_nodes: BTreeMap<NodeId, Stall>,
    /// The monotonic time, in ticks, up to which this node's busy time has been counted; `None` at the start.
    counted_until: Option<u64>,
}

impl Pause {
    pub(crate) fn note_busy(&mut self) {
        self.is_busy = true;
    }

    /// Postpones request deadlines while a large request arrives. Returns true if peers must be told so now.
    pub(crate) fn expect_large(&mut self) -> bool {
        let is_news = self.own_large_request_ticks < LARGE_REQUEST_TICKS / 2;
        self.own_large_request_ticks = LARGE_REQUEST_TICKS;
        self.own_ticks = self.own_ticks.max(LARGE_REQUEST_TICKS);
        is_news
    }

    /// Counts a tick; `clock` is the monotonic clock in ticks. Returns true if peers must be notified now.
    ///
    /// A node that is short of CPU time misses ticks, while the deadlines of its routers run on. So the
    /// missed ticks count too, up to a bound: the process may have been frozen.
    pub(crate) fn tick(&mut self, clock: u64, ticks_max: u64) -> bool {
        let (is_busy, before) = (std::mem::take(&mut self.is_busy), self.own_ticks);
        let since = self.counted_until.unwrap_or(clock.saturating_sub(1));
        let passed = clock.saturating_sub(since).max(1);
        self.counted_until = Some(if is_busy { since + passed } else { clock });
        self.own_ticks = match is_busy {
            true => ticks_max.min(self.own_ticks + passed.min(LARGE_REQUEST_TICKS)),
            false => self.own_ticks.saturating_sub(1),
        };
        self.contact_ticks = ticks_max.min(self.contact_ticks.saturating_sub(1));
        // Count down the delay for a large request only while this node is idle. While busy, it may still be
        // fetching that request's keys from other shards, so the stall of its followers may be yet to come.
        self.own_large_request_ticks = self
            .own_large_request_ticks
            .saturating_sub((!is_busy).into());
        self.of_nodes.retain(|_, stall| {
            stall.ticks = ticks_max.min(stall.ticks.saturating_sub(1));
            stall.large_request_ticks =
                stall.ticks.min(stall.large_request_ticks.saturating_sub(1));
            stall.ticks > 0
        });
        passed > 1 && self.own_ticks / PAUSE_REPORT_TICKS > before / PAUSE_REPORT_TICKS
    }

    /// Postpones deadlines by the `ticks` that a busy peer reports, plus a margin until its next report.
    pub(crate) fn receive(&mut self, ticks: u32) {
        self.contact_ticks = self.contact_ticks.max(with_margin(ticks));
    }

    /// Records by how many ticks a busy `node` delays deadlines, and whether a large request is the cause.
    pub(crate) fn receive_node_pause(&mut self, node: NodeId, ticks: u32, is_large_request: bool) {
        self.receive(ticks);
        let stall = self.of_nodes.entry(node).or_default();
        stall.ticks = stall.ticks.max(with_margin(ticks));
        if is_large_request {
            stall.large_request_ticks = stall.large_request_ticks.max(with_margin(ticks));
        }
    }

    /// On a front thread: adopts the count of the event loop.
    pub(crate) fn follow(&mut self, ticks: u64) {
        self.contact_ticks = ticks;
    }

    pub(crate) fn own(&self) -> Stall {
        Stall {
            ticks: self.own_ticks,
            large_request_ticks: self.own_large_request_ticks,
        }
    }

    pub(crate) fn of_nodes(&self) -> &BTreeMap<NodeId, Stall> {
        &self.of_nodes
    }

    pub(crate) fn ticks(&self) -> u64 {
        self.own_ticks.max(self.contact_ticks)
    }
}

fn with_margin(ticks: u32) -> u64 {
    u64::from(ticks) + 2 * PAUSE_REPORT_TICKS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_before_the_first_tick_does_not_count() {
        let mut pause = Pause::default();
        pause.note_busy();
        assert!(!pause.tick(1000, u64::MAX));
        assert_eq!(pause.ticks(), 1);
    }

    #[test]
    fn a_busy_node_counts_the_ticks_that_it_misses() {
        let mut pause = Pause::default();
        assert!(!pause.tick(1000, u64::MAX));
        let counts = [1000, 1002, 1010, 1100, 90_000].map(|clock| {
            pause.note_busy();
            (pause.tick(clock, u64::MAX), pause.ticks())
        });
        assert_eq!(
            counts,
            [
                (false, 1),
                (false, 2),
                (false, 10),
                (true, 100),
                (true, 500)
            ]
        );
    }
}
