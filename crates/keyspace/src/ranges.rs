//! Ordered databases: their keys lie in *ranges*, and all keys of a range lie in one slot.
//!
//! So slot moves, hashes, locks and views treat them like any slot. Only the mapping from key to slot
//! differs: a shard stores the bounds of the ranges in its slots, and only it can say whether a key is its
//! own. Front ends guess.
//!
//! - [`bounds`]: an interval of keys;
//! - [`founding`]: an empty database becomes ordered, in all shards at one moment;
//! - [`boundary`]: a boundary *walks* (moves step by step), which splits or joins ranges;
//! - [`sorted`]: the keys of each range in order.
//!
//! A key of another shard's range gets the *stray* slot, which is some slot that is not served here. So "is
//! its slot served" means the same for every key, and a borrowed key has a slot to be written in.
//!
//! ```text
//! | ordered databases as bits, varint | per range, by rising slot:
//! | slot 2 | bounds | fixed 1 | has a goal 1 | goal, block | 256 removals, varints |
//! ```

mod boundary;
mod bounds;
mod founding;
mod sorted;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::cursor::{put_block, put_varint};
use kvorum_base::name::database_of;
use kvorum_base::slot::{SLOT_COUNT, slot_of};
use kvorum_base::{Malformed, Reader, Slot, SlotSet};

use crate::garbage::Garbage;
use crate::hash;
use crate::limits::REMOVAL_PARTS;
use crate::position::{Located, Locator};
use crate::storage::{Directory, Entry, Slots, VERSION_MAX};
use sorted::Sorted;

pub(crate) use boundary::SlotPair;
pub use boundary::Unchanged;
pub use bounds::{Bounds, KeyPosition};
pub use founding::NotOrdered;
pub(crate) use founding::{Founding, RANGES_EACH};

/// One range of a database that is sharded by key, not by hash. All keys of a range are in one slot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Range {
    pub bounds: Bounds,
    /// Whether only an operator may join this range with the one that precedes it in key order.
    pub is_fixed: bool,
    /// A split or join gradually lowers the range's upper bound to this key, moving the keys above it to
    /// another range. If this key is at or below the lower bound, the range disappears.
    pub goal: Option<Bytes>,
    /// The slot's version when a key was last removed, for each partition of the key hashes. WATCH uses it as
    /// an absent key's version. With a single number, any removal would abort every WATCH of an absent key.
    removals: Arc<[u64; REMOVAL_PARTS]>,
}

/// Which databases are sharded by key range, and the range in each slot that this shard stores.
///
/// Invariant: the ranges of the slots that this shard owns do not overlap. Those of migrating slots may.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct RangeTable {
    ordered: u16,
    by_slot: BTreeMap<Slot, Range>,
}

/// The key ranges of the slots that this shard owns, sorted by key. Derived from [`RangeTable`].
#[derive(Clone, Default, PartialEq, Eq, Debug)]
struct ServedRanges {
    in_order: Vec<(Bounds, Slot)>,
    stray: Slot,
}

/// The replicated table of a shard's key ranges, with indexes that find a key's range and a range's keys.
#[derive(Clone, Default, Debug)]
pub struct Ranges {
    table: Arc<RangeTable>,
    served: ServedRanges,
    sorted: BTreeMap<Slot, Sorted>,
    /// The slots that are moving to another shard. Not replicated.
    leaving: SlotSet,
}

#[inline]
#[must_use]
pub fn is_among(databases: u16, database: u8) -> bool {
    databases >> database & 1 == 1
}

impl Range {
    fn put(&self, slot: Slot, out: &mut Vec<u8>) {
        out.extend_from_slice(&slot.get().to_le_bytes());
        self.bounds.put(out);
        out.extend([u8::from(self.is_fixed), u8::from(self.goal.is_some())]);
        put_block(out, self.goal.as_deref().unwrap_or_default());
        (self.removals.iter()).for_each(|version| put_varint(out, *version));
    }

