//! The index of one vector field.
//!
//! A write only stores vectors. A FLAT index is no more than that. An HNSW index also has a graph,
//! which [`VectorIndex::maintain`] brings up to date in short slices. Every query gets the documents
//! that the graph lacks as candidates, so lag costs time and never results.

use std::collections::BTreeSet;
use std::iter::from_fn;

use kvorum_base::Malformed;

use crate::cache::{self, CacheEncoder};
use crate::documents::Documents;
use crate::graph::Parameters;
use crate::hnsw::Hnsw;
use crate::kernel::ElementType;
use crate::limits::{EF_CONSTRUCTION_MAX, M_MAX, ROW_UNITS};
use crate::query::{Candidates, Goal, Query};
use crate::space::{Error, Metric, Space, Vector};
use crate::store::{Node, Store, Target, Vectors};

/// FLAT, or HNSW with checked parameters.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Algorithm(Option<Parameters>);

/// The vectors of documents. The caller chooses the documents' ids, and should keep them dense.
pub struct VectorIndex {
    store: Store,
    documents: Documents,
    hnsw: Option<Box<Hnsw>>,
}

/// The vectors of all documents at one moment. It shares their memory with the index.
#[derive(Clone)]
pub struct Snapshot {
    vectors: Vectors,
    documents: Documents,
}

/// The allocations of a dropped index, which the caller frees a piece at a time.
pub struct Garbage(Box<dyn Iterator<Item = u64> + Send>);

impl Algorithm {
    /// No graph: every search is exact.
    pub const FLAT: Self = Self(None);

    /// A graph in which a new node links to `m` of the `ef_construction` nearest nodes.
    pub fn hnsw(m: usize, ef_construction: usize) -> Result<Self, Error> {
        if !(2..=M_MAX).contains(&m) {
            return Err(Error::M);
        }
        if !(1..=EF_CONSTRUCTION_MAX).contains(&ef_construction) {
            return Err(Error::EfConstruction);
        }
        Ok(Self(Some(Parameters { m, ef_construction })))
    }
}

impl VectorIndex {
    /// Creates an empty index. The same seed and calls give the same graph.
    #[must_use]
    pub fn new(space: Space, algorithm: Algorithm, seed: u64) -> Self {
        Self {
            store: Store::new(space, algorithm != Algorithm::FLAT),
            documents: Documents::default(),
            hnsw: algorithm
                .0
                .map(|parameters| Box::new(Hnsw::new(parameters, seed))),
        }
    }

    /// Starts to restore the HNSW graph from the bytes of a [`CacheEncoder`], before the first
    /// [`Self::maintain`]. Nothing is linked until [`Self::end_restore`], and searches are exact meanwhile.
    ///
    /// Only the header is checked immediately. Maintenance discards a cache that turns out to be damaged or
    /// mostly out of date, and [`Self::adopted_vectors`] then stays zero.
    pub fn begin_restore(&mut self, cache: Vec<u8>) -> Result<(), Malformed> {
        match &mut self.hnsw {
            Some(hnsw) if hnsw.is_empty() => {
                hnsw.begin_restore(self.store.vectors().space(), cache)
            }
            _ => Err(Malformed {
                what: "a cache for an empty graph",
                at: 0,
            }),
        }
    }

    /// Declares that all documents have been added again after a restart, so the saved links can be restored.
    pub fn end_restore(&mut self) {
        if let Some(hnsw) = &mut self.hnsw {
            hnsw.end_restore();
        }
    }

    /// Replaces the vectors of a document. Unchanged vectors keep their links.
    pub fn set(&mut self, document: u32, vectors: &[Vector]) {
        let intern = |vector: &Vector| self.store.intern(vector.as_ref());
        let new: BTreeSet<Node> = vectors.iter().map(intern).collect();
        if self.documents.nodes_of(document).eq(new.iter().copied()) {
            return;
        }
        let old: Vec<Node> = from_fn(|| self.documents.pop(document)).collect();
        for &node in new.iter().rev() {
            self.documents.prepend(document, node);
        }
        for node in old.into_iter().filter(|&node| !self.documents.uses(node)) {
            self.store.retire(node);
            match &mut self.hnsw {
                Some(hnsw) => hnsw.remove(node, &mut self.store),
                None => self.store.free(node),
            }
        }
        if let Some(hnsw) = &mut self.hnsw
            && !new.is_empty()
        {
            hnsw.add(document);
        }
    }

    /// Removes a document, if the index has it. Its id may be reused at once.
    pub fn remove(&mut self, document: u32) {
        self.set(document, &[]);
    }

    /// Works off pending insertions and repairs of the HNSW graph, for up to about `units` nanoseconds.
    /// Returns the estimated time spent, which may exceed `units` by the cost of about 2 × M distances
    /// (HNSW's parameter M).
    pub fn maintain(&mut self, units: u64) -> u64 {
        let mut spent = 0;
        if let Some(hnsw) = &mut self.hnsw {
            while spent < units && hnsw.backlog() > 0 {
                spent += hnsw.step(&mut self.store, &self.documents);
            }
        }
        spent
    }

    /// Roughly the number of vectors that await [`Self::maintain`]. Zero means that it has no work.
    #[must_use]
    pub fn backlog(&self) -> usize {
        self.hnsw.as_deref().map_or(0, Hnsw::backlog)
    }

