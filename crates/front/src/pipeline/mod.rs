//! Pipelines of one-Redis clients: their commands take effect in order, and share commits.
//!
//! A connection's commands on keys wait in a *queue*, as its *members*. A queue has one *flight* at a time:
//! its first commands as a run of a [batch](kvorum_kv::batch) or as a [burst](kvorum_kv::burst), or the first
//! command alone. That is the only rule of order.
//!
//! Mostly a connection has one queue. With `pipeline-order key` it has one for each shard. A command over
//! several slots then waits until those are empty.
//!
//! A burst is tried once. If it did not happen, the first command goes alone, and waits for its shard or gets
//! its error like any request. Then the bursts grow again. So no limit or error of a burst reaches a client.
//!
//! - [`queue`], [`queues`]: the state; [`plan`]: what a queue sends next;
//! - [`batches`], [`read_batches`]: writes for one shard, and reads at its replica in this process;
//!   [`runs`]: what they share; [`tentative`]: blocking pops and counts in them;
//! - [`logged`]: other bursts through a log; [`epochs`], [`homes`]: where;
//! - [`lone`]: writes over shards outside those bursts; [`window`]: how much of each kind at a time;
//! - [`reads`]: other reads; [`split`]: the parts of a burst by shard;
//! - [`speculation`]: scripts, transactions and polls that might only read, and reads that combine shards.
//!
//! A cluster client's commands form no bursts. They share commits in the primary's batch anyway, each needs
//! its own redirect, and a burst would cost them about a tenth of their rate.

mod batches;
mod epochs;
mod homes;
mod logged;
mod lone;
mod plan;
pub(crate) mod queue;
mod queues;
pub(crate) mod read_batches;
mod reads;
mod runs;
pub(crate) mod speculation;
mod split;
pub(crate) mod tentative;
mod window;

use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{ConnId, Slot};
use kvorum_kv::burst::Role;
use kvorum_kv::{keys_of, names_all_keys, slot_of_keys};
use kvorum_resp::{Args, Outcome as ReplyKind, Reason, Replies};

use crate::backend::Shard;
use crate::backend::local::Groups;
use crate::bugs;
use crate::connection::client::Client;
use crate::context::Context;
use crate::env::Env;
use crate::event::PortMode;
use crate::limits::{
    ABANDONED_TICKS, DEADLINE_CHECK_TICKS, MEMBER_COST_MAX, STALLED_GRACE_DIVISOR,
};
use crate::outcome::{RequestRefusal, SYNTAX};
use crate::request::{Call, Cause, Ran, RequestId};
use crate::settings::{PIPELINE_ORDERS, Setting};
use batches::Batches;
use logged::Bursts;
use plan::{Plan, PlanHints, Sharing};
use queue::{Flight, Member, Queue, cost_of};
use queues::{QueueId, Queues, Scope};
use read_batches::ReadBatches;
use reads::Readings;
use speculation::long::LongSpeculation;
use speculation::{Eligibility, Speculations};
use tentative::is_tentative;
use window::{Decay, Window};

const LATE: RequestRefusal = RequestRefusal::unavailable(
    "TRYAGAIN an earlier command of this connection was not answered in time; nothing was done",
);
const BUSY: RequestRefusal = RequestRefusal::unavailable(
    "TRYAGAIN the shard has not answered earlier requests in time; nothing was done",
);
const ABANDONED: RequestRefusal = RequestRefusal::unavailable(
    "TRYAGAIN the cluster is busy, and this connection has closed its sending side; nothing was done",
);

#[derive(Default, Debug)]
pub(crate) struct Pipelines {
    queues: Queues,
    batches: Batches,
    bursts: Bursts,
    contention: homes::Contention,
    lone_writes: lone::LoneWrites,
    read_batches: ReadBatches,
    readings: Readings,
    speculations: Speculations,
    /// The clock at the last decay of the windows.
    decayed_at: u64,
}

/// Returns true if all of a client's pipelined commands must run in order, not just those on the same key.
pub(crate) fn keeps_order(env: &Env, client: &Client) -> bool {
    let by_setting = || env.tuning.get(Setting::PipelineOrder) == Some(1);
    let keeps_order =
        client.profile.mode == PortMode::Redis && !client.orders_by_key.unwrap_or_else(by_setting);
    keeps_order && !env.config.planted.has(bugs::PIPELINE_UNORDERED)
}

