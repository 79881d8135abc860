//! Bursts that go through a Raft log.
//!
//! A burst over shards costs a loan of keys at each shard but the one that runs it. So clients share a burst:
//! while one is in flight they gather for the next, as in group commit. Between distant nodes the bursts
//! [overlap](Pacer). Where it can, a shared burst joins those of the other front ends in an
//! [epoch](super::epochs).
//!
//! The front end merges the bursts, so a shared loan still serves one request and needs no rule of its own.

use std::collections::BTreeMap;

use kvorum_base::slot::slot_of;
use kvorum_kv::burst::epoch::EPOCH;
use kvorum_kv::burst::{Answers, Builder, LOGGED};
use kvorum_resp::Version;

use super::Pipelines;
use super::epochs::{Epochs, request_of};
use super::homes::{CommonHome, lowest_home, own_home};
use super::plan::Sharing;
use super::queue::{Flight, Member};
use super::queues::QueueId;
use super::split::{Placement, Split};
use super::window::{Decay, Window, take_waiters};
use crate::backend::local::Groups;
use crate::bugs;
use crate::context::Context;
use crate::dispatch::table::{Owner, SubRequest};
use crate::env::Env;
use crate::limits::{
    BURST_COST_MAX, BURST_WINDOW_COST_MIN, BURST_WINDOW_TICKS, EPOCH_BURSTS_MAX, EPOCH_TRIES_MAX,
    FAR_BURST_US, POSTPONED_TICKS_MAX, SCRIPT_WINDOW_COST_MIN, SHARED_BURST_TICKS,
    SHARING_PAUSE_TICKS, STOPPED_KEYS_TICKS,
};
use crate::outcome::{Outcome, Reason, RequestRefusal};
use crate::pacer::Pacer;
use crate::request::Call;

const REPLIES_LOST: &[u8] =
    b"UNKNOWN it may or may not have happened: the replies that were sent with its own were too large";
const UNREAD: RequestRefusal = RequestRefusal::unavailable(
    "TRYAGAIN the reply was lost with that of a later write; nothing was changed",
);

/// Replaces a reply missing from a multi-shard batch's answer. No node should omit one, but check anyway.
const FRAGMENT_LOST: &[u8] = b"-UNKNOWN it may or may not have happened: its reply is missing\r\n";

/// Clients share a batch of commands only if this is equal: their RESP version and the kind of batch.
type Route = (Version, Sharing);

/// A batch of pipelined commands in flight.
#[derive(Debug)]
struct Sent {
    ids: Vec<QueueId>,
    /// The kind of batch and its cost in bytes, if several clients may share it.
    shared: Option<(Route, usize)>,
    /// How the commands were split by shard, if this front end split them before sending.
    split: Option<Split>,
}

#[derive(Default, Debug)]
pub(super) struct Bursts {
    sent: BTreeMap<u64, Sent>,
    last_number: u64,
    /// The clients that wait for the next multi-client batch, by kind of batch.
    waiting: BTreeMap<Route, Vec<QueueId>>,
    /// For each kind of batch: the number of the batch in flight that the next one waits for, and the tick at
    /// which that wait times out.
    ahead: BTreeMap<Route, (u64, u64)>,
    pacer: Pacer<FAR_BURST_US>,
    windows: BTreeMap<Route, Window>,
    /// Until which tick each kind counts as needed by commands over several shards. Those of one shard that
    /// merely join do not count, or they would keep their own key locked for ever.
    needed: BTreeMap<Sharing, u64>,
    epochs: Epochs,
    /// True if a joint batch of all front ends (an epoch) was refused in this tick. Retries wait a tick.
    was_epoch_refused: bool,
    /// Where the scripts of rivals run. A burst is routed by a key.
    scripts_home: CommonHome<Vec<u8>>,
    /// Until this tick, scripts of different clients are not batched together. Set when such a batch is
    /// refused, which may be due to one script that runs too long.
    scripts_alone_until_tick: u64,
    /// The queues to retry at the next tick, because they need a shard that has no primary. Queues are
    /// postponed for that reason only until `postpones_until_tick`.
    postponed: Vec<QueueId>,
    postpones_until_tick: u64,
}

