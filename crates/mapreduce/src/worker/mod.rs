//! A worker: a process that runs one task after the other.

mod log;
mod map;
pub(crate) mod map_outputs;
pub(crate) mod pulse;
pub(crate) mod roam;
pub(crate) mod serve;
pub(crate) mod station;
mod tables;
pub(crate) mod task;
