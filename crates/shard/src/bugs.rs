//! The bugs that tests can plant in this crate, and in those below it. See [`kvorum_base::planted`].

pub use kvorum_kv::bugs::*;

kvorum_base::bugs! {
    /// The deliberate bugs that tests can plant in this crate, to check that the simulator finds them.
    OF_SHARD:
    /// The target shard recomputes a moved slot's version counter from its keys, instead of copying it.
    VERSIONS_NOT_MOVED = "versions-not-moved",
    /// A write is applied although an earlier entry has sealed (stopped serving) its slot for a move.
    WRITE_AFTER_SEALED = "write-after-sealed",
    /// The target of a move accepts the staged data without checking its attempt, length or hash.
    RECEIVED_UNCHECKED = "received-unchecked",
    /// The target of a move keeps its own clock, also when the source's is ahead.
    CLOCK_STEPS_BACK = "clock-steps-back",
    /// A slot move is cancelled after the source has handed the slots over, so the target may have them.
    SEALED_CANCELLED = "sealed-cancelled",
    /// The shard manager executes a retried request a second time.
    ORDER_REPEATED = "order-repeated",
    /// A shard takes its part of a cluster-wide snapshot while a cross-shard request has locked some keys.
    MARK_PASSES_LOCKS = "mark-passes-locks",
    /// A delayed duplicate of the message that unlocks lent keys also releases a later lock on them.
    LATE_RETURN_APPLIED = "late-return-applied",
    /// A shard gives its last slots away while it still holds keys that it has borrowed from other shards.
    HOME_LEAVES_WITH_LOANS = "home-leaves-with-loans",
    /// A slot is handed over to another shard while one of its keys is locked for a cross-shard request.
    LOCKED_SLOT_SEALED = "locked-slot-sealed",
    /// A write's sender has restricted it to one Raft term, but the write runs in a later term anyway.
    WRITE_OUTLIVES_TERM = "write-outlives-term",
    /// The members of a batch run although an earlier one of their client has stopped.
    RUN_PASSES_STOP = "run-passes-stop",
    /// A batch ends by the replies that this replica has kept, not by their uncut sizes.
    STOP_BY_LOCAL_LIMIT = "stop-by-local-limit",
    /// A shard that has never given a slot away runs a batch without checking its members' slots.
    BATCH_TRUSTS_MAP = "batch-trusts-map",
    /// A batch's answer, which is also its receipt, has no result for a member that has stopped.
    RECEIPT_LACKS_STOPS = "receipt-lacks-stops",
    /// A blocking pop that finds nothing in a batch replies null, and its client's next commands run.
    RUN_PASSES_POP = "run-passes-pop",
}
