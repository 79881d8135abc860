//! Tests the checkers: each deliberately injected (*planted*) bug must be caught by the checker meant for it.
//!
//! A checker that has never failed proves nothing. For every bug, the simulator runs seeds until one fails,
//! and verifies which checker found it. The same seed must pass without the bug.

use kvorum_base::Bug;

use crate::bugs;
use crate::checkers::staleness;
use crate::checkers::subscribers;
use crate::cluster::drills::Drill;
use crate::cluster::options::{Danger, Options};
use crate::cluster::spans::{Theme, search};
use crate::cluster::{subscriptions, workers};
use crate::world::ms;

/// The number of seeds within which an injected bug must be caught.
pub const SEEDS_MAX: u64 = 400;

/// The injectable bugs in the fast path that runs read-only scripts without a Raft log entry.
const OF_SPECULATIONS: &[Bug] = &[
    bugs::SPECULATION_UNCHECKED,
    bugs::FETCHES_UNCHECKED,
    bugs::ONE_SHARD_UNCONFIRMED,
    bugs::CURRENT_SHARDS_UNCONFIRMED,
    bugs::VIEWS_UNCOMPARED,
    bugs::SPECULATION_PASSES_LOCK,
    bugs::SPECULATION_IGNORES_OWNER,
    bugs::SPECULATION_IGNORES_DEADLINES,
    bugs::MISSING_KEY_UNNOTED,
    bugs::WATCH_UNCONFIRMED,
    bugs::LISTED_SLOTS_UNCHECKED,
];

/// The injectable bugs that random runs miss and only hand-written scenarios trigger. They concern batched
/// reads and writes, pops from empty keys, damaged logs, rolled-back disks, and the replacement of nodes.
const STAGED: &[Bug] = &[
    bugs::LATE_READER_JOINS,
    bugs::SHARED_READ_PASSES_LOCK,
    bugs::POINT_REFRESHED,
    bugs::POINT_UNCOMMITTED,
    bugs::POINT_OF_OTHER_GROUP,
    bugs::POINT_OF_OTHER_TERM,
    bugs::STAMPED_AT_LEND,
    bugs::REMOVAL_UNSTAMPED,
    bugs::EXPIRY_UNFLAGGED,
    bugs::FLOOR_KEPT,
    bugs::READS_PASS_FLAG,
    bugs::EPOCH_ORDER_DIFFERS,
    bugs::EPOCH_JOINED_LATE,
    bugs::EPOCH_KEEPS_REFUSED,
    bugs::EPOCH_RECEIPTS_LATE,
    bugs::EPOCH_TRUSTS_SPLIT,
    bugs::EPOCH_TRIES_WATCH,
    bugs::EPOCH_IGNORES_RECALL,
    bugs::RUN_PASSES_STOP,
    bugs::STOP_BY_LOCAL_LIMIT,
    bugs::BATCH_TRUSTS_MAP,
    bugs::RECEIPT_LACKS_STOPS,
    bugs::RUN_PASSES_POP,
    bugs::RUN_IN_TWO_BATCHES,
    bugs::READ_JOINS_LATE,
    bugs::BATCH_ABOVE_LEVEL,
    bugs::UNTRUSTED_BATCH_LOGGED,
    bugs::POP_PASSES_WAITER,
    bugs::POLL_UNCONFIRMED,
    bugs::POLL_IGNORES_OWNER,
    bugs::POLL_LOSES_ID,
    bugs::POLLED_KEY_UNNOTED,
    bugs::READ_OVERTAKES_POLL,
    bugs::SCRUB_TRUSTS_END,
    bugs::RETIRED_BEFORE_HEAD,
    bugs::HEAD_HIDES_ENTRY,
    bugs::EVIDENCE_IGNORED,
    bugs::REPORT_BEFORE_SYNC,
    bugs::EVIDENCE_NOT_KEPT,
    bugs::EVIDENCE_OF_ANY_LIFE,
    bugs::WRONG_VOTE_UNTOLD,
    bugs::REPLACED_KEEPS_ID,
    bugs::REPLACED_WITHOUT_MAJORITY,
    bugs::WITNESS_REPLACED,
    bugs::OLD_FILES_DROPPED,
    bugs::SUSPENDED_REPLACED,
    bugs::MOVED_WITHOUT_MARKER,
    bugs::JOINS_OTHER_CLUSTER,
    bugs::EXPELLED_REMOVED,
    bugs::REPLACED_IN_LOOP,
];

