//! All replicas hold the same state at the same index, and the same logged clock.
//!
//! The hash that they compare themselves is a sum, so it does not say in which order a collection has its
//! elements; now and then the judge looks at that too.

use std::collections::BTreeMap;

use kvorum_base::crc::crc32c_from;
use kvorum_base::{Index, ReplicaId, UnixMillis};
use kvorum_kv::{Item, Keyspace};

/// How many entries lie between two looks at the order of elements: it takes as long as there are keys.
const CONTENTS_EVERY: u64 = 8;

/// The states by applied index, as first seen.
#[derive(Default, Debug)]
pub struct Replicas {
    states: BTreeMap<Index, (u64, UnixMillis, ReplicaId)>,
    /// By applied index: what all keys are and hold, in order.
    contents: BTreeMap<Index, (u32, ReplicaId)>,
    /// By replica: what it was last seen to have applied.
    looked_at: BTreeMap<ReplicaId, Index>,
}

impl Replicas {
    /// The replica begins another life.
    pub fn restarted(&mut self, replica: ReplicaId) {
        self.looked_at.remove(&replica);
    }

    /// Looks at a replica's state after a turn; true if it has changed.
    ///
    /// # Errors
    /// If another replica's state was another one at that index.
    pub fn observe(
        &mut self,
        replica: ReplicaId,
        applied: Index,
        keyspace: &Keyspace,
    ) -> Result<bool, String> {
        if self.looked_at.insert(replica, applied) == Some(applied) {
            return Ok(false);
        }
        let (hash, clock) = (keyspace.state_hash(), keyspace.clock());
        let known = *self.states.entry(applied).or_insert((hash, clock, replica));
        if (known.0, known.1) != (hash, clock) {
            return Err(format!(
                "at {applied} the state of replica {replica} is {hash:016x} at {clock}, that of \
                 replica {} is {:016x} at {}",
                known.2, known.0, known.1
            ));
        }
        if applied.get().is_multiple_of(CONTENTS_EVERY) {
            let contents = contents(keyspace);
            let known = *self.contents.entry(applied).or_insert((contents, replica));
            if known.0 != contents {
                return Err(format!(
                    "at {applied} replica {replica} has other elements, or another order of them, than \
                     replica {}",
                    known.1
                ));
            }
        }
        Ok(true)
    }
}

/// The checksum of all keys with their elements, in order.
fn contents(keyspace: &Keyspace) -> u32 {
    let mut view = keyspace.view();
    let mut checksum = 0;
    while let Some(item) = view.next_item() {
        checksum = match item {
            Item::Key(item) => crc32c_from(checksum, item.key),
            Item::Elements(elements) => crc32c_from(checksum, elements),
            _ => checksum,
        };
    }
    checksum
}
