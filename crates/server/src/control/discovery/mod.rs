//! Finds the other processes of a cluster, and sends requests to them.

pub(super) mod ask;
pub mod ports;
pub mod survey;
