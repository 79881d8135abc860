//! Bursts that go through a log.
//!
//! A burst over shards costs a loan at each but its home. So clients whose bursts need the same shards share
//! one: while such a burst is under way they gather for the next, as writes do for an entry. Between distant
//! nodes the bursts [overlap](Pacer).
//!
//! The front end joins the bursts, so a shared loan still serves one request and needs no rule of its own.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use kvorum_base::slot::slot_of;
use kvorum_kv::burst::{Answers, Builder, LOGGED};
use kvorum_resp::Version;

use super::Pipelines;
use super::plan::ShardBits;
use super::queue::{Flight, Member};
use super::queues::QueueId;
use super::window::Window;
use crate::backend::local::Groups;
use crate::bugs;
use crate::context::Context;
use crate::env::Env;
use crate::limits::{BURST_COST_MAX, FAR_BURST_US, HOT_SHARE_DIVISOR, SHARED_BURST_TICKS};
use crate::outcome::{Outcome, Rejection};
use crate::pacer::Pacer;
use crate::ranges::RangeTable;
use crate::request::Call;
use crate::router::table::{Owner, SubRequest};

const REPLIES_LOST: &[u8] =
    b"UNKNOWN it may or may not have happened: a command that was sent with it has a \
    reply of more than 128 MiB";
const UNREAD: Rejection = Rejection::unavailable(
    "TRYAGAIN the reply was lost with that of a later write; nothing was changed",
);

/// What the clients of a shared burst have in common.
type Route = (Version, ShardBits);

#[derive(Default, Debug)]
pub(super) struct Bursts {
    /// The clients of each burst that is under way, by its number.
    sent: BTreeMap<u64, Vec<QueueId>>,
    last_number: u64,
    /// The clients that wait for the next shared burst.
    waiting: BTreeMap<Route, Vec<QueueId>>,
    /// The number of the burst that they wait for, and the tick at which they stop.
    ahead: BTreeMap<Route, (u64, u64)>,
    pacer: Pacer<FAR_BURST_US>,
    windows: BTreeMap<Route, Window>,
    /// The route and the cost of each shared burst that is under way, by its number.
    shared: BTreeMap<u64, (Route, usize)>,
}

impl Bursts {
    pub(super) fn due_route(&self, now_us: u64) -> Option<Route> {
        self.waiting
            .keys()
            .filter(|route| self.has_room(**route))
            .find(|route| !self.ahead.contains_key(route) || self.pacer.may_overlap(now_us))
            .copied()
    }

    fn has_room(&self, route: Route) -> bool {
        self.windows.get(&route).is_none_or(Window::has_room)
    }

    pub(super) fn tick(&mut self, env: &Env) {
        (self.windows).retain(|_, window| window.tick(|tick| env.has_passed(tick)));
        self.ahead
            .retain(|_, (_, until_tick)| env.now_tick < *until_tick);
    }
}

impl Pipelines {
    /// Sends the first members of a queue, or has them wait for those of other clients.
    pub(super) fn log_burst(
        &mut self,
        cx: &mut Context,
        id: QueueId,
        count: usize,
        shards: Option<ShardBits>,
        groups: &dyn Groups,
    ) {
        let queue = &mut self.queues[id];
        queue.flight = Flight::Burst(count);
        match shards {
            Some(shards) => self
                .bursts
                .waiting
                .entry((queue.version, shards))
                .or_default()
                .push(id),
            None => self.send_burst(cx, vec![id], groups),
        }
    }

    pub(super) fn send_shared_bursts(&mut self, cx: &mut Context, groups: &dyn Groups) {
        while let Some(route) = self.bursts.due_route(cx.env.now_us) {
            while self.bursts.waiting.contains_key(&route) && self.bursts.has_room(route) {
                self.send_shared_burst(cx, route, groups);
            }
            let ahead = (
                self.bursts.last_number,
                cx.env.now_tick + SHARED_BURST_TICKS,
            );
            self.bursts.ahead.insert(route, ahead);
            self.bursts
                .pacer
                .sent(self.bursts.last_number, cx.env.now_us);
        }
    }

    /// Sends one burst, of the clients that have waited longest.
    fn send_shared_burst(&mut self, cx: &mut Context, route: Route, groups: &dyn Groups) {
        let mut waiting = self.bursts.waiting.remove(&route).unwrap_or_default();
        let window = (self.bursts.windows.entry(route))
            .or_insert_with(|| Window::new(cx.env.deadline_tick()));
        let (mut count, mut cost) = (0, 0);
        for &id in &waiting {
            let own_cost: usize = self.queues[id].burst().map(Member::cost).sum();
            if cost + own_cost > BURST_COST_MAX {
                break;
            }
            (count, cost) = (count + 1, cost + own_cost);
            if let Some(tick) = cx.clients.get(id.0).and(window.renewed_deadline()) {
                self.queues[id].extend_deadline(tick);
            }
        }
        window.sent(cost);
        if count < waiting.len() {
            self.bursts.waiting.insert(route, waiting.split_off(count));
        }
        self.send_burst(cx, waiting, groups);
        self.bursts
            .shared
            .insert(self.bursts.last_number, (route, cost));
    }

    /// Gives the members that wait for a shared burst back to their queues.
    pub(super) fn recall_shared_bursts(&mut self) {
        for id in std::mem::take(&mut self.bursts.waiting)
            .into_values()
            .flatten()
        {
            self.queues.end_flight(id);
        }
    }

