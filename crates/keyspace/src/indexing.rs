//! Tracks the changes that search indexes have to follow. None of this is replicated state.
//!
//! The table marks keys as *dirty* in the code that updates its sums, which no write can bypass: not the
//! return of a loan, a range split or join, expiry, or undo.
//!
//! Only keys of served slots become dirty. Borrowed and staged keys are in hidden slots, and a slot becomes
//! dirty as a whole when it starts or stops being served.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use kvorum_base::Slot;
use kvorum_base::slot::slot_of;

use crate::position::{Located, Locator, Name, Position};
use crate::ranges::Ranges;
use crate::storage::{Directory, Entry, StoredKey};

/// What a table tracks for its search indexes. The fields are cells, since a search gets only `&self`.
#[derive(Default, Debug)]
pub struct Indexing {
    /// The key prefixes that indexes watch: sorted, and none a prefix of another. Empty if there is no index.
    prefixes: RefCell<Vec<Vec<u8>>>,
    dirty: RefCell<Dirty>,
    load: Cell<IndexLoad>,
}

/// The keys and slots that may have changed since the search indexes last fetched changes.
#[derive(Default, Debug)]
pub struct Dirty {
    /// The keys that were written or removed.
    pub keys: BTreeSet<Name>,
    /// The slots that started or stopped being served.
    pub slots: BTreeSet<Slot>,
    /// True if all keys were flushed at once, even if undo has restored them since.
    pub is_all: bool,
}

/// The memory and the backlog of the search indexes.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct IndexLoad {
    /// The indexes' share of [`memory_bytes`](crate::Keyspace::memory_bytes).
    pub memory_bytes: u64,
    /// The written keys that wait to be indexed.
    pub dirty_keys: usize,
    /// True if every index has finished its initial build.
    pub is_built: bool,
}

/// A point-in-time copy of the keys, which stays valid while writes continue.
#[derive(Debug)]
pub struct KeysAt {
    keys: Directory<Entry>,
    locator: Locator,
    /// The key ranges; present only if the indexed database is sharded by key range.
    ranges: Option<Box<Ranges>>,
}

impl Indexing {
    /// Sets the key prefixes to watch: from now on, a write to a matching key marks it for reindexing.
    pub fn watch_prefixes(&self, mut prefixes: Vec<Vec<u8>>) {
        prefixes.sort_unstable();
        prefixes.dedup_by(|longer, shorter| longer.starts_with(shorter));
        self.prefixes.replace(prefixes);
    }

    /// Takes the changes since the last call. Call it only between requests, or a rollback may revert them.
    pub fn take_dirty(&self) -> Dirty {
        self.dirty.take()
    }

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

    /// Unmarks a changed key, so that it is not reindexed. Used only by a deliberate bug, in tests.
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

    /// Looks up a stored key, even if it has expired or its slot is not owned by this shard.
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
