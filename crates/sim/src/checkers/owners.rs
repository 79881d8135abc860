//! A hash slot has at most one owner, whatever moves or fails. When a slot moves to another shard, neither
//! the clock by which its keys expire nor its feature version (*level*) goes backwards.
//!
//! Only the newest state that any replica of a group has applied counts: a lagging replica may still believe
//! that it serves a slot, which is harmless.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kvorum_base::slot::slot_of;
use kvorum_base::{GroupId, Index, Slot, SlotSet, UnixMillis};
use kvorum_shard::Summary;

/// Tracks which shard serves each hash slot, by the newest applied state of each shard.
#[derive(Default, Debug)]
pub struct Owners {
    groups: BTreeMap<GroupId, (Index, Arc<SlotSet>, u32)>,
    /// For each slot that has left its shard, that shard's feature version at the time.
    levels: BTreeMap<Slot, u32>,
    /// For each moving slot, the source shard's clock when it stopped serving the slot.
    given: BTreeMap<Slot, UnixMillis>,
    /// The slots that have ever held a key range of a range-partitioned database.
    ranged: BTreeSet<Slot>,
}

impl Owners {
    /// Returns the shard that serves a key; `None` while its slot is being handed to another shard.
    #[must_use]
    pub fn of(&self, key: &[u8]) -> Option<GroupId> {
        self.of_slot(slot_of(key))
    }

    /// Returns the shard that serves a slot; `None` while it is being handed to another shard.
    #[must_use]
    pub fn of_slot(&self, slot: Slot) -> Option<GroupId> {
        let mut groups = self.groups.iter();
        groups.find_map(|(group, (_, served, _))| served.contains(slot).then_some(*group))
    }

    /// Returns whether the key's hash slot has ever also held keys of a range-partitioned database.
    #[must_use]
    pub fn has_met_range(&self, key: &[u8]) -> bool {
        self.ranged.contains(&slot_of(key))
    }

    /// Returns whether every slot is served by a shard that has `feature`.
    #[must_use]
    pub fn all_have(&self, feature: kvorum_kv::Feature) -> bool {
        let following = self
            .groups
            .values()
            .filter(|(_, _, level)| feature.is_on_at(*level));
        following.map(|(_, slots, _)| slots.len()).sum::<u32>()
            == u32::from(kvorum_base::slot::SLOT_COUNT)
    }

    /// Checks the slots that a replica's state serves, if it is its shard's newest state.
    ///
    /// # Errors
    /// If another shard serves one of the slots too, or a slot's clock or feature version goes backwards.
    pub fn observe(&mut self, group: GroupId, state: &Summary) -> Result<(), String> {
        let (applied, moves) = (state.applied(), state.moves());
        let (served, clock, level) = (state.served(), state.clock(), state.level());
        let (newest, known, known_level) = self.groups.entry(group).or_default();
        if applied <= *newest {
            return Ok(());
        }
        *newest = applied;
        self.ranged.extend(state.ranges().map(|(slot, _)| slot));
        let level_before = std::mem::replace(known_level, level);
        for out in moves.outgoing.values() {
            if let Some(sealed) = out.sealed {
                let slots = out.slots.iter();
                self.given.extend(slots.map(|slot| (slot, sealed.clock)));
            }
        }
        if Arc::ptr_eq(known, served) {
            return Ok(());
        }
        let before = std::mem::replace(known, Arc::clone(served));
        let gone = before.iter().filter(|slot| !served.contains(*slot));
        self.levels.extend(gone.map(|slot| (slot, level_before)));
        for slot in served.iter().filter(|slot| !before.contains(*slot)) {
            if let Some(then) = self.levels.remove(&slot)
                && level < then
            {
                return Err(format!(
                    "slot {slot} moves from level {then} to level {level}"
                ));
            }
            if let Some(then) = self.given.remove(&slot)
                && clock < then
            {
                return Err(format!(
                    "the clock of slot {slot} steps back from {then} to {clock}"
                ));
            }
        }
        for (other, (_, others, _)) in &self.groups {
            if *other != group && others.meets(served) {
                let slot = served.iter().find(|slot| others.contains(*slot));
                return Err(format!(
                    "groups {group} and {other} both serve slot {slot:?}"
                ));
            }
        }
        Ok(())
    }
}
