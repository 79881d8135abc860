//! Ordered databases: their keys lie in *ranges*, and all keys of a range lie in one slot.
//!
//! So moves, hashes, locks and views work on them as on any slot. What differs is the way from a key to its
//! slot: the state has the bounds of the ranges in its slots, and only the shard itself can say whether it
//! has a key. Front ends guess.
//!
//! - [`bounds`]: the keys from one to another;
//! - [`founding`]: an empty database becomes ordered, in all shards at one moment;
//! - [`boundary`]: a boundary walks, which splits or joins ranges;
//! - [`sorted`]: the keys of each range in order.
//!
//! A key of another shard's range gets the *stray* slot, which is some slot that is not served here. So
//! "is its slot served" means the same for every key, and a borrowed key has a place for its visit.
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
use kvorum_base::name::{database_of, parts_of};
use kvorum_base::slot::{SLOT_COUNT, slot_of};
use kvorum_base::{Malformed, Reader, Slot, SlotSet};

use crate::hash;
use crate::keyspace::Keyspace;
use crate::limits::REMOVAL_PARTS;
use crate::position::Located;
use crate::storage::entry::VERSION_MAX;

pub use boundary::Unchanged;
pub use bounds::{Bounds, Place};
pub(crate) use founding::Founding;
pub use founding::NotOrdered;
pub(crate) use sorted::{Leftover, Sorted};

/// The keys of an ordered database that lie in one slot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Range {
    /// Which keys.
    pub bounds: Bounds,
    /// Whether only an operator may join it with the range below.
    pub is_fixed: bool,
    /// While its end walks: down to which key. One that is not above its beginning ends the range.
    pub goal: Option<Bytes>,
    /// The slot's version at the last removal of a key, for each part of the keys' hashes. An absent key has
    /// that of its part: with one number for the range, any removal in it would break every WATCH of one.
    removals: Arc<[u64; REMOVAL_PARTS]>,
}

/// Which databases are ordered, and the ranges in the slots of a keyspace, served or hidden.
///
/// Invariant: the ranges of served slots do not overlap. Those of hidden slots may overlap any.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Ranges {
    pub(crate) ordered: u16,
    pub(crate) by_slot: BTreeMap<Slot, Range>,
}

/// The ranges of the served slots in order: derived.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct ServedRanges {
    in_order: Vec<(Bounds, Slot)>,
    stray: Slot,
}

/// Whether a database is among these bits.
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

impl Ranges {
    /// Those of these slots.
    pub(crate) fn of<'a>(&'a self, slots: &'a SlotSet) -> impl Iterator<Item = (Slot, &'a Range)> {
        let runs = slots.runs();
        let ranges = runs.flat_map(|(first, last)| self.by_slot.range(Slot(first)..=Slot(last)));
        ranges.map(|(slot, range)| (*slot, range))
    }

    /// The ordered databases, and the ranges that are wanted.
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

    /// Of the ranges of these slots.
    pub(crate) fn hash_of(&self, slots: &SlotSet) -> u64 {
        let hashes = self.of(slots).map(|(slot, range)| range.hash(slot));
        hashes.fold(0, u64::wrapping_add)
    }

    /// Nothing without an ordered database, as in the first release.
    pub(crate) fn hash(&self) -> u64 {
        self.hash_of(&SlotSet::all())
            .wrapping_add(self.ordered.into())
    }
}

impl ServedRanges {
    fn of(ranges: &Ranges, served: &SlotSet) -> Self {
        if ranges.ordered == 0 {
            return Self::default();
        }
        let bounds = |(slot, range): (Slot, &Range)| (range.bounds.clone(), slot);
        let mut in_order: Vec<_> = ranges.of(served).map(bounds).collect();
        in_order.sort_unstable();
        // A shard that serves all slots has all ranges, and no stray key.
        let stray = match served.contains(Slot(0)) {
            true => Slot((served.end_of_run(Slot(0)).get() + 1) % SLOT_COUNT),
            false => Slot(0),
        };
        Self { in_order, stray }
    }

