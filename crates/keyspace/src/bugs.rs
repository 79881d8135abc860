//! The bugs that tests can plant in this crate. See [`kvorum_base::planted`].

kvorum_base::bugs! {
    /// The bugs of this crate.
    OF_KEYSPACE:
    /// Sessions are left out of snapshots.
    SESSIONS_NOT_IN_SNAPSHOT = "sessions-not-in-snapshot",
    /// Whether a key is expired is asked of the local clock.
    EXPIRY_BY_LOCAL_CLOCK = "expiry-by-local-clock",
    /// A session's row is dropped to save room.
    SESSION_EVICTED = "session-evicted",
    /// An absent key has version 0 instead of that of its slot's last removal.
    ABSENT_VERSION_ZERO = "absent-version-zero",
    /// A replica that did not take a pinned view shows its state of now under that name.
    VIEW_TAKEN_ANEW = "view-taken-anew",
    /// A write passes a fence whatever its number is.
    FENCE_IGNORED = "fence-ignored",
    /// A shard that raises a fence says that all slots are covered.
    FENCE_ON_ONE_SHARD = "fence-on-one-shard",
    /// A shard says that it stands at a mark although it has written since.
    MARK_SURVIVES_WRITES = "mark-survives-writes",
    /// A step uses a key of its shard that is lent.
    LOCK_IGNORED = "lock-ignored",
    /// A lender removes a lent key at its deadline.
    LOCKED_KEY_EXPIRES = "locked-key-expires",
    /// A key comes back changed, with the version that it was lent with.
    RETURN_KEEPS_VERSION = "return-keeps-version",
    /// A parcel does not move the clock of its receiver.
    LOAN_WITHOUT_CLOCK = "loan-without-clock",
    /// A lender unlocks at the first piece of a return.
    RETURN_SHOWN_EARLY = "return-shown-early",
    /// A cursor of an ordered database has the slot in it.
    CURSOR_HAS_SLOT = "cursor-has-slot",
    /// A database becomes ordered though other shards have keys of it.
    ORDERS_WITH_KEYS = "orders-with-keys",
    /// A lock is looked for in the slot of its key's hash, wherever the key has walked.
    LOCK_STAYS_BEHIND = "lock-stays-behind",
    /// A walk leaves the replies of sessions in the old slot.
    WALK_LEAVES_REPLIES = "walk-leaves-replies",
    /// A walk forgets when keys were removed.
    WALK_LEAVES_REMOVALS = "walk-leaves-removals",
    /// A new range takes a slot that its shard does not serve.
    RANGE_IN_FOREIGN_SLOT = "range-in-foreign-slot",
    /// A step that is taken back keeps what it has drawn of chance.
    HAND_OVER_LEAVES_TRACE = "hand-over-leaves-trace",
    /// A lender runs its trial for good although the home has not run the burst.
    UNCONFIRMED_TRIAL_RUN = "unconfirmed-trial-run",
    /// A lender runs all tried commands on remote keys, also those that the last run did not use.
    UNUSED_COMMANDS_RUN = "unused-commands-run",
    /// A command on a remote key gets the next tried reply, whichever command that was for.
    REMOTE_COMMAND_UNCHECKED = "remote-command-unchecked",
    /// A command at the home uses a remote key as it was before a remote write of the same step.
    REMOTE_WRITE_UNSEEN = "remote-write-unseen",
    /// A step uses the replies of a remote key that has expired since its trial.
    TRIAL_OUTLIVES_KEY = "trial-outlives-key",
    /// A request runs at its fixed time although a key has expired since.
    FIXED_CLOCK_REVIVES = "fixed-clock-revives",
    /// A change of a borrowed key is not reported to tracking clients.
    BORROWED_CHANGE_UNTOLD = "borrowed-change-untold",
    /// A key that returns from a loan is not marked for the search indexes.
    RETURN_UNMARKED = "return-unmarked",
    /// A search counts the documents of slots that have left.
    HIDDEN_SLOT_SEARCHED = "hidden-slot-searched",
    /// A shard compares its stamps with a point in another shard's log.
    POINT_OF_OTHER_GROUP = "point-of-other-group",
    /// A shard compares its stamps with a point from before a recovery.
    POINT_OF_OTHER_TERM = "point-of-other-term",
    /// A lent key is stamped when it is locked, and not when it returns.
    STAMPED_AT_LEND = "stamped-at-lend",
    /// The removal of a key leaves no stamp.
    REMOVAL_UNSTAMPED = "removal-unstamped",
    /// A key that has expired and is still stored counts as unchanged.
    EXPIRY_UNFLAGGED = "expiry-unflagged",
    /// Moves and flushes leave the stamps as they are.
    FLOOR_KEPT = "floor-kept",
}
