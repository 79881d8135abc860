//! Detects a node that has lost acknowledged data: its log was truncated, or its directory is an old copy.
//!
//! Such a log looks sound. But each frame reports the last batch that its sender has synced, and the peers
//! keep that *watermark* on their disks. Each frame also carries its receiver's watermark, before any
//! message. So a node that lacks that batch learns of it before it can answer a peer that knows. It is then
//! *suspended*: it takes part in nothing, also after a restart. A node keeps its own watermark too, which
//! shows a cut log at once.
//!
//! Only an fsync advances a watermark, and a start finds each synced batch under its number. So no crash or
//! power failure gets a node suspended, and neither does a restore of all directories. Comparing last Raft
//! indexes would: a leader sends entries before its fsync, and tails are truncated.
//!
//! # Lives
//!
//! An old copy may run among peers that do not know its watermark, and write past it. So a watermark names
//! the process (the *life*) that reported it. A watermark of an earlier process is compared with the position
//! that this process *found* at its start, and a peer never replaces a watermark that shows its sender to be
//! an old copy.
//!
//! The copy may have voted meanwhile, and elected a leader without committed entries. Terms need not show
//! that:
//!
//! 1. B is down. C leads in term 2, and commits entries with A.
//! 2. C stops, and A is put back to term 1. It elects B in term 2, which writes other entries.
//! 3. C returns. Its entries match B's by index and term, until a checkpoint makes C drop its state.
//!
//! So A names the groups in which it has voted, and a member whose watermark convicts A is suspended too. It
//! keeps its entries until an operator chooses a side.
//!
//! # Pardon
//!
//! `ctl recover` may choose a suspended node. That node then moves its positions above all watermarks, and
//! speaks again. Each of its replicas stays *barred* from its group until it is recovered.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kvorum_base::{GroupId, NodeId, Planted, ReplicaId};

use crate::bugs;
use crate::config::Config;
use crate::format::evidence::{Evidence, SyncReport, Watermark};
use crate::log::BatchSeq;

/// When a node suspended for outdated data is readmitted, the log positions that it reports as synced jump to
/// the next multiple of this, so that they exceed all that it has reported before.
const PARDON_STEP: u64 = 1 << 48;

#[derive(Default, Debug)]
pub(crate) struct Witness {
    own: NodeId,
    life: u64,
    /// The number of the last log batch on disk when this process started. `synced` is the last one that the
    /// process has synced since.
    found: BatchSeq,
    synced: BatchSeq,
    evidence: Evidence,
    /// True if the synced log positions or the suspension have changed since they were last saved.
    has_changed: bool,
    /// For each peer, the Raft groups in which this process has voted since the peer's last `SyncReport`. The
    /// votes are in doubt until the next report, which may reveal that this node has lost data.
    unchecked_votes: BTreeMap<NodeId, BTreeSet<GroupId>>,
    /// True if this process has learned that it was started on an outdated copy of its data directory.
    is_convicted: bool,
    planted: Planted,
}

impl Witness {
    pub(crate) fn new(config: &Config, found: BatchSeq, seed: u64) -> Self {
        let mut witness = Self {
            own: config.node,
            life: seed & u64::from(u32::MAX),
            found,
            evidence: config.evidence.clone(),
            planted: config.planted,
            ..Self::default()
        };
        witness.judge(witness.own, witness.watermark_of(witness.own));
        witness
    }

    /// Returns the witness of a node whose log is damaged, which only repeats the watermarks that it has
    /// saved. It is never suspended, since the node must tell its peers of the damage.
    pub(crate) fn without_log(config: &Config) -> Self {
        let mut witness = Self::default();
        if !config.planted.has(bugs::WITNESS_REPLACED) {
            witness.evidence.watermarks = config.evidence.watermarks.clone();
        }
        witness
    }

    pub(super) fn has_watermark_of(&self, node: NodeId) -> bool {
        self.evidence.watermarks.contains_key(&node)
    }

    fn watermark_of(&self, node: NodeId) -> Watermark {
        self.evidence
            .watermarks
            .get(&node)
            .copied()
            .unwrap_or_default()
    }

    fn raise_watermark(&mut self, node: NodeId, watermark: Watermark) {
        if watermark.position > self.watermark_of(node).position {
            self.evidence.watermarks.insert(node, watermark);
            self.has_changed = true;
        }
    }

    fn own_watermark(&self) -> Watermark {
        Watermark {
            life: self.life,
            position: self.evidence.offset + self.synced.0,
        }
    }

    pub(crate) fn note_synced(&mut self, batch: BatchSeq) {
        self.synced = self.synced.max(batch);
        self.raise_watermark(self.own, self.own_watermark());
    }

