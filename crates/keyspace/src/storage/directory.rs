//! An ordered map: buckets of at most 256 items under one trie over positions.
//!
//! ```text
//! root (bits 0..8) ── bucket, depth 5: 8 of the root's 256 places
//!                  └─ node (bits 8..16) ── bucket, depth 13
//!                                       └─ node (bits 16..24) ── ...
//! ```
//!
//! A bucket that grows over its limit is split by the next bit of the position (extendible hashing,
//! Fagin et al. 1979), except that the directory is a trie of 256-way nodes and not one flat table:
//! a million keys under one hash tag share 14 bits, and a flat table would double for each of them.
//! So a bucket may cover many small slots, and a big slot has many buckets.
//!
//! Nodes and buckets are reference-counted and copied on write. A consistent view is one more reference to
//! the root; the first write while it lives copies the nodes on its path and one item ([`bucket`]). A map per
//! slot would copy a million keys at once where they share a tag.
//!
//! Items of a bucket are sorted by position, and by the caller's order where two hashes collide, so that
//! neither the history of splits nor a reload changes the order of iteration. A lookup guesses its index by
//! interpolation (hashes are uniform) and steps from there.
//!
//! The directory knows nothing of keys, time or sessions, and does not shrink eagerly.

mod bucket;
mod difference;
mod fetch;
mod index;
mod node;

use std::cmp::Ordering;

use kvorum_base::Slot;
use triomphe::Arc;

pub(crate) use bucket::Bucket;
use bucket::{Copies, own};
pub(crate) use difference::{Compared, Difference, Side, Span};
pub use fetch::WARM_KEYS_MAX;
pub(crate) use fetch::fetch;

use crate::compaction::Compaction;
use crate::limits::BUCKET_ITEMS_MAX;
use crate::position::Position;
use crate::storage::cow;

/// The number of position bits that one trie node consumes.
const NODE_BITS: u32 = 8;
const NODE_WIDTH: usize = 1 << NODE_BITS;

#[derive(Clone, Debug)]
pub(crate) struct Item<T> {
    pub(crate) position: Position,
    pub(crate) value: T,
}

/// A child of a trie node: a sorted array of items (a bucket), or another node. The `u8` is the bucket's
/// depth: the number of leading bits that the positions of all its items share.
#[derive(Clone, Debug)]
enum Child<T> {
    Bucket(u8, Arc<Bucket<T>>),
    Node(Arc<Node<T>>),
}

/// A trie node. `index` maps the next eight bits of a position to a child. Invariants: each child's entries
/// are adjacent, a power of two in number, and aligned to that number; `children` is in the same order.
#[derive(Clone, Debug)]
struct Node<T> {
    index: [u8; NODE_WIDTH],
    children: Vec<Child<T>>,
}

#[derive(Debug)]
pub(crate) struct Directory<T> {
    root: Arc<Node<T>>,
    len: u64,
    copies: Copies<T>,
}

impl<T: Clone> Default for Directory<T> {
    fn default() -> Self {
        let bucket = Arc::new(Bucket::of(Vec::new()));
        Self {
            root: Arc::new(Node {
                index: [0; NODE_WIDTH],
                children: vec![Child::Bucket(0, bucket)],
            }),
            len: 0,
            copies: Copies::default(),
        }
    }
}

impl<T: Clone> Directory<T> {
    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    pub(crate) fn copies(&self) -> u64 {
        self.copies.count
    }

    /// Examines up to `buckets` copy-on-write overlays. Merges each into its base bucket, unless a snapshot
    /// needs the base. Snapshots in `views` that share the overlay get the result too. Returns the count.
    pub(crate) fn flatten_some(&mut self, buckets: usize, views: &mut [&mut Self]) -> usize {
        let mut flattened = 0;
        for _ in 0..buckets.min(self.copies.layered.len()) {
            let Copies {
                layered, examined, ..
            } = &self.copies;
            let Some(&at) = layered.range(..*examined).next_back().or(layered.last()) else {
                break;
            };
            self.copies.examined = at;
            let is_free = self.bucket(at).0.has_free_base();
            flattened += usize::from(is_free && self.edit_in_place(at, views, Bucket::flatten));
            if !self.bucket(at).0.has_layer() {
                self.copies.layered.remove(&at);
            }
        }
        flattened
    }

