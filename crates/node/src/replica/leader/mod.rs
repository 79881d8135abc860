//! The work that only a primary does. Its progress is not replicated: a new primary resumes from the shard.

pub(crate) mod catch_up;
pub(crate) mod eviction;
pub(crate) mod loans;
pub(crate) mod members;
pub(crate) mod moves;
pub(crate) mod ranges;
pub(crate) mod throttle;
pub(crate) mod write_pause;
