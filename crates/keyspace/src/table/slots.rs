//! Operations on whole slots: serving and hiding them, their session rows, their age, and background upkeep.
//!
//! A slot is served or hidden. A hidden slot is arriving, or has left and is not freed yet. It is in
//! snapshots and in the hash, but scans, counts, flushes and expiry skip it. So a slot can be filled entry by
//! entry and then served atomically, and a sealed one keeps its hash. The node decides when a slot is served.
//!
//! Upkeep changes no state and can wait: it frees garbage, flattens layers and makes the index of keys.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::{SessionId, Slot, SlotSet, UnixMillis};

use super::Table;
use crate::bugs;
use crate::catalog::Catalog;
use crate::compaction::Compaction;
use crate::expiry::ExpiryIndex;
use crate::limits::{BUCKET_COPY_UNITS, GARBAGE_BUCKETS_AT_ONCE};
use crate::position::{HASH_BITS, Position};
use crate::sessions::{Once, SessionRow, Token};
use crate::storage::{Entry, Slots};
use crate::views::Views;

/// The work to free a bucket of keys, merge its overlay, or sort it, in units of about a nanosecond.
const BUCKET_UNITS: u64 = BUCKET_COPY_UNITS / 2;

/// How many buckets of keys one slice of background work checks for a missing index by key name.
const CHECKS_AT_ONCE: usize = 256;

/// With the deliberate bug [`bugs::SESSION_EVICTED`], session records beyond this many are evicted.
const EVICTING_ROWS: u64 = 4;

/// The number of keys that [`Table::percent_older_than`] samples, for an error of about two percent.
const SAMPLES: u64 = 512;

/// The versions of all slots at one moment. A key with a higher version was written later.
#[derive(Clone, Debug)]
pub struct Versions(Slots);

impl Versions {
    #[must_use]
    pub fn of(&self, slot: Slot) -> u64 {
        self.0.get(slot).version
    }
}

impl Table {
    /// Makes this shard own a slot, or stop owning it. At most O(keys and session records of the slot).
    pub fn set_served(&mut self, slot: Slot, served: bool) {
        if self.served.contains(slot) == served {
            return;
        }
        let set = Arc::make_mut(&mut self.served);
        match served {
            true => set.insert(slot),
            false => set.remove(slot),
        };
        self.counts.serve(slot, self.slots.get(slot).keys, served);
        self.expiries.set_served(&self.keys, slot, served);
        self.sessions.set_served(slot, served);
        self.ranges.set_served(slot, &self.served);
        self.stamps.raise_floor(self.planted);
        let is_unnoted = self.planted.has(bugs::HIDDEN_SLOT_SEARCHED) && !served;
        if !is_unnoted {
            self.indexing.note_slot(slot);
        }
    }

    /// Drops all data of a slot that this shard does not own. The keys' memory is freed later, in steps.
    ///
    /// # Panics
    /// If this shard owns the slot.
    pub fn drop_slot(&mut self, slot: Slot) {
        assert!(!self.served.contains(slot), "slot {slot} is served");
        let state = *self.slots.get(slot);
        if state.keys > 0 {
            let keys = self.keys.take_slot(slot);
            self.garbage.add_keys(vec![keys], ExpiryIndex::default());
            self.counts.forget(slot, &state, false);
        }
        self.sessions.drop_slot(slot, &state);
        self.ranges.remove(slot, &mut self.garbage);
        self.slots.reset(slot);
    }

    /// Returns the size of the keys in these slots, and of the replies stored there for retries. O(slots).
    #[must_use]
    pub fn slots_bytes(&self, slots: &SlotSet) -> u64 {
        let touched = self.slots.touched_in(slots);
        touched
            .map(|(_, state)| state.bytes + state.row_bytes)
            .sum()
    }

    #[must_use]
    pub fn versions(&self) -> Versions {
        Versions(self.slots.clone())
    }

    /// Estimates the percentage of key bytes that were not written since `then`. O(slots).
    #[must_use]
    pub fn percent_older_than(&self, then: &Versions) -> u64 {
        let (mut bytes, mut samples, mut old) = (0, 0, 0);
        for (slot, state) in self.slots.touched_from(0) {
            bytes += state.bytes;
            while samples * self.counts.bytes() < bytes * SAMPLES {
                samples += 1;
                let (first, last) = Position::range_of(slot);
                let spread = samples.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - HASH_BITS);
                let from = |at| self.keys.between(at, last).next();
                let key = from(Position(first.0 | spread)).or_else(|| from(first));
                old += u64::from(key.is_some_and(|key| key.value.version() <= then.of(slot)));
            }
        }
        100 * old / SAMPLES
    }

    pub(crate) fn open_session(
        &mut self,
        clock: UnixMillis,
        life_ms: u64,
        catalog: &Catalog,
    ) -> Option<Token> {
        self.sessions.open(clock, life_ms, catalog, &self.meter)
    }

    pub(crate) fn record(&mut self, once: Once, reply: Bytes) {
        let (sessions, slots) = (&mut self.sessions, &mut self.slots);
        let rows = sessions.rows().len();
        sessions.record(once, reply, slots, &self.served);
        if self.planted.has(bugs::SESSION_EVICTED)
            && sessions.rows().len() > rows.max(EVICTING_ROWS)
        {
            sessions.expire(UnixMillis(u64::MAX), 1, slots);
        }
    }

    /// Rolls the replies that a client session has stored in a slot back to `row`.
    pub(crate) fn restore_row(&mut self, slot: Slot, session: SessionId, row: Option<SessionRow>) {
        self.sessions.remove(slot, session, &mut self.slots);
        if let Some(row) = row {
            self.sessions
                .insert(slot, row, &mut self.slots, &self.served);
        }
    }

    pub(crate) fn expire_rows(&mut self, clock: UnixMillis, limit: usize) -> usize {
        self.sessions.expire(clock, limit, &mut self.slots)
    }

    pub(crate) fn do_upkeep(&mut self, views: &mut Views) -> u64 {
        let most = GARBAGE_BUCKETS_AT_ONCE;
        let views = &mut views.contents_mut();
        let flattened = self.keys.flatten_some(most, views) + self.sessions.flatten_some(most);
        let freed = if self.has_garbage() { most } else { 0 };
        self.free_garbage();
        (flattened + freed + self.index_some(most)) as u64 * BUCKET_UNITS
    }

    pub(crate) fn compact(&mut self, pass: &mut Compaction, views: &mut Views) {
        (self.keys).compact(pass, &mut views.contents_mut(), Entry::compact);
    }

    fn index_some(&self, most: usize) -> usize {
        let mut made = 0;
        for _ in 0..CHECKS_AT_ONCE {
            let Some(at) = self.unindexed.get().filter(|_| made < most) else {
                return made;
            };
            let (bucket, next) = self.keys.bucket_at(at);
            if bucket.lacks_index() {
                bucket.make_index();
                made += 1;
            }
            self.unindexed.set(next);
        }
        made + 1
    }

    #[must_use]
    pub fn has_garbage(&self) -> bool {
        !self.garbage.is_empty()
    }

    /// Frees garbage in proportion to the work since the last call.
    pub fn free_for_work(&mut self) {
        for _ in 0..self.garbage.steps_due(self.spent()) {
            self.free_garbage();
        }
    }

    pub fn free_garbage(&mut self) {
        self.free_buckets(GARBAGE_BUCKETS_AT_ONCE);
    }

    pub(crate) fn free_buckets(&mut self, buckets: usize) {
        self.garbage.add_entries(self.keys.take_replaced());
        self.sessions.free_replaced();
        self.garbage.free(buckets);
    }
}
