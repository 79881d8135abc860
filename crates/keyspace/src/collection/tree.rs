//! The storage of a collection: an indexed sequence of elements (a *row*), shared with every view.
//!
//! ```text
//! inner node ── sums of each child: elements, bytes, hash; and how its first key begins
//!    ├─ inner node ── ...
//!    └─ leaf: a few dozen elements or 2 KiB, packed side by side in one allocation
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

mod difference;
mod form;
mod leaf;
mod row;
mod splice;
mod sums;

use triomphe::Arc;

use super::element::{Element, Rank};
use super::word::Word;
use crate::compaction::Compaction;
use crate::position::Locator;
use leaf::{LEAF_BYTES_MAX, Leaf};

pub use difference::{Splice, splices_within};
pub(crate) use difference::{shared_len, splices};
pub(crate) use form::Form;
pub(crate) use leaf::Elements;
pub use row::{PIECE_ELEMENTS_MAX, Range, Row};
pub(crate) use splice::Tools;
pub(crate) use sums::Sums;

/// The most elements in a tree that is a single leaf. The leaves of larger trees never hold more.
const ROOT_ELEMENTS_MAX: u64 = 128;

/// How many children an inner node has at most. A search or an edit reads about half of them.
const NODE_CHILDREN_MAX: usize = 32;

/// A sequence of elements. Cloning increments one reference count.
#[derive(Clone, Debug)]
pub(crate) struct Tree {
    root: Child,
    form: Form,
}

/// A B-tree node, with the element count, size, hash and first key that its parent keeps for it.
#[derive(Clone, Debug)]
pub(crate) struct Child {
    node: Node,
    sums: Sums,
    /// The prefix of the subtree's first key: see [`beginning_of`].
    beginning: u64,
    /// The memory of the subtree, plus this struct. It depends on the order of past edits.
    memory_bytes: u64,
}

#[derive(Clone, Debug)]
pub(crate) enum Node {
    Leaf(Leaf),
    Inner(Arc<Vec<Child>>),
}

#[derive(Clone, Copy, Debug)]
enum Part<'a> {
    Leaf(&'a [u8]),
    Inner(&'a [Child]),
}

impl Tree {
    pub(crate) fn new(form: Form) -> Self {
        let root = Child::empty();
        Self { root, form }
    }

    /// Creates an owned tree from a borrowed one. It copies only the root, and shares the other nodes.
    pub(crate) fn of_row(row: Row<'_>) -> Self {
        let (form, root) = match row.root {
            Part::Leaf(packed) => (row.form, Child::of_leaf(row.form, packed, row.sums)),
            Part::Inner(children) => (row.form, Child::of_children(children.to_vec())),
        };
        Self { root, form }
    }

    #[inline]
    pub(crate) fn form(&self) -> Form {
        self.form
    }

    #[inline]
    pub(crate) fn row(&self) -> Row<'_> {
        Row {
            form: self.form,
            root: self.root.node.part(),
            sums: self.root.sums,
        }
    }

    #[inline]
    pub(crate) fn as_leaf(&self) -> Option<&[u8]> {
        match &self.root.node {
            Node::Leaf(leaf) => Some(leaf.packed()),
            Node::Inner(_) => None,
        }
    }

    #[inline]
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.root.memory_bytes
    }

    pub(crate) fn check(&self, locator: &Locator) {
        self.root.check(self.form, &mut Tools::new(locator));
    }

    /// Returns the number of inner nodes, which is the number of steps needed to free the tree.
    pub(crate) fn inner_nodes(&self) -> usize {
        self.root.inner_nodes()
    }

    /// Does one slice of defragmentation, moving nodes to new allocations. Returns true when finished. A
    /// collection may have several trees: `first` is the number of elements in those before this one.
    pub(crate) fn compact(&mut self, first: u64, pass: &mut Compaction) -> bool {
        self.root.compact(first, pass)
    }

    /// Pushes the root onto `garbage` if it is an inner node, so that [`free`] can release it in steps.
    pub(crate) fn into_garbage(self, garbage: &mut Vec<Node>) {
        let node = self.root.node;
        garbage.extend(Some(node).filter(Node::is_inner));
    }
}

/// Frees up to `steps` inner nodes from `garbage`, and returns the number of unused steps. Dropping a node
/// that another tree still shares costs no step, since each copy-on-write leaves dozens of those.
pub(crate) fn free(garbage: &mut Vec<Node>, mut steps: usize) -> usize {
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
    steps
}

impl Node {
    fn is_inner(&self) -> bool {
        matches!(self, Self::Inner(_))
    }

    #[inline]
    fn part(&self) -> Part<'_> {
        match self {
            Self::Leaf(leaf) => Part::Leaf(leaf.packed()),
            Self::Inner(children) => Part::Inner(children),
        }
    }
}

impl Child {
    fn empty() -> Self {
        Self::of_leaf(Form::Values, &[], Sums::NONE)
    }

    fn of_leaf(form: Form, packed: &[u8], sums: Sums) -> Self {
        let leaf = Leaf::of([packed, &[], &[]]);
        Self {
            sums,
            beginning: beginning_of_leaf(form, packed),
            memory_bytes: Self::memory_with(&leaf),
            node: Node::Leaf(leaf),
        }
    }