/// Returns all bugs that can be injected into a simulated node.
fn all() -> impl Iterator<Item = Bug> {
    let lists = [
        bugs::OF_RAFT,
        bugs::OF_KEYSPACE,
        bugs::OF_KV,
        bugs::OF_SHARD,
        bugs::OF_FRONT,
        bugs::OF_NODE,
        bugs::OF_SIM,
    ];
    lists.into_iter().flatten().copied()
}

/// Returns the names of the checkers that are meant to catch `bug`; any one of them suffices. A replica's own
/// assertions may fire first, if the bug breaks one of its invariants.
#[must_use]
pub fn meant_for(bug: Bug) -> &'static [&'static str] {
    match bug {
        bugs::REPLY_BEFORE_SYNC => &[
            "durability",
            "state-machine-safety",
            "leader-completeness",
            "promises",
        ],
        bugs::VOTE_NOT_SAVED | bugs::VOTE_FREED_WITH_SEGMENT => &["promises", "election-safety"],
        bugs::OLD_ENTRIES_NOT_READ | bugs::RECEIVER_OUTRUN => &["catch-up"],
        bugs::OLD_TERM_COMMIT => &[
            "state-machine-safety",
            "leader-completeness",
            "linearizability",
        ],
        bugs::READ_WITHOUT_QUORUM
        | bugs::READ_NUMBER_REUSED
        | bugs::READ_BEFORE_OWN_TERM
        | bugs::ASKER_IS_MAJORITY
        | bugs::FOLLOWER_READS_UNASKED => &["linearizability"],
        bugs::SESSIONS_NOT_IN_SNAPSHOT => &["exactly-once", "replica-equality"],
        bugs::COMMITTED_TRUNCATED => &[
            "state-machine-safety",
            "log-matching",
            "leader-completeness",
        ],
        bugs::SNAPSHOT_MISSES_LAST | bugs::APPLIED_TWICE => &["replica-equality"],
        bugs::EXPIRY_BY_LOCAL_CLOCK => &["time", "replica-equality"],
        bugs::CLOCKS_AGE_BY_TICKS => &["time"],
        bugs::DUPLICATE_APPEND_WRITTEN
        | bugs::DAMAGED_REPLICA_ACKS
        | bugs::DAMAGE_TAKEN_FOR_TORN => &["promises", "damage-seen"],
        bugs::CARRY_TRUNCATES | bugs::RESET_MISSING => &["promises", "intact-log"],
        bugs::RECOVERED_TAIL_NOT_SYNCED | bugs::SYNCED_AFTER_FAILURE => &[
            "promises",
            "durability",
            "leader-completeness",
            "state-machine-safety",
            "intact-log",
        ],
        bugs::TORN_TAKEN_FOR_DAMAGE => &["intact-log"],
        bugs::DEPOSED_REDIRECTS => &["linearizability", "durability"],
        bugs::SESSION_EVICTED => &["exactly-once"],
        bugs::ABSENT_VERSION_ZERO | bugs::VERSIONS_NOT_MOVED => &["versions", "transactions"],
        bugs::READ_OVERTAKES_WRITE | bugs::PIPELINE_PASSES_LOCK | bugs::PROPOSED_LOCK_UNKNOWN => {
            &["pipeline-order"]
        }
        bugs::FOREIGN_CHUNK_RESUMED => &["snapshot-transfer", "replica-equality"],
        bugs::SNAPSHOT_NEWEST_MEMBERSHIP => &["replica-equality"],
        bugs::WRITE_AFTER_SEALED => &["linearizability", "durability", "snapshot-transfer"],
        bugs::RECEIVED_UNCHECKED => &["linearizability", "durability", "exactly-once", "versions"],
        bugs::STAGING_NOT_IN_SNAPSHOT => &["replica-equality", "assertion"],
        bugs::CLOCK_STEPS_BACK => &["one-owner", "time", "linearizability"],
        bugs::SEALED_CANCELLED => &["one-owner"],
        bugs::STALE_ORDER_EXECUTED | bugs::PROMOTED_TOO_EARLY => &["members"],
        bugs::DELETED_REPLICA_MADE_AGAIN => &["replica-once"],
        bugs::ORDER_REPEATED | bugs::MANAGER_NOT_IN_SNAPSHOT => &["manager-equality", "issuers"],
        bugs::MOVE_CLOSED_TOO_EARLY => &["evidence"],
        bugs::VIEW_TAKEN_ANEW => &["views"],
        bugs::FENCE_IGNORED | bugs::FENCE_ON_ONE_SHARD => &["fences"],
        bugs::WIPED_NODE_RETURNS => &[
            "promises",
            "election-safety",
            "leader-completeness",
            "state-machine-safety",
        ],
        _ => meant_for_loans(bug),
    }
}

