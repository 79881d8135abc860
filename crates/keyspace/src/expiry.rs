//! The logged clock (the time carried by log entries), and the index of expiry times.
//!
//! A key is expired exactly when the logged clock has passed its expiry time. Every read, scan, count and
//! version makes that comparison, so replicas agree. The same holds for the fields of a hash.

mod moments;

use kvorum_base::name::{DATABASES, database_of};
use kvorum_base::{Planted, Slot, UnixMillis};

use crate::bugs;
use crate::limits::{CLOCK_WAVER_MS_MAX, FIXED_CLOCK_MS_MAX};
use crate::position::Position;
use crate::storage::{Directory, Due, Entry, Item, StoredKey};
use moments::Moments;

#[derive(Clone, Default, Debug)]
pub(crate) struct Clock {
    /// The largest timestamp of any applied log entry.
    logged: UnixMillis,
    /// The estimated milliseconds since the last entry's timestamp, for TTL replies only. Not replicated.
    elapsed_ms: u64,
    #[cfg(any(debug_assertions, feature = "planted"))]
    pub(crate) wall: UnixMillis,
}

impl Clock {
    pub(crate) fn for_summary(&self) -> Self {
        Self {
            #[cfg(any(debug_assertions, feature = "planted"))]
            wall: UnixMillis::default(),
            ..*self
        }
    }

    #[inline]
    pub(crate) fn logged(&self) -> UnixMillis {
        self.logged
    }

    pub(crate) fn estimated(&self) -> UnixMillis {
        self.logged + self.elapsed_ms
    }

    pub(crate) fn advance(&mut self, clock: UnixMillis) {
        if clock > self.logged {
            self.elapsed_ms = self.steadied(clock) - clock;
            self.logged = clock;
        }
    }

    /// Sets the clock, even backwards, to rerun a request at its first timestamp. Returns the old time.
    pub(crate) fn replace(&mut self, clock: UnixMillis) -> UnixMillis {
        std::mem::replace(&mut self.logged, clock)
    }

    pub(crate) fn set_elapsed(&mut self, elapsed_ms: u64) {
        self.elapsed_ms = self.steadied(self.logged + elapsed_ms) - self.logged;
    }

    /// Keeps the time estimate from stepping back, since it jitters and a TTL must not grow. A large step
    /// back is accepted, because it corrects a wrong clock.
    pub(crate) fn steadied(&self, now: UnixMillis) -> UnixMillis {
        match self.estimated() - now {
            1..=CLOCK_WAVER_MS_MAX => self.estimated(),
            _ => now,
        }
    }

    /// Returns true if `fixed`, a request's first timestamp, is set and at most [`FIXED_CLOCK_MS_MAX`] old.
    pub(crate) fn is_recent(&self, fixed: UnixMillis) -> bool {
        fixed != UnixMillis::ZERO && self.logged - fixed <= FIXED_CLOCK_MS_MAX
    }

    /// Chooses the clock for a rerun of a request. Normally that is `fixed`, the time of its first run. It is
    /// the log's clock if `fixed` is too old, or if one of its keys' `expiries` has passed since.
    pub(crate) fn for_request(
        &self,
        fixed: UnixMillis,
        mut expiries: impl Iterator<Item = Due>,
        planted: Planted,
    ) -> UnixMillis {
        let mut revives = expiries.any(|due| due.may_end_in(fixed..self.logged));
        revives &= !planted.has(bugs::FIXED_CLOCK_REVIVES);
        match revives || !self.is_recent(fixed) {
            true => self.logged,
            false => fixed,
        }
    }
}

/// The expiry times of the unlocked keys in this shard's own slots. It is derived, so snapshots omit it.
#[derive(Default, PartialEq, Eq, Debug)]
pub(crate) struct ExpiryIndex {
    /// The time at which each key expires: by its own TTL, or with the last of its hash fields.
    at: Moments,
    /// For each hash with field TTLs, the time at which its first field expires.
    fields: Moments,
    /// The number of keys with a TTL of their own, for each database.
    by_database: [u64; DATABASES as usize],
}

impl ExpiryIndex {
    pub(crate) fn by_database(&self) -> &[u64; DATABASES as usize] {
        &self.by_database
    }

