//! A block: up to 128 documents that have a word, with the word's positions in each.
//!
//! | bytes | content |
//! |---|---|
//! | 1 | the number of documents |
//! | 1 | the widths of the three arrays, two bits each |
//! | 4 | the first id |
//! | an array | for each later id, the number of ids that lie between it and the one before |
//! | an array | for each document, the number of its positions less one |
//! | an array | the positions |
//!
//! The numbers of an array all have 0, 1, 2 or 4 bytes, as the greatest needs. Packing single bits would be
//! smaller. But whole bytes let a write copy the neighbours of its document without decoding them.

use std::ops::Range;

use super::compact::Compact;

const DOCUMENTS_MAX: usize = 128;
/// The size above which a block of postings is split, since each write copies it. One document may exceed it.
const BYTES_MAX: usize = 2048;
const HEADER_BYTES: usize = 6;
const WIDTHS: [usize; 4] = [0, 1, 2, 4];

/// The encoded postings of one block, with at least one document.
#[derive(Clone, Debug)]
pub(super) struct Block(Compact);

/// A slice of a block of postings: consecutive documents with their word positions.
#[derive(Clone, Copy, Default)]
pub(super) struct Run<'a> {
    first: u32,
    gaps: Array<'a>,
    /// For each document, the number of the word's occurrences minus one.
    pub(super) repeats: Array<'a>,
    pub(super) positions: Array<'a>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Array<'a> {
    bytes: &'a [u8],
    width: usize,
    len: usize,
}

impl Block {
    /// Creates a block with one document, or returns `None` if `positions` is empty.
    pub(super) fn of(id: u32, positions: &[u32]) -> Option<Self> {
        let repeats = (positions.len().checked_sub(1)? as u32).to_le_bytes();
        let positions = Vec::from_iter(positions.iter().flat_map(|at| at.to_le_bytes()));
        Self::join(&[Run {
            first: id,
            gaps: Array::default(),
            repeats: Array::of_words(&repeats),
            positions: Array::of_words(&positions),
        }])
    }

    /// Concatenates slices of blocks with ascending ids into one block; `None` if all are empty.
    pub(super) fn join(runs: &[Run<'_>]) -> Option<Self> {
        let runs = runs.iter().filter(|run| run.len() > 0);
        let first = runs.clone().next()?.first;
        let links = || {
            let pairs = runs.clone().zip(runs.clone().skip(1));
            pairs.map(|(run, next)| (next.first - run.last() - 1, next))
        };
        // Store positions in at least one byte each, since the decoder infers their count from the length.
        let (mut bits, mut len, mut numbers) = ([0, 0, 1], 0, 0);
        links().for_each(|(gap, _)| bits[0] |= gap);
        for run in runs.clone() {
            for (bits, array) in bits.iter_mut().zip([run.gaps, run.repeats, run.positions]) {
                *bits |= array.fold(0, |bits, number| bits | number);
            }
            (len, numbers) = (len + run.len(), numbers + 2 * run.len() + run.positions.len);
        }
        let codes = bits.map(|bits| (32 - bits.leading_zeros()).div_ceil(8).min(3) as u8);
        let widths = codes.map(|code| WIDTHS[usize::from(code)]);

        let mut bytes = Vec::with_capacity(HEADER_BYTES + 4 * numbers);
        bytes.extend([len as u8, codes[0] | codes[1] << 2 | codes[2] << 4]);
        bytes.extend(first.to_le_bytes());
        runs.clone().next()?.gaps.write(widths[0], &mut bytes);
        for (gap, run) in links() {
            bytes.extend_from_slice(&gap.to_le_bytes()[..widths[0]]);
            run.gaps.write(widths[0], &mut bytes);
        }
        runs.clone()
            .for_each(|run| run.repeats.write(widths[1], &mut bytes));
        runs.for_each(|run| run.positions.write(widths[2], &mut bytes));
        Some(Self(Compact::concat(&bytes, &[])))
    }

    #[inline]
    pub(super) fn run(&self) -> Run<'_> {
        let (&[len, codes, first @ ..], rest) = self
            .0
            .split_first_chunk::<HEADER_BYTES>()
            .expect("a header");
        let (len, codes) = (usize::from(len), usize::from(codes));
        let (gaps, rest) = Array::split_off(rest, WIDTHS[codes & 3], len - 1);
        let (repeats, rest) = Array::split_off(rest, WIDTHS[codes >> 2 & 3], len);
        let width = WIDTHS[codes >> 4 & 3];
        Run {
            first: u32::from_le_bytes(first),
            gaps,
            repeats,
            positions: Array::split_off(rest, width, rest.len() >> (width / 2)).0,
        }
    }

    /// Sets a document's word positions, or removes the document if there are none. Returns the new block,
    /// and how many positions the document had before.
    pub(super) fn edit(&self, id: u32, positions: &[u32]) -> (Option<Self>, u32) {
        let (run, new) = (self.run(), Self::of(id, positions));
        let (mut start, mut end) = (run.len(), run.len());
        if id <= run.last() {
            (start, end) = (0, 0);
            run.for_each_id(|other| {
                start += usize::from(other < id);
                end += usize::from(other <= id);
            });
        }
        let runs = [
            run.slice(0..start),
            new.as_ref().map(Self::run).unwrap_or_default(),
            run.slice(end..run.len()),
        ];
        let replaced = (end - start) as u32 + run.repeats.slice(start..end).sum();
        (Self::join(&runs), replaced)
    }

