//! Many groups on one machine: events in, effects out.
//!
//! A [`Node`] is a deterministic state machine. All input is an [`Event`] and all output an [`Effect`]; the
//! shell owns sockets, files, clocks and threads. The same events give the same effects, so a seed replays a
//! cluster.
//!
//! Promises wait inside: a vote, an acknowledgement or a reply becomes an effect only when the data behind it
//! is durable. Work is batched at the end of a turn, for all input of that turn: one log batch for all
//! groups, one frame for each peer, one output for each client.
//!
//! A module imports only from the rows below it.
//!
//! | modules | job |
//! |---|---|
//! | `inspect`, `replay` | access to internals; applying a long log while it is read |
//! | `start` | from a directory's bytes to a node |
//! | `node` | dispatch of events, and the turn |
//! | `store` | all replicas: admission, messages, the shard manager and its orders |
//! | `replica` | one group on this node |
//! | `shared` | holds the components that replicas change |
//! | `clients`, `co_access`, `compactor`, `eviction`, `headroom`, `meter`, `moves` | shared parts, front |
//! | `env` | what replicas only read: settings, time, disk space, stalls |
//! | `peers`, `turn`, `topology` | the other nodes; a turn's budget and output; the shards |
//! | `event`, `effect` | the contract with the shell |
//! | `graph_files`, `long_step`, `reload`, `scrub` | work for other threads |
//! | `config`, `upgrade`, `replacement` | start-up settings; holding an upgrade; giving up an identity |
//! | `log`, `clock` | the write-ahead log as bytes; the time in it |
//! | `format`, `status`, `limits`, `background`, `pace`, `bugs` | the foundation |

mod background;
pub mod bugs;
mod clients;
mod clock;
mod co_access;
mod compactor;
pub mod config;
pub mod effect;
mod env;
pub mod event;
mod eviction;
pub mod format;
pub mod graph_files;
mod headroom;
pub mod inspect;
pub mod limits;
pub mod log;
mod long_step;
mod meter;
pub mod moves;
mod node;
mod pace;
mod peers;
mod reload;
pub mod replacement;
pub mod replay;
mod replica;
pub mod scrub;
mod shared;
pub mod start;
pub mod status;
mod store;
mod topology;
mod turn;
pub mod upgrade;

pub use compactor::Compactions;
pub use config::{Config, GroupSpec, LEVEL_FIRST, LEVEL_FLOOR, LEVEL_MAX, Member, RangeLimits};
pub use effect::{Discarded, Effect, Level, Link, Note, StopReason};
pub use event::{Control, Event};
pub use kvorum_shard::precautions;
pub use log::{BatchSeq, SegmentId};
pub use long_step::LongStep;
pub use node::Node;
pub use status::Status;

/// True if this build can enable deliberate bugs for the simulator. It must be false in a release.
pub const PLANTED: bool = cfg!(any(debug_assertions, feature = "planted"));
