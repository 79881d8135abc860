//! A congestion window: how much of one kind may be in flight, such as shared bursts or a shard's batches.
//!
//! Large bursts of random keys nearly always have a key in common, so they run one after the other. Without a
//! limit, overload ends all progress:
//!
//! 1. A hundred bursts wait at the shards that run them, and each requests its keys again and again.
//! 2. They time out and are dissolved, and their commands come back in new bursts.
//!
//! So a front end has only as much in flight as was answered in the last few ticks. By Little's law a burst
//! then takes about that long at most. Other clients wait here, where waiting costs nothing, and where a
//! request that reaches its deadline has certainly not run.

use std::collections::BTreeMap;

use super::queues::QueueId;
use crate::context::Context;
use crate::limits::DECAY_TICKS_MAX;

#[derive(Clone, Copy, Debug)]
pub(super) struct Window {
    /// The cost that may be in flight even if nothing was answered lately.
    pub(super) cost_min: usize,
    cost_in_flight: usize,
    /// The size in bytes of the recently answered batches. It decays with each tick.
    cost_answered: usize,
    /// One request timeout after the last answered batch. No queued client times out before this tick.
    deadline_tick: u64,
    /// True if no batch was answered for a whole request timeout, and a shard has no primary. Throttling
    /// stops, so that each queued command runs or gets the error of its own shard.
    is_stalled: bool,
}

/// What a tick tells the windows.
#[derive(Clone, Copy, Debug)]
pub(super) struct Decay {
    /// The ticks that have passed on the clock. If windows counted only those that a node sees, an overloaded
    /// node would miss most, its own window would grow, and the writes of other front ends would starve.
    pub(super) ticks: u64,
    /// While a shard has no primary: the latest deadline that has passed.
    pub(super) outage_tick: Option<u64>,
}

impl Decay {
    /// Returns the decay since the clock's tick `last`, and advances that.
    pub(super) fn since(last: &mut u64, cx: &Context) -> Self {
        let before = std::mem::replace(last, cx.env.clock_tick());
        Self {
            ticks: last.saturating_sub(before).clamp(1, DECAY_TICKS_MAX),
            outage_tick: (!cx.dispatcher.remote.are_all_slots_led()).then(|| cx.env.passed_tick()),
        }
    }
}

impl Window {
    pub(super) fn new(cost_min: usize, deadline_tick: u64) -> Self {
        Self {
            cost_min,
            cost_in_flight: 0,
            cost_answered: 0,
            deadline_tick,
            is_stalled: false,
        }
    }

    pub(super) fn size(&self) -> usize {
        self.cost_answered.max(self.cost_min)
    }

    pub(super) fn room(&self) -> usize {
        match self.is_stalled {
            true => usize::MAX,
            false => self.size().saturating_sub(self.cost_in_flight),
        }
    }

    pub(super) fn has_room(&self) -> bool {
        self.room() > 0
    }

    pub(super) fn deadline_tick(&self) -> u64 {
        self.deadline_tick
    }

    /// Returns the extended timeout for clients that wait to send a batch; `None` if none was answered
    /// lately.
    pub(super) fn renewed_deadline(&self) -> Option<u64> {
        (self.cost_answered > 0).then_some(self.deadline_tick)
    }

    pub(super) fn sent(&mut self, cost: usize) {
        self.cost_in_flight += cost;
    }

    /// Records that a batch is no longer in flight. Pass a new request deadline if the batch ran, else
    /// `None`.
    pub(super) fn ended(&mut self, cost: usize, next_deadline: Option<u64>) {
        self.cost_in_flight -= cost;
        if let Some(tick) = next_deadline {
            self.cost_answered += cost;
            (self.deadline_tick, self.is_stalled) = (tick, false);
        }
    }

    /// Decays the cost answered within `ticks`. Returns true if any is counted or in flight.
    pub(super) fn tick(&mut self, ticks: usize, decay: Decay) -> bool {
        for _ in 0..decay.ticks {
            self.cost_answered -= self.cost_answered.div_ceil(ticks);
        }
        self.is_stalled = (decay.outage_tick).is_some_and(|tick| self.deadline_tick <= tick);
        self.cost_in_flight + self.cost_answered > 0
    }
}

/// Removes and returns those waiters for room in their windows that `is_meant` selects.
pub(super) fn take_waiters<Kind: Ord>(
    waiting: &mut BTreeMap<Kind, Vec<QueueId>>,
    windows: &BTreeMap<Kind, Window>,
    is_meant: impl Fn(QueueId, &Window) -> bool,
) -> Vec<QueueId> {
    let mut taken = Vec::new();
    waiting.retain(|kind, ids| {
        if let Some(window) = windows.get(kind).filter(|window| !window.has_room()) {
            taken.extend(ids.extract_if(.., |id| is_meant(*id, window)));
        }
        !ids.is_empty()
    });
    taken
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;
    use crate::limits::{BURST_COST_MAX, BURST_WINDOW_COST_MIN, BURST_WINDOW_TICKS};

    fn decay(ticks: u64, outage_tick: Option<u64>) -> Decay {
        Decay { ticks, outage_tick }
    }

    /// Simulates 1,000 ticks of endless demand, and returns the batches in flight at the end and the total
    /// answered. Shards serve one batch at a time, and the network adds its ticks.
    fn run(service_ticks: u64, network_ticks: u64) -> (usize, u64) {
        let (mut window, mut ends, mut answered) =
            (Window::new(BURST_WINDOW_COST_MIN, 500), VecDeque::new(), 0);
        for now in 0..1000 {
            window.tick(BURST_WINDOW_TICKS, decay(1, None));
            while ends.pop_front_if(|end| *end <= now).is_some() {
                window.ended(BURST_COST_MAX, Some(now + 500));
                answered += 1;
            }
            while window.has_room() {
                window.sent(BURST_COST_MAX);
                ends.push_back(
                    ends.back().map_or(0, |end| *end).max(now + network_ticks) + service_ticks,
                );
            }
        }
        (ends.len(), answered)
    }

    #[test]
    fn slow_shards_get_a_short_queue_and_distant_ones_stay_busy() {
        assert_eq!(run(30, 0), (2, 33));
        assert!(run(1, 8).1 > 900);
    }

    #[test]
    fn a_window_opens_at_its_deadline_only_if_a_shard_is_down() {
        let mut window = Window::new(BURST_WINDOW_COST_MIN, 500);
        window.sent(BURST_COST_MAX);
        for (outage_tick, has_room) in [(None, false), (Some(499), false), (Some(500), true)] {
            assert!(window.tick(BURST_WINDOW_TICKS, decay(1, outage_tick)));
            assert_eq!(window.has_room(), has_room);
        }
        assert_eq!(window.renewed_deadline(), None);
    }

    #[test]
    fn a_window_shrinks_also_in_the_ticks_that_its_node_misses() {
        for steps in [&[1; 20][..], &[20]] {
            let mut window = Window::new(0, 500);
            window.sent(100 << 16);
            window.ended(100 << 16, Some(500));
            for ticks in steps {
                window.tick(BURST_WINDOW_TICKS, decay(*ticks, None));
            }
            assert_eq!(window.size() >> 16, 25);
        }
    }
}
