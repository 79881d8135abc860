//! What was dropped as a whole is freed in bounded steps: a million keys at once would hold up every client.
//!
//! Clients must not make garbage faster than that. So a write frees as much as it may leave behind, and all
//! work pays for further steps ([`Keyspace::free_for_work`]). Idle time does the rest.

use crate::collection::tree::{self, Node};
use crate::expiry::Deadlines;
use crate::keyspace::Keyspace;
use crate::limits::{
    BUCKET_ITEMS_MAX, GARBAGE_BUCKETS_AT_ONCE, GARBAGE_NODES_AT_ONCE, GARBAGE_STEPS_MAX,
    UNITS_PER_GARBAGE_STEP,
};
use crate::storage::directory::{Bucket, Walk};
use crate::storage::entry::Entry;

/// What was dropped as a whole and is freed in bounded steps.
#[derive(Debug)]
pub(crate) struct Garbage {
    keys: Vec<Walk<Entry>>,
    deadlines: Deadlines,
    /// Of large collections.
    nodes: Vec<Node>,
}

impl Keyspace {
    /// Leaves these as garbage.
    pub(crate) fn throw_away(&mut self, keys: Vec<Walk<Entry>>, deadlines: Deadlines) {
        if !keys.is_empty() {
            self.garbage.push(Garbage {
                keys,
                deadlines,
                nodes: Vec::new(),
            });
        }
    }

    /// Leaves what was let go of a large collection as garbage.
    pub(crate) fn discard(&mut self, nodes: Vec<Node>) {
        if nodes.is_empty() {
            return;
        }
        if let Some(garbage) = self.garbage.last_mut() {
            return garbage.nodes.extend(nodes);
        }
        self.garbage.push(Garbage {
            keys: Vec::new(),
            deadlines: Deadlines::default(),
            nodes,
        });
    }

    /// Frees so many inner nodes of large collections: as many as were just made, which took longer. So a key
    /// that is made anew again and again, perhaps a hundred times in one entry, leaves one old value behind.
    pub(crate) fn free_nodes(&mut self, nodes: usize) {
        if let Some(garbage) = self.garbage.last_mut() {
            tree::free(&mut garbage.nodes, nodes);
        }
    }

    /// Frees garbage in proportion to the work since the last call.
    pub fn free_for_work(&mut self) {
        let paid = self.spent() / UNITS_PER_GARBAGE_STEP;
        let steps = paid.saturating_sub(std::mem::replace(&mut self.garbage_steps_paid, paid));
        for _ in 0..steps.min(GARBAGE_STEPS_MAX) * u64::from(self.has_garbage()) {
            self.free_garbage();
        }
    }

    /// Frees some of what was dropped as a whole.
    pub fn free_garbage(&mut self) {
        self.free_buckets(GARBAGE_BUCKETS_AT_ONCE);
    }

    /// The same for so many buckets, beside some nodes of large collections.
    pub(crate) fn free_buckets(&mut self, buckets: usize) {
        let mut nodes = Vec::new();
        for entry in self.keys.take_replaced() {
            entry.into_garbage(&mut nodes);
        }
        self.discard(nodes);
        drop(self.rows.take_replaced());
        (self.leftovers).pop_if(|keys| keys.nth(buckets * BUCKET_ITEMS_MAX).is_none());
        if let Some(garbage) = self.garbage.last_mut()
            && !garbage.free(buckets)
        {
            self.garbage.pop();
        }
    }

    /// Whether something that was dropped waits to be freed.
    #[must_use]
    pub fn has_garbage(&self) -> bool {
        !self.garbage.is_empty() || !self.leftovers.is_empty()
    }
}

impl Garbage {
    /// Frees some of it; false once nothing is left.
    pub(crate) fn free(&mut self, buckets: usize) -> bool {
        tree::free(&mut self.nodes, GARBAGE_NODES_AT_ONCE);
        let mut left = buckets;
        // What large collections there were among the keys of a bucket goes first.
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
                }
            }
            left -= 1;
        }
        self.deadlines.discard(buckets * 256);
        !self.keys.is_empty() || !self.deadlines.is_empty() || !self.nodes.is_empty()
    }
}
