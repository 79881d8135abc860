//! Maps each slot to the local replica that serves it, so that admission needs one look-up. A replica without
//! a state serves no slot.

use std::sync::Arc;

use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{Slot, SlotSet};

use crate::replica::Replica;

/// Served by no group here.
const NOWHERE: u16 = u16::MAX;

/// Precedence among replicas that claim a slot. A follower of the old group may not know of a move yet, but a
/// leader does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Rank {
    Stateless,
    Follows,
    Leads,
}

fn rank(group: &Replica) -> Rank {
    match (group.leading(), group.executor.has_state()) {
        (true, _) => Rank::Leads,
        (false, true) => Rank::Follows,
        (false, false) => Rank::Stateless,
    }
}

/// For each slot, the index of the serving replica. Rebuilt when a replica's slots or rank change.
#[derive(Debug)]
pub(super) struct SlotTable {
    groups: Box<[u16]>,
    made_of: Vec<(Rank, Arc<SlotSet>)>,
}

impl Default for SlotTable {
    fn default() -> Self {
        Self {
            groups: vec![NOWHERE; usize::from(SLOT_COUNT)].into(),
            made_of: Vec::new(),
        }
    }
}

impl SlotTable {
    /// The position of the replica that serves a slot.
    pub(super) fn group_of(&self, slot: Slot) -> Option<usize> {
        let group = self.groups[usize::from(slot.get())];
        (group != NOWHERE).then_some(usize::from(group))
    }

    /// Rebuilds the table if any replica has changed.
    pub(super) fn update(&mut self, groups: &[Replica]) {
        let is_same = |(group, (known, set)): (&Replica, &(Rank, Arc<SlotSet>))| {
            // A shared set is never modified, so equal pointers mean equal sets.
            rank(group) == *known && Arc::ptr_eq(group.served(), set)
        };
        if self.made_of.len() == groups.len() && groups.iter().zip(&self.made_of).all(is_same) {
            return;
        }
        let made_of = groups
            .iter()
            .map(|group| (rank(group), Arc::clone(group.served())));
        self.made_of = made_of.collect();
        self.groups.fill(NOWHERE);
        for rank in [Rank::Follows, Rank::Leads] {
            let sets = self.made_of.iter().enumerate();
            for (place, (_, set)) in sets.filter(|(_, (known, _))| *known == rank) {
                for (first, last) in set.runs() {
                    self.groups[usize::from(first)..=usize::from(last)].fill(place as u16);
                }
            }
        }
    }
}
