//! The bugs that tests can plant in this crate, and in those below it. See [`kvorum_base::planted`].

pub use kvorum_front::bugs::*;
pub use kvorum_raft::bugs::*;
pub use kvorum_shard::bugs::*;

kvorum_base::bugs! {
    /// The bugs that tests can deliberately enable in this crate, to prove that the checkers find them.
    OF_NODE:
    /// A leader reads no entries from its disk, so a follower needs snapshot after snapshot.
    OLD_ENTRIES_NOT_READ = "old-entries-not-read",
    /// A follower that is catching up is sent yet another snapshot whenever that looks cheaper than entries.
    RECEIVER_OUTRUN = "receiver-outrun",
    /// A snapshot claims to cover one entry more than it does.
    SNAPSHOT_MISSES_LAST = "snapshot-misses-last",
    /// After a restart the last entries of the snapshot are applied again.
    APPLIED_TWICE = "applied-twice",
    /// Freeing a log segment loses the vote that was stored in it.
    VOTE_FREED_WITH_SEGMENT = "vote-freed-with-segment",
    /// Copying an idle group's old entries to the newest log segment truncates its newer entries.
    CARRY_TRUNCATES = "carry-truncates",
    /// Recovery mistakes an unsynced, torn batch for damage, so a cluster-wide power cut stops all nodes.
    TORN_TAKEN_FOR_DAMAGE = "torn-taken-for-damage",
    /// Recovery mistakes a damaged synced batch for a torn one, and cuts off acknowledged writes.
    DAMAGE_TAKEN_FOR_TORN = "damage-taken-for-torn",
    /// The check of a running node's log takes a zeroed batch for the end of its segment.
    SCRUB_TRUSTS_END = "scrub-trusts-end",
    /// A damaged log segment is freed before the head that restates its votes is durable.
    RETIRED_BEFORE_HEAD = "retired-before-head",
    /// Recovery starts over after damage, although an entry before that point is still needed.
    HEAD_HIDES_ENTRY = "head-hides-entry",
    /// A restarted node assumes that log records found in the page cache are on the disk.
    RECOVERED_TAIL_NOT_SYNCED = "recovered-tail-not-synced",
    /// A deposed primary redirects a client whose write is still in its log.
    DEPOSED_REDIRECTS = "deposed-redirects",
    /// A read overtakes a write that the same connection sent before.
    READ_OVERTAKES_WRITE = "read-overtakes-write",
    /// A primary answers `RPOP` or the like as "empty" without checking the key again after ReadIndex.
    POLL_UNCONFIRMED = "poll-unconfirmed",
    /// A read overtakes an earlier `RPOP` or the like of its connection that did find an element.
    READ_OVERTAKES_POLL = "read-overtakes-poll",
    /// The texts of scripts are left out of snapshots.
    TEXTS_NOT_IN_SNAPSHOT = "texts-not-in-snapshot",
    /// A primary omits a script's text from an entry, relying on a copy that it logged in an earlier term.
    TEXTS_OUTLIVE_TERM = "texts-outlive-term",
    /// The keys staged for an incoming slot move are left out of snapshots.
    STAGING_NOT_IN_SNAPSHOT = "staging-not-in-snapshot",
    /// A follower answers a read from its local state, without ReadIndex.
    FOLLOWER_READS_UNASKED = "follower-reads-unasked",
    /// A node executes a shard manager's order that it had refused, or that is older than one it accepted.
    STALE_ORDER_EXECUTED = "stale-order-executed",
    /// A deleted replica is created again if the shard manager repeats the old order that created it.
    DELETED_REPLICA_MADE_AGAIN = "deleted-replica-made-again",
    /// The shard manager's state is left out of snapshots.
    MANAGER_NOT_IN_SNAPSHOT = "manager-not-in-snapshot",
    /// The target of a slot move reports that it owns the slots when it has only received their data.
    MOVE_CLOSED_TOO_EARLY = "move-closed-too-early",
    /// A primary answers a read of a key that is locked for a request running at another shard.
    LOCKED_KEY_READ = "locked-key-read",
    /// A follower answers a read of a key that is locked for a request running at another shard.
    FOLLOWER_READS_LOCKED = "follower-reads-locked",
    /// A pipeline continues past a command that will run into a locked key.
    PIPELINE_PASSES_LOCK = "pipeline-passes-lock",
    /// The check of incoming requests sees only applied key locks, and misses locks that are only proposed.
    PROPOSED_LOCK_UNKNOWN = "proposed-lock-unknown",
    /// A read of the whole keyspace does not wait for the locked keys that it finds.
    SCAN_PASSES_LOCKS = "scan-passes-locks",
    /// A primary tells the client that a write did not happen, and then runs a delayed copy of that write.
    DENIED_WRITE_RUNS = "denied-write-runs",
    /// A replica restored from a snapshot takes a missing cached reply as proof that a write did not happen.
    RECEIPTS_TAKEN_FOR_COMPLETE = "receipts-taken-for-complete",
    /// A replica that lost its state stops requesting a snapshot once the first chunk has arrived.
    STATE_ASKED_ONCE = "state-asked-once",
    /// A node keeps a removed shard in its copy of the cluster layout until a slot next changes owner.
    RETIRED_SHARD_KEPT = "retired-shard-kept",
    /// A primary refuses a request that needs a higher feature level, without confirming that it still leads.
    LEVEL_REFUSAL_UNCONFIRMED = "level-refusal-unconfirmed",
    /// When looking for a key's owner, a shard ignores slot moves that only other shards on its node know of.
    OTHER_MOVES_IGNORED = "other-moves-ignored",
    /// A primary keeps leaving eviction to a shard with colder keys, even if that shard's eviction has
    /// stalled.
    STALLED_EVICTION_WAITS = "stalled-eviction-waits",
    /// A new primary answers OOM before it knows whether eviction can free enough memory.
    ROOM_UNKNOWN_REFUSED = "room-unknown-refused",
    /// Reads with bounded staleness measure the last ReadIndex's age in ticks, which miss process pauses.
    ROUND_AGES_BY_TICKS = "round-ages-by-ticks",
    /// A read with bounded staleness ignores the lock on its key.
    LOCAL_READ_PASSES_LOCK = "local-read-passes-lock",
    /// A restarted node takes its leaderships back before it has built its search indexes.
    LEADS_WITHOUT_INDEXES = "leads-without-indexes",
    /// A restarted node allows an upgrade before it has replayed the shard manager's log, which may block it.
    OLD_CATALOG_TRUSTED = "old-catalog-trusted",
    /// When two wall clocks disagree, a node always trusts the earlier one.
    LOWER_CLOCK_TRUSTED = "lower-clock-trusted",
    /// Estimates of the peers' wall clocks advance by whole ticks, not by the monotonic clock.
    CLOCKS_AGE_BY_TICKS = "clocks-age-by-ticks",
    /// A node that is unfit to lead does not report that to its peers.
    UNFITNESS_UNTOLD = "unfitness-untold",
    /// When pipelined writes of several front ends are merged, one shard runs them in the reverse order.
    EPOCH_ORDER_DIFFERS = "epoch-order-differs",
    /// Pipelined writes join a merged cross-shard batch after the other shards were sent their parts of it.
    EPOCH_JOINED_LATE = "epoch-joined-late",
    /// A cross-shard batch of pipelined writes keeps the changes made by writes that it then refused.
    EPOCH_KEEPS_REFUSED = "epoch-keeps-refused",
    /// Replies to cross-shard pipelined writes are cached for failover only at the replica that sends them.
    EPOCH_RECEIPTS_LATE = "epoch-receipts-late",
    /// A cross-shard batch of pipelined writes keeps its borrowed keys although an older request needs them.
    EPOCH_IGNORES_RECALL = "epoch-ignores-recall",
    /// A node keeps running although it lacks a log batch that it has reported as synced.
    EVIDENCE_IGNORED = "evidence-ignored",
    /// A node reports a log batch to its peers before the batch is synced.
    REPORT_BEFORE_SYNC = "report-before-sync",
    /// A restarted node forgets the log positions that nodes have reported as synced.
    EVIDENCE_NOT_KEPT = "evidence-not-kept",
    /// A node started on an old copy of its disk goes undetected once its log has regrown to the old length.
    EVIDENCE_OF_ANY_LIFE = "evidence-of-any-life",
    /// A node suspended for outdated data does not report the groups in which it has voted with that data.
    WRONG_VOTE_UNTOLD = "wrong-vote-untold",
    /// A node that replaces itself joins with the id of its old directory.
    REPLACED_KEEPS_ID = "replaced-keeps-id",
    /// A damaged node replaces itself although one of its groups has no majority without it.
    REPLACED_WITHOUT_MAJORITY = "replaced-without-majority",
    /// A damaged node forgets how far its peers have synced their logs.
    WITNESS_REPLACED = "witness-replaced",
    /// A new node deletes the files of the node that it replaces as soon as it has joined.
    OLD_FILES_DROPPED = "old-files-dropped",
    /// A node that was suspended replaces itself without an operator.
    SUSPENDED_REPLACED = "suspended-replaced",
    /// A node moves its files aside before it has stored how to find its cluster.
    MOVED_WITHOUT_MARKER = "moved-without-marker",
    /// A node that replaces itself joins any cluster that answers.
    JOINS_OTHER_CLUSTER = "joins-other-cluster",
    /// The shard manager removes a displaced node that has missed a forced recovery.
    EXPELLED_REMOVED = "expelled-removed",
    /// A node replaces itself however recently it has done so before.
    REPLACED_IN_LOOP = "replaced-in-loop",
}
