//! How requests end other than at apply: reads are run or given back, and what waited too long is refused.

use kvorum_base::UnixMillis;
use kvorum_front::{Outcome, Rejection, ReplyTo};
use kvorum_kv::spec::Flags;
use kvorum_kv::{Blocked, Keyspace, LOOK, REFUSAL, Rule, Run, Spec, asks_for_usage, keys_of};
use kvorum_resp::Args;

use super::Group;
use super::reads::{Attempt, By};
use crate::backend::questions::answer_link;
use crate::backend::reach::rejection_for_level;
use crate::backend::{Clients, Notices};
use crate::limits::{EXPIRY_LATE_MS_MAX, EXPIRY_WAIT_MS_MAX};
use crate::shared::Shared;
use crate::status::Counters;
use crate::transactions::reads::{Checked, Reading};

const UNREAD: Rejection =
    Rejection::unavailable("CLUSTERDOWN no majority of this shard answers; nothing was read");
const UNKNOWN: &str = "UNKNOWN the write was sent to the replicas and not confirmed in time; it may or may \
    not have happened, now or later";

impl Group {
    /// Asks for a number for the gathered reads, if it is time.
    pub(super) fn ask_for_reads(&mut self, shared: &mut Shared) {
        if !self.reads.round_due(shared.now()) {
            return;
        }
        if self.reads.round_waits(shared.counters.turns) {
            shared.budget.more_to_do = true;
            return;
        }
        if self.follows(shared.config.node) {
            return self.ask_for_read_index(shared);
        }
        match self.leading().then(|| self.raft.read()) {
            Some(Ok(number)) => self.reads.asked(By::Majority, number, shared.now()),
            Some(Err(_)) | None => self.void_reads(&mut shared.notices),
        }
    }

    /// Reads that cannot be confirmed here go back to admission: they changed nothing.
    pub(super) fn void_reads(&mut self, notices: &mut Notices) {
        self.reads.void(|reply_to, spec, args, since_tick| {
            notices.give_back(reply_to, spec, args, since_tick);
        });
    }

    pub(super) fn run_reads(&mut self, shared: &mut Shared, clients: &mut Clients) {
        let Some((_, queue)) = self.executor.here() else {
            return;
        };
        if !self.reads.has_confirmed() {
            return queue.forget_read();
        }
        if shared.budget.read_units == 0 {
            shared.budget.more_to_do = true;
            return;
        }
        let now = self.entry_clock(shared.now_tick, &shared.clocks);
        let Some((shard, _)) = self.executor.here() else {
            return;
        };
        let keyspace = shard.keyspace_mut();
        // How much time to live is left is told by the time since the clock was logged, too.
        let since_clock_ms = now.get().saturating_sub(keyspace.clock().get());
        keyspace.set_since_clock(since_clock_ms);
        keyspace.note_calls(clients.front.wants_calls());
        self.run_ready_reads((now, since_clock_ms), shared, clients);
        if let Some((shard, _)) = self.executor.here() {
            // A feed may have begun, and a long step may be next.
            (shard.keyspace_mut()).list_changes(clients.front.has_feed(self.id));
        }
    }

    fn run_ready_reads(
        &mut self,
        (now, since_clock_ms): (UnixMillis, u64),
        shared: &mut Shared,
        clients: &mut Clients,
    ) {
        let Some((state, queue)) = self.executor.here() else {
            return;
        };
        let keyspace = state.keyspace();
        let spent_before = clients.spent(keyspace);
        let at = Reading {
            group: self.id,
            is_primary: self.raft.is_leader(),
            state,
        };
        let is_clock_late = since_clock_ms > EXPIRY_LATE_MS_MAX
            && (keyspace.next_deadline()).is_some_and(|deadline| deadline < now);
        let mut has_more = false;
        let time = (shared.now_tick, shared.deadline_ticks());
        let run = |(to, since_tick): (ReplyTo, u64), spec: &'static Spec, args: Args<'_>| {
            let (mut waits_since, is_served) = (None, state.slot_not_served(spec, args).is_none());
            let is_early = is_clock_late
                && spec.is_read()
                && shows_ended(keyspace, (spec, args), now, since_tick, shared);
            // The check itself answers a read that runs as a step.
            let is_held = is_early
                || !spec.flags.has(Flags::FAST)
                    && spec.is_read()
                    && clients.holds_back((to, since_tick), time);
            let checked = match is_served && !is_held {
                true => self.transactions.check_read(
                    at,
                    (to, since_tick),
                    (spec, args),
                    (shared, clients, queue),
                ),
                false => Checked::Free,
            };
            let is_refusal = std::ptr::eq(spec, &raw const REFUSAL);
            if checked != Checked::Free {
                waits_since = (checked == Checked::Waits).then_some(since_tick);
            } else if matches!(spec.run, Run::Node(_)) {
                answer_link(at, &self.raft, (to, args), &mut clients.front);
            } else if std::ptr::eq(spec, &raw const LOOK) && !is_early {
                clients.front.answer_look(to, keyspace);
            } else if is_refusal && !keyspace.follows(Rule::Loans) {
                clients.front.refuse(to, rejection_for_level(args));
            } else if is_refusal || !is_served {
                clients.front.give_back(to, spec, args, since_tick);
            } else if spec.is_write() {
                answer_try(keyspace, (to, since_tick), (spec, args), clients);
            } else if is_early {
                waits_since = Some(since_tick);
            } else if asks_for_usage(spec) {
                shared.tell_usage(keyspace, &self.evicting, (to, spec, args), clients);
            } else {
                waits_since = clients.answer_read((to, since_tick), keyspace, (spec, args), time);
                has_more |= waits_since.is_some();
            }
            let has_time = clients.spent(keyspace) - spent_before < shared.budget.read_units;
            has_more |= !has_time;
            Attempt {
                waits_since,
                has_time,
            }
        };
        let is_left = self.reads.run_ready(state.applied(), keyspace, run);
        let spent = clients.spent(keyspace) - spent_before;
        shared.budget.read_units = shared.budget.read_units.saturating_sub(spent);
        // A read that waits for a lock or for the clock needs no further turn: an entry brings one.
        shared.budget.more_to_do |= is_left && has_more;
    }

