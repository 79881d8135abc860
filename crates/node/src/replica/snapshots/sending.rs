//! Sends a primary's snapshot to a follower.
//!
//! A follower gets a view, piece by piece, if the entries that it needs are gone or cost more. Pieces are
//! named by snapshot, and pieces of different snapshots never mix.
//!
//! The view keeps the values that clients overwrite. So the pieces leave at least twice as fast as the log
//! grows, whatever the budget for background work allows.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::ReplicaId;
use kvorum_raft::SnapshotId;

use super::Snapshots;
use crate::background::{BALANCING_FACTOR, Background, Chore};
use crate::bugs;
use crate::env::Env;
use crate::format::chunk::ChunkWriter;
use crate::replica::consensus::Consensus;
use crate::replica::executor::Executor;
use crate::replica::leader::catch_up::Transfer;
use crate::shared::Schedule;
use crate::turn::Outbox;

/// A view on its way to a follower.
#[derive(Debug)]
pub(crate) struct Sending {
    id: SnapshotId,
    chunks: ChunkWriter,
    /// Recent pieces, kept for retransmission. The oldest has the number `first`.
    made: VecDeque<(Bytes, bool)>,
    first: u64,
    /// The piece that consensus waits for.
    wanted: Option<u64>,
    /// Bytes that may leave outside the budget, since entries have come meanwhile.
    credit_bytes: u64,
    made_bytes: u64,
    /// The budget, and how many times a byte counts in it. A replica that the balancer adds mends no fault,
    /// so it yields as a move does.
    charge: (Chore, u64),
}

impl Sending {
    /// The piece with this number, if it is the next or not yet forgotten.
    fn piece(&mut self, seq: u64) -> Option<(Bytes, bool)> {
        /// More pieces than are ever in flight at once.
        const KEPT: usize = 16;
        while seq >= self.first + self.made.len() as u64 {
            let bytes = Bytes::from(self.chunks.next_piece()?);
            self.made_bytes += bytes.len() as u64;
            self.made.push_back((bytes, self.chunks.is_done()));
            if self.made.len() > KEPT {
                self.made.pop_front();
                self.first += 1;
            }
        }
        self.made
            .get(usize::try_from(seq.checked_sub(self.first)?).ok()?)
            .cloned()
    }
}

impl Snapshots {
    /// Credits each transfer with twice the appended bytes, so that it outpaces the log.
    pub(crate) fn pile_up(&mut self, bytes: u64) {
        for sending in self.sending.values_mut() {
            sending.credit_bytes += 2 * bytes;
        }
    }

    pub(crate) fn transfer_to(&self, to: ReplicaId) -> Option<Transfer> {
        self.sending.get(&to).map(|sending| Transfer {
            index: sending.id.index,
            sent_bytes: sending.made_bytes,
            is_sent: sending.chunks.is_done(),
        })
    }

    /// Ends a completed transfer. Returns its view and pieces, to be freed.
    pub(crate) fn sent(&mut self, to: ReplicaId, snapshot: SnapshotId) -> Option<Sending> {
        let sending = self.sending.get(&to);
        sending.filter(|sending| sending.id == snapshot)?;
        self.sending.remove(&to)
    }

    pub(crate) fn is_sending(&self) -> bool {
        !self.sending.is_empty()
    }

    /// Takes a view for a follower that needs a snapshot. Returns whether the transfer has begun.
    pub(crate) fn begin_sending(
        &mut self,
        to: ReplicaId,
        raft: &mut Consensus,
        executor: &mut Executor,
        env: &Env,
        schedule: &mut Schedule,
    ) -> bool {
        // A new member knows of no skip, and would run the command.
        let precautions = &env.config.precautions;
        if executor.summary().is_none_or(|state| {
            precautions.skips_after(self.group, state.applied(), state.header().term)
        }) {
            raft.snapshot_refused(to);
            return false;
        }
        let Some(state) = executor.whole() else {
            self.asked.insert(to);
            executor.await_whole(true);
            return false;
        };
        let (mut header, keyspace) = state.snapshot();
        if env.config.planted.has(bugs::SNAPSHOT_NEWEST_MEMBERSHIP) {
            header.membership = Arc::clone(raft.membership());
        }
        // File numbers are never used twice, so one of them makes the id unique over restarts too.
        let number = schedule.new_number();
        let (index, term) = (header.index, header.term);
        let id = SnapshotId {
            index,
            term,
            sender: raft.id(),
            number,
        };
        let membership = Arc::clone(&header.membership);
        let chunks = ChunkWriter::new(header, keyspace.view(), env.config.chunk_bytes);
        let is_for_balance = !membership.is_voter(to)
            && (env.cluster())
                .is_some_and(|cluster| cluster.balancing().replicas.contains_key(&to));
        let sending = Sending {
            id,
            chunks,
            made: VecDeque::new(),
            first: 0,
            wanted: None,
            credit_bytes: 0,
            made_bytes: 0,
            charge: match is_for_balance {
                true => (Chore::Move, BALANCING_FACTOR),
                false => (Chore::CatchUp, 1),
            },
        };
        self.sending.insert(to, sending);
        raft.snapshot_ready(to, id, membership);
        true
    }

    /// The followers for which there was no whole state when Raft asked.
    pub(crate) fn take_asked(&mut self) -> BTreeSet<ReplicaId> {
        std::mem::take(&mut self.asked)
    }

    /// Handles Raft's request for one piece: the next, or an earlier one again.
    pub(crate) fn chunk_wanted(
        &mut self,
        to: ReplicaId,
        snapshot: SnapshotId,
        seq: u64,
        raft: &mut Consensus,
        background: &mut Background,
        out: &mut Outbox,
    ) {
        if let Some(sending) = self
            .sending
            .get_mut(&to)
            .filter(|sending| sending.id == snapshot)
        {
            sending.wanted = Some(seq);
            self.maybe_send_chunk(to, raft, background, out);
        }
    }

    /// Drops the view for a follower that takes no pieces. The view would keep all values that clients
    /// overwrite.
    pub(crate) fn give_up_sending(
        &mut self,
        to: ReplicaId,
        raft: &mut Consensus,
        out: &mut Outbox,
    ) {
        out.discard(self.sending.remove(&to));
        raft.snapshot_refused(to);
    }

    /// Sends the pieces that waited for the budget.
    pub(crate) fn send_chunks(
        &mut self,
        raft: &mut Consensus,
        background: &mut Background,
        out: &mut Outbox,
    ) {
        for to in self.sending.keys().copied().collect::<Vec<_>>() {
            self.maybe_send_chunk(to, raft, background, out);
        }
    }

    fn maybe_send_chunk(
        &mut self,
        to: ReplicaId,
        raft: &mut Consensus,
        background: &mut Background,
        out: &mut Outbox,
    ) {
        let Some(sending) = self.sending.get_mut(&to) else {
            return;
        };
        let (chore, factor) = sending.charge;
        let may_send = sending.credit_bytes > 0 || background.has_room(chore);
        let Some(seq) = sending.wanted.take_if(|_| may_send) else {
            return;
        };
        match sending.piece(seq) {
            Some((piece, last)) => {
                let credited = sending.credit_bytes.min(piece.len() as u64);
                sending.credit_bytes -= credited;
                background.spend(chore, (piece.len() as u64 - credited) * factor);
                raft.chunk_ready(to, sending.id, seq, last, piece);
            }
            // The follower starts over and the first pieces are gone, so a new view is needed.
            None => self.give_up_sending(to, raft, out),
        }
    }
}
