//! The replicas of a node: look-up by group or by slot, and totals over all of them.

use std::collections::BTreeSet;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{GroupId, MoveId, NodeId, ReplicaId, Slot, SlotSet};
use kvorum_cluster::MANAGER;
use kvorum_shard::Summary;
use kvorum_shard::moves::Whereabouts;

use crate::config::Config;
use crate::env::Env;
use crate::eviction::Eviction;
use crate::limits::LOADING_ROOM_DIVISOR;
use crate::peers::Peers;
use crate::replica::Replica;
use crate::topology::KnownShard;

/// In the slot table: no replica here serves the slot.
const NOWHERE: u16 = u16::MAX;

/// At most one replica of each group. As a slice they are sorted by group id.
#[derive(Debug)]
pub(crate) struct Replicas {
    sorted: Vec<Replica>,
    /// For each slot, the position of the serving replica, so that admission needs one look-up. A replica
    /// without a state serves no slot.
    slot_table: Box<[u16]>,
    /// The rank and the slots of each replica when the table was built.
    made_of: Vec<(Rank, Arc<SlotSet>)>,
}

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

/// The location of a slot that no local group serves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Elsewhere {
    /// The node to redirect to.
    At(NodeId),
    /// The slot is moving, or its primary is not known yet.
    Unknown,
    /// No shard owns the slot.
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

    /// Rebuilds the slot table if any replica's slots or rank have changed.
    pub(crate) fn update_slots(&mut self) {
        let groups = &self.sorted;
        let is_same = |(group, (known, set)): (&Replica, &(Rank, Arc<SlotSet>))| {
            // A shared set is never modified, so equal pointers mean equal sets.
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
            for (place, (_, set)) in sets.filter(|(_, (known, _))| *known == rank) {
                for (first, last) in set.runs() {
                    self.slot_table[usize::from(first)..=usize::from(last)].fill(place as u16);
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

    /// The local replica of a group, if the group has the member `replica` on the node `on`.
    pub(super) fn with_member(
        &mut self,
        id: GroupId,
        replica: ReplicaId,
        on: NodeId,
    ) -> Option<&mut Replica> {
        (self.by_id_mut(id))
            .filter(|group| group.raft.membership().nodes.get(&replica) == Some(&on))
    }

    /// The position of the replica that serves a slot.
    #[inline]
    pub(super) fn position_of(&self, slot: Slot) -> Option<usize> {
        let at = self.slot_table[usize::from(slot.get())];
        (at != NOWHERE).then_some(usize::from(at))
    }

    #[inline]
    pub(super) fn by_slot(&self, slot: Slot) -> Option<&Replica> {
        Some(&self[self.position_of(slot)?])
    }

    /// The replica that serves a slot, if it leads.
    #[inline]
    pub(super) fn leader_of(&self, slot: Slot) -> Option<&Replica> {
        self.by_slot(slot).filter(|group| group.leading())
    }

    /// The position and the state of the replica that has a pinned view. A view stays there, wherever the
    /// slots go.
    pub(super) fn holder_of(&self, view: &[u8]) -> Option<(usize, &Summary)> {
        let mut all = (0..self.len()).filter_map(|at| Some((at, self[at].summary()?)));
        all.find(|(_, state)| state.shows(view).is_some())
    }

    /// The groups that have keys: all but the shard manager's.
    pub(super) fn shards(&self) -> impl Iterator<Item = &Replica> {
        self.iter().filter(|group| group.id != MANAGER)
    }

    pub(super) fn leaders(&self) -> impl Iterator<Item = &Replica> {
        self.iter().filter(|group| group.leading())
    }

    pub(super) fn summaries(&self) -> impl Iterator<Item = &Summary> {
        self.iter().filter_map(Replica::summary)
    }

    /// Whether a replica has settings that are not in force yet.
    pub(crate) fn has_newer_policies(&self, eviction: &Eviction) -> bool {
        (self.summaries()).any(|state| state.catalog().version() > eviction.catalog_version())
    }

    /// The bytes that count against the memory limit. The file of a state that is loading can be several
    /// times its size in memory, so that estimate never makes a node full.
    pub(super) fn memory_bytes(&self, config: &Config) -> u64 {
        let loaded: u64 = self.summaries().map(Summary::memory_bytes).sum();
        let loading = self.iter().filter_map(|group| group.executor.loading());
        let all = loaded + loading.map(|loading| loading.bytes).sum::<u64>();
        let limit = config.memory_bytes_max.unwrap_or(u64::MAX);
        loaded.max(all.min(limit - limit / LOADING_ROOM_DIVISOR))
    }

    /// About the size of snapshots of all replicas.
    pub(super) fn logical_bytes(&self) -> u64 {
        (self.iter().map(|group| group.executor.logical_bytes())).sum()
    }

    pub(super) fn evictable_bytes(&self, eviction: &Eviction) -> u64 {
        (self.shards().map(|group| group.evictable_bytes(eviction))).sum()
    }

    /// The other nodes with a replica of a group here. A new replica knows its group's members only from the
    /// shard manager until it has a snapshot, while its primary already evicts for it.
    pub(super) fn neighbours(&self, env: &Env) -> BTreeSet<NodeId> {
        let mut nodes = BTreeSet::new();
        for group in self.iter() {
            nodes.extend(group.raft.nodes());
            nodes.extend(env.topology.nodes_of(group.id));
        }
        nodes.remove(&env.config.node);
        nodes
    }

    /// The shards whose state no local replica has, as the shard manager knows them. A new replica that still
    /// waits for the state knows less about its group than a node without a replica.
    pub(super) fn shards_elsewhere<'a>(
        &self,
        env: &'a Env,
    ) -> impl Iterator<Item = (&'a GroupId, &'a KnownShard)> {
        let has_state = |group: &Replica| group.executor.has_state();
        let known = env.topology.shards.iter();
        known.filter(move |(id, _)| !self.by_id(**id).is_some_and(has_state))
    }

    /// Locates a slot that no local group serves.
    pub(super) fn elsewhere(&self, slot: Slot, env: &Env, peers: &Peers) -> Elsewhere {
        let known = (self.summaries()).filter_map(|state| state.moves().whereabouts(slot));
        // The local logs do not know where later owners have moved the slot.
        let told = (env.cluster()).map_or(MoveId::ZERO, |cluster| cluster.brought_by(slot));
        let newest = known.max().filter(|(id, _)| *id >= told);
        let own = env.config.node;
        let mut others = self.shards_elsewhere(env);
        let node = match newest.map(|(_, whose)| whose) {
            Some(Whereabouts::Moving) => None,
            // If the new owner's primary is local, it has not applied the move yet, but soon will.
            Some(Whereabouts::At(group)) => peers.primary_of(group).filter(|node| *node != own),
            None => match others.find(|(_, shard)| shard.slots.contains(slot)) {
                Some((group, _)) => self.node_to_ask(*group, env, peers),
                None => return Elsewhere::Nowhere,
            },
        };
        node.map_or(Elsewhere::Unknown, Elsewhere::At)
    }

    /// The other node to ask about a shard. Without a known primary, any node with a replica knows more than
    /// this one. But if a local replica still lacks its state, the request waits for a primary.
    fn node_to_ask(&self, group: GroupId, env: &Env, peers: &Peers) -> Option<NodeId> {
        let primary = peers.primary_of(group);
        let member = || env.topology.nodes_of(group).next();
        let node = primary.or_else(|| member().filter(|_| self.by_id(group).is_none()));
        node.filter(|node| *node != env.config.node)
    }
}
