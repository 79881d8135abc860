//! The bugs that tests can inject into this crate and its dependencies. See [`kvorum_base::planted`].

pub use kvorum_node::bugs::*;

kvorum_base::bugs! {
    /// The bugs that tests can inject into the simulated machines, to prove that the checkers catch them.
    OF_SIM:
    /// A node that has lost synced log records keeps acknowledging entries.
    DAMAGED_REPLICA_ACKS = "damaged-replica-acks",
    /// A node keeps running after a failed fsync, and trusts the next fsync to cover the failed writes.
    SYNCED_AFTER_FAILURE = "synced-after-failure",
    /// A node whose directory was emptied starts under its old id.
    WIPED_NODE_RETURNS = "wiped-node-returns",
}

kvorum_base::bugs! {
    /// The bugs of the simulated machines that only hand-written race scenarios catch.
    OF_SIM_ALONE:
    /// A front thread runs the bytes that it has read before it takes its mail.
    MAIL_AFTER_BYTES = "mail-after-bytes",
}
