//! Loans: cross-shard requests, for which one shard locks keys and lends them to another.
//!
//! The keys come to the request: its *home*, the shard of its first key, borrows the others. Safety depends
//! on the logs alone ([`kvorum_kv::loans`], [`kvorum_shard`]). The state in this module only lets primaries
//! make progress, and may be lost at any moment:
//!
//! - [`queue`]: which request gets which keys next;
//! - [`requests`]: requests that wait at their home; [`reads`]: reads that wait for a lock;
//! - [`home`] and [`lender`]: the two ends of a loan; [`large`]: values too large to copy to the home;
//! - [`remote`]: the round trips in which commands are sent to such values instead;
//! - [`bursts`]: batches of pipelined commands; [`epochs`]: such batches of all front ends, merged;
//! - [`primary`]: proposes steps and sends messages to the other end, with retries.
//!
//! # Rules
//!
//! - A loan opens only in the home's term that named it, and the first entry of a new term closes all loans.
//!   So a new primary can tell every lender what happened.
//! - A lender never decides alone. While the home has no primary the keys stay locked, and `ctl status` says
//!   so.
//! - A lender does not send a value that the request does not read. A large value that must travel comes back
//!   as a delta.
//! - Every request that meets a lock waits, reads too. A step that finds a lock or lacks a key only while it
//!   runs is rolled back and proposed again.
//! - A move does not seal (freeze for the hand-over) slots with locks.
//! - `KEYS`, `SCAN`, `DBSIZE` and `FLUSHDB` inside a step lock all other shards and query each.
//!
//! # Choices
//!
//! - **The oldest request gets its keys**, and recalls the loans of younger ones, instead of locking in the
//!   order of shards. A script learns its keys in any order, and kept loans need a recall anyway. [`queue`]
//!   has the proof. Ages are counters, and decide only which request waits.
//! - **A lock is identified by the entry that made it**, instead of remembering ended loans. A late `Lend`
//!   makes another lock, which no old `Return` matches. `crates/kv/tests/it/loan_walk.rs` walks all
//!   interleavings, with the rule and without.
//! - **A shard keeps its last slots until its loans are forgotten**, instead of evidence for the shard
//!   manager. Only a shard without slots is retired, and such a shard cannot borrow. So a retired home owes
//!   nothing.
//! - **A cluster client's request goes alone if it may meet a lock**, instead of rolling back the requests
//!   that its connection sent behind it. The log knows no connections, but the primary knows every proposed
//!   lock.

pub(crate) mod bursts;
pub(crate) mod epochs;
mod home;
mod large;
mod lender;
pub(crate) mod primary;
mod queue;
pub(crate) mod reads;
mod remote;
pub(crate) mod requests;

use std::collections::{BTreeMap, VecDeque};
use std::mem::discriminant;

use kvorum_base::{GroupId, Index, NodeId, SlotSet, Term};
use kvorum_front::{ReplyTo, Request};
use kvorum_kv::loans::LoanId;
use kvorum_shard::may_seal;

use crate::bugs;
use crate::clients::NoPrimary;
use crate::env::Env;
use crate::format::entry;
use crate::format::loans::{Age, LoanMessage, LoanNote};
use crate::limits::{AWAY_MESSAGES_MAX, MOVE_NOTICE_TICKS_MAX, MOVE_PROPOSE_TICKS};
use crate::peers::Peers;
use crate::replica::consensus::Consensus;
use crate::replica::executor::Executor;
use crate::replica::requests::batch::{BatchNumber, Batches};
use crate::turn::Outbox;
use primary::{Parcel, Proposed};

/// The state for lending keys between shards. On a follower it holds only the reads that wait for a lock.
#[derive(Debug, Default)]
pub(crate) struct LoanDriver {
    /// The Raft term in which this replica is the leader, or zero if it is not the leader.
    term: Term,
    /// A Lamport clock that gives waiting requests their age, which is their priority for locks. It advances
    /// for each request that begins to wait, and to the clock value in each received message.
    stamp: u64,
    pub(crate) requests: requests::WaitingRequests,
    reads: reads::LockedReads,
    home: home::Home,
    lender: lender::Lender,
    inbox: Vec<(NodeId, LoanMessage)>,
    /// The proposed commands that lock, borrow or return keys, in order, until they are applied or lost.
    proposed: VecDeque<(BatchNumber, Proposed, LoanId)>,
    /// The serialized keys being sent: this shard's lent keys, and the borrowed keys that it is returning.
    outgoing: BTreeMap<LoanId, Parcel>,
    /// Slots whose keys must not be lent, and until which tick: a move, backup or read needs them unlocked.
    sealing: Vec<(SlotSet, u64)>,
    /// The last log entry and the last write batch from before this primary's term. Until those are applied,
    /// keys may be locked without this primary knowing.
    inherited: (Index, BatchNumber),
    /// True if something has changed, so that the queue of lock waiters must be scanned again.
    needs_pass: bool,
    hot_keys: bursts::HotKeys,
    pub(crate) passed_epochs: PassedEpochs,
    checked_tick: u64,
}

