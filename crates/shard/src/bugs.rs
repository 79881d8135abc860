//! The bugs that tests can plant in this crate, and in those below it. See [`kvorum_base::planted`].

pub use kvorum_kv::bugs::*;

kvorum_base::bugs! {
    /// The bugs of this crate.
    OF_SHARD:
    /// The target of a move counts the changes of a slot by those of its keys that are left.
    VERSIONS_NOT_MOVED = "versions-not-moved",
    /// A write that reaches its place in the log after its slot was sealed is applied.
    WRITE_AFTER_SEALED = "write-after-sealed",
    /// The target of a move takes what is staged, whatever stream it is of and however much is there.
    RECEIVED_UNCHECKED = "received-unchecked",
    /// The target of a move keeps its own clock, also when the source's is ahead.
    CLOCK_STEPS_BACK = "clock-steps-back",
    /// A move is cancelled although its slots are sealed, and the target may have them.
    SEALED_CANCELLED = "sealed-cancelled",
    /// The shard manager carries out an order again that its issuer gives again.
    ORDER_REPEATED = "order-repeated",
    /// A shard takes its view for a mark while some of its keys are lent.
    MARK_PASSES_LOCKS = "mark-passes-locks",
    /// A lock is known by its loan alone, so a late copy of a return fits a late lock.
    LATE_RETURN_APPLIED = "late-return-applied",
    /// A shard gives its last slots away while it has borrowed keys.
    HOME_LEAVES_WITH_LOANS = "home-leaves-with-loans",
    /// A slot is sealed while one of its keys is lent.
    LOCKED_SLOT_SEALED = "locked-slot-sealed",
    /// A write runs in a later term than the one that it was sent to.
    WRITE_OUTLIVES_TERM = "write-outlives-term",
}
