//! The state of one shard. Its parts own the data, and each names in its signatures the other parts that it
//! uses.
//!
//! | part | owns |
//! |---|---|
//! | [`KeyAccess`] | the interface for keys: clock, level, catalog, borrowed keys, the next four parts |
//! | [`Table`] | keys, session rows, ranges and locks by slot, with their sums and indexes |
//! | [`Step`] | the running step's missing, visiting and remote keys |
//! | [`Guard`](crate::Guard) | the running step's limits on work and memory |
//! | [`Effects`] | events, changed and used keys, and messages for the node |
//! | [`Views`] | pinned views |
//! | [`FenceTable`] | fences |
//! | `D` | data that a higher crate derives from the state: search indexes, the script interpreter |
//!
//! The files beside this one call the parts in order. The replicated state is a function of the applied
//! commands and their clocks. Replicas may differ in how buckets are cut and in their garbage, but that never
//! shows in a reply, a version or the hash.
#![allow(missing_docs, reason = "some names say it all")]

mod blank;
mod databases;
mod expiry;
pub(crate) mod load;
mod loans;
mod memory;
mod points;
mod records;
mod snapshots;
mod steps;
mod trials;

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use kvorum_base::{Prng, SessionId, Slot, SlotSet};

use crate::access::KeyAccess;
use crate::compaction::Compaction;
use crate::effects::Effects;
use crate::fences::FenceTable;
use crate::level::LEVEL_MAX;
use crate::loans::{Fixed, Loans};
use crate::ranges::Ranges;
use crate::step::Step;
use crate::table::Table;
use crate::views::Views;

/// The keys of one group and everything that is replicated with them. It dereferences to [`KeyAccess`].
#[derive(Debug)]
pub struct Keyspace<D = ()> {
    access: KeyAccess,
    views: Views,
    fences: FenceTable,
    /// Not replicated. It follows the keyspace to other threads, and ends with it.
    derived: D,
}

impl<D: Default> Keyspace<D> {
    /// An empty keyspace that serves all slots. The secret is the cluster's: the same on every replica,
    /// and for ever.
    #[must_use]
    pub fn new(secret: [u8; 16]) -> Self {
        Self::serving(secret, SlotSet::all(), SessionId(1))
    }

    /// An empty keyspace that serves these slots and numbers its sessions from here on.
    #[must_use]
    pub fn serving(secret: [u8; 16], served: SlotSet, next_session: SessionId) -> Self {
        let access = KeyAccess::new(Table::new(secret, served, next_session));
        Self::of(access, Views::default(), FenceTable::default())
    }

    fn of(access: KeyAccess, views: Views, fences: FenceTable) -> Self {
        Self {
            access,
            views,
            fences,
            derived: D::default(),
        }
    }
}

impl<D> Keyspace<D> {
    pub fn table(&self) -> &Table {
        &self.access.table
    }

    pub fn table_mut(&mut self) -> &mut Table {
        &mut self.access.table
    }

    pub fn ranges(&self) -> &Ranges {
        self.table().ranges()
    }

    pub fn loans(&self) -> Loans<'_> {
        Loans::new(self.table().locks(), &self.access.borrows)
    }

    pub fn current_step(&self) -> &Step {
        &self.access.step
    }

    pub fn effects_mut(&mut self) -> &mut Effects {
        &mut self.access.effects
    }

    pub fn views(&self) -> &Views {
        &self.views
    }

    pub fn views_mut(&mut self) -> &mut Views {
        &mut self.views
    }

    pub fn derived(&self) -> &D {
        &self.derived
    }

    /// The slots whose keys commands see and change.
    pub fn served(&self) -> &Arc<SlotSet> {
        self.table().served()
    }

    #[inline]
    pub fn serves(&self, name: &[u8]) -> bool {
        self.table().serves(name)
    }

    /// The slot of a key. A key in another shard's range gets some slot that is not served here.
    #[inline]
    pub fn slot_of(&self, name: &[u8]) -> Slot {
        self.ranges().slot_of(name)
    }

    /// Raises the level; a lower one changes nothing. Only in apply.
    ///
    /// # Panics
    /// If this program does not know the level: the reader of entries refuses it first.
    pub fn raise_level(&mut self, level: u32) {
        assert!(level <= LEVEL_MAX, "level {level} of a newer program");
        self.access.level = self.level().max(level);
    }

    /// A fresh generator for a script in the log that names a key of this slot.
    pub fn chance_of_script(&mut self, slot: Slot) -> Prng {
        let count = self.access.rng.next_of_script();
        self.draw(slot, count)
    }

    /// A read in the log begins, or has ended.
    pub fn set_reading_in_log(&mut self, is_logged: bool) {
        self.access.rng.set_logged(is_logged);
    }

    /// The time and the seed of the running step, if they are fixed.
    pub fn fixed(&self) -> Option<Fixed> {
        self.access.rng.fixed()
    }

    /// Does a fraction of a millisecond of upkeep. Returns the units of work; 0 if there was none.
    pub fn do_upkeep(&mut self) -> u64 {
        self.access.table.do_upkeep(&mut self.views)
    }

    /// Continues a pass of compaction for about a millisecond. Returns the units of work.
    pub fn compact(&mut self, pass: &mut Compaction) -> u64 {
        self.access.table.compact(pass, &mut self.views);
        pass.end_step()
    }
}

impl<D> Deref for Keyspace<D> {
    type Target = KeyAccess;

    fn deref(&self) -> &KeyAccess {
        &self.access
    }
}

impl<D> DerefMut for Keyspace<D> {
    fn deref_mut(&mut self) -> &mut KeyAccess {
        &mut self.access
    }
}
