//! Reading a tree: by index, by sort key, by name, and as encoded chunks.

use super::{Child, Elements, Form, Part, Sums, beginning_of, child_at};
use crate::collection::element::{Element, Rank};
use crate::collection::word::Word;
use crate::position::Locator;

/// The most elements in one chunk of a snapshot, a slot move or a transfer of a key to another shard.
pub const PIECE_ELEMENTS_MAX: usize = 64;

/// The most encoded bytes in one chunk of elements, unless the chunk is a single long element.
const PIECE_BYTES_MAX: u64 = 2048;

/// A borrowed sequence of a collection's elements: a B-tree, or a single leaf stored outside one.
#[derive(Clone, Copy, Debug)]
pub struct Row<'a> {
    pub(super) form: Form,
    pub(super) root: Part<'a>,
    pub(super) sums: Sums,
}

impl<'a> Row<'a> {
    pub(crate) const EMPTY: Row<'static> = Row::of_leaf(Form::Values, &[], Sums::NONE);

    /// Wraps a leaf that is stored outside a tree, such as an inline collection.
    pub(crate) const fn of_leaf(form: Form, packed: &'a [u8], sums: Sums) -> Self {
        let root = Part::Leaf(packed);
        Self { form, root, sums }
    }

    #[inline]
    pub(crate) fn form(self) -> Form {
        self.form
    }

    #[inline]
    pub(crate) fn sums(self) -> Sums {
        self.sums
    }

    #[inline]
    pub fn len(self) -> u64 {
        self.sums.count
    }

    #[inline]
    pub fn bytes(self) -> u64 {
        self.sums.bytes
    }

