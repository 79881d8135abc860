//! The part of a shard that a node can read at any time, also while another thread has the shard.
//!
//! A [`Shard`](crate::Shard) is a summary that can also apply and read. So a function that takes a
//! [`Summary`] works in both cases, and reaches keys only through [`Summary::keys`].

use std::sync::Arc;

use kvorum_base::name::DATABASES;
use kvorum_base::{Bug, GroupId, Index, Prng, Slot, SlotSet, UnixMillis};
use kvorum_kv::loans::{LoanId, Phase, Wants};
use kvorum_kv::ranges::{Bounds, Place, Range};
use kvorum_kv::{Catalog, Frozen, Keyspace, Point, Resident, Rule, Spec};
use kvorum_resp::{Args, Replies};

use crate::format::chunk::SnapshotHeader;
use crate::moves::Moves;

/// The counts, slots, locks, ranges, pinned views and moves of a shard.
#[derive(Debug)]
pub struct Summary {
    pub(crate) header: SnapshotHeader,
    /// The real keyspace inside a `Shard`; otherwise a copy from `Keyspace::for_summary`.
    pub(crate) keyspace: Keyspace,
    pub(crate) shows_keys: bool,
}

/// The queries that a summary answers as the real keyspace does, each with its path from the keyspace.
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
    /// The last entry that is applied whole.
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
        fn range_at(place: Place<'_>) -> Option<(&Bounds, Slot)> = ranges.at;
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

    /// The keyspace to look keys up in; `None` while a parallel step hides them.
    #[inline]
    pub fn keys(&self) -> Option<&Keyspace> {
        self.shows_keys.then_some(&self.keyspace)
    }

    /// The keyspace, in which no key may be looked up: a parallel step may hide them.
    #[inline]
    pub fn outline(&self) -> &Keyspace {
        &self.keyspace
    }

    /// The state beside the keyspace, as of the last entry that is applied whole.
    #[inline]
    pub fn header(&self) -> &SnapshotHeader {
        &self.header
    }

    /// The index of the last entry that is applied whole.
    #[inline]
    pub fn applied(&self) -> Index {
        self.header.index
    }

    /// The replicated state of slot moves.
    #[inline]
    pub fn moves(&self) -> &Arc<Moves> {
        &self.header.moves
    }

    /// The loans for which this shard has locked keys.
    #[inline]
    pub fn lent(&self) -> impl Iterator<Item = &LoanId> {
        self.keyspace.loans().locks().keys()
    }

    /// The loans that this shard has borrowed, each with its lender and phase.
    pub fn borrowed(&self) -> impl Iterator<Item = (LoanId, GroupId, Phase)> {
        let loans = self.keyspace.loans().borrowed().iter();
        loans.map(|(id, loan)| (*id, loan.lender, loan.phase))
    }

    /// Whether the shard lends or borrows any key.
    #[inline]
    pub fn has_loans(&self) -> bool {
        !self.keyspace.loans().is_empty()
    }

    /// Whether a key is lent.
    pub fn is_locked(&self, name: &[u8]) -> bool {
        self.keyspace.loans().lock_on(name).is_some()
    }

    /// The next deadline. While the shard is away, only those of pinned views are known.
    pub fn next_known_deadline(&self) -> Option<UnixMillis> {
        self.keyspace.next_deadline()
    }

    /// About every `spacing`th key; none while the keys are hidden.
    pub fn sample_visible(&self, spacing: u64, prng: &mut Prng) -> Vec<Resident<'_>> {
        self.keyspace.table().sample_residents(spacing, prng)
    }

    /// See [`Keyspace::memory_by_slot`].
    pub fn memory_by_slot<'a>(&'a self, slots: &'a SlotSet) -> impl Iterator<Item = (Slot, u64)> {
        self.keyspace.memory_by_slot(slots)
    }

    /// See [`kvorum_kv::flushed_at_once`].
    pub fn flushed_at_once(&self, spec: &Spec, args: Args<'_>, slots: &SlotSet) -> Option<SlotSet> {
        kvorum_kv::flushed_at_once(spec, args, &self.keyspace, slots)
    }

    /// Answers a read of a pinned view.
    pub fn read_view(&self, args: Args<'_>, replies: &mut Replies<'_>) {
        kvorum_kv::read_view(&self.keyspace, args, replies);
    }

    /// Takes the keys of all pinned views, to be freed. A shard that is away keeps its own view contents.
    pub fn take_view_contents(&mut self) -> impl Send + use<> {
        self.keyspace.views_mut().take_contents()
    }

    /// Takes the view of a move, to be freed in steps or with the summary.
    pub fn let_go(&mut self, view: Frozen) {
        self.keyspace.let_go(view);
    }

    /// Frees garbage in proportion to the work since the last call.
    pub fn free_for_work(&mut self) {
        self.keyspace.table_mut().free_for_work();
    }

    /// See [`Keyspace::set_local_clock`].
    #[cfg(any(debug_assertions, feature = "planted"))]
    pub fn set_local_clock(&mut self, wall: UnixMillis) {
        self.keyspace.set_local_clock(wall);
    }

    /// Panics unless the moves agree with the served slots.
    pub fn check(&self) {
        self.moves().check(&self.keyspace);
    }
}
