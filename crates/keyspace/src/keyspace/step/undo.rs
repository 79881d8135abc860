//! Fills the [undo log](crate::undo) before writes, and takes a step back with it.

use std::ops::Range;

use kvorum_base::{SessionId, Slot};

use crate::keyspace::Keyspace;
use crate::position::{Located, Name};
use crate::undo::{Before, Record};

impl Keyspace {
    pub(crate) fn begin_undo(&mut self) {
        self.local.effects.set_savepoint(&self.local.scripts);
        self.local.undo.begin();
    }

    /// Whether the running step can be taken back.
    pub fn is_undoable(&self) -> bool {
        self.local.undo.is_on()
    }

    /// Saves a key that is about to be written.
    #[inline]
    pub(crate) fn save(&mut self, at: Located<'_>) {
        if self.local.undo.is_on() {
            self.save_entry(at);
        }
    }

    fn save_entry(&mut self, at: Located<'_>) {
        if self.local.undo.lacks(at.key) {
            let name = self.note_before(at, Before::Entry(self.keys.get(at).cloned()));
            if !self.served.contains(at.slot()) {
                self.visit(at, name);
            }
        }
    }

    /// Saves the part of a string that is about to be written.
    pub(crate) fn save_bytes(&mut self, at: Located<'_>, changed: Range<usize>) {
        if self.local.undo.lacks(at.key) {
            let entry = self.entry(at).filter(|_| self.served.contains(at.slot()));
            match entry.and_then(|entry| Before::part_of(entry, changed)) {
                Some(part) => drop(self.note_before(at, part)),
                None => self.save_entry(at),
            }
        }
    }

    fn note_before(&mut self, at: Located<'_>, before: Before) -> Name {
        let (name, state) = (Name::from(at.key), self.slots.get(at.slot()));
        let in_range = self.ranges.last_removal(at, &self.served);
        let versions = (state.version, state.last_removal, in_range);
        let record = Record::Key(name.clone(), at.position, versions, before);
        self.local.undo.push(record);
        name
    }

    /// Saves a session row that is about to be written.
    pub(crate) fn save_row(&mut self, slot: Slot, session: SessionId) {
        if self.local.undo.is_on() {
            let row = self.sessions.row(slot, session).cloned();
            self.local.undo.push(Record::Row(slot, session, row));
        }
    }

    /// Saves all keys before a flush, and takes their deadlines out of the index.
    pub(crate) fn save_all(&mut self) {
        if self.local.undo.is_on() && self.keys.len() > self.counts.hidden() {
            self.local.undo.push(Record::All(Box::new((
                self.keys.share(),
                self.slots.clone(),
                self.counts.clone(),
                self.ranges.clone(),
                std::mem::take(&mut self.deadlines),
            ))));
        }
    }

    /// Ends the step. Visitors leave the directory in any case.
    pub(crate) fn end_undo(&mut self, takes_back: bool) {
        self.local.undo.end();
        let mut garbage = Vec::new();
        while let Some(record) = self.local.undo.pop() {
            match record {
                _ if takes_back => self.restore(record),
                Record::Key(_, position, ..) if !self.served.contains(position.slot()) => {
                    self.restore(record);
                }
                Record::Key(.., Before::Entry(Some(entry))) => entry.into_garbage(&mut garbage),
                Record::All(all) => {
                    let (keys, _, _, ranges, deadlines) = *all;
                    ranges.into_garbage(&mut self.garbage);
                    self.garbage.add_keys(vec![keys.into_walk()], deadlines);
                }
                Record::Key(..) | Record::Row(..) => {}
            }
        }
        self.garbage.add_nodes(garbage);
        if takes_back {
            self.local.effects.roll_back(&self.local.scripts);
        }
    }

    fn restore(&mut self, record: Record) {
        match record {
            Record::Key(ref key, position, (version, last_removal, in_range), before) => {
                let at = Located { key, position };
                self.restore_key(at, before);
                let state = self.slots.get_mut(position.slot());
                (state.version, state.last_removal) = (version, last_removal);
                if let Some(version) = in_range {
                    self.ranges.set_last_removal(at, version);
                }
            }
            Record::Row(slot, session, row) => {
                let (sessions, slots) = (&mut self.sessions, &mut self.slots);
                sessions.remove(slot, session, slots);
                if let Some(row) = row {
                    sessions.insert(slot, row, slots, &self.served);
                }
            }
            Record::All(all) => {
                let (keys, slots, counts, ranges, deadlines) = *all;
                self.keys.go_back_to(keys);
                self.ranges.go_back_to(ranges);
                (self.slots, self.counts, self.deadlines) = (slots, counts, deadlines);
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