/// Continues [`meant_for`]: returns the checkers that must catch `bug`. Most bugs here concern cross-shard
/// requests and retries. A bug that is not listed counts as never caught.
fn meant_for_loans(bug: Bug) -> &'static [&'static str] {
    match bug {
        bugs::LOCK_IGNORED
        | bugs::RETURN_SHOWN_EARLY
        | bugs::UNUSED_COMMANDS_RUN
        | bugs::REMOTE_COMMAND_UNCHECKED => &["conservation"],
        bugs::LOCKED_KEY_READ => &["serializability", "pipeline-order"],
        bugs::FOLLOWER_READS_LOCKED | bugs::WATCHED_KEY_NOT_LENT | bugs::LATE_RETURN_APPLIED => {
            &["serializability"]
        }
        bugs::PIPELINE_UNORDERED | bugs::READS_UNCHECKED | bugs::UNCONFIRMED_TRIAL_RUN => {
            &["serializability"]
        }
        bugs::READ_UNVALIDATED | bugs::FLUSH_BY_SHARD => &["serializability"],
        bugs::SPECULATION_IGNORES_DEADLINES => &["expiry"],
        bugs::TEXTS_NOT_IN_SNAPSHOT | bugs::TEXTS_OUTLIVE_TERM => {
            &["replica-equality", "assertion"]
        }
        _ if STAGED.contains(&bug) => &["serializability", "pipeline-order"],
        _ if OF_SPECULATIONS.contains(&bug) => &["serializability", "pipeline-order"],
        bugs::RETURN_KEEPS_VERSION => &["transactions"],
        bugs::SCAN_PASSES_LOCKS => &["scan"],
        bugs::MARK_SURVIVES_WRITES | bugs::MARK_PASSES_LOCKS => &["marks"],
        bugs::LOCKED_KEY_EXPIRES
        | bugs::LOAN_WITHOUT_CLOCK
        | bugs::HOME_LEAVES_WITH_LOANS
        | bugs::LOCKED_SLOT_SEALED => &["loans"],
        bugs::LOCK_STAYS_BEHIND => &["loans", "assertion"],
        bugs::QUEUED_BY_RANGE | bugs::MESSAGE_OVERTAKES => &["pipeline-order"],
        bugs::WALK_LEAVES_REPLIES
        | bugs::WRITE_OUTLIVES_TERM
        | bugs::DENIED_WRITE_RUNS
        | bugs::NEW_OWNER_ASKED
        | bugs::RECEIPTS_TAKEN_FOR_COMPLETE
        | bugs::UNKNOWN_BURST_REPEATED => &["exactly-once"],
        bugs::INVALIDATION_OVERTAKES | bugs::FEED_GAP_IGNORED | bugs::BORROWED_CHANGE_UNTOLD => {
            &["tracking"]
        }
        bugs::SUBSCRIBE_CONFIRMED_EARLY | bugs::CENSUS_GAP_IGNORED | bugs::STALE_CENSUS_TRUSTED => {
            &[subscriptions::CHECKER]
        }
        bugs::MESSAGE_UNCONFIRMED | bugs::GAP_IGNORED => &[subscribers::CHECKER],
        bugs::HIGHER_TERM_IGNORED | bugs::OTHER_MOVES_IGNORED => &["failover"],
        bugs::STALLED_EVICTION_WAITS => &["eviction"],
        bugs::WRITE_UNSTAMPED
        | bugs::UNDECLARED_UNSTAMPED
        | bugs::REMOTE_READ_UNSTAMPED
        | bugs::MESSAGE_UNSTAMPED
        | bugs::ROUND_OUTLIVES_CHANGE
        | bugs::ROUND_AGES_BY_TICKS
        | bugs::LOCAL_READ_PASSES_LOCK
        | bugs::TRACKED_READS_LOCALLY
        | bugs::LINK_READS_LOCALLY => &[staleness::CHECKER],
        bugs::RETURN_UNMARKED | bugs::HIDDEN_SLOT_SEARCHED | bugs::EXPIRED_FIELD_SEARCHED => {
            &[search::CHECKER]
        }
        bugs::POP_SKIPS_QUEUES => &[workers::ORDER],
        bugs::WAKE_NOT_PASSED_ON | bugs::LOOK_OUTLIVES_LEAD => &[workers::WAKES],
        bugs::PUSH_WAKES_ALL => &[workers::COST],
        bugs::HAND_OVER_LEAVES_TRACE => &["replica-equality"],
        bugs::WALK_LEAVES_REMOVALS => &["transactions"],
        bugs::RANGE_IN_FOREIGN_SLOT => &["ranges", "liveness"],
        bugs::CURSOR_HAS_SLOT | bugs::PART_CLAIMS_THE_REST | bugs::ORDERS_WITH_KEYS => &["ranges"],
        _ => &[],
    }
}

