//! A derived index of each range: its keys in sorted order, and their total size.
//!
//! The index of a bucket orders only its 256 keys. A full range has some thousand buckets, and each read of a
//! few keys would have to bisect all of them. So a range has a B-tree of its keys, at the cost of a second
//! copy of each.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use kvorum_base::Slot;
use kvorum_base::name::{database_of, parts_of};

use super::{Bounds, Ranges};
use crate::garbage::Garbage;
use crate::position::Located;
use crate::storage::{Directory, Entry};

/// The sorted keys of the key range in one slot, and their total size with their values.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Sorted {
    database: u8,
    keys: Arc<BTreeSet<Box<[u8]>>>,
    bytes: u64,
}

impl Sorted {
    pub(super) fn of(all: &Directory<Entry>, slot: Slot, database: u8) -> Self {
        let entries = all.in_slot(slot).map(|item| &item.value);
        let (mut keys, mut bytes) = (BTreeSet::new(), 0);
        for entry in entries.filter(|entry| database_of(entry.key()) == database) {
            keys.insert(parts_of(entry.key()).1.into());
            bytes += entry.weight().bytes;
        }
        Self {
            database,
            keys: Arc::new(keys),
            bytes,
        }
    }

    pub(super) fn clear(&mut self, garbage: &mut Garbage) {
        self.bytes = 0;
        garbage.add_names(std::mem::take(&mut self.keys));
    }
}

impl Ranges {
    #[inline]
    fn sorted_mut<'a>(&mut self, at: Located<'a>) -> Option<(&mut Sorted, &'a [u8])> {
        let sorted = self.sorted.get_mut(&at.slot())?;
        let (database, key) = parts_of(at.key);
        (sorted.database == database).then_some((sorted, key))
    }

    #[inline]
    pub(crate) fn added(&mut self, at: Located<'_>) {
        if let Some((sorted, key)) = self.sorted_mut(at) {
            Arc::make_mut(&mut sorted.keys).insert(key.into());
        }
    }

    #[inline]
    pub(crate) fn removed(&mut self, at: Located<'_>) {
        if let Some((sorted, key)) = self.sorted_mut(at) {
            Arc::make_mut(&mut sorted.keys).remove(key);
        }
    }

    #[inline]
    pub(crate) fn resized(&mut self, at: Located<'_>, before: u64, after: u64) {
        if let Some((sorted, _)) = self.sorted_mut(at) {
            sorted.bytes = sorted.bytes - before + after;
        }
    }

    /// Returns the number of keys in a slot's key range, expired ones too, and their size with their values.
    pub fn size(&self, slot: Slot) -> (u64, u64) {
        let sorted = self.sorted.get(&slot);
        sorted.map_or((0, 0), |sorted| (sorted.keys.len() as u64, sorted.bytes))
    }

    /// Iterates in order over a slot's keys in `within`, expired ones too. The slot must hold a key range.
    pub fn keys<'a>(
        &'a self,
        slot: Slot,
        within: &Bounds,
    ) -> impl DoubleEndedIterator<Item = &'a [u8]> + use<'a> {
        let to = match within.to.is_empty() {
            true => Bound::Unbounded,
            false => Bound::Excluded(&within.to[..]),
        };
        let keys = &self.sorted[&slot].keys;
        let keys = keys.range::<[u8], _>((Bound::Included(&within.from[..]), to));
        keys.map(|key| &key[..])
    }

    pub(crate) fn database_in(&self, slot: Slot) -> u8 {
        self.sorted[&slot].database
    }
}
