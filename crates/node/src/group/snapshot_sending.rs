//! A primary's state on its way to a follower.
//!
//! A follower gets a view, piece by piece, if the entries that it needs are gone or cost more. Pieces are
//! named by snapshot, and pieces of different snapshots never mix.
//!
//! The view keeps the values that clients overwrite. So the pieces leave at least twice as fast as the log
//! grows, whatever the budget for background work allows.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::{Bug, ReplicaId};
use kvorum_raft::SnapshotId;

use super::Group;
use super::snapshot::Snapshots;
use crate::background::Chore;
use crate::effect::{Discarded, Effect};
use crate::format::chunk::ChunkWriter;
use crate::replica::leader::catch_up::Transfer;
use crate::shared::Shared;
use crate::turn::Outbox;

/// A view on its way to a follower.
#[derive(Debug)]
pub(super) struct Sending {
    id: SnapshotId,
    chunks: ChunkWriter,
    /// Pieces made and perhaps wanted again; the first has number `first`.
    made: VecDeque<(Bytes, bool)>,
    first: u64,
    /// The piece that consensus waits for.
    wanted: Option<u64>,
    /// Bytes that may leave outside the budget, since entries have come meanwhile.
    credit_bytes: u64,
    made_bytes: u64,
}

impl Sending {
    /// The piece with this number, if it is the next or not yet forgotten.
    fn piece(&mut self, seq: u64) -> Option<(Bytes, bool)> {
        /// More than are ever on the way at once.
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
    /// Entries of so many bytes were appended.
    pub(super) fn pile_up(&mut self, bytes: u64) {
        for sending in self.sending.values_mut() {
            sending.credit_bytes += 2 * bytes;
        }
    }

    pub(super) fn transfer_to(&self, to: ReplicaId) -> Option<Transfer> {
        self.sending.get(&to).map(|sending| Transfer {
            index: sending.id.index,
            sent_bytes: sending.made_bytes,
            is_sent: sending.chunks.is_done(),
        })
    }

    /// A snapshot has arrived: gives what was kept of it.
    pub(super) fn sent(&mut self, to: ReplicaId, snapshot: SnapshotId) -> Option<Sending> {
        let sending = self.sending.get(&to);
        sending.filter(|sending| sending.id == snapshot)?;
        self.sending.remove(&to)
    }
}

impl Group {
    /// A replica without a state asks this one, which leads, for a snapshot.
    pub(crate) fn state_asked(&mut self, by: ReplicaId) {
        if self.leading() && self.raft.membership().nodes.contains_key(&by) {
            self.raft.send_snapshot(by);
        }
    }

    /// A follower needs entries that are gone: takes a view for it.
    pub(super) fn begin_sending(&mut self, to: ReplicaId, shared: &mut Shared) {
        if !self.executor.has_state() {
            return self.raft.snapshot_refused(to);
        }
        let Some(state) = self.executor.whole() else {
            self.snapshots.asked.insert(to);
            self.executor.await_whole(true);
            return;
        };
        let (mut header, keyspace) = state.snapshot();
        if shared.config.planted.has(Bug::SnapshotNewestMembership) {
            header.membership = Arc::clone(self.raft.membership());
        }
        // File numbers are never used twice, so one of them makes the id unique over restarts too.
        let number = shared.new_snapshot_number();
        let (index, term) = (header.index, header.term);
        let id = SnapshotId {
            index,
            term,
            sender: self.replica,
            number,
        };
        let membership = Arc::clone(&header.membership);
        let chunks = ChunkWriter::new(header, keyspace.view(), shared.config.chunk_bytes);
        let sending = Sending {
            id,
            chunks,
            made: VecDeque::new(),
            first: 0,
            wanted: None,
            credit_bytes: 0,
            made_bytes: 0,
        };
        self.catch_ups.begin_snapshot(to);
        self.snapshots.sending.insert(to, sending);
        self.raft.snapshot_ready(to, id, membership);
    }

    /// Takes a view for those for whom there was none when consensus asked.
    pub(super) fn send_asked(&mut self, shared: &mut Shared) {
        for to in std::mem::take(&mut self.snapshots.asked) {
            self.begin_sending(to, shared);
        }
    }

    /// Consensus wants one piece: the next, or an earlier one again.
    pub(super) fn chunk_wanted(
        &mut self,
        to: ReplicaId,
        snapshot: SnapshotId,
        seq: u64,
        shared: &mut Shared,
    ) {
        if let Some(sending) = self
            .snapshots
            .sending
            .get_mut(&to)
            .filter(|sending| sending.id == snapshot)
        {
            sending.wanted = Some(seq);
            self.maybe_send_chunk(to, shared);
        }
    }

    /// Drops the view for a follower that takes no pieces. It would keep all values that clients overwrite.
    pub(super) fn give_up_sending(&mut self, to: ReplicaId, outbox: &mut Outbox) {
        outbox.later(Effect::Discard(Discarded::new(
            self.snapshots.sending.remove(&to),
        )));
        self.raft.snapshot_refused(to);
    }

    /// Goes on with the pieces that waited for the budget.
    pub(super) fn send_chunks(&mut self, shared: &mut Shared) {
        for to in self.snapshots.sending.keys().copied().collect::<Vec<_>>() {
            self.maybe_send_chunk(to, shared);
        }
    }

    fn maybe_send_chunk(&mut self, to: ReplicaId, shared: &mut Shared) {
        let Some(sending) = self.snapshots.sending.get_mut(&to) else {
            return;
        };
        let may_send = sending.credit_bytes > 0 || shared.background.has_room(Chore::CatchUp);
        let Some(seq) = sending.wanted.take_if(|_| may_send) else {
            return;
        };
        match sending.piece(seq) {
            Some((piece, last)) => {
                let credited = sending.credit_bytes.min(piece.len() as u64);
                sending.credit_bytes -= credited;
                shared
                    .background
                    .spend(Chore::CatchUp, piece.len() as u64 - credited);
                self.raft.chunk_ready(to, sending.id, seq, last, piece);
            }
            // The follower starts anew and the first pieces are gone: so must the view.
            None => self.give_up_sending(to, &mut shared.outbox),
        }
    }
}
