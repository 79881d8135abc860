//! A node's Prometheus metrics: the same facts as `/api/v1/status`, with Prometheus's units and naming.

use kvorum_node::status::CatchUpStatus;

use crate::control::status::{FollowerStatus, GroupStatus, MoveStatus, NodeStatus};
use crate::metrics::{Figure, Kind, Page};

const TOTALS: &[Figure<NodeStatus>] = &[
    ("kvorum_reads_total", "Requests that read keys.", |node| {
        node.counted("reads")
    }),
    ("kvorum_writes_total", "Requests that write keys.", |node| {
        node.counted("writes")
    }),
    (
        "kvorum_replicated_total",
        "Writes applied by replicas here that are not primary: copies of what other nodes acknowledge.",
        |node| node.counted("replicated"),
    ),
    (
        "kvorum_entries_applied_total",
        "Entries of logs applied; each holds the writes of a batch.",
        |node| node.counted("entries_applied"),
    ),
    (
        "kvorum_evicted_keys_total",
        "Keys evicted at the memory limit.",
        |node| node.counted("evicted_keys"),
    ),
    (
        "kvorum_expired_keys_total",
        "Keys removed after their time to live.",
        |node| node.counted("expired_keys"),
    ),
    (
        "kvorum_log_batches_total",
        "Batches of the log written, each synced once.",
        |node| node.counted("log_batches"),
    ),
    (
        "kvorum_heartbeats_sent_total",
        "Heartbeats to replicas; under load most confirm reads.",
        |node| node.counted("heartbeats_sent"),
    ),
    (
        "kvorum_heartbeats_received_total",
        "Heartbeats from primaries.",
        |node| node.counted("heartbeats_received"),
    ),
    (
        "kvorum_elections_total",
        "Terms that began, over all shards with a replica here.",
        |node| node.counted("elections"),
    ),
    (
        "kvorum_elected_total",
        "Times that a replica here became primary.",
        |node| node.counted("elected"),
    ),
    (
        "kvorum_truncations_total",
        "Times that a new primary's entries replaced uncommitted entries.",
        |node| node.counted("truncations"),
    ),
    (
        "kvorum_divergences_total",
        "Replicas found to differ from the majority.",
        |node| node.counted("divergences"),
    ),
    (
        "kvorum_damaged_files_total",
        "Files in which the node has found damage that it can repair.",
        |node| node.counted("damaged_files"),
    ),
    (
        "kvorum_messages_published_total",
        "Messages that clients published (PUBLISH).",
        |node| node.counted("published"),
    ),
    (
        "kvorum_listeners_closed_total",
        "Subscribers disconnected because they did not read their messages.",
        |node| node.counted("deaf"),
    ),
    (
        "kvorum_peer_frames_malformed_total",
        "Frames of other nodes that could not be read.",
        |node| node.counted("frames_malformed"),
    ),
    (
        "kvorum_snapshots_installed_total",
        "Snapshots installed from primaries.",
        |node| node.counted("snapshots_installed"),
    ),
    (
        "kvorum_move_sent_bytes_total",
        "Bytes sent for slots that move away.",
        |node| node.counted("move_bytes"),
    ),
    (
        "kvorum_loans_total",
        "Loans of keys that primaries here gave to other shards.",
        |node| node.counted("loans"),
    ),
    (
        "kvorum_loan_sent_bytes_total",
        "Bytes of lent keys that primaries here sent, out and back.",
        |node| node.counted("loan_bytes"),
    ),
    (
        "kvorum_steps_taken_back_total",
        "Runs of requests that met a lent key or lacked one, and were repeated.",
        |node| node.counted("taken_back"),
    ),
    (
        "kvorum_epochs_total",
        "Epochs that this node proposed: steps that join the pipelines of all nodes and routers.",
        |node| node.counted("epochs"),
    ),
    (
        "kvorum_epoch_refusals_total",
        "Bursts that could not run in an epoch here, and took a slower path.",
        |node| node.counted("epoch_refusals"),
    ),
    (
        "kvorum_write_pause_seconds_total",
        "Time for which primaries here delayed writes for counts, listings and searches over shards.",
        |node| node.counted("write_pause_us") / 1e6,
    ),
    (
        "kvorum_long_steps_total",
        "Times that a replica here ran a large request on a thread of its own.",
        |node| node.counted("long_steps"),
    ),
    (
        "kvorum_parallel_steps_total",
        "Times that a replica here applied a batch of writes on another thread.",
        |node| node.counted("parallel_steps"),
    ),
    (
        "kvorum_moves_broken_total",
        "Streams of slot moves that arrived broken and were restarted.",
        |node| node.counted("moves_broken"),
    ),
];

