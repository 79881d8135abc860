//! Splits and joins of ranges. A boundary *walks*: each step moves the last keys of a range into the range
//! above it, in the same shard.
//!
//! A split first creates that upper range in a free slot. A join walks until the lower range is empty. The
//! target key is in the replicated state, so a new primary continues where the last one stopped.
//!
//! The state that a key had in its old slot moves with it, or is compensated for:
//!
//! - The key keeps its version, and the new slot's version rises above those of both slots. Each partition's
//!   last removal takes the higher of both. Otherwise a changed key could return to a WATCHed version.
//! - The new slot gets the replies that sessions have in the old one. Otherwise a request that is retried
//!   after the walk would run twice.
//! - Locks and wait queues are keyed by name, and need no change.
//!
//! A slot that is migrating keeps its bounds, since the target uses them to find the slot of each arriving
//! key.
//!
//! Versions, removals and replies stay with slots, so moves, snapshots and hashes need no other state.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::Planted;
use kvorum_base::{Slot, SlotSet};

use super::{Bounds, KeyPosition, Range, Ranges, ServedRanges};
use crate::bugs;
use crate::garbage::Garbage;
use crate::storage::{Directory, Entry};

/// Why a split or join of ranges is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unchanged {
    /// None of this shard's key ranges contains the key.
    NotHere,
    /// No range ends at the key.
    NoBoundary,
    /// The two ranges are in two shards.
    Apart,
    /// One of the ranges is migrating, splitting or joining, or all keys of the shard are lent.
    Busy,
    /// No slot is free: each slot of the shard already has a range.
    NoSlot,
}

/// The slots of two adjacent ranges. A split or join moves keys from the first, lower one to the second.
#[derive(Clone, Copy)]
pub(crate) struct SlotPair {
    pub(crate) lower: Slot,
    pub(crate) upper: Slot,
}

impl Ranges {
    pub(crate) fn set_leaving(&mut self, slots: SlotSet) {
        self.leaving = slots;
    }

    /// Returns true if a split or join may change `slot`: it is not migrating, and no other shard has locked
    /// all keys here (that shard relies on the slots as they were reported to it).
    pub(crate) fn is_still(&self, slot: Slot, all_locked: bool) -> bool {
        !self.leaving.contains(slot) && !all_locked
    }

    fn is_busy(&self, slot: Slot, all_locked: bool) -> bool {
        self.table.by_slot[&slot].goal.is_some() || !self.is_still(slot, all_locked)
    }

    /// Begins to split a range at `at`. The upper keys will move to the slot that `choose` returns. `choose`
    /// gets the slot that is reserved to stand for other shards' keys. Returns `None` if no key has to move.
    pub(crate) fn split(
        &mut self,
        at: KeyPosition<'_>,
        is_fixed: bool,
        all_locked: bool,
        keys: &Directory<Entry>,
        choose: impl FnOnce(&Self, Slot) -> Option<Slot>,
    ) -> Result<Option<SlotPair>, Unchanged> {
        let (_, lower) = self.at(at).ok_or(Unchanged::NotHere)?;
        let range = self.table.by_slot[&lower].clone();
        if *range.bounds.from == *at.key && (range.is_fixed || !is_fixed) {
            return Ok(None);
        }
        if self.is_busy(lower, all_locked) {
            return Err(Unchanged::Busy);
        }
        if *range.bounds.from == *at.key {
            self.range_mut(lower).is_fixed = true;
            return Ok(None);
        }
        let upper = choose(self, self.served.stray).ok_or(Unchanged::NoSlot)?;
        self.insert(upper, Range { is_fixed, ..range }, keys);
        self.range_mut(lower).goal = Some(Bytes::copy_from_slice(at.key));
        Ok(Some(SlotPair { lower, upper }))
    }

    pub(crate) fn join(
        &mut self,
        at: KeyPosition<'_>,
        all_locked: bool,
    ) -> Result<SlotPair, Unchanged> {
        let (bounds, upper) = self.at(at).ok_or(Unchanged::NotHere)?;
        if *bounds.from != *at.key || at.key.is_empty() {
            return Err(Unchanged::NoBoundary);
        }
        let below = self.at(KeyPosition::below(at.database, at.key));
        let (_, lower) = below.ok_or(Unchanged::Apart)?;
        if self.is_busy(lower, all_locked) || self.is_busy(upper, all_locked) {
            return Err(Unchanged::Busy);
        }
        self.range_mut(lower).goal = Some(Bytes::new());
        self.range_mut(upper).is_fixed = self.table.by_slot[&lower].is_fixed;
        Ok(SlotPair { lower, upper })
    }

