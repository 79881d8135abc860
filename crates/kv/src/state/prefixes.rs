//! Finds the search indexes whose prefixes cover a key, without visiting the other indexes.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_search::Definition;

#[derive(Default)]
pub(super) struct Prefixes {
    /// The names of the indexes that have each prefix.
    indexes: BTreeMap<Vec<u8>, Vec<Vec<u8>>>,
    lengths: BTreeSet<usize>,
}

impl Prefixes {
    pub(super) fn of<'a>(definitions: impl Iterator<Item = &'a Definition>) -> Self {
        let mut all = Self::default();
        for definition in definitions {
            for prefix in BTreeSet::from_iter(definition.prefixes()) {
                let names = all.indexes.entry(prefix.clone()).or_default();
                names.push(definition.name().to_vec());
                all.lengths.insert(prefix.len());
            }
        }
        all
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.indexes.keys()
    }

    /// Iterates over the names of the search indexes that cover `key`. An index comes once for each of its
    /// key prefixes that matches.
    pub(super) fn covering(&self, key: &[u8]) -> impl Iterator<Item = &Vec<u8>> {
        let lengths = self.lengths.range(..=key.len());
        lengths
            .filter_map(|len| self.indexes.get(&key[..*len]))
            .flatten()
    }
}
