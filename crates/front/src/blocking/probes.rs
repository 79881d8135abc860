//! Clients blocked on keys of several slots. An attempt over shards locks its keys, so they probe first.
//!
//! 1. The front end sends each shard one *probe* (`PROBE`) with its keys. The primary queues the client, and
//!    then reads the keys as any read does. So the client misses nothing, and takes no lock and no log entry.
//! 2. A primary *offers* the client an element of one key, in its answer or later.
//! 3. The client leaves the queues of the other shards, which passes their offers on. The front end tries the
//!    command on the keys up to the offered one. Later keys cannot change the reply of a pop.
//! 4. If that finds nothing, the client probes again.
//!
//! An offer is only a hint, so the attempt must include the earlier keys. Otherwise:
//!
//! 1. A client waits for `high` and `low`. A transaction pushes to both.
//! 2. The offer of `low` arrives first, and the client takes that job while `high` has one.
//!
//! A reader of streams gets entries from all of them, so its attempt always has all keys.

use std::collections::BTreeMap;

use kvorum_base::ConnId;
use kvorum_base::slot::slot_of;

use super::{Blocking, Wait};
use crate::backend::Via;
use crate::backend::probe::{Finding, Probe};
use crate::bugs;
use crate::context::Context;
use crate::dispatch::table::{Owner, SubRequest};
use crate::limits::{OFFER_TICKS, SHARED_TRIES_REFUSED_MAX};
use crate::outcome::Outcome;

/// A blocked client's progress at one shard. Key indexes refer to the whole command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// The shard must be asked whether the client's keys have an element.
    Due,
    Probing,
    /// The client is in the primary's wait queues, and will be notified of an element.
    Queued,
    /// The key at this index probably has an element, so the blocking command is worth running.
    Ready(usize),
    /// The command would fail on the key at this index.
    Fails(usize),
}

/// The keys that a client waits for in one shard.
#[derive(Debug)]
pub(super) struct Part {
    /// The indexes of the keys in the command, ascending; never empty.
    pub(super) indexes: Vec<usize>,
    /// Where the client is queued for these keys: in this process, or at which other node.
    pub(super) at: Option<Via>,
    stage: Stage,
}

/// A blocked client's keys, grouped by shard. The map's key is the client's id in that shard's wait queues.
pub(super) type Parts = BTreeMap<u64, Part>;

impl Wait {
    /// Returns the index of the blocking command's first key that has an element (with false) or causes an
    /// error (with true). `None` if there is none, or if a shard that has yet to answer could change the
    /// result.
    fn first_finding(&self) -> Option<(usize, bool)> {
        let reads_all = self.blocked().reads_all_keys();
        let findings = self.parts.values().filter_map(|part| match part.stage {
            Stage::Ready(index) => Some((index, false)),
            Stage::Fails(index) => Some((index, true)),
            _ => None,
        });
        // XREAD and XREADGROUP validate all keys before they read any, so an error takes priority over data.
        let (first, fails) = findings.min_by_key(|(index, fails)| (reads_all && !fails, *index))?;
        let mut open = self
            .parts
            .values()
            .filter(|part| part.stage == Stage::Probing);
        open.all(|part| !reads_all && part.indexes[0] > first)
            .then_some((first, fails))
    }

    fn send_probes(&mut self, cx: &mut Context) {
        let keys: Vec<&[u8]> = self.blocked().keys().collect();
        let due = self.parts.iter().filter(|(_, part)| part.is_due());
        for (number, part) in due {
            let args = self.blocked().narrowed(&part.indexes);
            let slot = slot_of(keys[part.indexes[0]]);
            let call = self.call(cx.env.deadline_tick());
            cx.send_args(&call, args, slot, Owner::Probe(*number));
        }
        for part in self.parts.values_mut().filter(|part| part.is_due()) {
            part.stage = Stage::Probing;
        }
    }

    /// Once a blocked client has an element at key `offered`, removes it from the other shards' wait queues.
    fn leave_other_queues(&mut self, cx: &mut Context, offered: usize) {
        let reads_all = self.blocked().reads_all_keys();
        for (number, part) in &mut self.parts {
            match part.stage {
                Stage::Probing => continue,
                Stage::Ready(index) if reads_all || index == offered => {}
                _ => cx.dispatcher.leave_queue(
                    &cx.env,
                    part.at.take(),
                    self.request_id.conn,
                    *number,
                ),
            }
            part.stage = Stage::Due;
        }
    }
}

impl Blocking {
    /// Divides a client's keys by their shards, as far as known. The primaries correct a wrong guess.
    pub(super) fn divide(&mut self, cx: &Context, conn: ConnId) {
        let mut by_shard = BTreeMap::<_, Vec<usize>>::new();
        for (index, key) in self.clients[&conn].blocked().keys().enumerate() {
            let shard = cx.dispatcher.remote.group_of(cx.env.ranges.slot_of(key));
            by_shard.entry(shard).or_default().push(index);
        }
        for indexes in by_shard.into_values() {
            self.add_part(conn, indexes);
        }
    }

    fn add_part(&mut self, conn: ConnId, indexes: Vec<usize>) {
        self.last_number += 1;
        self.numbers.insert(self.last_number, conn);
        let (at, stage) = (None, Stage::Due);
        let wait = self.clients.get_mut(&conn).expect("a client that waits");
        wait.parts
            .insert(self.last_number, Part { indexes, at, stage });
    }

