//! Eviction over all replicas of a node: which node is full, and which primaries evict for it.

use std::collections::BTreeMap;

use kvorum_base::{NodeId, Prng, SlotSet};
use kvorum_front::Front;
use kvorum_shard::Summary;

use super::{Store, replica_of};
use crate::bugs;
use crate::eviction::usage::Use;
use crate::format::eviction::Hint;
use crate::limits::WEIGHING_TICKS;
use crate::replica::Replica;
use crate::replica::leader::eviction::Evictor;
use crate::replica::leader::eviction::pressure::Load;
use crate::replica::leader::eviction::victims::Plan;

impl Store {
    /// Whether a replica here has settings that are not in force yet.
    pub(crate) fn has_newer_policies(&self) -> bool {
        self.summaries()
            .any(|state| state.catalog().version() > self.shared.eviction.catalog_version())
    }

    /// Puts the newest policies in force.
    pub(crate) fn follow_policies(&mut self, front: &Front) {
        if !self.shared.eviction.follow(front, &self.env.config) {
            return;
        }
        for group in &mut self.groups {
            group.evictor = Evictor::default();
            group.count_uses(false, &self.env, &mut self.shared);
        }
    }

    pub(crate) fn hear_hint(&mut self, from: NodeId, hint: Hint) {
        let (eviction, now_tick) = (&mut self.shared.eviction, self.env.now_tick);
        match hint {
            Hint::KeysRead(hashes) => eviction.touch(&hashes, 0),
            Hint::Holdings(all) => drop(self.holdings.heard.insert(from, (now_tick, all))),
            Hint::ExpiryBacklog(group) => self.shared.backlogs.note(from, group, now_tick),
            Hint::UsageWanted(id) => {
                if eviction.is_on()
                    && let Some(group) = replica_of(&mut self.groups, id)
                {
                    let slots = SlotSet::clone(group.served());
                    group.evictor.send_usage(from, slots);
                }
            }
            Hint::Usage(id, cells) => {
                if let Some(usage) = eviction.usage_mut() {
                    for &(hash, idle_ticks, count) in &cells {
                        usage.learn(hash, Use { idle_ticks, count });
                    }
                }
                if let Some(group) = replica_of(&mut self.groups, id) {
                    group.evictor.hear_usage(&cells, eviction, now_tick);
                }
            }
        }
    }

    pub(crate) fn tick_eviction(&mut self) {
        self.tell_memory();
        self.report_backlogs();
        let keys = self.summaries().map(Summary::stored_len).sum();
        let (eviction, now_tick) = (&mut self.shared.eviction, self.env.now_tick);
        let Some(usage) = eviction.usage_mut() else {
            return;
        };
        usage.tick(keys);
        for group in &mut self.groups {
            (group.evictor).tell_reads(&group.raft, &mut self.shared.peers);
            if (now_tick + group.id.0).is_multiple_of(WEIGHING_TICKS) {
                let prng = &mut Prng::new(self.seed ^ now_tick);
                (group.evictor).weigh(group.executor.summary(), eviction, prng);
            }
        }
        self.tell_holdings();
        for group in &mut self.groups {
            let (peers, eviction) = (&mut self.shared.peers, &self.shared.eviction);
            let (raft, executor) = (&group.raft, &group.executor);
            group
                .evictor
                .tick_transfers(raft, executor, &self.env, peers, eviction);
        }
    }

    /// The loads of the nodes that have a limit, and share a group with this one.
    fn loads(&self) -> BTreeMap<NodeId, Load> {
        let (shared, mut loads) = (&self.shared, BTreeMap::<NodeId, Load>::new());
        for group in &self.groups {
            // A replica that loads its state may well have victims.
            let evictable =
                (group.evictable_bytes(&shared.eviction)).max(group.executor.loads_soon().into());
            for node in group.raft.membership().nodes.values() {
                let load = loads.entry(*node).or_default();
                load.used += group.executor.memory_bytes();
                load.coming += u64::from(group.leading()) * group.coming_bytes();
                load.evictable_here += evictable;
            }
        }
        loads.retain(|node, load| {
            (load.evictable, load.replicas) =
                (load.evictable_here, self.env.topology.replicas_on(*node));
            let told = self
                .holdings
                .heard
                .get(node)
                .into_iter()
                .flat_map(|(_, all)| all);
            for (_, bytes, evictable) in
                told.filter(|(id, ..)| self.group(*id).and_then(Replica::summary).is_none())
            {
                load.used += bytes;
                load.evictable += evictable;
            }
            load.limit = shared.peers.memory_at(*node).map_or(0, |(_, limit)| limit);
            load.limit > 0
        });
        loads
    }

