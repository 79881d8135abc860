//! Wraps Raft with the node's policies: when to lead, the log's feature level, and which entries to keep.
//!
//! [`Consensus`] dereferences to [`Raft`], which guards its own invariants.

mod cache;
pub(crate) mod candidacy;
pub(crate) mod intake;
mod level;
pub(crate) mod retention;

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};

use bytes::Bytes;
use kvorum_base::{GroupId, Index, NodeId, ReplicaId, Term, UnixMillis};
use kvorum_front::ReplyTo;
use kvorum_kv::LEVEL_FIRST;
use kvorum_manager::Request;
use kvorum_raft::{Body, Entry, Message, ProposeRefused, Raft};

use super::executor::Executor;
use crate::clients::NoPrimary;
use crate::effect::{Level, Link};
use crate::env::Env;
use crate::format::entry::{self, encode_request};
use crate::format::peer::PeerMessage;
use crate::log::Log;
use crate::peers::Peers;
use crate::topology::voter_nodes;
use crate::turn::Outbox;
use cache::Cache;
use candidacy::Candidacy;
use intake::{Intake, Pressure};
use retention::Retention;

#[derive(Debug)]
pub(crate) struct Consensus {
    group: GroupId,
    raft: Raft,
    pub(crate) candidacy: Candidacy,
    pub(crate) retention: Retention,
    cache: Cache,
    intake: Intake,
    /// The nodes of senders that are not members according to the local log. They still need replies, since
    /// that log may be behind or empty.
    strangers: BTreeMap<ReplicaId, NodeId>,
    /// The node of the last known leader. Used only for redirects, never for a decision.
    primary_hint: Option<NodeId>,
    /// The highest feature level in the state or the log. Nodes below it are sent no entries or snapshots.
    level: u32,
    /// The term and index of this replica's last proposal to raise the feature level.
    level_proposed: Option<(Term, Index)>,
    next_lost_note_tick: u64,
    /// The last entry read from the local disk at start-up. Only later ones count as received from a leader.
    last_recovered: Index,
    /// The last log index and the last term seen. They serve to count log truncations and elections.
    last_recorded: Index,
    last_term: Term,
}

impl Deref for Consensus {
    type Target = Raft;

    #[inline]
    fn deref(&self) -> &Raft {
        &self.raft
    }
}

impl DerefMut for Consensus {
    #[inline]
    fn deref_mut(&mut self) -> &mut Raft {
        &mut self.raft
    }
}

impl Consensus {
    pub(crate) fn new(group: GroupId, raft: Raft, preferred: Option<NodeId>) -> Self {
        let held = || raft.entries(raft.base_index().next()..=raft.last_index());
        Self {
            group,
            candidacy: Candidacy::new(preferred),
            retention: Retention::default(),
            cache: Cache::new(held().map(|entry| entry.data.len() as u64).sum()),
            intake: Intake::default(),
            strangers: BTreeMap::new(),
            primary_hint: None,
            level: held().filter_map(entry::level).max().unwrap_or(LEVEL_FIRST),
            level_proposed: None,
            next_lost_note_tick: 0,
            last_recovered: raft.last_index(),
            last_recorded: raft.last_index(),
            last_term: raft.term(),
            raft,
        }
    }

    pub(crate) fn group(&self) -> GroupId {
        self.group
    }

    pub(crate) fn last_known_primary(&self) -> Option<NodeId> {
        self.primary().or(self.primary_hint)
    }

    /// Returns whether an entry was received from a leader, and not read from the disk at start-up.
    pub(crate) fn is_replicated(&self, index: Index) -> bool {
        !self.raft.is_leader() && index > self.last_recovered
    }

    pub(crate) fn intake(&self) -> &Intake {
        &self.intake
    }

    /// Returns whether this replica is the Raft leader and has its state loaded.
    pub(crate) fn leading(&self, executor: &Executor) -> bool {
        self.raft.is_leader() && executor.has_state()
    }

