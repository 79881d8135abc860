//! How much expired data an entry removes.
//!
//! Expired keys, fields and session rows are invisible, but count as memory until they are removed. A fixed
//! number for each entry would let a client add them faster than they go. So from
//! [`Rule::ExpiryKeepsPace`] on:
//!
//! 1. An entry first removes a number that grows with its size. That is mostly all there is.
//! 2. After its commands it removes more, until the shard is no larger than before them. So a shard does not
//!    grow while it holds expired data. This may take several turns.
//! 3. If some is still left, the primary appends empty entries, one after the other. Meanwhile no key is
//!    evicted, and writes wait where they would get `OOM` ([`crate::eviction`]).

use kvorum_front::{ChangedBy, Front};
use kvorum_kv::{Keyspace, Rule};

use super::Group;
use super::apply::tell_clients;
use crate::limits::{
    ENTRY_BYTES_PER_EXPIRED, ENTRY_BYTES_TARGET, EXPIRED_FIRST, EXPIRED_PER_ENTRY, EXPIRED_UNITS,
    EXPIRY_STALL_TICKS,
};
use crate::shared::Shared;

/// A replica's progress with expired data. No part of a snapshot, which never lies within an entry.
#[derive(Default, Debug)]
pub(super) struct Expiry {
    /// The logical bytes before the commands of the entry that is being applied.
    bytes_before: u64,
    /// The last entry has left expired data behind.
    has_backlog: bool,
}

fn has_backlog(keyspace: &Keyspace) -> bool {
    keyspace.follows(Rule::ExpiryKeepsPace) && keyspace.has_expired()
}

impl Group {
    /// Begins an entry of so many bytes, once its clock is taken.
    pub(super) fn expire_first(
        &mut self,
        entry_bytes: usize,
        shared: &mut Shared,
        front: &mut Front,
    ) {
        if self.keyspace().is_some_and(has_backlog) {
            let by_size = entry_bytes.min(ENTRY_BYTES_TARGET) / ENTRY_BYTES_PER_EXPIRED;
            self.remove_expired(EXPIRED_FIRST + by_size, shared, front);
        }
        self.expiry.bytes_before = self.keyspace().map_or(0, Keyspace::logical_bytes);
    }

    /// Removes as much as the commands of an entry have added. Returns false if the turn ends before that.
    pub(super) fn expire_for_growth(&mut self, shared: &mut Shared, front: &mut Front) -> bool {
        let before = self.expiry.bytes_before;
        let owes = |keyspace: &Keyspace| keyspace.logical_bytes() > before && has_backlog(keyspace);
        while self.keyspace().is_some_and(owes) {
            if shared.budget.apply_units == 0 {
                return false;
            }
            self.remove_expired(EXPIRED_PER_ENTRY, shared, front);
        }
        true
    }

    /// Ends an entry, at every level.
    pub(super) fn expire_last(&mut self, shared: &mut Shared, front: &mut Front) {
        self.remove_expired(EXPIRED_PER_ENTRY, shared, front);
        self.expiry.has_backlog = self.keyspace().is_some_and(has_backlog);
    }

    /// Whether further entries are about to free memory here. Without a primary none will come.
    pub(crate) fn has_expiry_backlog(&self, now_tick: u64) -> bool {
        self.expiry.has_backlog && now_tick < self.progress.applied_tick() + EXPIRY_STALL_TICKS
    }

    fn remove_expired(&mut self, limit: usize, shared: &mut Shared, front: &mut Front) {
        let Some(state) = &mut self.state else { return };
        let (keyspace, is_primary) = (&mut state.keyspace, self.raft.is_leader());
        let spent = keyspace.spent();
        let removed = keyspace.remove_expired(limit) as u64;
        tell_clients(keyspace, is_primary, front);
        if let Some(changes) = keyspace.take_changes() {
            front.feed(self.id, &changes, ChangedBy::default());
        }
        shared.counters.expired_keys += removed;
        shared.counters.expired_as_primary += removed * u64::from(is_primary);
        let units = removed * EXPIRED_UNITS + (keyspace.spent() - spent);
        shared.budget.apply_units = shared.budget.apply_units.saturating_sub(units);
    }
}
