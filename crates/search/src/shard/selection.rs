//! One branch of a plan at one shard: from candidates to the encoded rows or groups.
//!
//! Scanned keys and the index's candidates meet in [`Collector::offer`], and are treated alike from there on.
//! Excluded documents and filters apply before anything is counted or the best are chosen. The index may
//! prove that a match is not among the best. Such a match is only counted.

use std::cell::Cell;
use std::sync::Arc;
use std::task::Poll;

use kvorum_base::cursor::put_varint;
use roaring::RoaringBitmap;

use super::batch_walk::BatchWalk;
use super::grouping::Grouping;
use super::loader::{Loader, Open};
use super::ranking::Ranking;
use super::sieve::Sieve;
use crate::budget::Budget;
use crate::document::Extracted;
use crate::error::Result;
use crate::index::{CANDIDATE_UNITS, Expansion, Ids, Index, Lookup, Planner, Snapshot};
use crate::limits::{GRAPH_FILTER_UNITS_MAX, GRAPH_UNITS_MAX, KEY_WALK_MAX};
use crate::pipeline::{Output, Source, Stage, check_memory};
use crate::plan::Branch;
use crate::query::{Ceiling, Matcher, Query, Scorer, Vectors};
use crate::value::Row;

/// The cost of visiting one key in the search index, in work units of about a nanosecond.
const KEY_UNITS: u64 = 40;
/// Up to this many candidates, checking each one is as fast as expanding a pattern into the matching words.
const FEW_CANDIDATES: u64 = 100;

/// What a search's queries share: the index snapshot, the builder of result rows, and access to stored keys.
pub(super) struct Sources<'a, 'v> {
    pub(super) snapshot: &'a Snapshot,
    pub(super) loader: &'a Loader,
    pub(super) open: Open<'a, 'v>,
}

pub(super) struct Selection {
    query: Query,
    /// For each vector that the query searches by, a snapshot of the vector index to search.
    stores: Vec<kvorum_vectors::Snapshot>,
    expansion: Expansion,
    collector: Collector,
    state: State,
    /// The number of all matches, if some of them are only counted and never become rows.
    total: Option<u64>,
    encoded: Vec<u8>,
    /// The memory that the result rows or groups used just before they were encoded.
    output_bytes: usize,
    key_count: u64,
    /// The number of matches after which the search stops.
    count_max: u64,
}

enum State {
    /// Expanding prefix, wildcard and fuzzy patterns into words, for a more precise look-up and for ranking.
    Expanding,
    LookingUp(Lookup),
    Visiting {
        ids: Box<dyn Iterator<Item = u32> + Send>,
        are_exact: bool,
    },
    Ranking {
        ranking: Box<Ranking>,
        are_exact: bool,
    },
    Sieving(Sieve),
    Grouping(Grouping),
    Encoding(Output),
}

