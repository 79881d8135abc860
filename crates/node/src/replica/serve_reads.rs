//! Runs reads whose read index is confirmed and applied, and local reads, which skip the ReadIndex round.

use kvorum_base::name::database_of;
use kvorum_base::{ConnId, Index, UnixMillis};
use kvorum_front::{Front, LocalRead, Origin, ReplyTo, RequestRefusal, put_slots};
use kvorum_kv::spec::Flags;
use kvorum_kv::speculation::{self, CONFIRM};
use kvorum_kv::validation::{self, PauseRequest};
use kvorum_kv::{
    Blocked, Headroom, Keys, Keyspace, PROBE, Poll, REFUSAL, Run, Spec, keys_of, pace_of,
    queries_usage,
};
use kvorum_raft::Raft;
use kvorum_resp::Args;
use kvorum_shard::Shard;

use super::Replica;
use super::consensus::Consensus;
use super::leader::loans::reads::{Checked, Reading};
use super::leader::write_pause::PauseProgress;
use super::requests::reads::{Attempt, Size};
use crate::bugs;
use crate::clients::{Clients, ReadyRead, number_at};
use crate::env::Env;
use crate::limits::{
    EXPIRY_LATE_MS_MAX, EXPIRY_WAIT_MS_MAX, LOCAL_READS_TURN_DIVISOR, REPLY_BYTES_PER_UNIT,
};
use crate::meter::{Meter, Reader};
use crate::peers::Peers;
use crate::shared::Shared;
use crate::turn::Outbox;

impl Replica {
    pub(crate) fn is_sole_voter(&self) -> bool {
        self.raft.is_leader() && self.raft.membership().voters.len() == 1
    }

    /// Returns whether a read may run on this replica's current state, without a new ReadIndex round. The
    /// rules are in `local_reads.rs` of `kvorum_front`.
    pub(crate) fn admit_local_read(
        &mut self,
        read: &LocalRead<'_>,
        env: &Env,
        peers: &mut Peers,
    ) -> bool {
        let (spec, args) = (read.spec, read.args);
        let is_current = self.is_sole_voter()
            && self.raft.is_quorum_with(self.raft.id())
            && self.raft.applied() == self.raft.commit()
            && self.may_drive()
            && self.is_open();
        let Some((shard, _)) = self.executor.here() else {
            return false;
        };
        let (keyspace, reads) = (shard.keyspace(), &mut self.requests.reads);
        if !is_current && (read.age_ms_max == 0 || !reads.recent.allow(read, shard.applied(), env))
        {
            return false;
        }
        let is_locked = |name| {
            let is_lent = keyspace.loans().lock_on(name).is_some();
            is_lent && !keyspace.has_planted(bugs::LOCAL_READ_PASSES_LOCK)
        };
        let now = self.raft.entry_clock(env);
        let total = keyspace.spent() + read.reply_bytes / REPLY_BYTES_PER_UNIT;
        let spent =
            total.saturating_sub(*self.requests.units_before_local_reads.get_or_insert(total));
        if !keys_of(spec, args).all(|name| keyspace.serves(name) && !is_locked(name))
            || is_clock_late(keyspace, now)
                && shows_expired(keyspace, spec, args, now, env.now_tick, env)
            || !spec.flags.has(Flags::FAST) && pace_of(keyspace, spec, args, 0).is_some()
            || spent > env.turn_units / LOCAL_READS_TURN_DIVISOR
        {
            return false;
        }
        if !is_current && reads.recent.need_renewal(read, env) {
            reads.renew(env.now_tick);
        }
        if keyspace.ranges().ordered() != 0
            && let Some(name) = keys_of(spec, args).next()
            && keyspace.ranges().is_ordered(database_of(name))
            && self.raft.is_leader()
        {
            (self.ranges).count_request(name, &self.raft, &self.executor, env, peers);
        }
        true
    }

    /// Prepares the keyspace for scripts that run speculatively, outside the log: sets the current time and
    /// their memory allowance, and makes the keys that they read count as recently used for eviction.
    pub(crate) fn prepare_speculations(&mut self, env: &Env, headroom: Headroom) {
        if let Some((shard, _)) = self.executor.here() {
            let keyspace = shard.keyspace_mut();
            keyspace.set_since_clock(self.raft.entry_clock(env) - keyspace.clock());
            keyspace.set_own_headroom(headroom);
            self.requests.has_speculations = true;
        }
    }

