//! Adds and removes replicas on the shard manager's orders.
//!
//! - [`hosting`]: a node creates and deletes replicas, and proves the outcomes of orders;
//! - `replica/leader/members.rs`: a group adds and removes members through its log;
//! - [`recovery`]: a group continues with one replica, since the others are lost for good.
//!
//! # A replica is created once
//!
//! Only an order creates a replica; a message to an absent replica does not. The node's log records the
//! number up to which orders are finished, and these are never carried out again:
//! 1. "create replica 5" is carried out, and later "delete replica 5";
//! 2. the node restarts, and a node that was down for long sends it the first order again;
//! 3. the node ignores it by its number. Otherwise a new replica 5, which remembers no votes, could
//!    contradict the votes of the first.
//!
//! One number is enough, since orders are issued and carried out in increasing order.
//!
//! # A group changes its members once for each order
//!
//! The primary logs which order it accepts, and proposes the change only once that entry is applied. So every
//! change follows its order in the log, and a later primary never sees a change without its order. Orders
//! with lower numbers are no longer accepted. A withdrawn order is refused through the log:
//! 1. a primary accepted order 8, proposed the change, and failed;
//! 2. the next primary learns that order 8 is withdrawn. It has applied all earlier entries. If they include
//!    the change, the order is done. If not, they never will: it logs "refused", and from then on no primary
//!    carries out order 8.
//!
//! A primary logs no decision on an order while a change or another decision is unapplied. So each decision
//! is based on all that precede it in the log.
//!
//! # From a new replica to a deleted one
//!
//! - A new replica knows nothing of its group, not even the members. It answers any node that writes to it,
//!   and waits for the primary's snapshot. The founders of a new group know each other, and begin with no
//!   slots.
//! - A learner becomes a voter when its synced log has reached the commit index of the time of the order, and
//!   it has reported the right state hash at a later checkpoint. Raft alone would promote a replica without a
//!   state, since such a replica acknowledges entries as well as any.
//! - A node with a full disk creates no replica until it has space, but still deletes replicas. It notifies
//!   the manager, which abandons the change and chooses another node.
//! - A removed replica stops standing for election as soon as the manager tells it. It stays until the order
//!   to delete it.

pub(crate) mod hosting;
pub(crate) mod recovery;
