//! One blocked client: its command, where it is queued, and the state of its current attempt.

use std::ops::Range;

use kvorum_kv::{Blocked, Spec, keys_of};
use kvorum_resp::ArgsBuf;

use super::End;
use super::probes::Parts;
use crate::backend::Via;
use crate::backend::wait_queues::is_nothing;
use crate::context::Context;
use crate::dispatch::table::Owner;
use crate::event::PortMode;
use crate::limits::OFFER_TICKS;
use crate::request::{Call, RequestId};

#[derive(Debug)]
pub(super) struct Wait {
    /// The id of this blocked client in the primary's wait queues.
    pub(super) number: u64,
    pub(super) request_id: RequestId,
    pub(super) mode: PortMode,
    pub(super) spec: &'static Spec,
    pub(super) args: ArgsBuf,
    /// The client's keys, grouped by shard; empty unless it [probes](super::probes) each shard for elements.
    pub(super) parts: Parts,
    /// The indexes of the keys to include when the command next runs, given which shards have elements.
    pub(super) tried_indexes: Range<usize>,
    /// True if the blocking command has run at least once and found nothing.
    pub(super) has_run: bool,
    /// The number of consecutive refusals of batches that contained this client's command.
    pub(super) refusals: u32,
    pub(super) until_tick: u64,
    /// The deadline that the request had when it arrived. Each probe and attempt has a later one.
    pub(super) first_deadline_tick: u64,
    /// For XREADGROUP with CLAIM only: the ticks after which the command is retried even without a wake-up.
    pub(super) again_ticks: Option<u64>,
    pub(super) is_tried: bool,
    /// Where the client is queued: in this process, or at which other node.
    pub(super) at: Option<Via>,
    /// When the client's keys were last found empty, or its primary was last asked if it is still queued.
    /// `None` until they were found empty; until then the client must not time out with a null reply.
    pub(super) nothing_tick: Option<u64>,
    /// If set, the wait ends for this reason when the current attempt finds nothing.
    pub(super) end: Option<End>,
}

impl Wait {
    pub(super) fn keys(&self) -> impl Iterator<Item = &[u8]> {
        keys_of(self.spec, self.args.as_args())
    }

    pub(super) fn first_key(&self) -> &[u8] {
        self.keys().next().unwrap_or_default()
    }

    pub(super) fn blocked(&self) -> Blocked<'_> {
        let (spec, args) = (self.spec, self.args.as_args());
        Blocked { spec, args }
    }

    pub(super) fn call(&self, deadline_tick: u64) -> Call<'_> {
        Call::new(
            self.request_id,
            self.mode,
            self.spec,
            self.args.as_args(),
            deadline_tick,
        )
    }

    pub(super) fn probes(&self) -> bool {
        !self.parts.is_empty()
    }

    pub(super) fn must_probe(&self, cx: &Context) -> bool {
        self.mode == PortMode::Redis && self.may_span_shards(cx)
    }

    pub(super) fn may_span_shards(&self, cx: &Context) -> bool {
        let first = self.first_key();
        let stays_with_first = |key| cx.env.ranges.stay_together(first, key);
        !self.keys().all(stays_with_first)
    }

    /// Returns true while the client must not time out: its command is running at a shard, or the shards have
    /// not yet reported that its keys are empty.
    pub(super) fn is_undecided(&self) -> bool {
        self.is_tried || self.probes() && self.nothing_tick.is_none()
    }

    /// Returns true if the client has probably left, so that an element popped for it would be lost. A client
    /// that has only closed its sending half looks the same, and gets the time of any other request.
    pub(super) fn is_abandoned(&self, cx: &Context) -> bool {
        cx.clients[self.request_id.conn].has_ended && cx.env.has_passed(self.first_deadline_tick)
    }

    /// Returns why the wait ends at `tick` if the keys are still empty; `None` if it continues.
    pub(super) fn end_at(&self, tick: u64) -> Option<End> {
        self.end
            .or((self.until_tick <= tick).then_some(End::TimeOver))
    }

    /// Rewrites an XREAD so that its next attempt returns the stream ids that `$` stands for.
    pub(super) fn request_pins(&mut self) {
        if let Some(args) = kvorum_kv::begin_waiting(self.args.as_args()) {
            self.args = args;
        }
    }

    /// Returns true if this reply to the blocking command means "no element yet". If the reply resolves
    /// XREAD's `$` to stream ids, the command is rewritten to use those ids.
    pub(super) fn waits_on(&mut self, reply: &[u8]) -> bool {
        let pinned = kvorum_kv::go_on_waiting(self.args.as_args(), reply);
        pinned.map(|pinned| self.args = pinned).is_some() || is_nothing(reply)
    }

    pub(super) fn tried_args(&self) -> ArgsBuf {
        match self.probes() {
            true => self
                .blocked()
                .narrowed(&self.tried_indexes.clone().collect::<Vec<_>>()),
            false => self.args.clone(),
        }
    }

    /// Sends the blocking command as a request of its own, not batched with those of other clients.
    pub(super) fn send_try(&mut self, cx: &mut Context) {
        let until_tick = match self.nothing_tick {
            None => u64::MAX,
            // The client was woken for an element in time, so let its pop run even past its timeout.
            Some(_) if self.probes() => cx.env.now_tick + OFFER_TICKS,
            Some(_) => self.until_tick,
        };
        self.is_tried = true;
        let call = self.call(until_tick.min(cx.env.deadline_tick()));
        let args = self.tried_args();
        let slot = keys_of(self.spec, args.as_args()).first_slot();
        cx.send_args(&call, args, slot, Owner::Wait(self.number));
    }

    /// Records that the blocking command found no element. Its keys count as empty only if it tried them all.
    pub(super) fn found_nothing(&mut self, now_tick: u64) {
        (self.has_run, self.refusals) = (true, 0);
        if !self.probes() || self.tried_indexes.len() == self.blocked().keys().count() {
            self.nothing_tick = Some(now_tick);
        }
    }

    /// Returns the id of each wait queue entry that the client may have, with the node that holds the entry.
    pub(super) fn places(&self) -> impl Iterator<Item = (u64, Option<Via>)> {
        let parts = self.parts.iter().map(|(number, part)| (*number, part.at));
        std::iter::once((self.number, self.at)).chain(parts)
    }

    /// Returns the keys for which the client is queued under this waiter number.
    pub(super) fn keys_under(&self, number: u64) -> Vec<&[u8]> {
        let Some(part) = self.parts.get(&number) else {
            return vec![self.first_key()];
        };
        let keys: Vec<&[u8]> = self.blocked().keys().collect();
        part.indexes.iter().map(|index| keys[*index]).collect()
    }
}
