//! One phase of a search at one shard.
//!
//! The answer is that of a scan of the shard at one moment. The index only saves work: where a record may be
//! wrong, the search excludes it, and evaluates the key itself. So an index that lags costs time, never
//! correctness. A search owns a snapshot, and stays right while the index changes.

mod batch_walk;
mod counting;
mod exclusions;
mod grouping;
mod loader;
mod ranking;
mod selection;
mod sieve;
mod windows;

use std::fmt;

use kvorum_base::cursor::put_block;
use kvorum_base::{SlotSet, UnixMillis};

use crate::budget::Budget;
use crate::document::Extracted;
use crate::error::{Error, Result, check_limit};
use crate::index::{CANDIDATE_UNITS, Index, Snapshot, TERM_UNITS};
use crate::limits::{
    GRAPH_UNITS_MAX, INFO_CHECK_UNITS_MAX, KEYS_MAX, SEARCH_UNITS_MAX, UNITS_PER_TIMEOUT_MS,
};
use crate::plan::Format;
use crate::request;
use crate::stored::{Content, Stored};
use counting::Counting;
use exclusions::Exclusions;
use loader::Loader;
use selection::{Selection, Sources};

/// The cost of parsing and planning one byte of a request, in work units of about a nanosecond.
const REQUEST_BYTE_UNITS: u64 = 20;

/// One search request at one shard. Call [`Self::scan`] for each key that the index does not cover, then
/// [`Self::step`] until done, then [`Self::finish`].
pub struct ShardSearch {
    snapshot: Snapshot,
    clock: UnixMillis,
    exclusions: Exclusions,
    task: Task,
    is_building: bool,
    needs_words: bool,
    /// True if the search may stop at the first [`KEYS_MAX`] matches it finds, as for FT.DROPINDEX DD.
    takes_any_keys: bool,
    spent_units: u64,
    /// The work units (estimated in ns) that the query's TIMEOUT allows.
    timely_units: u64,
    /// Whether the work is complete, or why it has failed.
    outcome: Result<bool>,
}

enum Task {
    Count(Box<Counting>),
    Select(Loader, Vec<Selection>),
}

