//! Tells the time, and removes expired data.
//!
//! Removal is a change like any other, and happens only in apply. It goes in the order of the deadlines and
//! in bounded steps, since a million keys may be due at one moment.

use kvorum_base::UnixMillis;

use super::Keyspace;
use crate::bugs;
use crate::collection::Kind;
use crate::position::Located;
use crate::storage::Entry;

impl Keyspace {
    /// The largest clock of any applied entry.
    #[must_use]
    #[inline]
    pub fn clock(&self) -> UnixMillis {
        self.clock.logged()
    }

    /// Takes the clock of an entry, before its commands. A clock never steps back.
    pub fn advance_clock(&mut self, clock: UnixMillis) {
        self.clock.advance(clock);
    }

    /// Sets the milliseconds since the clock was logged. Otherwise TTL would stand still on an idle shard.
    pub fn set_since_clock(&mut self, since_clock_ms: u64) {
        self.clock.set_elapsed(since_clock_ms);
    }

    /// Adjusts an estimate of the time, so that no time to live grows.
    #[must_use]
    pub fn steadied(&self, now: UnixMillis) -> UnixMillis {
        self.clock.steadied(now)
    }

    /// The clock for TTL. A read in the log uses the logged clock, since a session may keep its reply.
    pub fn reading_clock(&self) -> UnixMillis {
        match self.local.rng.is_logged() {
            true => self.clock(),
            false => self.clock.estimated(),
        }
    }

    /// The clock that decides what is expired.
    #[inline]
    pub fn expiry_clock(&self) -> UnixMillis {
        #[cfg(any(debug_assertions, feature = "planted"))]
        if self.planted.has(bugs::EXPIRY_BY_LOCAL_CLOCK) {
            return self.local.wall_clock;
        }
        self.deadline_clock()
    }

    /// The clock with which a command compares a new deadline. In a standby no deadline has passed.
    #[inline]
    pub fn deadline_clock(&self) -> UnixMillis {
        match self.is_standby() {
            true => UnixMillis::ZERO,
            false => self.clock(),
        }
    }

    /// This replica's own clock, which must decide nothing: for the planted bug that lets it.
    #[cfg(any(debug_assertions, feature = "planted"))]
    pub fn set_local_clock(&mut self, clock: UnixMillis) {
        self.local.wall_clock = clock;
    }

    /// The earliest end of any key, field, session row, pinned view or fence.
    #[must_use]
    pub fn next_deadline(&self) -> Option<UnixMillis> {
        let key = self.deadlines.next().filter(|_| !self.is_standby());
        let row = self.sessions.next_end();
        let view = self.pinned().map(|view| view.end);
        let fence = self.fences.first_key_value().map(|((end, _), _)| *end);
        view.chain(key).chain(row).chain(fence).min()
    }

    /// The first moment at which this key or one of its fields ends, if the clock has not passed it.
    #[must_use]
    pub fn next_deadline_of(&self, name: &[u8]) -> Option<UnixMillis> {
        let due = self.entry(self.locate(name))?.due();
        let first = due.key.into_iter().chain(due.first_field).min();
        first.filter(|first| *first >= self.clock())
    }

    /// Whether anything that the clock has passed is still stored.
    #[must_use]
    pub fn has_expired(&self) -> bool {
        self.next_deadline()
            .is_some_and(|first| first < self.clock().min(self.expiry_clock()))
    }

    /// Removes ended views, and up to `limit` each of expired keys, fields, session rows and fences. Returns
    /// the number of keys and rows. Only in apply, between two entries, and at least once for each entry.
    pub fn remove_expired(&mut self, limit: usize) -> usize {
        let mut removed = 0;
        while removed < limit
            && let Some(stored) = self.deadlines.expired_key(&self.keys, self.expiry_clock())
        {
            let (key, position) = (&stored.name().to_vec()[..], stored.position());
            self.wake_readers_of_stream(Located { key, position });
            self.expire(Located { key, position });
            removed += 1;
        }
        self.remove_ended_fields(limit);
        if self.planted.has(bugs::LOCKED_KEY_EXPIRES) {
            for name in self.loans.locks.names().clone().keys() {
                if self.found(self.locate(name)).is_none() {
                    self.remove(self.locate(name));
                }
            }
        }
        let rows = self.sessions.expire(self.clock(), limit, &mut self.slots);
        self.views.remove_ended(self.clock(), &mut self.garbage);
        self.end_fences(limit);
        self.free_buckets(1);
        self.local.rng.rewind(0);
        removed + rows
    }

    /// Wakes the blocked consumers of a stream that is about to expire or be evicted.
    pub(crate) fn wake_readers_of_stream(&mut self, at: Located<'_>) {
        let held = self.entry(at).and_then(Entry::collection);
        if held.is_some_and(|held| held.kind() == Kind::Stream) {
            self.side_effects_mut().touched.push(at.key.to_vec());
        }
    }

    fn remove_ended_fields(&mut self, mut limit: usize) {
        let clock = self.expiry_clock();
        while limit > 0
            && let Some(stored) = self.deadlines.expired_field(&self.keys, clock)
        {
            let (key, position) = (&stored.name().to_vec()[..], stored.position());
            let at = Located { key, position };
            if stored.is_expired_at(clock) {
                self.expire(at);
                limit -= 1;
            } else {
                limit -= self.edit_collection(at, Kind::Hash, |hash| hash.take_ended(limit));
                self.note_event("hexpired".to_owned(), key);
            }
        }
    }

    /// Removes an expired key, and notes its events.
    pub(crate) fn expire(&mut self, at: Located<'_>) {
        if self.notes_events() {
            let due = self.entry(at).map(Entry::due).unwrap_or_default();
            let events: &[&str] = match due.end() == due.key {
                true => &["expired"],
                false => &["hexpired", "del"],
            };
            for event in events {
                self.note_event((*event).to_owned(), at.key);
            }
        }
        self.remove(at);
    }
}
