//! The layers of links between nodes, and the state of each node.
//!
//! A node of level *l* has a list of neighbours in each layer from 0 to *l*: up to 2 M in layer 0, and
//! up to M above. Links are directed, and no node knows the links that lead to it. So a removed node
//! stays as a tombstone, through which searches still pass, until a sweep has cut all those links.
//!
//! The entry point is always a linked node of the highest level. A tombstone would not do, since it
//! may lose all its links.

use std::collections::BTreeSet;

use crate::limits::ROW_UNITS;
use crate::store::Node;
use crate::table::{IdPool, Table, prefetch};

/// The memory of one entry of `Graph::linked`, assuming that its B-tree is half full.
const LINKED_ENTRY_BYTES: usize = 18;

/// The parameters of the HNSW paper.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Parameters {
    pub(crate) m: usize,
    pub(crate) ef_construction: usize,
}

/// The states that a node passes through, in order.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) enum State {
    /// The node is unused, or waits to be inserted into the graph. No link leads to it.
    #[default]
    Absent,
    /// Being inserted. Its lower layers may have no links yet, so no search may descend from it.
    Inserting,
    Linked,
    /// The node was removed, but stays in the graph as a tombstone. No new link leads to it.
    Removed,
    /// A tombstone that the running garbage collection (the sweep) will free.
    Condemned,
}

#[derive(Clone, Copy, Default)]
struct Header {
    state: State,
    level: u8,
    /// A bitmask of the layers in which this node lost links when the graph was reloaded after a restart.
    damaged_layers: u32,
    /// The row in `Layers::upper` with the node's neighbours in layer 1, if the node reaches that layer.
    upper_row: u32,
}

/// The states and neighbours of all nodes. A clone is a snapshot.
#[derive(Clone)]
pub(crate) struct Layers {
    headers: Table<Header>,
    /// Each node's neighbour list in layer 0, with its length in the same row to save a cache miss.
    base: Table<Node>,
    /// The neighbour lists of the layers above 0: one row per node and layer, prefixed with its length.
    upper: Table<Node>,
    /// For each row of `upper`, the index of the row with the same node's neighbours one layer higher.
    row_above: Table<u32>,
}

/// An HNSW graph: its layers of links, plus the bookkeeping for inserting and removing nodes.
pub(crate) struct Graph {
    parameters: Parameters,
    layers: Layers,
    upper_rows: IdPool,
    /// Exactly the nodes in [`State::Linked`], sorted by their highest layer.
    linked: BTreeSet<(u8, Node)>,
    /// The number of removed nodes that are still in the graph (tombstones).
    removed: usize,
}

impl Parameters {
    pub(crate) fn insertion_width(self) -> usize {
        self.ef_construction.max(self.m)
    }

    pub(crate) fn links_max(self, layer: u8) -> usize {
        if layer == 0 { 2 * self.m } else { self.m }
    }
}

impl Layers {
    pub(crate) fn state(&self, node: Node) -> State {
        self.headers.get(node.0).state
    }

    pub(crate) fn is_linked(&self, node: Node) -> bool {
        self.state(node) == State::Linked
    }

    pub(crate) fn is_tombstone(&self, node: Node) -> bool {
        matches!(self.state(node), State::Removed | State::Condemned)
    }

    pub(crate) fn level(&self, node: Node) -> u8 {
        self.headers.get(node.0).level
    }

    pub(crate) fn neighbours(&self, node: Node, layer: u8) -> &[Node] {
        let row = match layer {
            0 => self.base.row(node.0),
            _ => self.upper.row(self.upper_row(node, layer)),
        };
        &row[1..=row[0].0 as usize]
    }

    pub(crate) fn prefetch(&self, node: Node) {
        prefetch(self.base.row(node.0));
    }

    /// Returns whether a node's neighbour list was only partly restored, or links to nodes about to be freed.
    pub(crate) fn needs_repair(&self, node: Node, layer: u8) -> bool {
        let is_condemned = |&other| self.state(other) == State::Condemned;
        self.headers.get(node.0).damaged_layers & 1 << layer != 0
            || self.neighbours(node, layer).iter().any(is_condemned)
    }

    fn upper_row(&self, node: Node, layer: u8) -> u32 {
        let header = self.headers.get(node.0);
        assert!(layer <= header.level, "{node:?} is not in layer {layer}");
        (1..layer).fold(header.upper_row, |row, _| self.row_above.get(row))
    }
}

impl Graph {
    pub(crate) fn new(parameters: Parameters) -> Self {
        Self {
            parameters,
            layers: Layers {
                headers: Table::default(),
                base: Table::with_width(1 + parameters.links_max(0)),
                upper: Table::with_width(1 + parameters.links_max(1)),
                row_above: Table::default(),
            },
            upper_rows: IdPool::default(),
            linked: BTreeSet::new(),
            removed: 0,
        }
    }

