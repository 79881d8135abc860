//! Collections as keys hold them: changed by commands, and filled piece by piece where they arrive.
//!
//! A command takes a collection out of its entry, changes it and puts it back, so that nothing is copied but
//! what a view holds. An emptied one takes its key with it, as everywhere in Redis.

use crate::collection::{Collection, Edit, Kind};
use crate::keyspace::Keyspace;
use crate::level::Rule;
use crate::limits::{PATH_NODES, SPLICE_UNITS};
use crate::position::Located;
use crate::storage::directory::Item;
use crate::storage::entry::Entry;
use crate::value::ValueRef;

impl Keyspace {
    /// Changes the collection of a key that was settled and holds this kind, or nothing: then it is made. Its
    /// deadline stays. If nothing is changed, nothing is counted.
    pub fn edit_collection<R>(
        &mut self,
        at: Located<'_>,
        kind: Kind,
        change: impl FnOnce(&mut Edit<'_>) -> R,
    ) -> R {
        self.save(at);
        let slot = at.slot();
        let (keeps_order, clock) = (self.follows(Rule::MembersInOrder), self.expiry_clock());
        let order = |entry: &Entry| entry.compare(at.key);
        let Some(entry) = self.keys.find_mut(at.position, order) else {
            let mut edit =
                Edit::new(Collection::new(kind), &self.locator).of_command(keeps_order, clock);
            let result = change(&mut edit);
            self.meter.add(edit.spent());
            let (collection, garbage, _) = edit.finish();
            if !collection.view().is_empty() {
                self.trace_write(at);
                let version = self.next_version(slot);
                let entry = Entry::of_collection(at.key, collection, None, version);
                self.put_new(at, entry);
            }
            self.discard(garbage);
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
            let state = self.slots.get_mut(slot);
            state.version += 1;
            version = state.version;
        }
        entry.put_collection(collection, version);
        let (after, new) = (entry.weight(), entry.due());
        self.index_deadline(at, old, new);
        self.weigh(at, before, after);
        // Under an undo log or a view, each change has copied a path of a tree.
        self.free_nodes((units / SPLICE_UNITS) as usize * PATH_NODES);
        self.discard(garbage);
        if is_emptied {
            self.remove(at);
        } else if is_changed {
            self.trace_write(at);
        }
        result
    }

    /// Makes a key hold these elements, in their order and as they lie in a leaf, whatever it held; takes
    /// it away if there are none.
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
        self.free_nodes(nodes);
        let version = self.next_version(at.position.slot());
        let entry = Entry::of_collection(at.key, collection, None, version);
        self.put_new(at, entry);
    }

    /// Elements of a collection as another keyspace has them, in place of some that are here: nothing that
    /// counts as a change. False, and nothing done, if they do not fit.
    pub(crate) fn splice_as_is(
        &mut self,
        at: Located<'_>,
        place: u64,
        removed: u64,
        fresh: &[u8],
    ) -> bool {
        let order = |entry: &Entry| entry.compare(at.key);
        let held = self.keys.find(at.position, order).map(Entry::value);
        let Some(ValueRef::Collection(collection)) = held else {
            return false;
        };
        if !collection.fits(&self.locator, place, removed, fresh) {
            return false;
        }
        let Some(entry) = self.keys.find_mut(at.position, order) else {
            unreachable!("found above");
        };
        let (before, old, version) = (entry.weight(), entry.due(), entry.version());
        let mut edit = Edit::new(entry.take_collection(), &self.locator);
        edit.splice(place, removed, fresh);
        let (collection, garbage, _) = edit.finish();
        entry.put_collection(collection, version);
        let (after, new) = (entry.weight(), entry.due());
        self.index_deadline(at, old, new);
        self.weigh(at, before, after);
        self.discard(garbage);
        true
    }

    /// How many elements the collection of a key has, expired or not; none if there is no such key.
    pub fn collection_len(&self, at: Located<'_>) -> u64 {
        match self.entry(at).map(Entry::value) {
            Some(ValueRef::Collection(collection)) => collection.len(),
            _ => 0,
        }
    }

    /// Whether what a key holds is a collection that commands may meet.
    pub(crate) fn is_whole(&self, at: Located<'_>) -> bool {
        let order = |entry: &Entry| entry.compare(at.key);
        match self.keys.find(at.position, order).map(Entry::value) {
            Some(ValueRef::Collection(collection)) => collection.is_whole(),
            _ => false,
        }
    }

    /// Verifies what one entry holds; O(n), for tests.
    pub(crate) fn check_collection(&self, item: &Item<Entry>) {
        if let ValueRef::Collection(_) = item.value.value() {
            let is_served = self.served.contains(item.position.slot());
            item.value
                .clone()
                .take_collection()
                .check(&self.locator, is_served);
        }
    }
}
