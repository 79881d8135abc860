//! A primary at work on loans: it puts steps into its open batch, and talks to the other end.
//!
//! It acts only once it has applied an entry of its own term, so its state has all that earlier primaries
//! decided. Nothing that it sends is sure to arrive. Each end repeats what its state asks for: a lock is
//! offered until it is returned, and a closed loan is returned until the lender confirms. A long parcel goes
//! piece by piece, the next one when the last is applied.

use std::convert::Infallible;

use bytes::Bytes;
use kvorum_base::{GroupId, Index, NodeId, Term};
use kvorum_front::ReplyTo;
use kvorum_kv::Keyspace;
use kvorum_kv::loans::{LoanId, LockedAt, ParcelPiece};
use kvorum_shard::moves::{Moves, Whereabouts};
use kvorum_shard::pack;

use super::{Transactions, home};
use crate::format::loans::{LoanMessage, LoanNote, LoanStep, put_step};
use crate::group::Group;
use crate::group::batch::{BatchNumber, Batches};
use crate::group::receipts::Refusals;
use crate::limits::{LOAN_LOOK_TICKS, LOAN_PIECE_BYTES, LOAN_RETRY_TICKS};
use crate::moves::driver::Driver;
use crate::replica::executor::queue::Queue;
use crate::shared::Shared;
use crate::store::command_bytes_max;

/// A step on its way through the log.
#[derive(Clone, Copy, Debug)]
pub(super) enum Proposed {
    Lend,
    Borrow,
    Close,
    Return(LockedAt),
}

/// A parcel on its way out.
#[derive(Debug)]
pub(super) struct Parcel {
    to: GroupId,
    since: LockedAt,
    bytes: Bytes,
    /// The piece that the receiver wants.
    offset: usize,
    sent_tick: u64,
}

pub(super) struct Primary<'a> {
    pub(super) group: GroupId,
    pub(super) applied: Index,
    pub(super) keyspace: &'a Keyspace,
    queue: &'a mut Queue,
    moves: &'a Moves,
    pub(super) driver: &'a Driver,
    pub(super) batches: &'a mut Batches,
    pub(super) refusals: &'a Refusals,
    pub(super) work: &'a mut Transactions,
    pub(super) shared: &'a mut Shared,
}

impl<'a> Primary<'a> {
    pub(super) fn of(group: &'a mut Group, shared: &'a mut Shared) -> Option<Self> {
        let may_act = group.may_drive() && group.transactions.term == group.raft.term();
        let (state, queue) = group.executor.here().filter(|_| may_act)?;
        Some(Self {
            group: group.id,
            applied: state.applied(),
            keyspace: state.keyspace(),
            queue,
            moves: state.moves(),
            driver: &group.driver,
            batches: &mut group.batches,
            refusals: &group.refusals,
            work: &mut group.transactions,
            shared,
        })
    }

    /// Goes on with what the log, the other primaries and the time have brought.
    pub(super) fn drive(&mut self) {
        let resolved = self.batches.resolved();
        self.settle_requests(resolved);
        while let Some((_, step, id)) = self
            .work
            .proposed
            .pop_front_if(|(batch, ..)| *batch <= resolved)
        {
            self.work.is_stirred = true;
            match step {
                Proposed::Lend => self.lend_ended(id),
                Proposed::Borrow => self.borrow_ended(id),
                Proposed::Close => self.close_ended(id),
                Proposed::Return(since) => self.return_ended(id, since),
            }
        }
        let inbox = std::mem::take(&mut self.work.inbox);
        if !self.shared.log.writable() {
            // The homes are not to hold other keys while they wait for these.
            for (_, ask) in inbox
                .iter()
                .filter(|(_, message)| matches!(message.note, LoanNote::Ask(..)))
            {
                self.tell(ask.from, ask.id, LoanNote::NotHere);
            }
            return;
        }
        for (node, message) in inbox {
            self.hear(node, message);
        }
        let now_tick = self.shared.now_tick;
        if now_tick >= self.work.looked_tick + LOAN_LOOK_TICKS {
            (self.work.looked_tick, self.work.is_stirred) = (now_tick, true);
            self.work.sealing.retain(|(slots, until_tick)| {
                *until_tick > now_tick && self.keyspace.served().meets(slots)
            });
            self.look_at_locks();
            self.look_at_borrowed();
        }
        while std::mem::take(&mut self.work.is_stirred) {
            self.serve_queue();
        }
    }

    fn hear(
        &mut self,
        node: NodeId,
        LoanMessage {
            from,
            stamp,
            id,
            note,
            ..
        }: LoanMessage,
    ) {
        self.work.stamp = self.work.stamp.max(stamp);
        self.work.is_stirred |= !matches!(note, LoanNote::Returned(_));
        if from == id.home && node != self.shared.config.node && matches!(note, LoanNote::Ask(..)) {
            self.shared.peers.heard_of_primary(from, (id.term, node));
        }
        match note {
            LoanNote::Ask(age, knows_sizes, wants) => self.asked(id, age, knows_sizes, wants),
            LoanNote::Large(keys) => self.work.home.found_large(id, keys),
            LoanNote::NotHere => self.work.home.refused(id, home::Stage::NotHere),
            LoanNote::TooLarge => self.work.home.refused(id, home::Stage::TooLarge),
            LoanNote::Offer(since, piece) => self.offered(id, (from, since), piece),
            LoanNote::Recall(age) => self.work.home.recalled(id, age),
            LoanNote::Return(since, piece) => self.comes_back(id, since, piece),
            LoanNote::Returned(since) => self.returned(id, since),
            LoanNote::More(stream, offset) => self.send_more(id, stream, offset),
        }
    }

