//! The requests that wait at a replica, and how they end if they cannot run: by a redirect or a timeout.

pub(crate) mod batch;
mod gathering;
mod read_index;
pub(crate) mod reads;
pub(crate) mod receipts;
mod recent;

use std::collections::{BTreeSet, VecDeque};

use kvorum_front::{Outcome, ReplyTo, RequestRefusal};
use kvorum_raft::Entry;
use kvorum_shard::Draft;

use super::consensus::Consensus;
use super::executor::Executor;
use crate::clients::NoPrimary;
use crate::env::Env;
use crate::peers::Peers;
use crate::turn::Outbox;
use batch::{BatchNumber, Batches};
use read_index::ReadIndexRequests;
use reads::{By, Reads, Size};
use receipts::{Receipts, Refusals};

const UNREAD: RequestRefusal =
    RequestRefusal::unavailable("CLUSTERDOWN no majority of this shard answers; nothing was read");

/// The timeout error for a read with a large reply, and for the reads that its client pipelined after it.
const HELD_UP: &str = "TRYAGAIN large reads wait here for each other, or for replies that clients have not \
    read; nothing was read";

const UNKNOWN: &str = "UNKNOWN the write was sent to the replicas and not confirmed in time; it may or may \
    not have happened, now or later";

#[derive(Debug)]
pub(crate) struct Requests {
    pub(crate) batches: Batches,
    /// The number of the last batch with a copy of the catalog, which may postpone calls of functions.
    pub(crate) last_install: BatchNumber,
    pub(crate) reads: Reads,
    pub(super) receipts: Receipts,
    pub(crate) refusals: Refusals,
    /// The replies still to be delivered for the last applied cross-shard batch of pipelined writes.
    pub(super) epoch_replies: VecDeque<Result<Draft, RequestRefusal>>,
    read_index: ReadIndexRequests,
    /// Limits the work of reads that skip ReadIndex in one event-loop iteration. It holds the value of the
    /// work counter before the first such read.
    pub(super) units_before_local_reads: Option<u64>,
    /// True if, in this event-loop iteration, a script may have read keys without having a log entry.
    pub(super) has_speculations: bool,
}

impl Requests {
    pub(crate) fn new(batch_bytes: usize) -> Self {
        Self {
            batches: Batches::new(batch_bytes),
            last_install: 0,
            reads: Reads::default(),
            receipts: Receipts::default(),
            refusals: Refusals::default(),
            epoch_replies: VecDeque::new(),
            read_index: ReadIndexRequests::default(),
            units_before_local_reads: None,
            has_speculations: false,
        }
    }

    pub(crate) fn start_read_round(
        &mut self,
        raft: &mut Consensus,
        executor: &Executor,
        env: &Env,
        peers: &mut Peers,
        out: &mut Outbox,
    ) {
        if !self.reads.round_due(env.now()) {
            return;
        }
        if self.reads.round_waits(out.counters.turns) {
            out.more_to_do = true;
            return;
        }
        if raft.follows(env.config.node, executor) {
            return self.request_read_index(raft, env, peers);
        }
        match raft.leading(executor).then(|| raft.read()) {
            Some(Ok(number)) => self.reads.mark_requested(By::Majority, number, env.now()),
            Some(Err(_)) | None => self.void_reads(out),
        }
    }

    /// Hands the reads that await ReadIndex back to be routed again. That is safe: they changed nothing.
    pub(crate) fn void_reads(&mut self, out: &mut Outbox) {
        self.reads.void(|reply_to, spec, args, since_tick| {
            out.give_back(reply_to, spec, args, since_tick);
        });
    }

    /// Hands all waiting reads back to the front end for a retry, even those that have their read index.
    pub(crate) fn give_up_reads(&mut self, out: &mut Outbox) {
        self.reads.forget_confirmations();
        self.void_reads(out);
    }

    /// Recycles an applied entry's write batch. Redirects the clients of batches lost in a change of leader.
    pub(crate) fn end_batches(
        &mut self,
        entry: &Entry,
        raft: &Consensus,
        env: &Env,
        out: &mut Outbox,
    ) {
        if let Some(ours) = self.batches.take_applied(entry.index, entry.term) {
            self.batches.recycle(ours.replies);
        }
        while let Some(replaced) = self.batches.take_replaced(entry.index, entry.term) {
            raft.redirect(&replaced.replies, NoPrimary::ComeBack, env, out);
            self.batches.recycle(replaced.replies);
        }
    }

    /// Answers requests past their deadline. A proposed write has an unknown outcome, and a read is refused.
    pub(crate) fn refuse_overdue(
        &mut self,
        raft: &Consensus,
        executor: &Executor,
        env: &Env,
        out: &mut Outbox,
    ) {
        let Some(tick) = env.now_tick.checked_sub(env.deadline_ticks()) else {
            return;
        };
        let unknown = self.batches.take_overdue(tick);
        self.answer_unknown(&unknown, out);
        let mut held_up = BTreeSet::new();
        for read in self.reads.take_overdue(tick) {
            let pipeline = read.reply_to.pipeline();
            if read.size != Size::Unknown {
                held_up.insert(pipeline);
            }
            let refusal = match held_up.contains(&pipeline) {
                true => RequestRefusal::error(HELD_UP),
                false => UNREAD,
            };
            out.refuse(read.reply_to, refusal);
        }
        let is_stuck = !raft.leading(executor) || executor.applied_tick() <= tick;
        if is_stuck && self.batches.open_since().is_some_and(|since| since <= tick) {
            self.refuse_unproposed(raft, NoPrimary::Fail, env, out);
        }
    }

    pub(crate) fn refuse_unproposed(
        &mut self,
        raft: &Consensus,
        no_primary: NoPrimary,
        env: &Env,
        out: &mut Outbox,
    ) {
        while let Some(batch) = self.batches.take_unproposed() {
            raft.redirect(&batch.replies, no_primary, env, out);
            self.batches.recycle(batch.replies);
        }
    }

    /// Replies `UNKNOWN` to these clients: their writes may or may not have happened. Reads are just refused.
    pub(crate) fn answer_unknown(&self, waiting: &[ReplyTo], out: &mut Outbox) {
        for write in waiting.iter().filter(|to| to.is_awaited()) {
            out.counters.unknown += u64::from(!write.is_read);
            match write.is_read {
                true => out.refuse(*write, UNREAD),
                false => out.refuse(*write, Outcome::Unknown(UNKNOWN.as_bytes())),
            }
        }
    }
}
