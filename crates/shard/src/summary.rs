//! The part of a shard that a node can read at any time, also while another thread has the shard.
//!
//! A [`Shard`](crate::Shard) dereferences to its summary. So a function that takes a [`Summary`] works
//! whichever thread has the shard, and reaches keys only through [`Summary::keys`].

use std::sync::Arc;

use kvorum_base::name::DATABASES;
use kvorum_base::{Bug, GroupId, Index, Prng, Slot, SlotSet, UnixMillis};
use kvorum_kv::loans::{LoanId, Phase, Wants};
use kvorum_kv::ranges::{Bounds, KeyPosition, Range};
use kvorum_kv::{Catalog, Frozen, Keyspace, Point, Resident, Rule, Spec};
use kvorum_resp::{Args, Replies};

use crate::format::chunk::SnapshotHeader;
use crate::moves::Moves;

/// The metadata of a shard: its counts, slots, locks, key ranges, pinned snapshots and slot moves.
#[derive(Debug)]
pub struct Summary {
    pub(crate) header: SnapshotHeader,
    /// The shard's real keyspace, if this summary is a field of a `Shard`. A standalone summary has a copy
    /// made by `Keyspace::for_summary`.
    pub(crate) keyspace: Keyspace,
    pub(crate) shows_keys: bool,
}

/// Defines `Summary` methods that forward to the keyspace. The path after `=` is the chain of calls on it.
macro_rules! queries {
    ($(fn $name:ident($($argument:ident: $kind:ty),*) -> $result:ty = $first:ident $(.$next:ident)*;)*) => {$(
        #[doc = concat!("See `", stringify!($first $(.$next)*), "` of [`Keyspace`].")]
        #[inline]
        pub fn $name(&self, $($argument: $kind),*) -> $result {
            self.keyspace.$first $(().$next)* ($($argument),*)
        }
    )*};
}

impl SnapshotHeader {
    /// Returns the group, term and index of the last fully applied entry.
    pub fn point(&self) -> Point {
        Point {
            group: self.group,
            term: self.term,
            index: self.index,
        }
    }
}

