//! INFO: the facts that Redis tools read, with the names they know.
//!
//! The lines about the process and its clients are the same at every port. For cluster clients the node adds
//! those of its own data. One-Redis clients get what all nodes have together ([`crate::route::survey`]).

use std::fmt::{Display, Write as _};

use kvorum_kv::REDIS_VERSION;
use kvorum_resp::{Args, Replies};

use crate::client::Client;
use crate::requests::Call;
use crate::{Door, Front, Groups, statistics};

/// The sections, in order, and whether plain INFO shows them.
const SECTIONS: &[(&str, bool)] = &[
    ("Server", true),
    ("Clients", true),
    ("Memory", true),
    ("Persistence", true),
    ("Stats", true),
    ("Replication", true),
    ("CPU", true),
    ("Modules", true),
    ("Commandstats", false),
    ("Errorstats", true),
    ("Latencystats", false),
    ("Cluster", true),
    ("Keyspace", true),
    ("Raft", true),
    ("Router", true),
];

/// The sections that a request wants, in their order.
pub(crate) fn sections(args: Args<'_>) -> impl Iterator<Item = &'static str> {
    let names: Vec<_> = (1..args.len()).filter_map(|at| args.keyword(at)).collect();
    let has = move |name: &str| names.contains(&name.to_ascii_lowercase().into_bytes());
    let all = has("all") || has("everything");
    let default = args.len() == 1 || has("default");
    let is_wanted =
        move |(name, in_default): &&(&str, bool)| all || has(name) || default && *in_default;
    SECTIONS.iter().filter(is_wanted).map(|(name, _)| *name)
}

/// Appends `name:value` lines; see [`crate::info_lines`].
pub fn put_lines(text: &mut String, lines: &[(&str, &dyn Display)]) {
    for (name, value) in lines {
        let _ = write!(text, "{name}:{value}\r\n");
    }
}

/// Appends `name: value` pairs to a text, as lines of INFO.
#[macro_export]
macro_rules! info_lines {
    ($text:expr, $($name:literal: $value:expr),* $(,)?) => {
        $crate::put_lines($text, &[$((&format!($name), &$value)),*])
    };
}

/// The value of a line.
pub(crate) fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}

/// The number in a line; 0 if there is none.
pub(crate) fn number(text: &str, name: &str) -> u64 {
    field(text, name).map_or(0, |value| value.parse().unwrap_or(0))
}

/// Bytes as people read them, in Redis' way.
#[must_use]
pub fn human(bytes: u64) -> String {
    const UNITS: [char; 5] = ['K', 'M', 'G', 'T', 'P'];
    if bytes < 1024 {
        return format!("{bytes}B");
    }
    let mut size = bytes as f64 / 1024.0;
    let mut unit = 0;
    while size >= 1024.0 && unit + 1 < UNITS.len() {
        size /= 1024.0;
        unit += 1;
    }
    format!("{size:.2}{}", UNITS[unit])
}

impl Front {
    /// The text of INFO.
    pub(crate) fn info(&self, call: &Call<'_>, groups: &dyn Groups) -> String {
        let client = &self.clients[call.asked.conn];
        let findings = client.findings.as_ref();
        let keys = findings.and_then(|found| found.keys.as_ref());
        let is_shown = |section: &&str| match (*section, call.door) {
            ("Keyspace", Door::Redis) => keys.is_some(),
            ("Router", door) => door == Door::Redis,
            ("Raft", door) => door != Door::Redis,
            _ => true,
        };
        let texts = sections(call.args).filter(is_shown).map(|section| {
            let mut text = format!("# {section}\r\n");
            match call.door {
                Door::Redis if section == "Keyspace" => {
                    // Deadlines are not asked for: parsers want the fields.
                    for (database, keys) in keys.into_iter().flatten().filter(|(_, keys)| **keys > 0) {
                        info_lines!(&mut text, "db{database}": format!("keys={keys},expires=0,avg_ttl=0"));
                    }
                }
                Door::Redis => self.of_one_redis(section, groups, &mut text),
                door => groups.info((door, &self.process), section, &mut text),
            }
            self.of_process(section, client, &mut text);
            self.of_clients(section, call.door, &mut text);
            text
        });
        texts.collect::<Vec<_>>().join("\r\n")
    }

    /// The port that a client takes for the server's.
    pub(crate) fn port_for(&self, client: &Client) -> u16 {
        let port = client.profile.local_address.rsplit(':').next();
        let port = port.filter(|_| client.profile.door == Door::Redis);
        port.and_then(|port| port.parse().ok())
            .unwrap_or(self.config.port)
    }

