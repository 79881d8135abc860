//! INFO: the facts that Redis tools read, with the names they know.
//!
//! The lines about the process and its clients are the same at every port. For cluster clients the node adds
//! those of its own data. One-Redis clients get what all nodes have together ([`crate::fanout`]).

use kvorum_kv::REDIS_VERSION;
use kvorum_resp::Replies;

use crate::backend::local::Groups;
use crate::connection::client::Client;
use crate::event::PortMode;
use crate::front::Front;
use crate::info::{human, sections};
use crate::info_lines;
use crate::request::Call;
use crate::statistics;

impl Front {
    /// The text of INFO.
    pub(super) fn info(&self, call: &Call<'_>, groups: &dyn Groups) -> String {
        let client = &self.cx.clients[call.asked.conn];
        let findings = self.fanout.findings(call.asked.conn);
        let keys = findings.and_then(|found| found.keys.as_ref());
        let is_shown = |section: &&str| match (*section, call.mode) {
            ("Keyspace", PortMode::Redis) => keys.is_some(),
            ("Router", mode) => mode == PortMode::Redis,
            ("Raft", mode) => mode != PortMode::Redis,
            _ => true,
        };
        let texts = sections(call.args).filter(is_shown).map(|section| {
            let mut text = format!("# {section}\r\n");
            match call.mode {
                PortMode::Redis if section == "Keyspace" => {
                    // Deadlines are not asked for: parsers want the fields.
                    let used = keys.into_iter().flatten().filter(|(_, keys)| **keys > 0);
                    for (database, keys) in used {
                        let line = format!("keys={keys},expires=0,avg_ttl=0");
                        info_lines!(&mut text, "db{database}": line);
                    }
                }
                PortMode::Redis => self.of_one_redis(section, groups, &mut text),
                mode => groups.info((mode, &self.cx.env.process), section, &mut text),
            }
            self.of_process(section, client, &mut text);
            self.of_clients(section, call.mode, &mut text);
            text
        });
        texts.collect::<Vec<_>>().join("\r\n")
    }

    /// The port that a client takes for the server's.
    pub(super) fn port_for(&self, client: &Client) -> u16 {
        let port = client.profile.local_address.rsplit(':').next();
        let port = port.filter(|_| client.profile.mode == PortMode::Redis);
        port.and_then(|port| port.parse().ok())
            .unwrap_or(self.cx.env.config.port)
    }

