//! Many groups on one machine: events in, effects out.
//!
//! A [`Node`] is a deterministic state machine. Whatever happens comes in as an [`Event`], whatever is to
//! be done comes out as an [`Effect`]; sockets, files, clocks and threads are the shell's. The same
//! events give the same effects, so a seed replays a cluster.
//!
//! Promises wait inside: a vote, an acknowledgement, a reply is among the effects only when what it
//! promises is durable. Work is done at the end of a turn, for everything that came in it: one log
//! batch for all groups, one frame for each peer, one output for each client.
//!
//! Rooms: [`event`], [`effect`] (the contract) · `node` (dispatch and turn) · [`start`] · `backend` (for
//! clients) · `group` (one replica) · [`log`](mod@log) (the write-ahead log as bytes) ·
//! [`format`](mod@format) (every layout) · [`replicas`] (made, deleted, taken in, let go) · `peers` · `clock`
//! · [`limits`] · [`status`].
//!
//! `store` has all groups, and `shared` the components that they share. `manager` is the shard manager's
//! group as every node sees it. `moves` has slots on their way to another group, and `transactions` the keys
//! that shards lend to each other. `eviction` makes room in a cache. `replica` has the parts of a replica
//! that let it catch up, and `stalls` knows which nodes a large request holds up.

mod backend;
mod background;
mod clock;
pub mod config;
mod disk_space;
pub mod effect;
pub mod event;
mod eviction;
pub mod format;
pub mod group;
mod health;
pub mod inspect;
pub mod limits;
pub mod log;
mod long_step;
pub mod manager;
pub mod moves;
mod node;
mod pace;
mod peers;
mod ranges;
pub mod replay;
mod replica;
pub mod replicas;
mod shared;
mod slot_table;
mod stalls;
pub mod start;
pub mod status;
mod store;
mod topology;
mod transactions;
mod turn;

pub use config::{Config, GroupSpec, LEVEL_FIRST, LEVEL_MAX, Member};
pub use effect::{Discarded, Effect, Level, Link, Note, StopReason};
pub use event::{Control, Event};
pub use log::{BatchSeq, SegmentId};
pub use node::Node;
pub use ranges::RangeLimits;
pub use status::Status;

/// Whether this build can have planted bugs; no release may.
pub const PLANTED: bool = cfg!(any(debug_assertions, feature = "planted"));
pub use long_step::LongStep;
