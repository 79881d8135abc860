//! The distinct vectors of an index, each of which is one *node*.
//!
//! Equal vectors share a node. Otherwise a thousand copies of one embedding would fill each other's
//! lists of neighbours, and trap every search that comes near. The hash that finds the equal vector
//! also names the node in the graph's cache. If two vectors collide, the second one is merely not
//! shared.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64;

use crate::limits::ROW_UNITS;
use crate::sketch;
use crate::space::{Space, VectorRef};
use crate::table::{IdPool, Table, prefetch};

/// The memory of one entry of `Store::by_hash`, assuming that its B-tree is two thirds full.
const HASH_ENTRY_BYTES: usize = 22;

/// The id of a distinct vector, in the store and in the graph.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Node(pub(crate) u32);

/// The vector of each node. A clone is a snapshot.
#[derive(Clone)]
pub(crate) struct Vectors {
    space: Space,
    blobs: Table<u8>,
    squared_norms: Table<f64>,
    sketches: Option<Table<u8>>,
}

/// The vector from which a search measures distances, such as a query vector.
#[derive(Clone, Copy)]
pub(crate) struct Target<'a> {
    pub(crate) vector: VectorRef<'a>,
    /// The quantised copy of `vector`. If it is empty, distances are computed exactly instead of estimated.
    pub(crate) sketch: &'a [u8],
}

/// Stores each distinct vector once, under a `Node` id, and looks up that id by the vector's hash.
pub(crate) struct Store {
    vectors: Vectors,
    ids: IdPool,
    hashes: Table<u64>,
    /// The nodes that some document uses, by the hash of their vector.
    by_hash: BTreeMap<u64, Node>,
}

impl Vectors {
    pub(crate) fn space(&self) -> Space {
        self.space
    }

    #[inline]
    pub(crate) fn get(&self, node: Node) -> VectorRef<'_> {
        VectorRef {
            blob: self.blobs.row(node.0),
            squared_norm: self.squared_norms.get(node.0),
        }
    }

    #[inline]
    pub(crate) fn distance(&self, target: VectorRef<'_>, node: Node) -> f64 {
        self.space.distance_between(target, self.get(node))
    }

    pub(crate) fn target(&self, node: Node) -> Target<'_> {
        Target {
            vector: self.get(node),
            sketch: self.sketch(node),
        }
    }

    /// Returns the quantised form of a query vector; empty if the stored vectors are not quantised.
    pub(crate) fn encode_sketch(&self, vector: VectorRef<'_>) -> Vec<u8> {
        match self.sketches {
            Some(_) => sketch::encode(self.space, vector),
            None => Vec::new(),
        }
    }

    #[inline]
    pub(crate) fn prefetch(&self, target: Target<'_>, node: Node) {
        prefetch(match target.sketch {
            [] => self.blobs.row(node.0),
            _ => self.sketch(node),
        });
    }

    /// Returns a distance estimated from quantised vectors, or the exact one if they are too coarse. Adds the
    /// cost (estimated in ns) to `units`.
    #[inline]
    pub(crate) fn estimate(&self, target: Target<'_>, node: Node, units: &mut u64) -> f64 {
        if let Some(distance) =
            sketch::distance(self.space.metric(), target.sketch, self.sketch(node))
        {
            *units += sketch::distance_units(target.sketch.len());
            return distance;
        }
        *units += self.space.distance_units();
        self.distance(target.vector, node)
    }

    #[inline]
    fn sketch(&self, node: Node) -> &[u8] {
        self.sketches
            .as_ref()
            .map_or(&[], |table| table.row(node.0))
    }
}

impl Store {
    pub(crate) fn new(space: Space, has_graph: bool) -> Self {
        let sketch_bytes = sketch::bytes(space).filter(|_| has_graph);
        Self {
            vectors: Vectors {
                space,
                blobs: Table::with_width(space.blob_bytes()),
                squared_norms: Table::default(),
                sketches: sketch_bytes.map(Table::with_width),
            },
            ids: IdPool::default(),
            hashes: Table::default(),
            by_hash: BTreeMap::new(),
        }
    }

    /// Returns the node that has this vector, and allocates one if there is none.
    pub(crate) fn intern(&mut self, vector: VectorRef<'_>) -> Node {
        let hash = xxh3_64(vector.blob);
        if let Some(node) = self.find(hash)
            && self.vectors.get(node).blob == vector.blob
        {
            return node;
        }
        let id = self.ids.allocate();
        self.vectors.blobs.row_mut(id).copy_from_slice(vector.blob);
        *self.vectors.squared_norms.get_mut(id) = vector.squared_norm;
        if let Some(sketches) = &mut self.vectors.sketches {
            let sketch = sketch::encode(self.vectors.space, vector);
            sketches.row_mut(id).copy_from_slice(&sketch);
        }
        *self.hashes.get_mut(id) = hash;
        self.by_hash.entry(hash).or_insert(Node(id));
        Node(id)
    }

    pub(crate) fn find(&self, hash: u64) -> Option<Node> {
        self.by_hash.get(&hash).copied()
    }

    /// Keeps [`Self::intern`] from reusing a node. Its vector stays readable until [`Self::free`].
    pub(crate) fn retire(&mut self, node: Node) {
        let hash = self.hashes.get(node.0);
        if self.find(hash) == Some(node) {
            self.by_hash.remove(&hash);
        }
    }

    /// Frees a node that is no longer used, so that its id and storage can hold another vector.
    pub(crate) fn free(&mut self, node: Node) {
        self.ids.release(node.0);
    }

    pub(crate) fn vectors(&self) -> &Vectors {
        &self.vectors
    }

    pub(crate) fn hashes(&self) -> &Table<u64> {
        &self.hashes
    }

    pub(crate) fn ids(&self) -> &IdPool {
        &self.ids
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let sketches = self.vectors.sketches.as_ref();
        self.vectors.blobs.memory_bytes()
            + sketches.map_or(0, Table::memory_bytes)
            + self.vectors.squared_norms.memory_bytes()
            + self.ids.memory_bytes()
            + self.hashes.memory_bytes()
            + self.by_hash.len() * HASH_ENTRY_BYTES
    }

    pub(crate) fn into_garbage(self) -> impl Iterator<Item = u64> {
        let sketches = self.vectors.sketches.into_iter();
        (self.vectors.blobs.into_garbage())
            .chain(sketches.flat_map(Table::into_garbage))
            .chain(self.vectors.squared_norms.into_garbage())
            .chain(self.hashes.into_garbage())
            .chain(self.by_hash.into_iter().map(|_| ROW_UNITS))
    }

    pub(crate) fn check(&self, is_used: impl Fn(Node) -> bool) {
        for (&hash, &node) in &self.by_hash {
            assert!(is_used(node), "{node:?} is unused and not retired");
            assert_eq!(hash, xxh3_64(self.vectors.get(node).blob), "{node:?}");
        }
    }
}
