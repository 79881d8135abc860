//! The index of keys: the places of each bucket in the order of their names.
//!
//! Buckets stand in the order of slots, so the names of a slot that begin alike are found by bisection in its
//! few buckets. The index holds no name and costs one byte for each place. It is derived: a bucket gets one
//! in the background after a scan has missed it, and writes keep it right from then on. A replica that
//! nobody scans pays nothing, and no reply depends on whether a bucket has one.

use super::{Bucket, fetch};
use crate::entry::Entry;
use crate::limits::BUCKET_ITEMS_MAX;

/// The first so many as its bucket has items count.
#[derive(Clone, Debug)]
pub(super) struct Index(Box<[u8; BUCKET_ITEMS_MAX]>);

impl Index {
    /// An item is about to take a place among `len` others. `is_lower`: whether the name at a place is.
    pub(super) fn insert(&mut self, len: usize, place: usize, is_lower: impl Fn(usize) -> bool) {
        let rank = self.0[..len].partition_point(|other| is_lower(usize::from(*other)));
        for other in &mut self.0[..len] {
            *other += u8::from(*other >= place as u8);
        }
        self.0.copy_within(rank..len, rank + 1);
        self.0[rank] = place as u8;
    }

    /// One of `len` items is about to leave its place.
    pub(super) fn remove(&mut self, len: usize, place: usize) {
        let rank = self
            .0
            .iter()
            .position(|other| *other == place as u8)
            .expect("each place has a rank");
        self.0.copy_within(rank + 1..len, rank);
        for other in &mut self.0[..len - 1] {
            *other -= u8::from(*other > place as u8);
        }
    }
}

impl Bucket<Entry> {
    pub(crate) fn lacks_index(&self) -> bool {
        self.index.get().is_none() && self.len() <= BUCKET_ITEMS_MAX
    }

    /// Only for one that [`Self::lacks_index`].
    pub(crate) fn make_index(&self) {
        let mut named: Vec<(&[u8], u8)> = self.names().into_iter().zip(0..=u8::MAX).collect();
        named.sort_unstable();
        let places = std::array::from_fn(|rank| named.get(rank).map_or(0, |(_, place)| *place));
        self.index.get_or_init(|| Index(Box::new(places)));
    }

    /// The places of the names that begin so, in rising order.
    pub(crate) fn places_with(&self, prefix: &[u8]) -> Vec<usize> {
        let Some(Index(places)) = self.index.get() else {
            let names = self.names();
            return (0..names.len())
                .filter(|place| names[*place].starts_with(prefix))
                .collect();
        };
        let (places, name) = (&places[..self.len()], |place: &u8| {
            self.item(usize::from(*place)).value.key()
        });
        let from = places.partition_point(|place| name(place) < prefix);
        let found = places[from..]
            .iter()
            .take_while(|place| name(place).starts_with(prefix));
        let mut found: Vec<usize> = found.map(|place| usize::from(*place)).collect();
        found.sort_unstable();
        found
    }

    /// They are fetched first, so that the processor waits for many of them at a time.
    fn names(&self) -> Vec<&[u8]> {
        let firsts: Vec<_> = self.items().map(|item| item.value.first_byte()).collect();
        fetch(&firsts, |byte| u64::from(**byte));
        self.items().map(|item| item.value.key()).collect()
    }
}
