//! Writes on their way into the log: gathered in a batch, proposed as one entry, answered when the
//! entry is applied.
//!
//! A batch is sealed at the end of a turn if no other batch of the group is unacknowledged, if batches
//! [overlap](Pacer), if it is large enough, or if it has waited for a tick. So an idle group answers a lone
//! write at once, a busy one makes few large entries, and a slow link is kept full. A small batch may wait
//! one turn longer (`gathering.rs`), and one with only [deferred](Batches::push_deferred) commands until the
//! next tick.
//!
//! A proposed batch stays pending when this replica is deposed. Only the log decides: if the entry is applied
//! in its term the clients get their replies, if another entry is applied at its index the batch certainly
//! did not happen, and in between the outcome is unknown.

use std::collections::VecDeque;
use std::convert::Infallible;

use kvorum_base::texts::SentTexts;
use kvorum_base::{Index, Term};
use kvorum_front::{Pacer, ReplyTo};
use kvorum_raft::Entry;

use super::gathering::Gathering;
use crate::format::entry::EntryBuilder;
use crate::limits::{BATCH_BYTES_EAGER, FAR_COMMIT_US};
use crate::turn::Now;

/// The sequence number of a write batch within its group, from 1.
pub(crate) type BatchNumber = u64;

#[derive(Debug)]
pub(crate) struct OpenBatch {
    pub(crate) builder: EntryBuilder,
    /// The client to answer for each request, in order.
    pub(crate) replies: Vec<ReplyTo>,
    /// The number of clients that wait. A front end's request may stand for many.
    pub(crate) clients: usize,
    pub(crate) number: BatchNumber,
    since_tick: u64,
    /// True if some command should be proposed now, and not just with the next write or tick.
    is_urgent: bool,
    /// For a batch split over several entries: the term of the parts proposed so far, and their total bytes.
    pub(crate) parts: (Term, usize),
    /// True once the batch has got the numbers of subscribers that its scripts need.
    pub(crate) is_counted: bool,
}

#[derive(Debug)]
pub(crate) struct PendingBatch {
    pub(crate) index: Index,
    pub(crate) term: Term,
    /// The clients that still await a reply to this batch. Emptied when they get a timeout error.
    pub(crate) replies: Vec<ReplyTo>,
    pub(crate) clients: usize,
    pub(crate) number: BatchNumber,
    pub(crate) proposed_tick: u64,
    /// The bytes saved by replacing repeated script texts in the entry with references.
    pub(crate) saved_bytes: usize,
}

impl PendingBatch {
    /// Removes the clients of the batch's first `commands` commands, which are applied and answered.
    pub(crate) fn answered(&mut self, commands: usize) {
        self.replies.drain(..commands.min(self.replies.len()));
    }
}

/// All write batches of a group whose outcome is not known yet: open, closed (full) and pending (proposed).
///
/// Invariants: numbers rise from the pending ones over the closed ones to the open one, with gaps
/// where a batch was refused; the pending ones are all of one term, and their indexes rise.
#[derive(Debug)]
pub(crate) struct Batches {
    open: OpenBatch,
    /// Full batches, which are proposed at the end of this event-loop iteration.
    closed: VecDeque<OpenBatch>,
    pending: VecDeque<PendingBatch>,
    /// The batches that this replica proposed in earlier terms, and that may yet commit. Their log indexes
    /// may repeat or fall, since another leader may have truncated the log between those terms.
    orphans: Vec<PendingBatch>,
    full_bytes: usize,
    /// A pause for a consistent backup: batches with a higher number than this wait until this tick.
    held: (BatchNumber, u64),
    gathering: Gathering,
    /// Measures how long batches take to commit, to decide whether several should be in flight at once.
    pacer: Pacer<FAR_COMMIT_US>,
    /// A pool of empty vectors, reused for each batch's list of clients to avoid allocations.
    spare: Vec<Vec<ReplyTo>>,
    /// The current term, and the script texts logged in it. Later entries of the term refer to these texts
    /// instead of repeating them.
    pub(crate) texts: (Term, SentTexts),
}

impl OpenBatch {
    fn new(number: BatchNumber, replies: Vec<ReplyTo>) -> Self {
        Self {
            builder: EntryBuilder::new(),
            replies,
            clients: 0,
            number,
            since_tick: 0,
            is_urgent: false,
            parts: (Term::ZERO, 0),
            is_counted: false,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.replies.is_empty()
    }
}

impl Batches {
    pub(crate) fn new(full_bytes: usize) -> Self {
        Self {
            open: OpenBatch::new(1, Vec::new()),
            closed: VecDeque::new(),
            pending: VecDeque::new(),
            orphans: Vec::new(),
            full_bytes,
            held: (0, 0),
            gathering: Gathering::default(),
            pacer: Pacer::default(),
            spare: Vec::new(),
            texts: Default::default(),
        }
    }

