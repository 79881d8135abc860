//! What a group's log has decided about the shard manager's orders to change its members.

use kvorum_cluster::{Members, OrderNumber};
use kvorum_raft::Membership;

/// The order to change its members that a group's log took or refused last.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Taken {
    /// Its number; 0 before the first. Lower ones are over.
    pub order: OrderNumber,
    /// Whether it will not be carried out.
    pub refused: bool,
}

impl Taken {
    /// Takes note of an entry. One about a lower order comes too late, and a refusal is final.
    pub(crate) fn apply(&mut self, entry: Self) {
        if entry.order > self.order || (entry.order == self.order && entry.refused) {
            *self = entry;
        }
    }
}

/// The members that are told: those of no joint phase.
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
