//! One queue: commands of a connection that take effect in their order. It outlives its client.

use std::collections::VecDeque;

use kvorum_kv::burst::{Role, has_text};
use kvorum_kv::{Spec, keys_of};
use kvorum_resp::{Args, ArgsBuf, Reason, Version};

use super::lone::Share;
use super::speculation::Eligibility;
use crate::backend::Shard;
use crate::env::Env;
use crate::event::PortMode;
use crate::limits::{
    ARG_COST, BURST_GROWTH, BURST_MEMBERS_MAX, MAIN_QUEUE_GUESTS_MAX, MEMBER_OVERHEAD_BYTES,
};
use crate::request::{Call, RequestId};

#[derive(Debug)]
pub(crate) struct Member {
    pub(super) request_id: RequestId,
    pub(crate) spec: &'static Spec,
    pub(crate) args: ArgsBuf,
    /// How the command uses its keys; `None` if it cannot be batched. A PUBLISH has `None` too, but the
    /// commands before and after it can still share a batch.
    pub(super) role: Option<Role>,
    pub(super) eligibility: Eligibility,
    /// The undeclared keys that this script used in a trial run outside the Raft log.
    pub(super) learnt: Option<Box<ArgsBuf>>,
    /// True for a transaction with PUBLISH commands, whose messages are sent with its reply.
    pub(super) has_messages: bool,
    pub(super) deadline_tick: u64,
}

/// Returns the cost of a request in a batch, in bytes. A script's text is sent only once, and is not counted.
pub(super) fn cost_of(spec: &Spec, args: Args<'_>) -> usize {
    args.payload_bytes() - text_bytes(spec, args) + args.len() * ARG_COST
}

/// Returns the size of a script's text; 0 for another command.
pub(super) fn text_bytes(spec: &Spec, args: Args<'_>) -> usize {
    if has_text(spec) { args.get(1).len() } else { 0 }
}

impl Member {
    pub(super) fn keys(&self) -> impl Iterator<Item = &[u8]> + Clone {
        keys_of(self.spec, self.args.as_args())
    }

    /// Returns the first key. A script without keys gets the empty key, so it runs in slot 0.
    pub(crate) fn first_key(&self) -> &[u8] {
        self.keys().next().unwrap_or_default()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.args.memory_bytes() + MEMBER_OVERHEAD_BYTES
    }

    pub(super) fn cost(&self) -> usize {
        cost_of(self.spec, self.args.as_args())
    }

    pub(crate) fn call(&self) -> Call<'_> {
        Call::new(
            self.request_id,
            PortMode::Redis,
            self.spec,
            self.args.as_args(),
            self.deadline_tick,
        )
    }
}

/// The commands that a queue has in flight.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Flight {
    None,
    /// A single unbatched request, which has been removed from the queue.
    Alone {
        seq: u32,
        shard: Shard,
        deadline_tick: u64,
    },
    /// A batch of this many commands, which are still at the front of the queue.
    Burst(usize),
}

#[derive(Debug)]
pub(super) struct Queue {
    pub(super) members: VecDeque<Member>,
    pub(super) version: Version,
    pub(super) flight: Flight,
    /// Set while the flight, or the one that is about to leave, counts as a [lone write](super::lone).
    pub(super) share: Option<Box<Share>>,
    /// The most commands in the next batch. With 0 the first command goes alone.
    pub(super) window: usize,
    /// The number of consecutive reads over shards that have conflicted with a write.
    pub(super) conflicts: u8,
    /// How often in a row this queue's commands were refused in a batch merged with other front ends'
    /// batches.
    pub(super) refusals: u8,
    /// True if the next reads get a request of their own, in which they can wait for a locked key.
    pub(super) reads_alone: bool,
    /// True if this queue has ever held a command that may be tried as a read, without a Raft log entry.
    pub(super) has_candidates: bool,
    /// True if this queue may hold a [tentative](super::tentative) command.
    pub(super) has_tentative: bool,
    /// How many commands in a row joined the connection's main queue although they needed only per-key order.
    guests: usize,
    /// No queued command times out before this tick. It advances whenever earlier commands are answered.
    until_tick: u64,
    /// The number of consecutive timeouts, and (`stall`) the shard and the error of the last one.
    stalls: u32,
    stall: Option<(Shard, Reason)>,
}

