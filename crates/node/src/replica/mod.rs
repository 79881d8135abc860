//! Parts of one replica that own their state. `group` joins them with the rest of the node.
//!
//! # A replica always catches up
//!
//! Catching up costs in proportion to what was missed, and at most about one copy of the shard plus the
//! writes meanwhile. It ends at any rate of writes, if the receiver is as fast as the other nodes.
//!
//! 1. A follower that is a little behind gets entries from its leader's memory.
//! 2. One that is further behind gets them from the leader's disk (`log/read.rs`). Every replica keeps its
//!    log for that ([`consensus::retention`]).
//! 3. If those entries are gone, or have more bytes than the shard, the follower gets a snapshot
//!    ([`snapshots::receiver`]). The leader keeps the entries after it, and continues with step 2.
//!
//! The leader follows each catch-up ([`leader::catch_up`]), and slows the writers for a follower that does
//! not gain on them ([`leader::throttle`]). A follower slows its leader's stream to the pace at which it
//! applies and writes ([`consensus::intake`]).

pub(crate) mod consensus;
pub(crate) mod executor;
pub(crate) mod leader;
pub(crate) mod snapshots;
