//! The scenarios of MIT's 6.824 course labs: the servers that they run on, and their test harnesses.
//!
//! The scenarios themselves are tests. The consensus labs run only the Raft crate:
//!
//! - [`raft_host`]: a replica, its disk, and a list of commands for a state;
//! - [`raft_cluster`]: such servers on the labs' network, and what they must have agreed on.
//!
//! The key-value labs run whole nodes, those of [`crate::cluster`], under its checkers:
//!
//! - [`kv_cluster`]: the nodes, their faults, and limits on their logs;
//! - [`clerk`]: the labs' client;
//! - [`kv_schedule`]: the schedule that most of these scenarios share.
//!
//! The sharding labs run several groups of such nodes beside the real shard manager:
//!
//! - [`shard_ground`]: which servers there are, and what the cluster begins with;
//! - [`operator`]: the labs' client of the controller;
//! - [`shards`], [`shard_sizes`]: the groups' joins, leaves and faults, and the data that they keep;
//! - [`shard_work`]: keys whose values are known, and clients that write to them all the time;
//! - [`shard_controllers`]: controllers that are superseded, and clerks that race for the versions of a key.

pub mod clerk;
pub mod kv_cluster;
pub mod kv_schedule;
pub mod operator;
pub mod raft_cluster;
pub mod raft_host;
pub mod shard_controllers;
pub mod shard_ground;
pub mod shard_sizes;
pub mod shard_work;
pub mod shards;
