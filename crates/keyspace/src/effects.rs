//! The side effects that commands leave for the node: keyspace events, changed keys for client tracking, used
//! keys for eviction, the calls of scripts for MONITOR, and messages. Not replicated.
//!
//! Events, changes, uses and calls are recorded only while the node has enabled them. Only some replicas
//! record them, so that never counts as work: a script must be stopped at the same point on every replica.
//!
//! A borrowed key is reported as changed at its home shard, where the change commits, and as used at its
//! lender, which may evict it.

use std::cell::{Cell, RefCell};

use kvorum_base::SlotSet;
use kvorum_resp::{Args, ArgsBuf};

use crate::limits::{
    CHANGES_BYTES_MAX, KEY_OVERHEAD_BYTES, NOTED_CALLS_BYTES_MAX, RECORD_BYTES, USES_MAX,
};
use crate::position::{KeyHash, Located, Name};

/// The side effects of a request that the node cannot infer from the keys named in its arguments.
#[derive(Default, Debug)]
pub struct SideEffects {
    /// The messages that scripts have published, as PUBLISH and SPUBLISH requests.
    pub messages: Vec<ArgsBuf>,
    /// Changed keys that no request named: keys written by scripts, and streams that have expired.
    pub touched: Vec<Name>,
    /// True if arbitrary keys may have been removed, as by FLUSHALL.
    pub removed_unnamed: bool,
}

/// A keyspace notification. The keyspace records expiry and eviction; commands record all other events.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyEvent {
    /// The name of the event in Redis.
    pub event: String,
    pub name: Vec<u8>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Changed {
    Key(Name),
    /// More keys have changed than the list can hold, so any key may have.
    Unlisted,
    Flushed,
}

/// The changed keys, for CLIENT TRACKING. No keys are listed after an `Unlisted` or `Flushed` item.
pub type Changes = Vec<Changed>;

/// A command that a script called: the database, and the arguments as the script gave them, the name first.
pub type ScriptCall = (u8, Vec<Vec<u8>>);

/// What commands record for the node besides replies: published messages, keyspace events, changed keys.
#[derive(Default, Debug)]
pub struct Effects {
    pub side_effects: SideEffects,
    events: Option<Events>,
    changes: Option<Changes>,
    uses: Option<Uses>,
    /// The scripts' commands, for MONITOR. In a cell, since read-only scripts have only a shared reference.
    calls: Option<RefCell<NotedCalls>>,
    /// The counts of keyspace hits and misses.
    lookups: Cell<(u64, u64)>,
    savepoint: Savepoint,
    /// The memory limit for events. Beyond it they are dropped: a script can cause millions, with long keys.
    pub(crate) event_bytes_max: Option<u64>,
}

/// The state of [`Effects`] when the undo log began, which a rollback restores.
#[derive(Default, Debug)]
struct Savepoint {
    events: usize,
    event_bytes: u64,
    calls: usize,
    changes: usize,
    messages: usize,
    touched: usize,
    removed_unnamed: bool,
    lookups: (u64, u64),
}

#[derive(Default, Debug)]
pub(crate) struct Uses {
    reads: RefCell<Vec<KeyHash>>,
    writes: Vec<KeyHash>,
    is_peeking: Cell<bool>,
}

#[derive(Default, Debug)]
struct Events {
    noted: Vec<KeyEvent>,
    /// Events that are deferred until the running command has recorded its main events.
    besides: Vec<KeyEvent>,
    /// The memory of the events that were recorded since the node last took them.
    bytes: u64,
}

#[derive(Default, Debug)]
struct NotedCalls {
    calls: Vec<ScriptCall>,
    /// The memory of `calls`: at most [`NOTED_CALLS_BYTES_MAX`].
    bytes: usize,
}

impl Effects {
    #[inline]
    pub(crate) fn count_lookup(&self, is_hit: bool) {
        let (hits, misses) = self.lookups.get();
        self.lookups
            .set((hits + u64::from(is_hit), misses + u64::from(!is_hit)));
    }

