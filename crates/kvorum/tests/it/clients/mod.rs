//! Real client libraries and programs, and the behaviour of Redis that they count on.

mod cluster_aware;
mod expectations;
pub(crate) mod libraries;
mod programs;
mod redis_cli;
mod retries;
mod sentinel;
mod several_addresses;
pub(crate) mod tracking;
