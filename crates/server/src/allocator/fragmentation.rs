//! When a node compacts its data.
//!
//! The allocator does not say how sparse its pages are. So a compaction pass begins when the process stays
//! far larger than its data although all free pages were returned. The cause may be something else, such as
//! clients' buffers, or a view that holds deleted data. Then the pass gains nothing. Such a cause can end
//! without a change in the process's size, so the pass is repeated with a growing backoff. That backoff grows
//! more slowly if the pass had to skip the data of views.
//!
//! The compacted data lies in pages all over the old memory. Linux would join each of them with its free
//! neighbours to a huge page, and so undo the pass within minutes. So the process does without new huge pages
//! until its data has grown enough to need that memory again.

use kvorum_node::Compactions;

/// An unfragmented process needs at most 1.5 times the size of its data, plus this.
const BASE_BYTES: u64 = 64 << 20;
/// A change in the process's size is ignored if it is below this, or below 1/16 of the data size.
const CHANGE_BYTES_MIN: u64 = 16 << 20;
/// How long the process must use too much memory before its data is compacted. If a snapshot foils the
/// compaction, the wait before each retry grows by only one second. So even after 20 minutes of retries, the
/// wait is under a minute.
const WAIT_SECONDS: u32 = 3;
/// Each full pass that gains nothing lengthens the wait for the next one by this much, or by its own duration
/// if that is more. Growth of the process ends the wait.
const FUTILE_SECONDS: u32 = 10;

/// The process's memory at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) resident_bytes: u64,
    pub(super) state_bytes: u64,
    /// The extra memory that a busy process may use for copy-on-write snapshots and buffers.
    pub(super) slack_bytes: u64,
    pub(super) compactions: Compactions,
}

#[derive(Default, Debug)]
pub(super) struct Fragmentation {
    /// The memory figures at the start of the running compaction.
    began: Option<Sample>,
    /// How long the running compaction has taken so far.
    pass_seconds: u32,
    /// The excess memory that the last compaction failed to free. It is tolerated for `futile_seconds` more.
    futile_bytes: u64,
    futile_seconds: u32,
    /// The number of full passes that gained nothing since the process last was small enough.
    futile_passes: u32,
    /// For how many seconds in a row the process has been too large.
    excess_seconds: u32,
    /// The number of consecutive compactions that freed nothing, but had to skip data shared with a snapshot.
    retries: u32,
    /// The resident size before compaction, or 0. While it is not 0, huge pages stay off, since they could
    /// inflate the process to that size again. It is reset once the data has grown enough to justify that
    /// size.
    spread_bytes: u64,
}

impl Sample {
    fn bound_bytes(&self) -> u64 {
        self.state_bytes / 2 * 3 + BASE_BYTES
    }

    fn excess_bytes(&self) -> u64 {
        self.resident_bytes.saturating_sub(self.bound_bytes())
    }

    fn change_bytes_min(&self) -> u64 {
        CHANGE_BYTES_MIN.max(self.state_bytes / 16)
    }
}

impl Fragmentation {
    /// Returns true if a compaction pass should begin. Call it once a second. `collect` returns all free
    /// pages to the system, and yields the new resident size.
    pub(super) fn needs_pass(&mut self, mut now: Sample, collect: impl FnOnce() -> u64) -> bool {
        if let Some(began) = self.began {
            self.pass_seconds += 1;
            if now.compactions.finished > began.compactions.finished {
                now.resident_bytes = collect();
                self.end_pass(began, now);
            }
            return false;
        }
        if self.spread_bytes <= now.bound_bytes() {
            self.spread_bytes = 0;
        }
        self.futile_seconds = self.futile_seconds.saturating_sub(1);
        self.futile_bytes = match self.futile_seconds {
            0 => 0,
            _ => self.futile_bytes.min(now.excess_bytes()),
        };
        if now.excess_bytes() <= now.change_bytes_min() {
            self.futile_passes = 0;
        }
        if !self.is_too_large(now) {
            (self.excess_seconds, self.retries) = (0, 0);
            return false;
        }
        self.excess_seconds += 1;
        if self.excess_seconds < WAIT_SECONDS + self.retries {
            return false;
        }
        (self.excess_seconds, now.resident_bytes) = (0, collect());
        self.began = Some(now).filter(|now| self.is_too_large(*now));
        self.began.is_some()
    }

    pub(super) fn allows_huge_pages(&self) -> bool {
        self.spread_bytes == 0
    }

