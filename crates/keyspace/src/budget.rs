//! What commands may take: time and memory.
//!
//! An entry of the log holds thousands of commands, and nearly each takes less than a microsecond. Some take
//! as long as what they look at is large, and make as much: five bytes of a request can ask for 32 MiB. So
//! whoever applies an entry has to know when to do something else, and every replica where to stop.
//!
//! *Time.* There is no clock here. Commands count what they do, in units of about a nanosecond, where it
//! does not go by the length of the command itself: long strings, many elements, all slots. Two sums are
//! kept. What follows from the commands and the state alone is the same on every replica, and may decide
//! what happens: a step is stopped by it. What only this replica had to do, since a view of its own held
//! something, may decide nothing but when to pause. A cost that depends on how a tree or a directory is cut
//! is of the second kind.
//!
//! *Memory.* The proposer writes into an entry how many logical bytes the keyspace may have. All replicas
//! have the same number of them at the same place in the log, so all refuse the same commands: those that
//! need memory, once there is as much. A command, a transaction or a script is let in as long as there is
//! less, and may go beyond.
//!
//! None of it is a part of the state.

use std::cell::Cell;

use crate::keyspace::Keyspace;
use crate::level::Rule;
use crate::limits::{
    BUCKET_COPY_UNITS, ELEMENT_UNITS, PLACE_UNITS, SHORT_REPLY_BYTES, STRING_BYTES_PER_UNIT,
};

/// What was done so far, in units of about a nanosecond.
#[derive(Default, Debug)]
pub struct Meter {
    /// The same on every replica for the same commands.
    certain: Cell<u64>,
    /// What only this replica had to do.
    own: Cell<u64>,
}

impl Meter {
    /// What follows from the log alone.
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
}

/// How much memory the running command may take.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Memory {
    /// The logical bytes from which on commands are refused that need memory.
    ceiling: Option<u64>,
    /// A transaction or script has passed that check as a whole.
    is_admitted: bool,
}

impl Memory {
    pub(crate) fn ceiling(self) -> u64 {
        self.ceiling.unwrap_or(u64::MAX)
    }

    pub(crate) fn raise_ceiling(&mut self, bytes: u64) {
        self.ceiling = self.ceiling.map(|ceiling| ceiling.saturating_add(bytes));
    }
}

impl Keyspace {
    /// Where commands count their work.
    #[inline]
    pub fn meter(&self) -> &Meter {
        &self.meter
    }

    /// How much this replica has done so far, in units of about a nanosecond. It only grows, and is no part
    /// of the state: the difference of two says what came to pass between them.
    #[must_use]
    pub fn spent(&self) -> u64 {
        let Meter { certain, own } = &self.meter;
        certain.get() + own.get() + self.bucket_copies() * BUCKET_COPY_UNITS
    }

    /// How many logical bytes there may be for the commands that come; `None` for any number. To be told
    /// before the first command of each entry, as the entry says.
    pub fn set_ceiling(&mut self, bytes: Option<u64>) {
        self.memory.ceiling = bytes;
    }

    /// Whether a command that needs memory is to be refused.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.logical_bytes() >= self.memory.ceiling() && !self.memory.is_admitted
    }

    /// From here to the end of [`Self::as_one`] no command is refused for memory, if the level says so.
    pub fn admit(&mut self) {
        self.memory.is_admitted = self.follows(Rule::WholeSteps);
    }

    /// Runs a command, which may consist of others.
    #[inline]
    pub fn as_one(&mut self, run: impl FnOnce(&mut Self)) {
        let was_admitted = self.memory.is_admitted;
        run(self);
        self.memory.is_admitted = was_admitted;
    }

    /// How long a reply may be that a session keeps of a command that was run while memory was full, when
    /// there were so many logical bytes: what the command has freed can be taken, and a short one always.
    pub fn room_since(&self, bytes_before: u64) -> usize {
        let room = (bytes_before + SHORT_REPLY_BYTES).saturating_sub(self.logical_bytes());
        usize::try_from(room).unwrap_or(usize::MAX)
    }
}
