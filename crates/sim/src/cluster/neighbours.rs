//! Which keys have a slot to themselves.
//!
//! A key that is watched and not there counts as changed when any key of its slot is removed: versions are
//! those of the slot. So where clients have named another key of that slot, a transaction may be given up
//! though nobody touched what it watches. That is rare, and no defect; elsewhere it is one.
//!
//! The keys of an ordered database lie in the slot of their range, whatever their names are. The checker of
//! owners knows those slots.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::Slot;
use kvorum_base::slot::slot_of;
use kvorum_kv::{find, keys_of};
use kvorum_resp::ArgsBuf;

use super::client::Request;

/// The keys that clients have named.
#[derive(Default, Debug)]
pub(super) struct Neighbours {
    /// The first of each slot.
    first: BTreeMap<Slot, Vec<u8>>,
    /// Slots of which there were others.
    shared: BTreeSet<Slot>,
}

impl Neighbours {
    /// Notes the keys of requests.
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

    /// Whether no other key of its slot was named.
    pub(super) fn is_alone(&self, key: &[u8]) -> bool {
        !self.shared.contains(&slot_of(key))
    }
}
