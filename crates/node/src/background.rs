//! One shared rate limit, the *budget*, for a node's background work: work that no client waits for.
//!
//! The budget follows request latency. Each second's mean is compared with the median of the recent *calm*
//! seconds: those in which background work needed less than the *floor*, its guaranteed rate. The budget
//! grows while requests are about that quick, and is halved when they are slower. That detects a busy CPU,
//! disk or network alike, also on other nodes, since every request waits for a majority. Shorter intervals,
//! or the best second instead of the median, would mistake noise for load, and a cluster is grown exactly
//! when it is busy.
//!
//! The kinds of work that are in progress get equal shares, and each at least the floor. A replica that
//! catches up comes first, since a second failure would hit the only current copy: it gets the whole budget,
//! and moves and upkeep only a part of the floor.
//!
//! The unit is a byte of a move, which the source encodes and every replica of the target logs and applies.
//! Small keys cost far more than their bytes, so a move [counts](work_of) those too. Under a quota of less
//! than a core, a move's work counts that much more.
//!
//! A request is timed from the read of its socket, and on a saturated CPU it waits mostly before that. So a
//! move also halves the budget while the CPU is saturated.
//!
//! The balancer moves data exactly when a node is busy, and nobody waits for it. So its work counts
//! [`BALANCING_FACTOR`] times: it begins that much slower, and gains as requests stay quick.

use std::collections::VecDeque;

use kvorum_kv::Change;

/// The period, called a window, at which request latencies are collected to throttle background work.
pub(crate) const WINDOW_TICKS: u64 = 10;
/// The number of `WINDOW_TICKS` periods over which request latency is averaged: one second in all.
const MEASURE_WINDOWS: u64 = 10;
/// The usual request latency is the median of this many one-second means, taken while there was little
/// background work. With a longer history, a past overload would look normal and hide the next one.
const MEASURES: usize = 9;
/// Requests count as slowed if they take 1.5 times their usual latency plus this many microseconds.
const TOLERATED_US: u64 = 250;
/// The CPU counts as saturated above this share of the node's capacity.
const FULL_PERCENT: u64 = 90;
const SECOND_US: u64 = 1_000_000;
/// While a replica catches up, slot moves and upkeep get only their guaranteed rate divided by this.
const YIELDING_DIVISOR: u64 = 4;

/// The CPU cost of finding, storing and later freeing a key in a slot move, as an equivalent byte count.
const KEY_BYTES: u64 = 512;
/// Slot moves that the load balancer has started are charged this many times their cost, so they run slower.
pub(crate) const BALANCING_FACTOR: u64 = 2;

/// Returns the cost of moving a change to another shard, in addition to its size in bytes.
pub(crate) fn work_of(change: &Change<'_>) -> u64 {
    match change {
        Change::Slot(_) | Change::Chunk { .. } => 0,
        // The shard that receives the change checks and hashes each element, which costs extra.
        Change::Splice { elements, .. } => KEY_BYTES + elements.len() as u64,
        _ => KEY_BYTES,
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Chore {
    Move,
    /// Snapshots and old entries for replicas that are behind.
    CatchUp,
    /// Writing snapshot files.
    Snapshot,
    /// Freeing memory, and maintaining the key index and search indexes. Measured in about nanoseconds.
    Upkeep,
}

impl Chore {
    const ALL: [Self; 4] = [Self::Move, Self::CatchUp, Self::Snapshot, Self::Upkeep];

    /// Returns how many bytes of this work (nanoseconds for `Upkeep`) one byte of the budget pays for.
    fn per_byte(self) -> u64 {
        match self {
            // Snapshot files may also exceed the budget, if that is needed to keep up with the log's growth.
            Self::Move | Self::Snapshot => 1,
            Self::CatchUp | Self::Upkeep => 8,
        }
    }
}

/// The CPU time that a node used in one interval.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CpuTime {
    pub elapsed_us: u64,
    /// The CPU time available to the event loop per second: one core, or less under a quota.
    pub capacity_us: u64,
    pub used_us: u64,
}

/// The client load on a node during one period of `WINDOW_TICKS`.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Foreground {
    /// The number of reads and writes. `took_us` is the sum of their latencies.
    pub(crate) requests: u64,
    pub(crate) took_us: u64,
    /// The number of commands that the node has applied, whether as primary or as follower.
    pub(crate) applied: u64,
}

