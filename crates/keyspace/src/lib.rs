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
//! - count their work ([`Meter`]), draw chance, and ask which [`Rule`] holds at the keyspace's level;
//! - leave a [`KeyEvent`], a [`ScriptCall`] or an [`Aftermath`] for the node.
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

mod aftermath;
mod age;
mod budget;
pub mod catalog;
mod chance;
mod chunks;
mod clock;
pub mod collection;
mod counted;
mod databases;
mod deadlines;
mod delta;
mod directory;
mod entry;
mod events;
mod eviction;
pub mod fences;
mod frozen;
mod garbage;
pub mod hash;
mod holding;
mod keyspace;
mod level;
pub mod limits;
mod load;
pub mod loans;
mod pinned;
mod polls;
mod position;
pub mod ranges;
mod rows;
mod scripts;
mod serving;
mod session;
mod slots;
mod stage;
mod stand_in;
mod step;
mod strings;
mod sweep;
mod traces;
mod tree;
mod upkeep;
pub mod value;
mod view;
mod walk;
mod warm;

pub use aftermath::Aftermath;
pub use age::Versions;
pub use budget::Meter;
pub use chunks::Chunks;
pub use delta::{Change, Delta, SessionChange};
pub use events::KeyEvent;
pub use eviction::Resident;
pub use frozen::Frozen;
pub use keyspace::{Found, Keyspace, Lifetime};
pub use level::{LEVEL_FIRST, LEVEL_MAX, Rule};
pub use load::{LoadError, Loader};
pub use pinned::{NotPinned, PinnedItem, PinnedKeys};
pub use position::{KeyHash, Located, Locator, Position};
pub use rows::{NotRun, Once};
pub use scripts::ScriptCall;
pub use session::{Recorded, Token};
pub use step::{Fixed, Limit, Pace, Reach, TakenBack, Terms};
pub use traces::{Changed, Changes};
pub use value::{Fresh, Text, Value, ValueRef};
pub use view::{Item, KeyItem, MetaItem, SessionItem, SlotItem, View};
pub use walk::{KeyBucket, KeyWalk, StoredKey};
pub use warm::{WARM_KEYS_MAX, warm_bytes};
