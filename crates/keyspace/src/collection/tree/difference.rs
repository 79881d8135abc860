//! The diff of two versions of a tree, as a few splices, without change tracking.
//!
//! Two versions of one collection share every node that was not written between them. So both are expanded
//! level by level, from the top. A shared node is an unchanged range, and is never opened; other nodes are
//! replaced by their children. The gaps between the shared ranges, taken in a common order, are the
//! differences. The work is proportional to the written nodes, whatever the size of the rest.
//!
//! Both versions must stay referenced, so that their memory is neither changed in place nor reused.

use std::collections::VecDeque;

use super::{Child, Part, Row, child_at};

/// An edit that replaces `removed` elements at `index` with `added` new ones. `index` assumes that the
/// earlier splices have been applied, so it is an index into the new version.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Splice {
    pub index: u64,
    pub removed: u64,
    pub added: u64,
}

/// When diffing two trees, the longest differing range in which a common suffix is searched for.
const COMPARED_BACKWARDS_MAX: u64 = 4096;

/// A node, with the index of its first element and its number of elements.
#[derive(Clone, Copy)]
struct Placed<'a> {
    part: Part<'a>,
    start: u64,
    len: u64,
}

/// A range of elements that the old and the new tree share: its index in each, and its length.
#[derive(Clone, Copy)]
struct CommonRange {
    old: u64,
    new: u64,
    len: u64,
}

/// Returns the edits, each replacing a range of elements, that turn `old` into `new`, in order.
pub(crate) fn splices(old: Row<'_>, new: Row<'_>) -> VecDeque<Splice> {
    splices_within(old, new, usize::MAX)
}

/// As [`splices`], but compares at most `compared_max` elements at the start of each unshared range.
pub fn splices_within(old: Row<'_>, new: Row<'_>, compared_max: usize) -> VecDeque<Splice> {
    let (old_len, new_len) = (old.len(), new.len());
    if old_len == 0 && new_len > 0 {
        // Everything is new, so no element needs reading.
        return VecDeque::from([Splice {
            index: 0,
            removed: 0,
            added: new_len,
        }]);
    }
    let end = CommonRange {
        old: old_len,
        new: new_len,
        len: 0,
    };
    let (mut splices, mut old_at, mut new_at) = (VecDeque::new(), 0, 0);
    for shared in shared(old, new).into_iter().chain([end]) {
        if shared.old < old_at || shared.new < new_at {
            // A range that both versions share, but in a different order, is treated as changed.
            continue;
        }
        let (old_gap, new_gap) = (old_at..shared.old, new_at..shared.new);
        splices.extend(trimmed(old, old_gap, new, new_gap, compared_max));
        (old_at, new_at) = (shared.old + shared.len, shared.new + shared.len);
    }
    splices
}

/// Returns the ranges of elements whose tree nodes `old` and `new` share, in the order of `new`.
fn shared(old: Row<'_>, new: Row<'_>) -> Vec<CommonRange> {
    let mut found = Vec::new();
    let mut olds = vec![Placed::root(old)];
    let mut news = vec![Placed::root(new)];
    let (mut old_depth, mut new_depth) = (depth(old.root), depth(new.root));
    loop {
        if old_depth == new_depth {
            let mut known: Vec<(usize, usize)> = (olds.iter().enumerate())
                .map(|(number, placed)| (address(placed.part), number))
                .collect();
            known.sort_unstable();
            let mut is_shared = vec![false; olds.len()];
            news.retain(|new| {
                let Ok(at) = known.binary_search_by_key(&address(new.part), |one| one.0) else {
                    return true;
                };
                let number = known[at].1;
                is_shared[number] = true;
                found.push(CommonRange {
                    old: olds[number].start,
                    new: new.start,
                    len: new.len,
                });
                false
            });
            let mut is_shared = is_shared.into_iter();
            olds.retain(|_| is_shared.next() == Some(false));
            if old_depth == 0 || olds.is_empty() || news.is_empty() {
                break;
            }
        }
        let deeper = old_depth.max(new_depth);
        if old_depth == deeper {
            olds = opened(&olds);
            old_depth -= 1;
        }
        if new_depth == deeper {
            news = opened(&news);
            new_depth -= 1;
        }
    }
    found.sort_unstable_by_key(|shared| shared.new);
    found
}

