//! INFO: the facts that Redis tools read, with the names they know.
//!
//! How many keys there are the nodes are asked, as for DBSIZE. What else only they know (memory of the data,
//! keys that end, persistence) is left out rather than said wrong: each of them has its own INFO.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use kvorum_clients::figures;
use kvorum_kv::REDIS_VERSION;
use kvorum_resp::Args;

use crate::status::Status;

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
    (KEYSPACE, true),
    ("router", true),
];
const KEYSPACE: &str = "keyspace";

/// The sections that a request wants, in their order.
pub(crate) fn sections(args: Args<'_>) -> Vec<&'static str> {
    let has = |name: &str| {
        let mut words = args.iter().skip(1);
        words.any(|word| word.eq_ignore_ascii_case(name.as_bytes()))
    };
    let all = has("all") || has("everything");
    let default = args.len() == 1 || has("default");
    let sections = SECTIONS
        .iter()
        .filter(|(name, in_default)| all || has(name) || default && *in_default);
    sections.map(|(name, _)| *name).collect()
}

/// Whether the nodes have to be asked before.
pub(crate) fn is_about_keys(args: Args<'_>) -> bool {
    sections(args).contains(&KEYSPACE)
}

/// The text of INFO for these sections. Without `keys` nothing is said of them.
pub(crate) fn info(
    status: &Status,
    sections: &[&str],
    keys: Option<&BTreeMap<i64, i64>>,
) -> String {
    let mut text = String::new();
    for section in sections {
        if *section == KEYSPACE && keys.is_none() {
            continue;
        }
        if !text.is_empty() {
            text.push_str("\r\n");
        }
        match keys {
            Some(keys) if *section == KEYSPACE => keyspace(keys, &mut text),
            _ => write_section(status, section, &mut text),
        }
    }
    text
}

/// Writes `name:value` lines.
macro_rules! lines {
    ($text:expr, $title:literal, $($name:literal: $value:expr),* $(,)?) => {
        $text.push_str(concat!("# ", $title, "\r\n"));
        $(let _ = write!($text, concat!($name, ":{}\r\n"), $value);)*
    };
}

fn write_section(status: &Status, section: &str, text: &mut String) {
    let (counters, process) = (&status.counters, &status.process);
    let seconds = |us: u64| format!("{}.{:06}", us / 1_000_000, us % 1_000_000);
    match section {
        "server" => server(status, text),
        "clients" => {
            lines!(text, "Clients",
                "connected_clients": status.clients,
                "maxclients": process.connections_max,
                "blocked_clients": status.blocked,
                "tracking_clients": 0,
            );
        }
        "memory" => {
            lines!(text, "Memory",
                "used_memory": process.memory_bytes,
                "used_memory_human": figures::human(process.memory_bytes),
                "used_memory_rss": process.memory_bytes,
                "used_memory_rss_human": figures::human(process.memory_bytes),
                "mem_fragmentation_ratio": "1.00",
                "maxmemory": 0,
                "maxmemory_human": "0B",
                "maxmemory_policy": "noeviction",
                "number_of_cached_scripts": 0,
            );
        }
        "persistence" => {
            lines!(text, "Persistence", "loading": 0, "async_loading": 0, "aof_enabled": 1);
        }
        "stats" => {
            lines!(text, "Stats",
                "total_connections_received": status.clients_opened,
                "total_commands_processed": counters.commands,
                "total_net_input_bytes": counters.input_bytes,
                "total_net_output_bytes": process.output_bytes,
                "rejected_connections": process.connections_refused,
                "evicted_keys": 0,
                "pubsub_channels": status.listened[0],
                "pubsub_patterns": status.listened[1],
                "pubsubshard_channels": status.listened[2],
                "total_error_replies": status.errors,
            );
        }
        "replication" => {
            lines!(text, "Replication",
                "role": "master",
                "connected_slaves": 0,
                "master_failover_state": "no-failover",
                "master_replid": status.run_id,
                "master_replid2": "0000000000000000000000000000000000000000",
                "master_repl_offset": 0,
                "second_repl_offset": -1,
            );
        }
        "cpu" => {
            lines!(text, "CPU",
                "used_cpu_sys": seconds(process.cpu_system_us),
                "used_cpu_user": seconds(process.cpu_user_us),
            );
        }
        "modules" => text.push_str("# Modules\r\n"),
        "commandstats" => figures::put_commandstats(&status.commands, text),
        "errorstats" => figures::put_errorstats(&status.refusals, text),
        "latencystats" => figures::put_latencystats(&status.commands, text),
        "cluster" => text.push_str("# Cluster\r\ncluster_enabled:0\r\n"),
        "router" => router(status, text),
        other => unreachable!("no section {other}"),
    }
}

fn server(status: &Status, text: &mut String) {
    lines!(text, "Server",
        "redis_version": REDIS_VERSION,
        "server_name": "kvorum",
        "kvorum_version": env!("CARGO_PKG_VERSION"),
        "redis_mode": "standalone",
        "os": "Linux",
        "arch_bits": usize::BITS,
        "process_id": status.process.id,
        "run_id": status.run_id,
        "tcp_port": status.port,
        "uptime_in_seconds": status.uptime_ms / 1000,
        "uptime_in_days": status.uptime_ms / 86_400_000,
        "io_threads_active": 0,
    );
}

fn keyspace(keys: &BTreeMap<i64, i64>, text: &mut String) {
    text.push_str("# Keyspace\r\n");
    // Deadlines are not asked for: parsers want the fields.
    for (database, keys) in keys.iter().filter(|(_, keys)| **keys > 0) {
        let _ = write!(text, "db{database}:keys={keys},expires=0,avg_ttl=0\r\n");
    }
}

fn router(status: &Status, text: &mut String) {
    let counters = &status.counters;
    lines!(text, "Router",
        "nodes": status.nodes.len(),
        "slots_known": status.slots_known,
        "requests_waiting": status.pieces,
        "request_bytes_waiting": status.piece_bytes,
        "redirects": counters.redirects,
        "requests_split": counters.splits,
        "outcomes_unknown": counters.unknown,
    );
    for (number, node) in status.nodes.iter().enumerate() {
        let (up, unanswered) = (node.links_up, node.unanswered);
        let address = &node.address;
        let _ = write!(
            text,
            "node{number}:address={address},links={up},unanswered={unanswered}\r\n"
        );
    }
}
