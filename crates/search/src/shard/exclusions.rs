//! The records of an index that a search must not trust. All such rules are in [`Exclusions::new`].
//!
//! | the document | the search |
//! |---|---|
//! | lies in a slot that is hidden or not fully indexed | skips it; the caller scans the slot if it counts |
//! | was written since it was indexed | skips it; the caller scans the key |
//! | has expired, or has a tombstone | skips it |
//! | has a hash field that expired since it was indexed | reads the key again |

use std::iter;

use kvorum_base::{SlotSet, UnixMillis};
use roaring::RoaringBitmap;

use crate::budget::Budget;
use crate::index::{Class, Index, Lookup, Planner, Snapshot};

pub(super) struct Exclusions {
    /// The index look-ups that will fill `excluded` and `outdated`; `None` once both have run.
    lookups: Option<(Lookup, Lookup)>,
    excluded: RoaringBitmap,
    /// The documents with an expired hash field, whose keys the search has yet to read again.
    outdated: RoaringBitmap,
}

impl Exclusions {
    pub(super) fn new<'k>(
        index: &Index,
        clock: UnixMillis,
        indexed_slots: &SlotSet,
        dirty: impl Iterator<Item = &'k [u8]>,
    ) -> Self {
        let planner = Planner(index.snapshot());
        let before_clock =
            |class: Class| planner.range(class.term(&[])..class.term(&clock.get().to_be_bytes()));

        let mut hidden_slots = index.slots().clone();
        hidden_slots.remove_all(indexed_slots);
        let hidden = merged_runs(&hidden_slots, indexed_slots).map(|(first, last)| {
            planner.range(Class::Slot.span(&first.to_be_bytes(), &last.to_be_bytes()))
        });
        let written = dirty.filter_map(|key| index.snapshot().id_of(key));
        let expired = before_clock(Class::Expiry);
        let with_expired_field = before_clock(Class::FieldExpiry);

        Self {
            lookups: Some((Lookup::union(hidden.chain([expired])), with_expired_field)),
            excluded: written.collect::<RoaringBitmap>() | index.tombstones(),
            outdated: RoaringBitmap::new(),
        }
    }

    /// Runs the look-ups until the budget is spent. Returns the excluded ids once they are complete.
    pub(super) fn resolve(
        &mut self,
        snapshot: &Snapshot,
        budget: &mut Budget,
    ) -> Option<&RoaringBitmap> {
        if let Some((skipped, outdated)) = &mut self.lookups {
            let (skipped, outdated) = (
                skipped.run(snapshot, budget)?,
                outdated.run(snapshot, budget)?,
            );
            self.excluded |= &*skipped;
            self.outdated = &*outdated - &self.excluded;
            self.excluded |= &self.outdated;
            self.lookups = None;
        }
        self.excluded()
    }

    pub(super) fn excluded(&self) -> Option<&RoaringBitmap> {
        self.lookups.is_none().then_some(&self.excluded)
    }

    pub(super) fn next_outdated(&mut self) -> Option<u32> {
        self.outdated
            .min()
            .inspect(|id| _ = self.outdated.remove(*id))
    }
}

/// Covers the `hidden` slots with few ranges. A range may span other slots, but none that is in `indexed`.
fn merged_runs(hidden: &SlotSet, indexed: &SlotSet) -> impl Iterator<Item = (u16, u16)> {
    let mut from = Some(0);
    iter::from_fn(move || {
        let first = hidden.next_from(from?)?.get();
        from = indexed.next_from(first).map(|slot| slot.get());
        Some((first, from.map_or(u16::MAX, |end| end - 1)))
    })
}