impl Pipelines {
    /// Appends a command on keys, or a PUBLISH, to its connection's pipeline queue.
    pub(crate) fn join(
        &mut self,
        cx: &mut Context,
        call: &Call<'_>,
        has_messages: bool,
        groups: &dyn Groups,
    ) -> Ran {
        let Call {
            request_id,
            spec,
            args,
            deadline_tick,
            ..
        } = *call;
        // Do not batch a NOLOOP tracking client's write: shards cannot tell who made a change within a batch.
        let needs_author = spec.is_write()
            && cx.clients[request_id.conn]
                .tracker
                .as_ref()
                .is_some_and(|tracker| tracker.options.has_no_loop);
        let may_share = !needs_author && cost_of(spec, args) <= MEMBER_COST_MAX;
        let role = match spec.all_keys {
            None => Role::of(spec, args).filter(|_| may_share),
            Some(_) => may_share.then_some(Role::Read),
        };
        let scope = self.scope_for(cx, call, role.is_some(), groups)?;
        let member = Member {
            request_id,
            spec,
            args: self.queues.keep(args),
            role,
            eligibility: match is_tentative(spec) {
                true => Eligibility::None,
                false => Eligibility::of(call, role),
            },
            learnt: None,
            has_messages,
            deadline_tick,
        };
        let client = &mut cx.clients[request_id.conn];
        client.request_bytes += member.memory_bytes();
        self.queues
            .push(scope, member, client.connection.version(request_id.seq));
        Ok(())
    }

    fn scope_for(
        &mut self,
        cx: &Context,
        call: &Call<'_>,
        fits_burst: bool,
        groups: &dyn Groups,
    ) -> Result<Scope, Cause> {
        let (conn, has_main) = (
            call.request_id.conn,
            self.has_main_queue(call.request_id.conn),
        );
        let slot = (!keeps_order(&cx.env, &cx.clients[conn]))
            .then(|| only_slot(&cx.env, call))
            .flatten();
        if has_main && self.queues[(conn, Scope::Main)].takes(slot.is_some(), fits_burst) {
            return Ok(Scope::Main);
        }
        if !(slot.is_some() && self.queues.has_by_key(conn)) {
            cx.clients.after_earlier(call.request_id)?;
        }
        let Some(slot) = slot else {
            return Ok(Scope::Main);
        };
        let name = keys_of(call.spec, call.args).next().unwrap_or_default();
        let scope = match fits_burst && !cx.env.ranges.is_ordered(name) {
            true => Scope::Shard(shard_of(cx, name, groups)),
            false => Scope::Slot(slot),
        };
        Ok(self.queues.assign(conn, slot, scope))
    }

    /// Sends a batch from each idle queue. Returns early with any command that cannot be batched.
    pub(crate) fn send_bursts(&mut self, cx: &mut Context, groups: &dyn Groups) -> Option<Member> {
        let mut hints = PlanHints {
            batched: self.batches.batched(&cx.env),
            batches_long_reads: self.read_batches.takes_long_reads(&cx.env),
            readable: None,
            shares_scripts: self.bursts.shares_scripts(&cx.env),
            was_all_led: self.bursts.was_all_led(&cx.env),
            in_use: [Sharing::Epoch, Sharing::Commands, Sharing::Scripts]
                .map(|kind| self.bursts.is_needed(kind, &cx.env).then_some(kind)),
        };
        self.pass_shares_on(cx);
        while let Some(id) = self.queues.next_due() {
            self.refuse_stalled(cx, id, groups);
            let Some(mut queue) = self.queues.get(id) else {
                continue;
            };
            let mut must_borrow = false;
            if queue.has_candidates {
                if self.maybe_speculate(cx, id, groups) {
                    continue;
                }
                let own = &mut self.queues[id];
                must_borrow = own.members[0].must_borrow(cx, groups) && own.window > 0;
                queue = own;
            }
            let has_tentative = queue.has_tentative;
            let (stopped, contention) = (&self.batches.stopped_keys, &self.contention);
            match plan::next(queue, cx, groups, hints, stopped, contention) {
                Plan::Run(count, shard) => {
                    self.batches.runs.join(&mut self.queues, id, count, shard);
                }
                Plan::ReadRun(count, shard) => {
                    hints.readable = Some(shard);
                    self.join_read_batch(cx, id, count, shard);
                }
                _ if has_tentative => self.hand_back(cx, id),
                Plan::Alone(_) if self.waits_alone(cx, id, 1, groups) => {}
                Plan::Logged(count, None) if self.waits_alone(cx, id, count, groups) => {}
                Plan::Alone(_) if must_borrow || self.joins_rivals(id) => {
                    self.log_burst(cx, id, 1, None, groups);
                }
                Plan::Reads(count, is_shared) => self.read(cx, id, count, is_shared, groups),
                Plan::Logged(count, sharing) => {
                    if let Some(sharing) = sharing {
                        self.bursts.note_need(sharing, &cx.env);
                    }
                    self.log_burst(cx, id, count, sharing, groups);
                }
                Plan::Join(count, sharing) => self.log_burst(cx, id, count, Some(sharing), groups),
                Plan::Alone(shard) => {
                    let member = self
                        .queues
                        .begin_alone(id, shard, self.flight_deadline(cx, id));
                    self.release(cx, &member);
                    if cx.env.config.planted.has(bugs::RUN_IN_TWO_BATCHES) {
                        self.queues.end_flight(id);
                    }
                    return Some(member);
                }
            }
        }
        self.send_batches(cx);
        self.send_read_batches(cx);
        self.send_shared_reads(cx, groups);
        self.send_shared_bursts(cx, groups);
        None
    }

