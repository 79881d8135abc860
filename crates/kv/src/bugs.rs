//! The bugs that tests can plant in this crate, and in those below it. See [`kvorum_base::planted`].

pub use kvorum_keyspace::bugs::*;

kvorum_base::bugs! {
    /// The deliberate bugs that tests can switch on in this crate, to prove that the checkers find them.
    OF_KV:
    /// A cross-shard transaction checks only the watched keys of the shard that runs it.
    WATCHED_KEY_NOT_LENT = "watched-key-not-lent",
    /// A shard's part of KVORUM.RANGE claims to cover the rest of the range, whichever keys the shard owns.
    PART_CLAIMS_THE_REST = "part-claims-the-rest",
    /// A search trusts the index about fields that have expired but are not removed yet.
    EXPIRED_FIELD_SEARCHED = "expired-field-searched",
    /// An optimistic read-only run, which bypasses the log, reads a key that is lent to another shard.
    SPECULATION_PASSES_LOCK = "speculation-passes-lock",
    /// An optimistic read-only run is validated by a shard that no longer owns the keys.
    SPECULATION_IGNORES_OWNER = "speculation-ignores-owner",
    /// An optimistic read-only run sees a key as live, although the key has expired by the clock of another
    /// shard that the run reads.
    SPECULATION_IGNORES_DEADLINES = "speculation-ignores-deadlines",
    /// An optimistic read-only run does not validate that a missing key is still missing.
    MISSING_KEY_UNNOTED = "missing-key-unnoted",
    /// An optimistic read-only run does not validate the versions of watched keys.
    WATCH_UNCONFIRMED = "watch-unconfirmed",
    /// An optimistic read-only run does not validate the slots whose keys it has listed or counted.
    LISTED_SLOTS_UNCHECKED = "listed-slots-unchecked",
    /// An optimistic read-only run does not validate that the key of a pop that found nothing is still
    /// missing.
    POLLED_KEY_UNNOTED = "polled-key-unnoted",
    /// A primary answers a pop as if its key were missing, although the key's slot has migrated away.
    POLL_IGNORES_OWNER = "poll-ignores-owner",
    /// A read that is batched with those of other clients uses a key that is lent to another shard.
    SHARED_READ_PASSES_LOCK = "shared-read-passes-lock",
    /// The shard that coordinates all nodes' pipelined batches runs commands on keys that it does not own, or
    /// has lent to another shard.
    EPOCH_TRUSTS_SPLIT = "epoch-trusts-split",
    /// A transaction with watched keys is merged into a batch with the pipelined commands of other nodes.
    EPOCH_TRIES_WATCH = "epoch-tries-watch",
}

kvorum_base::bugs! {
    /// The deliberate panics that a test can switch on in a running node.
    PANICS:
    /// Indexing panics at a key whose name ends in `poison`.
    INDEX_PANICS = "index-panics",
    /// A search of an index whose name ends in `poison` panics in its first step.
    SEARCH_PANICS = "search-panics",
    /// A read with an argument that ends in `poison` panics after it has written its reply.
    READ_PANICS = "read-panics",
    /// A write panics if its first argument ends in `poison`.
    APPLY_PANICS = "apply-panics",
    /// A write whose first argument ends in `poison` briefly allocates 2 GiB.
    APPLY_EXHAUSTS_MEMORY = "apply-exhausts-memory",
}

/// See [`READ_PANICS`].
#[inline]
pub(crate) fn maybe_panic_in_read(
    keyspace: &kvorum_keyspace::KeyAccess,
    args: kvorum_resp::Args<'_>,
) {
    assert!(
        !keyspace.has_planted(READ_PANICS) || !args.iter().any(|arg| arg.ends_with(b"poison")),
        "a planted panic"
    );
}

/// See [`APPLY_PANICS`] and [`APPLY_EXHAUSTS_MEMORY`].
#[inline]
pub(crate) fn maybe_die(keyspace: &kvorum_keyspace::KeyAccess, args: kvorum_resp::Args<'_>) {
    let is_poison = || {
        args.iter()
            .next()
            .is_some_and(|arg| arg.ends_with(b"poison"))
    };
    assert!(
        !keyspace.has_planted(APPLY_PANICS) || !is_poison(),
        "a planted panic"
    );
    if keyspace.has_planted(APPLY_EXHAUSTS_MEMORY) && is_poison() {
        std::hint::black_box(vec![1_u8; 2 << 30]);
    }
}
