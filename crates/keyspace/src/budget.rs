//! Counts the work of commands, in units of about a nanosecond. Not replicated.
//!
//! A log entry holds thousands of commands, and most take less than a microsecond. But five bytes of a
//! request can cause 32 MiB of work. So apply must know when to pause, and all replicas must agree where to
//! stop a step.
//!
//! Commands count any work that is not proportional to their own size: long strings, many elements, all
//! slots. Work that depends only on the log is the same on every replica, and may stop a step. Work that
//! depends on this replica's views, or on how its trees and buckets are split, may only decide when to pause.

use std::cell::Cell;

use crate::limits::{ELEMENT_UNITS, LOOKUP_UNITS, STRING_BYTES_PER_UNIT};

/// Counts the work that commands have done so far, in units of about a nanosecond.
#[derive(Default, Debug)]
pub struct Meter {
    /// The work that every replica counts alike, in units of about a nanosecond.
    certain: Cell<u64>,
    /// The work that only this replica had to do, such as copying a string that its snapshot shares.
    own: Cell<u64>,
}

impl Meter {
    #[inline]
    pub fn certain(&self) -> u64 {
        self.certain.get()
    }

    #[inline]
    pub fn add(&self, units: u64) {
        self.certain.set(self.certain.get() + units);
    }

    /// Counts the work of copying, hashing or combining `bytes` bytes of strings.
    #[inline]
    pub fn on_bytes(&self, bytes: usize) {
        self.add(bytes as u64 / STRING_BYTES_PER_UNIT);
    }

    /// Counts the work of iterating over `count` elements or keys.
    #[inline]
    pub fn on_elements(&self, count: u64) {
        self.add(count * ELEMENT_UNITS);
    }

    /// Counts the work of looking up `count` elements one by one, or of sorting them.
    #[inline]
    pub fn on_lookups(&self, count: u64) {
        self.add(count * LOOKUP_UNITS);
    }

    /// Counts the work of copying a string that a snapshot or an unsent reply of this replica still shares.
    pub fn on_own_copy(&self, bytes: usize) {
        let units = bytes as u64 / STRING_BYTES_PER_UNIT;
        self.own.set(self.own.get() + units);
    }

    pub(crate) fn total(&self) -> u64 {
        self.certain.get() + self.own.get()
    }
}
