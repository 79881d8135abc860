//! Ids and measures as distinct types.
//!
//! A bare `u64` pair in a signature is how a term ends up where an index belongs. Each newtype here
//! is `Copy`, ordered, and prints as its bare number.

use std::fmt;

/// Defines a newtype around an integer.
#[macro_export]
macro_rules! number {
    ($(#[$doc:meta])* $name:ident, $inner:ty) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        pub struct $name(pub $inner);

        impl $name {
            #[must_use]
            pub const fn get(self) -> $inner {
                self.0
            }
        }

        impl ::std::fmt::Display for $name {
            fn fmt(&self, f: &mut ::std::fmt::Formatter<'_>) -> ::std::fmt::Result {
                ::std::fmt::Display::fmt(&self.0, f)
            }
        }

        impl ::std::fmt::Debug for $name {
            fn fmt(&self, f: &mut ::std::fmt::Formatter<'_>) -> ::std::fmt::Result {
                ::std::fmt::Display::fmt(&self.0, f)
            }
        }
    };
}

/// Defines a newtype around a `u64` counter, with `next`, `prev` and arithmetic.
#[macro_export]
macro_rules! counter {
    ($(#[$doc:meta])* $name:ident) => {
        $crate::number!($(#[$doc])* $name, u64);

        impl $name {
            /// Zero, which stands for "none yet".
            pub const ZERO: Self = Self(0);

            /// Returns the value plus one.
            ///
            /// # Panics
            /// On overflow, which 2^64 steps do not reach.
            #[must_use]
            pub const fn next(self) -> Self {
                Self(self.0 + 1)
            }

            /// Returns the value minus one, or zero.
            #[must_use]
            pub const fn prev(self) -> Self {
                Self(self.0.saturating_sub(1))
            }
        }

        impl ::std::ops::Add<u64> for $name {
            type Output = Self;
            fn add(self, more: u64) -> Self {
                Self(self.0 + more)
            }
        }

        impl ::std::ops::AddAssign<u64> for $name {
            fn add_assign(&mut self, more: u64) {
                self.0 += more;
            }
        }

        /// The distance between two values; zero if the right one is larger.
        impl ::std::ops::Sub for $name {
            type Output = u64;
            fn sub(self, other: Self) -> u64 {
                self.0.saturating_sub(other.0)
            }
        }
    };
}

number!(
    /// The id of a process with a data directory. Never reused: a directory that lost acknowledged data, or
    /// an empty one, is a new node.
    NodeId,
    u64
);
number!(
    /// A Raft group: one shard, or the shard manager (group 0). Never reused.
    GroupId,
    u64
);
number!(
    /// The id of one replica of one group on one node. Never reused, so that a late message to a removed
    /// replica is not delivered to a new one.
    ReplicaId,
    u64
);
number!(
    /// A session for exactly-once commands.
    SessionId,
    u64
);
number!(
    /// The random id of a cluster, drawn at its creation. It keeps messages of other clusters out.
    ClusterId,
    u64
);
number!(
    /// One of the 16384 parts of the key space.
    Slot,
    u16
);

counter!(
    /// The id of a move of slots between shards: the index of the entry that opened it in the shard manager's
    /// log. Never reused. Zero means no move, as for a slot that has never moved.
    MoveId
);
counter!(
    /// A Raft term (Raft paper, section 5.1).
    Term
);
counter!(
    /// A position in a Raft log; the first entry has index 1.
    Index
);
counter!(
    /// A version of the cluster's topology, as the shard manager publishes it to clients.
    Epoch
);
counter!(
    /// Milliseconds since the Unix epoch. Deterministic code gets it from the log or its caller, never from a
    /// clock.
    UnixMillis
);

/// The id of a client connection: an index into the I/O layer's table plus a generation, so that a late reply
/// never reaches the next connection with that index.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct ConnId {
    /// The connection's index in the I/O layer's table. Indexes are reused.
    pub index: u32,
    /// The number of earlier connections with this index.
    pub generation: u32,
}

impl fmt::Display for ConnId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.index, self.generation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distance_never_wraps() {
        assert_eq!(Index(3) - Index(5), 0);
        assert_eq!(Index(5) - Index(3), 2);
        assert_eq!(Term::ZERO.prev(), Term::ZERO);
        assert_eq!(Term(1).next() + 2, Term(4));
    }
}
