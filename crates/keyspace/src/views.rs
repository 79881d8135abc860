//! Pinned views: named snapshots of some slots at one log entry, kept until they are released or expire.
//!
//! A view that only one replica takes dies with that replica. So pinning is a command: every replica takes
//! the view when it applies the entry, and any of them can serve it later, whoever leads by then. That costs
//! each replica a reference to the directory's root, and a copy of every key that is written meanwhile.
//!
//! Only the view's metadata is replicated: its name, slots and expiry time. Its keys are not in snapshots,
//! which would otherwise hold another copy of the state per view. A replica that starts from a snapshot knows
//! the view by name, lacks its keys, and reports that. Other replicas have them.
//!
//! A view expires by the logged clock, so that an abandoned view is not kept for ever.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::{Slot, SlotSet, UnixMillis};

use crate::catalog::Catalog;
use crate::collection::Pair;
use crate::expiry::ExpiryIndex;
use crate::garbage::Garbage;
use crate::hash;
use crate::limits::{VIEW_LIFE_MS_MAX, VIEW_NAME_BYTES_MAX, VIEWS_MAX};
use crate::position::Position;
use crate::storage::{Difference, Directory, Entry, Side, StoredKey};

/// The replicated metadata of a pinned view: a named snapshot that every replica keeps until it expires.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PinnedItem {
    /// The snapshot's name, which clients never use twice.
    pub name: Bytes,
    /// The timestamp of the log entry that took the snapshot. Keys that had expired by then are not in it.
    pub taken: UnixMillis,
    /// The snapshot is dropped once a log entry has a later timestamp than this.
    pub end: UnixMillis,
    /// The slots that the snapshot covers. This shard owned all of them when it took the snapshot.
    pub slots: Arc<SlotSet>,
}

#[derive(Debug)]
struct Pinned {
    item: PinnedItem,
    /// The snapshot's keys; `None` if this replica started from a later Raft snapshot, or lacked the memory.
    content: Option<Content>,
}

#[derive(Debug)]
struct Content {
    keys: Directory<Entry>,
    catalog: Arc<Catalog>,
    ordered: u16,
}

impl Content {
    fn borrow(&self) -> PinnedKeys<'_> {
        PinnedKeys {
            keys: &self.keys,
            catalog: &self.catalog,
            ordered: self.ordered,
        }
    }
}

impl PinnedItem {
    pub(crate) fn hash(&self) -> u64 {
        let Self {
            name,
            taken,
            end,
            slots,
        } = self;
        let head = hash::numbers([5, hash::bytes(name), taken.get(), end.get()]);
        let runs = slots.runs();
        runs.fold(head, |state, (first, last)| {
            hash::numbers([state, u64::from(first), u64::from(last)])
        })
    }
}

/// Why a named snapshot cannot be taken.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NotPinned {
    Exists,
    TooMany,
}

/// The keys that were stored when a named snapshot was taken, including those outside its slots.
#[derive(Clone, Copy, Debug)]
pub struct PinnedKeys<'a> {
    pub(crate) keys: &'a Directory<Entry>,
    /// The cluster-wide metadata (settings, users and so on) when the snapshot was taken.
    pub catalog: &'a Arc<Catalog>,
    /// A bit mask of the databases that were sharded by key range when the snapshot was taken.
    pub ordered: u16,
}

impl<'a> PinnedKeys<'a> {
    /// Returns the snapshot's number of keys, even expired ones and those in slots of other shards.
    pub fn stored_len(self) -> u64 {
        self.keys.len()
    }

    pub fn keys_from(self, from: Position) -> impl Iterator<Item = StoredKey<'a>> {
        self.keys.range(from).map(StoredKey)
    }

    /// Calls `each` with the old and new state of every key that differs from the snapshot `earlier`, from
    /// position `from` to the end of slot `last`. Without `earlier` all keys are new. Returns the number of
    /// keys examined.
    pub fn changes(
        self,
        earlier: Option<Self>,
        from: Position,
        last: Slot,
        mut each: impl FnMut(Pair<StoredKey<'_>>) -> ControlFlow<()>,
    ) -> u64 {
        let (_, last) = Position::range_of(last);
        if from > last {
            return 0;
        }
        let earlier = earlier.map(|view| view.keys.span(from, last));
        let mut difference = Difference::between(earlier, &self.keys.span(from, last));
        while let Some(side) = difference.advance() {
            let key = StoredKey(difference.item(side));
            let pair = match (side, difference.replaced()) {
                (Side::Old, _) => Pair::Removed(key),
                (Side::New, None) => Pair::Added(key),
                (Side::New, Some(old)) => Pair::Both(StoredKey(old), key),
            };
            if each(pair).is_break() {
                break;
            }
        }
        difference.examined()
    }
}

#[derive(Default, Debug)]
pub struct Views {
    pinned: BTreeMap<Bytes, Pinned>,
    /// The name of the snapshot that the last applied command took for a cluster-wide backup. Not replicated.
    marked: Option<Bytes>,
}