    pub(crate) fn count_only(&self) -> Self {
        Self {
            by_database: self.by_database,
            ..Self::default()
        }
    }

    /// Returns the earliest expiry time of any key or field.
    pub(crate) fn next(&self) -> Option<UnixMillis> {
        let firsts = [self.at.first(), self.fields.first()];
        firsts.iter().flatten().map(|(end, _)| *end).min()
    }

    #[inline]
    pub(crate) fn any_expired(&self, clock: UnixMillis) -> bool {
        (self.at.first()).is_some_and(|(expiry, _)| expiry < clock)
    }

    pub(crate) fn expired_key<'a>(
        &self,
        keys: &'a Directory<Entry>,
        clock: UnixMillis,
    ) -> Option<StoredKey<'a>> {
        first_due(&self.at, keys, clock, Due::end)
    }

    pub(crate) fn expired_field<'a>(
        &self,
        keys: &'a Directory<Entry>,
        clock: UnixMillis,
    ) -> Option<StoredKey<'a>> {
        first_due(&self.fields, keys, clock, |due| due.first_field)
    }

    /// Adds the keys of a slot that this shard starts to serve, or removes them when it stops serving it.
    pub(crate) fn set_served(&mut self, keys: &Directory<Entry>, slot: Slot, is_served: bool) {
        // An empty index has nothing to remove. Skipping the loop matters, since each key is a cache miss,
        // and a migration gives up many slots at once.
        if !is_served && self.is_empty() {
            return;
        }
        let none = Due::default();
        for Item { position, value } in keys.in_slot(slot).filter(|item| item.value.due() != none) {
            match is_served {
                true => self.change(*position, value.key(), none, value.due()),
                false => self.change(*position, value.key(), value.due(), none),
            }
        }
    }

    /// Returns the first key expiry time at or after `moment`, and the first expiry time of any field.
    pub(crate) fn next_from(&self, moment: UnixMillis) -> Due {
        let next = self.at.first_from((moment, Position(0)));
        Due {
            key: next.map(|(expiry, _)| expiry),
            first_field: self.fields.first().map(|(expiry, _)| expiry),
            last_field: None,
        }
    }

    /// Returns the number of expired keys at matching positions. O(expired keys), which removal keeps small
    /// unless very many keys expire at once.
    pub(crate) fn passed_where(&self, clock: UnixMillis, is_in: impl Fn(Position) -> bool) -> u64 {
        let passed = self.at.iter().take_while(|(end, _)| *end < clock);
        passed.filter(|(_, at)| is_in(*at)).count() as u64
    }

    pub(crate) fn change(&mut self, at: Position, name: &[u8], old: Due, new: Due) {
        shift(&mut self.at, at, old.end(), new.end());
        shift(&mut self.fields, at, old.first_field, new.first_field);
        let len = &mut self.by_database[usize::from(database_of(name))];
        *len = *len + u64::from(new.key.is_some()) - u64::from(old.key.is_some());
    }

    pub(crate) fn discard(&mut self, limit: usize) {
        self.at.discard(limit);
        self.fields.discard(limit);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.at.first().is_none() && self.fields.first().is_none()
    }
}

fn shift(moments: &mut Moments, at: Position, old: Option<UnixMillis>, new: Option<UnixMillis>) {
    if old == new {
        return;
    }
    if let Some(expiry) = old {
        let was_there = moments.remove((expiry, at));
        assert!(was_there, "{expiry} at {at:?} is not in the index");
    }
    if let Some(expiry) = new {
        moments.insert((expiry, at));
    }
}

/// Returns the first expired key. If hashes collide, the smallest name goes first, so that replicas agree.
fn first_due<'a>(
    moments: &Moments,
    keys: &'a Directory<Entry>,
    clock: UnixMillis,
    expiry_of: fn(Due) -> Option<UnixMillis>,
) -> Option<StoredKey<'a>> {
    let (expiry, at) = moments.first().filter(|(end, _)| *end < clock)?;
    let found = (keys.between(at, at)).find(|item| expiry_of(item.value.due()) == Some(expiry));
    assert!(found.is_some(), "no key at {at:?} is due");
    found.map(StoredKey)
}
