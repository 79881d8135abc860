//! Catching a follower up with a snapshot (Raft paper, section 7), chunk by chunk.
//!
//! When a follower needs compacted entries, the leader requests a view of the state from the caller, and then
//! its chunks in order, with a few in flight at a time. The follower stages the chunks beside its current
//! state. It keeps voting with its old log until the whole snapshot is durable, and then installs the
//! snapshot with one log record.
//!
//! A chunk names its snapshot by index, term, sender and a number that the sender chose. Without that:
//!
//! 1. B has chunks 0..9 of leader A's snapshot at 500; A dies.
//! 2. C leads and sends its snapshot at 520; B says "I have 9 already".
//! 3. B ends with a mixture of two states, in which every chunk is valid by itself.
//!
//! The follower signals the end of a transfer with [`NO_CHUNK`], not by acknowledging the snapshot's index. A
//! follower that lost its state and kept its log acknowledges entries throughout, including that index.
//!
//! The caller defines the contents of the chunks, and verifies the whole snapshot.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::{Index, ReplicaId};

use crate::bugs;
use crate::effect::{Effect, Persist};
use crate::membership::{self, History};
use crate::message::{Body, Chunk, Message, NO_CHUNK, SnapshotId};
use crate::progress::{Flow, Progress};
use crate::raft::{Raft, Role};
use crate::types::Membership;

/// How long a follower may be silent before the leader abandons its snapshot transfer, in multiples of
/// `election_ticks_max`. The snapshot pins memory, but a transfer should survive a follower's restart.
const TIMEOUT_ELECTIONS: u64 = 10;

/// The state of a leader's snapshot transfer to one follower.
#[derive(Debug)]
pub(crate) enum Sending {
    /// The leader has asked the caller to take a snapshot, and waits for it.
    Wanted,
    /// The caller could not take a snapshot at the tick `at`. The leader retries later.
    Refused {
        at: u64,
    },
    Running(Running),
}

/// A snapshot transfer whose chunks are being sent.
///
/// Invariants: `acked <= sent <= sent_max`; a pending request to the caller is always for chunk `sent`.
#[derive(Debug)]
pub(crate) struct Running {
    pub(crate) id: SnapshotId,
    membership: Arc<Membership>,
    /// The number of chunks that the follower has acknowledged.
    acked: u64,
    /// The next chunk to send. Goes back to `acked` for a retransmission.
    sent: u64,
    /// The highest value that `sent` has reached.
    sent_max: u64,
    /// True while the leader waits for the caller to supply chunk `sent`.
    requested: bool,
    /// The number of the snapshot's last chunk, once known.
    last: Option<u64>,
    /// The tick at which the transfer began or `acked` last changed.
    moved_at: u64,
    /// The tick at which a chunk was last sent.
    sent_at: u64,
}

impl Running {
    /// Returns the next chunk to request from the caller, unless a request is pending, the window is full,
    /// or the last chunk was sent.
    fn maybe_request(&mut self, in_flight_max: u64) -> Option<u64> {
        let ended = self.last.is_some_and(|last| self.sent > last);
        if self.requested || ended || self.sent >= self.acked + in_flight_max {
            return None;
        }
        self.requested = true;
        Some(self.sent)
    }

    fn repeat(&mut self, now: u64) {
        self.sent = self.acked;
        self.requested = false;
        self.sent_at = now;
    }
}

#[derive(Debug)]
pub(crate) struct Incoming {
    id: SnapshotId,
    /// The number of the next expected chunk.
    next: u64,
    /// True once the last chunk has arrived. The caller then verifies the snapshot and makes it durable.
    complete: bool,
}

impl Raft {
    /// Reports that the snapshot for a follower is ready to send. `membership` is [`Raft::membership_at`] of
    /// the snapshot's index. If the snapshot is no longer needed, emits [`Effect::SnapshotDone`].
    pub fn snapshot_ready(
        &mut self,
        to: ReplicaId,
        snapshot: SnapshotId,
        membership: Arc<Membership>,
    ) {
        assert!(
            snapshot.index <= self.log.applied() && snapshot.sender == self.config.id,
            "{snapshot:?} is not a view of this replica, which applied {}",
            self.log.applied()
        );
        if !membership::is_sound(&membership) {
            // This replica joined by replaying the log from the start, and has not applied a membership entry
            // yet. A snapshot without a membership is useless to a follower.
            self.out.emit(Effect::SnapshotDone { to, snapshot });
            self.snapshot_refused(to);
            return;
        }
        let base = self.log.base_index();
        let now = self.now;
        if let Some(sending @ Sending::Wanted) = self.sending_mut(to)
            && snapshot.index >= base
        {
            *sending = Sending::Running(Running {
                id: snapshot,
                membership,
                acked: 0,
                sent: 0,
                sent_max: 0,
                requested: false,
                last: None,
                moved_at: now,
                sent_at: now,
            });
            self.want_chunk(to);
            return;
        }
        self.out.emit(Effect::SnapshotDone { to, snapshot });
        // If a snapshot is still wanted, this one was older than the log's start, so request a newer one.
        if let Some(Sending::Wanted) = self.sending_mut(to) {
            self.out.emit(Effect::SnapshotWanted { to });
        }
    }

