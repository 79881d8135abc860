//! The replicated state of one shard. This crate knows nothing of commands, the Raft log or scripts.
//!
//! A [`Keyspace`] holds keys (in buckets, ordered by slot and keyed hash), per-slot counters, the session
//! table and the logged clock. Two replicas that made the same calls hold the same state, and an additive
//! hash per slot lets them verify that.
//!
//! The commands of data types (the crate `kv`) get only its [`KeyAccess`], to:
//!
//! - read a key ([`KeyAccess::get`]);
//! - write a key: [`KeyAccess::locate`] and [`KeyAccess::settled`] first, then [`KeyAccess::put`],
//!   [`KeyAccess::write`], [`KeyAccess::edit_collection`], [`KeyAccess::set_expiry`] or
//!   [`KeyAccess::remove`]. Only an applied command may write, or replicas would differ;
//! - work on a [`collection`]: a hash, list, set, sorted set or stream;
//! - count their work ([`Meter`]), draw random numbers, and check which [`Rule`] applies.
//!
//! Transactions, scripts and the commands on a whole shard get the whole keyspace, to:
//!
//! - read many keys ([`Table::keys_from`], [`Table::walk`]);
//! - deduplicate retries ([`Once`]), pin a view ([`Keyspace::pin`]), fence off old writers ([`fences`]);
//! - keep the keys of a database in order ([`ranges`]), and read the cluster's [`catalog`];
//! - leave a [`KeyEvent`], a [`ScriptCall`] or [`SideEffects`] for the node.
//!
//! A node uses it to:
//!
//! - advance the clock ([`Keyspace::advance_clock`]) and remove expired keys;
//! - defragment memory ([`Keyspace::compact`]);
//! - learn which keys were changed ([`Changes`]) or used, and [evict](Keyspace::evict) keys;
//! - take a [`View`] (a copy-on-write snapshot) while writes continue, and load it back ([`Loader`]);
//! - lend keys to other shards ([`loans`]), and run a step that can be rolled back ([`Keyspace::step`]);
//! - migrate slots: a [`Delta`] holds the changes between two views, and [`Keyspace::stage`] applies it.
//!
//! The directory, the layout of entries, the nodes of trees and all indexes are private. Every write keeps
//! versions, sums and indexes in step, so no command has to. [`limits`] has every limit with its reason.
//!
//! A module imports only from the rows below it. No part knows the [`Keyspace`] that holds it.
//!
//! | modules | job |
//! |---|---|
//! | `keyspace` | holds the parts, and has the operations that span several |
//! | `access`, `snapshot` | the keys as commands see them; copies of the state for snapshots and slot moves |
//! | `step`, `undo`, `rng`, `polls` | the running step and its guard, its undo log, random numbers, polls |
//! | `table` | the data in slots, with its sums and indexes |
//! | `loans`, `indexing`, `effects` | locks and borrowed keys; changes for search indexes and for the node |
//! | `ranges`, `sessions`, `views` | ordered databases, the session table, pinned views |
//! | `stamps` | the entry that last changed each key |
//! | `garbage` | frees dropped data in steps |
//! | `expiry`, `catalog`, `fences` | clock and expiry times; rows that apply to all slots |
//! | `storage` | entries, their directory, counters |
//! | `value` | strings and collections as values |
//! | `collection` | the tree, and the types that it stores |
//! | `budget`, `compaction` | counts work; tracks the progress of defragmentation |
//! | `position`, `hash`, `cache`, `level`, `limits`, `bugs` | basic types, helpers and constants |

mod access;
mod budget;
pub mod bugs;
mod cache;
pub mod catalog;
pub mod collection;
mod compaction;
mod effects;
mod expiry;
pub mod fences;
mod garbage;
pub mod hash;
mod indexing;
mod keyspace;
mod level;
pub mod limits;
pub mod loans;
mod polls;
mod position;
pub mod ranges;
mod rng;
mod sessions;
mod snapshot;
mod stamps;
mod step;
mod storage;
mod table;
mod undo;
pub mod value;
mod views;

pub use access::{Found, KeyAccess};
pub use budget::Meter;
pub use cache::warm_bytes;
pub use collection::Lifetime;
pub use compaction::Compaction;
pub use effects::{Changed, Changes, Effects, KeyEvent, ScriptCall, SideEffects};
pub use indexing::{Dirty, IndexLoad, Indexing, KeysAt};
pub use keyspace::Keyspace;
pub use keyspace::load::{LoadError, Loader};
pub use level::{Feature, LEVEL_FIRST, LEVEL_FLOOR, LEVEL_MAX, Rule};
pub use loans::Fixed;
pub use position::{KeyHash, Located, Locator, Position};
pub use sessions::{NotRun, Once, Recorded, SessionRow, Token};
pub use snapshot::delta::{Change, Delta};
pub use snapshot::frozen::Frozen;
pub use snapshot::view::{Item, KeyItem, MetaItem, SlotItem, View};
pub use stamps::{Point, Validity};
pub use step::{Guard, Headroom, Limit, Pace, Reach, Step, Subscribers, TakenBack, Terms};
pub use storage::directory::WARM_KEYS_MAX;
pub use storage::{KeyBucket, KeyWalk, StoredKey};
pub use table::{Resident, Table, Versions};
pub use value::chunks::Chunks;
pub use value::{Fresh, Text, Value, ValueRef};
pub use views::{NotPinned, PinnedItem, PinnedKeys, Views};
