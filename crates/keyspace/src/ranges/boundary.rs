//! A boundary walks: each step takes the last keys of a range into the range above it, in the same shard.
//!
//! A split makes that upper range in a free slot first. A join walks until nothing is left of the lower one.
//! The goal is in the state, so the next primary goes on where the last one was.
//!
//! What a key had in its old slot goes along, or is made good:
//!
//! - It keeps its version, and the new slot's version rises above both. Each part of the removals takes the
//!   higher number of both. Otherwise a key that was written or removed could have a watched version again.
//! - The new slot gets the replies that sessions have in the old one. Otherwise a request that is repeated
//!   after the walk would run twice.
//! - Locks and wait queues go by names, and need nothing.
//!
//! A slot that is on its way to another shard keeps its bounds: the target finds the slot of each key that
//! it is sent by them.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::name::name_of;
use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{Bug, Slot, SlotSet};

use super::{Bounds, Place, Range};
use crate::keyspace::Keyspace;
use crate::position::Position;
use crate::sessions::row::SessionRow;

/// Why a boundary stays where it is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unchanged {
    /// No served range has the key.
    NotHere,
    /// No range ends at the key.
    NoBoundary,
    /// The two ranges are in two shards.
    Apart,
    /// One of the ranges moves or walks, or all keys are lent.
    Busy,
    /// Each slot of the shard has a range.
    NoSlot,
}

impl Keyspace {
    /// Says which served slots are on their way to another shard. No part of the state: whoever applies a
    /// change of a boundary says it first.
    pub fn set_leaving(&mut self, slots: SlotSet) {
        self.leaving = slots;
    }

    /// Whether keys may walk out of a slot or into it. A lock on all keys has told its home of the slots.
    fn is_still(&self, slot: Slot) -> bool {
        let mut locks = self.loans.locks().values();
        !self.leaving.contains(slot) && !locks.next().is_some_and(|lock| lock.wants.is_all())
    }