    /// Reports that the caller cannot create or keep reading the snapshot for follower `to`. If that follower
    /// can get no entries without a snapshot, the leader requests a new one after an election timeout.
    pub fn snapshot_refused(&mut self, to: ReplicaId) {
        let now = self.now;
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let Some(peer) = leader.peers.get_mut(&to) else {
            return;
        };
        if let Some(snapshot) = peer.running() {
            self.out.emit(Effect::SnapshotDone { to, snapshot });
        }
        peer.state_lost = false;
        let waits = matches!(peer.flow, Flow::Snapshot);
        peer.sending = waits.then_some(Sending::Refused { at: now });
    }

    /// Sends the chunk that [`Effect::ChunkWanted`] requested. Ignores a chunk that is no longer wanted.
    pub fn chunk_ready(
        &mut self,
        to: ReplicaId,
        snapshot: SnapshotId,
        seq: u64,
        last: bool,
        data: Bytes,
    ) {
        let term = self.hard_state.term;
        let now = self.now;
        let Some(Sending::Running(running)) = self.sending_mut(to) else {
            return;
        };
        if running.id != snapshot || !running.requested || running.sent != seq {
            return;
        }
        running.requested = false;
        running.sent += 1;
        running.sent_max = running.sent_max.max(running.sent);
        running.sent_at = now;
        if last {
            running.last = Some(seq);
        }
        let body = Body::Chunk(Chunk {
            snapshot,
            membership: Arc::clone(&running.membership),
            seq,
            last,
            data,
        });
        self.out.send(to, Message { term, body });
        self.want_chunk(to);
    }

    /// Sends a snapshot, in parallel with entries, to a follower that has its log but lost its state machine.
    /// Call it again as long as the follower needs one: the snapshot may be too old for the follower's log,
    /// the caller may fail to take it, and a new leader does not know of the request.
    pub fn send_snapshot(&mut self, to: ReplicaId) {
        // Wait for the first commit of this term: until then the leader may have no state to send, and may
        // need this follower's acknowledgement to commit.
        if !self.commit_is_of_own_term() {
            return;
        }
        if let Role::Leader(leader) = &mut self.role
            && let Some(peer) = leader.peers.get_mut(&to)
        {
            peer.state_lost = true;
            if peer.sending.is_none() {
                peer.sending = Some(Sending::Wanted);
                self.out.emit(Effect::SnapshotWanted { to });
            }
        }
    }

    /// Returns the highest index that can be compacted without harm to a snapshot transfer. Compacting
    /// further drops entries that the follower needs after the snapshot. Unless the caller can read those
    /// from disk, the follower then needs another snapshot, and this may repeat forever.
    #[must_use]
    pub fn snapshot_floor(&self) -> Option<Index> {
        let Role::Leader(leader) = &self.role else {
            return None;
        };
        let in_transfer = |peer: &Progress| {
            peer.running()
                .map(|snapshot| snapshot.index.max(peer.matched))
        };
        leader.peers.values().filter_map(in_transfer).min()
    }

    pub(crate) fn on_chunk_reply(&mut self, from: ReplicaId, snapshot: SnapshotId, next: u64) {
        if next == NO_CHUNK {
            return self.on_snapshot_taken(from, snapshot);
        }
        let timeout = u64::from(self.config.election_ticks_min);
        let now = self.now;
        let Some(Sending::Running(running)) = self.sending_mut(from) else {
            return;
        };
        if running.id != snapshot {
            return;
        }
        if next > running.acked && next <= running.sent_max {
            running.acked = next;
            running.moved_at = now;
            if running.sent < next {
                running.sent = next;
                running.requested = false;
            }
        } else if next < running.acked && now - running.moved_at >= timeout {
            // While the transfer progresses, a request for an earlier chunk is only a late reply. Once the
            // transfer has stalled, it means that the follower has lost the chunks that it had received.
            running.acked = next;
            running.moved_at = now;
            running.repeat(now);
        }
        self.want_chunk(from);
    }

