//! A step that may need keys which this shard cannot use: locked ones, or those of other shards.
//!
//! A script finds that out only while it runs. Such a key is noted, and the step goes on as if a key of
//! another shard were absent, so one run finds many. In the end it is taken back ([`undo`]) and says what it
//! wants.
//!
//! A step that may be large has a [`guard`], which stops it at a limit. Its commands on large values of
//! other shards run there ([`remote`]).
//!
//! A step reads a borrowed key in its loan. Before the first write the key *visits* the directory, so that
//! commands need no second way to write. At the end of the step it goes back into its loan, and its slot is
//! again what it was: a move may be filling that slot.

mod guard;
mod remote;
mod trial;
mod undo;

use std::cell::{Cell, RefCell};

use kvorum_base::name::database_of;
use kvorum_base::slot::SLOT_COUNT;

use super::Keyspace;
use crate::bugs;
use crate::level::Rule;
use crate::loans::{ByName, Fixed, LentKey, Overgrown, Wants};
use crate::position::{Located, Name};
use crate::ranges::is_among;
use crate::storage::Entry;

pub use guard::{Limit, Pace};
pub(super) use trial::RunTrial;

/// How a step runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Terms {
    /// `None` if it can meet no lock and borrows nothing.
    pub reach: Option<Reach>,
    /// `None` if it needs no [guard](Keyspace::affords).
    pub pace: Option<Pace>,
    /// Whether somebody waits for it here. If not, a guarded step ends at the first key that it lacks.
    pub is_awaited: bool,
}

impl From<Reach> for Terms {
    fn from(reach: Reach) -> Self {
        Self {
            reach: Some(reach),
            pace: None,
            is_awaited: true,
        }
    }
}

/// Which keys a request may use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reach {
    /// The keys of the shard that runs the request, as for a cluster client.
    Shard,
    /// The keys of all shards.
    Cluster,
}

/// Why a step has changed nothing.
#[derive(Debug)]
pub enum TakenBack {
    /// The step needs keys or answers that it lacks.
    Wants(Wants),
    /// A lender has no memory for the result.
    NoRoom,
    /// The result is more than may travel.
    TooLarge,
    /// It could not run to its end, and must not stay half done.
    Abandoned,
    /// It has passed a limit.
    Limit(Limit),
    /// It is too long for the event loop, and has left no trace: it is to run again at [`Pace::Long`].
    Long,
}

/// The running step: no part of the state. In cells, since reads have only a shared reference.
#[derive(Default, Debug)]
pub(crate) struct Step {
    reach: Cell<Option<Reach>>,
    wants: RefCell<Wants>,
    finds_all: Cell<bool>,
    lacks: Cell<u64>,
    is_carried_out: bool,
    is_abandoned: bool,
    room_for_trial: u64,
    guard: guard::Guard,
    remote: Option<Box<remote::Remote>>,
    /// Keys of other shards in the directory, and the version of the slot when each came.
    visitors: ByName<u64>,
    /// The databases that it has emptied in all shards, as bits.
    flushed: u16,
}

impl Keyspace {
    /// Runs commands as one step. An error means that it was taken back, and its reply is void. Only in
    /// apply.
    pub fn step(
        &mut self,
        terms: impl Into<Terms>,
        fixed: Option<Fixed>,
        run: impl FnOnce(&mut Self),
    ) -> Result<(), TakenBack> {
        let terms @ Terms { pace, .. } = terms.into();
        self.local.step.reach.set(terms.reach);
        self.local.step.finds_all.set(terms.is_awaited);
        self.local.rng.fix(fixed);
        self.local.step.is_carried_out = false;
        if pace.is_some() || !self.loans.is_empty() || !self.served.covers(0, SLOT_COUNT - 1) {
            self.begin_undo();
        }
        let (memory, chance) = (self.local.memory, self.local.rng.position());
        self.local.rng.next_step();
        self.begin_guard(pace);
        run(self);
        let stop = self.end_guard();
        self.local.memory = memory;
        self.local.step.reach.set(None);
        self.local.rng.fix(None);
        let wants = self.local.step.wants.take();
        let visitors = std::mem::take(&mut self.local.step.visitors);
        let flushed = std::mem::take(&mut self.local.step.flushed);
        let result = match std::mem::take(&mut self.local.step.is_abandoned) {
            true => Err(TakenBack::Abandoned),
            false => verdict(stop, wants).and_then(|()| self.keep_changes(visitors, flushed)),
        };
        self.end_undo(result.is_err());
        if result.is_err() && pace.is_some() && !self.planted.has(bugs::HAND_OVER_LEAVES_TRACE) {
            // Replicas stop at different points, and one where nobody waits leaves a read out.
            self.local.rng.rewind(chance);
            if !matches!(result, Err(TakenBack::Long)) {
                self.local.rng.next_step();
            }
        }
        result
    }

