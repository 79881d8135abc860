//! The deterministic simulator: network and disk, fault schedules, workloads, checkers, lab scenarios.
//!
//! One seed gives one sequence of events, on one thread, in virtual time. Everything that is nondeterministic
//! in production (when a message arrives, which sectors survive a power cut, when an fsync returns) is
//! derived from the seed, so that a failure can be replayed at will. The fakes implement none of the store's
//! logic: the code under test is the code that ships.
//!
//! - [`world`]: virtual clock, event queue, tasks;
//! - [`net`]: a network of calls that loses, delays and reorders;
//! - [`disk`]: a disk that keeps only what was synced, and not always that;
//! - [`checkers`]: the properties, one file each;
//! - [`cluster`]: whole nodes checked entry by entry, and [`planted`]: injected bugs that test the checkers;
//! - [`labs`]: the scenarios of MIT's 6.824 course.
//!
//! The course's scenarios are `tests/it/lab_2a.rs` to `tests/it/lab_5.rs`; 4A is in the crate `manager`.
//! Those about sharding run several groups on nodes of their own, under the real shard manager.
//! `tests/it/move_crashes.rs` kills each participant of a move at each moment of it.

pub mod bugs;
pub mod checkers;
pub mod cluster;
pub mod disk;
pub mod labs;
pub mod net;
pub mod planted;
pub mod world;

/// Runs a scenario on many seeds, one after the other, and names the seed of one that fails.
///
/// It runs one seed by default, up to two with `KVORUM_TEST_THOROUGH`, and all `count` with
/// `KVORUM_TEST_LONG`. `KVORUM_SEED` selects a single seed, and `KVORUM_SEEDS` sets the number of seeds.
///
/// # Panics
/// If the scenario panics. The seed is printed first.
pub fn on_seeds(count: u64, scenario: impl Fn(u64)) {
    let number = |name| {
        std::env::var(name)
            .ok()
            .map(|text| text.parse::<u64>().expect(name))
    };
    let seeds = match (number("KVORUM_SEED"), number("KVORUM_SEEDS")) {
        (Some(seed), _) => seed..seed + 1,
        (None, Some(seeds)) => 0..seeds,
        (None, None) if number("KVORUM_TEST_LONG").is_some() => 0..count,
        (None, None) if number("KVORUM_TEST_THOROUGH").is_some() => 0..count.div_ceil(8).min(2),
        (None, None) => 0..1,
    };
    for seed in seeds {
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| scenario(seed)));
        if let Err(panic) = outcome {
            eprintln!("failed on seed {seed}; KVORUM_SEED={seed} repeats it");
            std::panic::resume_unwind(panic);
        }
    }
}
