//! The only mutation of a tree: replacing a range of elements.
//!
//! A splice descends to the leaves at both ends of the removed range, and drops the subtrees between them
//! whole. On the way back up it recomputes the sums, splits overfull nodes, and merges underfull neighbours.
//!
//! A leaf that is full stays as it is when something comes before its first or behind its last element:
//! the newcomers get a leaf of their own. So a list that grows at its ends has full leaves, and one long
//! element is not copied because of its neighbours.

use std::mem::{replace, take};
use std::sync::Arc;

use super::leaf::{Elements, offset};
use super::{
    Child, LEAF_BYTES_MAX, LEAF_ELEMENTS_MAX, NODE_CHILDREN_MAX, Node, Sums, Tree,
    beginning_of_leaf, sums_of,
};

impl Tree {
    /// Replaces `removed` elements at `place` by leaf-encoded ones. In an ordered collection the caller keeps
    /// the order. Large dropped subtrees become garbage, to be freed in steps.
    ///
    /// # Panics
    /// If the removed range extends past the end.
    pub(crate) fn splice(
        &mut self,
        place: u64,
        removed: u64,
        fresh: &[u8],
        garbage: &mut Vec<Node>,
    ) {
        let (len, end) = (self.root.sums.count, place + removed);
        assert!(end <= len, "{removed} elements at {place} of {len}");
        let mut level = self.root.splice(place, end, fresh, garbage);
        if !level.is_empty() {
            level.insert(0, replace(&mut self.root, Child::of_leaf(&[])));
            while level.len() > 1 {
                level = grouped(level);
            }
            self.root = level.swap_remove(0);
        }
        // A root with one child adds nothing but a level.
        while let Node::Inner(children) = &self.root.node
            && children.len() < 2
        {
            let only = children.first().cloned();
            self.root = only.unwrap_or_else(|| Child::of_leaf(&[]));
        }
    }
}

/// Groups children under as few parents as possible.
fn grouped(mut children: Vec<Child>) -> Vec<Child> {
    let nodes = children.len().div_ceil(NODE_CHILDREN_MAX);
    let size = children.len().div_ceil(nodes);
    let mut level = Vec::with_capacity(nodes);
    while !children.is_empty() {
        let rest = children.split_off(size.min(children.len()));
        level.push(Child::of_children(replace(&mut children, rest)));
    }
    level
}

/// Leaves of about equal size with these elements.
fn leaves(parts: [&[u8]; 3]) -> Vec<Child> {
    let count: usize = parts.iter().map(|part| Elements::new(part).count()).sum();
    let bytes: usize = parts.iter().map(|part| part.len()).sum();
    let pieces = count
        .div_ceil(LEAF_ELEMENTS_MAX)
        .max(bytes.div_ceil(LEAF_BYTES_MAX))
        .max(1);
    let (count_each, bytes_each) = (count.div_ceil(pieces), bytes.div_ceil(pieces));
    let (mut leaves, mut leaf, mut held) = (Vec::new(), Vec::new(), 0);
    for mut part in parts {
        while !part.is_empty() {
            let (element, rest) = part.split_at(offset(part, 1));
            part = rest;
            let is_full = held >= count_each
                || leaf.len() >= bytes_each
                || leaf.len() + element.len() > LEAF_BYTES_MAX;
            if held > 0 && is_full {
                leaves.push(Child::of_leaf(&take(&mut leaf)));
                held = 0;
            }
            leaf.extend_from_slice(element);
            held += 1;
        }
    }
    leaves.push(Child::of_leaf(&leaf));
    leaves
}

impl Child {
    /// Splices this subtree. Returns any overflow as new right siblings.
    fn splice(&mut self, from: u64, to: u64, fresh: &[u8], garbage: &mut Vec<Node>) -> Vec<Self> {
        match &mut self.node {
            Node::Leaf(_) => self.splice_leaf(from, to, fresh),
            Node::Inner(children) => {
                let children = Arc::make_mut(children);
                let more = splice_children(children, from, to, fresh, garbage);
                self.sums = sums_of(children);
                self.beginning = children.first().map_or(0, |child| child.beginning);
                more
            }
        }
    }

