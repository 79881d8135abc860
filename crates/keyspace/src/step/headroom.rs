//! The memory that a guarded step takes beside the data, and how much it may take.
//!
//! `maxmemory` bounds only the data. A request of a few bytes can also make every replica hold gigabytes for
//! a moment: a result before it is stored, the values that undo keeps, a script's messages, the reply. The
//! *headroom* of a process is the memory that it has free for all that.
//!
//! Replicas must stop the same steps, so a step in the log uses the least headroom among its shard's nodes,
//! which the primary writes into each entry. And it counts only what is the same on every replica: sizes that
//! follow from lengths, never a buffer's capacity. A read outside the log uses the headroom of its own
//! process.

use std::cell::Cell;

/// The memory that one request may use temporarily, besides the stored data, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Headroom {
    /// The limit for everything that the request holds, on every replica.
    pub step_bytes: u64,
    /// The limit for the request's reply, in each process on the way to the client.
    pub reply_bytes: u64,
}

impl Headroom {
    /// No limit, as for log entries from before [`crate::Rule::Headroom`] was switched on.
    pub const UNLIMITED: Self = Self::of(u64::MAX);

    /// Uses `bytes` for both limits, as suits a request whose reply passes through no other process.
    #[must_use]
    pub const fn of(bytes: u64) -> Self {
        Self {
            step_bytes: bytes,
            reply_bytes: bytes,
        }
    }
}

impl Default for Headroom {
    fn default() -> Self {
        Self::UNLIMITED
    }
}

/// The memory that the running request holds, and its limit.
#[derive(Default, Debug)]
pub(super) struct Footprint {
    pub(super) headroom: Cell<Headroom>,
    /// The size in bytes of the data before the request, including keys borrowed from other shards.
    pub(super) data: Cell<u64>,
    /// The bytes of published messages and undo records, which are held until the request ends.
    pub(super) kept: Cell<u64>,
    pub(super) script: Cell<u64>,
    /// The size in bytes of the old values that the undo log keeps.
    pub(super) saved: Cell<u64>,
    /// The bytes that commands have written into values.
    pub(super) written: Cell<u64>,
}

impl Footprint {
    pub(super) fn begin(&self, headroom: Headroom, logical_bytes: u64) {
        self.headroom.set(headroom);
        self.data.set(logical_bytes);
        for count in [&self.kept, &self.script, &self.saved, &self.written] {
            count.set(0);
        }
    }

    /// Returns the memory that the request may still use; `None` if it already holds too much.
    #[inline]
    pub(super) fn room(&self, logical_bytes: u64) -> Option<u64> {
        let data = self.data.get();
        // Overwrites use memory even if the data does not grow, since the undo log keeps the old values.
        // Charge at most the bytes written: a saved collection shares its unchanged parts with the new one.
        let unshared = (logical_bytes + self.saved.get()).saturating_sub(data);
        let new = (logical_bytes.saturating_sub(data)).max(unshared.min(self.written.get()));
        let held = new + self.kept.get() + self.script.get();
        self.headroom.get().step_bytes.checked_sub(held)
    }
}
