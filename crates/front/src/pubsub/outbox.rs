//! The batches of messages that one node has yet to confirm: a sliding window with go-back-N.
//!
//! A status follows the batches on the same link. So once the receiver has heard a status, it has every
//! earlier batch that was not dropped, and the others are sent again. No timeout is involved, since a large
//! batch on a slow link would be repeated while it is still on its way.

use std::collections::VecDeque;

use super::format::Status;
use super::listeners::Message;
use crate::limits::MESSAGE_WINDOW_BYTES;

#[derive(Clone, Debug)]
pub(super) struct Batch {
    /// The position among all batches of this process, which copies for several nodes share.
    pub(super) id: u64,
    /// The number of the batch's last message.
    pub(super) number: u64,
    pub(super) encoded: Message,
    /// The memory of the messages while they wait at the receiver.
    pub(super) bytes: usize,
}

#[derive(Default, Debug)]
pub(super) struct Outbox {
    /// The batches on their way, each with the serial of the first status behind it.
    sent: VecDeque<(Batch, u64)>,
    unsent: VecDeque<Batch>,
    sent_bytes: usize,
    bytes: usize,
    /// The number of the last message, and that up to which all are confirmed or given up.
    pub(super) last: u64,
    pub(super) settled: u64,
    delivered: u64,
    /// When the receiver last confirmed a message, or else when the outbox was last empty.
    pub(super) progress_tick: u64,
}

impl Outbox {
    pub(super) fn is_empty(&self) -> bool {
        self.settled == self.last
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn push(&mut self, batch: Batch, now_tick: u64) {
        if self.is_empty() {
            self.progress_tick = now_tick;
        }
        (self.last, self.bytes) = (batch.number, self.bytes + batch.bytes);
        self.unsent.push_back(batch);
    }

    /// Returns the next batch to send, if the window has room. `serial` is that of the next status.
    pub(super) fn next_to_send(&mut self, serial: u64) -> Option<&Batch> {
        let has_room = self.sent_bytes < MESSAGE_WINDOW_BYTES;
        let batch = self.unsent.pop_front_if(|_| has_room)?;
        self.sent_bytes += batch.bytes;
        self.sent.push_back((batch, serial));
        self.sent.back().map(|(batch, _)| batch)
    }

    /// Drops the batches that the receiver has delivered, and queues again those that it has missed.
    pub(super) fn acknowledge(&mut self, status: &Status, now_tick: u64) {
        if status.delivered > self.delivered {
            (self.delivered, self.progress_tick) = (status.delivered, now_tick);
        }
        let is_delivered = |batch: &Batch| batch.number <= status.delivered;
        while let Some((batch, _)) = self.sent.pop_front_if(|(batch, _)| is_delivered(batch)) {
            self.sent_bytes -= batch.bytes;
            (self.settled, self.bytes) = (batch.number, self.bytes - batch.bytes);
        }
        // A batch that waits to be repeated may have arrived after all.
        while let Some(batch) = self.unsent.pop_front_if(|batch| is_delivered(batch)) {
            (self.settled, self.bytes) = (batch.number, self.bytes - batch.bytes);
        }
        let arrived = (self.sent).partition_point(|(batch, _)| batch.number <= status.received);
        if (self.sent.get(arrived)).is_some_and(|(_, serial)| *serial <= status.heard) {
            for (batch, _) in self.sent.drain(arrived..).rev() {
                self.sent_bytes -= batch.bytes;
                self.unsent.push_front(batch);
            }
        }
    }

    /// Drops all batches, although the receiver has not confirmed them.
    pub(super) fn give_up(&mut self) {
        *self = Self {
            last: self.last,
            settled: self.last,
            ..Self::default()
        };
    }
}
