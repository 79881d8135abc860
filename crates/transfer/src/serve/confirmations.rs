//! Infers from a replica's acknowledgements whether it has executed each transaction.
//!
//! A replica sends its master no replies. It discards a transaction that has an unknown command, and still
//! acknowledges the bytes. So each transaction ends with requests for an acknowledgement, which the replica
//! answers only if it executes them. The answers look like the acknowledgement that it sends every second by
//! itself, so only their number tells them apart.

use std::collections::VecDeque;

use crate::error::{Error, Result};

/// The number of `REPLCONF GETACK` commands put into each transaction. This many ACKs prove that the replica
/// ran the transaction. A replica also sends one ACK a second unasked, but never this many while data is in
/// transit.
pub(super) const REQUESTS: u32 = 16;

#[derive(Default)]
pub(super) struct Confirmations {
    /// The unacknowledged transactions: the end offset of each, and the error to report if it is discarded.
    pending: VecDeque<(u64, String)>,
    /// The number of ACKs that the replica has sent for the oldest transaction in `pending`.
    answers: u32,
    acknowledged: u64,
    failure: Option<String>,
}

impl Confirmations {
    /// Registers a transaction that ends at the replication offset `end`. Call it before sending its EXEC.
    pub(super) fn expect(&mut self, end: u64, failure: String) {
        self.pending.push_back((end, failure));
    }

    pub(super) fn acknowledge(&mut self, offset: u64) {
        self.acknowledged = offset;
        while let Some((_, failure)) = self.pending.pop_front_if(|(end, _)| *end < offset) {
            if std::mem::take(&mut self.answers) < REQUESTS {
                self.failure.get_or_insert(failure);
            }
        }
        self.answers = self
            .answers
            .saturating_add((!self.pending.is_empty()).into());
    }

    /// Returns the offset that the Redis replica has acknowledged. Fails if it has aborted a transaction.
    pub(super) fn executed(&self) -> Result<u64> {
        match &self.failure {
            Some(failure) => Err(Error::UnfitReplica(failure.clone())),
            None => Ok(self.acknowledged),
        }
    }
}
