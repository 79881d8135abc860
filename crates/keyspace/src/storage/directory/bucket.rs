//! A bucket: some hundred items in the order of their positions.
//!
//! A write to a bucket that a view holds must not copy it: that would cost two hundred allocations and as
//! many cache misses, for nearly every write just after a snapshot. So the bucket becomes a *layer* (an
//! overlay) on the one that the view holds, and owns only the written items. Once the view is gone the two
//! are merged, by the next write or in the background.
//!
//! The change journal pins a new view before it drops the last one, so some view always holds each layer. A
//! write then copies only the layer. In the background, the keyspace merges it for itself and its pinned
//! views at once.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::OnceLock;

use triomphe::{Arc, UniqueArc};

use super::Item;
use super::index::Index;
use crate::compaction::Compaction;
use crate::limits::{BUCKET_ITEMS_MAX, allocation_size};
use crate::position::Position;
use crate::storage::cow;

/// The most linear steps that a lookup takes from its guess before it switches to binary search.
const STEPS_MAX: usize = 16;

/// The fewest items for which a write to a shared bucket creates an overlay. A smaller one is cheap to copy.
const LAYERED_ITEMS_MIN: usize = 4;

/// Once a copy-on-write overlay has been copied one to three times this often, it is merged into the bucket
/// that it covers. Otherwise a bucket that is written after every snapshot would keep its replaced items
/// forever. The threshold varies, so that not all buckets are duplicated in memory at once.
const LAYER_COPIES_MIN: u8 = 16;

/// A trie leaf: at most [`BUCKET_ITEMS_MAX`] sorted items, or more only if they all share one position.
#[derive(Clone, Debug)]
pub(crate) struct Bucket<T> {
    /// The items. A copy-on-write overlay holds only those written since it was created, in any order.
    items: Vec<Item<T>>,
    layer: Option<Box<Layer<T>>>,
    pub(super) index: OnceLock<Index>,
}

/// The writes to a bucket of items that a snapshot shares, stored as an overlay to avoid copying the bucket.
/// Invariants: `base` has no overlay itself; each written item appears once in `indexes`.
#[derive(Clone, Debug)]
struct Layer<T> {
    base: Arc<Bucket<T>>,
    indexes: Vec<Source>,
    /// Shared by all copies of this overlay, to count them. If `base` has more owners, a snapshot holds it.
    family: Arc<()>,
    /// How many more times this overlay may be copied while no snapshot holds `base`. After that, the overlay
    /// and `base` are merged into one plain bucket.
    copies_left: u8,
}

/// An item's index in the shared original bucket, or among the items of the overlay on it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Source {
    Base(u8),
    Own(u8),
}

const _: () = assert!(BUCKET_ITEMS_MAX <= 256, "a place is one byte");

/// A directory's copy-on-write bookkeeping.
#[derive(Debug)]
pub(super) struct Copies<T> {
    /// The number of times that a write has copied or overlaid a bucket of items that a snapshot shared.
    pub(super) count: u64,
    /// One key position from each bucket that is a copy-on-write overlay. Some entries may be stale.
    pub(super) layered: BTreeSet<Position>,
    /// The position in `layered` at which the background task that merges overlays will resume.
    pub(super) examined: Position,
    /// Old items that writes to overlays have replaced. They may be large, so the table frees them in steps.
    pub(super) replaced: Vec<T>,
}

impl<T> Default for Copies<T> {
    fn default() -> Self {
        Self {
            count: 0,
            layered: BTreeSet::new(),
            examined: Position(0),
            replaced: Vec::new(),
        }
    }
}

/// Returns the bucket for writing. If a snapshot shares it, returns a new overlay on it, or a copy.
#[inline(always)]
pub(super) fn own<'a, T: Clone>(
    bucket: &'a mut Arc<Bucket<T>>,
    copies: &mut Copies<T>,
) -> &'a mut Bucket<T> {
    if bucket.layer.is_some() || Arc::strong_count(bucket) > 1 {
        part_from_views(bucket, copies);
    }
    cow::own(bucket)
}