impl Bursts {
    pub(super) fn due_route(&self, now_us: u64) -> Option<Route> {
        self.waiting
            .keys()
            .filter(|route| self.has_room(**route))
            .filter(|(_, sharing)| !self.was_epoch_refused || *sharing != Sharing::Epoch)
            .find(|route| !self.ahead.contains_key(route) || self.pacer.may_overlap(now_us))
            .copied()
    }

    fn has_room(&self, route: Route) -> bool {
        self.windows.get(&route).is_none_or(Window::has_room)
    }

    pub(super) fn take_waiters(
        &mut self,
        is_meant: impl Fn(QueueId, &Window) -> bool,
    ) -> Vec<QueueId> {
        take_waiters(&mut self.waiting, &self.windows, is_meant)
    }

    pub(super) fn note_need(&mut self, sharing: Sharing, env: &Env) {
        self.needed
            .insert(sharing, env.now_tick + STOPPED_KEYS_TICKS);
    }

    pub(super) fn is_needed(&self, sharing: Sharing, env: &Env) -> bool {
        (self.needed.get(&sharing)).is_some_and(|until_tick| env.now_tick < *until_tick)
    }

    pub(super) fn shares_scripts(&self, env: &Env) -> bool {
        env.now_tick >= self.scripts_alone_until_tick
    }

    pub(super) fn was_all_led(&self, env: &Env) -> bool {
        env.now_tick < self.postpones_until_tick
    }

    /// Makes the next batch for `route` wait until the one just sent is answered. `is_epoch` means that
    /// batches go to a coordinating shard, which merges them. The next one then waits only if several are in
    /// flight.
    fn wait_behind_last(&mut self, route: Route, is_epoch: bool, env: &Env) {
        let mut in_epochs = (self.sent.iter().rev()).filter(|(_, sent)| sent.split.is_some());
        let ahead = match is_epoch {
            true => in_epochs
                .nth(EPOCH_BURSTS_MAX - 1)
                .map(|(number, _)| *number),
            false => Some(self.last_number),
        };
        match ahead {
            Some(number) => self
                .ahead
                .insert(route, (number, env.now_tick + SHARED_BURST_TICKS)),
            None => self.ahead.remove(&route),
        };
        if !is_epoch {
            self.pacer.sent(self.last_number, env.now_us);
        }
    }

    /// Removes a finished batch of commands, and uses its outcome to pace the next ones.
    fn end(&mut self, number: u64, outcome: &Outcome<'_>, env: &Env) -> Sent {
        let sent = self.sent.remove(&number).expect("a burst that was sent");
        self.ahead.retain(|_, (ahead, _)| *ahead != number);
        let is_done = matches!(outcome, Outcome::Done(_));
        match is_done {
            true => self.pacer.answered(number..=number, env.now_us),
            false => self.pacer.forget(number..=number),
        }
        let Some((route, cost)) = sent.shared else {
            return sent;
        };
        if let Some(window) = self.windows.get_mut(&route) {
            window.ended(cost, is_done.then(|| env.deadline_tick()));
        }
        match route.1 {
            _ if is_done => {}
            Sharing::Epoch if sent.split.is_some() => self.was_epoch_refused = true,
            Sharing::Epoch => self.epochs.note_own_failure(env),
            Sharing::Scripts => self.scripts_alone_until_tick = env.now_tick + SHARING_PAUSE_TICKS,
            Sharing::Commands | Sharing::Later => {}
        }
        sent
    }
}

