//! What a leader knows about one follower, and how it sends to it.
//!
//! ```text
//!              an answer that agrees
//!      Probe ------------------------> Replicate
//!      ^   ^                            |     |
//!      |   +----------------------------+     |
//!      |     a refusal, or a reset link       |
//!      |                                      | entries are gone from the disk too
//!      +-------------- Snapshot <-------------+   (from Probe too)
//!         installed, caught up
//! ```
//! Probing searches for the index where the logs agree, one message at a time. Replication pipelines appends
//! within a window that limits their number and their bytes. Without the byte limit, a follower's whole lag
//! would be sent in one go, faster than any link can carry it. The leader detects a loss when heartbeats are
//! answered but an append is not. Silence alone causes no resend, since a dead follower needs none.
//!
//! A snapshot transfer is tracked apart from the flow. A follower that lost its state but not its log gets
//! the snapshot in parallel with entries, since the quorum may need its acknowledgements.

use std::collections::VecDeque;

use kvorum_base::{Index, ReplicaId};

use crate::backlog::Backlog;
use crate::config::Config;
use crate::effect::Effect;
use crate::message::SnapshotId;
use crate::snapshot::Sending;

#[derive(Debug)]
pub(crate) enum Flow {
    /// The leader sends one AppendEntries at a time, until the follower accepts one.
    Probe {
        /// The tick at which the pending AppendEntries was sent; `None` if one is still to be sent.
        sent_at: Option<u64>,
    },
    /// The leader pipelines AppendEntries, up to the limits of a flow-control window.
    Replicate(Window),
    /// No entries are sent until the follower has installed a snapshot.
    Snapshot,
}

/// An append that the follower has not acknowledged yet.
#[derive(Clone, Copy, Debug)]
struct InFlight {
    last: Index,
    bytes: usize,
    sent_at: u64,
}

/// The flow-control window: the appends that one follower has not acknowledged yet.
///
/// Invariant: `bytes` is the sum over `in_flight`.
#[derive(Debug, Default)]
pub(crate) struct Window {
    in_flight: VecDeque<InFlight>,
    bytes: usize,
    /// The tick at which the leader last sent an empty append to check for lost appends.
    requested_at: Option<u64>,
}

impl Window {
    pub(crate) fn len(&self) -> usize {
        self.in_flight.len()
    }

    /// Returns how many bytes the next append may have, or `None` if the window is full. `first` is the size
    /// of the append's first entry, which always fits into an empty window.
    pub(crate) fn room(&self, first: usize, limits: &Config) -> Option<usize> {
        let most = limits.append_bytes();
        if self.in_flight.is_empty() {
            return Some(most);
        }
        let room = limits.bytes_in_flight_max.saturating_sub(self.bytes);
        let fits = self.in_flight.len() < limits.appends_in_flight_max && first <= room;
        fits.then_some(most.min(room))
    }

    pub(crate) fn sent(&mut self, last: Index, bytes: usize, now: u64) {
        self.bytes += bytes;
        self.in_flight.push_back(InFlight {
            last,
            bytes,
            sent_at: now,
        });
    }

    fn arrived(&mut self, matched: Index) {
        while let Some(append) = self.in_flight.pop_front_if(|append| append.last <= matched) {
            self.bytes -= append.bytes;
        }
    }

    /// Returns whether to probe for lost appends now, and records the probe. One is due when both the oldest
    /// unacknowledged append and the last probe are at least `timeout` ticks old.
    pub(crate) fn should_probe(&mut self, now: u64, timeout: u64) -> bool {
        let Some(oldest) = self.in_flight.front().map(|append| append.sent_at) else {
            return false;
        };
        let since = self.requested_at.map_or(oldest, |asked| asked.max(oldest));
        if now - since < timeout {
            return false;
        }
        self.requested_at = Some(now);
        true
    }

    pub(crate) fn check(&self, matched: Index, next: Index, limits: &Config) {
        let mut before = matched;
        for InFlight { last, .. } in &self.in_flight {
            assert!(*last > before, "{before} before {last} in {self:?}");
            before = *last;
        }
        assert_eq!(before.next(), next, "after {matched} in {self:?}");
        let bytes: usize = self.in_flight.iter().map(|append| append.bytes).sum();
        assert_eq!(bytes, self.bytes, "{self:?}");
        let within_limits =
            self.len() <= limits.appends_in_flight_max && self.bytes <= limits.bytes_in_flight_max;
        assert!(self.len() <= 1 || within_limits, "{self:?}");
    }
}

