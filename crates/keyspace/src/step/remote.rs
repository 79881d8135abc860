//! Runs a step at the home shard that uses [remote keys](crate::loans::RemoteTrial).
//!
//! A command on a remote key gets the lender's reply if it is that key's next tried command, byte for byte.
//! Any other command is a *miss*: the step will be rolled back, and continues with guessed replies only to
//! find the commands for the next round trip. A wrong guess costs a round trip, and never a wrong result.
//!
//! Code that accesses a remote key directly sees its state from before the step. So the value has to be
//! transferred if such code reads it, or runs after a remote write.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};

use kvorum_base::cursor::put_varint;
use kvorum_base::{Reader, UnixMillis};

use super::{Guard, Step, TakenBack};
use crate::bugs;
use crate::limits::{MISSES_MIN, MISSES_PER_MATCH};
use crate::loans::{Borrows, Fixed, LoanId, RESULTS, RemoteTrial, Results, TriedCommand};
use crate::position::Name;
use crate::storage::Entry;
use crate::table::Table;

/// The remote keys of the running step.
#[derive(Debug)]
pub(crate) struct Remote {
    keys: BTreeMap<Name, RefCell<RemoteKey>>,
    /// The logged clock, while the step runs at an earlier one.
    logged_clock: UnixMillis,
    /// The microseconds, modulo a thousand, that TIME returns to the next script.
    script_us: Cell<u64>,
    misses_left: Cell<u64>,
    /// True once a reply was guessed, so a run with real replies may not reach the commands that follow.
    has_guessed: Cell<bool>,
    /// True while a command runs against an absent key, to produce a guessed reply.
    is_guessing: Cell<bool>,
}

#[derive(Debug)]
struct RemoteKey {
    loan: LoanId,
    tried: Vec<TriedCommand>,
    /// The number of tried commands that the step has used.
    used: usize,
    /// The number of used commands up to and including the last write.
    written: usize,
    /// The commands from the first miss (a command that the lender had not tried) on.
    missed: Vec<Vec<u8>>,
    /// After a miss: the unused trial replies by command, as guesses. Most of them are still right.
    guesses: BTreeMap<Vec<u8>, VecDeque<Vec<u8>>>,
}

impl RemoteKey {
    /// Records a command that the lender has not tried, and returns the best guess for its reply.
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
    /// Returns, for each loan, the logical bytes that the used commands add to its keys.
    pub(super) fn growths(&self) -> BTreeMap<LoanId, i64> {
        let mut growths = BTreeMap::new();
        for key in self.keys.values().map(RefCell::borrow) {
            let growth = key.tried[..key.written].iter().map(|tried| tried.growth);
            *growths.entry(key.loan).or_default() += growth.sum::<i64>();
        }
        growths
    }

    /// Confirms the tried writes that the step has used, so that the lender commits them. A step without
    /// writes confirms nothing, since replicas skip a read that no client waits for.
    pub(crate) fn confirm(&self, id: LoanId, table: &Table, borrows: &mut Borrows) {
        let keys = self.keys.values().map(RefCell::borrow);
        let mut counts = Vec::new();
        for key in keys.filter(|key| key.loan == id) {
            put_varint(&mut counts, key.written as u64);
        }
        let has_written = counts.iter().any(|byte| *byte != 0);
        if has_written || table.has_planted(bugs::UNUSED_COMMANDS_RUN) {
            borrows.confirm(id, Some(counts));
        }
    }

    /// Returns the commands that the lenders should try in the next round trip.
    pub(crate) fn into_trial(self, fixed: Fixed) -> RemoteTrial {
        let commands = (self.keys.into_iter())
            .map(|(name, key)| (name, key.into_inner().into_commands()))
            .collect();
        RemoteTrial { fixed, commands }
    }
}

