//! The standby as the best informed node knows it, and its faults.

use kvorum_node::limits::{EVICTION_MARGIN_BYTES_MAX, EVICTION_MARGIN_DIVISOR};
use kvorum_transfer::journal::is_late;
use kvorum_transfer::standby::Status;
use kvorum_transfer::units::{amount, time};

use super::journal::with_cause;
use super::{Facts, Fault, Kind};
use crate::control::standby::Standby;
use crate::control::status::GroupStatus;

impl Facts<'_> {
    /// Returns the newest replication status that any node reports; `None` unless this is a standby cluster.
    #[must_use]
    pub fn standby(&self) -> Option<&Standby> {
        let all = self.statuses().filter_map(|node| node.standby.as_ref());
        all.max_by_key(|standby| {
            (
                standby.follower.moment_ms,
                standby.follower != Status::default(),
            )
        })
    }

    /// Returns true if the cluster refuses clients, because it is a standby or a switchover is in progress.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.statuses().any(|node| node.closed.is_some())
    }

    /// Describes the nodes of a standby cluster that would evict keys or refuse writes after its promotion.
    #[must_use]
    pub fn memory_shortage(&self) -> Option<String> {
        // Compare the data size with the point at which eviction begins: `margin` bytes below the limit.
        let nodes = self.statuses().filter_map(|status| {
            let why = self.shortage_at(status.node, |limit, margin| limit - margin)?;
            Some(format!("at node {}, {why}", status.node))
        });
        Some(Vec::from_iter(nodes).join("; ")).filter(|text| !text.is_empty())
    }

    /// Returns the faults that a standby would have after its promotion: failing backups, and lack of memory.
    #[must_use]
    pub fn unfit_standby(&self) -> [Option<Fault>; 2] {
        let backup_failure = |node| self.status(node)?.standby.as_ref()?.backup_failure.clone();
        // Report a lack of memory only well above the limit. A cache is meant to be full, and the cluster
        // that this standby copies may exceed the same limit by twice `margin` before its eviction catches
        // up.
        let shortage =
            |node| self.shortage_at(node, |limit, margin| limit.saturating_add(3 * margin));
        [
            self.of_nodes(
                Kind::BackupFailed,
                "UNABLE TO BACK UP after a promotion",
                backup_failure,
            ),
            self.of_nodes(Kind::MemoryLow, "TOO SMALL for a promotion", shortage),
        ]
    }

    /// Returns why a node of a standby cluster lacks memory, if it does. `bytes_max(limit, margin)` gives the
    /// allowed data size. `limit` is the node's memory limit, and eviction begins `margin` bytes below it.
    fn shortage_at(&self, node: u64, bytes_max: impl Fn(u64, u64) -> u64) -> Option<String> {
        let status = self.status(node)?;
        let limit = status.standby.as_ref()?.memory_max_bytes;
        if status.memory_exhausted {
            return Some("its process has nearly all the memory that it may take".to_owned());
        }
        let limit = (limit > 0).then_some(limit)?;
        // Use the size of the group's largest replica: one that lags or is still loading will grow to that.
        let size = |own: &GroupStatus| {
            let all = self.statuses().flat_map(|other| other.replicas());
            let alike = all.filter(|other| other.group == own.group);
            alike.map(|group| group.memory_bytes).max()
        };
        let used: u64 = status.replicas().filter_map(size).sum();
        let margin = (limit / EVICTION_MARGIN_DIVISOR).min(EVICTION_MARGIN_BYTES_MAX);
        (used > bytes_max(limit, margin)).then(|| {
            format!(
                "its data takes {} and its limit is {}",
                amount(used),
                amount(limit)
            )
        })
    }

    pub(super) fn late_standby(&self) -> Option<Fault> {
        let Standby {
            follower, lag_ms, ..
        } = self.standby()?;
        if follower.is_paused {
            let (detail, remedy) = match follower.why_paused() {
                Some(why) => (
                    format!("The standby has paused: {why}."),
                    "Decide which data to keep.",
                ),
                None => (
                    "An operator has paused the standby.".to_owned(),
                    "Run `kvorum ctl standby resume`.",
                ),
            };
            let fault = Fault::of(Kind::StandbyLate, "the standby is PAUSED", [detail])?;
            return Some(Fault {
                remedy: remedy.to_owned(),
                ..fault
            });
        }
        let late = match lag_ms {
            None => Some("The standby has no whole copy yet".to_owned()),
            Some(ms) => is_late(*ms, follower.every_ms)
                .then(|| format!("The standby is {} behind", time(*ms))),
        };
        let flawed = follower.flaw.as_ref().map(|why| {
            format!("The copy may differ: run 'kvorum ctl standby follow --replace'. A command failed: {why}")
        });
        let late = late.map(|late| {
            with_cause(
                &late,
                &follower.failure.clone().or(follower.silence.clone()),
            )
        });
        Fault::of(Kind::StandbyLate, "the standby is LATE", late.or(flawed))
    }
}
