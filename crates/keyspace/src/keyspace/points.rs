//! Tracks applied log entries for the [stamps](crate::stamps), and finds keys changed since a log position.

use kvorum_base::Index;

use super::Keyspace;
use crate::bugs;
use crate::stamps::{Point, Since, Validity};

impl<D> Keyspace<D> {
    /// Records that the following changes are made by applying the log entry at `index`.
    pub fn begin_entry(&mut self, index: Index) {
        self.access.table.stamps.begin_entry(index);
        // A write over an expired key creates a key, although the table only replaces one.
        if self.stores_expired() {
            self.access.table.stamps.bulk_change = index;
        }
    }

    /// Records that the state includes the log up to `applied`. Call it after an entry or a snapshot load.
    pub fn end_entry(&mut self, applied: Point) {
        self.access.table.stamps.end_entry(applied);
        self.access.step.subscribers.clear();
        self.access.step.patterns = None;
    }

    pub fn point(&self) -> Point {
        self.table().stamps.applied()
    }

    /// Returns the index of the log entry that is being applied, or else of the one applied last.
    pub fn current_entry(&self) -> Index {
        self.table().stamps.current
    }

    /// Returns the index of the last log entry that created or removed a key.
    pub fn name_change(&self) -> Index {
        self.table().stamps.name_change
    }

    /// Returns the validity of a read that depends on keys whose last write was at the log index `written`.
    /// `has_locks` says whether any of them is lent.
    pub fn validity(&self, written: Index, has_locks: bool) -> Validity {
        let stamps = &self.table().stamps;
        Validity {
            // A key that has expired and is still stored may have vanished with any entry's timestamp.
            changed: match self.stores_expired() {
                true => stamps.current,
                false => written.max(stamps.bulk_change),
            },
            point: stamps.applied(),
            has_locks,
        }
    }

    fn stores_expired(&self) -> bool {
        let first = self.table().expiries().next();
        first.is_some_and(|first| first < self.expiry_clock())
            && !self.has_planted(bugs::EXPIRY_UNFLAGGED)
    }

    /// Returns a predicate that says whether a key may have changed after the log position `point`. An
    /// expired key or field that is still stored counts as changed: it has vanished without a write.
    pub fn changes_since(&self, point: Point) -> impl Fn(&[u8]) -> bool {
        let (table, clock) = (self.table(), self.expiry_clock());
        let since = table.stamps.since(point, table.planted());
        let any_expired = self.stores_expired();
        move |name| {
            if matches!(since, Since::None) && !any_expired {
                return false;
            }
            let at = table.locate(name);
            let has_expired = || {
                let due = table.find(at).map(|entry| entry.due()).unwrap_or_default();
                (due.key.into_iter().chain(due.first_field)).any(|expiry| expiry < clock)
            };
            since.has(at.position()) || any_expired && has_expired()
        }
    }
}
