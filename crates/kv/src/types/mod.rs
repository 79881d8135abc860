//! The value types and their commands.

pub(crate) mod blocked;
pub(crate) mod collections;
pub(crate) mod deadlines;
pub(crate) mod geo;
pub(crate) mod hashes;
pub(crate) mod hyperloglog;
pub(crate) mod lists;
pub(crate) mod sets;
pub(crate) mod sorted_sets;
pub(crate) mod streams;
pub(crate) mod strings;
pub(crate) mod timeouts;
