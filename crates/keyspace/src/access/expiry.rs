//! The clocks that commands see, and the removal of expired keys and fields.
//!
//! Removal is a change like any other, and happens only in apply. It goes in order of expiry time and in
//! bounded steps, since a million keys may expire at one moment.

use kvorum_base::UnixMillis;

use super::KeyAccess;
use crate::bugs;
use crate::collection::Kind;
use crate::position::Located;
use crate::storage::Entry;

impl KeyAccess {
    /// Returns the logged clock: the largest timestamp of any applied entry.
    #[must_use]
    #[inline]
    pub fn clock(&self) -> UnixMillis {
        self.clock.logged()
    }

    /// Returns the clock for computing replies such as TTL: normally an estimate of now. A read in the Raft
    /// log gets the log's timestamp instead, since all replicas may store its reply and must agree on it.
    pub fn reading_clock(&self) -> UnixMillis {
        match self.rng.is_logged() {
            true => self.clock(),
            false => self.clock.estimated(),
        }
    }

    /// Returns the clock that decides whether a key has expired.
    #[inline]
    pub fn expiry_clock(&self) -> UnixMillis {
        let clock = self.new_expiry_clock();
        #[cfg(any(debug_assertions, feature = "planted"))]
        if self.has_planted(bugs::EXPIRY_BY_LOCAL_CLOCK) {
            return self.clock.wall;
        }
        clock
    }

    /// Returns the clock to check a new expiry time against; zero in a standby cluster, so nothing expires.
    #[inline]
    pub fn new_expiry_clock(&self) -> UnixMillis {
        match self.is_standby() {
            true => UnixMillis::ZERO,
            false => self.clock(),
        }
    }

    /// Removes up to `limit` expired keys, and as many expired fields. Returns the number of keys removed.
    pub(crate) fn remove_expired_keys(&mut self, limit: usize) -> usize {
        let (mut removed, clock) = (0, self.expiry_clock());
        while removed < limit
            && let Some(stored) = self.table.expiries().expired_key(self.table.keys(), clock)
        {
            let (key, position) = (&stored.name().to_vec()[..], stored.position());
            self.wake_readers_of_stream(Located { key, position });
            self.expire(Located { key, position });
            removed += 1;
        }
        self.remove_expired_fields(limit);
        if self.has_planted(bugs::LOCKED_KEY_EXPIRES) {
            for name in self.table.locks().names().clone().keys() {
                if self.found(self.locate(name)).is_none() {
                    self.remove(self.locate(name));
                }
            }
        }
        removed
    }

    /// Wakes the blocked consumers of a stream that is about to expire or be evicted.
    pub(crate) fn wake_readers_of_stream(&mut self, at: Located<'_>) {
        let held = self.entry(at).and_then(Entry::collection);
        if held.is_some_and(|held| held.kind() == Kind::Stream) {
            self.effects.side_effects.touched.push(at.key.into());
        }
    }

    fn remove_expired_fields(&mut self, mut limit: usize) {
        let clock = self.expiry_clock();
        while limit > 0
            && let Some(stored) = self
                .table
                .expiries()
                .expired_field(self.table.keys(), clock)
        {
            let (key, position) = (&stored.name().to_vec()[..], stored.position());
            let at = Located { key, position };
            if stored.is_expired_at(clock) {
                self.expire(at);
                limit -= 1;
            } else {
                limit -= self.edit_collection(at, Kind::Hash, |hash| hash.take_expired(limit));
                self.effects.note_event("hexpired".to_owned(), key);
            }
        }
    }

    /// Removes an expired key, and records its keyspace notifications.
    pub(super) fn expire(&mut self, at: Located<'_>) {
        if self.effects.notes_events() {
            let due = self.entry(at).map(Entry::due).unwrap_or_default();
            let events: &[&str] = match due.end() == due.key {
                true => &["expired"],
                false => &["hexpired", "del"],
            };
            for event in events {
                self.effects.note_event((*event).to_owned(), at.key);
            }
        }
        self.remove(at);
    }
}
