//! Tracks which keys are the only used key of their hash slot.
//!
//! Missing keys share their slot's version, so a watched key that does not exist counts as changed when any
//! key of its slot is removed. If clients have used another key of that slot, EXEC may therefore abort
//! although nobody touched the watched key. That is rare, and no bug; in any other case it is one.
//!
//! The keys of a range-partitioned database lie in the slot of their range, whatever their hash. The checker
//! `owners` knows those slots.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::Slot;
use kvorum_base::slot::slot_of;
use kvorum_kv::{find, keys_of};
use kvorum_resp::ArgsBuf;

use super::client::Request;

/// Tracks the hash slots in which clients have used more than one key.
#[derive(Default, Debug)]
pub(super) struct Neighbours {
    /// The first key that was used in each slot.
    first: BTreeMap<Slot, Vec<u8>>,
    /// The slots in which more than one key was used.
    shared: BTreeSet<Slot>,
}

impl Neighbours {
    pub(super) fn note(&mut self, requests: &[Request]) {
        requests.iter().for_each(|request| self.note_one(request));
    }

    fn note_one(&mut self, request: &Request) {
        let mut args = ArgsBuf::new();
        request.iter().for_each(|word| args.push(word));
        let Ok(spec) = find(args.as_args()) else {
            return;
        };
        for key in keys_of(spec, args.as_args()) {
            let slot = slot_of(key);
            let first = self.first.entry(slot).or_insert_with(|| key.to_vec());
            if first != key {
                self.shared.insert(slot);
            }
        }
    }

    /// Returns whether clients have used at most one key in this key's hash slot.
    pub(super) fn is_alone(&self, key: &[u8]) -> bool {
        !self.shared.contains(&slot_of(key))
    }
}