const GAUGES: &[Figure<NodeStatus>] = &[
    (
        "kvorum_busy_ratio",
        "The share of one core, or of a smaller quota, that the node uses; NaN until it is measured.",
        |node| (node.load.as_ref()).map_or(f64::NAN, |load| f64::from(load.busy_percent) / 100.0),
    ),
    (
        "kvorum_lost",
        "1 if the node is out of service for good: its disk lost acknowledged writes or votes.",
        |node| flag(node.lost.is_some()),
    ),
    (
        "kvorum_replaced",
        "1 if this node has taken the place of a damaged or emptied one in the last day.",
        |node| flag(node.replaced.is_some()),
    ),
    (
        "kvorum_disk_full",
        "1 while writes are refused because the disk is full.",
        |node| flag(node.disk_full),
    ),
    (
        "kvorum_disk_free_bytes",
        "Free space on the file system of the data directory, divided by --nodes-here.",
        |node| node.disk_free_bytes as f64,
    ),
    (
        "kvorum_disk_size_bytes",
        "The size of the data directory's file system.",
        |node| node.disk_total_bytes as f64,
    ),
    (
        "kvorum_disk_reserve_bytes",
        "The free space below which the node refuses writes that add data.",
        |node| node.disk_reserve_bytes as f64,
    ),
    (
        "kvorum_memory_used_bytes",
        "Bytes that count against the memory limit.",
        |node| node.data_bytes() as f64,
    ),
    (
        "kvorum_log_sync_outstanding_seconds",
        "Age of the oldest unfinished fsync of the log.",
        |node| seconds(node.sync_outstanding_ms),
    ),
    (
        "kvorum_log_bytes",
        "Bytes of the log's files in use.",
        |node| node.queues.log_bytes as f64,
    ),
    (
        "kvorum_log_waiting_bytes",
        "Bytes that wait for the next batch of the log.",
        |node| node.queues.unsynced_bytes as f64,
    ),
    (
        "kvorum_requests_held",
        "Requests that wait for a primary, or for a slot that is being moved.",
        |node| node.queues.held_requests as f64,
    ),
    (
        "kvorum_requests_blocked",
        "Requests that wait for keys (BLPOP and the like); those behind routers, too.",
        |node| node.queues.blocked_requests as f64,
    ),
    (
        "kvorum_memory_max_bytes",
        "Most bytes of keys and values; 0 for no limit.",
        |node| node.memory_max_bytes as f64,
    ),
];

const OF_SHARDS: &[Figure<GroupStatus>] = &[
    (
        "kvorum_shard_primary",
        "1 if the replica here is primary.",
        |shard| flag(shard.role == "leader"),
    ),
    (
        "kvorum_shard_has_primary",
        "1 if a primary is known here.",
        |shard| flag(shard.primary.is_some()),
    ),
    ("kvorum_shard_term", "The term.", |shard| shard.term as f64),
    (
        "kvorum_shard_last_index",
        "The last entry of the log here.",
        |shard| shard.last as f64,
    ),
    (
        "kvorum_shard_commit_index",
        "The last entry that a majority is known to have.",
        |shard| shard.commit as f64,
    ),
    (
        "kvorum_shard_applied_index",
        "The last entry applied here.",
        |shard| shard.applied as f64,
    ),
    ("kvorum_shard_keys", "Keys.", |shard| shard.keys as f64),
    (
        "kvorum_shard_bytes",
        "Bytes of keys and values, as the memory limit counts them.",
        |shard| shard.memory_bytes as f64,
    ),
    (
        "kvorum_shard_sessions",
        "Sessions that have a record here.",
        |shard| shard.sessions as f64,
    ),
    (
        "kvorum_shard_reads_waiting",
        "Reads that wait for a majority to confirm them.",
        |shard| shard.waiting_reads as f64,
    ),
    (
        "kvorum_shard_requests_waiting",
        "Requests that wait for the keys of other shards, or for lent ones.",
        |shard| shard.waiting_requests as f64,
    ),
    (
        "kvorum_shard_loans",
        "Open loans of this shard's keys to other shards.",
        |shard| shard.lent.iter().map(|(_, loans)| loans).sum::<u64>() as f64,
    ),
    (
        "kvorum_shard_loans_stuck",
        "Open loans to shards that have no primary.",
        |shard| {
            shard
                .lent
                .iter()
                .filter(|(home, _)| shard.stuck_at.contains(home))
                .map(|(_, loans)| loans)
                .sum::<u64>() as f64
        },
    ),
    (
        "kvorum_shard_uncommitted_bytes",
        "Bytes of writes that a majority does not have yet.",
        |shard| (shard.unproposed_bytes + shard.uncommitted_bytes) as f64,
    ),
    (
        "kvorum_shard_log_bytes",
        "Bytes of log since the last snapshot: what a restart reads.",
        |shard| shard.log_bytes as f64,
    ),
];

