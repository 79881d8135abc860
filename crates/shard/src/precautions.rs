//! Careful apply after a crash: records which command runs, and omits those that an operator has skipped.
//!
//! A process that the kernel kills has no time to carry out an effect. So this is the one place where a core
//! calls its shell directly, through a [`Recorder`]. The callback returns nothing, so it cannot affect the
//! state.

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

/// The position of one command in a group's log. Within a group, positions sort in the order of apply.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct LogPosition {
    pub group: GroupId,
    pub index: Index,
    pub term: Term,
    /// The command's offset in the entry's payload. Other work of the entry, such as expiry, has offset 0 if
    /// it is done before the commands, and `u32::MAX` if after them.
    pub offset: u32,
}

/// Records which command a group is applying, so that after a crash the next process can find the culprit.
pub trait Recorder: Debug + Send + Sync {
    /// Records that the command `logged` begins at this log position. `logged` is empty for work that the
    /// entry does besides its commands, such as expiry.
    fn begin(&self, position: LogPosition, logged: &[u8]);

    /// Records that the group has finished applying without a crash.
    fn end(&self, group: GroupId);
}

/// The commands to treat specially after a crash, by recording, pausing before or skipping them. Usually
/// none.
#[derive(Clone, Default, Debug)]
pub struct Precautions {
    /// For each group, the entries whose commands are written to a file before they run, to trace a crash.
    pub watched: BTreeMap<GroupId, RangeInclusive<Index>>,
    pub recorder: Option<Arc<dyn Recorder>>,
    /// The log positions of commands that may have caused a crash. After startup, replicas pause before them.
    pub paused: BTreeSet<LogPosition>,
    /// The log positions of the commands that an operator has skipped. No replica runs them.
    pub skipped: BTreeSet<LogPosition>,
}

/// An entry whose commands run one at a time, to be recorded or skipped. Dropping it ends the recording.
pub(crate) struct CarefulEntry<'a> {
    start: LogPosition,
    precautions: &'a Precautions,
}

/// The description of a logged command for the operator, after a crash.
#[derive(Debug)]
pub struct Description {
    /// The command's name, and the names of any commands inside it.
    pub name: String,
    pub keys: Vec<Vec<u8>>,
    /// True if the command can be skipped safely: its sender then sees it as refused. False for a command
    /// that carries out what another shard has already decided.
    pub is_skippable: bool,
}

impl Precautions {
    #[must_use]
    pub fn paused_in(&self, group: GroupId) -> BTreeSet<LogPosition> {
        self.paused
            .iter()
            .copied()
            .filter(|position| position.group == group)
            .collect()
    }

    /// Returns whether the log may have, after this entry, a command that an operator has skipped. A skipped
    /// command of an older term does not count: a forced recovery has removed it, and raised the term.
    #[must_use]
    pub fn skips_after(&self, group: GroupId, index: Index, term: Term) -> bool {
        self.skipped.iter().any(|position| {
            position.group == group && position.index > index && position.term >= term
        })
    }

    /// Returns a handle that applies the entry one command at a time. Returns `None` if no command in the
    /// entry has to be skipped, or recorded to trace a crash.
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
                .any(|position| (position.group, position.index) == (group, index));
        is_careful.then(|| CarefulEntry {
            start: LogPosition {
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
            recorder.begin(self.position(offset), logged);
        }
    }

    pub(crate) fn skips(&self, offset: usize) -> bool {
        self.precautions.skipped.contains(&self.position(offset))
    }

    fn position(&self, offset: usize) -> LogPosition {
        LogPosition {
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
    /// Builds the description of a logged command that [`Recorder::begin`] takes.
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

/// Returns whether applying an entry may borrow keys from another shard.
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

/// Returns whether applying `entry`, from the position `from` on, gives keys or results to another shard. A
/// cross-shard command counts only if `has_borrowed`, which says that this shard holds another shard's keys.
#[must_use]
pub fn concerns_other_shards(entry: &Entry, from: LogPosition, has_borrowed: bool) -> bool {
    match entry::content(&outline(entry)) {
        Content::Move(step) => !matches!(step, MoveEntry::Stage(_)),
        Content::Part(part) => part.has_steps,
        Content::Commands(mut commands) => {
            while entry.index == from.index
                && commands.offset() < from.offset as usize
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