    fn of_process(&self, section: &str, client: &Client, text: &mut String) {
        let (process, peak) = (&self.process, self.rates.memory_bytes_peak);
        let is_cluster = client.profile.door != Door::Redis;
        let uptime_ms = self.now_tick * self.config.tick_ms;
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
                "run_id": self.config.run_id,
                "tcp_port": self.port_for(client),
                "uptime_in_seconds": uptime_ms / 1000,
                "uptime_in_days": uptime_ms / 86_400_000,
                "io_threads_active": 0,
            ),
            "Memory" => info_lines!(text,
                "used_memory_rss": process.memory_bytes,
                "used_memory_rss_human": human(process.memory_bytes),
                "used_memory_peak": peak,
                "used_memory_peak_human": human(peak),
                "total_system_memory": process.machine_memory_bytes,
                "total_system_memory_human": human(process.machine_memory_bytes),
                "maxmemory_policy": "noeviction",
                "number_of_cached_scripts": self.scripts.len(),
            ),
            "Persistence" => info_lines!(text,
                "loading": u8::from(self.is_restoring),
                "async_loading": 0,
                "aof_enabled": 1,
            ),
            "Replication" => info_lines!(text,
                "master_failover_state": "no-failover",
                "master_replid": self.config.run_id,
                "master_replid2": "0".repeat(40),
                "second_repl_offset": -1,
            ),
            "CPU" => info_lines!(text,
                "used_cpu_sys": seconds(process.cpu_system_us),
                "used_cpu_user": seconds(process.cpu_user_us),
            ),
            "Cluster" => info_lines!(text, "cluster_enabled": u8::from(is_cluster)),
            _ => {}
        }
    }

    fn of_clients(&self, section: &str, door: Door, text: &mut String) {
        let connections = || self.clients.iter().map(|client| &client.connection);
        let [commands, input_bytes, output_bytes] = self.rates.per_second;
        let [channels, patterns, of_shards] = self.messages.listeners.totals();
        let kilobytes = |bytes: u64| format!("{:.2}", bytes as f64 / 1024.0);
        match section {
            "Clients" => info_lines!(text,
                "connected_clients": self.clients.seen_at(door).count(),
                "cluster_connections": 0,
                "maxclients": self.process.connections_max,
                "client_recent_max_input_buffer": self.clients.iter().map(Client::input_bytes).fold(0, usize::max),
                "client_recent_max_output_buffer": connections().map(|one| one.output_bytes()).fold(0, usize::max),
                "blocked_clients": self.held() as usize + match door {
                    Door::Redis => self.waits.len(),
                    _ => self.wait_queues.len(),
                },
                "tracking_clients": 0,
            ),
            "Stats" => info_lines!(text,
                "total_connections_received": self.clients.opened,
                "total_commands_processed": self.counters.commands,
                "instantaneous_ops_per_sec": commands,
                "total_net_input_bytes": self.counters.input_bytes,
                "total_net_output_bytes": self.process.output_bytes,
                "instantaneous_input_kbps": kilobytes(input_bytes),
                "instantaneous_output_kbps": kilobytes(output_bytes),
                "rejected_connections": self.process.connections_refused,
                "evicted_keys": 0,
                "latest_fork_usec": 0,
                "pubsub_channels": channels,
                "pubsub_patterns": patterns,
                "pubsubshard_channels": of_shards,
                "total_error_replies": self.statistics.errors(),
            ),
            "Commandstats" => statistics::put_commandstats(&self.statistics.commands(), text),
            "Errorstats" => self.statistics.put_errorstats(text),
            "Latencystats" => statistics::put_latencystats(&self.statistics.commands(), text),
            _ => {}
        }
    }

    fn of_one_redis(&self, section: &str, groups: &dyn Groups, text: &mut String) {
        match section {
            "Memory" => info_lines!(text,
                "used_memory": self.process.memory_bytes,
                "used_memory_human": human(self.process.memory_bytes),
                "mem_fragmentation_ratio": "1.00",
                "maxmemory": 0,
                "maxmemory_human": "0B",
            ),
            // Every write that was acknowledged until now is on disks.
            "Persistence" => info_lines!(text,
                "rdb_changes_since_last_save": 0,
                "rdb_bgsave_in_progress": 0,
                "rdb_last_save_time": self.wall.get() / 1000,
            ),
            "Stats" => {
                let mut own = String::new();
                groups.info((Door::Primary, &self.process), section, &mut own);
                let [expired, hits, misses] = self.totals.with(&own);
                info_lines!(text, "expired_keys": expired, "keyspace_hits": hits, "keyspace_misses": misses);
            }
            "Replication" => {
                info_lines!(text, "role": "master", "connected_slaves": 0, "master_repl_offset": 0);
            }
            "Router" => {
                let nodes = self.nodes.status();
                info_lines!(text,
                    "nodes": nodes.len(),
                    "slots_known": self.nodes.map.known(),
                    "requests_waiting": self.pieces.len() + self.pipelines.waiting(),
                    "request_bytes_waiting": self.pieces.bytes(),
                    "redirects": self.counters.redirects,
                    "requests_split": self.counters.splits,
                    "outcomes_unknown": self.counters.unknown,
                );
                for (number, node) in nodes.iter().enumerate() {
                    let (address, up, unanswered) = (&node.address, node.links_up, node.unanswered);
                    let line = format!("address={address},links={up},unanswered={unanswered}");
                    info_lines!(text, "node{number}": line);
                }
            }
            _ => {}
        }
    }

    /// MEMORY STATS: what is known of it, by the names of Redis.
    pub(crate) fn memory_stats(&self, door: Door, groups: &dyn Groups, replies: &mut Replies<'_>) {
        let (keys, dataset) = groups.dataset();
        let stats = [
            ("peak.allocated", self.rates.memory_bytes_peak),
            ("total.allocated", self.process.memory_bytes),
            ("keys.count", keys),
            ("keys.bytes-per-key", dataset / keys.max(1)),
            ("dataset.bytes", dataset),
        ];
        // The keys of this node are not those of the one Redis.
        let stats = &stats[..if door == Door::Redis { 2 } else { stats.len() }];
        replies.map(stats.len());
        for (name, value) in stats {
            replies.bulk(name.as_bytes());
            replies.integer(i64::try_from(*value).unwrap_or(i64::MAX));
        }
    }
}
