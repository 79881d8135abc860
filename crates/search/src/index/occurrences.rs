//! The postings of a word or stem in one field: a sorted list of [blocks](super::block), and a cursor on it.
//!
//! Each block of a long list has an [`Impact`], from which a search learns the best score that the block can
//! give without decoding it (Ding and Suel, "Faster Top-k Document Retrieval Using Block-Max Indexes").

use std::ops::Range;
use std::sync::Arc;

use super::block::Block;
use super::records::Records;
use crate::limits::DOCUMENT_BYTES_MAX;
use crate::value::ALLOCATION_BYTES;

/// The cost of decoding a document's id, in work units of about a nanosecond.
pub(super) const DECODE_UNITS: u64 = 2;
/// The cost of cloning and later dropping the reference to a block, when its posting list is copied.
const SHARE_UNITS: u64 = 40;

/// The posting list of a word or stem in one field, with at least one document.
#[derive(Clone, Debug)]
pub(crate) struct Occurrences(List);

#[derive(Clone, Debug)]
enum List {
    Short(Block),
    Long(Arc<Blocks>),
}

#[derive(Clone, Default, Debug)]
struct Blocks {
    /// The blocks of the list by ascending id. There are at least two.
    entries: Vec<Entry>,
    documents: usize,
    block_bytes: usize,
}

#[derive(Clone, Debug)]
struct Entry {
    last: u32,
    impact: Impact,
    block: Block,
}

/// Upper bounds of a word's frequency in a block. Unlike a score, they are independent of index statistics.
#[derive(Clone, Copy, Default, PartialEq, Debug)]
pub(crate) struct Impact {
    /// The most occurrences of the word in any one document.
    pub(crate) count: u32,
    /// The highest ratio, in any one document, of the word's occurrences to the document's length.
    pub(crate) density: f32,
}

/// The new positions of a word in one document; empty if the document no longer has the word.
pub(super) struct Edit<'a> {
    pub(super) id: u32,
    pub(super) positions: &'a [u32],
    pub(super) old_length: u32,
    /// All documents of the index, with the edited document already in its new version.
    pub(super) records: &'a Records,
}

/// A cursor over a posting list. It moves only towards higher ids.
#[derive(Debug)]
pub(crate) struct Cursor {
    list: Occurrences,
    block: usize,
    /// The document ids of the current block of postings; empty until it is decoded.
    ids: Vec<u32>,
    /// The number of `ids` that the cursor has passed.
    passed: usize,
    /// Where each document's word positions begin in `positions`, plus the final end. Empty until needed.
    ends: Vec<u32>,
    /// The word positions of all documents in the current block of postings; empty until they are needed.
    positions: Vec<u32>,
}

impl Impact {
    /// Bounds that no word can exceed. They are used for short posting lists, which store no bounds.
    const UNKNOWN: Self = Self {
        count: DOCUMENT_BYTES_MAX as u32,
        density: DOCUMENT_BYTES_MAX as f32,
    };

    fn of(count: u32, length: u32) -> Self {
        let density = f64::from(count) / f64::from(length.max(1));
        Self {
            count,
            density: (density as f32).next_up(),
        }
    }

    fn max(self, other: Self) -> Self {
        Self {
            count: self.count.max(other.count),
            density: self.density.max(other.density),
        }
    }
}

impl Occurrences {
    /// Applies an edit to a posting list. Returns `None` if no document is left.
    pub(super) fn edit(list: Option<Self>, edit: &Edit<'_>) -> Option<Self> {
        let mut blocks = match list.map(|list| list.0) {
            None => return Block::of(edit.id, edit.positions).map(Self::short),
            Some(List::Short(block)) => {
                let block = block.edit(edit.id, edit.positions).0?;
                let Some(halves) = block.maybe_split(edit.id) else {
                    return Some(Self::short(block));
                };
                let mut blocks = Blocks::default();
                blocks.replace(0..0, halves.map(|half| Entry::new(half, edit.records)));
                return Some(Self(List::Long(blocks.into())));
            }
            Some(List::Long(blocks)) => blocks,
        };
        Arc::make_mut(&mut blocks).edit(edit);
        Some(match &blocks.entries[..] {
            [only] => Self::short(only.block.clone()),
            _ => Self(List::Long(blocks)),
        })
    }

    /// Returns the extra cost of the next edit, which copies the list of blocks if a search still reads it.
    pub(super) fn copy_units(&self) -> u64 {
        match &self.0 {
            List::Long(blocks) if Arc::strong_count(blocks) > 1 => {
                blocks.entries.len() as u64 * SHARE_UNITS
            }
            _ => 0,
        }
    }

    pub(crate) fn len(&self) -> u64 {
        match &self.0 {
            List::Short(block) => block.len() as u64,
            List::Long(blocks) => blocks.documents as u64,
        }
    }

    pub(super) fn heap_bytes(&self) -> usize {
        match &self.0 {
            List::Short(block) => block.heap_bytes(),
            List::Long(blocks) => {
                let entries = blocks.entries.capacity() * size_of::<Entry>();
                ALLOCATION_BYTES + size_of::<Blocks>() + entries + blocks.block_bytes
            }
        }
    }