    /// Returns the source and target slots of an unfinished split or join, if it can proceed now. Abandons
    /// the split or join if the next higher key range, which receives the keys, has migrated to another
    /// shard.
    pub(crate) fn resume(&mut self, lower: Slot, all_locked: bool) -> Option<SlotPair> {
        let walks = |range: &&Range| range.goal.is_some() && self.is_still(lower, all_locked);
        let bounds = &self.table.by_slot.get(&lower).filter(walks)?.bounds;
        let above = self.at(KeyPosition::at(bounds.database, &bounds.to));
        let Some((_, upper)) = above.filter(|(above, _)| bounds.adjoins(above)) else {
            self.range_mut(lower).goal = None;
            return None;
        };
        self.is_still(upper, all_locked)
            .then_some(SlotPair { lower, upper })
    }

    /// Returns the interval of keys that a split or join still has to move out of a range.
    fn walking(&self, lower: Slot) -> Bounds {
        let Range { bounds, goal, .. } = self.table.by_slot[&lower].clone();
        let from = goal.unwrap_or_default().max(bounds.from);
        Bounds { from, ..bounds }
    }

    /// Returns up to `most` keys for the next step of a split or join, and the boundary after that step.
    pub(crate) fn plan_step(&self, lower: Slot, most: usize) -> (Vec<Vec<u8>>, Bytes) {
        let walking = self.walking(lower);
        let mut last = self.keys(lower, &walking).rev().map(<[u8]>::to_vec);
        let taken: Vec<_> = last.by_ref().take(most.max(1)).collect();
        let boundary = match (last.next(), taken.last()) {
            (Some(stays), Some(goes)) => Bytes::copy_from_slice(between(&stays, goes)),
            _ => walking.from,
        };
        (taken, boundary)
    }

    pub(crate) fn carry_removals(&mut self, slots: SlotPair, planted: Planted) {
        let theirs = Arc::clone(&self.table.by_slot[&slots.lower].removals);
        let ours = Arc::make_mut(&mut self.range_mut(slots.upper).removals);
        for (ours, theirs) in ours.iter_mut().zip(theirs.iter()) {
            *ours = *theirs.max(ours);
        }
        if planted.has(bugs::WALK_LEAVES_REMOVALS) {
            ours.fill(0);
        }
    }

    /// Moves the boundary between two ranges, once a batch of keys has moved from one's slot to the other's.
    pub(crate) fn finish_step(
        &mut self,
        slots: SlotPair,
        boundary: Bytes,
        served: &SlotSet,
        garbage: &mut Garbage,
    ) {
        let SlotPair { lower, upper } = slots;
        let has_arrived = boundary == self.walking(lower).from;
        let is_emptied = boundary == self.table.by_slot[&lower].bounds.from;
        self.range_mut(upper).bounds.from = boundary.clone();
        if is_emptied {
            self.remove(lower, garbage);
        } else {
            let range = self.range_mut(lower);
            range.goal.take_if(|_| has_arrived);
            range.bounds.to = boundary;
        }
        self.served = ServedRanges::of(&self.table, served);
    }

    /// Returns a split point at the median of a slot's range, if the range has at least two keys.
    pub fn middle(&self, slot: Slot) -> Option<&[u8]> {
        let bounds = &self.table.by_slot.get(&slot)?.bounds;
        let below = (self.size(slot).0 as usize / 2).checked_sub(1)?;
        let mut keys = self.keys(slot, bounds).skip(below);
        Some(between(keys.next()?, keys.next()?))
    }
}

/// Returns the shortest key in `(lower, higher]`. Range bounds must be short, since all nodes receive them.
fn between<'a>(lower: &[u8], higher: &'a [u8]) -> &'a [u8] {
    let common = lower.iter().zip(higher).take_while(|(a, b)| a == b).count();
    &higher[..=common]
}
