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
mod undo;

use std::cell::{Cell, RefCell};

use kvorum_base::name::database_of;
use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{Bug, UnixMillis};

use crate::keyspace::Keyspace;
use crate::level::Rule;
use crate::loans::{ByName, Name, Parcel, Phase, Wants};
use crate::position::Located;
use crate::storage::entry::Entry;
use undo::Undo;

pub use guard::{Limit, Pace};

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
    /// Those of the shard that runs it: the request of a cluster client.
    Shard,
    /// Any.
    Cluster,
}

/// The time that scripts see and the chance that commands draw, for all further runs of one request. A script
/// that makes names of them would want other keys each time.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Fixed {
    /// The time.
    pub clock: UnixMillis,
    /// What chance is drawn from.
    pub seed: u64,
}

/// Why a step has changed nothing.
#[derive(Debug)]
pub enum TakenBack {
    /// It needs these.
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
    pub(crate) reach: Cell<Option<Reach>>,
    wants: RefCell<Wants>,
    finds_all: Cell<bool>,
    lacks: Cell<u64>,
    pub(crate) fixed: Cell<Option<Fixed>>,
    pub(crate) is_carried_out: bool,
    is_abandoned: bool,
    pub(crate) room_for_trial: u64,
    undo: Undo,
    guard: guard::Guard,
    remote: Option<Box<remote::Remote>>,
    /// Keys of other shards in the directory, and the version of the slot when each came.
    visitors: ByName<u64>,
    /// The databases that it has emptied in all shards, as bits.
    flushed: u16,
}

impl Keyspace {
    /// Runs commands as one step. Only in apply.
    ///
    /// # Errors
    /// If the step was taken back; then its reply is void.
    pub fn step(
        &mut self,
        terms: impl Into<Terms>,
        fixed: Option<Fixed>,
        run: impl FnOnce(&mut Self),
    ) -> Result<(), TakenBack> {
        let Terms {
            reach,
            pace,
            is_awaited,
        } = terms.into();
        self.step.reach.set(reach);
        self.step.finds_all.set(is_awaited);
        self.step.fixed.set(fixed);
        self.step.is_carried_out = false;
        if pace.is_some() || !self.loans.is_empty() || !self.served.covers(0, SLOT_COUNT - 1) {
            self.begin_undo();
        }
        let (memory, chance) = (self.memory, self.chance.position());
        self.chance.next_step();
        self.begin_guard(pace);
        run(self);
        let stop = self.end_guard();
        self.memory = memory;
        self.step.reach.set(None);
        self.step.fixed.set(None);
        let (wants, visitors) = (
            self.step.wants.take(),
            std::mem::take(&mut self.step.visitors),
        );
        let flushed = std::mem::take(&mut self.step.flushed);
        let result = match std::mem::take(&mut self.step.is_abandoned) {
            true => Err(TakenBack::Abandoned),
            false => verdict(stop, wants).and_then(|()| self.keep_changes(visitors, flushed)),
        };
        self.end_undo(result.is_err());
        if result.is_err() && pace.is_some() && !self.planted.has(Bug::HandOverLeavesTrace) {
            // Replicas stop at different points, and one where nobody waits leaves a read out.
            self.chance.rewind(chance);
            if !matches!(result, Err(TakenBack::Long)) {
                self.chance.next_step();
            }
        }
        result
    }

    /// Has the running step taken back.
    ///
    /// # Panics
    /// If it cannot be: only a shard with loans, or without all slots, prepares for that.
    pub fn abandon_step(&mut self) {
        assert!(self.is_undoable(), "an abandoned step without undo");
        self.step.is_abandoned = true;
    }

    /// Runs a read as one step.
    ///
    /// # Errors
    /// Why its reply is void.
    pub fn look(&self, terms: Terms, read: impl FnOnce()) -> Result<(), TakenBack> {
        let (calls, lookups) = (self.scripts.noted_len(), self.lookups());
        self.step.reach.set(terms.reach);
        self.step.finds_all.set(terms.is_awaited);
        self.begin_guard(terms.pace);
        read();
        self.step.reach.set(None);
        verdict(self.end_guard(), self.step.wants.take()).inspect_err(|_| {
            self.scripts.forget_from(calls);
            self.reset_lookups(lookups);
        })
    }

