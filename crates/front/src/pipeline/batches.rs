//! Writes for one shard: each turn, the runs of all due clients leave as one [batch](kvorum_kv::batch).
//!
//! A batch is one sub-request, with one admission and one receipt. A member that has stopped goes alone next,
//! and then waits for its key or gets its error like any request. So do the first members of a refused batch.
//!
//! A shard cannot refuse what it has logged, however long that takes to apply. So a [`Window`] for each shard
//! keeps the runs here that it would not answer within about a second.
//!
//! A hot key that shared bursts use is locked nearly all the time, so each write of it would stop. Such
//! writes therefore join those bursts, although they need only one shard.

use std::collections::BTreeMap;

use kvorum_kv::batch::answer::{Answer, Results};
use kvorum_kv::batch::{BATCH, Builder};
use kvorum_kv::burst::Role;
use kvorum_kv::{Feature, Refusal};
use kvorum_resp::replay_stored;

use super::Pipelines;
use super::queue::{Flight, Member};
use super::queues::QueueId;
use super::runs::Runs;
use super::window::{Decay, Window, take_waiters};
use crate::backend::Shard;
use crate::bugs;
use crate::context::{Context, own_call_of};
use crate::dispatch::table::{Owner, SubRequest};
use crate::env::Env;
use crate::limits::{
    BATCH_WINDOW_COST_MIN, BATCH_WINDOW_TICKS, BURST_COST_MAX, PUBLISHING_PAUSE_TICKS, RUN_COST,
    SHARING_PAUSE_TICKS, SMALL_READ_BYTES, STOPPED_KEYS_MAX, STOPPED_KEYS_TICKS,
};
use crate::outcome::{Outcome, Reason};

const REPLY_LOST: Outcome<'_> = Outcome::Unknown(
    b"UNKNOWN it may or may not have happened: its reply was lost, and was too long for its shard to keep",
);

#[derive(Default, Debug)]
pub(super) struct Batches {
    pub(super) runs: Runs,
    /// One with batches in flight is never removed.
    windows: BTreeMap<Shard, Window>,
    /// The window of each batch in flight, its cost there, and the clock's tick when it was sent.
    shares: BTreeMap<u64, (Shard, usize, u64)>,
    /// No batch is sent before this tick, since a node has refused one for a lasting reason.
    paused_until_tick: u64,
    /// Scripts stay out of batches until this tick. One that has stopped probably needs the keys of other
    /// shards each time, and one that publishes delays the replies of its whole batch.
    scripts_paused_until_tick: u64,
    pub(super) stopped_keys: StoppedKeys,
}

/// The keys of the members that have lately stopped, each with the tick at which it is forgotten.
#[derive(Default, Debug)]
pub(super) struct StoppedKeys(BTreeMap<Vec<u8>, u64>);

impl StoppedKeys {
    fn note(&mut self, member: &Member, env: &Env) {
        for name in member.keys().take(STOPPED_KEYS_MAX) {
            if self.0.len() < STOPPED_KEYS_MAX {
                self.0
                    .insert(name.to_vec(), env.now_tick + STOPPED_KEYS_TICKS);
            }
        }
    }

    fn tick(&mut self, env: &Env) {
        self.0.retain(|_, until_tick| env.now_tick < *until_tick);
    }

    #[inline]
    pub(super) fn has_any<'a>(&self, mut keys: impl Iterator<Item = &'a [u8]>) -> bool {
        !self.0.is_empty() && keys.any(|name| self.0.contains_key(name))
    }
}

/// Which commands may join a batch now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Batched {
    None,
    AllButScripts,
    All,
}

impl Batches {
    pub(super) fn batched(&self, env: &Env) -> Batched {
        let is_on =
            Feature::Batches.is_on_at(env.level) || env.config.planted.has(bugs::BATCH_ABOVE_LEVEL);
        if !is_on || env.now_tick < self.paused_until_tick {
            Batched::None
        } else if env.now_tick < self.scripts_paused_until_tick {
            Batched::AllButScripts
        } else {
            Batched::All
        }
    }

