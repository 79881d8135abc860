//! The reported state: the nodes' reports, which may be late, lost or outdated.
//!
//! Primaries, the progress of moves and the sizes of shards serve for display and planning, never for
//! deciding. None of it is in the state, its hash or the log; every node keeps the reports that it has
//! received, and can afford to lose them. A conclusion from them becomes a fact only as a proposed command,
//! which apply checks against the state.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::{GroupId, NodeId, ReplicaId, Slot, Term};

use crate::load::NodeLoad;
use crate::numbers::MoveId;
use crate::state::State;
use crate::together::Reason;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Primary {
    /// The primary's term. A report with a higher term replaces this one.
    pub term: Term,
    pub node: NodeId,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub enum Phase {
    /// The source shard has not begun to send the slots.
    #[default]
    Opened,
    /// The source still serves the slots, and streams them to the target.
    Sending,
    /// The source has stopped serving the slots, and waits for the target to accept or refuse them.
    Sealed,
    /// The target or the source has logged the move's outcome.
    Decided,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct Progress {
    /// The number of the source shard's attempt at this move. Reports are ordered by it, then by progress.
    pub attempt: u64,
    pub phase: Phase,
    /// The number of slots whose first full copy has been sent to the target.
    pub slots_done: u32,
    /// The number of bytes that the source has sent to the target.
    pub bytes_done: u64,
    /// The total bytes to send, as far as known.
    pub bytes_total: u64,
}

/// The unreplicated information that nodes have reported, as input for planning.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct ReportedState {
    pub primaries: BTreeMap<GroupId, Primary>,
    pub moves: BTreeMap<MoveId, Progress>,
    /// The logical size of each shard's data in bytes, which does not depend on its encoding in memory.
    pub group_bytes: BTreeMap<GroupId, u64>,
    /// The logical data size in bytes of each slot whose size was reported.
    pub slot_bytes: BTreeMap<Slot, u64>,
    /// The nodes whose disks are full. They get no new data.
    pub full: BTreeSet<NodeId>,
    /// The nodes that have not been in contact recently. They should get no primary.
    pub silent: BTreeSet<NodeId>,
    /// The nodes that report themselves as unhealthy. They should get no primary.
    pub unfit: BTreeSet<NodeId>,
    /// Nodes that may still be building their search indexes.
    pub indexing: BTreeSet<NodeId>,
    /// For each group, the replica to which a leadership transfer has failed too recently for a retry.
    pub failed_hand_overs: BTreeMap<GroupId, ReplicaId>,
    /// The pairs of slots that requests use together, the lower slot first.
    pub meetings: BTreeMap<(Slot, Slot), Reason>,
    /// The nodes' current memory limits, which `CONFIG SET` may have changed; 0 for none.
    pub memory_limits: BTreeMap<NodeId, u64>,
    /// The bytes that each node with a memory limit could evict. They count as free memory.
    pub evictable_bytes: BTreeMap<NodeId, u64>,
    /// The load of each node that has lately reported it.
    pub loads: BTreeMap<NodeId, NodeLoad>,
}

impl ReportedState {
    /// Records a report of a group's primary. Returns whether its term is newer than the known one.
    pub fn receive_primary(&mut self, group: GroupId, term: Term, node: NodeId) -> bool {
        let said = Primary { term, node };
        let known = self.primaries.get(&group);
        let news = known.is_none_or(|known| said.term > known.term);
        if news {
            self.primaries.insert(group, said);
        }
        news
    }

    /// Records a report of a move's progress, unless a further one is known.
    pub fn receive_progress(&mut self, id: MoveId, said: Progress) {
        let known = self.moves.entry(id).or_default();
        *known = said.max(*known);
    }

    pub fn receive_sizes(
        &mut self,
        group: GroupId,
        bytes: u64,
        slots: impl IntoIterator<Item = (Slot, u64)>,
    ) {
        self.group_bytes.insert(group, bytes);
        self.slot_bytes.extend(slots);
    }

    /// Records one node's report that two slots are used together. The rates of different nodes add up.
    pub fn receive_meeting(&mut self, one: Slot, other: Slot, said: Reason) {
        let known = self.meetings.entry((one.min(other), one.max(other)));
        known
            .and_modify(|known| match (known, said) {
                (Reason::Often { per_second }, Reason::Often { per_second: more }) => {
                    *per_second = per_second.saturating_add(more);
                }
                (known, _) => *known = Reason::Large,
            })
            .or_insert(said);
    }

    /// Drops the reports about closed moves and deleted groups.
    pub fn forget_what_is_over(&mut self, state: &State) {
        self.moves.retain(|id, _| state.moves().contains_key(id));
        let there = |group: &GroupId| state.shards().contains_key(group);
        self.primaries.retain(|group, _| there(group));
        self.group_bytes.retain(|group, _| there(group));
    }

    #[must_use]
    pub fn primary(&self, group: GroupId) -> Option<NodeId> {
        self.primaries.get(&group).map(|primary| primary.node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_term_wins() {
        let mut reported = ReportedState::default();
        assert!(reported.receive_primary(GroupId(1), Term(4), NodeId(1)));
        assert!(!reported.receive_primary(GroupId(1), Term(3), NodeId(2)));
        assert!(!reported.receive_primary(GroupId(1), Term(4), NodeId(1)));
        assert_eq!(reported.primary(GroupId(1)), Some(NodeId(1)));
        assert!(reported.receive_primary(GroupId(1), Term(5), NodeId(3)));
        assert_eq!(reported.primary(GroupId(1)), Some(NodeId(3)));
    }

    #[test]
    fn a_later_attempt_begins_again() {
        let mut reported = ReportedState::default();
        let at = |attempt, phase, bytes_done| Progress {
            attempt,
            phase,
            bytes_done,
            ..Progress::default()
        };
        reported.receive_progress(MoveId(1), at(1, Phase::Sealed, 900));
        reported.receive_progress(MoveId(1), at(1, Phase::Sending, 500));
        assert_eq!(reported.moves[&MoveId(1)], at(1, Phase::Sealed, 900));
        reported.receive_progress(MoveId(1), at(2, Phase::Sending, 100));
        assert_eq!(reported.moves[&MoveId(1)], at(2, Phase::Sending, 100));
    }
}
