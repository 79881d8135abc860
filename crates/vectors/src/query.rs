//! A query in the graph: algorithm 5 of the HNSW paper, with a filter and a budget.
//!
//! A filter that keeps one document in *n* makes the search visit about *n* times as many nodes, and
//! makes the exact comparison *n* times cheaper. So a query first estimates both. The estimate fails
//! if the allowed documents lie far from the target, so the search also gives up once it has cost as
//! much as the exact comparison. It gives up as well if it runs out of nodes, since HNSW does not
//! promise that every node can be reached.

use std::collections::BTreeSet;

use crate::beam::{Beam, Context, Neighbour};
use crate::documents::{Documents, Pending};
use crate::graph::Graph;
use crate::limits::{
    DESCENT_WIDTH, DISTANCES_PER_EXPANSION_MAX, NEAREST_WIDTH_MIN, QUERY_UNITS_MAX, RANGE_WIDTH,
    ROW_UNITS,
};
use crate::store::{Node, Target, Vectors};
use crate::table::Stack;

/// The documents that a query asks for.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Goal {
    /// The `k` documents that are nearest to the query vector.
    Nearest {
        /// The number of documents wanted.
        k: usize,
        /// The number of nearest nodes that the search keeps, if above `k`. More give better recall.
        ef_runtime: usize,
    },
    /// All documents within a given distance of the query vector.
    Within {
        /// The greatest distance wanted.
        radius: f64,
        /// The search also explores nodes outside the radius, up to a distance of `radius * (1 + epsilon)`.
        epsilon: f64,
    },
}

/// The documents that an HNSW search found, followed by all documents that still wait to be inserted into the
/// graph. The waiting ones are unfiltered, and may have no vector any more. Later changes of the index do not
/// affect this result.
pub struct Candidates {
    found: BTreeSet<u32>,
    pending: Stack,
    spent_units: u64,
}

pub(crate) struct Query<'a> {
    pub(crate) graph: &'a Graph,
    pub(crate) pending: &'a Pending,
    pub(crate) vectors: &'a Vectors,
    pub(crate) documents: &'a Documents,
    pub(crate) target: Target<'a>,
    pub(crate) goal: Goal,
    pub(crate) allowed_count: usize,
    pub(crate) allows: &'a dyn Fn(u32) -> bool,
}

/// The work units (estimated in ns) that a query has left.
struct Budget(u64);

impl Candidates {
    #[must_use]
    pub fn spent_units(&self) -> u64 {
        self.spent_units
    }
}

impl Iterator for Candidates {
    type Item = u32;

    fn next(&mut self) -> Option<u32> {
        self.found.pop_first().or_else(|| self.pending.pop())
    }
}

