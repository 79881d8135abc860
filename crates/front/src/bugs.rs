//! The bugs that tests can plant in this crate, and in those below it. See [`kvorum_base::planted`].

pub use kvorum_kv::bugs::*;

kvorum_base::bugs! {
    /// The planted front-end bugs that the simulator must catch.
    OF_FRONT:
    /// Requests are queued by their key's range, not its hash. Moving the range can then reorder the requests
    /// on one key.
    QUEUED_BY_RANGE = "queued-by-range",
    /// A connection's pipelined commands on different slots can run out of order.
    PIPELINE_UNORDERED = "pipeline-unordered",
    /// Multi-shard reads are answered even if a shard reports that their keys changed during the read.
    READS_UNCHECKED = "reads-unchecked",
    /// A client gets the replies of another client's equal reads in flight, and can miss an acknowledged
    /// write.
    LATE_READER_JOINS = "late-reader-joins",
    /// A multi-shard read queries its shards one by one, and misses the writes that commit in between.
    POINT_REFRESHED = "point-refreshed",
    /// A multi-shard read looks for conflicting writes only after the primary's last log entry. It misses
    /// those that were logged but not yet applied.
    POINT_UNCOMMITTED = "point-uncommitted",
    /// When a pipelined read must be retried because its key changed, the reads after it are not retried.
    READS_PASS_FLAG = "reads-pass-flag",
    /// A script that ran outside the Raft log is answered even if the keys that it read have changed.
    SPECULATION_UNCHECKED = "speculation-unchecked",
    /// A script that ran outside the Raft log is answered even if its keys at other nodes have changed.
    FETCHES_UNCHECKED = "fetches-unchecked",
    /// A script that ran outside the Raft log and read one shard is answered without a ReadIndex round.
    ONE_SHARD_UNCONFIRMED = "one-shard-unconfirmed",
    /// A multi-shard script that is retried outside the Raft log reuses its old ReadIndex rounds.
    CURRENT_SHARDS_UNCONFIRMED = "current-shards-unconfirmed",
    /// A long script runs on snapshots of replicas that were not checked for writes during its ReadIndex
    /// round.
    VIEWS_UNCOMPARED = "views-uncompared",
    /// A forwarded pop is logged without its request id, so its reply cannot be looked up after a failover.
    POLL_LOSES_ID = "poll-loses-id",
    /// A blocking pop over several shards does not recheck that the lists before the chosen one are empty.
    POP_SKIPS_QUEUES = "pop-skips-queues",
    /// A woken client that does not take its element does not wake the next waiter.
    WAKE_NOT_PASSED_ON = "wake-not-passed-on",
    /// An element wakes all clients that wait for its key.
    PUSH_WAKES_ALL = "push-wakes-all",
    /// A client blocked on several slots stays in a key's wait queue at a node that is no longer primary.
    LOOK_OUTLIVES_LEAD = "look-outlives-lead",
    /// A batch of pipelined commands whose outcome is unknown is sent again.
    UNKNOWN_BURST_REPEATED = "unknown-burst-repeated",
    /// A PUBLISH is sent before the earlier commands of its pipeline are done.
    MESSAGE_OVERTAKES = "message-overtakes",
    /// SUBSCRIBE is confirmed before the other nodes know of it.
    SUBSCRIBE_CONFIRMED_EARLY = "subscribe-confirmed-early",
    /// A node keeps filtering pub/sub messages by a peer's subscriber counts after it has missed an update.
    CENSUS_GAP_IGNORED = "census-gap-ignored",
    /// A node withholds pub/sub messages from a peer, trusting the peer's expired report of no subscribers.
    STALE_CENSUS_TRUSTED = "stale-census-trusted",
    /// A PUBLISH is answered before the other nodes have its message, so a crash can lose it.
    MESSAGE_UNCONFIRMED = "message-unconfirmed",
    /// Subscribers stay connected although they may have missed a message.
    GAP_IGNORED = "gap-ignored",
    /// After a slot move, a front end asks the new owner whether a write has run, not the shard that got it.
    NEW_OWNER_ASKED = "new-owner-asked",
    /// A front end keeps waiting for a primary although another primary has a higher term.
    HIGHER_TERM_IGNORED = "higher-term-ignored",
    /// A tracking client gets a key's invalidation before the read reply that it should invalidate.
    INVALIDATION_OVERTAKES = "invalidation-overtakes",
    /// A front end that has missed changes sends its tracking clients no invalidation.
    FEED_GAP_IGNORED = "feed-gap-ignored",
    /// Local reads reuse a ReadIndex round from before a write to their slot, and so can miss that write.
    WRITE_UNSTAMPED = "write-unstamped",
    /// After a script wrote a key that it did not declare, a read from a local replica can miss that write.
    UNDECLARED_UNSTAMPED = "undeclared-unstamped",
    /// After a read that another node has answered, a read from a local replica can return an older value.
    REMOTE_READ_UNSTAMPED = "remote-read-unstamped",
    /// A pub/sub message does not make local replicas catch up, so a read can miss the write it announces.
    MESSAGE_UNSTAMPED = "message-unstamped",
    /// Local reads keep using a ReadIndex round after a replica's slots, role or state have changed.
    ROUND_OUTLIVES_CHANGE = "round-outlives-change",
    /// A tracking client's reads use a local replica without a ReadIndex round, and may be stale.
    TRACKED_READS_LOCALLY = "tracked-reads-locally",
    /// Reads forwarded by another front end are answered without a ReadIndex round, so they may be stale.
    LINK_READS_LOCALLY = "link-reads-locally",
    /// A count, a listing or a search merges the shards' answers although they show different moments.
    READ_UNVALIDATED = "read-unvalidated",
    /// FLUSHALL and FLUSHDB flush one shard after the other, and so can tear a transaction.
    FLUSH_BY_SHARD = "flush-by-shard",
}

