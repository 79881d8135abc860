//! Bugs on purpose: the tests must find each. A release cannot have one.

/// A bug that a front end can be given.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bug {
    /// A later write of a client is sent while an earlier one to the same slot waits.
    WriteOvertakes,
    /// A write that was handed to a socket is sent again when its link breaks.
    UnknownResent,
    /// A walk over the keyspace believes that a node covers what it was asked for.
    MovingSlotMissed,
    /// A sweep over an ordered database believes the slots that it has covered, whatever the seams say.
    SeamsIgnored,

    /// EXEC leaves out the versions of what was watched.
    WatchForgotten,
}

/// Which bug a front end has, if any.
pub type Planted = kvorum_base::Planted<Bug>;
