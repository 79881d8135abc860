//! All replicas hold the same state, and the same expiry clock, at the same applied index.

use std::collections::BTreeMap;

use kvorum_base::{Index, ReplicaId, UnixMillis};
use kvorum_kv::Keyspace;

/// Checks that all replicas of a group have the same state hash and clock at each applied index.
#[derive(Default, Debug)]
pub struct Replicas {
    states: BTreeMap<Index, (u64, UnixMillis, ReplicaId)>,
    /// The applied index at which each replica was last checked.
    examined: BTreeMap<ReplicaId, Index>,
}

impl Replicas {
    pub fn restarted(&mut self, replica: ReplicaId) {
        self.examined.remove(&replica);
    }

    /// Checks a replica's state. Returns whether its applied index has changed since the last check.
    ///
    /// # Errors
    /// If another replica had a different state at that index.
    pub fn observe(
        &mut self,
        replica: ReplicaId,
        applied: Index,
        keyspace: &Keyspace,
    ) -> Result<bool, String> {
        if self.examined.insert(replica, applied) == Some(applied) {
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
        Ok(true)
    }
}
