//! The keyspace: holds the parts of a shard's state, and reads single keys.
//!
//! The replicated state is a function of the applied commands and their clocks. Replicas may differ in how
//! buckets are cut and in their garbage, but that never shows in a reply, a version or the hash.
//!
//! The submodules have the other operations by subject, and the local state that only they use.
#![allow(missing_docs, reason = "some names say it all")]

mod check;
mod databases;
pub(crate) mod effects;
pub(crate) mod eviction;
mod expiry;
mod fences;
pub(crate) mod indexing;
mod loans;
mod memory;
mod polls;
mod prefetch;
mod ranges;
mod rng;
mod scan;
pub(crate) mod scripts;
mod serving;
pub(crate) mod step;
mod upkeep;
mod views;
mod write;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::Planted;
use kvorum_base::{Bug, SessionId, Slot, SlotSet, UnixMillis};

use crate::budget::Meter;
use crate::bugs;
use crate::catalog::{Catalog, Rows};
use crate::expiry::{Clock, Deadlines};
use crate::fences::Fences;
use crate::garbage::Garbage;
use crate::hash;
use crate::level::{LEVEL_FIRST, LEVEL_MAX, Rule};
use crate::loans::Loans;
use crate::position::{Located, Locator, Position};
use crate::ranges::Ranges;
use crate::sessions::{NotRun, Once, Sessions, Token};
use crate::storage::{Directory, Entry, KeyCounts, Slots};
use crate::undo::UndoLog;
use crate::value::ValueRef;
use crate::views::Views;
use effects::Effects;
use indexing::Indexing;
use memory::Memory;
use polls::Polls;
use prefetch::Prefetched;
use rng::Rng;
use scripts::Scripts;
use step::Step;

/// Set in the version of a key that is expired and not removed yet: neither its own version, which
/// it had while it was there, nor that of the last removal, which it had before it was set.
const EXPIRED_VERSION: u64 = 1 << 62;

/// Set in the version of a hash with fields that have ended and are not removed yet. More may end with any
/// entry, so the rest of that version depends on the clock.
const FIELDS_ENDED_VERSION: u64 = 1 << 61;

/// How many session rows [`bugs::SESSION_EVICTED`] leaves.
const EVICTING_ROWS: u64 = 4;

/// The keys of one group and everything that is replicated with them.
#[derive(Debug)]
pub struct Keyspace {
    pub(crate) locator: Locator,
    pub(crate) keys: Directory<Entry>,
    pub(crate) slots: Slots,
    /// The slots whose keys commands see and change. Other slots are hidden.
    pub(crate) served: Arc<SlotSet>,
    pub(crate) counts: KeyCounts,
    pub(crate) clock: Clock,
    pub(crate) deadlines: Deadlines,
    pub(crate) level: u32,
    pub(crate) sessions: Sessions,
    pub(crate) views: Views,
    pub(crate) fences: Arc<Fences>,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) loans: Loans,
    pub(crate) ranges: Ranges,
    // The remaining fields are not replicated.
    pub(crate) garbage: Garbage,
    pub(crate) meter: Meter,
    pub(crate) planted: Planted,
    pub(crate) local: Local,
}

/// The state of this replica's execution. No snapshot or hash can see it.
#[derive(Default, Debug)]
pub(crate) struct Local {
    step: Step,
    undo: UndoLog,
    effects: Effects,
    memory: Memory,
    rng: Rng,
    scripts: Scripts,
    indexing: Indexing,
    polls: RefCell<Polls>,
    prefetched: RefCell<Prefetched>,
    /// The next bucket that upkeep gives an index of its keys.
    unindexed: Cell<Option<Position>>,
    #[cfg(any(debug_assertions, feature = "planted"))]
    wall_clock: UnixMillis,
}

/// A key as a read finds it.
#[derive(Clone, Copy, Debug)]
pub struct Found<'a> {
    pub value: ValueRef<'a>,
    pub deadline: Option<UnixMillis>,
    pub version: u64,
}

impl Keyspace {
    /// An empty keyspace that serves all slots. The secret is the cluster's: the same on every replica,
    /// and for ever.
    #[must_use]
    pub fn new(secret: [u8; 16]) -> Self {
        Self::serving(secret, SlotSet::all(), SessionId(1))
    }

    /// An empty keyspace that serves these slots and numbers its sessions from here on.
    #[must_use]
    pub fn serving(secret: [u8; 16], served: SlotSet, next_session: SessionId) -> Self {
        Self {
            locator: Locator::new(secret),
            keys: Directory::default(),
            slots: Slots::new(),
            served: Arc::new(served),
            counts: KeyCounts::default(),
            clock: Clock::default(),
            deadlines: Deadlines::default(),
            level: LEVEL_FIRST,
            sessions: Sessions::new(Locator::new(secret), next_session, BTreeMap::new()),
            views: Views::default(),
            fences: Arc::default(),
            catalog: Arc::default(),
            loans: Loans::default(),
            ranges: Ranges::default(),
            garbage: Garbage::default(),
            meter: Meter::default(),
            planted: Planted::default(),
            local: Local::default(),
        }
    }

    /// Gives this replica a bug, for the simulator.
    pub fn set_planted(&mut self, planted: Planted) {
        self.planted = planted;
    }

    /// Whether it has this bug on purpose.
    #[must_use]
    #[inline]
    pub fn has_planted(&self, bug: Bug) -> bool {
        self.planted.has(bug)
    }

    /// Whether a rule holds here.
    #[inline]
    pub fn follows(&self, rule: Rule) -> bool {
        rule.holds_at(self.level)
    }

    /// The level by which commands are applied.
    #[must_use]
    pub fn level(&self) -> u32 {
        self.level
    }

