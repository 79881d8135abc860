//! One branch of a plan at one shard: from candidates to the encoded rows or groups.
//!
//! Scanned keys and the index's candidates meet in [`Collector::offer`], and are treated alike from there on.
//! Excluded documents and filters apply before anything is counted or the best are chosen.

use std::cell::Cell;
use std::sync::Arc;

use kvorum_base::cursor::put_varint;
use roaring::RoaringBitmap;

use super::loader::{Loader, Open};
use crate::budget::Budget;
use crate::document::Extracted;
use crate::error::Result;
use crate::index::{CANDIDATE_UNITS, Ids, Index, Lookup, Planner, Snapshot};
use crate::limits::{GRAPH_FILTER_UNITS_MAX, GRAPH_UNITS_MAX, KEY_WALK_MAX};
use crate::pipeline::{Output, Stage, check_memory};
use crate::plan::Branch;
use crate::query::{Matcher, Query, Scorer, Vectors};
use crate::value::Row;

/// The work of passing a key in the dictionary.
const KEY_UNITS: u64 = 40;

/// What all branches of a search read.
pub(super) struct Sources<'a, 'v> {
    pub(super) snapshot: &'a Snapshot,
    pub(super) loader: &'a Loader,
    pub(super) open: Open<'a, 'v>,
}

pub(super) struct Selection {
    query: Query,
    /// The vectors for each probe of the query.
    stores: Vec<kvorum_vectors::Snapshot>,
    collector: Collector,
    state: State,
    encoded: Vec<u8>,
    /// The memory that the stage had when its output was taken.
    output_bytes: usize,
}

enum State {
    LookingUp(Lookup),
    Visiting {
        ids: Box<dyn Iterator<Item = u32> + Send>,
        are_exact: bool,
    },
    Encoding(Output),
}

struct Collector {
    scorer: Option<Scorer>,
    stage: Stage,
    /// One row serves all documents, since the stage keeps few of them.
    row: Row,
}

impl Selection {
    pub(super) fn new(
        Branch {
            query,
            scorer,
            stage,
        }: Branch,
        width: usize,
        index: &Index,
    ) -> Self {
        Self {
            stores: query
                .probes
                .iter()
                .map(|probe| index.vectors(probe.field).snapshot())
                .collect(),
            state: State::LookingUp(Planner(index.snapshot()).node(&query.root, &query)),
            collector: Collector {
                scorer,
                stage,
                row: Row::of_nulls(width),
            },
            query,
            encoded: Vec::new(),
            output_bytes: 0,
        }
    }

    pub(super) fn uses_graph(&self) -> bool {
        self.query
            .leading_probe()
            .is_some_and(|probe| probe.uses_graph())
    }

    /// Takes the candidates from the graph, unless measuring all matches is better. A snapshot has no graph,
    /// so this must happen when the search begins.
    pub(super) fn search_graph(
        &mut self,
        index: &Index,
        excluded: &RoaringBitmap,
        budget: &mut Budget,
    ) {
        let (Some(probe), State::LookingUp(lookup)) = (self.query.leading_probe(), &mut self.state)
        else {
            return;
        };
        let snapshot = index.snapshot();
        let filter = (lookup.cost() <= GRAPH_FILTER_UNITS_MAX)
            .then(|| lookup.run(snapshot, budget))
            .flatten();
        // A range has no k to fill, so its candidates can be checked later.
        let needs_check =
            self.query.nearest().is_some() && (filter.is_none() || !lookup.is_exact());
        let check_units = Cell::new(0);
        let is_match = |id| {
            let document = snapshot
                .document(id)
                .filter(|_| check_units.get() < GRAPH_UNITS_MAX);
            document.is_some_and(|document| {
                let matcher =
                    Matcher::new(&self.query, document, Vectors::Indexed(&self.stores, id));
                // Beyond its limit the matcher has spent so much that the graph's answer is dropped.
                let is_match = matcher.is_match() == Ok(true);
                check_units.update(|units| units + CANDIDATE_UNITS + matcher.spent_units());
                is_match
            })
        };
        let allows = |id| {
            !excluded.contains(id)
                && filter.as_ref().is_none_or(|ids| ids.contains(id))
                && (!needs_check || is_match(id))
        };
        let allowed = filter
            .as_ref()
            .map_or(lookup.estimate(), |ids| ids.difference_len(excluded));
        let allowed = allowed.min(index.key_count()) as usize;
        let candidates =
            index
                .vectors(probe.field)
                .candidates(&probe.vector, probe.goal, allowed, &allows);
        budget.spend(check_units.get());
        if let Some(candidates) = candidates
            && check_units.get() < GRAPH_UNITS_MAX
        {
            budget.spend(candidates.spent_units());
            self.state = State::Visiting {
                ids: Box::new(candidates),
                are_exact: false,
            };
        }
    }