impl Summary {
    queries! {
        fn level() -> u32 = level;
        fn follows(rule: Rule) -> bool = follows;
        fn has_planted(bug: Bug) -> bool = has_planted;
        fn catalog() -> &Arc<Catalog> = catalog;
        fn is_closed() -> bool = is_closed;
        fn clock() -> UnixMillis = clock;
        fn steadied(now: UnixMillis) -> UnixMillis = steadied;
        fn served() -> &Arc<SlotSet> = served;
        fn serves(name: &[u8]) -> bool = serves;
        fn slot_of(name: &[u8]) -> Slot = slot_of;
        fn wants_any_of(wants: &Wants, slots: &SlotSet) -> bool = table.wants_any_of;
        fn ordered() -> u16 = ranges.ordered;
        fn is_ordered(database: u8) -> bool = ranges.is_ordered;
        fn ranges() -> impl Iterator<Item = (Slot, &Range)> = ranges.in_order;
        fn range_at(position: KeyPosition<'_>) -> Option<(&Bounds, Slot)> = ranges.at;
        fn len() -> u64 = len;
        fn is_empty() -> bool = is_empty;
        fn stored_len() -> u64 = table.stored_len;
        fn expiring_len() -> u64 = table.expiring_len;
        fn slot_len(slot: Slot) -> u64 = table.slot_len;
        fn session_rows() -> u64 = table.session_rows;
        fn other_databases() -> Vec<(u8, u64)> = table.other_databases;
        fn residents() -> [(u64, u64); DATABASES as usize] = table.residents;
        fn logical_bytes() -> u64 = logical_bytes;
        fn memory_bytes() -> u64 = memory_bytes;
        fn index_load() -> kvorum_kv::IndexLoad = table.indexing.load;
        fn memory_of(key: Resident<'_>) -> u64 = memory_of;
        fn slots_bytes(slots: &SlotSet) -> u64 = table.slots_bytes;
        fn lookups() -> (u64, u64) = effects.lookups;
        fn shows(view: &[u8]) -> Option<bool> = shows;
        fn has_views() -> bool = has_views;
    }

    /// Returns the keyspace for key lookups; `None` if only another thread can access the keys now.
    #[inline]
    pub fn keys(&self) -> Option<&Keyspace> {
        self.shows_keys.then_some(&self.keyspace)
    }

    /// Returns the keyspace, for reading only its metadata. It may lack its keys while another thread is
    /// applying this shard's entries.
    #[inline]
    pub fn outline(&self) -> &Keyspace {
        &self.keyspace
    }

    #[inline]
    pub fn header(&self) -> &SnapshotHeader {
        &self.header
    }

    #[inline]
    pub fn applied(&self) -> Index {
        self.header.index
    }

    #[inline]
    pub fn moves(&self) -> &Arc<Moves> {
        &self.header.moves
    }

    /// Returns the ids of the loans (cross-shard locks) under which other shards hold keys of this shard.
    #[inline]
    pub fn lent(&self) -> impl Iterator<Item = &LoanId> {
        self.keyspace.loans().locks().keys()
    }

    /// Returns each set of keys that this shard has borrowed from another: its id, the owner, and its phase.
    pub fn borrowed(&self) -> impl Iterator<Item = (LoanId, GroupId, Phase)> {
        let loans = self.keyspace.loans().borrowed().iter();
        loans.map(|(id, loan)| (*id, loan.lender, loan.phase))
    }

    /// Returns whether this shard has locked keys for another shard, or holds another shard's keys.
    #[inline]
    pub fn has_loans(&self) -> bool {
        !self.keyspace.loans().is_empty()
    }

    /// Returns whether a key is locked because it is lent to another shard.
    pub fn is_locked(&self, name: &[u8]) -> bool {
        self.keyspace.loans().lock_on(name).is_some()
    }

    /// Returns the earliest expiry time of a key or a pinned snapshot. While another thread is applying
    /// entries, this summary has no access to the keys, so only snapshots count.
    pub fn next_known_expiry(&self) -> Option<UnixMillis> {
        self.keyspace.next_expiry()
    }

    /// Returns a random sample of about one in `spacing` keys; empty if this summary omits the keys.
    pub fn sample_visible(&self, spacing: u64, prng: &mut Prng) -> Vec<Resident<'_>> {
        self.keyspace.table().sample_residents(spacing, prng)
    }

    pub fn memory_by_slot<'a>(&'a self, slots: &'a SlotSet) -> impl Iterator<Item = (Slot, u64)> {
        self.keyspace.memory_by_slot(slots)
    }

    pub fn flushed_at_once(&self, spec: &Spec, args: Args<'_>, slots: &SlotSet) -> Option<SlotSet> {
        kvorum_kv::flushed_at_once(spec, args, &self.keyspace, slots)
    }

    /// Answers a read of a pinned view: a copy-on-write snapshot of the keyspace that every replica keeps.
    pub fn read_view(&self, args: Args<'_>, replies: &mut Replies<'_>) {
        kvorum_kv::read_view(&self.keyspace, args, replies);
    }

    /// Removes the pinned snapshots' data, for the caller to free. Other copies of the keyspace keep theirs.
    pub fn take_view_contents(&mut self) -> impl Send + use<> {
        self.keyspace.views_mut().take_contents()
    }

    /// Releases the snapshot from which a slot move has read its data. It is freed gradually, or with `self`.
    pub fn let_go(&mut self, view: Frozen) {
        self.keyspace.let_go(view);
    }

    /// Frees the memory of deleted data, in proportion to the work done since the last call.
    pub fn free_for_work(&mut self) {
        self.keyspace.table_mut().free_for_work();
    }

    #[cfg(any(debug_assertions, feature = "planted"))]
    pub fn set_local_clock(&mut self, wall: UnixMillis) {
        self.keyspace.set_local_clock(wall);
    }

    /// Panics unless the state of the slot moves agrees with the set of slots that the shard serves.
    pub fn check(&self) {
        self.moves().check(&self.keyspace);
    }
}
