//! The storage of a collection: an indexed sequence of elements (a *row*), shared with every view.
//!
//! ```text
//! inner node ── sums of each child: elements, bytes, hash; and how its first key begins
//!    ├─ inner node ── ...
//!    └─ leaf: up to 64 elements or 2 KiB, side by side in one allocation
//! ```
//!
//! It is a B+ tree (Comer 1979) whose nodes are reference-counted and copied on write. A clone costs one
//! increment, and a later change copies one path, never a million members. Every node counts the elements
//! below it, so elements are found by index (*place*), and in ordered collections by key. The only mutation
//! is [`Tree::splice`], which replaces a range of elements.
//!
//! Leaf boundaries depend on the history, so no reply, hash or stored data may depend on them: [`Sums`] and
//! indexes refer to the whole row. A diff finds the nodes that two trees share by their addresses
//! ([`splices`]).
//!
//! Nodes may hold fewer elements than in a textbook's tree: two neighbours are merged once they together fill
//! half a node. All leaves are equally deep.
#![allow(missing_docs, reason = "some names say it all")]

mod difference;
mod leaf;
mod splice;
mod sums;

use std::cmp::Ordering;
use std::sync::Arc;

pub(crate) use difference::{Splice, splices};
pub use leaf::{Element, Elements, put};
pub(crate) use leaf::{are_elements, is_leaf};
pub(crate) use sums::Sums;

/// The most elements in a leaf, which a change rewrites whole.
pub const LEAF_ELEMENTS_MAX: usize = 64;

/// How many bytes a leaf has at most, unless it is one long element.
pub(crate) const LEAF_BYTES_MAX: usize = 2048;

/// How many children an inner node has at most.
const NODE_CHILDREN_MAX: usize = 64;

/// A sequence of elements. Cloning increments one reference count.
#[derive(Clone, Debug)]
pub(crate) struct Tree {
    root: Child,
}

/// A node, with the summary that its parent keeps.
#[derive(Clone, Debug)]
pub(crate) struct Child {
    node: Node,
    sums: Sums,
    /// The prefix of the subtree's first key: see [`beginning_of`].
    beginning: u64,
}

#[derive(Clone, Debug)]
pub(crate) enum Node {
    Leaf(Arc<[u8]>),
    Inner(Arc<Vec<Child>>),
}

/// A borrowed sequence of elements: a tree, or a leaf stored elsewhere.
#[derive(Clone, Copy, Debug)]
pub struct Row<'a> {
    root: Part<'a>,
    /// `None` for a leaf outside a tree.
    sums: Option<&'a Sums>,
}

#[derive(Clone, Copy, Debug)]
enum Part<'a> {
    Leaf(&'a [u8]),
    Inner(&'a [Child]),
}

impl Tree {
    pub(crate) fn new() -> Self {
        Self::of_leaf(&[])
    }

    /// A tree of one leaf; the elements must fit.
    pub(crate) fn of_leaf(leaf: &[u8]) -> Self {
        Self {
            root: Child::of_leaf(leaf),
        }
    }

    pub(crate) fn row(&self) -> Row<'_> {
        Row {
            root: self.root.node.part(),
            sums: Some(&self.root.sums),
        }
    }

    /// The root, if it is a leaf.
    pub(crate) fn as_leaf(&self) -> Option<&[u8]> {
        match &self.root.node {
            Node::Leaf(leaf) => Some(leaf),
            Node::Inner(_) => None,
        }
    }

    /// Verifies the invariants; O(n), for tests.
    pub(crate) fn check(&self) {
        self.root.check();
    }

    /// The number of inner nodes, which is the number of steps needed to free the tree.
    pub(crate) fn inner_nodes(&self) -> usize {
        self.root.inner_nodes()
    }

    /// Leaves the inner nodes for [`free`].
    pub(crate) fn into_garbage(self, garbage: &mut Vec<Node>) {
        let node = self.root.node;
        garbage.extend(Some(node).filter(Node::is_inner));
    }
}

/// Frees garbage, one inner node at a step. A node that another tree shares takes no step: a copied path has
/// dozens of them for each of its own.
pub(crate) fn free(garbage: &mut Vec<Node>, mut steps: usize) {
    while steps > 0
        && let Some(node) = garbage.pop()
    {
        if let Node::Inner(children) = node
            && let Ok(children) = Arc::try_unwrap(children)
        {
            let nodes = children.into_iter().map(|child| child.node);
            garbage.extend(nodes.filter(Node::is_inner));
            steps -= 1;
        }
    }
}

impl Node {
    fn is_inner(&self) -> bool {
        matches!(self, Self::Inner(_))
    }

