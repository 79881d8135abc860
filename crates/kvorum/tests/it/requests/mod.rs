//! Kinds of request at nodes and routers.

mod blocking;
mod data_in_keys;
mod large;
mod one_redis;
pub(crate) mod one_view;
mod oversize;
mod pipelines;
mod pubsub;
mod ranges;
mod replies;
pub(crate) mod routers;
mod scripting;
pub(crate) mod search;
mod time;
mod workers;
