//! A step that may need keys which this shard cannot use: locked ones, or those of other shards.
//!
//! A script discovers that only while it runs. The missing key is recorded, and the step continues as if it
//! were absent, so one run finds many. In the end the step is [rolled back](crate::undo) and returns the keys
//! it needs.
//!
//! A step that may be large has a [`guard`], which stops it at a limit, such as its [`headroom`]. Its
//! commands on large values of other shards run there ([`remote`]).
//!
//! A step reads a borrowed key in its loan. Before the first write the key *visits* the directory, as a
//! temporary copy, so that commands need no second write path. At the end of the step it goes back into its
//! loan, and its slot is restored: a move may be filling that slot.

mod guard;
mod headroom;
mod remote;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use kvorum_base::SlotSet;
use kvorum_base::slot::SLOT_COUNT;

use crate::bugs;
use crate::loans::{Borrows, ByName, LentKey, Overdraft, Overgrown, Wants};
use crate::position::{Located, Name};
use crate::ranges::is_among;
use crate::storage::Entry;
use crate::table::Table;

pub use guard::{Guard, Limit, Pace};
pub use headroom::Headroom;
pub(crate) use remote::Remote;

/// The conditions for a step (one atomic run of a request): which keys it may use, and for how long.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Terms {
    /// Which keys the request may use; `None` if no key can be locked or belong to another shard.
    pub reach: Option<Reach>,
    /// How long the request may take; `None` if it is so small that it needs no limit.
    pub pace: Option<Pace>,
    /// Whether a client at this replica awaits the reply. If not, a request with a work limit stops at the
    /// first key that is locked or belongs to another shard.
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
    /// The request may use the keys of all shards.
    Cluster,
}

/// Why a request was rolled back.
#[derive(Debug)]
pub enum TakenBack {
    /// The request needs keys that are locked or in other shards, or answers from other shards.
    Wants(Wants),
    /// The shard that owns a borrowed key has no memory for the key's new value.
    NoRoom,
    /// A borrowed key has grown too large to be sent back to the shard that owns it.
    TooLarge,
    /// The request could not run to its end, and must not stay half done.
    Abandoned,
    /// The request has exceeded a limit on its work, memory or reply size.
    Limit(Limit),
    /// The request was rolled back because it takes too long for the event loop. It must rerun on another
    /// thread.
    Long,
}

/// The numbers of clients that listen to a channel, in the whole cluster.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Subscribers {
    /// The receivers of a PUBLISH, by the channel's name or by a pattern.
    pub reached: u64,
    pub of_channel: u64,
    pub of_shard_channel: u64,
}

/// The running request's state. Not replicated. Its fields are cells, since read commands get only `&self`.
#[derive(Default, Debug)]
pub struct Step {
    reach: Cell<Option<Reach>>,
    wants: RefCell<Wants>,
    finds_all: Cell<bool>,
    lacks: Cell<u64>,
    is_carried_out: Cell<bool>,
    is_abandoned: bool,
    remote: Option<Box<Remote>>,
    /// Other shards' keys that were copied into the table for writing, with their slot's version at the time.
    visitors: ByName<u64>,
    /// The databases that the request has flushed in all shards, as a bit mask.
    flushed: u16,
    /// The numbers of subscribers that the entry being applied carries, by channel.
    pub(crate) subscribers: BTreeMap<Vec<u8>, Subscribers>,
    /// Set if `subscribers` has every subscribed channel: all subscribed patterns, with their subscribers.
    pub(crate) patterns: Option<Vec<(Vec<u8>, u64)>>,
}

impl Step {
    pub(crate) fn begin_read(&self, terms: Terms) {
        self.reach.set(terms.reach);
        self.finds_all.set(terms.is_awaited);
    }

    pub(crate) fn begin(&mut self, terms: Terms) {
        self.begin_read(terms);
        self.is_carried_out.set(false);
    }