    #[inline]
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Returns the elements from `index` to the end of their leaf; none past the last element.
    fn leaf_from(self, mut index: u64) -> Elements<'a> {
        let (mut part, mut len) = (self.root, self.len());
        if index >= len {
            return Elements::new(self.form, &[]);
        }
        loop {
            match part {
                Part::Leaf(packed) => return Elements::new(self.form, packed).pass(index),
                Part::Inner(children) => {
                    let (at, before) = child_at(children, len, index);
                    (part, len) = (children[at].node.part(), children[at].sums.count);
                    index -= before;
                }
            }
        }
    }

    pub fn get(self, index: u64) -> Option<Element<'a>> {
        self.leaf_from(index).next()
    }

    #[inline]
    pub fn range(self, from: u64, to: u64) -> Range<'a> {
        Range {
            row: self,
            next: from,
            end: to.min(self.len()),
            leaf: Elements::new(self.form, &[]),
        }
    }

    #[inline]
    pub fn iter(self) -> Range<'a> {
        self.range(0, u64::MAX)
    }

    /// Returns the index of the element with this sort key, or its insertion point, in sorted elements.
    #[inline]
    pub fn search(self, rank: Rank, name: &[u8]) -> Result<u64, u64> {
        self.seek(rank, name).map(|(index, _)| index)
    }

    /// Returns the index of the first element that sorts at or after `(rank, name)`, in sorted elements.
    #[inline]
    pub fn lower_bound(self, rank: Rank, name: &[u8]) -> u64 {
        self.search(rank, name).unwrap_or_else(|index| index)
    }

    /// As [`Self::search`], but also returns the element.
    pub fn seek(self, rank: Rank, name: &[u8]) -> Result<(u64, Element<'a>), u64> {
        let (mut part, mut len, mut before) = (self.root, self.len(), 0);
        loop {
            match part {
                Part::Inner(children) => {
                    let at = self.child_with(children, rank, name);
                    let count = |some: &[Child]| some.iter().map(|one| one.sums.count).sum::<u64>();
                    before += match at < children.len() / 2 {
                        true => count(&children[..at]),
                        false => len - count(&children[at..]),
                    };
                    (part, len) = (children[at].node.part(), children[at].sums.count);
                }
                Part::Leaf(packed) => {
                    return match Elements::new(self.form, packed).search(rank, name) {
                        Ok((index, element)) => Ok((before + index, element)),
                        Err(index) => Err(before + index),
                    };
                }
            }
        }
    }

    /// Returns the element that has this sort key. The elements must be sorted.
    pub(crate) fn find(self, rank: Rank, name: &[u8]) -> Option<Element<'a>> {
        let mut part = self.root;
        loop {
            match part {
                Part::Inner(children) => {
                    part = children[self.child_with(children, rank, name)].node.part();
                }
                Part::Leaf(packed) => {
                    let found = Elements::new(self.form, packed).search(rank, name);
                    return found.ok().map(|(_, element)| element);
                }
            }
        }
    }

    /// Returns the index of the last child whose first key is at most the sort key, or 0 if there is none.
    #[inline]
    fn child_with(self, children: &[Child], rank: Rank, name: &[u8]) -> usize {
        let beginning = beginning_of(rank, name);
        // Compare the cached eight-byte key prefixes first, and read leaves only to break a tie. A binary
        // search would wait for each of its cache misses in turn.
        let is_before = |child: &&Child| child.beginning <= beginning;
        let at = children[1..].iter().filter(is_before).count();
        if children[at].beginning != beginning {
            return at;
        }
        children[1..=at].partition_point(|child| {
            child.beginning < beginning
                || (child.elements(self.form).next())
                    .is_some_and(|first| first.compare(rank, name).is_le())
        })
    }

    /// Searches linearly for a member or field, and returns its index and element.
    pub(crate) fn find_name(self, name: &[u8]) -> Option<(u64, Element<'a>)> {
        let (name, mut before) = (Word::of(name), 0);
        while before < self.len() {
            match self.leaf_from(before).find_name(name) {
                Ok((index, element)) => return Some((before + index, element)),
                Err(count) => before += count,
            }
        }
        None
    }

    /// Appends the [encoding](crate::collection::encoding) of the elements at the indexes `from..to`.
    pub fn encode(self, from: u64, to: u64, locator: &Locator, out: &mut Vec<u8>) {
        let mut scratch = Vec::new();
        for element in self.range(from, to) {
            (self.form).with_record(&element, locator, &mut scratch, |record| record.put(out));
        }
    }

    /// Appends up to `most` encoded elements from index `index` on, as many as fit in one chunk, and returns
    /// their number. The chunk boundary depends only on the elements, not on the tree's shape.
    pub(crate) fn encode_piece(
        self,
        index: u64,
        most: u64,
        locator: &Locator,
        out: &mut Vec<u8>,
    ) -> u64 {
        let (mut count, mut bytes, mut scratch) = (0, 0, Vec::with_capacity(128));
        for element in self.range(index, index + most.min(PIECE_ELEMENTS_MAX as u64)) {
            let is_put = (self.form).with_record(&element, locator, &mut scratch, |record| {
                bytes += record.encoded_len();
                (count == 0 || bytes <= PIECE_BYTES_MAX).then(|| record.put(out))
            });
            if is_put.is_none() {
                break;
            }
            count += 1;
        }
        count
    }
}

impl PartialEq for Row<'_> {
    fn eq(&self, other: &Self) -> bool {
        let is_same_memory = match (self.root, other.root) {
            (Part::Leaf(one), Part::Leaf(other)) => std::ptr::eq(one, other),
            (Part::Inner(one), Part::Inner(other)) => std::ptr::eq(one, other),
            _ => false,
        };
        is_same_memory || self.sums == other.sums && self.iter().eq(other.iter())
    }
}

impl Eq for Row<'_> {}

#[derive(Clone, Debug)]
pub struct Range<'a> {
    row: Row<'a>,
    next: u64,
    end: u64,
    leaf: Elements<'a>,
}

impl Range<'_> {
    /// Returns true if the next element is the first of a leaf, or of the range.
    pub(crate) fn is_between_leaves(&self) -> bool {
        self.leaf.rest.is_empty()
    }
}

impl<'a> Iterator for Range<'a> {
    type Item = Element<'a>;

    #[inline]
    fn next(&mut self) -> Option<Element<'a>> {
        if self.next >= self.end {
            return None;
        }
        if self.leaf.rest.is_empty() {
            self.leaf = self.row.leaf_from(self.next);
        }
        self.next += 1;
        self.leaf.next()
    }

    #[inline]
    fn size_hint(&self) -> (usize, Option<usize>) {
        let len = self.end.saturating_sub(self.next) as usize;
        (len, Some(len))
    }
}