    /// Puts what became of the visitors into their loans, if the lenders have room for it.
    fn keep_changes(&mut self, visitors: ByName<u64>, flushed: u16) -> Result<(), TakenBack> {
        let remote = self.step.remote.as_ref().map(|remote| remote.growths());
        let (mut changes, mut growths) = (Vec::new(), remote.unwrap_or_default());
        for (name, came_at) in visitors {
            let (at, (id, place)) = (self.locate(&name), self.loans.open[&name]);
            let (entry, parcel) = (self.entry(at), &self.loans.borrowed[&id].parcel);
            let version = entry.map_or(self.slots.get(at.slot()).last_removal, Entry::version);
            if version > came_at {
                let bytes = entry.map_or(0, |entry| entry.weight().bytes);
                *growths.entry(id).or_default() +=
                    bytes.wrapping_sub(parcel.keys[place].bytes()) as i64;
                changes.push((id, entry.cloned(), version, place));
            }
        }
        self.loans
            .check_growth(&growths, self.follows(Rule::WholeSteps))?;
        for (id, growth) in growths {
            self.loans.borrowed.entry(id).and_modify(|loan| {
                loan.parcel.growth = loan.parcel.growth.saturating_add_signed(growth);
            });
        }
        let mut garbage = Vec::new();
        for (id, entry, version, place) in changes {
            let parcel = &mut self
                .loans
                .borrowed
                .get_mut(&id)
                .expect("an open loan")
                .parcel;
            let key = &mut parcel.keys[place];
            match std::mem::replace(&mut key.entry, entry) {
                // The lender does not have a hollow value, so no difference may rest on one.
                Some(before) if key.is_changed || key.is_hollow => {
                    before.into_garbage(&mut garbage);
                }
                Some(before) => key.as_lent = Some(before),
                None => {}
            }
            (key.version, key.is_changed, key.is_hollow) = (version, true, false);
        }
        self.discard(garbage);
        if flushed != 0 {
            let open = self
                .loans
                .borrowed
                .values_mut()
                .filter(|loan| loan.phase == Phase::Open);
            open.for_each(|loan| loan.parcel.flushed |= flushed);
        }
        Ok(())
    }

    /// Which keys the running command may use; `None` outside of a step.
    #[inline]
    pub fn reach(&self) -> Option<Reach> {
        self.step.reach.get()
    }

    /// The time and the chance of the running step, if they are fixed.
    pub fn fixed(&self) -> Option<Fixed> {
        self.step.fixed.get()
    }

    /// Rises whenever a step needs a key that it cannot use.
    pub fn lacks(&self) -> u64 {
        self.step.lacks.get()
    }

    /// Whether the running step will be taken back.
    pub(crate) fn has_wants(&self) -> bool {
        !self.step.wants.borrow().is_empty()
    }

    /// The running step is about to use a key.
    pub fn need(&self, name: &[u8], needs_value: bool) {
        if self.reach().is_none() {
            return;
        }
        let is_usable = match self.serves(name) {
            true => self.loans.lock_on(name).is_none() || self.planted.has(Bug::LockIgnored),
            false => self
                .loans
                .key(name)
                .is_some_and(|key| !(key.is_hollow && needs_value)),
        };
        let remote = self.step.remote.as_ref();
        let is_remote = remote.is_some_and(|remote| self.need_remote(remote, name, is_usable));
        if !is_usable && !is_remote {
            self.step.lacks.set(self.lacks() + 1);
            self.want(name, needs_value);
        }
    }

    /// Has the running step taken back for a key.
    fn want(&self, name: &[u8], needs_value: bool) {
        if self.is_guarded() && self.step.wants.borrow().keys.is_empty() {
            self.shorten_guard();
        }
        self.step.wants.borrow_mut().add(name, needs_value);
    }

