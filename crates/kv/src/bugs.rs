//! The bugs that tests can plant in this crate, and in those below it. See [`kvorum_base::planted`].

pub use kvorum_keyspace::bugs::*;

kvorum_base::bugs! {
    /// The bugs of this crate.
    OF_KV:
    /// A transaction looks only at the watched keys of its home.
    WATCHED_KEY_NOT_LENT = "watched-key-not-lent",
    /// A part of KVORUM.RANGE says that it went to the end, whatever its shard has.
    PART_CLAIMS_THE_REST = "part-claims-the-rest",
    /// A search believes the index about fields that have expired, and are not removed yet.
    EXPIRED_FIELD_SEARCHED = "expired-field-searched",
}

kvorum_base::bugs! {
    /// The panics that a process test can plant in a node.
    PANICS:
    /// Indexing panics at a key whose name ends in `poison`.
    INDEX_PANICS = "index-panics",
    /// A search of an index whose name ends in `poison` panics in its first step.
    SEARCH_PANICS = "search-panics",
}