impl Pipelines {
    pub(super) fn tick_bursts(&mut self, cx: &Context, decay: Decay) {
        let (bursts, env) = (&mut self.bursts, &cx.env);
        // These windows are so short that one long turn would close them, although its burst was answered.
        let decay = Decay { ticks: 1, ..decay };
        (bursts.windows).retain(|_, window| window.tick(BURST_WINDOW_TICKS, decay));
        (bursts.ahead).retain(|_, (_, until_tick)| env.now_tick < *until_tick);
        bursts.was_epoch_refused = false;
        if cx.dispatcher.remote.are_all_slots_led() {
            bursts.postpones_until_tick = env.now_tick + POSTPONED_TICKS_MAX;
        }
        for id in bursts.postponed.drain(..) {
            self.queues.end_flight(id);
        }
        if env.now_tick == bursts.scripts_alone_until_tick {
            self.regroup_lone_writes(cx);
        }
    }

    /// Sends a queue's first `count` commands as a batch, or queues them to share one with other clients.
    pub(super) fn log_burst(
        &mut self,
        cx: &mut Context,
        id: QueueId,
        count: usize,
        sharing: Option<Sharing>,
        groups: &dyn Groups,
    ) {
        let queue = &mut self.queues[id];
        queue.flight = Flight::Burst(count);
        match sharing {
            Some(Sharing::Later) => self.bursts.postponed.push(id),
            Some(sharing) => {
                let waiting = self.bursts.waiting.entry((queue.version, sharing));
                waiting.or_default().push(id);
            }
            None => self.send_burst(cx, vec![id], None, false, groups),
        }
    }

    pub(super) fn send_shared_bursts(&mut self, cx: &mut Context, groups: &dyn Groups) {
        while let Some(route) = self.bursts.due_route(cx.env.now_us) {
            let is_epoch = route.1 == Sharing::Epoch && self.bursts.epochs.are_on(cx);
            while self.bursts.waiting.contains_key(&route) && self.bursts.has_room(route) {
                self.send_shared_burst(cx, route, is_epoch, groups);
            }
            (self.bursts).wait_behind_last(route, is_epoch, &cx.env);
        }
    }

    /// Sends one batch with the commands of the clients that have waited longest.
    fn send_shared_burst(
        &mut self,
        cx: &mut Context,
        route: Route,
        is_epoch: bool,
        groups: &dyn Groups,
    ) {
        let mut waiting = self.bursts.waiting.remove(&route).unwrap_or_default();
        let are_near_scripts = route.1 == Sharing::Scripts && !cx.dispatcher.remote.has_far_node();
        let window = (self.bursts.windows.entry(route))
            .or_insert_with(|| Window::new(0, cx.env.deadline_tick()));
        window.cost_min = match are_near_scripts {
            true => SCRIPT_WINDOW_COST_MIN,
            false => BURST_WINDOW_COST_MIN,
        };
        let (count, cost) = self
            .queues
            .fitting(&waiting, BURST_COST_MAX.min(2 * window.size()));
        if count < waiting.len() {
            self.bursts.waiting.insert(route, waiting.split_off(count));
        }
        for &id in &waiting {
            if self.queues[id].refusals == 0 {
                self.queues.renew(cx, id, window);
            }
        }
        // The bursts of rivals run one after the other, and a small one takes as many commits as a large one.
        let are_rivals = are_near_scripts && self.contention.is_high(cx);
        let cost = cost.max(SCRIPT_WINDOW_COST_MIN * usize::from(are_rivals));
        window.sent(cost);
        self.send_burst(cx, waiting, Some((route, cost)), is_epoch, groups);
    }

    /// Puts the commands that wait for a batch, a burst or room back into their connections' queues.
    pub(super) fn recall_waiters(&mut self) {
        let waiting = std::mem::take(&mut self.bursts.waiting).into_values();
        let waiting = waiting
            .chain(std::mem::take(&mut self.batches.runs.due).into_values())
            .flatten();
        for id in waiting.chain(self.bursts.postponed.drain(..)) {
            self.queues.end_flight(id);
        }
        self.recall_lone_writes();
    }

