//! Runs commands as one [step](crate::step), and lets them reach the keys of other shards.

use kvorum_base::name::database_of;
use kvorum_base::slot::SLOT_COUNT;
use kvorum_resp::Replies;

use super::Keyspace;
use crate::bugs;
use crate::level::Rule;
use crate::limits::TRAVEL_COPIES;
use crate::loans::{Fixed, LoanId, Overdraft};
use crate::position::{Located, Name};
use crate::step::{Limit, Pace, Reach, Subscribers, TakenBack, Terms};
use crate::storage::Entry;

impl<D> Keyspace<D> {
    /// Runs commands of a log entry atomically. On an error they were rolled back, and their reply is void.
    pub fn step(
        &mut self,
        terms: impl Into<Terms>,
        fixed: Option<Fixed>,
        run: impl FnOnce(&mut Self),
    ) -> Result<(), TakenBack> {
        let terms @ Terms { pace, .. } = terms.into();
        self.access.step.begin(terms);
        self.access.rng.fix(fixed);
        if pace.is_some() || !self.loans().is_empty() || !self.served().covers(0, SLOT_COUNT - 1) {
            self.access.begin_undo();
        }
        let (memory, draws) = (self.guard().memory, self.access.rng.position());
        self.access.rng.next_step();
        self.begin_guard(pace);
        run(self);
        let stop = self.end_guard();
        let overdraft = Overdraft {
            is_allowed: self.follows(Rule::WholeSteps),
            bytes_max: self.guard().logged_headroom.step_bytes / TRAVEL_COPIES,
        };
        let access = &mut self.access;
        access.guard.memory = memory;
        access.rng.fix(None);
        let result = (access.step).end(stop, overdraft, &mut access.table, &mut access.borrows);
        access.end_undo(result.is_err());
        // Rewind the random generator after a rollback. Replicas may have drawn different amounts, since they
        // stop the request at different points, and skip reads that no client waits for.
        let forgets_draws = result.is_err() && pace.is_some();
        if forgets_draws && !access.has_planted(bugs::HAND_OVER_LEAVES_TRACE) {
            access.rng.rewind(draws);
            if !matches!(result, Err(TakenBack::Long)) {
                access.rng.next_step();
            }
        }
        result
    }

    /// Runs a request as [`Keyspace::step`] does, but commands on other shards' keys get the replies that
    /// those shards sent along with the keys lent under `loans`. Afterwards it releases these keys, unless
    /// the request must be rerun on another thread.
    ///
    /// # Errors
    /// If the request was rolled back. The error then lists the commands to send to those shards next, and
    /// the keys whose values they must send.
    pub fn step_with_remote(
        &mut self,
        terms: impl Into<Terms>,
        mut fixed: Fixed,
        loans: &[LoanId],
        run: impl FnOnce(&mut Self),
    ) -> Result<(), TakenBack> {
        let (logged_clock, access) = (self.clock(), &mut self.access);
        let (step, table, borrows) = (&mut access.step, &access.table, &access.borrows);
        let has_expired = step.begin_remote(loans, fixed.seed, logged_clock, table, borrows);
        if has_expired || !access.clock.is_recent(fixed.clock) {
            fixed.clock = logged_clock;
        }
        let borrowed = (borrows.names().keys()).filter_map(|name| step.lent_entry(name, borrows));
        let own = table.expiries().next_from(fixed.clock);
        let expiries = borrowed.map(Entry::due).chain([own]);
        let clock =
            (access.clock).for_request(fixed.clock.min(logged_clock), expiries, table.planted());
        access.clock.replace(clock);
        let mut result = self.step(terms, Some(fixed), run);
        let access = &mut self.access;
        access.clock.replace(logged_clock);
        let remote = access.step.end_remote();
        match &mut result {
            Ok(()) => (loans.iter())
                .for_each(|id| remote.confirm(*id, &access.table, &mut access.borrows)),
            Err(TakenBack::Long) => return result,
            Err(TakenBack::Wants(wants)) => wants.trial = remote.into_trial(fixed).encode(),
            Err(_) => {}
        }
        loans.iter().for_each(|id| self.close_loan(*id));
        result
    }

    /// Runs a read under the limits in `terms`. After an error its reply is void.
    pub fn read_step(&self, terms: Terms, read: impl FnOnce()) -> Result<(), TakenBack> {
        let (step, effects) = (self.current_step(), self.effects());
        let (calls, lookups) = (effects.calls_len(), effects.lookups());
        step.begin_read(terms);
        let guard = self.guard();
        guard.begin(terms.pace, guard.own_headroom, self.catalog(), self.table());
        read();
        step.end_read(self.end_guard()).inspect_err(|_| {
            effects.truncate_calls(calls);
            effects.reset_lookups(lookups);
        })
    }

    pub(super) fn begin_guard(&self, pace: Option<Pace>) {
        let guard = self.guard();
        guard.begin(pace, guard.logged_headroom, self.catalog(), self.table());
    }

    pub(super) fn end_guard(&self) -> Option<TakenBack> {
        self.guard().end(self.table())
    }

    /// Returns the size limit for a reply that is held in memory `copies` times; `None` if no limits apply.
    pub fn reply_room(&self, copies: u64) -> Option<usize> {
        let setting = self.catalog().limits().reply_bytes;
        (self.guard()).reply_room(setting.min(self.reply_headroom() / copies))
    }

