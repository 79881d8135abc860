//! Commands that contain other commands, and the parts of them that run at a shard that lends its keys.

pub mod batch;
pub mod burst;
pub(super) mod remote;
pub(crate) mod session;
pub mod speculation;
pub(crate) mod transaction;
pub(crate) mod trial;