    /// Returns the builder for the next command. If the open batch is full, starts a new one first.
    pub(crate) fn open(&mut self, now_tick: u64) -> &mut EntryBuilder {
        if self.open.builder.bytes() >= self.full_bytes {
            let full = self.take_open();
            self.closed.push_back(full);
        }
        if self.open.is_empty() {
            self.open.since_tick = now_tick;
        }
        &mut self.open.builder
    }

    /// Records which client awaits the command just added. Returns the number of its batch.
    pub(crate) fn added(&mut self, reply_to: ReplyTo) -> BatchNumber {
        self.added_for(reply_to, 1)
    }

    /// As [`Self::added`], for the commands of several clients that get one reply.
    pub(crate) fn added_for(&mut self, reply_to: ReplyTo, clients: usize) -> BatchNumber {
        self.open.replies.push(reply_to);
        self.open.clients += clients;
        self.open.is_urgent = true;
        self.open.number
    }

    pub(crate) fn push(
        &mut self,
        to: ReplyTo,
        now_tick: u64,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> BatchNumber {
        self.open(now_tick);
        self.push_beside(to, write)
    }

    /// Adds a non-urgent command. It is proposed with the next urgent one, or at the next tick.
    pub(crate) fn push_deferred(
        &mut self,
        now_tick: u64,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> BatchNumber {
        self.open(now_tick);
        let was_urgent = self.open.is_urgent;
        let batch = self.push_beside(ReplyTo::nobody(), write);
        self.open.is_urgent = was_urgent;
        batch
    }

    /// Makes the open batch due now, if its commands were waiting for the next tick. Returns whether they
    /// were.
    pub(crate) fn hurry(&mut self) -> bool {
        !self.open.is_empty() && !std::mem::replace(&mut self.open.is_urgent, true)
    }

    /// Adds a short command to the same batch as the previous command, even if that batch is full.
    pub(crate) fn push_beside(
        &mut self,
        to: ReplyTo,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> BatchNumber {
        let Ok(()) = self.open.builder.push_command(|out| {
            write(out);
            Ok::<(), Infallible>(())
        });
        self.added(to)
    }

    /// Delays the proposal of all commands that arrive from now on until `tick`.
    pub(crate) fn hold_until(&mut self, tick: u64) {
        if !self.open.is_empty() {
            let last = self.take_open();
            self.closed.push_back(last);
        }
        self.held = (self.open.number - 1, tick);
    }

    pub(crate) fn release(&mut self) {
        self.held = (0, 0);
    }

    fn take_open(&mut self) -> OpenBatch {
        self.gathering.closed(self.open.clients);
        let next = OpenBatch::new(self.open.number + 1, self.spare.pop().unwrap_or_default());
        std::mem::replace(&mut self.open, next)
    }

    /// Returns the batch number up to which all batches are applied or refused.
    pub(crate) fn resolved(&self) -> BatchNumber {
        let oldest = match (self.pending.front(), self.closed.front()) {
            (Some(pending), _) => pending.number,
            (None, Some(closed)) => closed.number,
            (None, None) => self.open.number,
        };
        oldest - 1
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.pending.is_empty() && self.nothing_unproposed()
    }

    /// Returns whether a batch of this term is proposed and not applied yet.
    pub(crate) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    pub(crate) fn somebody_waits(&self) -> bool {
        let proposed = self.pending.iter().chain(&self.orphans);
        !self.nothing_unproposed() || proposed.into_iter().any(|batch| !batch.replies.is_empty())
    }

    fn nothing_unproposed(&self) -> bool {
        self.closed.is_empty() && self.open.is_empty()
    }

    pub(crate) fn open_since(&self) -> Option<u64> {
        let first = self.closed.front().unwrap_or(&self.open);
        (!first.is_empty()).then_some(first.since_tick)
    }

    pub(crate) fn unproposed_bytes(&self) -> usize {
        let closed: usize = self.closed.iter().map(|batch| batch.builder.bytes()).sum();
        closed + self.open.builder.bytes()
    }

    /// Returns the bytes that proposed, unapplied entries save by referring to scripts logged before.
    pub(crate) fn saved_bytes(&self) -> usize {
        self.pending.iter().map(|batch| batch.saved_bytes).sum()
    }

    /// Takes the next write batch if it should be proposed now. A small batch may have to wait until earlier
    /// ones are committed, and also while the replica `is_applying` a backlog.
    pub(crate) fn take_due(
        &mut self,
        commit: Index,
        turn: u64,
        now: Now,
        is_applying: bool,
    ) -> Option<OpenBatch> {
        self.pacer.answered(..=commit.get(), now.us);
        if now.tick < self.held.1 && self.closed.front().unwrap_or(&self.open).number > self.held.0
        {
            return None;
        }
        if let Some(full) = self.closed.pop_front() {
            return Some(full);
        }
        if self.open.is_empty() || !self.open.is_urgent && self.open.since_tick == now.tick {
            return None;
        }
        let last = self.pending.back();
        let unanswered = last.filter(|last| !last.replies.is_empty());
        let (open, unanswered) = (self.open.clients, unanswered.map_or(0, |last| last.clients));
        let due = self.open.builder.bytes() >= BATCH_BYTES_EAGER
            || self.open.since_tick < now.tick
            || self.pacer.may_overlap(now.us)
            || !is_applying
                && last.is_none_or(|last| last.index <= commit)
                && !self.gathering.waits(turn, open, unanswered);
        due.then(|| self.take_open())
    }

    /// Requeues an oversized batch from [`Self::take_due`], since its last part is not proposed yet.
    pub(crate) fn put_back(&mut self, batch: OpenBatch) {
        self.closed.push_front(batch);
    }

    /// Returns whether the open batch is delayed in loop iteration `turn`. The loop must then not sleep.
    pub(crate) fn waits_in(&self, turn: u64) -> bool {
        self.gathering.waits_in(turn)
    }

    pub(crate) fn proposed(&mut self, batch: PendingBatch, now: Now) {
        let index = batch.index;
        if let Some(last) = self.pending.back() {
            assert!(last.index < index, "proposed {index} after {}", last.index);
        }
        self.pacer.sent(index.get(), now.us);
        self.pending.push_back(batch);
    }

    /// Moves the pending batches of earlier terms to `orphans` when this replica is elected again.
    pub(crate) fn begin_term(&mut self) {
        self.orphans.extend(self.pending.drain(..));
        self.pacer.forget(..);
    }

    /// Returns the batch that this replica proposed at this index and term, if any.
    pub(crate) fn applying(&mut self, index: Index, term: Term) -> Option<&mut PendingBatch> {
        let first = self.pending.iter_mut().take(1);
        let mut all = first.chain(&mut self.orphans);
        all.find(|batch| batch.index == index && batch.term == term)
    }

    /// Returns the clients of an entry's unapplied commands; empty unless this replica proposed the entry.
    pub(crate) fn waiting_for(&mut self, entry: &Entry) -> &[ReplyTo] {
        (self.applying(entry.index, entry.term)).map_or(&[], |batch| &batch.replies)
    }

    /// Removes and returns the batch that this replica proposed at this index and term, if any.
    pub(crate) fn take_applied(&mut self, index: Index, term: Term) -> Option<PendingBatch> {
        self.take_where(|batch| batch.index == index && batch.term == term)
    }

    /// Removes a batch that can no longer commit: the entry just applied took its index, or has a later term.
    pub(crate) fn take_replaced(&mut self, index: Index, term: Term) -> Option<PendingBatch> {
        self.take_where(|batch| batch.index == index || batch.index > index && batch.term < term)
    }

    /// Removes a batch that a snapshot installed at `index` has skipped over. The batch's outcome is unknown.
    pub(crate) fn take_jumped(&mut self, index: Index) -> Option<PendingBatch> {
        self.take_where(|batch| batch.index <= index)
    }

    fn take_where(&mut self, is_wanted: impl Fn(&PendingBatch) -> bool) -> Option<PendingBatch> {
        if self.pending.front().is_some_and(&is_wanted) {
            return self.pending.pop_front();
        }
        let at = self.orphans.iter().position(is_wanted)?;
        Some(self.orphans.swap_remove(at))
    }

    /// Removes a batch that was never proposed, and so certainly had no effect.
    pub(crate) fn take_unproposed(&mut self) -> Option<OpenBatch> {
        if let Some(closed) = self.closed.pop_front() {
            return Some(closed);
        }
        (!self.open.is_empty()).then(|| self.take_open())
    }

    /// Takes the clients of the batches proposed at or before `tick`, which time out with an unknown outcome.
    pub(crate) fn take_overdue(&mut self, tick: u64) -> Vec<ReplyTo> {
        let mut overdue = Vec::new();
        for batch in self.pending.iter_mut().chain(&mut self.orphans) {
            if batch.proposed_tick <= tick {
                overdue.append(&mut batch.replies);
            }
        }
        overdue
    }

    /// Takes the clients of all proposed batches, when this replica will not learn their outcome.
    pub(crate) fn take_all_pending(&mut self) -> Vec<ReplyTo> {
        self.take_overdue(u64::MAX)
    }

    pub(crate) fn recycle(&mut self, mut replies: Vec<ReplyTo>) {
        const SPARE_MAX: usize = 8;
        replies.clear();
        if self.spare.len() < SPARE_MAX {
            self.spare.push(replies);
        }
    }
}
