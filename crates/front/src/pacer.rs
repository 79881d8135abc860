//! Decides whether a batch is sent while others are in flight, or waits for their answers.
//!
//! A request that just misses a batch waits for two round trips if only one batch may be in flight. But each
//! batch costs every replica a message and a wake-up, so many small ones are slower where the CPU is the
//! limit. The round trips show which case applies. The shortest recent one is about what network and disk
//! take, and anything above that is time in queues. Batches overlap while queues are the smaller part.
//!
//! Overlapping batches are spread over the round trip, after a few that may go immediately. No timer is
//! needed: a batch waits only if many are in flight, and each answer wakes the event loop.

use std::collections::VecDeque;
use std::ops::RangeBounds;

use crate::limits::{
    FLIGHT_GAP_US_MIN, FLIGHT_LATE_US, FLIGHTS_AT_ONCE, FLIGHTS_MAX, FLIGHTS_PER_ROUND_TRIP,
    ROUND_TRIP_WINDOW_US,
};

/// The moving average of round trips gives a new sample a weight of one in this many.
const MEAN_DIVISOR: u64 = 16;
/// Each sample in the average is capped at this multiple of the shortest round trip, to damp outliers.
const OUTLIER_FACTOR: u64 = 5;

/// Decides when a batch may be sent while earlier ones are in flight. That is allowed only if even the
/// shortest round trip takes at least `FAR_US` microseconds.
#[derive(Default, Debug)]
pub struct Pacer<const FAR_US: u64> {
    /// For each batch in flight: its sequence number, and the microsecond at which it was sent.
    flights: VecDeque<(u64, u64)>,
    /// The shortest round trip in the previous measuring period, and in the current one.
    least_us: [u64; 2],
    window_end_us: u64,
    mean_us: u64,
    /// The earliest time at which the next overlapping batch may be sent.
    next_us: u64,
}

impl<const FAR_US: u64> Pacer<FAR_US> {
    /// Returns true if a batch may be sent now although others are in flight.
    #[must_use]
    pub fn may_overlap(&self, now_us: u64) -> bool {
        let mostly_waits = self.least_us() >= FAR_US && self.mean_us <= 2 * self.least_us();
        mostly_waits && now_us >= self.next_us && self.flights.len() < FLIGHTS_MAX
    }

    /// Returns true if a batch has been in flight for much longer than usual.
    #[must_use]
    pub fn is_overdue(&self, now_us: u64) -> bool {
        self.flights
            .front()
            .is_some_and(|(_, sent_us)| now_us > sent_us + 2 * self.mean_us + FLIGHT_LATE_US)
    }

    pub fn sent(&mut self, number: u64, now_us: u64) {
        let gap_us = FLIGHT_GAP_US_MIN.max(self.least_us() / FLIGHTS_PER_ROUND_TRIP);
        let earliest_us = now_us.saturating_sub((FLIGHTS_AT_ONCE - 1) * gap_us);
        self.next_us = self.next_us.clamp(earliest_us, now_us) + gap_us;
        if self.flights.len() < FLIGHTS_MAX {
            self.flights.push_back((number, now_us));
        }
    }

    /// Records the round trips of the batches with these numbers, which were just answered.
    pub fn answered(&mut self, numbers: impl RangeBounds<u64>, now_us: u64) {
        while let Some(at) = self
            .flights
            .iter()
            .position(|(number, _)| numbers.contains(number))
            && let Some((_, sent_us)) = self.flights.remove(at)
        {
            self.measure(now_us - sent_us, now_us);
        }
    }

    /// Drops the batches with these numbers without measuring them, for example after a failure.
    pub fn forget(&mut self, numbers: impl RangeBounds<u64>) {
        self.flights.retain(|(number, _)| !numbers.contains(number));
    }

    fn least_us(&self) -> u64 {
        self.least_us[0].min(self.least_us[1])
    }

    fn measure(&mut self, took_us: u64, now_us: u64) {
        if self.window_end_us == 0 {
            (self.least_us, self.mean_us) = ([took_us; 2], took_us);
        }
        if now_us >= self.window_end_us {
            self.least_us = [self.least_us[1], took_us];
            self.window_end_us = now_us + ROUND_TRIP_WINDOW_US;
        }
        self.least_us[1] = self.least_us[1].min(took_us);
        let most_us = OUTLIER_FACTOR * self.least_us();
        self.mean_us =
            (self.mean_us.min(most_us) * (MEAN_DIVISOR - 1) + took_us.min(most_us)) / MEAN_DIVISOR;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a pacer that has seen these (round trip, repetitions) pairs, and the time after them.
    fn after(trips: &[(u64, usize)]) -> (Pacer<500>, u64) {
        let (mut pacer, mut now_us) = (Pacer::default(), 0);
        for took_us in trips
            .iter()
            .flat_map(|(us, count)| std::iter::repeat_n(*us, *count))
        {
            pacer.sent(0, now_us);
            now_us += took_us;
            pacer.answered(.., now_us);
        }
        (pacer, now_us)
    }

    #[test]
    fn batches_overlap_only_while_they_mostly_wait() {
        for (trips, overlaps, case) in [
            (&[][..], false, "nothing is known"),
            (&[(2_000, 1), (2_500, 100)], true, "a network"),
            (&[(300, 100)], false, "nodes that are near"),
            (&[(2_000, 1), (6_000, 100)], false, "busy processors"),
            (&[(2_000, 100), (900_000, 1)], true, "one stall"),
            (
                &[(300, 100), (20_000, 600)],
                true,
                "the near follower is lost",
            ),
        ] {
            let (pacer, now_us) = after(trips);
            assert_eq!(pacer.may_overlap(now_us), overlaps, "{case}");
        }
    }

    #[test]
    fn a_few_go_at_once_and_the_others_are_spread_up_to_a_limit() {
        let (mut pacer, begin_us) = after(&[(32_000, 10)]);
        let mut in_flight_after = |from_us: u64, to_us: u64| {
            for now_us in begin_us + from_us..=begin_us + to_us {
                while pacer.may_overlap(now_us) {
                    pacer.sent(now_us, now_us);
                }
            }
            pacer.flights.len() as u64
        };
        assert_eq!(in_flight_after(0, 0), FLIGHTS_AT_ONCE);
        assert_eq!(
            in_flight_after(1, 16_000),
            FLIGHTS_AT_ONCE + FLIGHTS_PER_ROUND_TRIP / 2
        );
        assert_eq!(in_flight_after(16_001, 200_000), FLIGHTS_MAX as u64);
    }
}
