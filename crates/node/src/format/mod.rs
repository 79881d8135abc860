//! The byte layouts of a node. They follow the rules of [`kvorum_shard::format`], and carry its layouts.
//!
//! - [`wal`]: the records of the write-ahead log (the batches that carry them are `log::frame`'s);
//! - [`peer`]: the messages between nodes; [`evidence`]: what they know of each other's disks;
//! - [`manager`]: the shard manager's messages, with `load`; [`changes`]: from one of its states to the next.
//!
//! The identity of a data directory is a text file for people, and the shell's.

pub mod changes;
pub mod evidence;
mod load;
pub mod manager;
pub mod peer;
pub mod wal;

pub use kvorum_shard::format::*;