    /// Takes an idle blocked client's next step: checks its keys, runs its command, or ends its wait.
    pub(super) fn probe_or_try(&mut self, cx: &mut Context, conn: ConnId) {
        let wait = self.clients.get_mut(&conn).expect("a client that waits");
        if wait.parts.values().any(Part::is_due) {
            wait.send_probes(cx);
        }
        let end = wait.end_at(cx.env.now_tick);
        let Some((first, fails)) = wait.first_finding() else {
            if wait.parts.values().all(|part| part.stage == Stage::Queued) {
                wait.nothing_tick = Some(cx.env.now_tick);
                if let Some(end) = end {
                    self.wait_ends(cx, conn, |replies| end.reply(replies));
                }
            }
            return;
        };
        let reads_all = wait.blocked().reads_all_keys();
        wait.tried_indexes = if fails && reads_all {
            first..first + 1
        } else if reads_all || end.is_some() && wait.has_run {
            // Try all keys if the command reads them all, or before a timeout's null reply.
            0..wait.blocked().keys().count()
        } else {
            0..first + 1
        };
        if cx.env.config.planted.has(bugs::POP_SKIPS_QUEUES) && !reads_all {
            wait.tried_indexes = first..first + 1;
        }
        wait.leave_other_queues(cx, first);
        wait.is_tried = true;
        let is_tried = |part: &&Part| wait.tried_indexes.contains(&part.indexes[0]);
        let shards = wait.parts.values().filter(is_tried).count();
        if shards > 1 && wait.refusals < SHARED_TRIES_REFUSED_MAX {
            self.shared.join(cx, wait, first);
        } else {
            wait.send_try(cx);
        }
    }

    pub(crate) fn probe_answered(
        &mut self,
        cx: &mut Context,
        sub_request: &SubRequest,
        number: u64,
        outcome: &Outcome<'_>,
    ) {
        let (conn, at) = (sub_request.request_id.conn, sub_request.via());
        if at != Some(Via::Groups) {
            // The reply came from another node. Drop any wait queue entry from an earlier check at this node.
            cx.dispatcher.wait_queues.leave((conn, number));
        }
        let wait = self.clients.get_mut(&conn);
        let Some(wait) = wait.filter(|wait| wait.parts.contains_key(&number)) else {
            return cx.dispatcher.leave_queue(&cx.env, at, conn, number);
        };
        let part = wait.parts.get_mut(&number).expect("just seen");
        let before = std::mem::replace(&mut part.at, at).filter(|before| Some(*before) != at);
        cx.dispatcher.leave_queue(&cx.env, before, conn, number);
        part.stage = Stage::Due;
        match outcome {
            _ if wait.is_tried => cx
                .dispatcher
                .leave_queue(&cx.env, part.at.take(), conn, number),
            Outcome::Done(reply) if let Some(probe) = Probe::parse(reply, part.indexes.len()) => {
                self.take_probe(cx, conn, number, probe);
            }
            _ if !outcome.is_definite() && wait.nothing_tick.is_some() => {}
            _ => self.wait_ends(cx, conn, cx.clients.outcome_writer(outcome)),
        }
        self.go_on(cx, conn);
    }

    fn take_probe(&mut self, cx: &Context, conn: ConnId, number: u64, mut probe: Probe) {
        let wait = self.clients.get_mut(&conn).expect("a client that waits");
        // A client that is about to time out may also try for elements reserved for other blocked clients.
        let is_hurried =
            wait.nothing_tick.is_none() && wait.end_at(cx.env.now_tick + OFFER_TICKS).is_some();
        let Part { indexes, stage, .. } = wait.parts.get_mut(&number).expect("a part that looks");
        *stage = match probe.finding {
            Finding::Offer(index) => Stage::Ready(indexes[index]),
            Finding::Taken(index) if is_hurried => Stage::Ready(indexes[index]),
            Finding::MustRun if !wait.has_run => Stage::Ready(indexes[0]),
            Finding::Nothing | Finding::Taken(_) | Finding::MustRun => Stage::Queued,
            Finding::Fails(index) => Stage::Fails(indexes[index]),
            Finding::Elsewhere(foreign) => {
                let foreign: Vec<usize> = foreign.iter().map(|index| indexes[*index]).collect();
                indexes.retain(|index| foreign.binary_search(index).is_err());
                return self.add_part(conn, foreign);
            }
        };
        if !probe.pins.is_empty() {
            for (index, _) in &mut probe.pins {
                *index = indexes[*index];
            }
            wait.args = wait.blocked().pinned(&probe.pins);
        }
    }
}

impl Part {
    fn is_due(&self) -> bool {
        self.stage == Stage::Due
    }

    /// Handles a wake-up. `offer` is the index of a key with an element; if `None`, all keys are rechecked.
    pub(super) fn wake(&mut self, via: Via, offer: Option<usize>) {
        if self.stage == Stage::Queued && self.at == Some(via) {
            let index = offer.and_then(|index| self.indexes.get(index));
            self.stage = index.map_or(Stage::Due, |index| Stage::Ready(*index));
        }
    }

    /// Schedules a new check of this shard's keys, unless one is in flight or has found something.
    pub(super) fn probe_again(&mut self) {
        if self.stage == Stage::Queued {
            self.stage = Stage::Due;
        }
    }
}