/// The epochs in which a shard has taken part, as their home or as a lender.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct PassedEpochs {
    pub(crate) count: u64,
    last_tick: u64,
    /// The ticks between the last two.
    gap_ticks: u64,
}

impl PassedEpochs {
    fn note(&mut self, now_tick: u64) {
        (self.gap_ticks, self.last_tick) = (now_tick - self.last_tick, now_tick);
        self.count += 1;
    }

    /// Returns whether the next epoch is so late that probably none is waiting.
    pub(crate) fn have_ceased(self, now_tick: u64) -> bool {
        let ticks = (3 * (self.gap_ticks + 1)).min(MOVE_NOTICE_TICKS_MAX);
        self.count == 0 || now_tick >= self.last_tick + ticks
    }
}

impl LoanDriver {
    fn next_age(&mut self, group: GroupId) -> Age {
        self.stamp += 1;
        (self.stamp, group)
    }

    #[inline]
    /// Makes the next turn of the event loop check all lent and borrowed keys.
    pub(crate) fn check_again(&mut self) {
        self.checked_tick = 0;
    }

    pub(crate) fn term(&self) -> Term {
        self.term
    }

    pub(crate) fn mark_served(&mut self) {
        self.needs_pass = false;
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.requests.is_empty()
            && self.inbox.is_empty()
            && self.proposed.is_empty()
            && self.home.is_idle()
            && self.lender.is_idle()
    }

    /// Queues another primary's message about lent keys. A replica that is not an up-to-date primary drops
    /// the message, and the sender retries.
    pub(crate) fn receive(
        &mut self,
        from: NodeId,
        message: LoanMessage,
        raft: &Consensus,
        executor: &Executor,
    ) {
        if !raft.may_drive(executor) {
            return;
        }
        if !executor.is_away_long() {
            self.inbox.push((from, message));
        } else {
            let (inbox, kind) = (&mut self.inbox, |one: &LoanMessage| {
                (one.id, discriminant(&one.note))
            });
            inbox.retain(|(_, earlier)| kind(earlier) != kind(&message));
            inbox.extend((inbox.len() < AWAY_MESSAGES_MAX).then_some((from, message)));
        }
    }

    /// Refuses the bursts and epochs that wait for this stalled shard, as their home or as a lender. Their
    /// front ends then send the commands for other shards without them.
    pub(crate) fn turn_bursts_away(&mut self, group: GroupId, peers: &mut Peers, out: &mut Outbox) {
        self.requests.dissolve_bursts(out);
        let is_of_burst = |(_, message): &mut (NodeId, LoanMessage)| {
            matches!(&message.note, LoanNote::Request(.., wants)
                if !wants.trial.is_empty() && !wants.has_remote_trial())
        };
        for (node, ask) in self.inbox.extract_if(.., is_of_burst) {
            let refusal = LoanMessage {
                from: group,
                to: ask.from,
                stamp: self.stamp,
                id: ask.id,
                note: LoanNote::NotHere,
            };
            peers.send_loan(node, refusal);
            out.more_to_do = true;
        }
    }

    /// After a leadership change, resets the state of cross-shard key lending and redirects waiting requests.
    pub(crate) fn follow_role(
        &mut self,
        raft: &Consensus,
        executor: &Executor,
        env: &Env,
        out: &mut Outbox,
    ) {
        let led_term = raft.leading(executor).then(|| raft.term());
        if led_term == Some(self.term) {
            return;
        }
        self.refuse_waiting(raft, NoPrimary::ComeBack, env, out);
        let old = std::mem::take(self);
        let batch = old
            .proposed
            .back()
            .map_or(old.inherited.1, |(batch, ..)| *batch);
        let mut unapplied = raft.entries(raft.applied().next()..=raft.last_index());
        let has_steps = raft.leading(executor) && unapplied.any(entry::has_steps);
        let last_step = has_steps.then(|| raft.last_index());
        *self = Self {
            term: led_term.unwrap_or_default(),
            stamp: old.stamp,
            inherited: (last_step.unwrap_or_default(), batch),
            ..Self::default()
        };
    }