const OF_MOVES: &[Figure<MoveStatus>] = &[
    (
        "kvorum_move_bytes",
        "Bytes of the slots of an open move.",
        |moving| moving.bytes as f64,
    ),
    (
        "kvorum_move_progress_bytes",
        "Bytes that an open move has sent.",
        |moving| moving.sent_bytes as f64,
    ),
    (
        "kvorum_move_bytes_per_second",
        "The rate of an open move so far.",
        |moving| moving.rate() as f64,
    ),
    (
        "kvorum_move_left_seconds",
        "Time until all is sent, at the rate so far.",
        |moving| moving.left_s().map_or(f64::NAN, |left| left as f64),
    ),
];

/// A replica, as its primary knows it.
struct Replica {
    lag_entries: u64,
    silent_ms: u64,
    catch_up: Option<CatchUpStatus>,
}

const OF_REPLICAS: &[Figure<Replica>] = &[
    (
        "kvorum_replica_lag_entries",
        "Entries that a replica does not have on its disk yet, as its primary knows.",
        |replica| replica.lag_entries as f64,
    ),
    (
        "kvorum_replica_silent_seconds",
        "Time since the primary last received a message from a replica.",
        |replica| seconds(replica.silent_ms),
    ),
];

const OF_CATCH_UPS: &[Figure<CatchUpStatus>] = &[
    (
        "kvorum_catch_up_seconds",
        "For how long a replica has been behind.",
        |catch_up| seconds(catch_up.behind_ms),
    ),
    (
        "kvorum_catch_up_needs_snapshot",
        "1 if the replica needs a copy of the whole shard.",
        |catch_up| flag(catch_up.needs_snapshot),
    ),
    (
        "kvorum_catch_up_done_bytes",
        "Bytes that the replica has received since it fell behind.",
        |catch_up| catch_up.done_bytes as f64,
    ),
    (
        "kvorum_catch_up_left_bytes",
        "An estimate of the bytes that the replica lacks.",
        |catch_up| catch_up.left_bytes as f64,
    ),
    (
        "kvorum_catch_up_bytes_per_second",
        "The rate at which the replica receives bytes.",
        |catch_up| catch_up.bytes_per_second as f64,
    ),
    (
        "kvorum_catch_up_left_seconds",
        "Time until the replica has caught up; NaN while its lag is not shrinking.",
        |catch_up| catch_up.left_ms.map_or(f64::NAN, seconds),
    ),
    (
        "kvorum_catch_up_slows_writers",
        "1 while the shard's writers are slowed for the replica.",
        |catch_up| flag(catch_up.slows_writers),
    ),
];

const fn flag(is: bool) -> f64 {
    if is { 1.0 } else { 0.0 }
}

fn seconds(ms: u64) -> f64 {
    ms as f64 / 1000.0
}

fn shard_name(shard: &GroupStatus) -> String {
    match shard.group {
        0 => "manager".to_owned(),
        group => group.to_string(),
    }
}

