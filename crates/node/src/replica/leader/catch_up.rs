//! A leader's record of its lagging followers: how they progress, and which entries they need.
//!
//! A follower counts as *receiving* from when it is sent a snapshot or entries from the disk, until the
//! leader's in-memory entries suffice. While it makes progress it gets entries, even if another snapshot
//! looks cheaper:
//!
//! 1. A snapshot of a small, busy shard takes ten seconds to reach a slow disk.
//! 2. The log has grown by more than the shard meanwhile.
//! 3. A second snapshot would end in the same way, and so would every later one.

use std::collections::BTreeMap;

use kvorum_base::{Index, ReplicaId};

use crate::limits::CATCH_UP_TIMEOUT_SECONDS;
use crate::log::EntryIndex;
use crate::replica::consensus::retention::Needs;
use crate::status::CatchUpStatus;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Follower {
    pub(crate) id: ReplicaId,
    /// The follower's match index. Zero until it has answered this leader.
    pub(crate) matched: Index,
    /// True if the follower's node has been silent for so long that its replicas are being replaced.
    pub(crate) is_dead: bool,
    pub(crate) transfer: Option<Transfer>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Transfer {
    pub(crate) index: Index,
    pub(crate) sent_bytes: u64,
    /// True once the last chunk is sent. The follower then verifies the snapshot, and reports no progress.
    pub(crate) is_sent: bool,
}

/// The state of the leader's own log at the moment when its followers' progress is measured.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaderLog<'a> {
    pub(crate) index: &'a EntryIndex,
    /// The last entry that is committed, applied and durable here.
    pub(crate) commit: Index,
    /// The entries after this index are in memory.
    pub(crate) cached_after: Index,
    /// Estimated size of a snapshot.
    pub(crate) state_bytes: u64,
    /// If it is unknown how far a follower's log reaches, assume that it lacks the entries after this index.
    pub(crate) unknown_after: Index,
}

/// Bytes per second as an exponential moving average. Each second halves the weight of the past.
#[derive(Clone, Copy, Default, Debug)]
struct Rate(Option<u64>);

impl Rate {
    fn add_second(&mut self, bytes: u64) {
        self.0 = Some(self.0.map_or(bytes, |mean| mean.midpoint(bytes)));
    }

    fn get(self) -> u64 {
        self.0.unwrap_or(0)
    }
}

/// The progress of a follower that is behind, or is being sent a snapshot or entries from the disk.
#[derive(Default, Debug)]
struct Lag {
    seconds: u64,
    is_behind: bool,
    /// Seconds left until the follower no longer counts as catching up, unless it makes progress.
    timeout_seconds: u64,
    /// When the leader began to feed this follower from the disk, it sent the entries after this index.
    fed_after: Option<Index>,
    /// As of a second ago: the log's byte position after the follower's last entry, and the snapshot bytes
    /// sent.
    position: Option<u64>,
    snapshot_bytes: u64,
    is_in_transfer: bool,
    /// The duration of the last snapshot transfer. The follower may need as long again to verify the file.
    transfer_seconds: u64,
    done_bytes: u64,
    left_bytes: u64,
    rate: Rate,
}

#[derive(Default, Debug)]
pub(crate) struct CatchUps {
    lags: BTreeMap<ReplicaId, Lag>,
    /// The commit index, and the byte position of the log's end, as they were a second ago.
    before: Option<(Index, u64)>,
    write_rate: Rate,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Throughput {
    pub(crate) written_bytes: u64,
    /// The bytes received in this second by the slowest follower that is being sent entries from the disk.
    pub(crate) slowest_bytes: Option<u64>,
}

impl Follower {
    /// Returns the last index that the follower has or will get from a snapshot, if known.
    fn last(&self) -> Option<Index> {
        let covered = self.transfer.map_or(Index::ZERO, |transfer| transfer.index);
        Some(self.matched.max(covered)).filter(|last| *last > Index::ZERO)
    }
}

impl Lag {
    /// Records one second of the follower's progress. Returns the bytes that it received.
    fn advance(&mut self, follower: &Follower, log: &LeaderLog<'_>) -> u64 {
        let last = follower.last().or(self.fed_after);
        let position = log.index.position_after(last.unwrap_or(log.unknown_after));
        let before = std::mem::replace(&mut self.position, position.filter(|_| last.is_some()));
        let sent_bytes = follower.transfer.map_or(0, |transfer| transfer.sent_bytes);
        let sent_before = std::mem::replace(&mut self.snapshot_bytes, sent_bytes);
        let received = match (follower.transfer, self.position.zip(before)) {
            (Some(_), _) => sent_bytes.checked_sub(sent_before).unwrap_or(sent_bytes),
            (None, Some((now, before))) => now.saturating_sub(before),
            (None, None) => 0,
        };
        let snapshot_left = match follower.transfer {
            Some(transfer) if !transfer.is_sent => log.state_bytes.saturating_sub(sent_bytes),
            None if position.is_none() => log.state_bytes,
            _ => 0,
        };
        self.left_bytes = snapshot_left + position.map_or(0, |at| log.index.end_position() - at);
        self.is_in_transfer = follower.transfer.is_some();
        self.seconds += 1;
        self.transfer_seconds += u64::from(self.is_in_transfer);
        self.done_bytes += received;
        self.rate.add_second(received);
        self.timeout_seconds = match self.timeout_seconds {
            _ if received > 0 && follower.transfer.is_some_and(|transfer| transfer.is_sent) => {
                CATCH_UP_TIMEOUT_SECONDS + self.transfer_seconds
            }
            1.. if received > 0 => CATCH_UP_TIMEOUT_SECONDS,
            seconds => seconds.saturating_sub(1),
        };
        received
    }