#[derive(Clone, Copy, Default, Debug)]
struct Account {
    /// The remaining budget. Work continues unless it is negative; later ticks pay off the overdraft.
    balance: i64,
    /// The ticks left until this kind of work no longer counts as in progress.
    active_ticks: u64,
}

/// The request latencies summed over the current second, by which background work is throttled.
#[derive(Clone, Copy, Default, Debug)]
struct Measure {
    windows: u64,
    requests: u64,
    took_us: u64,
    /// True if some background work used up its budget in a tick. Only then may the budget be raised.
    is_used_up: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Background {
    /// The guaranteed rate in bytes per second, as set by the operator.
    floor: u64,
    is_cpu_full: bool,
    /// The total duration of the ticks since CPU time was last measured.
    ticked_ms: u64,
    /// The percentage added to the budget charge of slot moves while the process is under a CPU quota.
    surcharge_percent: u64,
    /// The estimated CPU time spent so far on freeing memory and maintaining indexes, in nanoseconds.
    pub(crate) upkeep_units: u64,
    /// The current budget in bytes per second; `None` for unlimited.
    rate: Option<u64>,
    accounts: [Account; 4],
    /// The mean request latency in each recent second with little background work, the newest first.
    calm_us: VecDeque<u64>,
    measure: Measure,
    /// The number of consecutive windows with almost no client requests.
    idle_windows: u64,
    /// The number of consecutive `WINDOW_TICKS` periods with almost no writes.
    unwritten_windows: u64,
    applied_before: u64,
}

impl Background {
    pub(crate) fn new(floor: u64) -> Self {
        Self {
            floor,
            ..Self::default()
        }
    }

    pub(crate) fn follow_cpu(&mut self, time: CpuTime) {
        let available_us = time.elapsed_us * time.capacity_us / SECOND_US;
        self.is_cpu_full = 100 * time.used_us > FULL_PERCENT * available_us;
        // Under a CPU quota, slot moves cost extra budget, in proportion to how little CPU is available.
        // Count only the ticks that ran: those that the quota made the node miss have added no budget anyway.
        let ticked_us = (1000 * std::mem::take(&mut self.ticked_ms)).min(time.elapsed_us);
        self.surcharge_percent = (100 * ticked_us / available_us.max(1)).saturating_sub(100);
    }

    pub(crate) fn set_floor(&mut self, floor: u64) {
        if std::mem::replace(&mut self.floor, floor) != floor {
            self.rate = self.rate.map(|_| floor);
        }
    }

    /// Adjusts the budget for background work to the client load of the last `WINDOW_TICKS`. `window.applied`
    /// is a total since the node's start.
    pub(crate) fn follow(&mut self, window: Foreground) {
        let applied = window.applied - std::mem::replace(&mut self.applied_before, window.applied);
        let is_idle = window.requests.max(applied) < WINDOW_TICKS;
        self.idle_windows = if is_idle { self.idle_windows + 1 } else { 0 };
        self.unwritten_windows = if applied < WINDOW_TICKS {
            self.unwritten_windows + 1
        } else {
            0
        };
        // Lift the rate limit on background work only after a whole second without requests. A shorter gap
        // may just mean that all clients are waiting for one stalled operation.
        if is_idle && (self.rate.is_none() || self.idle_windows >= MEASURE_WINDOWS) {
            (self.rate, self.measure) = (None, Measure::default());
            return;
        }
        self.measure.windows += 1;
        self.measure.requests += window.requests;
        self.measure.took_us += window.took_us;
        let rate = self.rate.unwrap_or(self.floor);
        self.rate = Some(match self.measure.windows {
            MEASURE_WINDOWS => self.end_measure(rate).max(self.floor),
            _ => rate,
        });
    }