    fn is_too_large(&self, now: Sample) -> bool {
        let tolerated_bytes = self.futile_bytes + now.change_bytes_min();
        now.excess_bytes() > tolerated_bytes.max(now.slack_bytes)
    }

    fn end_pass(&mut self, began: Sample, now: Sample) {
        let seconds = std::mem::take(&mut self.pass_seconds);
        self.began = None;
        // Turn huge pages off only after a full compaction, not one that skipped data shared with a snapshot.
        if !now.compactions.was_partial {
            self.spread_bytes = self.spread_bytes.max(began.resident_bytes);
        }
        if now.resident_bytes + now.change_bytes_min() <= began.resident_bytes {
            (self.futile_bytes, self.retries) = (0, 0);
        } else if now.compactions.was_partial {
            self.retries += 1;
        } else {
            // Remember the excess memory that compaction cannot free. Use the figure from before this
            // compaction, since deletions during it may have added fragmentation that can be freed.
            self.futile_bytes = began.excess_bytes();
            self.futile_passes += 1;
            self.futile_seconds = FUTILE_SECONDS
                .max(seconds)
                .saturating_mul(self.futile_passes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A simulated idle node with 100 MiB of data, whose compactions take a second.
    #[derive(Default)]
    struct Node {
        policy: Fragmentation,
        compactions: Compactions,
        resident_mib: u64,
    }

    impl Node {
        /// Simulates an hour, and returns the seconds at which compactions begin. Each compaction halves the
        /// process's memory, down to `least_mib`.
        fn passes(&mut self, resident_mib: u64, least_mib: u64) -> Vec<u32> {
            self.resident_mib = resident_mib;
            Vec::from_iter((1..=3600).filter(|_| {
                let resident_bytes = self.resident_mib << 20;
                let sample = Sample {
                    resident_bytes,
                    state_bytes: 100 << 20,
                    slack_bytes: 0,
                    compactions: self.compactions,
                };
                let needs_pass = self.policy.needs_pass(sample, || resident_bytes);
                if needs_pass {
                    self.compactions.finished += 1;
                    self.resident_mib = least_mib.max(self.resident_mib / 2);
                }
                needs_pass
            }))
        }
    }

    #[test]
    fn passes_go_on_while_they_gain_and_the_process_is_too_large() {
        let mut node = Node::default();
        assert_eq!(node.passes(230, 100), [0; 0]);
        assert_eq!(node.passes(800, 100), [3, 7]);
    }

    #[test]
    fn a_pass_without_gain_is_repeated_ever_more_rarely_or_after_growth() {
        let mut node = Node::default();
        let passes = node.passes(800, 800);
        assert_eq!((&passes[..4], passes.len()), (&[3, 16, 39, 72][..], 27));
        assert_eq!(node.passes(900, 900)[0], 3);
        // The view that held the deleted data is gone, but the process is as large as before.
        node.passes(900, 100);
        assert_eq!(node.resident_mib, 225);
        assert_eq!(node.passes(200, 200), [0; 0]);
        assert_eq!(node.passes(800, 800), passes);
    }

    #[test]
    fn a_pass_that_views_have_hindered_is_repeated_ever_more_rarely() {
        let mut node = Node::default();
        node.compactions.was_partial = true;
        let passes = node.passes(800, 800);
        assert_eq!((&passes[..4], passes.len()), (&[3, 8, 14, 21][..], 81));
    }

    #[test]
    fn huge_pages_are_off_from_a_whole_pass_until_the_data_has_grown_back() {
        let mut node = Node::default();
        node.compactions.was_partial = true;
        node.passes(800, 100);
        assert!(node.policy.allows_huge_pages());
        node.compactions.was_partial = false;
        node.passes(800, 100);
        for (state_mib, is_allowed) in [(490, false), (491, true), (100, true)] {
            let sample = Sample {
                resident_bytes: state_mib << 20,
                state_bytes: state_mib << 20,
                slack_bytes: 0,
                compactions: node.compactions,
            };
            assert!(!node.policy.needs_pass(sample, || unreachable!()));
            assert_eq!(node.policy.allows_huge_pages(), is_allowed);
        }
    }

    #[test]
    fn free_pages_are_no_reason_for_a_pass() {
        let sample = Sample {
            resident_bytes: 800 << 20,
            state_bytes: 100 << 20,
            slack_bytes: 0,
            compactions: Compactions::default(),
        };
        let mut policy = Fragmentation::default();
        assert!((0..10).all(|_| !policy.needs_pass(sample, || 120 << 20)));
    }
}