    /// Answers what has waited too long: a write that was proposed may have happened, a read has not.
    pub(super) fn refuse_overdue(&mut self, shared: &mut Shared) {
        (self.transactions.requests).refuse_overdue(
            (shared.now_tick, shared.paused_ticks),
            |to, why| {
                shared.notices.refuse(to, why);
            },
        );
        let Some(tick) = shared.now_tick.checked_sub(shared.deadline_ticks()) else {
            return;
        };
        let unknown = self.batches.take_overdue(tick);
        self.answer_unknown(&unknown, &mut shared.notices, &mut shared.counters);
        for read in self.reads.take_overdue(tick) {
            shared.notices.refuse(read, UNREAD);
        }
        let is_stuck = !self.leading() || self.executor.applied_tick() <= tick;
        if is_stuck && self.batches.open_since().is_some_and(|since| since <= tick) {
            self.refuse_unproposed(&shared.config, &mut shared.notices, &mut shared.counters);
        }
    }

    /// Tells these clients that nobody knows whether their writes happened.
    pub(crate) fn answer_unknown(
        &self,
        waiting: &[ReplyTo],
        notices: &mut Notices,
        counters: &mut Counters,
    ) {
        for write in waiting.iter().filter(|to| to.is_awaited()) {
            counters.unknown += u64::from(!write.is_read);
            notices.refuse(
                *write,
                if write.is_read {
                    UNREAD.into()
                } else {
                    Outcome::Unknown(UNKNOWN.as_bytes())
                },
            );
        }
    }

    /// Whether a client waits for anything here.
    pub(crate) fn is_busy(&self) -> bool {
        self.batches.somebody_waits()
            || !self.reads.is_idle()
            || !self.transactions.requests.is_empty()
    }

    /// It is being deleted: whoever waits here is answered or tries elsewhere.
    pub(crate) fn dismiss(&mut self, shared: &mut Shared) {
        self.refuse_waiting(shared);
        let unknown = self.batches.take_all_pending();
        self.answer_unknown(&unknown, &mut shared.notices, &mut shared.counters);
        self.refuse_unproposed(&shared.config, &mut shared.notices, &mut shared.counters);
        self.void_reads(&mut shared.notices);
        for read in self.reads.take_overdue(u64::MAX) {
            shared.notices.refuse(read, UNREAD);
        }
        shared.topology.primaries.remove(&self.id);
        shared.notices.groups_changed = true;
    }
}

/// Ends the try of a blocked client's write. If there is something for it, it must go through the log.
fn answer_try(
    keyspace: &Keyspace,
    (to, since_tick): (ReplyTo, u64),
    (spec, args): (&'static Spec, Args<'_>),
    clients: &mut Clients,
) {
    let blocked = Blocked { spec, args };
    if blocked.finds_nothing(keyspace) {
        blocked.note_poll(keyspace);
        clients.front.answer(to, |replies| replies.null_array());
    } else {
        clients.front.give_back(to, spec, args, since_tick);
    }
}

/// Whether a read would show a key or field whose deadline had passed when the read came. Only the logged
/// clock ends it, and the entry that says the time takes a commit: as long as the slowest sync.
#[cold]
fn shows_ended(
    keyspace: &Keyspace,
    (spec, args): (&Spec, Args<'_>),
    now: UnixMillis,
    since_tick: u64,
    shared: &Shared,
) -> bool {
    let waited_ms = shared.now_tick.saturating_sub(since_tick) * shared.config.tick_ms;
    let mut deadlines = keys_of(spec, args).filter_map(|name| keyspace.next_deadline_of(name));
    deadlines.any(|deadline| {
        let late_ms = now.get().saturating_sub(deadline.get());
        late_ms > EXPIRY_LATE_MS_MAX + waited_ms && late_ms <= EXPIRY_WAIT_MS_MAX
    })
}
