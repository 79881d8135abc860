//! Chooses where a batch is synced: inline on the event loop, or on the log thread. The core cannot tell.
//!
//! Syncing inline saves two wake-ups, which is a quarter of the throughput of a lone node under
//! nothing but writes. But while the event loop waits for the disk it answers no reads, and an event loop
//! that hangs in a sync cannot hand its leadership over. So the log thread is the rule, and inline the
//! exception when all of this holds: the node has no peers and one thread; the last few turns answered no
//! reads; the batch is small; no snapshot is being written; and syncs have been fast.

use crate::config::SyncMode;

/// The event loop may fsync the log on its own thread only after this many iterations without client reads.
const QUIET_TURNS: u32 = 8;
/// The largest batch that the event loop may sync itself, instead of on the log thread.
const INLINE_BYTES_MAX: usize = 64 << 10;
/// The number of recent syncs whose speed is remembered.
const WINDOW: usize = 128;
/// The event loop syncs the log itself only if at most this many of the last `WINDOW` syncs were slow. Two
/// slow ones would already raise the 99th percentile of the latency.
const SLOW_MAX: u32 = 1;
/// A sync counts as slow from half a millisecond on.
const SLOW_NANOS: u64 = 500_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Where {
    Inline,
    Helper,
}

/// The facts about an event-loop iteration that decide which thread syncs its log batch.
#[derive(Clone, Copy, Default, Debug)]
pub struct Turn {
    /// True if other nodes have replicas of this node's groups.
    pub peers: bool,
    /// Whether other threads depend on the event loop for work, and would idle while it syncs.
    pub has_threads: bool,
    /// The size of the log batch in bytes. `Disk::begin` sets it.
    pub frame_bytes: usize,
    /// True if a snapshot file is being written. `Disk::begin` sets it.
    pub bulk_writing: bool,
}

/// Decides for each batch whether to sync it inline or on the log thread.
#[derive(Debug)]
pub struct SyncPolicy {
    mode: SyncMode,
    quiet_turns: u32,
    /// Whether each of the last syncs was slow; a ring.
    slow: [bool; WINDOW],
    next: usize,
    slow_count: u32,
}

impl SyncPolicy {
    /// Creates a policy that assumes a slow disk until it has measured fast syncs.
    #[must_use]
    pub fn new(mode: SyncMode) -> Self {
        Self {
            mode,
            quiet_turns: 0,
            slow: [true; WINDOW],
            next: 0,
            slow_count: WINDOW as u32,
        }
    }

    /// Chooses the thread that syncs the log batch of this event-loop iteration.
    pub fn choose(&mut self, turn: Turn) -> Where {
        self.quiet_turns = self.quiet_turns.saturating_add(1);
        let inline = match self.mode {
            SyncMode::Helper => false,
            SyncMode::Inline => true,
            SyncMode::Auto => {
                !turn.peers
                    && !turn.has_threads
                    && self.quiet_turns > QUIET_TURNS
                    && turn.frame_bytes <= INLINE_BYTES_MAX
                    && !turn.bulk_writing
                    && self.slow_count <= SLOW_MAX
            }
        };
        if inline { Where::Inline } else { Where::Helper }
    }

    /// Records that this event-loop iteration answered reads. A sync on the loop would have delayed them.
    pub fn saw_reads(&mut self) {
        self.quiet_turns = 0;
    }

    /// Records how long it took to write and sync a log batch.
    pub fn observe(&mut self, nanos: u64) {
        let slow = nanos >= SLOW_NANOS;
        self.slow_count -= u32::from(self.slow[self.next]);
        self.slow_count += u32::from(slow);
        self.slow[self.next] = slow;
        self.next = (self.next + 1) % WINDOW;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WRITES: Turn = Turn {
        peers: false,
        has_threads: false,
        frame_bytes: 512,
        bulk_writing: false,
    };

    fn quiet(mode: SyncMode) -> SyncPolicy {
        let mut policy = SyncPolicy::new(mode);
        for _ in 0..WINDOW {
            policy.observe(100_000);
        }
        for _ in 0..=QUIET_TURNS {
            policy.choose(WRITES);
        }
        policy
    }

    #[test]
    fn pure_writes_on_a_fast_disk_are_synced_inline() {
        assert_eq!(quiet(SyncMode::Auto).choose(WRITES), Where::Inline);
        assert_eq!(
            SyncPolicy::new(SyncMode::Auto).choose(WRITES),
            Where::Helper
        );
    }

    #[test]
    fn each_condition_alone_prevents_it() {
        for turn in [
            Turn {
                has_threads: true,
                ..WRITES
            },
            Turn {
                peers: true,
                ..WRITES
            },
            Turn {
                frame_bytes: INLINE_BYTES_MAX + 1,
                ..WRITES
            },
            Turn {
                bulk_writing: true,
                ..WRITES
            },
        ] {
            assert_eq!(
                quiet(SyncMode::Auto).choose(turn),
                Where::Helper,
                "{turn:?}"
            );
        }
    }

    #[test]
    fn one_read_is_remembered_for_some_turns() {
        let mut policy = quiet(SyncMode::Auto);
        policy.saw_reads();
        for _ in 0..QUIET_TURNS {
            assert_eq!(policy.choose(WRITES), Where::Helper);
        }
        assert_eq!(policy.choose(WRITES), Where::Inline);
    }

    #[test]
    fn a_second_slow_sync_is_one_too_many_until_it_is_forgotten() {
        let mut policy = quiet(SyncMode::Auto);
        policy.observe(SLOW_NANOS);
        assert_eq!(policy.choose(WRITES), Where::Inline);
        policy.observe(SLOW_NANOS);
        assert_eq!(policy.choose(WRITES), Where::Helper);
        for _ in 0..WINDOW {
            policy.observe(0);
        }
        assert_eq!(policy.choose(WRITES), Where::Inline);
    }

    #[test]
    fn an_operator_can_decide() {
        assert_eq!(quiet(SyncMode::Helper).choose(WRITES), Where::Helper);
        let turn = Turn {
            peers: true,
            ..WRITES
        };
        assert_eq!(
            SyncPolicy::new(SyncMode::Inline).choose(turn),
            Where::Inline
        );
    }
}