    fn part(&self) -> Part<'_> {
        match self {
            Self::Leaf(leaf) => Part::Leaf(leaf),
            Self::Inner(children) => Part::Inner(children),
        }
    }
}

impl Child {
    fn of_leaf(leaf: &[u8]) -> Self {
        Self {
            sums: Sums::of(leaf),
            beginning: beginning_of_leaf(leaf),
            node: Node::Leaf(leaf.into()),
        }
    }

    fn of_children(children: Vec<Self>) -> Self {
        Self {
            sums: sums_of(&children),
            beginning: children.first().map_or(0, |child| child.beginning),
            node: Node::Inner(Arc::new(children)),
        }
    }

    fn inner_nodes(&self) -> usize {
        let Node::Inner(children) = &self.node else {
            return 0;
        };
        // All leaves are equally deep, so a leaf's siblings are leaves.
        let inner = children.iter().take_while(|child| child.node.is_inner());
        1 + inner.map(Self::inner_nodes).sum::<usize>()
    }

    /// Whether the subtree's first key is at most `key`, whose prefix is `beginning`.
    fn begins_by(&self, key: &[u8], beginning: u64) -> bool {
        match self.beginning.cmp(&beginning) {
            Ordering::Less => true,
            Ordering::Greater => false,
            Ordering::Equal => self.node.part().first_key() <= key,
        }
    }
}

fn sums_of(children: &[Child]) -> Sums {
    let sums = children.iter().map(|child| child.sums);
    sums.fold(Sums::NONE, Sums::then)
}

fn beginning_of_leaf(leaf: &[u8]) -> u64 {
    let first = Elements::new(leaf).next();
    first.map_or(0, |element| beginning_of(element.key))
}

/// The first eight bytes of a key as an order-preserving integer.
fn beginning_of(key: &[u8]) -> u64 {
    let mut bytes = [0; 8];
    let len = key.len().min(bytes.len());
    bytes[..len].copy_from_slice(&key[..len]);
    u64::from_be_bytes(bytes)
}

impl<'a> Part<'a> {
    fn first_key(self) -> &'a [u8] {
        match self {
            Self::Leaf(leaf) => Elements::new(leaf)
                .next()
                .map_or(&[], |element| element.key),
            Self::Inner(children) => children
                .first()
                .map_or(&[], |child| child.node.part().first_key()),
        }
    }
}

impl<'a> Row<'a> {
    pub(crate) const EMPTY: Row<'static> = Row::of_leaf(&[]);

    /// The elements of a leaf that lies elsewhere.
    pub(crate) const fn of_leaf(leaf: &'a [u8]) -> Self {
        Self {
            root: Part::Leaf(leaf),
            sums: None,
        }
    }

    pub(crate) fn sums(self) -> Sums {
        match (self.sums, self.root) {
            (Some(sums), _) => *sums,
            (None, Part::Leaf(leaf)) => Sums::of(leaf),
            (None, Part::Inner(children)) => sums_of(children),
        }
    }

    #[inline]
    pub fn len(self) -> u64 {
        match (self.sums, self.root) {
            (Some(sums), _) => sums.count,
            (None, Part::Leaf(leaf)) => Elements::new(leaf).count() as u64,
            (None, Part::Inner(children)) => children.iter().map(|child| child.sums.count).sum(),
        }
    }

    pub fn bytes(self) -> u64 {
        match (self.sums, self.root) {
            (Some(sums), _) => sums.bytes,
            (None, Part::Leaf(leaf)) => leaf.len() as u64,
            (None, Part::Inner(children)) => children.iter().map(|child| child.sums.bytes).sum(),
        }
    }

    pub fn is_empty(self) -> bool {
        matches!(self.root, Part::Leaf([]))
    }