impl Query<'_> {
    /// Searches the HNSW graph. `None` means that the caller must compare the query with all vectors instead.
    pub(crate) fn run(&self) -> Option<Candidates> {
        let units = self.plan()?;
        let budget = &mut Budget(units);
        let start = self.descend(budget)?;
        let found = match self.goal {
            Goal::Nearest { k, .. } => self.nearest(start, k, budget)?,
            Goal::Within { radius, epsilon } => self.within(start, radius, epsilon, budget)?,
        };
        Some(Candidates {
            found,
            pending: self.pending.stack().clone(),
            spent_units: units - budget.0,
        })
    }

    fn width(&self) -> usize {
        match self.goal {
            Goal::Nearest { k, ef_runtime } => k.max(ef_runtime).max(NEAREST_WIDTH_MIN),
            Goal::Within { .. } => RANGE_WIDTH,
        }
    }

    /// Returns the work budget of the graph search, or `None` if the search would probably exceed it.
    fn plan(&self) -> Option<u64> {
        let documents = self.documents.len();
        let allowed_share = self.allowed_count.min(documents) as f64 / documents.max(1) as f64;
        let expanded_nodes = match self.goal {
            Goal::Nearest { .. } => self.width() as f64 / allowed_share,
            Goal::Within { .. } => self.width() as f64,
        };
        // Leave out documents not yet in the graph: they cost the same in a graph search and in a full scan.
        let exact_distances =
            allowed_share * self.graph.linked().max(self.covered_documents()) as f64;
        let graph_distances =
            expanded_nodes * self.graph.parameters().m.min(DISTANCES_PER_EXPANSION_MAX) as f64;
        let units =
            |distances: f64| (distances * self.vectors.space().distance_units() as f64) as u64;
        let budget = units(exact_distances).min(QUERY_UNITS_MAX);
        (units(graph_distances) < budget).then_some(budget)
    }

    fn covered_documents(&self) -> usize {
        self.documents
            .len()
            .saturating_sub(self.pending.stack().len())
    }

    /// Descends the upper layers, and returns the node at which the search of layer 0 starts.
    fn descend(&self, budget: &mut Budget) -> Option<Node> {
        let (top, entry) = self.graph.entry_point()?;
        (1..=top).rev().try_fold(entry, |start, layer| {
            let nearest =
                self.search_unfiltered(Beam::new(layer, DESCENT_WIDTH, &[start]), budget)?;
            Some(nearest.first()?.node)
        })
    }

    fn nearest(&self, start: Node, k: usize, budget: &mut Budget) -> Option<BTreeSet<u32>> {
        // Without a filter, do not look up each node's documents: that would slow the search by a tenth.
        let allows_all = self.allowed_count >= self.documents.len();
        let accepts = |node, budget: &mut Budget| {
            if allows_all {
                self.graph.layers().is_linked(node)
            } else {
                self.allowed_documents(node, budget).next().is_some()
            }
        };
        let mut width = self.width();
        loop {
            let nearest = self.search(Beam::new(0, width, &[start]), budget, accepts)?;
            if nearest.len() < width {
                return None;
            }
            let mut found = BTreeSet::new();
            for tied in self
                .rerank(&nearest, budget)?
                .chunk_by(|a, b| a.distance == b.distance)
            {
                self.collect(tied, &mut found, budget)?;
                if found.len() >= k {
                    return Some(found);
                }
            }
            // The nodes found gave fewer than `k` documents, so widen the search. A document may have several
            // nodes, or may still be waiting for insertion.
            width *= 4;
        }
    }

    /// Replaces distances estimated from quantised vectors with exact ones. Returns `None` if the estimates'
    /// mean error exceeds the spread of the exact distances. Estimates that poor have made the search pick
    /// its nodes almost at random.
    fn rerank(&self, estimated: &[Neighbour], budget: &mut Budget) -> Option<Vec<Neighbour>> {
        let target = Target {
            sketch: &[],
            ..self.target
        };
        let (mut exact, mut errors, mut units) = (Vec::with_capacity(estimated.len()), 0.0, 0);
        for estimate in estimated {
            self.vectors.prefetch(target, estimate.node);
        }
        for estimate in estimated {
            let neighbour = Neighbour::measure(self.vectors, target, estimate.node, &mut units);
            errors += (neighbour.distance - estimate.distance).abs();
            exact.push(neighbour);
        }
        budget.spend(units)?;
        exact.sort_unstable();
        let spread = exact.last()?.distance - exact.first()?.distance;
        (errors / exact.len() as f64 <= spread).then_some(exact)
    }

    fn within(
        &self,
        start: Node,
        radius: f64,
        epsilon: f64,
        budget: &mut Budget,
    ) -> Option<BTreeSet<u32>> {
        let reach = radius.max(radius + radius.abs() * epsilon);
        let beam = Beam::new(0, self.width(), &[start]).with_radius(reach);
        let mut nearest = self.search_unfiltered(beam, budget)?;
        if nearest.len() < self.width() {
            return None;
        }
        nearest.retain(|neighbour| neighbour.distance <= radius);
        let mut found = BTreeSet::new();
        self.collect(&nearest, &mut found, budget)?;
        Some(found)
    }

    fn search_unfiltered(&self, beam: Beam, budget: &mut Budget) -> Option<Vec<Neighbour>> {
        self.search(beam, budget, |node, _| self.graph.layers().is_linked(node))
    }

    fn search(
        &self,
        mut beam: Beam,
        budget: &mut Budget,
        accepts: impl Fn(Node, &mut Budget) -> bool,
    ) -> Option<Vec<Neighbour>> {
        let context = Context {
            layers: self.graph.layers(),
            vectors: self.vectors,
            target: self.target,
        };
        while !beam.is_done() {
            let units = beam.step(context, &mut |node| accepts(node, budget));
            budget.spend(units)?;
        }
        Some(beam.take_nearest())
    }

    fn collect(
        &self,
        neighbours: &[Neighbour],
        found: &mut BTreeSet<u32>,
        budget: &mut Budget,
    ) -> Option<()> {
        for neighbour in neighbours {
            found.extend(self.allowed_documents(neighbour.node, budget));
            budget.spend(ROW_UNITS)?;
        }
        Some(())
    }

    /// Returns a node's documents that pass the filter, except those queued for insertion, which are
    /// candidates anyway. Stops when the budget is spent, since any number of documents may share a node.
    fn allowed_documents(&self, node: Node, budget: &mut Budget) -> impl Iterator<Item = u32> {
        (self.documents.with_node(node))
            .take_while(|_| budget.spend(2 * ROW_UNITS).is_some())
            .filter(|&document| !self.pending.contains(document) && (self.allows)(document))
    }
}

impl Budget {
    /// Deducts `units`, or returns `None` if they exceed the budget. All later calls then fail too.
    fn spend(&mut self, units: u64) -> Option<()> {
        self.0 = self.0.saturating_sub(units);
        (self.0 > 0).then_some(())
    }
}