    /// The served slots without a range, from one on that these bytes choose. Scattered, so that a new shard
    /// gets its part of the ranges with its part of the slots.
    pub(super) fn free_slots(&self, seed: &[u8]) -> impl Iterator<Item = Slot> + use<'_> {
        let first = self.locator.draw(seed) as u16 % SLOT_COUNT;
        let slots = (first..SLOT_COUNT).chain(0..first).map(Slot);
        slots.filter(|slot| self.served.contains(*slot) && !self.ranges.by_slot.contains_key(slot))
    }

    /// Begins to make a key the beginning of a range, with a step of at most so many keys. Only in apply.
    pub fn split_range(
        &mut self,
        at: Place<'_>,
        is_fixed: bool,
        most: usize,
    ) -> Result<(), Unchanged> {
        let (_, lower) = self.range_at(at).ok_or(Unchanged::NotHere)?;
        let range = self.ranges.by_slot[&lower].clone();
        if *range.bounds.from == *at.key && (range.is_fixed || !is_fixed) {
            return Ok(());
        }
        if range.goal.is_some() || !self.is_still(lower) {
            return Err(Unchanged::Busy);
        }
        if *range.bounds.from == *at.key {
            self.range_mut(lower).is_fixed = true;
            return Ok(());
        }
        let upper = match self.planted.has(Bug::RangeInForeignSlot) {
            true => Some(self.served_ranges.stray),
            false => self.free_slots(at.key).find(|slot| self.is_still(*slot)),
        };
        let upper = upper.ok_or(Unchanged::NoSlot)?;
        self.put_range(upper, Range { is_fixed, ..range });
        self.range_mut(lower).goal = Some(Bytes::copy_from_slice(at.key));
        self.step_down((lower, upper), most);
        Ok(())
    }

    /// Begins to make one of the two ranges that meet at a key, with a step of at most so many keys. Only in
    /// apply.
    pub fn join_ranges(&mut self, at: Place<'_>, most: usize) -> Result<(), Unchanged> {
        let (bounds, upper) = self.range_at(at).ok_or(Unchanged::NotHere)?;
        if *bounds.from != *at.key || at.key.is_empty() {
            return Err(Unchanged::NoBoundary);
        }
        let below = self.range_at(Place::below(at.database, at.key));
        let (_, lower) = below.ok_or(Unchanged::Apart)?;
        let is_busy =
            |slot: Slot| self.ranges.by_slot[&slot].goal.is_some() || !self.is_still(slot);
        if is_busy(lower) || is_busy(upper) {
            return Err(Unchanged::Busy);
        }
        self.range_mut(lower).goal = Some(Bytes::new());
        self.range_mut(upper).is_fixed = self.ranges.by_slot[&lower].is_fixed;
        self.step_down((lower, upper), most);
        Ok(())
    }

    /// Takes the end of a slot's range one step nearer to its goal. The walk is over if the range above has
    /// left the shard. Only in apply.
    pub fn walk_range(&mut self, lower: Slot, most: usize) {
        let walks = |range: &&Range| range.goal.is_some() && self.served.contains(lower);
        let range = self.ranges.by_slot.get(&lower).filter(walks);
        let Some(Range { bounds, .. }) = range.filter(|_| self.is_still(lower)) else {
            return;
        };
        let above = self.range_at(Place::at(bounds.database, &bounds.to));
        match above.filter(|(above, _)| bounds.adjoins(above)) {
            None => self.range_mut(lower).goal = None,
            Some((_, upper)) if self.is_still(upper) => self.step_down((lower, upper), most),
            Some(_) => {}
        }
    }

    fn step_down(&mut self, (lower, upper): (Slot, Slot), most: usize) {
        let Range { bounds, goal, .. } = self.ranges.by_slot[&lower].clone();
        let goal = goal.unwrap_or_default().max(bounds.from.clone());
        let walking = Bounds {
            from: goal.clone(),
            ..bounds.clone()
        };
        let mut last = self.keys_of_range(lower, &walking).rev();
        let taken: Vec<Vec<u8>> = last
            .by_ref()
            .take(most.max(1))
            .map(<[u8]>::to_vec)
            .collect();
        let boundary = match (last.next(), taken.last()) {
            (Some(stays), Some(goes)) => Bytes::copy_from_slice(between(stays, goes)),
            _ => goal.clone(),
        };
        drop(last);
        self.carry_versions((lower, upper));
        self.carry_rows((lower, upper));
        self.meter.on_places(4 * taken.len() as u64);
        for key in taken {
            let name = name_of(bounds.database, &key);
            let entry = self.take_entry(self.locate_in(lower, &name));
            let entry = entry.expect("a key of its range");
            self.put_new(self.locate_in(upper, &name), entry);
        }
        self.range_mut(upper).bounds.from = boundary.clone();
        if boundary == bounds.from {
            self.drop_range(lower);
        } else {
            let range = self.range_mut(lower);
            range.goal.take_if(|_| boundary == goal);
            range.bounds.to = boundary;
        }
        self.find_served_ranges();
    }

    fn carry_versions(&mut self, (lower, upper): (Slot, Slot)) {
        let version = self.slots.get(lower).version;
        let state = self.slots.get_mut(upper);
        state.version = state.version.max(version) + 1;
        let theirs = Arc::clone(&self.ranges.by_slot[&lower].removals);
        let is_forgetful = self.planted.has(Bug::WalkLeavesRemovals);
        let ours = Arc::make_mut(&mut self.range_mut(upper).removals);
        for (ours, theirs) in ours.iter_mut().zip(theirs.iter()) {
            *ours = if is_forgetful { 0 } else { *theirs.max(ours) };
        }
    }

    /// A session has one count for all slots, so the replies of two rows fit together.
    fn carry_rows(&mut self, (lower, upper): (Slot, Slot)) {
        if self.planted.has(Bug::WalkLeavesReplies) {
            return;
        }
        let rows = self.rows.range(Position::first_of(lower));
        let rows = rows.take_while(|item| item.position.slot() == lower);
        let with_ours = |theirs: &SessionRow| match self.row(upper, theirs.session) {
            Some(ours) => ours.with_replies_of(theirs),
            None => Some(theirs.clone()),
        };
        let changed: Vec<SessionRow> = rows.filter_map(|item| with_ours(&item.value)).collect();
        self.meter.on_places(self.slots.get(lower).rows);
        for row in changed {
            self.take_row(upper, row.session);
            self.put_row(upper, row);
        }
    }

    /// A key that halves the keys of a slot's range, if it has two.
    #[must_use]
    pub fn middle_of_range(&self, slot: Slot) -> Option<&[u8]> {
        let bounds = &self.ranges.by_slot.get(&slot)?.bounds;
        let below = (self.size_of_range(slot).0 as usize / 2).checked_sub(1)?;
        let mut keys = self.keys_of_range(slot, bounds).skip(below);
        Some(between(keys.next()?, keys.next()?))
    }
}

/// The shortest key that is above the first one and not above the second. All nodes hear of every bound.
fn between<'a>(lower: &[u8], higher: &'a [u8]) -> &'a [u8] {
    let common = lower.iter().zip(higher).take_while(|(a, b)| a == b).count();
    &higher[..=common]
}
