//! The state that commands work on: keys, slots, sessions and the logged clock of one group.
//!
//! Everything here is a function of the applied commands and their clocks. What two replicas may
//! differ in (how buckets are cut, what is garbage, how long ago the clock was logged) never shows in
//! a reply, a version or the hash.
//!
//! Commands reach it through few verbs: look ([`Keyspace::get`]), look in order to write
//! ([`Keyspace::settled`]), put, edit, set a deadline, remove. Each write counts up its slot's
//! version, moves the sums and the deadline index along, and copies at most one bucket.

pub(crate) mod aftermath;
pub(crate) mod collections;
pub(crate) mod databases;
pub(crate) mod effects;
pub(crate) mod events;
pub(crate) mod eviction;
pub(crate) mod expiry;
pub(crate) mod polls;
pub(crate) mod prefetch;
pub(crate) mod rng;
pub(crate) mod scan;
pub(crate) mod scripts;
pub(crate) mod serving;
pub(crate) mod step;
pub(crate) mod strings;
pub(crate) mod sweep;
pub(crate) mod upkeep;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::name::parts_of;
use kvorum_base::planted::{Bug, Planted};
use kvorum_base::{SessionId, Slot, SlotSet, UnixMillis};

use crate::budget::{Memory, Meter};
use crate::catalog::Catalog;
use crate::expiry::{Deadlines, Due};
use crate::keyspace::aftermath::Aftermath;
use crate::keyspace::databases::Databases;
use crate::keyspace::rng::Chance;
use crate::storage::directory::{Directory, Walk};
use crate::storage::entry::{Entry, Weight};

use crate::fences::{self, Fences};
use crate::garbage::Garbage;
use crate::hash;
use crate::keyspace::effects::Traces;
use crate::keyspace::prefetch::Warmed;
use crate::keyspace::scripts::Scripts;
use crate::keyspace::step::Step;
use crate::level::LEVEL_FIRST;
use crate::limits::{KEYLESS_UNITS, KEYS_PER_FREED_BUCKET};
use crate::loans::Loans;
use crate::position::{Located, Locator, Position};
use crate::ranges::{Leftover, Ranges, ServedRanges, Sorted};
use crate::sessions::row::SessionRow;
use crate::storage::slots::Slots;
use crate::value::{Fresh, ValueRef};
use crate::views::{Pinned, PinnedItem};

/// Set in the version of a key that is expired and not removed yet: neither its own version, which
/// it had while it was there, nor that of the last removal, which it had before it was set.
const EXPIRED_VERSION: u64 = 1 << 62;

/// Set in the version of a hash with fields that have ended and are not removed yet. More may end with any
/// entry, so the rest of that version depends on the clock.
const FIELDS_ENDED_VERSION: u64 = 1 << 61;

