//! The limits of vectors and graphs, and the estimates by which work is counted.

/// The most dimensions of a vector. One distance computation cannot yield, and takes tens of microseconds at
/// this size. More are refused with [`Error::Dimensions`](crate::Error::Dimensions).
pub const DIMENSIONS_MAX: usize = 32_768;

/// The largest HNSW parameter M. Each graph node has room for 2 × M links, or 4 KiB at this limit. More is
/// refused with [`Error::M`](crate::Error::M).
pub const M_MAX: usize = 512;

/// The largest HNSW parameter EF_CONSTRUCTION. An insertion sorts that many candidates without yielding. More
/// is refused with [`Error::EfConstruction`](crate::Error::EfConstruction).
pub const EF_CONSTRUCTION_MAX: usize = 4096;

/// The most work (estimated in ns) of one HNSW search, which cannot pause, since the graph would change
/// meanwhile. A query that needs more falls back to comparing all vectors.
pub const QUERY_UNITS_MAX: u64 = 5_000_000;

/// The highest layer of an HNSW graph. With the usual M of 16, four billion nodes need only 8 layers.
pub(crate) const LEVEL_MAX: u8 = 16;

/// Garbage collection starts when the graph has one tombstone per this many live nodes. Each collection
/// relinks most of the graph, however few the tombstones, so a higher number saves memory but costs time.
pub(crate) const LINKED_PER_REMOVED: usize = 5;

/// The number of nodes that garbage collection repairs for each insertion. It exceeds [`LINKED_PER_REMOVED`],
/// so that collection keeps up even if vectors are replaced continuously.
pub(crate) const REPAIRS_PER_INSERTION: usize = 8;

/// The size limit of a table's chunk of rows. The first write to a chunk after a snapshot copies all of it.
pub(crate) const CHUNK_BYTES_MAX: usize = 64 << 10;

/// The number of table chunks that share one `Arc`. A snapshot thus copies only about 100 pointers per GB.
pub(crate) const CHUNKS_PER_GROUP: usize = 256;

/// The cost of reading a table row that misses the CPU cache, in work units of about a nanosecond.
pub(crate) const ROW_UNITS: u64 = 50;

/// The cost (estimated in ns) of one operation on a large B-tree, which has several cache misses.
pub(crate) const TREE_UNITS: u64 = 400;

/// The cost (estimated in ns) of freeing a chunk, whose pages may go back to the operating system.
pub(crate) const FREE_CHUNK_UNITS: u64 = 5000;

/// The cost (estimated in ns) of encoding one byte of a saved graph, most of which is varints.
pub(crate) const CACHE_BYTE_UNITS: u64 = 5;

/// How many nodes outside the radius a range query keeps exploring, so that it can escape local minima.
pub(crate) const RANGE_WIDTH: usize = 64;

/// For cost estimates: the most distances that a graph search computes per visited node. Even with a large M,
/// few nodes have many neighbours, and the search has already seen half of those.
pub(crate) const DISTANCES_PER_EXPANSION_MAX: usize = 16;

/// The number of nodes that a search keeps in the upper layers. With only one, as in the HNSW paper, several
/// searches in a hundred end in the wrong cluster if the vectors form separate clusters.
pub(crate) const DESCENT_WIDTH: usize = 4;

/// Vectors with fewer dimensions get no quantised copy, since they fill only a few cache lines anyway.
pub(crate) const SKETCH_DIMENSIONS_MIN: usize = 64;

/// A cosine distance is estimated from two quantised vectors only if it exceeds this many times the sum of
/// their quantisation steps. The standard error is about a fifth of that sum, so below 1 % of the distance.
pub(crate) const SKETCH_STEPS_MIN: f64 = 30.0;

/// The most bytes of a table row that are prefetched. The CPU's own prefetcher streams the rest.
pub(crate) const PREFETCH_BYTES_MAX: usize = 512;

/// A KNN query keeps at least this many candidates (HNSW's *ef*), enough to measure the quantisation error.
pub(crate) const NEAREST_WIDTH_MIN: usize = 8;

/// The number of nodes whose vectors are prefetched at a time. With more, the prefetches themselves stall.
pub(crate) const PREFETCH_NODES: usize = 2;
