//! Moves data into a cluster and out of it. The flags and the printing are in the binary's crate.
//!
//! | modules | job |
//! |---|---|
//! | [`live`], [`mod@file`] | copy a running Redis, or its RDB and AOF files |
//! | [`survey`] | report beforehand which of its data kvorum would refuse |
//! | [`follow`] | replicate a running Redis until the cut-over |
//! | [`import`], `extra`, `logged`, `setup` | the steps that imports share |
//! | [`export`], [`backup`] | write RDB files of one moment; keep and restore backups |
//! | [`journal`] | the changes between marks: producer, restore to a second, feed |
//! | [`standby`], [`serve`] | keep another cluster or a Redis up to date with those changes |
//! | `ledger`, `transaction` | commit commands together with a position |
//! | `source`, `target`, `store`, `moment` | read a Redis; write and read a cluster's keys; read its views |
//! | `plain`, `fields`, `streams`, `parts`, `libraries`, `indexes`, `dump` | read, write and compare values |
//! | `modules`, `equivalence`, `ef_runtime` | modules of Redis that are missing, differ or hide a setting |
//! | [`topology`], [`progress`], [`units`], `report`, `error` | what the caller hands in and gets back |

mod address;
pub mod backup;
mod dump;
mod ef_runtime;
mod equivalence;
mod error;
pub mod export;
mod extra;
mod fields;
pub mod file;
mod filters;
pub mod follow;
pub mod import;
mod indexes;
pub mod journal;
mod ledger;
mod libraries;
pub mod live;
mod logged;
mod modules;
mod moment;
mod parts;
mod plain;
mod pool;
pub mod progress;
mod report;
pub mod serve;
mod setup;
mod source;
pub mod standby;
mod store;
mod streams;
mod structured;
pub mod survey;
mod target;
pub mod topology;
mod transaction;
pub mod units;

pub use address::Address;
pub use ef_runtime::EfRuntime;
pub use error::{Error, Result};
pub use modules::Modules;
pub use moment::nodes::Nodes;
pub use report::{Named, Report};
pub use topology::Connector;
