//! One node of the trie: how its buckets are split, joined and taken out.

use std::cmp::Ordering;
use std::ops::RangeInclusive;

use triomphe::Arc;

use super::bucket::{Copies, own};
use super::{Bucket, Child, NODE_BITS, NODE_WIDTH, Node};
use crate::limits::{BUCKET_ITEMS_JOIN, BUCKET_ITEMS_MAX};
use crate::position::Position;

impl<T: Clone> Node<T> {
    pub(super) fn child_at(&self, at: Position, shift: u32) -> usize {
        usize::from(self.index[(at.0 >> shift) as usize % NODE_WIDTH])
    }

    /// Puts the bucket `child` under a new trie node, so that it can be split. That is needed when only one
    /// entry of `index` points to the bucket.
    pub(super) fn deepen(&mut self, child: usize) {
        let bucket = self.children[child].clone();
        assert!(matches!(bucket, Child::Bucket(..)), "a node is deepened");
        let below = Node {
            index: [0; NODE_WIDTH],
            children: vec![bucket],
        };
        self.children[child] = Child::Node(Arc::new(below));
    }

    /// Splits the bucket `child` in two, by the first bit in which its items' positions may differ.
    pub(super) fn split(&mut self, child: usize, copies: &mut Copies<T>) {
        let Child::Bucket(depth, bucket) = &mut self.children[child] else {
            unreachable!("only a bucket is split");
        };
        let items = own(bucket, copies).rearrange(copies);
        let bit = u64::BITS - 1 - u32::from(*depth);
        let cut = items.partition_point(|item| item.position.0 >> bit & 1 == 0);
        let right = items.split_off(cut);
        items.shrink_to_fit();
        *depth += 1;
        let right = Child::Bucket(*depth, Arc::new(Bucket::of(right)));
        self.children.insert(child + 1, right);
        let run = self.run(child);
        let middle = run.start + run.len() / 2;
        for (position, index) in self.index.iter_mut().enumerate() {
            let old = usize::from(*index);
            if old > child || (old == child && position >= middle) {
                *index += 1;
            }
        }
    }

    /// Returns the range of `index` entries that point to a child.
    pub(super) fn run(&self, child: usize) -> std::ops::Range<usize> {
        let start = self.index.partition_point(|&at| usize::from(at) < child);
        let end = self.index.partition_point(|&at| usize::from(at) <= child);
        start..end
    }

    pub(super) fn remove(
        &mut self,
        at: Position,
        shift: u32,
        order: &impl Fn(&T) -> Ordering,
        copies: &mut Copies<T>,
    ) -> T {
        let child = self.child_at(at, shift);
        let removed;
        match &mut self.children[child] {
            Child::Node(next) => {
                let next = Arc::make_mut(next);
                removed = next.remove(at, shift - NODE_BITS, order, copies);
                let alone = matches!(next.children[..], [Child::Bucket(..)]);
                if alone && let Some(bucket) = next.children.pop() {
                    self.children[child] = bucket;
                }
            }
            Child::Bucket(depth, bucket) => {
                let bucket = own(bucket, copies);
                let Ok(index) = bucket.search(*depth, at, order) else {
                    unreachable!("the caller found it");
                };
                removed = bucket.remove(index);
            }
        }
        self.maybe_join(child, copies);
        removed
    }

