//! The changes to some slots between two views. A slot move sends one such delta in each pass.
//!
//! A pass takes a [`Frozen`] view and sends its diff against the previous pass's view; the first pass sends
//! everything. Writes are not tracked: [`Difference`] finds them as the parts that the two views do not
//! share. A change is the state of one item (key, session row, counters of a slot) and never a command, so it
//! means the same wherever and however late it is applied.
//!
//! The catalog, ranges and fences come first: no write may reach a slot without them. The changes of a run of
//! slots follow in this order: the counters of its slots, then its session rows, then its keys; rows and keys
//! in the order of positions. Counters first, since no key may be newer than its slot.
//!
//! A large collection is never one change. The key's change gives its kind, and its elements follow as
//! splices (index, number removed, new elements). If the previous pass had the collection, only the unshared
//! parts are sent ([`tree`](crate::collection::tree)), so a million unchanged members cost nothing.
//!
//! Expiry needs no special case. A key that has expired by the source's clock is either removed there
//! already, and then the next delta removes it and updates its slot's counters; or it is still stored, and is
//! sent as it is, with its expiry time. So the source's hash matches what was sent, whenever the view was
//! taken, and the two sides can be compared exactly. The key stays expired: the target adopts the source's
//! clock before it serves the slots. Until then the slots are hidden there, so nothing expires and no command
//! sees the key.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::{SessionId, Slot, UnixMillis};

use crate::collection::tree::Splice;
use crate::fences::Fences;
use crate::limits::SPLICE_REMOVED_MAX;
use crate::sessions::SessionRow;
use crate::snapshot::frozen::{Frozen, Stretch};
use crate::snapshot::view::{KeyItem, SlotItem, key_item, slot_item};
use crate::storage::{Difference, Entry, Side, Slots};
use crate::value::chunks::Chunks;
use crate::value::{Text, ValueRef};

