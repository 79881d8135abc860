//! A slot has one owner at most, whatever moves where and whoever fails meanwhile; and for each slot the
//! logged clock goes on where it was, and the level never falls.
//!
//! What counts is what a group has decided as far as anybody has applied it: a replica that is behind may
//! still believe that it serves a slot, and nothing comes of it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kvorum_base::slot::{SLOT_COUNT, slot_of};
use kvorum_base::{GroupId, Index, Slot, SlotSet, UnixMillis};
use kvorum_kv::LEVEL_FIRST;
use kvorum_shard::Summary;

/// What the newest state of each group says.
#[derive(Default, Debug)]
pub struct Owners {
    groups: BTreeMap<GroupId, (Index, Arc<SlotSet>, u32)>,
    /// The level at which a slot was last seen served by the group that gives it away.
    levels: BTreeMap<Slot, u32>,
    /// The clock at which a slot was sealed by the group that gives it away.
    given: BTreeMap<Slot, UnixMillis>,
    /// The slots that have had a range of an ordered database.
    ranged: BTreeSet<Slot>,
    have_loans: bool,
}

impl Owners {
    /// The group that serves a key, unless its slot is between two.
    #[must_use]
    pub fn of(&self, key: &[u8]) -> Option<GroupId> {
        self.of_slot(slot_of(key))
    }

    /// The group that serves a slot, unless it is between two.
    #[must_use]
    pub fn of_slot(&self, slot: Slot) -> Option<GroupId> {
        let mut groups = self.groups.iter();
        groups.find_map(|(group, (_, served, _))| served.contains(slot).then_some(*group))
    }

    /// Whether the slot of a hashed key has had a range, whose keys lie there whatever their names are.
    #[must_use]
    pub fn has_met_range(&self, key: &[u8]) -> bool {
        self.ranged.contains(&slot_of(key))
    }

    /// Whether all slots have reached a level at which keys are lent.
    #[must_use]
    pub fn have_loans(&self) -> bool {
        self.have_loans
    }

    /// Whether a rule holds for all slots.
    #[must_use]
    pub fn all_follow(&self, rule: kvorum_kv::Rule) -> bool {
        let following = self
            .groups
            .values()
            .filter(|(_, _, level)| rule.holds_at(*level));
        following.map(|(_, slots, _)| slots.len()).sum::<u32>()
            == u32::from(kvorum_base::slot::SLOT_COUNT)
    }

    /// A replica of a group has this state.
    ///
    /// # Errors
    /// If another group serves one of them too, or the clock or level of one steps back.
    pub fn observe(&mut self, group: GroupId, state: &Summary) -> Result<(), String> {
        let (applied, moves) = (state.applied(), state.moves());
        let (served, clock, level) = (state.served(), state.clock(), state.level());
        if !self.have_loans && level > LEVEL_FIRST {
            let raised = self
                .groups
                .values()
                .filter(|(_, _, level)| *level > LEVEL_FIRST);
            let slots: u32 = raised.map(|(_, served, _)| served.len()).sum();
            self.have_loans = slots == u32::from(SLOT_COUNT);
        }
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