    fn read(reader: &mut Reader<'_>) -> Result<(Slot, Self), Malformed> {
        let (slot, bounds) = (reader.u16("slot of a range")?, Bounds::read(reader)?);
        let (is_fixed, has_goal) = (reader.u8("fixed")? == 1, reader.u8("has a goal")? == 1);
        let goal = Bytes::copy_from_slice(reader.block("goal")?);
        let mut removals = [0; REMOVAL_PARTS];
        for version in &mut removals {
            *version = reader.varint("removal")?.min(VERSION_MAX);
        }
        if slot >= SLOT_COUNT || has_goal && !bounds.ends_above(&goal) {
            return Err(reader.malformed("range"));
        }
        let range = Self {
            bounds,
            is_fixed,
            goal: has_goal.then_some(goal),
            removals: Arc::new(removals),
        };
        Ok((Slot(slot), range))
    }

    fn hash(&self, slot: Slot) -> u64 {
        let mut bytes = Vec::new();
        self.put(slot, &mut bytes);
        hash::bytes(&bytes)
    }
}

impl RangeTable {
    fn of<'a>(&'a self, slots: &'a SlotSet) -> impl Iterator<Item = (Slot, &'a Range)> {
        let runs = slots.runs();
        let ranges = runs.flat_map(|(first, last)| self.by_slot.range(Slot(first)..=Slot(last)));
        ranges.map(|(slot, range)| (*slot, range))
    }

    /// Encodes which databases are sharded by key range, and the ranges that `is_wanted` accepts.
    pub(crate) fn encode(&self, is_wanted: impl Fn(Slot, &Range) -> bool) -> Vec<u8> {
        let mut out = Vec::new();
        put_varint(&mut out, self.ordered.into());
        for (slot, range) in &self.by_slot {
            if is_wanted(*slot, range) {
                range.put(*slot, &mut out);
            }
        }
        out
    }

    /// Encodes the key ranges of migrating slots that have changed since `old`; `None` if nothing has.
    pub(crate) fn encode_since(&self, old: &Self, moves: impl Fn(Slot) -> bool) -> Option<Vec<u8>> {
        let is_news = |slot, range: &Range| moves(slot) && old.by_slot.get(&slot) != Some(range);
        let mut ranges = self.by_slot.iter();
        (old.ordered != self.ordered || ranges.any(|(slot, range)| is_news(*slot, range)))
            .then(|| self.encode(is_news))
    }

    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let reader = &mut Reader::new(bytes);
        let ordered = reader.varint("ordered databases")? as u16;
        let mut by_slot = BTreeMap::new();
        while !reader.is_empty() {
            let (slot, range) = Range::read(reader)?;
            if !is_among(ordered, range.bounds.database) || by_slot.insert(slot, range).is_some() {
                return Err(reader.malformed("range"));
            }
        }
        Ok(Self { ordered, by_slot })
    }

    pub(crate) fn hash_of(&self, slots: &SlotSet) -> u64 {
        let hashes = self.of(slots).map(|(slot, range)| range.hash(slot));
        hashes.fold(0, u64::wrapping_add)
    }

    /// Hashes the table. Without key ranges the hash is zero, to keep the first release's state hash.
    pub(crate) fn hash(&self) -> u64 {
        self.hash_of(&SlotSet::all())
            .wrapping_add(self.ordered.into())
    }
}

impl ServedRanges {
    fn of(ranges: &RangeTable, served: &SlotSet) -> Self {
        if ranges.ordered == 0 {
            return Self::default();
        }
        let bounds = |(slot, range): (Slot, &Range)| (range.bounds.clone(), slot);
        let mut in_order: Vec<_> = ranges.of(served).map(bounds).collect();
        in_order.sort_unstable();
        // Map other shards' keys to a slot that this shard does not own. If it owns all, none is needed.
        let stray = match served.contains(Slot(0)) {
            true => Slot((served.end_of_run(Slot(0)).get() + 1) % SLOT_COUNT),
            false => Slot(0),
        };
        Self { in_order, stray }
    }

    fn overlap(&self) -> bool {
        (self.in_order.windows(2)).any(|pair| pair[0].0.meets(&pair[1].0))
    }
}

impl Ranges {
    pub(crate) fn table(&self) -> &Arc<RangeTable> {
        &self.table
    }

    /// Returns a bit mask of the databases that are sharded by key range instead of by hash.
    #[inline]
    pub fn ordered(&self) -> u16 {
        self.table.ordered
    }

    #[inline]
    pub fn is_ordered(&self, database: u8) -> bool {
        is_among(self.table.ordered, database)
    }

