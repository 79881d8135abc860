//! The replicated state of balancing: its settings, the placements to preserve, and the last steps.
//!
//! The balancer chooses a [`Step`], and [`Command::Balance`] carries it out. Two other parties place slots
//! and replicas too, and none may undo the work of another:
//!
//! - **An operator.** The slots (`together.rs`) and primaries that an operator places stay until the operator
//!   requests a rebalancing.
//! - **Balancing by count**, which gives each node equally many replicas and primaries, and each shard
//!   equally many slots. It skips those that were placed for load, and counts such a primary or replica at
//!   the node that it came from. Otherwise that node would seem to have too few, and would get other work in
//!   exchange.
//!
//! Until [`Command::BeginBalancing`] nothing is recorded, so a log from before balancing replays unchanged.
//!
//! [`Command::Balance`]: crate::Command::Balance
//! [`Command::BeginBalancing`]: crate::Command::BeginBalancing

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::{GroupId, NodeId, ReplicaId, Slot};

use crate::command::NewShard;
use crate::limits::STEPS_KEPT_MAX;
use crate::rebalance::Kept;
use crate::reply::{Refusal, Reply};
use crate::runs::SlotRuns;
use crate::state::State;
use crate::together::Mode;

/// Whether the cluster is balanced by load.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum BalanceMode {
    /// Not enabled yet, because a node may still run a version without balancing.
    #[default]
    NotBegun,
    /// The cluster was upgraded, and no operator has turned balancing on or off. Only the key ranges of
    /// ordered databases are balanced.
    Undecided,
    /// The balancer moves primaries, slots and replicas to even out CPU load.
    On,
    /// An operator has turned balancing by load off. Data still moves if memory is short or a shard too big.
    Off,
}

/// The change that one step of the balancer makes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// Transfers a shard's leadership to another of its replicas.
    HandOver {
        group: GroupId,
        /// The node of the current primary.
        from: NodeId,
        /// The node of the new primary.
        to: NodeId,
    },
    /// Moves slots to another shard. A bundle (a group of co-accessed slots) moves only as a whole.
    MoveSlots {
        slots: SlotRuns,
        /// The source shard.
        from: GroupId,
        /// The target shard.
        to: GroupId,
    },
    /// Replaces a shard's replica by one on another node.
    MoveReplica {
        group: GroupId,
        /// The node that loses its replica.
        from: NodeId,
        /// The node that gets the new replica.
        to: NodeId,
        /// True if the new replica should become the primary.
        leads: bool,
    },
    /// Adds shards.
    AddShards {
        /// Each new shard, and the slots that it gets.
        shards: Vec<(NewShard, SlotRuns)>,
    },
}

/// The reason why the balancer took a step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    /// A node's CPU was busy.
    Load {
        node: NodeId,
        /// The percentage of its CPU capacity that the node used.
        percent: u8,
        /// The predicted CPU percentage for the same requests after the step.
        expected_percent: u8,
    },
    /// The cluster has only one shard, and most client writes arrived at this node.
    Writes {
        node: NodeId,
        /// The percentage of all client writes that arrived at this node.
        percent: u8,
    },
    /// A node's memory was nearly full.
    Memory {
        node: NodeId,
        /// The percentage of its memory limit that the node used.
        percent: u8,
    },
    /// The shards were too large to be rebuilt quickly.
    Size {
        /// The mean size of the shards, or the size of the oversized one.
        bytes: u64,
    },
    /// The requests to the key ranges of ordered databases were spread unevenly over the shards.
    RangeRequests,
    /// The data in the key ranges of ordered databases was spread unevenly over the shards.
    RangeBytes,
    /// Two small, quiet, adjacent key ranges can be merged once they are in one shard.
    RangeNeighbours,
}

/// One action of the balancer, with its sequence number and its reason.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Step {
    /// The step's sequence number, from 1 on.
    pub number: u64,
    pub action: Action,
    pub cause: Cause,
}

