//! The times at which stream consumers last polled and found nothing. Not replicated.
//!
//! XINFO reports how long a consumer has been idle. Logging each empty poll would keep idle shards writing,
//! so the primary records the time here, and only reads outside the log see it.

use std::collections::BTreeMap;

use crate::limits::POLLS_MAX;
use crate::position::Position;

/// The position of a stream, and the numbers of a group and of its consumer.
type Poller = (Position, u64, u64);

/// When each stream consumer last read nothing, in two generations. A full newer one replaces the older.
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