    fn splice_leaf(&mut self, from: u64, to: u64, fresh: &[u8]) -> Vec<Self> {
        let Node::Leaf(old) = &mut self.node else {
            unreachable!("the caller looked");
        };
        let start = offset(old, from);
        let end = start + offset(&old[start..], to - from);
        let count = self.sums.count - (to - from) + Elements::new(fresh).count() as u64;
        let bytes = old.len() - (end - start) + fresh.len();
        if count <= LEAF_ELEMENTS_MAX as u64 && (bytes <= LEAF_BYTES_MAX || count == 1) {
            if fresh.len() == end - start
                && let Some(leaf) = Arc::get_mut(old)
            {
                leaf[start..end].copy_from_slice(fresh);
                self.sums = Sums::of(leaf);
                self.beginning = beginning_of_leaf(leaf);
            } else {
                *self = Self::of_leaf(&[&old[..start], fresh, &old[end..]].concat());
            }
            return Vec::new();
        }
        let is_at_an_end = from == to && (start == 0 || start == old.len()) && !old.is_empty();
        if is_at_an_end && start == old.len() {
            return leaves([fresh, &[], &[]]);
        }
        if is_at_an_end {
            let mut more = leaves([fresh, &[], &[]]);
            let first = more.remove(0);
            more.push(replace(self, first));
            return more;
        }
        let mut more = leaves([&old[..start], fresh, &old[end..]]);
        *self = more.remove(0);
        more
    }

    fn can_join(&self, next: &Self) -> bool {
        match (&self.node, &next.node) {
            (Node::Leaf(_), Node::Leaf(_)) => {
                let count = self.sums.count + next.sums.count;
                let bytes = self.sums.bytes + next.sums.bytes;
                count <= LEAF_ELEMENTS_MAX as u64 / 2 && bytes <= LEAF_BYTES_MAX as u64 / 2
            }
            (Node::Inner(one), Node::Inner(next)) => {
                one.len() + next.len() <= NODE_CHILDREN_MAX / 2
            }
            _ => false,
        }
    }

    fn join(&mut self, next: Self) {
        self.sums = self.sums.then(next.sums);
        match (&mut self.node, next.node) {
            (Node::Leaf(one), Node::Leaf(next)) => *one = [&one[..], &next[..]].concat().into(),
            (Node::Inner(one), Node::Inner(next)) => {
                Arc::make_mut(one).extend(next.iter().cloned());
            }
            _ => panic!("two nodes of different depths"),
        }
    }
}

fn splice_children(
    children: &mut Vec<Child>,
    from: u64,
    to: u64,
    fresh: &[u8],
    garbage: &mut Vec<Node>,
) -> Vec<Child> {
    // At the boundary of two children, an insertion goes to the first, and a removal begins in the second.
    let (mut first, mut before) = (0, 0);
    while let Some(child) = children.get(first) {
        let end = before + child.sums.count;
        if end > from || (end == from && from == to) {
            break;
        }
        (first, before) = (first + 1, end);
    }
    let (mut last, mut last_start) = (first, before);
    while last_start + children[last].sums.count < to {
        last_start += children[last].sums.count;
        last += 1;
    }
    let first_end = before + children[first].sums.count;
    let more = children[first].splice(from - before, to.min(first_end) - before, fresh, garbage);
    let mut touched = first..first + more.len() + 1;
    if last > first {
        let none = children[last].splice(0, to - last_start, &[], garbage);
        assert!(none.is_empty(), "taking out needs no room");
        let between = children.drain(first + 1..last).map(|child| child.node);
        garbage.extend(between.filter(Node::is_inner));
        touched.end += 1;
    }
    children.splice(first + 1..first + 1, more);
    for at in touched.clone().rev() {
        if children[at].sums.count == 0 {
            children.remove(at);
        }
    }
    for at in (touched.start.saturating_sub(1)..touched.end).rev() {
        if at + 1 < children.len() && children[at].can_join(&children[at + 1]) {
            let next = children.remove(at + 1);
            children[at].join(next);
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
