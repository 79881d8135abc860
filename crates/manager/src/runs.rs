//! Sets of slots, and tables with a value for each slot. A *run* is a range of consecutive slots.
//!
//! A cluster has 16384 slots and a few hundred runs of them. Sets are stored as runs. A table is stored slot
//! by slot, since 16384 small cells are cheap and a lookup is an array index; it is displayed and encoded as
//! runs.

use std::fmt;

use kvorum_base::Slot;

/// A set of slots, stored as inclusive ranges of consecutive slots (runs).
///
/// Invariant: the runs are sorted and not adjacent, so that a set has one representation.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct SlotRuns(Vec<(u16, u16)>);

impl SlotRuns {
    #[must_use]
    pub fn none() -> Self {
        Self::default()
    }

    #[must_use]
    pub fn run(first: u16, last: u16) -> Self {
        Self::of_runs([(first, last)])
    }

    /// Builds a set from inclusive slot ranges, which may be unsorted and overlap. Reversed ranges are empty.
    #[must_use]
    pub fn of_runs(runs: impl IntoIterator<Item = (u16, u16)>) -> Self {
        let mut sorted: Vec<(u16, u16)> = runs
            .into_iter()
            .filter(|(first, last)| first <= last)
            .collect();
        sorted.sort_unstable();
        let mut set = Self::none();
        for (first, last) in sorted {
            match set.0.last_mut() {
                Some(open) if u32::from(first) <= u32::from(open.1) + 1 => {
                    open.1 = open.1.max(last);
                }
                _ => set.0.push((first, last)),
            }
        }
        set
    }

    #[must_use]
    pub fn of_slots(slots: impl IntoIterator<Item = Slot>) -> Self {
        Self::of_runs(slots.into_iter().map(|slot| (slot.get(), slot.get())))
    }

    #[must_use]
    pub fn with(&self, other: &Self) -> Self {
        Self::of_runs(self.0.iter().chain(&other.0).copied())
    }

    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        Self::of_slots(self.slots().filter(|slot| !other.contains(*slot)))
    }

    /// Appends the slots from `first` to `last`, which must come after all slots in the set.
    ///
    /// # Panics
    /// If they do not.
    pub(crate) fn push(&mut self, first: u16, last: u16) {
        assert!(first <= last, "a run from {first} to {last}");
        if let Some(open) = self.0.last_mut() {
            assert!(open.1 < first, "{first} is not behind {}", open.1);
            if open.1 + 1 == first {
                open.1 = last;
                return;
            }
        }
        self.0.push((first, last));
    }

    /// Returns the inclusive ranges of consecutive slots, in ascending order.
    #[must_use]
    pub fn runs(&self) -> &[(u16, u16)] {
        &self.0
    }

    pub fn slots(&self) -> impl Iterator<Item = Slot> + '_ {
        self.0
            .iter()
            .flat_map(|(first, last)| (*first..=*last).map(Slot))
    }

    /// Returns the number of slots, not of runs.
    #[must_use]
    pub fn len(&self) -> u32 {
        self.0
            .iter()
            .map(|(first, last)| u32::from(last - first) + 1)
            .sum()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[must_use]
    pub fn contains(&self, slot: Slot) -> bool {
        let before = self.0.partition_point(|(first, _)| *first <= slot.get());
        before > 0 && self.0[before - 1].1 >= slot.get()
    }

    #[must_use]
    pub fn last(&self) -> Option<Slot> {
        self.0.last().map(|(_, last)| Slot(*last))
    }
}

impl fmt::Display for SlotRuns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (first, last)) in self.0.iter().enumerate() {
            let comma = if index == 0 { "" } else { "," };
            if first == last {
                write!(f, "{comma}{first}")?;
            } else {
                write!(f, "{comma}{first}-{last}")?;
            }
        }
        Ok(())
    }
}

impl fmt::Debug for SlotRuns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{self}]")
    }
}

#[derive(Clone, PartialEq, Eq)]
pub struct SlotTable<T> {
    cells: Vec<T>,
}

