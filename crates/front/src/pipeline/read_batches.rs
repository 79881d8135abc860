//! Reads of one shard that has a replica in this process: all due clients share one ReadIndex round.
//!
//! Only a request for the round goes to the replica. When the round is over, each command runs from its
//! queue, and writes its reply straight into its connection. No client joins a batch whose round was already
//! requested: it could miss an acknowledged write.
//!
//! A read that meets a lock, another shard's key or a limit stops its run. That run goes on by a
//! [request of its own](super::reads), which can wait, and so do all runs if the round fails.

use kvorum_base::slot::SLOT_COUNT;
use kvorum_kv::burst::is_available;
use kvorum_kv::command::read_contained;
use kvorum_kv::spec::Flags;
use kvorum_kv::speculation::CONFIRM;
use kvorum_kv::{Keyspace, Spec, may_be_long, pace_of};
use kvorum_resp::{Args, ArgsBuf};

use super::Pipelines;
use super::queue::{Flight, Member};
use super::queues::QueueId;
use super::runs::Runs;
use crate::backend::Shard;
use crate::bugs;
use crate::connection::Clients;
use crate::context::{Context, own_call_of};
use crate::dispatch::table::{Owner, SubRequest};
use crate::env::Env;
use crate::limits::{
    BURST_MEMBERS_MAX, OUTPUT_BYTES_PAUSE, READ_BATCH_REPLY_BYTES, READ_BATCH_UNITS,
    SHARING_PAUSE_TICKS,
};

/// The most reads in a batch, give or take a run. They are all listed before the first one runs.
const MEMBERS_MAX: usize = 4 * BURST_MEMBERS_MAX;

/// Is told of each read that has run, and of its work in estimated nanoseconds.
pub(crate) type CountRead<'a> = &'a mut dyn FnMut(&Spec, Args<'_>, u64);

#[derive(Default, Debug)]
pub(super) struct ReadBatches {
    pub(super) runs: Runs,
    /// Reads that may be long stay out until this tick, since one has stopped, and so wasted its round.
    long_paused_until_tick: u64,
}

impl ReadBatches {
    pub(super) fn takes_long_reads(&self, env: &Env) -> bool {
        env.now_tick >= self.long_paused_until_tick
    }
}

impl Pipelines {
    /// Makes a queue's first `count` commands a run of the next read batch for `shard`.
    #[inline]
    pub(super) fn join_read_batch(
        &mut self,
        cx: &Context,
        id: QueueId,
        count: usize,
        shard: Shard,
    ) {
        let runs = &mut self.read_batches.runs;
        if cx.env.config.planted.has(bugs::READ_JOINS_LATE)
            && let Some(ids) = runs.sent.values_mut().next()
        {
            self.queues[id].flight = Flight::Burst(count);
            return ids.push(id);
        }
        runs.join(&mut self.queues, id, count, shard);
    }

    pub(super) fn send_read_batches(&mut self, cx: &mut Context) {
        while let Some((shard, mut ids)) = self.read_batches.runs.due.pop_first() {
            let (mut runs, mut members, mut deadline_tick) = (0, 0, 0);
            while members < MEMBERS_MAX
                && let Some(&id) = ids.get(runs)
            {
                (runs, members) = (runs + 1, members + self.queues[id].in_flight());
                deadline_tick = deadline_tick.max(self.flight_deadline(cx, id));
            }
            let batches = &mut self.read_batches.runs;
            if runs < ids.len() {
                batches.due.insert(shard, ids.split_off(runs));
            }
            let slot = (cx.env.ranges).slot_of(self.queues[ids[0]].members[0].first_key());
            let (call, owner) = (
                own_call_of(&CONFIRM, deadline_tick),
                Owner::ReadBatch(batches.begin(ids)),
            );
            let mut request = SubRequest::new(&call, ArgsBuf::new(), slot, owner);
            request.home = Some(slot);
            cx.send_request(request);
        }
    }

    /// Ends a read batch. `current` is the replica's state after the round; `None` if there is none to read.
    pub(crate) fn end_read_batch(
        &mut self,
        cx: &mut Context,
        number: u64,
        current: Option<(&Keyspace, CountRead<'_>)>,
    ) {
        let ids = self.read_batches.runs.end(number);
        let mut answered = vec![0; ids.len()];
        if let Some((keyspace, count)) = current.filter(|(keyspace, _)| !keyspace.is_closed()) {
            let mut members =
                Vec::with_capacity(ids.iter().map(|id| self.queues[*id].in_flight()).sum());
            for (run, id) in ids.iter().enumerate() {
                members.extend(self.queues[*id].burst().map(|member| (run, member)));
            }
            if read_all(&members, keyspace, &mut cx.clients, &mut answered, count) {
                self.read_batches.long_paused_until_tick = cx.env.now_tick + SHARING_PAUSE_TICKS;
            }
        }
        for (id, count) in ids.into_iter().zip(answered) {
            let is_stopped = count < self.queues[id].in_flight();
            for _ in 0..count {
                let member = self.queues[id].members.pop_front().expect("a member");
                self.release(cx, &member);
                self.queues.recycle(member.args);
            }
            if count > 0 && !self.queues[id].members.is_empty() {
                self.note_progress(cx, id, None);
            }
            let queue = &mut self.queues[id];
            (queue.reads_alone, queue.conflicts) = (is_stopped, 0);
            self.queues.end_flight(id);
        }
    }
}

/// Runs the reads in order, and counts those of each run in `answered`. Returns true if one was too long.
fn read_all(
    members: &[(usize, &Member)],
    keyspace: &Keyspace,
    clients: &mut Clients,
    answered: &mut [usize],
    count: CountRead<'_>,
) -> bool {
    let has_all = keyspace.served().covers(0, SLOT_COUNT - 1) && keyspace.ranges().ordered() == 0;
    let checks_keys = !has_all || !keyspace.loans().locks().is_empty();
    let (mut spent, mut stopped, mut warm, mut has_long) = (keyspace.spent(), None, 0, false);
    let (spent_max, bytes_max) = (
        spent + READ_BATCH_UNITS,
        clients.reply_bytes + READ_BATCH_REPLY_BYTES,
    );
    for (at, &(run, member)) in members.iter().enumerate() {
        if spent > spent_max || clients.reply_bytes > bytes_max {
            break;
        }
        if at == warm {
            warm += (keyspace.table()).warm(&members[at..], |(_, member)| member.keys());
        }
        let (spec, args) = (member.spec, member.args.as_args());
        let is_long = !spec.flags.has(Flags::FAST) && pace_of(keyspace, spec, args, 0).is_some();
        has_long |= is_long;
        if is_long
            || stopped == Some(run)
            || checks_keys && spec.all_keys.is_some()
            || checks_keys && !member.keys().all(|name| is_available(keyspace, name))
            || !has_room(clients, member)
        {
            stopped = Some(run);
            continue;
        }
        clients.reply(member.request_id, |replies| {
            read_contained(spec, args, keyspace, replies);
        });
        answered[run] += 1;
        let before = std::mem::replace(&mut spent, keyspace.spent());
        count(spec, args, spent - before);
    }
    has_long
}

/// Returns true if a reply of any size may be written now.
#[inline]
fn has_room(clients: &Clients, member: &Member) -> bool {
    let client = clients.get(member.request_id.conn);
    client.is_none_or(|client| client.connection.output_bytes() < OUTPUT_BYTES_PAUSE)
        && (clients.room_for_large_reads() > 0 || !may_be_long(member.spec, member.args.as_args()))
}
