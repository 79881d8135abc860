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

/// The keys of other shards that the running request uses by sending commands there, not by fetching values.
#[derive(Debug)]
pub(crate) struct Remote {
    keys: BTreeMap<Name, RefCell<RemoteKey>>,
    /// Saves the log's newest timestamp while the clock is set back to that of the request's first run.
    logged_clock: UnixMillis,
    /// The microsecond part of the reply to TIME in the next script. The log's clock has only milliseconds.
    script_us: Cell<u64>,
    misses_left: Cell<u64>,
    /// True once a reply was guessed. Commands issued after that might not occur with the real replies.
    has_guessed: Cell<bool>,
    /// True while a command is run as if its key were absent, to guess the other shard's reply.
    is_guessing: Cell<bool>,
}

#[derive(Debug)]
struct RemoteKey {
    loan: LoanId,
    tried: Vec<TriedCommand>,
    /// The number of replies from the key's shard that the request has used.
    used: usize,
    /// How many of the commands on this key the owning shard must commit: all up to the last write.
    written: usize,
    /// The request's commands on this key, starting at the first whose reply is not yet known.
    missed: Vec<Vec<u8>>,
    /// Replies left over when the request diverged from its last run, by command. They serve as guesses.
    guesses: BTreeMap<Vec<u8>, VecDeque<Vec<u8>>>,
}

impl RemoteKey {
    /// Records a command that the shard owning the key has not answered yet. Returns a guess at its reply.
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
    /// Returns the bytes that the request's commands add to the keys of each lending shard.
    pub(super) fn growths(&self) -> BTreeMap<LoanId, i64> {
        let mut growths = BTreeMap::new();
        for key in self.keys.values().map(RefCell::borrow) {
            let growth = key.tried[..key.written].iter().map(|tried| tried.growth);
            *growths.entry(key.loan).or_default() += growth.sum::<i64>();
        }
        growths
    }

    /// Tells the lending shard to commit its tentative writes whose replies this request has used. For a
    /// read-only request this must change nothing, since replicas without a waiting client skip that request.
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

    /// Returns the commands that the keys' shards should run tentatively before the request is rerun.
    pub(crate) fn into_trial(self, fixed: Fixed) -> RemoteTrial {
        let commands = (self.keys.into_iter())
            .map(|(name, key)| (name, key.into_inner().into_commands()))
            .collect();
        RemoteTrial { fixed, commands }
    }
}

impl Step {
    /// Prepares the next request to use the replies that other shards sent along with their lent keys.
    /// Returns true if one of those keys has expired since. That key's replies are dropped. Otherwise the
    /// request would see it as live, while other keys with the same expiry time are gone.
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

    /// Returns true if commands on this key go to its owning shard. A local overwrite of the key ends that.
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
        // An empty reply means that the owning shard hit a limit on this command. Fetch the value instead.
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

    /// Turns guessing on or off. While on, a command sees another shard's key as absent, to guess a reply.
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

    /// Implements [`Self::need`] for a key whose commands run at another shard. Returns false for other keys.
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

    /// A rerun request's clock is set back to its first run. For such a request, returns the log's real
    /// latest timestamp.
    pub(crate) fn logged_clock(&self) -> Option<UnixMillis> {
        self.remote.as_ref().map(|remote| remote.logged_clock)
    }

    /// Returns the microsecond part of TIME for the next script, if the request sends commands to other
    /// shards. It rises with each call, since all scripts of a pipelined batch see the same millisecond.
    pub fn next_script_us(&self) -> Option<u64> {
        let us = &self.remote.as_ref()?.script_us;
        Some(us.replace(us.get() + 1))
    }
}