    pub(crate) fn cursor(&self) -> Cursor {
        Cursor {
            list: self.clone(),
            block: 0,
            ids: Vec::new(),
            passed: 0,
            ends: Vec::new(),
            positions: Vec::new(),
        }
    }

    #[inline]
    pub(super) fn block(&self, at: usize) -> Option<&Block> {
        match &self.0 {
            List::Short(block) => (at == 0).then_some(block),
            List::Long(blocks) => Some(&blocks.entries.get(at)?.block),
        }
    }

    pub(super) fn check(&self, records: &Records) {
        let List::Long(blocks) = &self.0 else { return };
        assert!(blocks.entries.len() > 1);
        assert!(
            blocks
                .entries
                .is_sorted_by(|one, next| one.last < next.last)
        );
        let mut fresh = Blocks::default();
        for entry in &blocks.entries {
            let expected = Entry::new(entry.block.clone(), records);
            assert_eq!((entry.last, entry.impact), (expected.last, expected.impact));
            fresh.replace(0..0, [expected]);
        }
        assert_eq!(blocks.documents, fresh.documents);
        assert_eq!(blocks.block_bytes, fresh.block_bytes);
    }

    fn short(block: Block) -> Self {
        Self(List::Short(block))
    }

    /// Returns the blocks with their frequency bounds. A short list stores no bounds, and returns nothing.
    #[inline]
    fn entries(&self) -> &[Entry] {
        match &self.0 {
            List::Short(_) => &[],
            List::Long(blocks) => &blocks.entries,
        }
    }
}

impl Blocks {
    fn edit(&mut self, edit: &Edit<'_>) {
        let last = self.entries.len() - 1;
        let at = match self.entries[last - 1].last < edit.id {
            true => last,
            false => self.entries.partition_point(|entry| entry.last < edit.id),
        };
        let Entry { impact, block, .. } = &self.entries[at];
        let (Some(block), old_count) = block.edit(edit.id, edit.positions) else {
            return self.replace(at..at + 1, []);
        };
        if let Some(halves) = block.maybe_split(edit.id) {
            return self.replace(
                at..at + 1,
                halves.map(|half| Entry::new(half, edit.records)),
            );
        }
        // Recomputing the block's frequency bounds is slow, so do it only if this document held a maximum.
        let held_bound = old_count > 0
            && (old_count == impact.count && old_count > 1
                || Impact::of(old_count, edit.old_length).density == impact.density);
        let new = Impact::of(edit.positions.len() as u32, edit.records.length_of(edit.id));
        let entry = match held_bound {
            true => Entry::new(block, edit.records),
            false => Entry {
                last: block.run().last(),
                impact: impact.max(new),
                block,
            },
        };
        self.replace(at..at + 1, [entry]);
        if edit.positions.is_empty() {
            self.maybe_merge(at);
            self.maybe_merge(at.saturating_sub(1));
        }
    }

    fn maybe_merge(&mut self, at: usize) {
        if let [one, next, ..] = &self.entries[at..]
            && let Some(block) = one.block.maybe_merge(&next.block)
        {
            let merged = Entry {
                last: next.last,
                impact: one.impact.max(next.impact),
                block,
            };
            self.replace(at..at + 2, [merged]);
        }
    }

    fn replace<const N: usize>(&mut self, old: Range<usize>, new: [Entry; N]) {
        for entry in &new {
            self.documents += entry.block.len();
            self.block_bytes += entry.block.heap_bytes();
        }
        for entry in self.entries.splice(old, new) {
            self.documents -= entry.block.len();
            self.block_bytes -= entry.block.heap_bytes();
        }
        if self.entries.len() < self.entries.capacity() / 4 {
            self.entries.shrink_to_fit();
        }
    }
}

impl Entry {
    fn new(block: Block, records: &Records) -> Self {
        let (run, mut ids) = (block.run(), Vec::new());
        run.decode_ids(&mut ids);
        let (impact, _) = run
            .repeats
            .fold((Impact::default(), 0), |(impact, at), repeats| {
                let length = records.length_of(ids[at]);
                (impact.max(Impact::of(repeats + 1, length)), at + 1)
            });
        Self {
            last: run.last(),
            impact,
            block,
        }
    }
}

impl Cursor {
    /// Estimates the cursor's memory in bytes once it has decoded a block of postings.
    pub(crate) fn memory_bytes(&self) -> usize {
        let numbers = 2 * self.list.len().min(256) as usize + self.positions.capacity();
        size_of::<Self>() + numbers * size_of::<u32>()
    }

    /// Moves to the first document from `id` on.
    #[inline]
    pub(super) fn seek(&mut self, id: u32) -> Option<u32> {
        if self.ids.last().is_none_or(|last| *last < id) {
            self.enter_block(id)?;
        }
        let rest = &self.ids[self.passed..];
        let skipped = rest.iter().position(|other| *other >= id)?;
        self.passed += skipped;
        Some(rest[skipped])
    }

