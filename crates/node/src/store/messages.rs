//! Dispatches the messages of other nodes to the replicas and the front end.

use bytes::Bytes;
use kvorum_base::{GroupId, Index, NodeId, ReplicaId};
use kvorum_front::Front;
use kvorum_raft::Message;

use super::Store;
use crate::config::{LEVEL_FLOOR, LEVEL_MAX};
use crate::effect::{Effect, Level, Link, StopReason};
use crate::env::Env;
use crate::format::entry;
use crate::format::loans::LoanMessage;
use crate::format::moves::{MoveMessage, MoveNote};
use crate::format::peer::{self, PeerMessage, ReplicaRequestId};
use crate::peers::{Peers, is_heartbeat, message_entries};
use crate::replica::Replica;
use crate::upgrade;

/// Describes another node for pub/sub.
fn describe(peers: &Peers, env: &Env, node: NodeId) -> kvorum_front::Peer {
    let silent_ms = peers.silent_ticks(node, env.now_tick) * env.config.tick_ms;
    peers.describe(node, silent_ms, env.topology.has_replicas_on(node))
}

/// Returns the feature level of the data that a message carries, if it names one.
fn level_of(message: &PeerMessage) -> Option<u32> {
    match message {
        PeerMessage::Raft { message, .. } => {
            message_entries(message).filter_map(entry::level).max()
        }
        PeerMessage::Move(message) if let MoveNote::Chunk { level, .. } = message.note => {
            Some(level)
        }
        _ => None,
    }
}

impl Store {
    /// Ignores a node whose release is too old for this cluster. If this node hears only such nodes, and
    /// its own data is still as old, it stops: that release can still open its directory.
    fn refuse_older(&mut self, node: NodeId, level: u16) {
        let (config, peers, out) = (
            &self.env.config,
            &mut self.shared.peers,
            &mut self.shared.out,
        );
        if peers.refuse(node) {
            let text = format!(
                "refusing node {node}: it runs 0.{level}.0, but this cluster needs 0.{}.0. Upgrade it",
                config.level_min
            );
            out.note(Level::Error, None, text);
        }
        let is_raised = |group: &Replica| group.raft.level() >= LEVEL_FLOOR;
        let is_old = config.level_stored < LEVEL_FLOOR && !self.groups.iter().any(is_raised);
        let is_alone = !peers.has_contact_with_any(config.members.keys().copied(), 0);
        if is_old && is_alone && !self.env.has_just_begun() {
            let reason = StopReason::Broken(upgrade::older_peer(&format!("node {node}")));
            out.later(Effect::Stop(Box::new(reason)));
        }
    }

    pub(crate) fn peer_frame(&mut self, from: NodeId, frame: &Bytes, front: &mut Front) {
        self.shared.out.counters.frames_received += 1;
        let Ok((header, messages)) = peer::decode(frame) else {
            self.shared.out.counters.frames_malformed += 1;
            return;
        };
        if u32::from(header.level) < self.env.config.level_min {
            return self.refuse_older(from, header.level);
        }
        let level_max = self.env.config.level_max;
        let is_too_new = |message| level_of(message) > Some(level_max.into());
        if level_max < LEVEL_MAX && messages.iter().any(is_too_new) {
            // This node acts as the previous release, which could not have decoded the message.
            self.shared.out.counters.frames_malformed += 1;
            return;
        }
        let is_convicted =
            (header.report).is_some_and(|report| self.shared.peers.check_report(from, &report));
        let report = header.report.filter(|_| self.lost.is_none());
        if report.is_some_and(|report| !self.receive_report(from, &report, &messages)) {
            return;
        }
        let now_tick = self.env.now_tick;
        self.env.clocks.record_frame(from, header.wall, now_tick);
        self.shared.peers.record_frame(from, &header, now_tick);
        if self.lost.is_some() {
            // This node has lost its data, so it only replies `Lost`. It does not reply to a frame with
            // nothing but `Lost`, or two such nodes would answer each other for ever. A keep-alive gets a
            // reply only if its sender must learn of its watermark.
            let says_more = |message: &PeerMessage| !matches!(message, PeerMessage::Lost);
            if messages.iter().any(says_more) || is_convicted && messages.is_empty() {
                (self.shared.peers).push(from, Link::Urgent, PeerMessage::Lost);
            }
            return;
        }
        for message in messages {
            if self.shared.log.is_started() && !self.shared.peers.witness.is_suspended() {
                self.peer_message(from, message, front);
            }
        }
    }