    /// Returns a shard that has due runs and room for them.
    pub(super) fn due_shard(&self) -> Option<Shard> {
        let mut shards = self.runs.due.keys().copied();
        shards.find(|shard| self.windows.get(shard).is_none_or(Window::has_room))
    }

    pub(super) fn take_waiters(
        &mut self,
        is_meant: impl Fn(QueueId, &Window) -> bool,
    ) -> Vec<QueueId> {
        take_waiters(&mut self.runs.due, &self.windows, is_meant)
    }

    pub(super) fn tick(&mut self, env: &Env, decay: Decay) {
        self.stopped_keys.tick(env);
        (self.windows).retain(|_, window| window.tick(BATCH_WINDOW_TICKS, decay));
    }

    /// Returns the queues of a batch that has ended, and frees its share of the window.
    fn end(&mut self, number: u64, outcome: &Outcome<'_>, env: &Env) -> Vec<QueueId> {
        let (shard, cost, sent_tick) = self.shares.remove(&number).expect("a batch that was sent");
        let window = self.windows.get_mut(&shard).expect("a window in use");
        // A slow batch counts only in part. Otherwise each would be followed by a larger and slower one.
        let ticks = env.clock_tick().saturating_sub(sent_tick) as usize;
        let timely = (cost * BATCH_WINDOW_TICKS).div_ceil(ticks.max(BATCH_WINDOW_TICKS));
        window.ended(cost - timely, None);
        window.ended(
            timely,
            matches!(outcome, Outcome::Done(_)).then(|| env.deadline_tick()),
        );
        self.runs.end(number)
    }

    fn pause_scripts(&mut self, env: &Env, ticks: u64) {
        self.scripts_paused_until_tick = self.scripts_paused_until_tick.max(env.now_tick + ticks);
    }
}

impl Pipelines {
    pub(super) fn send_batches(&mut self, cx: &mut Context) {
        while let Some(shard) = self.batches.due_shard() {
            let mut due = self.batches.runs.due.remove(&shard).unwrap_or_default();
            let count = self.send_batch(cx, shard, &due);
            if count < due.len() {
                due.drain(..count);
                self.batches.runs.due.insert(shard, due);
            }
        }
    }

    /// Sends as many of the due runs as fit one batch and the window. Returns their number.
    fn send_batch(&mut self, cx: &mut Context, shard: Shard, due: &[QueueId]) -> usize {
        let mut window = *(self.batches.windows.entry(shard))
            .or_insert_with(|| Window::new(BATCH_WINDOW_COST_MIN, cx.env.deadline_tick()));
        let slot = (cx.env.ranges).slot_of(self.queues[due[0]].members[0].first_key());
        let (mut builder, mut ids) = (Builder::new(slot), Vec::with_capacity(due.len()));
        let (mut count, mut cost, mut deadline_tick) = (0, 0, 0);
        while builder.bytes() < BURST_COST_MAX
            && cost < window.room()
            && let Some(&id) = due.get(count)
        {
            count += 1;
            // The client may have left while it waited for room. Its pop would then lose an element.
            let has_left = || {
                cx.clients
                    .get(id.0)
                    .is_none_or(|client| client.is_half_closed)
            };
            if self.queues[id].has_tentative && has_left() {
                self.hand_back(cx, id);
            } else if self.add_run(cx, id, &mut builder) {
                self.queues.renew(cx, id, &window);
                deadline_tick = deadline_tick.max(self.flight_deadline(cx, id));
                ids.push(id);
                cost = builder.bytes() + ids.len() * RUN_COST;
            } else {
                self.queues.end_flight(id);
            }
        }
        if ids.is_empty() {
            return count;
        }
        cx.env.counters.batches += 1;
        let number = self.batches.runs.begin(ids);
        window.sent(cost);
        self.batches.windows.insert(shard, window);
        self.batches
            .shares
            .insert(number, (shard, cost, cx.env.clock_tick()));
        let (call, owner) = (own_call_of(&BATCH, deadline_tick), Owner::Batch(number));
        cx.send_request(SubRequest::new(&call, builder.into_request(), slot, owner));
        count
    }

