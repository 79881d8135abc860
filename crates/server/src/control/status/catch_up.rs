//! The progress of a replica that catches up or is rebuilt, in words.

use kvorum_node::status::CatchUpStatus;
use kvorum_transfer::units::{amount, time};

/// Describes a replica's progress, to follow its name: "catches up: 20 MB of 60 MB, 10 MB/s, 4s left".
#[must_use]
pub fn describe(status: CatchUpStatus) -> String {
    let verb = match status.needs_snapshot {
        true => "is being rebuilt",
        false => "catches up",
    };
    let total = status.done_bytes.saturating_add(status.left_bytes);
    let done = progress(status.done_bytes, total, status.bytes_per_second);
    let left = match status.left_ms {
        Some(ms) => format!("{} left", time(ms)),
        None => "not gaining".to_owned(),
    };
    let slowed = match status.slows_writers {
        true => "; the shard's WRITERS ARE SLOWED for it",
        false => "",
    };
    format!("{verb}: {done}, {left}{slowed}")
}

/// Formats progress as in "20 MB of 60 MB, 10 MB/s".
#[must_use]
pub fn progress(done_bytes: u64, total_bytes: u64, bytes_per_second: u64) -> String {
    let [done, total, rate] = [done_bytes, total_bytes, bytes_per_second].map(amount);
    format!("{done} of {total}, {rate}/s")
}