    /// Returns the deadline for a queue's next commands. If they have used up their time waiting behind a
    /// command that timed out, they get a short grace period, since their own shards may be healthy.
    fn flight_deadline(&self, cx: &Context, id: QueueId) -> u64 {
        self.queues[id].deadline_tick().max(grace_tick(&cx.env))
    }

    /// Handles a reply. If its request was sent unbatched from a pipeline queue, lets that queue send more.
    #[inline]
    pub(crate) fn maybe_end_flight(
        &mut self,
        cx: &Context,
        request_id: RequestId,
        kind: ReplyKind,
    ) {
        if let Some((id, queue)) = self.queues.answered(request_id)
            && let Flight::Alone {
                seq,
                shard,
                deadline_tick,
            } = queue.flight
            && seq == request_id.seq
        {
            if !matches!(kind, ReplyKind::Error(_)) {
                queue.note_answer();
            }
            match kind {
                ReplyKind::Error(reason) if cx.env.has_passed(deadline_tick) => {
                    queue.stall(shard, reason);
                }
                _ if queue.members.is_empty() => {}
                _ => self.note_progress(cx, id, None),
            }
            self.queues.end_flight(id);
        }
    }

    /// Lets a PUBLISH follow one that waits for its confirmation: a node keeps the order of its own messages.
    pub(crate) fn maybe_pass_message(&mut self, cx: &Context, request_id: RequestId) {
        let queue = self.queues.get((request_id.conn, Scope::Main));
        let next = queue.and_then(|queue| queue.members.front());
        if !cx.env.is_router() && next.is_some_and(|member| member.spec.is_message()) {
            self.maybe_end_flight(cx, request_id, ReplyKind::Value);
        }
    }

    /// Renews a queue's deadline after its batch was answered. If only some of the commands ran, `cut` is
    /// their count. The deadline is not renewed if the client has disconnected: it may have reconnected, and
    /// its old writes must not run long after its new ones.
    fn note_progress(&mut self, cx: &Context, id: QueueId, cut: Option<usize>) {
        let until_tick = cx.clients.get(id.0).map(|_| cx.env.deadline_tick());
        self.queues[id].progress(until_tick, cut);
    }

    /// After a command times out, refuses those queued behind it, so that they need not each time out too.
    fn refuse_stalled(&mut self, cx: &mut Context, id: QueueId, groups: &dyn Groups) {
        let (queue, is_gone) = (&mut self.queues[id], cx.clients.get(id.0).is_none());
        if is_gone && cx.env.has_passed(queue.deadline_tick()) {
            return self.refuse_members(cx, id, &LATE, |_, _| true);
        }
        let Some((shard, reason)) = queue.take_stall() else {
            return;
        };
        let refusal = if reason == Reason::ClusterDown {
            RequestRefusal::NO_PRIMARY
        } else {
            LATE
        };
        self.refuse_members(cx, id, &refusal, |cx, member| {
            let needs = |shard| {
                member
                    .keys()
                    .any(|name| shard_of(cx, name, groups) == shard)
            };
            member.deadline_tick <= grace_tick(&cx.env) && shard.is_none_or(needs)
        });
    }

