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
//! commands and their clocks. Replicas may differ in how buckets are split and in their garbage, but that
//! never shows in a reply, a version or the hash.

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

/// The keys of one shard and everything that is replicated with them. It dereferences to [`KeyAccess`].
#[derive(Debug)]
pub struct Keyspace<D = ()> {
    access: KeyAccess,
    views: Views,
    fences: FenceTable,
    /// Derived data, not replicated. It moves with the keyspace to other threads, and is dropped with it.
    derived: D,
}

impl<D: Default> Keyspace<D> {
    /// Creates an empty keyspace that serves all slots. `secret` is the cluster's permanent hash key.
    #[must_use]
    pub fn new(secret: [u8; 16]) -> Self {
        Self::serving(secret, SlotSet::all(), SessionId(1))
    }

    /// Creates an empty keyspace that serves the slots `served`, with session ids starting at `next_session`.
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

    /// Returns the slots that this shard serves: it owns them, and runs commands on their keys.
    pub fn served(&self) -> &Arc<SlotSet> {
        self.table().served()
    }

    #[inline]
    pub fn serves(&self, name: &[u8]) -> bool {
        self.table().serves(name)
    }

    /// Returns the slot of a key. A key in another shard's range gets some slot that is not served here.
    #[inline]
    pub fn slot_of(&self, name: &[u8]) -> Slot {
        self.ranges().slot_of(name)
    }

    /// Raises the feature level; a lower level is ignored. Call it only while applying a log entry.
    ///
    /// # Panics
    /// If this binary does not know the level. The decoder of log entries refuses such a level first.
    pub fn raise_level(&mut self, level: u32) {
        assert!(level <= LEVEL_MAX, "level {level} of a newer program");
        self.access.level = self.level().max(level);
    }

    /// Returns a new random number generator for a logged script that names a key in `slot`.
    pub fn chance_of_script(&mut self, slot: Slot) -> Prng {
        let count = self.access.rng.next_of_script();
        self.draw(slot, count)
    }

    /// Marks the start (`true`) or end (`false`) of a read that runs as part of applying a log entry.
    pub fn set_reading_in_log(&mut self, is_logged: bool) {
        self.access.rng.set_logged(is_logged);
    }

    /// Returns the timestamp and random seed that the running request keeps across its reruns, if any.
    pub fn fixed(&self) -> Option<Fixed> {
        self.access.rng.fixed()
    }

    /// Does a fraction of a millisecond of background work. Returns the units of work; 0 if there was none.
    pub fn do_upkeep(&mut self) -> u64 {
        self.access.table.do_upkeep(&mut self.views)
    }

    /// Continues defragmenting memory for about a millisecond. Returns the units of work.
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
