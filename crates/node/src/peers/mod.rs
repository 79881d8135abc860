//! The other nodes: the messages queued for each in this turn, and their last known status.
//!
//! Messages of all groups are gathered by peer and link and leave as one frame at the end of the turn. Votes
//! and heartbeats have a link of their own: behind a large entry on a slow network they would come too late,
//! and a healthy primary would be deposed.

mod published;
pub(crate) mod witness;

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::{GroupId, Index, NodeId, ReplicaId, Term, UnixMillis};
use kvorum_front::Transport;
use kvorum_raft::{Body, Entry, Message};

use crate::config::Config;
use crate::effect::{Effect, Link};
use crate::format::eviction::Hint;
use crate::format::evidence::SyncReport;
use crate::format::loans::LoanMessage;
use crate::format::manager::ManagerMessage;
use crate::format::peer::{self, Hold, PeerHeader, PeerMessage, ReplicaRequestId};
use crate::limits::FRAME_BYTES_TARGET;
use crate::status::PeerStatus;
use witness::Witness;

#[derive(Debug, Default)]
struct Peer {
    urgent: Vec<PeerMessage>,
    bulk: Vec<PeerMessage>,
    /// The peer's last reported memory limit; 0 for none.
    memory_limit: u64,
    memory_used: u64,
    /// The tick at which the peer became known as a member.
    known_tick: u64,
    contact_tick: Option<u64>,
    /// The highest feature level (protocol version) that the peer supports; `None` before its first frame.
    level: Option<u16>,
    hold: Hold,
    /// The highest start count that the peer has reported.
    incarnation: u64,
    lost: bool,
    /// True if the peer's last report showed a log as long as its watermark, and no suspension.
    is_proven: bool,
    /// True if any report of the peer has shown this process a log shorter than its watermark.
    was_convicted: bool,
    /// True if a connection to the peer has broken since the last frame arrived from it.
    is_reset: bool,
    /// True if a frame was sent to the peer since the last round of keep-alive frames.
    is_spoken_to: bool,
    /// True if the next flush sends the peer a keep-alive frame, even if no message is queued for it.
    is_greeted: bool,
    /// True if the peer's last frame came from a release that is too old for this cluster.
    is_refused: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Peers {
    own: NodeId,
    peers: BTreeMap<NodeId, Peer>,
    header: PeerHeader,
    /// True if a peer has ever reported that its memory is full. Until then, writes need not check the peers.
    was_any_full: bool,
    /// True if this node has lost acknowledged data. It then sends only that news, and pub/sub messages.
    pub(crate) is_silenced: bool,
    pub(crate) witness: Witness,
    /// Messages of pub/sub that get frames of their own, with their receivers.
    published: Vec<(Vec<NodeId>, Vec<PeerMessage>, Transport)>,
    /// Messages about lent keys between two shards whose primaries are both on this node.
    pub(crate) loopback: Vec<LoanMessage>,
    /// The leader of each group in the highest term announced. Only a routing hint, never for a decision.
    primaries: BTreeMap<GroupId, (Term, NodeId)>,
    /// The primaries of the groups that have a replica here.
    pub(crate) local_primaries: BTreeMap<GroupId, NodeId>,
    /// The highest feature level that any group is known to have, or must have before it serves.
    pub(crate) level_in_use: u32,
    pub(crate) frames_sent: u64,
    pub(crate) heartbeats_sent: u64,
}

impl Peers {
    pub(crate) fn new(config: &Config, incarnation: u64) -> Self {
        let others = config.members.keys().filter(|node| **node != config.node);
        Self {
            own: config.node,
            peers: others.map(|node| (*node, Peer::default())).collect(),
            header: PeerHeader {
                level: config.level_max,
                memory_limit: config.memory_bytes_max.unwrap_or(0),
                incarnation,
                ..PeerHeader::default()
            },
            level_in_use: config.level_min,
            ..Self::default()
        }
    }

    pub(crate) fn send(
        &mut self,
        node: NodeId,
        group: GroupId,
        from: ReplicaId,
        to: ReplicaId,
        message: Message,
    ) {
        let link = link_of(&message.body);
        self.heartbeats_sent += u64::from(is_heartbeat(&message));
        let message = PeerMessage::Raft {
            group,
            from,
            to,
            message,
        };
        self.push(node, link, message);
    }