    /// Returns true if a key's slot is the hash of its name, that is, its database is not sharded by range.
    #[inline]
    pub(crate) fn is_hashed(&self, name: &[u8]) -> bool {
        self.table.ordered == 0 || !is_among(self.table.ordered, database_of(name))
    }

    #[inline]
    pub(crate) fn slot_of(&self, name: &[u8]) -> Slot {
        if self.is_hashed(name) {
            return slot_of(name);
        }
        let found = self.at(KeyPosition::of_name(name));
        found.map_or(self.served.stray, |(_, slot)| slot)
    }

    /// Returns the bounds and slot of the key range that contains `position`, if this shard owns it.
    #[inline]
    pub fn at(&self, position: KeyPosition<'_>) -> Option<(&Bounds, Slot)> {
        let ranges = &self.served.in_order;
        let behind = ranges.partition_point(|(bounds, _)| !bounds.begins_above(position));
        let (bounds, slot) = ranges[..behind].last()?;
        bounds.has(position).then_some((bounds, *slot))
    }

    pub fn in_order(&self) -> impl Iterator<Item = (Slot, &Range)> {
        let slots = self.served.in_order.iter().map(|(_, slot)| *slot);
        slots.map(|slot| (slot, &self.table.by_slot[&slot]))
    }

    /// Returns a checksum of the key ranges in `slots`, to detect keys that a command has missed or repeated.
    /// That can happen even if it visits each slot once, since splits and joins move keys between slots. Each
    /// range adds the hash of its start and subtracts the hash of its end. Slot 0 subtracts the hash of the
    /// empty key. So all shards' checksums sum to zero if and only if they cover every key once, barring
    /// collisions.
    pub(crate) fn seam(
        &self,
        database: Option<u8>,
        slots: &SlotSet,
        locator: &Locator,
    ) -> Option<u64> {
        let meant = self.table.ordered & database.map_or(u16::MAX, |database| 1 << database);
        if meant == 0 {
            return None;
        }
        let of = |database: u8, key: &[u8]| locator.draw(&[&[database], key].concat());
        let ranges = self.table.of(slots).map(|(_, range)| &range.bounds);
        let seams = (ranges.filter(|bounds| is_among(meant, bounds.database))).map(|bounds| {
            let end = (!bounds.to.is_empty()).then(|| of(bounds.database, &bounds.to));
            of(bounds.database, &bounds.from).wrapping_sub(end.unwrap_or(0))
        });
        let closed = (0..16).filter(|at| is_among(meant, *at) && slots.contains(Slot(0)));
        let closings = closed.map(|database| of(database, b"").wrapping_neg());
        Some(seams.chain(closings).fold(0, u64::wrapping_add))
    }

    /// Returns true if the key may be stored in `slot`. A key that had expired when its database switched to
    /// key ranges may still be in its hash slot.
    pub(crate) fn may_lie_in(&self, slot: Slot, name: &[u8]) -> bool {
        let range = self.table.by_slot.get(&slot);
        range.is_some_and(|range| range.bounds.has(KeyPosition::of_name(name)))
            || slot_of(name) == slot
    }

    /// Returns the version that an absent key has; `None` unless it lies in one of this shard's key ranges.
    /// That is the version at which the range last removed a key of the same hash partition.
    #[inline]
    pub(crate) fn last_removal(&self, at: Located<'_>, served: &SlotSet) -> Option<u64> {
        let range = self.table.by_slot.get(&at.slot())?;
        let is_its = range.bounds.database == database_of(at.key) && served.contains(at.slot());
        is_its.then(|| range.removals[at.position.0 as usize % REMOVAL_PARTS])
    }

    pub(crate) fn set_last_removal(&mut self, at: Located<'_>, version: u64) {
        let removals = Arc::make_mut(&mut self.range_mut(at.slot()).removals);
        removals[at.position.0 as usize % REMOVAL_PARTS] = version;
    }

    /// Records that all keys of a slot's key range were removed, at this version of the slot.
    pub(crate) fn clear_slot(&mut self, slot: Slot, version: u64, garbage: &mut Garbage) {
        if let Some(sorted) = self.sorted.get_mut(&slot) {
            sorted.clear(garbage);
            self.range_mut(slot).removals = Arc::new([version; REMOVAL_PARTS]);
        }
    }