/// A primary that an operator or the balancer has chosen. It is not moved to even out the primaries per node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PlacedPrimary {
    /// The replica that should be the primary whenever it is able to.
    pub replica: ReplicaId,
    /// The node that led the shard before the balancer moved the primary; `None` if an operator chose it.
    pub from: Option<NodeId>,
}

/// The replicated state of the balancer: its settings, placements and recent steps.
///
/// Invariants: all fields are empty while the mode is `NotBegun`; placed primaries and replicas exist.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Balancing {
    pub mode: BalanceMode,
    /// True with `--shards auto`: the balancer adds shards for load and size.
    pub adds_shards: bool,
    /// The slots that the balancer has moved to even out CPU load.
    pub slots: SlotRuns,
    /// The primaries that an operator or the balancer has placed.
    pub primaries: BTreeMap<GroupId, PlacedPrimary>,
    /// The replicas that the balancer has placed, each with the node from which it came.
    pub replicas: BTreeMap<ReplicaId, NodeId>,
    /// The most recent steps of the balancer, oldest first.
    pub steps: Vec<Step>,
}

impl Balancing {
    #[must_use]
    pub fn steps_taken(&self) -> u64 {
        self.steps.last().map_or(0, |step| step.number)
    }

    /// Returns whether an operator has chosen this shard's primary.
    #[must_use]
    pub fn is_pinned(&self, group: GroupId) -> bool {
        self.pinned(group).is_some()
    }

    /// Returns the replica that an operator has made this shard's primary.
    pub(crate) fn pinned(&self, group: GroupId) -> Option<ReplicaId> {
        let placed = self.primaries.get(&group)?;
        placed.from.is_none().then_some(placed.replica)
    }

    /// Returns whether the balancer placed this replica, or the balancer or an operator made it primary.
    pub(crate) fn has_placed(&self, group: GroupId, replica: ReplicaId) -> bool {
        let primary = self.primaries.get(&group);
        self.replicas.contains_key(&replica) || primary.is_some_and(|it| it.replica == replica)
    }

    pub(crate) fn forget_replica(&mut self, replica: ReplicaId) {
        self.replicas.remove(&replica);
        self.primaries.retain(|_, placed| placed.replica != replica);
    }

    /// Unpins the primaries that an operator has chosen, before a rebalancing. Unless balancing by load is
    /// on, also forgets which slots, primaries and replicas the balancer has moved.
    pub(crate) fn release(&mut self) {
        self.primaries.retain(|_, placed| placed.from.is_some());
        if self.mode != BalanceMode::On {
            self.slots = SlotRuns::none();
            self.primaries.clear();
            self.replicas.clear();
        }
    }
}

impl State {
    #[must_use]
    pub fn balancing(&self) -> &Balancing {
        &self.balancing
    }

    pub(crate) fn begin_balancing(
        &mut self,
        is_on: bool,
        adds_shards: bool,
        ranges: &SlotRuns,
    ) -> Reply {
        if self.balancing.mode == BalanceMode::NotBegun {
            self.begin_together();
            self.together.placed = self.together.placed.without(ranges);
            self.balancing.adds_shards = adds_shards;
            self.balancing.mode = match is_on {
                true => BalanceMode::On,
                false => BalanceMode::Undecided,
            };
        }
        Reply::Done
    }

    fn check_begun(&self) -> Result<(), Refusal> {
        match self.balancing.mode {
            BalanceMode::NotBegun => Err(Refusal::NotBalancing),
            _ => Ok(()),
        }
    }

    pub(crate) fn set_balancing(
        &mut self,
        is_on: Option<bool>,
        adds_shards: Option<bool>,
    ) -> Result<Reply, Refusal> {
        self.check_begun()?;
        let balancing = &mut self.balancing;
        balancing.adds_shards = adds_shards.unwrap_or(balancing.adds_shards);
        balancing.mode = match is_on {
            Some(true) => BalanceMode::On,
            Some(false) => BalanceMode::Off,
            None => balancing.mode,
        };
        Ok(Reply::Done)
    }

