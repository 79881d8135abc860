//! A lane offers its processor to other threads between two parts of work that no client waits for.
//!
//! The system often lets a woken thread wait behind a running one, even while another core idles. A
//! follower's apply would so hold up its own log thread, or a primary on the same machine. With a core of its
//! own, the lane gets the processor back at once.
//!
//! A crowded node also makes the offer before and after each turn. Otherwise the nodes of one machine
//! interrupt each other for every frame, and each pays a whole turn for one or two requests.
//!
//! A program that computes without a pause takes each offer for milliseconds, and acknowledgements wait as
//! long: that costs a quarter of the pipelined writes. So the lane stops for a while if many waits are long.

use std::time::{Duration, Instant};

/// Most turns of another node take less.
const LONG_WAIT: Duration = Duration::from_millis(2);
/// With so many long waits among the last eight, the offers pause.
const LONG_WAITS_MAX: u32 = 4;
const PAUSE: Duration = Duration::from_millis(200);

/// What a lane's offers have cost.
#[derive(Default, Debug)]
pub(crate) struct Courtesy {
    /// A bit for each of the last waits, set if it was long.
    long_waits: u8,
    paused_until: Option<Instant>,
}

impl Courtesy {
    /// Lets the threads that are ready on this core run first; false while the offers pause.
    pub(crate) fn maybe_give_way(&mut self) -> bool {
        let begin = Instant::now();
        if self.is_paused(begin) {
            return false;
        }
        std::thread::yield_now();
        self.waited(begin, Instant::now());
        true
    }

    fn is_paused(&self, now: Instant) -> bool {
        self.paused_until.is_some_and(|until| now < until)
    }

    fn waited(&mut self, begin: Instant, end: Instant) {
        self.long_waits = self.long_waits << 1 | u8::from(end - begin >= LONG_WAIT);
        if self.long_waits.count_ones() >= LONG_WAITS_MAX {
            (self.long_waits, self.paused_until) = (0, Some(end + PAUSE));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The share of ten seconds that others get between parts of 50 microseconds, if they keep the processor
    /// for these microseconds in turn.
    fn given_away(waits_us: &[u64]) -> f64 {
        let (mut courtesy, begin) = (Courtesy::default(), Instant::now());
        let mut waits = waits_us.iter().copied().map(Duration::from_micros).cycle();
        let (mut now, mut given) = (begin, Duration::ZERO);
        while now - begin < Duration::from_secs(10) {
            now += Duration::from_micros(50);
            if !courtesy.is_paused(now) {
                let wait = waits.next().unwrap();
                courtesy.waited(now, now + wait);
                (now, given) = (now + wait, given + wait);
            }
        }
        given.div_duration_f64(now - begin)
    }

    #[test]
    fn short_work_goes_first_also_if_some_of_it_is_long() {
        assert!(given_away(&[500]) > 0.9);
        assert!(given_away(&[3000, 0, 500, 0]) > 0.9);
    }

    #[test]
    fn a_busy_program_gets_few_offers() {
        assert!(given_away(&[4000]) < 0.1);
        assert!(given_away(&[4000, 0]) < 0.1);
    }
}
