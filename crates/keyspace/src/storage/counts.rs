//! Totals over the stored keys, derived from them.
//!
//! Nearly all keys are in database 0. Only other databases are counted apart, so they cost nothing if unused.

use std::collections::BTreeMap;

use kvorum_base::Slot;
use kvorum_base::name::{DATABASES, database_of};
use triomphe::Arc;

use super::{SlotState, own};
use crate::hash::Weight;

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct KeyCounts {
    /// The keys of databases other than 0 in each slot. Copied on write, so that a clone is quick.
    by_slot: Arc<BTreeMap<(u8, Slot), u64>>,
    /// The number of keys of each database other than 0, in the slots that this shard owns.
    served: [u64; DATABASES as usize],
    /// The number of keys that are stored here in slots that this shard does not own, as during a migration.
    hidden: u64,
    bytes: u64,
    /// How much less memory than `bytes` the keys take, because collections are stored compactly.
    saved_bytes: u64,
}

impl KeyCounts {
    pub(crate) fn hidden(&self) -> u64 {
        self.hidden
    }

    #[inline]
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    #[inline]
    pub(crate) fn saved_bytes(&self) -> u64 {
        self.saved_bytes
    }

    pub(crate) fn has_only_database_0(&self) -> bool {
        self.by_slot.is_empty()
    }

    pub(crate) fn has_keys(&self, database: u8) -> bool {
        let slots = (database, Slot(0))..=(database, Slot(u16::MAX));
        self.by_slot.range(slots).next().is_some()
    }

    /// Returns each database's number of keys in served slots, given the number of all stored keys.
    pub(crate) fn served(&self, stored: u64) -> [u64; DATABASES as usize] {
        let mut served = self.served;
        served[0] = stored - self.hidden - served.iter().sum::<u64>();
        served
    }

    pub(crate) fn in_slot(&self, database: u8, slot: Slot, state: &SlotState) -> u64 {
        let in_other = |other: u8| self.by_slot.get(&(other, slot)).copied().unwrap_or(0);
        match database {
            0 if self.has_only_database_0() => state.keys,
            0 => state.keys - (1..DATABASES).map(in_other).sum::<u64>(),
            _ => in_other(database),
        }
    }

    pub(crate) fn added(&mut self, name: &[u8], slot: Slot, is_served: bool) {
        self.hidden += u64::from(!is_served);
        let database = database_of(name);
        if database != 0 {
            *own(&mut self.by_slot).entry((database, slot)).or_insert(0) += 1;
            self.served[usize::from(database)] += u64::from(is_served);
        }
    }

    pub(crate) fn removed(&mut self, name: &[u8], slot: Slot, is_served: bool) {
        self.hidden -= u64::from(!is_served);
        let at = (database_of(name), slot);
        if at.0 == 0 {
            return;
        }
        let Some(keys) = own(&mut self.by_slot).get_mut(&at) else {
            panic!("a key of database {} that was not counted", at.0);
        };
        *keys -= 1;
        if *keys == 0 {
            own(&mut self.by_slot).remove(&at);
        }
        self.served[usize::from(at.0)] -= u64::from(is_served);
    }

    #[inline]
    pub(crate) fn resized(&mut self, before: Weight, after: Weight) {
        self.bytes = self.bytes - before.bytes + after.bytes;
        self.saved_bytes = self.saved_bytes - before.saved_bytes + after.saved_bytes;
    }

    /// Subtracts the number and size of a slot's keys from the shard's totals.
    pub(crate) fn forget(&mut self, slot: Slot, state: &SlotState, is_served: bool) {
        self.bytes -= state.bytes;
        self.saved_bytes -= state.saved_bytes;
        self.hidden -= if is_served { 0 } else { state.keys };
        if self.has_only_database_0() {
            return;
        }
        for database in 1..DATABASES {
            let keys = own(&mut self.by_slot)
                .remove(&(database, slot))
                .unwrap_or(0);
            self.served[usize::from(database)] -= if is_served { keys } else { 0 };
        }
    }

    /// Updates the counts when this shard starts or stops serving a slot that has `keys` keys.
    pub(crate) fn serve(&mut self, slot: Slot, keys: u64, is_served: bool) {
        match is_served {
            true => self.hidden -= keys,
            false => self.hidden += keys,
        }
        if self.has_only_database_0() {
            return;
        }
        for database in 1..DATABASES {
            let keys = self.by_slot.get(&(database, slot)).copied().unwrap_or(0);
            match is_served {
                true => self.served[usize::from(database)] += keys,
                false => self.served[usize::from(database)] -= keys,
            }
        }
    }
}
