//! The progress of a replica that catches up or is rebuilt, as JSON and in words.

use std::fmt;

use kvorum_node::status::CatchUpStatus;
use kvorum_transfer::units::{amount, time};
use serde::{Deserialize, Serialize};

/// The progress of a replica that is behind. Primaries report it from 0.4.0 on.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct CatchUp {
    pub needs_snapshot: bool,
    pub behind_ms: u64,
    pub done_bytes: u64,
    pub left_bytes: u64,
    pub bytes_per_second: u64,
    pub left_ms: Option<u64>,
    pub slows_writers: bool,
}

impl From<CatchUpStatus> for CatchUp {
    fn from(status: CatchUpStatus) -> Self {
        Self {
            needs_snapshot: status.needs_snapshot,
            behind_ms: status.behind_ms,
            done_bytes: status.done_bytes,
            left_bytes: status.left_bytes,
            bytes_per_second: status.bytes_per_second,
            left_ms: status.left_ms,
            slows_writers: status.slows_writers,
        }
    }
}

/// The end of a sentence about the replica: "catches up: 20 MB of 60 MB, 10 MB/s, 4s left".
impl fmt::Display for CatchUp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = if self.needs_snapshot {
            "is being rebuilt"
        } else {
            "catches up"
        };
        let total = self.done_bytes.saturating_add(self.left_bytes);
        write!(
            f,
            "{verb}: {}",
            progress(self.done_bytes, total, self.bytes_per_second)
        )?;
        match self.left_ms {
            Some(ms) => write!(f, ", {} left", time(ms))?,
            None => write!(f, ", not gaining")?,
        }
        if self.slows_writers {
            write!(f, "; the shard's WRITERS ARE SLOWED for it")?;
        }
        Ok(())
    }
}

/// Formats progress as in "20 MB of 60 MB, 10 MB/s".
#[must_use]
pub fn progress(done_bytes: u64, total_bytes: u64, bytes_per_second: u64) -> String {
    let [done, total, rate] = [done_bytes, total_bytes, bytes_per_second].map(amount);
    format!("{done} of {total}, {rate}/s")
}
