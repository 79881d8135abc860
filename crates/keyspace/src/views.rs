//! Pinned views: some slots as they were at one entry of the log, kept until somebody lets them go.
//!
//! A view that one replica takes dies with it. So taking one is a command: every replica takes it when it
//! applies the entry, and any of them can show it later, whoever leads by then. That costs each of them a
//! count on the root of the directory, and a copy of every key that is written meanwhile.
//!
//! What is replicated is *that* there is such a view: its name, its slots, its end. What it shows is not in
//! snapshots, which would hold the state once more for each view; a replica that begins with a snapshot
//! knows the view by name, has nothing to show, and says so. Others have it.
//!
//! A view ends by the logged clock, so that what nobody asks for any more is not kept for ever.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::planted::Bug;
use kvorum_base::{SlotSet, UnixMillis};

use crate::expiry::Deadlines;
use crate::hash;
use crate::keyspace::Keyspace;
use crate::keyspace::scan::StoredKey;
use crate::limits::{VIEW_LIFE_MS_MAX, VIEW_NAME_BYTES_MAX, VIEWS_MAX};
use crate::position::Position;
use crate::storage::directory::{Difference, Directory, Side};
use crate::storage::entry::Entry;

/// What is replicated of a pinned view.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PinnedItem {
    /// The name that it was given; never given twice by anybody.
    pub name: Bytes,
    /// The clock of the entry that took it: what had expired by then is not in it.
    pub taken: UnixMillis,
    /// It is let go when the logged clock has passed this.
    pub end: UnixMillis,
    /// Its slots: all of them were served here.
    pub slots: Arc<SlotSet>,
}

/// A view, and what it shows.
#[derive(Debug)]
pub(crate) struct Pinned {
    pub(crate) item: PinnedItem,
    /// `None` at a replica that has the view from a snapshot, or had no memory for it.
    pub(crate) content: Option<Directory<Entry>>,
}

impl PinnedItem {
    /// Whether a keyspace can have it.
    pub(crate) fn is_holdable(&self) -> bool {
        (1..=VIEW_NAME_BYTES_MAX).contains(&self.name.len()) && self.taken <= self.end
    }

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

/// Why a view is not taken.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NotPinned {
    /// There is one of this name.
    Exists,
    /// There are as many as there may be.
    TooMany,
}

/// The keys that were stored when a view was pinned, those of other slots too.
#[derive(Clone, Copy, Debug)]
pub struct PinnedKeys<'a>(&'a Directory<Entry>);

impl<'a> PinnedKeys<'a> {
    /// The keys from a position on.
    pub fn keys_from(self, from: Position) -> impl Iterator<Item = StoredKey<'a>> {
        self.0.range(from).map(StoredKey)
    }

    /// Shows `each` the keys from a position to the end of its slot that are not as in an `earlier` view,
    /// and whether they are gone. Without one all keys are new. Gives how many keys it looked at.
    pub fn changes(
        self,
        earlier: Option<Self>,
        from: Position,
        mut each: impl FnMut(StoredKey<'_>, bool) -> ControlFlow<()>,
    ) -> u64 {
        let (_, last) = Position::range_of(from.slot());
        let earlier = earlier.map(|keys| keys.0.span(from, last));
        let mut difference = Difference::between(earlier, &self.0.span(from, last));
        while let Some(side) = difference.advance() {
            if each(StoredKey(difference.item(side)), side == Side::Old).is_break() {
                break;
            }
        }
        difference.looked_at()
    }
}

impl Keyspace {
    /// The pinned views, by name.
    pub fn pinned(&self) -> impl Iterator<Item = &PinnedItem> {
        self.pinned.values().map(|pinned| &pinned.item)
    }

    /// Whether there is a pinned view of this name: `Some(false)` if this replica cannot show it.
    #[must_use]
    pub fn shows(&self, view: &[u8]) -> Option<bool> {
        let pinned = self.pinned.get(view)?;
        Some(pinned.content.is_some() || self.planted.has(Bug::ViewTakenAnew))
    }

    /// What a pinned view shows.
    pub fn content_of(&self, view: &[u8]) -> Option<(&PinnedItem, PinnedKeys<'_>)> {
        let Pinned { item, content } = self.pinned.get(view)?;
        let anew = self.planted.has(Bug::ViewTakenAnew).then_some(&self.keys);
        Some((item, PinnedKeys(content.as_ref().or(anew)?)))
    }

    /// Gives up what the views show, to be freed. They stay known by name, as after a snapshot.
    pub fn take_view_contents(&mut self) -> impl Send + use<> {
        self.pinned
            .values_mut()
            .filter_map(|pinned| pinned.content.take())
            .collect::<Vec<_>>()
    }

    /// Takes a view of these slots as they are now. Only in apply.
    pub fn pin(&mut self, name: &[u8], slots: SlotSet, life_ms: u64) -> Result<(), NotPinned> {
        if self.pinned.contains_key(name) {
            return Err(NotPinned::Exists);
        }
        if self.pinned.len() >= VIEWS_MAX {
            return Err(NotPinned::TooMany);
        }
        let item = PinnedItem {
            name: Bytes::copy_from_slice(name),
            taken: self.clock,
            end: self.clock + life_ms.min(VIEW_LIFE_MS_MAX),
            slots: Arc::new(slots),
        };
        let content = Some(self.keys.share());
        self.pinned
            .insert(item.name.clone(), Pinned { item, content });
        Ok(())
    }

    /// Notes that the command being applied has taken this view for a mark. Only in apply.
    pub fn mark(&mut self, view: &[u8]) {
        self.marked = Some(Bytes::copy_from_slice(view));
    }

    /// Another command or a step of a move is about to be applied.
    #[inline]
    pub fn leave_mark(&mut self) {
        if self.marked.is_some() && !self.planted.has(Bug::MarkSurvivesWrites) {
            self.marked = None;
        }
    }

    /// Whether nothing was applied since this view was taken for a mark. A replica that began with a later
    /// snapshot says no.
    #[must_use]
    pub fn stands_at(&self, view: &[u8]) -> bool {
        self.marked.as_deref() == Some(view)
    }

    /// Has a view end so much later than now; false if there is none of this name. Only in apply.
    pub fn keep_pinned(&mut self, name: &[u8], life_ms: u64) -> bool {
        let end = self.clock + life_ms.min(VIEW_LIFE_MS_MAX);
        let Some(pinned) = self.pinned.get_mut(name) else {
            return false;
        };
        pinned.item.end = pinned.item.end.max(end);
        true
    }

    /// Lets a view go; false if there was none of this name. What only it held is freed later, in bounded
    /// steps. Only in apply.
    pub fn unpin(&mut self, name: &[u8]) -> bool {
        let Some(pinned) = self.pinned.remove(name) else {
            return false;
        };
        if let Some(content) = pinned.content {
            self.throw_away(vec![content.into_walk()], Deadlines::default());
        }
        true
    }

    /// Lets go of the views that the clock has passed.
    pub(crate) fn end_pinned(&mut self) {
        let clock = self.clock;
        let ended = |pinned: &&Pinned| pinned.item.end < clock;
        while let Some(pinned) = self.pinned.values().find(ended) {
            let name = pinned.item.name.clone();
            self.unpin(&name);
        }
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
