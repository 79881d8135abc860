//! Takes one step back: values, versions, deadlines, sums, session rows, events and messages.
//!
//! A key is saved before its first write in the step. That costs a large collection one path of its tree, as
//! under a view. Of a long string only the bytes are saved that are written over.

use std::ops::Range;
use std::sync::Arc;

use kvorum_base::{SessionId, Slot};

use crate::expiry::Deadlines;
use crate::keyspace::Keyspace;
use crate::keyspace::databases::Databases;
use crate::limits::INLINE_BYTES_MAX;
use crate::loans::Name;
use crate::position::{Located, Position};
use crate::ranges::{Ranges, Sorted};
use crate::sessions::row::SessionRow;
use crate::storage::directory::Directory;
use crate::storage::entry::Entry;
use crate::storage::slots::Slots;
use crate::value::ValueRef;

#[derive(Default, Debug)]
pub(super) struct Undo {
    is_on: bool,
    records: Vec<Record>,
    /// The keys that are saved whole.
    saved: indexmap::IndexSet<Name>,
    /// How many events, calls and messages were noted before.
    noted: (usize, usize, usize),
    touched: (usize, bool),
    changes: usize,
    lookups: (u64, u64),
}

#[derive(Debug)]
enum Record {
    /// With the slot's version, its last removal, and that in the key's part of a range.
    Key(Name, Position, (u64, u64, Option<u64>), Before),
    Row(Slot, SessionId, Option<SessionRow>),
    All(Box<AllKeys>),
}

/// What a key was.
#[derive(Debug)]
enum Before {
    Entry(Option<Entry>),
    Bytes {
        changed: Range<usize>,
        bytes: Vec<u8>,
        len: usize,
        version: u64,
    },
}

#[derive(Debug)]
struct AllKeys {
    keys: Directory<Entry>,
    slots: Slots,
    databases: Databases,
    ranges: Arc<Ranges>,
    sorted: Sorted,
    deadlines: Deadlines,
    hidden_keys: u64,
    key_bytes: u64,
}

impl Keyspace {
    pub(crate) fn begin_undo(&mut self) {
        let events = self
            .traces
            .events
            .as_ref()
            .map_or(0, |events| events.noted.len());
        self.step.undo.noted = (
            events,
            self.scripts.noted_len(),
            self.aftermath.messages.len(),
        );
        self.step.undo.lookups = self.lookups();
        self.step.undo.touched = (self.aftermath.touched.len(), self.aftermath.removed_unnamed);
        self.step.undo.changes = self.traces.changes.as_ref().map_or(0, Vec::len);
        self.step.undo.is_on = true;
    }

    /// Whether what runs now may still be taken back.
    pub fn is_undoable(&self) -> bool {
        self.step.undo.is_on
    }

    /// A key is about to be written.
    #[inline]
    pub(crate) fn save(&mut self, at: Located<'_>) {
        if self.step.undo.is_on {
            self.save_entry(at);
        }
    }

    fn save_entry(&mut self, at: Located<'_>) {
        if self.step.undo.saved.contains(at.key) {
            return;
        }
        let entry = self.keys.find(at.position, |entry| entry.compare(at.key));
        let name = self.note_before(at, Before::Entry(entry.cloned()));
        self.step.undo.saved.insert(Arc::clone(&name));
        if !self.served.contains(at.slot()) {
            self.visit(at, name);
        }
    }

    /// A part of a string is about to be written.
    pub(crate) fn save_bytes(&mut self, at: Located<'_>, changed: Range<usize>) {
        if !self.step.undo.is_on || self.step.undo.saved.contains(at.key) {
            return;
        }
        if let Some(entry) = self.entry(at).filter(|_| self.served.contains(at.slot()))
            && let ValueRef::String(text) = entry.value()
            && let len = text.len()
            && len > INLINE_BYTES_MAX
        {
            let bytes = text.part(changed.clone()).into_owned();
            let version = entry.version();
            self.note_before(
                at,
                Before::Bytes {
                    changed,
                    bytes,
                    len,
                    version,
                },
            );
        } else {
            self.save_entry(at);
        }
    }

