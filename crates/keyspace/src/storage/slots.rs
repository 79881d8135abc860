//! The counters of each of the 16384 slots.
//!
//! Counters lie in pages of 64 slots, copied on write, so that a view takes one reference and a write under
//! it copies one page. A page is allocated at its first change.
//!
//! A shard that another thread applies is under a new view at each step, and random keys soon reach all
//! pages. So a copied page is kept as a *spare*. Once its view has ended, the next copy reuses it, and moves
//! only the slots that have changed since.

use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{Slot, SlotSet};
use triomphe::Arc;

use crate::hash::{self, Weight};
use crate::storage::cow::own;

const PAGE_SLOTS: usize = u64::BITS as usize;
const PAGES: usize = SLOT_COUNT as usize / PAGE_SLOTS;

/// One slot's counters. Those that every write changes come first, so that they mostly share a cache line.
///
/// Invariants: `last_removal <= version`; every version of a key in the slot is at most `version`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(C)]
pub(crate) struct SlotState {
    /// How many changes were applied to the slot. A changed key takes it as its version.
    pub(crate) version: u64,
    /// The sum of the keys' hashes.
    pub(crate) keys_hash: u64,
    /// The number of keys, including expired keys that are not removed yet.
    pub(crate) keys: u64,
    pub(crate) bytes: u64,
    /// How much less memory than `bytes` the keys take, since collections are compact. Not replicated.
    pub(crate) saved_bytes: u64,
    /// The slot's version at the last removal of a key. Every absent key reports this as its own version.
    /// Otherwise a key that was set and deleted between two reads would seem untouched.
    pub(crate) last_removal: u64,
    pub(crate) rows: u64,
    pub(crate) row_bytes: u64,
    /// The sum of the hashes of the replies that client sessions have stored in the slot.
    pub(crate) rows_hash: u64,
}

const UNTOUCHED: SlotState = SlotState {
    version: 0,
    last_removal: 0,
    keys: 0,
    rows: 0,
    bytes: 0,
    saved_bytes: 0,
    row_bytes: 0,
    keys_hash: 0,
    rows_hash: 0,
};

impl SlotState {
    /// Updates the slot's hash and size totals for a key whose weight changes from `before` to `after`.
    #[inline]
    pub(crate) fn weigh(&mut self, before: Weight, after: Weight) {
        self.keys_hash = (self.keys_hash).wrapping_add(after.hash.wrapping_sub(before.hash));
        self.bytes = self.bytes - before.bytes + after.bytes;
        self.saved_bytes = self.saved_bytes - before.saved_bytes + after.saved_bytes;
    }

    /// Returns the hash of the slot: its counters, keys and the replies stored for retries.
    pub(crate) fn hash(&self, slot: Slot) -> u64 {
        hash::numbers([
            3,
            u64::from(slot.get()),
            self.version,
            self.last_removal,
            self.keys_hash.wrapping_add(self.rows_hash),
        ])
    }
}

type States = [SlotState; PAGE_SLOTS];

#[derive(Clone, Debug)]
struct Page {
    states: Arc<States>,
    /// A bit for each slot that may have changed. Iteration skips the others, instead of reading a megabyte.
    touched: u64,
    /// A bit for each slot that may differ from the page's spare.
    changed: u64,
}

impl Page {
    #[cold]
    fn new() -> Self {
        Self {
            states: Arc::new([UNTOUCHED; PAGE_SLOTS]),
            touched: 0,
            changed: 0,
        }
    }

    /// Replaces the counters by a copy that no view holds. The old ones become the spare.
    #[cold]
    #[inline(never)]
    fn unshare(&mut self, spares: &mut Vec<Option<Arc<States>>>, number: usize) {
        spares.resize(PAGES, None);
        let copy = match spares[number].take().filter(Arc::is_unique) {
            Some(mut spare) => {
                let states = own(&mut spare);
                bits_of(self.changed).for_each(|index| states[index] = self.states[index]);
                spare
            }
            None => Arc::new(*self.states),
        };
        (spares[number], self.changed) = (Some(std::mem::replace(&mut self.states, copy)), 0);
    }

    /// Iterates over this page's slots, with their indexes. Skips the slots that are known to be unchanged.
    fn touched(&self) -> impl Iterator<Item = (usize, &SlotState)> {
        bits_of(self.touched).map(|index| (index, &self.states[index]))
    }
}

/// The counters of all slots. Cloning increments one reference count.
#[derive(Debug)]
pub(crate) struct Slots {
    pages: Arc<Vec<Option<Page>>>,
    /// Each page's counters before its last copy. Empty until a page is copied.
    spares: Vec<Option<Arc<States>>>,
}

impl Clone for Slots {
    fn clone(&self) -> Self {
        Self {
            pages: Arc::clone(&self.pages),
            spares: Vec::new(),
        }
    }
}

impl Slots {
    pub(crate) fn new() -> Self {
        Self {
            pages: Arc::new(vec![None; PAGES]),
            spares: Vec::new(),
        }
    }

    pub(crate) fn get(&self, slot: Slot) -> &SlotState {
        let (page, index) = index_of(slot);
        match &self.pages[page] {
            Some(page) => &page.states[index],
            None => &UNTOUCHED,
        }
    }