    #[inline]
    fn at(&self, place: Place<'_>) -> Option<&(Bounds, Slot)> {
        let behind = (self.in_order).partition_point(|(bounds, _)| !bounds.begins_above(place));
        self.in_order[..behind]
            .last()
            .filter(|(bounds, _)| bounds.has(place))
    }

    fn overlap(&self) -> bool {
        (self.in_order.windows(2)).any(|pair| pair[0].0.meets(&pair[1].0))
    }
}

impl Keyspace {
    /// The ordered databases, as bits.
    #[inline]
    pub fn ordered(&self) -> u16 {
        self.ranges.ordered
    }

    /// Whether a database is ordered.
    #[inline]
    pub fn is_ordered(&self, database: u8) -> bool {
        is_among(self.ranges.ordered, database)
    }

    /// Whether the slot of a key follows from its name alone.
    #[inline]
    pub(crate) fn is_hashed(&self, name: &[u8]) -> bool {
        self.ranges.ordered == 0 || !self.is_ordered(database_of(name))
    }

    /// The slot of a key here. That of an ordered database's key is true only if it is served.
    #[inline]
    pub fn slot_of(&self, name: &[u8]) -> Slot {
        if self.is_hashed(name) {
            return slot_of(name);
        }
        let found = self.served_ranges.at(Place::of_name(name));
        found.map_or(self.served_ranges.stray, |(_, slot)| *slot)
    }

    /// Whether this shard serves a key.
    #[inline]
    pub fn serves(&self, name: &[u8]) -> bool {
        self.served.contains(self.slot_of(name))
    }

    /// The served range at a place, with its slot.
    #[inline]
    pub fn range_at(&self, place: Place<'_>) -> Option<(&Bounds, Slot)> {
        let (bounds, slot) = self.served_ranges.at(place)?;
        Some((bounds, *slot))
    }

    /// The served ranges in order, with their slots.
    pub fn ranges(&self) -> impl Iterator<Item = (Slot, &Range)> {
        let slots = self.served_ranges.in_order.iter().map(|(_, slot)| *slot);
        slots.map(|slot| (slot, &self.ranges.by_slot[&slot]))
    }

    /// What these slots add to a sweep over one database or all; `None` if none of those is ordered.
    ///
    /// Keys walk from slot to slot, so a sweep that covers each slot once may still miss a key or meet it
    /// twice. Each range adds a hash of its beginning and takes one of its end away, and slot 0 closes the
    /// ring. So the sum over a sweep is zero exactly if its ranges cover every key once, up to chance.
    pub fn seam(&self, database: Option<u8>, slots: &SlotSet) -> Option<u64> {
        let meant = self.ranges.ordered & database.map_or(u16::MAX, |database| 1 << database);
        if meant == 0 {
            return None;
        }
        let of = |database: u8, key: &[u8]| self.locator.draw(&[&[database], key].concat());
        let ranges = self.ranges.of(slots).map(|(_, range)| &range.bounds);
        let seams = (ranges.filter(|bounds| is_among(meant, bounds.database))).map(|bounds| {
            let end = (!bounds.to.is_empty()).then(|| of(bounds.database, &bounds.to));
            of(bounds.database, &bounds.from).wrapping_sub(end.unwrap_or(0))
        });
        let closed = (0..16).filter(|at| is_among(meant, *at) && slots.contains(Slot(0)));
        let seam = seams
            .chain(closed.map(|database| of(database, b"").wrapping_neg()))
            .fold(0, u64::wrapping_add);
        Some(seam)
    }