    fn note_before(&mut self, at: Located<'_>, before: Before) -> Name {
        let (name, state) = (Name::from(at.key), self.slots.get(at.slot()));
        let counters = (state.version, state.last_removal, self.removal_in_range(at));
        self.step.undo.records.push(Record::Key(
            Arc::clone(&name),
            at.position,
            counters,
            before,
        ));
        name
    }

    /// A session's row is about to be written.
    pub(crate) fn save_row(&mut self, slot: Slot, session: SessionId) {
        if self.step.undo.is_on {
            let row = self.row(slot, session).cloned();
            self.step.undo.records.push(Record::Row(slot, session, row));
        }
    }

    /// All keys are about to be removed; their deadlines leave the index here.
    pub(crate) fn save_all(&mut self) {
        if self.step.undo.is_on && self.keys.len() > self.hidden_keys {
            self.step.undo.records.push(Record::All(Box::new(AllKeys {
                keys: self.keys.share(),
                slots: self.slots.clone(),
                databases: self.databases.clone(),
                ranges: Arc::clone(&self.ranges),
                sorted: self.sorted.clone(),
                deadlines: std::mem::take(&mut self.deadlines),
                hidden_keys: self.hidden_keys,
                key_bytes: self.key_bytes,
            })));
        }
    }

    /// Ends the step. Visitors leave the directory in any case.
    pub(crate) fn end_undo(&mut self, takes_back: bool) {
        self.step.undo.is_on = false;
        self.step.undo.saved.clear();
        self.step.undo.saved.shrink_to(256);
        let mut garbage = Vec::new();
        while let Some(record) = self.step.undo.records.pop() {
            match record {
                _ if takes_back => self.restore(record),
                Record::Key(_, position, ..) if !self.served.contains(position.slot()) => {
                    self.restore(record);
                }
                Record::Key(.., Before::Entry(Some(entry))) => entry.into_garbage(&mut garbage),
                Record::All(all) => {
                    self.leftovers.extend(all.sorted.into_leftovers());
                    self.throw_away(vec![all.keys.into_walk()], all.deadlines);
                }
                Record::Key(..) | Record::Row(..) => {}
            }
        }
        self.step.undo.records.shrink_to(64);
        self.discard(garbage);
        if takes_back {
            let (events, calls, messages) = self.step.undo.noted;
            self.traces
                .events
                .iter_mut()
                .for_each(|all| all.noted.truncate(events));
            self.reset_lookups(self.step.undo.lookups);
            self.scripts.forget_from(calls);
            self.aftermath.messages.truncate(messages);
            self.traces
                .changes
                .iter_mut()
                .for_each(|all| all.truncate(self.step.undo.changes));
            self.aftermath.touched.truncate(self.step.undo.touched.0);
            self.aftermath.removed_unnamed = self.step.undo.touched.1;
        }
    }

    fn restore(&mut self, record: Record) {
        match record {
            Record::Key(name, position, (version, last_removal, in_range), before) => {
                let at = Located {
                    key: &name,
                    position,
                };
                self.restore_key(at, before);
                let state = self.slots.get_mut(position.slot());
                (state.version, state.last_removal) = (version, last_removal);
                if let Some(version) = in_range {
                    self.set_removal_in_range(at, version);
                }
            }
            Record::Row(slot, session, row) => {
                self.take_row(slot, session);
                row.into_iter().for_each(|row| self.put_row(slot, row));
            }
            Record::All(all) => {
                self.keys.go_back_to(all.keys);
                (self.slots, self.databases, self.deadlines) =
                    (all.slots, all.databases, all.deadlines);
                (self.ranges, self.sorted) = (all.ranges, all.sorted);
                (self.hidden_keys, self.key_bytes) = (all.hidden_keys, all.key_bytes);
            }
        }
    }

    fn restore_key(&mut self, at: Located<'_>, before: Before) {
        match before {
            Before::Entry(entry) => {
                self.take_out(at);
                if let Some(entry) = entry {
                    self.put_new(at, entry);
                }
            }
            Before::Bytes {
                changed,
                bytes,
                len,
                version,
            } => {
                // The write gives the key the slot's next version.
                self.slots.get_mut(at.slot()).version = version - 1;
                let start = changed.start.min(len);
                self.edit(at, changed, |text| {
                    text.truncate(len);
                    text[start..start + bytes.len()].copy_from_slice(&bytes);
                });
            }
        }
    }
}