    /// Prefetches a slot's counters and its page's reference count. The result has no meaning.
    pub(crate) fn prefetch(&self, slot: Slot) -> u64 {
        let (page, index) = index_of(slot);
        let look = |page: &Page| {
            let state = &page.states[index];
            Arc::strong_count(&page.states) as u64 ^ state.version ^ state.saved_bytes
        };
        self.pages[page].as_ref().map_or(0, look)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, slot: Slot) -> &mut SlotState {
        let (number, index) = index_of(slot);
        let page = own(&mut self.pages)[number].get_or_insert_with(Page::new);
        if !page.states.is_unique() {
            page.unshare(&mut self.spares, number);
        }
        page.touched |= 1 << index;
        page.changed |= 1 << index;
        &mut own(&mut page.states)[index]
    }

    #[inline]
    pub(crate) fn next_version(&mut self, slot: Slot) -> u64 {
        let state = self.get_mut(slot);
        state.version += 1;
        state.version
    }

    /// Returns the slots of a set that hold keys, in order.
    pub(crate) fn with_keys(&self, among: &SlotSet) -> impl Iterator<Item = (Slot, &SlotState)> {
        (self.touched_from(0)).filter(|(slot, state)| state.keys > 0 && among.contains(*slot))
    }

    pub(crate) fn reset(&mut self, slot: Slot) {
        if self.get(slot) != &UNTOUCHED {
            *self.get_mut(slot) = UNTOUCHED;
        }
    }

    /// Returns the slots of a set that ever changed, in order.
    pub(crate) fn touched_in(&self, slots: &SlotSet) -> impl Iterator<Item = (Slot, &SlotState)> {
        slots.runs().flat_map(|(first, last)| {
            (self.touched_from(first)).take_while(move |(slot, _)| slot.get() <= last)
        })
    }

    /// Iterates over the slots from `from` on that have ever changed, in order.
    pub(crate) fn touched_from(&self, from: u16) -> impl Iterator<Item = (Slot, &SlotState)> {
        let first_page = usize::from(from) / PAGE_SLOTS;
        self.pages
            .iter()
            .enumerate()
            .skip(first_page)
            .filter_map(|(number, page)| page.as_ref().map(|page| (number, page)))
            .flat_map(|(number, page)| {
                page.touched()
                    .map(move |(index, state)| ((number * PAGE_SLOTS + index) as u16, state))
            })
            .filter(move |(slot, state)| *slot >= from && **state != UNTOUCHED)
            .map(|(slot, state)| (Slot(slot), state))
    }
}

/// Yields the positions of the bits that are set, from the lowest.
fn bits_of(mut left: u64) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let index = left.trailing_zeros() as usize;
        left &= left.checked_sub(1)?;
        Some(index)
    })
}

fn index_of(slot: Slot) -> (usize, usize) {
    let slot = usize::from(slot.get());
    (slot / PAGE_SLOTS, slot % PAGE_SLOTS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_view_of_the_slots_stays_as_it_was() {
        let mut slots = Slots::new();
        slots.get_mut(Slot(0)).version = 1;
        slots.get_mut(Slot(16383)).version = 2;
        let view = slots.clone();
        slots.get_mut(Slot(0)).version = 3;
        slots.get_mut(Slot(100)).version = 4;
        let versions = |slots: &Slots, from| {
            slots
                .touched_from(from)
                .map(|(slot, state)| (slot.get(), state.version))
                .collect::<Vec<_>>()
        };
        assert_eq!(versions(&view, 0), [(0, 1), (16383, 2)]);
        assert_eq!(versions(&slots, 1), [(100, 4), (16383, 2)]);
        assert_eq!(slots.get(Slot(5)), &UNTOUCHED);
    }

    #[test]
    fn views_that_end_in_any_order_stay_as_they_were() {
        let (mut slots, mut model, mut views) = (Slots::new(), vec![0; 200], Vec::new());
        let mut prng = kvorum_base::Prng::new(1);
        for _ in 0..2000 {
            match prng.below(8) {
                0 | 1 => views.push((slots.clone(), model.clone())),
                2 => views.clear(),
                3 if !views.is_empty() => drop(views.remove(0)),
                4 if !views.is_empty() && prng.below(20) == 0 => (slots, model) = views[0].clone(),
                _ => {
                    let slot = prng.below(200) as u16;
                    model[usize::from(slot)] += 1;
                    slots.next_version(Slot(slot));
                }
            }
            let all = views.iter().map(|(view, model)| (view, model));
            for (view, model) in all.chain([(&slots, &model)]) {
                assert_eq!(
                    Vec::from_iter((0..200).map(|slot| view.get(Slot(slot)).version)),
                    *model
                );
            }
        }
    }

    #[test]
    fn views_that_follow_each_other_need_only_two_copies_of_a_page() {
        let mut slots = Slots::new();
        let mut write = || {
            let _view = slots.clone();
            std::ptr::from_mut(slots.get_mut(Slot(0)))
        };
        let places = [write(), write()];
        let _allocation = Page::new();
        assert_eq!([write(), write()], places);
    }

    #[test]
    fn a_walk_finds_exactly_the_slots_that_differ_from_new_ones() {
        let mut slots = Slots::new();
        (63..=128).for_each(|slot| slots.get_mut(Slot(slot)).rows = 1);
        slots.reset(Slot(100));
        slots.get_mut(Slot(7)).rows = 0;
        let found = slots.touched_from(0).map(|(slot, _)| slot.get());
        assert!(found.eq((63..=128).filter(|slot| *slot != 100)));
    }
}
