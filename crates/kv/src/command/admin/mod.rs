//! The commands that only tools and front ends send: for the catalog, sweeps, backups, jobs and ranges.

pub(crate) mod catalog;
mod changes;
mod cursor;
pub(crate) mod fence;
pub(crate) mod flush;
pub mod mark;
pub mod page;
pub mod ranges;
pub mod standby;
pub(crate) mod sweep;
pub mod validation;
pub(crate) mod view;
