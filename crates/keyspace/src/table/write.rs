//! Writes to keys. Each raises the slot's version, updates sums and indexes, and copies one bucket at most.

use kvorum_base::{Slot, UnixMillis};

use super::Table;
use crate::bugs;
use crate::collection::{Collection, Edit, Kind, Lifetime};
use crate::hash::{self, Weight};
use crate::limits::{KEYS_PER_FREED_BUCKET, PATH_NODES, SPLICE_UNITS};
use crate::position::Located;
use crate::storage::{Due, Entry};
use crate::value::Fresh;

pub(crate) enum Edited {
    Unchanged,
    Changed,
    /// The collection is now empty, and the caller must remove the key.
    Emptied,
}

/// The version counters that a write to one key may raise, saved so that the write can be undone.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SavedVersions {
    version: u64,
    last_removal: u64,
    last_removal_in_range: Option<u64>,
}

impl Table {
    #[inline]
    pub(crate) fn put(&mut self, at: Located<'_>, fresh: Fresh<'_>, lifetime: Lifetime) {
        self.meter.on_bytes(fresh.string_len());
        self.stamps.stamp(at.position);
        let guess = self.prefetched_index(at.position);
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
            entry.replace(fresh, lifetime.expiry(old.key), version, &mut garbage);
            let (after, new) = (entry.weight_with(key_hash), entry.due());
            self.index_expiry(at, old, new);
            self.weigh(at, before, after);
            return self.garbage.add_nodes(garbage);
        }
        let expiry = lifetime.expiry(None);
        let is_new = self.put_new(at, Entry::new(at.key, fresh, expiry, version));
        assert!(is_new, "a key at {:?} is put in twice", at.position);
    }

    pub(crate) fn set_expiry(&mut self, at: Located<'_>, expiry: Option<UnixMillis>) {
        let old = self.change(at, |entry| {
            let old = entry.due();
            entry.set_expiry(expiry);
            old
        });
        let key = expiry;
        self.index_expiry(at, old, Due { key, ..old });
    }

    /// Edits a key's collection, or a new one of `kind`. The collection is moved out of its entry, not
    /// cloned, so that copy-on-write copies only the nodes that a snapshot shares.
    #[inline]
    pub(crate) fn edit_collection<R>(
        &mut self,
        at: Located<'_>,
        kind: Kind,
        keeps_order: bool,
        clock: UnixMillis,
        change: impl FnOnce(&mut Edit<'_>) -> R,
    ) -> (R, Edited) {
        let slot = at.slot();
        let Some(entry) = self.keys.get_mut(at) else {
            let mut edit =
                Edit::new(Collection::new(kind), &self.locator).of_command(keeps_order, clock);
            let result = change(&mut edit);
            self.meter.add(edit.spent());
            let (collection, garbage, _) = edit.finish();
            let mut edited = Edited::Unchanged;
            if !collection.view().is_empty() {
                self.put_collection(at, collection);
                edited = Edited::Changed;
            }
            self.garbage.add_nodes(garbage);
            return (result, edited);
        };
        let (before, old, mut version) = (entry.weight(), entry.due(), entry.version());
        let mut edit =
            Edit::new(entry.take_collection(), &self.locator).of_command(keeps_order, clock);
        let result = change(&mut edit);
        let units = edit.spent();
        self.meter.add(units);
        let (collection, garbage, is_changed) = edit.finish();
        let edited = if collection.view().is_empty() {
            Edited::Emptied
        } else if is_changed {
            version = self.slots.next_version(slot);
            Edited::Changed
        } else {
            entry.give_back(collection);
            return (result, Edited::Unchanged);
        };
        entry.put_collection(collection, version);
        let (after, new) = (entry.weight(), entry.due());
        self.index_expiry(at, old, new);
        self.weigh(at, before, after);
        // If the undo log or a snapshot shares the tree, each edit has copied a root-to-leaf path. Free as
        // many garbage nodes as were copied, so that garbage cannot pile up.
        self.garbage
            .free_nodes((units / SPLICE_UNITS) as usize * PATH_NODES);
        self.garbage.add_nodes(garbage);
        (result, edited)
    }

    pub(crate) fn put_collection(&mut self, at: Located<'_>, collection: Collection) {
        let version = self.slots.next_version(at.slot());
        self.put_new(at, Entry::of_collection(at.key, collection, None, version));
    }

    pub(crate) fn change<R>(&mut self, at: Located<'_>, change: impl FnOnce(&mut Entry) -> R) -> R {
        let version = self.slots.next_version(at.slot());
        let Some(entry) = self.keys.get_mut(at) else {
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

    pub(crate) fn remove(&mut self, at: Located<'_>) -> bool {
        let unstamped =
            (self.planted.has(bugs::REMOVAL_UNSTAMPED)).then(|| std::mem::take(&mut self.stamps));
        let was_there = self.take_out(at);
        if let Some(stamps) = unstamped {
            self.stamps = stamps;
        }
        if was_there {
            self.slots.next_version(at.slot());
            self.note_removal(at);
        }
        was_there
    }

    /// Records the slot's current version as the one at which the key was removed, for WATCH of absent keys.
    pub(super) fn note_removal(&mut self, at: Located<'_>) {
        let state = self.slots.get_mut(at.slot());
        let version = state.version;
        state.last_removal = version;
        if self.ranges.last_removal(at, &self.served).is_some() {
            self.ranges.set_last_removal(at, version);
        }
    }

    /// Removes a key without raising its slot's version. Returns whether the key existed.
    pub(crate) fn take_out(&mut self, at: Located<'_>) -> bool {
        let Some(entry) = self.take_entry(at) else {
            return false;
        };
        self.garbage.add_entries([entry]);
        true
    }

    /// As [`Self::take_out`], but returns the entry.
    pub(super) fn take_entry(&mut self, at: Located<'_>) -> Option<Entry> {
        let order = |entry: &Entry| entry.compare(at.key);
        let entry = self.keys.remove(at.position, order)?;
        let slot = at.slot();
        self.index_expiry(at, entry.due(), Due::default());
        self.weigh(at, entry.weight(), Weight::default());
        let is_served = self.served.contains(slot);
        self.counts.removed(at.key, slot, is_served);
        self.stamps.stamp_name(is_served);
        self.ranges.removed(at);
        self.slots.get_mut(slot).keys -= 1;
        Some(entry)
    }

    /// Inserts a key. Returns false, and does nothing, if it exists.
    pub(crate) fn put_new(&mut self, at: Located<'_>, entry: Entry) -> bool {
        let (weight, due) = (entry.weight(), entry.due());
        let order = |other: &Entry| other.compare(at.key);
        if !self.keys.insert(at.position, entry, order) {
            return false;
        }
        self.index_new(at, due, weight);
        self.count_new(at.slot(), 1, weight);
        // Free garbage as keys are added, so that memory is reused even if background work is starved.
        if self.has_garbage() && self.keys.len().is_multiple_of(KEYS_PER_FREED_BUCKET) {
            self.free_buckets(1);
        }
        true
    }

    #[inline]
    pub(crate) fn index_new(&mut self, at: Located<'_>, due: Due, weight: Weight) {
        self.index_expiry(at, Due::default(), due);
        let is_served = self.served.contains(at.slot());
        self.counts.added(at.key, at.slot(), is_served);
        self.stamps.stamp_name(is_served);
        self.note_dirty(at);
        self.ranges.added(at);
        self.ranges.resized(at, 0, weight.bytes);
    }

    #[inline]
    pub(super) fn count_new(&mut self, slot: Slot, keys: u64, weight: Weight) {
        self.counts.resized(Weight::default(), weight);
        let state = self.slots.get_mut(slot);
        state.keys += keys;
        state.weigh(Weight::default(), weight);
    }

    #[inline]
    pub(super) fn index_expiry(&mut self, at: Located<'_>, old: Due, new: Due) {
        if old != new && self.served.contains(at.slot()) && !self.locks.names().contains_key(at.key)
        {
            self.expiries.change(at.position, at.key, old, new);
        }
    }

    pub(super) fn weigh(&mut self, at: Located<'_>, before: Weight, after: Weight) {
        self.note_dirty(at);
        self.ranges.resized(at, before.bytes, after.bytes);
        self.slots.get_mut(at.slot()).weigh(before, after);
        self.counts.resized(before, after);
    }

    #[inline]
    fn note_dirty(&mut self, at: Located<'_>) {
        self.stamps.stamp(at.position);
        if self.indexing.is_on() && self.served.contains(at.slot()) {
            self.indexing.note_key(at.key);
        }
    }

    /// Sets a slot's version, to roll back a write or to write a key borrowed from another shard.
    pub(crate) fn set_slot_version(&mut self, slot: Slot, version: u64) {
        self.slots.get_mut(slot).version = version;
    }

    pub(crate) fn save_versions(&self, at: Located<'_>) -> SavedVersions {
        let state = self.slots.get(at.slot());
        SavedVersions {
            version: state.version,
            last_removal: state.last_removal,
            last_removal_in_range: self.ranges.last_removal(at, &self.served),
        }
    }

    pub(crate) fn restore_versions(&mut self, at: Located<'_>, saved: SavedVersions) {
        let state = self.slots.get_mut(at.slot());
        (state.version, state.last_removal) = (saved.version, saved.last_removal);
        if let Some(version) = saved.last_removal_in_range {
            self.ranges.set_last_removal(at, version);
        }
    }
}