    /// Splits this block of postings in two if the write of document `id` has made it too large.
    pub(super) fn maybe_split(&self, id: u32) -> Option<[Self; 2]> {
        let run = self.run();
        if run.len() <= DOCUMENTS_MAX && self.0.len() <= BYTES_MAX {
            return None;
        }
        // Split off only the last document if it is the new one, so that appending leaves full blocks.
        let at = match run.last() == id {
            true => run.len() - 1,
            false => run.len() / 2,
        };
        let part = |range| Self::join(&[run.slice(range)]);
        Some([part(0..at)?, part(at..run.len())?])
    }

    /// Merges the block with the next one, if the result would have room to grow.
    pub(super) fn maybe_merge(&self, next: &Self) -> Option<Self> {
        let has_room = self.len() + next.len() <= DOCUMENTS_MAX * 3 / 4
            && self.0.len() + next.0.len() <= BYTES_MAX / 2;
        has_room.then(|| Self::join(&[self.run(), next.run()]))?
    }

    pub(super) fn len(&self) -> usize {
        self.0[0].into()
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.0.heap_bytes()
    }
}

impl Run<'_> {
    pub(super) fn len(&self) -> usize {
        self.repeats.len
    }

    pub(super) fn last(&self) -> u32 {
        self.first + self.gaps.len as u32 + self.gaps.sum()
    }

    #[inline]
    pub(super) fn for_each_id(&self, mut visit: impl FnMut(u32)) {
        visit(self.first);
        self.gaps.fold(self.first, |id, gap| {
            visit(id + gap + 1);
            id + gap + 1
        });
    }

    pub(super) fn decode_ids(&self, ids: &mut Vec<u32>) {
        self.gaps.decode_sums(self.first, ids);
    }

    fn slice(&self, range: Range<usize>) -> Self {
        if range.is_empty() {
            return Self::default();
        }
        let offset = |at| at + self.repeats.slice(0..at).sum() as usize;
        Self {
            first: self.first + range.start as u32 + self.gaps.slice(0..range.start).sum(),
            gaps: self.gaps.slice(range.start..range.end - 1),
            positions: self.positions.slice(offset(range.start)..offset(range.end)),
            repeats: self.repeats.slice(range),
        }
    }
}

impl<'a> Array<'a> {
    fn of_words(bytes: &'a [u8]) -> Self {
        Self::split_off(bytes, 4, bytes.len() / 4).0
    }

    #[inline]
    fn split_off(bytes: &'a [u8], width: usize, len: usize) -> (Self, &'a [u8]) {
        let (bytes, rest) = bytes.split_at(width * len);
        (Self { bytes, width, len }, rest)
    }

    #[inline]
    fn slice(self, range: Range<usize>) -> Self {
        Self::split_off(
            &self.bytes[range.start * self.width..],
            self.width,
            range.len(),
        )
        .0
    }

    /// Folds the array's numbers. Each integer width has its own loop, which the compiler can unroll.
    #[inline]
    pub(super) fn fold<T>(self, initial: T, step: impl FnMut(T, u32) -> T) -> T {
        let (pairs, words) = (self.bytes.as_chunks().0, self.bytes.as_chunks().0);
        match self.width {
            0 => (0..self.len).map(|_| 0).fold(initial, step),
            1 => (self.bytes.iter().map(|byte| u32::from(*byte))).fold(initial, step),
            2 => (pairs.iter().map(|pair| u16::from_le_bytes(*pair).into())).fold(initial, step),
            _ => (words.iter().map(|word| u32::from_le_bytes(*word))).fold(initial, step),
        }
    }

    #[inline]
    fn sum(self) -> u32 {
        self.fold(0, u32::wrapping_add)
    }

    /// Decodes the array as gaps: `sums` gets `first`, then each previous value plus the next gap plus one.
    pub(super) fn decode_sums(self, first: u32, sums: &mut Vec<u32>) {
        sums.clear();
        sums.reserve(1 + self.len);
        sums.push(first);
        self.append_to(sums);
        let mut sum = first;
        for place in &mut sums[1..] {
            sum += *place + 1;
            *place = sum;
        }
    }

    pub(super) fn append_to(self, numbers: &mut Vec<u32>) {
        let (pairs, words) = (self.bytes.as_chunks().0, self.bytes.as_chunks().0);
        match self.width {
            0 => numbers.resize(numbers.len() + self.len, 0),
            1 => numbers.extend(self.bytes.iter().map(|byte| u32::from(*byte))),
            2 => numbers.extend(
                pairs
                    .iter()
                    .map(|pair| u32::from(u16::from_le_bytes(*pair))),
            ),
            _ => numbers.extend(words.iter().map(|word| u32::from_le_bytes(*word))),
        }
    }

    fn write(self, width: usize, out: &mut Vec<u8>) {
        match width == self.width {
            true => out.extend_from_slice(self.bytes),
            false => self.fold((), |(), number| {
                out.extend_from_slice(&number.to_le_bytes()[..width]);
            }),
        }
    }
}
