//! INFO: the facts that Redis tools read, with the names they know.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use kvorum_base::NodeId;
use kvorum_clients::figures::{self, human};
use kvorum_kv::REDIS_VERSION;
use kvorum_resp::Replies;

use crate::config::Member;
use crate::limits::LOG_CACHE_BYTES;
use crate::status::{GroupStatus, Status};

/// The sections, in order, and whether plain INFO shows them.
const SECTIONS: &[(&str, bool)] = &[
    ("server", true),
    ("clients", true),
    ("memory", true),
    ("persistence", true),
    ("stats", true),
    ("replication", true),
    ("cpu", true),
    ("modules", true),
    ("commandstats", false),
    ("errorstats", true),
    ("latencystats", false),
    ("cluster", true),
    ("keyspace", true),
    ("raft", true),
];

/// The nodes of the cluster, and where they are.
type Members = BTreeMap<NodeId, Member>;

/// The text of INFO for these section names; none means the default ones. At the port for replicas, `primary`
/// is where the primary of what it answers for is.
pub(crate) fn info(
    status: &Status,
    members: &Members,
    primary: Option<(&Member, u64)>,
    wanted: &[String],
) -> String {
    let all = wanted
        .iter()
        .any(|name| name == "all" || name == "everything");
    let default = wanted.is_empty() || wanted.iter().any(|name| name == "default");
    let mut text = String::new();
    for (section, in_default) in SECTIONS {
        let named = wanted.iter().any(|name| name == section);
        if !(named || all || (default && *in_default)) {
            continue;
        }
        if !text.is_empty() {
            text.push_str("\r\n");
        }
        match (*section, primary) {
            ("replication", Some((primary, applied))) => {
                replica_replication(status, primary, applied, &mut text);
            }
            ("replication", None) => replication(status, members, &mut text),
            _ => write_section(status, section, &mut text),
        }
    }
    text
}

fn write_section(status: &Status, section: &str, text: &mut String) {
    match section {
        "server" => server(status, text),
        "clients" => clients(status, text),
        "memory" => memory(status, text),
        "persistence" => persistence(status, text),
        "stats" => stats(status, text),
        "cpu" => cpu(status, text),
        "modules" => text.push_str("# Modules\r\n"),
        "commandstats" => figures::put_commandstats(&status.commands, text),
        "errorstats" => figures::put_errorstats(&status.refusals, text),
        "latencystats" => figures::put_latencystats(&status.commands, text),
        "cluster" => text.push_str("# Cluster\r\ncluster_enabled:1\r\n"),
        "keyspace" => keyspace(status, text),
        "raft" => raft(status, text),
        other => unreachable!("no section {other}"),
    }
}

/// Writes `name:value` lines.
macro_rules! lines {
    ($text:expr, $title:literal, $($name:literal: $value:expr),* $(,)?) => {
        $text.push_str(concat!("# ", $title, "\r\n"));
        $(let _ = write!($text, concat!($name, ":{}\r\n"), $value);)*
    };
}

fn server(status: &Status, text: &mut String) {
    lines!(text, "Server",
        "redis_version": REDIS_VERSION,
        "server_name": "kvorum",
        "kvorum_version": env!("CARGO_PKG_VERSION"),
        "redis_mode": "cluster",
        "os": "Linux",
        "arch_bits": usize::BITS,
        "process_id": status.process.id,
        "run_id": status.name,
        "tcp_port": status.port,
        "uptime_in_seconds": status.uptime_ms / 1000,
        "uptime_in_days": status.uptime_ms / 86_400_000,
        "io_threads_active": 0,
    );
}

fn clients(status: &Status, text: &mut String) {
    lines!(text, "Clients",
        "connected_clients": status.connections,
        "cluster_connections": 0,
        "maxclients": status.process.connections_max,
        "client_recent_max_input_buffer": status.buffers.0,
        "client_recent_max_output_buffer": status.buffers.1,
        "blocked_clients": status.held + status.blocked,
        "tracking_clients": 0,
    );
}

fn memory(status: &Status, text: &mut String) {
    let (dataset, resident) = (dataset_bytes(status), status.process.memory_bytes);
    // Of what is used, the rest is for buffers, the log and the allocator.
    let overhead = resident.saturating_sub(dataset);
    let ratio = resident as f64 / dataset.max(1) as f64;
    lines!(text, "Memory",
        "used_memory": dataset,
        "used_memory_human": human(dataset),
        "used_memory_rss": resident,
        "used_memory_rss_human": human(resident),
        "used_memory_peak": status.rates.memory_bytes_peak,
        "used_memory_peak_human": human(status.rates.memory_bytes_peak),
        "used_memory_dataset": dataset,
        "used_memory_overhead": overhead,
        "total_system_memory": status.process.machine_memory_bytes,
        "total_system_memory_human": human(status.process.machine_memory_bytes),
        "mem_fragmentation_ratio": format_args!("{ratio:.2}"),
        "maxmemory": status.memory_bytes_max.unwrap_or(0),
        "maxmemory_human": human(status.memory_bytes_max.unwrap_or(0)),
        "maxmemory_policy": "noeviction",
        "number_of_cached_scripts": 0,
    );
}

/// The bytes that the limit on memory is judged by.
fn dataset_bytes(status: &Status) -> u64 {
    status.groups.iter().map(|group| group.logical_bytes).sum()
}

