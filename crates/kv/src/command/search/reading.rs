//! One phase of a search at one shard, as a [long read](crate::work).
//!
//! It captures the keys, the index and the list of dirty (not yet indexed) keys at one moment. The index
//! answers for the keys that it is up to date on, and the other keys are evaluated one by one.

use std::sync::Arc;

use kvorum_base::containment::{FAILED, contained};
use kvorum_base::name::{key_of, name_of};
use kvorum_base::{SlotSet, UnixMillis};
use kvorum_keyspace::loans::Name;
use kvorum_keyspace::{KeysAt, Position, Validity};
use kvorum_resp::{Args, Replies};
use kvorum_search::ShardSearch;

use super::message::{Question, Verdict};
use super::{DATABASE, SEARCHING, rows};
use crate::bugs;
use crate::command::admin::sweep::{Tail, covers_read, parse_runs};
use crate::command::admin::validation::Scope;
use crate::limits::{
    BEGIN_UNITS, DIRTY_UNITS_PER_SEARCH, HEADROOM_BYTES_MIN, LOOKUP_UNITS, SCAN_UNITS_AT_ONCE,
};
use crate::refusal::{Refusal, SYNTAX, fixed};
use crate::state::Keyspace;
use crate::state::indexes::{Maintained, document_of, visit_slot, with_indexes};
use crate::work::Work;

const UNKNOWN_OPTIONS: Refusal =
    fixed("ERR a node does not know the options of this index: finish the upgrade");
const DIFFERENT: Refusal = fixed("ERR the index of a shard and a scan give different results");

#[derive(Debug)]
struct Reading {
    slots: SlotSet,
    seam: Option<u64>,
    validity: Option<Validity>,
    keys: KeysAt,
    /// The unfinished searches: one, plus a second without the index if the result is to be verified.
    passes: Vec<Pass>,
    /// The shard's encoded answer; empty until the first of `passes` has finished.
    verdict: Result<Vec<u8>, Refusal>,
    begin_units: u64,
}

#[derive(Debug)]
struct Pass {
    search: ShardSearch,
    /// The keys that remain to be evaluated: `dirty`, and those of the `unindexed` slots from `position` on.
    dirty: Vec<Name>,
    unindexed: SlotSet,
    position: Option<Position>,
}

impl From<kvorum_search::Error> for Refusal {
    fn from(error: kvorum_search::Error) -> Self {
        Self::new(error.text())
    }
}

pub(super) fn begin(keyspace: &Keyspace, args: Args<'_>) -> Box<dyn Work> {
    let tail = Tail::of(args, SEARCHING.runs_at);
    let slots = parse_runs(tail.runs, SEARCHING.runs_max);
    let (Some(slots), Ok(question)) = (slots, Question::decode(args.get(1))) else {
        return Box::new(SYNTAX);
    };
    if keyspace.has_planted(bugs::SEARCH_PANICS) && question.name.ends_with(b"poison") {
        return Box::new(Panics);
    }
    let (index, _) = rows::resolve(keyspace.catalog(), question.name);
    let mut reading = Reading {
        validity: tail.validity(Scope::Index(index), keyspace),
        seam: keyspace.table().seam(Some(DATABASE), &slots),
        slots,
        keys: keyspace.table().keys_at(DATABASE),
        passes: Vec::new(),
        verdict: Ok(Vec::new()),
        begin_units: 0,
    };
    reading.verdict = match question.early_verdict(keyspace.catalog()) {
        Some(verdict) => Ok(verdict.encode()),
        None => reading
            .begin_passes(keyspace, question)
            .map(|()| Vec::new()),
    };
    Box::new(reading)
}

impl Reading {
    fn begin_passes(&mut self, keyspace: &Keyspace, question: Question<'_>) -> Result<(), Refusal> {
        let (name, row) = rows::resolve(keyspace.catalog(), question.name);
        with_indexes(keyspace, |indexes| {
            let own = indexes.get(name).ok_or(UNKNOWN_OPTIONS)?;
            let mut clock = keyspace.expiry_clock();
            let units = own.change(keyspace, |own| own.clean(keyspace, DIRTY_UNITS_PER_SEARCH));
            if question.verifies {
                let empty = Maintained::new(row, Arc::clone(own.index.definition()), keyspace);
                self.passes.push(Pass::new(
                    &empty,
                    question.request,
                    clock,
                    &self.slots,
                    keyspace,
                )?);
            }
            if keyspace.has_planted(bugs::EXPIRED_FIELD_SEARCHED) {
                clock = UnixMillis::ZERO;
            }
            let pass = Pass::new(own, question.request, clock, &self.slots, keyspace)?;
            self.begin_units = units + pass.search.spent_units();
            self.passes.push(pass);
            Ok(())
        })
    }
}

