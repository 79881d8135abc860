//! A step at the home that uses [remote keys](crate::loans::RemoteTrial).
//!
//! A command on a remote key gets the lender's reply if it is that key's next tried command, byte for byte.
//! Any other command is a *miss*: the step will be taken back, and goes on with guessed replies only to find
//! the commands for the next round. A wrong guess costs a round, and never a wrong result.
//!
//! Code that looks at a remote key directly finds its state from before the step. So a value has to travel if
//! such code reads it, or comes after a remote write.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};

use kvorum_base::cursor::put_varint;
use kvorum_base::{Reader, UnixMillis};

use super::{TakenBack, Terms};
use crate::bugs;
use crate::keyspace::Keyspace;
use crate::limits::{MISSES_MIN, MISSES_PER_MATCH};
use crate::loans::{Fixed, LoanId, RESULTS, RemoteTrial, Results, TriedCommand};
use crate::position::Name;
use crate::storage::Entry;

/// The remote keys of the running step.
#[derive(Debug)]
pub(super) struct Remote {
    keys: BTreeMap<Name, RefCell<RemoteKey>>,
    /// The logged clock, while the step runs at an earlier one.
    logged_clock: UnixMillis,
    /// The microseconds that TIME tells the next script, modulo a thousand.
    script_us: Cell<u64>,
    misses_left: Cell<u64>,
    /// A reply was guessed, so a true run may not reach the commands that follow.
    has_guessed: Cell<bool>,
    /// The running command sees its key as absent, for a guessed reply.
    is_guessing: Cell<bool>,
}

#[derive(Debug)]
struct RemoteKey {
    loan: LoanId,
    tried: Vec<TriedCommand>,
    /// The number of tried commands that the step has used.
    used: usize,
    /// The number of used commands up to the last write.
    written: usize,
    /// The commands from the first miss on.
    missed: Vec<Vec<u8>>,
    /// After a miss: the replies of the unused commands, by command. Most of them still hold.
    guesses: BTreeMap<Vec<u8>, VecDeque<Vec<u8>>>,
}

impl RemoteKey {
    /// Notes a miss, and returns the best guess for its reply.
    fn miss(&mut self, command: Vec<u8>) -> Option<Vec<u8>> {
        for TriedCommand { command, reply, .. } in self.tried.drain(self.used..) {
            self.guesses.entry(command).or_default().push_back(reply);
        }
        let guess = self.guesses.get_mut(&command).and_then(VecDeque::pop_front);
        self.missed.push(command);
        guess.filter(|reply| !reply.is_empty())
    }

    fn into_commands(self) -> Vec<Vec<u8>> {
        let tried = self.tried.into_iter().map(|tried| tried.command);
        tried.chain(self.missed).collect()
    }
}

impl Remote {
    /// By how many logical bytes the used commands grow the keys of each loan.
    pub(super) fn growths(&self) -> BTreeMap<LoanId, i64> {
        let mut growths = BTreeMap::new();
        for key in self.keys.values().map(RefCell::borrow) {
            let growth = key.tried[..key.written].iter().map(|tried| tried.growth);
            *growths.entry(key.loan).or_default() += growth.sum::<i64>();
        }
        growths
    }
}

impl Keyspace {
    /// Whether there are such loans, and each is open with the true results of a [`RemoteTrial`].
    pub fn has_remote_results(&self, loans: &[LoanId]) -> bool {
        !loans.is_empty()
            && (loans.iter()).all(|id| self.loans.borrows.trial_answer(*id, RESULTS).is_some())
    }

    /// As [`Keyspace::step`], with the remote keys of these loans. Then it closes the loans, unless the step
    /// is handed to another thread. Only in apply.
    ///
    /// # Errors
    /// If the step was taken back. Its wants have the next round's [`RemoteTrial`], and ask for the values
    /// that must travel.
    pub fn step_with_remote(
        &mut self,
        terms: impl Into<Terms>,
        (mut fixed, loans): (Fixed, &[LoanId]),
        run: impl FnOnce(&mut Self),
    ) -> Result<(), TakenBack> {
        let (logged_clock, (keys, has_expired)) = (self.clock(), self.remote_keys(loans));
        if has_expired || !self.is_recent(fixed.clock) {
            fixed.clock = logged_clock;
        }
        let borrowed = (self.loans.borrows.names().keys()).filter_map(|name| self.lent_entry(name));
        let deadlines = (borrowed.map(Entry::due)).chain([self.deadlines.next_from(fixed.clock)]);
        let clock = self.clock_for(fixed.clock.min(logged_clock), deadlines);
        self.clock.replace(clock);
        self.local.step.remote = Some(Box::new(Remote {
            keys,
            logged_clock,
            script_us: Cell::new(fixed.seed % 1000),
            misses_left: Cell::new(MISSES_MIN),
            has_guessed: Cell::default(),
            is_guessing: Cell::default(),
        }));
        let mut result = self.step(terms, Some(fixed), run);
        self.clock.replace(logged_clock);
        let remote = self.local.step.remote.take().expect("set for this step");
        match &mut result {
            Ok(()) => loans.iter().for_each(|id| self.confirm(*id, &remote)),
            Err(TakenBack::Long) => return result,
            Err(TakenBack::Wants(wants)) => {
                let commands = (remote.keys.into_iter())
                    .map(|(name, key)| (name, key.into_inner().into_commands()))
                    .collect();
                wants.trial = RemoteTrial { fixed, commands }.encode();
            }
            Err(_) => {}
        }
        loans.iter().for_each(|id| self.close_loan(*id));
        result
    }

