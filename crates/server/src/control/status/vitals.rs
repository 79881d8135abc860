//! The parts of a node's status that come from the operating system, or from earlier statuses.
//!
//! A thread of its own measures them, and keeps the timeline, the traffic samples and the jobs' reports: a
//! file system that hangs must stop neither the event loop nor the health checks.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::control::cluster::ClusterLayout;
use crate::control::http::auth::unix_ms;
use crate::control::overview::recorder::Recorder;
use crate::control::status::NodeStatus;
use crate::control::{ControlState, lock};

const INTERVAL: Duration = Duration::from_millis(500);
/// The minimum window over which the CPU load is averaged.
const LOAD_MS: u64 = 1500;
/// For how long after an OOM reply the node's status still says that it refuses writes.
const REFUSAL_MS: u64 = 10_000;

/// The latest measurements of the node's health. Timestamps are in milliseconds of the node's uptime.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Vitals {
    disk_total_bytes: u64,
    disk_used_bytes: u64,
    nodes_here: u32,
    cores: u64,
    cpu_percent: u64,
    oom_replies: u64,
    refuses_until_ms: u64,
    /// The most bytes that this node's slot moves have reported as sent since a slot last finished moving.
    /// Only a new peak counts as progress, so a move that keeps failing and restarting counts as stalled.
    sent_bytes_peak: u64,
    progress_ms: u64,
    moves_stalled_ms: u64,
}

impl Vitals {
    pub(crate) fn add_to(self, status: &mut NodeStatus) {
        // Report the disk's size only once its free space is measured, or 0 free bytes would look full.
        if status.disk_free_bytes > 0 || status.disk_full {
            status.disk_total_bytes = self.disk_total_bytes;
            status.disk_used_bytes = self.disk_used_bytes;
        }
        status.nodes_here = self.nodes_here;
        status.process.cores = self.cores;
        status.process.cpu_percent = self.cpu_percent;
        status.refuses_for_memory = status.uptime_ms < self.refuses_until_ms;
        status.moves_stalled_ms = self.moves_stalled_ms;
        status.certificate_expiry_s = kvorum_tls::of_process().figures().expiry_seconds;
    }

    fn follow(&mut self, status: &NodeStatus, before: &ClusterLayout, layout: &ClusterLayout) {
        let now_ms = status.uptime_ms;
        let oom_replies = status.statistics.refusals.get("OOM").copied().unwrap_or(0);
        if oom_replies > self.oom_replies {
            (self.oom_replies, self.refuses_until_ms) = (oom_replies, now_ms + REFUSAL_MS);
        }
        let shards = || layout.shards.iter();
        let is_in_place =
            layout.moves.is_empty() && shards().all(|shard| shard.slots == shard.slots_wanted);
        let has_moved = shards()
            .map(|shard| &shard.runs)
            .ne(before.shards.iter().map(|shard| &shard.runs));
        let sent_bytes = status.moves.iter().map(|moving| moving.sent_bytes).sum();
        if is_in_place || has_moved {
            (self.progress_ms, self.sent_bytes_peak) = (now_ms, 0);
        } else if sent_bytes > self.sent_bytes_peak {
            (self.progress_ms, self.sent_bytes_peak) = (now_ms, sent_bytes);
        }
        self.moves_stalled_ms = now_ms.saturating_sub(self.progress_ms);
    }
}

pub(crate) fn start(shared: Arc<ControlState>) -> std::io::Result<()> {
    crate::threads::spawn("kvorum-vitals", move || watch(&shared))
}

fn watch(shared: &ControlState) {
    let cores = std::thread::available_parallelism().map_or(0, |cores| cores.get() as u64);
    let (mut vitals, mut before) = (
        Vitals {
            cores,
            nodes_here: shared.settings.nodes_here,
            ..Vitals::default()
        },
        None,
    );
    let cpu_us = || {
        let usage = crate::usage::now();
        usage.cpu_user_us + usage.cpu_system_us
    };
    let (mut since, mut since_us) = (Instant::now(), cpu_us());
    let mut recorder = None;
    shared.job_reports.load(&shared.dir);
    loop {
        if let passed_ms @ LOAD_MS.. = since.elapsed().as_millis() as u64 {
            let now_us = cpu_us();
            vitals.cpu_percent = now_us.saturating_sub(since_us) / (10 * passed_ms);
            (since, since_us) = (Instant::now(), now_us);
        }
        if let Ok(disk) = rustix::fs::statvfs(&shared.dir) {
            vitals.disk_total_bytes = disk.f_blocks.saturating_mul(disk.f_frsize);
            let used_blocks = disk.f_blocks.saturating_sub(disk.f_bfree);
            vitals.disk_used_bytes = used_blocks.saturating_mul(disk.f_frsize);
        }
        if let Some((when, status)) = shared.published() {
            let recorder = recorder.get_or_insert_with(|| {
                let (recorder, history) = Recorder::open(&shared.dir);
                *lock(&shared.history) = history;
                recorder
            });
            if let Some(totals) = recorder.maybe_sample(when, &status) {
                lock(&shared.history).push(when, totals);
            }
            let at_ms = unix_ms().saturating_sub(when.elapsed().as_millis() as u64);
            lock(&shared.timeline).follow_peers(at_ms, &status, shared.settings.election_ms);
            shared.job_reports.maybe_save(&shared.dir);
        }
        if let (Some((_, status)), Some(state)) = (shared.published(), shared.cluster()) {
            let (known, before) =
                before.get_or_insert_with(|| (state.clone(), ClusterLayout::from(&*state)));
            let changed = (!Arc::ptr_eq(known, &state)).then(|| ClusterLayout::from(&*state));
            vitals.follow(&status, before, changed.as_ref().unwrap_or(before));
            lock(&shared.timeline).follow_node(unix_ms(), &status);
            if let Some(layout) = changed {
                lock(&shared.timeline).follow_cluster(unix_ms(), before, &layout);
                (*known, *before) = (state, layout);
            }
        }
        *lock(&shared.vitals) = vitals;
        std::thread::sleep(INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::cluster::MoveInfo;
    use crate::control::status::MoveStatus;

    #[test]
    fn a_move_that_starts_again_and_again_makes_no_progress() {
        let moving = ClusterLayout {
            moves: vec![MoveInfo::default()],
            ..ClusterLayout::default()
        };
        let mut vitals = Vitals::default();
        let mut stalled_ms = |uptime_ms, sent_bytes, layout| {
            let moves = vec![MoveStatus {
                sent_bytes,
                ..MoveStatus::default()
            }];
            vitals.follow(
                &NodeStatus {
                    uptime_ms,
                    moves,
                    ..NodeStatus::default()
                },
                layout,
                layout,
            );
            vitals.moves_stalled_ms
        };
        let steps = [(1000, 50), (2000, 10), (3000, 50), (4000, 60), (5000, 60)];
        assert_eq!(
            steps.map(|(ms, bytes)| stalled_ms(ms, bytes, &moving)),
            [0, 1000, 2000, 0, 1000]
        );
        assert_eq!(stalled_ms(6000, 0, &ClusterLayout::default()), 0);
    }
}