    /// Where a key stands that is known to lie in this slot.
    pub(crate) fn locate_in<'a>(&self, slot: Slot, key: &'a [u8]) -> Located<'a> {
        let position = self.locator.within(slot, key);
        Located { key, position }
    }

    /// Whether a key can lie in a slot. One that had expired when its database became ordered may still lie
    /// in the slot of its hash.
    pub(crate) fn may_lie_in(&self, slot: Slot, name: &[u8]) -> bool {
        let range = self.ranges.by_slot.get(&slot);
        range.is_some_and(|range| range.bounds.has(Place::of_name(name))) || slot_of(name) == slot
    }

    /// Where a key stands that comes with these slots.
    pub(crate) fn locate_among<'a>(&self, slots: &SlotSet, name: &'a [u8]) -> Located<'a> {
        let (database, key) = parts_of(name);
        let ranges = self.is_ordered(database).then(|| self.ranges.of(slots));
        let has_it = |(_, range): &(Slot, &Range)| range.bounds.has(Place::at(database, key));
        let found = ranges.into_iter().flatten().find(has_it);
        self.locate_in(found.map_or_else(|| slot_of(name), |(slot, _)| slot), name)
    }

    /// The last removal in a key's part of its served range, if it lies in one.
    #[inline]
    pub(crate) fn removal_in_range(&self, at: Located<'_>) -> Option<u64> {
        let range = self.ranges.by_slot.get(&at.slot())?;
        let is_its =
            range.bounds.database == database_of(at.key) && self.served.contains(at.slot());
        is_its.then(|| range.removals[at.position.0 as usize % REMOVAL_PARTS])
    }

    /// Sets it, for a key that has one.
    pub(crate) fn set_removal_in_range(&mut self, at: Located<'_>, version: u64) {
        let removals = Arc::make_mut(&mut self.range_mut(at.slot()).removals);
        removals[at.position.0 as usize % REMOVAL_PARTS] = version;
    }

    /// All keys of a served slot were removed at this version.
    pub(crate) fn set_removals_of(&mut self, slot: Slot, version: u64) {
        if self.ranges.by_slot.contains_key(&slot) {
            self.range_mut(slot).removals = Arc::new([version; REMOVAL_PARTS]);
        }
    }

    fn range_mut(&mut self, slot: Slot) -> &mut Range {
        let range = Arc::make_mut(&mut self.ranges).by_slot.get_mut(&slot);
        range.expect("a slot with a range")
    }

    /// Gives a slot a range, or another one.
    fn put_range(&mut self, slot: Slot, range: Range) {
        let database = range.bounds.database;
        let before = Arc::make_mut(&mut self.ranges).by_slot.insert(slot, range);
        if before.is_none_or(|before| before.bounds.database != database) {
            self.sort_slot(slot, database);
        }
    }

    /// Takes its range from a slot, if it has one.
    pub(crate) fn drop_range(&mut self, slot: Slot) {
        if self.ranges.by_slot.contains_key(&slot) {
            Arc::make_mut(&mut self.ranges).by_slot.remove(&slot);
            self.unsort_slot(slot);
        }
    }

    /// Whether the stray slot is another one since this slot was shown or hidden.
    pub(crate) fn moves_stray_slot(&self, slot: Slot) -> bool {
        let stray = self.served_ranges.stray;
        self.ranges.ordered != 0 && (slot <= stray || self.served.contains(stray))
    }

    /// Ranges or served slots have changed.
    pub(crate) fn find_served_ranges(&mut self) {
        self.served_ranges = ServedRanges::of(&self.ranges, &self.served);
    }

    /// Takes in ranges of a snapshot or a move. False, and nothing changed, if the bytes are none or a slot
    /// does not fit.
    pub(crate) fn take_ranges(&mut self, bytes: &[u8], fits: impl Fn(&Self, Slot) -> bool) -> bool {
        let is_fit = |ranges: &Ranges| {
            ranges.by_slot.keys().all(|slot| fits(self, *slot))
                && !ServedRanges::of(ranges, &self.served).overlap()
        };
        let Some(ranges) = Ranges::decode(bytes).ok().filter(is_fit) else {
            return false;
        };
        Arc::make_mut(&mut self.ranges).ordered |= ranges.ordered;
        for (slot, range) in ranges.by_slot {
            self.put_range(slot, range);
        }
        self.find_served_ranges();
        true
    }

    pub(crate) fn check_ranges(&self) {
        assert_eq!(
            self.served_ranges,
            ServedRanges::of(&self.ranges, &self.served)
        );
        assert!(!self.served_ranges.overlap(), "served ranges overlap");
        for (slot, range) in self.ranges() {
            let version = self.slots.get(slot).version;
            assert!(range.removals.iter().all(|removal| *removal <= version));
        }
        self.check_sorted();
    }
}