    /// Marks the running step to be taken back.
    ///
    /// # Panics
    /// If it cannot be: only a shard with loans, or without all slots, prepares for that.
    pub fn abandon_step(&mut self) {
        assert!(self.is_undoable(), "an abandoned step without undo");
        self.local.step.is_abandoned = true;
    }

    /// Runs a read as one step. After an error its reply is void.
    pub fn look(&self, terms: Terms, read: impl FnOnce()) -> Result<(), TakenBack> {
        let (calls, lookups) = (self.local.scripts.noted_len(), self.lookups());
        self.local.step.reach.set(terms.reach);
        self.local.step.finds_all.set(terms.is_awaited);
        self.begin_guard(terms.pace);
        read();
        self.local.step.reach.set(None);
        verdict(self.end_guard(), self.local.step.wants.take()).inspect_err(|_| {
            self.local.scripts.forget_from(calls);
            self.reset_lookups(lookups);
        })
    }

    /// Stores the changed visitors in their loans, if the lenders have room.
    fn keep_changes(&mut self, visitors: ByName<u64>, flushed: u16) -> Result<(), TakenBack> {
        let remote = self.local.step.remote.as_ref();
        let growths = remote.map(|remote| remote.growths()).unwrap_or_default();
        let mut changes = Vec::new();
        for (name, came_at) in visitors {
            let (at, index) = (self.locate(&name), self.loans.borrows.names()[&name]);
            let entry = self.entry(at);
            let version = entry.map_or(self.slots.get(at.slot()).last_removal, Entry::version);
            if version > came_at {
                changes.push((index, entry.cloned(), version));
            }
        }
        let (may_overdraw, borrows) = (self.follows(Rule::WholeSteps), &mut self.loans.borrows);
        match borrows.commit(changes, growths, may_overdraw, &mut self.garbage) {
            Err(Overgrown::NoRoom) => return Err(TakenBack::NoRoom),
            Err(Overgrown::TooLarge) => return Err(TakenBack::TooLarge),
            Ok(()) if flushed != 0 => borrows.flush(flushed),
            Ok(()) => {}
        }
        Ok(())
    }

    /// Which keys the running command may use; `None` outside of a step.
    #[inline]
    pub fn reach(&self) -> Option<Reach> {
        self.local.step.reach.get()
    }

    /// Rises whenever a step needs a key that it cannot use.
    pub fn lacks(&self) -> u64 {
        self.local.step.lacks.get()
    }

    /// Whether the running step will be taken back.
    pub(crate) fn has_wants(&self) -> bool {
        !self.local.step.wants.borrow().is_empty()
    }

    /// The running step is about to use a key.
    pub fn need(&self, name: &[u8], needs_value: bool) {
        if self.reach().is_none() {
            return;
        }
        let has_enough = |key: &LentKey| !(key.is_hollow && needs_value);
        let is_usable = match self.serves(name) {
            true => self.loans.lock_on(name).is_none() || self.planted.has(bugs::LOCK_IGNORED),
            false => self.loans.borrows.key(name).is_some_and(has_enough),
        };
        let remote = self.local.step.remote.as_ref();
        let is_remote = remote.is_some_and(|remote| self.need_remote(remote, name, is_usable));
        if !is_usable && !is_remote {
            self.local.step.lacks.set(self.lacks() + 1);
            self.want(name, needs_value);
        }
    }

    /// Notes a missing key, so the running step will be taken back.
    fn want(&self, name: &[u8], needs_value: bool) {
        if self.is_guarded() && self.local.step.wants.borrow().keys.is_empty() {
            self.shorten_guard();
        }
        self.local.step.wants.borrow_mut().add(name, needs_value);
    }

