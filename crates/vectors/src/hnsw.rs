//! The maintenance of a graph: which step comes next.
//!
//! Restoring links from a cache (adoption) comes first, since it saves the insertions. An insertion or repair
//! that has begun runs to its end. Otherwise insertions and the sweep of tombstones take turns: insertions
//! keep queries fast, and the sweep bounds memory. The sweep runs alone only while most nodes are tombstones,
//! because each insertion would have to search through them.

use kvorum_base::{Malformed, Prng};

use crate::adoption::Adoption;
use crate::cache::CacheDecoder;
use crate::documents::{Documents, Pending};
use crate::graph::{Graph, Parameters, State};
use crate::limits::{LEVEL_MAX, LINKED_PER_REMOVED, REPAIRS_PER_INSERTION, ROW_UNITS};
use crate::linking::Linking;
use crate::space::Space;
use crate::store::{Node, Store};
use crate::sweep::Sweep;

pub(crate) struct Hnsw {
    graph: Graph,
    /// The documents with a vector that is not inserted into the graph yet.
    pending: Pending,
    rng: Prng,
    adoption: Option<Adoption>,
    /// True while the restore of a saved graph waits until the caller has added all documents again.
    is_paused: bool,
    adopted: usize,
    /// The insertion or repair in progress. Its node is never a tombstone.
    linking: Option<Linking>,
    sweep: Option<Sweep>,
    repairs_since_insertion: usize,
}

impl Hnsw {
    pub(crate) fn new(parameters: Parameters, seed: u64) -> Self {
        Self {
            graph: Graph::new(parameters),
            pending: Pending::default(),
            rng: Prng::new(seed),
            adoption: None,
            is_paused: false,
            adopted: 0,
            linking: None,
            sweep: None,
            repairs_since_insertion: 0,
        }
    }

    pub(crate) fn begin_restore(&mut self, space: Space, cache: Vec<u8>) -> Result<(), Malformed> {
        let decoder = CacheDecoder::new(cache, space, self.graph.parameters())?;
        self.adoption = Some(Adoption::new(decoder));
        self.is_paused = true;
        Ok(())
    }

    pub(crate) fn end_restore(&mut self) {
        self.is_paused = false;
    }

    /// Queues a document whose vectors have changed, so that they get inserted into the graph.
    pub(crate) fn add(&mut self, document: u32) {
        self.pending.insert(document);
    }

    /// Removes a node that no document uses: frees it, or leaves a tombstone if it is already in the graph.
    pub(crate) fn remove(&mut self, node: Node, store: &mut Store) {
        if self.graph.layers().state(node) == State::Absent {
            store.free(node);
        } else {
            self.graph.mark_removed(node);
            self.linking.take_if(|linking| linking.node() == node);
        }
    }

    /// Does one step of graph maintenance, and returns the work units (estimated in ns) spent.
    pub(crate) fn step(&mut self, store: &mut Store, documents: &Documents) -> u64 {
        if let Some(adoption) = &mut self.adoption {
            let units = adoption.step(&mut self.graph, store);
            if adoption.is_done() {
                self.adoption = None;
                self.adopted = self.graph.linked();
                self.sweep = Some(Sweep::new(store));
            }
            return units;
        }
        if let Some(linking) = &mut self.linking {
            let units = linking.step(&mut self.graph, store.vectors());
            self.linking.take_if(|linking| linking.is_done());
            return units;
        }
        match self.pending.stack().last() {
            Some(document) if !self.is_turn_of_sweep() => self.step_document(document, documents),
            _ => self.step_sweep(store),
        }
    }

    pub(crate) fn backlog(&self) -> usize {
        if self.is_paused {
            return 0;
        }
        let is_busy = self.adoption.is_some() || self.linking.is_some() || self.needs_sweep();
        let repairs = self.sweep.as_ref().map_or(0, Sweep::backlog);
        (self.pending.stack().len() + repairs).max(usize::from(is_busy))
    }

    /// Returns the graph, unless restoring it from a saved file is still in progress.
    pub(crate) fn graph(&self) -> Option<&Graph> {
        self.adoption.is_none().then_some(&self.graph)
    }

    pub(crate) fn pending(&self) -> &Pending {
        &self.pending
    }

    /// Whether every node is absent from the graph.
    pub(crate) fn is_empty(&self) -> bool {
        self.graph.linked() + self.graph.removed() == 0 && self.linking.is_none()
    }

    pub(crate) fn adopted(&self) -> usize {
        self.adopted
    }

    pub(crate) fn removed(&self) -> usize {
        self.graph.removed()
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        size_of::<Self>()
            + self.graph.memory_bytes()
            + self.pending.memory_bytes()
            + self.adoption.as_ref().map_or(0, Adoption::memory_bytes)
    }

    pub(crate) fn into_garbage(self) -> impl Iterator<Item = u64> {
        self.graph.into_garbage()
    }

    pub(crate) fn check(&self, nodes: impl Iterator<Item = Node> + Clone, documents: &Documents) {
        self.graph.check(nodes.clone());
        self.pending.check();
        for node in nodes {
            let is_pending = documents
                .with_node(node)
                .all(|document| self.pending.contains(document));
            assert!(
                is_pending || self.graph.layers().is_linked(node),
                "{node:?} is lost"
            );
            match self.graph.layers().state(node) {
                State::Absent => {}
                State::Inserting => {
                    assert_eq!(self.linking.as_ref().map(Linking::node), Some(node));
                }
                State::Linked => assert!(documents.uses(node), "{node:?}"),
                State::Removed | State::Condemned => assert!(!documents.uses(node), "{node:?}"),
            }
        }
    }

    fn needs_sweep(&self) -> bool {
        self.sweep.is_some() || self.graph.removed() * LINKED_PER_REMOVED > self.graph.linked()
    }

    fn is_turn_of_sweep(&self) -> bool {
        self.graph.removed() > self.graph.linked()
            || self.needs_sweep() && self.repairs_since_insertion < REPAIRS_PER_INSERTION
    }

    fn step_sweep(&mut self, store: &mut Store) -> u64 {
        let sweep = self.sweep.get_or_insert_with(|| Sweep::new(store));
        let (units, repair) = sweep.step(&mut self.graph, store);
        self.sweep.take_if(|sweep| sweep.is_done());
        self.repairs_since_insertion += usize::from(repair.is_some());
        self.linking = repair;
        units
    }

    /// Starts to insert one of a queued document's vectors, or dequeues the document if all are in the graph.
    fn step_document(&mut self, document: u32, documents: &Documents) -> u64 {
        let mut units = ROW_UNITS;
        let unlinked = documents.nodes_of(document).find(|&node| {
            units += ROW_UNITS;
            !self.graph.layers().is_linked(node)
        });
        if let Some(node) = unlinked {
            let level = self.random_level();
            self.linking = Some(Linking::insert(&mut self.graph, node, level));
            self.repairs_since_insertion = 0;
        } else {
            self.pending.pop();
        }
        units
    }

    /// Draws a node's top layer: each layer has one in M of the nodes of the layer below. It avoids the HNSW
    /// paper's formula, since a logarithm could differ between machines.
    fn random_level(&mut self) -> u8 {
        let m = self.graph.parameters().m as u64;
        (0..LEVEL_MAX).take_while(|_| self.rng.chance(1, m)).count() as u8
    }
}
