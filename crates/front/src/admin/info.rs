//! INFO: the facts that Redis tools read, with the names they know.
//!
//! The lines about the process and its clients are the same at every port. For cluster clients the node adds
//! those of its own data. One-Redis clients get the totals of all nodes ([`crate::fanout`]).

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_base::ConnId;
use kvorum_kv::REDIS_VERSION;
use kvorum_kv::catalog::{FUNCTION_ROW, LIBRARY_ROW, rows_of};
use kvorum_kv::command::server::{MODULE_VERSION, MODULES};
use kvorum_kv::search::rows;
use kvorum_resp::Replies;

use crate::acl::Acl;
use crate::backend::local::Groups;
use crate::blocking::Blocking;
use crate::connection::client::Client;
use crate::context::Context;
use crate::env::Env;
use crate::event::PortMode;
use crate::fanout::Fanout;
use crate::info::{field, human, number};
use crate::info_lines;
use crate::pipeline::Pipelines;
use crate::pubsub::PubSub;
use crate::scripts::Scripts;
use crate::statistics::{self, Since};

/// The fields that cluster-wide INFO takes from the fullest node, which is the first to refuse writes.
const OF_FULLEST_NODE: [&str; 10] = [
    "used_memory",
    "used_memory_human",
    "used_memory_dataset",
    "used_memory_overhead",
    "mem_fragmentation_ratio",
    "mem_fragmentation_bytes",
    "mem_aof_buffer",
    "maxmemory",
    "maxmemory_human",
    "maxmemory_db_policies",
];

/// The sources of INFO's fields about data: this process's node, and the answers of the other nodes.
pub(crate) struct Nodes<'a> {
    pub(crate) env: &'a Env,
    pub(crate) fanout: &'a Fanout,
    /// The client whose request the other nodes have answered.
    pub(crate) conn: ConnId,
    pub(crate) groups: &'a dyn Groups,
}

