//! Finds the other processes of a cluster, and sends requests to them.

pub mod ports;
pub(super) mod query;
pub mod survey;