#[cold]
fn part_from_views<T: Clone>(bucket: &mut Arc<Bucket<T>>, copies: &mut Copies<T>) {
    let is_shared = Arc::strong_count(bucket) > 1;
    copies.count += u64::from(is_shared);
    if bucket.has_layer() {
        let own = Arc::make_mut(bucket);
        let layer = own.layer.as_mut().expect("checked above");
        let holders = Arc::strong_count(&layer.base);
        layer.copies_left -= u8::from(is_shared && holders == Arc::strong_count(&layer.family));
        if holders == 1 || layer.copies_left == 0 {
            own.flatten(copies);
        }
    } else if (LAYERED_ITEMS_MIN..=BUCKET_ITEMS_MAX).contains(&bucket.len()) {
        copies.layered.insert(bucket.item(0).position);
        let indexes = (0..bucket.len())
            .map(|index| Source::Base(index as u8))
            .collect();
        let layer = Some(Box::new(Layer {
            base: Arc::clone(bucket),
            indexes,
            family: Arc::new(()),
            copies_left: LAYER_COPIES_MIN + copies.count as u8 % (2 * LAYER_COPIES_MIN),
        }));
        *bucket = Arc::new(Bucket {
            items: Vec::new(),
            layer,
            index: bucket.index.clone(),
        });
    }
}

impl<T> Bucket<T> {
    pub(super) fn of(items: Vec<Item<T>>) -> Self {
        Self {
            items,
            layer: None,
            index: OnceLock::new(),
        }
    }

    /// Returns the values that no other bucket or snapshot holds.
    pub(crate) fn into_values(bucket: Arc<Self>) -> impl Iterator<Item = T> {
        let if_last = |bucket| Arc::into_unique(bucket).map(UniqueArc::into_inner);
        let mut own = if_last(bucket);
        let base = own.as_mut().and_then(|own| if_last(own.layer.take()?.base));
        own.into_iter()
            .chain(base)
            .flat_map(|bucket| bucket.items)
            .map(|item| item.value)
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.layer
            .as_ref()
            .map_or(self.items.len(), |layer| layer.indexes.len())
    }

    #[inline]
    pub(crate) fn item(&self, index: usize) -> &Item<T> {
        let Some(layer) = &self.layer else {
            return &self.items[index];
        };
        match layer.indexes[index] {
            Source::Base(at) => &layer.base.items[usize::from(at)],
            Source::Own(at) => &self.items[usize::from(at)],
        }
    }

    #[inline]
    pub(crate) fn get(&self, index: usize) -> Option<&Item<T>> {
        (index < self.len()).then(|| self.item(index))
    }

    pub(crate) fn items(&self) -> impl Iterator<Item = &Item<T>> {
        (0..self.len()).map(|index| self.item(index))
    }

