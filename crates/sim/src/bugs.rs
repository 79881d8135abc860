//! The bugs that tests can plant in this crate, and in those below it. See [`kvorum_base::planted`].

pub use kvorum_node::bugs::*;

kvorum_base::bugs! {
    /// The bugs that the simulator's machines play.
    OF_SIM:
    /// A node that lost synced records goes on acknowledging.
    DAMAGED_REPLICA_ACKS = "damaged-replica-acks",
    /// After a failed sync the next one's success is believed for both.
    SYNCED_AFTER_FAILURE = "synced-after-failure",
    /// A node whose directory was emptied starts under its old id.
    WIPED_NODE_RETURNS = "wiped-node-returns",
}
