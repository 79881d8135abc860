//! Fills the [undo log](crate::undo) before each write, and uses it to roll a step back.

use std::ops::Range;

use kvorum_base::{SessionId, Slot};

use super::KeyAccess;
use crate::limits::SAVED_SLOTS_BYTES;
use crate::position::{Located, Name};
use crate::undo::{Before, Record};

impl KeyAccess {
    pub(crate) fn begin_undo(&mut self) {
        self.effects.set_savepoint();
        self.undo.begin(self.table.stamps.name_change);
    }

    #[inline]
    pub(super) fn save(&mut self, at: Located<'_>) {
        if self.undo.is_on() {
            self.save_entry(at);
        }
    }

    fn save_entry(&mut self, at: Located<'_>) {
        if self.undo.lacks(at.key) {
            let name = self.note_before(at, Before::Entry(self.table.keys().get(at).cloned()));
            if !self.table.served().contains(at.slot()) {
                let (table, guard) = (&mut self.table, &mut self.guard);
                self.step.visit(at, name, table, &self.borrows, guard);
            }
        }
    }

    /// Saves the byte range `changed` of a string to the undo log before it is overwritten.
    pub(super) fn save_bytes(&mut self, at: Located<'_>, changed: Range<usize>) {
        if self.undo.lacks(at.key) {
            let entry = self
                .entry(at)
                .filter(|_| self.table.served().contains(at.slot()));
            match entry.and_then(|entry| Before::part_of(entry, changed)) {
                Some(part) => drop(self.note_before(at, part)),
                None => self.save_entry(at),
            }
        }
    }

    fn note_before(&mut self, at: Located<'_>, before: Before) -> Name {
        let (name, versions) = (Name::from(at.key), self.table.save_versions(at));
        if self.guard.is_on() {
            match &before {
                Before::Entry(entry) => {
                    self.guard.keep(at.key.len());
                    (self.guard).note_saved(entry.as_ref().map_or(0, |entry| entry.weight().bytes));
                }
                Before::Bytes { bytes, .. } => self.guard.keep(at.key.len() + bytes.len()),
            }
        }
        let record = Record::Key(name.clone(), at.position, versions, before);
        self.undo.push(record);
        name
    }

    /// Saves a client session's stored replies in `slot` to the undo log, before they are changed.
    pub(crate) fn save_row(&mut self, slot: Slot, session: SessionId) {
        if self.undo.is_on() {
            let row = self.table.sessions().row(slot, session).cloned();
            self.undo.push(Record::Row(slot, session, row));
        }
    }

    pub(crate) fn save_all(&mut self) {
        if self.undo.is_on()
            && let Some(saved) = self.table.save_all()
        {
            self.guard.keep(SAVED_SLOTS_BYTES);
            self.guard.note_saved(self.table.logical_bytes());
            self.undo.push(Record::All(Box::new(saved)));
        }
    }

    /// Ends a request, rolling it back if `takes_back`. Copies of other shards' keys are removed either way.
    pub(crate) fn end_undo(&mut self, takes_back: bool) {
        self.undo.end();
        let mut garbage = Vec::new();
        while let Some(record) = self.undo.pop() {
            match record {
                _ if takes_back => self.restore(record),
                Record::Key(_, position, ..) if !self.table.served().contains(position.slot()) => {
                    self.restore(record);
                }
                Record::Key(.., Before::Entry(Some(entry))) => entry.into_garbage(&mut garbage),
                Record::All(saved) => self.table.discard_all(*saved),
                Record::Key(..) | Record::Row(..) => {}
            }
        }
        self.table.garbage_mut().add_nodes(garbage);
        if takes_back {
            self.effects.roll_back();
            self.table.stamps.name_change = self.undo.name_change;
        }
    }

    fn restore(&mut self, record: Record) {
        match record {
            Record::Key(ref key, position, versions, before) => {
                let at = Located { key, position };
                self.restore_key(at, before);
                self.table.restore_versions(at, versions);
            }
            Record::Row(slot, session, row) => self.table.restore_row(slot, session, row),
            Record::All(saved) => self.table.restore_all(*saved),
        }
    }

    fn restore_key(&mut self, at: Located<'_>, before: Before) {
        match before {
            Before::Entry(entry) => {
                self.table.take_out(at);
                if let Some(entry) = entry {
                    self.table.put_new(at, entry);
                }
            }
            Before::Bytes {
                changed,
                bytes,
                len,
                version,
            } => {
                // `edit` increments the slot's version and gives it to the key, so start one below `version`.
                self.table.set_slot_version(at.slot(), version - 1);
                let start = changed.start.min(len);
                self.edit(at, changed, |text| {
                    text.truncate(len);
                    text[start..start + bytes.len()].copy_from_slice(&bytes);
                });
            }
        }
    }
}
