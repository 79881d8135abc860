//! Apply after a crash: it notes which command runs, and passes over those that an operator has skipped.
//!
//! The kernel gives a process that it kills no time for an effect. So this is the one place where a core
//! calls its shell, through a [`Recorder`]. Nothing comes back, and the state is the same with and without
//! it.
#![allow(missing_docs, reason = "some names say it all")]

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::ops::RangeInclusive;
use std::sync::Arc;

use kvorum_base::receipt::ReceiptId;
use kvorum_base::{GroupId, Index, Term};
use kvorum_kv::burst::epoch::keys_of_trial;
use kvorum_kv::spec::Group;
use kvorum_kv::{Command, Keys};
use kvorum_raft::Entry;

use crate::format::entry::{self, Content};
use crate::format::loans::{LoanStep, command_in, is_step};
use crate::format::moves::MoveEntry;
use crate::format::short::outline;
use crate::steps::step_of;

/// One command in a log. Places of one group are ordered as they are applied.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Place {
    pub group: GroupId,
    pub index: Index,
    pub term: Term,
    /// Where the command begins in the payload. The entry's own work is at 0 before its commands, and at
    /// `u32::MAX` after them.
    pub offset: u32,
}

/// Keeps the place that a group is applying where the next process finds it.
pub trait Recorder: Debug + Send + Sync {
    /// Work at a place begins. `logged` is the command, or empty for the entry's own work.
    fn begin(&self, place: Place, logged: &[u8]);

    /// The group's work has returned.
    fn end(&self, group: GroupId);
}

/// The effect of a node's earlier crashes on apply. Usually there is none.
#[derive(Clone, Default, Debug)]
pub struct Precautions {
    /// The entries that are recorded, by group.
    pub watched: BTreeMap<GroupId, RangeInclusive<Index>>,
    /// Records them.
    pub recorder: Option<Arc<dyn Recorder>>,
    /// The places before which replicas are paused at the start.
    pub paused: BTreeSet<Place>,
    /// The commands that no replica runs.
    pub skipped: BTreeSet<Place>,
}

/// An entry whose commands run one at a time. Its recording ends when this is dropped.
pub(crate) struct CarefulEntry<'a> {
    start: Place,
    precautions: &'a Precautions,
}

/// A command, for the operator.
#[derive(Debug)]
pub struct Description {
    /// Its name, and those of the commands in it.
    pub name: String,
    /// The names of its keys.
    pub keys: Vec<Vec<u8>>,
    /// Whether its sender copes with its loss, as with a refusal. Other commands finish what another shard
    /// has decided.
    pub is_skippable: bool,
}

impl Precautions {
    /// The places of one group in [`Self::paused`].
    #[must_use]
    pub fn paused_in(&self, group: GroupId) -> BTreeSet<Place> {
        self.paused
            .iter()
            .copied()
            .filter(|place| place.group == group)
            .collect()
    }

    /// Whether a skipped command may follow this entry. A recovery can cut it from the log, and raises
    /// the term.
    #[must_use]
    pub fn skips_after(&self, group: GroupId, index: Index, term: Term) -> bool {
        self.skipped
            .iter()
            .any(|place| place.group == group && place.index > index && place.term >= term)
    }

    /// `None` for an ordinary entry.
    #[inline]
    pub(crate) fn for_entry(&self, group: GroupId, entry: &Entry) -> Option<CarefulEntry<'_>> {
        let (index, term) = (entry.index, entry.term);
        let is_careful = self
            .watched
            .get(&group)
            .is_some_and(|watched| watched.contains(&index))
            || self
                .skipped
                .iter()
                .any(|place| (place.group, place.index) == (group, index));
        is_careful.then(|| CarefulEntry {
            start: Place {
                group,
                index,
                term,
                offset: 0,
            },
            precautions: self,
        })
    }
}

impl CarefulEntry<'_> {
    pub(crate) fn begin(&self, offset: usize, logged: &[u8]) {
        if let Some(recorder) = &self.precautions.recorder {
            recorder.begin(self.place(offset), logged);
        }
    }

    pub(crate) fn skips(&self, offset: usize) -> bool {
        self.precautions.skipped.contains(&self.place(offset))
    }

    fn place(&self, offset: usize) -> Place {
        Place {
            offset: offset.try_into().unwrap_or(u32::MAX),
            ..self.start
        }
    }
}

impl Drop for CarefulEntry<'_> {
    fn drop(&mut self) {
        if let Some(recorder) = &self.precautions.recorder {
            recorder.end(self.start.group);
        }
    }
}

impl Description {
    /// Describes the argument of [`Recorder::begin`].
    #[must_use]
    pub fn of(logged: &[u8]) -> Self {
        let bytes = ReceiptId::split(logged).1;
        let (name, keys, is_skippable) = match command_in(bytes).filter(|bytes| !bytes.is_empty()) {
            Some(command) => return Self::of_command(&Command::decode(command)),
            None if !is_step(bytes) => ("the shard's own work", Vec::new(), false),
            None => match step_of(bytes) {
                LoanStep::Lend(_, wants) => {
                    let keys = wants.keys.keys().map(|name| name.to_vec()).collect();
                    ("the first step of a request over shards", keys, true)
                }
                LoanStep::Epoch(epoch) => {
                    let keys = keys_of_trial(epoch.own).into_iter().map(<[u8]>::to_vec);
                    ("pipelined commands over shards", keys.collect(), true)
                }
                _ => ("a later step of a request over shards", Vec::new(), false),
            },
        };
        Self {
            name: name.to_owned(),
            keys,
            is_skippable,
        }
    }

    fn of_command(command: &Command<'_>) -> Self {
        let (spec, names) = (command.spec(), command.names().join(", ").to_uppercase());
        let is_compound = matches!(
            spec.keys,
            Keys::Burst | Keys::Transaction | Keys::Wrapped { .. }
        );
        Self {
            name: match spec.keys {
                Keys::Burst if command.count() > 1 => {
                    format!("{} pipelined commands ({names})", command.count())
                }
                Keys::Transaction => format!("a transaction ({names})"),
                _ => names,
            },
            keys: command.keys().map(<[u8]>::to_vec).collect(),
            is_skippable: is_compound || spec.group != Group::Kvorum,
        }
    }
}

/// Whether applying an entry may bring keys of another shard.
#[must_use]
pub fn may_borrow(entry: &Entry) -> bool {
    match entry::content(&outline(entry)) {
        Content::Part(part) => part.has_steps,
        Content::Commands(commands) => commands
            .map(|logged| ReceiptId::split(logged).1)
            .any(|bytes| is_step(bytes) && matches!(step_of(bytes), LoanStep::Borrow(..))),
        _ => false,
    }
}

/// Whether applying an entry, from a place on, gives keys or results to another shard. A command that may use
/// any key does that only if its shard `has_borrowed` some.
#[must_use]
pub fn concerns_other_shards(entry: &Entry, from: Place, has_borrowed: bool) -> bool {
    match entry::content(&outline(entry)) {
        Content::Move(step) => !matches!(step, MoveEntry::Stage(_)),
        Content::Part(part) => part.has_steps,
        Content::Commands(mut commands) => {
            while entry.index == from.index
                && commands.place() < from.offset as usize
                && commands.next().is_some()
            {}
            let mut steps = commands
                .map(|logged| ReceiptId::split(logged).1)
                .filter(|bytes| is_step(bytes));
            steps.any(|bytes| match step_of(bytes) {
                LoanStep::Lend(..) => true,
                LoanStep::Run(..) | LoanStep::Epoch(_) => has_borrowed,
                _ => false,
            })
        }
        _ => false,
    }
}
