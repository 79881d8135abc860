//! Admission of a command that is too long for one entry, and so is logged in parts (`replica/propose.rs`).
//!
//! Only its long arguments may exceed the size of an entry, unless it is a command such as `MSET` or `DEL`.
//! Bytes are quick to copy, but each of a million short arguments may be a key, which is locked and looked
//! up.
//!
//! The front end has checked `proto-max-bulk-len` and its own memory. The other nodes of the group must apply
//! the command too, and may have less memory.

use kvorum_front::{Reason, RequestRefusal, human};
use kvorum_kv::spec::Split;
use kvorum_kv::{OUT_OF_MEMORY, Operation};

use super::room::may_add_data;
use crate::clients::encode;
use crate::config::batch_bytes;
use crate::env::Env;
use crate::headroom::Headrooms;
use crate::limits::{LARGE_WRITE_COPIES, LENT_KEY_BYTES, LENT_NAME_COPIES, MANY_KEYS};
use crate::peers::Peers;
use crate::replica::consensus::Consensus;

pub(super) struct CommandLimits<'a> {
    pub(super) bytes_max: usize,
    pub(super) raft: &'a Consensus,
    pub(super) env: &'a Env,
    pub(super) peers: &'a Peers,
}

/// Refuses a request over shards whose keys alone would not fit the free memory of every node. Its locks are
/// taken before it runs, so the limits of a running request would stop it too late.
pub(super) fn check_memory_for_keys(
    operation: &Operation<'_>,
    headrooms: &Headrooms,
    env: &Env,
) -> Result<(), RequestRefusal> {
    if operation.args.len() <= MANY_KEYS {
        return Ok(());
    }
    let (keys, bytes) = operation.names().fold((0, 0), |(keys, bytes), name| {
        (
            keys + 1,
            bytes + LENT_KEY_BYTES + LENT_NAME_COPIES * name.len() as u64,
        )
    });
    let free = headrooms.least(env.config.members.keys().copied());
    if bytes <= free {
        return Ok(());
    }
    Err(RequestRefusal::error(format!(
        "OOM a request over shards with {keys} keys needs {} of memory, and a node has {} free; nothing was \
         done. Name at most {} keys at a time",
        human(bytes),
        human(free),
        keys * free / bytes
    )))
}

impl CommandLimits<'_> {
    /// Encodes a command for a batch. `Err` if its arguments are wrong or it is too long.
    #[inline]
    pub(super) fn encode(
        &self,
        operation: &Operation<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), RequestRefusal> {
        let before = out.len();
        encode(operation, out, self.bytes_max).or_else(|refusal| match refusal.reason() {
            Reason::TooLarge if self.fits_parts(operation, out.len() - before) => {
                self.check_memory(operation, (out.len() - before) as u64)
            }
            _ => Err(refusal),
        })
    }

    #[cold]
    fn fits_parts(&self, operation: &Operation<'_>, bytes: usize) -> bool {
        let lens = operation.args.iter().map(<[u8]>::len);
        let long: usize = lens
            .filter(|len| *len >= batch_bytes(&self.env.config))
            .sum();
        let is_of_many_keys = matches!(operation.spec.split, Some(Split::Each(_)));
        is_of_many_keys || bytes.saturating_sub(long) <= self.bytes_max
    }

    #[cold]
    fn check_memory(&self, operation: &Operation<'_>, bytes: u64) -> Result<(), RequestRefusal> {
        for node in self.raft.nodes() {
            let Some((used, limit @ 1..)) = self.peers.memory_at(node) else {
                continue;
            };
            if bytes * LARGE_WRITE_COPIES > limit {
                let text = format!(
                    "ERR a write of {} needs {LARGE_WRITE_COPIES} times as much memory, and 'maxmemory' of \
                     node {node} is {}; nothing was done",
                    human(bytes),
                    human(limit)
                );
                return Err(RequestRefusal::error(text));
            }
            if used + bytes > limit && may_add_data(operation) {
                return Err(RequestRefusal::error(OUT_OF_MEMORY));
            }
        }
        Ok(())
    }
}
