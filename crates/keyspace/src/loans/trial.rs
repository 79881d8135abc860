//! Commands that go to their keys, so that no value need travel: those of a burst, or those of a transaction
//! on a large value.
//!
//! 1. The lender runs them as it locks the key, keeps their replies, and takes the step back.
//! 2. The home runs the rest of the transaction with those replies in their places. If the transaction is
//!    carried out, the same step *confirms* the trial and closes the loan.
//! 3. The lender runs the commands of a confirmed trial for good as it unlocks the key. The key stood still,
//!    and clock and chance are those of the trial, so the result is the same.

use kvorum_base::UnixMillis;

use super::{LoanId, Phase};
use crate::hash;
use crate::keyspace::Keyspace;
use crate::keyspace::step::{Fixed, Pace};
use crate::level::Rule;

/// Runs the commands of a trial and gives their replies; nothing if they are too much for one.
pub type RunTrial = fn(&mut Keyspace, &[u8]) -> Vec<u8>;

/// In a parcel the replies stand as the answer to this question.
pub(super) const REPLIES: &[u8] = b"";

impl Keyspace {
    /// Runs a trial as of a clock, with the seed of its loan.
    pub(super) fn run_trial(
        &mut self,
        (id, clock): (LoanId, UnixMillis),
        trial: &[u8],
        run: RunTrial,
    ) -> Vec<u8> {
        let seed = hash::numbers([id.home.get(), id.term.get(), id.number]);
        self.run_as_of((clock, Fixed { clock, seed }), trial, run)
    }

    /// Runs commands of a trial. They must end alike both times, so no limit on memory stops them.
    pub(super) fn run_as_of(
        &mut self,
        (clock, fixed): (UnixMillis, Fixed),
        trial: &[u8],
        run: RunTrial,
    ) -> Vec<u8> {
        let before = (self.clock, std::mem::take(&mut self.memory));
        self.clock = clock;
        self.step.fixed.set(Some(fixed));
        // Its lock has counted one use of each key.
        let uses = self.traces.uses.take();
        let replies = run(self, trial);
        self.traces.uses = uses;
        self.step.fixed.set(None);
        (self.clock, self.memory) = before;
        replies
    }

    /// The replies of a trial that is taken back; nothing if it is stopped, or if the result has no room.
    pub(super) fn try_out(&mut self, id: LoanId, trial: &[u8], run: RunTrial) -> Vec<u8> {
        if trial.is_empty() {
            return Vec::new();
        }
        let bytes_max = self.memory.ceiling().max(self.logical_bytes());
        self.step.room_for_trial = bytes_max - self.logical_bytes();
        let pace = super::trial_of_burst(trial).map_or(Pace::Trial, |_| Pace::Brief);
        self.begin_undo();
        self.begin_guard(self.follows(Rule::WholeSteps).then_some(pace));
        let replies = self.run_trial((id, self.clock), trial, run);
        let counts = self.end_guard().is_none() && self.logical_bytes() <= bytes_max;
        self.end_undo(true);
        if counts { replies } else { Vec::new() }
    }

    /// By how many logical bytes the first run of a trial may let the keys grow.
    pub fn room_for_trial(&self) -> u64 {
        self.step.room_for_trial
    }

    /// At the home: the replies of a loan's trial, as long as they are true.
    pub fn trial_replies(&self, id: LoanId) -> Option<&[u8]> {
        self.trial_answer(id, REPLIES)
    }

    /// An answer in an open loan whose keys no step has changed.
    pub(crate) fn trial_answer(&self, id: LoanId, question: &[u8]) -> Option<&[u8]> {
        let loan = self
            .loans
            .borrowed
            .get(&id)
            .filter(|loan| loan.phase == Phase::Open)?;
        let is_untouched = loan.parcel.keys.values().all(|key| !key.is_changed);
        Some(loan.parcel.answers.get(question).filter(|_| is_untouched)?)
    }

    /// The running step carries out a transaction: its watches hold, and no session has run it before.
    pub fn note_carried_out(&mut self) {
        self.step.is_carried_out = true;
    }

    /// Closes a loan whose trial the last step has rested on. Only in apply.
    pub fn end_trial(&mut self, id: LoanId) {
        if let Some(loan) = self.loans.borrowed.get_mut(&id) {
            loan.parcel.confirmation = self.step.is_carried_out.then(Vec::new);
        }
        self.close_loan(id);
    }
}
