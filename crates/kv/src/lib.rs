//! What commands mean.
//!
//! The replicated state of one shard is a [`Keyspace`], of the crate [`kvorum_keyspace`]. Encoded commands
//! change it, in the order and with the clocks of the log, so two replicas that applied the same entries hold
//! the same state. This crate exports again those types of the state that a node needs.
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
//! - [`work`] are reads that take long, in steps;
//! - `script` runs scripts in Lua;
//! - [`rights`] says what a user may do;
//! - `events` says which keyspace notifications a command causes;
//! - [`limits`] has every limit with its reason.
//!
//! What makes apply deterministic: no clock but the entry's, no chance but what is drawn from the state,
//! no order of a hash table, no allocator, and a level instead of a version of the binary. What apply
//! refuses it refuses by a reply, everywhere alike; it cannot fail.
//!
//! What it deliberately does not do: it does not know which slots are owned here, who is leader, or how
//! much memory a machine has; whoever applies asks or tells that first. It holds everything in memory, and
//! chooses no key to evict. A database is a part of a key's name. A command that waits finds nothing here,
//! and is run again.

pub mod command;
mod decimal;
mod events;
pub mod glob;
pub mod limits;
pub mod rights;
mod script;
mod trigonometry;
pub mod work;

pub use command::catalog::{change_of_catalog, installing, is_of_manager, is_repeatable, putting};
pub use command::cost::pace_of;
pub use command::scan::{cursor_in, scan_within};
pub use command::spec::{
    AclCommand, Keys, LatencyCommand, ListenCommand, NodeCommand, Run, ScriptCommand, SlowCommand,
    Spec, Spread, Waits,
};
pub use command::{Blocked, Demand, LOOK, Preview};
pub use command::{
    Command, CrossSlot, Fence, NO_VIEW, NOT_DONE, Operation, Part, Refusal, Session,
    TOO_MANY_CLIENTS, Transaction, apply, begin, begin_waiting, cursor_of, find, flushed_at_once,
    go_on_waiting, keys_of, keys_of_encoded, named, named_view, narrow_sweep, printed, read,
    read_view, resolve, slot_of_cursor, slot_of_keys, swept_slots, waits_across_slots, waits_ms,
    wrong_subcommand,
};
pub use command::{
    NO_LFU, REFUSAL, answer_question, asks_for_usage, finds_keys, is_about_all, meets_all_locks,
    names_all_keys, run_trial, wait_numbers, waits_by_key,
};
pub use command::{burst, mark, page, ranges};
pub use kvorum_keyspace::catalog::{self, Catalog};
pub use kvorum_keyspace::collection::{Collection, CollectionRef, Kind};
pub use kvorum_keyspace::fences::Fences;
pub use kvorum_keyspace::{
    Aftermath, Change, Changed, Changes, Delta, Fixed, Found, Frozen, Item, KeyEvent, KeyHash,
    KeyItem, Keyspace, LEVEL_FIRST, LEVEL_MAX, Lifetime, Limit, LoadError, Loader, MetaItem, Pace,
    PinnedItem, Position, Reach, Recorded, Resident, Rule, ScriptCall, SessionChange, SessionItem,
    SlotItem, TakenBack, Terms, Text, Token, Value, ValueRef, Versions, View, WARM_KEYS_MAX, loans,
    value, warm_bytes,
};
pub use limits::{KEYS_REPLY_BYTES_MAX, OUT_OF_MEMORY, TOO_MANY_KEYS, WORK_UNITS_PER_TURN};
pub use rights::carried::without_rights;
pub use script::{REDIS_VERSION, check_script, digest};
pub use work::Work;