kvorum_base::bugs! {
    /// The deliberate bugs that only this crate's tests and hand-written race scenarios catch.
    OF_FRONT_ALONE:
    /// A later write of a client is sent while an earlier one to the same slot waits.
    WRITE_OVERTAKES = "write-overtakes",
    /// A write that was handed to a socket is sent again when its link breaks.
    UNKNOWN_RESENT = "unknown-resent",
    /// A command such as FLUSHALL does not check that each node still had the slots that it was asked about.
    MOVING_SLOT_MISSED = "moving-slot-missed",
    /// A scan of a range-sharded database ignores the checksums that reveal missed or repeated keys.
    SEAMS_IGNORED = "seams-ignored",
    /// A read of all keys accepts one changed shard's answer without checking the others again.
    OTHERS_UNCHECKED = "others-unchecked",
    /// A search shows documents that have changed since it found their page at a large offset.
    PAGE_UNCHECKED = "page-unchecked",
    /// A node that hears of another node's lost messages does not tell that node.
    LOSS_UNTOLD = "loss-untold",
    /// A router's new node repeats the messages that its old node has delivered.
    HANDOVER_REPEATS = "handover-repeats",
    /// A message that a router sends again after a failover is delivered again.
    REPEAT_DELIVERED = "repeat-delivered",
    /// EXEC does not check the versions of the watched keys.
    WATCH_FORGOTTEN = "watch-forgotten",
    /// A tracking client gets the invalidation for its own write before the reply to that write.
    OWN_WRITE_TOLD_EARLY = "own-write-told-early",
    /// A client's next commands join a batch while a stopped one waits for its key.
    RUN_IN_TWO_BATCHES = "run-in-two-batches",
    /// A client joins a batch of reads whose ReadIndex round has already begun.
    READ_JOINS_LATE = "read-joins-late",
    /// Batches are sent and logged before all nodes know them.
    BATCH_ABOVE_LEVEL = "batch-above-level",
    /// A link that has not proved the cluster's secret may send a batch.
    UNTRUSTED_BATCH_LOGGED = "untrusted-batch-logged",
    /// A blocking pop in a batch takes an element for which another client is blocked.
    POP_PASSES_WAITER = "pop-passes-waiter",
    /// A client moves between the event loop and a front thread while its requests are in flight.
    CLIENT_MOVED_BUSY = "client-moved-busy",
    /// CLIENT KILL misses a client that is on a front thread, or on its way back.
    MOVING_CLIENT_MISSED = "moving-client-missed",
    /// Local reads ignore what the clients of front threads have written.
    STAMPS_PER_THREAD = "stamps-per-thread",
}