/// The keys of one group and everything that is replicated with them.
#[derive(Debug)]
pub struct Keyspace {
    pub(crate) locator: Locator,
    pub(crate) keys: Directory<Entry>,
    pub(crate) rows: Directory<Arc<SessionRow>>,
    pub(crate) slots: Slots,
    /// The slots whose keys commands see and change; what else is here is hidden.
    pub(crate) served: Arc<SlotSet>,
    /// Of all keys: derived.
    pub(crate) databases: Databases,
    /// How many keys are hidden: derived.
    pub(crate) hidden_keys: u64,
    /// Of the keys of served slots, but for locked ones: derived.
    pub(crate) deadlines: Deadlines,
    /// When the rows of served slots end, in order: derived, as the deadlines are.
    pub(crate) row_ends: BTreeSet<(UnixMillis, Position, SessionId)>,
    /// The largest clock of any applied entry.
    pub(crate) clock: UnixMillis,
    /// Milliseconds since the clock was logged, by this replica's own reckoning: for TTL only.
    pub(crate) since_clock: u64,
    /// What the behaviour of apply depends on, never on the binary.
    pub(crate) level: u32,
    pub(crate) next_session: SessionId,
    /// How many sessions end at each whole second; those of the past may linger.
    pub(crate) open_sessions: Arc<BTreeMap<UnixMillis, u64>>,
    /// By name. What they show is no part of the state.
    pub(crate) pinned: BTreeMap<Bytes, Pinned>,
    /// The view that the last command took for a mark: no part of the state.
    pub(crate) marked: Option<Bytes>,
    pub(crate) fences: Arc<Fences>,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) loans: Loans,
    pub(crate) ranges: Arc<Ranges>,
    /// Derived, both.
    pub(crate) served_ranges: ServedRanges,
    pub(crate) sorted: Sorted,
    /// The slots that are on their way to another shard: no part of the state.
    pub(crate) leaving: SlotSet,
    /// The running step: no part of the state.
    pub(crate) step: Step,
    pub(crate) key_bytes: u64,
    pub(crate) row_bytes: u64,
    pub(crate) garbage: Vec<Garbage>,
    /// The steps of freeing garbage that all work so far has paid for: no part of the state.
    pub(crate) garbage_steps_paid: u64,
    pub(crate) leftovers: Vec<Leftover>,
    /// From where on buckets are to get an index of their keys: no part of the state.
    pub(crate) unindexed: Cell<Option<Position>>,
    /// Where the keys of the next commands stand: no part of the state.
    pub(crate) warmed: RefCell<Warmed>,
    /// What commands took: no part of the state.
    pub(crate) meter: Meter,
    /// No part of the state.
    pub(crate) memory: Memory,
    /// What became of keys, while somebody wants to know: no part of the state.
    pub(crate) traces: Traces,
    /// What the node has to see to: no part of the state.
    pub(crate) aftermath: Aftermath,
    /// How often chance was asked: no part of the state.
    pub(crate) chance: Chance,
    /// What scripts keep here: no part of the state.
    pub(crate) scripts: Scripts,
    /// How often reads found a key, and how often they did not: no part of the state.
    pub(crate) lookups: Cell<(u64, u64)>,
    pub(crate) planted: Planted,
    #[cfg(any(debug_assertions, feature = "planted"))]
    pub(crate) local_clock: UnixMillis,
}

/// A key as a read finds it.
#[derive(Clone, Copy, Debug)]
pub struct Found<'a> {
    /// The value.
    pub value: ValueRef<'a>,
    /// When it ends, if it does.
    pub deadline: Option<UnixMillis>,
    /// Its version.
    pub version: u64,
}