    /// Whether a primary knows if eviction makes room for its writes. A new one may have a policy in entries
    /// that it has yet to apply, and measures its room only at the end of a turn.
    pub(crate) fn knows_room(&self, group: &Replica) -> bool {
        group.may_drive()
            && !self.has_newer_policies()
            && (!self.shared.eviction.is_on() || group.evictor.has_measured(&group.raft))
    }

    /// Has each primary here evict its share.
    pub(crate) fn make_room(&mut self) {
        for (at, node, load) in self.measure_room() {
            if !self.counts_expired(node) {
                self.evict(at, node, load);
            }
        }
    }

    /// Measures each primary's room. Returns the indexes in `groups` of the primaries that should evict, each
    /// with the full node and its load.
    pub(crate) fn measure_room(&mut self) -> Vec<(usize, NodeId, Load)> {
        self.note_backlogs();
        let mut full = Vec::new();
        if !self.shared.eviction.is_on() || !self.serving() {
            return full;
        }
        let loads = self.loads();
        for (at, group) in self.groups.iter_mut().enumerate() {
            if let Some((node, load)) =
                group
                    .evictor
                    .measure(&loads, &group.raft, &group.executor, &self.shared.peers)
            {
                full.push((at, node, load));
            }
        }
        full
    }

    /// Has a primary log its share of the victims for a full node.
    fn evict(&mut self, at: usize, node: NodeId, load: Load) {
        let (own, now_tick, eviction) =
            (&self.groups[at], self.env.now_tick, &self.shared.eviction);
        let own_bytes = own.evictable_bytes(eviction);
        if own.executor.is_away() || !self.shared.log.writable() || own_bytes == 0 {
            return;
        }
        let plan = own.evictor.needs_plan(now_tick).then(|| {
            let is_alone = own.evictor.is_stalled(now_tick)
                && !self.env.config.planted.has(bugs::STALLED_EVICTION_WAITS);
            let shares = |group: &&Replica| {
                group.id == own.id
                    || !is_alone
                        && group.raft.has_replica_on(node)
                        && group.raft.primary().is_some()
            };
            let shards = (self.shards().filter(shares))
                .filter_map(|group| Some((group.summary()?, group.id == own.id)));
            let (shards, own) = (Vec::from_iter(shards), (own_bytes, is_alone));
            Plan::new(&shards, load, own, eviction, (self.seed, now_tick))
        });
        let group = &mut self.groups[at];
        let (eviction, out) = (&self.shared.eviction, &mut self.shared.out);
        let (executor, batches) = (&mut group.executor, &mut group.requests.batches);
        group
            .evictor
            .evict((plan, load), executor, batches, &self.env, eviction, out);
    }

    /// Records the expiry backlogs of local replicas, also for the other replicas of their groups.
    fn note_backlogs(&mut self) {
        let (backlogs, now_tick) = (&mut self.shared.backlogs, self.env.now_tick);
        for group in
            (self.groups.iter()).filter(|group| group.executor.has_expiry_backlog(now_tick))
        {
            for node in group.raft.membership().nodes.values() {
                backlogs.note(*node, group.id, now_tick);
            }
        }
    }

    /// Reports the local expiry backlogs, and forgets old ones. Called every tick.
    fn report_backlogs(&mut self) {
        let now_tick = self.env.now_tick;
        self.shared.backlogs.forget_old(now_tick);
        let mut neighbours = None;
        for group in
            (self.groups.iter()).filter(|group| group.executor.has_expiry_backlog(now_tick))
        {
            for &node in &*neighbours.get_or_insert_with(|| self.neighbours()) {
                (self.shared.peers).send_hint(node, Hint::ExpiryBacklog(group.id));
            }
        }
    }

    /// Whether the load of a node counts expired data. As in `loads`, a local replica represents its group.
    fn counts_expired(&self, node: NodeId) -> bool {
        self.shared.backlogs.on(node).any(|id| {
            let here = self.group(id).filter(|group| group.executor.has_state());
            here.is_none_or(|group| group.executor.has_expiry_backlog(self.env.now_tick))
        })
    }
}