    /// Handles a follower's report that it has installed a snapshot, or does not need it. The snapshot may be
    /// that of a former leader.
    fn on_snapshot_taken(&mut self, from: ReplicaId, snapshot: SnapshotId) {
        if snapshot.index > self.log.last_index() {
            return;
        }
        if let Role::Leader(leader) = &mut self.role
            && let Some(peer) = leader.peers.get_mut(&from)
            && peer.running() == Some(snapshot)
        {
            peer.end_sending();
            self.out.emit(Effect::SnapshotDone { to: from, snapshot });
        }
        self.on_matched(from, snapshot.index, snapshot.index);
    }

    fn want_chunk(&mut self, to: ReplicaId) {
        let in_flight_max = self.config.chunks_in_flight_max;
        let Some(Sending::Running(running)) = self.sending_mut(to) else {
            return;
        };
        let snapshot = running.id;
        if let Some(seq) = running.maybe_request(in_flight_max) {
            self.out.emit(Effect::ChunkWanted { to, snapshot, seq });
        }
    }

    /// Restarts a stalled or refused snapshot transfer, when a heartbeat reply shows that the follower is
    /// alive.
    pub(crate) fn revive_snapshot(&mut self, to: ReplicaId) {
        let timeout = u64::from(self.config.election_ticks_min);
        let now = self.now;
        match self.sending_mut(to) {
            Some(Sending::Running(running))
                if !running.requested && now - running.sent_at >= timeout =>
            {
                running.repeat(now);
                self.want_chunk(to);
            }
            Some(sending @ Sending::Refused { .. }) => {
                if let Sending::Refused { at } = sending
                    && now - *at >= timeout
                {
                    *sending = Sending::Wanted;
                    self.out.emit(Effect::SnapshotWanted { to });
                }
            }
            _ => {}
        }
    }

    /// Drops the snapshot transfers and cached old entries of followers that have been silent for too long.
    pub(crate) fn give_up_snapshots(&mut self) {
        let timeout = TIMEOUT_ELECTIONS * u64::from(self.config.election_ticks_max);
        let now = self.now;
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        for (to, peer) in &mut leader.peers {
            if now - peer.contact_at < timeout {
                continue;
            }
            peer.backlog.clear();
            if let Some(snapshot) = peer.end_sending() {
                self.out.emit(Effect::SnapshotDone { to: *to, snapshot });
            }
        }
    }

    fn sending_mut(&mut self, replica: ReplicaId) -> Option<&mut Sending> {
        match &mut self.role {
            Role::Leader(leader) => leader.peers.get_mut(&replica)?.sending.as_mut(),
            _ => None,
        }
    }
}

impl Raft {
    pub(crate) fn on_chunk(&mut self, from: ReplicaId, chunk: Chunk) {
        let id = chunk.snapshot;
        if !self.follow(from) {
            return;
        }
        if !self.wants_state_at(id.index) && self.holds(id) {
            self.incoming = None;
            self.log.commit_to(id.index.max(self.log.commit()));
            self.decline_chunks(from, id);
            return;
        }
        if self.wants_state_at(id.index) && id.index < self.log.base_index() {
            // The log entries that follow this snapshot are already compacted here, so a later one is needed.
            self.decline_chunks(from, id);
            return;
        }
        let foreign = self.config.planted.has(bugs::FOREIGN_CHUNK_RESUMED);
        match &mut self.incoming {
            // Ignore all chunks while the caller is still installing a complete snapshot.
            Some(incoming) if incoming.complete => return,
            Some(incoming) if incoming.id == id || foreign => {
                incoming.id = id;
            }
            _ => {
                self.incoming = Some(Incoming {
                    id,
                    next: 0,
                    complete: false,
                });
            }
        }
        let incoming = self.incoming.as_mut().expect("just made sure");
        if chunk.seq == incoming.next {
            incoming.next += 1;
            incoming.complete = chunk.last;
            self.out.emit(Effect::StageChunk(chunk));
            if incoming.complete {
                // `install` sends the reply to the last chunk.
                return;
            }
        }
        let next = incoming.next;
        self.send_in_term(from, Body::ChunkReply { snapshot: id, next });
    }

