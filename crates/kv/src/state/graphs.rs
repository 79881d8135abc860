//! Decides when the HNSW graphs of an index are saved to their cache files, and loaded from them.
//!
//! Linking a million vectors takes minutes. So an index links nothing until it has all its documents and has
//! requested its files, and it saves them after each stretch of work. A file that is lost, old or damaged
//! costs only time.

use std::fmt;

use kvorum_search::Index;
use kvorum_vectors::CacheEncoder;

use crate::limits::{GRAPH_SAVE_UNITS_MIN, GRAPH_SAVE_UNITS_PER_KEY};

/// A request to the I/O layer to load, save or delete an index's HNSW cache files: one per vector field.
pub struct GraphJob {
    /// The hash of the index's definition.
    pub index: u64,
    pub task: GraphTask,
}

pub enum GraphTask {
    /// Read this many HNSW cache files, for [`restore_graphs`](super::indexes::restore_graphs).
    Load(usize),
    /// Overwrite the cache file of each vector field that has an HNSW graph.
    Store(Vec<Option<CacheEncoder>>),
    /// Delete the files, since the index was dropped.
    Remove,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Graphs {
    Unrequested,
    Loading,
    Linking { unsaved_units: u64 },
}

impl Graphs {
    pub(crate) fn may_link(self) -> bool {
        matches!(self, Self::Linking { .. })
    }

    /// Inserts pending vectors into the HNSW graphs for about `units` nanoseconds. Returns the work done.
    pub(crate) fn link(&mut self, index: &mut Index, units: u64) -> u64 {
        let Self::Linking { unsaved_units } = self else {
            return 0;
        };
        let spent = index.maintain(units);
        *unsaved_units += spent;
        spent
    }

    /// Returns the load or save of HNSW cache files that is due. `is_filled` says that the initial scan is
    /// done.
    pub(crate) fn next_task(&mut self, index: &mut Index, is_filled: bool) -> Option<GraphTask> {
        let worth_saving = GRAPH_SAVE_UNITS_MIN.max(index.key_count() * GRAPH_SAVE_UNITS_PER_KEY);
        match self {
            Self::Unrequested if is_filled && index.has_upkeep() => {
                *self = Self::Loading;
                Some(GraphTask::Load(index.vector_indexes().count()))
            }
            Self::Linking { unsaved_units } if *unsaved_units >= worth_saving => {
                *unsaved_units = 0;
                Some(GraphTask::Store(
                    index
                        .vector_indexes()
                        .map(|field| field.encode_cache())
                        .collect(),
                ))
            }
            _ => None,
        }
    }

    pub(crate) fn restore(&mut self, index: &mut Index, files: Vec<Vec<u8>>) {
        if *self == Self::Loading {
            for (field, bytes) in index.vector_indexes().zip(files) {
                if field.begin_restore(bytes).is_ok() {
                    field.end_restore();
                }
            }
            *self = Self::Linking { unsaved_units: 0 };
        }
    }
}

impl fmt::Debug for GraphJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "GraphJob({:x})", self.index)
    }
}