    /// Starts to insert a node into the graph, with an empty neighbour list in each layer up to `level`.
    pub(crate) fn begin_insertion(&mut self, node: Node, level: u8) {
        let mut upper_row = 0;
        for _ in 0..level {
            let below = self.upper_rows.allocate();
            *self.layers.row_above.get_mut(below) = upper_row;
            upper_row = below;
        }
        *self.header_mut(node) = Header {
            state: State::Inserting,
            level,
            damaged_layers: 0,
            upper_row,
        };
        for layer in 0..=level {
            self.set_neighbours(node, layer, &[]);
        }
    }

    pub(crate) fn set_neighbours(&mut self, node: Node, layer: u8, neighbours: &[Node]) {
        let layers = &mut self.layers;
        let row = match layer {
            0 => layers.base.row_mut(node.0),
            _ => layers.upper.row_mut(layers.upper_row(node, layer)),
        };
        row[0] = Node(neighbours.len() as u32);
        row[1..=neighbours.len()].copy_from_slice(neighbours);
    }

    pub(crate) fn mark_linked(&mut self, node: Node) {
        self.header_mut(node).state = State::Linked;
        self.linked.insert((self.layers.level(node), node));
    }

    pub(crate) fn mark_damaged(&mut self, node: Node, layer: u8) {
        self.header_mut(node).damaged_layers |= 1 << layer;
    }

    pub(crate) fn mark_removed(&mut self, node: Node) {
        self.header_mut(node).state = State::Removed;
        self.linked.remove(&(self.layers.level(node), node));
        self.removed += 1;
    }

    pub(crate) fn mark_condemned(&mut self, node: Node) {
        self.header_mut(node).state = State::Condemned;
    }

    /// Removes the links to tombstones from a node's list, which then counts as repaired.
    pub(crate) fn cut_links_to_tombstones(&mut self, node: Node, layer: u8) {
        let mut neighbours = self.layers.neighbours(node, layer).to_vec();
        neighbours.retain(|&other| !self.layers.is_tombstone(other));
        self.set_neighbours(node, layer, &neighbours);
        self.header_mut(node).damaged_layers &= !(1 << layer);
    }

    /// Frees a tombstone to which no live node links any more. Its state becomes [`State::Absent`].
    pub(crate) fn free(&mut self, node: Node) {
        for layer in 1..=self.layers.level(node) {
            self.upper_rows.release(self.layers.upper_row(node, layer));
        }
        *self.header_mut(node) = Header::default();
        self.removed -= 1;
    }

    pub(crate) fn parameters(&self) -> Parameters {
        self.parameters
    }

    pub(crate) fn layers(&self) -> &Layers {
        &self.layers
    }

    /// Returns the top layer, and the node in it at which searches start.
    pub(crate) fn entry_point(&self) -> Option<(u8, Node)> {
        self.linked.last().copied()
    }

    pub(crate) fn linked(&self) -> usize {
        self.linked.len()
    }

    pub(crate) fn removed(&self) -> usize {
        self.removed
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.layers.headers.memory_bytes()
            + self.layers.base.memory_bytes()
            + self.layers.upper.memory_bytes()
            + self.layers.row_above.memory_bytes()
            + self.upper_rows.memory_bytes()
            + self.linked.len() * LINKED_ENTRY_BYTES
    }

    pub(crate) fn into_garbage(self) -> impl Iterator<Item = u64> {
        (self.layers.headers.into_garbage())
            .chain(self.layers.base.into_garbage())
            .chain(self.layers.upper.into_garbage())
            .chain(self.linked.into_iter().map(|_| ROW_UNITS))
    }

    pub(crate) fn check(&self, nodes: impl Iterator<Item = Node>) {
        let (mut linked, mut removed, mut upper_rows) = (BTreeSet::new(), 0, 0);
        for node in nodes {
            let level = self.layers.level(node);
            linked.extend(self.layers.is_linked(node).then_some((level, node)));
            removed += usize::from(self.layers.is_tombstone(node));
            upper_rows += usize::from(level);
            // Skip deleted nodes that are being freed: their links may dangle, but no search reaches them.
            if !matches!(self.layers.state(node), State::Absent | State::Condemned) {
                (0..=level).for_each(|layer| self.check_list(node, layer));
            }
        }
        assert_eq!(linked, self.linked);
        assert_eq!(removed, self.removed);
        assert_eq!(upper_rows, self.upper_rows.in_use());
    }

    fn check_list(&self, node: Node, layer: u8) {
        let neighbours = self.layers.neighbours(node, layer);
        for (at, &other) in neighbours.iter().enumerate() {
            assert_ne!(other, node);
            assert_ne!(
                self.layers.state(other),
                State::Absent,
                "{node:?} to {other:?}"
            );
            assert!(self.layers.level(other) >= layer, "{node:?} to {other:?}");
            assert!(!neighbours[..at].contains(&other), "{node:?} to {other:?}");
        }
    }

    fn header_mut(&mut self, node: Node) -> &mut Header {
        self.layers.headers.get_mut(node.0)
    }
}
