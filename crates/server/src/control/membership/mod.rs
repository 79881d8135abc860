//! How a node becomes a member of a cluster, and checks after a restart that it still is one.

pub mod announce;
pub(crate) mod copies;
pub(crate) mod floor;
pub mod init;
pub mod join;
pub(crate) mod marker;
pub mod remembered;
pub mod replace;
pub(super) mod standing;