impl Nodes<'_> {
    /// Returns true if INFO includes this section at this kind of port.
    pub(crate) fn shows(&self, section: &str, mode: PortMode) -> bool {
        match (section, mode) {
            ("Keyspace", PortMode::Redis) => self.keys().is_some(),
            ("Router", mode) => mode == PortMode::Redis,
            ("Raft", mode) => mode != PortMode::Redis,
            _ => true,
        }
    }

    /// Appends an INFO section: for all nodes if the port acts as a standalone Redis, or else for this node.
    pub(crate) fn put(&self, section: &str, mode: PortMode, text: &mut String) {
        match section {
            _ if mode != PortMode::Redis => {
                self.groups.info((mode, &self.env.process), section, text);
            }
            "Keyspace" => self.put_keyspace(text),
            "Memory" => {
                // Parsers want these fields, also from a router that reaches no node.
                let unknown = || {
                    "used_memory:0\nused_memory_human:0B\nmaxmemory:0\nmaxmemory_human:0B".into()
                };
                let node = self.fullest().unwrap_or_else(unknown);
                let policy = field(&node, "maxmemory_policy").unwrap_or("noeviction");
                info_lines!(text, "maxmemory_policy": policy);
                for name in OF_FULLEST_NODE {
                    if let Some(value) = field(&node, name) {
                        info_lines!(text, "{name}": value);
                    }
                }
            }
            "Persistence" => {
                let nodes = self.all(section);
                for name in ["rdb_last_bgsave_status", "aof_last_write_status"] {
                    let has_failed = nodes.iter().any(|node| field(node, name) == Some("err"));
                    info_lines!(text, "{name}": if has_failed { "err" } else { "ok" });
                }
                for name in ["rdb_saves", "aof_current_size", "aof_buffer_length"] {
                    let numbers = nodes.iter().map(|node| number(node, name));
                    info_lines!(text, "{name}": numbers.fold(0, u64::max));
                }
                // Every acknowledged write is already on disk.
                info_lines!(text,
                    "rdb_changes_since_last_save": 0,
                    "rdb_bgsave_in_progress": 0,
                    "rdb_last_save_time": self.env.wall.get() / 1000,
                );
            }
            "Stats" => {
                let [evicted, expired, hits, misses, installed] =
                    self.fanout.totals().with(&self.own(section));
                info_lines!(text,
                    "expired_keys": expired,
                    "evicted_keys": evicted,
                    "keyspace_hits": hits,
                    "keyspace_misses": misses,
                    "sync_full": installed,
                );
            }
            "Replication" => self.put_replication(text),
            _ => {}
        }
    }

    /// Appends the replication figures of the shard with the fewest followers. Their addresses are left out,
    /// or clients would send them reads of all keys.
    fn put_replication(&self, text: &mut String) {
        let mut primaries = self.all("Replication");
        primaries.retain(|node| number(node, "repl_backlog_active") == 1);
        let least = |name| primaries.iter().map(|node| number(node, name)).min();
        info_lines!(text,
            "role": "master",
            "connected_slaves": least("connected_slaves").unwrap_or(0),
            "repl_backlog_active": u8::from(!primaries.is_empty()),
            "repl_backlog_size": least("repl_backlog_size").unwrap_or(0),
            "master_repl_offset": 0,
        );
    }

    /// Appends each database's keys, and those with a TTL, which each node counts in the shards it leads.
    fn put_keyspace(&self, text: &mut String) {
        let (nodes, used) = (self.all("Keyspace"), self.keys().into_iter().flatten());
        for (database, &keys) in used.filter(|(_, keys)| **keys > 0) {
            let name = format!("db{database}");
            let counts = nodes.iter().filter_map(|node| {
                let mut pairs = field(node, &name)?.split(',');
                pairs.find_map(|pair| pair.strip_prefix("expires=")?.parse::<i64>().ok())
            });
            let expires = keys.min(counts.sum());
            info_lines!(text, "{name}": format!("keys={keys},expires={expires},avg_ttl=0"));
        }
    }

    /// Returns the number of keys in each database, if all slots were counted.
    fn keys(&self) -> Option<&BTreeMap<i64, i64>> {
        self.fanout.findings(self.conn)?.keys.as_ref()
    }

    /// Returns an INFO section for this node alone; empty at a router, which has no data.
    fn own(&self, section: &str) -> String {
        let mut text = String::new();
        self.put(section, PortMode::Primary, &mut text);
        text
    }

    /// Returns this section of INFO from each node that has answered, and from this one.
    fn all(&self, section: &str) -> Vec<Arc<str>> {
        let findings = self.fanout.findings(self.conn);
        let mut all = findings.map_or(Vec::new(), |found| found.infos.clone());
        all.extend(
            Some(self.own(section))
                .filter(|own| !own.is_empty())
                .map(Arc::from),
        );
        all
    }

    /// Returns the INFO of the node that uses the largest share of its memory limit.
    pub(super) fn fullest(&self) -> Option<Arc<str>> {
        self.all("Memory").into_iter().max_by_key(|node| {
            let (used, limit) = (number(node, "used_memory"), number(node, "maxmemory"));
            // Add 1 to `used`, so that among empty nodes the one with the lowest limit counts as fullest.
            (
                ((u128::from(used) + 1) << 48).checked_div(limit.into()),
                used,
            )
        })
    }
}

pub(super) fn port_for(env: &Env, client: &Client) -> u16 {
    let port = client.profile.local_address.rsplit(':').next();
    let port = port.filter(|_| client.profile.mode == PortMode::Redis);
    port.and_then(|port| port.parse().ok())
        .unwrap_or(env.config.port)
}

