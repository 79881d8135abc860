//! The commands of one entry, one after the other: is the slot still served, may it meet a lock, who gets the
//! reply.

use kvorum_base::name::database_of;
use kvorum_base::{Bug, GroupId, Slot};
use kvorum_front::{ChangedBy, Origin, Question, ReceiptId, Rejection, ReplyTo};
use kvorum_kv::loans::LockedAt;
use kvorum_kv::ranges::moves_boundary;
use kvorum_kv::{Command, Keys, Keyspace, Reach, TakenBack, Terms, WARM_KEYS_MAX, warm_bytes};
use kvorum_raft::Entry;
use kvorum_resp::Replies;

use super::apply::State;
use super::receipts::{Receipts, TOO_LATE};
use crate::backend::admission::MOVING;
use crate::backend::{Clients, Draft, cluster_commands};
use crate::config::Config;
use crate::eviction::apply_eviction;
use crate::format::entry::Commands;
use crate::format::eviction::is_eviction;
use crate::format::loans::{LoanStep, command_in, is_step};
use crate::group::long_step::ApplyJob;
use crate::moves::state::{Moves, Whereabouts};
use crate::peers::Peers;
use crate::shared::Shared;
use crate::topology::Topology;
use crate::transactions::apply::{Ran, apply_step, may_meet_lock, run_as_step, step_of};
use crate::transactions::requests::Unfinished;

/// Read ahead for a group of small commands. Each length in an entry tells where the next one is, so a
/// decoder would wait for one cache line after the other.
const WARM_BYTES: usize = 128 * WARM_KEYS_MAX;

/// The keys of a longer command are not fetched ahead.
const WARMED_BYTES_MAX: usize = 64 << 10;

/// One command of an entry.
#[derive(Default)]
struct Logged<'a> {
    id: Option<ReceiptId>,
    /// Its bytes behind the id, and the client's command that they are or carry.
    bytes: &'a [u8],
    command: Option<Command<'a>>,
}

/// Runs commands until all are run or there is no time left in this turn, or up to a long one.
/// Says how many were run, and whether those are all.
pub(crate) fn run_commands(
    (id, state): (GroupId, &mut State),
    (entry, mut commands): (&Entry, Commands<'_>),
    (waiting, unfinished): (&[ReplyTo], &mut Vec<Unfinished>),
    shared: &mut Shared,
    clients: &mut Clients,
) -> (usize, bool) {
    // Empty when the deadline has answered the clients already.
    let mut waiting = waiting.iter();
    let State {
        keyspace,
        moves,
        long_steps,
        receipts,
        ..
    } = state;
    let mut applying = Applying {
        at: (entry.term, entry.index),
        keyspace,
        moves,
        receipts,
        unfinished,
        shared,
        clients,
    };
    let spent_before = applying.spent();
    let spent_max = spent_before.saturating_add(applying.shared.budget.apply_units);
    let is_over = |count: usize, spent: u64| count > 0 && spent >= spent_max;
    let mut group = Vec::with_capacity(WARM_KEYS_MAX);
    let mut count = 0;
    let is_done = 'all: loop {
        if commands.rest().is_empty() {
            break true;
        }
        if is_over(count, applying.spent()) {
            break false;
        }
        decode_group(&mut commands, &mut group);
        warm_keys(applying.keyspace, &group);
        for logged in &group {
            if is_over(count, applying.spent()) {
                break 'all false;
            }
            let to = waiting.next().copied().filter(|to| to.is_awaited());
            if let Err(terms) = applying.run(logged, to, long_steps.take_applied()) {
                long_steps.apply(ApplyJob {
                    logged: entry.data.slice_ref(logged.bytes),
                    has_id: logged.id.is_some(),
                    entry: applying.at,
                    terms,
                });
                break 'all false;
            }
            applying.feed(id, logged, to);
            count += 1;
        }
    };
    let spent = applying.spent() - spent_before;
    applying.shared.budget.apply_units = applying.shared.budget.apply_units.saturating_sub(spent);
    (count, is_done)
}

