//! Counters: what a job counted, by name.
//!
//! A counter is a sum over the committed attempts, one for each task. Attempts that were lost, replaced or
//! too late do not count, so the totals are the same whatever crashed on the way.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The counter of bad records that were left out.
pub(crate) const SKIPPED_RECORDS: &str = "bad_records_skipped";

/// A job's named counters, sorted by name. Adding saturates.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Counters(BTreeMap<String, i64>);

impl Counters {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    pub fn add(&mut self, name: &str, amount: i64) {
        if let Some(sum) = self.0.get_mut(name) {
            *sum = sum.saturating_add(amount);
        } else {
            self.0.insert(name.to_owned(), amount);
        }
    }

    /// Returns the counter's sum; zero if nothing was ever added.
    #[must_use]
    pub fn get(&self, name: &str) -> i64 {
        self.0.get(name).copied().unwrap_or(0)
    }

    pub fn merge(&mut self, other: &Self) {
        for (name, amount) in &other.0 {
            self.add(name, *amount);
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, i64)> {
        self.0.iter().map(|(name, sum)| (name.as_str(), *sum))
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