/// Appends the lines about this process to an INFO section. Every port shows them.
pub(crate) fn put_process(cx: &Context, section: &str, client: &Client, text: &mut String) {
    let (env, process) = (&cx.env, &cx.env.process);
    let commands = || cx.clients.statistics.commands(Since::Reset);
    let is_cluster = client.profile.mode != PortMode::Redis;
    let uptime_ms = env.now_tick * env.config.tick_ms;
    let seconds = |us: u64| format!("{}.{:06}", us / 1_000_000, us % 1_000_000);
    match section {
        "Server" => info_lines!(text,
            "redis_version": REDIS_VERSION,
            "server_name": "kvorum",
            "kvorum_version": env!("CARGO_PKG_VERSION"),
            "redis_mode": if is_cluster { "cluster" } else { "standalone" },
            "os": "Linux",
            "arch_bits": usize::BITS,
            "process_id": process.id,
            "run_id": env.config.run_id,
            "tcp_port": port_for(env, client),
            "uptime_in_seconds": uptime_ms / 1000,
            "uptime_in_days": uptime_ms / 86_400_000,
            "server_time_usec": env.wall.get() * 1000,
            "hz": 1000 / env.config.tick_ms,
            "configured_hz": 1000 / env.config.tick_ms,
            "io_threads_active": u8::from(process.has_threads),
        ),
        "Persistence" => info_lines!(text,
            "loading": u8::from(env.is_loading),
            "async_loading": 0,
            "aof_enabled": 1,
            // The log is never rewritten, and no write is answered before its sync.
            "aof_rewrite_in_progress": 0,
            "aof_rewrite_scheduled": 0,
            "aof_pending_rewrite": 0,
            "aof_last_rewrite_time_sec": -1,
            "aof_current_rewrite_time_sec": -1,
            "aof_last_bgrewrite_status": "ok",
            "aof_delayed_fsync": 0,
        ),
        "Replication" => info_lines!(text,
            "master_failover_state": "no-failover",
            "master_replid": env.config.run_id,
            "master_replid2": "0".repeat(40),
            "second_repl_offset": -1,
        ),
        "CPU" => info_lines!(text,
            "used_cpu_sys": seconds(process.cpu_system_us),
            "used_cpu_user": seconds(process.cpu_user_us),
            // The process never forks.
            "used_cpu_sys_children": seconds(0),
            "used_cpu_user_children": seconds(0),
        ),
        "Cluster" => info_lines!(text, "cluster_enabled": u8::from(is_cluster)),
        "Modules" => {
            for (name, _) in MODULES {
                let rest = "api=1,filters=0,usedby=[],using=[],options=[]";
                info_lines!(text, "module": format!("name={name},ver={MODULE_VERSION},{rest}"));
            }
        }
        "Search" => {
            let all = rows::all(&env.catalog);
            let indexes = all.filter(|(_, row)| rows::alias_in(row).is_none());
            info_lines!(text, "search_number_of_indexes": indexes.count());
        }
        "Commandstats" => statistics::put_commandstats(&commands(), text),
        "Errorstats" => cx.clients.statistics.put_errorstats(text),
        "Latencystats" => statistics::put_latencystats(&commands(), text),
        _ => {}
    }
}

pub(crate) fn put_memory(cx: &Context, scripts: &Scripts, text: &mut String) {
    let (process, peak) = (&cx.env.process, cx.env.rates.memory_bytes_peak);
    // `used_memory` may come from another, fuller node. Keep the reported peak at least as high.
    let peak = peak.max(number(text, "used_memory"));
    let rows = |kind| rows_of(cx.env.catalog.rows(), kind);
    let buffers = |of_links: bool| -> usize {
        let clients = cx
            .clients
            .iter()
            .filter(|client| client.is_link() == of_links);
        clients
            .map(|client| client.input_bytes() + client.connection.output_bytes())
            .sum()
    };
    info_lines!(text,
        "used_memory_rss": process.memory_bytes,
        "used_memory_rss_human": human(process.memory_bytes),
        "used_memory_peak": peak,
        "used_memory_peak_human": human(peak),
        "total_system_memory": process.machine_memory_bytes,
        "total_system_memory_human": human(process.machine_memory_bytes),
        "number_of_cached_scripts": scripts.len(),
        "used_memory_scripts": scripts.bytes(),
        "used_memory_scripts_eval": scripts.bytes(),
        "used_memory_functions": rows(LIBRARY_ROW).map(|(_, text)| text.len()).sum::<usize>(),
        "number_of_functions": rows(FUNCTION_ROW).count(),
        "number_of_libraries": rows(LIBRARY_ROW).count(),
        "mem_clients_normal": buffers(false),
        "mem_cluster_links": buffers(true),
    );
}

pub(crate) fn put_clients(cx: &Context, blocking: &Blocking, mode: PortMode, text: &mut String) {
    let most = |bytes: fn(&Client) -> usize| cx.clients.iter().map(bytes).fold(0, usize::max);
    info_lines!(text,
        "connected_clients": cx.clients.seen_at(mode).count(),
        "cluster_connections": 0,
        "maxclients": cx.env.process.connections_max,
        "client_recent_max_input_buffer": most(Client::input_bytes),
        "client_recent_max_output_buffer": most(Client::shown_output_bytes),
        "blocked_clients": cx.clients.held_count() as usize + match mode {
            PortMode::Redis => blocking.len(),
            _ => cx.dispatcher.wait_queues.len(),
        },
        "tracking_clients": cx.clients.tracked.clients(),
        "pubsub_clients": cx.clients.seen_at(mode).filter(|one| one.is_listening()).count(),
        "watching_clients": cx.clients.iter().filter(|one| one.is_watching()).count(),
        "clients_in_timeout_table": blocking.with_timeout(),
        "total_blocking_keys": blocking.keys(),
    );
}

