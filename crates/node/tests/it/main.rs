//! What the crate promises, tried from outside.

mod budget;
mod delta;
mod formats;
mod host;
mod links;
mod loan_format;
mod recovery;
mod replicas;
mod series;
mod snapshots;
mod wal;
