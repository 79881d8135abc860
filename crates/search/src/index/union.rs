//! The union of any number of postings, built in slices.

use std::mem;
use std::sync::Arc;

use roaring::RoaringBitmap;

use super::Snapshot;
use super::occurrences::{DECODE_UNITS, Occurrences};
use super::postings::Postings;
use super::walk::Walk;
use crate::budget::Budget;

/// The cost of opening a posting list or block, in work units (estimated in ns). Mostly a cache miss.
pub(super) const LIST_UNITS: u64 = 30;
/// The cost of sorting an id, or of reading it from a bitmap, in work units of about a nanosecond.
const ID_UNITS: u64 = 10;
/// With at most one id per this many documents, sorting the ids is faster than scanning a bitmap.
const DOCUMENTS_PER_SORTED_ID: usize = 512;

pub(crate) type Ids = Arc<RoaringBitmap>;

#[derive(Default, Debug)]
pub(super) struct Union {
    /// The stack of posting lists that have yet to be added to the union.
    postings: Vec<Postings>,
    walks: Vec<Walk>,
    /// How many blocks of the list on top of the `postings` stack have already been added to the union.
    added_blocks: usize,
    has_begun: bool,
    set: IdSet,
}

/// A set that accepts ids in any order, in constant time for each.
#[derive(Default, Debug)]
pub(super) struct IdSet {
    few: Vec<u32>,
    /// A bit for each document, once there are too many ids to sort.
    bits: Vec<u8>,
    /// The union of the bitmap operands. They need no decoding, and a single one is not copied.
    bitmap: Option<Ids>,
}

impl Union {
    pub(super) fn of(postings: impl IntoIterator<Item = Postings>, walk: Option<Walk>) -> Self {
        Self {
            postings: postings.into_iter().collect(),
            walks: walk.into_iter().collect(),
            ..Self::default()
        }
    }

    pub(super) fn append(&mut self, other: &mut Self) {
        self.postings.append(&mut other.postings);
        self.walks.append(&mut other.walks);
    }

    /// Returns the size of the union, if it is known without computing the union.
    pub(super) fn known_len(&self) -> Option<u64> {
        (!self.has_begun && self.walks.is_empty() && self.postings.len() <= 1)
            .then(|| self.postings.iter().map(Postings::len).sum())
    }

    /// Returns the operands, if all of them are the posting lists of words, which have positions.
    pub(super) fn words(&self) -> Option<Vec<&Occurrences>> {
        let lists = self.postings.iter().map(Postings::as_word);
        self.walks.is_empty().then(|| lists.collect())?
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.postings.len() * size_of::<Postings>() + self.set.memory_bytes()
    }

    /// Works while the budget lasts, and returns the union once it is complete.
    pub(super) fn run(&mut self, snapshot: &Snapshot, budget: &mut Budget) -> Option<Ids> {
        let ids_end = snapshot.records.ids_end();
        self.has_begun = true;
        loop {
            if let Some(postings) = self.postings.last() {
                let has_more = self
                    .set
                    .add_part(postings, self.added_blocks, ids_end, budget);
                self.added_blocks = if has_more { self.added_blocks + 1 } else { 0 };
                self.postings.pop_if(|_| !has_more);
            } else if let Some(walk) = self.walks.last_mut() {
                let has_ended = walk.run(snapshot, budget, |postings, budget| match postings {
                    Postings::Word(list) if list.block(1).is_some() => {
                        budget.spend(LIST_UNITS);
                        self.postings.push(postings.clone());
                    }
                    _ => _ = self.set.add_part(postings, 0, ids_end, budget),
                });
                self.walks.pop_if(|_| has_ended);
            }
            if self.postings.is_empty() && self.walks.is_empty() {
                return Some(self.set.take(budget));
            }
            if budget.is_spent() {
                return None;
            }
        }
    }
}

impl IdSet {
    #[inline]
    pub(super) fn add(&mut self, id: u32, ids_end: usize) {
        self.reserve(1, ids_end);
        match self.bits.get_mut(id as usize / 8) {
            Some(byte) => *byte |= 1 << (id % 8),
            None => self.few.push(id),
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        size_of_val(&self.few[..]) + self.bits.len()
    }

    pub(super) fn take(&mut self, budget: &mut Budget) -> Ids {
        let Self {
            mut few,
            bits,
            bitmap,
        } = mem::take(self);
        budget.spend(few.len() as u64 * ID_UNITS + bits.len() as u64 / 2);
        few.sort_unstable();
        few.dedup();
        let mut ids = match bits.is_empty() {
            true => RoaringBitmap::from_sorted_iter(few).expect("sorted ids"),
            false => RoaringBitmap::from_lsb0_bytes(0, &bits),
        };
        match bitmap {
            Some(bitmap) if ids.is_empty() => return bitmap,
            Some(bitmap) => unite(&mut ids, &bitmap, budget),
            None => {}
        }
        ids.into()
    }

    /// Adds one block of a word's posting list, or a whole list of another kind. Returns true if more remain.
    fn add_part(
        &mut self,
        postings: &Postings,
        block: usize,
        ids_end: usize,
        budget: &mut Budget,
    ) -> bool {
        budget.spend(LIST_UNITS);
        match (postings, &mut self.bitmap) {
            (Postings::Word(list), _) => {
                let run = list.block(block).expect("a block").run();
                self.reserve(run.len(), ids_end);
                match &mut self.bits[..] {
                    [] => run.for_each_id(|id| self.few.push(id)),
                    bits => run.for_each_id(|id| bits[id as usize / 8] |= 1 << (id % 8)),
                }
                budget.spend(run.len() as u64 * DECODE_UNITS);
                return list.block(block + 1).is_some();
            }
            (Postings::Bitmap(bitmap), None) => self.bitmap = Some(bitmap.clone()),
            (Postings::Bitmap(bitmap), Some(sum)) if bitmap.len() as usize > ids_end / 64 => {
                unite(Arc::make_mut(sum), bitmap, budget);
            }
            _ => {
                postings.iter().for_each(|id| self.add(id, ids_end));
                budget.spend(postings.len() * ID_UNITS);
            }
        }
        false
    }

    #[inline]
    fn reserve(&mut self, more: usize, ids_end: usize) {
        if self.bits.is_empty() && self.few.len() + more > ids_end / DOCUMENTS_PER_SORTED_ID {
            self.bits = vec![0; ids_end.div_ceil(8)];
            for id in mem::take(&mut self.few) {
                self.bits[id as usize / 8] |= 1 << (id % 8);
            }
        }
    }
}

fn unite(sum: &mut RoaringBitmap, other: &RoaringBitmap, budget: &mut Budget) {
    budget.spend((sum.serialized_size() + other.serialized_size()) as u64);
    *sum |= other;
}