    /// Returns whether this replica's log already has all entries that the snapshot covers.
    fn holds(&self, id: SnapshotId) -> bool {
        id.index <= self.log.commit() || self.log.matches(id.index, id.term)
    }

    /// Installs the received snapshot, which the caller has verified and made durable. Returns `true` if the
    /// caller must now replace its state by it. Returns `false` if the log has caught up meanwhile or another
    /// snapshot came; the caller can then discard this one.
    ///
    /// Usually a [`Persist::Reset`] follows, which replaces the log on disk by the snapshot. If none follows,
    /// the snapshot only restores a lost state machine: the log stays, and the snapshot is treated like a
    /// local one, see [`Raft::may_count_snapshot`].
    #[must_use]
    pub fn install(&mut self, snapshot: SnapshotId, membership: Arc<Membership>) -> bool {
        // A leader has everything that any snapshot can hold, or it would not have been elected.
        if !self.take_incoming(snapshot) || self.is_leader() {
            return false;
        }
        let SnapshotId { index, term, .. } = snapshot;
        let taken = if self.holds(snapshot) {
            self.take_state_under_log(index)
        } else {
            self.replace_log(index, term, membership);
            true
        };
        if let Some(leader) = self.leader
            && leader != self.config.id
        {
            self.decline_chunks(leader, snapshot);
        }
        self.finish();
        taken
    }

    /// Reports that the snapshot being received is invalid or cannot be stored. The follower then requests
    /// the first chunk again.
    pub fn install_failed(&mut self, snapshot: SnapshotId) {
        self.incoming.take_if(|incoming| incoming.id == snapshot);
    }

    /// Reports that the state machine is lost or corrupt while the log is intact. The replica still votes and
    /// acknowledges entries, but does not lead or campaign until it has installed a snapshot from which its
    /// log can be replayed. To send one, call [`Raft::send_snapshot`] on the leader.
    pub fn state_lost(&mut self) {
        self.state_lost = true;
        self.incoming = None;
        if !matches!(self.role, Role::Follower) {
            self.become_follower(self.hard_state.term, None);
        }
        self.finish();
    }

    /// Makes the replica accept a snapshot that includes `index`, because the caller cannot apply that entry.
    /// Unlike after [`Raft::state_lost`], the replica may campaign. `None` withdraws the request.
    pub fn want_state_from(&mut self, index: Option<Index>) {
        self.state_wanted_from = index;
    }

    fn wants_state_at(&self, index: Index) -> bool {
        self.state_lost || self.state_wanted_from.is_some_and(|from| index >= from)
    }

    /// Returns whether all chunks of a snapshot have arrived, and the caller has yet to install or refuse it.
    #[must_use]
    pub fn is_installing(&self) -> bool {
        self.incoming
            .as_ref()
            .is_some_and(|incoming| incoming.complete)
    }

    fn take_incoming(&mut self, snapshot: SnapshotId) -> bool {
        let is_this = |incoming: &mut Incoming| incoming.complete && incoming.id == snapshot;
        self.incoming.take_if(is_this).is_some()
    }

    /// Handles a snapshot whose entries are all in the log, which is kept. Returns true if the snapshot
    /// replaces the state machine. That happens if the state machine is lost, or is stuck at an entry.
    fn take_state_under_log(&mut self, index: Index) -> bool {
        if self.wants_state_at(index) && index >= self.log.base_index() {
            self.log.state_replaced(index);
            (self.state_lost, self.state_wanted_from) = (false, None);
            return true;
        }
        self.log.commit_to(index.max(self.log.commit()));
        false
    }

    /// Discards the whole log because it ends before the installed snapshot, or conflicts with it.
    fn replace_log(&mut self, index: Index, term: kvorum_base::Term, membership: Arc<Membership>) {
        let seq = if self.config.planted.has(bugs::RESET_MISSING) {
            None
        } else {
            Some(self.out.persist(Persist::Reset {
                index,
                term,
                membership: Arc::clone(&membership),
            }))
        };
        self.log.reset(seq, index, term);
        self.history = History::new(index, membership);
        (self.state_lost, self.state_wanted_from) = (false, None);
    }

    /// Tells the leader to send no more chunks, once the log is durable up to the snapshot's index.
    fn decline_chunks(&mut self, to: ReplicaId, snapshot: SnapshotId) {
        let seq = self.log.durable_with(snapshot.index);
        let next = NO_CHUNK;
        let body = Body::ChunkReply { snapshot, next };
        let term = self.hard_state.term;
        self.out.send_after(seq, to, Message { term, body });
    }
}
