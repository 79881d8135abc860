//! The semantics of commands.
//!
//! The replicated state of one shard is a [`Keyspace`], of the crate [`kvorum_keyspace`]. Encoded commands
//! change it, in the order and with the clocks of the log, so two replicas that applied the same entries hold
//! the same state. This crate re-exports the keyspace types that a node needs.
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
//! A module imports only from the rows below it.
//!
//! | modules | job |
//! |---|---|
//! | `command` | the command table, dispatch, and all that needs them: transactions, scripts, ACLs |
//! | `types` | one folder for each value type, with its commands |
//! | `spec` | the description of a command |
//! | `state` | the keyspace with its search indexes and its script interpreter |
//! | `work`, `encode` | long reads in steps; commands as the log stores them |
//! | `refusal`, `glob`, `decimal`, `trigonometry` | error replies, patterns, deterministic arithmetic |
//! | `limits`, `bugs` | every limit with its reason; planted bugs |
//!
//! Apply is deterministic because it uses only the log entry's clock and random numbers derived from the
//! state, never depends on hash-table order or the allocator, and follows a feature level instead of the
//! binary's version. It cannot fail: it refuses a command with an error reply, the same on every replica.
//!
//! This crate deliberately does not know which slots are owned here, who is leader, or how much memory a
//! machine has; the caller checks or supplies that first. It holds everything in memory, and chooses no key
//! to evict. A database is part of a key's name. A blocking command just finds nothing here, and is run again
//! later.

pub mod bugs;
pub mod command;
mod decimal;
mod encode;
pub mod glob;
pub mod limits;
mod refusal;
pub mod spec;
mod state;
mod trigonometry;
pub mod types;
pub mod work;

pub use command::admin::catalog::{
    change_of_catalog, ending_switch, installing, is_of_manager, is_put, is_repeatable, putting,
};
pub use command::admin::fence::Fence;
pub use command::admin::flush::is_cluster_flush;
pub use command::admin::sweep::{
    cursor_of, flushed_at_once, narrow_sweep, slot_of_cursor, swept_slots,
};
pub use command::admin::view::{NO_VIEW, named_view, read_view};
pub use command::admin::{mark, page, ranges, standby, validation};
pub use command::compound::session::Session;
pub use command::compound::speculation;
pub use command::compound::transaction::{Part, Transaction};
pub use command::compound::trial::run_trial;
pub use command::compound::{batch, burst};
pub use command::cost::{may_be_long, pace_of};
pub use command::keys::everywhere::answer_question;
pub use command::keys::object::{NO_LFU, queries_frequency, queries_usage};
pub use command::keys::scan::{cursor_in, scan_within};
pub use command::keys::sort::{key_patterns, pattern_names};
pub use command::naming::named;
pub use command::operation::Operation;
pub use command::permissions::carried::{listing_reads, without_permissions};
pub use command::polls::Poll;
pub use command::reach::{REFUSAL, finds_keys, is_about_all, meets_all_locks, names_all_keys};
pub use command::scripting::channels::ChannelForecast;
pub use command::scripting::script::reads::{ScriptRead, split_reads};
pub use command::scripting::script::{REDIS_VERSION, check_script, digest};
pub use command::scripting::texts::{texts_of_logged, texts_of_request};
pub use command::search;
pub use command::{
    Command, CrossSlot, KeysOf, apply, begin, find, keys_of, keys_of_encoded, permissions, read,
    resolve, slot_of_keys, waits_across_slots, waits_ms,
};
pub use kvorum_keyspace::catalog::{self, Catalog};
pub use kvorum_keyspace::collection::{Collection, CollectionRef, Kind};
pub use kvorum_keyspace::fences::Fences;
pub use kvorum_keyspace::{
    Change, Changed, Changes, Compaction, Delta, Feature, Fixed, Found, Frozen, Headroom,
    IndexLoad, Item, KeyEvent, KeyHash, KeyItem, LEVEL_FIRST, LEVEL_FLOOR, LEVEL_MAX, Lifetime,
    Limit, LoadError, Loader, MetaItem, Pace, PinnedItem, Point, Position, Reach, Recorded,
    Resident, Rule, ScriptCall, SessionRow, SideEffects, SlotItem, Subscribers, Table, TakenBack,
    Terms, Text, Token, Validity, Value, ValueRef, Versions, View, WARM_KEYS_MAX, loans, value,
    warm_bytes,
};
pub use limits::{KEYS_REPLY_BYTES_MAX, OUT_OF_MEMORY, TOO_MANY_KEYS, WORK_UNITS_PER_TURN};
pub use refusal::{NOT_DONE, Refusal, TOO_MANY_CLIENTS, printed, wrong_subcommand};
pub use spec::{
    AclCommand, Keys, LatencyCommand, ListenCommand, NodeCommand, Run, ScriptCommand,
    SearchCommand, SlowCommand, Spec, Spread, Waits,
};
pub use state::Keyspace;
pub use types::blocked::{Blocked, Demand, PROBE, Preview};
pub use types::streams::{begin_waiting, go_on_waiting, idempotent_id};
pub use types::timeouts::wait_numbers;
pub use work::Work;