/// One difference between two snapshots of the slots that are migrating to another shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change<'a> {
    /// A slot's new version counters. The receiving shard computes the slot's key count and hash itself.
    Slot(SlotItem),
    /// The replies that a client session now has stored in a slot, if they have changed.
    Session(Slot, Cow<'a, SessionRow>),
    SessionGone {
        slot: Slot,
        session: SessionId,
    },
    /// The current state of a new or changed key. The receiver derives the slot from the key's name or key
    /// range. A collection is sent empty, and its elements follow as further changes.
    Key(KeyItem<'a>),
    /// A changed key whose collection or long string the receiver already has. Edits to that value follow.
    Kept {
        key: &'a [u8],
        expiry: Option<UnixMillis>,
        version: u64,
    },
    /// Replaces `removed` elements of a collection at index `index` with others, encoded as a leaf.
    Splice {
        key: &'a [u8],
        index: u64,
        removed: u64,
        elements: &'a [u8],
    },
    /// A chunk of a long string.
    Chunk {
        key: &'a [u8],
        offset: u64,
        bytes: &'a [u8],
    },
    KeyGone {
        key: &'a [u8],
    },
    /// A new or raised fencing token. It applies to all slots of a shard, so every migration carries it.
    Fence {
        end: UnixMillis,
        name: &'a [u8],
        number: u64,
    },
    /// A newer version of the cluster-wide metadata, encoded. Every slot migration carries it.
    Catalog(&'a [u8]),
    /// Which databases are sharded by key range, and the new or changed key ranges, encoded.
    Ranges(&'a [u8]),
}

/// The changes from one snapshot of some slots to a later one. It can be sent to another thread, and is best
/// dropped there, since it frees the old snapshot as it iterates.
#[derive(Debug)]
pub struct Delta {
    old_slots: Slots,
    new: Frozen,
    /// The fencing tokens that are still to be returned, in reverse order.
    fences: Vec<(UnixMillis, Bytes, u64)>,
    fence: Bytes,
    catalog_is_due: bool,
    ranges: Vec<u8>,
    ranges_are_due: bool,
    /// The ranges of adjacent slots that are still to be compared, the current one first.
    passages: VecDeque<Passage>,
    /// For a collection that was just returned, the edits to it that are still to be returned.
    splices: VecDeque<Splice>,
    /// The buffer for the encoded elements of the [`Change::Splice`] that was returned last.
    encoded: Vec<u8>,
    /// For a long string that was just returned, the offsets of its chunks that are still to be returned.
    chunks: VecDeque<usize>,
    /// The number of keys and session records examined, in the slot ranges whose comparison has finished.
    examined: u64,
}

#[derive(Debug)]
struct Passage {
    /// The next slot to compare, in a range of adjacent slots that ends with `last_slot`.
    next_slot: u16,
    last_slot: u16,
    rows: Difference<Arc<SessionRow>>,
    keys: Difference<Entry>,
}

/// The kind of the next change, and whether its data is in the old or the new snapshot.
#[derive(Clone, Copy)]
enum Found {
    Slot(SlotItem),
    Row(Side),
    Key(Side),
}

impl Delta {
    /// Creates the delta from `old` to `new`. Without `old`, everything in `new` counts as changed.
    ///
    /// # Panics
    /// If the two views cover different slots.
    #[must_use]
    pub fn new(old: Option<Frozen>, new: Frozen) -> Self {
        let known = old.as_ref().map(|old| Arc::clone(&old.fences));
        let known = known.unwrap_or_default();
        let catalog_is_due =
            old.as_ref().map_or(0, |old| old.catalog.version()) < new.catalog.version();
        let fences = raised(&known, &new.fences);
        let known = old.as_ref().map(|old| Arc::clone(&old.ranges));
        let ranges = new.ranges.encode_since(&known.unwrap_or_default(), |slot| {
            let mut stretches = new.stretches.iter();
            stretches.any(|stretch| (stretch.first..=stretch.last).contains(&slot.get()))
        });
        let (old_slots, olds) = match old {
            None => (Slots::new(), new.stretches.iter().map(|_| None).collect()),
            Some(Frozen {
                slots,
                stretches,
                fences: _,
                catalog: _,
                ranges: _,
                locator: _,
            }) => {
                let runs = |stretches: &[Stretch]| {
                    let runs = stretches.iter().map(|one| (one.first, one.last));
                    runs.collect::<Vec<_>>()
                };
                assert_eq!(runs(&stretches), runs(&new.stretches), "the slots of both");
                (slots, stretches.into_iter().map(Some).collect::<Vec<_>>())
            }
        };
        let passages = olds.into_iter().zip(&new.stretches).map(|(old, new)| {
            let (rows, keys) = old.map(|old| (old.rows, old.keys)).unzip();
            Passage {
                next_slot: new.first,
                last_slot: new.last,
                rows: Difference::between(rows, &new.rows),
                keys: Difference::between(keys, &new.keys),
            }
        });
        Self {
            old_slots,
            passages: passages.collect(),
            splices: VecDeque::new(),
            encoded: Vec::new(),
            chunks: VecDeque::new(),
            new,
            fences,
            fence: Bytes::new(),
            catalog_is_due,
            ranges_are_due: ranges.is_some(),
            ranges: ranges.unwrap_or_default(),
            examined: 0,
        }
    }

    /// Returns the next change, borrowed until the next call, or `None` at the end. It skips the data that
    /// both snapshots share, so it examines only what was written between them and the trie nodes above that.
    pub fn next_change(&mut self) -> Option<Change<'_>> {
        if !self.splices.is_empty() {
            return self.next_splice();
        }
        if let Some(offset) = self.chunks.pop_front() {
            return self.chunk_at(offset);
        }
        if std::mem::take(&mut self.catalog_is_due) {
            return Some(Change::Catalog(self.new.catalog.encoded()));
        }
        if std::mem::take(&mut self.ranges_are_due) {
            return Some(Change::Ranges(&self.ranges));
        }
        if let Some((end, name, number)) = self.fences.pop() {
            self.fence = name;
            let name = &self.fence;
            return Some(Change::Fence { end, name, number });
        }
        let found = loop {
            let passage = self.passages.front_mut()?;
            if let Some(found) = passage.advance(&self.old_slots, &self.new.slots) {
                break found;
            }
            self.examined += passage.examined();
            self.passages.pop_front();
        };
        let passage = self.passages.front()?;
        Some(match found {
            Found::Slot(item) => Change::Slot(item),
            Found::Row(side) => {
                let item = passage.rows.item(side);
                let (slot, session) = (item.position.slot(), item.value.session);
                match side {
                    Side::Old => Change::SessionGone { slot, session },
                    Side::New => Change::Session(slot, Cow::Borrowed(&item.value)),
                }
            }
            Found::Key(side) => {
                let entry = &passage.keys.item(side).value;
                let old = passage.keys.replaced().map(|item| &item.value);
                match (side, entry.value()) {
                    (Side::Old, _) => Change::KeyGone { key: entry.key() },
                    (Side::New, ValueRef::String(Text::Chunked(chunks))) => {
                        let old = old
                            .and_then(Entry::chunks)
                            .filter(|old| old.len() <= chunks.len());
                        self.chunks = chunks
                            .changed_since(old.unwrap_or(&Chunks::default()))
                            .into();
                        old.map_or(Change::Key(key_item(entry)), |_| kept(entry))
                    }
                    (Side::New, ValueRef::String(_)) => Change::Key(key_item(entry)),
                    (Side::New, ValueRef::Collection(new)) => {
                        let (splices, is_kept) = new.splices_since(old.and_then(Entry::collection));
                        self.splices = splices;
                        match is_kept {
                            true => kept(entry),
                            false => Change::Key(key_item(entry)),
                        }
                    }
                }
            }
        })
    }

    fn chunk_at(&self, offset: usize) -> Option<Change<'_>> {
        let entry = &self.passages.front()?.keys.item(Side::New).value;
        Some(Change::Chunk {
            key: entry.key(),
            offset: offset as u64,
            bytes: entry.chunks()?.chunk_at(offset),
        })
    }

    /// Returns the next edit, a replacement of some elements, to the collection of the last returned key.
    fn next_splice(&mut self) -> Option<Change<'_>> {
        let entry = &self.passages.front()?.keys.item(Side::New).value;
        let (key, row) = (entry.key(), entry.collection()?.row());
        let splice = self.splices.front_mut()?;
        let index = splice.index;
        let removed = splice.removed.min(SPLICE_REMOVED_MAX);
        splice.removed -= removed;
        let most = if splice.removed > 0 { 0 } else { splice.added };
        self.encoded.clear();
        let count = row.encode_piece(index, most, &self.new.locator, &mut self.encoded);
        splice.index += count;
        splice.added -= count;
        if (splice.removed, splice.added) == (0, 0) {
            self.splices.pop_front();
        }
        Some(Change::Splice {
            key,
            index,
            removed,
            elements: &self.encoded,
        })
    }

    /// Returns the number of keys and session records examined so far, in either snapshot.
    #[must_use]
    pub fn examined(&self) -> u64 {
        let ahead = self.passages.iter().map(Passage::examined);
        self.examined + ahead.sum::<u64>()
    }

    /// Returns the later snapshot, from which the next round of a slot migration computes its changes.
    #[must_use]
    pub fn into_new(self) -> Frozen {
        self.new
    }
}

