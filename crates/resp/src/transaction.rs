//! The commands that a client queues between MULTI and EXEC.
//!
//! Only the queue is kept here. Which commands may be queued, what makes a transaction fail and what EXEC
//! does with it is up to the caller.

use crate::args::{Args, ArgsBuf};
use crate::limits::TransactionLimits;

/// The error for a transaction that exceeds its limits. The transaction is then dirty: EXEC will fail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QueueFull;

#[derive(Clone, Default, Debug)]
pub struct Transaction {
    queued: Vec<ArgsBuf>,
    dirty: bool,
    bytes: usize,
}

impl Transaction {
    /// Returns the queued commands in order. A dirty transaction has none, since they will never run.
    #[must_use]
    pub fn queued(&self) -> &[ArgsBuf] {
        &self.queued
    }

    /// Returns whether a command was refused while queueing, so that EXEC must refuse them all.
    #[must_use]
    pub fn is_dirty(&self) -> bool {
        self.dirty
    }

    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Queues a copy of a command. A dirty transaction drops it, but its client still gets QUEUED.
    ///
    /// # Errors
    /// If the queue would exceed `limits`. The transaction is then dirty.
    pub fn queue(&mut self, args: Args<'_>, limits: &TransactionLimits) -> Result<(), QueueFull> {
        if self.dirty {
            return Ok(());
        }
        let command = ArgsBuf::from(args);
        let bytes = self.bytes + command.memory_bytes();
        if self.queued.len() >= limits.commands_max || bytes > limits.bytes_max {
            self.refuse();
            return Err(QueueFull);
        }
        self.bytes = bytes;
        self.queued.push(command);
        Ok(())
    }

    /// Marks the transaction as dirty, after a command was refused while queueing. Frees the queue.
    pub fn refuse(&mut self) {
        *self = Self {
            dirty: true,
            ..Self::default()
        };
    }

    #[must_use]
    pub fn into_queued(self) -> Vec<ArgsBuf> {
        self.queued
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_that_grows_too_large_is_dropped_and_stays_refused() {
        let limits = TransactionLimits {
            commands_max: 2,
            bytes_max: 1000,
        };
        let get: ArgsBuf = ["GET", "k"].iter().collect();
        let large: ArgsBuf = [vec![0u8; 1000]].iter().collect();

        let mut transaction = Transaction::default();
        assert_eq!(transaction.queue(get.as_args(), &limits), Ok(()));
        assert_eq!(transaction.queue(large.as_args(), &limits), Err(QueueFull));
        assert!(transaction.is_dirty());
        assert_eq!((transaction.queued().len(), transaction.bytes()), (0, 0));
        assert_eq!(transaction.queue(get.as_args(), &limits), Ok(()));
        assert!(transaction.into_queued().is_empty());

        let mut transaction = Transaction::default();
        assert_eq!(transaction.queue(get.as_args(), &limits), Ok(()));
        assert_eq!(transaction.queue(get.as_args(), &limits), Ok(()));
        assert!(transaction.bytes() > 2 * size_of::<ArgsBuf>());
        assert_eq!(transaction.queue(get.as_args(), &limits), Err(QueueFull));
    }
}