    /// Defragments for one time slice. `compact_value` defragments a value, and returns true when done.
    pub(crate) fn compact(
        &mut self,
        pass: &mut Compaction,
        views: &mut [&mut Self],
        compact_value: fn(&mut T, &mut Compaction) -> bool,
    ) {
        while let Some(at) = pass.next.filter(|_| pass.has_time()) {
            let (bucket, next) = self.bucket_at(at);
            let (len, mut is_finished) = (bucket.len(), true);
            let compact = |bucket: &mut Bucket<T>, _: &mut _| {
                is_finished = bucket.compact(at, pass, compact_value);
            };
            if bucket.has_layer() || !self.edit_in_place(at, views, compact) {
                pass.skip(len as u64);
            }
            if is_finished {
                pass.advance_to(next);
            }
        }
    }

    /// Edits a bucket of items in place, in this map and in the snapshots `views` that share the bucket.
    /// Returns false, and does nothing, if anything else shares it.
    fn edit_in_place(
        &mut self,
        at: Position,
        views: &mut [&mut Self],
        edit: impl FnOnce(&mut Bucket<T>, &mut Copies<T>),
    ) -> bool {
        let own = bucket_mut(&mut self.root, at);
        let sharing = (views.iter_mut()).filter(|view| std::ptr::eq(view.bucket(at).0, &**own));
        let mut others = Vec::from_iter(sharing.map(|view| bucket_mut(&mut view.root, at)));
        if Arc::strong_count(own) > 1 + others.len() {
            return false;
        }
        for other in &mut others {
            **other = Arc::new(Bucket::of(Vec::new()));
        }
        edit(cow::own(own), &mut self.copies);
        for other in others {
            *other = Arc::clone(own);
        }
        true
    }

    /// Takes the values that were overwritten while a snapshot existed, and that no snapshot holds any more.
    pub(crate) fn take_replaced(&mut self) -> Vec<T> {
        std::mem::take(&mut self.copies.replaced)
    }

    /// Returns the bucket that contains a position, and the first position of the next bucket.
    pub(crate) fn bucket_at(&self, at: Position) -> (&Bucket<T>, Option<Position>) {
        let (bucket, depth) = self.bucket(at);
        (bucket, last_in_bucket(at, depth).next())
    }

    /// Returns the item at position `at` for which `order` returns `Equal`.
    pub(crate) fn find(&self, at: Position, order: impl Fn(&T) -> Ordering) -> Option<&T> {
        self.find_guessed(at, None, order)
    }

    /// As [`Self::find`], with a guess of the item's index in its bucket.
    pub(crate) fn find_guessed(
        &self,
        at: Position,
        guess: Option<usize>,
        order: impl Fn(&T) -> Ordering,
    ) -> Option<&T> {
        let (bucket, depth) = self.bucket(at);
        let index = bucket.index_of(depth, at, guess, order)?;
        Some(&bucket.item(index).value)
    }

    /// Looks up an item for writing. This copies a shared bucket, so try [`Self::find`] first if unsure.
    pub(crate) fn find_mut(
        &mut self,
        at: Position,
        order: impl Fn(&T) -> Ordering,
    ) -> Option<&mut T> {
        self.find_guessed_mut(at, None, order)
    }

    pub(crate) fn find_guessed_mut(
        &mut self,
        at: Position,
        guess: Option<usize>,
        order: impl Fn(&T) -> Ordering,
    ) -> Option<&mut T> {
        let mut node = cow::own(&mut self.root);
        let mut shift = u64::BITS - NODE_BITS;
        loop {
            let child = node.child_at(at, shift);
            match &mut node.children[child] {
                Child::Node(next) => node = cow::own(next),
                Child::Bucket(depth, bucket) => {
                    let bucket = own(bucket, &mut self.copies);
                    let index = bucket.index_of(*depth, at, guess, order)?;
                    return Some(bucket.value_mut(index));
                }
            }
            shift -= NODE_BITS;
        }
    }

    /// Inserts an item. Returns `false`, and changes nothing, if an equal item exists.
    pub(crate) fn insert(
        &mut self,
        at: Position,
        value: T,
        order: impl Fn(&T) -> Ordering,
    ) -> bool {
        let (bucket, depth) = with_room(&mut self.root, at, &mut self.copies);
        let item = Item {
            position: at,
            value,
        };
        let is_new = bucket.insert(depth, item, order, &mut self.copies);
        self.len += u64::from(is_new);
        is_new
    }

