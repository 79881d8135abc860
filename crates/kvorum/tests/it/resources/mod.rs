//! The limits of memory, disk, threads and connections.

mod careless;
pub(crate) mod connections;
pub(crate) mod control_groups;
mod eviction;
mod full;
mod memory;
mod subscribers;
mod sweep;
mod threads;
