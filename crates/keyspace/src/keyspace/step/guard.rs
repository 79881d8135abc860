//! Limits on a step. A *guarded* step that passes one is taken back whole.
//!
//! Commands ask [`Keyspace::affords`] before costly work, and transactions and scripts between two commands.
//! The first "no" stops the step: every later answer is "no" too, and whatever it replies is void.
//!
//! A step on the event loop also stops when it turns out long, and runs again on another thread. Each replica
//! may do that at another point, so its *patience* must decide nothing else.
//!
//! That hand-over leaves no trace in the state, so it can change without a level. The limits are rows of the
//! shard's catalog: they reach all replicas at one place in the log, and entries need no field for them.

use std::cell::{Cell, RefCell};

use super::TakenBack;
use crate::catalog::RequestLimits;
use crate::keyspace::Keyspace;
use crate::level::Rule;
use crate::limits::{
    BRIEF_UNITS_MAX, FINDING_UNITS_MIN, INLINE_REPLY_BYTES_MAX, TRIAL_UNITS_MAX, UNITS_PER_MS,
    overdraft_of, scratch_min_of,
};

/// How long a guarded step may take.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Pace {
    /// A moment, the same on every replica: a burst, whose commands can run one by one.
    Brief,
    /// Somewhat more: the trial of a transaction on a large value, which must travel otherwise.
    Trial,
    /// On the event loop, with patience for so many units.
    Inline(u64),
    /// Up to the limits.
    Long,
}

/// The limit that a step has exceeded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Limit {
    /// [`RequestLimits::work_ms`].
    Work,
    /// [`RequestLimits::reply_bytes`].
    Reply,
    /// [`RequestLimits::script_bytes`].
    ScriptMemory,
    /// The ceiling of memory, by more than an admitted step may.
    Memory,
    /// [`Keyspace::scratch_room`].
    Scratch,
    /// One that Redis does not have and no setting changes; with the text of its error.
    Fixed(String),
}

impl Limit {
    /// The error for the client.
    #[must_use]
    pub fn text(&self, limits: &RequestLimits) -> String {
        let (excess, setting) = match self {
            Self::Work => (
                format!("the request takes more than {} ms of work", limits.work_ms),
                RequestLimits::WORK,
            ),
            Self::Reply => (
                format!("a reply has more than {} bytes", limits.reply_bytes),
                RequestLimits::REPLY,
            ),
            Self::ScriptMemory => (
                format!("the script needs more than {} bytes", limits.script_bytes),
                RequestLimits::SCRIPT_MEMORY,
            ),
            Self::Memory => {
                return "OOM the request would go far beyond 'maxmemory'; nothing was written"
                    .to_owned();
            }
            Self::Scratch => {
                return "OOM the request needs more working memory than 'maxmemory' leaves; nothing was \
                        written. Work on fewer values at a time"
                    .to_owned();
            }
            Self::Fixed(text) => return format!("{text}; nothing was written"),
        };
        format!("ERR {excess}; nothing was written. Split it, or raise '{setting}'")
    }
}

/// The guard of the running step, if it has one.
#[derive(Default, Debug)]
pub(super) struct Guard {
    pace: Cell<Option<Pace>>,
    /// Readings of the meter: at the beginning, at the limit, and at the end of patience.
    begun: Cell<u64>,
    limit: Cell<u64>,
    patience: Cell<u64>,
    bytes_before: Cell<u64>,
    stop: RefCell<Option<TakenBack>>,
}

impl Keyspace {
    pub(crate) fn begin_guard(&self, pace: Option<Pace>) {
        let Some(pace) = pace else { return };
        let (guard, now) = (&self.local.step.guard, self.meter.certain());
        let units = self.catalog.limits().work_ms.saturating_mul(UNITS_PER_MS);
        let (units, patience) = match pace {
            Pace::Brief => (units.min(BRIEF_UNITS_MAX), u64::MAX),
            Pace::Trial => (units.min(TRIAL_UNITS_MAX), u64::MAX),
            Pace::Inline(patience) => (units, patience),
            Pace::Long => (units, u64::MAX),
        };
        guard.pace.set(Some(pace));
        guard.begun.set(now);
        guard.limit.set(now.saturating_add(units));
        guard.patience.set(now.saturating_add(patience));
        guard.bytes_before.set(self.logical_bytes());
    }

    /// Says why the step was stopped, if it was.
    pub(crate) fn end_guard(&self) -> Option<TakenBack> {
        self.local.step.guard.pace.get()?;
        self.check_memory();
        self.local.step.guard.pace.set(None);
        self.local.step.guard.stop.take()
    }