    /// Refuses a client's queued commands that `is_meant` selects, unless they are in flight.
    pub(crate) fn refuse_of(
        &mut self,
        cx: &mut Context,
        conn: ConnId,
        refusal: &RequestRefusal,
        is_meant: impl Fn(&Member) -> bool,
    ) {
        self.recall_waiters();
        for id in self.queues.ids_of(conn).collect::<Vec<_>>() {
            self.refuse_members(cx, id, refusal, |_, member| is_meant(member));
        }
    }

    /// Refuses all commands that are not in flight.
    pub(crate) fn refuse_all(&mut self, cx: &mut Context, refusal: &RequestRefusal) {
        self.recall_waiters();
        for id in self.queues.ids().collect::<Vec<_>>() {
            self.refuse_members(cx, id, refusal, |_, _| true);
        }
    }

    fn refuse_members(
        &mut self,
        cx: &mut Context,
        id: QueueId,
        refusal: &RequestRefusal,
        is_meant: impl Fn(&Context, &Member) -> bool,
    ) {
        for member in self.queues[id].take_waiting() {
            match is_meant(cx, &member) {
                true => {
                    self.answer_member(cx, &member, |replies| {
                        replies.error_bytes(refusal.text());
                    });
                }
                false => self.queues[id].members.push_back(member),
            }
        }
        self.queues.maybe_remove(id);
    }