impl ShardSearch {
    /// Starts a search. It uses the index only for `indexed_slots`, and not for keys that have expired by
    /// `clock` or are `dirty` (written since they were indexed).
    pub fn begin<'k>(
        request: &[u8],
        index: &Index,
        clock: UnixMillis,
        indexed_slots: &SlotSet,
        dirty: impl Iterator<Item = &'k [u8]>,
    ) -> Result<Self> {
        let (plan, statistics) = request::decode(request, index.definition())?;
        let timely_units = plan
            .timeout_ms
            .map_or(u64::MAX, |ms| ms.saturating_mul(UNITS_PER_TIMEOUT_MS));
        let (needs_words, takes_any_keys) =
            (plan.needs_words(), matches!(plan.format, Format::Keys));
        let mut spent_units = request.len() as u64 * REQUEST_BYTE_UNITS;
        let dirty = dirty.inspect(|_| spent_units += TERM_UNITS);
        let mut exclusions = Exclusions::new(index, clock, indexed_slots, dirty);
        let task = if let Some(statistics) = statistics {
            let (columns, mut budget) = (plan.pipeline.input, Budget::new(GRAPH_UNITS_MAX));
            let selections = plan.branches.into_iter().map(|branch| {
                let mut selection = Selection::new(branch, columns.len(), index);
                if takes_any_keys {
                    selection.stop_at(KEYS_MAX as u64);
                }
                if selection.uses_graph()
                    && let Some(excluded) = exclusions.resolve(index.snapshot(), &mut budget)
                {
                    selection.search_graph(index, excluded, &mut budget);
                }
                selection
            });
            let selections = selections.collect();
            spent_units += budget.spent();
            Task::Select(
                Loader::new(
                    index.definition().clone(),
                    columns,
                    statistics,
                    plan.loads_arrays,
                    plan.markup,
                ),
                selections,
            )
        } else {
            Task::Count(Counting::new(plan, index).into())
        };
        Ok(Self {
            snapshot: index.snapshot().clone(),
            clock,
            exclusions,
            task,
            is_building: false,
            needs_words,
            takes_any_keys,
            spent_units,
            timely_units,
            outcome: Ok(false),
        })
    }

    /// Sets whether the index is still being built. FT.INFO then counts scanned documents as not indexed.
    pub fn set_building(&mut self, is_building: bool) {
        self.is_building = is_building;
    }

    /// Makes the search fail once it holds more than `bytes`. The result of `finish` is not counted.
    pub fn limit_memory(&mut self, bytes: usize) {
        if let Task::Select(loader, _) = &mut self.task {
            loader.room_bytes = bytes;
        }
    }

    /// Whether to keep calling [`Self::scan`]. False after an error or when FT.DROPINDEX DD has enough keys.
    pub fn wants_keys(&self) -> bool {
        let is_full = match &self.task {
            Task::Select(_, all) if self.takes_any_keys => all[0].count() >= KEYS_MAX as u64,
            _ => false,
        };
        self.outcome.is_ok() && !is_full
    }

    /// Evaluates a key that is not indexed yet, or has changed since. Returns the work units spent.
    ///
    /// Each key must come only once, and before the first step. A key outside the definition is ignored.
    pub fn scan(&mut self, stored: Stored<'_>) -> u64 {
        self.slice(u64::MAX, |search, budget| {
            search.evaluate(stored, budget).map(|()| false)
        })
    }

    /// Works for about `units` nanoseconds, and returns whether the search is ready to finish.
    ///
    /// `look_up` must show all keys, also the scanned ones, as they were when the search began.
    pub fn step<'v>(&mut self, units: u64, look_up: &dyn Fn(&[u8]) -> Option<Stored<'v>>) -> bool {
        self.slice(units, |search, budget| search.run(look_up, budget));
        self.outcome != Ok(false)
    }

    pub fn spent_units(&self) -> u64 {
        self.spent_units
    }

    pub fn memory_bytes(&self) -> usize {
        match &self.task {
            Task::Count(_) => 0,
            Task::Select(_, selections) => selections.iter().map(Selection::memory_bytes).sum(),
        }
    }

    /// Returns this shard's encoded result, for [`Coordinator::add`](crate::Coordinator::add).
    pub fn finish(self) -> Result<Vec<u8>> {
        assert!(self.outcome?, "the search has steps left");
        let mut partial = vec![request::VERSION];
        match self.task {
            Task::Count(counting) => counting.encode(self.is_building, &mut partial),
            Task::Select(_, selections) => selections
                .iter()
                .for_each(|selection| put_block(&mut partial, selection.encoded())),
        }
        Ok(partial)
    }

    /// Runs `work` with a budget of `units` (estimated in ns), unless the search has ended. Returns the
    /// units that it has spent.
    fn slice(
        &mut self,
        units: u64,
        work: impl FnOnce(&mut Self, &mut Budget) -> Result<bool>,
    ) -> u64 {
        if self.outcome != Ok(false) {
            return CANDIDATE_UNITS;
        }
        let mut budget = Budget::new(units);
        let mut outcome = work(self, &mut budget);
        if let (Ok(_), Task::Select(loader, _)) = (&outcome, &self.task) {
            outcome = loader.check_room(self.memory_bytes()).and(outcome);
        }
        self.spent_units += budget.spent();
        self.outcome = match self.spent_units <= self.timely_units {
            true => check_limit(self.spent_units, SEARCH_UNITS_MAX, "units of work").and(outcome),
            false => Err(Error::new("Timeout limit was reached")),
        };
        budget.spent()
    }

    fn evaluate(&mut self, stored: Stored<'_>, budget: &mut Budget) -> Result<()> {
        let snapshot = &self.snapshot;
        let open = &|_: &[u8]| Content::open(stored, snapshot.definition(), self.clock);
        budget.spend(CANDIDATE_UNITS);
        let Some(content) = open(stored.key) else {
            return Ok(());
        };
        if self.is_building
            && self.spent_units > INFO_CHECK_UNITS_MAX
            && !content.stays_left_out()
            && let Task::Count(counting) = &mut self.task
            && counting.maybe_count_unchecked()
        {
            return Ok(());
        }
        let extracted = Extracted::with_words(self.needs_words, &content, snapshot.definition());
        budget.spend(extracted.units);
        match &mut self.task {
            Task::Count(counting) => counting.scan(&extracted, budget),
            Task::Select(loader, selections) => {
                let sources = Sources {
                    snapshot,
                    loader,
                    open,
                };
                selections
                    .iter_mut()
                    .try_for_each(|selection| selection.scan(&extracted, &sources, budget))
            }
        }
    }

    fn run<'v>(
        &mut self,
        look_up: &dyn Fn(&[u8]) -> Option<Stored<'v>>,
        budget: &mut Budget,
    ) -> Result<bool> {
        self.exclusions.resolve(&self.snapshot, budget);
        while let Some(id) = self.exclusions.next_outdated() {
            if let Some(stored) = self
                .snapshot
                .document(id)
                .and_then(|document| look_up(document.key()))
            {
                self.evaluate(stored, budget)?;
            }
            if budget.is_spent() {
                return Ok(false);
            }
        }
        let snapshot = &self.snapshot;
        let Some(excluded) = self.exclusions.excluded() else {
            return Ok(false);
        };
        match &mut self.task {
            Task::Count(counting) => Ok(counting.run(snapshot, excluded, budget).is_some()),
            Task::Select(loader, selections) => {
                let open =
                    &|key: &[u8]| Content::open(look_up(key)?, snapshot.definition(), self.clock);
                let sources = Sources {
                    snapshot,
                    loader,
                    open,
                };
                for selection in selections {
                    if !selection.run(excluded, &sources, budget)? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
        }
    }
}

impl fmt::Debug for ShardSearch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (f.debug_struct("ShardSearch")
            .field("clock", &self.clock)
            .field("spent_units", &self.spent_units)
            .field("outcome", &self.outcome))
        .finish_non_exhaustive()
    }
}