    /// Moves the items in a range of positions to `taken`, and returns their number.
    /// `low` is the first position below this node.
    pub(super) fn take_range(
        &mut self,
        low: u64,
        shift: u32,
        range: &RangeInclusive<u64>,
        taken: &mut Vec<Child<T>>,
        copies: &mut Copies<T>,
    ) -> u64 {
        let (first, last) = (*range.start(), *range.end());
        let mut removed = 0;
        for child in 0..self.children.len() {
            let run = self.run(child);
            let low = low | (run.start as u64) << shift;
            let width = (run.len() as u64 - 1) << shift | ((1 << shift) - 1);
            if low | width < first || low > last {
                continue;
            }
            let is_whole = first <= low && low | width <= last;
            let index = &mut self.children[child];
            match index {
                Child::Node(next) if !is_whole => {
                    let next = Arc::make_mut(next);
                    removed += next.take_range(low, shift - NODE_BITS, range, taken, copies);
                    if matches!(next.children[..], [Child::Bucket(..)])
                        && let Some(bucket) = next.children.pop()
                    {
                        *index = bucket;
                    }
                }
                Child::Bucket(_, bucket) if !is_whole => {
                    let all = own(bucket, copies).rearrange(copies);
                    let from = all.partition_point(|item| item.position.0 < first);
                    let to = all.partition_point(|item| item.position.0 <= last);
                    let items: Vec<_> = all.drain(from..to).collect();
                    removed += items.len() as u64;
                    taken.push(Child::Bucket(0, Arc::new(Bucket::of(items))));
                }
                _ => {
                    removed += index.count();
                    let depth = width.leading_zeros() as u8;
                    let bucket = Arc::new(Bucket::of(Vec::new()));
                    taken.push(std::mem::replace(index, Child::Bucket(depth, bucket)));
                }
            }
        }
        // Iterate backwards, since merging two buckets renumbers the later children.
        for child in (0..self.children.len()).rev() {
            if child < self.children.len() && matches!(self.children[child], Child::Bucket(..)) {
                self.maybe_join(child, copies);
            }
        }
        removed
    }

    /// Repeatedly merges a bucket with its buddy (the other half of its range) while both are small and
    /// unshared.
    fn maybe_join(&mut self, mut child: usize, copies: &mut Copies<T>) {
        loop {
            let run = self.run(child);
            if run.len() == NODE_WIDTH {
                return;
            }
            let other = usize::from(self.index[run.start ^ run.len()]);
            let (left, right) = (child.min(other), child.max(other));
            if !self.can_join(left, right) {
                return;
            }
            let Child::Bucket(_, bucket) = self.children.remove(right) else {
                unreachable!("checked above");
            };
            let taken = std::mem::take(Arc::unwrap_or_clone(bucket).rearrange(copies));
            let Child::Bucket(depth, bucket) = &mut self.children[left] else {
                unreachable!("checked above");
            };
            *depth -= 1;
            let items = Arc::make_mut(bucket).rearrange(copies);
            items.reserve_exact(taken.len());
            items.extend(taken);
            for index in &mut self.index {
                if usize::from(*index) > left {
                    *index -= 1;
                }
            }
            child = left;
        }
    }

    fn can_join(&self, left: usize, right: usize) -> bool {
        match (&self.children[left], &self.children[right]) {
            (Child::Bucket(left_depth, left), Child::Bucket(right_depth, right)) => {
                left_depth == right_depth
                    && left.len() + right.len() <= BUCKET_ITEMS_JOIN
                    && Arc::strong_count(left) == 1
                    && Arc::strong_count(right) == 1
            }
            _ => false,
        }
    }

    pub(super) fn check(&self, prefix: u64, shift: u32) -> u64 {
        let mut counted = 0;
        for (number, child) in self.children.iter().enumerate() {
            let run = self.run(number);
            assert!(run.len().is_power_of_two(), "a run of {}", run.len());
            assert_eq!(run.start % run.len(), 0, "a run must be aligned");
            let low = prefix | (run.start as u64) << shift;
            match child {
                Child::Node(node) => {
                    assert_eq!(run.len(), 1, "a node has one place");
                    counted += node.check(low, shift - NODE_BITS);
                }
                Child::Bucket(depth, bucket) => {
                    let width = (run.len() as u64 - 1) << shift | ((1 << shift) - 1);
                    assert_eq!(
                        u32::from(*depth),
                        width.leading_zeros(),
                        "the depth of a bucket"
                    );
                    let len = bucket.len();
                    assert!(len <= BUCKET_ITEMS_MAX || *depth == 64, "{len} items");
                    assert!(
                        bucket.items().is_sorted_by_key(|item| item.position),
                        "items are sorted"
                    );
                    for item in bucket.items() {
                        assert!(item.position.0 ^ low <= width, "an item in a wrong bucket");
                    }
                    counted += len as u64;
                }
            }
        }
        counted
    }
}

impl<T> Child<T> {
    pub(super) fn count(&self) -> u64 {
        match self {
            Self::Node(node) => node.children.iter().map(Self::count).sum(),
            Self::Bucket(_, bucket) => bucket.len() as u64,
        }
    }
}
