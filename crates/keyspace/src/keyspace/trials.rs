//! Trials: commands that are sent to their keys' shard, so that no value has to be transferred. They are used
//! for a burst of pipelined commands, or for a transaction on a large value.
//!
//! 1. The lender runs them as it locks the key, keeps their replies, and rolls the step back.
//! 2. The home runs the rest of the transaction with those replies in their places. If the transaction
//!    commits, the same step *confirms* the trial and closes the loan.
//! 3. The lender runs the commands of a confirmed trial permanently as it unlocks the key. The key has not
//!    changed, and clock and seed are those of the trial, so the result is the same.

use kvorum_base::cursor::{put_block, put_varint};
use kvorum_base::{Reader, UnixMillis};

use super::Keyspace;
use crate::bugs;
use crate::hash;
use crate::level::Rule;
use crate::limits::{LOAN_BYTES_MAX, TRIAL_STOPS_MAX};
use crate::loans::{Fixed, LoanId, RemoteTrial, trial_of_burst};
use crate::position::Name;
use crate::step::Pace;
use crate::storage::Entry;

/// A callback that runs another shard's commands. It returns their replies, or nothing if they hit a limit.
pub(super) type RunTrial<D> = fn(&mut Keyspace<D>, &[u8]) -> Vec<u8>;

impl<D> Keyspace<D> {
    /// Runs commands for another shard's request at `clock`, with a random seed derived from `id`.
    pub(super) fn run_trial(
        &mut self,
        id: LoanId,
        clock: UnixMillis,
        trial: &[u8],
        run: RunTrial<D>,
    ) -> Vec<u8> {
        let seed = hash::numbers([id.home.get(), id.term.get(), id.number]);
        self.run_as_of(clock, Fixed { clock, seed }, trial, run)
    }

    /// Runs commands for another shard's request, without a memory limit. They run twice, tentatively and at
    /// commit, and a limit could make the two results differ.
    fn run_as_of(
        &mut self,
        clock: UnixMillis,
        fixed: Fixed,
        trial: &[u8],
        run: RunTrial<D>,
    ) -> Vec<u8> {
        let logged_clock = self.access.clock.replace(clock);
        let memory = std::mem::take(&mut self.access.guard.memory);
        self.access.rng.fix(Some(fixed));
        // These commands run twice, tentatively and at commit, but eviction must count each key access once.
        // A pipelined batch is counted at commit. Other requests were counted when their keys were locked.
        let counts_uses = trial_of_burst(trial).is_some() && !self.is_undoable();
        let uses = (!counts_uses).then(|| self.effects_mut().replace_uses(None));
        let replies = run(self, trial);
        if let Some(uses) = uses {
            self.effects_mut().replace_uses(uses);
        }
        self.access.rng.fix(None);
        self.access.clock.replace(logged_clock);
        self.access.guard.memory = memory;
        replies
    }

    /// Runs commands and rolls them back. Returns their replies; none if they hit a work or memory limit.
    pub(super) fn try_out(&mut self, id: LoanId, trial: &[u8], run: RunTrial<D>) -> Vec<u8> {
        if trial.is_empty() {
            return Vec::new();
        }
        let bytes_max = self.access.guard.allow_trial(&self.access.table);
        let pace = trial_of_burst(trial).map_or(Pace::Trial, |_| Pace::Brief);
        self.begin_undo();
        self.begin_guard(self.follows(Rule::WholeSteps).then_some(pace));
        let replies = self.run_trial(id, self.clock(), trial, run);
        let counts = self.end_guard().is_none() && self.logical_bytes() <= bytes_max;
        self.end_undo(true);
        if counts { replies } else { Vec::new() }
    }

    /// Releases another shard's keys after a transaction has used that shard's tentative replies. If the
    /// transaction committed, that shard is told to commit its commands too.
    pub fn end_trial(&mut self, id: LoanId) {
        let confirmation = self.access.step.is_carried_out().then(Vec::new);
        self.access.borrows.confirm(id, confirmation);
        self.close_loan(id);
    }

    /// Releases another shard's keys, and tells that shard to commit the commands that it ran tentatively.
    pub fn confirm_trial(&mut self, id: LoanId) {
        self.access.borrows.confirm(id, Some(Vec::new()));
        self.close_loan(id);
    }

    /// Runs commands that another shard has sent for this shard's keys, and rolls them back. Returns the
    /// timestamp at which they ran, and their encoded [results](crate::loans::Results).
    pub(super) fn try_remote(
        &mut self,
        trial: &RemoteTrial,
        run: RunTrial<D>,
    ) -> (UnixMillis, Vec<u8>) {
        self.advance_clock(trial.fixed.clock);
        let entries = (trial.commands.keys()).filter_map(|name| self.entry(self.locate(name)));
        let (expiries, planted) = (entries.map(Entry::due), self.table().planted());
        let clock = (self.access.clock).for_request(trial.fixed.clock, expiries, planted);
        let mut out = Vec::new();
        put_varint(&mut out, clock.get());
        self.begin_undo();
        self.begin_guard(Some(Pace::Trial));
        let mut stops = 0;
        for (name, commands) in &trial.commands {
            if self.guard().is_stopped() && stops < TRIAL_STOPS_MAX {
                stops += 1;
                self.end_guard();
                self.begin_guard(Some(Pace::Trial));
            }
            put_block(&mut out, name);
            put_varint(&mut out, commands.len() as u64);
            let mut goes_on = true;
            for (number, command) in commands.iter().enumerate() {
                let (before, mut reply) = (self.logical_bytes(), Vec::new());
                if goes_on && (out.len() as u64) < LOAN_BYTES_MAX / 2 {
                    reply = self.run_remote(trial, name, number, clock, run);
                }
                goes_on = !reply.is_empty() && !self.guard().is_stopped();
                put_block(&mut out, command);
                match goes_on {
                    true => out.extend(reply),
                    false => put_block(&mut out, b""),
                }
                put_varint(&mut out, self.logical_bytes().wrapping_sub(before));
            }
        }
        self.end_guard();
        self.end_undo(true);
        (clock, out)
    }

    /// Commits those of the tentatively run commands that the requesting shard has confirmed.
    pub(super) fn run_confirmed(
        &mut self,
        trial: &RemoteTrial,
        clock: UnixMillis,
        confirmation: &[u8],
        run: RunTrial<D>,
    ) {
        let mut counts = Reader::new(confirmation);
        for (name, commands) in &trial.commands {
            let confirmed = counts.varint("confirmed commands");
            let mut count = confirmed.map_or(commands.len(), |count| count as usize);
            if self.has_planted(bugs::UNUSED_COMMANDS_RUN) {
                count = commands.len();
            }
            for number in 0..count.min(commands.len()) {
                self.run_remote(trial, name, number, clock, run);
            }
        }
    }

    /// Runs one command for another shard, and returns its length-prefixed reply. Each command has its own
    /// random seed, so that it gives the same result at commit even if other commands are left out.
    fn run_remote(
        &mut self,
        trial: &RemoteTrial,
        name: &Name,
        number: usize,
        clock: UnixMillis,
        run: RunTrial<D>,
    ) -> Vec<u8> {
        let seed = hash::numbers([trial.fixed.seed, hash::bytes(name), number as u64]);
        let mut block = Vec::new();
        put_block(&mut block, &trial.commands[name][number]);
        let fixed = Fixed {
            seed,
            ..trial.fixed
        };
        self.run_as_of(clock, fixed, &block, run)
    }
}