    fn answer_member(
        &mut self,
        cx: &mut Context,
        member: &Member,
        write: impl FnOnce(&mut Replies<'_>),
    ) {
        self.release(cx, member);
        cx.clients.reply(member.request_id, write);
    }

    fn release(&mut self, cx: &mut Context, member: &Member) {
        self.queues.release(member);
        if let Some(client) = cx.clients.get_mut(member.request_id.conn) {
            client.request_bytes -= member.memory_bytes();
        }
    }

    /// Ends the flights of the queues that wait for room in a window and that `is_meant` selects.
    fn take_waiters(
        &mut self,
        is_meant: impl Fn(QueueId, &Queue, &Window) -> bool,
    ) -> Vec<QueueId> {
        let is_meant = |id, window: &Window| is_meant(id, &self.queues[id], window);
        let mut ids = self.batches.take_waiters(is_meant);
        ids.extend(self.bursts.take_waiters(is_meant));
        ids.extend(self.lone_writes.take_waiters(is_meant));
        ids.iter().for_each(|id| self.queues.end_flight(*id));
        ids
    }

    /// Drops the commands that have long waited for room in a window, if their clients have left. A
    /// client with further commands keeps all, since those may rely on the earlier ones.
    fn drop_abandoned(&mut self, cx: &mut Context) {
        let has_left = |client: &Client| {
            client.is_half_closed && client.held.is_empty() && client.backlog.is_empty()
        };
        for id in self.take_waiters(|id, queue, _| {
            cx.clients.get(id.0).is_none_or(has_left)
                && queue.waited_ticks(&cx.env) >= ABANDONED_TICKS
        }) {
            self.refuse_members(cx, id, &ABANDONED, |_, _| true);
        }
    }

    /// Refuses the commands that have waited until their deadline in a window that has had no answer either.
    /// If they were sent now, their outcome would be unknown.
    fn refuse_overdue(&mut self, cx: &mut Context) {
        for id in self.take_waiters(|_, queue, window| {
            !window.has_room()
                && (cx.env).has_passed(queue.deadline_tick().max(window.deadline_tick()))
        }) {
            self.refuse_members(cx, id, &BUSY, |cx, member| {
                member.deadline_tick <= grace_tick(&cx.env)
            });
        }
    }

    pub(crate) fn tick(&mut self, cx: &mut Context) {
        let decay = Decay::since(&mut self.decayed_at, cx);
        self.tick_bursts(cx, decay);
        self.batches.tick(&cx.env, decay);
        self.lone_writes.tick(decay);
        if cx.env.now_tick.is_multiple_of(DEADLINE_CHECK_TICKS) {
            self.drop_abandoned(cx);
            self.refuse_overdue(cx);
        }
        self.speculations.retry_long_runs();
    }

    pub(crate) fn end_turn(&mut self) {
        self.speculations.end_turn();
    }

    pub(crate) fn has_backlog(&self) -> bool {
        self.speculations.has_backlog()
    }

    pub(crate) fn take_long_speculations(&mut self) -> Vec<LongSpeculation> {
        self.speculations.take_long_runs()
    }

    pub(crate) fn has_long_speculations(&self) -> bool {
        self.speculations.has_long_runs()
    }

    pub(crate) fn has_work(&self, now_us: u64) -> bool {
        self.queues.has_due()
            || self.speculations.has_work()
            || self.batches.due_shard().is_some()
            || self.bursts.due_route(now_us).is_some()
            || !self.queues.ended_shares.is_empty()
            || self.lone_writes.has_work()
    }

    pub(crate) fn has_main_queue(&self, conn: ConnId) -> bool {
        self.queues.get((conn, Scope::Main)).is_some()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queues.ids().next().is_none() && self.speculations.is_empty()
    }

    pub(crate) fn check(&self) {
        self.queues.check();
    }

    /// Returns the number and the bytes of the requests that wait for shards, on this and all other threads.
    pub(crate) fn waiting(&self, cx: &Context) -> (usize, usize) {
        let (own, others) = (self.queued(), cx.clients.elsewhere.queued);
        (
            cx.dispatcher.len() + own.0 + others.0,
            cx.dispatcher.bytes() + own.1 + others.1,
        )
    }

    /// Returns the number and the bytes of the requests that the dispatcher does not count.
    pub(crate) fn queued(&self) -> (usize, usize) {
        let queues = self.queues.ids().map(|id| &self.queues[id]);
        // Subtract one for a batch in flight, since `cx.dispatcher.len()` already counts it as one request.
        let queued = queues.map(|queue| queue.members.len() - queue.in_flight().min(1));
        let runs = self.batches.runs.further() + self.read_batches.runs.further();
        (queued.sum::<usize>() + runs, self.queues.bytes())
    }

    /// Returns the total bytes of the requests in the pipeline queues or on their way to shards.
    #[inline]
    pub(crate) fn all_bytes(&self, cx: &Context) -> usize {
        cx.dispatcher.bytes() + self.queues.bytes()
    }
}

/// Returns a request's slot, if it uses only one. A command without keys counts as slot 0.
fn only_slot(env: &Env, call: &Call<'_>) -> Option<Slot> {
    let Call { spec, args, .. } = *call;
    let slot = slot_of_keys(keys_of(spec, args)).ok()?.unwrap_or_default();
    if spec.is_message() || !names_all_keys(spec, args) {
        return None;
    }
    if env.config.planted.has(bugs::WRITE_OVERTAKES) {
        return Some(Slot(call.request_id.seq as u16 % SLOT_COUNT));
    }
    if env.config.planted.has(bugs::QUEUED_BY_RANGE) {
        return env.ranges.range_of(spec, args).or(Some(slot));
    }
    Some(slot)
}

/// Returns the shard that probably has a key. A wrong guess makes the request slower, but not incorrect.
fn shard_of(cx: &Context, name: &[u8], groups: &dyn Groups) -> Shard {
    match cx.dispatcher.remote.sole_group() {
        Some(group) => Shard::Led(group),
        None => shard_of_slot(cx, cx.env.ranges.slot_of(name), groups),
    }
}

#[inline]
fn shard_of_slot(cx: &Context, slot: Slot, groups: &dyn Groups) -> Shard {
    match cx.dispatcher.remote.group_of(slot) {
        Some(group) => Shard::Led(group),
        None if let Some(place) = groups.replica_of(slot) => Shard::Here(place),
        None => Shard::Elsewhere(cx.dispatcher.remote.map.run_of(slot)),
    }
}

fn grace_tick(env: &Env) -> u64 {
    env.now_tick + env.config.deadline_ticks / STALLED_GRACE_DIVISOR
}

/// Answers KVORUM.ORDER, which shows or sets whether a pipeline is ordered by connection or by key.
pub(crate) fn answer_order(
    env: &Env,
    client: &mut Client,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) {
    match (args.len(), args.keyword(1).as_deref()) {
        (1, _) => replies.bulk(PIPELINE_ORDERS[usize::from(!keeps_order(env, client))].as_bytes()),
        (2, Some(order @ (b"connection" | b"key"))) => {
            client.orders_by_key = Some(order == b"key");
            replies.ok();
        }
        _ => replies.error(SYNTAX),
    }
}