    /// The step lacks a key, and goes on only to find more. Without the key it may never end.
    pub(super) fn shorten_guard(&self) {
        if !self.local.step.finds_all.get() {
            return self.stop(TakenBack::Abandoned);
        }
        let (guard, now) = (&self.local.step.guard, self.meter.certain());
        let units = FINDING_UNITS_MIN.max((now - guard.begun.get()).saturating_mul(8));
        guard.limit.update(|old| old.min(now.saturating_add(units)));
    }

    /// Whether the running step has a guard.
    #[inline]
    #[must_use]
    pub fn is_guarded(&self) -> bool {
        self.local.step.guard.pace.get().is_some()
    }

    /// Whether the guard has stopped the running step.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.local.step.guard.stop.borrow().is_some()
    }

    pub(super) fn stop(&self, why: TakenBack) {
        if self.is_guarded() {
            self.local.step.guard.stop.borrow_mut().get_or_insert(why);
        }
    }

    /// Stops the running step, if it is guarded.
    pub fn exceeds(&self, limit: Limit) {
        self.stop(TakenBack::Limit(limit));
    }

    fn check_memory(&self) {
        let (ceiling, bytes) = (self.local.memory.ceiling(), self.logical_bytes());
        if bytes > ceiling.saturating_add(overdraft_of(ceiling))
            && bytes > self.local.step.guard.bytes_before.get()
        {
            self.exceeds(Limit::Memory);
        }
    }

    /// Whether the step may do `units` more work. Without a guard it always may.
    #[must_use]
    pub fn affords(&self, units: u64) -> bool {
        if !self.is_guarded() {
            return true;
        }
        self.check_memory();
        if self.meter.certain().saturating_add(units) > self.local.step.guard.limit.get() {
            self.exceeds(Limit::Work);
        }
        self.has_time_for(units)
    }

    /// As [`Self::affords`], for an upper estimate. It counts against patience, not against the limit.
    #[must_use]
    pub fn has_time_for(&self, units: u64) -> bool {
        let guard = &self.local.step.guard;
        let then = self.meter.certain().saturating_add(units);
        match guard.pace.get() {
            Some(Pace::Brief) if then > guard.limit.get() => self.exceeds(Limit::Work),
            Some(Pace::Inline(_)) if then > guard.patience.get() => self.stop(TakenBack::Long),
            _ => {}
        }
        !self.is_stopped()
    }

    /// Whether a command may do so much work at once. Without a guard it may only if that `is_small`. So it
    /// is in bursts and trials, since the second run of a trial has no guard.
    #[must_use]
    pub fn permits(&self, is_small: bool, units: u64) -> bool {
        match self.local.step.guard.pace.get() {
            None => is_small,
            Some(Pace::Brief | Pace::Trial) if !is_small => self.affords(u64::MAX),
            Some(_) => self.affords(units),
        }
    }

    /// How much work the step still [affords](Self::affords), if it is guarded.
    #[must_use]
    pub fn units_left(&self) -> Option<u64> {
        let guard = &self.local.step.guard;
        let end = guard.limit.get().min(guard.patience.get());
        self.is_guarded()
            .then(|| end.saturating_sub(self.meter.certain()))
    }

    /// The memory that one command may take for its own work. It follows from the entry's ceiling, so all
    /// replicas have it. An unguarded command has no limit: it is small, or repeats a trial that has passed.
    #[must_use]
    pub fn scratch_room(&self) -> u64 {
        let ceiling = self.local.memory.ceiling();
        match self
            .local
            .step
            .guard
            .pace
            .get()
            .filter(|_| self.follows(Rule::ScratchMemory))
        {
            None => u64::MAX,
            // A trial knows no ceiling. What it refuses is run again in another way.
            Some(Pace::Trial | Pace::Brief) => scratch_min_of(0),
            Some(Pace::Inline(_) | Pace::Long) => ceiling
                .saturating_sub(self.logical_bytes())
                .max(scratch_min_of(ceiling)),
        }
    }

    /// How many bytes a reply may have, if the step is guarded.
    #[must_use]
    pub fn reply_room(&self) -> Option<usize> {
        let most = self.catalog.limits().reply_bytes;
        self.local.step.guard.pace.get().map(|pace| match pace {
            Pace::Brief | Pace::Inline(_) => most.min(INLINE_REPLY_BYTES_MAX) as usize,
            Pace::Trial | Pace::Long => most as usize,
        })
    }

    /// A reply has more than [`Self::reply_room`].
    pub fn lacks_reply_room(&self) {
        match self.local.step.guard.pace.get() {
            Some(Pace::Inline(_)) => self.stop(TakenBack::Long),
            _ => self.exceeds(Limit::Reply),
        }
    }
}
