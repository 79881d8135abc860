//! The client front end of nodes and routers: events in, effects out; no socket, no clock.
//!
//! A request flows down this table, and its outcome flows back. A module imports only from the rows below it.
//!
//! | modules | job |
//! |---|---|
//! | `router_core` | a front end without groups |
//! | `front` | holds the parts, and chooses which gets an event, a request or an outcome |
//! | `admin` | commands about the process and the cluster, which use several parts |
//! | `pipeline`, `fanout`, `blocking`, `pubsub`, `feeds`, `search`, `acl`, `monitor` | the parts |
//! | `local_reads`, `links`, `status` | more parts, and their status |
//! | `validation` | makes a read of all keys atomic over shards |
//! | `context` | the state that the parts share |
//! | `mail` | the letters between an event loop and its front threads |
//! | `dispatch` | sub-requests in flight, retries, deadlines |
//! | `connection` | protocol state, login, database, MULTI queue, order of replies |
//! | `backend` | delivery: to the groups here, or over links |
//! | `env`, `catalog`, `users`, `scripts`, `sentinel` | the known state of the process and the cluster |
//! | `request`, `outcome`, `division`, `ranges`, `settings` | values |
//! | `statistics`, `pause`, `starvation`, `pacer`, `config` | counts and start-up settings |
//! | `staleness` | the setting `local-reads` |
//! | `policy` | the settings of eviction, and lists by database |
//! | `event` | events and effects |
//! | `audit` | the lines of the audit log |
//! | `receipt`, `limits`, `bugs`, `proof`, `merge`, `info` | basic types and helpers |
//!
//! A client of a one-Redis port, which presents the whole cluster as a single Redis, gets these guarantees:
//!
//! - *Three outcomes.* A request is done; refused, which means that it did not happen; or unknown. If an
//!   answer is lost, a read or a command in a session is sent again, and for a write the front end fetches
//!   the receipt (the stored reply) from its shard. Nothing else is sent twice, except after a refusal.
//! - *Order.* The requests of a connection take effect in their order, over all shards.
//! - *Complete scans.* DBSIZE, KEYS and SCAN cover every slot, also those that move meanwhile.
//! - *Blocking commands survive failovers,* and no client waits for the request of another client.
//!
//! Every command is atomic, whatever slots it covers. A front end keeps no state that another one would need.

mod acl;
mod admin;
mod audit;
mod backend;
mod blocking;
pub mod bugs;
mod catalog;
mod config;
mod connection;
mod context;
mod dispatch;
mod division;
mod env;
mod event;
mod fanout;
mod feeds;
mod front;
mod info;
pub mod limits;
mod links;
mod local_reads;
mod mail;
mod merge;
mod monitor;
mod outcome;
mod pacer;
mod pause;
mod pipeline;
pub mod policy;
mod proof;
mod pubsub;
mod ranges;
mod receipt;
mod request;
mod router_core;
mod scripts;
mod search;
mod sentinel;
mod settings;
mod staleness;
mod starvation;
mod statistics;
pub mod status;
mod users;
mod validation;

pub use acl::first::FirstUsers;
pub use audit::{AuditLine, AuditOutcome};
pub use backend::error_texts::outcome_of;
pub use backend::local::{Admission, Groups, LocalRead, PendingRequests, Request};
pub use backend::remote::wire::put_slots;
pub use backend::wait_queues::{Waiters, is_nothing};
pub use config::{Config, LinkKeys, address};
pub use connection::headroom::LinkHeadrooms;
pub use event::{Effect, Event, LinkId, PortMode, Process};
pub use feeds::source::ChangedBy;
pub use front::Front;
pub use info::{human, put_lines};
pub use mail::Mail;
pub use outcome::{Outcome, Reason, RequestRefusal};
pub use pacer::Pacer;
pub use pause::Stall;
pub use pipeline::speculation::long::LongSpeculation;
pub use proof::proof;
pub use pubsub::delivery::{Delivery, Member, Peer, Transport};
pub use pubsub::listeners;
pub use pubsub::terms::AppliedEntry;
pub use ranges::{RangeNote, RangeTable, not_for_cluster_clients};
pub use receipt::{Leadership, Led, Question, ReceiptId, Verdict};
pub use request::{Origin, ReplyTo, RequestKey};
pub use router_core::RouterCore;
pub use sentinel::{Health, Observation, SentinelConfig};
pub use settings::{Setting, Tuning};
pub use staleness::Staleness;
pub use statistics::Stamp;
pub use statistics::counters::Counters;
pub use status::Status;
pub use users::Users;
