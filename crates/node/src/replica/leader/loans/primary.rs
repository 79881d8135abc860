//! A primary's common code for loans: adds their steps to the open batch, and messages the other shard.
//!
//! The primary acts only once it has applied an entry of its own term, so its state has all decisions of
//! earlier primaries. Any message may be lost, so each end retries according to its state: a lock is offered
//! until it is returned, and a closed loan is returned until the lender confirms. A large *parcel* (the
//! serialized keys) is sent in chunks, each once the previous one is applied.

use bytes::Bytes;
use kvorum_base::{GroupId, Index, NodeId, Slot, Term};
use kvorum_front::ReplyTo;
use kvorum_kv::Keyspace;
use kvorum_kv::loans::{Borrowed, LoanId, Lock, LockedAt, ParcelChunk};
use kvorum_shard::moves::{Moves, Whereabouts};
use kvorum_shard::pack;

use super::{LoanDriver, home};
use crate::bugs;
use crate::co_access::CoAccess;
use crate::config::command_bytes_max;
use crate::env::Env;
use crate::format::loans::{LoanMessage, LoanNote, LoanStep, put_step};
use crate::headroom::Headrooms;
use crate::limits::{LOAN_CHECK_TICKS, LOAN_CHUNK_BYTES, LOAN_RETRY_TICKS};
use crate::log::Log;
use crate::moves::Moving;
use crate::peers::Peers;
use crate::replica::executor::queue::Queue;
use crate::replica::leader::moves::MoveDriver;
use crate::replica::requests::batch::{BatchNumber, Batches};
use crate::replica::requests::receipts::Refusals;
use crate::turn::Outbox;

/// The kind of a proposed log command by which shards lend keys to each other, before it is applied.
#[derive(Clone, Copy, Debug)]
pub(super) enum Proposed {
    Lend,
    Borrow,
    Close,
    Return(LockedAt),
}

/// Lent or returned keys in serialized form, while they are being sent to the other shard.
#[derive(Debug)]
pub(super) struct Parcel {
    to: GroupId,
    since: LockedAt,
    bytes: Bytes,
    /// The byte offset of the chunk that the receiving shard expects next.
    offset: usize,
    sent_tick: u64,
}

pub(crate) struct Primary<'a> {
    pub(crate) group: GroupId,
    pub(crate) applied: Index,
    pub(crate) keyspace: &'a Keyspace,
    pub(crate) queue: &'a mut Queue,
    pub(crate) moves: &'a Moves,
    pub(crate) driver: &'a MoveDriver,
    pub(crate) batches: &'a mut Batches,
    pub(crate) refusals: &'a Refusals,
    pub(crate) work: &'a mut LoanDriver,
    pub(crate) env: &'a Env,
    pub(crate) log: &'a Log,
    pub(crate) moving: &'a Moving,
    pub(crate) headrooms: &'a Headrooms,
    pub(crate) peers: &'a mut Peers,
    pub(crate) co_access: &'a mut CoAccess,
    pub(crate) large_copy_tick: &'a mut Option<u64>,
    pub(crate) out: &'a mut Outbox,
}

