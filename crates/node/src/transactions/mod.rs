//! Requests whose keys lie in several shards, and requests that meet a lent key.
//!
//! The keys come to the request: its *home*, the shard of its first key, borrows the others. What is safe is
//! decided by the logs alone ([`kvorum_kv::loans`], [`kvorum_shard`]). The rest is what primaries do to get there,
//! and may be lost at any moment:
//!
//! - [`queue`]: who gets which keys next;
//! - [`requests`]: requests that wait at their home; [`reads`]: reads that wait for a lock;
//! - [`home`] and [`lender`]: the two ends of a loan; [`large`]: values that should not travel;
//! - [`remote`]: the rounds in which commands go to such values;
//! - [`bursts`]: the commands of pipelines, which go to their keys;
//! - [`primary`]: steps into the log and messages to the other end, again until they have arrived.
//!
//! # Rules
//!
//! - A loan opens only in the home's term that named it, and the first entry of a new term closes all loans.
//!   So a new primary can tell every lender what happened.
//! - A lender never decides alone. While the home has no primary the keys stay locked, and `ctl status` says
//!   so.
//! - A lender does not send a value that the request does not read. A large value that must travel comes
//!   back as a difference.
//! - Every request that meets a lock waits, reads too. A step that finds a lock or lacks a key only while it
//!   runs is taken back and proposed again.
//! - Slots with locks do not seal.
//! - KEYS, SCAN, DBSIZE and FLUSHDB inside a step lock all other shards and ask each.
//!
//! # Choices
//!
//! - **The oldest request gets its keys**, and recalls the loans of younger ones, instead of locks in the
//!   order of shards. A script learns its keys in any order, and kept loans need a recall anyway. [`queue`]
//!   has the proof. Ages are counters, and decide only which request waits.
//! - **A lock is known by the entry that made it**, instead of ended loans remembered above a floor. A late
//!   Lend makes another lock, which no old Return fits. `crates/kv/tests/it/loan_walk.rs` walks all
//!   interleavings, with the rule and without.
//! - **A shard keeps its last slots until its loans are forgotten**, instead of evidence for the shard
//!   manager. Only a shard without slots is retired, and such a shard cannot borrow. So a retired home owes
//!   nothing.
//! - **A cluster client's request goes alone if it may meet a lock**, instead of taking back the requests
//!   that its connection sent behind it. The log knows no connections, but the primary knows every proposed
//!   lock.

pub(crate) mod bursts;
mod home;
mod large;
mod lender;
mod primary;
mod queue;
pub(crate) mod reads;
mod remote;
pub(crate) mod requests;

use std::collections::{BTreeMap, VecDeque};
use std::mem::discriminant;

use kvorum_base::{Bug, GroupId, Index, NodeId, SlotSet, Term};
use kvorum_front::{Front, ReplyTo, Request};
use kvorum_kv::Rule;
use kvorum_kv::loans::LoanId;
use kvorum_shard::{Summary, may_seal};

use crate::format::entry;
use crate::format::loans::{Age, LoanMessage, is_step};
use crate::group::Group;
use crate::group::batch::BatchNumber;
use crate::limits::{AWAY_MESSAGES_MAX, LOAN_LOOK_TICKS, MOVE_PROPOSE_TICKS};
use crate::shared::Shared;
use primary::{Parcel, Primary, Proposed};

/// What a replica remembers between two turns; but for waiting reads, only while it leads.
#[derive(Debug, Default)]
pub(crate) struct Transactions {
    /// The term that it leads.
    term: Term,
    /// Rises with every request that begins to wait, and to that of every message.
    stamp: u64,
    pub(crate) requests: requests::Requests,
    pub(crate) reads: reads::LockedReads,
    home: home::Home,
    lender: lender::Lender,
    inbox: Vec<(NodeId, LoanMessage)>,
    /// Steps whose batches have not come to an end, in order.
    proposed: VecDeque<(BatchNumber, Proposed, LoanId)>,
    /// Parcels that it sends: offers of its locks, returns of its closed loans.
    outgoing: BTreeMap<LoanId, Parcel>,
    /// Slots that a move wants to seal or a mark wants calm, and until which tick.
    sealing: Vec<(SlotSet, u64)>,
    /// Up to this entry and this batch there may be steps of an earlier term.
    inherited: (Index, BatchNumber),
    /// Something has changed since the queue was last served.
    is_stirred: bool,
    looked_tick: u64,
}