impl Pass {
    fn new(
        of: &Maintained,
        request: &[u8],
        clock: UnixMillis,
        slots: &SlotSet,
        keyspace: &Keyspace,
    ) -> Result<Self, Refusal> {
        let (mut dirty, unindexed) = match of.unindexed_keys() {
            Some(keys) => (keys, slots.common(&of.stale)),
            None => (Vec::new(), slots.clone()),
        };
        let mut indexed = slots.clone();
        if keyspace.has_planted(bugs::HIDDEN_SLOT_SEARCHED) {
            indexed = SlotSet::all();
        }
        indexed.remove_all(&unindexed);
        let dirty_keys = dirty.iter().map(|name| key_of(name));
        let search =
            contained(|| ShardSearch::begin(request, &of.index, clock, &indexed, dirty_keys));
        let mut search = search.ok_or_else(|| Refusal::new(FAILED))??;
        let room = (keyspace.own_headroom().step_bytes / 2).max(HEADROOM_BYTES_MIN);
        search.limit_memory(usize::try_from(room).unwrap_or(usize::MAX));
        search.set_building(!unindexed.is_empty());
        dirty.retain(|name| indexed.contains(keyspace.slot_of(name)));
        Ok(Self {
            search,
            dirty,
            position: unindexed.next_from(0).map(Position::first_of),
            unindexed,
        })
    }

    /// Evaluates the search for about `units` nanoseconds of work. Returns true once it is finished.
    fn step(&mut self, keys: &KeysAt, units: u64) -> bool {
        self.position = self.position.filter(|_| self.search.wants_keys());
        let units = self
            .position
            .map_or(units, |_| units.min(SCAN_UNITS_AT_ONCE));
        let (document, mut spent) = (|key| document_of(key, keys.locator()), 0);
        while spent < units {
            let mut scan = |key| document(key).map_or(0, |stored| self.search.scan(stored));
            if let Some(name) = self.dirty.pop() {
                spent += LOOKUP_UNITS + keys.get(&name).map_or(0, &mut scan);
            } else if let Some(at) = self.position {
                let next_slot = || {
                    self.unindexed
                        .next_from(at.slot().get() + 1)
                        .map(Position::first_of)
                };
                self.position = visit_slot(keys.from(at), at.slot(), &mut spent, units, scan)
                    .or_else(next_slot);
            } else {
                return self.search.step(units - spent, &|key| {
                    document(keys.get(&name_of(DATABASE, key))?)
                });
            }
        }
        false
    }
}

impl Work for Reading {
    fn step(&mut self, units: u64) -> bool {
        while let Ok(earlier) = &self.verdict
            && let Some(pass) = self.passes.pop_if(|pass| pass.step(&self.keys, units))
        {
            self.verdict = match pass
                .search
                .finish()
                .map(|partial| Verdict::Partial(&partial).encode())
            {
                Ok(verdict) if earlier.is_empty() || *earlier == verdict => Ok(verdict),
                Ok(_) => Err(DIFFERENT),
                Err(error) => Err(error.into()),
            };
        }
        self.passes.is_empty() || self.verdict.is_err()
    }

    fn reply(&self, replies: &mut Replies<'_>) {
        match &self.verdict {
            Ok(verdict) => {
                covers_read(&self.slots, self.seam, self.validity, replies);
                replies.bulk(verdict);
            }
            Err(refusal) => refusal.reply(replies),
        }
    }

    /// Returns a fixed estimate: most searches are short, and their length is unknown in advance.
    fn units(&self) -> u64 {
        BEGIN_UNITS
    }

    fn bytes(&self) -> u64 {
        self.passes
            .iter()
            .map(|pass| pass.search.memory_bytes() as u64)
            .sum()
    }

    fn begin_units(&self) -> u64 {
        self.begin_units
    }
}

#[derive(Debug)]
struct Panics;

impl Work for Panics {
    fn step(&mut self, _: u64) -> bool {
        panic!("a planted panic")
    }

    fn reply(&self, _: &mut Replies<'_>) {}
}
