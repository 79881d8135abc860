//! The replicas of a node: look-up by group or by slot, and totals over all of them.

use std::collections::BTreeSet;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{GroupId, MoveId, NodeId, ReplicaId, Slot, SlotSet};
use kvorum_manager::MANAGER;
use kvorum_shard::Summary;
use kvorum_shard::moves::Whereabouts;

use crate::config::Config;
use crate::env::Env;
use crate::eviction::Eviction;
use crate::limits::LOADING_ROOM_DIVISOR;
use crate::peers::Peers;
use crate::replica::Replica;
use crate::topology::KnownShard;

/// The slot table's marker for a slot that no local replica serves.
const NOWHERE: u16 = u16::MAX;

/// The replicas of a node, at most one per group. Dereferences to a slice sorted by group id.
#[derive(Debug)]
pub(crate) struct Replicas {
    sorted: Vec<Replica>,
    /// For each slot, the position in `sorted` of the replica that serves it, for routing requests in one
    /// look-up. A replica whose data is not loaded serves no slot.
    slot_table: Box<[u16]>,
    /// Each replica's role and slots when `slot_table` was built, to detect when it must be rebuilt.
    made_of: Vec<(Rank, Arc<SlotSet>)>,
}

/// The priority of a local replica when several claim the same slot. A leader wins, since a follower in the
/// slot's old group may not know yet that the slot has moved.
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

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Elsewhere {
    At(NodeId),
    /// The slot is moving, or the primary of its shard is not known yet.
    Unknown,
    Nowhere,
}

impl Deref for Replicas {
    type Target = [Replica];

    #[inline]
    fn deref(&self) -> &[Replica] {
        &self.sorted
    }
}

impl DerefMut for Replicas {
    #[inline]
    fn deref_mut(&mut self) -> &mut [Replica] {
        &mut self.sorted
    }
}

impl Replicas {
    pub(super) fn new(sorted: Vec<Replica>) -> Self {
        let mut replicas = Self {
            sorted,
            slot_table: vec![NOWHERE; usize::from(SLOT_COUNT)].into(),
            made_of: Vec::new(),
        };
        replicas.update_slots();
        replicas
    }

    pub(super) fn insert(&mut self, replica: Replica) {
        let at = self.partition_point(|own| own.id < replica.id);
        self.sorted.insert(at, replica);
        self.update_slots();
    }

    pub(super) fn remove(&mut self, id: GroupId, replica: ReplicaId) -> Option<Replica> {
        let at = (self.iter()).position(|own| (own.id, own.replica) == (id, replica))?;
        let removed = self.sorted.remove(at);
        self.update_slots();
        Some(removed)
    }

    pub(crate) fn update_slots(&mut self) {
        let groups = &self.sorted;
        let is_same = |(group, (known, set)): (&Replica, &(Rank, Arc<SlotSet>))| {
            // A slot set in an `Arc` is never modified, so equal pointers mean equal sets.
            rank(group) == *known && Arc::ptr_eq(group.served(), set)
        };
        if self.made_of.len() == groups.len() && groups.iter().zip(&self.made_of).all(is_same) {
            return;
        }
        let made_of = (groups.iter()).map(|group| (rank(group), Arc::clone(group.served())));
        self.made_of = made_of.collect();
        self.slot_table.fill(NOWHERE);
        for rank in [Rank::Follows, Rank::Leads] {
            let sets = self.made_of.iter().enumerate();
            for (index, (_, set)) in sets.filter(|(_, (known, _))| *known == rank) {
                for (first, last) in set.runs() {
                    self.slot_table[usize::from(first)..=usize::from(last)].fill(index as u16);
                }
            }
        }
    }

    pub(crate) fn by_id(&self, id: GroupId) -> Option<&Replica> {
        self.iter().find(|group| group.id == id)
    }

    pub(crate) fn by_id_mut(&mut self, id: GroupId) -> Option<&mut Replica> {
        self.iter_mut().find(|group| group.id == id)
    }

    pub(super) fn hosts(&self, id: GroupId, replica: ReplicaId) -> bool {
        self.by_id(id).is_some_and(|own| own.replica == replica)
    }

    /// Returns the local replica of a group, but only if `replica` on the node `on` is a member of the group.
    pub(super) fn with_member(
        &mut self,
        id: GroupId,
        replica: ReplicaId,
        on: NodeId,
    ) -> Option<&mut Replica> {
        (self.by_id_mut(id))
            .filter(|group| group.raft.membership().nodes.get(&replica) == Some(&on))
    }

    /// Returns the index, in this list, of the replica that serves a slot.
    #[inline]
    pub(super) fn position_of(&self, slot: Slot) -> Option<usize> {
        let at = self.slot_table[usize::from(slot.get())];
        (at != NOWHERE).then_some(usize::from(at))
    }

    #[inline]
    pub(super) fn by_slot(&self, slot: Slot) -> Option<&Replica> {
        Some(&self[self.position_of(slot)?])
    }