/// Returns the faults without which `bug` does no harm. Every run that looks for the bug injects them.
#[must_use]
pub fn needs(bug: Bug) -> &'static [Danger] {
    match bug {
        bugs::REPLY_BEFORE_SYNC | bugs::VOTE_NOT_SAVED => {
            &[Danger::PowerCutOfAll, Danger::PowerCut]
        }
        bugs::OLD_TERM_COMMIT => &[Danger::FallingLeaders],
        bugs::SESSIONS_NOT_IN_SNAPSHOT | bugs::SNAPSHOT_MISSES_LAST => {
            &[Danger::Snapshot, Danger::FlipSnapshot]
        }
        bugs::FOREIGN_CHUNK_RESUMED => &[
            Danger::Snapshot,
            Danger::LonelyLeader,
            Danger::FallingLeaders,
            Danger::Weather,
        ],
        bugs::EXPIRY_BY_LOCAL_CLOCK => &[Danger::ClockJump],
        bugs::DAMAGED_REPLICA_ACKS | bugs::DAMAGE_TAKEN_FOR_TORN => &[Danger::FlipLog],
        bugs::TORN_TAKEN_FOR_DAMAGE => &[Danger::PowerCutOfAll],
        bugs::RECOVERED_TAIL_NOT_SYNCED => &[Danger::KillThenPowerCut],
        bugs::SYNCED_AFTER_FAILURE => &[Danger::FailedSync, Danger::PowerCutOfAll],
        bugs::APPLIED_TWICE | bugs::VOTE_FREED_WITH_SEGMENT | bugs::CARRY_TRUNCATES => {
            &[Danger::Kill]
        }
        bugs::DUPLICATE_APPEND_WRITTEN => &[Danger::Kill, Danger::Weather],
        bugs::RESET_MISSING => &[Danger::LonelyLeader, Danger::Snapshot, Danger::Kill],
        bugs::READ_WITHOUT_QUORUM | bugs::READ_NUMBER_REUSED => &[Danger::LonelyLeader],

        bugs::DEPOSED_REDIRECTS => &[Danger::LonelyLeader, Danger::Partition],
        bugs::RECEIVED_UNCHECKED => &[Danger::Weather, Danger::FallingLeaders],
        bugs::STAGING_NOT_IN_SNAPSHOT | bugs::TEXTS_NOT_IN_SNAPSHOT => {
            &[Danger::Snapshot, Danger::Kill]
        }
        bugs::TEXTS_OUTLIVE_TERM => &[Danger::FallingLeaders, Danger::Transfer],
        bugs::CLOCK_STEPS_BACK | bugs::LOAN_WITHOUT_CLOCK => &[Danger::ClockJump],
        bugs::LATE_RETURN_APPLIED | bugs::SPECULATION_PASSES_LOCK => &[Danger::Weather],
        bugs::STALE_ORDER_EXECUTED => &[Danger::Kill, Danger::FallingLeaders],
        bugs::DELETED_REPLICA_MADE_AGAIN => &[Danger::Kill],
        bugs::WIPED_NODE_RETURNS => &[Danger::Wipe],
        bugs::FEED_GAP_IGNORED => &[Danger::LonelyLeader, Danger::Transfer],
        bugs::MANAGER_NOT_IN_SNAPSHOT | bugs::VIEW_TAKEN_ANEW => &[Danger::Snapshot, Danger::Kill],
        _ => &[],
    }
}

