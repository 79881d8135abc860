//! The properties that must hold, one file each, and the models that they are checked against.
//!
//! Some checkers examine the clients' histories after a run, and some the replicas after each event-loop
//! iteration. A replica's own reports are trusted only where a false one would show elsewhere. The
//! linearizability check is in [`kvorum_history`].

pub mod databases;
pub mod durability;
pub mod election_safety;
pub mod expiry;
pub mod leader_completeness;
pub mod liveness;
pub mod loans;
pub mod log_matching;
pub mod managers;
pub mod members;
pub mod owners;
pub mod pipelines;
pub mod promises;
pub mod replicas;
pub mod serializable;
pub mod sessions;
pub mod staleness;
pub mod state_machine;
pub mod subscribers;
pub mod time;
pub mod tracking;
pub mod versions;
