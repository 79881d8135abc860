//! An index of glob patterns, so that a message is tested only against those that can match its channel.
//!
//! A pattern is filed in a radix tree under its runs of literal bytes. Each run but the first begins a new
//! tree, which is searched from every later position of the channel. An index of prefixes would not do:
//! `__keyspace@*__:user:17` differs from its siblings only behind a wildcard.

use std::collections::BTreeSet;

use kvorum_kv::glob::{literals_of, matches_within};

/// A set of glob patterns, stored as a radix tree. Each node of the tree has this type too.
#[derive(Default, PartialEq, Eq, Debug)]
pub(super) struct PatternIndex {
    /// The pattern bytes on the edge from the parent node to this one. Empty only at the root of a tree.
    label: Vec<u8>,
    /// The child nodes, sorted by the first byte of their labels.
    children: Vec<Self>,
    /// The subtree for the patterns that have a wildcard here, indexed by the literal bytes that follow it.
    after_wildcard: Option<Box<Self>>,
    /// The patterns whose last literal (non-wildcard) bytes end at this node of the tree.
    patterns: BTreeSet<Vec<u8>>,
}

impl PatternIndex {
    pub(super) fn insert(&mut self, pattern: &[u8]) {
        let Some(runs) = literals_of(pattern) else {
            return;
        };
        let mut node = self.make_path(&runs[0]);
        for run in &runs[1..] {
            node = node.after_wildcard.get_or_insert_default().make_path(run);
        }
        node.patterns.insert(pattern.to_vec());
    }

    pub(super) fn remove(&mut self, pattern: &[u8]) {
        if let Some(runs) = literals_of(pattern) {
            self.remove_below(&runs[0], &runs[1..], pattern);
        }
    }

    /// Returns the patterns that match a channel, sorted. Adds the bytes that it has compared to `steps`.
    pub(super) fn matching(&self, channel: &[u8], steps: &mut u64) -> Vec<&[u8]> {
        let mut found = Vec::new();
        // A stack of subtrees to search, each with the offsets in `channel` at which it may start to match.
        let (mut first, mut trees) = (Some((self, 0..1)), Vec::new());
        while let Some((root, starts)) = first.take().or_else(|| trees.pop()) {
            // Match each tree node only at its earliest offset, which leaves the most of `channel` to match.
            let mut seen = BTreeSet::new();
            for start in starts {
                let (mut next, mut end) = (Some(root), start);
                while let Some(node) = next {
                    *steps += 1 + node.label.len() as u64;
                    if !channel[end..].starts_with(&node.label) {
                        break;
                    }
                    end += node.label.len();
                    if node.ends_run() && seen.insert(&channel[start..end]) {
                        found.extend(node.patterns.iter().map(Vec::as_slice));
                        trees.extend(
                            node.after_wildcard
                                .as_deref()
                                .map(|tree| (tree, end..channel.len())),
                        );
                    }
                    let at = channel
                        .get(end)
                        .and_then(|byte| node.find_child(*byte).ok());
                    next = at.map(|at| &node.children[at]);
                }
            }
        }
        let mut left = u64::MAX;
        *steps += found.len() as u64;
        found.retain(|pattern| matches_within(pattern, channel, &mut left) == Some(true));
        *steps += u64::MAX - left;
        found.sort_unstable();
        found
    }

    /// Returns true if any pattern may match a channel that begins with `prefix`.
    pub(super) fn may_match_prefix(&self, prefix: &[u8]) -> bool {
        match prefix.strip_prefix(&self.label[..]) {
            Some(rest @ [byte, ..]) => {
                self.ends_run()
                    || self
                        .find_child(*byte)
                        .is_ok_and(|at| self.children[at].may_match_prefix(rest))
            }
            _ => self.label.starts_with(prefix),
        }
    }

    fn ends_run(&self) -> bool {
        !self.patterns.is_empty() || self.after_wildcard.is_some()
    }

