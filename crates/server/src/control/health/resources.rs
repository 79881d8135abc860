//! Faults of memory, disks, moves, backups and certificates. Each topic has two kinds.

use std::time::Duration;

use super::{Facts, Fault, Kind};
use crate::control::backups::{Backups, is_late};
use crate::control::status::NodeStatus;

const MEMORY_LOW_PERCENT: u64 = 80;
const MEMORY_FULL_PERCENT: u64 = 99;
/// Disk space counts as low if it is within this margin of the point at which the node refuses writes. The
/// margin is capped at the data size plus a tenth of the disk's size.
const DISK_MARGIN_BYTES: u64 = 1 << 30;
/// A full disk is not reported this soon after a start, when the log's first segment may not exist yet.
const START_MS: u64 = 2000;
const MOVES_STUCK_MS: u64 = 120_000;
const CERTIFICATE_WARNING_S: u64 = 14 * 86_400;

impl Facts<'_> {
    pub(super) fn memory(&self) -> [Option<Fault>; 2] {
        // If any node replies OOM, count the fullest node as full, even below the usual threshold. The node
        // that replied need not be the one that lacks memory. And a node refuses large writes well below its
        // limit, since it divides its free memory among its replicas.
        let fullest = self
            .statuses()
            .filter_map(memory_percent)
            .max()
            .unwrap_or(0);
        let full = match self.statuses().any(|node| node.refuses_for_memory) {
            true => fullest.clamp(MEMORY_LOW_PERCENT, MEMORY_FULL_PERCENT),
            false => MEMORY_FULL_PERCENT,
        };
        [
            (Kind::MemoryFull, "OUT OF MEMORY", full..u64::MAX),
            (Kind::MemoryLow, "LOW ON MEMORY", MEMORY_LOW_PERCENT..full),
        ]
        .map(|(kind, what, range)| {
            self.of_nodes(kind, what, |node| {
                let status = self.status(node)?;
                if status.memory_exhausted {
                    let text = || {
                        format!(
                            "its process takes {}, nearly all the memory allowed",
                            size(status.process.memory_bytes)
                        )
                    };
                    return (kind == Kind::MemoryFull).then(text);
                }
                let percent = memory_percent(status).filter(|percent| range.contains(percent))?;
                Some(format!(
                    "its data takes {percent} % of {}",
                    size(status.memory_max_bytes)
                ))
            })
        })
    }

    pub(super) fn disks(&self) -> [Option<Fault>; 2] {
        [
            (Kind::DiskFull, "OUT OF DISK SPACE"),
            (Kind::DiskLow, "LOW ON DISK SPACE"),
        ]
        .map(|(kind, what)| {
            self.of_nodes(kind, what, |node| {
                let status = self
                    .status(node)
                    .filter(|status| disk_fault(status) == Some(kind))?;
                let (free, reserve) = (
                    size(status.disk_free_bytes),
                    size(status.disk_reserve_bytes),
                );
                Some(match status.disk_total_bytes {
                    0 => "its log has no room".to_owned(),
                    total => format!(
                        "{free} of {} are free, and its reserve is {reserve}",
                        size(total)
                    ),
                })
            })
        })
    }

    pub(super) fn moves(&self) -> [Option<Fault>; 2] {
        let waits = self
            .statuses()
            .find_map(|node| node.waits_for_room.as_ref());
        // Take the minimum over all nodes: only the sending node sees the progress of a long slot move.
        let stalled_ms = self.statuses().map(|node| node.moves_stalled_ms).min();
        let stalled_ms = stalled_ms.filter(|ms| *ms >= MOVES_STUCK_MS && waits.is_none());
        let stuck =
            stalled_ms.map(|ms| format!("No move has made progress for {}.", time(ms / 1000)));
        let waits = waits.map(|why| format!("Moves wait for room: {}.", why.trim_end_matches('.')));
        [
            Fault::of(Kind::MovesLackRoom, "moves WAIT FOR ROOM", waits),
            Fault::of(Kind::MovesStuck, "moves are STUCK", stuck),
        ]
    }

    /// Returns the newest backup status that any node reports, with the schedule of any node that has one.
    #[must_use]
    pub fn last_backups(&self) -> Option<Backups> {
        let all = || self.statuses().filter_map(|node| node.backups.as_ref());
        let newest = all().max_by_key(|backups| {
            let good_ms = backups.record.last.as_ref().map(|last| last.moment_ms);
            good_ms.max(backups.record.failure.as_ref().map(|failure| failure.at_ms))
        })?;
        Some(Backups {
            every_ms: all().find_map(|backups| backups.every_ms),
            ..newest.clone()
        })
    }

    pub(super) fn backups(&self) -> [Option<Fault>; 2] {
        let backups = self.last_backups().unwrap_or_default();
        let failed = backups
            .record
            .failure
            .map(|failure| format!("The last backup failed: {}", failure.why));
        let scheduled = self.statuses().filter(|node| {
            node.backups
                .as_ref()
                .is_some_and(|own| own.every_ms.is_some())
        });
        let age_ms = backups
            .age_ms
            .or(scheduled.map(|node| node.uptime_ms).max());
        let late = age_ms
            .zip(backups.every_ms)
            .filter(|(age_ms, every_ms)| is_late(*age_ms, *every_ms));
        let late = late.map(|(age_ms, _)| {
            format!("There has been no good backup for {}.", time(age_ms / 1000))
        });
        [
            Fault::of(Kind::BackupFailed, "the last backup FAILED", failed),
            Fault::of(Kind::BackupLate, "the backup is LATE", late),
        ]
    }

    pub(super) fn certificates(&self) -> [Option<Fault>; 2] {
        let nodes = self
            .statuses()
            .map(|node| (format!("node {}", node.node), node.certificate_expiry_s));
        let routers = self.routers.iter().map(|router| {
            (
                format!("the router at {}", router.http),
                router.certificate_expiry_s,
            )
        });
        let (mut expired, mut expiring) = (Vec::new(), Vec::new());
        for (owner, expiry_s) in nodes.chain(routers) {
            match expiry_s.map(|expiry_s| expiry_s.saturating_sub(self.now_ms / 1000)) {
                Some(0) => expired.push(format!("The certificate of {owner} has expired.")),
                Some(left_s @ ..CERTIFICATE_WARNING_S) => {
                    expiring.push(format!(
                        "The certificate of {owner} expires in {}.",
                        time(left_s)
                    ));
                }
                _ => {}
            }
        }
        [
            Fault::of(
                Kind::CertificateExpired,
                "a certificate HAS EXPIRED",
                expired,
            ),
            Fault::of(
                Kind::CertificateExpiring,
                "a certificate EXPIRES SOON",
                expiring,
            ),
        ]
    }
}