impl NodeStatus {
    pub fn write_metrics(&self, page: &mut Page) {
        page.figures(Kind::Counter, TOTALS, self);
        page.figures(Kind::Gauge, GAUGES, self);
        self.statistics.write("kvorum", page);
        self.routing.write_metrics("kvorum_routing", page);
        self.write_batches(page);
        self.write_backups(page);
        self.write_journal(page);
        self.write_shards(page);
        let of = |moving: &MoveStatus| {
            let ids = [moving.id, moving.from, moving.to].map(|id| id.to_string());
            ["move", "from", "to"]
                .into_iter()
                .zip(ids)
                .collect::<Vec<_>>()
        };
        let moves: Vec<_> = self
            .moves
            .iter()
            .map(|moving| (of(moving), moving))
            .collect();
        page.family("kvorum_moves", "Moves that send from here.", Kind::Gauge);
        page.sample("kvorum_moves", &[], moves.len());
        page.figures_of(Kind::Gauge, OF_MOVES, &moves);
    }

    fn counted(&self, name: &str) -> f64 {
        self.counters.get(name).copied().unwrap_or_default() as f64
    }

    /// Writes the backup metrics. Omits the age if there is no backup, since 0 would look healthy.
    fn write_backups(&self, page: &mut Page) {
        const AGE: &str = "kvorum_backup_age_seconds";
        let backups = self.backups.as_ref();
        page.family(AGE, "Age of the last good backup.", Kind::Gauge);
        if let Some(age_ms) = backups.and_then(|backups| backups.age_ms) {
            page.sample(AGE, &[], age_ms / 1000);
        }
        let has_failed = backups.is_some_and(|backups| backups.record.failure.is_some());
        let help = "1 if the last try to make a backup has failed.";
        page.single(
            "kvorum_backup_failed",
            help,
            Kind::Gauge,
            u8::from(has_failed),
        );
    }

    /// Writes the age of the backup change log and the lag of a standby cluster. Only the shard manager's
    /// primary knows them.
    fn write_journal(&self, page: &mut Page) {
        let leads = self
            .manager
            .as_ref()
            .is_some_and(|group| group.role == "leader");
        let journal_ms = self.journal.as_ref().and_then(|journal| journal.age_ms);
        let standby_ms = self.standby.as_ref().and_then(|standby| standby.lag_ms);
        for (name, help, age_ms) in [
            (
                "kvorum_journal_age_seconds",
                "Age of the journal's last mark.",
                journal_ms,
            ),
            (
                "kvorum_standby_lag_seconds",
                "Age of the mark that the standby has.",
                standby_ms,
            ),
        ] {
            page.family(name, help, Kind::Gauge);
            if let Some(age_ms) = age_ms.filter(|_| leads) {
                page.sample(name, &[], age_ms as f64 / 1000.0);
            }
        }
    }

    fn write_batches(&self, page: &mut Page) {
        let commands = "kvorum_batch_writes";
        page.family(
            commands,
            "Writes in an entry of a primary's log.",
            Kind::Histogram,
        );
        page.powers(commands, &[], &self.batches.commands.powers(), 0..=14, 1.0);
        let bytes = "kvorum_batch_bytes";
        page.family(
            bytes,
            "Bytes of an entry of a primary's log.",
            Kind::Histogram,
        );
        page.powers(bytes, &[], &self.batches.bytes.powers(), 6..=23, 1.0);
    }

    fn write_shards(&self, page: &mut Page) {
        let shards: Vec<_> = (self.manager.iter().chain(&self.groups))
            .map(|shard| (vec![("shard", shard_name(shard))], shard))
            .collect();
        page.figures_of(Kind::Gauge, OF_SHARDS, &shards);
        let of = |shard: &GroupStatus, follower: &FollowerStatus| {
            let (name, node) = (shard_name(shard), follower.node.to_string());
            let replica = Replica {
                lag_entries: shard.last.saturating_sub(follower.matched),
                silent_ms: follower.silent_ms,
                catch_up: follower.catch_up,
            };
            (vec![("shard", name), ("node", node)], replica)
        };
        let replicas = shards.iter().flat_map(|(_, shard)| {
            let followers = shard.followers.iter();
            followers.map(move |follower| of(shard, follower))
        });
        let replicas = Vec::from_iter(replicas);
        page.figures_of(Kind::Gauge, OF_REPLICAS, &replicas);
        let behind = replicas
            .into_iter()
            .filter_map(|(labels, replica)| Some((labels, replica.catch_up?)));
        page.figures_of(Kind::Gauge, OF_CATCH_UPS, &Vec::from_iter(behind));
    }
}
