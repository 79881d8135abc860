//! Histories of clients' requests and replies, and the check that they are linearizable.
//!
//! The simulator and the process tests both record histories. The crate is never shipped, and shares no code
//! with the store.
//!
//! - [`History`]: the operations of a run, with their times and outcomes;
//! - [`linearizable`]: the search for an order that explains a history;
//! - [`strings`]: the model of a key that holds a string.

pub mod linearizable;
mod operations;
pub mod strings;
mod time;

pub use operations::{History, Operation, OperationId, Outcome};
pub use time::Time;
