//! Visits candidates in *windows* of ids, so that inner loops are long and a slice is still short.

use std::ops::Range;

use crate::index::Ids;

pub(super) struct Windows {
    ids: Ids,
    width: u32,
    /// The current range of document ids. It starts at a candidate, and is empty before [`Self::advance`].
    current: Range<u32>,
}

impl Windows {
    pub(super) fn new(ids: &Ids, width: usize) -> Self {
        Self {
            ids: ids.clone(),
            width: width as u32,
            current: 0..0,
        }
    }

    /// Moves to the next range of ids that has a candidate. Returns `false` if there is none.
    pub(super) fn advance(&mut self) -> bool {
        let start = self.ids.range(self.current.end..).next();
        let next = start.map(|start| start..start.saturating_add(self.width));
        next.map(|next| self.current = next).is_some()
    }

    pub(super) fn current(&self) -> &Range<u32> {
        &self.current
    }

    pub(super) fn contains(&self, id: u32) -> bool {
        self.ids.contains(id)
    }

    /// Visits the candidates in the current range of ids, and returns their number.
    #[inline]
    pub(super) fn for_each(&self, mut visit: impl FnMut(u32)) -> u64 {
        let (mut ids, count) = (
            self.ids.range(self.current.clone()),
            self.ids.range_cardinality(self.current.clone()),
        );
        if count * 8 < u64::from(self.width) * 7 {
            ids.for_each(visit);
        } else {
            // Nearly all ids are candidates, as for the query `*`, so iterate over ranges of consecutive ids.
            while let Some(run) = ids.next_range() {
                (*run.start()..*run.end() + 1).for_each(&mut visit);
            }
        }
        count
    }
}
