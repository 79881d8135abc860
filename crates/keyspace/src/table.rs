//! The table: the keys, session rows, ranges and locks in a shard's slots, with their sums and indexes.
//!
//! Only the table changes this data, and each write keeps all sums and indexes in sync. The table knows no
//! clock, no running step and no borrowed key.

mod check;
mod databases;
mod locks;
mod prefetch;
mod ranges;
mod scan;
mod slots;
mod stage;
mod write;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_base::{Bug, Planted, SessionId, Slot, SlotSet};

use crate::budget::Meter;
use crate::expiry::ExpiryIndex;
use crate::garbage::Garbage;
use crate::indexing::Indexing;
use crate::limits::BUCKET_COPY_UNITS;
use crate::loans::{Locks, ParcelTools};
use crate::position::{Located, Locator, Position};
use crate::ranges::Ranges;
use crate::sessions::Sessions;
use crate::stamps::Stamps;
use crate::storage::{Directory, Entry, KeyCounts, Slots};
use prefetch::Prefetched;

pub(crate) use databases::SavedKeys;
pub use scan::Resident;
pub use slots::Versions;
pub(crate) use write::{Edited, SavedVersions};

/// The data in a shard's slots, including expired keys, and slots that are migrating and not served.
#[derive(Debug)]
pub struct Table {
    locator: Locator,
    keys: Directory<Entry>,
    slots: Slots,
    /// The slots whose keys commands see and change. Other slots may hold keys too, while they migrate.
    served: Arc<SlotSet>,
    sessions: Sessions,
    ranges: Ranges,
    locks: Locks,
    // The remaining fields are not replicated.
    counts: KeyCounts,
    expiries: ExpiryIndex,
    indexing: Indexing,
    pub(crate) stamps: Stamps,
    garbage: Garbage,
    meter: Meter,
    prefetched: RefCell<Prefetched>,
    /// The position of the next bucket for which background work builds an index of its keys by name.
    unindexed: Cell<Option<Position>>,
    planted: Planted,
}

impl Table {
    pub(crate) fn new(secret: [u8; 16], served: SlotSet, next_session: SessionId) -> Self {
        Self {
            locator: Locator::new(secret),
            keys: Directory::default(),
            slots: Slots::new(),
            served: Arc::new(served),
            sessions: Sessions::new(Locator::new(secret), next_session, BTreeMap::new()),
            ranges: Ranges::default(),
            locks: Locks::default(),
            counts: KeyCounts::default(),
            expiries: ExpiryIndex::default(),
            indexing: Indexing::default(),
            stamps: Stamps::default(),
            garbage: Garbage::default(),
            meter: Meter::default(),
            prefetched: RefCell::default(),
            unindexed: Cell::default(),
            planted: Planted::default(),
        }
    }

    /// Returns a read-only copy of the key counts, slots and key ranges; with `shows_keys`, also of the keys.
    pub(crate) fn for_summary(&self, shows_keys: bool) -> Self {
        let summary = Self {
            locator: self.locator.clone(),
            keys: match shows_keys {
                true => self.keys.share(),
                false => self.keys.count_only(),
            },
            slots: self.slots.clone(),
            served: Arc::clone(&self.served),
            sessions: self.sessions.count_only(),
            ranges: self.ranges.clone(),
            locks: self.locks.outline(),
            counts: self.counts.clone(),
            expiries: self.expiries.count_only(),
            planted: self.planted,
            ..Self::new([0; 16], SlotSet::all(), SessionId(1))
        };
        summary.indexing.set_load(self.indexing.load());
        summary
    }

    /// Returns an empty table with the same secret, which serves all slots.
    pub(crate) fn blank(&self) -> Self {
        Self {
            locator: self.locator.clone(),
            planted: self.planted,
            ..Self::new([0; 16], SlotSet::all(), SessionId(1))
        }
    }

    /// Switches on deliberate bugs in this replica, so that the simulator can prove that it finds them.
    pub fn set_planted(&mut self, planted: Planted) {
        self.planted = planted;
    }

    pub(crate) fn planted(&self) -> Planted {
        self.planted
    }

    #[inline]
    pub(crate) fn has_planted(&self, bug: Bug) -> bool {
        self.planted.has(bug)
    }

    #[inline]
    pub(crate) fn locator(&self) -> &Locator {
        &self.locator
    }

    #[inline]
    pub(crate) fn meter(&self) -> &Meter {
        &self.meter
    }

    pub(crate) fn keys(&self) -> &Directory<Entry> {
        &self.keys
    }

    pub(crate) fn slots(&self) -> &Slots {
        &self.slots
    }

    #[inline]
    pub(crate) fn served(&self) -> &Arc<SlotSet> {
        &self.served
    }

    pub(crate) fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    #[inline]
    pub(crate) fn ranges(&self) -> &Ranges {
        &self.ranges
    }

    #[inline]
    pub(crate) fn locks(&self) -> &Locks {
        &self.locks
    }

    pub(crate) fn expiries(&self) -> &ExpiryIndex {
        &self.expiries
    }

    #[inline]
    pub fn indexing(&self) -> &Indexing {
        &self.indexing
    }

    pub(crate) fn garbage_mut(&mut self) -> &mut Garbage {
        &mut self.garbage
    }

    /// Borrows the parts needed to decode keys that another shard sends, and to free refused ones.
    pub(crate) fn parcel_tools(&mut self) -> (ParcelTools<'_>, &mut Garbage) {
        let (locator, meter) = (&self.locator, &self.meter);
        (ParcelTools { locator, meter }, &mut self.garbage)
    }

    #[inline]
    pub(crate) fn serves(&self, name: &[u8]) -> bool {
        self.served.contains(self.ranges.slot_of(name))
    }

    #[inline]
    pub(crate) fn locate<'a>(&self, key: &'a [u8]) -> Located<'a> {
        match self.prefetched_position(key) {
            Some(position) => Located { key, position },
            None => self.locator.locate(self.ranges.slot_of(key), key),
        }
    }

    #[inline]
    pub(crate) fn find(&self, at: Located<'_>) -> Option<&Entry> {
        let guess = self.prefetched_index(at.position);
        self.keys
            .find_guessed(at.position, guess, |entry| entry.compare(at.key))
    }

    /// Returns the version that an absent key has: its slot's version when a key was last removed. If the
    /// slot holds a key range, only removals of keys in the same hash partition count.
    pub(crate) fn last_removal(&self, at: Located<'_>) -> u64 {
        let in_range = self.ranges.last_removal(at, &self.served);
        in_range.unwrap_or_else(|| self.slots.get(at.slot()).last_removal)
    }

    pub fn slot_version(&self, slot: Slot) -> u64 {
        self.slots.get(slot).version
    }

    #[must_use]
    pub fn session_rows(&self) -> u64 {
        self.sessions.rows().len()
    }

    #[inline]
    pub(crate) fn logical_bytes(&self) -> u64 {
        self.counts.bytes() + self.sessions.bytes()
    }

    /// Returns the bytes that compact storage of collections saves, compared with their logical size.
    #[inline]
    pub(crate) fn saved_bytes(&self) -> u64 {
        self.counts.saved_bytes()
    }

    pub(crate) fn spent(&self) -> u64 {
        self.meter.total() + self.bucket_copies() * BUCKET_COPY_UNITS
    }

    /// Returns how many buckets of keys were copied on write because a snapshot shared them.
    #[must_use]
    pub fn bucket_copies(&self) -> u64 {
        self.keys.copies() + self.sessions.rows().copies()
    }
}