    /// Raises the level; a lower one changes nothing. Only in apply.
    ///
    /// # Panics
    /// If this program does not know the level: whoever reads entries refuses such a one.
    pub fn raise_level(&mut self, level: u32) {
        assert!(level <= LEVEL_MAX, "level {level} of a newer program");
        self.level = self.level.max(level);
    }

    /// The catalog, or this shard's copy.
    pub fn catalog(&self) -> &Arc<Catalog> {
        &self.catalog
    }

    /// Whether the shard refuses its clients.
    #[inline]
    pub fn is_closed(&self) -> bool {
        self.catalog.is_closed() && self.follows(Rule::Standby)
    }

    /// Whether the shard copies another cluster, which alone decides what expires or is evicted.
    #[inline]
    pub fn is_standby(&self) -> bool {
        self.catalog.is_standby() && self.follows(Rule::Standby)
    }

    /// Makes the next version of the original. Returns false if the rows are too large. Only in apply.
    pub fn revise_catalog(&mut self, rows: &Rows) -> bool {
        self.take_catalog(&self.catalog.encode_next(rows, self.clock()))
    }

    /// Installs a catalog if it is newer. Returns false if the bytes are malformed. Only in apply.
    pub fn take_catalog(&mut self, encoded: &[u8]) -> bool {
        self.meter.on_bytes(encoded.len());
        let Some(catalog) = Catalog::decode(encoded) else {
            return false;
        };
        if catalog.version() > self.catalog.version() {
            self.catalog = Arc::new(catalog);
        }
        true
    }

    /// The keyed hash that places keys and members.
    #[inline]
    pub fn locator(&self) -> &Locator {
        &self.locator
    }

    /// The position of a key, whether it exists or not.
    #[inline]
    pub fn locate<'a>(&self, key: &'a [u8]) -> Located<'a> {
        match self.prefetched_position(key) {
            Some(position) => Located { key, position },
            None => self.locator.locate(self.slot_of(key), key),
        }
    }

    /// A key, unless it is absent or expired.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<Found<'_>> {
        let at = self.locate(key);
        let found = self.found(at).inspect(|_| self.trace_read(at));
        self.local.effects.count_lookup(found.is_some());
        found
    }

    /// As [`Keyspace::get`], without counting a hit or a miss.
    pub fn found(&self, at: Located<'_>) -> Option<Found<'_>> {
        let entry = self.entry(at)?;
        (!self.is_expired(entry)).then(|| Found {
            value: entry.value(),
            deadline: entry.deadline(),
            version: entry.version(),
        })
    }

    fn entry(&self, at: Located<'_>) -> Option<&Entry> {
        if self.is_away(at) {
            return self.lent_entry(at.key);
        }
        let guess = self.prefetched_place(at.position);
        self.keys
            .find_guessed(at.position, guess, |entry| entry.compare(at.key))
    }

    fn is_expired(&self, entry: &Entry) -> bool {
        entry.is_expired_at(self.expiry_clock())
    }

    /// The logical bytes of a key and its value, unless the key is absent or expired.
    #[must_use]
    pub fn bytes_of(&self, key: &[u8]) -> Option<u64> {
        let entry = self.entry(self.locate(key))?;
        (!self.is_expired(entry)).then(|| entry.weight().bytes)
    }

    /// Whether a key is here, expired or not.
    #[must_use]
    pub fn is_stored(&self, key: &[u8]) -> bool {
        self.entry(self.locate(key)).is_some()
    }

    /// The version of a key: that of its last change; of an absent key, that of the last removal
    /// from its slot, or from its part of a range.
    #[must_use]
    pub fn version_of(&self, key: &[u8]) -> u64 {
        let (at, clock) = (self.locate(key), self.expiry_clock());
        match self.entry(at) {
            Some(entry) if self.is_expired(entry) => EXPIRED_VERSION | entry.version(),
            Some(entry) if entry.due().first_field.is_some_and(|first| first < clock) => {
                FIELDS_ENDED_VERSION | hash::numbers([entry.version(), clock.get()]) >> 3
            }
            Some(entry) => entry.version(),
            None if self.planted.has(bugs::ABSENT_VERSION_ZERO) => 0,
            None if let Some(version) = self.removal_of_visitor(at) => version,
            None if let Some(lent) = self.loans.borrows.key(key) => lent.version,
            None if let Some(version) = self.ranges.last_removal(at, &self.served) => version,
            None => self.slots.get(at.slot()).last_removal,
        }
    }

    /// How many changes a slot has had.
    pub fn slot_version(&self, slot: Slot) -> u64 {
        self.slots.get(slot).version
    }

    #[must_use]
    pub fn session_rows(&self) -> u64 {
        self.sessions.rows().len()
    }

    /// Opens a session, if not too many are open.
    pub fn open_session(&mut self, life_ms: u64) -> Option<Token> {
        self.sessions
            .open(self.clock(), life_ms, &self.catalog, &self.meter)
    }

    /// Whether a command is to be run; if so, [`Keyspace::record`] follows.
    pub fn judge(&self, once: Once) -> Result<(), NotRun> {
        self.sessions
            .judge(once, self.clock(), self.logged_clock(), &self.catalog)
    }

    /// Records the reply of a command that was run.
    pub fn record(&mut self, once: Once, reply: Bytes) {
        self.save_row(once.slot, once.token.session);
        let (sessions, slots) = (&mut self.sessions, &mut self.slots);
        let rows = sessions.rows().len();
        sessions.record(once, reply, slots, &self.served);
        if self.planted.has(bugs::SESSION_EVICTED)
            && sessions.rows().len() > rows.max(EVICTING_ROWS)
        {
            sessions.expire(UnixMillis(u64::MAX), 1, slots);
        }
    }
}
