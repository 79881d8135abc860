//! Counts the work of commands, in units of about a nanosecond. Not replicated.
//!
//! An entry of the log holds thousands of commands, and most take less than a microsecond. But five bytes of
//! a request can ask for 32 MiB. So apply must know when to pause, and all replicas where to stop a step.
//!
//! Commands count the work that does not follow from their own length: long strings, many elements, all
//! slots. Work that depends only on the log is the same on every replica, and may stop a step. Work that
//! depends on this replica's views, or on how its trees and buckets are cut, may only decide when to pause.

use std::cell::Cell;

use crate::limits::{ELEMENT_UNITS, PLACE_UNITS, STRING_BYTES_PER_UNIT};

/// The work so far, in units of about a nanosecond.
#[derive(Default, Debug)]
pub struct Meter {
    /// The work that is the same on every replica.
    certain: Cell<u64>,
    /// The work that only this replica had to do.
    own: Cell<u64>,
}

impl Meter {
    /// The work that is the same on every replica.
    #[inline]
    pub fn certain(&self) -> u64 {
        self.certain.get()
    }

    /// Counts work that every replica does alike.
    #[inline]
    pub fn add(&self, units: u64) {
        self.certain.set(self.certain.get() + units);
    }

    /// Bytes of strings were copied, hashed or combined.
    #[inline]
    pub fn on_bytes(&self, bytes: usize) {
        self.add(bytes as u64 / STRING_BYTES_PER_UNIT);
    }

    /// Elements of a collection, or keys, were looked at one after the other.
    #[inline]
    pub fn on_elements(&self, count: u64) {
        self.add(count * ELEMENT_UNITS);
    }

    /// Elements of a collection were found one by one, or sorted.
    #[inline]
    pub fn on_places(&self, count: u64) {
        self.add(count * PLACE_UNITS);
    }

    /// A string was copied because a view of this replica, or a reply to a client, holds it.
    pub fn on_own_copy(&self, bytes: usize) {
        let units = bytes as u64 / STRING_BYTES_PER_UNIT;
        self.own.set(self.own.get() + units);
    }

    pub(crate) fn total(&self) -> u64 {
        self.certain.get() + self.own.get()
    }
}
