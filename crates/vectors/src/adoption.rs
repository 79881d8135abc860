//! Restores the links of stored vectors from a graph's cache file, in three passes over its records.
//!
//! 1. Verify the bytes, and count the vectors that came back. If most did not, the remaining links
//!    would fall apart into islands, so the cache is discarded like a damaged one.
//! 2. Put those vectors into the graph at their old level. From here on a removal leaves a tombstone,
//!    so the node of a record cannot become another vector's.
//! 3. Copy their links. A list that loses a link is marked, and the sweep that follows repairs it.
//!
//! A checksum does not prove that links make sense, so the last pass also drops any link that would
//! break an invariant of the graph.

use crate::cache::{CacheDecoder, Record};
use crate::graph::{Graph, State};
use crate::limits::{ROW_UNITS, TREE_UNITS};
use crate::store::{Node, Store};
use crate::table::Table;

/// The state of restoring an HNSW graph's links from the file in which they were saved before a restart.
pub(crate) struct Adoption {
    decoder: CacheDecoder,
    pass: Pass,
    node_of_record: Table<Option<Node>>,
}

#[derive(Clone, Copy, PartialEq)]
enum Pass {
    Verify { cached: usize, returned: usize },
    AddNodes,
    CopyLinks,
    Done,
}

impl Adoption {
    pub(crate) fn new(decoder: CacheDecoder) -> Self {
        Self {
            decoder,
            pass: Pass::Verify {
                cached: 0,
                returned: 0,
            },
            node_of_record: Table::default(),
        }
    }

    /// Reads one saved node, and returns the work units (estimated in ns) spent.
    pub(crate) fn step(&mut self, graph: &mut Graph, store: &Store) -> u64 {
        self.pass = match (self.decoder.next_record(), self.pass) {
            (Ok(Some(record)), _) => return self.apply(&record, graph, store),
            (Ok(None), Pass::Verify { cached, returned }) if 2 * returned >= cached => {
                Pass::AddNodes
            }
            (Ok(None), Pass::AddNodes) => Pass::CopyLinks,
            (Ok(None) | Err(_), _) => Pass::Done,
        };
        ROW_UNITS
    }

    pub(crate) fn is_done(&self) -> bool {
        self.pass == Pass::Done
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.decoder.memory_bytes() + self.node_of_record.memory_bytes()
    }

    fn apply(&mut self, record: &Record, graph: &mut Graph, store: &Store) -> u64 {
        let Some(hash) = record.hash else {
            return ROW_UNITS;
        };
        match &mut self.pass {
            Pass::Verify { cached, returned } => {
                *cached += 1;
                *returned += usize::from(store.find(hash).is_some());
            }
            Pass::AddNodes => {
                if let Some(node) = store.find(hash)
                    && graph.layers().state(node) == State::Absent
                {
                    graph.begin_insertion(node, record.lists.len() as u8 - 1);
                    graph.mark_linked(node);
                    *self.node_of_record.get_mut(record.number) = Some(node);
                }
            }
            Pass::CopyLinks => self.copy_links(record, graph),
            Pass::Done => unreachable!("a step after the last one"),
        }
        2 * TREE_UNITS + record.lists.iter().flatten().count() as u64 * ROW_UNITS
    }

    fn copy_links(&self, record: &Record, graph: &mut Graph) {
        let Some(node) = self.node_of_record.get(record.number) else {
            return;
        };
        for (layer, list) in (0..).zip(&record.lists) {
            let mut neighbours: Vec<Node> = list
                .iter()
                .filter_map(|&number| self.node_of_record.get(number))
                .filter(|&other| other != node && graph.layers().level(other) >= layer)
                .collect();
            neighbours.sort_unstable();
            neighbours.dedup();
            graph.set_neighbours(node, layer, &neighbours);
            if neighbours.is_empty() || neighbours.len() < list.len() {
                graph.mark_damaged(node, layer);
            }
        }
    }
}