struct Collector {
    scorer: Option<Scorer>,
    stage: Stage,
    /// A reusable buffer for a document's result row. It saves allocations, since most rows are discarded.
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
        let expansion = Expansion::new(&query, index.snapshot());
        let lookup = Planner(index.snapshot()).node(&query.root, &query, &expansion);
        let needs_words =
            scorer.is_some() || !lookup.is_exact() && lookup.estimate() > FEW_CANDIDATES;
        // Do not expand the query's patterns into words if the query begins with an HNSW search. That search
        // must run immediately, since index snapshots do not include the HNSW graph.
        let uses_graph = query
            .leading_probe()
            .is_some_and(|probe| probe.uses_graph());
        Self {
            stores: query
                .probes
                .iter()
                .map(|probe| index.vectors(probe.field).snapshot())
                .collect(),
            state: match needs_words && expansion.all().is_none() && !uses_graph {
                true => State::Expanding,
                false => State::LookingUp(lookup),
            },
            expansion,
            total: None,
            collector: Collector {
                scorer,
                stage,
                row: Row::of_nulls(width),
            },
            query,
            encoded: Vec::new(),
            output_bytes: 0,
            key_count: index.key_count(),
            count_max: u64::MAX,
        }
    }

    pub(super) fn stop_at(&mut self, count: u64) {
        self.count_max = count;
    }

    pub(super) fn uses_graph(&self) -> bool {
        self.query
            .leading_probe()
            .is_some_and(|probe| probe.uses_graph())
    }

    /// Finds the candidates by an HNSW search, unless computing every match's distance is better. Must be
    /// called when the search begins: the HNSW graph is only in the live `index`, and not in its snapshots.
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
        // If the filter has text terms, allow more work for computing its matches in advance. Otherwise, the
        // vector search would read a long text for each vector that it checks.
        let filter_units_max = match self.query.terms.is_empty() {
            true => GRAPH_FILTER_UNITS_MAX,
            false => GRAPH_UNITS_MAX / 2,
        };
        let filter = (lookup.cost() <= filter_units_max)
            .then(|| lookup.run(snapshot, budget))
            .flatten();
        // Only KNN must filter during the HNSW search, to find k matches. VECTOR_RANGE is filtered later.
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
                // It is safe to treat an error as "no match". A failed check exceeds the work limit, so the
                // whole HNSW result is discarded anyway.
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

    /// Runs the query until the budget is spent. Returns whether its [encoded result](Self::encoded) is done.
    pub(super) fn run(
        &mut self,
        excluded: &RoaringBitmap,
        sources: &Sources<'_, '_>,
        budget: &mut Budget,
    ) -> Result<bool> {
        self.maybe_walk_to_batch(sources.snapshot);
        while !budget.is_spent() {
            let len_before = self.encoded.len();
            match &mut self.state {
                State::Expanding => {
                    if self.expansion.run(sources.snapshot, budget) {
                        self.begin_lookup(sources.snapshot);
                    }
                }
                State::LookingUp(lookup) => {
                    let are_exact = lookup.is_exact();
                    if let Some(ids) = lookup.run(sources.snapshot, budget) {
                        self.state = self.begin_visit(ids, are_exact, excluded, sources, budget);
                    }
                }
                State::Visiting { ids, are_exact } => {
                    let has_room = self.collector.stage.count() < self.count_max;
                    let next = Poll::Ready(ids.next().filter(|_| has_room));
                    let are_exact = *are_exact;
                    self.visit(next, are_exact, excluded, sources, budget)?;
                }
                State::Ranking { ranking, are_exact } => {
                    let cutoff = self.collector.stage.cutoff_number();
                    let next = ranking.next(cutoff, sources.snapshot.records(), budget);
                    let are_exact = *are_exact;
                    self.visit(next, are_exact, excluded, sources, budget)?;
                }
                State::Sieving(sieve) => {
                    let next = sieve.next(sources.snapshot, budget);
                    self.visit(next, true, excluded, sources, budget)?;
                }
                State::Grouping(grouping) => match grouping.next(sources.snapshot, budget) {
                    Some(id) => {
                        let document = sources.snapshot.document(id).expect("a match's record");
                        let matcher =
                            Matcher::new(&self.query, document, Vectors::Indexed(&self.stores, id));
                        let Collector { stage, row, .. } = &mut self.collector;
                        (sources.loader).fill(row, &matcher, None, sources.open, budget)?;
                        grouping.add_rows(row, stage, sources.snapshot, budget)?;
                    }
                    None => self.begin_encoding(),
                },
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
        let working_bytes = match &self.state {
            State::LookingUp(lookup) => lookup.memory_bytes(),
            State::Ranking { ranking, .. } => ranking.memory_bytes(),
            State::Sieving(sieve) => sieve.memory_bytes(),
            State::Grouping(grouping) => grouping.memory_bytes(),
            _ => 0,
        };
        let result_bytes =
            self.collector.stage.memory_bytes() + self.output_bytes + self.encoded.len();
        result_bytes + working_bytes + self.expansion.memory_bytes()
    }

    pub(super) fn encoded(&self) -> &[u8] {
        &self.encoded
    }

    fn begin_lookup(&mut self, snapshot: &Snapshot) {
        let lookup = Planner(snapshot).node(&self.query.root, &self.query, &self.expansion);
        self.state = State::LookingUp(lookup);
        self.maybe_walk_to_batch(snapshot);
    }

    fn maybe_walk_to_batch(&mut self, snapshot: &Snapshot) {
        if let State::LookingUp(lookup) = &self.state
            && let Some(BatchWalk { ids, count_max }) = BatchWalk::new(
                &self.collector.stage,
                snapshot,
                lookup.estimate(),
                self.key_count,
            )
        {
            let are_exact = false;
            (self.state, self.count_max) = (State::Visiting { ids, are_exact }, count_max);
        }
    }

    /// Chooses the strategy for visiting the candidates that reads the fewest documents.
    fn begin_visit(
        &mut self,
        mut ids: Ids,
        are_exact: bool,
        excluded: &RoaringBitmap,
        sources: &Sources<'_, '_>,
        budget: &mut Budget,
    ) -> State {
        let (snapshot, columns) = (sources.snapshot, sources.loader.columns());
        // Visit the documents one by one: only this strategy can stop after `count_max` matches.
        if self.count_max < u64::MAX {
            let ids = Box::new((&*ids - excluded).into_iter());
            return State::Visiting { ids, are_exact };
        }
        let first = are_exact.then(|| self.first_by_key(&ids, excluded, snapshot, budget));
        if let Some(first) = first.flatten() {
            let ids = Box::new(first.into_iter());
            return State::Visiting { ids, are_exact };
        }
        if !excluded.is_empty() {
            budget.spend((ids.serialized_size() + excluded.serialized_size()) as u64 / 4);
            *Arc::make_mut(&mut ids) -= excluded;
        }
        let Collector { scorer, stage, .. } = &self.collector;
        // The top-N optimisation counts all candidates as matches without checking each one. So use it only
        // if the index has found exactly the matches.
        let order = (stage.leading_key())
            .filter(|(_, wanted)| are_exact && (1..ids.len()).contains(&(*wanted as u64)));
        let total = Some(stage.count() + ids.len());
        if let Some((key, wanted)) = order
            && let Some(sieve) =
                Sieve::new(&ids, &columns[key.column].source, key, wanted, snapshot)
        {
            self.total = total;
            return State::Sieving(sieve);
        }
        if are_exact && let Some(grouping) = Grouping::new(&ids, stage, columns, snapshot) {
            return State::Grouping(grouping);
        }
        if let Some(scorer) = scorer.filter(|scorer| scorer.reads_words()) {
            let is_by_score = order.is_some_and(|(key, _)| {
                key.is_descending && matches!(columns[key.column].source, Source::Score)
            });
            let statistics = sources.loader.statistics();
            let ceiling = is_by_score
                .then(|| Ceiling::new(scorer, &self.query, snapshot.definition(), statistics));
            let ranking = Ranking::new(&ids, &self.expansion, ceiling.flatten(), snapshot);
            if let Some(ranking) = ranking.map(Box::new) {
                budget.spend(ranking.memory_bytes() as u64 / 4);
                self.total = total.filter(|_| is_by_score);
                return State::Ranking { ranking, are_exact };
            }
        }
        let ids = Box::new(Arc::unwrap_or_clone(ids).into_iter());
        State::Visiting { ids, are_exact }
    }

    /// Adds the next candidate to the result if it matches. After the last, begins to encode the result.
    fn visit(
        &mut self,
        next: Poll<Option<u32>>,
        is_known_match: bool,
        excluded: &RoaringBitmap,
        sources: &Sources<'_, '_>,
        budget: &mut Budget,
    ) -> Result<()> {
        if next == Poll::Ready(None) {
            self.begin_encoding();
        } else if let Poll::Ready(Some(id)) = next
            && !excluded.contains(id)
            && let Some(document) = sources.snapshot.document(id)
        {
            let frequencies = match &self.state {
                State::Ranking { ranking, .. } => Some(ranking.frequencies()),
                _ => None,
            };
            let matcher = Matcher::new(&self.query, document, Vectors::Indexed(&self.stores, id))
                .with_frequencies(frequencies);
            self.collector
                .offer(&matcher, is_known_match, sources, budget)?;
        }
        Ok(())
    }

    fn begin_encoding(&mut self) {
        let stage = &mut self.collector.stage;
        self.output_bytes = stage.memory_bytes();
        let (offered, output) = stage.take_output();
        put_varint(&mut self.encoded, self.total.unwrap_or(offered));
        self.state = State::Encoding(output);
    }

    /// Finds the matches that come first in key order, by scanning all keys in that order. That is fast if
    /// many keys match. The remaining matches are only counted.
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