    /// Exposes this replica to scripts that run without a log entry. Returns `None` unless ReadIndex can soon
    /// confirm that they read current data.
    #[inline]
    pub(crate) fn as_readable(&self, env: &Env) -> Option<speculation::Replica<'_>> {
        let (state, is_primary) = (self.summary()?, self.leading());
        let is_readable =
            is_primary || (self.requests).follows_closely(&self.raft, &self.executor, env);
        (is_readable && self.is_open()).then(|| speculation::Replica {
            group: self.id,
            keyspace: state.outline(),
            applied: state.applied(),
            is_primary,
            is_away: self.executor.is_away(),
            expiry_of_view: None,
        })
    }

    pub(crate) fn run_reads(&mut self, clients: &mut Clients, env: &Env, shared: &mut Shared) {
        let Some((shard, queue)) = self.executor.here() else {
            return;
        };
        if !self.requests.reads.has_confirmed() {
            return queue.forget_read();
        }
        if shared.budget.read_units == 0 {
            shared.out.more_to_do = true;
            return;
        }
        let now = self.raft.entry_clock(env);
        let keyspace = shard.keyspace_mut();
        // The keyspace's clock is the last entry's timestamp. `TTL` and the like must add the time since
        // then.
        let since_clock_ms = now.get().saturating_sub(keyspace.clock().get());
        keyspace.set_since_clock(since_clock_ms);
        keyspace.set_own_headroom(Headroom::of(clients.front.reply_room()));
        keyspace
            .effects_mut()
            .note_calls(clients.front.wants_calls());
        let is_clock_late = is_clock_late(keyspace, now);
        self.run_ready_reads(now, is_clock_late, clients, env, shared);
        if let Some((shard, _)) = self.executor.here() {
            // A client may just have turned tracking on. Start listing changed keys now, before the shard can
            // move to a worker thread.
            let effects = shard.keyspace_mut().effects_mut();
            effects.list_changes(clients.front.has_feed(self.id));
        }
    }

    fn run_ready_reads(
        &mut self,
        now: UnixMillis,
        is_clock_late: bool,
        clients: &mut Clients,
        env: &Env,
        shared: &mut Shared,
    ) {
        let (state, queue) = self.executor.here().expect("a shard to read");
        let (keyspace, spent_before) = (state.keyspace(), clients.spent(state.keyspace()));
        let at = Reading::new(&self.raft, state, env, &shared.peers);
        let (units, mut has_more, mut returning) = (shared.budget.read_units, false, Vec::new());
        let (mut counted, meter) = (clients.worked(keyspace), &mut shared.meter);
        let run = |read: ReadyRead<'_>, size: &mut Size| {
            let (to, spec, args, since_tick) = (read.to, read.spec, read.args, read.since_tick);
            let (mut waits_since, is_served) = (None, at.serves(spec, args));
            let pause = pause_in(read);
            let progress = pause.map_or(PauseProgress::Done, |request| {
                let (batches, loans) = (&self.requests.batches, &mut self.loans);
                (self.write_pause).serve(request, since_tick, keyspace, batches, loans, env)
            });
            let has_ended = || shows_expired(keyspace, spec, args, now, since_tick, env);
            // A pause stops the shard's clock too, so a read must not wait for the clock in its own pause.
            let is_early = is_clock_late && spec.is_read() && pause.is_none() && has_ended();
            // Decide first whether the read must wait: `check_read` may already run and answer it.
            let is_held = is_early || is_slow(spec) && clients.holds_back(read, env);
            let checked = match is_served && !is_held && progress == PauseProgress::Done {
                true => self.loans.check_read(at, read, size, clients, queue),
                false => Checked::Free,
            };
            if checked == Checked::Free && std::ptr::eq(spec, &raw const CONFIRM) {
                at.confirm(to, is_clock_late, clients, meter, &mut shared.out);
                counted = clients.worked(keyspace);
            } else if checked != Checked::Free
                || answer_stand_in(at, &self.raft, read, is_served, is_early, clients)
            {
                waits_since = (checked == Checked::Waits).then_some(since_tick);
            } else if spec.is_write() {
                waits_since = answer_write(keyspace, read, clients);
                returning.extend(waits_since.map(|tick| (to.conn, tick)));
            } else if is_early || progress == PauseProgress::Waiting {
                waits_since = Some(since_tick);
            } else if progress == PauseProgress::TimedOut {
                (clients.front).answer(to, |out| validation::reply(keyspace, args, false, out));
            } else if queries_usage(spec) {
                let front = &mut clients.front;
                (self.evictor).reply_usage(keyspace, read, front, env, &shared.eviction);
            } else {
                waits_since = clients.answer_read(read, keyspace, env);
                has_more |= waits_since.is_some();
            }
            if waits_since.is_none() {
                counted = at.count(read, counted, clients, meter);
                if let Some(PauseRequest::Read { token }) = pause {
                    (self.write_pause).release(token, &mut self.loans, env.now_tick);
                }
            }
            let has_time = clients.spent(keyspace) - spent_before < units;
            has_more |= !has_time;
            Attempt {
                waits_since,
                has_time,
            }
        };
        let is_left = (self.requests.reads).run_ready(state.applied(), keyspace, run);
        shared.budget.read_units = units.saturating_sub(clients.spent(keyspace) - spent_before);
        self.give_back_reads_of(returning, &mut clients.front);
        // A read blocked by a lock or an expiry needs no extra iteration: applying the next entry retries it.
        shared.out.more_to_do |= is_left && has_more;
    }

    /// Hands these connections' reads back to be routed again. Each tick says when the reads began to wait.
    fn give_back_reads_of(&mut self, connections: Vec<(ConnId, u64)>, front: &mut Front) {
        for (conn, since_tick) in connections {
            let give_back = |to, spec, args: Args<'_>| front.give_back(to, spec, args, since_tick);
            self.requests.reads.take_of(conn, give_back);
        }
    }
}

