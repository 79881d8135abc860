//! The client that `ctl`, `bench`, backups and MapReduce share.
//!
//! - A [`Link`] is one connection that speaks the Redis protocol.
//! - A [`Cluster`] has links to many nodes. It follows redirects, and retries requests through failovers.
//!   [`Routes`] is its map of slots, and [`Retry`] its classification of error replies.
//! - [`mark`] pins views of all shards at one moment, and [`pager`] fetches their pages.
//! - [`http`] sends one HTTP request, and [`api`] calls a node's JSON API with it.
//! - [`credentials`] has the secret and the login of this process, and [`ports`] finds a client port.
//! - [`printable`] escapes what a tool has read, before the tool prints it.
//!
//! Connections are asynchronous. A caller without an event loop waits for them with a [`Runtime`].

pub mod api;
mod cluster;
pub mod credentials;
mod error;
pub mod http;
mod link;
pub mod mark;
pub mod pager;
pub mod ports;
mod routes;
mod runtime;
mod terminal;

pub use cluster::{Cluster, Purpose, Request};
pub use error::{Error, Result, Retry, error_text, reply_text};
pub use link::{Link, Login};
pub use routes::Routes;
pub use runtime::Runtime;
pub use terminal::printable;
