//! Reports whether a key may have changed since a [`Point`], so that a multi-shard read needs only one round.
//!
//! A table maps the hash of each written key to the index of the log entry that wrote it: its *stamp*. A cell
//! identifies its last key by a fingerprint, and shares one stamp among its other keys. So false positives
//! are possible if two other keys of a cell have changed, but false negatives are not. Bulk changes drop the
//! table instead. The next read recreates it, and it knows nothing before its *floor*, the index at that
//! time.
//!
//! A read that names no keys, such as DBSIZE, gets a [`Validity`] instead, from the stamp of the whole shard.
//!
//! Stamps are derived, and apply never reads them. A shard without reads over shards has no table.
//!
//! | rule | otherwise |
//! |---|---|
//! | A point of another group or term fits no key | redirects mix logs, and a recovery reuses indexes |
//! | A lent key is stamped at its return | a point between lock and return hides the write |
//! | Removals stamp, by expiry and eviction too | a key that vanished during the read seems long absent |
//! | Moves, flushes and a new catalog drop the table | a key leaves, is deleted, and its slot returns |

use std::cell::OnceCell;

use kvorum_base::{GroupId, Index, Planted, Term};

use crate::bugs;
use crate::limits::STAMP_CELLS;
use crate::position::Position;

/// The position of a log entry that a replica has fully applied, and that is therefore committed.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Point {
    pub group: GroupId,
    pub term: Term,
    pub index: Index,
}

/// The part of a shard's log over which the result of a read was the same.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Validity {
    /// The last log entry that may have changed the result. It follows `point` if it is half applied.
    pub changed: Index,
    /// The last log entry that was fully applied at the time of the read.
    pub point: Point,
    /// True if some of the read's keys were lent at its time, so that it may lack a committed transaction.
    pub has_locks: bool,
}

#[derive(Default, Debug)]
pub(crate) struct Stamps {
    applied: Point,
    /// The index of the log entry that is being applied, or else of the one applied last.
    pub(crate) current: Index,
    /// The index of the last log entry that may have changed any key, as a flush or a slot move does.
    pub(crate) bulk_change: Index,
    /// The index of the last log entry that created or removed a key in a served slot.
    pub(crate) name_change: Index,
    table: OnceCell<Cells>,
}

#[derive(Debug)]
struct Cells {
    floor: Index,
    /// The log index of the newest recorded write.
    newest: Index,
    stamps: Box<[Cell]>,
}

/// One cell of the hash table that maps keys to the log index of their last write, stored as a 32-bit offset.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Cell {
    fingerprint: u32,
    own: u32,
    others: u32,
}

/// The keys that may have changed since a given log position.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Since<'a> {
    All,
    None,
    /// The keys that this hash table of last writes shows as written after the given log offset.
    Above(&'a [Cell], u32),
}

impl Point {
    pub const BYTES: usize = 24;

    #[must_use]
    pub fn encode(self) -> [u8; Self::BYTES] {
        let numbers = [self.group.0, self.term.0, self.index.0].map(u64::to_le_bytes);
        std::array::from_fn(|at| numbers[at / 8][at % 8])
    }

    #[must_use]
    pub fn decode(bytes: &[u8; Self::BYTES]) -> Self {
        let number = |at: usize| u64::from_le_bytes(bytes.as_chunks().0[at]);
        Self {
            group: GroupId(number(0)),
            term: Term(number(1)),
            index: Index(number(2)),
        }
    }
}

impl Validity {
    #[must_use]
    pub fn encode(self) -> Vec<u8> {
        let changed = self.changed.0.to_le_bytes();
        [&self.point.encode()[..], &changed, &[self.has_locks.into()]].concat()
    }

    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (point, rest) = bytes.split_first_chunk()?;
        let (changed, has_locks) = rest.split_first_chunk()?;
        Some(Self {
            changed: Index(u64::from_le_bytes(*changed)),
            point: Point::decode(point),
            has_locks: has_locks != [0],
        })
    }

    /// Returns true if the read's result has not changed since `earlier`, a point from before the read.
    #[must_use]
    pub fn reaches_back_to(self, earlier: Point) -> bool {
        (self.point.group, self.point.term) == (earlier.group, earlier.term)
            && self.changed <= earlier.index
    }
}

impl Stamps {
    pub(crate) fn applied(&self) -> Point {
        self.applied
    }

    pub(crate) fn begin_entry(&mut self, index: Index) {
        self.current = index;
        let is_full = |cells: &Cells| u32::try_from(index.0 - cells.floor.0).is_err();
        if self.table.get().is_some_and(is_full) {
            self.table.take();
        }
    }

    pub(crate) fn end_entry(&mut self, applied: Point) {
        // No entry was begun if the state comes from a snapshot.
        if self.current != applied.index {
            self.bulk_change = applied.index;
        }
        (self.applied, self.current) = (applied, applied.index);
    }

    #[inline]
    pub(crate) fn stamp(&mut self, at: Position) {
        if let Some(cells) = self.table.get_mut() {
            cells.newest = self.current;
            let (index, fingerprint) = cell_of(at);
            let cell = &mut cells.stamps[index];
            if std::mem::replace(&mut cell.fingerprint, fingerprint) != fingerprint {
                cell.others = cell.own;
            }
            cell.own = (self.current.0 - cells.floor.0) as u32;
        }
    }

    /// Records that a key is created or removed. Only the keys of served slots count.
    #[inline]
    pub(crate) fn stamp_name(&mut self, is_served: bool) {
        if is_served {
            self.name_change = self.current;
        }
    }

    /// Drops the table of the keys' last writes, so that every key counts as changed.
    pub(crate) fn raise_floor(&mut self, planted: Planted) {
        if !planted.has(bugs::FLOOR_KEPT) {
            self.bulk_change = self.current;
            self.table.take();
        }
    }

    pub(crate) fn since(&self, point: Point, planted: Planted) -> Since<'_> {
        let cells = self.table.get_or_init(|| Cells {
            floor: self.current,
            newest: self.current,
            stamps: vec![Cell::default(); STAMP_CELLS].into(),
        });
        let is_own = (point.group == self.applied.group || planted.has(bugs::POINT_OF_OTHER_GROUP))
            && (point.term == self.applied.term || planted.has(bugs::POINT_OF_OTHER_TERM));
        if !is_own || point.index < cells.floor {
            Since::All
        } else if point.index >= cells.newest {
            Since::None
        } else {
            Since::Above(&cells.stamps, (point.index.0 - cells.floor.0) as u32)
        }
    }
}

impl Since<'_> {
    pub(crate) fn has(self, at: Position) -> bool {
        match self {
            Self::All => true,
            Self::None => false,
            Self::Above(stamps, point) => {
                let (index, fingerprint) = cell_of(at);
                match stamps[index] {
                    cell if cell.fingerprint == fingerprint => cell.own > point,
                    cell => cell.others > point,
                }
            }
        }
    }
}

/// Returns a key's cell index and fingerprint. Neither depends on its slot, which a range split may change.
fn cell_of(at: Position) -> (usize, u32) {
    let (hash, cells) = (at.key_hash(), STAMP_CELLS as u64);
    ((hash % cells) as usize, (hash / cells) as u32)
}
