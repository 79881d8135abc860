//! A copy-on-write B+ tree from terms to their postings.
//!
//! A clone shares all nodes, and a later write copies only its path. So a search takes its snapshot in
//! constant time, and no write ever rebuilds more than a few nodes. Each inner entry counts the postings
//! below it, so the planner learns the size of any range of terms in logarithmic time.

use std::ops::Range;
use std::sync::Arc;
use std::{iter, mem};

use super::postings::Postings;
use super::term::Term;

const NODE_ENTRIES_MAX: usize = 64;
const NODE_ENTRIES_MIN: usize = NODE_ENTRIES_MAX / 4;
/// A node grows by this many entries. Doubling would leave too much of the tree unused.
const SPARE_ENTRIES: usize = 4;
/// The memory per term of the dictionary, including its share of unused capacity and inner B-tree nodes.
const ENTRY_BYTES: usize = size_of::<Entry>() * 5 / 4;

#[derive(Clone, Default, Debug)]
pub(super) struct Dictionary {
    root: Arc<Node>,
    sizes: Sizes,
}

#[derive(Clone, Copy, Default, PartialEq, Debug)]
pub(crate) struct Sizes {
    pub(crate) terms: u64,
    pub(crate) postings: u64,
    pub(crate) memory_bytes: usize,
}

const _: () = assert!(size_of::<Entry>() == 48);

/// A B-tree node: sorted entries, either all leaves or all children. Only the root may have fewer than
/// [`NODE_ENTRIES_MIN`].
#[derive(Clone, Default, Debug)]
struct Node(Vec<Entry>);

#[derive(Clone, Debug)]
struct Entry {
    /// The term of a leaf entry, or the first term of a child node.
    term: Term,
    content: Content,
}

#[derive(Clone, Debug)]
enum Content {
    Postings(Postings),
    Child { postings: u64, node: Arc<Node> },
}

/// An iterator over the terms in order. It holds the unvisited entries of each node from the root down.
pub(super) struct Terms<'a>(Vec<&'a [Entry]>);

impl Dictionary {
    /// Replaces the postings of a term. `None` stands for a term without documents.
    pub(super) fn update(
        &mut self,
        term: &Term,
        change: impl FnOnce(Option<Postings>) -> Option<Postings>,
    ) {
        let root = Arc::make_mut(&mut self.root);
        root.update(term, change, &mut self.sizes);
        if root.0.len() > NODE_ENTRIES_MAX {
            root.0 = to_children(&root.0);
        } else if let [only] = &root.0[..]
            && let Some(child) = only.child()
        {
            self.root = child.clone();
        }
    }

    pub(super) fn get(&self, term: &Term) -> Option<&Postings> {
        let (entries, at) = self.path_to(term).last()?;
        match &entries.get(at).filter(|entry| entry.term == *term)?.content {
            Content::Postings(postings) => Some(postings),
            Content::Child { .. } => None,
        }
    }

    pub(super) fn range(&self, terms: Range<Term>) -> impl Iterator<Item = (&Term, &Postings)> {
        self.terms_from(&terms.start)
            .take_while(move |(term, _)| **term < terms.end)
    }

    pub(super) fn terms_from(&self, first: &Term) -> Terms<'_> {
        let mut terms = Terms(vec![&self.root.0]);
        terms.skip_to(first);
        terms
    }

    /// The number of postings in a range of terms.
    pub(super) fn count(&self, terms: &Range<Term>) -> u64 {
        let before = |term| {
            self.path_to(term)
                .map(|(entries, at)| count(&entries[..at]))
                .sum::<u64>()
        };
        before(&terms.end).saturating_sub(before(&terms.start))
    }

    pub(super) fn sizes(&self) -> Sizes {
        self.sizes
    }

    /// Returns an iterator that frees one node per item.
    pub(super) fn into_garbage(self) -> impl Iterator<Item = ()> + Send {
        let mut nodes = vec![self.root];
        iter::from_fn(move || {
            let node = nodes.pop()?;
            nodes.extend(node.0.iter().filter_map(Entry::child).cloned());
            Some(())
        })
    }

    pub(super) fn check(&self) {
        let mut sizes = Sizes::default();
        self.root.check(&mut None, &mut sizes);
        assert_eq!(sizes, self.sizes);
    }

    /// The nodes from the root to a leaf, each with the position of the term in it.
    fn path_to<'a>(&'a self, term: &Term) -> impl Iterator<Item = (&'a [Entry], usize)> {
        let locate = |node: &'a Node| (&node.0[..], node.position(term));
        iter::successors(Some(locate(&self.root)), move |&(entries, at)| {
            Some(locate(entries.get(at)?.child()?))
        })
    }
}

impl Terms<'_> {
    pub(super) fn skip_to(&mut self, target: &Term) {
        let is_reached = |entry: &Entry| entry.term <= *target;
        let has_skipped = |entries: &&[Entry]| entries.first().is_some_and(is_reached);
        let Some(level) = self.0.iter().position(has_skipped) else {
            return;
        };
        let mut entries = self.0[level];
        self.0.truncate(level);
        while entries[0].child().is_some() {
            let behind = entries.partition_point(is_reached);
            self.0.push(&entries[behind..]);
            entries = &entries[behind - 1].child().expect("an inner node").0;
        }
        let at = entries.partition_point(|entry| entry.term < *target);
        self.0.push(&entries[at..]);
    }
}