/// Returns the cross-shard workloads that expose the bug; none if it does not affect such requests.
fn themes(bug: Bug) -> &'static [Theme] {
    match bug {
        bugs::LOCKED_KEY_READ
        | bugs::FOLLOWER_READS_LOCKED
        | bugs::PIPELINE_PASSES_LOCK
        | bugs::PROPOSED_LOCK_UNKNOWN
        | bugs::LATE_RETURN_APPLIED
        | bugs::PIPELINE_UNORDERED
        | bugs::READS_UNCHECKED
        | bugs::UNCONFIRMED_TRIAL_RUN
        | bugs::WATCHED_KEY_NOT_LENT => &[Theme::Appends],
        bugs::LOCK_IGNORED
        | bugs::REMOTE_COMMAND_UNCHECKED
        | bugs::UNUSED_COMMANDS_RUN
        | bugs::HOME_LEAVES_WITH_LOANS
        | bugs::LOCKED_SLOT_SEALED
        | bugs::LOCK_STAYS_BEHIND
        | bugs::TEXTS_NOT_IN_SNAPSHOT
        | bugs::TEXTS_OUTLIVE_TERM => &[Theme::Transfers],
        bugs::VIEWS_UNCOMPARED | bugs::SPECULATION_IGNORES_OWNER => &[Theme::Races],
        _ if OF_SPECULATIONS.contains(&bug) => &[Theme::Readers],
        _ if STAGED.contains(&bug) => &[Theme::Crowds],
        bugs::RETURN_SHOWN_EARLY => &[Theme::Chains],
        bugs::READ_UNVALIDATED | bugs::FLUSH_BY_SHARD => &[Theme::Databases],
        bugs::MESSAGE_OVERTAKES => &[Theme::Messages],
        bugs::HAND_OVER_LEAVES_TRACE => &[Theme::Limits],
        bugs::MARK_SURVIVES_WRITES | bugs::MARK_PASSES_LOCKS => &[Theme::Marks],
        bugs::LOCKED_KEY_EXPIRES | bugs::LOAN_WITHOUT_CLOCK => &[Theme::Expiries],
        bugs::RETURN_KEEPS_VERSION | bugs::SCAN_PASSES_LOCKS => &[Theme::OwnKeys],
        bugs::QUEUED_BY_RANGE
        | bugs::CURSOR_HAS_SLOT
        | bugs::PART_CLAIMS_THE_REST
        | bugs::ORDERS_WITH_KEYS
        | bugs::WALK_LEAVES_REPLIES
        | bugs::WALK_LEAVES_REMOVALS
        | bugs::RANGE_IN_FOREIGN_SLOT => &[Theme::Ranges],
        _ => &[],
    }
}

