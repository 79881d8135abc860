//! What a replica does only while it leads. All of it ends with the term.

pub(crate) mod catch_up;
pub(crate) mod throttle;
