//! Batches the attempts of blocked clients whose keys span shards into shared bursts.
//!
//! Workers block on the same lists, so their attempts would take the same locks one after the other. Instead,
//! an attempt waits here while a burst with any of its slots is in flight. Then it is sent together with the
//! other attempts for the same shard, and all share one loan at each lender.
//!
//! No long list is sent between shards. Pops run in the shard of the offered key, and borrow keys that were
//! seen empty. A reader of streams has one command for each shard, which runs at that shard as a trial.

use std::collections::BTreeMap;

use kvorum_base::name::key_of;
use kvorum_base::slot::slot_of;
use kvorum_base::{GroupId, Slot, SlotSet};
use kvorum_kv::burst::{Answers, Builder, LOGGED};
use kvorum_resp::answer::Elements;
use kvorum_resp::{Replies, Version};

use super::{Blocking, Wait};
use crate::backend::wait_queues::is_nothing;
use crate::context::Context;
use crate::dispatch::table::Owner;
use crate::limits::{
    ARG_COST, BURST_COST_MAX, BURST_GROWTH, SHARED_TRIES_MAX, SHARED_TRIES_REFUSED_MAX,
    SHARED_TRY_TICKS,
};
use crate::outcome::Outcome;
use crate::request::Call;

/// A retry of a blocked client's multi-shard command, which waits to be batched with those of other clients.
#[derive(Debug)]
struct Try {
    number: u64,
    /// The RESP version and, for a pop, the shard with the element. Retries share a batch if these match.
    route: (Version, Option<GroupId>),
    /// The index of the key that a primary has reported to have an element.
    offered: usize,
    slots: Vec<Slot>,
    cost: usize,
}

#[derive(Debug)]
struct Burst {
    /// For each blocked client: its number in the wait queues, and how many commands it has in this batch.
    waits: Vec<(u64, usize)>,
    slots: SlotSet,
    /// The tick until which other blocked clients' retries on these slots wait for this batch.
    until_tick: u64,
}

#[derive(Debug)]
pub(super) struct SharedTries {
    /// The retries of blocked commands that wait to be batched, in order of arrival.
    waiting: Vec<Try>,
    /// The batches in flight, by the wait-queue id of the first client in each.
    sent: BTreeMap<u64, Burst>,
    /// The most blocked commands in the next batch. It shrinks after a refusal, which may be due to size.
    window: usize,
    /// True if one of the retries in `waiting` may have become ready to send.
    is_due: bool,
}

impl Default for SharedTries {
    fn default() -> Self {
        Self {
            waiting: Vec::new(),
            sent: BTreeMap::new(),
            window: SHARED_TRIES_MAX,
            is_due: false,
        }
    }
}

impl SharedTries {
    pub(super) fn join(&mut self, cx: &Context, wait: &Wait, offered: usize) {
        let keys = wait.blocked().keys().take(wait.tried_indexes.end);
        let slots: Vec<Slot> = keys.map(|key| cx.env.ranges.slot_of(key)).collect();
        let home = cx.dispatcher.remote.group_of(slots[offered]);
        let version = cx.clients[wait.request_id.conn]
            .connection
            .version(wait.request_id.seq);
        let args = wait.args.as_args();
        self.waiting.push(Try {
            number: wait.number,
            route: (version, home.filter(|_| !wait.blocked().reads_all_keys())),
            offered,
            slots,
            cost: args.payload_bytes() + args.len() * ARG_COST,
        });
        self.is_due = true;
    }

    pub(super) fn tick(&mut self) {
        self.is_due = !self.waiting.is_empty();
    }

    /// Removes and returns the next batch of blocked commands to retry. It starts with the oldest command
    /// that shares no slot with a batch in flight, and includes the later commands that can run with it.
    fn next_burst(&mut self, now_tick: u64) -> Option<Vec<Try>> {
        let ahead = self
            .sent
            .values()
            .filter(|burst| now_tick < burst.until_tick);
        let is_locked = |slot: Slot| ahead.clone().any(|burst| burst.slots.contains(slot));
        // Reserve the slots of each skipped command, so that newer ones with few slots cannot starve it.
        let mut reserved = SlotSet::none();
        let first = self.waiting.iter().position(|one| {
            let is_taken = |slot: &Slot| reserved.contains(*slot) || is_locked(*slot);
            let is_free = !one.slots.iter().any(is_taken);
            for slot in &one.slots {
                reserved.insert(*slot);
            }
            is_free
        })?;
        let (route, mut cost) = (self.waiting[first].route, 0);
        let joining = self.waiting.extract_if(first.., |one| {
            let joins = one.route == route && cost < BURST_COST_MAX;
            cost += if joins { one.cost } else { 0 };
            joins
        });
        Some(joining.take(self.window).collect())
    }
}

impl Blocking {
    pub(crate) fn has_work(&self) -> bool {
        self.shared.is_due
    }

    /// Sends blocked clients' multi-shard retries in batches, unless a batch on their slots is in flight.
    pub(crate) fn send_shared_tries(&mut self, cx: &mut Context) {
        if !std::mem::take(&mut self.shared.is_due) {
            return;
        }
        while let Some(mut tries) = self.shared.next_burst(cx.env.now_tick) {
            tries.retain(|one| self.confirm_try(cx, one.number));
            if !tries.is_empty() {
                self.send_burst(cx, &tries);
            }
        }
    }