    /// Bulk-loads sorted items whose positions follow all existing ones, a bucket at a time.
    pub(crate) fn append(&mut self, items: &mut Vec<Item<T>>) {
        self.len += items.len() as u64;
        let mut items = items.drain(..);
        while let Some(first) = items.as_slice().first() {
            let (bucket, depth) = with_room(&mut self.root, first.position, &mut self.copies);
            let last = last_in_bucket(first.position, depth);
            let share = items
                .as_slice()
                .partition_point(|item| item.position <= last);
            let share = share.min(BUCKET_ITEMS_MAX - bucket.len());
            let own = bucket.rearrange(&mut self.copies);
            own.reserve_exact(share);
            own.extend(items.by_ref().take(share));
        }
    }

    /// Removes an item. Copies nothing if it is absent.
    pub(crate) fn remove(&mut self, at: Position, order: impl Fn(&T) -> Ordering) -> Option<T> {
        self.find(at, &order)?;
        let shift = u64::BITS - NODE_BITS;
        let removed = Arc::make_mut(&mut self.root).remove(at, shift, &order, &mut self.copies);
        self.len -= 1;
        Some(removed)
    }

    /// Iterates over all items from position `from` on, in order.
    pub(crate) fn range(&self, from: Position) -> Range<'_, T> {
        let mut stack = Vec::new();
        let mut node = &*self.root;
        let mut shift = u64::BITS - NODE_BITS;
        loop {
            let child = node.child_at(from, shift);
            stack.push((node, child + 1));
            match &node.children[child] {
                Child::Node(next) => node = next,
                Child::Bucket(depth, bucket) => {
                    let next = bucket.first_at_least(*depth, from);
                    return Range {
                        stack,
                        bucket,
                        next,
                    };
                }
            }
            shift -= NODE_BITS;
        }
    }

    pub(crate) fn between(&self, from: Position, to: Position) -> impl Iterator<Item = &Item<T>> {
        self.range(from).take_while(move |item| item.position <= to)
    }

    pub(crate) fn in_slot(&self, slot: Slot) -> impl Iterator<Item = &Item<T>> {
        let (first, last) = Position::range_of(slot);
        self.between(first, last)
    }

    /// Returns a copy-on-write clone, in O(1).
    pub(crate) fn share(&self) -> Self {
        Self {
            root: Arc::clone(&self.root),
            len: self.len,
            copies: Copies::default(),
        }
    }

    /// Returns a directory with the same [`Self::len`] and no items.
    pub(crate) fn count_only(&self) -> Self {
        Self {
            len: self.len,
            ..Self::default()
        }
    }

    /// Rolls back to a clone from [`Self::share`].
    pub(crate) fn go_back_to(&mut self, earlier: Self) {
        (self.root, self.len) = (earlier.root, earlier.len);
    }

    /// Converts the directory into an iterator over its items, so that they can be freed elsewhere or later.
    pub(crate) fn into_walk(self) -> Walk<T> {
        Walk {
            root: Some(self.root),
            stack: Vec::new(),
        }
    }

    pub(crate) fn walk(&self) -> Walk<T> {
        self.share().into_walk()
    }

    /// Empties the directory, and returns the items to be freed elsewhere or later.
    pub(crate) fn take(&mut self) -> Walk<T> {
        let walk = self.walk();
        self.go_back_to(Self::default());
        walk
    }

    pub(crate) fn take_slot(&mut self, slot: Slot) -> Walk<T> {
        let (first, last) = Position::range_of(slot);
        self.take_range(first, last)
    }

    /// Removes the items in `first..=last`, and returns them to be freed elsewhere or later.
    pub(crate) fn take_range(&mut self, first: Position, last: Position) -> Walk<T> {
        let mut taken = Vec::new();
        let shift = u64::BITS - NODE_BITS;
        let root = Arc::make_mut(&mut self.root);
        let removed = root.take_range(0, shift, &(first.0..=last.0), &mut taken, &mut self.copies);
        self.len -= removed;
        Walk {
            root: None,
            stack: vec![taken.into_iter()],
        }
    }

    fn bucket(&self, at: Position) -> (&Bucket<T>, u8) {
        let mut node = &*self.root;
        let mut shift = u64::BITS - NODE_BITS;
        loop {
            match &node.children[node.child_at(at, shift)] {
                Child::Node(next) => node = next,
                Child::Bucket(depth, bucket) => return (bucket, *depth),
            }
            shift -= NODE_BITS;
        }
    }

    pub(crate) fn check(&self) {
        let counted = self.root.check(0, u64::BITS - NODE_BITS);
        assert_eq!(counted, self.len, "items counted and kept count");
    }
}

/// Returns the last position that shares its first `depth` bits with `at`, and so lies in the same bucket.
fn last_in_bucket(at: Position, depth: u8) -> Position {
    Position(at.0 | u64::MAX.checked_shr(depth.into()).unwrap_or(0))
}

