//! An array by document id, in copy-on-write chunks. A clone takes constant time.

use std::mem;
use std::sync::Arc;

/// The items per chunk. The first write after a snapshot copies one chunk, and the list of chunks.
const CHUNK_ITEMS: usize = 256;

/// One chunk of the array. It grows by doubling and is freed when empty, so small or sparse arrays are cheap.
type Chunk<T> = Option<Arc<[Option<T>]>>;

#[derive(Clone, Debug)]
pub(super) struct Chunks<T> {
    chunks: Arc<Vec<Chunk<T>>>,
    /// The number of items for which all chunks together have allocated space.
    capacity: usize,
}

impl<T> Default for Chunks<T> {
    fn default() -> Self {
        Self {
            chunks: Arc::default(),
            capacity: 0,
        }
    }
}

impl<T: Clone + Send + Sync> Chunks<T> {
    #[inline]
    pub(super) fn get(&self, id: u32) -> Option<&T> {
        let chunk = self.chunks.get(id as usize / CHUNK_ITEMS)?.as_ref()?;
        chunk.get(id as usize % CHUNK_ITEMS)?.as_ref()
    }

    pub(super) fn set(&mut self, id: u32, item: Option<T>) -> Option<T> {
        if item.is_none() {
            self.get(id)?;
        }
        let (number, at) = (id as usize / CHUNK_ITEMS, id as usize % CHUNK_ITEMS);
        let chunks = Arc::make_mut(&mut self.chunks);
        chunks.resize(chunks.len().max(number + 1), None);
        let chunk = chunks[number].get_or_insert_default();
        if at >= chunk.len() {
            let len = (at + 1).next_power_of_two();
            self.capacity += len - chunk.len();
            *chunk = (0..len).map(|at| chunk.get(at).cloned()?).collect();
        }
        let old = mem::replace(&mut Arc::make_mut(chunk)[at], item);
        if chunk[at].is_none() && chunk.iter().all(Option::is_none) {
            self.capacity -= chunk.len();
            chunks[number] = None;
        }
        old
    }

    /// Returns an exclusive upper bound of the ids that have an item.
    pub(super) fn ids_end(&self) -> usize {
        self.chunks.len() * CHUNK_ITEMS
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.capacity * size_of::<Option<T>>() + self.chunks.len() * size_of::<Chunk<T>>()
    }

    /// Returns an iterator that frees one chunk per item.
    pub(super) fn into_garbage(self) -> impl Iterator<Item = ()> + Send {
        Arc::unwrap_or_clone(self.chunks).into_iter().map(drop)
    }
}
