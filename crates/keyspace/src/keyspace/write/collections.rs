//! Collections as keys hold them: changed by commands, and filled piece by piece where they arrive.
//!
//! A command takes a collection out of its entry, changes it and puts it back, so that nothing is copied but
//! what a view holds. An emptied one takes its key with it, as everywhere in Redis.

use crate::collection::{Collection, CollectionRef, Edit, Kind};
use crate::keyspace::Keyspace;
use crate::level::Rule;
use crate::limits::{PATH_NODES, SPLICE_UNITS};
use crate::position::Located;
use crate::storage::Entry;

impl Keyspace {
    /// Edits the collection of a settled key, which holds this kind or is absent. The deadline stays. The
    /// version rises only if something changes.
    pub fn edit_collection<R>(
        &mut self,
        at: Located<'_>,
        kind: Kind,
        change: impl FnOnce(&mut Edit<'_>) -> R,
    ) -> R {
        self.save(at);
        let slot = at.slot();
        let (keeps_order, clock) = (self.follows(Rule::MembersInOrder), self.expiry_clock());
        let Some(entry) = self.keys.get_mut(at) else {
            let mut edit =
                Edit::new(Collection::new(kind), &self.locator).of_command(keeps_order, clock);
            let result = change(&mut edit);
            self.meter.add(edit.spent());
            let (collection, garbage, _) = edit.finish();
            if !collection.view().is_empty() {
                self.trace_write(at);
                let version = self.slots.next_version(slot);
                let entry = Entry::of_collection(at.key, collection, None, version);
                self.put_new(at, entry);
            }
            self.garbage.add_nodes(garbage);
            return result;
        };
        let (before, old, mut version) = (entry.weight(), entry.due(), entry.version());
        let mut edit =
            Edit::new(entry.take_collection(), &self.locator).of_command(keeps_order, clock);
        let result = change(&mut edit);
        let units = edit.spent();
        self.meter.add(units);
        let (collection, garbage, is_changed) = edit.finish();
        let is_emptied = collection.view().is_empty();
        if is_changed && !is_emptied {
            version = self.slots.next_version(slot);
        }
        entry.put_collection(collection, version);
        let (after, new) = (entry.weight(), entry.due());
        self.index_deadline(at, old, new);
        self.weigh(at, before, after);
        // Under an undo log or a view, each change has copied a path of a tree.
        self.garbage
            .free_nodes((units / SPLICE_UNITS) as usize * PATH_NODES);
        self.garbage.add_nodes(garbage);
        if is_emptied {
            self.remove(at);
        } else if is_changed {
            self.trace_write(at);
        }
        result
    }

    /// Replaces the value of a key with encoded elements. Removes the key if there are none.
    pub fn put_elements(&mut self, at: Located<'_>, kind: Kind, elements: &[u8]) {
        if elements.is_empty() {
            self.remove(at);
            return;
        }
        let mut edit = Edit::new(Collection::new(kind), &self.locator);
        edit.splice(0, 0, elements);
        self.meter.add(edit.spent());
        let (collection, _, _) = edit.finish();
        let nodes = collection.inner_nodes();
        self.save(at);
        self.trace_write(at);
        self.take_out(at);
        self.garbage.free_nodes(nodes);
        let version = self.slots.next_version(at.slot());
        let entry = Entry::of_collection(at.key, collection, None, version);
        self.put_new(at, entry);
    }

    /// Applies a splice from a snapshot or a move. Returns false, and does nothing, if it does not fit.
    pub(crate) fn splice_as_is(
        &mut self,
        at: Located<'_>,
        place: u64,
        removed: u64,
        fresh: &[u8],
    ) -> bool {
        let held = self.keys.get(at).and_then(Entry::collection);
        let fits = held.is_some_and(|held| held.fits(&self.locator, place, removed, fresh));
        let splice = |entry: &mut Entry, locator: &_| entry.splice(locator, place, removed, fresh);
        if fits && let Some((nodes, _)) = self.change_as_is(at, splice) {
            self.garbage.add_nodes(nodes);
        }
        fits
    }

    /// How many elements the collection of a key has, expired or not; none if there is no such key.
    pub fn collection_len(&self, at: Located<'_>) -> u64 {
        let held = self.entry(at).and_then(Entry::collection);
        held.map_or(0, CollectionRef::len)
    }
}