    /// Returns the number of leading items whose position satisfies `holds`.
    pub(super) fn count_while(&self, holds: impl Fn(Position) -> bool) -> usize {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = low.midpoint(high);
            match holds(self.item(middle).position) {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        low
    }

    /// Counts the consecutive items that both buckets share, from `self[index]` and `later[later_index]` on.
    pub(super) fn shared_run(&self, index: usize, later: &Self, later_index: usize) -> usize {
        let Some(layer) = &later.layer else {
            return 0;
        };
        let sources = layer.indexes[later_index..].iter();
        match &self.layer {
            None if std::ptr::eq(self, &*layer.base) => (sources.zip(index..self.len()))
                .take_while(|(source, index)| **source == Source::Base(*index as u8))
                .count(),
            Some(own) if Arc::ptr_eq(&own.base, &layer.base) => (sources
                .zip(&own.indexes[index..]))
            .take_while(|(source, own)| source == own && matches!(own, Source::Base(_)))
            .count(),
            _ => 0,
        }
    }

    pub(super) fn has_layer(&self) -> bool {
        self.layer.is_some()
    }

    /// Returns true if the bucket is a copy-on-write overlay on an original that nothing else holds.
    pub(super) fn has_free_base(&self) -> bool {
        self.layer
            .as_ref()
            .is_some_and(|layer| Arc::strong_count(&layer.base) == 1)
    }

    /// Returns the index of the item at position `at` that `order` matches, or else its insertion point.
    pub(super) fn search(
        &self,
        depth: u8,
        at: Position,
        order: impl Fn(&T) -> Ordering,
    ) -> Result<usize, usize> {
        let mut index = self.first_at_least(depth, at);
        while let Some(item) = self.get(index)
            && item.position == at
        {
            match order(&item.value) {
                Ordering::Less => index += 1,
                Ordering::Equal => return Ok(index),
                Ordering::Greater => break,
            }
        }
        Err(index)
    }

    /// Returns the index of the item at position `at`. It tries the index `guess` before it searches.
    #[inline]
    pub(super) fn index_of(
        &self,
        depth: u8,
        at: Position,
        guess: Option<usize>,
        order: impl Fn(&T) -> Ordering,
    ) -> Option<usize> {
        let is_it = |item: &Item<T>| item.position == at && order(&item.value).is_eq();
        let guess = guess.filter(|index| self.get(*index).is_some_and(is_it));
        guess.or_else(|| self.search(depth, at, order).ok())
    }

    pub(crate) fn ends_before(&self, at: Position) -> bool {
        let last = self.len().checked_sub(1);
        last.is_none_or(|last| self.item(last).position < at)
    }

    /// Estimates the index of a position, assuming a uniform distribution.
    pub(super) fn interpolated(&self, depth: u8, at: Position) -> usize {
        let fraction = at.0.checked_shl(u32::from(depth)).unwrap_or(0);
        ((u128::from(fraction) * self.len() as u128) >> u64::BITS) as usize
    }

    /// Improves the guess `index` for the item at `at`, by interpolating from the item that is at `index`.
    #[inline]
    pub(super) fn corrected(&self, depth: u8, at: Position, index: usize) -> usize {
        let Some(there) = self.get(index) else {
            return index;
        };
        (index + self.interpolated(depth, at))
            .saturating_sub(self.interpolated(depth, there.position))
            .min(self.len() - 1)
    }

    /// Returns the index of the first item at or after `at`, by interpolation search. Positions are about
    /// uniform, so among n items the first guess errs by about e = sqrt(n)/2, and the second by sqrt(e).
    pub(super) fn first_at_least(&self, depth: u8, at: Position) -> usize {
        self.step_to(at, self.corrected(depth, at, self.interpolated(depth, at)))
    }

    /// Returns the index of the first item at or after position `at`, stepping from the guess `index`.
    #[inline(always)]
    pub(super) fn step_to(&self, at: Position, mut index: usize) -> usize {
        let len = self.len();
        if index < len && self.item(index).position < at {
            for _ in 0..STEPS_MAX {
                index += 1;
                if index == len || self.item(index).position >= at {
                    return index;
                }
            }
            return self.count_while(|position| position < at);
        }
        for _ in 0..STEPS_MAX {
            if index == 0 || self.item(index - 1).position < at {
                return index;
            }
            index -= 1;
        }
        self.count_while(|position| position < at)
    }
}

impl<T: Clone> Bucket<T> {
    #[inline(always)]
    pub(super) fn value_mut(&mut self, index: usize) -> &mut T {
        let Some(layer) = &mut self.layer else {
            return &mut self.items[index].value;
        };
        let at = match layer.indexes[index] {
            Source::Own(at) => at,
            Source::Base(at) => {
                self.items.push(layer.base.items[usize::from(at)].clone());
                (self.items.len() - 1) as u8
            }
        };
        layer.indexes[index] = Source::Own(at);
        &mut self.items[usize::from(at)].value
    }

    /// Inserts an item. Returns `false` if an equal item exists.
    pub(super) fn insert(
        &mut self,
        depth: u8,
        item: Item<T>,
        order: impl Fn(&T) -> Ordering,
        copies: &mut Copies<T>,
    ) -> bool {
        let len = self.len();
        // Slot moves insert their items in order, so appending is common.
        let is_last = len > 0 && self.ends_before(item.position);
        let found = if is_last {
            Err(len)
        } else {
            self.search(depth, item.position, order)
        };
        let Err(position) = found else { return false };
        if len >= BUCKET_ITEMS_MAX {
            self.rearrange(copies);
        }
        if let Some(index) = self.index.get_mut()
            && !index.insert(len, position)
        {
            self.index.take();
        }
        if let Some(layer) = &mut self.layer {
            layer
                .indexes
                .insert(position, Source::Own(self.items.len() as u8));
            self.items.push(item);
            return true;
        }
        // Grow the vector to the allocator's next size class instead of doubling it: unused capacity is a
        // key's largest overhead. Cap the capacity at that of a full bucket. A larger one would cost a
        // reallocation just before the bucket splits, and leave a hole in the heap.
        if len == self.items.capacity() {
            let bytes = (len + if is_last { 32 } else { 4 }) * size_of::<Item<T>>();
            let room = (allocation_size(bytes) / size_of::<Item<T>>()).min(BUCKET_ITEMS_MAX);
            self.items.reserve_exact(room.saturating_sub(len));
        }
        self.items.insert(position, item);
        true
    }

