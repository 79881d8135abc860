//! The interface of commands to keys: reads, writes, clocks, random numbers and limits.
//!
//! A command need not know where a key is stored, or whether its step may be rolled back. A read finds a
//! borrowed key in its loan. A [write](mod@write) first fills the [undo log](undo), and reports the key to
//! the node as changed.

mod expiry;
mod undo;
mod write;

use std::cell::RefCell;
use std::sync::Arc;

use kvorum_base::{Bug, Prng, Slot, UnixMillis};

use crate::budget::Meter;
use crate::bugs;
use crate::catalog::Catalog;
use crate::collection::CollectionRef;
use crate::collection::stream::Consumer;
use crate::effects::Effects;
use crate::expiry::Clock;
use crate::hash;
use crate::level::{Feature, LEVEL_FIRST, Rule};
use crate::loans::Borrows;
use crate::polls::Polls;
use crate::position::{Located, Locator};
use crate::rng::Rng;
use crate::step::{Guard, Limit, Step};
use crate::storage::Entry;
use crate::table::Table;
use crate::undo::UndoLog;
use crate::value::ValueRef;

/// A bit that is set in the version of a key that has expired but is not removed yet. The version then
/// differs from the one the key had while live, and from the one it had before it was created.
const EXPIRED_VERSION: u64 = 1 << 62;

/// A bit that is set in the version of a hash whose expired fields are not removed yet. The other bits then
/// depend on the clock, since more fields may expire with any log entry.
const FIELDS_EXPIRED_VERSION: u64 = 1 << 61;

/// The part of a shard's state that ordinary commands may use: its keys, without migration or snapshots.
#[derive(Debug)]
pub struct KeyAccess {
    pub(crate) table: Table,
    pub(crate) borrows: Borrows,
    pub(crate) clock: Clock,
    pub(crate) level: u32,
    pub(crate) catalog: Arc<Catalog>,
    // The remaining fields are not replicated.
    pub(crate) step: Step,
    pub(crate) guard: Guard,
    pub(crate) undo: UndoLog,
    pub(crate) effects: Effects,
    pub(crate) rng: Rng,
    pub(crate) polls: RefCell<Polls>,
}

/// The result of looking up a live key: its value, expiry time and version.
#[derive(Clone, Copy, Debug)]
pub struct Found<'a> {
    pub value: ValueRef<'a>,
    pub expiry: Option<UnixMillis>,
    pub version: u64,
}

impl KeyAccess {
    pub(crate) fn new(table: Table) -> Self {
        Self {
            table,
            borrows: Borrows::default(),
            clock: Clock::default(),
            level: LEVEL_FIRST,
            catalog: Arc::default(),
            step: Step::default(),
            guard: Guard::default(),
            undo: UndoLog::default(),
            effects: Effects::default(),
            rng: Rng::default(),
            polls: RefCell::default(),
        }
    }

    /// Returns true if a test has switched on the deliberate `bug` in this replica.
    #[must_use]
    #[inline]
    pub fn has_planted(&self, bug: Bug) -> bool {
        self.table.has_planted(bug)
    }

    #[inline]
    pub fn follows(&self, rule: Rule) -> bool {
        rule.holds_at(self.level)
    }

    #[must_use]
    #[inline]
    pub fn has_feature(&self, feature: Feature) -> bool {
        feature.is_on_at(self.level)
    }

    /// Returns the shard's feature level: the replicated version number that decides how commands behave.
    #[must_use]
    pub fn level(&self) -> u32 {
        self.level
    }

    /// Returns true in a standby cluster, which leaves expiry and eviction to the cluster that it copies.
    #[inline]
    pub fn is_standby(&self) -> bool {
        self.catalog.is_standby() && self.follows(Rule::Standby)
    }

    #[inline]
    pub fn locator(&self) -> &Locator {
        self.table.locator()
    }

