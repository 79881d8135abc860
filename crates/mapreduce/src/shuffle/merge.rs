//! Merging sorted segments into one stream of keys with their values.
//!
//! A binary heap orders the segments by (key, rank). The first eight bytes of each key are kept beside its
//! rank as a number, so that most comparisons touch no block. Values are borrowed from the block they were
//! read with, so a key may have any number of them.

use std::cmp::Ordering;

use crate::coordinator::AttemptId;
use crate::error::{Error, Result};
use crate::function::ValueSource;
use crate::shuffle::run::{RunFile, SegmentReader};

/// Returns a key's first eight bytes as a number that sorts like the key. A tie needs a full comparison.
pub(crate) fn prefix_of(key: &[u8]) -> u64 {
    let mut bytes = [0; 8];
    if let Some(first) = key.first_chunk::<8>() {
        bytes = *first;
    } else {
        bytes[..key.len()].copy_from_slice(key);
    }
    u64::from_be_bytes(bytes)
}

/// One sorted input of a k-way merge.
pub(crate) struct Source {
    pub(crate) reader: SegmentReader,
    /// The map attempt that wrote the segment, for errors; `None` for a task's own spill.
    pub(crate) owner: Option<AttemptId>,
}

impl Source {
    /// Returns the segments of a scratch file that this task wrote itself, which has only one partition.
    pub(crate) fn of_scratch(run: &RunFile) -> Vec<Self> {
        Self::of_partition(run, 0)
    }

    pub(crate) fn of_partition(run: &RunFile, partition: u32) -> Vec<Self> {
        run.segments(partition)
            .map(|reader| Self {
                reader,
                owner: None,
            })
            .collect()
    }

    pub(crate) fn advance(&mut self) -> Result<bool> {
        self.reader.advance().map_err(|reason| match self.owner {
            Some(input) => Error::InputLost {
                input,
                reason,
                unreachable: false,
            },
            None => Error::new(format!("a spill file cannot be read: {reason}")),
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum At {
    /// The pair at the top of the heap has not been examined.
    Unseen,
    /// The pair at the top of the heap is the first with the current key; its value is not returned yet.
    KeyFound,
    /// The value of the pair at the top of the heap has been returned.
    Given,
}

/// A k-way merge of sorted segments.
///
/// Invariant: `heap` holds the index of every segment that has a pair, with that pair's prefix, and is a heap
/// by (key, index).
pub(crate) struct Merge {
    sources: Vec<Source>,
    heap: Vec<(u64, u32)>,
    key: Vec<u8>,
    at: At,
}

impl Merge {
    /// Starts at the first pair of each segment. Equal keys come in the order of the segments.
    pub(crate) fn new(sources: Vec<Source>) -> Result<Self> {
        let mut this = Self {
            sources,
            heap: Vec::new(),
            key: Vec::new(),
            at: At::Unseen,
        };
        for index in 0..this.sources.len() {
            if this.sources[index].advance()? {
                let prefix = prefix_of(this.sources[index].reader.key());
                this.heap.push((prefix, index as u32));
            }
        }
        for at in (0..this.heap.len() / 2).rev() {
            this.sift_down(at);
        }
        Ok(this)
    }

    /// Advances to the next key, skipping the unread values of the current one.
    pub(crate) fn next_key(&mut self) -> Result<bool> {
        while self.at != At::Unseen {
            self.next_value()?;
        }
        let Some((_, index)) = self.heap.first() else {
            return Ok(false);
        };
        self.key.clear();
        self.key
            .extend_from_slice(self.sources[*index as usize].reader.key());
        self.at = At::KeyFound;
        Ok(true)
    }

    pub(crate) fn key(&self) -> &[u8] {
        &self.key
    }

    fn advance_top(&mut self) -> Result<()> {
        let index = self.heap[0].1;
        let source = &mut self.sources[index as usize];
        if source.advance()? {
            self.heap[0].0 = prefix_of(source.reader.key());
        } else {
            self.heap.swap_remove(0);
        }
        self.sift_down(0);
        Ok(())
    }

    fn before(&self, a: (u64, u32), b: (u64, u32)) -> bool {
        let keys = || {
            let key = |index: u32| self.sources[index as usize].reader.key();
            key(a.1).cmp(key(b.1))
        };
        match a.0.cmp(&b.0).then_with(keys) {
            Ordering::Less => true,
            Ordering::Equal => a.1 < b.1,
            Ordering::Greater => false,
        }
    }

    fn sift_down(&mut self, mut at: usize) {
        loop {
            let mut child = 2 * at + 1;
            if child >= self.heap.len() {
                return;
            }
            let right = child + 1;
            if right < self.heap.len() && self.before(self.heap[right], self.heap[child]) {
                child = right;
            }
            if !self.before(self.heap[child], self.heap[at]) {
                return;
            }
            self.heap.swap(at, child);
            at = child;
        }
    }
}

impl ValueSource for Merge {
    fn next_value(&mut self) -> Result<Option<&[u8]>> {
        match self.at {
            At::Unseen => return Ok(None),
            At::KeyFound => {}
            At::Given => {
                self.advance_top()?;
                let same = self.heap.first().is_some_and(|(_, index)| {
                    self.sources[*index as usize].reader.key() == self.key
                });
                if !same {
                    self.at = At::Unseen;
                    return Ok(None);
                }
            }
        }
        self.at = At::Given;
        let index = self.heap[0].1 as usize;
        Ok(Some(self.sources[index].reader.value()))
    }
}