/// Returns whether random cluster runs trigger `bug` often enough to catch it. Other tests cover the rest.
/// The randomized tests of `kvorum-raft` cover a snapshot sent during a membership change. Those of
/// `kvorum-kv` cover rare commands and expiry times in cross-shard requests. Scripted tests cover rare timing
/// in an upgrade, a restart, a repair, a read or an unhealthy node.
#[cfg(any(debug_assertions, feature = "planted"))]
fn can_do_harm(bug: &Bug) -> bool {
    !STAGED.contains(bug)
        && !matches!(
            *bug,
            bugs::SNAPSHOT_NEWEST_MEMBERSHIP
                | bugs::REMOTE_WRITE_UNSEEN
                | bugs::TRIAL_OUTLIVES_KEY
                | bugs::FIXED_CLOCK_REVIVES
                | bugs::RETIRED_SHARD_KEPT
                | bugs::LEVEL_REFUSAL_UNCONFIRMED
                | bugs::ROOM_UNKNOWN_REFUSED
                | bugs::ROUND_OUTLIVES_CHANGE
                | bugs::STATE_ASKED_ONCE
                | bugs::LEADS_WITHOUT_INDEXES
                | bugs::LOWER_CLOCK_TRUSTED
                | bugs::UNFITNESS_UNTOLD
                | bugs::OLD_CATALOG_TRUSTED
        )
}

/// Returns the injectable bug called `name`.
///
/// # Errors
/// If no bug has that name.
pub fn named(name: &str) -> Result<Bug, String> {
    all().find(|bug| bug.name() == name).ok_or_else(|| {
        let names: Vec<_> = all().map(Bug::name).collect();
        format!("no bug is called {name}; there are {}", names.join(", "))
    })
}

/// Returns the scripted faults that expose a bug in retrying writes after a failover; `None` for others.
fn drills(bug: Bug) -> Option<&'static [Drill]> {
    Some(match bug {
        bugs::WRITE_OUTLIVES_TERM => &[Drill::WritesOfAnOldTerm],
        bugs::DENIED_WRITE_RUNS => &[Drill::LateWrites],
        bugs::NEW_OWNER_ASKED => &[Drill::LostAnswers],
        bugs::RECEIPTS_TAKEN_FOR_COMPLETE | bugs::UNKNOWN_BURST_REPEATED => &[Drill::LostReceipts],
        bugs::HIGHER_TERM_IGNORED => &[Drill::Freeze],
        bugs::OTHER_MOVES_IGNORED => &[Drill::LateWrites; 4],
        _ => return None,
    })
}

/// Returns options that expose a `CLIENT TRACKING` bug. They inject only the faults that the bug needs, since
/// other faults flush the clients' caches and so hide it.
fn options_for_tracking(drawn: Options, bug: Bug) -> Options {
    Options {
        nodes: 3,
        shards: 3,
        spares: 0,
        changes: false,
        evicts: false,
        storm: ms(5_000),
        operations_min: 0,
        dangers: needs(bug).to_vec(),
        ..drawn.about_caches()
    }
}

/// Returns options with only the faults that lose messages by `bug`. Others would close the subscribers.
fn options_for_subscribers(mut options: Options, bug: Bug) -> Options {
    (options.nodes, options.storm, options.operations_min) = (3, ms(5_000), 0);
    (options.has_subscribers, options.upgrades) = (true, false);
    options.dangers = match bug {
        bugs::GAP_IGNORED => vec![Danger::Partition],
        _ => vec![Danger::Weather, Danger::Kill],
    };
    options
}

/// Returns the options for a run with `seed` that tries to expose `bug`.
#[must_use]
pub fn options(seed: u64, bug: Bug) -> Options {
    let mut options = Options::draw(seed);
    if let Some(drills) = drills(bug) {
        options.has_deaf_node = bug == bugs::OTHER_MOVES_IGNORED;
        return options.about_drills(drills);
    }
    if meant_for(bug) == [subscribers::CHECKER] {
        return options_for_subscribers(options, bug);
    }
    if let [workers::COST | workers::ORDER | workers::WAKES] = meant_for(bug) {
        return options.about_workers();
    }
    if bug == bugs::STALLED_EVICTION_WAITS {
        return Options {
            evicts: true,
            shards: 2,
            ..options.about_caches()
        };
    }
    if meant_for(bug) == [staleness::CHECKER] {
        return Options {
            nodes: 3,
            ..options.about_local_reads()
        };
    }
    if meant_for(bug) == [search::CHECKER] {
        return options.about_search();
    }
    if meant_for(bug) == ["catch-up"] {
        return options.about_healing();
    }
    if meant_for(bug) == ["tracking"] {
        return options_for_tracking(options, bug);
    }
    // Disable membership changes and routers, so that the run spends its time on the injected faults.
    (options.changes, options.spares) = (false, 0);
    (options.is_seated, options.routers) = (false, 0);
    options.themes = themes(bug);
    options.has_remote_keys = matches!(
        bug,
        bugs::UNUSED_COMMANDS_RUN | bugs::REMOTE_COMMAND_UNCHECKED
    );
    options.orders_by_key = bug == bugs::QUEUED_BY_RANGE;
    options.is_ordered = options.themes == [Theme::Ranges] || bug == bugs::LOCK_STAYS_BEHIND;
    if !options.themes.is_empty() {
        // Cross-shard requests conflict most when shards are healthy and other clients are few.
        (options.nodes, options.shards, options.clients) = (3, 3, 1);
        (options.phase_activities, options.storm) = (20, ms(10_000));
        options.upgrades = false;
        options.dangers.clear();
    }
    for danger in needs(bug) {
        if !options.has(*danger) && (options.nodes > 1 || danger.suits_one_node()) {
            options.dangers.push(*danger);
        }
    }
    favouring(bug, options)
}