    /// Computes the position (slot and hash) of a key, whether or not the key exists.
    #[inline]
    pub fn locate<'a>(&self, key: &'a [u8]) -> Located<'a> {
        self.table.locate(key)
    }

    /// Prefetches a command's further keys. Call it before using key number `at`; `keys` yields that key and
    /// the later ones. It acts only where the last prefetch ends, which the command's caller has begun.
    #[inline]
    pub fn warm_further<'a, Keys: Iterator<Item = &'a [u8]>>(
        &self,
        at: usize,
        keys: impl FnOnce() -> Keys,
    ) {
        if at > 0 && at.is_multiple_of(crate::WARM_KEYS_MAX) {
            self.table.warm(keys(), Some);
        }
    }

    /// Looks up a key. Returns `None` if it is absent or expired.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<Found<'_>> {
        let at = self.locate(key);
        let found = self.found(at);
        if found.is_some() {
            self.effects.trace_read(at, self.table.served());
        }
        self.effects.count_lookup(found.is_some());
        found
    }

    /// As [`Self::get`], without counting a hit or a miss.
    pub fn found(&self, at: Located<'_>) -> Option<Found<'_>> {
        let entry = self.entry(at)?;
        (!self.is_expired(entry)).then(|| Found {
            value: entry.value(),
            expiry: entry.expiry(),
            version: entry.version(),
        })
    }

    pub(crate) fn entry(&self, at: Located<'_>) -> Option<&Entry> {
        if self.step.is_away(at, self.table.served()) {
            return self.step.lent_entry(at.key, &self.borrows);
        }
        self.table.find(at)
    }

    fn is_expired(&self, entry: &Entry) -> bool {
        entry.is_expired_at(self.expiry_clock())
    }

    /// Returns the bytes that a live key and its value count against the shard's memory limit.
    #[must_use]
    pub fn bytes_of(&self, key: &[u8]) -> Option<u64> {
        let entry = self.entry(self.locate(key))?;
        (!self.is_expired(entry)).then(|| entry.weight().bytes)
    }

    #[must_use]
    pub fn is_stored(&self, key: &[u8]) -> bool {
        self.entry(self.locate(key)).is_some()
    }

    /// Returns the number of elements in a key's collection, even an expired one; 0 if the key is absent.
    pub fn collection_len(&self, at: Located<'_>) -> u64 {
        let held = self.entry(at).and_then(Entry::collection);
        held.map_or(0, CollectionRef::len)
    }

    /// Returns the version of the key's last change. For an absent key, returns its slot's version at the
    /// last removal of a key. In a key range, only removals from the key's hash partition count.
    #[must_use]
    pub fn version_of(&self, key: &[u8]) -> u64 {
        let at = self.locate(key);
        self.version_of_entry(at, self.entry(at))
    }

    /// Returns both [`Self::version_of`] and [`crate::Keyspace::next_expiry_of`], with one lookup.
    #[must_use]
    pub fn version_and_expiry(&self, at: Located<'_>) -> (u64, Option<UnixMillis>) {
        let entry = self.entry(at);
        let expiry = entry.and_then(|entry| self.next_expiry_of_entry(entry));
        (self.version_of_entry(at, entry), expiry)
    }

    pub(crate) fn next_expiry_of_entry(&self, entry: &Entry) -> Option<UnixMillis> {
        let due = entry.due();
        let first = due.key.into_iter().chain(due.first_field).min();
        first.filter(|first| *first >= self.clock())
    }

    fn version_of_entry(&self, at: Located<'_>, entry: Option<&Entry>) -> u64 {
        let clock = self.expiry_clock();
        match entry {
            Some(entry) if self.is_expired(entry) => EXPIRED_VERSION | entry.version(),
            Some(entry) if entry.due().first_field.is_some_and(|first| first < clock) => {
                FIELDS_EXPIRED_VERSION | hash::numbers([entry.version(), clock.get()]) >> 3
            }
            Some(entry) => entry.version(),
            None => self.version_of_absent(at),
        }
    }

    fn version_of_absent(&self, at: Located<'_>) -> u64 {
        let removal = self.step.removal_of_visitor(at, &self.table);
        let version = (removal.filter(|_| self.follows(Rule::Bursts)))
            .or_else(|| Some(self.borrows.key(at.key)?.version))
            .unwrap_or_else(|| self.table.last_removal(at));
        if self.has_planted(bugs::ABSENT_VERSION_ZERO) {
            return 0;
        }
        version
    }

    #[inline]
    pub fn meter(&self) -> &Meter {
        self.table.meter()
    }

    #[inline]
    pub fn guard(&self) -> &Guard {
        &self.guard
    }

    /// Returns true if the running request may do `units` more work, or has no work limit. False aborts it.
    #[must_use]
    pub fn affords(&self, units: u64) -> bool {
        self.guard.affords(units, &self.table)
    }

    /// As [`Self::affords`], but `units` may be an overestimate. So it only decides whether the request must
    /// move from the event loop to another thread, and never fails it for exceeding its work limit.
    #[must_use]
    pub fn has_time_for(&self, units: u64) -> bool {
        self.guard.has_time_for(units, self.meter())
    }

    /// Returns true if a command may do `units` of work without interruption. Without a work limit, the
    /// answer is `is_small`. The answer is also `is_small` for batched and tentatively run commands, since
    /// they are rerun without a limit when they commit.
    #[must_use]
    pub fn permits(&self, is_small: bool, units: u64) -> bool {
        self.guard.permits(is_small, units, &self.table)
    }

    /// Returns the units of work that the running request may still do, or `None` if it has no work limit.
    pub fn units_left(&self) -> Option<u64> {
        self.guard.units_left(self.meter())
    }

    /// Returns the temporary memory that one command may use. All replicas agree on it, since it derives from
    /// the memory limit and free memory in the log entry. It is unlimited for a command that runs without
    /// request limits. Such a command is either small, or has already kept to the limits in a tentative run.
    pub fn scratch_room(&self) -> u64 {
        (self.scratch_below_ceiling()).min(self.guard.scratch_headroom(&self.table))
    }

    /// Returns the memory limit for the Lua variables of a script that runs under the request limits.
    pub fn script_room(&self) -> u64 {
        let limits = self.catalog.limits();
        limits.script_bytes.min(match limits.is_script_set {
            true => self.scratch_below_ceiling(),
            false => self.scratch_room(),
        })
    }

    fn scratch_below_ceiling(&self) -> u64 {
        match self.follows(Rule::ScratchMemory) {
            true => self.guard.scratch_room(&self.table),
            false => u64::MAX,
        }
    }

    /// Returns the free memory that the running request may still use; unlimited if it runs without limits.
    pub fn room(&self) -> u64 {
        self.guard.room(&self.table)
    }

    /// Returns true if the running command may briefly allocate `bytes` more. If not, aborts its request.
    #[must_use]
    pub fn has_room_for(&self, bytes: u64) -> bool {
        if bytes > self.room() {
            self.guard.exceeds(Limit::Headroom);
        }
        !self.guard.is_stopped()
    }

    /// As [`Self::has_room_for`], for copies of a reply. With a reply limit configured, `bytes` is ignored.
    #[must_use]
    pub fn has_room_for_reply(&self, bytes: u64) -> bool {
        self.has_room_for(bytes * u64::from(!self.catalog.limits().is_reply_set))
    }

    /// Returns a random number generator for a read of a key in `slot`.
    pub fn chance(&self, slot: Slot) -> Prng {
        match self.rng.seed_of_read.get() {
            Some(seed) => Prng::new(seed),
            None => self.draw(slot, self.rng.next_of_read()),
        }
    }

    /// Runs a read outside the log, with random numbers that depend only on `seed`. `read` must not unwind.
    pub fn with_seed(&self, seed: u64, read: impl FnOnce()) {
        self.rng.seed_of_read.set(Some(seed));
        read();
        self.rng.seed_of_read.set(None);
    }

    /// Returns a random number generator for a write to a key in `slot`.
    pub fn chance_of_write(&self, slot: Slot) -> Prng {
        let is_borrowed = self.step.reach().is_some() && !self.table.served().contains(slot);
        self.draw(slot, self.rng.of_write(is_borrowed))
    }

    pub(crate) fn draw(&self, slot: Slot, count: u64) -> Prng {
        self.rng.draw(slot, count, &self.table, self.clock())
    }

    #[inline]
    pub fn effects(&self) -> &Effects {
        &self.effects
    }

    /// Records a keyspace notification that is sent after the running command's main notifications.
    pub fn note_besides(&mut self, event: &str, name: &[u8]) {
        self.effects.note_besides(event, name);
    }

    /// Records that a consumer's XREADGROUP has just checked for new entries, outside the Raft log.
    pub fn note_poll(&self, stream: &[u8], group: u64, consumer: &Consumer) {
        let poller = (self.locate(stream).position, group, consumer.number);
        (self.polls.borrow_mut()).note(poller, self.reading_clock().get());
    }

    /// Returns when a consumer last polled the stream, in Unix ms. Only this replica knows of polls that
    /// found nothing, so a read that every replica runs from the Raft log must ignore them.
    pub fn last_poll_ms(&self, stream: &[u8], group: u64, consumer: &Consumer) -> u64 {
        if self.rng.is_logged() {
            return consumer.seen_ms;
        }
        let poller = (self.locate(stream).position, group, consumer.number);
        consumer.seen_ms.max(self.polls.borrow().last_ms(poller))
    }
}