    fn range_mut(&mut self, slot: Slot) -> &mut Range {
        let range = Arc::make_mut(&mut self.table).by_slot.get_mut(&slot);
        range.expect("a slot with a range")
    }

    /// Returns which slot a key belongs to, when it arrives with the migration of `slots` to this shard.
    pub(crate) fn slot_among(&self, slots: &SlotSet, name: &[u8]) -> Slot {
        let ranges = (!self.is_hashed(name)).then(|| self.table.of(slots));
        let has_it = |(_, range): &(Slot, &Range)| range.bounds.has(KeyPosition::of_name(name));
        let found = ranges.into_iter().flatten().find(has_it);
        found.map_or_else(|| slot_of(name), |(slot, _)| slot)
    }

    /// Returns this shard's slots that hold no key range, beginning at a random one. That scatters ranges
    /// over the slots, so that a new shard which takes over a share of the slots gets as large a share of
    /// ranges.
    pub(crate) fn free_slots(&self, random: u64, served: &SlotSet) -> impl Iterator<Item = Slot> {
        let first = random as u16 % SLOT_COUNT;
        let slots = (first..SLOT_COUNT).chain(0..first).map(Slot);
        slots.filter(|slot| served.contains(*slot) && !self.table.by_slot.contains_key(slot))
    }

    fn insert(&mut self, slot: Slot, range: Range, keys: &Directory<Entry>) {
        let database = range.bounds.database;
        let before = Arc::make_mut(&mut self.table).by_slot.insert(slot, range);
        if before.is_none_or(|before| before.bounds.database != database) {
            self.sorted.insert(slot, Sorted::of(keys, slot, database));
        }
    }

    pub(crate) fn remove(&mut self, slot: Slot, garbage: &mut Garbage) {
        if let Some(mut sorted) = self.sorted.remove(&slot) {
            Arc::make_mut(&mut self.table).by_slot.remove(&slot);
            sorted.clear(garbage);
        }
    }

    /// Updates the sorted list of this shard's key ranges after it has gained or lost `slot`. Also updates
    /// the placeholder slot that stands for all keys in other shards' ranges.
    pub(crate) fn set_served(&mut self, slot: Slot, served: &SlotSet) {
        let stray = self.served.stray;
        let moves_stray = self.table.ordered != 0 && (slot <= stray || served.contains(stray));
        if moves_stray || self.table.by_slot.contains_key(&slot) {
            self.served = ServedRanges::of(&self.table, served);
        }
    }

    /// Adds the key ranges from a snapshot or a slot migration. Returns false, and changes nothing, if the
    /// bytes are malformed, the ranges overlap, or `fits` refuses one of their slots.
    pub(crate) fn load(
        &mut self,
        bytes: &[u8],
        fits: impl Fn(Slot) -> bool,
        keys: &Directory<Entry>,
        served: &SlotSet,
    ) -> bool {
        let is_fit = |table: &RangeTable| {
            table.by_slot.keys().copied().all(fits) && !ServedRanges::of(table, served).overlap()
        };
        let Some(table) = RangeTable::decode(bytes).ok().filter(is_fit) else {
            return false;
        };
        Arc::make_mut(&mut self.table).ordered |= table.ordered;
        for (slot, range) in table.by_slot {
            self.insert(slot, range, keys);
        }
        self.served = ServedRanges::of(&self.table, served);
        true
    }

    /// Undoes a flush, given a clone from before it.
    pub(crate) fn go_back_to(&mut self, earlier: Self) {
        (self.table, self.sorted) = (earlier.table, earlier.sorted);
    }

    pub(crate) fn into_garbage(self, garbage: &mut Garbage) {
        for mut sorted in self.sorted.into_values() {
            sorted.clear(garbage);
        }
    }

    pub(crate) fn check(&self, keys: &Directory<Entry>, slots: &Slots, served: &SlotSet) {
        assert_eq!(self.served, ServedRanges::of(&self.table, served));
        assert!(!self.served.overlap(), "served ranges overlap");
        for (slot, range) in self.in_order() {
            let version = slots.get(slot).version;
            assert!(range.removals.iter().all(|removal| *removal <= version));
        }
        let ranges = self.table.by_slot.iter();
        let anew =
            ranges.map(|(&slot, range)| (slot, Sorted::of(keys, slot, range.bounds.database)));
        assert!(self.sorted == anew.collect(), "the keys of ranges in order");
    }
}
