//! Notes the changes that search indexes have to follow. None of it is a part of the state.
//!
//! The table notes *dirty* keys where it keeps its sums in step, which no write passes by: not a return from
//! a loan, a walk between ranges, expiry, or undo.
//!
//! Only keys of served slots become dirty. Borrowed and staged keys lie in hidden slots, and a slot becomes
//! dirty as a whole when it is shown or hidden.
#![allow(missing_docs, reason = "some names say it all")]

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use kvorum_base::Slot;
use kvorum_base::slot::slot_of;

use crate::position::{Located, Locator, Name, Position};
use crate::ranges::Ranges;
use crate::storage::{Directory, Entry, StoredKey};

/// The link between a table and its search indexes. In cells, since a search has only a shared reference.
#[derive(Default, Debug)]
pub struct Indexing {
    /// Sorted, and none begins with another. Empty without indexes.
    prefixes: RefCell<Vec<Vec<u8>>>,
    dirty: RefCell<Dirty>,
    load: Cell<IndexLoad>,
}

/// The keys and slots that may have changed since the indexes last asked.
#[derive(Default, Debug)]
pub struct Dirty {
    /// The names that were written or removed.
    pub keys: BTreeSet<Name>,
    /// The slots that were shown or hidden.
    pub slots: BTreeSet<Slot>,
    /// All keys were removed at once, although undo may have brought them back.
    pub is_all: bool,
}

/// The memory and the backlog of the search indexes.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct IndexLoad {
    /// The indexes' share of [`memory_bytes`](crate::Keyspace::memory_bytes).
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
    /// From now on, names with one of these prefixes become dirty.
    pub fn watch_prefixes(&self, mut prefixes: Vec<Vec<u8>>) {
        prefixes.sort_unstable();
        prefixes.dedup_by(|longer, shorter| longer.starts_with(shorter));
        self.prefixes.replace(prefixes);
    }

    /// The changes since the last call. Only between steps that write: undo may still take changes back.
    pub fn take_dirty(&self) -> Dirty {
        self.dirty.take()
    }

    /// The load that the indexes have last reported.
    #[inline]
    pub fn load(&self) -> IndexLoad {
        self.load.get()
    }

    pub fn set_load(&self, load: IndexLoad) {
        self.load.set(load);
    }

    #[inline]
    pub(crate) fn is_on(&mut self) -> bool {
        !self.prefixes.get_mut().is_empty()
    }

    #[inline(never)]
    pub(crate) fn note_key(&mut self, name: &[u8]) {
        let prefixes = self.prefixes.get_mut();
        let before = &prefixes[..prefixes.partition_point(|prefix| **prefix <= *name)];
        if before.last().is_some_and(|prefix| name.starts_with(prefix)) {
            self.dirty.get_mut().keys.insert(name.into());
        }
    }

    pub(crate) fn note_slot(&mut self, slot: Slot) {
        if self.is_on() {
            self.dirty.get_mut().slots.insert(slot);
        }
    }

    pub(crate) fn note_all(&mut self) {
        self.dirty.get_mut().is_all = self.is_on();
    }

    /// Only for a planted bug.
    pub(crate) fn forget_key(&mut self, name: &[u8]) {
        self.dirty.get_mut().keys.remove(name);
    }
}

impl KeysAt {
    pub(crate) fn new(
        keys: &Directory<Entry>,
        locator: &Locator,
        ranges: &Ranges,
        database: u8,
    ) -> Self {
        Self {
            keys: keys.share(),
            locator: locator.clone(),
            ranges: ranges.is_ordered(database).then(|| ranges.clone().into()),
        }
    }

    /// A key, which may be hidden or expired.
    pub fn get(&self, name: &[u8]) -> Option<StoredKey<'_>> {
        let slot = self
            .ranges
            .as_ref()
            .map_or_else(|| slot_of(name), |ranges| ranges.slot_of(name));
        find_stored(&self.keys, self.locator.locate(slot, name))
    }

    pub fn from(&self, position: Position) -> impl Iterator<Item = StoredKey<'_>> {
        self.keys.range(position).map(StoredKey)
    }

    pub fn locator(&self) -> &Locator {
        &self.locator
    }
}

pub(crate) fn find_stored<'a>(
    keys: &'a Directory<Entry>,
    at: Located<'_>,
) -> Option<StoredKey<'a>> {
    let mut same_hash = keys.between(at.position, at.position).map(StoredKey);
    same_hash.find(|stored| stored.name() == at.key)
}
