//! Taking in what another group sends of a slot that is on its way here.
//!
//! A change is put into a hidden slot exactly as it is: version, deadline and counters are the
//! source's, and nothing here counts it as a change of its own. So a slot that took in all changes is
//! bit by bit the source's, which [`Keyspace::slots_hash`] proves; until it is shown, no command and no
//! clock gets at it. To begin anew, the slot is dropped first.
//!
//! Taking in is a part of apply: it cannot fail and is the same on every replica. What is not for a
//! hidden slot, or is nothing that a keyspace can hold, changes nothing. A change that was lost,
//! repeated out of turn or wrong leaves a keyspace that is sound (a snapshot of it can be loaded), and
//! a hash that is not the source's.
//!
//! Fences, the catalog and the order of a database are the exception: they are the group's at once, and count
//! for all of its slots. That is no harm, since they were decided for all slots of all groups.

use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{Slot, SlotSet, UnixMillis};

use crate::keyspace::Keyspace;
use crate::position::Located;
use crate::sessions::SessionRow;
use crate::snapshot::delta::Change;
use crate::snapshot::view::{KeyItem, SlotItem};

impl Keyspace {
    /// Applies a change to one of these hidden slots. Only in apply. Returns false, and changes nothing, for
    /// any other slot, for invalid data, for a key that is newer than its slot, or if a slot's version would
    /// fall.
    pub fn stage(&mut self, slots: &SlotSet, change: Change<'_>) -> bool {
        let takes = |slot: Slot| {
            slot.get() < SLOT_COUNT && slots.contains(slot) && !self.served.contains(slot)
        };
        let place = |name| {
            let slot = self.ranges.slot_among(slots, name);
            takes(slot).then(|| self.locator.locate(slot, name))
        };
        match change {
            Change::Slot(item) => takes(item.slot) && self.stage_slot(item),
            Change::Session(slot, row) => takes(slot) && self.stage_row(slot, row.into_owned()),
            Change::SessionGone { slot, session } => {
                let removed =
                    takes(slot).then(|| self.sessions.remove(slot, session, &mut self.slots));
                removed.is_some()
            }
            Change::Key(item) => place(item.key).is_some_and(|at| self.stage_key(at, item)),
            Change::Kept {
                key,
                deadline,
                version,
            } => place(key).is_some_and(|at| self.stage_kept(at, deadline, version)),
            Change::Splice {
                key,
                place: first,
                removed,
                elements,
            } => place(key).is_some_and(|at| self.splice_as_is(at, first, removed, elements)),
            Change::Chunk { key, offset, bytes } => {
                place(key).is_some_and(|at| self.put_chunk(at, offset, bytes))
            }
            Change::KeyGone { key } => place(key).map(|at| self.take_out(at)).is_some(),
            Change::Fence { end, name, number } => self.stage_fence(end, name, number),
            Change::Catalog(bytes) => self.take_catalog(bytes),
            Change::Ranges(bytes) => self.ranges.load(bytes, takes, &self.keys, &self.served),
        }
    }

    /// Counts the changes of a slot by those of its keys that are left: a bug, for the simulator.
    #[cfg(any(debug_assertions, feature = "planted"))]
    pub fn recount_versions(&mut self, slot: Slot) {
        let keys = self.keys.in_slot(slot);
        let newest = keys.map(|item| item.value.version()).max();
        let state = self.slots.get_mut(slot);
        state.version = newest.unwrap_or(0);
        state.last_removal = 0;
    }

    fn stage_slot(&mut self, item: SlotItem) -> bool {
        let fits = item.is_holdable() && item.version >= self.slots.get(item.slot).version;
        if fits {
            let state = self.slots.get_mut(item.slot);
            state.version = item.version;
            state.last_removal = item.last_removal;
        }
        fits
    }

    fn stage_key(&mut self, at: Located<'_>, item: KeyItem<'_>) -> bool {
        let fits = item.is_holdable() && item.version <= self.slots.get(at.slot()).version;
        if !fits {
            return false;
        }
        let entry = item.to_entry();
        // The first round brings keys in order, and a search guesses badly in a bucket that is half filled.
        let is_last = self.keys.bucket_at(at.position).0.ends_before(at.position);
        if !is_last && let Some(old) = self.keys.get_mut(at) {
            let (before, after) = (old.weight(), entry.weight());
            self.garbage.add_entries([std::mem::replace(old, entry)]);
            self.weigh(at, before, after);
        } else {
            self.put_new(at, entry);
        }
        true
    }

    fn stage_kept(&mut self, at: Located<'_>, deadline: Option<UnixMillis>, version: u64) -> bool {
        let fits = version <= self.slots.get(at.slot()).version;
        let found = self.change_as_is(at, |entry, _| {
            if fits {
                entry.set_deadline(deadline);
                entry.set_version(version);
            }
        });
        fits && found.is_some()
    }

    fn stage_row(&mut self, slot: Slot, row: SessionRow) -> bool {
        let fits = row.is_holdable();
        if fits {
            self.sessions
                .stage(slot, row, &mut self.slots, &self.served);
        }
        fits
    }
}
