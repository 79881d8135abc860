//! A congestion window: how many bytes of shared bursts of one kind may be in flight.
//!
//! Large bursts of random keys nearly always have a key in common, so they run one after the other. Without a
//! limit, overload ends all progress:
//!
//! 1. A hundred bursts wait at the shards that run them, and each requests its keys again and again.
//! 2. They time out and are dissolved, and their commands come back in new bursts.
//!
//! So a front end has only as much in flight as was answered in the last few ticks. By Little's law a burst
//! then takes about that long at most. Other clients wait here, where waiting costs nothing.

#[derive(Debug)]
pub(super) struct Window {
    /// The cost that may be in flight even if nothing was answered lately.
    pub(super) cost_min: usize,
    cost_in_flight: usize,
    /// The size in bytes of the recently answered batches. It decays with each tick.
    cost_answered: usize,
    /// One request timeout after the last answered batch. No queued client times out before this tick.
    deadline_tick: u64,
    /// True if no batch was answered for a whole request timeout. The shards are then assumed to be down, not
    /// busy. Throttling stops, so that the queued commands get their errors instead of waiting.
    is_stalled: bool,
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

    pub(super) fn has_room(&self) -> bool {
        self.cost_in_flight < self.size() || self.is_stalled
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

    /// Decays the count of the bytes answered within `ticks`. Returns true if any are counted or in flight.
    pub(super) fn tick(&mut self, ticks: usize, has_passed: impl Fn(u64) -> bool) -> bool {
        self.cost_answered -= self.cost_answered.div_ceil(ticks);
        self.is_stalled = has_passed(self.deadline_tick);
        self.cost_in_flight + self.cost_answered > 0
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;
    use crate::limits::{BURST_COST_MAX, BURST_WINDOW_COST_MIN, BURST_WINDOW_TICKS};

    /// Simulates 1,000 ticks of endless demand, and returns the batches in flight at the end and the total
    /// answered. Shards serve one batch at a time, and the network adds its ticks.
    fn run(service_ticks: u64, network_ticks: u64) -> (usize, u64) {
        let (mut window, mut ends, mut answered) =
            (Window::new(BURST_WINDOW_COST_MIN, 500), VecDeque::new(), 0);
        for now in 0..1000 {
            window.tick(BURST_WINDOW_TICKS, |tick| tick <= now);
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
    fn nobody_waits_beyond_a_deadline_without_an_answer() {
        let mut window = Window::new(BURST_WINDOW_COST_MIN, 500);
        window.sent(BURST_COST_MAX);
        assert!(window.tick(BURST_WINDOW_TICKS, |tick| tick <= 499) && !window.has_room());
        assert!(window.tick(BURST_WINDOW_TICKS, |tick| tick <= 500) && window.has_room());
        assert_eq!(window.renewed_deadline(), None);
    }
}