/// Returns the percentage of its memory limit that a node uses; `None` without a limit. Evictable keys do not
/// count, since a cache is meant to be full.
fn memory_percent(node: &NodeStatus) -> Option<u64> {
    node.data_bytes()
        .saturating_sub(node.evictable_bytes)
        .saturating_mul(100)
        .checked_div(node.memory_max_bytes)
}

fn disk_fault(node: &NodeStatus) -> Option<Kind> {
    if node.disk_full && node.lost.is_none() && node.uptime_ms >= START_MS {
        return Some(Kind::DiskFull);
    }
    // Warn while twice the data size is still free: the log and the next snapshots each grow to about the
    // data size. A small disk gets a smaller margin, but always enough for the snapshots.
    let data = node.logical_bytes();
    let margin = DISK_MARGIN_BYTES
        .max(data.saturating_mul(2))
        .min(data.saturating_add(node.disk_total_bytes / 10));
    let is_low = node.disk_total_bytes > 0
        && node.disk_free_bytes < node.disk_reserve_bytes.saturating_add(margin);
    is_low.then_some(Kind::DiskLow)
}

fn size(bytes: u64) -> String {
    match bytes {
        ..1_000_000_000 => format!("{:.1} MB", bytes as f64 / 1e6),
        _ => format!("{:.1} GB", bytes as f64 / 1e9),
    }
}

/// Formats a duration with only its two largest units.
fn time(seconds: u64) -> String {
    let text = humantime::format_duration(Duration::from_secs(seconds)).to_string();
    Vec::from_iter(text.split(' ').take(2)).join(" ")
}