    /// Searches the graph for documents that `allows` accepts, of which there are about
    /// `allowed_count`. For [`Goal::Nearest`], at least `k` of the candidates are allowed.
    ///
    /// `None` means that the caller must compare all allowed documents: the index is FLAT, or that
    /// is cheaper, or the graph gave too few documents within its limit of work.
    #[must_use]
    pub fn candidates(
        &self,
        vector: &Vector,
        goal: Goal,
        allowed_count: usize,
        allows: &dyn Fn(u32) -> bool,
    ) -> Option<Candidates> {
        let hnsw = self.hnsw.as_ref()?;
        let sketch = match goal {
            Goal::Nearest { .. } => self.store.vectors().encode_sketch(vector.as_ref()),
            // Use no quantised query: its approximate distances could fall on the wrong side of the radius.
            Goal::Within { .. } => Vec::new(),
        };
        let query = Query {
            graph: hnsw.graph()?,
            pending: hnsw.pending(),
            vectors: self.store.vectors(),
            documents: &self.documents,
            target: Target {
                vector: vector.as_ref(),
                sketch: &sketch,
            },
            goal,
            allowed_count,
            allows,
        };
        query.run()
    }

    /// Takes a snapshot, which copies about a hundred pointers for each gigabyte.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        Snapshot {
            vectors: self.store.vectors().clone(),
            documents: self.documents.clone(),
        }
    }

    /// Starts to encode the graph as it is now. `None` if the index is FLAT or is being restored.
    #[must_use]
    pub fn encode_cache(&self) -> Option<CacheEncoder> {
        Some(CacheEncoder::new(self.hnsw.as_ref()?.graph()?, &self.store))
    }

    #[must_use]
    pub fn document_count(&self) -> usize {
        self.documents.len()
    }

    /// Returns the number of distinct vectors whose links were restored from a saved graph.
    #[must_use]
    pub fn adopted_vectors(&self) -> usize {
        self.hnsw.as_deref().map_or(0, Hnsw::adopted)
    }

    /// Returns the index's memory use, excluding data held only by snapshots. Removals hardly lower it.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>()
            + self.store.memory_bytes()
            + self.documents.memory_bytes()
            + self.hnsw.as_deref().map_or(0, Hnsw::memory_bytes)
    }

    /// The part of [`Self::memory_bytes`] that removed vectors have freed for reuse.
    #[must_use]
    pub fn reusable_bytes(&self) -> usize {
        let nodes = self.store.ids().end() as usize;
        self.memory_bytes() / nodes.max(1) * (nodes - self.used_nodes())
    }

    /// Drops the index, and leaves most of its memory to be freed in steps.
    #[must_use]
    pub fn into_garbage(self) -> Garbage {
        let graph = self.hnsw.into_iter().flat_map(|hnsw| hnsw.into_garbage());
        let vectors = self.store.into_garbage();
        Garbage(Box::new(
            vectors.chain(self.documents.into_garbage()).chain(graph),
        ))
    }

    /// Panics if an invariant is broken. It reads the whole index, so it is for tests.
    pub fn check(&self) {
        let nodes = (0..self.store.ids().end()).map(Node);
        self.store.check(|node| self.documents.uses(node));
        self.documents.check(nodes.clone());
        if let Some(hnsw) = &self.hnsw {
            hnsw.check(nodes.clone(), &self.documents);
        }
        let used = nodes.filter(|&node| self.documents.uses(node));
        assert_eq!(used.count(), self.used_nodes());
    }

    fn used_nodes(&self) -> usize {
        self.store.ids().in_use() - self.hnsw.as_deref().map_or(0, Hnsw::removed)
    }
}

impl Snapshot {
    /// The least [`Space::distance`] from `vector` to a vector of the document, if it has one.
    #[must_use]
    pub fn distance(&self, document: u32, vector: &Vector) -> Option<f64> {
        let nodes = self.documents.nodes_of(document);
        nodes
            .map(|node| self.vectors.distance(vector.as_ref(), node))
            .min_by(f64::total_cmp)
    }

    /// Returns the cost of [`Self::distance`] for a document, in work units of about a nanosecond.
    #[must_use]
    pub fn distance_units(&self, document: u32) -> u64 {
        let vectors = self.documents.nodes_of(document).count() as u64;
        ROW_UNITS.max(vectors * self.vectors.space().distance_units())
    }
}

impl Garbage {
    /// Frees memory for about `units` nanoseconds, and returns whether all is freed.
    pub fn free(&mut self, units: u64) -> bool {
        self.0.try_fold(units, u64::checked_sub).is_some()
    }
}

/// Fuzz target: restores a graph from the bytes, once unchanged and once with a corrected checksum.
///
/// The index has M = 2, the metric L2, and the vectors `[0]` to `[63]` of [`ElementType::Uint8`].
pub fn fuzz(bytes: &[u8]) {
    let space = Space::new(ElementType::Uint8, 1, Metric::L2).expect("a valid space");
    let vector = |number| space.vector_from_blob(&[number]).expect("one element");
    for cache in [bytes.to_vec(), cache::with_correct_checksum(bytes)] {
        let mut index =
            VectorIndex::new(space, Algorithm::hnsw(2, 4).expect("valid parameters"), 1);
        if index.begin_restore(cache).is_err() {
            return;
        }
        for number in 0..64 {
            index.set(number.into(), &[vector(number)]);
        }
        index.end_restore();
        index.maintain(u64::MAX);
        index.check();
        let goal = Goal::Nearest {
            k: 2,
            ef_runtime: 2,
        };
        let candidates = index.candidates(&vector(7), goal, 64, &|_| true);
        assert!(candidates.is_none_or(|found| found.count() >= 2));
    }
}
