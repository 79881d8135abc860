//! The limits of vectors and graphs, and the estimates by which work is counted.

/// Dimensions of a space. One distance cannot pause, and takes tens of microseconds at this size.
/// More are refused with [`Error::Dimensions`](crate::Error::Dimensions).
pub const DIMENSIONS_MAX: usize = 32_768;

/// The largest M. Every node has room for 2 M links, which is 4 KiB here.
/// More is refused with [`Error::M`](crate::Error::M).
pub const M_MAX: usize = 512;

/// The largest EF_CONSTRUCTION. An insertion sorts that many nodes without a pause.
/// More is refused with [`Error::EfConstruction`](crate::Error::EfConstruction).
pub const EF_CONSTRUCTION_MAX: usize = 4096;

/// Work of one query in the graph, which cannot pause, since the graph would change meanwhile.
/// A query that needs more gets no candidates, and compares exactly.
pub const QUERY_UNITS_MAX: u64 = 5_000_000;

/// The highest layer. With the usual M of 16, four billion nodes need half as many.
pub(crate) const LEVEL_MAX: u8 = 16;

/// A sweep starts when there is a removed node for this many linked ones. It repairs most of the
/// graph however few were removed, so a higher number saves memory and costs time.
pub(crate) const LINKED_PER_REMOVED: usize = 5;

/// Repairs between two insertions. It exceeds [`LINKED_PER_REMOVED`], so that under steady
/// replacement a sweep ends before the next is due.
pub(crate) const REPAIRS_PER_INSERTION: usize = 8;

/// Bytes of a chunk of several rows. The first write after a snapshot copies its chunk.
pub(crate) const CHUNK_BYTES_MAX: usize = 64 << 10;

/// Chunks under one shared pointer. A snapshot of a gigabyte then copies about a hundred pointers.
pub(crate) const CHUNKS_PER_GROUP: usize = 256;

/// Work of reading a row that is probably not in the CPU's nearest caches.
pub(crate) const ROW_UNITS: u64 = 50;

/// Work of one operation on a large B-tree, which reads several such rows.
pub(crate) const TREE_UNITS: u64 = 400;

/// Work of freeing a chunk, whose pages may go back to the system.
pub(crate) const FREE_CHUNK_UNITS: u64 = 5000;

/// Work of encoding one byte of a cache, most of which is varints.
pub(crate) const CACHE_BYTE_UNITS: u64 = 5;

/// The nodes outside its radius that a range query keeps. With too few, it stops at a local minimum.
pub(crate) const RANGE_WIDTH: usize = 64;

/// The most distances that a query expects for a node that it expands. Even with a large M, lists
/// are seldom long, and half of a node's neighbours were visited before.
pub(crate) const DISTANCES_PER_EXPANSION_MAX: usize = 16;

/// Nodes that a search keeps on its way down the layers. With only one, as in the paper, several
/// searches in a hundred end in the wrong cluster if the vectors form separate clusters.
pub(crate) const DESCENT_WIDTH: usize = 4;

/// Dimensions from which a graph has sketches. Shorter vectors are only a few cache lines anyway.
pub(crate) const SKETCH_DIMENSIONS_MIN: usize = 64;

/// The least cosine distance that two sketches estimate, in sums of their steps. The standard error
/// is about a fifth of that sum, and so stays below 1 % of the distance.
pub(crate) const SKETCH_STEPS_MIN: f64 = 30.0;

/// Bytes of a row that are prefetched. The CPU's own prefetcher streams the rest.
pub(crate) const PREFETCH_BYTES_MAX: usize = 512;

/// The least beam width of a KNN query. A narrower beam would not reveal errors of the quantised vectors.
pub(crate) const NEAREST_WIDTH_MIN: usize = 8;

/// Nodes whose vectors are prefetched at a time. With more, the prefetches themselves stall.
pub(crate) const PREFETCH_NODES: usize = 2;
