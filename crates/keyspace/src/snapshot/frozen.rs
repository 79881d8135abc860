//! A view of some slots. A slot move sends the difference between two such views, and compares sums.
//!
//! It shares the buckets of those slots, and the counters of all slots. A write to another slot copies at
//! most a page of counters, once, so the view may live for a whole pass of a move. Dropping the last holder
//! of many buckets is slow: [`crate::Keyspace::let_go`] does it in steps.

use std::sync::Arc;

use kvorum_base::{Slot, SlotSet};

use crate::catalog::Catalog;
use crate::expiry::ExpiryIndex;
use crate::fences::Fences;
use crate::garbage::Garbage;
use crate::position::{Locator, Position};
use crate::ranges::RangeTable;
use crate::sessions::SessionRow;
use crate::storage::{Entry, Slots, Span};
use crate::table::Table;

/// A point-in-time view of some slots. It is `Send`, and cloning it copies no keys.
#[derive(Clone, Debug)]
pub struct Frozen {
    pub(super) slots: Slots,
    /// The data of each range of adjacent slots in this snapshot, in slot order.
    pub(super) stretches: Vec<Stretch>,
    /// Fencing tokens and cluster metadata apply to all slots of a shard, so every migration carries them.
    pub(super) fences: Arc<Fences>,
    pub(super) catalog: Arc<Catalog>,
    /// The key ranges of all the shard's slots, not only of the slots in this snapshot.
    pub(super) ranges: Arc<RangeTable>,
    pub(super) locator: Locator,
}

/// A range of adjacent slots, with its keys and the replies that sessions have stored for retries.
#[derive(Clone, Debug)]
pub(super) struct Stretch {
    pub(super) first: u16,
    pub(super) last: u16,
    pub(super) rows: Span<Arc<SessionRow>>,
    pub(super) keys: Span<Entry>,
}

impl Frozen {
    pub(crate) fn new(
        slots: &SlotSet,
        table: &Table,
        fences: &Arc<Fences>,
        catalog: &Arc<Catalog>,
    ) -> Self {
        let stretch = |(first, last): (u16, u16)| {
            let (from, _) = Position::range_of(Slot(first));
            let (_, to) = Position::range_of(Slot(last));
            Stretch {
                first,
                last,
                rows: table.sessions().rows().span(from, to),
                keys: table.keys().span(from, to),
            }
        };
        Self {
            slots: table.slots().clone(),
            stretches: slots.runs().map(stretch).collect(),
            fences: Arc::clone(fences),
            catalog: Arc::clone(catalog),
            ranges: Arc::clone(table.ranges().table()),
            locator: table.locator().clone(),
        }
    }

    pub(crate) fn into_garbage(self, garbage: &mut Garbage) {
        let stretches = self.stretches.into_iter();
        let keys = stretches.map(|stretch| stretch.keys.into_walk());
        garbage.add_keys(keys.collect(), ExpiryIndex::default());
    }
}