impl Views {
    pub fn items(&self) -> impl Iterator<Item = &PinnedItem> {
        self.pinned.values().map(|pinned| &pinned.item)
    }

    /// Returns the metadata of a named snapshot, with its keys if this replica has them.
    pub(crate) fn get(&self, name: &[u8]) -> Option<(&PinnedItem, Option<PinnedKeys<'_>>)> {
        let Pinned { item, content } = self.pinned.get(name)?;
        Some((item, content.as_ref().map(Content::borrow)))
    }

    /// Returns a copy that shares the snapshots' keys, but forgets which one was just taken for a backup.
    pub(crate) fn share(&self) -> Self {
        let mut copy = Self::default();
        for Pinned { item, content } in self.pinned.values() {
            copy.insert(item.clone(), content.as_ref().map(Content::borrow));
        }
        copy
    }

    /// Loads a named snapshot's metadata from a Raft snapshot. Returns false if it is invalid or a duplicate.
    pub(crate) fn load(&mut self, item: &PinnedItem) -> bool {
        (1..=VIEW_NAME_BYTES_MAX).contains(&item.name.len())
            && item.taken <= item.end
            && self.insert(item.clone(), None)
    }

    fn insert(&mut self, item: PinnedItem, keys: Option<PinnedKeys<'_>>) -> bool {
        let content = keys.map(|shown| Content {
            keys: shown.keys.share(),
            catalog: Arc::clone(shown.catalog),
            ordered: shown.ordered,
        });
        let name = item.name.clone();
        self.pinned.insert(name, Pinned { item, content }).is_none()
    }

    pub(crate) fn pin(
        &mut self,
        name: &[u8],
        slots: SlotSet,
        keys: PinnedKeys<'_>,
        clock: UnixMillis,
        life_ms: u64,
    ) -> Result<(), NotPinned> {
        if self.pinned.contains_key(name) {
            return Err(NotPinned::Exists);
        }
        if self.pinned.len() >= VIEWS_MAX {
            return Err(NotPinned::TooMany);
        }
        let item = PinnedItem {
            name: Bytes::copy_from_slice(name),
            taken: clock,
            end: clock + life_ms.min(VIEW_LIFE_MS_MAX),
            slots: Arc::new(slots),
        };
        self.insert(item, Some(keys));
        Ok(())
    }

    pub(crate) fn extend(&mut self, name: &[u8], clock: UnixMillis, life_ms: u64) -> bool {
        let end = clock + life_ms.min(VIEW_LIFE_MS_MAX);
        let Some(pinned) = self.pinned.get_mut(name) else {
            return false;
        };
        pinned.item.end = pinned.item.end.max(end);
        true
    }

    pub(crate) fn unpin(&mut self, name: &[u8], garbage: &mut Garbage) -> bool {
        let Some(pinned) = self.pinned.remove(name) else {
            return false;
        };
        if let Some(content) = pinned.content {
            garbage.add_keys(vec![content.keys.into_walk()], ExpiryIndex::default());
        }
        true
    }

    pub(crate) fn contents_mut(&mut self) -> Vec<&mut Directory<Entry>> {
        let contents = self.pinned.values_mut().flat_map(|view| &mut view.content);
        contents.map(|content| &mut content.keys).collect()
    }

    /// Takes the keys out of all named snapshots, to be freed. Their names and expiry times stay.
    pub fn take_contents(&mut self) -> impl Send + use<> {
        let contents = self.pinned.values_mut().map(|pinned| pinned.content.take());
        contents.flatten().collect::<Vec<_>>()
    }

    pub(crate) fn remove_expired(&mut self, clock: UnixMillis, garbage: &mut Garbage) {
        while let Some(ended) = self.pinned.values().find(|pinned| pinned.item.end < clock) {
            self.unpin(&ended.item.name.clone(), garbage);
        }
    }

    /// Records that the command being applied has taken the snapshot `view` for a cluster-wide backup.
    pub fn mark(&mut self, view: &[u8]) {
        self.marked = Some(Bytes::copy_from_slice(view));
    }

    #[inline]
    pub(crate) fn unmark(&mut self) {
        if self.marked.is_some() {
            self.marked = None;
        }
    }

    /// Returns true if no command or Raft snapshot was applied since the backup snapshot `view` was taken.
    pub fn stands_at(&self, view: &[u8]) -> bool {
        self.marked.as_deref() == Some(view)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_field_is_in_the_hash() {
        let item = PinnedItem {
            name: Bytes::from_static(b"a"),
            taken: UnixMillis(1),
            end: UnixMillis(2),
            slots: Arc::new(SlotSet::all()),
        };
        let mut others = [item.clone(), item.clone(), item.clone(), item.clone()];
        others[0].name = Bytes::from_static(b"b");
        others[1].taken = UnixMillis(0);
        others[2].end = UnixMillis(3);
        others[3].slots = Arc::new(SlotSet::none());
        for other in others {
            assert_ne!(other.hash(), item.hash(), "{other:?}");
        }
    }
}
