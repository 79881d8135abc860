//! Runs the commands of one log entry in order, on the event loop or a worker thread, and routes the replies.

use std::collections::VecDeque;

use kvorum_base::GroupId;
use kvorum_front::{ChangedBy, Origin, Question, ReceiptId, ReplyTo, RequestRefusal};
use kvorum_kv::burst::epoch::keys_of_trial;
use kvorum_kv::loans::LockedAt;
use kvorum_kv::standby::CLOSED;
use kvorum_kv::{Changes, Command, Headroom, Keyspace, Reach, TakenBack};
use kvorum_resp::Replies;
use kvorum_shard::moves::Whereabouts;
use kvorum_shard::{
    BatchAnswer, Draft, EpochReplies, Executed, Host, Logged, NotServed, Ran, Runner, Summary,
    each_logged, step_of,
};

use super::executor::needs_keys;
use super::leader::loans::requests::Unfinished;
use super::leader::moves::MoveDriver;
use super::requests::receipts::{Receipts, TOO_LATE};
use crate::bugs;
use crate::clients::{Clients, DISSOLVED, MOVING, redirect};
use crate::co_access::CoAccess;
use crate::config::Config;
use crate::env::Env;
use crate::eviction::Eviction;
use crate::format::entry::Commands;
use crate::format::loans::{LoanStep, is_step};
use crate::format::moves::MoveEntry;
use crate::meter::Meter;
use crate::peers::Peers;
use crate::replica::executor::queue::{Extent, Queue};
use crate::shared::Schedule;
use crate::turn::Outbox;

/// The context for applying one entry: the destinations of its replies, events and statistics.
pub(super) struct Applying<'a> {
    pub(super) group: GroupId,
    pub(super) at: LockedAt,
    pub(super) is_primary: bool,
    /// True if this replica publishes the entry's messages and keyspace events.
    pub(super) publishes: bool,
    /// True if this replica still leads the term in which it proposed the entry.
    pub(super) leads_its_term: bool,
    pub(super) driver: &'a mut MoveDriver,
    /// True if the entry came from the primary, not from the local disk.
    pub(super) is_replicated: bool,
    pub(super) queue: &'a mut Queue,
    /// The client to answer for each request: a command, or a whole batch of them. Empty if the clients have
    /// already received a timeout error.
    pub(super) waiting: &'a [ReplyTo],
    /// The number of requests completed so far.
    pub(super) count: usize,
    pub(super) receipts: &'a mut Receipts,
    pub(super) epoch_replies: &'a mut VecDeque<Result<Draft, RequestRefusal>>,
    pub(super) unfinished: &'a mut Vec<Unfinished>,
    pub(super) env: &'a Env,
    pub(super) peers: &'a Peers,
    pub(super) eviction: &'a Eviction,
    pub(super) schedule: &'a mut Schedule,
    pub(super) co_access: &'a mut CoAccess,
    pub(super) meter: &'a mut Meter,
    pub(super) out: &'a mut Outbox,
    pub(super) clients: &'a mut Clients,
}

