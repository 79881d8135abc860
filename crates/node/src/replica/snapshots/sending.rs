//! Sends a primary's snapshot to a follower.
//!
//! A follower gets a snapshot, chunk by chunk, if the entries that it needs are gone or larger. Each chunk
//! carries its snapshot's id, so chunks of different snapshots never mix.
//!
//! The snapshot is a copy-on-write view, which keeps overwritten values in memory. So chunks are sent at
//! least twice as fast as the log grows, even beyond the budget for background work.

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

#[derive(Debug)]
pub(crate) struct Sending {
    id: SnapshotId,
    chunks: ChunkWriter,
    /// Recent chunks, kept for retransmission. The oldest has the number `first`.
    made: VecDeque<(Bytes, bool)>,
    first: u64,
    /// The number of the chunk that Raft has requested and not received yet.
    wanted: Option<u64>,
    /// The bytes that this transfer may send unthrottled, to keep ahead of the growing log.
    credit_bytes: u64,
    made_bytes: u64,
    /// The background work budget that pays for the transfer, and a multiplier for its cost. A snapshot for a
    /// replica that is added only to balance the cluster is not urgent, so it gets a slot move's low
    /// priority.
    charge: (Chore, u64),
}

impl Sending {
    /// Returns chunk `seq` and whether it is the last; `None` if it is no longer buffered or does not exist.
    fn chunk(&mut self, seq: u64) -> Option<(Bytes, bool)> {
        /// The number of chunks kept for retransmission: more than are ever in flight.
        const KEPT: usize = 16;
        while seq >= self.first + self.made.len() as u64 {
            let bytes = Bytes::from(self.chunks.next_chunk()?);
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
    /// Called when the log grows by `bytes`: lets each snapshot transfer send twice as much unthrottled, so
    /// that the transfer outpaces the log.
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

    /// Ends a completed snapshot transfer. Returns its buffers, for the caller to free.
    pub(crate) fn sent(&mut self, to: ReplicaId, snapshot: SnapshotId) -> Option<Sending> {
        let sending = self.sending.get(&to);
        sending.filter(|sending| sending.id == snapshot)?;
        self.sending.remove(&to)
    }

    pub(crate) fn is_sending(&self) -> bool {
        !self.sending.is_empty()
    }

    /// Starts a snapshot transfer to a follower. Returns false if that is refused or postponed.
    pub(crate) fn begin_sending(
        &mut self,
        to: ReplicaId,
        raft: &mut Consensus,
        executor: &mut Executor,
        env: &Env,
        schedule: &mut Schedule,
    ) -> bool {
        // Send no snapshot from before a command that an operator has told this node to skip: the follower
        // would replay that command from the log.
        let precautions = &env.config.precautions;
        if executor.summary().is_none_or(|state| {
            precautions.skips_after(self.group, state.applied(), state.header().term)
        }) {
            raft.snapshot_refused(to);
            return false;
        }
        let Some(state) = executor.whole() else {
            self.postponed.insert(to);
            executor.await_whole(true);
            return false;
        };
        let (mut header, keyspace) = state.snapshot();
        if env.config.planted.has(bugs::SNAPSHOT_NEWEST_MEMBERSHIP) {
            header.membership = Arc::clone(raft.membership());
        }
        // Take a new snapshot file number: these are never reused, so the id is unique across restarts too.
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

    pub(crate) fn take_postponed(&mut self) -> BTreeSet<ReplicaId> {
        std::mem::take(&mut self.postponed)
    }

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

    /// Aborts the snapshot transfer to a stalled follower. Its copy-on-write view would otherwise keep all
    /// overwritten values in memory.
    pub(crate) fn give_up_sending(
        &mut self,
        to: ReplicaId,
        raft: &mut Consensus,
        out: &mut Outbox,
    ) {
        out.discard(self.sending.remove(&to));
        raft.snapshot_refused(to);
    }

    /// Sends the snapshot chunks that were delayed by the budget for background work.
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
        match sending.chunk(seq) {
            Some((chunk, last)) => {
                let credited = sending.credit_bytes.min(chunk.len() as u64);
                sending.credit_bytes -= credited;
                background.spend(chore, (chunk.len() as u64 - credited) * factor);
                raft.chunk_ready(to, sending.id, seq, last, chunk);
            }
            // The follower has started over and the first chunks are gone, so a new snapshot is needed.
            None => self.give_up_sending(to, raft, out),
        }
    }
}