/// Decodes the next commands into the places of the last ones.
fn decode_group<'a>(commands: &mut Commands<'a>, group: &mut Vec<Logged<'a>>) {
    let (rest, mut len) = (commands.rest(), 0);
    warm_bytes(&rest[..rest.len().min(WARM_BYTES)]);
    for logged in commands.take(WARM_KEYS_MAX) {
        if group.len() == len {
            group.push(Logged::default());
        }
        let place = &mut group[len];
        (place.id, place.bytes) = ReceiptId::split(logged);
        match (&mut place.command, command_in(place.bytes)) {
            (Some(command), Some(bytes)) => command.decode_again(bytes),
            (command, bytes) => *command = bytes.map(Command::decode),
        }
        len += 1;
    }
    group.truncate(len);
}

/// Fetches keys into the cache. A burst fetches its own, and to list those of a large command takes long.
#[inline]
fn warm_keys(keyspace: &mut Keyspace, group: &[Logged<'_>]) {
    let small = group
        .iter()
        .filter(|logged| logged.bytes.len() <= WARMED_BYTES_MAX)
        .flat_map(|logged| &logged.command);
    keyspace.warm(small.filter(|command| !command.is_burst()), Command::keys);
    keyspace.warm_slots();
}

/// What the commands of an entry work on.
struct Applying<'a> {
    at: LockedAt,
    keyspace: &'a mut Keyspace,
    moves: &'a Moves,
    receipts: &'a mut Receipts,
    unfinished: &'a mut Vec<Unfinished>,
    shared: &'a mut Shared,
    clients: &'a mut Clients,
}

