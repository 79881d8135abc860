//! Passes over candidates in *windows* of ids, so that inner loops are long and a slice is still short.

use std::ops::Range;

use crate::index::Ids;

pub(super) struct Windows {
    ids: Ids,
    width: u32,
    /// It begins with a candidate, and is empty before the first [`Self::advance`].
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

    /// Moves to the next window with a candidate. Returns `false` if there is none.
    pub(super) fn advance(&mut self) -> bool {
        let start = self.ids.range(self.current.end..).next();
        let next = start.map(|start| start..start.saturating_add(self.width));
        next.map(|next| self.current = next).is_some()
    }

    pub(super) fn current(&self) -> &Range<u32> {
        &self.current
    }

    /// The candidates in the current window.
    pub(super) fn ids(&self) -> impl Iterator<Item = u32> {
        self.ids.range(self.current.clone())
    }
}