    /// Decides whether a request's result is valid. `stop` is the limit that it hit, if any. Unavailable keys
    /// are reported instead of a limit, since running without them may be why it was hit. The exception is a
    /// request too long for the event loop: it is reported as such, so that its rerun finds all its keys.
    pub(crate) fn end_read(&self, stop: Option<TakenBack>) -> Result<(), TakenBack> {
        self.reach.set(None);
        if stop.is_none() && !self.has_wants() {
            return Ok(());
        }
        let wants = self.wants.take();
        match stop {
            Some(TakenBack::Long) => Err(TakenBack::Long),
            _ if !wants.is_empty() => Err(TakenBack::Wants(wants)),
            stop => stop.map_or(Ok(()), Err),
        }
    }

    /// Ends a request. If its result is valid ([`Self::end_read`]), keeps its writes to keys borrowed from
    /// other shards, provided that those shards have the memory.
    pub(crate) fn end(
        &mut self,
        stop: Option<TakenBack>,
        overdraft: Overdraft,
        table: &mut Table,
        borrows: &mut Borrows,
    ) -> Result<(), TakenBack> {
        let verdict = self.end_read(stop);
        let visitors = std::mem::take(&mut self.visitors);
        let flushed = std::mem::take(&mut self.flushed);
        if std::mem::take(&mut self.is_abandoned) {
            return Err(TakenBack::Abandoned);
        }
        verdict?;
        let growths = (self.remote.as_deref())
            .map(Remote::growths)
            .unwrap_or_default();
        let mut changes = Vec::new();
        for (name, came_at) in visitors {
            let (at, index) = (table.locate(&name), borrows.names()[&name]);
            let entry = table.find(at);
            let version = entry.map_or(table.slots().get(at.slot()).last_removal, Entry::version);
            if version > came_at {
                changes.push((index, entry.cloned(), version));
            }
        }
        match borrows.commit(changes, growths, overdraft, table.garbage_mut()) {
            Err(Overgrown::NoRoom) => return Err(TakenBack::NoRoom),
            Err(Overgrown::TooLarge) => return Err(TakenBack::TooLarge),
            Err(Overgrown::NoHeadroom) => return Err(TakenBack::Limit(Limit::Headroom)),
            Ok(()) if flushed != 0 => borrows.flush(flushed),
            Ok(()) => {}
        }
        Ok(())
    }

    pub(crate) fn abandon(&mut self) {
        self.is_abandoned = true;
    }

    #[inline]
    pub fn reach(&self) -> Option<Reach> {
        self.reach.get()
    }

    /// Returns a counter that rises whenever a request needs a key that is locked or in another shard.
    pub fn lacks(&self) -> u64 {
        self.lacks.get()
    }

    /// Returns true if the running request lacks keys or other shards' answers, and so will be rolled back.
    pub(crate) fn has_wants(&self) -> bool {
        !self.wants.borrow().is_empty()
    }

    /// Records that a transaction really runs: its watched keys are unchanged, and it is not a duplicate.
    pub fn note_carried_out(&self) {
        self.is_carried_out.set(true);
    }

    pub(crate) fn is_carried_out(&self) -> bool {
        self.is_carried_out.get()
    }

    /// Checks that the request can use a key, and records the key as missing if it is locked or elsewhere.
    pub(crate) fn need(
        &self,
        name: &[u8],
        needs_value: bool,
        table: &Table,
        borrows: &Borrows,
        guard: &Guard,
    ) {
        if self.reach().is_none() {
            return;
        }
        let has_enough = |key: &LentKey| !(key.is_hollow && needs_value);
        let mut is_usable = match table.serves(name) {
            true => table.locks().holder(name).is_none(),
            false => borrows.key(name).is_some_and(has_enough),
        };
        is_usable |= table.has_planted(bugs::LOCK_IGNORED) && table.serves(name);
        if !self.need_remote(name, is_usable, table, guard) && !is_usable {
            self.lacks.update(|lacks| lacks + 1);
            self.want(name, needs_value, table, guard);
        }
    }

    /// Records that a key is locked or in another shard, so that the request will be rolled back.
    fn want(&self, name: &[u8], needs_value: bool, table: &Table, guard: &Guard) {
        if guard.is_on() && self.wants.borrow().keys.is_empty() {
            self.cut_short(table, guard);
        }
        self.wants.borrow_mut().add(name, needs_value);
    }

