//! What became of a tree, as a few splices, without anybody having noted it.
//!
//! Two states of one collection share every node that was not written between them. So both are taken apart
//! level by level, from the top: a node that both have is a stretch that is the same, with all that is below
//! it, and is never opened; the others are opened into their children. In the end there are stretches that
//! both have, in one order, and what lies between them differs. The work is that of the nodes that were
//! written, whatever the size of the rest.
//!
//! It relies on both states being held: memory that is held is neither changed in place nor given to another.

use std::collections::VecDeque;

use super::{Part, Row};

/// Some neighbours of the old state that go, and how many of the new state are in their place. Places are
/// those of the new state: what comes before it is as it shall be.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Splice {
    pub(crate) place: u64,
    pub(crate) removed: u64,
    pub(crate) added: u64,
}

/// Longer stretches are not compared from their end.
const COMPARED_BACKWARDS_MAX: u64 = 4096;

/// A node, and the place of its first element.
#[derive(Clone, Copy)]
struct Placed<'a> {
    part: Part<'a>,
    start: u64,
    len: u64,
}

/// Elements that both states have.
#[derive(Clone, Copy)]
struct Shared {
    old: u64,
    new: u64,
    len: u64,
}

/// What makes the new state of the old one, in order.
pub(crate) fn splices(old: Row<'_>, new: Row<'_>) -> VecDeque<Splice> {
    let (old_len, new_len) = (old.len(), new.len());
    if old_len == 0 && new_len > 0 {
        // All of it, without looking at any of it.
        return VecDeque::from([Splice {
            place: 0,
            removed: 0,
            added: new_len,
        }]);
    }
    let end = Shared {
        old: old_len,
        new: new_len,
        len: 0,
    };
    let (mut splices, mut old_at, mut new_at) = (VecDeque::new(), 0, 0);
    for shared in shared(old, new).into_iter().chain([end]) {
        if shared.old < old_at || shared.new < new_at {
            // Not in one order with what came before: then it is sent.
            continue;
        }
        let gap = (old_at..shared.old, new_at..shared.new);
        splices.extend(trimmed((old, gap.0), (new, gap.1)));
        (old_at, new_at) = (shared.old + shared.len, shared.new + shared.len);
    }
    splices
}

/// The stretches that both have, in the order of the new state.
fn shared(old: Row<'_>, new: Row<'_>) -> Vec<Shared> {
    let mut found = Vec::new();
    let mut olds = vec![Placed::root(old)];
    let mut news = vec![Placed::root(new)];
    let (mut old_depth, mut new_depth) = (depth(old.root), depth(new.root));
    loop {
        if old_depth == new_depth {
            let mut known: Vec<(usize, usize)> = (olds.iter().enumerate())
                .map(|(number, placed)| (placed.address(), number))
                .collect();
            known.sort_unstable();
            let mut is_shared = vec![false; olds.len()];
            news.retain(|new| {
                let Ok(at) = known.binary_search_by_key(&new.address(), |one| one.0) else {
                    return true;
                };
                let number = known[at].1;
                is_shared[number] = true;
                found.push(Shared {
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

    /// One node has one address while both states are held. Nothing in a row has none of its own, and
    /// nothing to share.
    fn address(&self) -> usize {
        match self.part {
            Part::Leaf(leaf) => leaf.as_ptr().addr(),
            Part::Inner(children) => children.as_ptr().addr(),
        }
    }
}

/// A gap without the elements at its two ends that are the same; `None` if nothing is left.
fn trimmed(
    (old, old_gap): (Row<'_>, std::ops::Range<u64>),
    (new, new_gap): (Row<'_>, std::ops::Range<u64>),
) -> Option<Splice> {
    let olds = old.range(old_gap.start, old_gap.end);
    let news = new.range(new_gap.start, new_gap.end);
    let same = |(one, other): &(_, _)| one == other;
    let ahead = olds.zip(news).take_while(same).count() as u64;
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
        place: new_from,
        removed,
        added,
    })
}