    pub(super) fn scan(
        &mut self,
        extracted: &Extracted,
        sources: &Sources<'_, '_>,
        budget: &mut Budget,
    ) -> Result<()> {
        assert!(
            !matches!(self.state, State::Encoding(_)),
            "a scan after the steps"
        );
        let matcher = Matcher::new(
            &self.query,
            &extracted.document,
            Vectors::Scanned(extracted),
        );
        self.collector.offer(&matcher, false, sources, budget)
    }

    /// Works while the budget lasts, and returns whether [`Self::encoded`] is complete.
    pub(super) fn run(
        &mut self,
        excluded: &RoaringBitmap,
        sources: &Sources<'_, '_>,
        budget: &mut Budget,
    ) -> Result<bool> {
        while !budget.is_spent() {
            let len_before = self.encoded.len();
            match &mut self.state {
                State::LookingUp(lookup) => {
                    let are_exact = lookup.is_exact();
                    if let Some(ids) = lookup.run(sources.snapshot, budget) {
                        let first = are_exact
                            .then(|| self.first_by_key(&ids, excluded, sources.snapshot, budget));
                        let ids = first.flatten().unwrap_or_else(|| Arc::unwrap_or_clone(ids));
                        self.state = State::Visiting {
                            ids: Box::new(ids.into_iter()),
                            are_exact,
                        };
                    }
                }
                State::Visiting { ids, are_exact } => {
                    let Some(id) = ids.next() else {
                        self.output_bytes = self.collector.stage.memory_bytes();
                        let (count, output) = self.collector.stage.take_output();
                        put_varint(&mut self.encoded, count);
                        self.state = State::Encoding(output);
                        continue;
                    };
                    if !excluded.contains(id)
                        && let Some(document) = sources.snapshot.document(id)
                    {
                        let matcher =
                            Matcher::new(&self.query, document, Vectors::Indexed(&self.stores, id));
                        self.collector
                            .offer(&matcher, *are_exact, sources, budget)?;
                    }
                }
                State::Encoding(Output::Rows(rows)) => {
                    let Some(mut row) = rows.pop() else {
                        return Ok(true);
                    };
                    sources
                        .loader
                        .fill_deferred(&mut row, sources.open, budget)?;
                    row.encode(&mut self.encoded);
                }
                State::Encoding(Output::Groups(groups)) => {
                    if !groups.encode_next(&mut self.encoded) {
                        return Ok(true);
                    }
                }
            }
            budget.spend(CANDIDATE_UNITS + (self.encoded.len() - len_before) as u64);
            check_memory(self.encoded.len())?;
        }
        Ok(false)
    }

    pub(super) fn count(&self) -> u64 {
        self.collector.stage.count()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.collector.stage.memory_bytes() + self.output_bytes + self.encoded.len()
    }

    pub(super) fn encoded(&self) -> &[u8] {
        &self.encoded
    }

    /// If only the first keys of many matches are wanted, a walk over all keys in order meets them soon.
    /// The other matches are then only counted.
    fn first_by_key(
        &mut self,
        matches: &Ids,
        excluded: &RoaringBitmap,
        snapshot: &Snapshot,
        budget: &mut Budget,
    ) -> Option<RoaringBitmap> {
        let wanted = self.collector.stage.wanted_by_key()?;
        let count = matches.difference_len(excluded);
        if count <= wanted as u64 {
            return None;
        }
        let walked = snapshot
            .ids_by_key(self.collector.stage.last_key())
            .take(KEY_WALK_MAX.min(2 * count as usize));
        let walked = walked.inspect(|_| budget.spend(KEY_UNITS));
        let first: RoaringBitmap = walked
            .filter(|id| matches.contains(*id) && !excluded.contains(*id))
            .take(wanted)
            .collect();
        if first.len() < wanted as u64 {
            return None;
        }
        self.collector.stage.skip(count - first.len());
        Some(first)
    }
}

impl Collector {
    fn offer(
        &mut self,
        matcher: &Matcher<'_>,
        is_known_match: bool,
        sources: &Sources<'_, '_>,
        budget: &mut Budget,
    ) -> Result<()> {
        let has_vector = |(probe, _)| matcher.distance(probe).map(|distance| distance.is_some());
        let mut units = 0;
        if !self.stage.passes_over(matcher.document().key())
            && (is_known_match || matcher.is_match()?)
            && matcher.query().nearest().map_or(Ok(true), has_vector)?
        {
            sources
                .loader
                .fill(&mut self.row, matcher, self.scorer, sources.open, budget)?;
            self.stage.add(&mut self.row, &mut units)?;
        }
        budget.spend(units + matcher.spent_units());
        Ok(())
    }
}
