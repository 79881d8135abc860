//! The commands of one entry, one after the other: where each runs, and who gets its reply.

use kvorum_base::GroupId;
use kvorum_front::{ChangedBy, Origin, Question, ReceiptId, Rejection, ReplyTo};
use kvorum_kv::loans::LockedAt;
use kvorum_kv::{Changes, Command, Keyspace, Reach, TakenBack};
use kvorum_raft::Entry;
use kvorum_resp::Replies;
use kvorum_shard::moves::{Moves, Whereabouts};
use kvorum_shard::{Draft, Executed, Logged, NotServed, Ran, Runner, each_logged, step_of};

use super::apply::State;
use super::long_step::LongSteps;
use super::offload::Extent;
use super::receipts::{Receipts, TOO_LATE};
use crate::backend::admission::MOVING;
use crate::backend::{Clients, cluster_commands};
use crate::config::Config;
use crate::format::entry::Commands;
use crate::format::loans::{LoanStep, is_step};
use crate::peers::Peers;
use crate::shared::Shared;
use crate::topology::Topology;
use crate::transactions::requests::Unfinished;

/// Runs commands until all are run or there is no time left in this turn, or up to those for another thread.
/// Takes them out of `commands`, and says how many they were.
pub(crate) fn run_commands(
    (group, state): (GroupId, &mut State),
    (entry, commands): (&Entry, &mut Commands<'_>),
    (waiting, unfinished): (&[ReplyTo], &mut Vec<Unfinished>),
    shared: &mut Shared,
    clients: &mut Clients,
) -> usize {
    let State {
        keyspace,
        moves,
        long_steps,
        receipts,
        ..
    } = state;
    let (spent, place, applied) = (
        clients.spent(keyspace),
        commands.place(),
        shared.counters.commands_applied,
    );
    let mut applying = Applying {
        group,
        at: (entry.term, entry.index),
        waiting,
        count: 0,
        receipts,
        unfinished,
        shared,
        clients,
    };
    let mut units = applying.take_results(keyspace, commands, long_steps);
    if !commands.rest().is_empty() && !long_steps.holds_up_apply() {
        if long_steps
            .costs
            .are_high(commands.rest().len(), keyspace, applying.shared)
        {
            long_steps.apply(Extent::Parallel);
        } else {
            units += applying.run_here((keyspace, moves), commands, long_steps);
        }
    }
    let count = applying.count;
    long_steps.costs.note(
        commands.place() - place,
        shared.counters.commands_applied - applied,
        units,
    );
    shared.budget.apply_units = shared
        .budget
        .apply_units
        .saturating_sub(clients.spent(keyspace) - spent);
    count
}

/// Where the results of an entry's commands go.
struct Applying<'a> {
    group: GroupId,
    at: LockedAt,
    /// One for each command; empty when the deadline has answered the clients already.
    waiting: &'a [ReplyTo],
    /// How many commands are done.
    count: usize,
    receipts: &'a mut Receipts,
    unfinished: &'a mut Vec<Unfinished>,
    shared: &'a mut Shared,
    clients: &'a mut Clients,
}