impl Applying<'_> {
    fn spent(&self) -> u64 {
        self.clients.spent(self.keyspace)
    }

    /// Passes on what the last command has changed, if a front end follows that.
    #[inline]
    fn feed(&mut self, group: GroupId, logged: &Logged<'_>, to: Option<ReplyTo>) {
        if let Some(changes) = self.keyspace.take_changes() {
            let single = logged
                .command
                .as_ref()
                .filter(|command| !command.is_burst());
            let by = single.map(|command| ChangedBy {
                id: logged.id,
                to,
                names_its_keys: !command.finds_keys(),
            });
            self.clients
                .front
                .feed(group, &changes, by.unwrap_or_default());
        }
    }

    /// Runs what is no command of a client. Says whether it did: a step of a loan may be long.
    fn run_internal(&mut self, logged: &[u8], to: Option<ReplyTo>) -> bool {
        if let Some(question) = Question::decode(logged) {
            self.answer_question(&question, to);
        } else if is_eviction(logged) {
            self.shared.counters.evicted_keys += apply_eviction(self.keyspace, logged);
        } else {
            return apply_step(
                self.keyspace,
                logged,
                self.at,
                self.shared.config.patience_units,
            );
        }
        true
    }

    /// Runs one command, unless a long step has, and answers who waits for it. `Err`: it is long, and has
    /// left no trace.
    #[inline]
    fn run(
        &mut self,
        &Logged {
            id,
            bytes: logged,
            ref command,
        }: &Logged<'_>,
        to: Option<ReplyTo>,
        ran: Option<Ran>,
    ) -> Result<(), Option<Terms>> {
        self.keyspace.leave_mark();
        let patience = self.shared.config.patience_units;
        let planted = self.shared.config.planted;
        let Some(command) = command else {
            let is_done = ran.is_some() || self.run_internal(logged, to);
            return is_done.then_some(()).ok_or(None);
        };
        if id.is_some_and(|id| id.term != self.at.0) && !planted.has(Bug::WriteOutlivesTerm) {
            to.iter()
                .for_each(|to| self.clients.front.refuse(*to, TOO_LATE));
            return Ok(());
        }
        if moves_boundary(command.spec()) {
            self.keyspace.set_leaving(self.moves.leaving());
        } else if command.spec().is_write() {
            self.clients.front.stir(|| command.keys());
        }
        let reach = if is_step(logged) {
            Reach::Cluster
        } else {
            Reach::Shard
        };
        if let Some(ran) = ran {
            self.conclude(ran, (logged, command), (to, id));
        } else if let Some(refusal) = refusal_of(self.moves, self.keyspace, command, reach)
            && !planted.has(Bug::WriteAfterSealed)
        {
            self.refuse(&refusal, to);
        } else {
            let terms = Terms {
                reach: (reach == Reach::Cluster || may_meet_lock(self.keyspace, command))
                    .then_some(reach),
                pace: command.pace(self.keyspace, patience),
                is_awaited: to.is_some(),
            };
            match terms.reach.is_some() || terms.pace.is_some() {
                true => match run_as_step(self.keyspace, (logged, command), terms, id.is_some()) {
                    ran if ran.is_long() => return Err(Some(terms)),
                    ran => self.conclude(ran, (logged, command), (to, id)),
                },
                false if id.is_some() => self.run_for_receipt(command, (to, id)),
                false => self.run_plain(command, to),
            }
        }
        self.shared.counters.commands_applied += command.count();
        self.clients.show_calls(to, self.keyspace);
        Ok(())
    }

    #[inline]
    fn run_plain(&mut self, command: &Command<'_>, to: Option<ReplyTo>) {
        let Clients { front, long_reads } = self.clients;
        match to {
            Some(to) => match command.begin(self.keyspace) {
                Some(read) => long_reads.begin(to, read, front),
                None => front.answer(to, |replies| command.apply(self.keyspace, replies)),
            },
            // What nobody waits for need not be read.
            None if command.spec().is_read() => {}
            None => command.apply(self.keyspace, &mut Replies::nobody()),
        }
    }

    #[inline]
    fn run_for_receipt(
        &mut self,
        command: &Command<'_>,
        (to, id): (Option<ReplyTo>, Option<ReceiptId>),
    ) {
        let apply = |replies: &mut Replies<'_>| command.apply(self.keyspace, replies);
        let draft = match to {
            Some(_) => Draft::of(None, apply),
            None => Draft::for_receipt(apply),
        };
        self.reply(draft, (to, id));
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
        let stored = draft.send(to, &mut self.clients.front);
        if let Some(id) = id {
            self.receipts
                .keep(id, stored, self.at, self.shared.now_tick);
        }
    }

    fn conclude(
        &mut self,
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
        if let Some(wants) = ran.answer((to, command.spec()), self.keyspace, self.clients) {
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

/// Why a command must not be applied: whose its slot is, as of this entry.
struct NotServed {
    slot: Slot,
    whose: Option<Whereabouts>,
}

/// Ownership is decided here and nowhere else: the slot may have been sealed between admission and this
/// entry, and what the source acknowledged after that would be lost.
fn refusal_of(
    moves: &Moves,
    keyspace: &Keyspace,
    command: &Command<'_>,
    reach: Reach,
) -> Option<NotServed> {
    if !moves.has_sealed && keyspace.ordered() == 0 {
        return None;
    }
    let gone = match reach {
        Reach::Shard => command.slot_not_served(keyspace),
        // Keys can be borrowed, but the record of a session lies with the first one.
        Reach::Cluster if !matches!(command.spec().keys, Keys::Wrapped { .. }) => None,
        Reach::Cluster => command
            .keys()
            .next()
            .map(|name| keyspace.slot_of(name))
            .filter(|slot| !keyspace.served().contains(*slot)),
    };
    if let Some(slot) = gone {
        // The slot of another shard's range says nothing: admission looks into the table.
        let is_ordered = command
            .keys()
            .any(|name| keyspace.is_ordered(database_of(name)));
        let whose = moves
            .whereabouts(slot)
            .filter(|_| !is_ordered)
            .map(|(_, whose)| whose);
        return Some(NotServed { slot, whose });
    }
    // A command about all keys would miss those that are sealed.
    let misses = command.keys().next().is_none() && command.changes_all() && moves.is_sealing();
    misses.then_some(NotServed {
        slot: Slot::default(),
        whose: Some(Whereabouts::Moving),
    })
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
