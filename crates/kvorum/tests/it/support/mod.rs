//! Processes, clients and networks that the tests share.

pub(crate) mod browser;
pub(crate) mod load;
pub(crate) mod nodes;
pub(crate) mod pipelines;
pub(crate) mod process;
pub(crate) mod relay;
pub(crate) mod resp;
pub(crate) mod retry;
pub(crate) mod shared;