    fn of_children(children: Vec<Self>) -> Self {
        let mut parent = Self {
            node: Node::Inner(Arc::new(children)),
            sums: Sums::NONE,
            beginning: 0,
            memory_bytes: 0,
        };
        parent.recount();
        parent
    }

    /// Computes the summary of an inner node from its children.
    fn recount(&mut self) {
        if let Node::Inner(children) = &self.node {
            self.sums = sums_of(children);
            self.beginning = children.first().map_or(0, |child| child.beginning);
            let below = children.iter().map(|child| child.memory_bytes);
            self.memory_bytes = 2 * size_of::<Self>() as u64 + below.sum::<u64>();
        }
    }

    #[inline]
    fn memory_with(leaf: &Leaf) -> u64 {
        (size_of::<Self>() + leaf.memory_bytes()) as u64
    }

    /// Returns the elements of the subtree's first leaf.
    fn elements(&self, form: Form) -> Elements<'_> {
        match &self.node {
            Node::Leaf(leaf) => Elements::new(form, leaf.packed()),
            Node::Inner(children) => children[0].elements(form),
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

    fn compact(&mut self, mut first: u64, pass: &mut Compaction) -> bool {
        let (count, end) = (self.sums.count, first + self.sums.count);
        if end <= pass.elements_done {
            return true;
        }
        if !pass.has_time() {
            return false;
        }
        match &mut self.node {
            Node::Leaf(leaf) => leaf.compact(count, pass),
            Node::Inner(counted) => match Arc::get_mut(counted) {
                None => pass.skip(count),
                Some(children) => {
                    for child in children.iter_mut() {
                        if !child.compact(first, pass) {
                            return false;
                        }
                        first += child.sums.count;
                    }
                    if pass.admit(0, size_of_val(&children[..])) {
                        *counted = Arc::new(Vec::from_iter(children.drain(..)));
                    }
                }
            },
        }
        pass.elements_done = end;
        true
    }

    /// Checks the subtree, and returns its height.
    fn check(&self, form: Form, tools: &mut Tools<'_>) -> usize {
        let (sums, beginning, memory_bytes, height) = match &self.node {
            Node::Leaf(leaf) => {
                let (sums, len) = (
                    tools.sums_of(form, self.elements(form)),
                    leaf.packed().len(),
                );
                assert!(sums.count <= ROOT_ELEMENTS_MAX, "{sums:?}");
                assert!(len <= LEAF_BYTES_MAX || sums.count == 1, "{len}: {sums:?}");
                let beginning = beginning_of_leaf(form, leaf.packed());
                (sums, beginning, Self::memory_with(leaf), 0)
            }
            Node::Inner(children) => {
                assert!(children.len() <= NODE_CHILDREN_MAX);
                assert!(children.iter().all(|child| child.sums.count > 0));
                let mut depths = children.iter().map(|child| child.check(form, tools));
                let first = depths.next().expect("a node has a child");
                assert!(depths.all(|depth| depth == first), "leaves of one depth");
                let again = Self::of_children(children.to_vec());
                (again.sums, again.beginning, again.memory_bytes, first + 1)
            }
        };
        assert_eq!(
            (sums, beginning, memory_bytes),
            (self.sums, self.beginning, self.memory_bytes)
        );
        height
    }
}

fn sums_of(children: &[Child]) -> Sums {
    let sums = children.iter().map(|child| child.sums);
    sums.fold(Sums::NONE, Sums::then)
}

/// Finds the child that contains element `index`. Returns its index and the number of elements before it.
/// `len` is the children's total, which lets the search start from the nearer end.
#[inline]
fn child_at(children: &[Child], len: u64, index: u64) -> (usize, u64) {
    if index < len / 2 {
        let (mut at, mut before) = (0, 0);
        while before + children[at].sums.count <= index {
            (at, before) = (at + 1, before + children[at].sums.count);
        }
        return (at, before);
    }
    let (mut at, mut before) = (children.len(), len);
    while before > index {
        (at, before) = (at - 1, before - children[at - 1].sums.count);
    }
    (at, before)
}

fn beginning_of_leaf(form: Form, packed: &[u8]) -> u64 {
    let beginning = |first: Element<'_>| match first.name {
        Word::Text(name) => beginning_of(first.rank, name),
        Word::Integer(_) => beginning_of(first.rank, &[]),
    };
    Elements::new(form, packed).next().map_or(0, beginning)
}

/// Returns an eight-byte prefix of a sort key, as an integer that preserves the order of keys.
#[inline]
fn beginning_of(rank: Rank, name: &[u8]) -> u64 {
    match rank {
        // The top byte stays zero, so entries sort before the stream's metadata keys.
        Rank::Id(id) => id.ms.min(u64::MAX >> 8),
        Rank::Hash(hash) => hash.into(),
        Rank::Score(rank) => rank,
        Rank::None => {
            let mut bytes = [0; 8];
            let len = name.len().min(bytes.len());
            bytes[..len].copy_from_slice(&name[..len]);
            u64::from_be_bytes(bytes)
        }
    }
}

#[cfg(test)]
mod tests;
