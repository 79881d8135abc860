//! One blocked client: its command, where it is queued, and how far its try is.

use std::ops::Range;

use kvorum_kv::{Blocked, Spec, keys_of};
use kvorum_resp::ArgsBuf;

use super::End;
use super::looks::Parts;
use super::registrations::Registrations;
use crate::backend::Via;
use crate::backend::wait_queues::is_nothing;
use crate::context::Context;
use crate::event::PortMode;
use crate::limits::OFFER_TICKS;
use crate::request::{Asked, Call};
use crate::router::table::Owner;

#[derive(Debug)]
pub(super) struct Wait {
    /// Names it at the primary.
    pub(super) number: u64,
    pub(super) asked: Asked,
    pub(super) mode: PortMode,
    pub(super) spec: &'static Spec,
    pub(super) args: ArgsBuf,
    /// Its keys by shard; none unless it [looks](super::looks) before it is tried.
    pub(super) parts: Parts,
    /// The places of the keys in the try that follows a look.
    pub(super) tried_places: Range<usize>,
    /// Whether a try has run and found nothing.
    pub(super) has_run: bool,
    /// How many bursts with its try were refused in a row.
    pub(super) refusals: u32,
    pub(super) registrations: Registrations,
    pub(super) until_tick: u64,
    /// The ticks between the tries that it gets without being woken.
    pub(super) again_ticks: Option<u64>,
    pub(super) is_tried: bool,
    /// Where it is queued.
    pub(super) at: Option<Via>,
    /// When a primary last said that there was nothing, or was asked. Only after that may it be told so.
    pub(super) nothing_tick: Option<u64>,
    /// Why it waits no more if the present try finds nothing.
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
            self.asked,
            self.mode,
            (self.spec, self.args.as_args()),
            deadline_tick,
        )
    }

    pub(super) fn looks(&self) -> bool {
        !self.parts.is_empty()
    }

    pub(super) fn may_span_shards(&self, cx: &Context) -> bool {
        let first = self.first_key();
        let stays_with_first = |key| cx.env.ranges.stay_together(first, key);
        !self.keys().all(stays_with_first)
    }

    /// Whether it cannot be told now that there is nothing: a try or its first looks are under way.
    pub(super) fn is_undecided(&self) -> bool {
        self.is_tried || self.looks() && self.nothing_tick.is_none()
    }

    /// Why it waits no more at this tick, if there is nothing for it.
    pub(super) fn end_at(&self, tick: u64) -> Option<End> {
        self.end
            .or((self.until_tick <= tick).then_some(End::TimeOver))
    }

    /// Has the next try of XREAD tell the ids that `$` stands for.
    pub(super) fn ask_for_pins(&mut self) {
        if let Some(args) = kvorum_kv::begin_waiting(self.args.as_args()) {
            self.args = args;
        }
    }

    /// Whether the reply to a try says that there was nothing. If it names the last entries of streams, the
    /// request asks for what is behind those from now on.
    pub(super) fn waits_on(&mut self, reply: &[u8]) -> bool {
        let pinned = kvorum_kv::go_on_waiting(self.args.as_args(), reply);
        pinned.map(|pinned| self.args = pinned).is_some() || is_nothing(reply)
    }

    pub(super) fn tried_words(&self) -> ArgsBuf {
        match self.looks() {
            true => self
                .blocked()
                .narrowed(&self.tried_places.clone().collect::<Vec<_>>()),
            false => self.args.clone(),
        }
    }

    /// Sends a try as a request of its own.
    pub(super) fn send_try(&mut self, cx: &mut Context) {
        let until_tick = match self.nothing_tick {
            None => u64::MAX,
            // Offers go to the clients that have waited longest, so their tries need time beyond the timeout.
            Some(_) if self.looks() => cx.env.now_tick + OFFER_TICKS,
            Some(_) => self.until_tick,
        };
        self.is_tried = true;
        let call = self.call(until_tick.min(cx.env.deadline_tick()));
        let words = self.tried_words();
        let slot = keys_of(self.spec, words.as_args()).first_slot();
        cx.send_words(&call, words, slot, Owner::Wait(self.number));
    }

    /// Notes that a try has run and found nothing. That says nothing of the keys that it left out.
    pub(super) fn found_nothing(&mut self, now_tick: u64) {
        (self.has_run, self.refusals) = (true, 0);
        if !self.looks() || self.tried_places.len() == self.blocked().keys().count() {
            self.nothing_tick = Some(now_tick);
        }
    }

    /// Each number under which it may be queued, and where.
    pub(super) fn registrations(&self) -> impl Iterator<Item = (u64, Option<Via>)> {
        let parts = self.parts.iter().map(|(number, part)| (*number, part.at));
        let registrations = self
            .registrations
            .iter()
            .map(|(number, registration)| (*number, registration.at));
        std::iter::once((self.number, self.at))
            .chain(parts)
            .chain(registrations)
    }

    /// The keys for which it is queued under this number.
    pub(super) fn keys_under(&self, number: u64) -> Vec<&[u8]> {
        let Some(part) = self.parts.get(&number) else {
            let registration = self.registrations.get(&number);
            return vec![registration.map_or(self.first_key(), |one| one.key())];
        };
        let keys: Vec<&[u8]> = self.blocked().keys().collect();
        part.places.iter().map(|place| keys[*place]).collect()
    }
}