impl<'a> Iterator for Terms<'a> {
    type Item = (&'a Term, &'a Postings);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let entry = self.0.last_mut()?.split_off_first();
            match entry.map(|entry| (&entry.term, &entry.content)) {
                None => _ = self.0.pop(),
                Some((_, Content::Child { node, .. })) => self.0.push(&node.0),
                Some((term, Content::Postings(postings))) => return Some((term, postings)),
            }
        }
    }
}

impl Node {
    /// Returns the position of the child that covers a term, or of the term in a leaf.
    fn position(&self, term: &Term) -> usize {
        match self.0.binary_search_by(|entry| entry.term.cmp(term)) {
            Err(at @ 1..) if self.0[at - 1].child().is_some() => at - 1,
            Ok(at) | Err(at) => at,
        }
    }

    fn update(
        &mut self,
        term: &Term,
        change: impl FnOnce(Option<Postings>) -> Option<Postings>,
        sizes: &mut Sizes,
    ) {
        let at = self.position(term);
        match self
            .0
            .get_mut(at)
            .map(|entry| (&mut entry.term, &mut entry.content))
        {
            Some((first, Content::Child { postings, node })) => {
                let (child, before) = (Arc::make_mut(node), sizes.postings);
                child.update(term, change, sizes);
                *postings = *postings + sizes.postings - before;
                if *term <= *first {
                    *first = child.0[0].term.clone();
                }
                match child.0.len() {
                    ..NODE_ENTRIES_MIN => self.redistribute(at.saturating_sub(1), 2),
                    NODE_ENTRIES_MIN..=NODE_ENTRIES_MAX => {}
                    _ => self.redistribute(at, 1),
                }
            }
            Some((found, Content::Postings(postings))) if found == term => {
                sizes.subtract(term, postings);
                if let Some(changed) = change(Some(mem::replace(postings, Postings::One(0)))) {
                    *postings = changed;
                    sizes.add(term, postings);
                } else {
                    self.0.remove(at);
                    self.fit_capacity();
                }
            }
            _ => {
                let Some(postings) = change(None) else { return };
                sizes.add(term, &postings);
                self.fit_capacity();
                self.0.insert(
                    at,
                    Entry {
                        term: term.clone(),
                        content: Content::Postings(postings),
                    },
                );
            }
        }
    }

    /// Splits or merges adjacent children, so that each has an allowed size.
    fn redistribute(&mut self, first: usize, count: usize) {
        let children = self.0[first..first + count].iter().filter_map(Entry::child);
        let entries: Vec<Entry> = children.flat_map(|child| &child.0).cloned().collect();
        self.0.splice(first..first + count, to_children(&entries));
    }

    fn fit_capacity(&mut self) {
        if !(1..=2 * SPARE_ENTRIES).contains(&(self.0.capacity() - self.0.len())) {
            let mut entries = Vec::with_capacity(self.0.len() + SPARE_ENTRIES);
            entries.append(&mut self.0);
            self.0 = entries;
        }
    }

    fn check<'a>(&'a self, previous: &mut Option<&'a Term>, sizes: &mut Sizes) {
        for entry in &self.0 {
            match &entry.content {
                Content::Postings(postings) => {
                    assert!(previous.replace(&entry.term) < Some(&entry.term));
                    assert_ne!(postings.len(), 0);
                    sizes.add(&entry.term, postings);
                }
                Content::Child { postings, node } => {
                    assert!((NODE_ENTRIES_MIN..=NODE_ENTRIES_MAX).contains(&node.0.len()));
                    assert_eq!(entry.term, node.0[0].term);
                    assert_eq!(*postings, count(&node.0));
                    node.check(previous, sizes);
                }
            }
        }
    }
}

impl Entry {
    fn child(&self) -> Option<&Arc<Node>> {
        match &self.content {
            Content::Child { node, .. } => Some(node),
            Content::Postings(_) => None,
        }
    }
}

impl Sizes {
    fn add(&mut self, term: &Term, postings: &Postings) {
        self.terms += 1;
        self.postings += postings.len();
        self.memory_bytes += ENTRY_BYTES + term.heap_bytes() + postings.heap_bytes();
    }

    fn subtract(&mut self, term: &Term, postings: &Postings) {
        self.terms -= 1;
        self.postings -= postings.len();
        self.memory_bytes -= ENTRY_BYTES + term.heap_bytes() + postings.heap_bytes();
    }
}

/// Spreads entries evenly over as few nodes as can hold them.
fn to_children(entries: &[Entry]) -> Vec<Entry> {
    let nodes = entries.len().div_ceil(NODE_ENTRIES_MAX);
    let children = entries
        .chunks(entries.len().div_ceil(nodes))
        .map(|entries| Entry {
            term: entries[0].term.clone(),
            content: Content::Child {
                postings: count(entries),
                node: Arc::new(Node(entries.to_vec())),
            },
        });
    children.collect()
}

fn count(entries: &[Entry]) -> u64 {
    let counts = entries.iter().map(|entry| match &entry.content {
        Content::Postings(postings) => postings.len(),
        Content::Child { postings, .. } => *postings,
    });
    counts.sum()
}