    /// Returns the next second's rate limit for background work, from the last second's request latency.
    fn end_measure(&mut self, rate: u64) -> u64 {
        let measure = std::mem::take(&mut self.measure);
        if measure.requests < MEASURE_WINDOWS * WINDOW_TICKS
            || self.active() == 0 && rate > self.floor
            || self.is_cpu_full && self.accounts[Chore::Move as usize].active_ticks > 0
        {
            return rate / 2;
        }
        let mean_us = measure.took_us / measure.requests;
        if rate <= self.floor && !measure.is_used_up {
            self.calm_us.truncate(MEASURES - 1);
            self.calm_us.push_front(mean_us);
        }
        let mut sorted = Vec::from(self.calm_us.clone());
        sorted.sort_unstable();
        match sorted.get(sorted.len() / 2) {
            Some(usual_us) if mean_us > usual_us + usual_us / 2 + TOLERATED_US => rate / 2,
            Some(_) if measure.is_used_up => rate.saturating_add(rate / 4),
            _ => rate - rate / 8,
        }
    }

    /// Grants each kind of work its budget for one tick. Unused budget is dropped, to avoid spikes.
    pub(crate) fn tick(&mut self, tick_ms: u64) {
        self.ticked_ms += tick_ms;
        for chore in Chore::ALL {
            let added = self
                .share_of(chore)
                .map(|rate| (rate / 1000).saturating_mul(tick_ms) as i64);
            let account = &mut self.accounts[chore as usize];
            self.measure.is_used_up |= account.balance < 0;
            account.balance =
                added.map_or(0, |added| account.balance.saturating_add(added).min(added));
            account.active_ticks = account.active_ticks.saturating_sub(1);
        }
    }

    fn share_of(&self, chore: Chore) -> Option<u64> {
        let is_catching_up = self.accounts[Chore::CatchUp as usize].active_ticks > 0;
        Some(match chore {
            Chore::CatchUp => self.rate?,
            Chore::Move | Chore::Upkeep if is_catching_up => self.floor / YIELDING_DIVISOR,
            _ => (self.rate? / self.active().max(1)).max(self.floor),
        })
    }

    /// Returns the bytes (nanoseconds for `Upkeep`) per second allowed for `chore`; `None` for unlimited.
    pub(crate) fn rate_of(&self, chore: Chore) -> Option<u64> {
        Some(self.share_of(chore)?.saturating_mul(chore.per_byte()))
    }

    pub(crate) fn has_room(&self, chore: Chore) -> bool {
        self.accounts[chore as usize].balance >= 0 || self.share_of(chore).is_none()
    }

    /// Charges `amount` bytes (nanoseconds for `Upkeep`) to the budget of `chore`, and marks it as active.
    pub(crate) fn spend(&mut self, chore: Chore, mut amount: u64) {
        match chore {
            Chore::Move => amount += amount * self.surcharge_percent / 100,
            Chore::Upkeep => self.upkeep_units += amount,
            Chore::CatchUp | Chore::Snapshot => {}
        }
        let account = &mut self.accounts[chore as usize];
        account.balance -= (amount / chore.per_byte()) as i64;
        account.active_ticks = 3 * WINDOW_TICKS;
    }

    /// Returns the number of ticks for which almost nothing has been written.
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

    const FLOOR: u64 = 16_000_000;

    /// Simulates one second with the given latency in each window, while each chore uses its whole budget.
    /// Returns the bytes that the first chore got.
    fn second(budget: &mut Background, latencies_us: &[u64], chores: &[Chore]) -> u64 {
        let mut done = 0;
        for latency_us in latencies_us.iter().cycle().take(MEASURE_WINDOWS as usize) {
            budget.follow(Foreground {
                requests: 100,
                took_us: 100 * latency_us,
                applied: 0,
            });
            for _ in 0..WINDOW_TICKS {
                budget.tick(10);
                for (at, chore) in chores.iter().enumerate() {
                    while budget.has_room(*chore) {
                        budget.spend(*chore, 64_000);
                        done += if at == 0 { 64_000 } else { 0 };
                    }
                }
            }
        }
        done
    }

    fn calm_budget() -> Background {
        let mut budget = Background::new(FLOOR);
        for latency_us in [1000, 300, 1000, 1100, 900] {
            second(&mut budget, &[latency_us], &[]);
        }
        assert_eq!(budget.rate, Some(FLOOR));
        budget
    }