    fn find_child(&self, byte: u8) -> Result<usize, usize> {
        self.children
            .binary_search_by_key(&byte, |child| child.label[0])
    }

    /// Returns the tree node that the literal pattern bytes `run` lead to, and creates it if it is missing.
    fn make_path(&mut self, mut run: &[u8]) -> &mut Self {
        let mut node = self;
        while let Some(byte) = run.first() {
            let at = node.find_child(*byte).unwrap_or_else(|at| {
                node.children.reserve_exact(1);
                node.children.insert(
                    at,
                    Self {
                        label: run.to_vec(),
                        ..Self::default()
                    },
                );
                at
            });
            node = &mut node.children[at];
            let common = node
                .label
                .iter()
                .zip(run)
                .take_while(|(old, new)| old == new)
                .count();
            if common < node.label.len() {
                let mut lower = std::mem::take(node);
                node.label = lower.label.drain(..common).collect();
                node.children = vec![lower];
            }
            run = &run[common..];
        }
        node
    }

    /// Removes a pattern, and the nodes that only it has needed.
    fn remove_below(&mut self, run: &[u8], later_runs: &[Vec<u8>], pattern: &[u8]) {
        match (run.strip_prefix(&self.label[..]), later_runs) {
            (None, _) => {}
            (Some([]), []) => _ = self.patterns.remove(pattern),
            (Some([]), [next, later_runs @ ..]) => {
                self.after_wildcard.take_if(|tree| {
                    tree.remove_below(next, later_runs, pattern);
                    tree.children.is_empty()
                });
            }
            (Some(rest), _) => {
                let Ok(at) = self.find_child(rest[0]) else {
                    return;
                };
                let child = &mut self.children[at];
                child.remove_below(rest, later_runs, pattern);
                if child.ends_run() || child.children.len() > 1 {
                    return;
                }
                match child.children.pop() {
                    Some(only) => {
                        *child = Self {
                            label: [&child.label[..], &only.label].concat(),
                            ..only
                        }
                    }
                    None => _ = self.children.remove(at),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use kvorum_base::Prng;
    use kvorum_kv::glob::matches;

    use super::*;

    #[test]
    fn the_index_agrees_with_a_test_of_each_pattern() {
        let mut prng = Prng::new(1);
        let mut draw = |letters: &[u8]| -> Vec<u8> {
            (0..prng.next_u64() % 8)
                .map(|_| letters[prng.next_u64() as usize % letters.len()])
                .collect()
        };
        let (mut index, mut all) = (PatternIndex::default(), BTreeSet::new());
        for _ in 0..2000 {
            let (pattern, channel) = (draw(b"aaabbb***?[]^-\\"), draw(b"aaabbb*\\"));
            if all.remove(&pattern) {
                index.remove(&pattern);
            } else {
                index.insert(&pattern);
                all.insert(pattern);
            }
            let expected = Vec::from_iter(all.iter().filter(|pattern| matches(pattern, &channel)));
            assert_eq!(index.matching(&channel, &mut 0), expected);
            assert!(expected.is_empty() || index.may_match_prefix(&channel[..channel.len() / 2]));
        }
        all.iter().for_each(|pattern| index.remove(pattern));
        assert_eq!(index, PatternIndex::default());
    }

    #[test]
    fn patterns_that_cannot_match_cost_nothing() {
        for shape in [
            "__keyspace@0__:user:#:*",
            "__keyspace@*__:user:#:cart",
            "__key*__:*:#:[a-z]*",
            "*:#:ca?t",
        ] {
            let (mut index, mut steps) = (PatternIndex::default(), 0);
            for number in 0..20_000 {
                index.insert(shape.replace('#', &number.to_string()).as_bytes());
            }
            let found = index.matching(b"__keyspace@0__:user:12345:cart", &mut steps);
            assert_eq!(found, [shape.replace('#', "12345").as_bytes()]);
            assert!(steps < 200, "{steps} steps for {shape}");
        }
    }
}