    pub(crate) fn place_primary(
        &mut self,
        group: GroupId,
        replica: ReplicaId,
        from: Option<NodeId>,
    ) -> Result<Reply, Refusal> {
        self.check_begun()?;
        let reply = self.transfer(group, replica)?;
        self.remember_primary(group, replica, from);
        Ok(reply)
    }

    /// Records a primary that an operator or the balancer has chosen. If the balancer moves it repeatedly,
    /// `from` stays the node from which it was first moved.
    fn remember_primary(&mut self, group: GroupId, replica: ReplicaId, from: Option<NodeId>) {
        let primaries = &mut self.balancing.primaries;
        let first = primaries.get(&group).and_then(|placed| placed.from);
        let from = from.map(|from| first.unwrap_or(from));
        primaries.insert(group, PlacedPrimary { replica, from });
    }

    /// Applies a step of the balancer, unless its sequence number is stale or balancing was turned off.
    pub(crate) fn balance(&mut self, step: &Step) -> Result<Reply, Refusal> {
        self.check_begun()?;
        let is_for_load = matches!(step.cause, Cause::Load { .. } | Cause::Writes { .. });
        if is_for_load && self.balancing.mode != BalanceMode::On {
            return Err(Refusal::NotBalancing);
        }
        if step.number.checked_sub(1) != Some(self.balancing.steps_taken()) {
            return Err(Refusal::Outdated);
        }
        let reply = match step.action {
            Action::HandOver { group, from, to } => {
                self.check_unpinned(group)?;
                self.place_primary(group, self.replica_of(group, to)?, Some(from))?
            }
            Action::MoveReplica {
                group,
                from,
                to,
                leads,
            } => self.move_replica(group, from, to, leads)?,
            Action::MoveSlots { ref slots, to, .. } => {
                self.check_movable(slots)?;
                if !self.is_member(to) {
                    return Err(Refusal::NoSuchShard);
                }
                self.give_slots(slots, to, is_for_load);
                Reply::Config(self.newest().number)
            }
            Action::AddShards { ref shards } => self.add_shards(shards, is_for_load)?,
        };
        let steps = &mut self.balancing.steps;
        steps.push(step.clone());
        steps.drain(..steps.len().saturating_sub(STEPS_KEPT_MAX));
        Ok(reply)
    }

    fn replica_of(&self, group: GroupId, node: NodeId) -> Result<ReplicaId, Refusal> {
        let replica = self.serving(group)?.replica_on(node);
        replica.ok_or(Refusal::NoSuchNode(node))
    }

    fn check_unpinned(&self, group: GroupId) -> Result<(), Refusal> {
        match self.balancing.is_pinned(group) {
            true => Err(Refusal::PrimaryPlaced(group)),
            false => Ok(()),
        }
    }

    /// Refuses slots that an operator has placed, and sets that would split a bundle of co-accessed slots.
    fn check_movable(&self, slots: &SlotRuns) -> Result<(), Refusal> {
        self.slots_exist(slots)?;
        if let Some(slot) = (slots.slots()).find(|slot| self.together.placed.contains(*slot)) {
            return Err(Refusal::Placed(slot));
        }
        let is_cut = |bundle: &SlotRuns| {
            let left = bundle.without(slots);
            !left.is_empty() && left != *bundle
        };
        match (self.together.bundles.iter()).any(|bundle| is_cut(&bundle.slots)) {
            true => Err(Refusal::BadSlots),
            false => Ok(()),
        }
    }

    fn give_slots(&mut self, slots: &SlotRuns, to: GroupId, is_for_load: bool) {
        self.configs.assign(slots, to);
        let chosen = &mut self.balancing.slots;
        *chosen = match is_for_load {
            true => chosen.with(slots),
            false => chosen.without(slots),
        };
    }

