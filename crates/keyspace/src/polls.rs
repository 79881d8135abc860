//! The times at which stream consumers last polled and found nothing. Not replicated.
//!
//! XINFO reports how long a consumer has been idle. Logging each empty poll would keep idle shards writing,
//! so the primary records the time here, and only reads outside the log see it.

use std::collections::BTreeMap;

use crate::limits::POLLS_MAX;
use crate::position::Position;

/// Identifies a stream consumer by its key's position (slot and hash), its group number and its own number.
type Poller = (Position, u64, u64);

/// The time of each stream consumer's last XREADGROUP that found nothing. To bound the memory, `older` is
/// dropped whenever `newer` fills up, and `newer` takes its place.
#[derive(Default, Debug)]
pub(crate) struct Polls {
    newer: BTreeMap<Poller, u64>,
    older: BTreeMap<Poller, u64>,
}

impl Polls {
    pub(crate) fn note(&mut self, poller: Poller, now_ms: u64) {
        if self.newer.len() >= POLLS_MAX {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(poller, now_ms);
    }

    pub(crate) fn last_ms(&self, poller: Poller) -> u64 {
        let noted = self.newer.get(&poller).or(self.older.get(&poller));
        noted.copied().unwrap_or(0)
    }
}