    pub(crate) fn report_divergence(
        &mut self,
        node: NodeId,
        group: GroupId,
        replica: ReplicaId,
        index: Index,
        hash: u64,
    ) {
        let message = PeerMessage::Diverged {
            group,
            replica,
            index,
            hash,
        };
        self.push(node, Link::Bulk, message);
    }

    pub(crate) fn report_short_of_disk(&mut self) {
        for peer in self.peers.values_mut() {
            peer.urgent.push(PeerMessage::ShortOfDisk);
        }
    }

    pub(crate) fn send_hint(&mut self, node: NodeId, hint: Hint) {
        self.push(node, Link::Bulk, PeerMessage::Hint(hint));
    }

    pub(crate) fn send_read_index(&mut self, node: NodeId, ask: ReplicaRequestId, index: Index) {
        self.push(node, Link::Urgent, PeerMessage::ReadIndex(ask, index));
    }

    pub(crate) fn push(&mut self, node: NodeId, link: Link, message: PeerMessage) {
        // A node that is not among the members has no link.
        let Some(peer) = self.peers.get_mut(&node) else {
            return;
        };
        match link {
            Link::Urgent => peer.urgent.push(message),
            Link::Bulk => peer.bulk.push(message),
        }
    }

    /// Sets the members of the cluster. `nodes` may include this node.
    pub(crate) fn set_nodes(&mut self, nodes: impl Iterator<Item = NodeId> + Clone, now_tick: u64) {
        let own = self.own;
        self.peers
            .retain(|node, _| nodes.clone().any(|known| known == *node));
        self.witness
            .retain(|node| nodes.clone().any(|known| known == node));
        for node in nodes.filter(|node| *node != own) {
            self.peers.entry(node).or_insert_with(|| Peer {
                known_tick: now_tick,
                ..Peer::default()
            });
        }
    }