    fn send_burst(&mut self, cx: &mut Context, ids: Vec<QueueId>, groups: &dyn Groups) {
        let members = ids.iter().flat_map(|id| self.queues[*id].burst());
        let home = home_of(&cx.env.ranges, members.clone(), groups);
        let mut builder = Builder::new(&LOGGED, home);
        for member in members {
            if let Some((spec, words)) = member.borrowing() {
                builder.push(spec, words.as_args());
            }
            builder.push(member.spec, member.args.as_args());
        }
        let deadline_tick = ids
            .iter()
            .map(|id| self.flight_deadline(cx, *id))
            .fold(0, u64::max);
        let (first, number) = (&self.queues[ids[0]], self.bursts.last_number + 1);
        let call = Call {
            spec: &LOGGED,
            deadline_tick,
            ..first.members[0].call()
        };
        let mut sub_request = SubRequest::new(
            &call,
            builder.into_logged(),
            slot_of(home),
            Owner::Burst(number),
        );
        // The first client may have gone.
        sub_request.version = first.version;
        cx.send_request(sub_request);
        self.bursts.last_number = number;
        self.bursts.sent.insert(number, ids);
    }

    pub(crate) fn burst_answered(&mut self, cx: &mut Context, number: u64, outcome: &Outcome<'_>) {
        self.bursts.ahead.retain(|_, (ahead, _)| *ahead != number);
        if let Some((route, cost)) = self.bursts.shared.remove(&number)
            && let Some(window) = self.bursts.windows.get_mut(&route)
        {
            let is_done = matches!(outcome, Outcome::Done(_));
            window.ended(cost, is_done.then(|| cx.env.deadline_tick()));
        }
        match outcome {
            Outcome::Done(_) => self.bursts.pacer.answered(number..=number, cx.env.now_us),
            _ => self.bursts.pacer.forget(number..=number),
        }
        let (mut replies, doubt) = match outcome {
            Outcome::Done(reply) if let Some(answers) = Answers::parse(reply) => {
                (Some(answers.replies.into_iter()), None)
            }
            Outcome::Rejected(_) => (None, None),
            Outcome::Unknown(text) => (None, Some(*text)),
            Outcome::Done(_) => (None, Some(REPLIES_LOST)),
        };
        let doubt = doubt.filter(|_| !cx.env.config.planted.has(bugs::UNKNOWN_BURST_REPEATED));
        let ids = self.bursts.sent.remove(&number);
        for id in ids.expect("a burst that was sent") {
            match &mut replies {
                Some(replies) => {
                    let cut = self.answer_burst(cx, id, |member| {
                        let borrowing = usize::from(member.learnt.is_some());
                        replies.nth(borrowing).map(Outcome::Done)
                    });
                    self.queues[id].conflicts = 0;
                    match cut {
                        // Other clients have used the burst up, and could do so every time.
                        Some(0) => self.queues[id].window = 0,
                        _ => self.note_progress(cx, id, cut),
                    }
                }
                None => self.queues[id].window = 0,
            }
            if let Some(text) = doubt {
                self.answer_in_doubt(cx, id, text);
            }
            self.queues.end_flight(id);
        }
    }

    /// Only the reads behind the last write can be sent again: the others might see a later write.
    fn answer_in_doubt(&mut self, cx: &mut Context, id: QueueId, text: &[u8]) {
        let mut writes = self.queues[id]
            .burst()
            .filter(|member| member.spec.is_write())
            .count();
        self.answer_burst(cx, id, |member| match member.spec.is_write() {
            true => {
                writes -= 1;
                Some(Outcome::Unknown(text))
            }
            false => (writes > 0).then_some(Outcome::Rejected(UNREAD)),
        });
    }

    /// Answers a client's members of a burst, up to the first without an answer. Gives their number if there
    /// is such a one. The messages between them stay, and are next.
    fn answer_burst<'a>(
        &mut self,
        cx: &mut Context,
        id: QueueId,
        mut outcome_of: impl FnMut(&Member) -> Option<Outcome<'a>>,
    ) -> Option<usize> {
        let queue = &mut self.queues[id];
        let (count, mut members) = (queue.in_flight(), std::mem::take(&mut queue.members));
        let (mut kept, mut cut) = (Vec::new(), None);
        for (at, member) in members.drain(..count).enumerate() {
            if member.role.is_none() || cut.is_some() {
                kept.push(member);
            } else if let Some(outcome) = outcome_of(&member) {
                self.answer_member(cx, &member, cx.clients.outcome_writer(&outcome));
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

/// A key of the most used slot, which is then never locked. If no slot stands out, one that is led here:
/// that saves a link.
fn home_of<'a>(
    ranges: &RangeTable,
    members: impl Iterator<Item = &'a Member>,
    groups: &dyn Groups,
) -> &'a [u8] {
    let keys = members.map(Member::first_key).enumerate();
    let mut keys: Vec<_> = keys
        .map(|(at, name)| (ranges.slot_of(name), at, name))
        .collect();
    keys.sort_by_key(|(slot, ..)| *slot);
    let by_slot = keys.chunk_by(|one, other| one.0 == other.0);
    let best = by_slot.max_by_key(|uses| {
        let (slot, at, _) = uses[0];
        (
            uses.len().max(keys.len() / HOT_SHARE_DIVISOR),
            groups.leads(slot),
            Reverse(at),
        )
    });
    best.expect("a burst has members")[0].2
}