impl Queue {
    pub(super) fn new(version: Version) -> Self {
        Self {
            members: VecDeque::new(),
            version,
            flight: Flight::None,
            share: None,
            window: BURST_MEMBERS_MAX,
            conflicts: 0,
            refusals: 0,
            reads_alone: false,
            has_candidates: false,
            has_tentative: false,
            guests: 0,
            until_tick: 0,
            stalls: 0,
            stall: None,
        }
    }

    /// Makes an empty queue as new, and keeps its allocation.
    pub(super) fn reset(&mut self, version: Version) {
        *self = Self {
            members: std::mem::take(&mut self.members),
            ..Self::new(version)
        };
    }

    /// Returns true if this queue, the connection's main one, accepts the next command. A command that could
    /// use a per-key queue (`goes_by_key`) would have to wait until this one is empty, so a few of those are
    /// accepted too.
    pub(super) fn takes(&mut self, goes_by_key: bool, fits_burst: bool) -> bool {
        self.guests = if goes_by_key { self.guests + 1 } else { 0 };
        !goes_by_key || fits_burst && self.guests <= MAIN_QUEUE_GUESTS_MAX
    }

    pub(super) fn deadline_tick(&self) -> u64 {
        self.members[0].deadline_tick.max(self.until_tick)
    }

    /// Returns the ticks since the first command arrived, or since the queue last made progress.
    pub(super) fn waited_ticks(&self, env: &Env) -> u64 {
        (env.now_tick + env.config.deadline_ticks).saturating_sub(self.deadline_tick())
    }

    pub(super) fn extend_deadline(&mut self, until_tick: u64) {
        self.until_tick = self.until_tick.max(until_tick);
    }

    /// Returns how many commands at the queue's front are in flight as a batch, counting any PUBLISH among
    /// them.
    pub(super) fn in_flight(&self) -> usize {
        match self.flight {
            Flight::Burst(count) => count,
            Flight::None | Flight::Alone { .. } => 0,
        }
    }

    pub(super) fn burst(&self) -> impl Iterator<Item = &Member> + Clone {
        self.members
            .range(..self.in_flight())
            .filter(|member| member.role.is_some())
    }

    pub(super) fn take_waiting(&mut self) -> VecDeque<Member> {
        self.members.split_off(self.in_flight())
    }

    /// Records an answered batch, and raises the batch size limit. If only some commands ran, `cut` is their
    /// count.
    pub(super) fn progress(&mut self, until_tick: Option<u64>, cut: Option<usize>) {
        (self.until_tick, self.stalls) = (until_tick.unwrap_or(self.until_tick), 0);
        (self.reads_alone, self.refusals) = (false, 0);
        self.window = (cut.unwrap_or(self.window).max(1) * BURST_GROWTH).min(BURST_MEMBERS_MAX);
    }

    /// Records that the shards have run the flight.
    pub(super) fn note_answer(&mut self) {
        if let Some(share) = &mut self.share {
            share.is_answered = true;
        }
    }

    pub(super) fn stall(&mut self, shard: Shard, reason: Reason) {
        (self.stalls, self.stall) = (self.stalls + 1, Some((shard, reason)));
    }

    /// Takes the shard and the error of this queue's last timeout. The caller fails the commands queued for
    /// that shard. After several timeouts in a row the shard is `None`, and the caller fails all of them.
    pub(super) fn take_stall(&mut self) -> Option<(Option<Shard>, Reason)> {
        let (shard, reason) = self.stall.take()?;
        Some(((self.stalls == 1).then_some(shard), reason))
    }
}
