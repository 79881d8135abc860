//! What one database holds of the keys: counted, drawn from, and removed.
//!
//! A database is a part of the names of its keys ([`kvorum_base::name`]), and the keys of all lie among each
//! other. Nearly all keys of nearly all clusters are in database 0, so only those of the others are counted
//! apart, and whoever uses no other pays for none. To remove one database among others is work for each
//! key, and so it is done for so many at a time ([`Keyspace::removed_at_once`]).

use std::collections::BTreeMap;

use kvorum_base::name::{DATABASES, database_of};
use kvorum_base::{Slot, SlotSet};
use triomphe::Arc;

use crate::keyspace::Keyspace;
use crate::limits::REMOVED_AT_ONCE;
use crate::position::Position;
use crate::storage::cow::own;
use crate::storage::slots::SlotState;

/// How many keys are in other databases than 0: derived.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Databases {
    /// In each slot. Copied on write, so that a stand-in is quick to make.
    keys: Arc<BTreeMap<(u8, Slot), u64>>,
    /// In all served slots together, by database.
    pub(crate) served: [u64; DATABASES as usize],
}

impl Databases {
    /// A key was put in.
    pub(crate) fn added(&mut self, name: &[u8], slot: Slot, is_served: bool) {
        let database = database_of(name);
        if database != 0 {
            *own(&mut self.keys).entry((database, slot)).or_insert(0) += 1;
            self.served[usize::from(database)] += u64::from(is_served);
        }
    }

    /// A key was taken out.
    pub(crate) fn removed(&mut self, name: &[u8], slot: Slot, is_served: bool) {
        let at = (database_of(name), slot);
        if at.0 == 0 {
            return;
        }
        let Some(keys) = own(&mut self.keys).get_mut(&at) else {
            panic!("a key of database {} that was not counted", at.0);
        };
        *keys -= 1;
        if *keys == 0 {
            own(&mut self.keys).remove(&at);
        }
        self.served[usize::from(at.0)] -= u64::from(is_served);
    }

    /// All keys of a slot are gone.
    pub(crate) fn forget(&mut self, slot: Slot, is_served: bool) {
        if self.is_empty() {
            return;
        }
        for database in 1..DATABASES {
            let keys = own(&mut self.keys).remove(&(database, slot)).unwrap_or(0);
            self.served[usize::from(database)] -= if is_served { keys } else { 0 };
        }
    }

    /// A slot is served from now on, or hidden.
    pub(crate) fn serve(&mut self, slot: Slot, is_served: bool) {
        if self.is_empty() {
            return;
        }
        for database in 1..DATABASES {
            let keys = self.keys.get(&(database, slot)).copied().unwrap_or(0);
            let served = &mut self.served[usize::from(database)];
            *served = if is_served {
                *served + keys
            } else {
                *served - keys
            };
        }
    }

    fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Of a slot that holds so many keys, how many are in a database.
    fn of(&self, database: u8, slot: Slot, state: &SlotState) -> u64 {
        let in_other = |other: u8| self.keys.get(&(other, slot)).copied().unwrap_or(0);
        match database {
            0 if self.is_empty() => state.keys,
            0 => state.keys - (1..DATABASES).map(in_other).sum::<u64>(),
            _ => in_other(database),
        }
    }
}

impl Keyspace {
    /// How many keys a database has in these slots, expired ones not counted. O(1) for all that are served
    /// and else O(slots), and in the number of keys that are expired and not removed yet.
    #[must_use]
    pub fn len_of(&self, database: u8, slots: &SlotSet) -> u64 {
        if self.databases.is_empty() {
            return if database == 0 { self.len_in(slots) } else { 0 };
        }
        let keys = if *slots == *self.served {
            let others: u64 = self.databases.served.iter().sum();
            match database {
                0 => self.keys.len() - self.hidden_keys - others,
                _ => self.databases.served[usize::from(database)],
            }
        } else {
            self.held_of(database, slots).map(|(_, keys)| keys).sum()
        };
        let is_in = |at: Position| {
            let there = self.keys.range(at).next();
            let there = there.filter(|item| item.position == at);
            slots.contains(at.slot())
                && there.is_some_and(|item| database_of(item.value.key()) == database)
        };
        keys - self.deadlines.passed_where(self.expiry_clock(), is_in)
    }

