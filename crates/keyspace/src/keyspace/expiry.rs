//! Advances the clock, and removes the keys, session rows, views and fences that have expired.

use kvorum_base::UnixMillis;

use super::Keyspace;

impl<D> Keyspace<D> {
    /// Advances the clock to a log entry's timestamp, before its commands run. The clock never steps back.
    pub fn advance_clock(&mut self, clock: UnixMillis) {
        self.access.clock.advance(clock);
    }

    /// Sets the time elapsed since the last log entry, so that TTL replies keep falling on an idle shard.
    pub fn set_since_clock(&mut self, since_clock_ms: u64) {
        self.access.clock.set_elapsed(since_clock_ms);
    }

    /// Returns `now`, or the previous time estimate if that is slightly later, so that no TTL seems to grow.
    #[must_use]
    pub fn steadied(&self, now: UnixMillis) -> UnixMillis {
        self.access.clock.steadied(now)
    }

    /// Sets this replica's wall clock, which only a deliberate bug for tests reads.
    #[cfg(any(debug_assertions, feature = "planted"))]
    pub fn set_local_clock(&mut self, clock: UnixMillis) {
        self.access.clock.wall = clock;
    }

    /// Returns the newest timestamp in the applied log, even while a request is rerun at an earlier time.
    /// Sessions and fencing tokens must be checked against it, since expiry may already have removed them.
    pub fn logged_clock(&self) -> UnixMillis {
        self.access.step.logged_clock().unwrap_or(self.clock())
    }

    /// Returns the earliest expiry time of any key, field, client session, named snapshot or fencing token.
    pub fn next_expiry(&self) -> Option<UnixMillis> {
        let table = self.table();
        let key = table.expiries().next().filter(|_| !self.is_standby());
        let (row, fence) = (table.sessions().next_end(), self.fences.next_end());
        let view = self.views.items().map(|view| view.end);
        view.chain(key).chain(row).chain(fence).min()
    }

    /// Returns the next time at which the key or one of its fields expires, unless that has already passed.
    #[must_use]
    pub fn next_expiry_of(&self, name: &[u8]) -> Option<UnixMillis> {
        self.next_expiry_of_entry(self.entry(self.locate(name))?)
    }

    /// Returns true if anything has expired but is not removed yet.
    #[must_use]
    pub fn has_expired(&self) -> bool {
        self.next_expiry()
            .is_some_and(|first| first < self.clock().min(self.expiry_clock()))
    }

    /// Removes expired named snapshots, and up to `limit` each of expired keys, fields, session records and
    /// fencing tokens. Returns how many keys and session records it removed. Call it only between log
    /// entries, and at least once per entry.
    pub fn remove_expired(&mut self, limit: usize) -> usize {
        let keys = self.access.remove_expired_keys(limit);
        let (clock, table) = (self.clock(), &mut self.access.table);
        let rows = table.expire_rows(clock, limit);
        self.views.remove_expired(clock, table.garbage_mut());
        self.fences.remove_expired(clock, limit);
        table.free_buckets(1);
        self.access.rng.rewind(0);
        keys + rows
    }
}
