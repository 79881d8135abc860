//! Limits on a step. A *guarded* step that exceeds one is rolled back entirely.
//!
//! Commands call [`crate::KeyAccess::affords`] before costly work, and transactions and scripts between two
//! commands. The first "no" stops the step: every later answer is "no" too, and its reply is void.
//!
//! A step on the event loop also stops when it turns out long, and runs again on another thread. Each replica
//! may do that at a different point, so this time budget (`timeout`) must decide nothing else.
//!
//! That hand-over leaves no trace in the state, so it can change without a level. The limits are rows of the
//! shard's catalog: they reach all replicas at the same log index, and entries need no field for them.

use std::cell::{Cell, RefCell};

use super::TakenBack;
use super::headroom::{Footprint, Headroom};
use crate::budget::Meter;
use crate::catalog::{Catalog, RequestLimits};
use crate::limits::{
    BRIEF_UNITS_MAX, FINDING_UNITS_MIN, HEADROOM_BYTES_MIN, INLINE_REPLY_BYTES_MAX, RECORD_BYTES,
    TRIAL_UNITS_MAX, UNITS_PER_MS, allocation_size, overdraft_of, scratch_min_of,
};
use crate::loans::Wants;
use crate::table::Table;

/// How long a request may run before it is stopped and rolled back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Pace {
    /// A short limit, the same on every replica, for a batch of pipelined commands. If the batch exceeds it,
    /// its commands run one by one instead.
    Brief,
    /// A longer limit, for commands that this shard runs for another shard's transaction. Beyond it this
    /// shard sends the values instead.
    Trial,
    /// On the event loop, for at most this many units of work.
    Inline(u64),
    /// The request runs on another thread than the event loop, up to the configured request limits.
    Long,
}

/// The limit that a request has exceeded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Limit {
    /// The configured limit on a request's work: [`RequestLimits::work_ms`].
    Work,
    /// The configured limit on the size of a reply: [`RequestLimits::reply_bytes`].
    Reply,
    /// The configured limit on the memory of a script's variables: [`RequestLimits::script_bytes`].
    ScriptMemory,
    /// The shard's memory limit, plus the margin by which a running script or transaction may exceed it.
    Memory,
    /// The temporary memory of one command: see [`crate::KeyAccess::scratch_room`].
    Scratch,
    /// The memory that the nodes have free for one request.
    Headroom,
    /// A limit that Redis does not have and no setting changes; with the text of its error.
    Fixed(String),
}

impl Limit {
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
            Self::Headroom => {
                return "OOM the request or its reply needs more memory than a node or router has free; \
                        nothing was written. Ask for less at a time"
                    .to_owned();
            }
            Self::Fixed(text) => return format!("{text}; nothing was written"),
        };
        format!("ERR {excess}; nothing was written. Split it, or raise '{setting}'")
    }
}

/// How much memory the running command may take.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Memory {
    /// The shard's memory limit: the data size in bytes at which commands that need memory are refused.
    pub(crate) ceiling: Option<u64>,
    /// True if a transaction or script has passed the memory check as a whole.
    pub(crate) is_admitted: bool,
}

impl Memory {
    #[inline]
    pub(crate) fn ceiling(self) -> u64 {
        self.ceiling.unwrap_or(u64::MAX)
    }

    pub(crate) fn raise_ceiling(&mut self, bytes: u64) {
        self.ceiling = self.ceiling.map(|ceiling| ceiling.saturating_add(bytes));
    }
}

/// Enforces the running request's limits: its log entry's memory limit, and any work and reply limits.
#[derive(Default, Debug)]
pub struct Guard {
    pub(crate) memory: Memory,
    /// The free memory (headroom) carried by the log entry that is being applied.
    pub(crate) logged_headroom: Headroom,
    /// The free memory of this process, for reads outside the log.
    pub(crate) own_headroom: Headroom,
    footprint: Footprint,
    room_for_trial: u64,
    pace: Cell<Option<Pace>>,
    /// Three readings of the work counter. The request started at `begun`, and is stopped at `limit`. At
    /// `timeout` it must move from the event loop to another thread.
    begun: Cell<u64>,
    limit: Cell<u64>,
    timeout: Cell<u64>,
    bytes_before: Cell<u64>,
    stop: RefCell<Option<TakenBack>>,
}