/// MEMORY STATS: what is known of it, by the names of Redis.
pub(crate) fn memory_stats(status: &Status, replies: &mut Replies<'_>) {
    let dataset = dataset_bytes(status);
    let keys: u64 = status.groups.iter().map(|group| group.keys).sum();
    let stats = [
        ("peak.allocated", status.rates.memory_bytes_peak),
        ("total.allocated", status.process.memory_bytes),
        ("keys.count", keys),
        ("keys.bytes-per-key", dataset / keys.max(1)),
        ("dataset.bytes", dataset),
    ];
    replies.map(stats.len());
    for (name, value) in stats {
        replies.bulk(name.as_bytes());
        replies.integer(i64::try_from(value).unwrap_or(i64::MAX));
    }
}

fn persistence(status: &Status, text: &mut String) {
    let running = status.groups.iter().any(|group| group.snapshot_running);
    let changes = status.counters.commands_applied - status.rates.commands_in_snapshot;
    lines!(text, "Persistence",
        "loading": 0,
        "async_loading": 0,
        "rdb_changes_since_last_save": changes,
        "rdb_bgsave_in_progress": u8::from(running),
        "rdb_last_save_time": status.last_snapshot_ms / 1000,
        "rdb_last_bgsave_status": if status.snapshot_failed { "err" } else { "ok" },
        "aof_enabled": 1,
        "aof_last_write_status": if status.disk_full { "err" } else { "ok" },
        "aof_delayed_fsync": 0,
    );
}

fn stats(status: &Status, text: &mut String) {
    let (counters, rates) = (&status.counters, &status.rates);
    let kilobytes = |bytes: u64| format!("{:.2}", bytes as f64 / 1024.0);
    let lookups = status.groups.iter().map(|group| group.lookups);
    let (hits, misses) = lookups.fold((0, 0), |sum, more| (sum.0 + more.0, sum.1 + more.1));
    lines!(text, "Stats",
        "total_connections_received": counters.connections_opened,
        "total_commands_processed": counters.commands,
        "instantaneous_ops_per_sec": status.commands_per_second,
        "total_net_input_bytes": counters.input_bytes,
        "total_net_output_bytes": status.process.output_bytes,
        "instantaneous_input_kbps": kilobytes(rates.input_bytes_per_second),
        "instantaneous_output_kbps": kilobytes(rates.output_bytes_per_second),
        "rejected_connections": status.process.connections_refused,
        "expired_keys": counters.expired_keys,
        "evicted_keys": 0,
        "keyspace_hits": hits,
        "keyspace_misses": misses,
        "latest_fork_usec": 0,
        "pubsub_channels": status.listened[0],
        "pubsub_patterns": status.listened[1],
        "pubsubshard_channels": status.listened[2],
        "total_error_replies": counters.errors,
    );
}

fn replication(status: &Status, members: &Members, text: &mut String) {
    /// Ticks of 10 ms are what every configuration uses; nothing is decided by these figures.
    const TICKS_PER_SECOND: u64 = 100;
    let led = status.groups.iter().find(|group| group.leading);
    let offset = status
        .groups
        .iter()
        .map(|group| group.applied)
        .max()
        .unwrap_or(0);
    lines!(text, "Replication",
        "role": "master",
        "connected_slaves": led.map_or(0, |group| group.followers.len()),
        "repl_backlog_active": u8::from(led.is_some()),
        "repl_backlog_size": LOG_CACHE_BYTES,
        "master_failover_state": "no-failover",
        "master_replid": status.name,
        "master_replid2": "0000000000000000000000000000000000000000",
        "master_repl_offset": offset,
        "second_repl_offset": -1,
    );
    let followers = led.map_or(&[][..], |group| &group.followers);
    for (number, follower) in followers.iter().enumerate() {
        let Some(Member { host, port, .. }) = members.get(&follower.node) else {
            continue;
        };
        let (offset, lag) = (follower.matched, follower.silent_ticks / TICKS_PER_SECOND);
        let _ = write!(
            text,
            "slave{number}:ip={host},port={port},state=online,offset={offset},lag={lag}\r\n"
        );
    }
}

fn replica_replication(status: &Status, primary: &Member, applied: u64, text: &mut String) {
    lines!(text, "Replication",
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
        "master_replid": status.name,
        "master_replid2": "0000000000000000000000000000000000000000",
        "master_repl_offset": applied,
        "second_repl_offset": -1,
    );
}

fn cpu(status: &Status, text: &mut String) {
    let seconds = |us: u64| format!("{}.{:06}", us / 1_000_000, us % 1_000_000);
    lines!(text, "CPU",
        "used_cpu_sys": seconds(status.process.cpu_system_us),
        "used_cpu_user": seconds(status.process.cpu_user_us),
    );
}

fn keyspace(status: &Status, text: &mut String) {
    text.push_str("# Keyspace\r\n");
    let led = || status.groups.iter().filter(|group| group.leading);
    let keys: u64 = led().map(|group| group.keys).sum();
    let expires: u64 = led().map(|group| group.expiring_keys).sum();
    let mut others = BTreeMap::<u8, u64>::new();
    for (database, keys) in led().flat_map(|group| &group.other_databases) {
        *others.entry(*database).or_default() += keys;
    }
    let keys = keys.saturating_sub(others.values().sum());
    if keys > 0 {
        // Deadlines are not counted by database.
        let _ = write!(text, "db0:keys={keys},expires={expires},avg_ttl=0\r\n");
    }
    for (database, keys) in others {
        let _ = write!(text, "db{database}:keys={keys},expires=0,avg_ttl=0\r\n");
    }
}

fn raft(status: &Status, text: &mut String) {
    lines!(text, "Raft", "node_id": status.node, "groups": status.groups.len());
    for group in &status.groups {
        let _ = write!(text, "group{}:{}\r\n", group.group, group_line(group));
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
