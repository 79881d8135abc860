//! A replica's status report for operators.

use std::collections::BTreeMap;

use kvorum_base::{GroupId, NodeId, ReplicaId, Term};
use kvorum_raft::RoleName;
use kvorum_shard::{Summary, Whole};

use super::Replica;
use crate::status::{FollowerStatus, GroupStatus};

impl Replica {
    pub(crate) fn status(&self, tick_ms: u64) -> GroupStatus {
        let raft = self.raft.status();
        let summary = self.summary();
        let lent = summary.into_iter().flat_map(Summary::lent);
        let borrowed = summary.into_iter().flat_map(Summary::borrowed);
        let nodes = &self.raft.membership().nodes;
        let followers = raft.peers.iter().map(|peer| FollowerStatus {
            replica: peer.id.get(),
            node: nodes.get(&peer.id).map_or(0, |node| node.get()),
            matched: peer.matched.get(),
            silent_ms: peer.silent_ticks * tick_ms,
            catch_up: self
                .catch_ups
                .status(peer.id, peer.snapshot, self.throttle.is_on()),
        });
        GroupStatus {
            group: self.id.get(),
            replica: self.replica.get(),
            role: summary
                .map_or("waiting", |_| role_text(raft.role))
                .to_owned(),
            loading: self.executor.is_loading()
                || self.snapshots.is_owed() && self.raft.primary().is_some(),
            paused_at: self.executor.paused_at().map(kvorum_base::Index::get),
            leading: self.leading(),
            primary: self.raft.primary().map(NodeId::get),
            slots: self.served().runs().collect(),
            level: summary.map_or(kvorum_kv::LEVEL_FIRST, Summary::level),
            term: self.raft.term().get(),
            commit: self.raft.commit().get(),
            applied: summary.map_or(0, |summary| summary.applied().get()),
            last: self.raft.last_index().get(),
            last_term: self
                .raft
                .term_at(self.raft.last_index())
                .map_or(0, Term::get),
            voters: nodes
                .iter()
                .filter(|(replica, _)| self.raft.membership().is_voter(**replica))
                .map(|(_, node)| node.get())
                .collect(),
            recovered: self.raft.membership().floor > ReplicaId::default(),
            keys: summary.map_or(0, Summary::len),
            expiring_keys: summary.map_or(0, Summary::expiring_len),
            logical_bytes: summary.map_or(0, Summary::logical_bytes),
            memory_bytes: self.executor.memory_bytes(),
            sessions: summary.map_or(0, Summary::session_rows),
            waiting_reads: self.requests.reads.len() as u64,
            waiting_requests: self.loans.requests.len() as u64,
            lent: counted(lent.map(|id| id.home)),
            stuck_at: Vec::new(),
            borrowed: counted(borrowed.map(|(_, lender, _)| lender)),
            unproposed_bytes: self.requests.batches.unproposed_bytes() as u64,
            uncommitted_bytes: self.raft.uncommitted_bytes() as u64,
            // `Store::status` fills this in from the log.
            log_bytes: 0,
            state_hash: format!("{:016x}", self.executor.whole().map_or(0, Whole::hash)),
            snapshot_running: self.snapshots.is_storing(),
            snapshot_index: self.snapshots.stored_index().get(),
            followers: followers.collect(),
        }
    }
}

fn role_text(role: RoleName) -> &'static str {
    match role {
        RoleName::Follower => "follower",
        RoleName::PreCandidate | RoleName::Candidate => "candidate",
        RoleName::Leader => "leader",
    }
}

fn counted(groups: impl Iterator<Item = GroupId>) -> Vec<(u64, u64)> {
    let mut counts = BTreeMap::new();
    groups.for_each(|group| *counts.entry(group.get()).or_default() += 1);
    counts.into_iter().collect()
}
