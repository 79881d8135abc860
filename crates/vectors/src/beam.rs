//! The beam search of one layer: algorithm 2 of the HNSW paper, one node at a time.
//!
//! The search keeps the nearest nodes that its caller accepts, and expands the nearest node of its
//! frontier until that is farther than all of them. It passes through nodes that are not accepted, so
//! neither tombstones nor a filter cut the graph apart. It borrows nothing between steps, so an
//! insertion can pause in the middle of it.

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;
use std::mem;

use crate::graph::Layers;
use crate::limits::{PREFETCH_NODES, ROW_UNITS};
use crate::store::{Node, Target, Vectors};

/// A node and its distance from the search target. Nearer nodes sort first.
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Neighbour {
    pub(crate) distance: f64,
    pub(crate) node: Node,
}

/// The HNSW graph, the vectors and the query vector that each step of a search reads.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub(crate) layers: &'a Layers,
    pub(crate) vectors: &'a Vectors,
    pub(crate) target: Target<'a>,
}

/// A best-first search in one layer of an HNSW graph, which runs in short steps.
pub(crate) struct Beam {
    layer: u8,
    /// The number of nearest nodes to keep among those that pass the filter: *ef* in the HNSW paper.
    width: usize,
    /// Nodes up to this distance that pass the filter are kept, even if there are more than `width`.
    radius: f64,
    /// A bitmap of the visited nodes.
    visited: Vec<u64>,
    /// The newly reached graph nodes, whose distance from the target the next step computes.
    unmeasured: Vec<Node>,
    frontier: BinaryHeap<Reverse<Neighbour>>,
    nearest: BinaryHeap<Neighbour>,
    is_done: bool,
}

impl Neighbour {
    #[inline]
    pub(crate) fn measure(
        vectors: &Vectors,
        target: Target<'_>,
        node: Node,
        units: &mut u64,
    ) -> Self {
        Self {
            distance: vectors.estimate(target, node, units),
            node,
        }
    }
}

impl Eq for Neighbour {}

impl Ord for Neighbour {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        self.distance
            .total_cmp(&other.distance)
            .then(self.node.cmp(&other.node))
    }
}

impl PartialOrd for Neighbour {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Beam {
    pub(crate) fn new(layer: u8, width: usize, starts: &[Node]) -> Self {
        let mut beam = Self {
            layer,
            width,
            radius: f64::NEG_INFINITY,
            visited: Vec::new(),
            unmeasured: Vec::new(),
            frontier: BinaryHeap::new(),
            nearest: BinaryHeap::new(),
            is_done: false,
        };
        beam.visit(starts);
        beam
    }

    pub(crate) fn with_radius(self, radius: f64) -> Self {
        Self { radius, ..self }
    }

    /// Computes the distances of newly reached nodes, and expands the nearest unexpanded node. Returns the
    /// work units (estimated in ns) spent.
    pub(crate) fn step(
        &mut self,
        context: Context<'_>,
        accepts: &mut dyn FnMut(Node) -> bool,
    ) -> u64 {
        let Context {
            layers,
            vectors,
            target,
        } = context;
        let mut units = 4 * ROW_UNITS;
        for &node in self.unmeasured.iter().rev().take(PREFETCH_NODES) {
            vectors.prefetch(target, node);
        }
        while let Some(node) = self.unmeasured.pop() {
            if let Some(&later) = self.unmeasured.iter().nth_back(PREFETCH_NODES - 1) {
                vectors.prefetch(target, later);
            }
            let neighbour = Neighbour::measure(vectors, target, node, &mut units);
            if self.is_in_reach(neighbour) {
                self.frontier.push(Reverse(neighbour));
                if accepts(node) {
                    self.keep(neighbour);
                }
            }
        }
        match self.frontier.pop() {
            Some(Reverse(next)) if self.is_in_reach(next) => {
                self.visit(layers.neighbours(next.node, self.layer));
            }
            _ => self.is_done = true,
        }
        if let Some(Reverse(likely_next)) = self.frontier.peek() {
            layers.prefetch(likely_next.node);
        }
        units
    }

    pub(crate) fn is_done(&self) -> bool {
        self.is_done
    }

    /// Removes and returns the nearest accepted nodes, nearest first.
    pub(crate) fn take_nearest(&mut self) -> Vec<Neighbour> {
        let mut nearest = mem::take(&mut self.nearest).into_vec();
        nearest.sort_unstable();
        nearest
    }

    fn visit(&mut self, nodes: &[Node]) {
        for &node in nodes {
            let (word, bit) = (node.0 as usize / 64, 1 << (node.0 % 64));
            if self.visited.len() <= word {
                self.visited.resize((word + 1).next_power_of_two(), 0);
            }
            if self.visited[word] & bit == 0 {
                self.visited[word] |= bit;
                self.unmeasured.push(node);
            }
        }
    }

    fn is_in_reach(&self, neighbour: Neighbour) -> bool {
        self.nearest.len() < self.width
            || neighbour.distance <= self.radius
            || self
                .nearest
                .peek()
                .is_some_and(|&farthest| neighbour <= farthest)
    }

    fn keep(&mut self, neighbour: Neighbour) {
        if self.nearest.len() >= self.width
            && let Some(mut farthest) = self.nearest.peek_mut()
            && farthest.distance > self.radius
        {
            *farthest = neighbour;
        } else {
            self.nearest.push(neighbour);
        }
    }
}
