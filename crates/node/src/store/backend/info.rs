//! `INFO` and `ROLE`: a node's report to cluster clients on its own data and replicas.

use std::collections::BTreeMap;

use kvorum_base::NodeId;
use kvorum_front::{PortMode, Process, human, info_lines};
use kvorum_resp::Replies;

use crate::config::{Config, Member};
use crate::limits::LOG_CACHE_BYTES;
use crate::replica::Replica;
use crate::status::{FollowerStatus, GroupStatus};
use crate::store::Store;
use crate::store::replicas::Replicas;

impl Store {
    pub(super) fn put_info(
        &self,
        mode: PortMode,
        process: &Process,
        section: &str,
        text: &mut String,
    ) {
        let (config, counters) = (&self.env.config, &self.shared.out.counters);
        let snapshot = &self.last_snapshot;
        let groups = || {
            self.groups
                .shards()
                .map(|group| group.status(config.tick_ms))
        };
        let lookups = || self.groups.summaries().map(|state| state.lookups());
        let (dataset, resident) = (self.groups.memory_bytes(config), process.memory_bytes);
        match section {
            "Memory" => info_lines!(text,
                "used_memory": dataset,
                "used_memory_human": human(dataset),
                "used_memory_dataset": dataset,
                // Everything but the dataset: buffers, the log and allocator overhead.
                "used_memory_overhead": resident.saturating_sub(dataset),
                "mem_fragmentation_ratio": format!("{:.2}", resident as f64 / dataset.max(1) as f64),
                "mem_fragmentation_bytes": resident.saturating_sub(dataset),
                "mem_aof_buffer": self.shared.log.pending_bytes(),
                "maxmemory": config.memory_bytes_max.unwrap_or(0),
                "maxmemory_policy": self.shared.eviction.policies.default,
                "maxmemory_db_policies": self.shared.eviction.policies.databases,
                "maxmemory_human": human(config.memory_bytes_max.unwrap_or(0)),
            ),
            "Persistence" => info_lines!(text,
                "rdb_changes_since_last_save": counters.commands_applied - snapshot.commands,
                "rdb_bgsave_in_progress": u8::from(groups().any(|group| group.snapshot_running)),
                "rdb_last_save_time": snapshot.at.get() / 1000,
                "rdb_last_bgsave_status": if snapshot.has_failed { "err" } else { "ok" },
                "aof_last_write_status": if self.is_disk_full() { "err" } else { "ok" },
                "rdb_saves": counters.snapshots_stored,
                "aof_current_size": self.shared.log.bytes(),
                "aof_buffer_length": self.shared.log.pending_bytes(),
            ),
            "Stats" => info_lines!(text,
                "expired_keys": counters.expired_keys,
                "expired_keys_as_primary": counters.expired_as_primary,
                "evicted_keys": counters.evicted_keys,
                "evicted_keys_as_primary": counters.evicted_as_primary,
                "sync_full": counters.snapshots_installed,
                "keyspace_hits": lookups().map(|(hits, _)| hits).sum::<u64>(),
                "keyspace_misses": lookups().map(|(_, misses)| misses).sum::<u64>(),
            ),
            "Replication" => replication(self, mode, text),
            "Keyspace" => keyspace(&self.groups, text),
            "Raft" => {
                info_lines!(text, "node_id": config.node, "groups": self.groups.shards().count());
                for (id, line) in groups().map(|group| (group.group, group_line(&group))) {
                    info_lines!(text, "group{id}": line);
                }
            }
            _ => {}
        }
    }
}

/// Returns the primary and applied index of the first shard followed here; `None` unless on the replica port.
fn followed<'a>(
    groups: &Replicas,
    mode: PortMode,
    config: &'a Config,
) -> Option<(&'a Member, u64)> {
    let mut shards = groups.shards().filter(|_| mode == PortMode::Replica);
    let group = shards.find(|group| group.follows(config.node))?;
    let primary = config.members.get(&group.raft.primary()?)?;
    Some((primary, group.summary()?.applied().get()))
}

