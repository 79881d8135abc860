//! The journal: the difference between each two marks of a cluster, as plain Redis commands.
//!
//! ```text
//! marks ── tracker ─┬─ producer ── batches beside the backups ─┬─ replay: a restore to any mark
//!                   └─ serve: a Redis replica                  ├─ standby: another cluster
//!                                                              └─ feed: JSON Lines
//! ```
//!
//! A *batch* has the net changes of one interval. A *base* is a backup of one of the marks; with the batches
//! after it, it gives the state of each later mark. A *span* is an unbroken chain of batches.
//!
//! Differences of views need no code on the path of a write, and show whole transactions over all shards. The
//! shards' logs have neither a common order nor commands that a Redis could run.
//!
//! | rule | or else |
//! |---|---|
//! | A batch names its parent, and is published only if its number is free | two producers fork the history |
//! | The old views are dropped only when the batch is durable | a crash leaves a gap |
//! | A producer that has lost the views begins a new span | a restore silently skips changes |
//! | All deletes of a batch come before its writes | an ordered key that has changed its range is lost |
//! | A consumer expires nothing; the batches have the deletes | a key expires before its renewal arrives |
//! | Each cluster has its own folder | a promoted standby continues the history of its source |

pub(crate) mod archive;
pub(crate) mod base;
pub(crate) mod batch;
pub mod feed;
pub(crate) mod files;
pub(crate) mod frames;
pub(crate) mod history;
mod producer;
pub(crate) mod replay;
mod spans;
pub(crate) mod tracker;

pub use producer::{Duty, Producer, Status, is_late};
pub use spans::{Span, spans, verify};
