//! The slot moves that the shard manager has ordered and not yet closed.

use kvorum_base::{GroupId, MoveId, SlotSet};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MoveOrder {
    /// The move's number, which is never reused.
    pub id: MoveId,
    pub slots: SlotSet,
    pub from: GroupId,
    pub to: GroupId,
    /// True if the move should be aborted, if that is still possible.
    pub cancel: bool,
}

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct MoveOrders {
    /// Every move up to this number is either in `open` or finished.
    pub through: MoveId,
    /// The open moves, sorted by number.
    pub open: Vec<MoveOrder>,
}

impl MoveOrders {
    #[must_use]
    pub fn of(cluster: &kvorum_manager::State) -> Self {
        let order = |(id, open): (&MoveId, &kvorum_manager::Move)| {
            Some(MoveOrder {
                id: *id,
                slots: SlotSet::of_runs(open.slots.runs().iter().copied()),
                // Slots that never had an owner have no source to move from.
                from: open.from?,
                to: open.to,
                cancel: open.cancel_requested,
            })
        };
        Self {
            through: cluster.moves_through(),
            open: cluster.moves().iter().filter_map(order).collect(),
        }
    }

    #[must_use]
    pub fn get(&self, id: MoveId) -> Option<&MoveOrder> {
        self.open.iter().find(|order| order.id == id)
    }

    #[must_use]
    pub fn is_over(&self, id: MoveId) -> bool {
        id <= self.through && self.get(id).is_none()
    }
}