    fn is_receiving(&self) -> bool {
        self.timeout_seconds > 0
    }
}

impl CatchUps {
    pub(crate) fn begin_snapshot(&mut self, to: ReplicaId) {
        let lag = self.lags.entry(to).or_default();
        (lag.timeout_seconds, lag.snapshot_bytes) = (CATCH_UP_TIMEOUT_SECONDS, 0);
        (lag.fed_after, lag.transfer_seconds) = (None, 0);
    }

    /// Returns whether to send a follower the entries after `after` from the disk, instead of a snapshot.
    pub(crate) fn feeds(
        &mut self,
        to: ReplicaId,
        after: Index,
        index: &EntryIndex,
        state_bytes: u64,
    ) -> bool {
        let lag = self.lags.entry(to).or_default();
        let position = index.position_after(after);
        let is_cheaper = position.is_some_and(|at| index.end_position() - at <= state_bytes);
        // A new leader only guesses where the follower's log ends. If the follower lacks more entries than
        // guessed, choose again between entries and a snapshot.
        let was_guessed = lag.fed_after.is_some_and(|first| after < first);
        if was_guessed || !lag.is_receiving() {
            lag.timeout_seconds = if is_cheaper {
                CATCH_UP_TIMEOUT_SECONDS
            } else {
                0
            };
        }
        lag.fed_after = Some(lag.fed_after.map_or(after, |first| first.min(after)));
        lag.is_receiving()
    }

    /// Returns whether a follower is being sent a snapshot or entries from the disk, and is making progress.
    pub(crate) fn is_receiving(&self, id: ReplicaId) -> bool {
        self.lags.get(&id).is_some_and(Lag::is_receiving)
    }

    /// Updates the progress of all followers. Must be called once a second.
    pub(crate) fn measure_second(
        &mut self,
        followers: &[Follower],
        log: &LeaderLog<'_>,
    ) -> Throughput {
        let now = (log.commit, log.index.end_position());
        let (commit_before, end_before) = self.before.replace(now).unwrap_or((Index::ZERO, now.1));
        let mut rates = Throughput {
            written_bytes: now.1 - end_before,
            slowest_bytes: None,
        };
        self.write_rate.add_second(rates.written_bytes);
        let mut lags = std::mem::take(&mut self.lags);
        for follower in followers {
            let mut lag = lags.remove(&follower.id).unwrap_or_default();
            let received = lag.advance(follower, log);
            let needs_disk = follower.matched < log.cached_after;
            lag.is_behind = lag.is_in_transfer || follower.matched < commit_before;
            // Count followers that lag by under a second too, or write throttling would end too early.
            if lag.is_receiving() && needs_disk && !lag.is_in_transfer && received > 0 {
                let slowest = rates.slowest_bytes.get_or_insert(received);
                *slowest = received.min(*slowest);
            }
            if lag.is_behind || needs_disk && lag.is_receiving() {
                self.lags.insert(follower.id, lag);
            }
        }
        rates
    }

    /// Returns after which indexes the followers still need the log's entries. A follower that is down and
    /// whose log ends before `affordable_after` needs none: it will get a snapshot.
    pub(crate) fn needs(
        &self,
        followers: &[Follower],
        log: &LeaderLog<'_>,
        affordable_after: Index,
    ) -> Needs {
        // Keep the uncommitted entries too. If this leader goes down, it may need them from the next one.
        let mut needs = Needs {
            absent: Some(log.commit),
            receiving: None,
        };
        for follower in followers.iter().filter(|follower| !follower.is_dead) {
            let lag = self.lags.get(&follower.id).filter(|lag| lag.is_receiving());
            let (need, after) = match (lag, follower.last()) {
                (Some(_), Some(last)) => (&mut needs.receiving, last),
                (Some(lag), None) => {
                    let fed_after = lag.fed_after.unwrap_or(log.unknown_after);
                    (&mut needs.receiving, fed_after.min(log.unknown_after))
                }
                (None, Some(last)) if last < affordable_after => continue,
                (None, last) => (&mut needs.absent, last.unwrap_or(log.unknown_after)),
            };
            *need = Some(need.map_or(after, |oldest| oldest.min(after)));
        }
        needs
    }

    /// Returns a follower's catch-up status, if it was behind a second ago or writers are throttled.
    pub(crate) fn status(
        &self,
        id: ReplicaId,
        needs_snapshot: bool,
        is_throttled: bool,
    ) -> Option<CatchUpStatus> {
        let lag = self
            .lags
            .get(&id)
            .filter(|lag| lag.is_behind || is_throttled)?;
        // During a snapshot transfer, ignore new writes when estimating the time left: their entries usually
        // travel faster than the snapshot, at a rate that is not known yet.
        let gain = match lag.is_in_transfer {
            true => lag.rate.get(),
            false => lag.rate.get().saturating_sub(self.write_rate.get()),
        };
        Some(CatchUpStatus {
            needs_snapshot,
            behind_ms: lag.seconds * 1000,
            done_bytes: lag.done_bytes,
            left_bytes: lag.left_bytes,
            bytes_per_second: lag.rate.get(),
            left_ms: lag.left_bytes.saturating_mul(1000).checked_div(gain),
            slows_writers: is_throttled && lag.is_receiving() && !lag.is_in_transfer,
        })
    }
}
