//! A group's logged decisions on the shard manager's orders to change its members.

use kvorum_manager::{Members, OrderNumber};
use kvorum_raft::Membership;

/// The last membership change requested by the shard manager (an order) that a group has accepted or refused.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Taken {
    /// The sequence number of that membership change, or 0 if there was none. All earlier ones are finished.
    pub order: OrderNumber,
    /// True if the group refused the membership change.
    pub refused: bool,
}

impl Taken {
    /// Records the group's decision on a membership change. Ignores a stale one, and never undoes a refusal.
    pub(crate) fn apply(&mut self, entry: Self) {
        if entry.order > self.order || (entry.order == self.order && entry.refused) {
            *self = entry;
        }
    }
}

/// Returns the members as reported to the shard manager, without the outgoing voters of joint consensus.
pub fn members_of(membership: &Membership) -> Members {
    Members {
        id: membership.id,
        voters: membership.voters.clone(),
        learners: membership.learners.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_order_counts_and_a_refusal_stays() {
        let of = |order, refused| Taken {
            order: OrderNumber(order),
            refused,
        };
        let mut taken = Taken::default();
        for (entry, then) in [
            (of(3, false), of(3, false)),
            (of(2, true), of(3, false)),
            (of(3, true), of(3, true)),
            (of(3, false), of(3, true)),
            (of(5, false), of(5, false)),
        ] {
            taken.apply(entry);
            assert_eq!(taken, then);
        }
    }
}