impl Guard {
    pub(crate) fn begin(
        &self,
        pace: Option<Pace>,
        headroom: Headroom,
        catalog: &Catalog,
        table: &Table,
    ) {
        let Some(pace) = pace else { return };
        self.footprint.begin(headroom, table.logical_bytes());
        let now = table.meter().certain();
        let units = catalog.limits().work_ms.saturating_mul(UNITS_PER_MS);
        let (units, timeout) = match pace {
            Pace::Brief => (units.min(BRIEF_UNITS_MAX), u64::MAX),
            Pace::Trial => (units.min(TRIAL_UNITS_MAX), u64::MAX),
            Pace::Inline(timeout) => (units, timeout),
            Pace::Long => (units, u64::MAX),
        };
        self.pace.set(Some(pace));
        self.begun.set(now);
        self.limit.set(now.saturating_add(units));
        self.timeout.set(now.saturating_add(timeout));
        self.bytes_before.set(table.logical_bytes());
    }

    /// Stops enforcing the limits. Returns why the request was stopped, if it was.
    pub(crate) fn end(&self, table: &Table) -> Option<TakenBack> {
        self.pace.get()?;
        self.check_memory(table);
        self.pace.set(None);
        self.stop.take()
    }

    /// Lowers the work limit once a request has hit a key that is unavailable here. The request continues
    /// only to discover what other keys it needs, and without the real value it might loop forever.
    pub(super) fn shorten(&self, meter: &Meter) {
        let now = meter.certain();
        let units = FINDING_UNITS_MIN.max((now - self.begun.get()).saturating_mul(8));
        self.limit.update(|old| old.min(now.saturating_add(units)));
    }

