//! Which keys were changed and which were used, for client tracking and for eviction. No part of the state.
//!
//! Each list is kept only while the node asks for it. A borrowed key is listed as changed at its home, where
//! the change commits, and as used at its lender, which may evict it.

use std::cell::{Cell, RefCell};

use kvorum_base::Bug;

use crate::keyspace::Keyspace;
use crate::keyspace::events::Events;
use crate::keyspace::polls::Polls;
use crate::limits::{CHANGES_BYTES_MAX, KEY_OVERHEAD_BYTES, USES_MAX};
use crate::loans::Name;
use crate::position::{KeyHash, Located};

/// One item of [`Changes`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Changed {
    /// The key with this name.
    Key(Name),
    /// More keys than the list has room for.
    Unlisted,
    /// A database was flushed.
    Flushed,
}

/// The keys that have changed. No key is listed behind an item that stands for many.
pub type Changes = Vec<Changed>;

#[derive(Default, Debug)]
pub(crate) struct Traces {
    pub(crate) events: Option<Events>,
    pub(crate) changes: Option<Changes>,
    pub(crate) uses: Option<Uses>,
    pub(crate) polls: RefCell<Polls>,
}

#[derive(Default, Debug)]
pub(crate) struct Uses {
    reads: RefCell<Vec<KeyHash>>,
    writes: Vec<KeyHash>,
    is_peeking: Cell<bool>,
}

impl Keyspace {
    /// Has changes listed from now on, or not any more.
    #[inline]
    pub fn list_changes(&mut self, is_wanted: bool) {
        if self.traces.changes.is_some() != is_wanted {
            self.traces.changes = is_wanted.then(Vec::new);
        }
    }

    /// The changes since the last call, if there are any.
    #[inline]
    pub fn take_changes(&mut self) -> Option<Changes> {
        self.traces
            .changes
            .as_mut()
            .filter(|all| !all.is_empty())
            .map(std::mem::take)
    }

    /// Has uses listed from now on.
    #[inline]
    pub fn list_uses(&mut self) {
        self.traces.uses.get_or_insert_default();
    }

    /// The keys that were read, and those that were written, since the last call.
    pub fn take_uses(&mut self) -> [Vec<KeyHash>; 2] {
        let take = |uses: &mut Uses| [uses.reads.take(), std::mem::take(&mut uses.writes)];
        self.traces.uses.as_mut().map(take).unwrap_or_default()
    }

    /// Says whether the next command only asks about keys, which does not count as using them.
    #[inline]
    pub fn set_peeking(&self, is_peeking: impl FnOnce() -> bool) {
        if let Some(uses) = &self.traces.uses {
            uses.is_peeking.set(is_peeking());
        }
    }

    #[inline]
    pub(crate) fn trace_read(&self, at: Located<'_>) {
        if let Some(uses) = &self.traces.uses
            && !uses.is_peeking.get()
            && uses.reads.borrow().len() < USES_MAX
            && self.served.contains(at.slot())
        {
            uses.reads.borrow_mut().push(at.position.key_hash());
        }
    }

    #[inline]
    pub(crate) fn trace_write(&mut self, at: Located<'_>) {
        self.trace_use(at);
        self.trace_change(at);
    }

    /// A use that every replica sees.
    #[inline]
    pub(crate) fn trace_use(&mut self, at: Located<'_>) {
        if let Some(uses) = &mut self.traces.uses
            && uses.writes.len() < USES_MAX
            && self.served.contains(at.slot())
        {
            uses.writes.push(at.position.key_hash());
        }
    }

    #[inline]
    pub(crate) fn trace_change(&mut self, at: Located<'_>) {
        if let Some(all) = &mut self.traces.changes
            && all
                .last()
                .is_none_or(|last| matches!(last, Changed::Key(last) if **last != *at.key))
            && (!self.planted.has(Bug::BorrowedChangeUntold) || self.served.contains(at.slot()))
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
        if let Some(all) = &mut self.traces.changes
            && all.last() != Some(&Changed::Flushed)
        {
            all.push(Changed::Flushed);
        }
    }
}
