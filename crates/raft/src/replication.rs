//! The leader's side of replication: sending entries and heartbeats, resending after a loss, and advancing
//! the commit index (Raft paper, sections 5.3 and 5.4).

use kvorum_base::{Index, ReplicaId, Term};

use crate::bugs;
use crate::effect::Effect;
use crate::membership;
use crate::message::{AppendOutcome, Body};
use crate::progress::{Flow, Window};
use crate::quorum;
use crate::raft::{Raft, Role};
use crate::types::Entry;

impl Raft {
    pub(crate) fn tick_leader(&mut self) {
        self.tick_transfer();
        self.tick_reads();
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        leader.heartbeat_elapsed += 1;
        if leader.heartbeat_elapsed < self.config.heartbeat_ticks {
            self.send_commit();
            return;
        }
        leader.heartbeat_elapsed = 0;
        self.check_quorum();
        self.give_up_snapshots();
        for to in self.peer_ids() {
            self.send_heartbeat(to);
        }
        self.maybe_confirm_reads();
        self.maybe_hand_over();
    }

    /// Sends a heartbeat to followers that lack the newest commit index, so that their reads do not lag by a
    /// whole heartbeat interval. It runs only once a tick, by which time a busy leader has usually sent the
    /// index with an append.
    fn send_commit(&mut self) {
        let commit = self.log.commit();
        let Role::Leader(leader) = &self.role else {
            return;
        };
        if leader
            .peers
            .values()
            .all(|peer| peer.commit_sent >= commit.min(peer.matched))
        {
            return;
        }
        for to in self.peer_ids() {
            self.nudge(to);
        }
    }

    /// Sends the follower a heartbeat if it holds entries that it does not yet know to be committed.
    fn nudge(&mut self, to: ReplicaId) {
        let commit = self.log.commit();
        if let Role::Leader(leader) = &self.role
            && let Some(peer) = leader.peers.get(&to)
            && peer.commit_sent < commit.min(peer.matched)
        {
            self.send_heartbeat(to);
        }
    }

    fn peer_ids(&self) -> Vec<ReplicaId> {
        match &self.role {
            Role::Leader(leader) => leader.peers.keys().copied().collect(),
            _ => Vec::new(),
        }
    }

