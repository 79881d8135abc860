//! Memory limits for commands, eviction, and work accounting.
//!
//! The proposer writes into each entry how many logical bytes the keyspace may have. Replicas have the same
//! count at the same log index, so they refuse the same commands. A command, a transaction or a script is
//! admitted below that ceiling, and may then exceed it.
//!
//! Collections take less memory than their logical size. The proposer's limit is based on that smaller count:
//! it adds the free memory to the logical bytes. So the count need not be the same on all replicas.

use kvorum_base::{Slot, SlotSet};

use super::Keyspace;
use crate::level::Rule;
use crate::limits::{EVENT_COPIES, SHORT_REPLY_BYTES};
use crate::step::Headroom;
use crate::table::Resident;

impl<D> Keyspace<D> {
    /// Returns this replica's total counted work, in units of about a nanosecond. It only grows.
    #[must_use]
    pub fn spent(&self) -> u64 {
        self.table().spent()
    }

    /// Sets the memory limit that the primary wrote into a log entry, before the entry's first command.
    pub fn set_ceiling(&mut self, bytes: Option<u64>) {
        self.access.guard.memory.ceiling = bytes;
    }

    /// Sets the free memory that the primary wrote into a log entry, before the entry's first command.
    pub fn set_logged_headroom(&mut self, headroom: Headroom) {
        self.access.guard.logged_headroom = headroom;
    }

    /// Sets the free memory of this process. It limits reads outside the log, and never affects the state.
    pub fn set_own_headroom(&mut self, headroom: Headroom) {
        self.access.guard.own_headroom = headroom;
        self.access.effects.event_bytes_max = Some(headroom.step_bytes / EVENT_COPIES);
    }

    pub fn own_headroom(&self) -> Headroom {
        self.guard().own_headroom
    }

    /// Returns how many bytes the data may still grow by before it reaches the shard's memory limit.
    pub fn room_below_ceiling(&self) -> u64 {
        (self.guard().memory.ceiling()).saturating_sub(self.logical_bytes())
    }

    /// Returns true if the memory limit is reached, so that a command that needs memory must be refused.
    #[inline]
    pub fn is_full(&self) -> bool {
        let memory = self.guard().memory;
        self.logical_bytes() >= memory.ceiling() && !memory.is_admitted
    }

    /// Suspends out-of-memory refusals until [`Self::as_one`] ends, so that a script or transaction is not
    /// cut short. Has no effect before [`Rule::WholeSteps`].
    pub fn admit(&mut self) {
        self.access.guard.memory.is_admitted = self.follows(Rule::WholeSteps);
    }

    /// Runs a command, which may contain others. Any [memory limit exemption](Self::admit) ends with it.
    #[inline]
    pub fn as_one(&mut self, run: impl FnOnce(&mut Self)) {
        let was_admitted = self.access.guard.memory.is_admitted;
        run(self);
        self.access.guard.memory.is_admitted = was_admitted;
    }

    /// Returns the largest reply that may be stored for retries while memory is full: `SHORT_REPLY_BYTES`,
    /// plus what the command has freed. `bytes_before` is the data size before the command.
    pub fn room_since(&self, bytes_before: u64) -> usize {
        let room = (bytes_before + SHORT_REPLY_BYTES).saturating_sub(self.logical_bytes());
        usize::try_from(room).unwrap_or(usize::MAX)
    }

    /// Returns the data size that applying a command checks against the memory limit. It depends only on the
    /// replicated state, not on its layout in memory, and is about the size of a snapshot.
    #[must_use]
    #[inline]
    pub fn logical_bytes(&self) -> u64 {
        self.table().logical_bytes()
    }

    /// Returns the bytes that count against a node's memory limit. Replicas may differ in this.
    #[must_use]
    #[inline]
    pub fn memory_bytes(&self) -> u64 {
        self.data_bytes() + self.table().indexing().load().memory_bytes
    }

    /// Returns a key's share in [`Self::memory_bytes`].
    pub fn memory_of(&self, key: Resident<'_>) -> u64 {
        let weight = key.weight();
        self.with_indexes(weight.bytes - self.counted_savings(weight.saved_bytes))
    }

    /// Iterates over the non-empty slots among `slots`, with each one's share of [`Self::memory_bytes`].
    pub fn memory_by_slot(&self, slots: &SlotSet) -> impl Iterator<Item = (Slot, u64)> {
        self.table().slots().touched_in(slots).map(|(slot, state)| {
            let bytes = state.bytes + state.row_bytes - self.counted_savings(state.saved_bytes);
            (slot, self.with_indexes(bytes))
        })
    }

    #[inline]
    fn data_bytes(&self) -> u64 {
        self.logical_bytes() - self.counted_savings(self.table().saved_bytes())
    }

    /// Returns `bytes` plus a proportional share of the search indexes' memory.
    fn with_indexes(&self, bytes: u64) -> u64 {
        let share = match self.table().indexing().load().memory_bytes {
            0 => 0,
            all => u128::from(all) * u128::from(bytes) / u128::from(self.data_bytes().max(1)),
        };
        bytes + share as u64
    }

    /// Returns `saved_bytes`, the memory saved by storing collections compactly, if memory limits may count
    /// on it. Before [`Rule::PackedSizes`] it returns 0, since an older replica may not store them compactly.
    #[inline]
    pub(super) fn counted_savings(&self, saved_bytes: u64) -> u64 {
        saved_bytes * u64::from(self.follows(Rule::PackedSizes))
    }

    /// Evicts a key that this shard owns, unless it is locked or no longer at `version`. True if it did so.
    pub fn evict(&mut self, name: &[u8], version: u64) -> bool {
        let at = self.locate(name);
        self.meter().on_lookups(1);
        let is_victim = self.served().contains(at.slot())
            && self.loans().lock_on(name).is_none()
            && self
                .entry(at)
                .is_some_and(|entry| entry.version() == version);
        if is_victim {
            self.wake_readers_of_stream(at);
            if self.effects().notes_events() {
                self.effects_mut().note_event("evicted".to_owned(), name);
            }
            self.remove(at);
        }
        is_victim
    }
}
