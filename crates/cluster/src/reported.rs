//! The reported state: what nodes have said and what may be late, lost or over by now.
//!
//! Who is primary, how far a move is, how large a shard is: useful for showing and planning, and never
//! for deciding. None of it is in the state, in its hash or in the log; every node keeps what it heard.
//! Losing it costs a moment of ignorance. What a plan draws from it becomes a fact by the command that
//! is proposed, and is checked against the state when it is applied.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::{GroupId, NodeId, ReplicaId, Slot, Term};

use crate::load::NodeLoad;
use crate::numbers::MoveId;
use crate::state::State;
use crate::together::Reason;

/// Who leads a group, as far as is heard.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Primary {
    /// In which term. A higher one wins.
    pub term: Term,
    /// On which node.
    pub node: NodeId,
}

/// How far a move is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub enum Phase {
    /// The source has not begun.
    #[default]
    Opened,
    /// The source serves and sends.
    Sending,
    /// The source does not serve the slots any more; the target decides.
    Sealed,
    /// The target, or the source, has decided.
    Decided,
}

/// How far a move is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct Progress {
    /// Which attempt of the source this is; a higher one wins, and in one the further one.
    pub attempt: u64,
    /// Where it is.
    pub phase: Phase,
    /// Slots that were sent once as a whole.
    pub slots_done: u32,
    /// Bytes sent.
    pub bytes_done: u64,
    /// Bytes to be sent, as far as is known.
    pub bytes_total: u64,
}

/// What was heard.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct ReportedState {
    /// Who leads which group.
    pub primaries: BTreeMap<GroupId, Primary>,
    /// How far open moves are.
    pub moves: BTreeMap<MoveId, Progress>,
    /// Logical bytes of each shard.
    pub group_bytes: BTreeMap<GroupId, u64>,
    /// Logical bytes of slots, where they were told.
    pub slot_bytes: BTreeMap<Slot, u64>,
    /// Nodes whose disks have no room: nothing can be put there.
    pub full: BTreeSet<NodeId>,
    /// Nodes that were not heard lately: nobody should lead there.
    pub silent: BTreeSet<NodeId>,
    /// Nodes that say that they should not lead.
    pub unfit: BTreeSet<NodeId>,
    /// Nodes that may still be building their search indexes.
    pub indexing: BTreeSet<NodeId>,
    /// For each group, the replica to which a hand-over has failed too recently for another attempt.
    pub failed_hand_overs: BTreeMap<GroupId, ReplicaId>,
    /// Pairs of slots that belong together, the lower first.
    pub meetings: BTreeMap<(Slot, Slot), Reason>,
    /// The nodes' present limits on memory, which CONFIG SET may have changed; 0 for none.
    pub memory_limits: BTreeMap<NodeId, u64>,
    /// The cluster was made with `--shards auto`. Once balancing has begun, the state says so instead.
    pub grows: bool,
    /// The load of each node that has lately reported it.
    pub loads: BTreeMap<NodeId, NodeLoad>,
}

impl ReportedState {
    /// Hears who leads a group; says whether it is news.
    pub fn hear_primary(&mut self, group: GroupId, term: Term, node: NodeId) -> bool {
        let said = Primary { term, node };
        let known = self.primaries.get(&group);
        let news = known.is_none_or(|known| said.term > known.term);
        if news {
            self.primaries.insert(group, said);
        }
        news
    }

    /// Hears how far a move is.
    pub fn hear_progress(&mut self, id: MoveId, said: Progress) {
        let known = self.moves.entry(id).or_default();
        *known = said.max(*known);
    }

    /// Hears how large a shard is, and some of its slots.
    pub fn hear_sizes(
        &mut self,
        group: GroupId,
        bytes: u64,
        slots: impl IntoIterator<Item = (Slot, u64)>,
    ) {
        self.group_bytes.insert(group, bytes);
        self.slot_bytes.extend(slots);
    }

    /// Hears from one node that two slots belong together. Each node tells of other requests, so they add up.
    pub fn hear_meeting(&mut self, (one, other): (Slot, Slot), said: Reason) {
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

    /// Forgets what is about moves and groups that are over.
    pub fn forget_what_is_over(&mut self, state: &State) {
        self.moves.retain(|id, _| state.moves().contains_key(id));
        let there = |group: &GroupId| state.shards().contains_key(group);
        self.primaries.retain(|group, _| there(group));
        self.group_bytes.retain(|group, _| there(group));
    }

    /// Who leads a group, as far as is heard.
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
        assert!(reported.hear_primary(GroupId(1), Term(4), NodeId(1)));
        assert!(!reported.hear_primary(GroupId(1), Term(3), NodeId(2)));
        assert!(!reported.hear_primary(GroupId(1), Term(4), NodeId(1)));
        assert_eq!(reported.primary(GroupId(1)), Some(NodeId(1)));
        assert!(reported.hear_primary(GroupId(1), Term(5), NodeId(3)));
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
        reported.hear_progress(MoveId(1), at(1, Phase::Sealed, 900));
        reported.hear_progress(MoveId(1), at(1, Phase::Sending, 500));
        assert_eq!(reported.moves[&MoveId(1)], at(1, Phase::Sealed, 900));
        reported.hear_progress(MoveId(1), at(2, Phase::Sending, 100));
        assert_eq!(reported.moves[&MoveId(1)], at(2, Phase::Sending, 100));
    }
}
