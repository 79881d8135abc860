//! Limits *lone writes*: those over shards that share no burst with other clients.
//!
//! Lone writes with a key in common run one after the other, and each waiter costs its shards work in every
//! scan of their queues. With hundreds in flight, hardly any ends before its deadline. So while they contend
//! for keys, a [`Window`] keeps most of them here. The two lowest shards of a write choose its window, so
//! that a slow shard holds up few that do not need it.
//!
//! There is no limit while another shard has no primary. It may hold keys, whose waiters would fill the
//! window.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::queue::{Flight, Member};
use super::queues::QueueId;
use super::window::{Decay, Window};
use super::{Pipelines, shard_of};
use crate::backend::Shard;
use crate::backend::local::Groups;
use crate::context::Context;
use crate::env::Env;
use crate::limits::{
    BURST_WINDOW_TICKS, LONE_KEYS_SEEN, LONE_LATENCY_FACTOR, LONE_LATENCY_TICKS_MAX,
    LONE_WRITES_MIN,
};

/// What each write counts for in its window, whatever its size. It is large, so that the decay is smooth.
const COST: usize = 1 << 16;

type Pair = [Shard; 2];

/// A flight's share of a window.
#[derive(Debug)]
pub(super) struct Share {
    pair: Pair,
    since_tick: u64,
    /// True once the shards have run the write.
    pub(super) is_answered: bool,
}

#[derive(Default, Debug)]
pub(super) struct LoneWrites {
    /// Each window, with the ticks of its quickest write. One with waiters or shares is never removed.
    windows: BTreeMap<Pair, (Window, Option<u64>)>,
    /// The queues that wait for room in each window, oldest first. No list is empty.
    waiting: BTreeMap<Pair, VecDeque<QueueId>>,
}

impl LoneWrites {
    pub(super) fn has_work(&self) -> bool {
        (self.waiting.keys()).any(|pair| self.windows[pair].0.has_room())
    }

    /// Removes and returns the waiters that `is_meant` selects.
    pub(super) fn take_waiters(
        &mut self,
        is_meant: impl Fn(QueueId, &Window) -> bool,
    ) -> Vec<QueueId> {
        let mut taken = Vec::new();
        self.waiting.retain(|pair, waiting| {
            let (window, _) = &self.windows[pair];
            taken.extend(waiting.iter().filter(|id| is_meant(**id, window)));
            waiting.retain(|id| !is_meant(*id, window));
            !waiting.is_empty()
        });
        taken
    }

    pub(super) fn tick(&mut self, decay: Decay) {
        self.windows.retain(|pair, (window, quickest)| {
            // Slow disks and distant nodes are no overload.
            let ticks = quickest.unwrap_or(0) as usize * LONE_LATENCY_FACTOR;
            let ticks = ticks.clamp(BURST_WINDOW_TICKS, LONE_LATENCY_TICKS_MAX);
            window.tick(ticks, decay) || self.waiting.contains_key(pair)
        });
    }
}

fn take_share(window: &mut Window, pair: Pair, env: &Env) -> Box<Share> {
    window.sent(COST);
    Box::new(Share {
        pair,
        since_tick: env.clock_tick(),
        is_answered: false,
    })
}

impl Pipelines {
    /// Returns true if a queue's first `count` commands must wait for room, and makes them wait. Otherwise
    /// a contended lone write takes its share of the window.
    pub(super) fn waits_alone(
        &mut self,
        cx: &Context,
        id: QueueId,
        count: usize,
        groups: &dyn Groups,
    ) -> bool {
        let (queue, lone) = (&mut self.queues[id], &mut self.lone_writes);
        let (members, remote) = (|| queue.members.range(..count), &cx.dispatcher.remote);
        let keys = || members().flat_map(Member::keys).take(LONE_KEYS_SEEN);
        if queue.share.is_some()
            || remote.sole_group().is_some()
            || members().all(|member| member.spec.is_read())
            || keys().nth(1).is_none()
        {
            return false;
        }
        let shards = BTreeSet::from_iter(keys().map(|name| shard_of(cx, name, groups)));
        let mut lowest = shards.iter().copied();
        let (Some(first), Some(second)) = (lowest.next(), lowest.next()) else {
            return false;
        };
        (self.contention).note(keys().map(|name| (name, id)), count, cx);
        let are_led = shards.iter().all(|shard| matches!(shard, Shard::Led(_)));
        if !self.contention.is_high(cx) || are_led && !remote.are_all_slots_led() {
            return false;
        }
        let pair = [first, second];
        let (window, _) = (lone.windows.entry(pair)).or_insert_with(|| {
            (
                Window::new(LONE_WRITES_MIN * COST, cx.env.deadline_tick()),
                None,
            )
        });
        if window.has_room() && !lone.waiting.contains_key(&pair) {
            queue.share = Some(take_share(window, pair, &cx.env));
            return false;
        }
        queue.flight = Flight::Burst(count);
        let waiting = lone.waiting.entry(pair).or_default();
        // After a dissolved burst or a recall, the queue has waited already, and keeps its place by age.
        let age_of = |id: &QueueId| self.queues[*id].deadline_tick();
        let at = waiting.partition_point(|other| age_of(other) <= age_of(&id));
        waiting.insert(at, id);
        true
    }

    /// Returns true if a queue's first command should go as a burst, so that it can run at the same
    /// [home](super::homes) as its rivals, and share their loans.
    pub(super) fn joins_rivals(&self, id: QueueId) -> bool {
        let queue = &self.queues[id];
        queue.share.is_some() && queue.window > 0 && queue.members[0].role.is_some()
    }

    /// Takes back the shares of the flights that have ended, and gives them to the longest waiters.
    pub(super) fn pass_shares_on(&mut self, cx: &Context) {
        let (env, windows) = (&cx.env, &mut self.lone_writes.windows);
        for share in self.queues.ended_shares.drain(..) {
            let (window, quickest) = windows.get_mut(&share.pair).expect("a window in use");
            window.ended(COST, share.is_answered.then(|| env.deadline_tick()));
            if share.is_answered {
                let ticks = env.clock_tick().saturating_sub(share.since_tick);
                *quickest = Some(quickest.map_or(ticks, |known| known.min(ticks)));
            }
        }
        self.lone_writes.waiting.retain(|pair, waiting| {
            let (window, _) = windows.get_mut(pair).expect("a window in use");
            while window.has_room()
                && let Some(id) = waiting.pop_front()
            {
                self.queues.end_flight(id);
                self.queues.renew(cx, id, window);
                self.queues[id].share = Some(take_share(window, *pair, env));
            }
            !waiting.is_empty()
        });
    }

    /// Lets the writes that still wait for room share a burst again. Otherwise one dissolved burst could keep
    /// them apart for ever:
    ///
    /// 1. Its writes go one by one, each as slowly as the whole burst.
    /// 2. The next burst waits behind them, times out, and is dissolved too.
    pub(super) fn regroup_lone_writes(&mut self, cx: &Context) {
        for (pair, waiting) in &self.lone_writes.waiting {
            for id in waiting {
                let queue = &mut self.queues[*id];
                queue.window = queue.window.max(1);
                self.queues
                    .renew(cx, *id, &self.lone_writes.windows[pair].0);
            }
        }
        self.recall_lone_writes();
    }

    /// Puts the commands that wait for room back into their connections' queues.
    pub(super) fn recall_lone_writes(&mut self) {
        for id in self.lone_writes.take_waiters(|_, _| true) {
            self.queues.end_flight(id);
        }
    }
}