pub(crate) fn put_stats(cx: &Context, pubsub: &PubSub, acl: &Acl, text: &mut String) {
    let [commands, input_bytes, output_bytes] = cx.env.rates.per_second;
    let [channels, patterns, of_shards] = pubsub.listeners().totals();
    let kilobytes = |bytes: u64| format!("{:.2}", bytes as f64 / 1024.0);
    info_lines!(text,
        "total_connections_received": cx.clients.opened,
        "total_commands_processed": cx.env.counters.commands,
        "local_reads": cx.env.counters.local_reads,
        "instantaneous_ops_per_sec": commands,
        "total_net_input_bytes": cx.env.counters.input_bytes,
        "total_net_output_bytes": cx.env.process.output_bytes,
        "instantaneous_input_kbps": kilobytes(input_bytes),
        "instantaneous_output_kbps": kilobytes(output_bytes),
        "rejected_connections": cx.env.process.connections_refused,
        "tracking_total_keys": cx.clients.tracked.keys(),
        "latest_fork_usec": 0,
        "migrate_cached_sockets": 0,
        "slave_expires_tracked_keys": 0,
        "pubsub_channels": channels,
        "pubsub_patterns": patterns,
        "pubsubshard_channels": of_shards,
        "total_error_replies": cx.clients.statistics.errors(),
        "total_reads_processed": cx.env.process.reads,
        "total_writes_processed": cx.env.process.writes,
        "eventloop_cycles": cx.env.process.turns,
        "client_output_buffer_limit_disconnections": cx.clients.overfull,
        "acl_access_denied_auth": acl.denied("auth"),
        "acl_access_denied_cmd": acl.denied("command"),
        "acl_access_denied_key": acl.denied("key"),
        "acl_access_denied_channel": acl.denied("channel"),
    );
}

pub(crate) fn put_router(cx: &Context, pipelines: &Pipelines, text: &mut String) {
    let (nodes, (requests, bytes)) = (cx.dispatcher.remote.status(), pipelines.waiting(cx));
    info_lines!(text,
        "nodes": nodes.len(),
        "slots_known": cx.dispatcher.remote.map.known(),
        "requests_waiting": requests,
        "request_bytes_waiting": bytes,
        "redirects": cx.env.counters.redirects,
        "requests_split": cx.env.counters.splits,
        "outcomes_unknown": cx.env.counters.unknown,
    );
    // kvorum's MapReduce jobs read INFO to discover the nodes, so list this node even if it is the only one.
    if let Some(address) = cx.dispatcher.remote.own_address() {
        info_lines!(text, "this_node": format!("address={address}"));
    }
    for (number, node) in nodes.iter().enumerate() {
        let (address, up, unanswered) = (&node.address, node.links_up, node.unanswered);
        let line = format!("address={address},links={up},unanswered={unanswered}");
        info_lines!(text, "node{number}": line);
    }
}

/// Answers MEMORY STATS with the figures that this process knows, under Redis' names.
pub(crate) fn memory_stats(
    cx: &Context,
    mode: PortMode,
    groups: &dyn Groups,
    replies: &mut Replies<'_>,
) {
    let (keys, dataset) = groups.dataset();
    let stats = [
        ("peak.allocated", cx.env.rates.memory_bytes_peak),
        ("total.allocated", cx.env.process.memory_bytes),
        ("keys.count", keys),
        ("keys.bytes-per-key", dataset / keys.max(1)),
        ("dataset.bytes", dataset),
    ];
    // At the port that presents the cluster as one Redis, omit the key figures, which cover only this node.
    let stats = match mode {
        PortMode::Redis => &stats[..2],
        _ => &stats[..],
    };
    replies.map(stats.len());
    for (name, value) in stats {
        replies.bulk(name.as_bytes());
        replies.integer(i64::try_from(*value).unwrap_or(i64::MAX));
    }
}
