//! Commands of an entry that another thread applies, and whether that pays.
//!
//! The thread keeps the result of each command. Back on the event loop, [`super::commands`] passes them on as
//! if the commands had just run. So where a command runs changes neither state nor replies.

use std::sync::Arc;

use kvorum_kv::{Changes, Keyspace, ScriptCall};
use kvorum_raft::Entry;
use kvorum_shard::moves::Moves;
use kvorum_shard::{Executed, Ran, Runner, each_logged, run_for_draft};

use crate::config::Config;
use crate::format::entry::{self, Content};
use crate::limits::TOLD_BYTES_PER_UNIT;
use crate::shared::Shared;

/// Which commands leave the event loop.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Extent {
    /// The next one, for as long as it takes.
    Long,
    /// As many as fit into the time of a turn, up to a long one.
    Parallel,
}

/// The next commands of the entry that is being applied.
#[derive(Debug)]
pub(super) struct ApplyJob {
    pub(super) entry: Entry,
    /// Where they begin in it.
    pub(super) place: usize,
    /// For which of them a client waits here.
    pub(super) awaited: Vec<bool>,
    pub(super) moves: Arc<Moves>,
    /// After how many units no further one begins, and how many one may take.
    pub(super) bounds: (u64, u64),
}

#[derive(Default, Debug)]
pub(super) struct Applied {
    pub(super) results: Vec<CommandResult>,
    pub(super) is_next_long: bool,
    pub(super) units: u64,
}

#[derive(Debug)]
pub(super) struct CommandResult {
    pub(super) executed: Executed,
    pub(super) changes: Option<Changes>,
    pub(super) calls: Vec<ScriptCall>,
}

/// Sums over a replica's recent entries, the older ones fading. They predict the work of the next.
#[derive(Default, Debug)]
pub(super) struct Costs {
    bytes: u64,
    commands: u64,
    units: u64,
}

impl Extent {
    /// See [`ApplyJob::bounds`].
    pub(super) fn bounds(self, config: &Config) -> (u64, u64) {
        match self {
            Self::Long => (0, u64::MAX),
            Self::Parallel => (config.turn_units, config.patience_units),
        }
    }
}

impl ApplyJob {
    pub(super) fn run(&self, keyspace: &mut Keyspace) -> Applied {
        let Content::Commands(mut commands) = entry::content(&self.entry) else {
            unreachable!("only commands leave the event loop");
        };
        commands.skip_to(self.place);
        let (units_max, patience_units) = self.bounds;
        let runner = Runner {
            at: (self.entry.term, self.entry.index),
            moves: &self.moves,
            patience_units,
        };
        let (mut applied, mut reply_bytes) = (Applied::default(), 0);
        let (spent, certain) = (keyspace.spent(), keyspace.meter().certain());
        each_logged(commands, keyspace, |keyspace, logged| {
            let is_awaited = self.awaited.get(applied.results.len()) == Some(&true);
            let executed = match (
                runner.execute(keyspace, logged, is_awaited),
                &logged.command,
            ) {
                (Executed::Long, _) => {
                    applied.is_next_long = true;
                    return false;
                }
                (Executed::Plain, Some(command)) => Executed::Ran(run_for_draft(
                    keyspace,
                    (command, &[]),
                    is_awaited,
                    logged.id.is_some(),
                )),
                (executed, _) => executed,
            };
            if let Executed::Ran(Ran::Replied(draft)) = &executed {
                reply_bytes += draft.stored.len() as u64;
            }
            applied.results.push(CommandResult {
                executed,
                changes: keyspace.take_changes(),
                calls: keyspace.take_calls(),
            });
            keyspace.spent() - spent + reply_bytes / TOLD_BYTES_PER_UNIT < units_max
        });
        applied.units = keyspace.meter().certain() - certain;
        applied
    }
}

impl Costs {
    /// So many bytes of so many commands have taken so many units.
    pub(super) fn note(&mut self, bytes: usize, commands: u64, units: u64) {
        if bytes > 0 {
            for (sum, new) in [
                (&mut self.bytes, bytes as u64),
                (&mut self.commands, commands),
                (&mut self.units, units),
            ] {
                *sum = *sum - *sum / 4 + new;
            }
        }
    }

    /// Whether so many bytes of commands are worth a parallel step. Under a stand-in that shows the keys each
    /// write costs a copy, so each command must be worth that too.
    pub(super) fn are_high(&self, bytes: usize, keyspace: &Keyspace, shared: &Shared) -> bool {
        shared.config.parallel_units_min.is_some_and(|least| {
            self.units.saturating_mul(bytes as u64) > least * self.bytes
                && (!shared.needs_keys_of(keyspace) || self.units > least / 2 * self.commands)
        })
    }
}