impl<T: Clone + PartialEq> SlotTable<T> {
    #[must_use]
    pub fn filled(slot_count: u16, value: T) -> Self {
        Self {
            cells: vec![value; usize::from(slot_count)],
        }
    }

    /// Creates a table from one value for each slot.
    ///
    /// # Panics
    /// If the number of values does not fit into a `u16`.
    #[must_use]
    pub fn of_cells(cells: Vec<T>) -> Self {
        assert!(u16::try_from(cells.len()).is_ok(), "too many slots");
        Self { cells }
    }

    #[must_use]
    pub fn slot_count(&self) -> u16 {
        self.cells.len() as u16
    }

    #[must_use]
    pub fn get(&self, slot: Slot) -> Option<&T> {
        self.cells.get(usize::from(slot.get()))
    }

    #[must_use]
    pub fn cells(&self) -> &[T] {
        &self.cells
    }

    /// Sets the value of every slot in `slots`.
    ///
    /// # Panics
    /// If there is no such slot.
    pub(crate) fn set(&mut self, slots: &SlotRuns, value: &T) {
        for (first, last) in slots.runs() {
            self.cells_mut(*first, *last).fill(value.clone());
        }
    }

    pub(crate) fn cells_mut(&mut self, first: u16, last: u16) -> &mut [T] {
        &mut self.cells[usize::from(first)..=usize::from(last)]
    }

    /// Returns the ranges of consecutive slots with equal values: first slot, last slot, value.
    pub fn runs(&self) -> impl Iterator<Item = (u16, u16, &T)> {
        self.runs_by(|a, b| a == b)
    }

    /// Like [`Self::runs`], but `alike` decides which adjacent values belong to one range.
    pub fn runs_by<'a>(
        &'a self,
        alike: impl Fn(&T, &T) -> bool + 'a,
    ) -> impl Iterator<Item = (u16, u16, &'a T)> {
        let mut first = 0;
        self.cells.chunk_by(alike).map(move |run| {
            first += run.len();
            ((first - run.len()) as u16, (first - 1) as u16, &run[0])
        })
    }

    #[must_use]
    pub fn slots_where(&self, holds: impl Fn(&T) -> bool) -> SlotRuns {
        let mut set = SlotRuns::none();
        for (slot, cell) in self.cells.iter().enumerate() {
            if holds(cell) {
                set.push(slot as u16, slot as u16);
            }
        }
        set
    }
}

impl<T: Clone + PartialEq + fmt::Debug> fmt::Debug for SlotTable<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut map = f.debug_map();
        for (first, last, value) in self.runs() {
            map.entry(&format_args!("{first}-{last}"), value);
        }
        map.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_has_one_form() {
        let set = SlotRuns::of_runs([(7, 9), (1, 2), (3, 3), (8, 12), (5, 4)]);
        assert_eq!(set.runs(), [(1, 3), (7, 12)]);
        assert_eq!(SlotRuns::of_slots(set.slots()), set);
        assert_eq!(set.len(), 9);
        assert_eq!(set.to_string(), "1-3,7-12");
        for slot in 0..20 {
            let inside = (1..=3).contains(&slot) || (7..=12).contains(&slot);
            assert_eq!(set.contains(Slot(slot)), inside, "{slot}");
        }
        let mut pushed = SlotRuns::none();
        pushed.push(1, 1);
        pushed.push(2, 3);
        pushed.push(7, 12);
        assert_eq!(pushed, set);
    }

    #[test]
    fn a_table_by_its_runs() {
        let mut table = SlotTable::filled(10, 'a');
        table.set(&SlotRuns::of_runs([(0, 0), (4, 6)]), &'b');
        let runs: Vec<_> = table.runs().collect();
        assert_eq!(
            runs,
            [(0, 0, &'b'), (1, 3, &'a'), (4, 6, &'b'), (7, 9, &'a')]
        );
        assert_eq!(table.slots_where(|cell| *cell == 'b').to_string(), "0,4-6");
        assert_eq!(table.get(Slot(10)), None);
    }
}