    /// How many keys of served slots the databases but 0 hold that have any, those included that are expired
    /// and not removed yet.
    #[must_use]
    pub fn other_databases(&self) -> Vec<(u8, u64)> {
        let numbered = (0..DATABASES).zip(self.databases.served);
        numbered.filter(|(_, keys)| *keys > 0).collect()
    }

    /// How many keys each database has in these slots: of the others than 0 only those that have any.
    #[must_use]
    pub fn len_by_database(&self, slots: &SlotSet) -> Vec<(u8, u64)> {
        let is_held = |database: &u8| {
            let held = (*database, Slot(0))..=(*database, Slot(u16::MAX));
            *database == 0 || self.databases.keys.range(held).next().is_some()
        };
        (0..DATABASES)
            .filter(is_held)
            .map(|database| (database, self.len_of(database, slots)))
            .collect()
    }

    /// The slots of these in which a database has keys, expired or not, with their number.
    pub(crate) fn held_of<'a>(
        &'a self,
        database: u8,
        slots: &'a SlotSet,
    ) -> impl Iterator<Item = (Slot, u64)> + 'a {
        let touched = self.slots.touched_from(0);
        let held = touched.filter(|(slot, _)| slots.contains(*slot));
        let counted = held.map(move |(slot, state)| {
            let keys = self.databases.of(database, slot, state);
            (slot, keys)
        });
        counted.filter(|(_, keys)| *keys > 0)
    }

    /// The first of these slots whose keys, or those of one database, can be removed in one go: at least
    /// one of those that hold any.
    #[must_use]
    pub fn removed_at_once(&self, database: Option<u8>, slots: &SlotSet) -> SlotSet {
        self.removed_within(database, slots, REMOVED_AT_ONCE)
    }

    /// As [`Keyspace::removed_at_once`], for a step that looks at no more than so many keys.
    #[must_use]
    pub fn removed_within(&self, database: Option<u8>, slots: &SlotSet, keys_max: u64) -> SlotSet {
        let is_all = database.is_none_or(|database| self.is_only(database));
        if is_all && self.holds_only(slots) {
            return slots.clone();
        }
        let (mut fitting, mut keys) = (slots.clone(), 0);
        let mut begins = None;
        for (slot, state) in self.slots.touched_from(0) {
            let of_database = |database| self.databases.of(database, slot, state);
            if slots.contains(slot) && database.map_or(state.keys, of_database) > 0 {
                // All keys of a slot are looked at.
                keys += state.keys;
                if keys > keys_max && begins.is_some() {
                    for behind in slots.iter().filter(|other| *other >= slot) {
                        fitting.remove(behind);
                    }
                    break;
                }
                begins.get_or_insert(slot);
            }
        }
        fitting
    }

    /// Removes the keys that a database has in these slots. At once if nothing else is there, else key by
    /// key.
    pub fn clear_database(&mut self, database: u8, slots: &SlotSet) {
        if self.is_only(database) {
            return self.clear_in(slots);
        }
        self.remove_database(database, slots);
    }

    /// The same, key by key.
    pub(crate) fn remove_database(&mut self, database: u8, slots: &SlotSet) {
        let held: Vec<Slot> = (self.held_of(database, slots))
            .map(|(slot, _)| slot)
            .collect();
        for slot in held {
            self.clear_slot(slot, |name| database_of(name) == database);
        }
    }

    /// Whether no other database has any key.
    fn is_only(&self, database: u8) -> bool {
        database == 0 && self.databases.is_empty()
    }
}
