//! The replicated state of one shard. It knows no command, no log and no script language.
//!
//! A [`Keyspace`] has keys in buckets in the order of slot and keyed hash, counters per slot, rows of
//! sessions, and the logged clock. Two replicas that made the same calls hold the same state, and an additive
//! hash per slot lets them prove it.
//!
//! Commands (the crate `kv`) use it to:
//!
//! - read a key ([`Keyspace::get`]) or many ([`Keyspace::keys_from`], [`Keyspace::walk`]);
//! - write a key: [`Keyspace::locate`] and [`Keyspace::settled`] first, then [`Keyspace::put`],
//!   [`Keyspace::write`], [`Keyspace::edit_collection`], [`Keyspace::set_deadline`] or [`Keyspace::remove`].
//!   Only an applied command may write, or replicas would differ;
//! - work on a [`collection`]: a hash, list, set, sorted set or stream;
//! - run a request once ([`Once`]), pin a view ([`Keyspace::pin`]), keep replaced writers out ([`fences`]);
//! - keep the keys of a database in order ([`ranges`]);
//! - find what belongs to the whole cluster ([`catalog`]);
//! - count their work ([`Meter`]), draw random numbers, and ask which [`Rule`] holds at the keyspace's level;
//! - leave a [`KeyEvent`], a [`ScriptCall`] or an [`SideEffects`] for the node.
//!
//! A node uses it to:
//!
//! - move the clock ([`Keyspace::advance_clock`]) and remove what has expired;
//! - hear which keys were changed ([`Changes`]) or used, and [evict](Keyspace::evict) some;
//! - take a [`View`] while writes go on, and load it back ([`Loader`]);
//! - lend keys to other shards ([`loans`]), and run a step that can be taken back ([`Keyspace::step`]);
//! - move slots: a [`Delta`] is what changed between two moments, and [`Keyspace::stage`] takes it in.
//!
//! The directory, the layout of entries, the nodes of trees and all indexes are private. Every write keeps
//! versions, sums and indexes in step, so no command has to. [`limits`] has every limit with its reason.
//!
//! A module imports only from the rows below it. No part knows the [`Keyspace`] that holds it.
//!
//! | modules | job |
//! |---|---|
//! | `snapshot`, `summary` | copies of the state: snapshots and slot moves |
//! | `keyspace` | holds the parts, and has the operations that span several |
//! | `loans`, `undo` | locks and borrowed keys; the undo log |
//! | `ranges`, `sessions`, `views` | ordered databases, the session table, pinned views |
//! | `garbage` | frees dropped data in steps |
//! | `expiry`, `catalog`, `fences` | clock and deadlines; rows that hold for all slots |
//! | `storage` | entries, their directory, counters |
//! | `value` | strings and collections as values |
//! | `collection` | the tree, and the types that it stores |
//! | `budget` | counts work |
//! | `position`, `hash`, `level`, `limits`, `bugs` | the ground |

mod budget;
pub mod bugs;
pub mod catalog;
pub mod collection;
mod expiry;
pub mod fences;
mod garbage;
pub mod hash;
mod keyspace;
mod level;
pub mod limits;
pub mod loans;
mod position;
pub mod ranges;
mod sessions;
mod snapshot;
mod storage;
mod summary;
mod undo;
pub mod value;
mod views;

pub use budget::Meter;
pub use collection::Lifetime;
pub use keyspace::effects::{Changed, Changes, KeyEvent, SideEffects};
pub use keyspace::eviction::Resident;
pub use keyspace::indexing::{Dirty, IndexLoad, KeysAt};
pub use keyspace::scripts::ScriptCall;
pub use keyspace::step::{Limit, Pace, Reach, TakenBack, Terms};
pub use keyspace::{Found, Keyspace};
pub use level::{LEVEL_FIRST, LEVEL_MAX, Rule};
pub use loans::Fixed;
pub use position::{KeyHash, Located, Locator, Position};
pub use sessions::{NotRun, Once, Recorded, SessionRow, Token};
pub use snapshot::age::Versions;
pub use snapshot::delta::{Change, Delta};
pub use snapshot::frozen::Frozen;
pub use snapshot::load::{LoadError, Loader};
pub use snapshot::view::{Item, KeyItem, MetaItem, SlotItem, View};
pub use storage::directory::{WARM_KEYS_MAX, warm_bytes};
pub use storage::{KeyBucket, KeyWalk, StoredKey};
pub use value::chunks::Chunks;
pub use value::{Fresh, Text, Value, ValueRef};
pub use views::{NotPinned, PinnedItem, PinnedKeys};
