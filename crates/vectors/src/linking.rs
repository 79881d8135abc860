//! Finding the neighbours of one node: algorithms 1 and 4 of the HNSW paper, in steps.
//!
//! An insertion takes about a millisecond, which is too long for an event loop. So it is a state
//! machine whose steps compute at most about 2 M distances. In each layer it searches for near nodes,
//! selects some that lie in different directions, links both ways, and prunes lists that overflow.
//!
//! A repair does the same in one layer, with a narrow search from the node itself. That search passes
//! through any number of tombstones, so it finds neighbours even if nearly all nodes were removed.
//!
//! Between two steps any node may become a tombstone. But only one [`Linking`] runs at a time, and
//! the sweep waits for it, so no list changes under it and no node that it knows is freed.

use std::collections::VecDeque;

use crate::beam::{Beam, Context, Neighbour};
use crate::graph::{Graph, Layers};
use crate::limits::{DESCENT_WIDTH, ROW_UNITS, TREE_UNITS};
use crate::store::{Node, Vectors};

/// The state of finding a node's neighbours, either to insert it or to replace its links to removed nodes.
pub(crate) struct Linking {
    node: Node,
    layer: u8,
    last_layer: u8,
    /// The nearest node so far, at which the search of the next layer starts.
    start: Node,
    /// The links that have yet to be added in the current layer, as (source, destination), shortest last.
    new_links: Vec<(Node, Node)>,
    phase: Phase,
}

enum Phase {
    Search(Beam),
    Select(Selection),
    Connect,
    Prune(Selection),
    Done,
}

/// HNSW's neighbour heuristic: takes candidates nearest first, but skips any that is nearer to an already
/// selected node than to `owner`.
struct Selection {
    owner: Node,
    candidates: VecDeque<Neighbour>,
    /// The neighbours chosen so far, each with its [separation](crate::Space::separation) from `owner`.
    selected: Vec<Neighbour>,
    limit: usize,
}

impl Linking {
    pub(crate) fn insert(graph: &mut Graph, node: Node, level: u8) -> Self {
        graph.begin_insertion(node, level);
        let (layer, start) = graph.entry_point().unwrap_or((0, node));
        let phase = Phase::Search(insertion_beam(graph, node, layer, start));
        Self {
            node,
            layer,
            last_layer: 0,
            start,
            new_links: Vec::new(),
            phase,
        }
    }

    pub(crate) fn repair(graph: &Graph, node: Node, layer: u8) -> Self {
        // Search for new neighbours from the graph's entry point too, in case the node has no links left.
        let (_, start) = graph.entry_point().expect("the node itself is linked");
        // Search more widely in the upper layers: they have few nodes, and all searches depend on them.
        let width = match layer {
            0 => graph.parameters().links_max(0),
            _ => graph.parameters().insertion_width(),
        };
        let phase = Phase::Search(Beam::new(layer, width, &[node, start]));
        Self {
            node,
            layer,
            last_layer: layer,
            start,
            new_links: Vec::new(),
            phase,
        }
    }

    /// Does one step of linking the node, and returns the work units spent. Do not call it once the node is
    /// removed.
    pub(crate) fn step(&mut self, graph: &mut Graph, vectors: &Vectors) -> u64 {
        let (node, layer) = (self.node, self.layer);
        match &mut self.phase {
            Phase::Search(beam) if beam.is_done() => {
                let nearest = beam.take_nearest();
                TREE_UNITS + self.end_search(nearest, graph, vectors)
            }
            Phase::Search(beam) => {
                let (layers, target) = (graph.layers(), vectors.target(node));
                let context = Context {
                    layers,
                    vectors,
                    target,
                };
                beam.step(context, &mut |other| {
                    other != node && layers.is_linked(other)
                })
            }
            Phase::Select(selection) if selection.is_done() => {
                graph.cut_links_to_tombstones(node, layer);
                for other in selection.nodes().into_iter().rev() {
                    self.new_links.extend([(other, node), (node, other)]);
                }
                self.phase = Phase::Connect;
                TREE_UNITS
            }
            Phase::Prune(selection) if selection.is_done() => {
                graph.set_neighbours(selection.owner, layer, &selection.nodes());
                self.phase = Phase::Connect;
                ROW_UNITS
            }
            Phase::Select(selection) | Phase::Prune(selection) => selection.step(vectors),
            Phase::Connect => 4 * ROW_UNITS + self.connect(graph, vectors),
            Phase::Done => unreachable!("a step after the last one for {node:?}"),
        }
    }

    pub(crate) fn node(&self) -> Node {
        self.node
    }

    pub(crate) fn is_done(&self) -> bool {
        matches!(self.phase, Phase::Done)
    }