    /// The running step is about to use all keys of this shard.
    pub fn need_all_here(&self) {
        if self.reach().is_some() && !self.loans.locks().is_empty() {
            self.step.wants.borrow_mut().all_here = true;
        }
    }

    /// Whether "all keys" are more than this shard has, for the running command.
    pub fn reaches_others(&self) -> bool {
        self.reach() == Some(Reach::Cluster) && !self.served.covers(0, SLOT_COUNT - 1)
    }

    /// What the other shards say about those keys of a database that they have not lent by name. Slots are
    /// counted and not shards, or a slot that moves would be missed.
    pub fn ask_others(&self, database: u8, question: &[u8]) -> Vec<&[u8]> {
        let open = self
            .loans
            .borrowed
            .values()
            .filter(|loan| loan.phase == Phase::Open);
        let parcels = open
            .map(|loan| &loan.parcel)
            .filter(|parcel| parcel.answers.contains_key(question));
        let slots = parcels
            .clone()
            .flat_map(|parcel| &parcel.slots)
            .map(|slots| slots.len());
        if self.served.len() + slots.sum::<u32>() != u32::from(SLOT_COUNT) {
            self.step
                .wants
                .borrow_mut()
                .questions
                .insert(question.to_vec());
        }
        let is_kept = |parcel: &&Parcel| (parcel.flushed | self.step.flushed) >> database & 1 == 0;
        parcels
            .filter(is_kept)
            .map(|parcel| &parcel.answers[question][..])
            .collect()
    }

    /// The borrowed keys of a database that exist for the running step, and that `is_wanted`, with their
    /// types; in their order.
    pub fn borrowed_keys(
        &self,
        database: u8,
        is_wanted: impl Fn(Located<'_>) -> bool,
    ) -> Vec<(Located<'_>, &'static str)> {
        self.meter.on_places(self.loans.open.len() as u64);
        let names = self
            .loans
            .open
            .keys()
            .filter(move |name| database_of(name) == database);
        let mut found: Vec<_> = names
            .map(|name| self.locate(name))
            .filter(|at| is_wanted(*at))
            .filter_map(|at| Some((at, self.found(at)?.value.type_name())))
            .collect();
        found.sort_by_key(|(at, _)| at.key);
        found
    }

    /// Empties a database in all other shards, or every database. [`Keyspace::ask_others`] comes first.
    pub fn flush_others(&mut self, database: Option<u8>) {
        self.step.flushed |= database.map_or(u16::MAX, |database| 1 << database);
        let is_meant = |name: &&Name| database.is_none_or(|database| database_of(name) == database);
        let mut names: Vec<Name> = self.loans.open.keys().filter(is_meant).cloned().collect();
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
            && !self.step.visitors.contains_key(at.key)
    }

    /// The version of a borrowed key that the running step has removed. A later member of a burst may watch
    /// it.
    pub(crate) fn removal_of_visitor(&self, at: Located<'_>) -> Option<u64> {
        let (came_at, removal) = (
            self.step.visitors.get(at.key)?,
            self.slots.get(at.slot()).last_removal,
        );
        (removal > *came_at && self.follows(Rule::Bursts)).then_some(removal)
    }

    /// Puts a key of another shard into the directory, in place of what a move may have staged there.
    fn visit(&mut self, at: Located<'_>, name: Name) {
        self.take_out(at);
        let lent = self.loans.key(at.key);
        if lent.is_none() {
            self.need(at.key, false);
        }
        let (entry, version) = (
            self.lent_entry(at.key).cloned(),
            lent.map_or(0, |key| key.version),
        );
        let state = self.slots.get_mut(at.slot());
        state.version = state.version.max(version);
        self.step.visitors.insert(name, state.version);
        if let Some(entry) = entry {
            // It is no growth of this shard.
            self.memory.raise_ceiling(entry.weight().bytes);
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