    fn send_burst(
        &mut self,
        cx: &mut Context,
        ids: Vec<QueueId>,
        shared: Option<(Route, usize)>,
        is_epoch: bool,
        groups: &dyn Groups,
    ) {
        let members = ids.iter().flat_map(|id| self.queues[*id].burst());
        let (spec, args, slot, split) = if is_epoch {
            let (args, slot, split) = request_of(members, &mut self.bursts.epochs, cx, groups);
            (&EPOCH, args, slot, Some(split))
        } else {
            let has_scripts = matches!(shared, Some(((_, Sharing::Scripts), _)));
            let (contention, queues) = (&mut self.contention, &self.queues);
            if has_scripts {
                let keys_of =
                    |&id| (queues[id].burst().flat_map(Member::keys)).map(move |name| (name, id));
                contention.note(ids.iter().flat_map(keys_of), members.clone().count(), cx);
            }
            let keys = members.clone().flat_map(Member::keys);
            let has_rivals = contention.is_high(cx) && !cx.dispatcher.remote.has_far_node();
            let home = match shared {
                Some(_) if has_scripts && has_rivals => lowest_home(keys, cx, groups).map(|name| {
                    let slot = cx.env.ranges.slot_of(name);
                    &self.bursts.scripts_home.choose(slot, name.to_vec(), cx)[..]
                }),
                None if queues[ids[0]].share.is_some() => lowest_home(keys, cx, groups),
                _ => None,
            };
            let home = home.unwrap_or_else(|| own_home(members.clone(), cx, groups));
            let mut builder = Builder::new(&LOGGED, home);
            for member in members {
                if let Some((spec, args)) = member.borrowing() {
                    builder.push(spec, args.as_args());
                }
                builder.push(member.spec, member.args.as_args());
            }
            (&LOGGED, builder.into_logged(), slot_of(home), None)
        };
        let deadline_tick = ids
            .iter()
            .map(|id| self.flight_deadline(cx, *id))
            .fold(0, u64::max);
        let (first, number) = (&self.queues[ids[0]], self.bursts.last_number + 1);
        let call = Call {
            spec,
            deadline_tick,
            ..first.members[0].call()
        };
        let mut sub_request = SubRequest::new(&call, args, slot, Owner::Burst(number));
        // Take the RESP version from the queue, since the batch's first client may have disconnected.
        sub_request.version = first.version;
        cx.send_request(sub_request);
        self.bursts.last_number = number;
        self.bursts.sent.insert(number, Sent { ids, shared, split });
    }

    pub(crate) fn burst_answered(&mut self, cx: &mut Context, number: u64, outcome: &Outcome<'_>) {
        let Sent { ids, split, .. } = self.bursts.end(number, outcome, &cx.env);
        if let Some(answers) = outcome.value().ok().and_then(Answers::parse) {
            return match &split {
                Some(split) => self.answer_epoch(cx, &ids, split, &answers.replies),
                None => self.answer_clients(cx, &ids, answers.replies),
            };
        }
        let may_pass = outcome.reason() == Some(&Reason::Unavailable);
        for id in ids {
            if split.is_none() || doubt_of(outcome, &cx.env).is_some() {
                self.dissolve(cx, id, outcome);
                continue;
            }
            let queue = &mut self.queues[id];
            if may_pass
                && queue.refusals < EPOCH_TRIES_MAX
                && !cx.env.has_passed(queue.deadline_tick())
            {
                queue.refusals += 1;
            } else {
                self.bursts.epochs.pause(&cx.env);
            }
            self.queues.end_flight(id);
        }
    }

    /// Ends a flight that has brought no replies. The queue's next command goes alone.
    pub(super) fn dissolve(&mut self, cx: &mut Context, id: QueueId, outcome: &Outcome<'_>) {
        self.queues[id].window = 0;
        if let Some(text) = doubt_of(outcome, &cx.env) {
            self.answer_in_doubt(cx, id, text);
        }
        self.queues.end_flight(id);
    }

    /// Gives a batch's replies to its clients. Missing replies at the end mean that those commands did not
    /// run.
    fn answer_clients(&mut self, cx: &mut Context, ids: &[QueueId], replies: Vec<&[u8]>) {
        let mut replies = replies.into_iter();
        for id in ids {
            let cut = self.answer_burst(cx, *id, |cx, member| {
                let borrowing = usize::from(member.learnt.is_some());
                let outcome = Outcome::Done(replies.nth(borrowing)?);
                (cx.clients).reply(member.request_id, cx.clients.outcome_writer(&outcome));
                Some(())
            });
            self.go_on(cx, *id, cut);
        }
    }

