//! The only mutation of a tree: replacing a range of elements.
//!
//! Most splices stay within one leaf. They move its bytes, and correct the sums on its path. Any other splice
//! descends to the leaves at both ends of the removed range, and drops the subtrees between them whole. On
//! the way back up it splits overfull nodes, merges underfull neighbours, and computes the sums anew.
//!
//! A full leaf is left untouched by an insertion before its first or after its last element: the new elements
//! get a leaf of their own. So a list that grows at its ends has full leaves, and one long element is not
//! copied because of its neighbours. A stream grows just before its head element, so its leaves are split
//! there.

use std::mem::{replace, take};

use triomphe::Arc;

use super::leaf::{Elements, LEAF_BYTES_MAX};
use super::sums::Side;
use super::{Child, Form, NODE_CHILDREN_MAX, Node, ROOT_ELEMENTS_MAX, Sums, Tree};
use super::{beginning_of_leaf, child_at, sums_of};
use crate::collection::element::{Element, Rank};
use crate::collection::stream::packing::LeafBase;
use crate::position::Locator;

/// The initial capacity of a buffer: enough for most elements, so that it is allocated only once.
const BUFFER_BYTES: usize = 256;

/// The hasher, buffers and garbage list that editing a tree needs.
#[derive(Debug)]
pub(crate) struct Tools<'a> {
    pub(crate) locator: &'a Locator,
    /// Large dropped subtrees, to be freed in steps.
    pub(crate) garbage: Vec<Node>,
    packed: Vec<u8>,
    scratch: Vec<u8>,
}

/// The state of one edit, which replaces a range of elements, while it descends a collection's tree.
struct Splicing<'t, 'a> {
    tools: &'t mut Tools<'a>,
    form: Form,
    leaf_elements_max: u64,
}

impl<'a> Tools<'a> {
    pub(crate) fn new(locator: &'a Locator) -> Self {
        Self {
            locator,
            garbage: Vec::new(),
            packed: Vec::new(),
            scratch: Vec::new(),
        }
    }

    pub(super) fn sums_of<'e>(
        &mut self,
        form: Form,
        elements: impl Iterator<Item = Element<'e>>,
    ) -> Sums {
        if !form.is_summed() {
            return Sums::counting(elements.count() as u64);
        }
        let (mut sums, locator, scratch) = (Sums::NONE, self.locator, self.scratch());
        for element in elements {
            form.with_record(&element, locator, scratch, |record| sums.push(record));
        }
        sums
    }

    /// As [`Self::sums_of`], for the first `count` of a leaf's elements.
    #[inline]
    fn sums_in(&mut self, form: Form, elements: Elements<'_>, count: u64) -> Sums {
        match count > 0 && form.is_summed() {
            true => elements.sums(count, self.locator, self.scratch()),
            false => Sums::counting(count),
        }
    }

    #[inline]
    fn scratch(&mut self) -> &mut Vec<u8> {
        self.scratch.clear();
        self.scratch.reserve(BUFFER_BYTES);
        &mut self.scratch
    }
}