impl Host for Applying<'_> {
    fn run(
        &mut self,
        keyspace: &mut Keyspace,
        runner: Runner<'_>,
        commands: &mut Commands<'_>,
        budget: &mut u64,
    ) {
        let (counters, count) = (&self.out.counters, self.count);
        let (evicted, applied) = (counters.evicted_keys, counters.commands_applied);
        let (lookups, spent) = (keyspace.effects().lookups(), self.clients.spent(keyspace));
        self.run_commands(keyspace, runner, commands, *budget);
        *budget = budget.saturating_sub(self.clients.spent(keyspace) - spent);
        self.notify_clients(keyspace);
        let counters = &mut self.out.counters;
        match self.is_primary {
            true => counters.evicted_as_primary += counters.evicted_keys - evicted,
            false => keyspace.effects().reset_lookups(lookups),
        }
        if self.is_replicated {
            counters.replicated +=
                (counters.commands_applied - applied).max((self.count - count) as u64);
        }
    }

    fn expired(&mut self, keyspace: &mut Keyspace, keys: u64) {
        self.notify_clients(keyspace);
        if let Some(changes) = keyspace.effects_mut().take_changes() {
            (self.clients.front).feed(self.group, &changes, ChangedBy::default());
        }
        self.out.counters.expired_keys += keys;
        self.out.counters.expired_as_primary += keys * u64::from(self.is_primary);
    }

    fn moved(&mut self, state: &mut Summary, step: &MoveEntry<'_>, fits: bool) {
        let is_anew = matches!(step, MoveEntry::Sending { attempt: 2.., .. });
        self.out.counters.streams_anew += u64::from(is_anew);
        if !fits {
            return;
        }
        self.out.counters.move_steps += 1;
        // This step may unblock requests that wait for the slot move, so have them retried.
        self.out.groups_changed |= !matches!(step, MoveEntry::Stage(_));
        match *step {
            MoveEntry::Stage(_) => self.schedule.staged_tick = Some(self.env.now_tick),
            MoveEntry::Sending { id, .. } if self.leads_its_term => {
                self.driver.begin_stream(id, state, self.env.now_tick);
            }
            MoveEntry::Returned { id }
            | MoveEntry::Cancelled { id }
            | MoveEntry::Dropped { id } => self.driver.end_stream(id, Some(state)),
            _ => {}
        }
    }
}