impl Step {
    /// Gives the next step the remote keys of these loans. Returns whether a key has expired since its trial.
    /// The replies of such a key are dropped: the step would see it beside absent keys that had the same
    /// expiry time.
    pub(crate) fn begin_remote(
        &mut self,
        loans: &[LoanId],
        seed: u64,
        logged_clock: UnixMillis,
        table: &Table,
        borrows: &Borrows,
    ) -> bool {
        let (mut keys, mut has_expired) = (BTreeMap::new(), false);
        for &loan in loans {
            let answer = borrows.trial_answer(loan, RESULTS);
            let Ok(results) = Results::read(&mut Reader::new(answer.unwrap_or_default())) else {
                continue;
            };
            for (name, mut tried) in results.keys {
                let end = (self.lent_entry(&name, borrows)).and_then(|entry| entry.due().end());
                let is_expired =
                    end.is_some_and(|end| (results.clock..logged_clock).contains(&end));
                if is_expired && !table.has_planted(bugs::TRIAL_OUTLIVES_KEY) {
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
        self.remote = Some(Box::new(Remote {
            keys,
            logged_clock,
            script_us: Cell::new(seed % 1000),
            misses_left: Cell::new(MISSES_MIN),
            has_guessed: Cell::default(),
            is_guessing: Cell::default(),
        }));
        has_expired
    }

    pub(crate) fn end_remote(&mut self) -> Remote {
        *self.remote.take().expect("set for this step")
    }

    /// Returns true if the running command has to check its keys with [`Self::is_remote`].
    #[inline]
    pub fn has_remote_keys(&self) -> bool {
        (self.remote.as_ref()).is_some_and(|remote| !remote.is_guessing.get())
    }

    /// Returns true if commands on this key go to its lender. False once the step has replaced the key here.
    pub fn is_remote(&self, name: &[u8]) -> bool {
        let key = (self.remote.as_ref()).and_then(|remote| remote.keys.get(name));
        key.is_some_and(|key| !key.borrow().missed.is_empty() || !self.visitors.contains_key(name))
    }

    pub(crate) fn remote_reply(
        &self,
        name: &[u8],
        command: Vec<u8>,
        is_write: bool,
        table: &Table,
        guard: &Guard,
    ) -> Option<Vec<u8>> {
        let remote = self.remote.as_ref()?;
        let mut key = remote.keys.get(name)?.borrow_mut();
        let next = key.tried.get(key.used).filter(|next| {
            let is_same = next.command == command;
            is_same || table.has_planted(bugs::REMOTE_COMMAND_UNCHECKED)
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
            0 => guard.stop(TakenBack::Abandoned),
            left => remote.misses_left.set(left - 1),
        }
        let guess = key.miss(command);
        self.want(name, must_travel, table, guard);
        let unanswered = u64::from(guess.is_none());
        self.lacks.update(|lacks| lacks + unanswered);
        guess
    }

    /// Turns guessing on or off. While it is on, a command sees its remote key as absent, to guess a reply.
    pub fn set_guessing(&self, is_guessing: bool) {
        if let Some(remote) = &self.remote {
            remote.is_guessing.set(is_guessing);
        }
    }

    /// Returns the entry of a borrowed key, as the running command sees it.
    pub(crate) fn lent_entry<'a>(&self, name: &[u8], borrows: &'a Borrows) -> Option<&'a Entry> {
        let is_guessing = (self.remote.as_ref()).is_some_and(|remote| remote.is_guessing.get());
        let key = borrows.key(name).filter(|_| !is_guessing)?;
        key.entry.as_ref()
    }

    /// The part of [`Self::need`] for a step with remote keys. Returns whether the key is one of them.
    pub(super) fn need_remote(
        &self,
        name: &[u8],
        is_usable: bool,
        table: &Table,
        guard: &Guard,
    ) -> bool {
        let Some(remote) = &self.remote else {
            return false;
        };
        let Some(key) = remote.keys.get(name).map(RefCell::borrow) else {
            remote.has_guessed.update(|has| has || !is_usable);
            return false;
        };
        let mut is_outdated = key.written > 0;
        is_outdated &= !table.has_planted(bugs::REMOTE_WRITE_UNSEEN);
        if (is_outdated || !is_usable) && !remote.is_guessing.get() {
            self.want(name, !remote.has_guessed.get(), table, guard);
            self.lacks.update(|lacks| lacks + 1);
        }
        true
    }

    /// Returns the real logged clock, if the step runs at a pinned time.
    pub(crate) fn logged_clock(&self) -> Option<UnixMillis> {
        self.remote.as_ref().map(|remote| remote.logged_clock)
    }

    /// In a step with remote keys: the microseconds for the next script's TIME. They count up, since the
    /// scripts of a burst share one millisecond.
    pub fn next_script_us(&self) -> Option<u64> {
        let us = &self.remote.as_ref()?.script_us;
        Some(us.replace(us.get() + 1))
    }
}