    fn move_replica(
        &mut self,
        group: GroupId,
        from: NodeId,
        to: NodeId,
        leads: bool,
    ) -> Result<Reply, Refusal> {
        let old = self.replica_of(group, from)?;
        if leads || self.balancing.pinned(group) == Some(old) {
            self.check_unpinned(group)?;
        }
        let expected = self.shards[&group].membership;
        let reply = self.change_replicas(group, expected, Some(to), Some(old))?;
        let new = self.replica_of(group, to).expect("it was just added");
        let first = self.balancing.replicas.get(&old).copied();
        self.balancing.replicas.insert(new, first.unwrap_or(from));
        if leads {
            self.remember_primary(group, new, Some(from));
        }
        Ok(reply)
    }

    fn add_shards(
        &mut self,
        shards: &[(NewShard, SlotRuns)],
        is_for_load: bool,
    ) -> Result<Reply, Refusal> {
        for (_, slots) in shards {
            self.check_movable(slots)?;
        }
        let new: Vec<NewShard> = shards.iter().map(|(shard, _)| shard.clone()).collect();
        let joined = self.found_all(&new)?;
        let groups: Vec<GroupId> = joined.keys().copied().collect();
        self.configs.join_empty(joined);
        for (group, (shard, slots)) in groups.iter().zip(shards) {
            self.give_slots(slots, *group, is_for_load);
            if is_for_load && let Some(replica) = self.shards[group].preferred {
                self.remember_primary(*group, replica, Some(shard.nodes[0]));
            }
        }
        let config = self.newest().number;
        Ok(Reply::Joined { config, groups })
    }

    /// Adds the slots that the balancer moved for CPU load to `kept`, so that a rebalancing does not move
    /// them back. No shard keeps more than its even share. Short slot ranges come first, since they are the
    /// hot ones.
    pub(crate) fn keep_loaded_slots(&mut self, shards: &BTreeSet<GroupId>, kept: &mut Kept) {
        let share = u32::from(self.slots.slot_count()) / shards.len().max(1) as u32;
        let mut room: BTreeMap<GroupId, u32> = shards.iter().map(|shard| (*shard, share)).collect();
        for shard in kept.values() {
            room.entry(*shard).and_modify(|room| *room -= 1);
        }
        let mut runs = self.balancing.slots.runs().to_vec();
        runs.sort_by_key(|(first, last)| last - first);
        let mut still = Vec::new();
        for slot in runs.into_iter().flat_map(|(first, last)| first..=last) {
            let slot = Slot(slot);
            if let Some(shard) = self.wanted(slot).filter(|_| !kept.contains_key(&slot))
                && let Some(room @ 1..) = room.get_mut(&shard)
            {
                *room -= 1;
                kept.insert(slot, shard);
                still.push(slot);
            }
        }
        self.balancing.slots = SlotRuns::of_slots(still);
    }

    pub(crate) fn check_balancing(&self) -> Result<(), String> {
        let balancing = &self.balancing;
        let has_begun = balancing.mode != BalanceMode::NotBegun;
        if has_begun && self.together.mode == Mode::NotBegun {
            return Err("balancing has begun before bundles".to_owned());
        }
        if !balancing.slots.is_empty() && self.slots_exist(&balancing.slots).is_err() {
            return Err(format!("slots {} are not all there", balancing.slots));
        }
        if balancing.steps.len() > STEPS_KEPT_MAX || balancing.steps_taken() >> 62 != 0 {
            return Err("more steps than may be".to_owned());
        }
        let exists = |id: &ReplicaId| {
            let mut shards = self.shards.values();
            shards.any(|shard| shard.replicas.contains_key(id))
        };
        let is_of_group = |(group, placed): (&GroupId, &PlacedPrimary)| {
            (self.shards.get(group)).is_some_and(|it| it.replicas.contains_key(&placed.replica))
        };
        match balancing.replicas.keys().all(exists) && balancing.primaries.iter().all(is_of_group) {
            true => Ok(()),
            false => Err("a replica is placed that is not there".to_owned()),
        }
    }
}