/// What the leader knows about one follower.
///
/// Invariants: `matched < next <= last index + 1`; in `Replicate` the newest append in flight ends at `next -
/// 1`; `read` is at most the newest ReadIndex round; `sending` is set exactly while the flow is `Snapshot` or
/// the follower has lost its state machine.
#[derive(Debug)]
pub(crate) struct Progress {
    /// The index up to which the follower's log matches the leader's and is synced (Raft's `matchIndex`).
    pub(crate) matched: Index,
    /// The index of the next entry to send to the follower (Raft's `nextIndex`).
    pub(crate) next: Index,
    /// Whether the leader probes, streams entries, or sends a snapshot.
    pub(crate) flow: Flow,
    pub(crate) backlog: Backlog,
    /// The tick of the last message from the follower.
    pub(crate) contact_at: u64,
    /// The newest ReadIndex round that the follower has acknowledged.
    pub(crate) read: u64,
    /// The commit index that was last sent to the follower.
    pub(crate) commit_sent: Index,
    pub(crate) sending: Option<Sending>,
    /// True if the follower lost its state machine, and needs a snapshot although its log is intact.
    pub(crate) state_lost: bool,
    /// The index that this learner must reach to become a voter: the commit index at the time when its
    /// promotion was last refused.
    pub(crate) promotion: Option<Index>,
    /// The tick at which a leadership transfer to this follower last failed.
    pub(crate) transfer_failed_at: Option<u64>,
}

impl Progress {
    /// Creates the progress of a follower whose log is unknown. Probing starts at `next`.
    pub(crate) fn new(next: Index, now: u64) -> Self {
        Self {
            matched: Index::ZERO,
            next,
            flow: Flow::Probe { sent_at: None },
            backlog: Backlog::default(),
            contact_at: now,
            read: 0,
            commit_sent: Index::ZERO,
            sending: None,
            state_lost: false,
            promotion: None,
            transfer_failed_at: None,
        }
    }

    /// Switches to sending one AppendEntries at a time, to find where the logs agree. After `Replicate`,
    /// `next` goes back to just after `matched`. Otherwise `next` stays, for this reason:
    ///
    /// 1. A leader is elected while follower B is down, so B's `matched` is 0.
    /// 2. B comes back, and its connection is reset.
    /// 3. Probing from the very first entry would cost a snapshot, however little B has missed.
    pub(crate) fn probe(&mut self) {
        if matches!(self.flow, Flow::Replicate(_)) {
            self.next = self.matched.next();
        }
        self.flow = Flow::Probe { sent_at: None };
    }

    /// Pauses appends until the follower has a snapshot. Returns the request for a snapshot, unless a
    /// transfer has already begun.
    pub(crate) fn wait_for_snapshot(&mut self, id: ReplicaId) -> Option<Effect> {
        self.flow = Flow::Snapshot;
        self.backlog.clear();
        self.sending.is_none().then(|| {
            self.sending = Some(Sending::Wanted);
            Effect::SnapshotWanted { to: id }
        })
    }

    pub(crate) fn running(&self) -> Option<SnapshotId> {
        match &self.sending {
            Some(Sending::Running(running)) => Some(running.id),
            _ => None,
        }
    }

    /// Ends the snapshot transfer, and resumes AppendEntries if they were paused for it. Returns the id of
    /// the snapshot that the caller can now release.
    pub(crate) fn end_sending(&mut self) -> Option<SnapshotId> {
        let running = self.running();
        self.sending = None;
        self.state_lost = false;
        if matches!(self.flow, Flow::Snapshot) {
            // The follower may have installed the snapshot, although no reply has said so.
            self.next = running.map_or(self.next, |snapshot| self.next.max(snapshot.index.next()));
            self.probe();
        }
        running
    }

    /// Records that the follower has all entries up to `index`. Returns whether `matched` advanced.
    pub(crate) fn advance(&mut self, index: Index) -> bool {
        let news = index > self.matched;
        self.matched = self.matched.max(index);
        self.next = self.next.max(self.matched.next());
        if let Flow::Replicate(window) = &mut self.flow {
            window.arrived(self.matched);
        }
        self.backlog.acknowledged(self.matched);
        news
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_is_asked_for_once_per_patience() {
        let mut window = Window::default();
        assert!(!window.should_probe(100, 20));
        window.sent(Index(5), 9, 100);
        assert!(!window.should_probe(119, 20));
        assert!(window.should_probe(120, 20));
        assert!(!window.should_probe(139, 20));
        assert!(window.should_probe(140, 20));
        window.arrived(Index(5));
        assert!(!window.should_probe(999, 20));
    }

    #[test]
    fn an_answer_frees_everything_it_covers() {
        let mut progress = Progress::new(Index(4), 0);
        let mut window = Window::default();
        for last in [5, 7, 9] {
            window.sent(Index(last), 9, 0);
        }
        progress.next = Index(10);
        progress.flow = Flow::Replicate(window);
        assert!(progress.advance(Index(8)));
        assert!(!progress.advance(Index(6)));
        let Flow::Replicate(window) = &progress.flow else {
            panic!("still replicating");
        };
        assert_eq!((window.len(), progress.next), (1, Index(10)));
    }
}
