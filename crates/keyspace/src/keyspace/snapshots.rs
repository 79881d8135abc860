//! Copies of the state: for snapshots, slot moves and summaries. Also the hash by which replicas compare it.
//!
//! A slot move stages each change verbatim in a hidden (not yet served) slot. So a slot that received all
//! changes is bit for bit the source's, which [`Table::slots_hash`](crate::Table::slots_hash) proves. Until
//! the slot is served, neither commands nor expiry touch it. To restart a move, the slot is dropped first.
//!
//! Staging is a part of apply: it cannot fail and is the same on every replica. A change that is invalid, or
//! is not for a hidden slot, changes nothing. A change that was lost, repeated out of order or wrong leaves a
//! keyspace that is sound (a snapshot of it can be loaded), and a hash that differs from the source's.
//!
//! Fences, the catalog and the ordering of a database are the exception: they take effect immediately, for
//! all of the group's slots. That does no harm, since they were decided for all slots of all groups.

use std::sync::Arc;

use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{Slot, SlotSet};

use super::Keyspace;
use crate::access::KeyAccess;
use crate::fences::FenceTable;
use crate::hash;
use crate::snapshot::delta::Change;
use crate::snapshot::frozen::Frozen;
use crate::snapshot::view::{MetaItem, View};

impl<D: Default> Keyspace<D> {
    /// Takes a point-in-time snapshot of all state. Costs microseconds, plus a copy of any borrowed keys.
    ///
    /// The patterns name every field, so that a new one cannot be left out of snapshots by accident.
    #[must_use]
    pub fn view(&self) -> View {
        let Self {
            access,
            views,
            fences,
            derived: _,
        } = self;
        let KeyAccess {
            table,
            clock,
            level,
            catalog,
            borrows: _, // In the loans.
            step: _,
            guard: _,
            undo: _,
            effects: _,
            rng: _,
            polls: _,
        } = access;
        let (next_session, open) = table.sessions().meta();
        let meta = MetaItem {
            clock: clock.logged(),
            level: *level,
            next_session,
            open_sessions: open.iter().map(|(&end, &count)| (end, count)).collect(),
            served: Arc::clone(table.served()),
            pinned: views.items().cloned().collect(),
            fences: Arc::clone(fences.rows()),
            loans: self.loans().encode(table.locator()),
        };
        View::new(meta, catalog, table)
    }

    /// Takes a copy-on-write snapshot of these slots, served or not. O(1) for each range of adjacent slots.
    #[must_use]
    pub fn freeze(&self, slots: &SlotSet) -> Frozen {
        Frozen::new(slots, self.table(), self.fences.rows(), self.catalog())
    }

    /// Frees a snapshot in bounded steps, since it may hold the last reference to many removed keys.
    pub fn let_go(&mut self, view: Frozen) {
        view.into_garbage(self.table_mut().garbage_mut());
    }

    /// Applies a change to one of `slots`, which are migrating here and not served yet. Returns false, and
    /// changes nothing, if the change is for another slot or is invalid. It is also refused if it would lower
    /// the slot's version, or give a key a version above its slot's.
    pub fn stage(&mut self, slots: &SlotSet, change: Change<'_>) -> bool {
        let table = &mut self.access.table;
        let awaits = |slot: Slot, served: &SlotSet| {
            slot.get() < SLOT_COUNT && slots.contains(slot) && !served.contains(slot)
        };
        let takes = |slot| awaits(slot, table.served());
        let index = |name| {
            let slot = table.ranges().slot_among(slots, name);
            takes(slot).then(|| table.locator().locate(slot, name))
        };
        match change {
            Change::Slot(item) => {
                takes(item.slot)
                    && item.is_holdable()
                    && table.stage_slot(item.slot, item.version, item.last_removal)
            }
            Change::Session(slot, row) => takes(slot) && table.stage_row(slot, row.into_owned()),
            Change::SessionGone { slot, session } => {
                let removed = takes(slot).then(|| table.restore_row(slot, session, None));
                removed.is_some()
            }
            Change::Key(item) => {
                let at = index(item.key).filter(|at| {
                    item.is_holdable() && item.version <= table.slot_version(at.slot())
                });
                at.map(|at| table.stage_key(at, item.to_entry())).is_some()
            }
            Change::Kept {
                key,
                expiry,
                version,
            } => index(key).is_some_and(|at| table.stage_kept(at, expiry, version)),
            Change::Splice {
                key,
                index: first,
                removed,
                elements,
            } => index(key).is_some_and(|at| table.splice_as_is(at, first, removed, elements)),
            Change::Chunk { key, offset, bytes } => {
                index(key).is_some_and(|at| table.put_chunk(at, offset, bytes))
            }
            Change::KeyGone { key } => index(key).map(|at| table.take_out(at)).is_some(),
            Change::Fence { end, name, number } => {
                self.fences.stage(end, name, number, self.logged_clock())
            }
            Change::Catalog(bytes) => self.take_catalog(bytes),
            Change::Ranges(bytes) => table.stage_ranges(bytes, awaits),
        }
    }

    /// Returns true if the keyspace holds named snapshots, or dropped data that it has yet to free.
    pub fn has_views(&self) -> bool {
        self.views.items().next().is_some() || self.table().has_garbage()
    }

    /// Builds a stand-in that the event loop keeps while another thread applies a long command to the
    /// keyspace (`Summary` in crate `shard`). Only optimistic reads, which are validated later, run on it.
    ///
    /// It has the same counts, slots, ranges and named snapshots, knows which keys are locked, and has no
    /// expiry index. It has keys only if `shows_keys`; then each write to the real keyspace copies what it
    /// changes.
    #[must_use]
    pub fn for_summary(&self, shows_keys: bool) -> Self {
        let mut access = KeyAccess {
            borrows: self.access.borrows.outline(),
            clock: self.access.clock.for_summary(),
            level: self.level(),
            catalog: Arc::clone(self.catalog()),
            ..KeyAccess::new(self.table().for_summary(shows_keys))
        };
        access.effects.reset_lookups(self.effects().lookups());
        access.guard.memory = self.guard().memory;
        access.guard.own_headroom = self.own_headroom();
        Self::of(access, self.views.share(), FenceTable::default())
    }

    /// Returns the hash of the whole replicated state. O(slots).
    #[must_use]
    pub fn state_hash(&self) -> u64 {
        let (next_session, _) = self.table().sessions().meta();
        let head = hash::numbers([self.clock().get(), self.level().into(), next_session.get()]);
        let parts = [
            self.table().hash(),
            self.fences.hash(),
            self.catalog().hash(),
            self.loans().hash(),
        ];
        let pinned = self.views.items().map(|view| view.hash());
        pinned.chain(parts).fold(head, u64::wrapping_add)
    }

    /// Panics unless all invariants and sums hold. O(n), for tests and the simulator.
    pub fn check(&self) {
        self.table().check();
        self.access.borrows.check();
    }
}