    /// Ends the search of one graph layer: starts to choose the node's neighbours among `candidates`, or
    /// moves down a layer if the node does not reach this one. Returns the work units spent.
    fn end_search(
        &mut self,
        mut candidates: Vec<Neighbour>,
        graph: &mut Graph,
        vectors: &Vectors,
    ) -> u64 {
        self.start = candidates.first().map_or(self.start, |first| first.node);
        if self.layer > graph.layers().level(self.node) {
            self.descend(graph);
            return 0;
        }
        let mut units = candidates.len() as u64 * ROW_UNITS;
        for other in self.beyond_tombstones(graph.layers()) {
            let target = vectors.target(self.node);
            candidates.push(Neighbour::measure(vectors, target, other, &mut units));
        }
        self.phase = Phase::Select(Selection::new(self.node, candidates, graph.parameters().m));
        units
    }

    /// For each removed node that this node links to, returns one of its live neighbours as a replacement. A
    /// search finds only near nodes, so without these the long links between clusters would disappear.
    fn beyond_tombstones(&self, layers: &Layers) -> impl Iterator<Item = Node> {
        let neighbours = |node| layers.neighbours(node, self.layer).iter().copied();
        let is_substitute = |&other: &Node| other != self.node && layers.is_linked(other);
        neighbours(self.node)
            .filter(|&other| layers.is_tombstone(other))
            .filter_map(move |tombstone| neighbours(tombstone).find(is_substitute))
    }

    /// Adds the next of `new_links` to the graph. Returns the work units (estimated in ns) spent.
    fn connect(&mut self, graph: &mut Graph, vectors: &Vectors) -> u64 {
        let Some((source, destination)) = self.new_links.pop() else {
            self.descend(graph);
            return 0;
        };
        let neighbours = graph.layers().neighbours(source, self.layer);
        if neighbours.contains(&destination) || graph.layers().is_tombstone(destination) {
            return 0;
        }
        let neighbours = [neighbours, &[destination]].concat();
        let limit = graph.parameters().links_max(self.layer);
        if neighbours.len() <= limit {
            graph.set_neighbours(source, self.layer, &neighbours);
            return 0;
        }
        let (target, mut units) = (vectors.target(source), 0);
        let measure = |&other| Neighbour::measure(vectors, target, other, &mut units);
        let candidates = neighbours.iter().map(measure).collect();
        self.phase = Phase::Prune(Selection::new(source, candidates, limit));
        units
    }

    fn descend(&mut self, graph: &mut Graph) {
        if self.layer == self.last_layer {
            graph.mark_linked(self.node);
            self.phase = Phase::Done;
        } else {
            self.layer -= 1;
            self.phase = Phase::Search(insertion_beam(graph, self.node, self.layer, self.start));
        }
    }
}

impl Selection {
    fn new(owner: Node, mut candidates: Vec<Neighbour>, limit: usize) -> Self {
        candidates.sort_unstable();
        candidates.dedup();
        Self {
            owner,
            candidates: candidates.into(),
            selected: Vec::new(),
            limit,
        }
    }

    /// Accepts or drops the next candidate neighbour of `owner`, and returns the work units spent.
    ///
    /// Nodes at the same point as `owner` lie in no direction from it, so they exclude no other candidate.
    /// They get at most half of its links, or a set of equal vectors would link only to each other.
    fn step(&mut self, vectors: &Vectors) -> u64 {
        let Neighbour { distance, node } = self.candidates.pop_front().expect("a candidate");
        let (space, target) = (vectors.space(), vectors.target(node));
        let separation = |other, distance| {
            space.separation(distance, || {
                target.vector.squared_norm + vectors.get(other).squared_norm
            })
        };
        let candidate = Neighbour {
            distance: separation(self.owner, distance),
            node,
        };
        let coincides = |neighbour: &Neighbour| space.is_negligible(neighbour.distance);
        let mut units = 0;
        let is_redundant = if coincides(&candidate) {
            self.selected.len() >= self.limit / 2
        } else {
            self.selected.iter().any(|selected| {
                let distance = vectors.estimate(target, selected.node, &mut units);
                !coincides(selected) && separation(selected.node, distance) < candidate.distance
            })
        };
        if !is_redundant {
            self.selected.push(candidate);
        }
        // Charge half for the distances, since these vectors are in the CPU cache.
        ROW_UNITS + units / 2
    }

    fn is_done(&self) -> bool {
        self.candidates.is_empty() || self.selected.len() == self.limit
    }

    fn nodes(&self) -> Vec<Node> {
        self.selected.iter().map(|selected| selected.node).collect()
    }
}

/// Creates the search of one layer for an insertion. Above the node's top layer it only finds an entry point.
fn insertion_beam(graph: &Graph, node: Node, layer: u8, start: Node) -> Beam {
    let is_above = layer > graph.layers().level(node);
    let width = if is_above {
        DESCENT_WIDTH
    } else {
        graph.parameters().insertion_width()
    };
    Beam::new(layer, width, &[start])
}