impl Transactions {
    fn next_age(&mut self, group: GroupId) -> Age {
        self.stamp += 1;
        (self.stamp, group)
    }

    #[inline]
    /// Has all loans looked at in the next turn.
    pub(crate) fn look_again(&mut self) {
        self.looked_tick = 0;
    }

    fn is_idle(&self) -> bool {
        self.requests.is_empty()
            && self.inbox.is_empty()
            && self.proposed.is_empty()
            && self.home.is_idle()
            && self.lender.is_idle()
    }
}

impl Group {
    /// Whether its level lets it lend and borrow.
    pub(crate) fn lends(&self) -> bool {
        self.summary().is_some_and(|state| {
            state.follows(Rule::Loans) || state.has_planted(Bug::LendsAtFirstLevel)
        })
    }

    #[inline]
    pub(crate) fn has_planted(&self, bug: Bug) -> bool {
        self.summary().is_some_and(|state| state.has_planted(bug))
    }

    /// How many loans each other shard has of this one.
    pub(crate) fn lent(&self) -> BTreeMap<GroupId, u64> {
        let locks = self.summary().into_iter().flat_map(|state| state.lent());
        counted(locks.map(|id| id.home))
    }

    /// How many loans this shard has of each other one.
    pub(crate) fn borrowed(&self) -> BTreeMap<GroupId, u64> {
        let loans = self
            .summary()
            .into_iter()
            .flat_map(|state| state.borrowed());
        counted(loans.map(|(_, lender, _)| lender))
    }

    /// Another primary says something about a loan. A replica that may not act for its group says nothing:
    /// the sender repeats it.
    pub(crate) fn loan_message(&mut self, from: NodeId, message: LoanMessage) {
        if !self.may_drive() || !self.lends() {
            return;
        }
        if !self.executor.is_away_long() {
            self.transactions.inbox.push((from, message));
        } else {
            let (inbox, kind) = (&mut self.transactions.inbox, |one: &LoanMessage| {
                (one.id, discriminant(&one.note))
            });
            inbox.retain(|(_, earlier)| kind(earlier) != kind(&message));
            inbox.extend((inbox.len() < AWAY_MESSAGES_MAX).then_some((from, message)));
        }
    }

    /// Puts the steps into the open batch that can be taken now.
    #[inline]
    pub(crate) fn drive_transactions(&mut self, shared: &mut Shared) {
        if !self.transactions.is_idle()
            || self.raft.is_leader() && self.summary().is_some_and(Summary::has_loans)
        {
            self.follow_role(shared);
            if let Some(mut primary) = Primary::of(self, shared) {
                primary.drive();
            }
        }
        // While another thread has the state, the queue has not been served.
        self.transactions.is_stirred &= self.executor.is_away();
    }

    /// Forgets what belongs to a term that this replica does not lead. Requests that were never proposed go
    /// elsewhere.
    pub(crate) fn follow_role(&mut self, shared: &mut Shared) {
        let term = if self.leading() {
            self.raft.term()
        } else {
            Term::ZERO
        };
        if self.leading() && term == self.transactions.term {
            return;
        }
        self.refuse_waiting(shared);
        let old = std::mem::take(&mut self.transactions);
        let batch = old
            .proposed
            .back()
            .map_or(old.inherited.1, |(batch, ..)| *batch);
        let mut unapplied = self
            .raft
            .entries(self.raft.applied().next()..=self.raft.last_index());
        let has_steps =
            self.leading() && unapplied.any(|entry| entry::commands(entry).any(is_step));
        self.transactions = Transactions {
            term,
            stamp: old.stamp,
            inherited: (
                if has_steps {
                    self.raft.last_index()
                } else {
                    Index::ZERO
                },
                batch,
            ),
            ..Transactions::default()
        };
    }