/// Returns the applied index and the live followers of the shard led here that has the fewest of them.
fn led(store: &Store) -> Option<(u64, Vec<(&Member, FollowerStatus)>)> {
    let (config, failed) = (&store.env.config, store.failed_nodes());
    let with_member = |follower: FollowerStatus| {
        let node = NodeId(follower.node);
        let member = config
            .members
            .get(&node)
            .filter(|_| !failed.contains(&node));
        Some((member?, follower))
    };
    let led = store.groups.shards().filter(|group| group.leading());
    let led = led.map(|group| {
        let status = group.status(config.tick_ms);
        let followers = status.followers.into_iter().filter_map(with_member);
        (status.applied, Vec::from_iter(followers))
    });
    led.min_by_key(|(_, followers)| followers.len())
}

fn replication(store: &Store, mode: PortMode, text: &mut String) {
    let (groups, config) = (&store.groups, &store.env.config);
    if let Some((primary, applied)) = followed(groups, mode, config) {
        return info_lines!(text,
            "role": "slave",
            "master_host": primary.host,
            "master_port": primary.port,
            "master_link_status": "up",
            "master_last_io_seconds_ago": 0,
            "master_sync_in_progress": 0,
            "slave_repl_offset": applied,
            "slave_priority": 100,
            "slave_read_only": 1,
            "connected_slaves": 0,
            "master_repl_offset": applied,
        );
    }
    let (_, followers) = led(store).unwrap_or_default();
    let applied = (groups.shards()).map(|group| group.status(config.tick_ms).applied);
    info_lines!(text,
        "role": "master",
        "connected_slaves": followers.len(),
        "repl_backlog_active": u8::from(groups.shards().any(Replica::leading)),
        "repl_backlog_size": LOG_CACHE_BYTES,
        "master_repl_offset": applied.fold(0, u64::max),
    );
    for (number, (Member { host, port, .. }, follower)) in followers.iter().enumerate() {
        let offset = follower.matched;
        let lag = follower.silent_ms / 1000;
        let line = format!("ip={host},port={port},state=online,offset={offset},lag={lag}");
        info_lines!(text, "slave{number}": line);
    }
}

/// Answers `ROLE`: `master` with the followers of a shard led here, or `slave` on the replica port.
pub(super) fn role(store: &Store, mode: PortMode, replies: &mut Replies<'_>) {
    if let Some((primary, applied)) = followed(&store.groups, mode, &store.env.config) {
        replies.array(5);
        replies.bulk(b"slave");
        replies.bulk(primary.host.as_bytes());
        replies.integer(primary.port.into());
        replies.bulk(b"connected");
        return replies.integer(applied as i64);
    }
    let (applied, followers) = led(store).unwrap_or_default();
    replies.array(3);
    replies.bulk(b"master");
    replies.integer(applied as i64);
    replies.array(followers.len());
    for (member, follower) in followers {
        replies.array(3);
        replies.bulk(member.host.as_bytes());
        replies.bulk(member.port.to_string().as_bytes());
        replies.bulk(follower.matched.to_string().as_bytes());
    }
}

fn keyspace(groups: &Replicas, text: &mut String) {
    let led = groups.shards().filter(|group| group.leading());
    let led = Vec::from_iter(led.filter_map(Replica::summary));
    let mut databases = BTreeMap::<u8, u64>::new();
    for (database, keys) in led.iter().flat_map(|state| state.other_databases()) {
        *databases.entry(database).or_default() += keys;
    }
    let all: u64 = led.iter().map(|state| state.len()).sum();
    databases.insert(0, all.saturating_sub(databases.values().sum()));
    for (database, keys) in databases.into_iter().filter(|(_, keys)| *keys > 0) {
        let counts = led
            .iter()
            .map(|state| state.residents()[usize::from(database)]);
        let expires = keys.min(counts.map(|(_, expiring)| expiring).sum());
        info_lines!(text, "db{database}": format!("keys={keys},expires={expires},avg_ttl=0"));
    }
}

fn group_line(group: &GroupStatus) -> String {
    let leader = group
        .primary
        .map_or("none".to_owned(), |node| node.to_string());
    format!(
        "replica={},role={},primary={leader},term={},commit={},applied={},last={}",
        group.replica, group.role, group.term, group.commit, group.applied, group.last
    )
}
