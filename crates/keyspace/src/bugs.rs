//! The bugs that tests can plant in this crate. See [`kvorum_base::planted`].

kvorum_base::bugs! {
    /// The bugs of this crate.
    OF_KEYSPACE:
    /// Sessions are left out of snapshots.
    SESSIONS_NOT_IN_SNAPSHOT = "sessions-not-in-snapshot",
    /// Expiry is checked against the local wall clock instead of the logged clock.
    EXPIRY_BY_LOCAL_CLOCK = "expiry-by-local-clock",
    /// A session's row is evicted to save memory.
    SESSION_EVICTED = "session-evicted",
    /// An absent key has version 0 instead of the version of the last removal from its slot.
    ABSENT_VERSION_ZERO = "absent-version-zero",
    /// A replica that lacks a pinned view serves its current state under that view's name.
    VIEW_TAKEN_ANEW = "view-taken-anew",
    /// A write passes a fence regardless of its fencing token.
    FENCE_IGNORED = "fence-ignored",
    /// A shard that raises a fence reports all slots as covered, not only its own.
    FENCE_ON_ONE_SHARD = "fence-on-one-shard",
    /// A shard reports that it is unchanged since a backup mark, although it has applied writes since.
    MARK_SURVIVES_WRITES = "mark-survives-writes",
    /// A step uses a local key although the key is locked by a loan to another shard.
    LOCK_IGNORED = "lock-ignored",
    /// A lender expires a key while the key is lent to another shard.
    LOCKED_KEY_EXPIRES = "locked-key-expires",
    /// A lent key comes back modified, but keeps its old version.
    RETURN_KEEPS_VERSION = "return-keeps-version",
    /// A loan message (parcel) does not advance the clock of the shard that receives it.
    LOAN_WITHOUT_CLOCK = "loan-without-clock",
    /// A lender unlocks its keys when the first chunk of their return arrives, not the last.
    RETURN_SHOWN_EARLY = "return-shown-early",
    /// A SCAN cursor of an ordered database includes the slot number.
    CURSOR_HAS_SLOT = "cursor-has-slot",
    /// A database becomes ordered although other shards already hold keys in it.
    ORDERS_WITH_KEYS = "orders-with-keys",
    /// A lock is looked up in its key's hash slot, even if a range split has moved the key to another slot.
    LOCK_STAYS_BEHIND = "lock-stays-behind",
    /// A range split or join leaves the sessions' stored replies in the old slot.
    WALK_LEAVES_REPLIES = "walk-leaves-replies",
    /// A range split or join loses the versions at which keys were removed.
    WALK_LEAVES_REMOVALS = "walk-leaves-removals",
    /// A new range takes a slot that its shard does not serve.
    RANGE_IN_FOREIGN_SLOT = "range-in-foreign-slot",
    /// A step that is rolled back does not restore the state of the random number generator.
    HAND_OVER_LEAVES_TRACE = "hand-over-leaves-trace",
    /// A lender commits its trial (tentatively run commands) although the home shard has not run the burst.
    UNCONFIRMED_TRIAL_RUN = "unconfirmed-trial-run",
    /// A lender commits all tried commands on remote keys, even those that the last run did not use.
    UNUSED_COMMANDS_RUN = "unused-commands-run",
    /// A command on a remote key gets the next trial reply, even if that reply belongs to another command.
    REMOTE_COMMAND_UNCHECKED = "remote-command-unchecked",
    /// A command at the home shard sees a remote key as it was before a remote write of the same step.
    REMOTE_WRITE_UNSEEN = "remote-write-unseen",
    /// A step uses the replies of a remote key that has expired since its trial.
    TRIAL_OUTLIVES_KEY = "trial-outlives-key",
    /// A request runs at its pinned timestamp although one of its keys has expired since then.
    FIXED_CLOCK_REVIVES = "fixed-clock-revives",
    /// A change of a borrowed key is not reported to tracking clients.
    BORROWED_CHANGE_UNTOLD = "borrowed-change-untold",
    /// A key that returns from a loan is not marked as changed for the search indexes.
    RETURN_UNMARKED = "return-unmarked",
    /// A search counts documents in slots that have migrated away.
    HIDDEN_SLOT_SEARCHED = "hidden-slot-searched",
    /// A shard compares its keys' last-write indexes (stamps) with a position in another shard's log.
    POINT_OF_OTHER_GROUP = "point-of-other-group",
    /// A shard compares its keys' last-write indexes (stamps) with a log position from before a recovery.
    POINT_OF_OTHER_TERM = "point-of-other-term",
    /// A lent key's last-write index (stamp) is set when it is locked, and not when it returns.
    STAMPED_AT_LEND = "stamped-at-lend",
    /// Removing a key does not record a last-write index (stamp).
    REMOVAL_UNSTAMPED = "removal-unstamped",
    /// A key that has expired and is still stored counts as unchanged.
    EXPIRY_UNFLAGGED = "expiry-unflagged",
    /// Slot moves and flushes do not invalidate the keys' last-write indexes (stamps).
    FLOOR_KEPT = "floor-kept",
}