/// Returns the bucket (trie leaf) in which to insert at `at`, and its depth. A full one is split first.
fn with_room<'a, T: Clone>(
    root: &'a mut Arc<Node<T>>,
    at: Position,
    copies: &mut Copies<T>,
) -> (&'a mut Bucket<T>, u8) {
    let (mut node, mut shift) = (Arc::make_mut(root), u64::BITS - NODE_BITS);
    loop {
        let child = node.child_at(at, shift);
        if let Child::Bucket(depth, bucket) = &node.children[child]
            && bucket.len() >= BUCKET_ITEMS_MAX
            && u32::from(*depth) < u64::BITS
        {
            match u32::from(*depth) == u64::BITS - shift {
                true => node.deepen(child),
                false => node.split(child, copies),
            }
            continue;
        }
        match &mut node.children[child] {
            Child::Node(next) => node = cow::own(next),
            Child::Bucket(depth, bucket) => return (own(bucket, copies), *depth),
        }
        shift -= NODE_BITS;
    }
}

/// Returns the reference to the bucket of a position. Shared nodes above it are copied.
fn bucket_mut<T: Clone>(root: &mut Arc<Node<T>>, at: Position) -> &mut Arc<Bucket<T>> {
    let (mut node, mut shift) = (cow::own(root), u64::BITS - NODE_BITS);
    loop {
        let child = node.child_at(at, shift);
        match &mut node.children[child] {
            Child::Node(next) => node = cow::own(next),
            Child::Bucket(_, bucket) => return bucket,
        }
        shift -= NODE_BITS;
    }
}

#[derive(Debug)]
pub(crate) struct Range<'a, T> {
    stack: Vec<(&'a Node<T>, usize)>,
    bucket: &'a Bucket<T>,
    next: usize,
}

impl<'a, T> Iterator for Range<'a, T> {
    type Item = &'a Item<T>;

    fn next(&mut self) -> Option<&'a Item<T>> {
        loop {
            if let Some(item) = self.bucket.get(self.next) {
                self.next += 1;
                return Some(item);
            }
            let (node, child) = self.stack.last_mut()?;
            match node.children.get(*child) {
                None => drop(self.stack.pop()),
                Some(next) => {
                    *child += 1;
                    match next {
                        Child::Node(node) => self.stack.push((node, 0)),
                        Child::Bucket(_, bucket) => (self.bucket, self.next) = (bucket, 0),
                    }
                }
            }
        }
    }
}

/// An owning, ordered iterator over a view of the directory. It releases each node and bucket as it passes.
/// Dropping the last reference frees the memory, so a walk is best finished or dropped away from the thread
/// that writes.
#[derive(Debug)]
pub(crate) struct Walk<T> {
    root: Option<Arc<Node<T>>>,
    stack: Vec<std::vec::IntoIter<Child<T>>>,
}

impl<T: Clone> Walk<T> {
    pub(crate) fn next_bucket(&mut self) -> Option<Arc<Bucket<T>>> {
        if let Some(root) = self.root.take() {
            self.stack.push(children_of(root));
        }
        loop {
            match self.stack.last_mut()?.next() {
                None => drop(self.stack.pop()),
                Some(Child::Node(node)) => self.stack.push(children_of(node)),
                Some(Child::Bucket(_, bucket)) => return Some(bucket),
            }
        }
    }

    /// Returns the next bucket that only this iterator holds. It skips shared subtrees, so the time to free a
    /// snapshot depends only on the writes made since it was taken.
    pub(crate) fn next_unshared(&mut self) -> Option<Arc<Bucket<T>>> {
        let unshared = |node: Arc<Node<T>>| node.is_unique().then(|| children_of(node));
        self.stack.extend(self.root.take().and_then(unshared));
        loop {
            match self.stack.last_mut()?.next() {
                None => drop(self.stack.pop()),
                Some(Child::Node(node)) => self.stack.extend(unshared(node)),
                Some(Child::Bucket(_, bucket)) if bucket.is_unique() => return Some(bucket),
                Some(Child::Bucket(..)) => {}
            }
        }
    }
}

fn children_of<T: Clone>(node: Arc<Node<T>>) -> std::vec::IntoIter<Child<T>> {
    match Arc::try_unwrap(node) {
        Ok(node) => node.children,
        Err(shared) => shared.children.clone(),
    }
    .into_iter()
}

#[cfg(test)]
mod tests;
