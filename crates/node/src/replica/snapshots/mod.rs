//! Whole states on their way between replicas.

pub(crate) mod receiver;
