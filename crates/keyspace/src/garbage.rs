//! Frees dropped data in bounded steps: a million keys at once would stall every client.
//!
//! Clients must not create garbage faster than it is freed. So a write frees as much as it may leave behind,
//! and all counted work earns further steps. The rest is freed in idle time.

use std::collections::{BTreeSet, btree_set};
use std::sync::Arc;

use crate::collection::tree;
use crate::collection::tree::Node;
use crate::expiry::ExpiryIndex;
use crate::limits::{
    BUCKET_ITEMS_MAX, GARBAGE_NODES_AT_ONCE, GARBAGE_STEPS_MAX, UNITS_PER_GARBAGE_STEP,
};
use crate::storage::{Bucket, Entry, Walk};

#[derive(Default, Debug)]
pub(crate) struct Garbage {
    batches: Vec<Batch>,
    /// The sorted key names of dropped key ranges, which have yet to be freed.
    names: Vec<btree_set::IntoIter<Box<[u8]>>>,
    /// How many batches of garbage should have been freed by now, given the total work done by commands.
    steps_paid: u64,
}

#[derive(Default, Debug)]
struct Batch {
    keys: Vec<Walk<Entry>>,
    expiries: ExpiryIndex,
    /// The B-tree nodes of large collections that have yet to be freed.
    nodes: Vec<Node>,
}

impl Garbage {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.batches.is_empty() && self.names.is_empty()
    }

    pub(crate) fn add_keys(&mut self, keys: Vec<Walk<Entry>>, expiries: ExpiryIndex) {
        if !keys.is_empty() {
            self.batches.push(Batch {
                keys,
                expiries,
                nodes: Vec::new(),
            });
        }
    }

    #[inline]
    pub(crate) fn add_entries(&mut self, entries: impl IntoIterator<Item = Entry>) {
        let mut nodes = Vec::new();
        for entry in entries {
            entry.into_garbage(&mut nodes);
        }
        self.add_nodes(nodes);
    }

    pub(crate) fn add_nodes(&mut self, nodes: Vec<Node>) {
        match self.batches.last_mut() {
            _ if nodes.is_empty() => {}
            Some(batch) => batch.nodes.extend(nodes),
            None => self.batches.push(Batch {
                nodes,
                ..Batch::default()
            }),
        }
    }

    pub(crate) fn add_names(&mut self, names: Arc<BTreeSet<Box<[u8]>>>) {
        let unshared = Arc::into_inner(names);
        self.names.extend(unshared.map(BTreeSet::into_iter));
    }

    /// Returns how many batches of deleted data to free now. Freeing keeps pace with `spent`, the total work
    /// that commands have done so far.
    pub(crate) fn steps_due(&mut self, spent: u64) -> u64 {
        let paid = spent / UNITS_PER_GARBAGE_STEP;
        let steps = paid.saturating_sub(std::mem::replace(&mut self.steps_paid, paid));
        steps.min(GARBAGE_STEPS_MAX) * u64::from(!self.is_empty())
    }

    /// Frees up to `nodes` inner B-tree nodes of deleted collections. A write frees as many as it allocates,
    /// so that replacing a key a hundred times in one log entry leaves only one old value in memory.
    pub(crate) fn free_nodes(&mut self, nodes: usize) {
        if let Some(batch) = self.batches.last_mut() {
            tree::free(&mut batch.nodes, nodes);
        }
    }

    /// Frees a bounded part of the garbage: `buckets` groups of keys, and some nodes of large collections.
    pub(crate) fn free(&mut self, buckets: usize) {
        (self.names).pop_if(|names| names.nth(buckets * BUCKET_ITEMS_MAX).is_none());
        self.batches.pop_if(|batch| !batch.free(buckets));
    }
}

impl Batch {
    /// Frees up to `buckets` groups of removed keys, and some tree nodes. Returns false once nothing is left.
    fn free(&mut self, buckets: usize) -> bool {
        let mut steps = tree::free(&mut self.nodes, GARBAGE_NODES_AT_ONCE);
        let mut left = buckets;
        // The large collections of one bucket are freed before the next bucket.
        while left > 0
            && self.nodes.is_empty()
            && let Some(walk) = self.keys.last_mut()
        {
            match walk.next_unshared() {
                None => drop(self.keys.pop()),
                Some(bucket) => {
                    for entry in Bucket::into_values(bucket) {
                        entry.into_garbage(&mut self.nodes);
                    }
                    // Free tree nodes as they are found: most buckets of a dropped snapshot yield a few.
                    steps = tree::free(&mut self.nodes, steps);
                }
            }
            left -= 1;
        }
        self.expiries.discard(buckets * 256);
        !self.keys.is_empty() || !self.expiries.is_empty() || !self.nodes.is_empty()
    }
}