    /// Refuses the requests that wait for keys: nothing of them has happened.
    pub(crate) fn refuse_waiting(&mut self, shared: &mut Shared) {
        let waiting = self.transactions.requests.take_unproposed();
        self.refuse(
            &waiting,
            &shared.config,
            &mut shared.notices,
            &mut shared.counters,
        );
    }

    /// Takes a request that may need other shards; the command is encoded as for the log.
    pub(crate) fn begin_transaction(
        &mut self,
        to: ReplyTo,
        command: Vec<u8>,
        request: &Request<'_>,
    ) {
        let age = self.transactions.next_age(self.id);
        self.transactions.requests.add(
            age,
            (to, request.receipt),
            (command, kvorum_kv::Reach::Cluster),
            (request.deadline_tick, request.home.is_some()),
        );
        self.transactions.is_stirred = true;
    }

    /// Whether a command that joins the open batch now may find any lock when it is applied.
    #[inline]
    pub(crate) fn may_have_locks(&self) -> bool {
        self.summary()
            .is_some_and(|state| state.lent().next().is_some())
            || !self.transactions.lender.is_idle()
            || self.has_unseen_steps()
    }

    /// The same for a lock on this key.
    pub(crate) fn may_be_locked(&self, name: &[u8]) -> bool {
        self.summary().is_some_and(|state| state.is_locked(name))
            || self.transactions.lender.lending(name).is_some()
                && !self.has_planted(Bug::ProposedLockUnknown)
            || self.has_unseen_steps()
    }

    #[inline]
    /// Whether there may be locks that this primary cannot see.
    fn has_unseen_steps(&self) -> bool {
        let (index, batch) = self.transactions.inherited;
        self.transactions.term != self.raft.term()
            || index > self.raft.applied()
            || batch > self.batches.resolved()
    }

    /// A move wants to seal these slots: their loans come back, and no new ones begin. Says whether it may
    /// now.
    pub(crate) fn clear_for_seal(&mut self, slots: &SlotSet, now_tick: u64) -> bool {
        self.calm(slots, now_tick, MOVE_PROPOSE_TICKS);
        !self.is_lending(slots)
            && (self.executor.here()).is_some_and(|(shard, _)| may_seal(shard.keyspace(), slots))
    }

    /// Whether a lock on keys of these slots is proposed and not applied yet.
    pub(crate) fn is_lending(&self, slots: &SlotSet) -> bool {
        let lender = &self.transactions.lender;
        self.summary()
            .is_some_and(|state| lender.is_lending_any_of(state, slots))
    }

    /// For so many ticks no loan of these slots begins, and those under way are recalled. With all of its
    /// slots the group borrows nothing either.
    pub(crate) fn calm(&mut self, slots: &SlotSet, now_tick: u64, ticks: u64) {
        let sealing = &mut self.transactions.sealing;
        sealing.retain(|(known, until_tick)| known != slots && *until_tick > now_tick);
        sealing.extend((ticks > 0).then(|| (slots.clone(), now_tick + ticks)));
        self.transactions.is_stirred = true;
    }

    /// Recalls the keys that blocked clients wait for: those are woken only by a return.
    pub(crate) fn recall_awaited(&mut self, shared: &mut Shared, front: &Front) {
        if front.has_waiters()
            && shared.now_tick.is_multiple_of(LOAN_LOOK_TICKS)
            && let Some(mut primary) = Primary::of(self, shared)
        {
            primary.recall_awaited(|name| front.is_awaited(name));
        }
    }
}

fn counted(groups: impl Iterator<Item = GroupId>) -> BTreeMap<GroupId, u64> {
    let mut counts = BTreeMap::new();
    groups.for_each(|group| *counts.entry(group).or_default() += 1);
    counts
}