    #[test]
    fn work_grows_beside_noisy_requests_and_yields_to_slow_ones() {
        let budget = &mut calm_budget();
        for _ in 0..15 {
            second(budget, &[700, 700, 3000, 700, 700], &[Chore::Move]);
        }
        assert!(budget.rate > Some(20 * FLOOR), "{budget:?}");
        for _ in 0..5 {
            second(budget, &[3000], &[Chore::Move]);
        }
        let least = second(budget, &[3000], &[Chore::Move, Chore::Upkeep]);
        assert!(least.abs_diff(FLOOR) <= 64_000, "{least}");
        budget.set_floor(FLOOR / 8);
        let least = second(budget, &[3000], &[Chore::Move]);
        assert!(least.abs_diff(FLOOR / 8) <= 64_000, "{least}");
    }

    /// Returns the bytes that a move gets in the last of ten rounds of 100 ticks. Each round takes
    /// `elapsed_us`, and the node's CPU is saturated. Request latency looks unchanged.
    fn moved_on_full_cpu(capacity_us: u64, elapsed_us: u64) -> u64 {
        let (budget, mut moved) = (&mut calm_budget(), 0);
        for _ in 0..10 {
            budget.follow_cpu(CpuTime {
                elapsed_us,
                capacity_us,
                used_us: capacity_us * elapsed_us / SECOND_US,
            });
            moved = second(budget, &[1000], &[Chore::Move]);
        }
        moved
    }

    #[test]
    fn a_move_on_a_full_processor_gets_the_floor_of_its_quota() {
        for (capacity_us, elapsed_us, expected) in [
            (SECOND_US, SECOND_US, FLOOR),
            (SECOND_US, 3 * SECOND_US, FLOOR),
            (SECOND_US / 5, SECOND_US, FLOOR / 5),
            (SECOND_US / 5, 3 * SECOND_US, 3 * FLOOR / 5),
        ] {
            let moved = moved_on_full_cpu(capacity_us, elapsed_us);
            assert!(
                moved.abs_diff(expected) <= expected / 25,
                "{moved} for {expected}"
            );
        }
    }

    #[test]
    fn the_usual_latency_does_not_creep_up_with_the_work() {
        let budget = &mut calm_budget();
        let mut rates = Vec::new();
        for _ in 0..300 {
            let rate = budget.rate.expect("clients are there");
            second(
                budget,
                &[1000 + 100 * (rate - FLOOR) / FLOOR],
                &[Chore::Move],
            );
            rates.push(rate / FLOOR);
        }
        assert!(
            rates[250..].iter().all(|rate| (4..=11).contains(rate)),
            "{rates:?}"
        );
    }

    #[test]
    fn neither_a_past_overload_nor_the_work_itself_passes_for_usual() {
        let budget = &mut Background::new(FLOOR);
        for latency_us in [[5000; 40].as_slice(), &[1000; 6]].concat() {
            second(budget, &[latency_us], &[]);
        }
        for _ in 0..30 {
            second(budget, &[5000], &[Chore::Move]);
            assert_eq!(budget.rate, Some(FLOOR));
        }
    }

    #[test]
    fn catching_up_comes_before_moves() {
        let budget = &mut calm_budget();
        second(budget, &[3000], &[Chore::CatchUp]);
        let moved = second(budget, &[3000], &[Chore::Move, Chore::CatchUp]);
        assert!(moved.abs_diff(FLOOR / 4) <= 64_000, "{moved}");
        assert_eq!(budget.rate_of(Chore::CatchUp), Some(8 * FLOOR));
    }

    #[test]
    fn too_few_requests_to_measure_leave_the_floor() {
        let budget = &mut Background::new(FLOOR);
        for window in 1..100 {
            budget.spend(Chore::Move, 0);
            budget.follow(Foreground {
                requests: 5,
                took_us: 5000,
                applied: 15 * window,
            });
        }
        assert_eq!(budget.rate, Some(FLOOR));
    }

    #[test]
    fn the_limit_ends_when_clients_have_gone_and_not_when_they_stall() {
        let budget = &mut calm_budget();
        for _ in 0..MEASURE_WINDOWS {
            assert!(budget.rate.is_some());
            budget.follow(Foreground::default());
        }
        assert_eq!(budget.rate, None);
    }
}
