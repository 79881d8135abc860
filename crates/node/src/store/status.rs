//! Reports the condition of this node: its status to the operator, and its health to the front end.

use kvorum_base::{GroupId, NodeId};
use kvorum_front::{Front, Health, Observation, address};
use kvorum_manager::MANAGER;

use super::Store;
use crate::config::Member;
use crate::replica::Replica;
use crate::status::{GroupStatus, Status};

impl Store {
    pub(crate) fn status(&self, front: kvorum_front::Status) -> Status {
        let config = &self.env.config;
        let mut counters = self.shared.out.counters;
        let peers = &self.shared.peers;
        counters.connections_opened = front.clients_opened;
        counters.reads += front.counters.speculated_reads;
        counters.commands = front.counters.commands;
        counters.input_bytes = front.counters.input_bytes;
        counters.errors = front.errors;
        counters.frames_sent = peers.frames_sent;
        counters.deaf = front.deaf;
        counters.heartbeats_sent = peers.heartbeats_sent;
        let log = &self.shared.log;
        let status_of = |group: &Replica| {
            let status = group.status(config.tick_ms);
            let homes = status.lent.iter().map(|(home, _)| *home);
            let stuck = homes.filter(|home| !self.env.reaches_primary_of(GroupId(*home), peers));
            GroupStatus {
                log_bytes: log.bytes_since_snapshot(group.id),
                stuck_at: stuck.collect(),
                ..status
            }
        };
        Status {
            node: config.node,
            name: front.run_id.clone(),
            incarnation: log.incarnation(),
            port: front.port,
            front,
            uptime_ms: self.env.now_tick * config.tick_ms,
            lost: self.why_lost().or_else(|| self.why_suspended()),
            is_suspended: self.is_suspended(),
            unproven: peers.unproven(),
            stopping: self.stopping.is_some(),
            disk_full: self.is_disk_full(),
            disk_free_bytes: self.env.disk_space.free_bytes,
            disk_reserve_bytes: self.env.disk_space.reserve_bytes,
            is_memory_exhausted: self.env.is_memory_exhausted,
            evictable_bytes: self.groups.evictable_bytes(&self.shared.eviction),
            waits_for_room: self.manager.planner.wait_for_room(),
            verdict: self.manager.planner.verdict(),
            symptoms: self.env.symptoms(),
            last_damage: self.shared.out.last_damage.clone(),
            is_repairing: log.is_retiring()
                || self.scrubber.has_damaged_manifest
                || self
                    .groups
                    .iter()
                    .any(|group| group.snapshots.has_damaged_file()),
            log_bytes: log.bytes(),
            unsynced_bytes: log.pending_bytes() as u64,
            sync_outstanding_ticks: self.disk_watch.waiting_ticks(self.env.now_tick),
            memory_bytes_max: config.memory_bytes_max,
            last_snapshot_ms: self.last_snapshot.at.get(),
            snapshot_failed: self.last_snapshot.has_failed,
            batches: self.shared.out.batches.clone(),
            level_max: config.level_max,
            holds_upgrade: peers.holds_upgrade(),
            load: self.load.clone(),
            peers: peers.status(self.env.now_tick, config.tick_ms),
            counters,
            moves: (self.groups.leaders())
                .flat_map(|group| group.moves.status(&group.executor, &self.env))
                .collect(),
            manager: self.groups.by_id(MANAGER).map(status_of),
            groups: self.groups.shards().map(status_of).collect(),
            ranges: self.env.ranges.notes().cloned().collect(),
        }
    }

    pub(super) fn is_disk_full(&self) -> bool {
        let (log, disk_space) = (&self.shared.log, &self.env.disk_space);
        !log.writable() || log.lacks_room() || disk_space.is_short()
    }

    pub(crate) fn report_health(&self, front: &mut Front) {
        let (shared, config) = (&self.shared, &self.env.config);
        let every_ticks = u64::from(config.election_ticks_min).div_ceil(5);
        if !self.env.now_tick.is_multiple_of(every_ticks) {
            return;
        }
        let down_after_ms = self.env.silent_ticks_max() * config.tick_ms;
        let silent_ms =
            |node: NodeId| shared.peers.silent_ticks(node, self.env.now_tick) * config.tick_ms;
        let members = config.members.keys().copied();
        let (heard, down): (Vec<_>, Vec<_>) = (members.clone())
            .filter(|node| self.env.topology.has_replicas_on(*node))
            .partition(|node| silent_ms(*node) <= down_after_ms);
        let own = (self.env.cluster()).and_then(|cluster| cluster.nodes().get(&config.node));
        let health = if heard.len() < down.len() {
            Health::CutOff
        } else if !self.serving()
            || shared.peers.witness.is_suspended()
            || self.stopping.is_some()
            || own.is_none_or(|own| own.draining)
        {
            Health::Leaving
        } else {
            Health::Healthy
        };
        if health == Health::CutOff && self.env.now_tick.is_multiple_of(5 * every_ticks) {
            front.close_listening_links();
        }
        if !front.has_sentinel() {
            return;
        }
        let others = members.filter(|node| *node != config.node);
        let silent_ms = others.map(|node| (node, silent_ms(node))).collect();
        front.observe(Observation {
            health,
            silent_ms,
            voters: heard.into_iter().chain(down).collect(),
            down_after_ms,
        });
    }

    /// Once a second, tells the health check which nodes' client ports this node cannot connect to.
    pub(crate) fn watch_links(&mut self, front: &Front) {
        if !self.env.is_at_full_second() {
            return;
        }
        let (failed, members) = (front.failed_links(), &self.env.config.members);
        let has_failed = |member: &Member| failed.contains(&&*address(&member.host, member.port));
        let down = members.iter().filter(|(_, member)| has_failed(member));
        let down = Vec::from_iter(down.map(|(node, _)| *node));
        (self.env).watch_links(&down, &mut self.shared.peers, &mut self.shared.out);
    }
}
