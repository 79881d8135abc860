//! Suspends replicas and alerts the operator when the [witness](crate::peers::witness) finds that this node
//! has lost synced data, as after a restore of an old directory.

use kvorum_base::{GroupId, NodeId};

use super::Store;
use crate::effect::{Effect, Level};
use crate::format::evidence::SyncReport;
use crate::format::peer::PeerMessage;
use crate::replacement::CHOOSE_A_SIDE;

impl Store {
    /// Returns why the node has no usable log. If a peer has lost writes too, these files may have the only
    /// copy, even of a group that has since been rebuilt on other nodes.
    pub(super) fn why_lost(&self) -> Option<String> {
        let reason = self.lost.clone()?;
        Some(match self.shared.peers.convicted() {
            Some(node) => format!(
                "{reason}, and it may have writes that node {node} has lost. {CHOOSE_A_SIDE}"
            ),
            None => reason,
        })
    }

    /// Checks a peer's report of how far logs are synced, which reveals a node whose disk has lost data.
    /// Returns false if the peer's messages must be ignored.
    pub(super) fn receive_report(
        &mut self,
        from: NodeId,
        report: &SyncReport,
        messages: &[PeerMessage],
    ) -> bool {
        let was_suspended = self.shared.peers.witness.is_suspended();
        self.shared.peers.receive_report(from, report);
        if !was_suspended && self.shared.peers.witness.is_suspended() {
            self.follow_witness();
        }
        if report.is_suspended && self.shared.peers.witness.convicts(from, report) {
            for message in messages {
                if let PeerMessage::VotedInError(id) = message
                    && let Some(group) = self.groups.by_id(*id)
                    && group.raft.has_replica_on(from)
                    && !group.raft.candidacy.is_barred()
                {
                    self.keep_entries_of(*id);
                }
            }
        }
        !report.is_suspended
    }

    /// Suspends this node's part in Raft. The leader may lack entries that are committed here, and would
    /// overwrite them.
    pub(super) fn keep_entries_of(&mut self, id: GroupId) {
        if !self.shared.peers.witness.is_suspended() {
            self.shared.peers.witness.suspend(|| {
                format!(
                    "it may have acknowledged writes of group {id} that the other replicas lack, since a \
                     node with an old directory has voted. {CHOOSE_A_SIDE}"
                )
            });
            self.follow_witness();
        }
    }

    pub(super) fn pardon(&mut self) {
        let replicas = self.groups.iter().map(|group| group.replica);
        self.shared.peers.witness.pardon(replicas);
        self.follow_witness();
    }

    /// Suspends or resumes this node's replicas, according to whether the node is now judged to have lost
    /// data. Also reports and persists that verdict.
    pub(crate) fn follow_witness(&mut self) {
        self.bar_replicas();
        if let Some(reason) = self.why_suspended() {
            let text = format!("this node is out of service: {reason}");
            self.shared.out.note(Level::Error, None, text);
        }
        if let Some(file) = self.shared.peers.witness.take_file() {
            self.shared.out.later(Effect::KeepEvidence(file));
        }
    }

    pub(super) fn bar_replicas(&mut self) {
        for group in self.groups.iter_mut() {
            let is_barred = self.shared.peers.witness.bars(group.replica);
            group.raft.set_barred(is_barred, &group.executor);
        }
    }

    /// Returns whether any replica is suspended, or a node without a log must wait as such a one.
    pub(super) fn is_suspended(&self) -> bool {
        match self.lost {
            Some(_) => {
                self.env.config.evidence.suspension.is_some()
                    || self.shared.peers.convicted().is_some()
            }
            None => self.why_suspended().is_some(),
        }
    }

    /// Returns the reason why some or all local replicas are suspended from Raft, if any are.
    pub(crate) fn why_suspended(&self) -> Option<String> {
        let witness = &self.shared.peers.witness;
        let barred = self.groups.iter().find(|group| witness.bars(group.replica));
        witness.suspension().map(str::to_owned).or_else(|| {
            Some(format!(
                "its replica of group {} may lack writes or votes, and was not recovered. Drain the node",
                barred?.id
            ))
        })
    }
}