    /// Redirects the requests that still wait for locks or for other shards' keys. None of them has run.
    pub(crate) fn refuse_waiting(
        &mut self,
        raft: &Consensus,
        no_primary: NoPrimary,
        env: &Env,
        out: &mut Outbox,
    ) {
        let waiting = self.requests.take_unproposed();
        raft.redirect(&waiting, no_primary, env, out);
    }

    /// Queues a request that may need keys of other shards. `command` is in the log's encoding.
    pub(crate) fn begin(
        &mut self,
        to: ReplyTo,
        command: Vec<u8>,
        request: &Request<'_>,
        raft: &Consensus,
    ) {
        let age = self.next_age(raft.group());
        let (id, reach) = (request.receipt, kvorum_kv::Reach::Cluster);
        let mut waiting = requests::Request::new(to, id, command, reach, request.deadline_tick);
        waiting.has_moved = request.home.is_some();
        self.requests.add(age, waiting);
        self.needs_pass = true;
    }

    /// Queues one sender's pipelined writes for the next cross-shard batch, which combines those of all
    /// senders.
    pub(crate) fn join_epoch(&mut self, burst: epochs::Burst) {
        self.requests.epochs.add(burst);
        self.needs_pass = true;
    }

    /// Returns whether a command proposed now may find any key locked for another shard.
    #[inline]
    pub(crate) fn may_have_locks(
        &self,
        raft: &Consensus,
        executor: &Executor,
        batches: &Batches,
    ) -> bool {
        executor
            .summary()
            .is_some_and(|state| state.lent().next().is_some())
            || !self.lender.is_idle()
            || self.has_unseen_steps(raft, batches)
    }

    /// Returns whether a command proposed now may find this key locked for another shard.
    pub(crate) fn may_be_locked(
        &self,
        name: &[u8],
        raft: &Consensus,
        executor: &Executor,
        batches: &Batches,
    ) -> bool {
        let is_applied = (executor.summary()).is_some_and(|state| state.is_locked(name));
        let mut is_proposed = self.lender.lending(name).is_some();
        is_proposed &= !executor.has_planted(bugs::PROPOSED_LOCK_UNKNOWN);
        is_applied || is_proposed || self.has_unseen_steps(raft, batches)
    }

    #[inline]
    /// Returns whether unapplied entries of an earlier term may lock keys without this primary knowing.
    fn has_unseen_steps(&self, raft: &Consensus, batches: &Batches) -> bool {
        let (index, batch) = self.inherited;
        self.term != raft.term() || index > raft.applied() || batch > batches.resolved()
    }

    /// Prepares slots for the final phase of a slot move: asks other shards to return keys borrowed from
    /// these slots, and lends no more. Returns whether the slots are free of locks, so that the handover can
    /// begin.
    pub(crate) fn clear_for_seal(
        &mut self,
        slots: &SlotSet,
        now_tick: u64,
        executor: &mut Executor,
    ) -> bool {
        self.calm(slots, now_tick, MOVE_PROPOSE_TICKS);
        !self.is_lending(slots, executor)
            && (executor.here()).is_some_and(|(shard, _)| may_seal(shard.keyspace(), slots))
    }

    /// Returns whether any lock is proposed and not applied yet.
    pub(crate) fn has_proposed_locks(&self) -> bool {
        self.lender.has_proposed_locks()
    }

    /// Returns whether another shard waits to borrow keys of this one.
    pub(crate) fn has_loan_requests(&self) -> bool {
        self.lender.requests().next().is_some()
    }

    /// Returns whether a lock on keys of these slots is proposed and not applied yet.
    pub(crate) fn is_lending(&self, slots: &SlotSet, executor: &Executor) -> bool {
        let lender = &self.lender;
        executor
            .summary()
            .is_some_and(|state| lender.is_lending_any_of(state, slots))
    }

    /// Stops lending keys in `slots` to other shards for `ticks`, and asks for the lent keys back. If these
    /// are all of the group's slots, the group also stops borrowing.
    pub(crate) fn calm(&mut self, slots: &SlotSet, now_tick: u64, ticks: u64) {
        let sealing = &mut self.sealing;
        sealing.retain(|(known, until_tick)| known != slots && *until_tick > now_tick);
        sealing.extend((ticks > 0).then(|| (slots.clone(), now_tick + ticks)));
        self.needs_pass = true;
    }
}
