//! The commands of one entry, one after the other: is the slot still served, may it meet a lock, who gets the
//! reply.

use kvorum_base::name::database_of;
use kvorum_base::{Bug, Slot};
use kvorum_front::{Origin, Rejection, ReplyTo};
use kvorum_kv::loans::LockedAt;
use kvorum_kv::ranges::moves_boundary;
use kvorum_kv::{Command, Keys, Keyspace, Reach, WARM_KEYS_MAX, warm_bytes};
use kvorum_resp::Replies;

use super::apply::State;
use crate::backend::admission::MOVING;
use crate::backend::{Clients, cluster_commands};
use crate::config::Config;
use crate::format::entry::Commands;
use crate::format::loans::{LoanStep, command_in, is_step, read_step};
use crate::moves::state::{Moves, Whereabouts};
use crate::peers::Peers;
use crate::shared::Shared;
use crate::topology::Topology;
use crate::transactions::apply::{apply_step, may_meet_lock, run_as_step};
use crate::transactions::requests::Unfinished;

/// Read ahead for a group of small commands. Each length in an entry tells where the next one is, so a
/// decoder would wait for one cache line after the other.
const WARM_BYTES: usize = 128 * WARM_KEYS_MAX;

/// Bytes of an entry, and the command that they are or carry.
type Logged<'a> = (&'a [u8], Option<Command<'a>>);

/// Runs commands until all are run or there is no time left in this turn; the first one is run in any case.
/// Says how many were run, and whether those are all.
pub(crate) fn run_commands(
    state: &mut State,
    (entry, mut commands): (LockedAt, Commands<'_>),
    (waiting, unfinished): (&[ReplyTo], &mut Vec<Unfinished>),
    shared: &mut Shared,
    clients: &mut Clients,
) -> (usize, bool) {
    // Empty when the deadline has answered the clients already.
    let mut waiting = waiting.iter();
    let State {
        keyspace, moves, ..
    } = state;
    let spent_before = clients.spent(keyspace);
    let spent_max = spent_before.saturating_add(shared.budget.apply_units);
    let is_over = |count: usize, spent: u64| count > 0 && spent >= spent_max;
    let mut group = Vec::with_capacity(WARM_KEYS_MAX);
    let mut count = 0;
    let is_done = 'all: loop {
        if commands.rest().is_empty() {
            break true;
        }
        if is_over(count, clients.spent(keyspace)) {
            break false;
        }
        decode_group(&mut commands, &mut group);
        let decoded = group.iter().flat_map(|(_, command)| command);
        // A burst fetches its own keys.
        keyspace.warm(decoded.filter(|command| !command.is_burst()), Command::keys);
        keyspace.warm_slots();
        for (logged, command) in &group {
            if is_over(count, clients.spent(keyspace)) {
                break 'all false;
            }
            count += 1;
            keyspace.leave_mark();
            let to = waiting.next().filter(|to| to.is_awaited());
            let Some(command) = command else {
                apply_step(keyspace, step_of(logged), entry);
                continue;
            };
            if moves_boundary(command.spec()) {
                keyspace.set_leaving(moves.leaving());
            } else if command.spec().is_write() {
                clients.front.stir(|| command.keys());
            }
            run_command(
                (logged, command),
                (keyspace, moves),
                (to, unfinished),
                shared,
                clients,
            );
        }
    };
    let spent = clients.spent(keyspace) - spent_before;
    shared.budget.apply_units = shared.budget.apply_units.saturating_sub(spent);
    (count, is_done)
}

/// Decodes the next commands into the places of the last ones.
fn decode_group<'a>(commands: &mut Commands<'a>, group: &mut Vec<Logged<'a>>) {
    let (rest, mut len) = (commands.rest(), 0);
    warm_bytes(&rest[..rest.len().min(WARM_BYTES)]);
    for logged in commands.take(WARM_KEYS_MAX) {
        match (group.get_mut(len), command_in(logged)) {
            (Some((place, Some(command))), Some(bytes)) => {
                *place = logged;
                command.decode_again(bytes);
            }
            (Some(place), bytes) => *place = (logged, bytes.map(Command::decode)),
            (None, bytes) => group.push((logged, bytes.map(Command::decode))),
        }
        len += 1;
    }
    group.truncate(len);
}

/// Entries have a checksum, and the level keeps steps away from programs that do not know them.
fn step_of(logged: &[u8]) -> LoanStep<'_> {
    read_step(logged).unwrap_or_else(|error| panic!("a logged step: {error}"))
}

/// Runs one command, and answers who waits for it.
fn run_command(
    (logged, command): (&[u8], &Command<'_>),
    (keyspace, moves): (&mut Keyspace, &Moves),
    (to, unfinished): (Option<&ReplyTo>, &mut Vec<Unfinished>),
    shared: &mut Shared,
    clients: &mut Clients,
) {
    shared.counters.commands_applied += command.count();
    let (reach, fixed, trials, bytes) = match is_step(logged) {
        true if let LoanStep::Run(fixed, trials, bytes) = step_of(logged) => {
            (Reach::Cluster, fixed, trials, bytes)
        }
        _ => (Reach::Shard, None, Vec::new(), logged),
    };
    if let Some(refusal) = refusal_of(moves, keyspace, command, reach)
        && !shared.config.planted.has(Bug::WriteAfterSealed)
    {
        shared.counters.refused_at_apply += 1;
        if let Some(to) = to {
            let rejection = rejection_of(
                &refusal,
                *to,
                &shared.config,
                &shared.peers,
                &shared.topology,
            );
            clients.front.refuse(*to, rejection);
        }
        return;
    }
    match to {
        _ if reach == Reach::Cluster || may_meet_lock(keyspace, command) => {
            if let (Err(wants), Some(&to)) = (
                run_as_step(
                    keyspace,
                    command,
                    (reach, fixed, &trials),
                    to.copied(),
                    clients,
                    &mut shared.manager.meetings,
                ),
                to,
            ) {
                let command = trials.is_empty().then(|| bytes.to_vec());
                unfinished.push(Unfinished {
                    to,
                    command,
                    reach,
                    wants,
                });
            }
        }
        Some(to) => match command.begin(&*keyspace) {
            Some(read) => clients.long_reads.begin(*to, read, &mut clients.front),
            None => clients.front.answer(*to, |replies| {
                command.apply(keyspace, replies);
            }),
        },
        // What nobody waits for need not be read.
        None if command.spec().is_read() => {}
        None => command.apply(keyspace, &mut Replies::nobody()),
    }
    clients.show_calls(to.copied(), keyspace);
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