    /// The running step is about to use all keys of this shard.
    pub fn need_all_here(&self) {
        if self.reach().is_some() && !self.loans.locks().is_empty() {
            self.local.step.wants.borrow_mut().all_here = true;
        }
    }

    /// Whether "all keys" are more than this shard has, for the running command.
    pub fn reaches_others(&self) -> bool {
        self.reach() == Some(Reach::Cluster) && !self.served.covers(0, SLOT_COUNT - 1)
    }

    /// The other shards' answers about the keys of a database that they have not lent by name. It counts
    /// slots, not shards, or it would miss a slot that moves.
    pub fn ask_others(&self, database: u8, question: &[u8]) -> Vec<&[u8]> {
        let (mut slots, mut answers) = (self.served.len(), Vec::new());
        for (_, loan, answer) in self.loans.borrows.answers(question) {
            slots += loan.parcel.slots.as_ref().map_or(0, |slots| slots.len());
            if !is_among(loan.parcel.flushed | self.local.step.flushed, database) {
                answers.push(answer);
            }
        }
        if slots != u32::from(SLOT_COUNT) {
            let mut wants = self.local.step.wants.borrow_mut();
            wants.questions.insert(question.to_vec());
        }
        answers
    }

    /// The wanted borrowed keys of a database that exist for the running step, sorted, with their types.
    pub fn borrowed_keys(
        &self,
        database: u8,
        is_wanted: impl Fn(Located<'_>) -> bool,
    ) -> Vec<(Located<'_>, &'static str)> {
        let names = self.loans.borrows.names().keys();
        self.meter.on_places(names.len() as u64);
        let mut found: Vec<_> = names
            .filter(|name| database_of(name) == database)
            .map(|name| self.locate(name))
            .filter(|at| is_wanted(*at))
            .filter_map(|at| Some((at, self.found(at)?.value.type_name())))
            .collect();
        found.sort_by_key(|(at, _)| at.key);
        found
    }

    /// Empties a database in all other shards, or every database. [`Keyspace::ask_others`] comes first.
    pub fn flush_others(&mut self, database: Option<u8>) {
        self.local.step.flushed |= database.map_or(u16::MAX, |database| 1 << database);
        let is_meant = |name: &&Name| database.is_none_or(|database| database_of(name) == database);
        let names = self.loans.borrows.names().keys();
        let mut names: Vec<Name> = names.filter(is_meant).cloned().collect();
        // Replicas have them in different orders, and each removal gets a version.
        names.sort();
        for name in names {
            self.remove(self.locate(&name));
        }
    }

    /// Whether the running step finds a key in a loan, or nowhere.
    #[inline]
    pub(crate) fn is_away(&self, at: Located<'_>) -> bool {
        self.reach().is_some()
            && !self.served.contains(at.slot())
            && !self.local.step.visitors.contains_key(at.key)
    }

    /// The version of a borrowed key that this step has removed, which a later burst member may watch.
    pub(crate) fn removal_of_visitor(&self, at: Located<'_>) -> Option<u64> {
        let came_at = self.local.step.visitors.get(at.key)?;
        let removal = self.slots.get(at.slot()).last_removal;
        (removal > *came_at && self.follows(Rule::Bursts)).then_some(removal)
    }

    /// Puts a key of another shard into the directory, in place of what a move may have staged there.
    fn visit(&mut self, at: Located<'_>, name: Name) {
        self.take_out(at);
        let lent = self.loans.borrows.key(at.key);
        if lent.is_none() {
            self.need(at.key, false);
        }
        let entry = self.lent_entry(at.key).cloned();
        let version = lent.map_or(0, |key| key.version);
        let state = self.slots.get_mut(at.slot());
        state.version = state.version.max(version);
        self.local.step.visitors.insert(name, state.version);
        if let Some(entry) = entry {
            // It is no growth of this shard.
            self.local.memory.raise_ceiling(entry.weight().bytes);
            self.put_new(at, entry);
        }
    }
}

/// Whether a step counts. One that lacks keys may have passed a limit only for that reason. A long one runs
/// again all the same, to find the rest of its keys.
fn verdict(stop: Option<TakenBack>, wants: Wants) -> Result<(), TakenBack> {
    match stop {
        Some(TakenBack::Long) => Err(TakenBack::Long),
        _ if !wants.is_empty() => Err(TakenBack::Wants(wants)),
        stop => stop.map_or(Ok(()), Err),
    }
}
