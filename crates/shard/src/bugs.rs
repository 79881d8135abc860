//! The bugs that tests can plant in this crate, and in those below it. See [`kvorum_base::planted`].

pub use kvorum_kv::bugs::*;

kvorum_base::bugs! {
    /// The bugs of this crate.
    OF_SHARD:
    /// The target of a move recomputes a slot's version from its remaining keys, instead of copying it.
    VERSIONS_NOT_MOVED = "versions-not-moved",
    /// A write is applied although its slot was sealed for a move earlier in the log.
    WRITE_AFTER_SEALED = "write-after-sealed",
    /// The target of a move accepts the staged data without checking its attempt, length or hash.
    RECEIVED_UNCHECKED = "received-unchecked",
    /// The target of a move keeps its own clock, also when the source's is ahead.
    CLOCK_STEPS_BACK = "clock-steps-back",
    /// A move is cancelled although its slots are sealed, and the target may have them.
    SEALED_CANCELLED = "sealed-cancelled",
    /// The shard manager executes a retried request a second time.
    ORDER_REPEATED = "order-repeated",
    /// A shard pins its view for a mark (a cluster-wide snapshot) while some of its keys are lent.
    MARK_PASSES_LOCKS = "mark-passes-locks",
    /// A lock is identified by its loan alone, so a delayed duplicate of a return matches a later lock.
    LATE_RETURN_APPLIED = "late-return-applied",
    /// A shard gives its last slots away while it has borrowed keys.
    HOME_LEAVES_WITH_LOANS = "home-leaves-with-loans",
    /// A slot is sealed while one of its keys is lent.
    LOCKED_SLOT_SEALED = "locked-slot-sealed",
    /// A write runs in a later term than the one in its receipt id.
    WRITE_OUTLIVES_TERM = "write-outlives-term",
}
