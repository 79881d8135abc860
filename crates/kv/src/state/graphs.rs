//! When the graphs of an index go to their cache files, and come from there.
//!
//! Linking a million vectors takes minutes. So an index links nothing until it has all its documents and has
//! asked for its files, and it saves them after each stretch of work. A file that is lost, old or damaged
//! costs only time.

use std::fmt;

use kvorum_search::Index;
use kvorum_vectors::CacheEncoder;

use crate::limits::{GRAPH_SAVE_UNITS_MIN, GRAPH_SAVE_UNITS_PER_KEY};

/// A task for the shell on the files of an index. Each vector field has one file.
pub struct GraphJob {
    /// The hash of the index's definition.
    pub index: u64,
    /// The work.
    pub task: GraphTask,
}

/// The kinds of [`GraphJob`].
pub enum GraphTask {
    /// Read this number of files, for [`restore_graphs`](super::indexes::restore_graphs).
    Load(usize),
    /// Replace the file of each field that has a graph.
    Store(Vec<Option<CacheEncoder>>),
    /// The index is gone.
    Remove,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Graphs {
    Unasked,
    Loading,
    Linking { unsaved_units: u64 },
}

impl Graphs {
    pub(crate) fn may_link(self) -> bool {
        matches!(self, Self::Linking { .. })
    }

    /// Works on the graphs for about `units`, and returns the work.
    pub(crate) fn link(&mut self, index: &mut Index, units: u64) -> u64 {
        let Self::Linking { unsaved_units } = self else {
            return 0;
        };
        let spent = index.maintain(units);
        *unsaved_units += spent;
        spent
    }

    /// The task that is due. An index `is_filled` when it will get no more of the documents that were there.
    pub(crate) fn next_task(&mut self, index: &mut Index, is_filled: bool) -> Option<GraphTask> {
        let worth_saving = GRAPH_SAVE_UNITS_MIN.max(index.key_count() * GRAPH_SAVE_UNITS_PER_KEY);
        match self {
            Self::Unasked if is_filled && index.has_upkeep() => {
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