    /// Aborts the running request because a reply exceeds [`Self::reply_room`].
    pub fn lacks_reply_room(&self, copies: u64) {
        let is_memory = self.reply_headroom() / copies < self.catalog().limits().reply_bytes;
        let limit = if is_memory {
            Limit::Headroom
        } else {
            Limit::Reply
        };
        self.guard().stop_reply(limit);
    }

    /// Aborts the running request if it runs under limits and its reply has grown too long.
    #[inline]
    pub fn check_reply(&self, replies: &Replies<'_>) {
        let (guard, setting) = (self.guard(), self.catalog().limits().reply_bytes);
        let Some(room) = guard.reply_room(setting) else {
            return;
        };
        // Check memory first, so that a request whose reply cannot fit is not rerun on another thread.
        let headroom = self.reply_headroom();
        if replies.memory_bytes() as u64 > headroom
            && (headroom < setting || replies.size() as u64 <= setting)
        {
            guard.exceeds(Limit::Headroom);
        } else if replies.size() > room {
            guard.stop_reply(Limit::Reply);
        }
    }

    fn reply_headroom(&self) -> u64 {
        self.guard().reply_headroom(self.catalog(), self.table())
    }

    pub fn is_undoable(&self) -> bool {
        self.access.undo.is_on()
    }

    /// Marks the running request for rollback.
    ///
    /// # Panics
    /// If there is no undo log: a shard keeps one only if it lends or borrows keys, or lacks some slots.
    pub fn abandon_step(&mut self) {
        assert!(self.is_undoable(), "an abandoned step without undo");
        self.access.step.abandon();
    }

    /// Declares that the running request will use a key, to detect one that is locked or in another shard.
    pub fn need(&self, name: &[u8], needs_value: bool) {
        let (step, borrows) = (self.current_step(), &self.access.borrows);
        step.need(name, needs_value, self.table(), borrows, self.guard());
    }

    /// Gives the scripts of the current entry the numbers of subscribers of a channel.
    pub fn set_subscribers(&mut self, channel: &[u8], subscribers: Subscribers) {
        (self.access.step.subscribers).insert(channel.to_vec(), subscribers);
    }

    /// Gives the scripts of the current entry all subscribed patterns, each with its subscribers. The entry
    /// must list all subscribed channels too.
    pub fn set_patterns(&mut self, patterns: Vec<(Vec<u8>, u64)>) {
        self.access.step.patterns = Some(patterns);
    }

    /// Returns the subscribers of a channel. `None` rolls the running request back, which must have a guard.
    /// `matches` tests a pattern against a channel.
    pub fn subscribers(
        &self,
        channel: &[u8],
        matches: fn(&[u8], &[u8]) -> bool,
    ) -> Option<Subscribers> {
        (self.current_step()).subscribers(channel, matches, self.table(), self.guard())
    }

    /// Declares that the running request is about to use all keys of this shard.
    pub fn need_all_here(&self) {
        self.current_step().need_all_here(self.table());
    }

    /// Returns the reply to `command` from the shard that owns the key `name`. Once the request has issued a
    /// command that this owner has not run, it returns a guessed reply, or `None`.
    pub fn remote_reply(&self, name: &[u8], command: Vec<u8>, is_write: bool) -> Option<Vec<u8>> {
        (self.current_step()).remote_reply(name, command, is_write, self.table(), self.guard())
    }

    /// Returns true if a command on all keys must also reach other shards.
    pub fn reaches_others(&self) -> bool {
        self.access.step.reach() == Some(Reach::Cluster) && !self.served().covers(0, SLOT_COUNT - 1)
    }

    /// Returns the other shards' answers to a query about a database. They omit keys lent to this shard.
    pub fn query_others(&self, database: u8, question: &[u8]) -> Vec<&[u8]> {
        (self.current_step()).query_others(database, question, self.served(), &self.access.borrows)
    }

    /// Returns the name and type of each live borrowed key of `database` that `is_wanted` accepts, sorted by
    /// name. A borrowed key is one that another shard has lent to this one.
    pub fn borrowed_keys(
        &self,
        database: u8,
        is_wanted: impl Fn(Located<'_>) -> bool,
    ) -> Vec<(Located<'_>, &'static str)> {
        let names = self.access.borrows.names().keys();
        self.meter().on_lookups(names.len() as u64);
        let mut found: Vec<_> = names
            .filter(|name| database_of(name) == database)
            .map(|name| self.locate(name))
            .filter(|at| is_wanted(*at))
            .filter_map(|at| Some((at, self.found(at)?.value.type_name())))
            .collect();
        found.sort_by_key(|(at, _)| at.key);
        found
    }

    /// Flushes one database, or all for `None`, in all other shards. Call [`Keyspace::query_others`] first.
    pub fn flush_others(&mut self, database: Option<u8>) {
        self.access.step.note_flush(database);
        let is_meant = |name: &&Name| database.is_none_or(|database| database_of(name) == database);
        let names = self.access.borrows.names().keys();
        let mut names: Vec<Name> = names.filter(is_meant).cloned().collect();
        // Sort so that all replicas remove the keys in the same order: each removal increments a version.
        names.sort();
        for name in names {
            self.access.remove(self.access.locate(&name));
        }
    }
}