    /// The encoded elements from `place` to the end of their leaf; empty past the last element.
    pub(crate) fn leaf_from(self, mut place: u64) -> &'a [u8] {
        let mut part = self.root;
        loop {
            match part {
                Part::Leaf(leaf) => return &leaf[leaf::offset(leaf, place)..],
                Part::Inner(children) => {
                    let child = children.iter().find(|child| {
                        let is_below = place < child.sums.count;
                        place -= if is_below { 0 } else { child.sums.count };
                        is_below
                    });
                    match child {
                        Some(child) => part = child.node.part(),
                        None => return &[],
                    }
                }
            }
        }
    }

    /// Up to `most` elements from a place on that lie in one leaf, and their number.
    pub(crate) fn piece(self, place: u64, most: u64) -> (&'a [u8], u64) {
        let leaf = self.leaf_from(place);
        let piece = &leaf[..leaf::offset(leaf, most)];
        (piece, Elements::new(piece).count() as u64)
    }

    /// Appends as many elements from `place` on as fit in a leaf, and returns their number. The boundary
    /// depends on the elements alone.
    pub(crate) fn pack(self, place: u64, out: &mut Vec<u8>) -> u64 {
        let mut count = 0;
        for element in self.range(place, place + LEAF_ELEMENTS_MAX as u64) {
            let len = out.len();
            element.put(out);
            if count > 0 && out.len() > LEAF_BYTES_MAX {
                out.truncate(len);
                break;
            }
            count += 1;
        }
        count
    }

    pub fn get(self, place: u64) -> Option<Element<'a>> {
        Elements::new(self.leaf_from(place)).next()
    }

    /// The elements at the indexes `from..to`.
    pub fn range(self, from: u64, to: u64) -> Range<'a> {
        Range {
            row: self,
            next: from,
            end: to,
            leaf: Elements::new(&[]),
        }
    }

    #[inline]
    pub fn iter(self) -> Range<'a> {
        self.range(0, u64::MAX)
    }

    /// The index of `key`, or its insertion point. The row must be sorted by key.
    pub fn search(self, key: &[u8]) -> Result<u64, u64> {
        let beginning = beginning_of(key);
        let (mut part, mut before) = (self.root, 0);
        loop {
            match part {
                Part::Inner(children) => {
                    // The first child is right for whatever comes before its first key, too.
                    let later = children.get(1..).unwrap_or_default();
                    let at = later.partition_point(|child| child.begins_by(key, beginning));
                    let passed = children[..at].iter().map(|child| child.sums.count);
                    before += passed.sum::<u64>();
                    part = children[at].node.part();
                }
                Part::Leaf(leaf) => {
                    for element in Elements::new(leaf) {
                        match element.key.cmp(key) {
                            Ordering::Less => before += 1,
                            Ordering::Equal => return Ok(before),
                            Ordering::Greater => break,
                        }
                    }
                    return Err(before);
                }
            }
        }
    }

    /// The element with `key`. The row must be sorted by key.
    pub(crate) fn find(self, key: &[u8]) -> Option<Element<'a>> {
        let place = self.search(key).ok()?;
        self.get(place)
    }
}

impl PartialEq for Row<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.root.is_same_memory(other.root) || self.iter().eq(other.iter())
    }
}

impl Eq for Row<'_> {}

impl Part<'_> {
    fn is_same_memory(self, other: Part<'_>) -> bool {
        match (self, other) {
            (Part::Leaf(one), Part::Leaf(other)) => std::ptr::eq(one, other),
            (Part::Inner(one), Part::Inner(other)) => std::ptr::eq(one, other),
            _ => false,
        }
    }
}

/// An iterator over neighbouring elements.
#[derive(Clone, Debug)]
pub struct Range<'a> {
    row: Row<'a>,
    next: u64,
    end: u64,
    leaf: Elements<'a>,
}

impl<'a> Iterator for Range<'a> {
    type Item = Element<'a>;

    #[inline]
    fn next(&mut self) -> Option<Element<'a>> {
        if self.next >= self.end {
            return None;
        }
        let element = self.leaf.next().or_else(|| {
            self.leaf = Elements::new(self.row.leaf_from(self.next));
            self.leaf.next()
        });
        self.next += 1;
        element
    }
}

impl Child {
    /// Checks the subtree, and returns its height.
    fn check(&self) -> usize {
        let again = match &self.node {
            Node::Leaf(leaf) => {
                let count = Elements::new(leaf).count();
                assert!(count <= LEAF_ELEMENTS_MAX, "a leaf of {count} elements");
                let len = leaf.len();
                assert!(
                    len <= LEAF_BYTES_MAX || count == 1,
                    "{count} in {len} bytes"
                );
                Self::of_leaf(leaf)
            }
            Node::Inner(children) => {
                assert!(children.len() <= NODE_CHILDREN_MAX);
                assert!(children.iter().all(|child| child.sums.count > 0));
                let mut depths = children.iter().map(Self::check);
                let first = depths.next().expect("a node has a child");
                assert!(depths.all(|depth| depth == first), "leaves of one depth");
                let again = Self::of_children(children.to_vec());
                assert_eq!((again.sums, again.beginning), (self.sums, self.beginning));
                return first + 1;
            }
        };
        assert_eq!((again.sums, again.beginning), (self.sums, self.beginning));
        0
    }
}

#[cfg(test)]
mod tests;
