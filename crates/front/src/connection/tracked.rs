//! The table of client tracking: which clients have read which keys.
//!
//! After a gap in a change feed all keys are *suspect*: they may have changed. Invalidating a million keys
//! takes many turns. They stay in the table meanwhile, so a known change still finds its readers.

use std::collections::BTreeSet;

use kvorum_base::ConnId;
use kvorum_kv::loans::{ByName, Name};

use crate::limits::{TRACKED_KEY_BYTES, TRACKED_READER_BYTES};

#[derive(Default, Debug)]
pub(super) struct TrackedKeys {
    /// For each key, the tracking clients that have read it. A closed connection stays listed until the key
    /// is removed, or until a new connection that reuses its table index reads the key.
    readers: ByName<BTreeSet<ConnId>>,
    bytes: usize,
    /// The table index at which the last key was evicted, as in the CLOCK algorithm.
    hand: usize,
    /// The first this many keys of the table may have changed unnoticed, and must still be invalidated. None
    /// can slip out of that prefix, since a removal only moves other keys towards the start.
    suspect_count: usize,
}

impl TrackedKeys {
    pub(super) fn len(&self) -> usize {
        self.readers.len()
    }

    pub(super) fn has(&self, key: &[u8], conn: ConnId) -> bool {
        self.readers
            .get(key)
            .is_some_and(|readers| readers.contains(&conn))
    }

    pub(super) fn readers_of(&self, key: &[u8]) -> Vec<ConnId> {
        self.readers
            .get(key)
            .into_iter()
            .flatten()
            .copied()
            .collect()
    }

    pub(super) fn insert(&mut self, key: Name, conn: ConnId) {
        let bytes = TRACKED_KEY_BYTES + key.len();
        let readers = self.readers.entry(key).or_default();
        self.bytes += usize::from(readers.is_empty()) * bytes;
        self.bytes += usize::from(readers.insert(conn)) * TRACKED_READER_BYTES;
        let closed = ConnId {
            generation: 0,
            ..conn
        }..conn;
        self.bytes -= readers.extract_if(closed, |_| true).count() * TRACKED_READER_BYTES;
    }

    pub(super) fn remove(&mut self, key: &[u8], conn: ConnId) {
        let Some(readers) = self.readers.get_mut(key) else {
            return;
        };
        self.bytes -= usize::from(readers.remove(&conn)) * TRACKED_READER_BYTES;
        if readers.is_empty() {
            self.readers.swap_remove(key);
            self.bytes -= TRACKED_KEY_BYTES + key.len();
            self.suspect_count = self.suspect_count.min(self.len());
        }
    }

    /// Picks a key to invalidate and evict, if the table takes more than `bytes_max`.
    pub(super) fn next_victim(&mut self, bytes_max: usize) -> Option<Name> {
        (self.bytes > bytes_max).then(|| {
            self.hand = (self.hand + 1) % self.len();
            self.readers.keys()[self.hand].clone()
        })
    }

    pub(super) fn suspect_all(&mut self) {
        self.suspect_count = self.len();
    }

    pub(super) fn has_suspects(&self) -> bool {
        self.suspect_count > 0
    }

    /// Returns the next key that may have changed while notifications were lost. The caller invalidates it.
    pub(super) fn next_suspect(&mut self) -> Option<Name> {
        self.suspect_count = self.suspect_count.checked_sub(1)?;
        Some(self.readers.keys()[self.suspect_count].clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_connections_do_not_pile_up_at_a_key_that_never_changes() {
        let mut table = TrackedKeys::default();
        for generation in 0..10_000 {
            table.insert(
                b"k"[..].into(),
                ConnId {
                    index: generation % 3,
                    generation,
                },
            );
        }
        assert_eq!(table.readers_of(b"k").len(), 3);
        assert_eq!(
            table.bytes,
            TRACKED_KEY_BYTES + 1 + 3 * TRACKED_READER_BYTES
        );
    }

    #[test]
    fn no_suspect_key_escapes_while_others_come_and_go() {
        let (mut table, conn) = (TrackedKeys::default(), ConnId::default());
        (0..100).for_each(|key| table.insert([key].into(), conn));
        table.suspect_all();
        for step in 0..100 {
            table.remove(&[step / 2], conn);
            table.insert([100 + step].into(), conn);
            if let Some(key) = table.next_suspect() {
                table.remove(&key, conn);
            }
        }
        assert!(!table.has_suspects() && (0..100).all(|key| !table.has(&[key], conn)));
    }
}
