//! Arrays that grow, are cloned and are freed without a long pause.
//!
//! A [`Table`] keeps rows of equal width in chunks, and chunks in groups. Clones share both, and a
//! write copies only the group's pointers and the chunk that it touches. A chunk is allocated by its
//! first write. The first chunk grows by doubling, so a table of three rows is small.

use std::sync::Arc;

use prefetch_index::prefetch_index;

use crate::limits::{CHUNK_BYTES_MAX, CHUNKS_PER_GROUP, FREE_CHUNK_UNITS, PREFETCH_BYTES_MAX};

const CACHE_LINE_BYTES: usize = 64;

type Chunk<T> = Arc<Vec<T>>;

/// A sparse copy-on-write array of fixed-width rows. `Table::default()` has one value per row.
#[derive(Clone)]
pub(crate) struct Table<T> {
    groups: Vec<Arc<Vec<Chunk<T>>>>,
    width: usize,
    rows_per_chunk_log2: u32,
    /// The number of values that all chunks together hold.
    values: usize,
}

#[derive(Clone, Default)]
pub(crate) struct Stack {
    ids: Table<u32>,
    len: u32,
}

/// Hands out dense ids, and reuses the released ones first.
#[derive(Clone, Default)]
pub(crate) struct IdPool {
    released: Stack,
    end: u32,
}

impl<T: Copy + Default> Default for Table<T> {
    fn default() -> Self {
        Self::with_width(1)
    }
}

impl<T: Copy + Default> Table<T> {
    pub(crate) fn with_width(width: usize) -> Self {
        let rows_per_chunk = (CHUNK_BYTES_MAX / (width * size_of::<T>())).max(1);
        Self {
            groups: Vec::new(),
            width,
            rows_per_chunk_log2: rows_per_chunk.ilog2(),
            values: 0,
        }
    }

    /// Returns a row. One that was never written is empty or has default values.
    #[inline]
    pub(crate) fn row(&self, id: u32) -> &[T] {
        let (group, chunk, start) = self.locate(id);
        let chunk = self.groups.get(group).and_then(|chunks| chunks.get(chunk));
        chunk
            .and_then(|values| values.get(start..start + self.width))
            .unwrap_or_default()
    }

    pub(crate) fn row_mut(&mut self, id: u32) -> &mut [T] {
        let (group, chunk, start) = self.locate(id);
        let values = make_mut_at(make_mut_at(&mut self.groups, group), chunk);
        if values.len() <= start {
            let rows = (id as usize + 1)
                .next_power_of_two()
                .min(1 << self.rows_per_chunk_log2);
            let added = rows * self.width - values.len();
            values.reserve_exact(added);
            values.resize(rows * self.width, T::default());
            self.values += added;
        }
        &mut values[start..start + self.width]
    }

    /// The first value of a row.
    #[inline]
    pub(crate) fn get(&self, id: u32) -> T {
        self.row(id).first().copied().unwrap_or_default()
    }

    pub(crate) fn get_mut(&mut self, id: u32) -> &mut T {
        &mut self.row_mut(id)[0]
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.values * size_of::<T>()
    }

    /// Returns an iterator that frees the table one chunk at a time, yielding the cost of each in work units.
    pub(crate) fn into_garbage(self) -> impl Iterator<Item = u64> {
        let chunks = self
            .groups
            .into_iter()
            .filter_map(Arc::into_inner)
            .flatten();
        chunks.map(|_| FREE_CHUNK_UNITS)
    }

    /// Returns where a row is stored: the index of its group of chunks, of its chunk, and its offset there.
    #[inline]
    fn locate(&self, id: u32) -> (usize, usize, usize) {
        let chunk = id as usize >> self.rows_per_chunk_log2;
        let row = id as usize - (chunk << self.rows_per_chunk_log2);
        (
            chunk / CHUNKS_PER_GROUP,
            chunk % CHUNKS_PER_GROUP,
            row * self.width,
        )
    }
}

impl Stack {
    pub(crate) fn len(&self) -> usize {
        self.len as usize
    }

    pub(crate) fn push(&mut self, id: u32) {
        *self.ids.get_mut(self.len) = id;
        self.len += 1;
    }

    pub(crate) fn last(&self) -> Option<u32> {
        Some(self.ids.get(self.len.checked_sub(1)?))
    }

    pub(crate) fn pop(&mut self) -> Option<u32> {
        self.last().inspect(|_| self.len -= 1)
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.ids.memory_bytes()
    }
}

impl IdPool {
    pub(crate) fn allocate(&mut self) -> u32 {
        self.released.pop().unwrap_or_else(|| {
            self.end = self.end.checked_add(1).expect("fewer than 2^32 ids");
            self.end - 1
        })
    }

    pub(crate) fn release(&mut self, id: u32) {
        self.released.push(id);
    }

    /// Returns an exclusive upper bound of all ids that were ever allocated.
    pub(crate) fn end(&self) -> u32 {
        self.end
    }

    pub(crate) fn in_use(&self) -> usize {
        self.end as usize - self.released.len()
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.released.memory_bytes()
    }
}

/// Prefetches a row that will be read soon, so that several cache misses overlap.
#[inline]
pub(crate) fn prefetch<T>(row: &[T]) {
    for line in 0..=size_of_val(row).min(PREFETCH_BYTES_MAX) / CACHE_LINE_BYTES {
        prefetch_index(row, line * CACHE_LINE_BYTES / size_of::<T>());
    }
}

/// Returns an element for writing. Grows the vector, or copies a shared element, if necessary.
fn make_mut_at<T: Clone + Default>(shared: &mut Vec<Arc<T>>, at: usize) -> &mut T {
    if shared.len() <= at {
        shared.resize(at + 1, Arc::default());
    }
    Arc::make_mut(&mut shared[at])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distant_rows_cost_a_chunk_each_and_a_clone_keeps_its_values() {
        let (mut table, ids) = (Table::default(), [0, 5, 70_000, 9_000_000, u32::MAX]);
        for id in ids {
            *table.get_mut(id) = id;
        }
        let clone = table.clone();
        for id in ids {
            *table.get_mut(id) = 1;
        }
        assert_eq!(ids.map(|id| clone.get(id)), ids);
        assert_eq!(ids.map(|id| table.get(id)), [1; 5]);
        assert_eq!(table.get(8_000_000), 0);
        assert_eq!(table.memory_bytes(), 32 + 3 * CHUNK_BYTES_MAX);
    }
}