    pub(crate) fn reset(&mut self, node: NodeId) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.urgent.clear();
            peer.bulk.clear();
            peer.is_reset = true;
        }
    }

    /// Records that a node claims to lead a group. The highest term counts.
    pub(crate) fn record_primary(&mut self, group: GroupId, said: (Term, NodeId)) {
        let known = self.primaries.entry(group).or_insert(said);
        *known = (*known).max(said);
    }

    /// Encodes the queued messages into frames for each peer and link, and emits them as effects.
    pub(crate) fn flush(&mut self, wall: UnixMillis, effects: &mut Vec<Effect>) {
        self.header.wall = wall;
        if self.witness.is_suspended() {
            self.keep_silence();
        }
        self.flush_published(effects);
        for (node, peer) in &mut self.peers {
            if peer.is_refused {
                (peer.urgent, peer.bulk) = Default::default();
                continue;
            }
            let links = [
                (Link::Urgent, &mut peer.urgent),
                (Link::Bulk, &mut peer.bulk),
            ];
            for (link, messages) in links {
                if self.is_silenced {
                    use PeerMessage::{Gone, Lost, Published};
                    messages.retain(|message| matches!(message, Lost | Gone { .. } | Published(_)));
                }
                let mut rest = messages.as_slice();
                peer.is_spoken_to |= !rest.is_empty();
                while std::mem::take(&mut peer.is_greeted) || !rest.is_empty() {
                    let (frame, behind) = rest.split_at(frame_count(rest));
                    let report = Some(self.witness.report_to(*node));
                    let frame = peer::encode(
                        &PeerHeader {
                            report,
                            ..self.header
                        },
                        frame,
                    );
                    self.frames_sent += 1;
                    effects.push(Effect::Send {
                        to: *node,
                        link,
                        frame,
                    });
                    rest = behind;
                }
                messages.clear();
            }
        }
    }

    /// Drops all queued messages, since this node is suspended for having outdated data. Peers still get
    /// keep-alives, which list the groups in which this node voted with that data.
    fn keep_silence(&mut self) {
        self.published.clear();
        for (node, peer) in &mut self.peers {
            peer.urgent.clear();
            peer.bulk.clear();
            if peer.is_greeted {
                (peer.urgent).extend(
                    self.witness
                        .voted_in_error(*node)
                        .map(PeerMessage::VotedInError),
                );
            }
        }
    }

    /// Records how far a peer has synced its log, to detect nodes that restart with outdated data.
    pub(crate) fn receive_report(&mut self, node: NodeId, report: &SyncReport) {
        if self.peers.contains_key(&node) {
            self.witness.receive(node, report);
        }
    }

    /// Compares a peer's report with its watermark. Returns true if the peer seems to have lost data, and
    /// does not know that yet.
    pub(crate) fn check_report(&mut self, node: NodeId, report: &SyncReport) -> bool {
        let is_convicted = self.witness.convicts(node, report);
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.is_proven = !is_convicted && !report.is_suspended;
            // A damaged peer reports no log at all, and casts no vote.
            peer.was_convicted |= is_convicted && report.found.max(report.own.position) > 0;
        }
        is_convicted && !report.is_suspended
    }

    /// Returns a peer that has run without writes that it once reported to this node.
    pub(crate) fn convicted(&self) -> Option<NodeId> {
        (self.peers.iter()).find_map(|(node, peer)| peer.was_convicted.then_some(*node))
    }

    /// Returns the peers that have yet to show this process a log as long as their watermark.
    pub(crate) fn unproven(&self) -> Vec<NodeId> {
        let peers = self.peers.iter().filter(|(_, peer)| !peer.is_proven);
        let nodes = peers.map(|(node, _)| *node);
        nodes
            .filter(|node| self.witness.has_watermark_of(*node))
            .collect()
    }

    pub(crate) fn record_frame(&mut self, node: NodeId, header: &PeerHeader, now_tick: u64) {
        if let Some(peer) = self.peers.get_mut(&node) {
            (peer.contact_tick, peer.is_reset, peer.is_refused) = (Some(now_tick), false, false);
            peer.memory_limit = header.memory_limit;
            peer.memory_used = header.memory_used;
            (peer.level, peer.hold) = (Some(header.level), header.hold);
            if let Hold::At(level) = header.hold {
                let level = self.header.level.min(level.into());
                self.level_in_use = self.level_in_use.max(level.into());
            }
            peer.incarnation = peer.incarnation.max(header.incarnation);
            self.was_any_full |= is_full(header);
        }
    }

    /// Records that a peer's release is too old for this cluster. Returns true if that is news.
    pub(crate) fn refuse(&mut self, node: NodeId) -> bool {
        (self.peers.get_mut(&node))
            .is_some_and(|peer| !std::mem::replace(&mut peer.is_refused, true))
    }

    pub(crate) fn has_contact_with_any(
        &self,
        nodes: impl IntoIterator<Item = NodeId>,
        since_tick: u64,
    ) -> bool {
        let heard = |node| self.peers.get(&node).and_then(|peer| peer.contact_tick);
        nodes
            .into_iter()
            .filter_map(heard)
            .any(|tick| tick >= since_tick)
    }

    /// Sets the bytes of non-evictable data on this node, which its frames report to the peers.
    pub(crate) fn set_memory_used(&mut self, bytes: u64) {
        self.header.memory_used = bytes;
    }

    /// Overrides the memory use that a silent node last reported, and its memory limit too if one is given.
    pub(crate) fn assume_memory(&mut self, node: NodeId, used: u64, limit: Option<u64>) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.memory_used = used;
            peer.memory_limit = limit.unwrap_or(peer.memory_limit);
        }
    }

    /// Returns a node's used bytes and its memory limit or 0; `None` if it has sent no frame yet.
    pub(crate) fn memory_at(&self, node: NodeId) -> Option<(u64, u64)> {
        match self.peers.get(&node) {
            Some(peer) => peer
                .contact_tick
                .map(|_| (peer.memory_used, peer.memory_limit)),
            None => Some((self.header.memory_used, self.header.memory_limit)),
        }
    }

    /// Returns a node's free memory in bytes, as last reported; `None` if unlimited or unknown.
    pub(crate) fn room_at(&self, node: NodeId) -> Option<u64> {
        let (used, limit) = self.memory_at(node)?;
        (limit > 0).then(|| limit.saturating_sub(used))
    }

    /// Returns whether any node's memory may be full. It stays true once a peer has reported that.
    #[inline]
    pub(crate) fn may_lack_room(&self) -> bool {
        self.was_any_full || is_full(&self.header)
    }

    /// Sends a message about lent keys to the node that leads the other shard, which may be this node.
    pub(crate) fn send_loan(&mut self, node: NodeId, message: LoanMessage) {
        match node == self.own {
            true => self.loopback.push(message),
            false => self.push(node, Link::Bulk, PeerMessage::Loan(message)),
        }
    }

    pub(crate) fn send_manager(&mut self, node: NodeId, message: ManagerMessage) {
        self.push(node, Link::Bulk, PeerMessage::Manager(message));
    }

    pub(crate) fn broadcast_manager(&mut self, message: &ManagerMessage) {
        for peer in self.peers.values_mut() {
            peer.bulk.push(PeerMessage::Manager(message.clone()));
        }
    }

    pub(crate) fn set_memory_limit(&mut self, bytes: Option<u64>) {
        self.header.memory_limit = bytes.unwrap_or(0);
    }

    /// Returns the ticks since a peer's last frame, or since it became known if it has sent none.
    pub(crate) fn silent_ticks(&self, node: NodeId, now_tick: u64) -> u64 {
        let peer = self.peers.get(&node);
        peer.map_or(0, |peer| {
            now_tick - peer.contact_tick.unwrap_or(peer.known_tick)
        })
    }

    pub(crate) fn status(&self, now_tick: u64, tick_ms: u64) -> Vec<PeerStatus> {
        let peers = self.peers.iter().map(|(node, peer)| PeerStatus {
            node: node.get(),
            silent_ms: self.silent_ticks(*node, now_tick) * tick_ms,
            level_max: peer.level.map(u32::from),
            incarnation: peer.incarnation,
        });
        peers.collect()
    }

    pub(crate) fn is_lost(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.lost)
    }

    /// Returns the nodes that have lost acknowledged data, as reported by themselves or by others.
    pub(crate) fn lost(&self) -> impl Iterator<Item = NodeId> + '_ {
        let lost = self.peers.iter().filter(|(_, peer)| peer.lost);
        lost.map(|(node, _)| *node)
    }

    /// Announces to all nodes except `members` that this node leads the group.
    pub(crate) fn announce(&mut self, group: GroupId, term: Term, members: &[NodeId]) {
        for (_, peer) in (self.peers.iter_mut()).filter(|(node, _)| !members.contains(node)) {
            peer.bulk.push(PeerMessage::Leads { group, term });
        }
    }

    /// Returns the node that is believed to lead a group. Use it for routing, never for a decision.
    pub(crate) fn primary_of(&self, group: GroupId) -> Option<NodeId> {
        let here = self.local_primaries.get(&group).copied();
        here.or_else(|| self.announced_primary(group).map(|(_, node)| node))
    }

    pub(crate) fn announced_primary(&self, group: GroupId) -> Option<(Term, NodeId)> {
        self.primaries.get(&group).copied()
    }

    /// Returns the highest feature level that this node and all peers selected by `counts` can apply and
    /// allow; `None` while one of them has sent no frame.
    pub(crate) fn common_level(&self, counts: impl Fn(NodeId) -> bool) -> Option<u16> {
        let allowed = |level: u16, hold| match hold {
            Hold::At(_) => level.min(self.level_in_use as u16),
            Hold::Off | Hold::Unsure => level,
        };
        let mut others = self.peers.iter().filter(|(node, _)| counts(**node));
        let own = allowed(self.header.level, self.header.hold);
        others.try_fold(own, |least, (_, peer)| {
            Some(least.min(allowed(peer.level?, peer.hold)))
        })
    }

    /// Returns whether this node, or a peer selected by `counts`, has restarted and does not know yet whether
    /// an operator has blocked upgrades of the feature level.
    pub(crate) fn is_any_unsure(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        let is_unsure = |(node, peer): (&NodeId, &Peer)| peer.hold == Hold::Unsure && counts(*node);
        self.header.hold == Hold::Unsure || self.peers.iter().any(is_unsure)
    }

    pub(crate) fn set_hold(&mut self, hold: Hold) {
        self.header.hold = hold;
    }

    pub(crate) fn holds_upgrade(&self) -> bool {
        matches!(self.header.hold, Hold::At(_))
    }

    /// Returns whether a frame has come from `node`, and no link to it has broken since.
    pub(crate) fn is_connected(&self, node: NodeId) -> bool {
        (self.peers.get(&node)).is_some_and(|peer| peer.contact_tick.is_some() && !peer.is_reset)
    }

    /// Returns whether `node` can apply entries of this feature level. True if its level is not known yet.
    pub(crate) fn can_apply(&self, node: NodeId, level: u32) -> bool {
        let heard = self.peers.get(&node).and_then(|peer| peer.level);
        heard.is_none_or(|heard| u32::from(heard) >= level)
    }

    /// Periodically sends an empty keep-alive frame to the peers that got no other. Two nodes that only
    /// follow exchange no messages, yet each must know whether the other is alive and which feature level it
    /// supports.
    pub(crate) fn greet(&mut self, config: &Config, now_tick: u64) {
        let every_ticks = u64::from(config.election_ticks_min).div_ceil(2);
        if now_tick.is_multiple_of(every_ticks) {
            for peer in self.peers.values_mut() {
                peer.is_greeted = !std::mem::take(&mut peer.is_spoken_to);
            }
        }
    }

    /// Returns the nodes for cluster clients to avoid: silent for two election timeouts, or out of service.
    pub(crate) fn failed(
        &self,
        config: &Config,
        now_tick: u64,
        grace_ticks_of: impl Fn(NodeId) -> u64,
    ) -> BTreeSet<NodeId> {
        let has_failed = |(node, peer): &(&NodeId, &Peer)| {
            let ticks_max = 2 * u64::from(config.election_ticks_max) + grace_ticks_of(**node);
            peer.lost || self.silent_ticks(**node, now_tick) > ticks_max
        };
        let failed = self.peers.iter().filter(has_failed);
        failed.map(|(node, _)| *node).collect()
    }

    /// Records that `node` has lost acknowledged data. Returns true if that was not known yet.
    pub(crate) fn mark_lost(&mut self, node: NodeId) -> bool {
        (self.peers.get_mut(&node)).is_some_and(|peer| !std::mem::replace(&mut peer.lost, true))
    }

    pub(crate) fn incarnation(&self) -> u64 {
        self.header.incarnation
    }

    /// Returns a number above all that earlier processes of this node have given to their requests. Peers
    /// drop a lower one as a duplicate. The start count is not enough, since an old directory repeats it.
    pub(crate) fn first_number(&self) -> u64 {
        self.witness.pardon_offset() + (self.header.incarnation << 32)
    }
}

