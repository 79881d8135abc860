//! One budget for the work of a node that no client waits for.
//!
//! The budget follows how long requests take. While they take about as long as in the best second of the
//! last minute, it grows a little ten times a second; when they take longer it is halved. That sees a busy
//! processor, disk or network alike, also those of other nodes, since every request waits for a majority.
//! The kinds of work that are going on get equal parts, and each at least [`BACKGROUND_BYTES_MIN`].
//!
//! Its unit is a byte of a move, which the source encodes and every replica of the target logs and applies.

use std::collections::VecDeque;

use crate::limits::{BACKGROUND_BYTES_MAX, BACKGROUND_BYTES_MIN, BACKGROUND_BYTES_UNMEASURED};

/// The budget changes once in so many ticks.
pub(crate) const WINDOW_TICKS: u64 = 10;
/// So many windows make one measure of the usual latency, and so many measures are remembered.
const MEASURE_WINDOWS: u64 = 10;
const MEASURES: usize = 60;
/// Requests wait if they take a quarter longer than usual, and this much more, in microseconds.
const TOLERATED_US: u64 = 250;
/// What a window without waiting adds, in bytes a second.
const GROWTH_BYTES: u64 = BACKGROUND_BYTES_MIN / 4;

/// The kinds of work.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Chore {
    Move,
    /// Snapshots for replicas that are behind.
    CatchUp,
    /// Snapshot files.
    Snapshot,
    /// Freeing memory, and the index of keys. It counts units of about a nanosecond.
    Upkeep,
}

impl Chore {
    /// How many of its bytes or units cost about as much as one byte of a move.
    fn per_byte(self) -> u64 {
        match self {
            Self::Move => 1,
            Self::CatchUp | Self::Snapshot => 4,
            Self::Upkeep => 16,
        }
    }
}

/// What clients had of a node in some time.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Foreground {
    /// Their reads and writes, and how many microseconds all of them took.
    pub(crate) requests: u64,
    pub(crate) took_us: u64,
    /// Commands that the node applied, as a follower too.
    pub(crate) applied: u64,
}

#[derive(Clone, Copy, Default, Debug)]
struct Account {
    /// Work goes on unless this is below zero. What it takes beyond is a debt.
    balance: i64,
    /// For how many more ticks this kind of work counts as going on.
    active_ticks: u64,
}

/// The budget.
#[derive(Default, Debug)]
pub(crate) struct Background {
    /// Bytes a second; `None` for any number.
    rate: Option<u64>,
    accounts: [Account; 4],
    /// Mean latencies in microseconds, and the one that is being measured.
    measures: VecDeque<u64>,
    measuring: Foreground,
    windows: u64,
    /// Windows in a row with hardly a client.
    idle_windows: u64,
    /// The same for writes.
    unwritten_windows: u64,
    applied_before: u64,
}

impl Background {
    /// A window is over. `applied` counts from the start of the node.
    pub(crate) fn follow(&mut self, window: Foreground) {
        let applied = window.applied - std::mem::replace(&mut self.applied_before, window.applied);
        let is_idle = window.requests.max(applied) < WINDOW_TICKS;
        self.idle_windows = if is_idle { self.idle_windows + 1 } else { 0 };
        self.unwritten_windows = if applied < WINDOW_TICKS {
            self.unwritten_windows + 1
        } else {
            0
        };
        self.measure(window);
        let rate = self.rate.unwrap_or(0);
        let usual_us = self
            .measures
            .iter()
            .min()
            .map(|least| least + least / 4 + TOLERATED_US);
        let rate = match window.took_us.checked_div(window.requests).zip(usual_us) {
            // Clients that all wait for one stall look idle, too.
            _ if is_idle && (self.rate.is_none() || self.idle_windows >= MEASURE_WINDOWS) => None,
            _ if is_idle || self.active() == 0 => Some(rate / 2),
            None => Some((rate + GROWTH_BYTES).min(BACKGROUND_BYTES_UNMEASURED)),
            Some((mean_us, usual_us)) if mean_us > usual_us => Some(rate / 2),
            Some(_) => Some(rate + GROWTH_BYTES),
        };
        self.rate = rate.map(|rate| rate.clamp(BACKGROUND_BYTES_MIN, BACKGROUND_BYTES_MAX));
    }

