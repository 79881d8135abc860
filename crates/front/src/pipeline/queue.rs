//! One queue: commands of a connection that take effect in their order. It outlives its client.

use std::collections::VecDeque;

use kvorum_kv::burst::{Role, has_text};
use kvorum_kv::{Spec, keys_of};
use kvorum_resp::{Args, ArgsBuf, Reason, Version};

use super::speculation::Prospect;
use crate::backend::Shard;
use crate::event::PortMode;
use crate::limits::{BURST_GROWTH, BURST_MEMBERS_MAX, MAIN_QUEUE_GUESTS_MAX, WORD_COST};
use crate::request::{Asked, Call};

/// A command in a pipeline.
#[derive(Debug)]
pub(crate) struct Member {
    pub(super) asked: Asked,
    pub(crate) spec: &'static Spec,
    pub(crate) args: ArgsBuf,
    /// `None` if no burst can hold it: it goes alone when it is the first. Bursts pass messages.
    pub(super) role: Option<Role>,
    pub(super) prospect: Prospect,
    /// The keys that its speculation has used, and that it does not name.
    pub(super) learnt: Option<Box<ArgsBuf>>,
    /// It is a transaction whose messages leave with its reply.
    pub(super) has_messages: bool,
    pub(super) deadline_tick: u64,
}

/// What a request adds to a burst, in bytes. The text of a script is sent once for all.
pub(super) fn cost_of(spec: &Spec, args: Args<'_>) -> usize {
    let text_bytes = if has_text(spec) { args.get(1).len() } else { 0 };
    args.payload_bytes() - text_bytes + args.len() * WORD_COST
}

impl Member {
    pub(super) fn keys(&self) -> impl Iterator<Item = &[u8]> + Clone {
        keys_of(self.spec, self.args.as_args())
    }

    /// A script without keys runs where the empty key is: in the first slot.
    pub(crate) fn first_key(&self) -> &[u8] {
        self.keys().next().unwrap_or_default()
    }

    pub(super) fn cost(&self) -> usize {
        cost_of(self.spec, self.args.as_args())
    }

    pub(crate) fn call(&self) -> Call<'_> {
        Call::new(
            self.asked,
            PortMode::Redis,
            (self.spec, self.args.as_args()),
            self.deadline_tick,
        )
    }
}

/// What is under way for a queue.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Flight {
    None,
    /// One request, which has left the queue.
    Alone {
        seq: u32,
        shard: Shard,
        deadline_tick: u64,
    },
    /// This number of members at the front of the queue.
    Burst(usize),
}

#[derive(Debug)]
pub(super) struct Queue {
    pub(super) members: VecDeque<Member>,
    pub(super) version: Version,
    pub(super) flight: Flight,
    /// How many members the next burst may have. With 0 the first one goes alone.
    pub(super) window: usize,
    /// How many reads over shards in a row have met a write.
    pub(super) conflicts: u8,
    /// How many epochs in a row have refused its burst.
    pub(super) refusals: u8,
    /// Its next reads go without those of other clients, so that they can wait for a lock.
    pub(super) reads_alone: bool,
    /// Whether any member so far was a candidate for a speculation.
    pub(super) has_candidates: bool,
    /// How many commands in a row have joined that could have gone by key.
    guests: usize,
    /// Waiting behind commands that are being answered does not count towards a deadline.
    until_tick: u64,
    /// How many flights in a row have met their deadline, and what the last one needed and was told.
    stalls: u32,
    stall: Option<(Shard, Reason)>,
}

impl Queue {
    pub(super) fn new(version: Version) -> Self {
        Self {
            members: VecDeque::new(),
            version,
            flight: Flight::None,
            window: BURST_MEMBERS_MAX,
            conflicts: 0,
            refusals: 0,
            reads_alone: false,
            has_candidates: false,
            guests: 0,
            until_tick: 0,
            stalls: 0,
            stall: None,
        }
    }

    /// Whether a main queue takes the next command. It takes some that could go by key, since each change of
    /// the kind of queue costs a commit.
    pub(super) fn takes(&mut self, goes_by_key: bool, fits_burst: bool) -> bool {
        self.guests = if goes_by_key { self.guests + 1 } else { 0 };
        !goes_by_key || fits_burst && self.guests <= MAIN_QUEUE_GUESTS_MAX
    }

    /// The deadline of the first member.
    pub(super) fn deadline_tick(&self) -> u64 {
        self.members[0].deadline_tick.max(self.until_tick)
    }

    /// Moves the deadline of its members to this tick, unless it is later already.
    pub(super) fn extend_deadline(&mut self, until_tick: u64) {
        self.until_tick = self.until_tick.max(until_tick);
    }

    /// How many members at the front are in a burst, or passed by it.
    pub(super) fn in_flight(&self) -> usize {
        match self.flight {
            Flight::Burst(count) => count,
            Flight::None | Flight::Alone { .. } => 0,
        }
    }

    /// The members of its burst.
    pub(super) fn burst(&self) -> impl Iterator<Item = &Member> + Clone {
        self.members
            .range(..self.in_flight())
            .filter(|member| member.role.is_some())
    }

    pub(super) fn take_waiting(&mut self) -> VecDeque<Member> {
        self.members.split_off(self.in_flight())
    }

    /// After a burst that was cut short the next is not much longer than what ran: the rest is sent in vain.
    pub(super) fn progress(&mut self, until_tick: Option<u64>, cut: Option<usize>) {
        (self.until_tick, self.stalls) = (until_tick.unwrap_or(self.until_tick), 0);
        (self.reads_alone, self.refusals) = (false, 0);
        self.window = (cut.unwrap_or(self.window).max(1) * BURST_GROWTH).min(BURST_MEMBERS_MAX);
    }

    pub(super) fn stall(&mut self, shard: Shard, reason: Reason) {
        (self.stalls, self.stall) = (self.stalls + 1, Some((shard, reason)));
    }

    /// If the last flight has met its deadline: the shard to give up, or `None` for all, and the error.
    pub(super) fn take_stall(&mut self) -> Option<(Option<Shard>, Reason)> {
        let (shard, reason) = self.stall.take()?;
        Some(((self.stalls == 1).then_some(shard), reason))
    }
}
