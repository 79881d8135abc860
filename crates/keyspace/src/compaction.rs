//! Compaction (defragmentation): moves data to new allocations, so that sparse pages can be released.
//!
//! After most keys are removed, each page of the allocator still holds a few of the others. New allocations
//! fill the holes of one page after the other. So copying all data once leaves few full pages, and many empty
//! ones. A *pass* does that for entries, buckets and the nodes of collections, in the order of positions.
//!
//! A pass changes only addresses: no version, hash, size, order or work count. It skips whatever is shared,
//! since a copy would take more memory, and diffs recognise unchanged data by its address. The exception is a
//! bucket that only the keyspace's own pinned views share, which moves for all of them at once. The change
//! journal always pins a view, and would otherwise prevent all compaction. The directory's nodes above the
//! buckets are copied in any case, so the next diff visits every bucket once.

use crate::limits::{COMPACTED_BYTES_MAX, COMPACTION_STEP_UNITS, LOOKUP_UNITS};
use crate::position::Position;

/// The progress of one defragmentation pass over a keyspace. Writes may happen between its steps.
#[derive(Debug)]
pub struct Compaction {
    /// The position of the next key; `None` at the end.
    pub(crate) next: Option<Position>,
    /// How many elements of the collection at the key `next`, and of its index, are already defragmented.
    pub(crate) elements_done: u64,
    /// The work done in the current slice of the defragmentation.
    step_units: u64,
    /// The number of keys and elements visited so far. `skipped` counts those that a snapshot shares.
    reached: u64,
    skipped: u64,
}

impl Default for Compaction {
    fn default() -> Self {
        Self {
            next: Some(Position(0)),
            elements_done: 0,
            step_units: 0,
            reached: 0,
            skipped: 0,
        }
    }
}

impl Compaction {
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.next.is_none()
    }

    /// Returns true if snapshots pinned so much of the data that a later defragmentation may free more.
    #[must_use]
    pub fn is_partial(&self) -> bool {
        self.skipped > self.reached / 8
    }

    pub(crate) fn has_time(&self) -> bool {
        self.step_units < COMPACTION_STEP_UNITS
    }

    /// Ends one time slice of the defragmentation, and returns the work units that it took.
    pub(crate) fn end_step(&mut self) -> u64 {
        std::mem::take(&mut self.step_units)
    }

    pub(crate) fn advance_to(&mut self, next: Option<Position>) {
        (self.next, self.elements_done) = (next, 0);
    }

    /// Counts an allocation that holds `count` keys or elements. Returns true if it is small enough to move.
    pub(crate) fn admit(&mut self, count: u64, bytes: usize) -> bool {
        let is_small = bytes <= COMPACTED_BYTES_MAX;
        self.reached += count;
        self.step_units += 2 * LOOKUP_UNITS + if is_small { bytes as u64 / 2 } else { 0 };
        is_small
    }

    /// Counts keys or elements that are not moved, because a snapshot shares them.
    pub(crate) fn skip(&mut self, count: u64) {
        self.reached += count;
        self.skipped += count;
        self.step_units += LOOKUP_UNITS;
    }
}