    fn peer_message(&mut self, from: NodeId, message: PeerMessage, front: &mut Front) {
        let (groups, env, shared) = (&mut self.groups, &mut self.env, &mut self.shared);
        match message {
            PeerMessage::Raft {
                group,
                from: replica,
                to,
                message,
            } => self.raft_message(from, group, replica, to, message),
            PeerMessage::Lost => shared.peer_lost(from),
            PeerMessage::ShortOfDisk => env.disk_space.receive(from),
            PeerMessage::Fitness(is_fit) => env.fitness.receive(from, is_fit),
            PeerMessage::PortUnreachable => env.fitness.receive_complaint(from),
            PeerMessage::ClockWrong => env.clocks.disown(from),
            PeerMessage::Hint(hint) => self.memory.receive_hint(from, hint, groups, env, shared),
            PeerMessage::RangeRead(group, name) => self.range_read_elsewhere(group, &name),
            PeerMessage::Storing(group) => {
                if let Some(group) = groups.by_id_mut(group) {
                    group.snapshots.stored_elsewhere(env.now_tick);
                }
            }
            PeerMessage::LogFloor(group, floor) => self.receive_log_floor(group, floor),
            // Ignore these hints: only the log changes members, and only the shard manager deletes replicas.
            PeerMessage::Gone { .. } | PeerMessage::VotedInError(_) => {}
            PeerMessage::Hash {
                group,
                replica,
                index,
                hash,
            } => {
                let group = groups.with_member(group, replica, from);
                if let Some(group) = group.filter(|group| group.leading()) {
                    group.checkpoint_reported(index, replica, hash, shared);
                }
            }
            PeerMessage::StateWanted { group, replica } => {
                if let Some(group) = groups.with_member(group, replica, from) {
                    group.serve_state_request(replica);
                }
            }
            PeerMessage::Move(message) => self.move_message(from, &message),
            PeerMessage::Loan(message) => self.loan_message(from, message),
            PeerMessage::ReplicaRequest(ask, kind) => {
                // Ignore non-members: their state may be stale, so they must not serve reads.
                if let Some(group) = groups.with_member(ask.group, ask.replica, from) {
                    group.serve_follower(from, ask, kind, env, shared);
                }
            }
            PeerMessage::ReadIndex(ask, index) => self.receive_read_index(&ask, index),
            PeerMessage::Manager(said) => self.manager.receive(from, said, groups, env, shared),
            PeerMessage::Published(message) => {
                front.receive_peer(describe(&shared.peers, env, from), &message);
            }
            PeerMessage::Leads { group, term } => {
                shared.peers.record_primary(group, (term, from));
            }
            PeerMessage::Diverged {
                group,
                replica,
                index,
                hash,
            } => {
                if let Some(own) = groups.by_id_mut(group)
                    && (own.replica, own.raft.primary()) == (replica, Some(from))
                {
                    own.diverged(index, hash, shared);
                }
            }
        }
    }

    fn raft_message(
        &mut self,
        from: NodeId,
        id: GroupId,
        replica: ReplicaId,
        to: ReplicaId,
        message: Message,
    ) {
        let group = self.groups.by_id_mut(id);
        let Some(group) = group.filter(|group| group.replica == to) else {
            // This node has no such replica, and only the shard manager's order may create one.
            let gone = PeerMessage::Gone {
                group: id,
                replica: to,
            };
            self.shared.peers.push(from, Link::Bulk, gone);
            return;
        };
        if group.raft.candidacy.is_barred() {
            // This replica is suspended, but its node still routes requests and must know the primary. Learn
            // it from the heartbeats, since a primary sends announcements only to nodes outside its group.
            if is_heartbeat(&message) {
                self.shared.peers.record_primary(id, (message.term, from));
            }
            return;
        }
        if !group.raft.record_sender(replica, from) {
            return;
        }
        if group.raft.is_contradicted_by(replica, &message) {
            return self.keep_entries_of(id);
        }
        self.shared.out.counters.heartbeats_received += u64::from(is_heartbeat(&message));
        let entry_bytes_max = self.env.config.log.entry_bytes_max as usize;
        if message_entries(&message).any(|entry| entry.data.len() > entry_bytes_max) {
            // An entry exceeds this node's size limit, since the sender's log has different options.
            self.shared.out.counters.frames_malformed += 1;
            return;
        }
        let pressure = group.pressure(&self.env, &self.shared);
        (group.raft).receive(replica, message, pressure, &self.env, &self.shared.log);
    }

    /// Records that a group's leader no longer keeps the log entries up to `floor` for lagging followers.
    fn receive_log_floor(&mut self, id: GroupId, floor: Index) {
        let group = self.groups.by_id_mut(id);
        if let Some(group) = group.filter(|group| !group.raft.is_leader()) {
            group.raft.retention.set_floor(floor);
        }
    }

    fn receive_read_index(&mut self, ask: &ReplicaRequestId, index: Index) {
        if let Some(group) = self.groups.by_id_mut(ask.group) {
            let (raft, peers) = (&mut group.raft, &self.shared.peers);
            (group.requests).receive_read_index(ask, index, raft, &self.env, peers);
        }
    }

    pub(super) fn loan_message(&mut self, from: NodeId, message: LoanMessage) {
        if let Some(group) = self.groups.by_id_mut(message.to) {
            (group.loans).receive(from, message, &group.raft, &group.executor);
        }
    }

    pub(super) fn move_message(&mut self, from: NodeId, message: &MoveMessage) {
        if let Some(group) = self.groups.by_id_mut(message.to) {
            (group.mover(&self.env, &mut self.shared)).move_message(from, message);
        }
    }

    pub(crate) fn forward_published(&mut self, front: &mut Front) {
        self.shared.out.counters.published += front.take_published_count();
        // A node that is out of service ignores all messages, so it can keep no lease with a peer.
        let (serves, env) = (self.serving(), &self.env);
        self.shared.peers.forward_published(front, |peers, node| {
            let mut peer = describe(peers, env, node);
            peer.is_live &= serves;
            peer
        });
    }
}
