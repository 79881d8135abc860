//! When the consumers of streams last polled and found nothing. No part of the state.
//!
//! XINFO tells for how long a consumer has not asked. To log each empty poll would keep idle shards writing,
//! so the primary notes the time here, and only reads outside the log see it.

use std::collections::BTreeMap;

use super::Keyspace;
use crate::collection::stream::Consumer;
use crate::limits::POLLS_MAX;
use crate::position::Position;

/// The position of a stream, and the numbers of a group and of its consumer.
type Poller = (Position, u64, u64);

/// The times of recent polls in two generations. The older one is dropped when the newer one is full.
#[derive(Default, Debug)]
pub(crate) struct Polls {
    newer: BTreeMap<Poller, u64>,
    older: BTreeMap<Poller, u64>,
}

impl Keyspace {
    /// Notes that a consumer has polled a stream just now.
    pub fn note_poll(&self, stream: &[u8], group: u64, consumer: &Consumer) {
        let mut polls = self.local.polls.borrow_mut();
        if polls.newer.len() >= POLLS_MAX {
            polls.older = std::mem::take(&mut polls.newer);
        }
        let poller = (self.locate(stream).position, group, consumer.number);
        polls.newer.insert(poller, self.reading_clock().get());
    }

    /// When a consumer last asked for entries, in Unix milliseconds. A read in the log gets the logged time.
    pub fn last_poll_ms(&self, stream: &[u8], group: u64, consumer: &Consumer) -> u64 {
        if self.local.rng.is_logged() {
            return consumer.seen_ms;
        }
        let polls = self.local.polls.borrow();
        let poller = (self.locate(stream).position, group, consumer.number);
        let noted = polls.newer.get(&poller).or(polls.older.get(&poller));
        consumer.seen_ms.max(noted.copied().unwrap_or(0))
    }
}