    #[inline]
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.pace.get().is_some()
    }

    /// Returns true if the event loop waits for the running request, which can be rerun on its own thread.
    #[inline]
    #[must_use]
    pub fn is_inline(&self) -> bool {
        matches!(self.pace.get(), Some(Pace::Inline(_)))
    }

    /// Stops a request that [`Self::is_inline`], to be rerun on another thread.
    pub fn leave_event_loop(&self) {
        self.stop(TakenBack::Long);
    }

    /// Rolls the running request back, to be run again later, as if it had met a lock.
    pub fn postpone(&self) {
        self.stop(TakenBack::Wants(Wants::default()));
    }

    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.stop.borrow().is_some()
    }

    pub(super) fn stop(&self, why: TakenBack) {
        if self.is_on() {
            self.stop.borrow_mut().get_or_insert(why);
        }
    }

    /// Aborts the running request for exceeding `limit`, if it runs under limits.
    pub fn exceeds(&self, limit: Limit) {
        self.stop(TakenBack::Limit(limit));
    }

    fn check_memory(&self, table: &Table) {
        let (ceiling, bytes) = (self.memory.ceiling(), table.logical_bytes());
        if bytes > ceiling.saturating_add(overdraft_of(ceiling)) && bytes > self.bytes_before.get()
        {
            self.exceeds(Limit::Memory);
        } else if self.footprint.room(bytes).is_none() {
            self.exceeds(Limit::Headroom);
        }
    }

    /// Returns the free memory that the running request has left; unlimited if it runs without limits.
    pub(crate) fn room(&self, table: &Table) -> u64 {
        match self.is_on() {
            true => self.footprint.room(table.logical_bytes()).unwrap_or(0),
            false => u64::MAX,
        }
    }

    /// Charges the request for an item that it holds until it ends. `bytes` is the item's key or text length.
    #[inline]
    pub fn keep(&self, bytes: usize) {
        let bytes = RECORD_BYTES + allocation_size(bytes) as u64;
        (self.footprint.kept).update(|kept| kept.wrapping_add(bytes));
    }

    /// Counts bytes that a command writes into a value.
    #[inline]
    pub fn note_written(&self, bytes: u64) {
        let bytes = allocation_size(bytes as usize) as u64;
        (self.footprint.written).update(|written| written.wrapping_add(bytes));
    }

    #[inline]
    pub fn note_script(&self, bytes: usize) {
        self.footprint.script.set(bytes as u64);
    }

    /// Adds the size of an old value that the undo log keeps to the running request's memory.
    pub(crate) fn note_saved(&self, bytes: u64) {
        (self.footprint.saved).update(|saved| saved.wrapping_add(bytes));
    }

    /// Counts a borrowed key's `bytes` as existing data, so that the running request is not charged for them.
    pub(super) fn note_visitor(&self, bytes: u64) {
        (self.footprint.data).update(|data| data.wrapping_add(bytes));
    }

    #[inline]
    pub(crate) fn affords(&self, units: u64, table: &Table) -> bool {
        if !self.is_on() {
            return true;
        }
        self.check_memory(table);
        if table.meter().certain().saturating_add(units) > self.limit.get() {
            self.exceeds(Limit::Work);
        }
        self.has_time_for(units, table.meter())
    }

    pub(crate) fn has_time_for(&self, units: u64, meter: &Meter) -> bool {
        let then = meter.certain().saturating_add(units);
        match self.pace.get() {
            Some(Pace::Brief) if then > self.limit.get() => self.exceeds(Limit::Work),
            Some(Pace::Inline(_)) if then > self.timeout.get() => self.leave_event_loop(),
            _ => {}
        }
        !self.is_stopped()
    }

    pub(crate) fn permits(&self, is_small: bool, units: u64, table: &Table) -> bool {
        match self.pace.get() {
            None => is_small,
            Some(Pace::Brief | Pace::Trial) if !is_small => self.affords(u64::MAX, table),
            Some(_) => self.affords(units, table),
        }
    }

    pub(crate) fn units_left(&self, meter: &Meter) -> Option<u64> {
        let end = self.limit.get().min(self.timeout.get());
        self.is_on().then(|| end.saturating_sub(meter.certain()))
    }

    pub(crate) fn scratch_room(&self, table: &Table) -> u64 {
        let ceiling = self.memory.ceiling();
        match self.pace.get() {
            None => u64::MAX,
            // Tentative and batched runs get a fixed amount. A command that needs more is rerun by itself.
            Some(Pace::Trial | Pace::Brief) => scratch_min_of(0),
            Some(Pace::Inline(_) | Pace::Long) => ceiling
                .saturating_sub(table.logical_bytes())
                .max(scratch_min_of(ceiling)),
        }
    }

    /// Returns the memory limit that gives an empty scratch keyspace as much temporary memory as this shard.
    pub(crate) fn blank_ceiling(&self, table: &Table) -> Option<u64> {
        let ceiling = self.memory.ceiling?;
        let room = ceiling.saturating_sub(table.logical_bytes());
        Some(room.max(scratch_min_of(ceiling)))
    }

    /// Returns the temporary memory that a command may use: half of the free memory, since buffers double.
    pub(crate) fn scratch_headroom(&self, table: &Table) -> u64 {
        (self.room(table) / 2).max(HEADROOM_BYTES_MIN)
    }

    /// Returns the memory for the running request's reply; unlimited if a reply limit is configured instead.
    pub(crate) fn reply_headroom(&self, catalog: &Catalog, table: &Table) -> u64 {
        match catalog.limits().is_reply_set {
            true => u64::MAX,
            false => (self.room(table)).min(self.footprint.headroom.get().reply_bytes),
        }
    }

    pub(crate) fn reply_room(&self, most: u64) -> Option<usize> {
        self.pace.get().map(|pace| match pace {
            Pace::Brief | Pace::Inline(_) => most.min(INLINE_REPLY_BYTES_MAX) as usize,
            Pace::Trial | Pace::Long => most as usize,
        })
    }

    /// Stops a request whose reply exceeds `limit`. If it ran on the event loop, it reruns on another thread.
    pub(crate) fn stop_reply(&self, limit: Limit) {
        match self.pace.get() {
            Some(Pace::Inline(_)) => self.leave_event_loop(),
            _ => self.exceeds(limit),
        }
    }

    /// Sets how much commands run for another shard may add to the data. Returns the total size allowed.
    pub(crate) fn allow_trial(&mut self, table: &Table) -> u64 {
        let bytes_max = self.memory.ceiling().max(table.logical_bytes());
        self.room_for_trial = bytes_max - table.logical_bytes();
        bytes_max
    }

    /// Returns how many bytes commands that run tentatively for another shard may add to the data.
    pub fn room_for_trial(&self) -> u64 {
        self.room_for_trial
    }
}
