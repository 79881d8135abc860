//! How far apart the turns of a loop may be while hundreds of clients are busy.
//!
//! A loop that wakes for every few requests pays a wake-up for them, and its small batches wake followers and
//! log threads. If all of these share few processors, that time is missing for requests. A loop that sleeps
//! between its turns is woken by nobody, and finds more to do.
//!
//! A write takes up to three turns. So the spacing is a small part of the time between two requests of a
//! client: quick clients shorten it. With few clients there is none, since all of them would wait at once.

use std::time::{Duration, Instant};

use kvorum_base::ConnId;

use super::TICK;

/// So many different clients must send within a tick. Spacing slows 50 clients, and gains nothing for 128.
const CLIENTS_MIN: u32 = 150;
/// Turns from one request of the average client to its next.
const TURNS_PER_REQUEST: u32 = 12;
/// With more processors, three nodes and a client each have their own.
const PROCESSORS_MAX: usize = 3;

/// Counts the clients of each tick, which decide the spacing in the next.
#[derive(Debug)]
pub(crate) struct Spacing {
    has_few_processors: bool,
    /// A bit for each client that has sent since the last tick.
    heard: Vec<u64>,
    reads: u32,
    last_tick: Instant,
    spacing: Option<Duration>,
    last_turn: Instant,
}

impl Spacing {
    pub(super) fn new(processors: usize, now: Instant) -> Self {
        Self {
            has_few_processors: processors <= PROCESSORS_MAX,
            heard: Vec::new(),
            reads: 0,
            last_tick: now,
            spacing: None,
            last_turn: now,
        }
    }

    /// A read has delivered bytes of this client.
    #[inline]
    pub(super) fn hear(&mut self, conn: ConnId) {
        let word = (conn.index / u64::BITS) as usize;
        if word >= self.heard.len() {
            self.heard.resize(word + 1, 0);
        }
        self.heard[word] |= 1 << (conn.index % u64::BITS);
        self.reads = self.reads.saturating_add(1);
    }

    pub(super) fn tick(&mut self, now: Instant) {
        let clients: u32 = self.heard.drain(..).map(u64::count_ones).sum();
        let reads = std::mem::take(&mut self.reads);
        // A late tick has seen more clients without their being busier.
        let elapsed = (now - std::mem::replace(&mut self.last_tick, now)).max(TICK);
        let pays = self.has_few_processors && TICK * clients >= elapsed * CLIENTS_MIN;
        self.spacing = pays.then(|| TICK * clients / reads / TURNS_PER_REQUEST);
    }

    /// After a turn: how long to sleep before the next, if at all.
    pub(crate) fn take_sleep(&mut self, now: Instant) -> Option<Duration> {
        self.last_turn = now.max(self.last_turn + self.spacing?);
        (self.last_turn > now).then(|| self.last_turn - now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each client sends so often before a tick that comes after so long. Gives the time of that tick too.
    fn after(processors: usize, clients: u32, each: u32, long: Duration) -> (Spacing, Instant) {
        let begin = Instant::now();
        let mut spacing = Spacing::new(processors, begin);
        for read in 0..clients * each {
            spacing.hear(ConnId {
                index: read % clients,
                generation: 1,
            });
        }
        spacing.tick(begin + long);
        assert_eq!(spacing.take_sleep(begin + long), None);
        (spacing, begin + long)
    }

    fn sleep_us((mut spacing, now): (Spacing, Instant)) -> Option<u128> {
        spacing.take_sleep(now).map(|sleep| sleep.as_micros())
    }

    #[test]
    fn the_spacing_is_under_a_millisecond_and_quick_clients_shorten_it() {
        assert_eq!(sleep_us(after(2, 500, 1, TICK)), Some(833));
        assert_eq!(sleep_us(after(2, 10_000, 1, TICK * 5)), Some(833));
        assert_eq!(sleep_us(after(2, 500, 4, TICK)), Some(208));
    }

    #[test]
    fn few_clients_slow_clients_and_large_machines_get_none() {
        assert_eq!(sleep_us(after(2, 50, 100, TICK)), None);
        assert_eq!(sleep_us(after(2, 0, 0, Duration::ZERO)), None);
        assert_eq!(sleep_us(after(2, 500, 1, TICK * 10)), None);
        assert_eq!(sleep_us(after(4, 500, 1, TICK)), None);
    }

    #[test]
    fn the_time_of_a_turn_counts_towards_the_spacing() {
        for (turn_us, sleep) in [(800, Some(33)), (900, None)] {
            let (spacing, now) = after(2, 500, 1, TICK);
            let end = now + Duration::from_micros(turn_us);
            assert_eq!(sleep_us((spacing, end)), sleep);
        }
    }

    #[test]
    fn one_quiet_tick_ends_it() {
        let (mut spacing, now) = after(2, 500, 1, TICK);
        spacing.tick(now + TICK);
        assert_eq!(spacing.take_sleep(now + TICK), None);
        assert_eq!(sleep_us((spacing, now + TICK)), None);
    }
}