    /// Returns the word's positions in the document that [`Self::seek`] has found.
    #[inline]
    pub(super) fn positions(&mut self) -> &[u32] {
        if self.positions.is_empty() {
            self.decode_ends();
            let run = self.list.block(self.block).expect("a document").run();
            run.positions.append_to(&mut self.positions);
        }
        &self.positions[self.ends[self.passed] as usize..self.ends[self.passed + 1] as usize]
    }

    /// Returns upper bounds of the word's frequency in a range of document ids; `None` if it is absent.
    pub(crate) fn impact(&mut self, ids: &Range<u32>) -> Option<Impact> {
        self.seek(ids.start).filter(|id| *id < ids.end)?;
        let Some((first, others)) = self.list.entries()[self.block..].split_first() else {
            return Some(Impact::UNKNOWN);
        };
        let (mut impact, mut last) = (first.impact, first.last);
        for entry in others {
            if last + 1 >= ids.end {
                break;
            }
            (impact, last) = (impact.max(entry.impact), entry.last);
        }
        Some(impact)
    }

    /// Calls `visit` with each document in `ids` that `is_selected` accepts, and the word's count in it.
    /// Skips the blocks of postings that `is_wanted` refuses. Returns the work units spent.
    #[inline]
    pub(crate) fn read(
        &mut self,
        ids: &Range<u32>,
        is_wanted: impl Fn(Range<u32>, Impact) -> bool,
        is_selected: impl Fn(u32) -> bool,
        mut visit: impl FnMut(u32, u32),
    ) -> u64 {
        let (mut start, mut units) = (ids.start, 0);
        while start < ids.end {
            self.skip_blocks(start);
            let (end, impact) = match self.list.entries().get(self.block) {
                Some(entry) => (ids.end.min(entry.last + 1), entry.impact),
                None => (ids.end, Impact::UNKNOWN),
            };
            if is_wanted(start..end, impact) && self.seek(start).is_some() {
                self.decode_ends();
                let first = self.passed;
                self.passed += self.ids[first..].partition_point(|id| *id < end);
                let ends = self.ends[first..].windows(2);
                for (&id, ends) in self.ids[first..self.passed].iter().zip(ends) {
                    if is_selected(id) {
                        visit(id, ends[1] - ends[0]);
                    }
                }
                units += (self.passed - first) as u64 * DECODE_UNITS;
            }
            start = end;
        }
        units
    }

    /// Decodes the first block that has `id` or a higher one, if there is one.
    fn enter_block(&mut self, id: u32) -> Option<()> {
        self.skip_blocks(id);
        if self.ids.is_empty() {
            self.list.block(self.block)?.run().decode_ids(&mut self.ids);
            self.passed = 0;
            self.ends.clear();
            self.positions.clear();
        }
        self.ids.last().filter(|last| **last >= id).map(drop)
    }

    fn decode_ends(&mut self) {
        if self.ends.is_empty() {
            let run = self.list.block(self.block).expect("a document").run();
            run.repeats.decode_sums(0, &mut self.ends);
        }
    }

    #[inline]
    fn skip_blocks(&mut self, id: u32) {
        let rest = &self.list.entries()[self.block..];
        let skipped = match rest {
            [current, ..] if current.last >= id => return,
            [] => return,
            [_, next, ..] if next.last >= id => 1,
            _ => rest.partition_point(|entry| entry.last < id),
        };
        self.block += skipped;
        self.ids.clear();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use kvorum_base::Prng;

    use super::*;

    #[test]
    fn edits_with_numbers_of_all_widths_agree_with_a_map() {
        let (prng, records) = (&mut Prng::new(1), &Records::default());
        let (mut list, mut model) = (None, BTreeMap::new());
        for step in 0..6000 {
            let mut id = (prng.below(600) as u32) << [0, 0, 9, 18][prng.index(4)];
            let (count, stride) = (
                1 << prng.below(200).saturating_sub(190),
                1 + prng.below(300),
            );
            let mut positions = Vec::from_iter((1..=count).map(|at| at * stride as u32));
            // The list grows, and then shrinks to nothing.
            if prng.below(4000) < step {
                id = model
                    .range(id..)
                    .chain(&model)
                    .next()
                    .map_or(id, |(id, _)| *id);
                positions.clear();
            }
            let edit = Edit {
                id,
                positions: &positions,
                old_length: 0,
                records,
            };
            list = Occurrences::edit(list, &edit);
            match positions.is_empty() {
                true => model.remove(&id),
                false => model.insert(id, positions),
            };
            assert_eq!(
                list.as_ref().map_or(0, Occurrences::len),
                model.len() as u64
            );
            if let Some(list) = list.as_ref().filter(|_| step % 50 == 0) {
                list.check(records);
                let mut cursor = list.cursor();
                for (id, expected) in model.iter().filter(|_| prng.chance(1, 2)) {
                    assert_eq!(cursor.seek(*id), Some(*id));
                    assert_eq!(cursor.positions(), expected);
                }
            }
        }
        assert!(list.is_none());
    }
}
