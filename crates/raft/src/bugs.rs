//! The bugs that tests can plant in this crate. See [`kvorum_base::planted`].

kvorum_base::bugs! {
    /// The bugs of this crate.
    OF_RAFT:
    /// A reply leaves before the entry is on a majority's disks.
    REPLY_BEFORE_SYNC = "reply-before-sync",
    /// A replica sends its vote without writing it to disk.
    VOTE_NOT_SAVED = "vote-not-saved",
    /// An entry of an older term is counted as committed (Raft paper, figure 8).
    OLD_TERM_COMMIT = "old-term-commit",
    /// A read is answered without asking a quorum.
    READ_WITHOUT_QUORUM = "read-without-quorum",
    /// Two read rounds have the same number.
    READ_NUMBER_REUSED = "read-number-reused",
    /// A new leader reads before an entry of its own term is committed.
    READ_BEFORE_OWN_TERM = "read-before-own-term",
    /// A follower truncates committed entries.
    COMMITTED_TRUNCATED = "committed-truncated",
    /// Installing a snapshot leaves the old tail in the log.
    RESET_MISSING = "reset-missing",
    /// A delayed duplicate append is written again, and truncates.
    DUPLICATE_APPEND_WRITTEN = "duplicate-append-written",
    /// A follower continues a snapshot transfer with the chunks of another snapshot.
    FOREIGN_CHUNK_RESUMED = "foreign-chunk-resumed",
    /// A snapshot carries the membership last appended instead of that of its index.
    SNAPSHOT_NEWEST_MEMBERSHIP = "snapshot-newest-membership",
    /// A leader counts itself and a follower that sent ReadIndex as a quorum, even among five voters.
    ASKER_IS_MAJORITY = "asker-is-majority",
    /// A learner becomes a voter before it has caught up.
    PROMOTED_TOO_EARLY = "promoted-too-early",
}
