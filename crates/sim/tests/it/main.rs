//! One binary for all tests of the judge: its own parts, and the labs' scenarios.

mod administration;
mod all_keys;
mod balance;
mod batches;
mod bystanders;
mod catalog;
mod crowds;
mod distance;
mod epochs;
mod flights;
mod healing;
mod hold;
mod indexes;
mod lab_2a;
mod lab_2b;
mod lab_2c;
mod lab_2d;
mod lab_3a;
mod lab_3b;
mod lab_4b;
mod lab_5;
mod linearizable;
mod messages;
mod move_crashes;
mod net;
mod old_directories;
mod one_view;
mod polls;
mod replacement;
mod scale;
mod scenes;
mod simulation;
mod speculation;
mod texts;
mod threads;
mod time;
mod tracking;
mod tracking_scenes;
mod unhealthy;

/// The system's allocator takes an eighth of a scenario's time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// How many seeds each scenario is run on.
const SEEDS: u64 = 40;
