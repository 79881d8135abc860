//! The name index of a bucket: the indexes of its items, sorted by key name.
//!
//! Buckets are in slot order, so a slot's names with a given prefix are found by binary search in its few
//! buckets. The index holds no name and costs one byte for each item. It is derived: a bucket gets one in the
//! background after a scan has missed it, and writes maintain it from then on. A replica that is never
//! scanned pays nothing, and no reply depends on whether a bucket has an index.
//!
//! A write does not search for the rank of a new name: that is sixteen cache misses in a row. New names are
//! appended unsorted, and a scan checks each. With too many of them the bucket loses its index.

use super::{Bucket, fetch};
use crate::limits::{BUCKET_ITEMS_MAX, INDEX_UNSORTED_MAX};
use crate::storage::entry::Entry;

#[derive(Clone, Debug)]
pub(super) struct Index {
    /// The item indexes. Only the first `len` are valid, where `len` is the bucket's number of items.
    indexes: Box<[u8; BUCKET_ITEMS_MAX]>,
    /// The length of the prefix of `indexes` that is sorted by name.
    sorted: usize,
}

impl Index {
    /// Updates this name index for an item inserted at `index` among the bucket's `len` items. Returns
    /// `false` if too many names are now unsorted, so that the name index must be dropped.
    pub(super) fn insert(&mut self, len: usize, index: usize) -> bool {
        for other in &mut self.indexes[..len] {
            *other += u8::from(*other >= index as u8);
        }
        self.indexes[len] = index as u8;
        len - self.sorted < INDEX_UNSORTED_MAX
    }

    /// Updates this name index for the removal of the item at `index` among the bucket's `len` items.
    pub(super) fn remove(&mut self, len: usize, index: usize) {
        let rank = self
            .indexes
            .iter()
            .position(|other| *other == index as u8)
            .expect("each place has a rank");
        self.sorted -= usize::from(rank < self.sorted);
        self.indexes.copy_within(rank + 1..len, rank);
        for other in &mut self.indexes[..len - 1] {
            *other -= u8::from(*other > index as u8);
        }
    }
}

impl Bucket<Entry> {
    pub(crate) fn lacks_index(&self) -> bool {
        self.index.get().is_none() && self.len() <= BUCKET_ITEMS_MAX
    }

    /// Builds the bucket's name index. Call only if [`Self::lacks_index`].
    pub(crate) fn make_index(&self) {
        let mut named: Vec<_> = self.named(0..self.len()).collect();
        named.sort_unstable();
        let index_of = |rank| {
            named
                .get(rank)
                .map_or(0, |(_, index): &(_, usize)| *index as u8)
        };
        self.index.get_or_init(|| Index {
            indexes: Box::new(std::array::from_fn(index_of)),
            sorted: named.len(),
        });
    }

    /// Returns the indexes of the names with `prefix`, in ascending order.
    pub(crate) fn indexes_with(&self, prefix: &[u8]) -> Vec<usize> {
        let if_found =
            |(name, position): (&[u8], usize)| name.starts_with(prefix).then_some(position);
        let Some(index) = self.index.get() else {
            return self.named(0..self.len()).filter_map(if_found).collect();
        };
        let (sorted, unsorted) = index.indexes[..self.len()].split_at(index.sorted);
        let from = sorted.partition_point(|position| self.name(usize::from(*position)) < prefix);
        let (sorted, unsorted) = (sorted[from..].iter().copied(), unsorted.iter().copied());
        let mut found: Vec<usize> = (sorted.map(usize::from))
            .take_while(|position| self.name(*position).starts_with(prefix))
            .chain(self.named(unsorted.map(usize::from)).filter_map(if_found))
            .collect();
        found.sort_unstable();
        found
    }

    fn name(&self, index: usize) -> &[u8] {
        self.item(index).value.key()
    }

    /// Yields the key name and index of each item at `indexes`. Prefetches first, so cache misses overlap.
    fn named(
        &self,
        indexes: impl Iterator<Item = usize> + Clone,
    ) -> impl Iterator<Item = (&[u8], usize)> {
        let first_byte = |index| self.item(index).value.first_byte();
        let firsts: Vec<_> = indexes.clone().map(first_byte).collect();
        fetch(&firsts, |byte| u64::from(**byte));
        indexes.map(|index| (self.name(index), index))
    }
}

#[cfg(test)]
mod tests {
    use kvorum_base::Prng;

    use super::*;
    use crate::position::Position;
    use crate::{Fresh, Keyspace, Lifetime, StoredKey};

    fn put(keyspace: &mut Keyspace, name: &str) {
        let at = keyspace.locate(name.as_bytes());
        keyspace.put(at, Fresh::Text(b"v"), Lifetime::Endless);
    }

    fn check_scan(keyspace: &Keyspace, prefix: &str) {
        let found = keyspace
            .table()
            .keys_with(prefix.as_bytes(), Position(0)..=Position(u64::MAX));
        let all = keyspace.table().keys().range(Position(0));
        let wanted = all.filter(|item| item.value.key().starts_with(prefix.as_bytes()));
        let wanted = wanted.map(|item| item.position);
        assert!(found.map(StoredKey::position).eq(wanted), "{prefix}");
    }

    #[test]
    fn scans_find_all_keys_through_writes_splits_joins_and_views() {
        let (mut keyspace, mut prng) = (<Keyspace>::new([1; 16]), Prng::new(1));
        let mut views = Vec::new();
        for step in 0..12_000 {
            let name = prng.below(700).to_string();
            // The keyspace grows and shrinks in turn.
            if prng.below(20) < [17, 1][step / 3000 % 2] {
                put(&mut keyspace, &name);
            } else {
                let at = keyspace.locate(name.as_bytes());
                keyspace.remove(at);
            }
            match prng.below(100) {
                0 => views.push(keyspace.view()),
                1 => views.clear(),
                2..20 => drop(keyspace.do_upkeep()),
                _ => {}
            }
            check_scan(&keyspace, &name[..=prng.index(name.len())]);
        }
    }

    #[test]
    fn many_new_keys_end_the_index_and_a_scan_brings_it_back() {
        let mut keyspace = <Keyspace>::new([1; 16]);
        let has_index = |keyspace: &mut Keyspace| {
            while keyspace.do_upkeep() > 0 {}
            !keyspace
                .table()
                .keys()
                .bucket_at(Position(0))
                .0
                .lacks_index()
        };
        for round in 0..2 {
            assert!(!has_index(&mut keyspace));
            check_scan(&keyspace, "0");
            for number in 0..=INDEX_UNSORTED_MAX {
                assert!(has_index(&mut keyspace));
                put(&mut keyspace, &format!("{round}:{number}"));
            }
        }
    }
}
