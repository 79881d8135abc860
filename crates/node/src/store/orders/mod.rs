//! Replicas come and go, as the shard manager orders it.
//!
//! - [`hosting`]: what a node does by itself: it makes replicas and deletes them;
//! - `replica/leader/members.rs`: what a group does by its log: it takes replicas in and lets them go;
//! - [`evidence`]: what became of an order, for the shard manager;
//! - [`recovery`]: a group goes on with one replica, since the others are lost for good.
//!
//! # A replica is made once
//!
//! Only an order makes one; a message of a group to a replica that is not here makes nothing. The node
//! remembers, in its log, up to which number orders are over. What stands there is never carried out
//! again:
//! 1. "make replica 5" is carried out, and later "delete replica 5";
//! 2. the node restarts, and somebody who was away for long tells it the first order again;
//! 3. its number is below the last one: a replica 5 without a memory would vote for what the first one
//!    voted against.
//!
//! One number says it of all, since orders are given with growing numbers and carried out in their order.
//!
//! # A group changes its members once for each order
//!
//! Its primary writes into the log which order it takes, and only with that applied it proposes the
//! change. So every change stands in the log behind the order that it belongs to, and a primary that comes
//! later sees in its log both or neither. Orders with lower numbers are not taken any more. One that was
//! withdrawn is refused through the log:
//! 1. a primary took order 8, proposed the change, and fell;
//! 2. the next one is told that order 8 is withdrawn. It has applied everything that was in the log
//!    before it, and the change is there: it is done. Or it is not there, and never will be: it writes
//!    "refused", and from there on nobody carries order 8 out.
//!
//! A primary writes nothing about orders while a change or a word about an order is on its way: so what it
//! knows when it writes is what is before it in the log.
//!
//! # From a new replica to a deleted one
//!
//! - A new replica knows nothing of its group, not even the members. It answers any node that writes to it,
//!   and waits for the primary's snapshot. The founders of a new group know each other, and begin with no
//!   slots.
//! - A learner becomes a voter when its synced log has reached the commit index of the time of the order,
//!   and it has shown its state's hash at a later checkpoint. Consensus alone would promote a replica
//!   without a state, since such a replica acknowledges entries as well as any.
//! - A node with a full disk makes no replica until it has room, but still deletes replicas. It tells the
//!   manager, which gives the change up and chooses another node.
//! - A replica that was let go stops standing for election as soon as the manager tells it. It stays until
//!   the order to delete it.

mod evidence;
pub(crate) mod hosting;
mod recovery;
