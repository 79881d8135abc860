//! Newtypes for the shard manager's counters. No value is ever assigned twice.

use kvorum_base::counter;

pub use kvorum_base::MoveId;

counter!(
    /// The version of the desired slot map (a config). The first is 0, and each change makes the next.
    ConfigNumber
);
counter!(
    /// The number of an instruction from the shard manager to a group or node. One counter serves them all.
    OrderNumber
);
counter!(
    /// The id of a client that numbers its commands: the index of the entry that registered it.
    IssuerId
);
