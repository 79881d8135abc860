//! The shell's counters, and the metrics page for Prometheus.
//!
//! - [`page`]: the text format;
//! - [`front`]: the metrics of a front end, in a node or a router;
//! - [`node`]: the metrics of a node's core;
//! - [`process`]: the operating system's metrics for this process.
//!
//! The shell's own counters are written by the event loop and the disk threads and read by the control
//! thread: relaxed atomics, each on its own. They are counted per read, turn and sync, not per request: the
//! core counts those. `docs/operate/metrics.md` has all names, and a test compares.

pub mod front;
pub mod node;
pub mod page;
pub mod process;
mod tls;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

pub use page::{Figure, Kind, Page};

macro_rules! figures {
    ($($kind:ident $name:ident = $metric:literal: $help:literal,)*) => {
        #[derive(Default, Debug)]
        pub struct Metrics {
            $(#[doc = $help] pub $name: Counter,)*
            /// The counters of the sockets for clients and for forwarded requests.
            pub sockets: Arc<front::SocketMetrics>,
            pub sync_seconds: Histogram,
        }

        impl Metrics {
            pub fn write(&self, page: &mut Page) {
                self.sockets.write_metrics("kvorum", page);
                $(page.single($metric, $help, Kind::$kind, self.$name.get());)*
                page.nanos(
                    "kvorum_log_sync_seconds",
                    "Time to write and fsync a batch of the log.",
                    &self.sync_seconds,
                );
            }
        }
    };
}

figures! {
    Counter peer_frames_in = "kvorum_peer_frames_received_total": "Frames from other nodes.",
    Counter peer_bytes_in = "kvorum_peer_received_bytes_total": "Bytes from other nodes.",
    Counter peer_frames_out = "kvorum_peer_frames_sent_total": "Frames to other nodes.",
    Counter peer_bytes_out = "kvorum_peer_sent_bytes_total": "Bytes to other nodes.",
    Counter peer_frames_dropped = "kvorum_peer_frames_dropped_total":
        "Frames to other nodes that were dropped: no link, or its queue was full.",
    Counter peer_messages_dropped = "kvorum_peer_messages_dropped_total":
        "Frames of Pub/Sub messages that another node did not get because it was unreachable or behind.",
    Gauge peer_queue_bytes = "kvorum_peer_queue_bytes": "Bytes queued for sending to other nodes.",
    Gauge peer_links = "kvorum_peer_links": "Links to other nodes that are up; two to each.",
    Counter peer_resets = "kvorum_peer_resets_total": "Links to other nodes that ended.",
    Counter peer_handshakes_failed = "kvorum_peer_handshakes_failed_total":
        "Links whose two ends did not accept each other.",
    Counter log_bytes = "kvorum_log_written_bytes_total": "Bytes of the log made durable.",
    Counter inline_syncs = "kvorum_log_inline_syncs_total": "Log fsyncs on the event loop's thread.",
    Counter snapshots_stored = "kvorum_snapshots_total": "Snapshot files made durable.",
    Counter snapshot_bytes = "kvorum_snapshot_written_bytes_total": "Bytes of snapshot files made durable.",
    Gauge snapshot_seconds = "kvorum_snapshot_timestamp_seconds":
        "When the newest good snapshot was stored, in Unix time; 0 without one.",
}

/// An atomic counter or gauge that other threads may read.
#[derive(Default, Debug)]
pub struct Counter(AtomicU64);

impl Counter {
    pub fn one(&self) {
        self.add(1);
    }

    pub fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }

    pub fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }

    #[must_use]
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Upper bounds of the histogram's buckets in nanoseconds: from 50 us to 5 s.
const BOUNDS_NANOS: [u64; 16] = [
    50_000,
    100_000,
    200_000,
    300_000,
    500_000,
    1_000_000,
    2_000_000,
    5_000_000,
    10_000_000,
    20_000_000,
    50_000_000,
    100_000_000,
    200_000_000,
    500_000_000,
    1_000_000_000,
    5_000_000_000,
];

#[derive(Default, Debug)]
pub struct Histogram {
    buckets: [AtomicU64; BOUNDS_NANOS.len()],
    count: AtomicU64,
    sum_nanos: AtomicU64,
}

impl Histogram {
    pub fn observe(&self, nanos: u64) {
        if let Some(bucket) = BOUNDS_NANOS.iter().position(|bound| nanos <= *bound) {
            self.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        }
        self.count.fetch_add(1, Ordering::Relaxed);
        self.sum_nanos.fetch_add(nanos, Ordering::Relaxed);
    }
}

impl Metrics {
    pub fn synced(&self, bytes: u64, nanos: u64) {
        self.log_bytes.add(bytes);
        self.sync_seconds.observe(nanos);
    }

    pub fn snapshot_stored(&self, bytes: u64) {
        self.snapshots_stored.one();
        self.snapshot_bytes.add(bytes);
        self.snapshot_from(SystemTime::now());
    }

    /// Advances the metric that holds the time of the last valid snapshot to `when`. It never goes back.
    pub fn snapshot_from(&self, when: SystemTime) {
        let since = when.duration_since(UNIX_EPOCH).unwrap_or_default();
        let known = self.snapshot_seconds.get();
        self.snapshot_seconds.set(known.max(since.as_secs()));
    }
}

#[cfg(test)]
mod tests;