    /// Merges the shards' replies to a batch that was split by shard, and answers its clients. Such a batch
    /// always runs completely.
    fn answer_epoch(
        &mut self,
        cx: &mut Context,
        ids: &[QueueId],
        split: &Split,
        replies: &[&[u8]],
    ) {
        let mut rest = replies;
        let parts: Vec<&[&[u8]]> = (split.parts.iter())
            .map(|part| rest.split_off(..part.len as usize).unwrap_or_default())
            .collect();
        let reply_to = |placement: Placement| {
            let reply = parts[placement.part as usize].get(placement.fragment as usize);
            reply.copied().unwrap_or(FRAGMENT_LOST)
        };
        let mut numbers = 0..;
        for id in ids {
            self.answer_burst(cx, *id, |cx, member| {
                let number = numbers.next()?;
                (cx.clients).reply(member.request_id, |replies| {
                    split.write_reply(number, member.spec, reply_to, replies);
                });
                Some(())
            });
            self.go_on(cx, *id, None);
        }
    }

    /// Lets a client's queue send more after its batch has run. `cut` is how many commands ran, if not all.
    pub(super) fn go_on(&mut self, cx: &Context, id: QueueId, cut: Option<usize>) {
        self.queues[id].conflicts = 0;
        self.queues[id].note_answer();
        match cut {
            // None of this client's commands ran, since other clients used up the batch's limits. Send its
            // next command alone, so that it cannot starve.
            Some(0) => self.queues[id].window = 0,
            _ => self.note_progress(cx, id, cut),
        }
        self.queues.end_flight(id);
    }

    /// Answers a client whose batch may or may not have run. Only the reads after its last write are retried.
    fn answer_in_doubt(&mut self, cx: &mut Context, id: QueueId, text: &[u8]) {
        let mut writes = self.queues[id]
            .burst()
            .filter(|member| member.spec.is_write())
            .count();
        self.answer_burst(cx, id, |cx, member| {
            let outcome = match member.spec.is_write() {
                true => {
                    writes -= 1;
                    Outcome::Unknown(text)
                }
                false => (writes > 0).then_some(Outcome::Refused(UNREAD))?,
            };
            (cx.clients).reply(member.request_id, cx.clients.outcome_writer(&outcome));
            Some(())
        });
    }

    /// Calls `answer` for each of a client's batched commands. If `answer` returns `None`, stops and returns
    /// that command's position. It skips each PUBLISH, which was not sent with the batch and stays queued.
    pub(super) fn answer_burst(
        &mut self,
        cx: &mut Context,
        id: QueueId,
        mut answer: impl FnMut(&mut Context, &Member) -> Option<()>,
    ) -> Option<usize> {
        let queue = &mut self.queues[id];
        let (count, mut members) = (queue.in_flight(), std::mem::take(&mut queue.members));
        let (mut kept, mut cut) = (Vec::new(), None);
        for (at, member) in members.drain(..count).enumerate() {
            if member.role.is_none() || cut.is_some() {
                kept.push(member);
            } else if answer(cx, &member).is_some() {
                self.release(cx, &member);
                self.queues.recycle(member.args);
            } else {
                cut = Some(at);
                kept.push(member);
            }
        }
        kept.into_iter()
            .rev()
            .for_each(|member| members.push_front(member));
        self.queues[id].members = members;
        cut
    }
}

/// For an outcome without replies, returns the error of the writes if they may have run.
fn doubt_of<'a>(outcome: &Outcome<'a>, env: &Env) -> Option<&'a [u8]> {
    match outcome {
        _ if env.config.planted.has(bugs::UNKNOWN_BURST_REPEATED) => None,
        Outcome::Refused(_) => None,
        Outcome::Unknown(text) => Some(text),
        Outcome::Done(_) => Some(REPLIES_LOST),
    }
}
