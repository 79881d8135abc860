//! Tracks applied log entries for the [stamps](crate::stamps), and finds keys changed since a log position.

use kvorum_base::Index;

use super::Keyspace;
use crate::bugs;
use crate::stamps::{Point, Since};

impl<D> Keyspace<D> {
    /// Records that the following changes are made by applying the log entry at `index`.
    pub fn begin_entry(&mut self, index: Index) {
        self.access.table.stamps.begin_entry(index);
    }

    /// Records that the state includes the log up to `applied`. Call it after an entry or a snapshot load.
    pub fn end_entry(&mut self, applied: Point) {
        self.access.table.stamps.end_entry(applied);
    }

    pub fn point(&self) -> Point {
        self.table().stamps.applied()
    }

    /// Returns a predicate that says whether a key may have changed after the log position `point`. An
    /// expired key or field that is still stored counts as changed: it has vanished without a write.
    pub fn changes_since(&self, point: Point) -> impl Fn(&[u8]) -> bool {
        let (table, clock) = (self.table(), self.expiry_clock());
        let since = table.stamps.since(point, table.planted());
        let any_expired = table.expiries().next().is_some_and(|first| first < clock)
            && !self.has_planted(bugs::EXPIRY_UNFLAGGED);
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
