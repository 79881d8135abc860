//! The bugs that tests can plant in this crate. See [`kvorum_base::planted`].

kvorum_base::bugs! {
    /// The deliberate bugs that tests can switch on in this crate, to prove that the checkers find them.
    OF_KEYSPACE:
    /// Sessions are left out of snapshots.
    SESSIONS_NOT_IN_SNAPSHOT = "sessions-not-in-snapshot",
    /// Expiry is checked against the local wall clock instead of the logged clock.
    EXPIRY_BY_LOCAL_CLOCK = "expiry-by-local-clock",
    /// A client session's stored replies are evicted to save memory, so a retry runs twice.
    SESSION_EVICTED = "session-evicted",
    /// An absent key has version 0 instead of the version of the last removal from its slot.
    ABSENT_VERSION_ZERO = "absent-version-zero",
    /// A replica that lacks the keys of a named snapshot serves its current keys under that name.
    VIEW_TAKEN_ANEW = "view-taken-anew",
    /// A write is applied although its fencing token is stale.
    FENCE_IGNORED = "fence-ignored",
    /// A shard that raises a fencing token reports that it did so for all slots, not only its own.
    FENCE_ON_ONE_SHARD = "fence-on-one-shard",
    /// A shard reports that it has applied no write since a backup's snapshot, although it has.
    MARK_SURVIVES_WRITES = "mark-survives-writes",
    /// A request uses a key although the key is locked for a request of another shard.
    LOCK_IGNORED = "lock-ignored",
    /// A shard expires a key while the key is lent to another shard.
    LOCKED_KEY_EXPIRES = "locked-key-expires",
    /// A key that another shard has borrowed and modified keeps its old version when it comes back.
    RETURN_KEEPS_VERSION = "return-keeps-version",
    /// A message that carries lent keys does not advance the clock of the shard that receives it.
    LOAN_WITHOUT_CLOCK = "loan-without-clock",
    /// A shard unlocks keys that it has lent when the first chunk of their changes comes back, not the last.
    RETURN_SHOWN_EARLY = "return-shown-early",
    /// The SCAN cursor of a database that is sharded by key range includes the slot number.
    CURSOR_HAS_SLOT = "cursor-has-slot",
    /// A database is switched to sorted key ranges although other shards already hold keys in it.
    ORDERS_WITH_KEYS = "orders-with-keys",
    /// A lock is looked up in its key's hash slot, even if a range split has moved the key to another slot.
    LOCK_STAYS_BEHIND = "lock-stays-behind",
    /// A range split or join moves keys to another slot, but not the replies stored for their retries.
    WALK_LEAVES_REPLIES = "walk-leaves-replies",
    /// A range split or join forgets when keys were last removed, which WATCH of an absent key relies on.
    WALK_LEAVES_REMOVALS = "walk-leaves-removals",
    /// A new range takes a slot that its shard does not serve.
    RANGE_IN_FOREIGN_SLOT = "range-in-foreign-slot",
    /// A request that is rolled back does not restore the state of the random number generator.
    HAND_OVER_LEAVES_TRACE = "hand-over-leaves-trace",
    /// A shard commits its part of a pipelined batch although the coordinating shard has not run the batch.
    UNCONFIRMED_TRIAL_RUN = "unconfirmed-trial-run",
    /// A shard commits all commands that it ran tentatively for another shard's script, even unused ones.
    UNUSED_COMMANDS_RUN = "unused-commands-run",
    /// A command on another shard's key takes that shard's next reply without checking that it matches.
    REMOTE_COMMAND_UNCHECKED = "remote-command-unchecked",
    /// A request reads another shard's key as it was before a write that the request itself sent there.
    REMOTE_WRITE_UNSEEN = "remote-write-unseen",
    /// A request uses another shard's replies about a key although the key has since expired.
    TRIAL_OUTLIVES_KEY = "trial-outlives-key",
    /// A request that is rerun keeps its first timestamp although one of its keys has expired since then.
    FIXED_CLOCK_REVIVES = "fixed-clock-revives",
    /// A change to a key borrowed from another shard is not reported to clients with CLIENT TRACKING.
    BORROWED_CHANGE_UNTOLD = "borrowed-change-untold",
    /// A key that another shard has borrowed and changed is not marked for reindexing by search indexes.
    RETURN_UNMARKED = "return-unmarked",
    /// A search counts documents in slots that have migrated away.
    HIDDEN_SLOT_SEARCHED = "hidden-slot-searched",
    /// A shard compares the log indexes of its keys' last writes with a position in another shard's log.
    POINT_OF_OTHER_GROUP = "point-of-other-group",
    /// A shard checks for changed keys against a log position from another term, as from before a recovery.
    POINT_OF_OTHER_TERM = "point-of-other-term",
    /// A lent key's last write is dated to when it was locked, not to when the borrower's change came back.
    STAMPED_AT_LEND = "stamped-at-lend",
    /// Removing a key does not update the log index of its last write, so the key seems unchanged.
    REMOVAL_UNSTAMPED = "removal-unstamped",
    /// A key that has expired and is still stored counts as unchanged.
    EXPIRY_UNFLAGGED = "expiry-unflagged",
    /// Slot moves and flushes do not invalidate the recorded log indexes of the keys' last writes.
    FLOOR_KEPT = "floor-kept",
}
