//! What commands mean: a keyspace, the commands on it, and nothing else.
//!
//! The replicated state of one shard is a [`Keyspace`]: keys in buckets in the order of slot and
//! keyed hash, counters per slot, rows of sessions, and the logged clock. It changes in one way only:
//! by applying encoded commands, in the order and with the clocks of the log. So two replicas that
//! applied the same entries hold the same state, and an additive hash per slot lets them prove it.
//!
//! ```text
//! request ── find ──► Spec ── read ────────────────────────────► reply
//!                       └──── resolve ──► encoded command
//!                                             │  (batched, replicated, committed: not here)
//!                                             ▼
//! for each entry: advance_clock, then for each command: decode, check keys, apply ──► reply
//!                 and once: remove_expired
//! ```
//!
//! - [`command`] has the table of commands and the way from a request to its reply;
//! - [`keyspace`] is the state, [`view`] takes it consistently while writes go on, and loads it back;
//! - [`delta`] is what changed in some slots between two moments, for a slot that moves to another
//!   keyspace, which takes it in by [`Keyspace::stage`];
//! - `collection` are hashes, lists, sets, sorted sets and streams, all made of one `tree`: counted,
//!   ordered, and shared with every view;
//! - [`session`] makes a repeated command happen once;
//! - [`work`] are reads that take long, in steps;
//! - [`level`] says what entries mean while two programs apply one log;
//! - `budget` counts what commands take, and refuses them memory that nobody has;
//! - pinned views keep some slots as they were, on every replica, and fences keep out writers that were
//!   replaced: what jobs over the keyspace are made of;
//! - [`limits`] has every limit with its reason.
//!
//! What makes apply deterministic: no clock but the entry's, no chance but what is drawn from the state,
//! no order of a hash table, no allocator, and a level instead of a version of the binary. What apply
//! refuses it refuses by a reply, everywhere alike; it cannot fail.
//!
//! What it deliberately does not do: it does not know which slots are owned here, who is leader, or how
//! much memory a machine has; whoever applies asks or tells that first. It holds everything in memory, and
//! evicts nothing. A database is a part of a key's name. A command that waits finds nothing here, and is run
//! again.

mod aftermath;
mod budget;
mod chance;
mod clock;
mod collection;
pub mod command;
mod databases;
mod deadlines;
mod decimal;
pub mod delta;
mod directory;
mod entry;
pub mod events;
mod fences;
mod frozen;
pub mod glob;
mod hash;
mod holding;
pub mod keyspace;
pub mod level;
pub mod limits;
mod load;
mod pinned;
mod position;
mod rows;
mod script;
mod serving;
pub mod session;
mod slots;
mod stage;
mod sweep;
mod tree;
mod trigonometry;
pub mod value;
pub mod view;
mod warm;
pub mod work;

pub use aftermath::Aftermath;
pub use collection::{Collection, CollectionRef, Kind};
pub use command::scan::{cursor_in, scan_within};
pub use command::spec::{
    Keys, ListenCommand, NodeCommand, Run, ScriptCommand, SlowCommand, Spec, Spread, Waits,
};
pub use command::wait_numbers;
pub use command::{
    Command, CrossSlot, NO_VIEW, NOT_DONE, Refusal, TOO_MANY_CLIENTS, answers_of, apply, begin,
    begin_waiting, cursor_of, find, finds_nothing, flushed_at_once, go_on_waiting, keys_of,
    keys_of_encoded, named, named_view, narrow_sweep, needs_memory, printed, read, read_view,
    resolve, slot_of_cursor, slot_of_keys, swept_slots, take_messages, waits_ms, wrong_subcommand,
};
pub use delta::{Change, Delta, SessionChange};
pub use events::KeyEvent;
pub use fences::Fences;
pub use frozen::Frozen;
pub use keyspace::{Found, Keyspace};
pub use level::{LEVEL_FIRST, LEVEL_MAX};
pub use limits::{KEYS_REPLY_BYTES_MAX, OUT_OF_MEMORY, TOO_MANY_KEYS, WORK_UNITS_PER_TURN};
pub use load::{LoadError, Loader};
pub use pinned::PinnedItem;
pub use script::{REDIS_VERSION, check_script, digest};
pub use session::{Recorded, Token};
pub use value::{Text, Value, ValueRef};
pub use view::{Item, KeyItem, MetaItem, SessionItem, SlotItem, View};
pub use warm::WARM_KEYS_MAX;
pub use work::Work;