    fn of_process(&self, section: &str, client: &Client, text: &mut String) {
        let (process, peak) = (&self.cx.env.process, self.rates.memory_bytes_peak);
        let is_cluster = client.profile.mode != PortMode::Redis;
        let uptime_ms = self.cx.env.now_tick * self.cx.env.config.tick_ms;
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
                "run_id": self.cx.env.config.run_id,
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
                "loading": u8::from(self.cx.env.is_restoring),
                "async_loading": 0,
                "aof_enabled": 1,
            ),
            "Replication" => info_lines!(text,
                "master_failover_state": "no-failover",
                "master_replid": self.cx.env.config.run_id,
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

    fn of_clients(&self, section: &str, mode: PortMode, text: &mut String) {
        let most =
            |bytes: fn(&Client) -> usize| self.cx.clients.iter().map(bytes).fold(0, usize::max);
        let [commands, input_bytes, output_bytes] = self.rates.per_second;
        let [channels, patterns, of_shards] = self.pubsub.listeners().totals();
        let kilobytes = |bytes: u64| format!("{:.2}", bytes as f64 / 1024.0);
        match section {
            "Clients" => info_lines!(text,
                "connected_clients": self.cx.clients.seen_at(mode).count(),
                "cluster_connections": 0,
                "maxclients": self.cx.env.process.connections_max,
                "client_recent_max_input_buffer": most(Client::input_bytes),
                "client_recent_max_output_buffer": most(|client| client.connection.output_bytes()),
                "blocked_clients": self.held() as usize + match mode {
                    PortMode::Redis => self.blocking.len(),
                    _ => self.cx.router.wait_queues.len(),
                },
                "tracking_clients": 0,
            ),
            "Stats" => info_lines!(text,
                "total_connections_received": self.cx.clients.opened,
                "total_commands_processed": self.cx.env.counters.commands,
                "instantaneous_ops_per_sec": commands,
                "total_net_input_bytes": self.cx.env.counters.input_bytes,
                "total_net_output_bytes": self.cx.env.process.output_bytes,
                "instantaneous_input_kbps": kilobytes(input_bytes),
                "instantaneous_output_kbps": kilobytes(output_bytes),
                "rejected_connections": self.cx.env.process.connections_refused,
                "evicted_keys": 0,
                "latest_fork_usec": 0,
                "pubsub_channels": channels,
                "pubsub_patterns": patterns,
                "pubsubshard_channels": of_shards,
                "total_error_replies": self.cx.clients.statistics.errors(),
            ),
            "Commandstats" => {
                statistics::put_commandstats(&self.cx.clients.statistics.commands(), text);
            }
            "Errorstats" => self.cx.clients.statistics.put_errorstats(text),
            "Latencystats" => {
                statistics::put_latencystats(&self.cx.clients.statistics.commands(), text);
            }
            _ => {}
        }
    }

    fn of_one_redis(&self, section: &str, groups: &dyn Groups, text: &mut String) {
        match section {
            "Memory" => info_lines!(text,
                "used_memory": self.cx.env.process.memory_bytes,
                "used_memory_human": human(self.cx.env.process.memory_bytes),
                "mem_fragmentation_ratio": "1.00",
                "maxmemory": 0,
                "maxmemory_human": "0B",
            ),
            // Every write that was acknowledged until now is on disks.
            "Persistence" => info_lines!(text,
                "rdb_changes_since_last_save": 0,
                "rdb_bgsave_in_progress": 0,
                "rdb_last_save_time": self.cx.env.wall.get() / 1000,
            ),
            "Stats" => {
                let mut own = String::new();
                groups.info((PortMode::Primary, &self.cx.env.process), section, &mut own);
                let [expired, hits, misses] = self.fanout.totals().with(&own);
                info_lines!(text, "expired_keys": expired, "keyspace_hits": hits, "keyspace_misses": misses);
            }
            "Replication" => {
                info_lines!(text, "role": "master", "connected_slaves": 0, "master_repl_offset": 0);
            }
            "Router" => {
                let nodes = self.cx.router.remote.status();
                info_lines!(text,
                    "nodes": nodes.len(),
                    "slots_known": self.cx.router.remote.map.known(),
                    "requests_waiting": self.cx.router.len() + self.pipelines.waiting(),
                    "request_bytes_waiting": self.cx.router.bytes() + self.pipelines.bytes(),
                    "redirects": self.cx.env.counters.redirects,
                    "requests_split": self.cx.env.counters.splits,
                    "outcomes_unknown": self.cx.env.counters.unknown,
                );
                // A MapReduce job finds the nodes by these lines, also the only node of a cluster.
                if let Some(address) = self.cx.router.remote.own_address() {
                    info_lines!(text, "this_node": format!("address={address}"));
                }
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
    pub(super) fn memory_stats(
        &self,
        mode: PortMode,
        groups: &dyn Groups,
        replies: &mut Replies<'_>,
    ) {
        let (keys, dataset) = groups.dataset();
        let stats = [
            ("peak.allocated", self.rates.memory_bytes_peak),
            ("total.allocated", self.cx.env.process.memory_bytes),
            ("keys.count", keys),
            ("keys.bytes-per-key", dataset / keys.max(1)),
            ("dataset.bytes", dataset),
        ];
        // The keys of this node are not those of the one Redis.
        let stats = &stats[..if mode == PortMode::Redis {
            2
        } else {
            stats.len()
        }];
        replies.map(stats.len());
        for (name, value) in stats {
            replies.bulk(name.as_bytes());
            replies.integer(i64::try_from(*value).unwrap_or(i64::MAX));
        }
    }
}