    fn measure(&mut self, window: Foreground) {
        self.measuring.requests += window.requests;
        self.measuring.took_us += window.took_us;
        self.windows += 1;
        if self.windows.is_multiple_of(MEASURE_WINDOWS) {
            let Foreground {
                requests, took_us, ..
            } = std::mem::take(&mut self.measuring);
            if requests >= MEASURE_WINDOWS * WINDOW_TICKS {
                self.measures.truncate(MEASURES - 1);
                self.measures.push_front(took_us / requests);
            }
        }
    }

    /// Gives each kind of work its part of a tick. Nothing is saved up: that would make bursts.
    pub(crate) fn tick(&mut self, tick_ms: u64) {
        let added = self
            .rate_of(Chore::Move)
            .map(|rate| (rate * tick_ms / 1000) as i64);
        for account in &mut self.accounts {
            account.balance = added.map_or(0, |added| (account.balance + added).min(added));
            account.active_ticks = account.active_ticks.saturating_sub(1);
        }
    }

    /// Bytes or units a second for a kind of work; `None` for any number.
    pub(crate) fn rate_of(&self, chore: Chore) -> Option<u64> {
        Some((self.rate? / self.active().max(1)).max(BACKGROUND_BYTES_MIN) * chore.per_byte())
    }

    pub(crate) fn has_room(&self, chore: Chore) -> bool {
        self.rate.is_none() || self.accounts[chore as usize].balance >= 0
    }

    /// A kind of work is going on, and has done so many bytes or units.
    pub(crate) fn spend(&mut self, chore: Chore, amount: u64) {
        let account = &mut self.accounts[chore as usize];
        account.balance -= (amount / chore.per_byte()) as i64;
        account.active_ticks = 3 * WINDOW_TICKS;
    }

    /// For how many ticks hardly anything was written.
    pub(crate) fn unwritten_ticks(&self) -> u64 {
        self.unwritten_windows * WINDOW_TICKS
    }

    fn active(&self) -> u64 {
        self.accounts
            .iter()
            .filter(|account| account.active_ticks > 0)
            .count() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many bytes the first of these chores gets in some windows, if each takes all that it may.
    fn run(budget: &mut Background, windows: u64, latency_us: u64, chores: &[Chore]) -> u64 {
        let mut done = 0;
        for _ in 0..windows {
            budget.follow(Foreground {
                requests: 100,
                took_us: 100 * latency_us,
                applied: 0,
            });
            for _ in 0..WINDOW_TICKS {
                budget.tick(10);
                for (at, chore) in chores.iter().enumerate() {
                    while budget.has_room(*chore) {
                        budget.spend(*chore, 16_000);
                        done += if at == 0 { 16_000 } else { 0 };
                    }
                }
            }
        }
        done
    }

    #[test]
    fn work_grows_beside_quick_requests_and_yields_to_slow_ones() {
        let budget = &mut Background::default();
        run(budget, 20, 1000, &[]);
        assert_eq!(budget.rate, Some(BACKGROUND_BYTES_MIN));
        run(budget, 300, 1100, &[Chore::Move]);
        assert_eq!(budget.rate, Some(BACKGROUND_BYTES_MAX));
        let shared = run(budget, 10, 1100, &[Chore::Move, Chore::CatchUp]);
        assert!(
            shared.abs_diff(BACKGROUND_BYTES_MAX / 2) < BACKGROUND_BYTES_MAX / 50,
            "{shared}"
        );
        run(budget, 7, 3000, &[Chore::Move]);
        assert_eq!(budget.rate, Some(BACKGROUND_BYTES_MIN));
        let least = run(
            budget,
            100,
            3000,
            &[Chore::Move, Chore::CatchUp, Chore::Upkeep],
        );
        assert!(
            least.abs_diff(10 * BACKGROUND_BYTES_MIN) < 32_000,
            "{least}"
        );
    }

    #[test]
    fn too_few_requests_to_measure_do_not_slow_the_work() {
        let budget = &mut Background::default();
        for window in 1..100 {
            budget.spend(Chore::Move, 0);
            budget.follow(Foreground {
                requests: 5,
                took_us: 5000,
                applied: 15 * window,
            });
        }
        assert_eq!(budget.rate, Some(BACKGROUND_BYTES_UNMEASURED));
    }

    #[test]
    fn the_limit_ends_when_clients_have_gone_and_not_when_they_stall() {
        let budget = &mut Background::default();
        run(budget, 20, 1000, &[Chore::Move]);
        for _ in 0..MEASURE_WINDOWS {
            assert!(budget.rate.is_some());
            budget.follow(Foreground::default());
        }
        assert_eq!(budget.rate, None);
    }
}
