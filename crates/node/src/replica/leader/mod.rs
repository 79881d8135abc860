//! The work of a primary. None of it is replicated, so the next primary begins from the state alone.

pub(crate) mod catch_up;
pub(crate) mod eviction;
pub(crate) mod loans;
pub(crate) mod members;
pub(crate) mod moves;
pub(crate) mod ranges;
pub(crate) mod throttle;