impl Tree {
    /// Replaces `removed` elements at `index`. In an ordered collection the caller keeps the order.
    ///
    /// # Panics
    /// If the removed range extends past the end.
    pub(crate) fn splice(
        &mut self,
        index: u64,
        removed: u64,
        fresh: &[Element<'_>],
        tools: &mut Tools<'_>,
    ) {
        let (form, len, end) = (self.form, self.root.sums.count, index + removed);
        assert!(end <= len, "{removed} elements at {index} of {len}");
        let leaf_elements_max = match self.root.node {
            Node::Leaf(_) => ROOT_ELEMENTS_MAX,
            Node::Inner(_) => form.leaf_elements_max(),
        };
        let splicing = &mut Splicing {
            tools,
            form,
            leaf_elements_max,
        };
        let mut level = splicing.splice(&mut self.root, index, end, fresh);
        if !level.is_empty() {
            level.insert(0, replace(&mut self.root, Child::empty()));
            while level.len() > 1 {
                level = grouped(level);
            }
            self.root = level.swap_remove(0);
        }
        // A root with one child adds nothing but a level.
        while let Node::Inner(children) = &self.root.node
            && children.len() < 2
        {
            self.root = children.first().cloned().unwrap_or_else(Child::empty);
        }
    }

    /// Repacks all elements in another in-memory form that has the same encoding.
    pub(crate) fn repack(&mut self, form: Form, tools: &mut Tools<'_>) {
        let old = replace(self, Self::new(form));
        self.splice(0, 0, &Vec::from_iter(old.row().iter()), tools);
    }
}

/// Groups children under as few parents as possible.
fn grouped(mut children: Vec<Child>) -> Vec<Child> {
    let nodes = children.len().div_ceil(NODE_CHILDREN_MAX);
    let size = children.len().div_ceil(nodes);
    let mut level = Vec::with_capacity(nodes);
    while !children.is_empty() {
        let rest = children.split_off(size.min(children.len()));
        children.shrink_to_fit();
        level.push(Child::of_children(replace(&mut children, rest)));
    }
    level
}

impl Splicing<'_, '_> {
    /// Replaces the elements `from..to` of a subtree. If its root overflows, returns the new right siblings.
    fn splice(
        &mut self,
        child: &mut Child,
        from: u64,
        to: u64,
        fresh: &[Element<'_>],
    ) -> Vec<Child> {
        let Node::Inner(children) = &mut child.node else {
            return match self.splice_within(child, from, to, fresh) {
                true => Vec::new(),
                false => self.rebuild(child, from, to, fresh),
            };
        };
        let children = Arc::make_mut(children);
        // At the boundary of two children, an insertion goes to the left one, and a removal to the right one.
        let index = from.saturating_sub((from == to).into());
        let (at, before) = child_at(children, child.sums.count, index);
        let (old, old_memory) = (children[at].sums, children[at].memory_bytes);
        let end = before + old.count;
        let more = self.splice(
            &mut children[at],
            from - before,
            to.min(end) - before,
            fresh,
        );
        let new = children[at].sums;
        let is_underfull = new.count < old.count
            && (new.count == 0 || self.can_join(children, at) || self.can_join(children, at + 1));
        if !more.is_empty() || to > end || is_underfull {
            let more = self.rearrange(children, at, more, to.saturating_sub(end));
            child.recount();
            return more;
        }
        child.sums = child.sums.replaced(before, old, new, |side| match side {
            _ if !self.form.is_summed() => Sums::NONE,
            Side::Before => sums_of(&children[..at]),
            Side::Behind => sums_of(&children[at + 1..]),
        });
        child.memory_bytes = child.memory_bytes - old_memory + children[at].memory_bytes;
        if at == 0 {
            child.beginning = children[0].beginning;
        }
        Vec::new()
    }

    /// Edits a leaf in place, without unpacking the other elements. Returns `false`, and changes nothing, if
    /// the leaf would overflow, or if the edit replaces all elements of a stream's leaf, or its first entry.
    fn splice_within(
        &mut self,
        child: &mut Child,
        from: u64,
        to: u64,
        fresh: &[Element<'_>],
    ) -> bool {
        let (form, tools, len) = (self.form, &mut *self.tools, child.sums.count);
        let Node::Leaf(leaf) = &mut child.node else {
            unreachable!("the caller looked");
        };
        let count = len - (to - from) + fresh.len() as u64;
        let is_entry = |element: &Element<'_>| matches!(element.rank, Rank::Id(_));
        let begins_anew = form == Form::Stream
            && from == 0
            && (to == len || to > 0 && fresh.first().is_some_and(is_entry));
        let is_long = |element: &Element<'_>| form.packed_len(element) > LEAF_BYTES_MAX;
        if begins_anew || count > self.leaf_elements_max.max(len) || fresh.iter().any(is_long) {
            return false;
        }
        let all = Elements::new(form, leaf.packed());
        tools.packed.clear();
        tools.packed.reserve(BUFFER_BYTES * fresh.len().min(1));
        for element in fresh {
            form.pack(element, all.shared, tools.locator, &mut tools.packed);
        }
        let removed = match from == len {
            true => Elements::new(form, &[]),
            false => all.clone().pass(from),
        };
        let behind = removed.clone().pass(to - from);
        let bytes = leaf.packed().len();
        let gone = bytes - removed.rest.len()..bytes - behind.rest.len();
        if !fresh.is_empty() && bytes - gone.len() + tools.packed.len() > LEAF_BYTES_MAX {
            return false;
        }
        let old = tools.sums_in(form, removed, to - from);
        let new = tools.sums_of(form, fresh.iter().copied());
        child.sums = child.sums.replaced(from, old, new, |side| match side {
            Side::Before => tools.sums_in(form, all, from),
            Side::Behind => tools.sums_in(form, behind, len - to),
        });
        leaf.replace(gone, &tools.packed);
        child.memory_bytes = Child::memory_with(leaf);
        if from == 0 {
            child.beginning = beginning_of_leaf(form, leaf.packed());
        }
        true
    }

    /// Replaces elements `from..to` of the leaf `child`. Returns any new leaves to insert after it.
    fn rebuild(
        &mut self,
        child: &mut Child,
        from: u64,
        to: u64,
        fresh: &[Element<'_>],
    ) -> Vec<Child> {
        let (len, all) = (child.sums.count, child.elements(self.form));
        let behind = all.clone().pass(to);
        let is_cut = from == len || self.form == Form::Stream && 2 * from >= len;
        if from > 0 && is_cut {
            let more = self.leaves(&Vec::from_iter(fresh.iter().copied().chain(behind)));
            if from < len {
                self.splice_within(child, from, len, &[]);
            }
            return more;
        }
        let mut leaves = match to {
            0 => self.leaves(fresh),
            _ => {
                let before = all.take(from as usize).chain(fresh.iter().copied());
                self.leaves(&Vec::from_iter(before.chain(behind)))
            }
        };
        let first = (!leaves.is_empty()).then(|| leaves.remove(0));
        let old = replace(child, first.unwrap_or_else(Child::empty));
        if to == 0 && len > 0 {
            leaves.push(old);
        }
        leaves
    }

    /// Packs elements into leaves of about equal size; for a stream, into full leaves.
    fn leaves(&mut self, mut elements: &[Element<'_>]) -> Vec<Child> {
        let (form, count) = (self.form, elements.len());
        let count_max = match count as u64 <= self.leaf_elements_max {
            true => self.leaf_elements_max as usize,
            false => form.leaf_elements_max() as usize,
        };
        let bytes: usize = elements.iter().map(|one| form.packed_len(one)).sum();
        let pieces = (count.div_ceil(count_max).max(1)).max(bytes.div_ceil(LEAF_BYTES_MAX));
        let (count_each, bytes_each) = match form {
            Form::Stream => (count_max, LEAF_BYTES_MAX),
            _ => (count.div_ceil(pieces), bytes.div_ceil(pieces)),
        };
        let mut leaves = Vec::with_capacity(pieces);
        while let Some(first) = elements.first() {
            let (shared, packed) = (LeafBase::of(first), &mut self.tools.packed);
            packed.clear();
            packed.reserve(bytes.min(LEAF_BYTES_MAX));
            if form == Form::Stream {
                shared.pack(packed);
            }
            let mut taken = 0;
            for element in elements.iter().take(count_each) {
                let is_full = packed.len() >= bytes_each
                    || packed.len() + form.packed_len(element) > LEAF_BYTES_MAX;
                if taken > 0 && is_full {
                    break;
                }
                form.pack(element, shared, self.tools.locator, packed);
                taken += 1;
            }
            let sums = self.tools.sums_of(form, elements[..taken].iter().copied());
            leaves.push(Child::of_leaf(form, &self.tools.packed, sums));
            elements = &elements[taken..];
        }
        leaves
    }

    /// Finishes an edit that began in `children[first]`. Inserts the new siblings `more`, removes the next
    /// `removed` elements, and rebalances. Returns the overflow nodes, for the parent to insert.
    fn rearrange(
        &mut self,
        children: &mut Vec<Child>,
        first: usize,
        more: Vec<Child>,
        mut removed: u64,
    ) -> Vec<Child> {
        let mut touched = first..first + more.len() + 1;
        if removed > 0 {
            let mut last = first + 1;
            while children[last].sums.count < removed {
                removed -= children[last].sums.count;
                last += 1;
            }
            let none = self.splice(&mut children[last], 0, removed, &[]);
            assert!(none.is_empty(), "taking out needs no room");
            let between = children.drain(first + 1..last).map(|child| child.node);
            self.tools.garbage.extend(between.filter(Node::is_inner));
            touched.end += 1;
        }
        // Reserve exactly. Doubling the capacity could leave half of the vector unused.
        children.reserve_exact(more.len());
        children.splice(first + 1..first + 1, more);
        for at in touched.clone().rev() {
            if children[at].sums.count == 0 {
                children.remove(at);
            }
        }
        for at in (touched.start..=touched.end).rev() {
            if self.can_join(children, at)
                && let Some(both) = self.joined(&children[at - 1], &children[at])
            {
                children[at - 1] = both;
                children.remove(at);
            }
        }
        if children.len() <= NODE_CHILDREN_MAX {
            return Vec::new();
        }
        let mut nodes = grouped(take(children));
        let Node::Inner(kept) = nodes.remove(0).node else {
            unreachable!("a group is an inner node");
        };
        *children = Arc::unwrap_or_clone(kept);
        nodes
    }

    /// Returns true if a child and the one before it together fill at most half a node.
    #[inline]
    fn can_join(&self, children: &[Child], at: usize) -> bool {
        let Some([one, next]) = children.get(at.wrapping_sub(1)..=at) else {
            return false;
        };
        match (&one.node, &next.node) {
            (Node::Leaf(left), Node::Leaf(right)) => {
                one.sums.count + next.sums.count <= self.form.leaf_elements_max() / 2
                    && left.packed().len() + right.packed().len() <= LEAF_BYTES_MAX / 2
            }
            (Node::Inner(one), Node::Inner(next)) => {
                one.len() + next.len() <= NODE_CHILDREN_MAX / 2
            }
            _ => false,
        }
    }

    /// Merges two sibling nodes. Returns `None` for stream leaves that would not fit into one leaf.
    fn joined(&mut self, one: &Child, next: &Child) -> Option<Child> {
        if let (Node::Inner(one), Node::Inner(next)) = (&one.node, &next.node) {
            return Some(Child::of_children([&one[..], &next[..]].concat()));
        }
        let both = one.elements(self.form).chain(next.elements(self.form));
        let [leaf] = self.leaves(&Vec::from_iter(both)).try_into().ok()?;
        Some(leaf)
    }
}