impl Applying<'_> {
    /// Makes the keyspace record only the events, changes and calls that some client subscribes to.
    pub(super) fn choose_traces(&self, keyspace: &mut Keyspace) {
        let front = &self.clients.front;
        // Every replica applies the same commands, so only one emits keyspace events.
        let effects = keyspace.effects_mut();
        effects.note_events(self.publishes && front.wants_key_events());
        effects.list_changes(front.has_feed(self.group));
        effects.note_calls(front.wants_calls());
    }

    /// Runs commands until the budget is spent or the next command must run on another thread.
    pub(super) fn run_commands(
        &mut self,
        keyspace: &mut Keyspace,
        runner: Runner<'_>,
        commands: &mut Commands<'_>,
        budget: u64,
    ) {
        let (offset, applied) = (commands.offset(), self.out.counters.commands_applied);
        let mut units = self.take_results(keyspace, commands);
        keyspace.set_own_headroom(Headroom::of(self.clients.front.reply_room()));
        if !commands.rest().is_empty() && !self.queue.holds_up_apply() {
            let shows_keys = needs_keys(keyspace.ranges().ordered(), self.env, self.eviction);
            match (self.queue.costs).are_high(commands.rest().len(), shows_keys, &self.env.config) {
                true => self.queue.apply(Extent::Parallel),
                false => units += self.run_here(keyspace, runner, commands, budget),
            }
        }
        let count = self.out.counters.commands_applied - applied;
        (self.queue.costs).note(commands.offset() - offset, count, units);
    }

    /// Forwards keyspace events and published messages to subscribed or blocked clients.
    fn notify_clients(&mut self, keyspace: &mut Keyspace) {
        let effects = keyspace.effects_mut();
        if effects.has_dropped_events() {
            self.clients.front.report_dropped_events();
        }
        self.clients.front.publish_key_events(effects.take_events());
        if let Some(left) = effects.take_side_effects() {
            self.clients
                .front
                .apply_side_effects(self.group, &left, self.publishes);
        }
    }

    #[inline]
    fn next_client(&self) -> Option<ReplyTo> {
        self.waiting
            .get(self.count)
            .copied()
            .filter(|to| to.is_awaited())
    }

    /// Delivers the results of commands that ran on another thread. Returns the work, in about nanoseconds.
    fn take_results(&mut self, keyspace: &mut Keyspace, commands: &mut Commands<'_>) -> u64 {
        let Some(applied) = self.queue.take_applied() else {
            return 0;
        };
        let mut logged = Logged::default();
        let mean_units = applied.units / applied.results.len().max(1) as u64;
        for (result, bytes) in applied.results.into_iter().zip(commands) {
            let to = self.next_client();
            logged.decode(bytes);
            let is_in_batch = matches!(result.executed, Executed::InBatch);
            self.pass_on(keyspace, &logged, result.executed, to);
            if let Some(to) = to {
                self.clients.front.show_calls(to, result.calls);
            }
            self.feed(result.changes, &logged, to, is_in_batch);
            self.count_work(keyspace, &logged, to, mean_units);
        }
        if applied.is_next_long {
            self.queue.apply(Extent::Long);
        }
        applied.units
    }

    /// Runs the next commands on the event loop. Returns their work in estimated nanoseconds.
    fn run_here(
        &mut self,
        keyspace: &mut Keyspace,
        mut runner: Runner<'_>,
        commands: &mut Commands<'_>,
        budget: u64,
    ) -> u64 {
        runner.timeout_units = self.env.config.timeout_units;
        let mut spent = self.clients.spent(keyspace);
        let spent_max = spent.saturating_add(budget);
        let before = keyspace.meter().certain();
        each_logged(commands.clone(), keyspace, |keyspace, logged| {
            let to = self.next_client();
            let executed = runner.execute(keyspace, logged, to.is_some());
            if matches!(executed, Executed::Long) {
                self.queue.apply(Extent::Long);
                return false;
            }
            let is_in_batch = matches!(executed, Executed::InBatch);
            self.pass_on(keyspace, logged, executed, to);
            self.clients.show_calls(to, keyspace);
            let changes = keyspace.effects_mut().take_changes();
            self.feed(changes, logged, to, is_in_batch);
            commands.next();
            let earlier = std::mem::replace(&mut spent, self.clients.spent(keyspace));
            self.count_work(keyspace, logged, to, spent - earlier);
            spent < spent_max
        });
        keyspace.meter().certain() - before
    }

    /// Adds a write's work to the load statistics of its slots, which the balancer uses.
    #[inline(always)]
    fn count_work(
        &mut self,
        keyspace: &Keyspace,
        logged: &Logged<'_>,
        to: Option<ReplyTo>,
        units: u64,
    ) {
        if let Some(command) = &logged.command {
            let has_sender = to.is_some_and(|to| to.origin != Origin::SubRequest);
            let (offset, bytes) = ((self.group, keyspace), logged.bytes.len());
            (self.meter).count_write(offset, command, bytes, has_sender, units);
        }
    }

    /// Replies to a command's client, and wakes the clients blocked on its keys.
    #[inline(always)]
    fn pass_on(
        &mut self,
        keyspace: &mut Keyspace,
        logged: &Logged<'_>,
        executed: Executed,
        to: Option<ReplyTo>,
    ) {
        self.count += usize::from(!matches!(executed, Executed::InBatch));
        if let Some(command) = &logged.command {
            self.out.counters.commands_applied += command.count();
            if command.spec().is_write() {
                self.clients.front.signal_ready(|| command.keys());
            }
        }
        match (executed, &logged.command) {
            (Executed::Plain, Some(command)) if logged.id.is_none() => {
                self.run_plain(keyspace, command, to);
            }
            (Executed::Plain, Some(command)) => {
                let apply = |replies: &mut Replies<'_>| command.apply(keyspace, replies);
                let draft = match to {
                    Some(_) => Draft::of(None, apply),
                    None => Draft::for_receipt(apply),
                };
                self.reply(keyspace, command, draft, to, logged.id);
            }
            (Executed::Ran(ran), Some(command)) => {
                self.conclude(keyspace, ran, logged, command, to);
            }
            (Executed::NotServed(refusal), _) => self.refuse(&refusal, to),
            (Executed::TooLate, _) => to
                .iter()
                .for_each(|to| self.clients.front.refuse(*to, TOO_LATE)),
            (Executed::Closed, _) => to.iter().for_each(|to| {
                self.clients
                    .front
                    .refuse(*to, RequestRefusal::error(CLOSED));
            }),
            (Executed::ReceiptQuery(question), _) => self.answer_question(&question, to),
            (Executed::Evicted(keys), _) => self.out.counters.evicted_keys += keys,
            (Executed::Lent(id), _) => {
                if let Some(lock) = keyspace.loans().locks().get(&id) {
                    (self.meter).count_trial((self.group, keyspace), &lock.wants.trial);
                }
            }
            (Executed::Epoch(replies), _) => self.end_epoch(keyspace, logged.bytes, replies),
            (Executed::EpochReply, _) => match (self.epoch_replies.pop_front(), to) {
                (Some(Ok(draft)), _) => drop(self.clients.send(draft, to)),
                (refused, Some(to)) => {
                    self.out.counters.epoch_refusals += 1;
                    let request_refusal = refused.and_then(Result::err);
                    let request_refusal =
                        request_refusal.unwrap_or(RequestRefusal::unavailable(DISSOLVED));
                    self.clients.front.refuse(to, request_refusal);
                }
                (_, None) => {}
            },
            (Executed::Batch(answer), _) => self.end_batch(*answer, to),
            (Executed::InBatch, Some(member)) => self.await_messages(keyspace, member, to),
            (Executed::LoanStep | Executed::InBatch, _) => {}
            (Executed::Plain | Executed::Ran(_), None) | (Executed::Long, _) => {
                unreachable!("no result of this command")
            }
        }
    }

    fn end_batch(&mut self, answer: BatchAnswer, to: Option<ReplyTo>) {
        let BatchAnswer { id, draft, .. } = answer;
        let stored = self.clients.send_or_hold(draft, to);
        if let Some(id) = id {
            (self.receipts).keep(id, answer.receipt.or(stored), self.at, self.env.now_tick);
        }
    }

    /// Handles the replies to an "epoch", which is a cross-shard batch of pipelined writes from many nodes.
    /// Caches the replies for retries after a failover, and queues them for the `Reply` commands later in the
    /// same log entry.
    fn end_epoch(&mut self, keyspace: &Keyspace, logged: &[u8], replies: Option<EpochReplies>) {
        self.epoch_replies.clear();
        let LoanStep::Epoch(epoch) = step_of(logged) else {
            return;
        };
        let Some(replies) = replies else {
            // The batch failed. If no key has moved away, it hit a work or memory limit. A retry would too,
            // so tell the clients that their requests are too large.
            if (keys_of_trial(epoch.own).iter()).all(|name| keyspace.serves(name)) {
                (self.epoch_replies).resize(epoch.bursts.len(), Err(RequestRefusal::TOO_LARGE));
            }
            return;
        };
        let has_clients = self.waiting.len() > self.count;
        for (id, draft) in replies {
            self.epoch_replies
                .extend(has_clients.then(|| Ok(draft.clone())));
            if let Some(id) = id
                && (has_clients || !keyspace.has_planted(bugs::EPOCH_RECEIPTS_LATE))
            {
                (self.receipts).keep(id, Some(draft.stored), self.at, self.env.now_tick);
            }
        }
        let parts = epoch.bursts.iter().flat_map(|burst| &burst.parts);
        self.out.counters.commands_applied += parts.map(|(_, count)| count).sum::<u64>();
        (self.clients.front).signal_ready(|| keys_of_trial(epoch.own).into_iter());
        self.meter.count_trial((self.group, keyspace), epoch.own);
    }

    /// For client-side caching: sends the keys that a command has changed to the proxies that track them.
    #[inline]
    fn feed(
        &mut self,
        changes: Option<Changes>,
        logged: &Logged<'_>,
        to: Option<ReplyTo>,
        is_in_batch: bool,
    ) {
        if let Some(changes) = changes {
            let single = logged
                .command
                .as_ref()
                .filter(|command| !command.is_burst() && !is_in_batch);
            let by = single.map(|command| ChangedBy {
                id: logged.id,
                to,
                names_its_keys: !command.finds_keys(),
            });
            self.clients
                .front
                .feed(self.group, &changes, by.unwrap_or_default());
        }
    }

    #[inline]
    fn run_plain(&mut self, keyspace: &mut Keyspace, command: &Command<'_>, to: Option<ReplyTo>) {
        let Clients {
            front, long_reads, ..
        } = self.clients;
        match to {
            Some(to) => match command.begin(keyspace) {
                Some(read) => long_reads.begin(to, read, front),
                None => front.answer(to, |replies| command.apply(keyspace, replies)),
            },
            // Skip a read whose reply no client awaits.
            None if command.spec().is_read() => {}
            None => command.apply(keyspace, &mut Replies::nobody()),
        }
    }

    fn answer_question(&mut self, question: &Question, to: Option<ReplyTo>) {
        if let Some(to) = to {
            let verdict = self.receipts.verdict(question, self.env.config.planted);
            self.clients
                .front
                .answer(to, |replies| verdict.write_reply(replies));
        }
    }

    #[inline]
    fn reply(
        &mut self,
        keyspace: &Keyspace,
        command: &Command<'_>,
        draft: Draft,
        to: Option<ReplyTo>,
        id: Option<ReceiptId>,
    ) {
        self.await_messages(keyspace, command, to);
        let stored = self.clients.send_or_hold(draft, to);
        if let Some(id) = id {
            self.receipts.keep(id, stored, self.at, self.env.now_tick);
        }
    }

    /// Holds the reply to `to` back if `command`, which has just run, may have published.
    #[inline]
    fn await_messages(&mut self, keyspace: &Keyspace, command: &Command<'_>, to: Option<ReplyTo>) {
        if !keyspace.effects().side_effects.messages.is_empty()
            && let Some(to) = to.filter(|_| command.finds_keys())
        {
            self.clients.await_messages(to);
        }
    }

    fn conclude(
        &mut self,
        keyspace: &Keyspace,
        ran: Ran,
        logged: &Logged<'_>,
        command: &Command<'_>,
        to: Option<ReplyTo>,
    ) {
        let (id, logged) = (logged.id, logged.bytes);
        if let Ran::Replied(draft) = ran {
            return self.reply(keyspace, command, draft, to, id);
        }
        let Some(to) = to else { return };
        if matches!(ran, Ran::TakenBack(TakenBack::TooLarge)) && !command.is_burst() {
            self.co_access.count_too_large(command.keys());
        }
        if let Some(wants) = self.clients.answer(ran, to, command.spec(), keyspace) {
            let (reach, command) = match is_step(logged).then(|| step_of(logged)) {
                Some(LoanStep::Run(_, trials, bytes)) => {
                    (Reach::Cluster, trials.is_empty().then(|| bytes.to_vec()))
                }
                _ => (Reach::Shard, Some(logged.to_vec())),
            };
            self.unfinished.push(Unfinished {
                to,
                id,
                command,
                reach,
                wants,
            });
        }
    }

    fn refuse(&mut self, refusal: &NotServed, to: Option<ReplyTo>) {
        self.out.counters.refused_at_apply += 1;
        if let Some(to) = to {
            let request_refusal = refusal_of(refusal, to, &self.env.config, self.peers);
            self.clients.front.refuse(to, request_refusal);
        }
    }
}

/// Builds the reply for a key in a slot that this group does not serve. While the owner is unknown, a cluster
/// client is redirected back to this node, since clients retry on little else than redirects. A proxied
/// request gets a retryable error instead, and waits at its proxy.
fn refusal_of(refusal: &NotServed, to: ReplyTo, config: &Config, peers: &Peers) -> RequestRefusal {
    let primary = match refusal.whose {
        Some(Whereabouts::At(group)) => peers.primary_of(group),
        Some(Whereabouts::Moving) | None => None,
    };
    match primary {
        None if to.origin != Origin::Client => RequestRefusal::unavailable(MOVING),
        primary => redirect(config, refusal.slot, primary.or(Some(config.node))),
    }
}