    pub(super) fn remove(&mut self, position: usize) -> T {
        let len = self.len();
        if let Some(index) = self.index.get_mut() {
            index.remove(len, position);
        }
        let Some(layer) = &mut self.layer else {
            let removed = self.items.remove(position).value;
            if self.items.capacity() > len + len / 4 + 32 {
                self.items.shrink_to(len + len / 8);
            }
            return removed;
        };
        match layer.indexes.remove(position) {
            Source::Base(at) => layer.base.items[usize::from(at)].value.clone(),
            Source::Own(at) => {
                let last = Source::Own((self.items.len() - 1) as u8);
                if let Some(moved) = layer.indexes.iter_mut().find(|source| **source == last) {
                    *moved = Source::Own(at);
                }
                self.items.swap_remove(usize::from(at)).value
            }
        }
    }

    /// Defragments the values from position `from` on, and then the vector of items. Returns whether it has
    /// finished. The bucket must not be a copy-on-write overlay.
    pub(super) fn compact(
        &mut self,
        from: Position,
        pass: &mut Compaction,
        compact_value: fn(&mut T, &mut Compaction) -> bool,
    ) -> bool {
        let first = self.count_while(|position| position < from);
        for item in &mut self.items[first..] {
            if pass.next < Some(item.position) {
                pass.advance_to(Some(item.position));
            }
            if !pass.has_time() || !compact_value(&mut item.value, pass) {
                return false;
            }
        }
        if pass.admit(0, size_of_val(&self.items[..])) {
            self.items = Vec::from_iter(self.items.drain(..));
        }
        true
    }

    /// Returns all items, to split or merge the bucket. Folds in any overlay, and drops the index by name.
    pub(super) fn rearrange(&mut self, copies: &mut Copies<T>) -> &mut Vec<Item<T>> {
        self.flatten(copies);
        self.index.take();
        &mut self.items
    }

    /// Merges an overlay and the original below it into one bucket. An original in a snapshot is copied.
    pub(super) fn flatten(&mut self, copies: &mut Copies<T>) {
        let Some(layer) = self.layer.take() else {
            return;
        };
        let is_in_place = |(index, source): (usize, &Source)| match *source {
            Source::Base(at) => usize::from(at) == index,
            Source::Own(_) => true,
        };
        // Fast path: no item was added or removed, so swap in the new values and leave the rest untouched.
        if layer.indexes.len() == layer.base.len()
            && layer.indexes.iter().enumerate().all(is_in_place)
        {
            let mut own =
                std::mem::replace(&mut self.items, Arc::unwrap_or_clone(layer.base).items);
            for (item, source) in self.items.iter_mut().zip(layer.indexes) {
                if let Source::Own(at) = source {
                    std::mem::swap(item, &mut own[usize::from(at)]);
                }
            }
            return (copies.replaced).extend(own.into_iter().map(|item| item.value));
        }
        let takable = |items: Vec<Item<T>>| items.into_iter().map(Some).collect::<Vec<_>>();
        let mut base = takable(Arc::unwrap_or_clone(layer.base).items);
        let mut own = takable(std::mem::take(&mut self.items));
        let take = |source: &Source| match *source {
            Source::Base(at) => base[usize::from(at)].take(),
            Source::Own(at) => own[usize::from(at)].take(),
        };
        self.items = layer
            .indexes
            .iter()
            .map(take)
            .map(|item| item.expect("an item has one place"))
            .collect();
        copies
            .replaced
            .extend(base.into_iter().flatten().map(|item| item.value));
    }
}
