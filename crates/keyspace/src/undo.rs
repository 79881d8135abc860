//! The undo log of the running step: the earlier state of everything that the step has written.
//!
//! A key is saved before its first write in the step. That costs a large collection one path of its tree, as
//! under a view. Of a long string only the overwritten bytes are saved.

use std::ops::Range;

use kvorum_base::{Index, SessionId, Slot};

use crate::limits::INLINE_BYTES_MAX;
use crate::position::{Name, Position};
use crate::sessions::SessionRow;
use crate::storage::Entry;
use crate::table::{SavedKeys, SavedVersions};
use crate::value::ValueRef;

#[derive(Default, Debug)]
pub(crate) struct UndoLog {
    is_on: bool,
    /// The log index at which a key was last created or removed before the step began.
    pub(crate) name_change: Index,
    records: Vec<Record>,
    /// The keys whose whole old entry is already in the undo log, so that further writes save nothing.
    saved: indexmap::IndexSet<Name>,
}

#[derive(Debug)]
pub(crate) enum Record {
    Key(Name, Position, SavedVersions, Before),
    Row(Slot, SessionId, Option<SessionRow>),
    All(Box<SavedKeys>),
}

/// The saved state of a key before a write: its whole entry, or the overwritten bytes of a long string.
#[derive(Debug)]
pub(crate) enum Before {
    Entry(Option<Entry>),
    Bytes {
        changed: Range<usize>,
        bytes: Vec<u8>,
        len: usize,
        version: u64,
    },
}

impl Before {
    /// Saves only the bytes that a write will change. Returns `None` unless the entry is a long string.
    pub(crate) fn part_of(entry: &Entry, changed: Range<usize>) -> Option<Self> {
        let ValueRef::String(text) = entry.value() else {
            return None;
        };
        (text.len() > INLINE_BYTES_MAX).then(|| Self::Bytes {
            bytes: text.part(changed.clone()).into_owned(),
            changed,
            len: text.len(),
            version: entry.version(),
        })
    }
}

impl UndoLog {
    pub(crate) fn begin(&mut self, name_change: Index) {
        (self.is_on, self.name_change) = (true, name_change);
    }

    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.is_on
    }

    /// Returns true if a key must be saved before it is written.
    #[inline]
    pub(crate) fn lacks(&self, name: &[u8]) -> bool {
        self.is_on && !self.saved.contains(name)
    }

    pub(crate) fn push(&mut self, record: Record) {
        if let Record::Key(name, .., Before::Entry(_)) = &record {
            self.saved.insert(name.clone());
        }
        self.records.push(record);
    }

    /// Stops recording. The caller then pops all records.
    pub(crate) fn end(&mut self) {
        self.is_on = false;
        self.saved.clear();
        self.saved.shrink_to(256);
    }

    pub(crate) fn pop(&mut self) -> Option<Record> {
        if self.records.is_empty() {
            self.records.shrink_to(64);
        }
        self.records.pop()
    }
}
