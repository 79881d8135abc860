//! Commands of an entry that another thread applies.
//!
//! The thread keeps the result of each command. Back on the event loop, the replica passes them on as
//! if the commands had just run. So where a command runs changes neither state nor replies.

use std::sync::Arc;

use kvorum_kv::{Changes, ScriptCall};
use kvorum_raft::Entry;

use super::Shard;
use crate::executed::{Executed, Ran};
use crate::execution::each_logged;
use crate::format::entry::{self, Content};
use crate::limits::REPLY_BYTES_PER_UNIT;
use crate::precautions::Precautions;

/// A job for another thread: apply the next commands of the current entry.
#[derive(Debug)]
pub struct ApplyJob {
    pub entry: Entry,
    /// For each remaining request, whether a local client awaits its reply.
    pub awaited: Vec<bool>,
    /// Two limits, in work units of about a nanosecond. Once the job has used the first, no further command
    /// begins. The second is the maximum for a single command.
    pub bounds: (u64, u64),
    /// The commands that are suspected of a crash, and so must be recorded or skipped. The set was fixed when
    /// applying this entry began.
    pub precautions: Arc<Precautions>,
}

#[derive(Default, Debug)]
pub struct Applied {
    /// The result of each command that has run, in order.
    pub results: Vec<CommandResult>,
    /// True if the job stopped before a command that exceeds the work limit for one command.
    pub is_next_long: bool,
    pub units: u64,
}

/// The result of one command, with its recorded side effects.
#[derive(Debug)]
pub struct CommandResult {
    pub executed: Executed,
    /// The changed keys, if they are needed to invalidate clients' caches (`CLIENT TRACKING`).
    pub changes: Option<Changes>,
    /// The commands that scripts have called, if a `MONITOR` client follows them.
    pub calls: Vec<ScriptCall>,
}

impl ApplyJob {
    /// Runs the job's commands on `shard`. The event loop then calls `apply`, whose host must only deliver
    /// the results, and not run the commands again.
    pub fn run(&self, shard: &mut Shard) -> Applied {
        let joined = shard.joined.clone();
        let entry = joined.as_ref().unwrap_or(&self.entry);
        let Content::Commands(mut commands) = entry::content(entry) else {
            unreachable!("only commands leave the event loop");
        };
        commands.skip_to(shard.begun);
        let careful = self
            .precautions
            .for_entry(shard.state.header.group, &self.entry);
        if let Some(careful) = &careful
            && let Some((logged, one)) = commands.only_next()
        {
            careful.begin(one.offset(), logged);
            commands = one;
        }
        let ((keyspace, mut runner), units_max) = (shard.runner_for(&self.entry), self.bounds.0);
        runner.timeout_units = self.bounds.1;
        let (mut applied, mut reply_bytes, mut requests) = (Applied::default(), 0, 0);
        let (spent, certain) = (keyspace.spent(), keyspace.meter().certain());
        each_logged(commands, keyspace, |keyspace, logged| {
            let is_awaited = self.awaited.get(requests) == Some(&true);
            let executed = runner.execute_to_draft(keyspace, logged, is_awaited);
            if matches!(executed, Executed::Long) {
                applied.is_next_long = true;
                return false;
            }
            if let Executed::Ran(Ran::Replied(draft)) = &executed {
                reply_bytes += draft.stored.len() as u64;
            }
            requests += usize::from(!matches!(executed, Executed::InBatch));
            applied.results.push(CommandResult {
                executed,
                changes: keyspace.effects_mut().take_changes(),
                calls: keyspace.effects().take_calls(),
            });
            keyspace.spent() - spent + reply_bytes / REPLY_BYTES_PER_UNIT < units_max
        });
        applied.units = keyspace.meter().certain() - certain;
        applied
    }
}
