//! The commands that only tools and front ends send: for the catalog, sweeps, backups, jobs and ranges.

pub(crate) mod catalog;
pub(crate) mod fence;
pub mod mark;
pub mod page;
pub mod ranges;
pub(crate) mod sweep;
pub(crate) mod view;