/// Returns the length of the run of elements at `old_at` and `new_at` that both trees share by pointer. It
/// looks only at sibling nodes.
pub(crate) fn shared_len(old: Row<'_>, old_at: u64, new: Row<'_>, new_at: u64) -> u64 {
    let run = |olds: &[Child], news: &[Child]| {
        let pairs = olds.iter().zip(news);
        let shared =
            pairs.take_while(|(old, new)| address(old.node.part()) == address(new.node.part()));
        shared.map(|(old, _)| old.sums.count).sum()
    };
    let runs = nodes_from(old, old_at)
        .flat_map(|olds| nodes_from(new, new_at).map(move |news| run(olds, news)));
    runs.max().unwrap_or(0)
}

/// For each tree level at which a node starts at index `index`, yields that node and its later siblings.
fn nodes_from(row: Row<'_>, mut index: u64) -> impl Iterator<Item = &[Child]> {
    let (mut part, mut len) = (row.root, row.len());
    std::iter::from_fn(move || {
        while let Part::Inner(children) = part
            && index < len
        {
            let (at, before) = child_at(children, len, index);
            (part, len, index) = (
                children[at].node.part(),
                children[at].sums.count,
                index - before,
            );
            if index == 0 {
                return Some(&children[at..]);
            }
        }
        None
    })
}

fn depth(mut part: Part<'_>) -> usize {
    let mut depth = 0;
    while let Part::Inner(children) = part {
        depth += 1;
        part = children[0].node.part();
    }
    depth
}

fn opened<'a>(nodes: &[Placed<'a>]) -> Vec<Placed<'a>> {
    let mut below = Vec::new();
    for node in nodes {
        let Part::Inner(children) = node.part else {
            unreachable!("all leaves are equally deep");
        };
        let mut start = node.start;
        for child in children {
            let len = child.sums.count;
            below.push(Placed {
                part: child.node.part(),
                start,
                len,
            });
            start += len;
        }
    }
    below
}

impl<'a> Placed<'a> {
    fn root(row: Row<'a>) -> Self {
        Self {
            part: row.root,
            start: 0,
            len: row.len(),
        }
    }
}

/// Returns a node's address, by which two live versions of a tree recognize the nodes that they share. An
/// empty tree's address is not unique, which is harmless: it has no elements.
fn address(part: Part<'_>) -> usize {
    match part {
        Part::Leaf(leaf) => leaf.as_ptr().addr(),
        Part::Inner(children) => children.as_ptr().addr(),
    }
}

/// Returns the edit that turns the elements `old_gap` into the elements `new_gap`, leaving out their common
/// prefix and suffix; `None` if they are equal.
fn trimmed(
    old: Row<'_>,
    old_gap: std::ops::Range<u64>,
    new: Row<'_>,
    new_gap: std::ops::Range<u64>,
    compared_max: usize,
) -> Option<Splice> {
    let olds = old.range(old_gap.start, old_gap.end);
    let news = new.range(new_gap.start, new_gap.end);
    let same = |(one, other): &(_, _)| one == other;
    let ahead = olds.zip(news).take(compared_max).take_while(same).count() as u64;
    let (old_from, new_from) = (old_gap.start + ahead, new_gap.start + ahead);
    let (mut removed, mut added) = (old_gap.end - old_from, new_gap.end - new_from);
    if removed.max(added) <= COMPARED_BACKWARDS_MAX {
        let olds: Vec<_> = old.range(old_from, old_gap.end).collect();
        let news: Vec<_> = new.range(new_from, new_gap.end).collect();
        let pairs = olds.iter().rev().zip(news.iter().rev());
        let behind = pairs.take_while(|(one, other)| one == other).count() as u64;
        (removed, added) = (removed - behind, added - behind);
    }
    (removed > 0 || added > 0).then_some(Splice {
        index: new_from,
        removed,
        added,
    })
}