/// Adjusts a run's options to the conditions that the bug needs to do harm.
fn favouring(bug: Bug, mut options: Options) -> Options {
    match bug {
        // Send entries singly, so that old ones reach a quorum before the new leader's own entry does.
        bugs::OLD_TERM_COMMIT => options.append_bytes = 1,
        // Keep so little log in memory that a follower needs a snapshot after one second's absence.
        bugs::RESET_MISSING => (options.log_cache_bytes, options.calm_max) = (512, ms(500)),
        // Make snapshots frequent and slow, so that the leader changes during a transfer.
        bugs::FOREIGN_CHUNK_RESUMED => (options.log_cache_bytes, options.chunk_bytes) = (512, 600),
        bugs::WRITE_AFTER_SEALED
        | bugs::RECEIVED_UNCHECKED
        | bugs::STAGING_NOT_IN_SNAPSHOT
        | bugs::CLOCK_STEPS_BACK
        | bugs::SEALED_CANCELLED
        | bugs::FENCE_ON_ONE_SHARD => options.shards = options.shards.max(2),
        // This bug needs a key's deletion, a move of its slot, and then a read of a key version in that slot.
        bugs::VERSIONS_NOT_MOVED => {
            (options.shards, options.think_max) = (options.shards.max(2), ms(10));
        }
        // The leader must change while the shard manager cancels a membership change.
        bugs::STALE_ORDER_EXECUTED => {
            options.make_changes();
            (options.shards, options.calm_max) = (1, ms(500));
        }
        bugs::ORDER_REPEATED | bugs::MANAGER_NOT_IN_SNAPSHOT | bugs::MOVE_CLOSED_TOO_EARLY => {
            (options.is_seated, options.shards) = (true, options.shards.max(2));
        }

        // A leader and one follower must be cut off from the other three nodes, which elect a new leader.
        bugs::ASKER_IS_MAJORITY => {
            (options.nodes, options.routers, options.think_max) = (5, 1, ms(10));
            (options.upgrades, options.dangers) = (false, vec![Danger::Partition]);
        }
        // Keep the fault phase short, since subscriptions are checked only after it.
        bugs::SUBSCRIBE_CONFIRMED_EARLY | bugs::CENSUS_GAP_IGNORED | bugs::STALE_CENSUS_TRUSTED => {
            (options.nodes, options.storm, options.operations_min) = (3, ms(1_000), 0);
        }
        _ if OF_SPECULATIONS.contains(&bug) => {
            options.calm_max = ms(200);
            (
                options.phase_activities,
                options.storm,
                options.operations_min,
            ) = (100, ms(6_000), 0);
        }
        bugs::RETURN_SHOWN_EARLY => options.segment_bytes = 32 << 10,
        // This bug needs a duplicated unlock message to arrive during a later lock on the same keys, which
        // lasts only one round trip. So make the network slow.
        bugs::LATE_RETURN_APPLIED => (options.calm_max, options.latency) = (ms(2_000), ms(10)),
        // This bug needs shards whose clocks differ. A wall-clock jump causes that only in a one-node
        // cluster: in a larger one, the other nodes' clocks outvote the one that has jumped.
        bugs::LOAN_WITHOUT_CLOCK => (options.nodes, options.calm_max) = (1, ms(500)),
        // For this bug, one move must take all slots of a shard. Only a new shard has that few slots.
        bugs::HOME_LEAVES_WITH_LOANS => {
            options.make_changes();
            (options.shards, options.phase_activities) = (1, 60);
        }
        bugs::PROMOTED_TOO_EARLY | bugs::DELETED_REPLICA_MADE_AGAIN | bugs::WIPED_NODE_RETURNS => {
            options.make_changes();
        }
        _ => {}
    }
    options
}