    /// Sends a heartbeat. Its commit index is capped at the follower's match index, since the follower's log
    /// may differ from the leader's beyond that.
    pub(crate) fn send_heartbeat(&mut self, to: ReplicaId) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let Some(peer) = leader.peers.get_mut(&to) else {
            return;
        };
        let (matched, last) = (peer.matched, self.log.last_index());
        assert!(matched <= last, "{to} matches {matched}, beyond {last}");
        let commit = self.log.commit().min(matched);
        peer.commit_sent = peer.commit_sent.max(commit);
        let body = Body::Heartbeat {
            commit,
            read: self.read_number,
        };
        self.send_in_term(to, body);
    }

    pub(crate) fn broadcast_appends(&mut self) {
        for to in self.peer_ids() {
            self.send_appends(to);
        }
    }

    pub(crate) fn send_appends(&mut self, to: ReplicaId) {
        while self.send_one_append(to) {}
    }

    /// Sends the follower its next AppendEntries. If those entries are not in memory, requests them or a
    /// snapshot from the caller instead. Returns whether there may be more to send.
    fn send_one_append(&mut self, to: ReplicaId) -> bool {
        let (now, last) = (self.now, self.log.last_index());
        let Role::Leader(leader) = &mut self.role else {
            return false;
        };
        let Some(peer) = leader.peers.get_mut(&to) else {
            return false;
        };
        assert!(peer.matched < peer.next, "follower {to}: {peer:?}");
        if peer.next > last {
            return false;
        }
        let first = self.log.entry(peer.next);
        let first = first.or_else(|| peer.backlog.starting_at(peer.next).next());
        let first_bytes = first.map(|entry| entry.data.len());
        let room = match &peer.flow {
            Flow::Probe { sent_at } => sent_at.is_none().then_some(self.config.append_bytes()),
            Flow::Replicate(window) => window.room(first_bytes.unwrap_or(0), &self.config),
            Flow::Snapshot => None,
        };
        let Some(bytes_max) = room else {
            return false;
        };
        let prev_index = peer.next.prev();
        if first_bytes.is_none() {
            // Old entries and snapshots cost memory, so request none for a follower that may be dead.
            let is_heard = now - peer.contact_at < u64::from(self.config.election_ticks_max);
            let request = match self.config.has_stored_entries && !peer.state_lost {
                _ if !is_heard => None,
                true => peer.backlog.maybe_request(to, prev_index),
                false => peer.wait_for_snapshot(to),
            };
            request.into_iter().for_each(|effect| self.out.emit(effect));
            return false;
        }
        let (entries, bytes) = match peer.next > self.log.base_index() {
            true => take_within(self.log.entries(peer.next..=last), bytes_max),
            false => take_within(peer.backlog.starting_at(peer.next), bytes_max),
        };
        let upto = prev_index + entries.len() as u64;
        assert!(upto > prev_index, "no entry for {to} after {prev_index}");
        assert!(upto <= last, "sends {to} entry {upto}, beyond {last}");
        match &mut peer.flow {
            Flow::Probe { sent_at } => *sent_at = Some(now),
            Flow::Replicate(window) => {
                window.sent(upto, bytes, now);
                peer.next = upto.next();
            }
            Flow::Snapshot => unreachable!("entries for {to}, which awaits a snapshot"),
        }
        self.send_append(to, prev_index, entries);
        true
    }

    fn send_append(&mut self, to: ReplicaId, prev_index: Index, entries: Vec<Entry>) {
        let commit = self.log.commit();
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let Some(peer) = leader.peers.get_mut(&to) else {
            return;
        };
        let upto = prev_index + entries.len() as u64;
        peer.commit_sent = peer.commit_sent.max(commit.min(upto));
        let prev_term = self.log.term_at(prev_index);
        let Some(prev_term) = prev_term.or_else(|| peer.backlog.term_at(prev_index)) else {
            return;
        };
        let body = Body::Append {
            prev_index,
            prev_term,
            entries,
            commit,
        };
        self.send_in_term(to, body);
    }

    pub(crate) fn on_append_reply(
        &mut self,
        from: ReplicaId,
        prev_index: Index,
        outcome: AppendOutcome,
    ) {
        self.record_contact(from);
        match outcome {
            AppendOutcome::Matched(index) if index <= self.log.last_index() => {
                self.on_matched(from, prev_index, index);
            }
            // The follower has committed entries that this leader lacks, so a voter has lost its disk's
            // promises. A probe shows the follower nothing of that, but the leader's last entry does.
            AppendOutcome::Matched(_) => {
                let last = self.log.last_index();
                if let Some(entry) = self.log.entry(last).filter(|_| prev_index < last.prev()) {
                    self.send_append(from, last.prev(), vec![entry.clone()]);
                }
            }
            AppendOutcome::Conflict { index, term } if index <= prev_index => {
                self.on_conflict(from, prev_index, index, term);
            }
            AppendOutcome::Conflict { .. } => {}
        }
    }

    pub(crate) fn on_matched(&mut self, from: ReplicaId, prev_index: Index, index: Index) {
        let (base, last) = (self.log.base_index(), self.log.last_index());
        assert!(index <= last, "{from} matches {index}, beyond {last}");
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let Some(peer) = leader.peers.get_mut(&from) else {
            return;
        };
        let answers_probe = prev_index == peer.next.prev();
        let news = peer.advance(index);
        match &peer.flow {
            Flow::Probe { .. } if news || answers_probe => {
                peer.next = peer.matched.next();
                peer.flow = Flow::Replicate(Window::default());
            }
            // The follower has all compacted entries by now, so it needs no snapshot and appends can resume.
            Flow::Snapshot if peer.matched >= base => {
                if !peer.state_lost
                    && let Some(snapshot) = peer.end_sending()
                {
                    self.out.emit(Effect::SnapshotDone { to: from, snapshot });
                }
                peer.next = peer.matched.next();
                peer.flow = Flow::Replicate(Window::default());
            }
            _ => {}
        }
        if news {
            self.maybe_commit();
        }
        self.send_appends(from);
        let awaited = matches!(&self.role, Role::Leader(leader)
            if leader.transfer.as_ref().is_some_and(|transfer| transfer.to == from));
        if news && awaited {
            self.maybe_hand_over();
        }
    }

    /// Handles a refused append by probing further back. Ignores a stale refusal: one whose `prev_index` is
    /// at or below the match index, or is not that of the current probe.
    fn on_conflict(&mut self, from: ReplicaId, prev_index: Index, index: Index, term: Term) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let Some(peer) = leader.peers.get_mut(&from) else {
            return;
        };
        let fresh = match &peer.flow {
            Flow::Probe { .. } => prev_index == peer.next.prev(),
            Flow::Replicate(_) => prev_index < peer.next,
            Flow::Snapshot => false,
        };
        if !fresh || prev_index <= peer.matched {
            return;
        }
        let position = index.min(prev_index.prev());
        let next = match self.log.last_not_newer(position, term) {
            Some(agreed) => agreed.next(),
            // No entry in memory can match, so the caller must supply older entries or a snapshot.
            None => {
                peer.backlog.refused_with(term);
                position.next().min(self.log.base_index())
            }
        };
        peer.next = next.max(peer.matched.next());
        assert!(peer.next <= prev_index, "{prev_index} refused: {peer:?}");
        peer.flow = Flow::Probe { sent_at: None };
        self.send_appends(from);
    }

    pub(crate) fn on_heartbeat_reply(&mut self, from: ReplicaId, read: u64) {
        self.record_contact(from);
        let newest = self.read_number;
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let Some(peer) = leader.peers.get_mut(&from) else {
            return;
        };
        if read <= newest && read > peer.read {
            peer.read = read;
            self.maybe_confirm_reads();
        }
        self.repair(from);
        self.revive_snapshot(from);
    }

    /// Checks for lost appends when a follower answers heartbeats but leaves an append unanswered for too
    /// long. It sends an empty append rather than resending the entries: a follower whose disk is merely slow
    /// already has them, and will reply once they are synced.
    fn repair(&mut self, to: ReplicaId) {
        let now = self.now;
        let probe_timeout = u64::from(self.config.heartbeat_ticks);
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let Some(peer) = leader.peers.get_mut(&to) else {
            return;
        };
        let position = peer.next.prev();
        let term = self
            .log
            .term_at(position)
            .or(peer.backlog.term_at(position));
        if !matches!(peer.flow, Flow::Snapshot) && term.is_none() {
            // The entry before the follower's `next` is compacted, so search anew for where the logs agree.
            peer.probe();
        }
        match &mut peer.flow {
            Flow::Probe { sent_at: Some(at) } if now - *at >= probe_timeout => {
                *at = now;
                self.send_append(to, position, Vec::new());
            }
            Flow::Replicate(window) => {
                if window.should_probe(now, 2 * probe_timeout) {
                    self.send_append(to, position, Vec::new());
                } else {
                    self.send_appends(to);
                }
            }
            Flow::Probe { .. } => self.send_appends(to),
            Flow::Snapshot => {}
        }
    }

    /// Returns to probing after the connection to a follower was reset, since the appends in flight are lost.
    pub(crate) fn restart_sending(&mut self, to: ReplicaId) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(peer) = leader.peers.get_mut(&to)
            && !matches!(peer.flow, Flow::Snapshot)
        {
            peer.probe();
        }
    }

    /// Advances the commit index to the last entry that a quorum has synced, if that entry is of the leader's
    /// term. An older entry may still be overwritten by a leader whose last term is newer (Raft paper, figure
    /// 8). An entry of the leader's own term makes all earlier ones safe too.
    pub(crate) fn maybe_commit(&mut self) {
        let Role::Leader(leader) = &self.role else {
            return;
        };
        let own = if self.config.planted.has(bugs::REPLY_BEFORE_SYNC) {
            self.log.last_index()
        } else {
            self.log.persisted()
        };
        let index = Index(quorum::acknowledged(self.history.newest(), |id| {
            if id == self.config.id {
                own.get()
            } else {
                leader.peers.get(&id).map_or(0, |peer| peer.matched.get())
            }
        }));
        let of_own_term = self.log.matches(index, self.hard_state.term)
            || self.config.planted.has(bugs::OLD_TERM_COMMIT);
        if index <= self.log.commit() || !of_own_term {
            return;
        }
        self.log.commit_to(index);
        self.own_term_committed();
        self.maybe_leave_joint();
        self.maybe_leave_office();
    }

    /// Leaves joint consensus once the joint membership is committed.
    fn maybe_leave_joint(&mut self) {
        let present = self.history.newest();
        if present.is_joint() && present.id <= self.log.commit() {
            let next = membership::leave(present);
            self.append_membership(next);
        }
    }

    /// Steps down once a membership without this leader is committed; until then it leads without counting
    /// itself. First sends all followers the commit index, and the best successor a `TimeoutNow`.
    fn maybe_leave_office(&mut self) {
        let present = self.history.newest();
        let over = !present.is_joint()
            && present.id <= self.log.commit()
            && !present.voters.contains(&self.config.id);
        if !over || !self.is_leader() {
            return;
        }
        for to in self.peer_ids() {
            self.send_heartbeat(to);
        }
        if let Some(successor) = self.best_successor() {
            self.send_in_term(successor, Body::TimeoutNow);
        }
        self.become_follower(self.hard_state.term, None);
    }
}

/// Returns the leading entries that fit into `bytes_max`, and their size. Always includes the first entry.
fn take_within<'a>(
    entries: impl Iterator<Item = &'a Entry>,
    bytes_max: usize,
) -> (Vec<Entry>, usize) {
    let (mut taken, mut bytes) = (Vec::new(), 0);
    for entry in entries {
        if bytes + entry.data.len() > bytes_max && !taken.is_empty() {
            break;
        }
        bytes += entry.data.len();
        taken.push(entry.clone());
    }
    (taken, bytes)
}
