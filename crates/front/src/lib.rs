//! The client front end of nodes and routers: events in, effects out; no socket, no clock.
//!
//! ```text
//! client --bytes--> requests --+-- about the connection or the server: answered here
//!                              +-- of a cluster client or a link -----------------> groups in this process
//!                              +-- of a one-Redis client --> pipeline, pieces ----> the same, or a link
//! ```
//!
//! - `client`: the table of connections; `requests`: from bytes to a permitted request; `held`: requests that
//!   cannot go on yet;
//! - `local`, `info`, `settings`, `transaction`, `messages`, `scripts`, `monitor`, `slow`: the commands that
//!   need no shard;
//! - `users`: who may log in and do what; `catalog`: how users, settings and functions reach all processes;
//! - `pipeline`: the order of a connection's commands, and the bursts in which they share commits;
//! - `route`: pieces and their retries; gathering, sweeps, surveys, clients that wait for keys;
//! - the two back ends: `groups` with its `wait_queue`, and `link`.
//!
//! A one-Redis client is promised this:
//!
//! - *Three outcomes.* A request is done; refused, which means that it did not happen; or unknown. What was
//!   handed to a socket whose link then broke is unknown, unless it is a read or has a session: those are
//!   sent again. Nothing else is sent twice, except after a refusal.
//! - *Order.* The requests of a connection take effect in their order, over all shards.
//! - *Whole walks.* DBSIZE, FLUSHALL and SCAN cover every slot, also those that move meanwhile.
//! - *Waiting outlives failovers,* and no client waits for the request of another client.
//!
//! A command over several slots is one step, except for a write that `route/gather.rs` has to split. A front
//! end keeps no state that another one would need.

mod catalog;
mod client;
mod config;
mod event;
mod front;
mod groups;
mod held;
mod info;
pub mod limits;
mod link;
pub mod listeners;
mod local;
mod messages;
mod monitor;
mod pipeline;
pub mod planted;
mod ranges;
mod requests;
mod route;
mod router;
mod scripts;
mod series;
mod settings;
mod slow;
mod statistics;
pub mod status;
mod transaction;
mod users;
mod wait_queue;

pub use config::{Config, LinkKeys};
pub use event::{Door, Effect, Event, LinkId, Process};
pub use front::Front;
pub use groups::{
    Admission, Groups, NO_PRIMARY, OVER_AN_ENTRY, Order, Origin, ReplyTo, Request, RequestKey,
    TOO_LARGE, TRY_AT,
};
pub use info::{human, put_lines};
pub use link::map::{address, parse_slots};
pub use link::serve::proof;
pub use ranges::{RangeNote, RangeTable, not_for_cluster_clients};
pub use router::Router;
pub use series::Series;
pub use settings::{RESTORER, RESTORING_ROW, Setting, Tuning};
pub use statistics::Stamp;
pub use status::Status;
pub use users::Users;
pub use users::first::FirstUsers;
pub use wait_queue::is_nothing;

const SYNTAX: &str = "ERR syntax error";