    pub(crate) fn replace_uses(&mut self, uses: Option<Uses>) -> Option<Uses> {
        std::mem::replace(&mut self.uses, uses)
    }

    pub(crate) fn set_savepoint(&mut self) {
        self.savepoint = Savepoint {
            events: self.events.as_ref().map_or(0, |events| events.noted.len()),
            event_bytes: self.events.as_ref().map_or(0, |events| events.bytes),
            calls: self.calls_len(),
            changes: self.changes.as_ref().map_or(0, Vec::len),
            messages: self.side_effects.messages.len(),
            touched: self.side_effects.touched.len(),
            removed_unnamed: self.side_effects.removed_unnamed,
            lookups: self.lookups.get(),
        };
    }

    pub(crate) fn roll_back(&mut self) {
        if let Some(events) = &mut self.events {
            events.noted.truncate(self.savepoint.events);
            events.bytes = self.savepoint.event_bytes;
        }
        if let Some(changes) = &mut self.changes {
            changes.truncate(self.savepoint.changes);
        }
        self.truncate_calls(self.savepoint.calls);
        self.side_effects.messages.truncate(self.savepoint.messages);
        self.side_effects.touched.truncate(self.savepoint.touched);
        self.side_effects.removed_unnamed = self.savepoint.removed_unnamed;
        self.lookups.set(self.savepoint.lookups);
    }

    pub fn take_side_effects(&mut self) -> Option<SideEffects> {
        let left = &mut self.side_effects;
        let is_any = !left.messages.is_empty() || !left.touched.is_empty() || left.removed_unnamed;
        is_any.then(|| std::mem::take(left))
    }

    #[must_use]
    pub fn lookups(&self) -> (u64, u64) {
        self.lookups.get()
    }

    /// Resets the key hit and miss counts to earlier values, to discount reads whose replies were dropped.
    pub fn reset_lookups(&self, lookups: (u64, u64)) {
        self.lookups.set(lookups);
    }

    pub fn note_events(&mut self, is_wanted: bool) {
        if self.events.is_some() != is_wanted {
            self.events = is_wanted.then(Events::default);
        }
    }

    /// Returns true if events were dropped for lack of memory since the last [`Self::take_events`].
    #[must_use]
    pub fn has_dropped_events(&self) -> bool {
        let both = self.events.as_ref().zip(self.event_bytes_max);
        both.is_some_and(|(events, bytes_max)| events.bytes > bytes_max)
    }

    pub fn take_events(&mut self) -> Vec<KeyEvent> {
        let events = self.events.as_mut();
        events.map_or_else(Vec::new, |events| {
            events.bytes = 0;
            std::mem::take(&mut events.noted)
        })
    }

    /// Returns the event list if events are enabled and one more event for key `name` fits its memory limit.
    fn events_with_room(&mut self, name: &[u8]) -> Option<&mut Events> {
        let events = self.events.as_mut()?;
        events.bytes += RECORD_BYTES + name.len() as u64;
        (events.bytes <= self.event_bytes_max.unwrap_or(u64::MAX)).then_some(events)
    }

    pub(crate) fn note_besides(&mut self, event: &str, name: &[u8]) {
        if let Some(events) = self.events_with_room(name) {
            let (event, name) = (event.to_owned(), name.to_vec());
            events.besides.push(KeyEvent { event, name });
        }
    }

    /// Records the main keyspace notification of the running command.
    pub fn note_event(&mut self, event: String, name: &[u8]) {
        if let Some(events) = self.events_with_room(name) {
            let name = name.to_vec();
            events.noted.push(KeyEvent { event, name });
        }
    }

    #[inline]
    pub fn notes_events(&self) -> bool {
        self.events.is_some()
    }

    /// Queues the keyspace notifications that the running command has deferred until after its main ones.
    pub fn end_command_events(&mut self) {
        if let Some(Events { noted, besides, .. }) = &mut self.events {
            noted.append(besides);
        }
    }

    #[inline]
    pub fn list_changes(&mut self, is_wanted: bool) {
        if self.changes.is_some() != is_wanted {
            self.changes = is_wanted.then(Vec::new);
        }
    }

