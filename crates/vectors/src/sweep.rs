//! Collecting tombstones, in three passes over all nodes.
//!
//! 1. Condemn the tombstones. Nodes that are removed later wait for the next sweep, since lists
//!    that were already repaired may link to them.
//! 2. Repair every list that links to a condemned node. Condemned nodes keep their own links, because
//!    the repairs search through them.
//! 3. Free the condemned nodes. No new link ever leads to a tombstone, so nothing reaches them now.
//!
//! Repairing at each removal would need a reverse link for every link, and would repair a list once
//! for each of its neighbours.

use crate::graph::{Graph, State};
use crate::limits::ROW_UNITS;
use crate::linking::Linking;
use crate::store::{Node, Store};

/// The state of a garbage collection that cuts all links to removed nodes, and then frees them.
pub(crate) struct Sweep {
    pass: Pass,
    next: Node,
    /// Nodes from this id on were allocated after the current scan began, and need no visit.
    end: u32,
}

#[derive(Clone, Copy, PartialEq)]
enum Pass {
    Condemn,
    Repair,
    Free,
    Done,
}

impl Sweep {
    pub(crate) fn new(store: &Store) -> Self {
        Self::at_start_of(Pass::Condemn, store)
    }

    /// Visits the next graph node. Returns the work units spent, and a link repair to run before continuing.
    pub(crate) fn step(&mut self, graph: &mut Graph, store: &mut Store) -> (u64, Option<Linking>) {
        let (node, mut units) = (self.next, ROW_UNITS);
        match (self.pass, graph.layers().state(node)) {
            (Pass::Condemn, State::Removed) => graph.mark_condemned(node),
            (Pass::Repair, state @ (State::Linked | State::Removed)) => {
                for layer in 0..=graph.layers().level(node) {
                    units += graph.layers().neighbours(node, layer).len() as u64 * ROW_UNITS;
                    if !graph.layers().needs_repair(node, layer) {
                        continue;
                    }
                    if state == State::Linked {
                        return (units, Some(Linking::repair(graph, node, layer)));
                    }
                    graph.cut_links_to_tombstones(node, layer);
                }
            }
            (Pass::Free, State::Condemned) => {
                graph.free(node);
                store.free(node);
            }
            _ => {}
        }
        self.advance(store);
        (units, None)
    }

    /// The number of nodes that may still need a repair.
    pub(crate) fn backlog(&self) -> usize {
        match self.pass {
            Pass::Condemn => self.end as usize,
            Pass::Repair => (self.end - self.next.0) as usize,
            Pass::Free | Pass::Done => 0,
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.pass == Pass::Done
    }

    fn at_start_of(pass: Pass, store: &Store) -> Self {
        Self {
            pass,
            next: Node(0),
            end: store.ids().end(),
        }
    }

    fn advance(&mut self, store: &Store) {
        self.next.0 += 1;
        if self.next.0 >= self.end {
            let pass = match self.pass {
                Pass::Condemn => Pass::Repair,
                Pass::Repair => Pass::Free,
                Pass::Free | Pass::Done => Pass::Done,
            };
            *self = Self::at_start_of(pass, store);
        }
    }
}