/// What becomes of a key's deadline when its value is written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lifetime {
    /// The key has none.
    Endless,
    /// The key gets this one.
    Until(UnixMillis),
    /// The key keeps the one that it had.
    AsBefore,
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
            rows: Directory::default(),
            slots: Slots::new(),
            served: Arc::new(served),
            databases: Databases::default(),
            hidden_keys: 0,
            deadlines: Deadlines::default(),
            row_ends: BTreeSet::new(),
            clock: UnixMillis::ZERO,
            since_clock: 0,
            level: LEVEL_FIRST,
            next_session,
            open_sessions: Arc::default(),
            pinned: BTreeMap::new(),
            marked: None,
            fences: Arc::default(),
            catalog: Arc::default(),
            loans: Loans::default(),
            ranges: Arc::default(),
            served_ranges: ServedRanges::default(),
            sorted: Sorted::default(),
            leaving: SlotSet::none(),
            step: Step::default(),
            key_bytes: 0,
            row_bytes: 0,
            garbage: Vec::new(),
            garbage_steps_paid: 0,
            leftovers: Vec::new(),
            unindexed: Cell::default(),
            warmed: RefCell::default(),
            meter: Meter::default(),
            memory: Memory::default(),

            traces: Traces::default(),
            aftermath: Aftermath::default(),
            chance: Chance::default(),
            scripts: Scripts::default(),
            lookups: Cell::default(),
            planted: Planted::default(),
            #[cfg(any(debug_assertions, feature = "planted"))]
            local_clock: UnixMillis::ZERO,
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

    /// How many keys there are in served slots, expired ones not counted.
    #[must_use]
    pub fn len(&self) -> u64 {
        self.keys.len() - self.hidden_keys - self.expired_len()
    }

    /// Whether there is no such key.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// How many keys of served slots are expired and not removed yet.
    pub fn expired_len(&self) -> u64 {
        self.deadlines.passed(self.expiry_clock())
    }

    /// How many keys have a deadline, those included that are expired and not removed yet.
    #[must_use]
    pub fn expiring_len(&self) -> u64 {
        self.deadlines.len()
    }

    /// How many keys of a slot are held, those included that are expired and not removed yet.
    #[must_use]
    pub fn slot_len(&self, slot: Slot) -> u64 {
        self.slots.get(slot).keys
    }

    /// Some keys that database 0 has in a slot, at most so many, in the order of SCAN; expired ones left out.
    #[must_use]
    pub fn keys_in_slot(&self, slot: Slot, limit: usize) -> Vec<&[u8]> {
        self.keys
            .range(Position::first_of(slot))
            .take_while(|item| item.position.slot() == slot)
            .filter(|item| !self.is_expired(&item.value))
            .map(|item| parts_of(item.value.key()))
            .filter(|(database, _)| *database == 0)
            .map(|(_, key)| key)
            .take(limit)
            .collect()
    }

    /// The bytes that memory limits are judged by: a function of the state, never of the allocator.
    #[must_use]
    #[inline]
    pub fn logical_bytes(&self) -> u64 {
        self.key_bytes + self.row_bytes
    }

    /// How many buckets were copied because a view held them.
    #[must_use]
    pub fn bucket_copies(&self) -> u64 {
        self.keys.copies() + self.rows.copies()
    }

    /// A key, unless it is absent or expired.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<Found<'_>> {
        let at = self.locate(key);
        let found = self.found(at).inspect(|_| self.trace_read(at));
        let (hits, misses) = self.lookups.get();
        self.lookups.set(match found {
            Some(_) => (hits + 1, misses),
            None => (hits, misses + 1),
        });
        found
    }

    /// How often reads of this replica found a key, and how often they did not.
    #[must_use]
    pub fn lookups(&self) -> (u64, u64) {
        self.lookups.get()
    }

    /// Goes back to earlier counts: the reads since then answer no client.
    pub fn reset_lookups(&self, lookups: (u64, u64)) {
        self.lookups.set(lookups);
    }

    /// The bytes that a key and what it holds count for, unless it is absent or expired.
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
            None if self.planted.has(Bug::AbsentVersionZero) => 0,
            None if let Some(version) = self.removal_of_visitor(at) => version,
            None if let Some(lent) = self.loans.key(key) => lent.version,
            None if let Some(version) = self.removal_in_range(at) => version,
            None => self.slots.get(at.position.slot()).last_removal,
        }
    }

    /// The hash of one slot's keys and session rows.
    #[must_use]
    pub fn slot_hash(&self, slot: Slot) -> u64 {
        let state = self.slots.get(slot);
        state.keys_hash.wrapping_add(state.rows_hash)
    }

    /// The hash of the whole replicated state. O(slots).
    #[must_use]
    pub fn state_hash(&self) -> u64 {
        let head = hash::numbers([
            self.clock.get(),
            u64::from(self.level),
            self.next_session.get(),
        ]);
        let sessions = self
            .open_sessions
            .iter()
            .map(|(end, count)| hash::numbers([2, end.get(), *count]));
        let served = (self.served.runs())
            .map(|(first, last)| hash::numbers([4, u64::from(first), u64::from(last)]));
        let slots = (self.slots.touched_from(0)).map(|(slot, state)| state.hash(slot));
        let pinned = self.pinned().map(PinnedItem::hash);
        let head = head
            .wrapping_add(fences::hash_of(&self.fences))
            .wrapping_add(self.catalog.hash())
            .wrapping_add(self.loans.hash())
            .wrapping_add(self.ranges.hash());
        sessions
            .chain(served)
            .chain(pinned)
            .chain(slots)
            .fold(head, u64::wrapping_add)
    }

    /// How many changes a slot has had.
    pub fn slot_version(&self, slot: Slot) -> u64 {
        self.slots.get(slot).version
    }

    /// The keyed hash that places keys and members.
    #[inline]
    pub fn locator(&self) -> &Locator {
        &self.locator
    }

    /// Where a key stands, whether it is there or not.
    #[inline]
    pub fn locate<'a>(&self, key: &'a [u8]) -> Located<'a> {
        match self.warmed_position(key) {
            Some(position) => Located { key, position },
            None => self.locate_in(self.slot_of(key), key),
        }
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

    pub(crate) fn entry(&self, at: Located<'_>) -> Option<&Entry> {
        if self.is_away(at) {
            return self.lent_entry(at.key);
        }
        let guess = self.warmed_place(at.position);
        self.keys
            .find_guessed(at.position, guess, |entry| entry.compare(at.key))
    }

    pub(crate) fn is_expired(&self, entry: &Entry) -> bool {
        entry.is_expired_at(self.expiry_clock())
    }

    /// A key that is about to be written: removed first if it is expired, so that what comes next
    /// meets an absent key on every replica, however far each is with removing.
    pub fn settled(&mut self, at: Located<'_>) -> Option<Found<'_>> {
        let clock = self.expiry_clock();
        let any_expired = self
            .deadlines
            .first()
            .is_some_and(|(first, _)| first < clock);
        // The index has no borrowed keys.
        if (any_expired || self.reach().is_some())
            && self.entry(at).is_some_and(|entry| self.is_expired(entry))
        {
            self.expire(at);
        }
        self.found(at)
    }

    /// Writes a whole value. With [`Lifetime::AsBefore`] the key must have been settled.
    pub fn put(&mut self, at: Located<'_>, fresh: Fresh<'_>, lifetime: Lifetime) {
        self.save(at);
        self.trace_write(at);
        self.meter.on_bytes(fresh.string_len());
        let guess = self.warmed_place(at.position);
        let slot = self.slots.get_mut(at.slot());
        slot.version += 1;
        let (version, order) = (slot.version, |entry: &Entry| entry.compare(at.key));
        if let Some(entry) = self.keys.find_guessed_mut(at.position, guess, order) {
            let (mut garbage, key_hash) = (Vec::new(), hash::bytes(at.key));
            if let (Fresh::Text(text), Lifetime::Endless | Lifetime::AsBefore) = (fresh, lifetime)
                && let Some(added) = entry.maybe_overwrite(key_hash, text, version)
            {
                slot.keys_hash = slot.keys_hash.wrapping_add(added);
                return;
            }
            let (before, old) = (entry.weight_with(key_hash), entry.due());
            let deadline = match lifetime {
                Lifetime::Endless => None,
                Lifetime::Until(deadline) => Some(deadline),
                Lifetime::AsBefore => old.key,
            };
            entry.replace(fresh, deadline, version, &mut garbage);
            let (after, new) = (entry.weight_with(key_hash), entry.due());
            self.index_deadline(at, old, new);
            self.weigh(at, before, after);
            return self.discard(garbage);
        }
        let deadline = match lifetime {
            Lifetime::Until(deadline) => Some(deadline),
            Lifetime::Endless | Lifetime::AsBefore => None,
        };
        let is_new = self.put_new(at, Entry::new(at.key, fresh, deadline, version));
        assert!(is_new, "a key at {:?} is put in twice", at.position);
    }

    /// Makes another key hold what one that is there holds, and end when that ends; whatever it held before.
    pub fn put_copy(&mut self, from: Located<'_>, to: Located<'_>) {
        self.save(to);
        self.trace_write(to);
        // It changes, and is not removed in between for anybody who watches it.
        self.take_out(to);
        let version = self.next_version(to.position.slot());
        let Some(entry) = self.entry(from) else {
            panic!("the key to copy at {:?} is not there", from.position);
        };
        let entry = entry.under(to.key, version);
        let is_new = self.put_new(to, entry);
        assert!(is_new, "a key at {:?} is put in twice", to.position);
    }

    /// Sets or takes away the deadline of a key that is there.
    pub fn set_deadline(&mut self, at: Located<'_>, deadline: Option<UnixMillis>) {
        self.save(at);
        let old = self.change(at, |entry| {
            let old = entry.due();
            entry.set_deadline(deadline);
            old
        });
        let key = deadline;
        self.index_deadline(at, old, Due { key, ..old });
    }

    /// Removes a key, and says whether it was there, expired or not.
    pub fn remove(&mut self, at: Located<'_>) -> bool {
        self.save(at);
        let was_there = self.take_out(at);
        if was_there {
            self.next_version(at.slot());
            self.note_removal(at);
            self.trace_change(at);
        }
        was_there
    }

    /// The last change of a key's slot has removed it.
    pub(crate) fn note_removal(&mut self, at: Located<'_>) {
        let state = self.slots.get_mut(at.slot());
        let version = state.version;
        state.last_removal = version;
        if self.removal_in_range(at).is_some() {
            self.set_removal_in_range(at, version);
        }
    }

    /// Takes a key out, and says whether it was there, without counting it as a change of the slot.
    pub(crate) fn take_out(&mut self, at: Located<'_>) -> bool {
        let Some(entry) = self.take_entry(at) else {
            return false;
        };
        let mut garbage = Vec::new();
        entry.into_garbage(&mut garbage);
        self.discard(garbage);
        true
    }

    /// The same, for whoever keeps what it holds.
    pub(crate) fn take_entry(&mut self, at: Located<'_>) -> Option<Entry> {
        let order = |entry: &Entry| entry.compare(at.key);
        let entry = self.keys.remove(at.position, order)?;
        let slot = at.position.slot();
        self.index_deadline(at, entry.due(), Due::default());
        self.hidden_keys -= u64::from(!self.served.contains(slot));
        self.weigh(at, entry.weight(), Weight::default());
        self.databases
            .removed(at.key, slot, self.served.contains(slot));
        self.sorted.removed(at);
        self.slots.get_mut(slot).keys -= 1;
        Some(entry)
    }

    /// Removes all keys of served slots. O(slots); what they held is freed later, in bounded steps or
    /// elsewhere.
    pub fn clear(&mut self) {
        // One entry may hold a hundred thousand of these: each frees what little the one before it left.
        self.meter.add(KEYLESS_UNITS);
        self.free_garbage();
        self.save_all();
        self.trace_flush();
        let held: Vec<Slot> = (self.slots.touched_from(0))
            .filter(|(slot, state)| state.keys > 0 && self.served.contains(*slot))
            .map(|(slot, _)| slot)
            .collect();
        let keys: Vec<Walk<Entry>> = match self.hidden_keys {
            0 if held.is_empty() => Vec::new(),
            0 => vec![self.keys.take()],
            _ => held.iter().map(|slot| self.take_keys(*slot)).collect(),
        };
        let deadlines = std::mem::take(&mut self.deadlines);
        self.throw_away(keys, deadlines);
        for slot in held {
            self.databases.forget(slot, true);
            let state = self.slots.get_mut(slot);
            state.version += 1;
            state.last_removal = state.version;
            self.key_bytes -= state.bytes;
            state.keys = 0;
            state.bytes = 0;
            state.keys_hash = 0;
            let version = state.version;
            self.set_removals_of(slot, version);
            self.leftovers.extend(self.sorted.forget(slot));
        }
    }

    /// Takes the keys of one slot out of the directory, and does nothing else.
    pub(crate) fn take_keys(&mut self, slot: Slot) -> Walk<Entry> {
        let (first, last) = Position::range_of(slot);
        self.keys.take_range(first, last)
    }

    /// Puts in a key that is not there; false, and nothing done, if it is.
    pub(crate) fn put_new(&mut self, at: Located<'_>, entry: Entry) -> bool {
        let (weight, due) = (entry.weight(), entry.due());
        let order = |other: &Entry| other.compare(at.key);
        if !self.keys.insert(at.position, entry, order) {
            return false;
        }
        self.index_new(at, due, weight);
        self.count_new(at.slot(), 1, weight);
        // New keys take the memory of old ones, however little time the background gets.
        if self.has_garbage() && self.keys.len().is_multiple_of(KEYS_PER_FREED_BUCKET) {
            self.free_buckets(1);
        }
        true
    }

    /// Enters a new key into all that is derived from single keys.
    #[inline]
    pub(crate) fn index_new(&mut self, at: Located<'_>, due: Due, weight: Weight) {
        self.index_deadline(at, Due::default(), due);
        let is_served = self.served.contains(at.slot());
        self.databases.added(at.key, at.slot(), is_served);
        self.sorted.added(at);
        self.sorted.weighed(at, 0, weight.bytes);
    }

    /// Adds new keys of one slot to the sums.
    #[inline]
    pub(crate) fn count_new(&mut self, slot: Slot, keys: u64, weight: Weight) {
        self.hidden_keys += keys * u64::from(!self.served.contains(slot));
        self.key_bytes += weight.bytes;
        let state = self.slots.get_mut(slot);
        state.keys += keys;
        state.bytes += weight.bytes;
        state.keys_hash = state.keys_hash.wrapping_add(weight.hash);
    }

    /// Keeps the index of deadlines in step with a key.
    #[inline]
    pub(crate) fn index_deadline(&mut self, at: Located<'_>, old: Due, new: Due) {
        if old != new && self.served.contains(at.slot()) && !self.loans.locked.contains_key(at.key)
        {
            self.deadlines.change(at.position, at.key, old, new);
        }
    }

    pub(crate) fn change<R>(&mut self, at: Located<'_>, change: impl FnOnce(&mut Entry) -> R) -> R {
        self.trace_write(at);
        let version = self.next_version(at.position.slot());
        let order = |entry: &Entry| entry.compare(at.key);
        let Some(entry) = self.keys.find_mut(at.position, order) else {
            panic!("the key to change at {:?} is not there", at.position);
        };
        let key_hash = hash::bytes(at.key);
        let before = entry.weight_with(key_hash);
        let result = change(entry);
        entry.set_version(version);
        let after = entry.weight_with(key_hash);
        self.weigh(at, before, after);
        result
    }

    pub(crate) fn next_version(&mut self, slot: Slot) -> u64 {
        let state = self.slots.get_mut(slot);
        state.version += 1;
        state.version
    }

    pub(crate) fn weigh(&mut self, at: Located<'_>, before: Weight, after: Weight) {
        self.sorted.weighed(at, before.bytes, after.bytes);
        let state = self.slots.get_mut(at.slot());
        state.keys_hash = state
            .keys_hash
            .wrapping_sub(before.hash)
            .wrapping_add(after.hash);
        state.bytes = state.bytes - before.bytes + after.bytes;
        self.key_bytes = self.key_bytes - before.bytes + after.bytes;
    }

    /// Verifies the invariants and recomputes every sum; O(n), for tests and the simulator.
    ///
    /// # Panics
    /// If one does not hold.
    pub fn check(&self) {
        self.keys.check();
        self.rows.check();
        self.check_loans();
        self.check_ranges();
        let mut again = Slots::new();
        let (mut deadlines, mut databases) = (Deadlines::default(), Databases::default());
        let mut hidden_keys = 0;
        for item in self.keys.range(Position(0)) {
            let entry = &item.value;
            let slot = item.position.slot();
            assert_eq!(self.locate_in(slot, entry.key()).position, item.position);
            assert!(self.may_lie_in(slot, entry.key()), "a key in slot {slot}");
            self.check_collection(item);
            databases.added(entry.key(), slot, self.served.contains(slot));
            let weight = entry.weight();
            let state = again.get_mut(item.position.slot());
            state.keys += 1;
            state.bytes += weight.bytes;
            state.keys_hash = state.keys_hash.wrapping_add(weight.hash);
            let version = self.slots.get(item.position.slot()).version;
            assert!(entry.version() <= version, "a key is newer than its slot");
            if !self.served.contains(slot) {
                hidden_keys += 1;
            } else if !self.loans.locked.contains_key(entry.key()) {
                deadlines.change(item.position, entry.key(), Due::default(), entry.due());
            }
        }
        assert_eq!(hidden_keys, self.hidden_keys);
        assert_eq!(databases, self.databases);
        let (mut row_bytes, mut served_rows) = (0, 0);
        for item in self.rows.range(Position(0)) {
            let (row, slot) = (&item.value, item.position.slot());
            assert!(row.is_valid(), "{row:?}");
            let served = self.served.contains(slot);
            served_rows += usize::from(served);
            let has_end = self
                .row_ends
                .contains(&(row.end, item.position, row.session));
            assert_eq!(has_end, served, "the end of a row of slot {slot}");
            let weight = row.weight(slot);
            row_bytes += weight.bytes;
            let state = again.get_mut(slot);
            state.rows += 1;
            state.row_bytes += weight.bytes;
            state.rows_hash = state.rows_hash.wrapping_add(weight.hash);
        }
        assert_eq!(self.row_ends.len(), served_rows);
        assert_eq!(deadlines, self.deadlines);
        for slot in (0..kvorum_base::slot::SLOT_COUNT).map(Slot) {
            let kept = *self.slots.get(slot);
            assert!(kept.last_removal <= kept.version);
            let mut counted = *again.get(slot);
            (counted.version, counted.last_removal) = (kept.version, kept.last_removal);
            assert_eq!(counted, kept, "slot {slot}");
        }
        let key_bytes: u64 = self.slots.touched_from(0).map(|(_, s)| s.bytes).sum();
        assert_eq!((self.key_bytes, self.row_bytes), (key_bytes, row_bytes));
    }
}
