//! Admission of a command that is too long for one entry, and so is logged in parts (`replica/propose.rs`).
//!
//! Only its long arguments may exceed the size of an entry. Bytes are quick to copy, but each of a million
//! short arguments may be a key, which is locked and looked up.
//!
//! The front end has checked `proto-max-bulk-len` and its own memory. The other nodes of the group must apply
//! the command too, and may have less memory.

use kvorum_front::{Reason, RequestRefusal, human};
use kvorum_kv::{OUT_OF_MEMORY, Operation, Rule};

use super::room::may_add_data;
use crate::clients::encode;
use crate::config::batch_bytes;
use crate::env::Env;
use crate::limits::LARGE_WRITE_COPIES;
use crate::peers::Peers;
use crate::replica::consensus::Consensus;
use crate::replica::executor::Executor;

pub(super) struct CommandLimits<'a> {
    pub(super) bytes_max: usize,
    pub(super) raft: &'a Consensus,
    pub(super) executor: &'a Executor,
    pub(super) env: &'a Env,
    pub(super) peers: &'a Peers,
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
        (self.executor.summary()).is_some_and(|state| state.follows(Rule::LargeValues))
            && bytes.saturating_sub(long) <= self.bytes_max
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
                // `TooLarge` makes the sender split an `MSET`, which helps only if each argument fits on its
                // own.
                let may_split = operation.args.iter().all(|arg| arg.len() <= self.bytes_max);
                let reason = if may_split {
                    Reason::TooLarge
                } else {
                    Reason::Final
                };
                return Err(RequestRefusal::new(reason, text));
            }
            if used + bytes > limit && may_add_data(operation) {
                return Err(RequestRefusal::error(OUT_OF_MEMORY));
            }
        }
        Ok(())
    }
}