    #[inline]
    pub(super) fn leader_of(&self, slot: Slot) -> Option<&Replica> {
        self.by_slot(slot).filter(|group| group.leading())
    }

    /// Finds the replica that holds a pinned view (a named snapshot), and returns its index and state. A view
    /// stays with its replica even if the slots move.
    pub(super) fn holder_of(&self, view: &[u8]) -> Option<(usize, &Summary)> {
        let mut all = (0..self.len()).filter_map(|at| Some((at, self[at].summary()?)));
        all.find(|(_, state)| state.shows(view).is_some())
    }

    pub(super) fn shards(&self) -> impl Iterator<Item = &Replica> {
        self.iter().filter(|group| group.id != MANAGER)
    }

    pub(super) fn leaders(&self) -> impl Iterator<Item = &Replica> {
        self.iter().filter(|group| group.leading())
    }

    pub(super) fn summaries(&self) -> impl Iterator<Item = &Summary> {
        self.iter().filter_map(Replica::summary)
    }

    /// Returns whether a replica has newer cluster settings than those that `eviction` was built from.
    pub(crate) fn has_newer_policies(&self, eviction: &Eviction) -> bool {
        (self.summaries()).any(|state| state.catalog().version() > eviction.catalog_version())
    }

    /// Returns the bytes that count against the memory limit. A shard still loading counts by its file size.
    /// That can be several times too high, so it is capped to keep the total below the limit.
    pub(super) fn memory_bytes(&self, config: &Config) -> u64 {
        let loaded: u64 = self.summaries().map(Summary::memory_bytes).sum();
        let loading = self.iter().filter_map(|group| group.executor.loading());
        let all = loaded + loading.map(|loading| loading.bytes).sum::<u64>();
        let limit = config.memory_bytes_max.unwrap_or(u64::MAX);
        loaded.max(all.min(limit - limit / LOADING_ROOM_DIVISOR))
    }

    /// Estimates the total size that snapshots of all local replicas would have.
    pub(super) fn logical_bytes(&self) -> u64 {
        (self.iter().map(|group| group.executor.logical_bytes())).sum()
    }

    pub(super) fn evictable_bytes(&self, eviction: &Eviction) -> u64 {
        (self.shards().map(|group| group.evictable_bytes(eviction))).sum()
    }

    /// Returns the other nodes that share a group with this one. Also consults the shard manager's state,
    /// because a new replica knows no members until it has its snapshot, yet its primary already evicts keys
    /// for its sake.
    pub(super) fn neighbours(&self, env: &Env) -> BTreeSet<NodeId> {
        let mut nodes = BTreeSet::new();
        for group in self.iter() {
            nodes.extend(group.raft.nodes());
            nodes.extend(env.topology.nodes_of(group.id));
        }
        nodes.remove(&env.config.node);
        nodes
    }

    /// Returns the shard manager's records of the shards whose data is not on this node. That includes a
    /// shard whose local replica still awaits its snapshot, since the manager knows more than that replica.
    pub(super) fn shards_elsewhere<'a>(
        &self,
        env: &'a Env,
    ) -> impl Iterator<Item = (&'a GroupId, &'a KnownShard)> {
        let has_state = |group: &Replica| group.executor.has_state();
        let known = env.topology.shards.iter();
        known.filter(move |(id, _)| !self.by_id(**id).is_some_and(has_state))
    }

    pub(super) fn elsewhere(&self, slot: Slot, env: &Env, peers: &Peers) -> Elsewhere {
        let known = (self.summaries()).filter_map(|state| state.moves().whereabouts(slot));
        // A local replica knows where it sent a slot, but not where the slot went after that. Ignore its
        // record if the shard manager knows of a newer move.
        let told = (env.cluster()).map_or(MoveId::ZERO, |cluster| cluster.brought_by(slot));
        let newest = known.max().filter(|(id, _)| *id >= told);
        let own = env.config.node;
        let mut others = self.shards_elsewhere(env);
        let node = match newest.map(|(_, whose)| whose) {
            Some(Whereabouts::Moving) => None,
            // Never redirect to this node: if it leads the slot's new shard, it will soon apply the move.
            Some(Whereabouts::At(group)) => peers.primary_of(group).filter(|node| *node != own),
            None => match others.find(|(_, shard)| shard.slots.contains(slot)) {
                Some((group, _)) => self.redirect_target(*group, env, peers),
                None => return Elsewhere::Nowhere,
            },
        };
        node.map_or(Elsewhere::Unknown, Elsewhere::At)
    }

    /// Returns the node to redirect to for a shard: its primary, or else any node with a replica. Returns
    /// `None` if no primary is known and this node's own replica has no data yet; the request then waits.
    fn redirect_target(&self, group: GroupId, env: &Env, peers: &Peers) -> Option<NodeId> {
        let primary = peers.primary_of(group);
        let member = || env.topology.nodes_of(group).next();
        let node = primary.or_else(|| member().filter(|_| self.by_id(group).is_none()));
        node.filter(|node| *node != env.config.node)
    }
}
