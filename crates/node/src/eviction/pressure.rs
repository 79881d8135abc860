//! How full the nodes are: how much each primary evicts, and when its writes wait.
//!
//! A primary works out the load of every node that has one of its replicas. For that it takes the sizes of
//! its own replicas where it can, and reports only for the other groups. A follower that lags would
//! otherwise ask again and again for room that was already made.
//!
//! Eviction begins a little below the limit, and counts the writes that are on their way. If writes are
//! faster, they wait. They get `OOM` only when a full node has nothing to evict.

use std::collections::BTreeMap;

use kvorum_base::NodeId;
use kvorum_kv::Rule;
use kvorum_shard::Summary;

use crate::group::Group;
use crate::limits::{EVICTION_MARGIN_BYTES_MAX, EVICTION_MARGIN_DIVISOR, WRITE_GROWTH_MAX};
use crate::store::Store;

/// The bytes of one node.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Load {
    pub(super) limit: u64,
    pub(super) used: u64,
    replicas: u64,
    /// Of the writes that primaries here have taken.
    coming: u64,
    pub(super) evictable: u64,
    /// Of the groups that have a replica here too.
    pub(super) evictable_here: u64,
}

/// The load of a group's fullest node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Room {
    load: Load,
    /// A node is nearly out of memory, whatever its data counts for.
    is_blocked: bool,
}

impl Load {
    fn margin(self) -> u64 {
        (self.limit / EVICTION_MARGIN_DIVISOR).min(EVICTION_MARGIN_BYTES_MAX)
    }

    /// By how much it is above the mark at which eviction begins. Writes on their way count only a little:
    /// they may replace data.
    fn excess(self) -> i128 {
        i128::from(self.used) + i128::from(self.coming.min(2 * self.margin()) + self.margin())
            - i128::from(self.limit)
    }
}

impl Room {
    /// Whether a group may take another write.
    #[inline]
    pub(crate) fn takes_more(self, group: &Group) -> bool {
        !self.is_blocked
            && self.load.used + group.coming_bytes()
                < self.load.limit.saturating_add(2 * self.load.margin())
    }

    /// By how much the group may grow with an entry of so many bytes. Only commands that make far more data
    /// than they carry reach this.
    pub(crate) fn growth_max(self, group: &Group, entry_bytes: u64) -> u64 {
        let Load {
            limit,
            used,
            evictable,
            replicas,
            ..
        } = self.load;
        limit.saturating_sub(used.saturating_sub(evictable / 2)) / replicas
            + group.admitted_growth(entry_bytes)
    }
}

impl Group {
    /// The most logical bytes that plain writes add, up to and with an entry of so many bytes.
    pub(crate) fn admitted_growth(&self, entry_bytes: u64) -> u64 {
        WRITE_GROWTH_MAX * (self.coming_bytes() + entry_bytes)
    }

    #[inline]
    fn coming_bytes(&self) -> u64 {
        let unapplied = self.batches.unproposed_bytes() + self.raft.uncommitted_bytes();
        (unapplied + self.transactions.requests.bytes() + self.raft.unapplied_bytes()) as u64
    }

    pub(super) fn has_replica_on(&self, node: NodeId) -> bool {
        self.raft
            .membership()
            .nodes
            .values()
            .any(|own| *own == node)
    }
}

impl Store {
    /// The loads of the nodes that have a limit, and share a group with this one.
    fn loads(&self) -> BTreeMap<NodeId, Load> {
        let (shared, mut loads) = (&self.shared, BTreeMap::<NodeId, Load>::new());
        for group in &self.groups {
            // A replica that loads its state may well have victims.
            let evictable = shared
                .eviction
                .evictable_bytes(group)
                .max(group.executor.is_loading().into());
            for node in group.raft.membership().nodes.values() {
                let load = loads.entry(*node).or_default();
                // Such a replica knows only the size of an old file.
                load.used += group.summary().map_or(0, Summary::logical_bytes);
                load.coming += if group.leading() {
                    group.coming_bytes()
                } else {
                    0
                };
                load.evictable_here += evictable;
            }
        }
        loads.retain(|node, load| {
            (load.evictable, load.replicas) =
                (load.evictable_here, shared.topology.replicas_on(*node));
            let told = shared
                .eviction
                .holdings
                .get(node)
                .into_iter()
                .flat_map(|(_, all)| all);
            for (_, bytes, evictable) in
                told.filter(|(id, ..)| self.group(*id).and_then(Group::summary).is_none())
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
    pub(crate) fn knows_room(&self, group: &Group) -> bool {
        group.may_drive()
            && !self.has_newer_policies()
            && (!self.shared.eviction.is_on() || group.evicting.measured_term == group.raft.term())
    }

    /// Has each primary here evict its share.
    pub(crate) fn make_room(&mut self) {
        for (at, node, load) in self.measure_room() {
            if !self.counts_expired(node) {
                self.evict(at, (node, load), load.excess() as u64 + load.margin() / 4);
            }
        }
    }

    /// Notes how much room each primary has. Gives the places of those that should evict, and for which node.
    pub(crate) fn measure_room(&mut self) -> Vec<(usize, NodeId, Load)> {
        self.note_backlogs();
        let mut full = Vec::new();
        if !self.shared.eviction.is_on() || !self.serving() {
            return full;
        }
        let loads = self.loads();
        for (at, group) in self.groups.iter_mut().enumerate() {
            if group.leading() {
                group.evicting.measured_term = group.raft.term();
            }
            if !group.leading()
                || group
                    .summary()
                    .is_none_or(|state| !state.follows(Rule::Eviction))
            {
                group.evicting.room = None;
                continue;
            }
            let own = || {
                group
                    .raft
                    .membership()
                    .nodes
                    .values()
                    .filter_map(|node| Some((*node, *loads.get(node)?)))
            };
            let is_stuck =
                |load: Load| load.evictable == 0 && load.used + load.margin() >= load.limit;
            let fullest = own()
                .filter(|(_, load)| !is_stuck(*load))
                .max_by_key(|(_, load)| load.excess());
            let lacks_room = |node| self.shared.peers.room_at(node) == Some(0);
            let can_make_room = !own()
                .any(|(node, load)| is_stuck(load) || load.evictable == 0 && lacks_room(node));
            let is_blocked = own().any(|(node, _)| lacks_room(node));
            group.evicting.room = fullest
                .filter(|_| can_make_room)
                .map(|(_, load)| Room { load, is_blocked });
            group
                .evicting
                .stall
                .take_if(|_| fullest.is_none_or(|(_, load)| load.used < load.limit));
            if let Some((node, load)) =
                fullest.filter(|(_, load)| load.excess() > 0 && load.evictable_here > 0)
            {
                full.push((at, node, load));
            }
        }
        full
    }
}