impl<'a> Reading<'a> {
    fn new(raft: &Consensus, state: &'a Shard, env: &'a Env, peers: &'a Peers) -> Self {
        Self {
            group: raft.group(),
            is_primary: raft.is_leader(),
            state,
            env,
            peers,
        }
    }

    /// Returns whether this shard owns the slots of the command's keys. Always true for a write such as
    /// `RPOP` that is run as a read because its key seems empty, since such a write does its own slot check.
    fn serves(&self, spec: &'static Spec, args: Args<'_>) -> bool {
        self.state.slot_not_served(spec, args).is_none() || spec.is_write() && spec.waits.is_none()
    }

    /// Shows the front end this replica, which a ReadIndex round has just proved current.
    fn confirm(
        self,
        to: ReplyTo,
        is_clock_late: bool,
        clients: &mut Clients,
        meter: &mut Meter,
        out: &mut Outbox,
    ) {
        let (keyspace, reader) = (
            self.state.keyspace(),
            Reader::of(to.origin, self.is_primary),
        );
        let replica = speculation::Replica {
            group: self.group,
            keyspace,
            applied: self.state.applied(),
            is_primary: self.is_primary,
            is_away: false,
            expiry_of_view: None,
        };
        let mut count = |spec: &Spec, args: Args<'_>, units| {
            out.counters.count_request(false);
            meter.count_read((self.group, keyspace), reader, spec, args, units);
        };
        (clients.front).confirm(to, replica, (!is_clock_late).then_some(&mut count));
    }

    /// Adds a finished read's work to its slots' load. `counted` is the value of the work counter before the
    /// read. Returns its value now.
    #[inline]
    fn count(self, read: ReadyRead<'_>, counted: u64, clients: &Clients, meter: &mut Meter) -> u64 {
        let (keyspace, reader) = (
            self.state.keyspace(),
            Reader::of(read.to.origin, self.is_primary),
        );
        let (position, worked) = ((self.group, keyspace), clients.worked(keyspace));
        meter.count_read(position, reader, read.spec, read.args, worked - counted);
        worked
    }
}

/// Answers a write such as `RPOP` or `BLPOP` without logging it, if there is still nothing to pop. Otherwise
/// it hands the write back to be resubmitted. For a cluster client it returns `since_tick` instead, so that
/// the caller can hand back the write together with the connection's later reads.
fn answer_write(keyspace: &Keyspace, read: ReadyRead<'_>, clients: &mut Clients) -> Option<u64> {
    let (to, spec, args, since_tick) = (read.to, read.spec, read.args, read.since_tick);
    let (front, blocked) = (&mut clients.front, Blocked { spec, args });
    match Poll::at_primary(spec, args) {
        Some(poll)
            if poll.finds_nothing(keyspace) || keyspace.has_planted(bugs::POLL_UNCONFIRMED) =>
        {
            front.answer(to, |replies| poll.reply(keyspace, replies));
        }
        None if blocked.finds_nothing(keyspace) => front.answer(to, |replies| replies.null_array()),
        _ if to.origin == Origin::Client && !keyspace.has_planted(bugs::READ_OVERTAKES_POLL) => {
            return Some(since_tick);
        }
        _ => front.give_back(to, spec, args, since_tick),
    }
    None
}