impl<'a> Primary<'a> {
    /// Returns the lock, as of the applied state, on the keys that this shard has lent to another under `id`.
    pub(super) fn lock(&self, id: LoanId) -> Option<&'a Lock> {
        self.keyspace.loans().locks().get(&id)
    }

    /// Returns the applied state of the keys that this shard has borrowed under `id`.
    pub(super) fn borrowed(&self, id: LoanId) -> Option<&'a Borrowed> {
        self.keyspace.loans().borrowed().get(&id)
    }

    /// Handles applied entries, messages and timeouts of cross-shard key lending, then retries waiting
    /// requests.
    pub(crate) fn drive(&mut self) {
        let resolved = self.batches.resolved();
        self.settle_requests(resolved);
        while let Some((_, step, id)) = self
            .work
            .proposed
            .pop_front_if(|(batch, ..)| *batch <= resolved)
        {
            self.work.needs_pass = true;
            match step {
                Proposed::Lend => self.lend_ended(id),
                Proposed::Borrow => self.borrow_ended(id),
                Proposed::Close => self.close_ended(id),
                Proposed::Return(since) => self.return_ended(id, since),
            }
        }
        let inbox = std::mem::take(&mut self.work.inbox);
        if !self.log.writable() {
            // The log is full. Refuse to lend keys at once, so that the asking shards do not keep other keys
            // locked while they wait.
            for (_, ask) in inbox
                .iter()
                .filter(|(_, message)| matches!(message.note, LoanNote::Request(..)))
            {
                self.send_note(ask.from, ask.id, LoanNote::NotHere);
            }
            return;
        }
        for (node, message) in inbox {
            self.receive(node, message);
        }
        let now_tick = self.env.now_tick;
        if now_tick >= self.work.checked_tick + LOAN_CHECK_TICKS {
            (self.work.checked_tick, self.work.needs_pass) = (now_tick, true);
            self.work.sealing.retain(|(slots, until_tick)| {
                *until_tick > now_tick && self.keyspace.served().meets(slots)
            });
            self.check_locks();
            self.check_borrowed();
        }
        while std::mem::take(&mut self.work.needs_pass) {
            self.serve_queue();
        }
    }

    fn receive(&mut self, node: NodeId, message: LoanMessage) {
        let (from, id, note) = (message.from, message.id, message.note);
        self.work.stamp = self.work.stamp.max(message.stamp);
        self.work.needs_pass |= !matches!(note, LoanNote::Returned(_));
        if from == id.home && node != self.env.config.node && matches!(note, LoanNote::Request(..))
        {
            self.peers.record_primary(from, (id.term, node));
        }
        match note {
            LoanNote::Request(age, knows_sizes, wants) => {
                self.receive_request(id, age, knows_sizes, wants);
            }
            LoanNote::Large(keys) => self.work.home.found_large(id, keys),
            LoanNote::NotHere => self.work.home.refused(id, home::Stage::NotHere),
            LoanNote::TooLarge => self.work.home.refused(id, home::Stage::TooLarge),
            LoanNote::Offer(since, chunk) => self.offered(id, from, since, chunk),
            LoanNote::Recall(age) => self.work.home.recalled(id, age),
            LoanNote::Return(since, chunk) => self.comes_back(id, since, chunk),
            LoanNote::Returned(since) => self.returned(id, since),
            LoanNote::More(stream, offset) => self.send_more(id, stream, offset),
        }
    }

    pub(super) fn log(&mut self, to: ReplyTo, write: impl FnOnce(&mut Vec<u8>)) -> BatchNumber {
        self.batches.push(to, self.env.now_tick, write)
    }

    pub(super) fn propose(&mut self, kind: Proposed, id: LoanId, step: &LoanStep<'_>) {
        let batch = self.log(ReplyTo::nobody(), |out| put_step(out, step));
        self.work.proposed.push_back((batch, kind, id));
    }

    /// Like [`Self::propose`], but waits up to a tick so that `step` can share the next write's log entry.
    pub(super) fn defer(&mut self, kind: Proposed, id: LoanId, step: &LoanStep<'_>) {
        let batch = (self.batches).push_deferred(self.env.now_tick, |out| put_step(out, step));
        self.work.proposed.push_back((batch, kind, id));
    }

    pub(super) fn send_note(&mut self, to: GroupId, id: LoanId, note: LoanNote) {
        if let Some(node) = self.peers.primary_of(to)
            && self.peers.can_apply(node, self.keyspace.level())
        {
            let (from, stamp) = (self.group, self.work.stamp);
            self.out.more_to_do |= node == self.env.config.node;
            let message = LoanMessage {
                from,
                to,
                stamp,
                id,
                note,
            };
            self.peers.send_loan(node, message);
        }
    }

    /// Serializes lent or returned keys and starts sending them, or resends a chunk after a timeout.
    pub(super) fn send_parcel(&mut self, id: LoanId, to: GroupId, since: LockedAt) {
        match self
            .work
            .outgoing
            .get(&id)
            .filter(|parcel| parcel.since == since)
        {
            Some(parcel) if !self.is_overdue(parcel.sent_tick) => return,
            Some(_) => {}
            None => {
                let values = self
                    .lock(id)
                    .filter(|lock| lock.wants.trial.is_empty())
                    .into_iter()
                    .flat_map(|lock| self.keyspace.values_wanted(&lock.wants));
                let timeout = self.env.config.timeout_units;
                let is_long = self.keyspace.loan_units(id) > timeout
                    || values.map(|(_, bytes)| bytes).sum::<u64>() > timeout;
                let packed = match is_long {
                    true => self.queue.parcel((id, since)),
                    false => pack(self.keyspace, id, since),
                };
                let Some(bytes) = packed else { return };
                self.out.counters.loan_bytes += bytes.len() as u64;
                let parcel = Parcel {
                    to,
                    since,
                    bytes,
                    offset: 0,
                    sent_tick: 0,
                };
                self.work.outgoing.insert(id, parcel);
            }
        }
        self.send_chunk(id);
    }

    fn send_more(&mut self, id: LoanId, stream: Term, offset: u64) {
        let offset = if stream == self.work.term {
            offset as usize
        } else {
            0
        };
        // Ignore a duplicate acknowledgement, or every later chunk would be sent twice.
        if let Some(parcel) = self.work.outgoing.get_mut(&id)
            && offset < parcel.bytes.len()
            && std::mem::replace(&mut parcel.offset, offset) != offset
        {
            *self.large_copy_tick = Some(self.env.now_tick);
            self.send_chunk(id);
        }
    }

    fn send_chunk(&mut self, id: LoanId) {
        let bytes_max = LOAN_CHUNK_BYTES.min(self.step_bytes_max());
        let Some(parcel) = self.work.outgoing.get_mut(&id) else {
            return;
        };
        parcel.sent_tick = self.env.now_tick;
        let end = parcel.bytes.len().min(parcel.offset + bytes_max);
        let chunk = ParcelChunk {
            stream: self.work.term,
            offset: parcel.offset as u64,
            is_last: end == parcel.bytes.len(),
            bytes: parcel.bytes.slice(parcel.offset..end),
        };
        let note = if id.home == self.group {
            LoanNote::Return
        } else {
            LoanNote::Offer
        };
        let (to, since) = (parcel.to, parcel.since);
        self.send_note(to, id, note(since, chunk));
    }

    /// Returns the single chunk of data with which a shard gives borrowed keys back to their owner unchanged.
    pub(super) fn no_changes(&self, stream: Term) -> ParcelChunk {
        ParcelChunk {
            stream,
            offset: 0,
            is_last: true,
            bytes: self.keyspace.pack_returned(None),
        }
    }

    /// Returns the most bytes of lent keys and values that one logged command may carry.
    pub(super) fn step_bytes_max(&self) -> usize {
        command_bytes_max(&self.env.config) / 2
    }

    /// Caps a size threshold at what one logged command may carry, in case the entry size limit is low.
    pub(super) fn scaled(&self, bytes: u64) -> u64 {
        bytes.min(self.step_bytes_max() as u64)
    }

    pub(super) fn is_overdue(&self, sent_tick: u64) -> bool {
        self.env.now_tick >= sent_tick + LOAN_RETRY_TICKS
    }

    /// Returns whether a group has a primary from which this node has received frames recently.
    pub(super) fn is_reachable(&self, group: GroupId) -> bool {
        self.env.reaches_primary_of(group, self.peers)
    }

    /// Returns whether a slot move or backup is about to freeze this whole shard, so it must borrow no keys.
    pub(super) fn is_leaving(&self) -> bool {
        let mut sealing = self.work.sealing.iter();
        sealing.any(|(slots, _)| *slots == **self.keyspace.served())
    }

    pub(super) fn is_retired(&self, group: GroupId) -> bool {
        let cluster = self.env.cluster();
        cluster.is_some_and(|cluster| cluster.is_retired(group))
    }

    pub(super) fn owner_of(&self, name: &[u8]) -> Option<GroupId> {
        self.owner_of_slot(self.env.ranges.slot_of(name))
    }

    /// Returns the other shard that owns a slot; `None` if it is ours or moving. Also consults local replicas
    /// of other shards, which know of their moves even if the shard manager is unreachable.
    pub(super) fn owner_of_slot(&self, slot: Slot) -> Option<GroupId> {
        let cluster = self.env.cluster();
        let is_news = |id| cluster.is_none_or(|cluster| id >= cluster.brought_by(slot));
        let others = self
            .moving
            .decided
            .iter()
            .filter(|_| !self.env.config.planted.has(bugs::OTHER_MOVES_IGNORED))
            .filter_map(|moves| moves.given_away(slot));
        let newest = others
            .chain(self.moves.whereabouts(slot))
            .max_by_key(|(id, _)| *id);
        let owner = match newest.filter(|(id, _)| is_news(*id)) {
            Some((_, Whereabouts::Moving)) => return None,
            Some((_, Whereabouts::At(group))) => group,
            None => {
                let mut shards = self.env.topology.shards.iter();
                *shards.find(|(_, shard)| shard.slots.contains(slot))?.0
            }
        };
        (owner != self.group).then_some(owner)
    }
}
