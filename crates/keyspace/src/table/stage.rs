//! Stores the data of a snapshot or a move exactly as it arrives.
//!
//! Versions, expiry times and counters are the source's, and nothing here counts as a change of a slot. A
//! method that returns false has changed nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_base::{SessionId, Slot, SlotSet, UnixMillis};

use super::Table;
use crate::hash::Weight;
use crate::limits::{STRING_BYTES_MAX, VALUE_BYTES_MAX};
use crate::position::{Located, Locator};
use crate::sessions::{SessionRow, Sessions};
use crate::storage::{Entry, Item};

impl Table {
    /// Sets the owned slots and the open client sessions of an empty table, when a snapshot is loaded.
    pub(crate) fn load_meta(
        &mut self,
        served: Arc<SlotSet>,
        next_session: SessionId,
        open: BTreeMap<UnixMillis, u64>,
    ) {
        self.sessions = Sessions::new(self.locator.clone(), next_session, open);
        self.served = served;
    }

    /// Adds encoded key ranges if `fits` accepts them all. It is passed a range's slot and the owned slots.
    pub(crate) fn stage_ranges(
        &mut self,
        bytes: &[u8],
        fits: impl Fn(Slot, &SlotSet) -> bool,
    ) -> bool {
        let fits = |slot| fits(slot, &self.served);
        self.ranges.load(bytes, fits, &self.keys, &self.served)
    }

    /// Sets the version counters of a slot. Returns false, and does nothing, if its version would decrease.
    pub(crate) fn stage_slot(&mut self, slot: Slot, version: u64, last_removal: u64) -> bool {
        let fits = version >= self.slot_version(slot);
        if fits {
            let state = self.slots.get_mut(slot);
            (state.version, state.last_removal) = (version, last_removal);
        }
        fits
    }

    /// Recomputes a slot's version from its remaining keys. This is a deliberate bug, for the simulator.
    #[cfg(any(debug_assertions, feature = "planted"))]
    pub fn recount_versions(&mut self, slot: Slot) {
        let keys = self.keys.in_slot(slot);
        let newest = keys.map(|item| item.value.version()).max();
        let state = self.slots.get_mut(slot);
        state.version = newest.unwrap_or(0);
        state.last_removal = 0;
    }

    pub(crate) fn stage_row(&mut self, slot: Slot, row: SessionRow) -> bool {
        let fits = row.is_holdable();
        if fits {
            self.sessions
                .stage(slot, row, &mut self.slots, &self.served);
        }
        fits
    }

    /// Inserts or replaces a key of a slot that is migrating here and is not served yet.
    pub(crate) fn stage_key(&mut self, at: Located<'_>, entry: Entry) {
        // Skip the lookup if the key sorts last in its bucket, as it does when a migration first sends all
        // keys in order. Interpolation search would be slow in such a half-filled bucket.
        let is_last = self.keys.bucket_at(at.position).0.ends_before(at.position);
        if !is_last && let Some(old) = self.keys.get_mut(at) {
            let (before, after) = (old.weight(), entry.weight());
            self.garbage.add_entries([std::mem::replace(old, entry)]);
            self.weigh(at, before, after);
        } else {
            self.put_new(at, entry);
        }
    }

    /// Appends new keys of one slot, with total `weight`. Call [`Self::index_new`] for each of them first.
    pub(crate) fn append_run(&mut self, slot: Slot, run: &mut Vec<Item<Entry>>, weight: Weight) {
        self.count_new(slot, run.len() as u64, weight);
        self.keys.append(run);
    }

    pub(crate) fn stage_kept(
        &mut self,
        at: Located<'_>,
        expiry: Option<UnixMillis>,
        version: u64,
    ) -> bool {
        let fits = version <= self.slot_version(at.slot());
        let found = self.change_as_is(at, |entry, _| {
            if fits {
                entry.set_expiry(expiry);
                entry.set_version(version);
            }
        });
        fits && found.is_some()
    }

    /// Replaces `removed` elements of a collection at `index`, if the new elements are valid there.
    pub(crate) fn splice_as_is(
        &mut self,
        at: Located<'_>,
        index: u64,
        removed: u64,
        fresh: &[u8],
    ) -> bool {
        let held = self.keys.get(at).and_then(Entry::collection);
        let fits = held.is_some_and(|held| held.fits(&self.locator, index, removed, fresh));
        let splice = |entry: &mut Entry, locator: &_| entry.splice(locator, index, removed, fresh);
        if fits && let Some((nodes, _)) = self.change_as_is(at, splice) {
            self.garbage.add_nodes(nodes);
        }
        fits
    }

    /// Writes a chunk of a long string, if valid. The sender starts with the final chunk, to set the length.
    pub(crate) fn put_chunk(&mut self, at: Located<'_>, offset: u64, bytes: &[u8]) -> bool {
        let end = (offset as usize).saturating_add(bytes.len());
        let fits = (self.find(at).and_then(Entry::string_len))
            .is_some_and(|len| (VALUE_BYTES_MAX + 1..=STRING_BYTES_MAX).contains(&len.max(end)));
        self.change_as_is(at, |entry, _| {
            if fits {
                entry.write_chunks(offset as usize, bytes);
            }
        });
        fits
    }

    /// Changes an entry without raising its version, and updates totals and indexes. `None` if it is absent.
    fn change_as_is<R>(
        &mut self,
        at: Located<'_>,
        change: impl FnOnce(&mut Entry, &Locator) -> R,
    ) -> Option<R> {
        let entry = self.keys.get_mut(at)?;
        let (before, old) = (entry.weight(), entry.due());
        let result = change(entry, &self.locator);
        let (after, new) = (entry.weight(), entry.due());
        self.index_expiry(at, old, new);
        self.weigh(at, before, after);
        Some(result)
    }
}