    /// Returns whether this replica leads and has applied an entry of its term, so its state is current. It
    /// first raises a feature level that is below the floor.
    pub(crate) fn may_drive(&self, executor: &Executor) -> bool {
        self.raft.is_leader()
            && executor.has_reached_floor()
            && (executor.summary()).is_some_and(|state| state.header().term == self.raft.term())
    }

    /// Returns whether this replica has its state loaded, and follows a primary on a node other than `own`.
    pub(crate) fn follows(&self, own: NodeId, executor: &Executor) -> bool {
        let has_primary = self.primary().is_some_and(|primary| primary != own);
        has_primary && !self.raft.is_leader() && executor.has_state()
    }

    pub(crate) fn primary(&self) -> Option<NodeId> {
        self.node_of(self.raft.leader()?)
    }

    pub(crate) fn node_of(&self, replica: ReplicaId) -> Option<NodeId> {
        let members = &self.raft.membership().nodes;
        let known = members.get(&replica).or(self.strangers.get(&replica));
        known.copied()
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.raft.membership().nodes.values().copied()
    }

    pub(crate) fn has_replica_on(&self, node: NodeId) -> bool {
        self.nodes().any(|own| own == node)
    }

    /// Records which node a message's sender is on. Returns false if the membership names another node.
    pub(crate) fn record_sender(&mut self, replica: ReplicaId, node: NodeId) -> bool {
        /// How many senders outside the membership are remembered, so that replies can be routed to them.
        const STRANGERS_MAX: usize = 16;
        if let Some(lives) = self.raft.membership().nodes.get(&replica) {
            return *lives == node;
        }
        if self.strangers.len() >= STRANGERS_MAX {
            self.strangers.pop_first();
        }
        self.strangers.insert(replica, node);
        true
    }

    /// Passes an incoming message to Raft, or queues it under backpressure.
    pub(crate) fn receive(
        &mut self,
        from: ReplicaId,
        message: Message,
        pressure: Pressure,
        env: &Env,
        log: &Log,
    ) {
        let is_of_leader = message.term == self.raft.term() && self.raft.leader() == Some(from);
        let admitted = match is_of_leader {
            true => self.intake.admit(from, message, pressure, env.now_tick),
            false => Some(message),
        };
        if let Some(message) = admitted {
            self.step_raft(from, message, log);
        }
    }

    /// Passes the next queued message to Raft. Returns whether one was ready.
    pub(crate) fn release_message(&mut self, pressure: Pressure, env: &Env, log: &Log) -> bool {
        let released = self.intake.release(pressure, env.now_tick);
        released
            .map(|(from, message)| self.step_raft(from, message, log))
            .is_some()
    }

    fn step_raft(&mut self, from: ReplicaId, message: Message, log: &Log) {
        let bytes: usize = match &message.body {
            Body::Append { entries, .. } => entries.iter().map(|entry| entry.data.len()).sum(),
            _ => 0,
        };
        // Drop entries that do not fit, as if lost. The remaining log space is reserved for elections.
        if bytes == 0 || log.takes(bytes) {
            self.raft.step(from, message);
        }
    }

    /// Returns whether this follower may delay AppendEntries to save memory. It always may if memory is
    /// exhausted. Otherwise it must not while it has no state and the quorum needs it, since that could block
    /// writes for minutes.
    pub(crate) fn may_hold_leader_up(&self, executor: &Executor, env: &Env, peers: &Peers) -> bool {
        let members = self.raft.membership();
        let others = (members.voters.iter()).filter(|voter| **voter != self.raft.id());
        let nodes = others.filter_map(|voter| members.nodes.get(voter));
        let heard = nodes.filter(|node| env.is_in_contact(**node, peers));
        let is_dispensable = executor.has_state() || 2 * heard.count() > members.voters.len();
        env.is_memory_exhausted || is_dispensable
    }