    /// Limits a request that will be rolled back. It goes on only where that helps to find all that it needs.
    fn cut_short(&self, table: &Table, guard: &Guard) {
        match self.finds_all.get() {
            true => guard.shorten(table.meter()),
            false => guard.stop(TakenBack::Abandoned),
        }
    }

    /// Returns a channel's subscribers. If the entry lacks them, the request will be rolled back.
    pub(crate) fn subscribers(
        &self,
        channel: &[u8],
        matches: fn(&[u8], &[u8]) -> bool,
        table: &Table,
        guard: &Guard,
    ) -> Option<Subscribers> {
        let known = self.subscribers.get(channel).copied().or_else(|| {
            let patterns = self.patterns.as_ref()?;
            table.meter().on_lookups(patterns.len() as u64);
            let matching = patterns
                .iter()
                .filter(|(pattern, _)| matches(pattern, channel));
            Some(Subscribers {
                reached: matching.map(|(_, count)| count).sum(),
                ..Subscribers::default()
            })
        });
        if known.is_none() {
            if !self.has_wants() {
                self.cut_short(table, guard);
            }
            self.wants.borrow_mut().channels.insert(channel.to_vec());
        }
        known
    }

    pub(crate) fn need_all_here(&self, table: &Table) {
        if self.reach().is_some() && !table.locks().all().is_empty() {
            self.wants.borrow_mut().all_here = true;
        }
    }

    /// Returns the other shards' answers to a query about all keys. Together with this shard they must cover
    /// all slots. If they do not, as during a migration, the request is rolled back and the query is resent.
    pub(crate) fn query_others<'a>(
        &self,
        database: u8,
        question: &[u8],
        served: &SlotSet,
        borrows: &'a Borrows,
    ) -> Vec<&'a [u8]> {
        let (mut slots, mut answers) = (served.len(), Vec::new());
        for (_, loan, answer) in borrows.answers(question) {
            slots += loan.parcel.slots.as_ref().map_or(0, |slots| slots.len());
            if !is_among(loan.parcel.flushed | self.flushed, database) {
                answers.push(answer);
            }
        }
        if slots != u32::from(SLOT_COUNT) {
            self.wants.borrow_mut().questions.insert(question.to_vec());
        }
        answers
    }

    pub(crate) fn note_flush(&mut self, database: Option<u8>) {
        self.flushed |= database.map_or(u16::MAX, |database| 1 << database);
    }

    /// Returns true if the key must be looked up among the borrowed keys, not in this shard's table.
    #[inline]
    pub(crate) fn is_away(&self, at: Located<'_>, served: &SlotSet) -> bool {
        self.reach().is_some() && !served.contains(at.slot()) && !self.visitors.contains_key(at.key)
    }

    /// Returns the version at which the running batch removed a borrowed key, for a WATCH later in the batch.
    pub(crate) fn removal_of_visitor(&self, at: Located<'_>, table: &Table) -> Option<u64> {
        let came_at = self.visitors.get(at.key)?;
        let removal = table.slots().get(at.slot()).last_removal;
        (removal > *came_at).then_some(removal)
    }

    /// Copies a key borrowed from another shard into the table, so that commands can write it. If a slot
    /// migration has already put the same key into the table, that copy is replaced.
    pub(crate) fn visit(
        &mut self,
        at: Located<'_>,
        name: Name,
        table: &mut Table,
        borrows: &Borrows,
        guard: &mut Guard,
    ) {
        table.take_out(at);
        let lent = borrows.key(at.key);
        if lent.is_none() {
            self.need(at.key, false, table, borrows, guard);
        }
        let version = (table.slot_version(at.slot())).max(lent.map_or(0, |key| key.version));
        table.set_slot_version(at.slot(), version);
        self.visitors.insert(name, version);
        if let Some(entry) = self.lent_entry(at.key, borrows).cloned() {
            // Raise the limit by the key's size: a borrowed key must not count against this shard's memory.
            guard.memory.raise_ceiling(entry.weight().bytes);
            guard.note_visitor(entry.weight().bytes);
            table.put_new(at, entry);
        }
    }
}
