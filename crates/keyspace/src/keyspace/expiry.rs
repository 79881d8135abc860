//! Time, as the log tells it.
//!
//! A key is expired exactly when the logged clock has passed its deadline: a comparison in every
//! read, scan, count and version, the same on every replica. Removing it is a change like any other
//! and happens in apply only, in the order of the deadlines and so many at a time, since a million
//! keys may be due at one moment. The same holds for the fields of a hash.

use kvorum_base::{Bug, UnixMillis};

use crate::collection::Kind;
use crate::expiry::Due;
use crate::keyspace::Keyspace;
use crate::limits::CLOCK_WAVER_MS_MAX;
use crate::position::{Located, Position};
use crate::storage::entry::Entry;
use crate::value::ValueRef;

impl Keyspace {
    /// The largest clock of any applied entry.
    #[must_use]
    #[inline]
    pub fn clock(&self) -> UnixMillis {
        self.clock
    }

    /// Takes the clock of an entry, before its commands. A clock never steps back.
    pub fn advance_clock(&mut self, clock: UnixMillis) {
        if clock > self.clock {
            self.since_clock = self.steadied(clock) - clock;
            self.clock = clock;
        }
    }

    /// Notes how many milliseconds ago the clock was logged, for TTL and PTTL: on an idle shard they
    /// would stand still. No part of the state.
    pub fn set_since_clock(&mut self, since_clock_ms: u64) {
        self.since_clock = self.steadied(self.clock + since_clock_ms) - self.clock;
    }

    /// An estimate of the time, but not before the last one by which this replica told a time to live:
    /// estimates waver, and a time to live must not grow. A long step back is the correction of a wrong
    /// clock, and counts.
    #[must_use]
    pub fn steadied(&self, now: UnixMillis) -> UnixMillis {
        let told = self.clock + self.since_clock;
        match told - now {
            1..=CLOCK_WAVER_MS_MAX => told,
            _ => now,
        }
    }

    /// The clock that TTL is told by. A read in the log goes by the log alone: its reply may be kept, the
    /// same on every replica.
    pub fn reading_clock(&self) -> UnixMillis {
        match self.chance.is_logged() {
            true => self.clock,
            false => self.clock + self.since_clock,
        }
    }

    /// The clock that decides what is expired.
    #[inline]
    pub fn expiry_clock(&self) -> UnixMillis {
        #[cfg(any(debug_assertions, feature = "planted"))]
        if self.planted.has(Bug::ExpiryByLocalClock) {
            return self.local_clock;
        }
        self.clock
    }

    /// This replica's own clock, which must decide nothing: for the planted bug that lets it.
    #[cfg(any(debug_assertions, feature = "planted"))]
    pub fn set_local_clock(&mut self, clock: UnixMillis) {
        self.local_clock = clock;
    }

    /// The first moment at which a key, a field, a session row, a pinned view or a fence ends: with a clock
    /// past it there is something to remove.
    #[must_use]
    pub fn next_deadline(&self) -> Option<UnixMillis> {
        let firsts = [self.deadlines.first(), self.deadlines.first_field()];
        let key = firsts.into_iter().flatten().map(|(deadline, _)| deadline);
        let row = self.row_ends.first().map(|&(end, _, _)| end);
        let view = self.pinned().map(|view| view.end);
        let fence = self.fences.first_key_value().map(|((end, _), _)| *end);
        key.chain(row).chain(view).chain(fence).min()
    }

    /// The first moment at which this key or one of its fields ends, if the clock has not passed it.
    #[must_use]
    pub fn next_deadline_of(&self, name: &[u8]) -> Option<UnixMillis> {
        let due = self.entry(self.locate(name))?.due();
        let first = due.key.into_iter().chain(due.first_field).min();
        first.filter(|first| *first >= self.clock)
    }

    /// Whether anything that the clock has passed is still stored.
    #[must_use]
    pub fn has_expired(&self) -> bool {
        self.next_deadline()
            .is_some_and(|first| first < self.clock.min(self.expiry_clock()))
    }

    /// Removes keys, fields and session rows that the clock has passed, at most `limit` of each, in the order
    /// of their ends; says how many keys and rows. Views and fences go as well. Only in apply, between the
    /// commands of two entries, and at least once for each entry.
    pub fn remove_expired(&mut self, limit: usize) -> usize {
        let mut removed = 0;
        while removed < limit && self.remove_first_expired() {
            removed += 1;
        }
        self.remove_ended_fields(limit);
        if self.planted.has(Bug::LockedKeyExpires) {
            for name in self.loans.locked.clone().keys() {
                if self.found(self.locate(name)).is_none() {
                    self.remove(self.locate(name));
                }
            }
        }
        let rows = self.remove_ended_rows(limit);
        self.end_pinned();
        self.end_fences(limit);
        self.free_buckets(1);
        self.forget_draws();
        removed + rows
    }

    fn remove_first_expired(&mut self) -> bool {
        let Some((deadline, position)) = self.deadlines.first() else {
            return false;
        };
        if deadline >= self.expiry_clock() {
            return false;
        }
        let entry = self.due_at(position, |due| due.end() == Some(deadline));
        let key = &entry.key().to_vec()[..];
        self.wake_readers_of_stream(Located { key, position });
        self.expire(Located { key, position });
        true
    }

    /// A key goes without a command. If it is a stream, waiting consumers are told that their group is gone.
    pub(crate) fn wake_readers_of_stream(&mut self, at: Located<'_>) {
        let value = self.entry(at).map(Entry::value);
        if matches!(value, Some(ValueRef::Collection(held)) if held.kind() == Kind::Stream) {
            self.aftermath.touched.push(at.key.to_vec());
        }
    }

    fn remove_ended_fields(&mut self, mut limit: usize) {
        while limit > 0
            && let Some((deadline, position)) = self.deadlines.first_field()
            && deadline < self.expiry_clock()
        {
            let entry = self.due_at(position, |due| due.first_field == Some(deadline));
            let (key, is_expired) = (&entry.key().to_vec()[..], self.is_expired(entry));
            let at = Located { key, position };
            if is_expired {
                self.expire(at);
                limit -= 1;
            } else {
                limit -= self.edit_collection(at, Kind::Hash, |hash| hash.take_ended(limit));
                self.note_event("hexpired".to_owned(), key);
            }
        }
    }

    /// The key that the index means. Where hashes collide the smallest goes first, as on every other replica.
    fn due_at(&self, position: Position, is_meant: impl Fn(Due) -> bool) -> &Entry {
        let there = self.keys.range(position);
        let there = there.take_while(|item| item.position == position);
        there
            .map(|item| &item.value)
            .find(|entry| is_meant(entry.due()))
            .unwrap_or_else(|| panic!("no key at {position:?} is due"))
    }

    /// Removes a key that has come to its end.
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