/// Returns whether a key has expired by wall time while the shard's clock is well behind. That clock is the
/// timestamp of the last applied entry.
#[inline]
fn is_clock_late(keyspace: &Keyspace, now: UnixMillis) -> bool {
    now - keyspace.clock() > EXPIRY_LATE_MS_MAX
        && (keyspace.next_expiry()).is_some_and(|expiry| expiry < now)
}

#[inline]
fn pause_in(read: ReadyRead<'_>) -> Option<PauseRequest> {
    (read.spec.keys == Keys::None).then(|| PauseRequest::of(read.spec, read.args))?
}

#[inline]
fn is_slow(spec: &Spec) -> bool {
    !spec.flags.has(Flags::FAST) && spec.is_read()
}

/// Returns whether a read would show a key or field that had already expired when the read arrived. This can
/// happen because a shard's clock advances only with the timestamps of log entries, and the next entry may be
/// waiting for a slow fsync.
#[cold]
fn shows_expired(
    keyspace: &Keyspace,
    spec: &Spec,
    args: Args<'_>,
    now: UnixMillis,
    since_tick: u64,
    env: &Env,
) -> bool {
    let waited_ms = env.now_tick.saturating_sub(since_tick) * env.config.tick_ms;
    let expiries = keys_of(spec, args).filter_map(|name| keyspace.next_expiry_of(name));
    // A search may return any key, so for a search use the earliest expiry time in the shard.
    let of_any = keyspace
        .next_expiry()
        .filter(|_| kvorum_kv::search::is_shard_search(spec));
    expiries
        .chain(of_any.map(|first| first.max(keyspace.clock())))
        .any(|expiry| {
            let late_ms = now.get().saturating_sub(expiry.get());
            late_ms > EXPIRY_LATE_MS_MAX + waited_ms && late_ms <= EXPIRY_WAIT_MS_MAX
        })
}

/// Answers a read that only stands in for a query or a refusal, or gives back one that the shard does
/// not serve. Returns false for any other read. `is_early` says that the shard's clock must advance first.
#[inline]
fn answer_stand_in(
    at: Reading<'_>,
    raft: &Raft,
    read: ReadyRead<'_>,
    is_served: bool,
    is_early: bool,
    clients: &mut Clients,
) -> bool {
    let (to, spec, args, keyspace) = (read.to, read.spec, read.args, at.state.keyspace());
    let is_refusal = std::ptr::eq(spec, &raw const REFUSAL);
    if matches!(spec.run, Run::Node(_)) {
        answer_front_end(at, raft, read, &mut clients.front);
    } else if std::ptr::eq(spec, &raw const PROBE) && !is_early {
        clients.front.answer_probe(to, keyspace);
    } else if is_refusal && args.get(1) == keyspace.level().to_le_bytes() {
        clients.front.refuse(to, RequestRefusal::error(args.get(0)));
    } else if is_refusal || !is_served {
        clients.front.give_back(to, spec, args, read.since_tick);
    } else {
        return false;
    }
    true
}

/// Answers the internal commands `KVORUM.LINK FEED` (for client tracking) and `COPIES` (for `WAIT`).
fn answer_front_end(at: Reading<'_>, raft: &Raft, read: ReadyRead<'_>, front: &mut Front) {
    match read.args.len() {
        3 => front.subscribe_to_feed(read.to, at.group, raft.term(), at.state.served()),
        _ => reply_copies(at, raft, read, front),
    }
}

/// Answers `KVORUM.LINK COPIES` (for `WAIT`) with the slots, the group, a log index, and the number of
/// replicas that have synced that index. If the request names this group, its index is used. Otherwise the
/// commit index is.
fn reply_copies(at: Reading<'_>, raft: &Raft, read: ReadyRead<'_>, front: &mut Front) {
    let (group, state) = (at.group, at.state);
    let asked = number_at(read.args, 4).filter(|_| number_at(read.args, 3) == Some(group.0));
    let index = asked.map_or(raft.commit(), Index);
    let peers = raft.status().peers;
    let ends = peers
        .iter()
        .filter(|peer| peer.id != raft.id())
        .map(|peer| peer.matched)
        .chain([raft.persisted_index()]);
    front.answer(read.to, |replies| {
        replies.array(4);
        put_slots(state.served(), replies);
        for number in [
            group.0,
            index.0,
            ends.filter(|end| *end >= index).count() as u64,
        ] {
            replies.integer(number as i64);
        }
    });
}
