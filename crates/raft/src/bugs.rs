//! The bugs that tests can plant in this crate. See [`kvorum_base::planted`].

kvorum_base::bugs! {
    /// The bugs that tests can inject into this crate, to prove that the checkers catch them.
    OF_RAFT:
    /// The leader commits an entry, and so answers the client, before a majority has synced it.
    REPLY_BEFORE_SYNC = "reply-before-sync",
    /// A replica sends its vote without writing it to disk.
    VOTE_NOT_SAVED = "vote-not-saved",
    /// An entry of an older term is counted as committed (Raft paper, figure 8).
    OLD_TERM_COMMIT = "old-term-commit",
    /// A read is answered without asking a quorum.
    READ_WITHOUT_QUORUM = "read-without-quorum",
    /// Two ReadIndex heartbeat rounds get the same number, so a late reply can confirm the newer one.
    READ_NUMBER_REUSED = "read-number-reused",
    /// A new leader reads before an entry of its own term is committed.
    READ_BEFORE_OWN_TERM = "read-before-own-term",
    /// A follower truncates committed entries.
    COMMITTED_TRUNCATED = "committed-truncated",
    /// Installing a snapshot leaves the old tail in the log.
    RESET_MISSING = "reset-missing",
    /// A follower writes a delayed duplicate AppendEntries again, which truncates the entries after it.
    DUPLICATE_APPEND_WRITTEN = "duplicate-append-written",
    /// A follower continues a snapshot transfer with the chunks of another snapshot.
    FOREIGN_CHUNK_RESUMED = "foreign-chunk-resumed",
    /// A snapshot carries the log's newest membership instead of the one at the snapshot's index.
    SNAPSHOT_NEWEST_MEMBERSHIP = "snapshot-newest-membership",
    /// A leader counts itself and a follower that sent ReadIndex as a quorum, even among five voters.
    ASKER_IS_MAJORITY = "asker-is-majority",
    /// A learner becomes a voter before it has caught up.
    PROMOTED_TOO_EARLY = "promoted-too-early",
}