    #[inline]
    pub fn take_changes(&mut self) -> Option<Changes> {
        let changes = self.changes.as_mut();
        changes.filter(|all| !all.is_empty()).map(std::mem::take)
    }

    #[inline]
    pub fn list_uses(&mut self) {
        self.uses.get_or_insert_default();
    }

    pub(crate) fn lists_uses(&self) -> bool {
        self.uses.is_some()
    }

    /// Takes the hashes of the keys that were read, and of those written, since the last call.
    pub fn take_uses(&mut self) -> [Vec<KeyHash>; 2] {
        let take = |uses: &mut Uses| [uses.reads.take(), std::mem::take(&mut uses.writes)];
        let uses = self.uses.as_mut();
        uses.map(take).unwrap_or_default()
    }

    /// Sets whether the next command only inspects keys, which does not count as an access for eviction.
    #[inline]
    pub fn set_peeking(&self, is_peeking: impl FnOnce() -> bool) {
        if let Some(uses) = &self.uses {
            uses.is_peeking.set(is_peeking());
        }
    }

    /// Starts recording the commands that scripts call (for MONITOR), or stops and discards them.
    pub fn note_calls(&mut self, is_wanted: bool) {
        if self.calls.is_some() != is_wanted {
            self.calls = is_wanted.then(RefCell::default);
        }
    }

    /// Records a command that the running script calls, if recording is on and the list has room.
    pub fn note_call(&self, database: u8, args: Args<'_>) {
        let Some(noted) = &self.calls else {
            return;
        };
        let mut noted = noted.borrow_mut();
        let bytes =
            size_of::<ScriptCall>() + args.len() * size_of::<Vec<u8>>() + args.payload_bytes();
        if noted.bytes + bytes <= NOTED_CALLS_BYTES_MAX {
            noted.bytes += bytes;
            let args = args.iter().map(<[u8]>::to_vec).collect();
            noted.calls.push((database, args));
        }
    }

    pub fn take_calls(&self) -> Vec<ScriptCall> {
        let noted = self.calls.as_ref();
        noted.map_or_else(Vec::new, |noted| noted.take().calls)
    }

    pub(crate) fn calls_len(&self) -> usize {
        (self.calls.as_ref()).map_or(0, |noted| noted.borrow().calls.len())
    }

    /// Discards the commands recorded for MONITOR after the first `len`, since their script was rolled back.
    pub(crate) fn truncate_calls(&self, len: usize) {
        if let Some(noted) = &self.calls {
            noted.borrow_mut().calls.truncate(len);
        }
    }

    #[inline]
    pub(crate) fn trace_read(&self, at: Located<'_>, served: &SlotSet) {
        if let Some(uses) = &self.uses
            && !uses.is_peeking.get()
            && uses.reads.borrow().len() < USES_MAX
            && served.contains(at.slot())
        {
            uses.reads.borrow_mut().push(at.position.key_hash());
        }
    }

    /// Records an access to a key, for eviction. Only for accesses in the log, which every replica sees.
    #[inline]
    pub(crate) fn trace_use(&mut self, at: Located<'_>, served: &SlotSet) {
        if let Some(uses) = &mut self.uses
            && uses.writes.len() < USES_MAX
            && served.contains(at.slot())
        {
            uses.writes.push(at.position.key_hash());
        }
    }

    #[inline]
    pub(crate) fn trace_change(&mut self, at: Located<'_>) {
        if let Some(all) = &mut self.changes
            && all
                .last()
                .is_none_or(|last| matches!(last, Changed::Key(last) if **last != *at.key))
        {
            let fits = all.len() * (at.key.len() + KEY_OVERHEAD_BYTES as usize) < CHANGES_BYTES_MAX;
            all.push(if fits {
                Changed::Key(at.key.into())
            } else {
                Changed::Unlisted
            });
        }
    }

    pub(crate) fn trace_flush(&mut self) {
        if let Some(all) = &mut self.changes
            && all.last() != Some(&Changed::Flushed)
        {
            all.push(Changed::Flushed);
        }
    }
}
