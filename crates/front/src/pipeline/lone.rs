//! Limits the writes over shards that share no burst with other clients: each has loans of its own.
//!
//! Those that have a key in common run one after the other, and each waiter costs its shards work in every
//! scan of their queues. So with hundreds in flight, hardly any ends before its deadline. A [`Window`] keeps
//! the others here. Each set of shards has its own, so that a slow shard holds up only those that need it.
//!
//! A window goes by latency, and takes any delay for overload. So there is no limit while a node is very far
//! away, or while another shard has no primary: it may hold keys, whose waiters would fill the window.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::queue::{Flight, Member};
use super::queues::QueueId;
use super::window::Window;
use super::{Pipelines, shard_of};
use crate::backend::Shard;
use crate::backend::local::Groups;
use crate::context::Context;
use crate::limits::{
    BURST_COST_MAX, LONE_KEYS_SEEN, LONE_LINK_US_MAX, LONE_REQUESTS_MIN, LONE_TIMEOUT_DIVISOR,
};

/// What each request counts for in its window, whatever its size.
const COST: usize = BURST_COST_MAX / 2 / LONE_REQUESTS_MIN;

type Shards = BTreeSet<Shard>;

/// A flight's share of a window.
#[derive(Debug)]
pub(super) struct Share {
    shards: Shards,
    since_tick: u64,
}

#[derive(Default, Debug)]
pub(super) struct LoneWrites(BTreeMap<Shards, (Window, VecDeque<QueueId>)>);

impl LoneWrites {
    pub(super) fn has_work(&self) -> bool {
        (self.0.values()).any(|(window, waiting)| !waiting.is_empty() && window.has_room())
    }

    pub(super) fn tick(&mut self, cx: &Context) {
        self.0.retain(|_, (window, waiting)| {
            window.tick(|tick| cx.env.has_passed(tick)) || !waiting.is_empty()
        });
    }
}

impl Pipelines {
    /// Returns true if a queue's first `count` commands must wait for room, and makes them wait.
    pub(super) fn waits_alone(
        &mut self,
        cx: &Context,
        id: QueueId,
        count: usize,
        groups: &dyn Groups,
    ) -> bool {
        let (queue, remote) = (&mut self.queues[id], &cx.dispatcher.remote);
        let members = || queue.members.range(..count);
        if queue.share.is_some()
            || remote.sole_group().is_some()
            || members().all(|member| member.spec.is_read())
            || members().flat_map(Member::keys).nth(1).is_none()
        {
            return false;
        }
        let keys = members().flat_map(Member::keys).take(LONE_KEYS_SEEN);
        let shards: Shards = keys.map(|name| shard_of(cx, name, groups)).collect();
        let are_led = shards.iter().all(|shard| matches!(shard, Shard::Led(_)));
        if shards.len() < 2
            || remote.has_node_beyond(LONE_LINK_US_MAX)
            || are_led && !remote.are_all_slots_led()
        {
            return false;
        }
        let keys = members().flat_map(Member::keys).take(LONE_KEYS_SEEN);
        (self.bursts.contention).note(keys.map(|name| (name, id)), count, cx);
        let (window, waiting) = (self.lone_writes.0.entry(shards.clone()))
            .or_insert_with(|| (Window::new(cx.env.deadline_tick()), VecDeque::new()));
        if waiting.is_empty() && window.has_room() {
            window.sent(COST);
            let since_tick = cx.env.now_tick;
            queue.share = Some(Share { shards, since_tick }.into());
            return false;
        }
        queue.flight = Flight::Burst(count);
        waiting.push_back(id);
        true
    }

    /// Returns true if a queue's first command should go as a burst, so that it can run at the
    /// same [home](super::homes) as its rivals, and share their loans.
    pub(super) fn joins_rivals(&self, cx: &Context, id: QueueId) -> bool {
        let queue = &self.queues[id];
        queue.share.is_some()
            && queue.window > 0
            && queue.members[0].role.is_some()
            && self.bursts.contention.is_high(cx)
    }

    /// Takes back the shares of the flights that have ended, and gives them to the longest waiters.
    pub(super) fn pass_shares_on(&mut self, cx: &Context) {
        let (env, windows) = (&cx.env, &mut self.lone_writes.0);
        for share in self.queues.ended_shares.drain(..) {
            let (window, _) = windows.get_mut(&share.shards).expect("a window in use");
            let ticks_max = env.config.deadline_ticks / LONE_TIMEOUT_DIVISOR;
            let was_quick = env.now_tick < share.since_tick + ticks_max;
            window.ended(COST, was_quick.then(|| env.deadline_tick()));
        }
        for (shards, (window, waiting)) in windows {
            while window.has_room()
                && let Some(id) = waiting.pop_front()
            {
                window.sent(COST);
                self.queues.end_flight(id);
                let queue = &mut self.queues[id];
                if let Some(tick) = cx.clients.get(id.0).and(window.renewed_deadline()) {
                    queue.extend_deadline(tick);
                }
                let (shards, since_tick) = (shards.clone(), env.now_tick);
                queue.share = Some(Share { shards, since_tick }.into());
            }
        }
    }

    /// Puts the commands that wait for room back into their connections' queues.
    pub(super) fn recall_lone_writes(&mut self) {
        for (_, waiting) in self.lone_writes.0.values_mut() {
            waiting.drain(..).for_each(|id| self.queues.end_flight(id));
        }
    }
}
