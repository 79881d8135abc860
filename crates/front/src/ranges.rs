//! The table of ranges: in which slot a key of an ordered database lies, as far as known.
//!
//! The table is only a cache, like the slot map: a shard knows its own ranges, and refuses a key that it does
//! not have. Each primary reports its ranges to all nodes, and nodes pass their table on to routers. A split
//! or join stays within a shard, so an old entry still leads to the right shard until a slot moves.
//!
//! Of two reports about a key the one with the later logged clock counts: a slot takes its clock along when
//! it moves. A report that is dropped or comes late does no harm, since all are repeated.
//!
//! A report is a sequence of notes. Each has the bounds, then varints: slot, shard, clock, keys, bytes,
//! requests a second, and flags (fixed 1, may be joined 2, walks 4).

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use kvorum_base::cursor::{Reader, put_varint};
use kvorum_base::name::{DATABASES, database_of};
use kvorum_base::slot::{SLOT_COUNT, slot_of};
use kvorum_base::{GroupId, Malformed, Slot, UnixMillis};
use kvorum_kv::ranges::{Bounds, KeyPosition, ORDERED, is_among};
use kvorum_kv::{Spec, keys_of, ranges};
use kvorum_resp::Args;

use crate::limits::REDIS_PORT_OFFSET;

/// A primary's report on one key range of an ordered database.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RangeNote {
    pub bounds: Bounds,
    pub slot: Slot,
    /// The shard that owned the range when it sent this report.
    pub group: GroupId,
    /// The shard's clock, as recorded in its Raft log, when it made the report. The later report wins.
    pub clock: UnixMillis,
    pub keys: u64,
    /// The size in bytes of the range's keys and their values.
    pub bytes: u64,
    /// The number of requests for the range in the last second.
    pub load: u64,
    /// True if only an operator may join this range with the one that precedes it in key order.
    pub is_fixed: bool,
    /// True if the range is small and has long been quiet, so that it may be joined with a neighbour.
    pub may_join: bool,
    /// True while a split or join is lowering the range's upper bound, a few keys at a time.
    pub walks: bool,
}

/// The key ranges of all shards, each as a [`RangeNote`]: its primary's latest report on it.
///
/// Invariant: no two notes overlap.
#[derive(Clone, Default, Debug)]
pub struct RangeTable {
    ordered: u16,
    /// The ranges of each database, by their first key.
    notes: [BTreeMap<Bytes, RangeNote>; DATABASES as usize],
    /// The number of updates to this table that moved some key to another slot.
    pub changes: u64,
}

impl RangeNote {
    pub fn put(&self, out: &mut Vec<u8>) {
        let flags =
            u64::from(self.is_fixed) | u64::from(self.may_join) << 1 | u64::from(self.walks) << 2;
        self.bounds.put(out);
        let (slot, group, clock) = (self.slot.get().into(), self.group.get(), self.clock.get());
        for number in [slot, group, clock, self.keys, self.bytes, self.load, flags] {
            put_varint(out, number);
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let bounds = Bounds::read(reader)?;
        let mut numbers = [0; 7];
        for number in &mut numbers {
            *number = reader.varint("a number of a range")?;
        }
        let [slot, group, clock, keys, bytes, load, flags] = numbers;
        Ok(Self {
            bounds,
            slot: Slot(slot as u16 % SLOT_COUNT),
            group: GroupId(group),
            clock: UnixMillis(clock),
            keys,
            bytes,
            load,
            is_fixed: flags & 1 != 0,
            may_join: flags & 2 != 0,
            walks: flags & 4 != 0,
        })
    }
}

impl RangeTable {
    /// Returns a bitmask of the databases that are known to be ordered (sharded by key range, not by hash).
    #[inline]
    #[must_use]
    pub fn ordered(&self) -> u16 {
        self.ordered
    }

    /// Returns true if the key is known to belong to an ordered database (one that is sharded by key range).
    #[inline]
    #[must_use]
    pub fn is_ordered(&self, name: &[u8]) -> bool {
        self.ordered != 0 && is_among(self.ordered, database_of(name))
    }

    /// Returns the slot of the range that contains this position in the key order, if one is known.
    #[inline]
    #[must_use]
    pub fn slot_at(&self, position: KeyPosition<'_>) -> Option<Slot> {
        let last = match position.key {
            key if !position.is_below => Bound::Included(key),
            [] => Bound::Unbounded,
            key => Bound::Excluded(key),
        };
        let notes = &self.notes[usize::from(position.database)];
        let (_, note) = notes
            .range::<[u8], _>((Bound::Unbounded, last))
            .next_back()?;
        note.bounds.has(position).then_some(note.slot)
    }

    /// Returns the slot of a key: the slot of its range if it has one, or else its hash slot.
    #[inline]
    #[must_use]
    pub fn slot_of(&self, name: &[u8]) -> Slot {
        let in_range = self
            .is_ordered(name)
            .then(|| self.slot_at(KeyPosition::of_name(name)));
        in_range.flatten().unwrap_or_else(|| slot_of(name))
    }