    /// The keys of these loans, and whether one has expired since its trial. The replies of such a key are
    /// dropped: the step would see it beside absent keys that had the same deadline.
    fn remote_keys(&self, loans: &[LoanId]) -> (BTreeMap<Name, RefCell<RemoteKey>>, bool) {
        let (mut keys, mut has_expired) = (BTreeMap::new(), false);
        for &loan in loans {
            let answer = self.loans.borrows.trial_answer(loan, RESULTS);
            let Ok(results) = Results::read(&mut Reader::new(answer.unwrap_or_default())) else {
                continue;
            };
            for (name, mut tried) in results.keys {
                let end = self.lent_entry(&name).and_then(|entry| entry.due().end());
                if end.is_some_and(|end| (results.clock..self.clock()).contains(&end))
                    && !self.planted.has(bugs::TRIAL_OUTLIVES_KEY)
                {
                    has_expired = true;
                    tried.clear();
                }
                let key = RemoteKey {
                    loan,
                    tried,
                    used: 0,
                    written: 0,
                    missed: Vec::new(),
                    guesses: BTreeMap::new(),
                };
                keys.insert(name, RefCell::new(key));
            }
        }
        (keys, has_expired)
    }

    /// Confirms the writes among the used commands of a loan. A step without writes confirms nothing, since
    /// replicas where nobody waits leave a read out.
    fn confirm(&mut self, id: LoanId, remote: &Remote) {
        let keys = remote.keys.values().map(RefCell::borrow);
        let mut counts = Vec::new();
        for key in keys.filter(|key| key.loan == id) {
            put_varint(&mut counts, key.written as u64);
        }
        if counts.iter().any(|byte| *byte != 0) || self.planted.has(bugs::UNUSED_COMMANDS_RUN) {
            self.loans.borrows.confirm(id, Some(counts));
        }
    }

    /// Whether the running command has to check its keys with [`Keyspace::is_remote`].
    #[inline]
    pub fn has_remote_keys(&self) -> bool {
        (self.local.step.remote.as_ref()).is_some_and(|remote| !remote.is_guessing.get())
    }

    /// Whether the commands on a key go to its lender. They do not after the step has replaced the key here.
    pub fn is_remote(&self, name: &[u8]) -> bool {
        let key = (self.local.step.remote.as_ref()).and_then(|remote| remote.keys.get(name));
        key.is_some_and(|key| {
            !key.borrow().missed.is_empty() || !self.local.step.visitors.contains_key(name)
        })
    }

    /// The stored reply to a logged command on a remote key. After a miss it is a guess, or `None`.
    pub fn remote_reply(&self, name: &[u8], command: Vec<u8>, is_write: bool) -> Option<Vec<u8>> {
        let remote = self.local.step.remote.as_ref()?;
        let mut key = remote.keys.get(name)?.borrow_mut();
        let next = key.tried.get(key.used).filter(|next| {
            next.command == command || self.planted.has(bugs::REMOTE_COMMAND_UNCHECKED)
        });
        let reply = next.map(|next| next.reply.clone());
        if reply.as_ref().is_some_and(|reply| !reply.is_empty()) {
            key.used += 1;
            if is_write {
                key.written = key.used;
            }
            remote.misses_left.update(|left| left + MISSES_PER_MATCH);
            return reply;
        }
        // The lender could not run this command within the limits of a trial.
        let must_travel = reply.is_some() && !remote.has_guessed.get();
        remote.has_guessed.set(true);
        match remote.misses_left.get() {
            0 => self.stop(TakenBack::Abandoned),
            left => remote.misses_left.set(left - 1),
        }
        let guess = key.miss(command);
        self.want(name, must_travel);
        let unanswered = u64::from(guess.is_none());
        self.local.step.lacks.update(|lacks| lacks + unanswered);
        guess
    }

    /// Begins or ends a command that has missed, and guesses its reply from an absent key.
    pub fn set_guessing(&self, is_guessing: bool) {
        if let Some(remote) = &self.local.step.remote {
            remote.is_guessing.set(is_guessing);
        }
    }

    /// The entry of a borrowed key, as the running command sees it.
    pub(crate) fn lent_entry(&self, name: &[u8]) -> Option<&Entry> {
        let is_guessing =
            (self.local.step.remote.as_ref()).is_some_and(|remote| remote.is_guessing.get());
        let key = self.loans.borrows.key(name).filter(|_| !is_guessing)?;
        key.entry.as_ref()
    }

    /// The part of [`Keyspace::need`] for a step with remote keys. Returns whether the key is one of them.
    pub(super) fn need_remote(&self, remote: &Remote, name: &[u8], is_usable: bool) -> bool {
        let Some(key) = remote.keys.get(name).map(RefCell::borrow) else {
            remote.has_guessed.update(|has| has || !is_usable);
            return false;
        };
        let is_outdated = key.written > 0 && !self.planted.has(bugs::REMOTE_WRITE_UNSEEN);
        if (is_outdated || !is_usable) && !remote.is_guessing.get() {
            self.want(name, !remote.has_guessed.get());
            self.local.step.lacks.update(|lacks| lacks + 1);
        }
        true
    }

    /// The logged clock, also in a step that runs at its fixed time. Sessions and fences end by this clock,
    /// since their records may be gone already.
    pub fn logged_clock(&self) -> UnixMillis {
        (self.local.step.remote.as_ref()).map_or(self.clock(), |remote| remote.logged_clock)
    }

    /// In a step with remote keys: the microseconds for the next script's TIME. They count up, since the
    /// scripts of a burst share one millisecond.
    pub fn next_script_us(&self) -> Option<u64> {
        let us = &self.local.step.remote.as_ref()?.script_us;
        Some(us.replace(us.get() + 1))
    }
}