impl Applying<'_> {
    /// Who waits for the next command.
    #[inline]
    fn next_client(&self) -> Option<ReplyTo> {
        self.waiting
            .get(self.count)
            .copied()
            .filter(|to| to.is_awaited())
    }

    /// Passes on what another thread has made of the next commands. Gives the units that they took.
    fn take_results(
        &mut self,
        keyspace: &mut Keyspace,
        commands: &mut Commands<'_>,
        long_steps: &mut LongSteps,
    ) -> u64 {
        let Some(applied) = long_steps.take_applied() else {
            return 0;
        };
        let mut logged = Logged::default();
        for (result, bytes) in applied.results.into_iter().zip(commands) {
            let to = self.next_client();
            logged.decode(bytes);
            self.pass_on(keyspace, &logged, result.executed, to);
            if let Some(to) = to {
                self.clients.front.show_calls(to, result.calls);
            }
            self.feed(result.changes, &logged, to);
        }
        if applied.is_next_long {
            long_steps.apply(Extent::Long);
        }
        applied.units
    }

    /// Runs the next commands on the event loop. Gives the units that they took.
    fn run_here(
        &mut self,
        (keyspace, moves): (&mut Keyspace, &Moves),
        commands: &mut Commands<'_>,
        long_steps: &mut LongSteps,
    ) -> u64 {
        let runner = Runner {
            at: self.at,
            moves,
            patience_units: self.shared.config.patience_units,
        };
        let spent_max = self
            .clients
            .spent(keyspace)
            .saturating_add(self.shared.budget.apply_units);
        let before = keyspace.meter().certain();
        each_logged(commands.clone(), keyspace, |keyspace, logged| {
            let to = self.next_client();
            let executed = runner.execute(keyspace, logged, to.is_some());
            if matches!(executed, Executed::Long) {
                long_steps.apply(Extent::Long);
                return false;
            }
            self.pass_on(keyspace, logged, executed, to);
            self.clients.show_calls(to, keyspace);
            self.feed(keyspace.take_changes(), logged, to);
            commands.next();
            self.clients.spent(keyspace) < spent_max
        });
        keyspace.meter().certain() - before
    }

    /// Answers who waits for a command, and wakes who waits for its keys.
    #[inline(always)]
    fn pass_on(
        &mut self,
        keyspace: &mut Keyspace,
        logged: &Logged<'_>,
        executed: Executed,
        to: Option<ReplyTo>,
    ) {
        self.count += 1;
        if let Some(command) = &logged.command {
            self.shared.counters.commands_applied += command.count();
            if command.spec().is_write() {
                self.clients.front.stir(|| command.keys());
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
                self.reply(draft, (to, logged.id.map(front_id)));
            }
            (Executed::Ran(ran), Some(command)) => {
                self.conclude(
                    keyspace,
                    ran,
                    (logged.bytes, command),
                    (to, logged.id.map(front_id)),
                );
            }
            (Executed::NotServed(refusal), _) => self.refuse(&refusal, to),
            (Executed::TooLate, _) => to
                .iter()
                .for_each(|to| self.clients.front.refuse(*to, TOO_LATE)),
            (Executed::Asked(question), _) => self.answer_question(
                &Question {
                    id: front_id(question.id),
                    behind: question.behind,
                },
                to,
            ),
            (Executed::Evicted(keys), _) => self.shared.counters.evicted_keys += keys,
            (Executed::LoanStep, _) => {}
            (Executed::Plain | Executed::Ran(_), None) | (Executed::Long, _) => {
                unreachable!("no result of this command")
            }
        }
    }

    /// Passes on what a command has changed, if a front end follows that.
    #[inline]
    fn feed(&mut self, changes: Option<Changes>, logged: &Logged<'_>, to: Option<ReplyTo>) {
        if let Some(changes) = changes {
            let single = logged
                .command
                .as_ref()
                .filter(|command| !command.is_burst());
            let by = single.map(|command| ChangedBy {
                id: logged.id.map(front_id),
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
        let Clients { front, long_reads } = self.clients;
        match to {
            Some(to) => match command.begin(keyspace) {
                Some(read) => long_reads.begin(to, read, front),
                None => front.answer(to, |replies| command.apply(keyspace, replies)),
            },
            // What nobody waits for need not be read.
            None if command.spec().is_read() => {}
            None => command.apply(keyspace, &mut Replies::nobody()),
        }
    }

    fn answer_question(&mut self, question: &Question, to: Option<ReplyTo>) {
        if let Some(to) = to {
            let verdict = self.receipts.verdict(question, self.shared.config.planted);
            self.clients
                .front
                .answer(to, |replies| verdict.tell(replies));
        }
    }

    #[inline]
    fn reply(&mut self, draft: Draft, (to, id): (Option<ReplyTo>, Option<ReceiptId>)) {
        let stored = self.clients.send(draft, to);
        if let Some(id) = id {
            self.receipts
                .keep(id, stored, self.at, self.shared.now_tick);
        }
    }

    fn conclude(
        &mut self,
        keyspace: &Keyspace,
        ran: Ran,
        (logged, command): (&[u8], &Command<'_>),
        (to, id): (Option<ReplyTo>, Option<ReceiptId>),
    ) {
        if let Ran::Replied(draft) = ran {
            return self.reply(draft, (to, id));
        }
        let Some(to) = to else { return };
        if matches!(ran, Ran::TakenBack(TakenBack::TooLarge)) && !command.is_burst() {
            self.shared.manager.meetings.count_too_large(command.keys());
        }
        if let Some(wants) = self.clients.answer(ran, (to, command.spec()), keyspace) {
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
        let Shared {
            counters,
            config,
            peers,
            topology,
            ..
        } = self.shared;
        counters.refused_at_apply += 1;
        if let Some(to) = to {
            self.clients
                .front
                .refuse(to, rejection_of(refusal, to, config, peers, topology));
        }
    }
}

/// Clients know redirects and hardly anything else. So while nobody can say whose the slot will be, they
/// are sent to this very node, which holds them until it is known. A sub-request waits by itself.
fn rejection_of(
    refusal: &NotServed,
    to: ReplyTo,
    config: &Config,
    peers: &Peers,
    topology: &Topology,
) -> Rejection {
    let primary = match refusal.whose {
        Some(Whereabouts::At(group)) => topology.primary_of(group, peers),
        Some(Whereabouts::Moving) | None => None,
    };
    match primary {
        None if to.origin != Origin::Client => Rejection::unavailable(MOVING),
        primary => {
            let node = primary.unwrap_or(config.node);
            cluster_commands::redirect(config, refusal.slot, Some(node))
        }
    }
}

fn front_id(id: kvorum_shard::format::receipt::ReceiptId) -> ReceiptId {
    ReceiptId {
        sender: id.sender,
        number: id.number,
        oldest: id.oldest,
        group: id.group,
        term: id.term,
    }
}
