//! Estimates the memory usage of other nodes. Each node sends a peer the sizes of the groups that it lacks.

use std::collections::BTreeMap;

use kvorum_base::NodeId;

use super::replicas::Replicas;
use crate::env::Env;
use crate::eviction::Eviction;
use crate::format::eviction::{Hint, Holding};
use crate::limits::{HOLDINGS_REPEATS, HOLDINGS_TICKS};
use crate::peers::Peers;
use crate::replica::Replica;
use crate::replica::leader::eviction::pressure::Load;

#[derive(Default, Debug)]
pub(super) struct Holdings {
    /// Each node's last report on the sizes of shards that have no replica here, and the tick it arrived.
    reports: BTreeMap<NodeId, (u64, Vec<Holding>)>,
    /// The tick and the group sizes of the last report sent to each node that shares a group with this one.
    reported: BTreeMap<NodeId, (u64, Vec<Holding>)>,
}

impl Holdings {
    pub(super) fn receive(&mut self, from: NodeId, holdings: Vec<Holding>, now_tick: u64) {
        self.reports.insert(from, (now_tick, holdings));
    }

    /// Tells each node that shares a group with this one the sizes of the local groups that it does not host.
    /// Its primaries need them to work out their share of the evictions when this node's memory is full.
    ///
    /// Reports may be lost, and a receiver forgets them after an election timeout. So unchanged sizes are
    /// repeated [`HOLDINGS_REPEATS`] times in that time.
    pub(super) fn report(
        &mut self,
        groups: &Replicas,
        env: &Env,
        eviction: &Eviction,
        peers: &mut Peers,
    ) {
        let now_tick = env.now_tick;
        if !now_tick.is_multiple_of(HOLDINGS_TICKS) {
            return;
        }
        let neighbours = groups.neighbours(env);
        let kept_ticks = u64::from(env.config.election_ticks_max);
        self.reports
            .retain(|_, (tick, _)| *tick + kept_ticks >= now_tick);
        self.reported.retain(|node, _| neighbours.contains(node));
        let sizes = |group: &Replica| {
            let bytes = group.executor.memory_bytes();
            (group.id, bytes, group.evictable_bytes(eviction))
        };
        let own: Vec<Holding> = groups.iter().map(sizes).collect();
        for node in neighbours {
            let unshared = (groups.iter().zip(&own))
                .filter(|(group, (_, bytes, _))| *bytes > 0 && !group.raft.has_replica_on(node));
            let holdings: Vec<Holding> = unshared.map(|(_, holding)| *holding).collect();
            let (told_tick, told) = self.reported.entry(node).or_default();
            let is_due =
                !holdings.is_empty() && now_tick >= *told_tick + kept_ticks / HOLDINGS_REPEATS;
            if is_due || holdings != *told {
                peers.send_hint(node, Hint::Holdings(holdings.clone()));
                (*told_tick, *told) = (now_tick, holdings);
            }
        }
    }

    /// Returns the memory load of each node that has a memory limit and shares a group with this one.
    pub(super) fn loads(
        &self,
        groups: &Replicas,
        env: &Env,
        eviction: &Eviction,
        peers: &Peers,
    ) -> BTreeMap<NodeId, Load> {
        let mut loads = BTreeMap::<NodeId, Load>::new();
        for group in groups.iter() {
            // Assume that a replica which is still loading has evictable keys.
            let evictable =
                (group.evictable_bytes(eviction)).max(group.executor.loads_soon().into());
            for node in group.raft.membership().nodes.values() {
                let load = loads.entry(*node).or_default();
                load.used += group.executor.memory_bytes();
                load.coming += u64::from(group.leading()) * group.coming_bytes();
                load.evictable_here += evictable;
            }
        }
        loads.retain(|node, load| {
            (load.evictable, load.replicas) =
                (load.evictable_here, env.topology.replicas_on(*node));
            let told = self.reports.get(node).into_iter().flat_map(|(_, all)| all);
            for (_, bytes, evictable) in
                told.filter(|(id, ..)| groups.by_id(*id).and_then(Replica::summary).is_none())
            {
                load.used += bytes;
                load.evictable += evictable;
            }
            load.limit = peers.memory_at(*node).map_or(0, |(_, limit)| limit);
            load.limit > 0
        });
        loads
    }
}