    /// Returns the slot of the range that a request addresses; `None` if it addresses no known range.
    #[inline]
    pub(crate) fn range_of(&self, spec: &Spec, args: Args<'_>) -> Option<Slot> {
        if self.ordered == 0 {
            return None;
        }
        let first = keys_of(spec, args).next().map(KeyPosition::of_name);
        self.slot_at(first.or_else(|| ranges::position_of(spec, args))?)
    }

    /// Returns true if two keys stay in one shard however slots and ranges move.
    pub(crate) fn stay_together(&self, one: &[u8], other: &[u8]) -> bool {
        match self.is_ordered(one) {
            true => one == other,
            false => slot_of(one) == slot_of(other),
        }
    }

    pub fn notes(&self) -> impl Iterator<Item = &RangeNote> + Clone {
        self.notes.iter().flat_map(BTreeMap::values)
    }

    /// Merges a primary's encoded list of key ranges into the table, up to the first malformed entry.
    pub fn learn(&mut self, report: &[u8]) {
        let mut reader = Reader::new(report);
        while let Ok(note) = RangeNote::read(&mut reader) {
            self.take(note);
        }
    }

    fn take(&mut self, note: RangeNote) {
        let bounds = &note.bounds;
        let notes = &mut self.notes[usize::from(bounds.database)];
        let end = match bounds.to.is_empty() {
            true => Bound::Unbounded,
            false => Bound::Excluded(&bounds.to[..]),
        };
        let before_end = notes.range::<[u8], _>((Bound::Unbounded, end)).rev();
        let met = before_end
            .map(|(_, known)| known)
            .take_while(|known| known.bounds.meets(bounds));
        let met: Vec<RangeNote> = met.cloned().collect();
        if met.iter().any(|known| known.clock > note.clock) {
            return;
        }
        let is_known =
            matches!(&met[..], [known] if (&known.bounds, known.slot) == (bounds, note.slot));
        self.changes += u64::from(!is_known);
        for known in met {
            notes.remove(&known.bounds.from);
            let (database, from, to) = (bounds.database, &known.bounds.from, &known.bounds.to);
            let below =
                Bounds::new(database, from, &bounds.from).filter(|_| !bounds.from.is_empty());
            let above = Bounds::new(database, &bounds.to, to).filter(|_| !bounds.to.is_empty());
            for bounds in below.into_iter().chain(above) {
                let mut rest = known.clone();
                rest.bounds = bounds;
                notes.insert(rest.bounds.from.clone(), rest);
            }
        }
        self.ordered |= 1 << bounds.database;
        notes.insert(bounds.from.clone(), note);
    }
}

/// Returns the error for a cluster client that uses a range-sharded database. `port` is the node's port.
#[must_use]
pub fn not_for_cluster_clients(database: u8, port: u16) -> String {
    format!(
        "{ORDERED} database {database} keeps its keys in ranges, which cluster clients cannot find: connect \
         to a router, or to this node's one-Redis port ({} unless --redis-listen says otherwise)",
        port.saturating_add(REDIS_PORT_OFFSET)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tell(table: &mut RangeTable, from: &str, to: &str, slot: u16, clock: u64) {
        let note = RangeNote {
            bounds: Bounds::new(0, from.as_bytes(), to.as_bytes()).expect("keys"),
            slot: Slot(slot),
            group: GroupId(1),
            clock: UnixMillis(clock),
            keys: 0,
            bytes: 0,
            load: 0,
            is_fixed: false,
            may_join: false,
            walks: false,
        };
        let mut report = Vec::new();
        note.put(&mut report);
        table.learn(&report);
    }

    fn slots(table: &RangeTable) -> [u16; 4] {
        ["", "f", "m", "z"].map(|key| table.slot_of(key.as_bytes()).get())
    }

    #[test]
    fn a_later_report_replaces_what_it_overlaps_and_no_more() {
        let mut table = RangeTable::default();
        tell(&mut table, "", "", 1, 10);
        tell(&mut table, "f", "m", 2, 11);
        assert_eq!(slots(&table), [1, 2, 1, 1]);
        tell(&mut table, "", "", 1, 10);
        assert_eq!(slots(&table), [1, 2, 1, 1], "an old report");
        tell(&mut table, "g", "", 3, 12);
        assert_eq!(slots(&table), [1, 2, 3, 3]);
        assert_eq!(table.slot_at(KeyPosition::below(0, b"g")), Some(Slot(2)));
        assert_eq!(table.slot_at(KeyPosition::below(0, b"")), Some(Slot(3)));
        tell(&mut table, "", "", 4, 12);
        assert_eq!(table.notes().count(), 1);
    }

    #[test]
    fn a_repeated_report_is_no_change() {
        let mut table = RangeTable::default();
        tell(&mut table, "a", "i", 1, 10);
        tell(&mut table, "a", "i", 1, 11);
        assert_eq!(table.changes, 1);
        assert_eq!(table.slot_at(KeyPosition::at(0, b"i")), None);
    }
}
