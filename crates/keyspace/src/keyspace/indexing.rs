//! What search indexes need of a keyspace. None of it is a part of the state.
//!
//! The keyspace stores the indexes without knowing their type, so they follow it to other threads and end
//! with it. It notes *dirty* keys where it keeps its sums in step, which no write passes by: not a return
//! from a loan, a walk between ranges, expiry, or undo.
//!
//! Only keys of served slots become dirty. Borrowed and staged keys lie in hidden slots, and a slot becomes
//! dirty as a whole when it is shown or hidden.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use kvorum_base::Slot;
use kvorum_base::slot::slot_of;

use super::Keyspace;
use crate::loans::Name;
use crate::position::{Located, Locator, Position};
use crate::ranges::Ranges;
use crate::storage::{Directory, Entry, StoredKey};

/// In cells, since a search has only a shared reference to the keyspace.
#[derive(Default, Debug)]
pub(crate) struct Indexing {
    indexes: RefCell<Option<Box<dyn Any + Send>>>,
    /// Sorted, and none begins with another. Empty without indexes.
    prefixes: RefCell<Vec<Vec<u8>>>,
    dirty: RefCell<Dirty>,
    load: Cell<IndexLoad>,
}

/// What may have changed since the indexes last asked.
#[derive(Default, Debug)]
pub struct Dirty {
    /// The names that were written or removed.
    pub keys: BTreeSet<Name>,
    /// The slots that were shown or hidden.
    pub slots: BTreeSet<Slot>,
    /// All keys were removed at once, although undo may have brought them back.
    pub is_all: bool,
}

/// What the indexes mean for their node.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct IndexLoad {
    /// Their share of [`Keyspace::memory_bytes`].
    pub memory_bytes: u64,
    /// The written keys that wait to be indexed.
    pub dirty_keys: usize,
    /// Whether each index has ended its first build.
    pub is_built: bool,
}

/// The keys of one moment. Writes may go on meanwhile.
#[derive(Debug)]
pub struct KeysAt {
    keys: Directory<Entry>,
    locator: Locator,
    /// Only if the indexed database is ordered.
    ranges: Option<Box<Ranges>>,
}

impl Indexing {
    #[inline]
    fn is_on(&mut self) -> bool {
        !self.prefixes.get_mut().is_empty()
    }

    #[inline(never)]
    fn note_key(&mut self, name: &[u8]) {
        let prefixes = self.prefixes.get_mut();
        let before = &prefixes[..prefixes.partition_point(|prefix| **prefix <= *name)];
        if before.last().is_some_and(|prefix| name.starts_with(prefix)) {
            self.dirty.get_mut().keys.insert(name.into());
        }
    }

    pub(super) fn note_slot(&mut self, slot: Slot) {
        if self.is_on() {
            self.dirty.get_mut().slots.insert(slot);
        }
    }

    pub(super) fn note_all(&mut self) {
        self.dirty.get_mut().is_all = self.is_on();
    }

    /// Only for a planted bug.
    pub(super) fn forget_key(&mut self, name: &[u8]) {
        self.dirty.get_mut().keys.remove(name);
    }
}

impl Keyspace {
    #[inline]
    pub(super) fn note_dirty(&mut self, at: Located<'_>) {
        if self.local.indexing.is_on() && self.served.contains(at.slot()) {
            self.local.indexing.note_key(at.key);
        }
    }

    /// Whether the catalog defines an index, or one is still in memory.
    #[inline]
    pub fn has_indexes(&self) -> bool {
        self.catalog.has_indexes() || self.local.indexing.indexes.borrow().is_some()
    }

    /// Takes out the indexes, or new ones, with what has changed. Only between steps that write: undo may
    /// still take those changes back.
    pub fn take_indexes<T: Any + Default>(&self) -> (Box<T>, Dirty) {
        let kept = self
            .local
            .indexing
            .indexes
            .take()
            .and_then(|kept| kept.downcast().ok());
        (kept.unwrap_or_default(), self.local.indexing.dirty.take())
    }

    /// Stores the indexes again, if any is left.
    pub fn put_indexes(&self, indexes: Option<Box<dyn Any + Send>>, load: IndexLoad) {
        self.local.indexing.indexes.replace(indexes);
        self.local.indexing.load.set(load);
    }

    /// The load as of the last [`Self::put_indexes`].
    #[inline]
    pub fn index_load(&self) -> IndexLoad {
        self.local.indexing.load.get()
    }

    /// From now on, names with one of these prefixes become dirty.
    pub fn watch_prefixes(&self, mut prefixes: Vec<Vec<u8>>) {
        prefixes.sort_unstable();
        prefixes.dedup_by(|longer, shorter| longer.starts_with(shorter));
        self.local.indexing.prefixes.replace(prefixes);
    }

    /// A key of a served slot, expired or not.
    pub fn served_key(&self, name: &[u8]) -> Option<StoredKey<'_>> {
        let at = self.locator.locate(self.slot_of(name), name);
        find(&self.keys, at).filter(|_| self.served.contains(at.slot()))
    }

    /// The keys as they are now, to look up those of one database. It copies none.
    pub fn keys_at(&self, database: u8) -> KeysAt {
        KeysAt {
            keys: self.keys.share(),
            locator: self.locator.clone(),
            ranges: self
                .is_ordered(database)
                .then(|| self.ranges.clone().into()),
        }
    }
}

impl KeysAt {
    /// A key, which may be hidden or expired.
    pub fn get(&self, name: &[u8]) -> Option<StoredKey<'_>> {
        let slot = self
            .ranges
            .as_ref()
            .map_or_else(|| slot_of(name), |ranges| ranges.slot_of(name));
        find(&self.keys, self.locator.locate(slot, name))
    }

    /// The keys from a position on.
    pub fn from(&self, position: Position) -> impl Iterator<Item = StoredKey<'_>> {
        self.keys.range(position).map(StoredKey)
    }

    /// The keyed hash of the keyspace.
    pub fn locator(&self) -> &Locator {
        &self.locator
    }
}

fn find<'a>(keys: &'a Directory<Entry>, at: Located<'_>) -> Option<StoredKey<'a>> {
    let mut same_hash = keys
        .range(at.position)
        .take_while(|item| item.position == at.position);
    same_hash
        .find(|item| item.value.key() == at.key)
        .map(StoredKey)
}
