//! The runs of the batches of one kind: those that wait to be sent, and those in flight.

use std::collections::BTreeMap;

use super::queue::Flight;
use super::queues::{QueueId, Queues};
use crate::backend::Shard;

#[derive(Default, Debug)]
pub(super) struct Runs {
    /// For each shard, the queues whose runs form its next batches.
    pub(super) due: BTreeMap<Shard, Vec<QueueId>>,
    /// The queues of each batch in flight, by its number.
    pub(super) sent: BTreeMap<u64, Vec<QueueId>>,
    last_number: u64,
}

impl Runs {
    /// Makes a queue's first `count` commands a run of the next batch for `shard`.
    #[inline]
    pub(super) fn join(&mut self, queues: &mut Queues, id: QueueId, count: usize, shard: Shard) {
        queues[id].flight = Flight::Burst(count);
        self.due.entry(shard).or_default().push(id);
    }

    /// Records a batch of these queues as sent, and returns its number.
    pub(super) fn begin(&mut self, ids: Vec<QueueId>) -> u64 {
        self.last_number += 1;
        self.sent.insert(self.last_number, ids);
        self.last_number
    }

    /// Returns the queues of a batch that has ended.
    pub(super) fn end(&mut self, number: u64) -> Vec<QueueId> {
        self.sent.remove(&number).expect("a batch that was sent")
    }

    /// Returns the number of runs, less one for each batch in flight.
    pub(super) fn further(&self) -> usize {
        let sent = self.sent.values().map(|ids| ids.len() - 1);
        sent.chain(self.due.values().map(Vec::len)).sum()
    }
}
