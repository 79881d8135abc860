//! The limits of memory, disk, threads and connections.

pub(crate) mod connections;
mod eviction;
mod full;
mod memory;
mod threads;