    /// Returns true if a blocked client's retry should be sent: not if the client is gone, unblocked or
    /// paused.
    fn confirm_try(&mut self, cx: &mut Context, number: u64) -> bool {
        let Some(conn) = self.numbers.get(&number).copied() else {
            return false;
        };
        let is_paused = cx
            .clients
            .pause
            .holds(self.clients[&conn].spec, cx.env.now_tick);
        let is_withdrawn = is_paused || self.is_over(conn) || self.clients[&conn].is_abandoned(cx);
        if is_withdrawn {
            self.try_failed(cx, conn);
        }
        !is_withdrawn
    }

    fn send_burst(&mut self, cx: &mut Context, tries: &[Try]) {
        let wait_of = |one: &Try| &self.clients[&self.numbers[&one.number]];
        let first = wait_of(&tries[0]);
        let home = first
            .blocked()
            .keys()
            .nth(tries[0].offered)
            .unwrap_or_default();
        let (mut builder, mut waits, mut slots) =
            (Builder::new(&LOGGED, home), Vec::new(), SlotSet::none());
        for one in tries {
            let wait = wait_of(one);
            let of_parts = wait
                .parts
                .values()
                .map(|part| wait.blocked().narrowed(&part.indexes));
            let members = match wait.blocked().reads_all_keys() {
                true => of_parts.collect(),
                false => vec![wait.tried_args()],
            };
            for args in &members {
                builder.push(wait.spec, args.as_args());
            }
            waits.push((one.number, members.len()));
            for slot in &one.slots {
                slots.insert(*slot);
            }
        }
        let call = Call {
            spec: &LOGGED,
            ..first.call(cx.env.deadline_tick())
        };
        let until_tick = cx.env.now_tick + SHARED_TRY_TICKS;
        let owner = Owner::Tries(first.number);
        cx.send_args(&call, builder.into_logged(), slot_of(home), owner);
        self.shared.sent.insert(
            first.number,
            Burst {
                waits,
                slots,
                until_tick,
            },
        );
    }

    pub(crate) fn tries_answered(&mut self, cx: &mut Context, number: u64, outcome: &Outcome<'_>) {
        let shared = &mut self.shared;
        let burst = shared.sent.remove(&number).expect("a burst that was sent");
        let is_refused = matches!(outcome, Outcome::Refused(_));
        if !is_refused {
            shared.window = SHARED_TRIES_MAX.min(shared.window + shared.window.div_ceil(2));
        } else if burst.waits.len() > 1 {
            shared.window = burst.waits.len().div_ceil(BURST_GROWTH);
        }
        shared.is_due = true;
        // A refused batch of one client cannot shrink, so charge it half the limit: it gets one more try.
        let refusals = if burst.waits.len() == 1 {
            SHARED_TRIES_REFUSED_MAX / 2
        } else {
            1
        };
        let answers = outcome.value().ok().and_then(Answers::parse);
        let is_unknown = answers.is_none() && !is_refused;
        let mut answers = answers.unwrap_or_default().replies.into_iter();
        for (number, members) in burst.waits {
            let own: Vec<&[u8]> = answers.by_ref().take(members).collect();
            let Some(conn) = self.numbers.get(&number).copied() else {
                continue;
            };
            let wait = self.clients.get_mut(&conn).expect("a client that waits");
            let rows = wait.rows_in(&own);
            if !rows.is_empty() {
                self.wait_ends(cx, conn, |replies| reply_rows(&rows, replies));
            } else if let Some(reply) = own.iter().find(|reply| !is_nothing(reply)) {
                self.wait_ends(cx, conn, |replies| {
                    Outcome::Done(reply).write_reply(replies);
                });
            } else if is_unknown && wait.spec.is_write() {
                self.hang_up(cx, conn);
            } else if own.len() == members {
                wait.found_nothing(cx.env.now_tick);
                self.try_failed(cx, conn);
            } else {
                wait.refusals += refusals * u32::from(is_refused || is_unknown);
                self.try_failed(cx, conn);
            }
        }
    }
}

/// The encoded name and entries of each stream that has any, by the index of its key.
type Rows<'a> = BTreeMap<usize, [&'a [u8]; 2]>;

impl Wait {
    /// Merges the shards' replies to an XREAD or XREADGROUP. If one shard replies with an error (its stream
    /// was just deleted), the error is dropped to keep the other shards' entries. The client's next request
    /// gets it.
    fn rows_in<'a>(&self, replies: &[&'a [u8]]) -> Rows<'a> {
        let mut rows = Rows::new();
        if !self.blocked().reads_all_keys() {
            return rows;
        }
        let keys: Vec<&[u8]> = self.blocked().keys().map(key_of).collect();
        for (part, reply) in self.parts.values().zip(replies) {
            let (mut elements, mut indexes) = (Elements::new(reply), part.indexes.iter());
            elements.element();
            rows.extend(std::iter::from_fn(|| {
                // RESP2 has a list of pairs, and RESP3 a map.
                if reply.starts_with(b"*") {
                    elements.array()?;
                }
                let row = [elements.raw()?, elements.raw()?];
                let key = Elements::new(row[0]).text()?;
                Some((*indexes.find(|index| keys[**index] == key)?, row))
            }));
        }
        rows
    }
}

fn reply_rows(rows: &Rows<'_>, replies: &mut Replies<'_>) {
    replies.table(rows.len());
    for [name, entries] in rows.values() {
        replies.row();
        replies.encoded(name);
        replies.encoded(entries);
    }
}
