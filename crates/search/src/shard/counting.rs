//! A counting phase at one shard: the index's totals, less its excluded documents, plus the scanned ones.

use roaring::RoaringBitmap;
use roaring::bitmap::IntoIter;

use crate::budget::Budget;
use crate::counts::Counts;
use crate::document::Extracted;
use crate::error::Result;
use crate::index::{CANDIDATE_UNITS, Class, Expansion, Index, Lookup, Planner, Snapshot};
use crate::plan::{Format, Plan};
use crate::query::{Matcher, Node, Query, Vectors};

pub(super) struct Counting {
    query: Query,
    counts: Counts,
    /// The remaining index look-ups, run from last to first. One counts all documents, and each of the others
    /// counts the documents with one query term.
    lookups: Vec<Lookup>,
    failed: Lookup,
    /// The documents still to be read one by one, because their index entry is stale or indexing failed.
    unread: Option<IntoIter>,
    scanned: u64,
    /// True for FT.INFO, the only command whose reply shows how many documents are not indexed yet.
    is_info: bool,
}

impl Counting {
    pub(super) fn new(mut plan: Plan, index: &Index) -> Self {
        let (mut counts, is_info) = (
            Counts::new(plan.empty_statistics()),
            matches!(plan.format, Format::Info),
        );
        if is_info {
            counts = counts.with_sizes_of(index);
        }
        counts.statistics.length = index.snapshot().length();
        let (query, planner) = (
            plan.branches.swap_remove(0).query,
            Planner(index.snapshot()),
        );
        let expansion = Expansion::new(&query, index.snapshot());
        let nodes = [Node::Everything]
            .into_iter()
            .chain((0..query.terms.len()).map(Node::Text));
        Self {
            lookups: nodes
                .map(|node| planner.node(&node, &query, &expansion))
                .collect(),
            failed: Lookup::union(is_info.then(|| planner.class(Class::Failed))),
            query,
            counts,
            unread: None,
            scanned: 0,
            is_info,
        }
    }

    /// Counts a document without validating its values, if this is FT.INFO. Returns whether it did.
    pub(super) fn maybe_count_unchecked(&mut self) -> bool {
        self.scanned += u64::from(self.is_info);
        self.is_info
    }

    pub(super) fn scan(&mut self, extracted: &Extracted, budget: &mut Budget) -> Result<()> {
        let document = &extracted.document;
        if self.is_info {
            self.counts.maybe_add_failure(document);
        }
        self.scanned += u64::from(document.failure().is_none());
        self.counts.statistics.length += document.length();
        let matcher = Matcher::new(&self.query, document, Vectors::Scanned(extracted));
        for (term, frequency) in self.counts.statistics.frequencies.iter_mut().enumerate() {
            *frequency += u64::from(matcher.has_term(term)?);
        }
        budget.spend(matcher.spent_units());
        Ok(())
    }

    /// Counts the indexed documents. Returns `None` if the budget is spent before the count is complete.
    pub(super) fn run(
        &mut self,
        snapshot: &Snapshot,
        excluded: &RoaringBitmap,
        budget: &mut Budget,
    ) -> Option<()> {
        while let Some(lookup) = self.lookups.last_mut() {
            let count = match lookup.known_len().filter(|_| excluded.is_empty()) {
                Some(count) => count,
                None => lookup.run(snapshot, budget)?.difference_len(excluded),
            };
            self.lookups.pop();
            match self.lookups.len().checked_sub(1) {
                Some(term) => self.counts.statistics.frequencies[term] += count,
                None => self.counts.statistics.documents += count,
            }
        }
        let failed = self.failed.run(snapshot, budget)?;
        for id in self
            .unread
            .get_or_insert_with(|| (excluded | &*failed).into_iter())
        {
            let document = snapshot.document(id).expect("a record for each listed id");
            match excluded.contains(id) {
                true => self.counts.statistics.length -= document.length(),
                false => self.counts.maybe_add_failure(document),
            }
            budget.spend(CANDIDATE_UNITS);
            if budget.is_spent() {
                return None;
            }
        }
        Some(())
    }

    pub(super) fn encode(mut self, is_building: bool, out: &mut Vec<u8>) {
        self.counts.statistics.documents += self.scanned;
        if is_building && self.is_info {
            (self.counts.building_shards, self.counts.pending) = (1, self.scanned);
        }
        self.counts.encode(out);
    }
}