    /// Encodes a queue's flight, as far as the batch has room. A command with wrong arguments gets its error
    /// here, since it has no effect wherever it stands. Returns false if no command is left.
    fn add_run(&mut self, cx: &mut Context, id: QueueId, builder: &mut Builder) -> bool {
        let queue = &mut self.queues[id];
        let (mut left, mut count, before) = (queue.in_flight(), 0, builder.bytes());
        let mut wrong: Vec<(Member, Refusal)> = Vec::new();
        while left > 0 && builder.bytes() < BURST_COST_MAX {
            let Member {
                spec, args, role, ..
            } = &queue.members[count];
            match role.map_or(Ok(()), |role| builder.push(spec, args.as_args(), role)) {
                Ok(()) => count += 1,
                Err(refusal) => wrong.extend(queue.members.remove(count).zip(Some(refusal))),
            }
            left -= 1;
        }
        builder.end_run();
        queue.flight = Flight::Burst(count);
        for (member, refusal) in wrong {
            self.answer_member(cx, &member, |replies| replies.error_bytes(refusal.text()));
        }
        builder.bytes() > before
    }

    pub(crate) fn batch_answered(&mut self, cx: &mut Context, number: u64, outcome: &Outcome<'_>) {
        let ids = self.batches.end(number, outcome, &cx.env);
        if cx.clients.stamps.is_on() {
            for member in ids.iter().flat_map(|id| self.queues[*id].burst()) {
                cx.stamp_keys(member.spec, member.args.as_args());
            }
        }
        let Some(mut answers) = outcome.value().ok().and_then(Results::parse) else {
            if outcome.reason() == Some(&Reason::Final) {
                self.batches.paused_until_tick = cx.env.now_tick + SHARING_PAUSE_TICKS;
            }
            return ids
                .into_iter()
                .for_each(|id| self.dissolve(cx, id, outcome));
        };
        if answers.has_published {
            self.batches.pause_scripts(&cx.env, PUBLISHING_PAUSE_TICKS);
        }
        for id in ids {
            let mut own = answers.by_ref().take(self.queues[id].burst().count());
            let mut stopped = None;
            let cut = self.answer_burst(cx, id, |cx, member| {
                let answer = own.next()?;
                stopped = member.role.filter(|_| answer == Answer::Stopped);
                reply(cx, member, answer)
            });
            own.for_each(drop);
            cx.env.counters.stopped_runs += u64::from(stopped.is_some());
            if stopped == Some(Role::Finding) {
                self.batches.pause_scripts(&cx.env, SHARING_PAUSE_TICKS);
            } else if stopped.is_some() {
                let mut members = self.queues[id].members.iter();
                let member = members.find(|member| member.role.is_some());
                if let Some(member) = member.filter(|member| !member.spec.is_blocking_pop()) {
                    self.batches.stopped_keys.note(member, &cx.env);
                }
            }
            if stopped.is_some() && cut != Some(0) {
                self.note_progress(cx, id, cut);
            }
            self.go_on(cx, id, if stopped.is_some() { Some(0) } else { cut });
        }
    }
}

/// Gives a member's client its reply. Returns `None` if the member must be sent again.
#[inline]
fn reply(cx: &mut Context, member: &Member, answer: Answer<'_>) -> Option<()> {
    let (clients, request_id) = (&mut cx.clients, member.request_id);
    match answer {
        // A long reply is shared with the buffer that it came in, unless it comes from a receipt.
        Answer::Plain(reply)
            if reply.len() > SMALL_READ_BYTES
                && (clients.memory.passing.as_ptr_range()).contains(&reply.as_ptr()) =>
        {
            let reply = clients.memory.passing.slice_ref(reply);
            clients.reply(request_id, |replies| replies.adopt(&reply, reply.len()));
        }
        Answer::Plain(reply) => clients.reply(request_id, |replies| replies.encoded(reply)),
        Answer::Stored(stored) => clients.reply(request_id, |replies| {
            if replay_stored(stored, replies).is_err() {
                REPLY_LOST.write_reply(replies);
            }
        }),
        Answer::Lost if member.spec.is_write() => clients.conclude(request_id, &REPLY_LOST),
        Answer::Lost | Answer::Stopped => return None,
    }
    Some(())
}
