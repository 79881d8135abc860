//! The byte layouts of a node. They follow the rules of [`kvorum_shard::format`], and carry its layouts.
//!
//! - [`wal`]: the records of the write-ahead log (the batches that carry them are `log::frame`'s);
//! - [`peer`]: the messages between nodes; [`evidence`]: how far each has synced its log;
//! - [`manager`]: the shard manager's messages, with `load`; [`changes`]: deltas between its states.
//!
//! The identity of a data directory is a human-readable text file, which the shell owns.

pub mod changes;
pub mod evidence;
mod load;
pub mod manager;
pub mod peer;
pub mod wal;

pub use kvorum_shard::format::*;