/// Checks that the bug `name`, or `all` bugs, are caught when injected. Reports each result to `tell`.
///
/// # Errors
/// If a bug was not caught by a checker meant for it, if a seed fails without the bug, or if `name` is
/// unknown.
#[cfg(any(debug_assertions, feature = "planted"))]
pub fn hunt(name: &str, first: u64, jobs: usize, mut tell: impl FnMut(&str)) -> Result<(), String> {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::mpsc;

    let bugs = match name {
        "all" => all().filter(can_do_harm).collect(),
        _ => vec![named(name)?],
    };
    let (bugs, jobs) = (&bugs, jobs.clamp(1, bugs.len()));
    let (next, (verdicts, received)) = (AtomicUsize::new(0), mpsc::channel());
    let mut escaped = Vec::new();
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            let (next, verdicts) = (&next, verdicts.clone());
            scope.spawn(move || {
                while let Some(bug) = bugs.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let _ = verdicts.send((*bug, hunt_one(*bug, first)));
                }
            });
        }
        drop(verdicts);
        for (bug, verdict) in received {
            match verdict {
                Ok(text) => tell(&format!("{:28} {text}", bug.name())),
                Err(text) => {
                    tell(&format!("{:28} NOT CAUGHT: {text}", bug.name()));
                    escaped.push(bug.name());
                }
            }
        }
    });
    match escaped.is_empty() {
        true => Ok(()),
        false => Err(format!("not caught: {}", escaped.join(", "))),
    }
}

/// Stands in for the search for injected bugs, in builds without the feature `planted`.
///
/// # Errors
/// Always, since this build cannot inject bugs.
#[cfg(not(any(debug_assertions, feature = "planted")))]
pub fn hunt(_: &str, _: u64, _: usize, _: impl FnMut(&str)) -> Result<(), String> {
    Err("this build has no planted bugs: build with --features planted".to_owned())
}

#[cfg(any(debug_assertions, feature = "planted"))]
fn hunt_one(bug: Bug, first: u64) -> Result<String, String> {
    use crate::cluster::scenario::run;
    use kvorum_base::Planted;

    let begun = std::time::Instant::now();
    let mut others = String::new();
    for seed in first..first + SEEDS_MAX {
        let options = options(seed, bug);
        let with_bug = Options {
            planted: Planted::with(bug),
            ..options.clone()
        };
        let Some(failure) = run(with_bug, false).failure else {
            continue;
        };
        if let Some(own) = run(options, false).failure {
            return Err(format!(
                "seed {seed} fails without it: {}: {} (--seed {seed} --dangers-of {})",
                own.checker,
                own.text,
                bug.name()
            ));
        }
        let seconds = begun.elapsed().as_secs_f64();
        if meant_for(bug).contains(&failure.checker) {
            let text: String = failure
                .text
                .lines()
                .next()
                .unwrap_or("")
                .chars()
                .take(90)
                .collect();
            return Ok(format!(
                "caught by {} on seed {seed} after {seconds:.0} s: {text}{others}",
                failure.checker
            ));
        }
        others = format!(" (first noticed by {} on seed {seed})", failure.checker);
    }
    Err(format!("{SEEDS_MAX} seeds{others}"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Bugs are selected by name, so two with the same name would always be injected together.
    #[test]
    fn each_bug_has_its_own_name() {
        let mut names = BTreeSet::new();
        for bug in all().chain([bugs::OF_FRONT_ALONE, bugs::PANICS].concat()) {
            assert!(names.insert(bug.name()), "{bug:?}");
        }
    }
}