/// Returns the fencing tokens that are new or raised since `old`, in reverse order.
fn raised(old: &Arc<Fences>, new: &Arc<Fences>) -> Vec<(UnixMillis, Bytes, u64)> {
    if Arc::ptr_eq(old, new) {
        return Vec::new();
    }
    let rows = new.iter().rev();
    let rows = rows.filter(|(fence, number)| old.get(fence) != Some(number));
    rows.map(|((end, name), number)| (*end, name.clone(), *number))
        .collect()
}

impl Passage {
    fn advance(&mut self, old_slots: &Slots, new_slots: &Slots) -> Option<Found> {
        while self.next_slot <= self.last_slot {
            let slot = Slot(self.next_slot);
            self.next_slot += 1;
            let (old, new) = (old_slots.get(slot), new_slots.get(slot));
            // A slot's other counters are sums over its contents, which the receiver recomputes.
            if (new.version, new.last_removal) != (old.version, old.last_removal) {
                return Some(Found::Slot(slot_item(slot, new)));
            }
        }
        let row = self.rows.advance().map(Found::Row);
        row.or_else(|| self.keys.advance().map(Found::Key))
    }

    fn examined(&self) -> u64 {
        self.rows.examined() + self.keys.examined()
    }
}

fn kept(entry: &Entry) -> Change<'_> {
    Change::Kept {
        key: entry.key(),
        expiry: entry.expiry(),
        version: entry.version(),
    }
}