    pub(crate) fn note_vote(&mut self, group: GroupId, members: impl Iterator<Item = NodeId>) {
        for node in members.filter(|node| *node != self.own) {
            self.unchecked_votes.entry(node).or_default().insert(group);
        }
    }

    pub(super) fn report_to(&self, node: NodeId) -> SyncReport {
        SyncReport {
            own: self.own_watermark(),
            found: self.evidence.offset + self.found.0,
            of_receiver: self.watermark_of(node),
            is_suspended: self.is_suspended(),
        }
    }

    pub(super) fn receive(&mut self, from: NodeId, report: &SyncReport) {
        if !report.is_suspended && !self.convicts(from, report) {
            self.raise_watermark(from, report.own);
        }
        self.judge(from, report.of_receiver);
        if !self.is_convicted {
            self.unchecked_votes.remove(&from);
        }
    }

    /// Returns whether `node` reports a lower synced log position than before, a sign of lost data. It is no
    /// proof: a delayed frame from before a restart looks the same. So only that node itself decides on its
    /// suspension.
    pub(crate) fn convicts(&self, node: NodeId, report: &SyncReport) -> bool {
        let known = self.watermark_of(node);
        known.position
            > match known.life == report.own.life {
                true => report.own.position.max(report.found),
                false if self.planted.has(bugs::EVIDENCE_OF_ANY_LIFE) => report.own.position,
                false => report.found,
            }
    }

    /// Suspends this node if its log lacks a batch that it once reported to the peer `witness` as synced.
    fn judge(&mut self, witness: NodeId, watermark: Watermark) {
        let last = match watermark.life == self.life || self.planted.has(bugs::EVIDENCE_OF_ANY_LIFE)
        {
            true => self.synced.max(self.found),
            false => self.found,
        };
        if watermark.position <= self.evidence.offset + last.0
            || self.planted.has(bugs::EVIDENCE_IGNORED)
        {
            return;
        }
        self.is_convicted = true;
        self.raise_watermark(self.own, watermark);
        self.suspend(|| {
            format!(
                "its directory is an old copy, or its log was cut: node {witness} knows of writes and \
                 votes that it lacks. Start the node from its current directory, or replace it"
            )
        });
    }

    pub(crate) fn suspend(&mut self, reason: impl FnOnce() -> String) {
        self.has_changed |= !self.is_suspended();
        self.evidence.suspension.get_or_insert_with(reason);
    }

    #[inline]
    pub(crate) fn suspension(&self) -> Option<&str> {
        self.evidence.suspension.as_deref()
    }

    pub(crate) fn is_suspended(&self) -> bool {
        self.evidence.suspension.is_some()
    }

    /// If this node turned out to have outdated data, returns the groups in which it had voted before the
    /// peer `member` could detect that.
    pub(super) fn voted_in_error(&self, member: NodeId) -> impl Iterator<Item = GroupId> {
        let is_told = self.is_convicted && !self.planted.has(bugs::WRONG_VOTE_UNTOLD);
        let groups = self.unchecked_votes.get(&member).filter(|_| is_told);
        groups.into_iter().flatten().copied()
    }

    /// Returns whether a replica of this node must stay out of Raft, because its data may be outdated.
    pub(crate) fn bars(&self, replica: ReplicaId) -> bool {
        self.is_suspended() || self.evidence.barred.contains(&replica)
    }

    /// Lifts this node's suspension for outdated data. Its replicas stay out of Raft until they are
    /// recovered.
    pub(crate) fn pardon(&mut self, replicas: impl Iterator<Item = ReplicaId>) {
        if self.evidence.suspension.take().is_some() {
            let highest = (self.watermark_of(self.own).position).max(self.evidence.offset);
            self.evidence.offset = (highest + 1).next_multiple_of(PARDON_STEP);
            self.evidence.barred = replicas.collect();
            (self.is_convicted, self.has_changed) = (false, true);
            self.unchecked_votes.clear();
        }
    }

    /// Returns a multiple of [`PARDON_STEP`] that grows with each pardon, also one that the directory lacks.
    pub(super) fn pardon_offset(&self) -> u64 {
        self.evidence.offset
    }

    pub(crate) fn note_recovery(&mut self, replica: ReplicaId) {
        self.has_changed |= self.evidence.barred.remove(&replica);
    }

    /// Forgets the synced log positions of nodes that have left the cluster.
    pub(super) fn retain(&mut self, is_member: impl Fn(NodeId) -> bool) {
        (self.evidence.watermarks).retain(|node, _| *node == self.own || is_member(*node));
    }

    /// Returns the contents of the file of synced log positions, if they have changed since the last call.
    pub(crate) fn take_file(&mut self) -> Option<Bytes> {
        let is_due =
            std::mem::take(&mut self.has_changed) && !self.planted.has(bugs::EVIDENCE_NOT_KEPT);
        is_due.then(|| self.evidence.encode().into())
    }
}