fn is_full(header: &PeerHeader) -> bool {
    (1..=header.memory_used).contains(&header.memory_limit)
}

/// Returns how many of these messages go into the next frame: at least one.
fn frame_count(messages: &[PeerMessage]) -> usize {
    let mut bytes = 0;
    let fits = messages.iter().take_while(|message| {
        let before = bytes;
        bytes += peer::bytes(message);
        before < FRAME_BYTES_TARGET
    });
    fits.count()
}

pub(crate) fn message_entries(message: &Message) -> impl Iterator<Item = &Entry> {
    let entries = match &message.body {
        Body::Append { entries, .. } => entries.as_slice(),
        _ => &[],
    };
    entries.iter()
}

pub(crate) fn is_heartbeat(message: &Message) -> bool {
    matches!(message.body, Body::Heartbeat { .. })
}

fn link_of(body: &Body) -> Link {
    match body {
        Body::PreVote { .. }
        | Body::PreVoteReply { .. }
        | Body::Vote { .. }
        | Body::VoteReply { .. }
        | Body::Heartbeat { .. }
        | Body::HeartbeatReply { .. }
        | Body::TimeoutNow => Link::Urgent,
        Body::Append { .. }
        | Body::AppendReply { .. }
        | Body::Chunk(_)
        | Body::ChunkReply { .. } => Link::Bulk,
    }
}