    /// Adds what `write` appends to the open batch.
    pub(super) fn log(&mut self, to: ReplyTo, write: impl FnOnce(&mut Vec<u8>)) -> BatchNumber {
        let Ok(()) = self.batches.open(self.shared.now_tick).push_command(|out| {
            write(out);
            Ok::<(), Infallible>(())
        });
        self.batches.added(to)
    }

    pub(super) fn propose(&mut self, kind: Proposed, id: LoanId, step: &LoanStep<'_>) {
        let batch = self.log(ReplyTo::nobody(), |out| put_step(out, step));
        self.work.proposed.push_back((batch, kind, id));
    }

    pub(super) fn tell(&mut self, to: GroupId, id: LoanId, note: LoanNote) {
        if let Some(node) = self.shared.topology.primary_of(to, &self.shared.peers)
            && self.shared.peers.can_apply(node, self.keyspace.level())
        {
            let (from, stamp) = (self.group, self.work.stamp);
            self.shared.budget.more_to_do |= node == self.shared.config.node;
            self.shared.peers.send_loan(
                node,
                LoanMessage {
                    from,
                    to,
                    stamp,
                    id,
                    note,
                },
            );
        }
    }

    /// Sends a parcel, or its current piece again if that may be lost.
    pub(super) fn send_parcel(&mut self, id: LoanId, (to, since): (GroupId, LockedAt)) {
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
                    .keyspace
                    .loans()
                    .locks()
                    .get(&id)
                    .filter(|lock| lock.wants.trial.is_empty())
                    .into_iter()
                    .flat_map(|lock| self.keyspace.values_wanted(&lock.wants));
                let patience = self.shared.config.patience_units;
                let is_long = self.keyspace.loan_units(id) > patience
                    || values.map(|(_, bytes)| bytes).sum::<u64>() > patience;
                let packed = match is_long {
                    true => self.queue.parcel((id, since)),
                    false => pack(self.keyspace, (id, since)),
                };
                let Some(bytes) = packed else { return };
                self.shared.counters.loan_bytes += bytes.len() as u64;
                self.work.outgoing.insert(
                    id,
                    Parcel {
                        to,
                        since,
                        bytes,
                        offset: 0,
                        sent_tick: 0,
                    },
                );
            }
        }
        self.send_piece(id);
    }

    fn send_more(&mut self, id: LoanId, stream: Term, offset: u64) {
        let offset = if stream == self.work.term {
            offset as usize
        } else {
            0
        };
        // An answer to a repeated piece must not start a second chain of pieces.
        if let Some(parcel) = self.work.outgoing.get_mut(&id)
            && offset < parcel.bytes.len()
            && std::mem::replace(&mut parcel.offset, offset) != offset
        {
            self.shared.hauling_tick = Some(self.shared.now_tick);
            self.send_piece(id);
        }
    }

    fn send_piece(&mut self, id: LoanId) {
        let bytes_max = LOAN_PIECE_BYTES.min(self.step_bytes_max());
        let Some(parcel) = self.work.outgoing.get_mut(&id) else {
            return;
        };
        parcel.sent_tick = self.shared.now_tick;
        let end = parcel.bytes.len().min(parcel.offset + bytes_max);
        let piece = ParcelPiece {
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
        self.tell(to, id, note(since, piece));
    }

    /// The whole parcel of a loan that has changed nothing.
    pub(super) fn no_changes(&self, stream: Term) -> ParcelPiece {
        ParcelPiece {
            stream,
            offset: 0,
            is_last: true,
            bytes: self.keyspace.pack_returned(None),
        }
    }

    /// How many bytes of keys or of a parcel one step may have.
    pub(super) fn step_bytes_max(&self) -> usize {
        command_bytes_max(&self.shared.config) / 2
    }

    /// A size from which on a value counts as large: less where the log has small entries.
    pub(super) fn scaled(&self, bytes: u64) -> u64 {
        bytes.min(self.step_bytes_max() as u64)
    }

    /// Whether what was sent at this tick is to be sent again.
    pub(super) fn is_overdue(&self, sent_tick: u64) -> bool {
        self.shared.now_tick >= sent_tick + LOAN_RETRY_TICKS
    }

    /// Whether a group has a primary that this node hears.
    pub(super) fn is_reachable(&self, group: GroupId) -> bool {
        self.shared.hears_primary_of(group)
    }

    pub(super) fn is_retired(&self, group: GroupId) -> bool {
        self.shared
            .topology
            .cluster
            .as_ref()
            .is_some_and(|cluster| cluster.is_retired(group))
    }

    /// The other shard that has a key, as far as known here. The replicas of other shards here know of
    /// their moves even if the shard manager is not heard.
    pub(super) fn owner_of(&self, name: &[u8]) -> Option<GroupId> {
        let (topology, slot) = (&self.shared.topology, self.shared.ranges.slot_of(name));
        let is_news = |id| {
            topology
                .cluster
                .as_ref()
                .is_none_or(|cluster| id >= cluster.brought_by(slot))
        };
        let others = self
            .shared
            .moving
            .decided
            .iter()
            .filter_map(|moves| moves.given_away(slot));
        let newest = others
            .chain(self.moves.whereabouts(slot))
            .max_by_key(|(id, _)| *id);
        let owner = match newest.filter(|(id, _)| is_news(*id)) {
            Some((_, Whereabouts::Moving)) => return None,
            Some((_, Whereabouts::At(group))) => group,
            None => {
                *topology
                    .shards
                    .iter()
                    .find(|(_, shard)| shard.slots.contains(slot))?
                    .0
            }
        };
        (owner != self.group).then_some(owner)
    }
}