    /// Proposes the entry that `encode` builds from the term, the next index and the current time.
    pub(crate) fn propose_entry(
        &mut self,
        encode: impl FnOnce(Term, Index, UnixMillis) -> Bytes,
        executor: &Executor,
        env: &Env,
    ) -> Result<Index, ProposeRefused> {
        // The timestamp must not precede a time that a read has used, or a TTL could seem to increase.
        let now = self.entry_clock(env);
        let clock = executor.summary().map_or(now, |state| state.steadied(now));
        let data = encode(self.raft.term(), self.raft.next_index(), clock);
        self.raft.propose(data)
    }

    /// Proposes a request to the shard manager. `None` means that it was refused and will never apply.
    pub(crate) fn propose_request(
        &mut self,
        request: &Request,
        executor: &Executor,
        env: &Env,
        log: &Log,
    ) -> Option<Index> {
        if !log.writable() {
            return None;
        }
        let entry = |term, index, clock| encode_request(term, index, clock, request);
        self.propose_entry(entry, executor, env).ok()
    }

    /// Returns the timestamp for the next entry: the median of the voters' wall clocks. Returns zero while
    /// too few clocks are known. That is safe, since applying an entry never sets the shard's clock back.
    pub(crate) fn entry_clock(&self, env: &Env) -> UnixMillis {
        env.clocks
            .median(voter_nodes(&self.raft), env.now_tick)
            .unwrap_or_default()
    }

    /// Updates the cache size and the truncation counter for entries being persisted. Returns their bytes.
    pub(crate) fn count_appended(&mut self, entries: &[Entry], out: &mut Outbox) -> u64 {
        if let (Some(first), Some(last)) = (entries.first(), entries.last()) {
            out.counters.truncations += u64::from(first.index <= self.last_recorded);
            self.last_recorded = last.index;
        }
        let bytes = entries.iter().map(|entry| entry.data.len() as u64).sum();
        self.cache.appended(bytes);
        bytes
    }

    /// Records a new term or leader, logs it, and announces this replica's own election to other nodes.
    pub(crate) fn note_role(
        &mut self,
        term: Term,
        leader: Option<ReplicaId>,
        leading: bool,
        executor: &Executor,
        peers: &mut Peers,
        out: &mut Outbox,
    ) {
        let node = leader.and_then(|replica| self.node_of(replica));
        match node {
            Some(primary) => {
                self.primary_hint = node;
                peers.local_primaries.insert(self.group, primary);
            }
            None => drop(peers.local_primaries.remove(&self.group)),
        }
        if executor.is_loading() {
            // Decide at once whether this replica may campaign. Otherwise two replicas that are both loading
            // their state could hand the leadership back and forth.
            self.raft
                .set_can_campaign(self.campaigns_to_pass_on(executor));
        }
        if term > self.last_term {
            self.last_term = term;
            out.counters.elections += 1;
        }
        if leading {
            self.announce(peers);
            out.counters.elected += 1;
        }
        self.intake = Intake::default();
        let text = match node {
            Some(node) if leading => format!("leads in term {term} on node {node}"),
            Some(node) => format!("follows node {node} in term {term}"),
            None => format!("has no primary in term {term}"),
        };
        out.note(Level::Info, Some(self.group), text);
        out.groups_changed = true;
    }

    pub(crate) fn announce(&self, peers: &mut Peers) {
        let members: Vec<_> = self.nodes().collect();
        peers.announce(self.group, self.raft.term(), &members);
    }

    /// Sends the followers the index up to which no member needs entries, so that they may discard them.
    pub(crate) fn share_log_floor(&mut self, floor: Index, peers: &mut Peers) {
        self.retention.set_floor(floor);
        for node in self.nodes() {
            peers.push(node, Link::Bulk, PeerMessage::LogFloor(self.group, floor));
        }
    }

    /// Redirects these clients to the primary. Use it only for commands that certainly did not run.
    pub(crate) fn redirect(
        &self,
        refused: &[ReplyTo],
        no_primary: NoPrimary,
        env: &Env,
        out: &mut Outbox,
    ) {
        let primary = self.primary();
        for write in refused.iter().filter(|to| to.is_awaited()) {
            out.counters.redirects += 1;
            out.refuse(*write, no_primary.redirect(&env.config, *write, primary));
        }
    }
}
