//! A consistent view of a keyspace, as it is at one applied index.
//!
//! Taking one costs a few counts, whatever the size; while it lives, the first write to a key
//! copies that key. It is handed out item by item in the order of slots: what belongs to the whole,
//! then each slot with its session rows and its keys. Buckets are let go as they are passed, so a view
//! is best consumed (or dropped) on another thread: dropping many buckets that nobody else holds any
//! more costs milliseconds.
//!
//! Everything that apply can see is among the items; whatever is not (deadline index, order of
//! removal, sums) is derived again by [`Loader`](crate::Loader). What pinned views show is not: it would be
//! the state once more for each.

use std::sync::Arc;

use kvorum_base::name::key_of;
use kvorum_base::planted::{Bug, Planted};
use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{SessionId, Slot, SlotSet, UnixMillis};

use crate::catalog::Catalog;
use crate::fences::Fences;
use crate::keyspace::Keyspace;
use crate::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::ranges::Ranges;
use crate::sessions::row::{Recorded, SessionRow};
use crate::storage::directory::{Bucket, Compared, Walk};
use crate::storage::entry::{Entry, VERSION_MAX};
use crate::storage::slots::{SlotState, Slots};
use crate::value::{Text, ValueRef};
use crate::views::PinnedItem;

/// One piece of the state. The order is: the meta item; the catalog and the ranges, if there are any; then
/// for each slot that ever changed, in order, its slot item, its sessions, its keys; behind a key that holds
/// a collection, its elements.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Item<'a> {
    /// What belongs to the whole.
    Meta(&'a MetaItem),
    /// The catalog, encoded.
    Catalog(&'a [u8]),
    /// The ordered databases and the ranges, encoded.
    Ranges(&'a [u8]),
    /// A slot.
    Slot(SlotItem),
    /// A session's row in the last slot.
    Session(SessionItem<'a>),
    /// A key of the last slot.
    Key(KeyItem<'a>),
    /// The next elements of the last key's collection: few, or one that is long.
    Elements(&'a [u8]),
    /// A chunk of the last key's string, with its offset.
    Chunk(u64, &'a [u8]),
}

/// What belongs to no slot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MetaItem {
    /// The logged clock.
    pub clock: UnixMillis,
    /// The level that decides how commands are applied.
    pub level: u32,
    /// The next session to be opened.
    pub next_session: SessionId,
    /// How many sessions end when, in order.
    pub open_sessions: Vec<(UnixMillis, u64)>,
    /// The slots whose keys commands see; what else follows is hidden.
    pub served: Arc<SlotSet>,
    /// The pinned views, by name; not what they show.
    pub pinned: Vec<PinnedItem>,
    /// The fences.
    pub fences: Arc<Fences>,
    /// What is lent and borrowed, encoded; empty if nothing is.
    pub loans: Vec<u8>,
}

/// What is kept for a slot. Counts and hash are what its sessions and keys come to: checked when they
/// are loaded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SlotItem {
    /// The slot.
    pub slot: Slot,
    /// How many changes were applied to it.
    pub version: u64,
    /// The version at the last removal of a key.
    pub last_removal: u64,
    /// How many session items follow.
    pub sessions: u64,
    /// How many key items follow these.
    pub keys: u64,
    /// The sum of the hashes of them all.
    pub hash: u64,
}

/// What a slot remembers of a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SessionItem<'a> {
    /// The session.
    pub session: SessionId,
    /// When it ends.
    pub end: UnixMillis,
    /// The largest sequence number seen in this slot.
    pub last_sequence: u64,
    /// The replies that may be asked for again, by rising sequence number.
    pub replies: &'a [Recorded],
}

/// A key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyItem<'a> {
    /// The key.
    pub key: &'a [u8],
    /// What it holds. Of a collection only the kind counts: its elements follow. So do the chunks of a
    /// string.
    pub value: ValueRef<'a>,
    /// When it ends, if it does.
    pub deadline: Option<UnixMillis>,
    /// Its version.
    pub version: u64,
}

impl SlotItem {
    /// Whether there is such a slot and it can have such versions.
    pub(crate) fn is_holdable(&self) -> bool {
        self.slot.get() < SLOT_COUNT
            && self.last_removal <= self.version
            && self.version <= VERSION_MAX
    }
}

impl KeyItem<'_> {
    /// Whether a keyspace can hold such a key, in a slot that is as new as it.
    pub(crate) fn is_holdable(&self) -> bool {
        let is_too_long = match self.value {
            ValueRef::String(text) => text.flat().is_some_and(|flat| flat.len() > VALUE_BYTES_MAX),
            ValueRef::Collection(_) => false,
        };
        key_of(self.key).len() <= KEY_BYTES_MAX && !is_too_long && self.version <= VERSION_MAX
    }
}

/// The view. It can be sent to another thread.
#[derive(Debug)]
pub struct View {
    meta: MetaItem,
    meta_is_due: bool,
    catalog: Arc<Catalog>,
    catalog_is_due: bool,
    /// Until they are handed out.
    ranges: Option<Arc<Ranges>>,
    slots: Slots,
    /// The next slot to look for.
    next_slot: u32,
    /// What of the current slot is still to come.
    sessions_due: u64,
    keys_due: u64,
    /// Of the last key's collection: the places of the elements that are still to come.
    elements: std::ops::Range<u64>,
    /// Some of them, as they are handed out.
    packed: Vec<u8>,
    /// The offsets of the last key's chunks that are still to come.
    chunks: std::vec::IntoIter<usize>,
    rows: Passage<Arc<SessionRow>>,
    keys: Passage<Entry>,
    planted: Planted,
}

/// A walk with a place in its current bucket.
#[derive(Debug)]
struct Passage<T> {
    walk: Walk<T>,
    bucket: Option<triomphe::Arc<Bucket<T>>>,
    next: usize,
}

impl<T: Compared> Passage<T> {
    fn new(walk: Walk<T>) -> Self {
        Self {
            walk,
            bucket: None,
            next: 0,
        }
    }

    /// Moves on to the next one; buckets that are done are let go.
    fn advance(&mut self) -> &T {
        loop {
            if self
                .bucket
                .as_ref()
                .is_some_and(|bucket| self.next < bucket.len())
            {
                break;
            }
            self.bucket = self.walk.next_bucket().inspect(|bucket| T::warm(bucket));
            self.next = 0;
            assert!(self.bucket.is_some(), "a slot counts more than there is");
        }
        let Some(bucket) = &self.bucket else {
            unreachable!("found above");
        };
        self.next += 1;
        &bucket.item(self.next - 1).value
    }

    /// The one that was moved to last.
    fn current(&self) -> Option<&T> {
        let place = self.next.checked_sub(1)?;
        Some(&self.bucket.as_ref()?.get(place)?.value)
    }
}

impl Keyspace {
    /// Takes a view of everything as it is now. Microseconds, and a copy of what is borrowed.
    ///
    /// Every field of the keyspace is either in the view or named as derived here: a new one does
    /// not compile until somebody has thought of it.
    #[must_use]
    pub fn view(&self) -> View {
        let Self {
            locator: _,
            keys,
            rows,
            slots,
            served: _,
            databases: _,
            hidden_keys: _,
            deadlines: _,
            row_ends: _,
            clock: _,
            since_clock: _,
            aftermath: _,
            level: _,
            next_session: _,
            open_sessions: _,
            pinned: _,
            fences: _,
            catalog,
            loans: _,
            ranges,
            served_ranges: _,
            sorted: _,
            leaving: _,
            leftovers: _,
            step: _,
            key_bytes: _,
            row_bytes: _,
            garbage: _,
            garbage_steps_paid: _,
            unindexed: _,
            warmed: _,
            meter: _,
            memory: _,
            traces: _,
            chance: _,
            scripts: _,
            lookups: _,
            marked: _,
            planted,
            #[cfg(any(debug_assertions, feature = "planted"))]
                local_clock: _,
        } = self;
        View {
            meta: self.meta_item(),
            meta_is_due: true,
            catalog: Arc::clone(catalog),
            catalog_is_due: catalog.version() > 0,
            ranges: (ranges.ordered != 0).then(|| Arc::clone(ranges)),
            slots: slots.clone(),
            next_slot: 0,
            sessions_due: 0,
            keys_due: 0,
            elements: 0..0,
            packed: Vec::new(),
            chunks: Vec::new().into_iter(),
            rows: Passage::new(rows.walk()),
            keys: Passage::new(keys.walk()),
            planted: *planted,
        }
    }

    fn meta_item(&self) -> MetaItem {
        MetaItem {
            clock: self.clock,
            level: self.level,
            next_session: self.next_session,
            open_sessions: self
                .open_sessions
                .iter()
                .map(|(&end, &n)| (end, n))
                .collect(),
            served: Arc::clone(&self.served),
            pinned: self.pinned().cloned().collect(),
            fences: Arc::clone(&self.fences),
            loans: self.loans.encode(),
        }
    }
}

impl View {
    /// What belongs to the whole.
    #[must_use]
    pub fn meta(&self) -> &MetaItem {
        &self.meta
    }

    /// The next item. Each is borrowed until the next call.
    pub fn next_item(&mut self) -> Option<Item<'_>> {
        if self.meta_is_due {
            self.meta_is_due = false;
            return Some(Item::Meta(&self.meta));
        }
        if std::mem::take(&mut self.catalog_is_due) {
            return Some(Item::Catalog(self.catalog.encoded()));
        }
        if let Some(ranges) = self.ranges.take() {
            self.packed = ranges.encode(|_, _| true);
            return Some(Item::Ranges(&self.packed));
        }
        if self.sessions_due > 0 {
            self.sessions_due -= 1;
            return Some(Item::Session(session_item(self.rows.advance())));
        }
        if !self.elements.is_empty() {
            let place = self.elements.start;
            let Some(ValueRef::Collection(collection)) = self.keys.current().map(Entry::value)
            else {
                unreachable!("the last key has elements");
            };
            self.packed.clear();
            self.elements.start += collection.row().pack(place, &mut self.packed);
            return Some(Item::Elements(&self.packed));
        }
        if let Some(offset) = self.chunks.next() {
            return Some(Item::Chunk(
                offset as u64,
                self.keys.current()?.chunks()?.piece_at(offset),
            ));
        }
        if self.keys_due > 0 {
            self.keys_due -= 1;
            let item = key_item(self.keys.advance());
            if let ValueRef::String(Text::Chunked(chunks)) = item.value {
                self.chunks = chunks.changed_since(&crate::Chunks::default()).into_iter();
            }
            self.elements = 0..match item.value {
                ValueRef::String(_) => 0,
                ValueRef::Collection(collection) => collection.len(),
            };
            return Some(Item::Key(item));
        }
        let from = u16::try_from(self.next_slot).ok()?;
        let (slot, state) = self.slots.touched_from(from).next()?;
        self.next_slot = u32::from(slot.get()) + 1;
        let mut item = slot_item(slot, state);
        if self.planted.has(Bug::SessionsNotInSnapshot) {
            item.sessions = 0;
            item.hash = item.hash.wrapping_sub(state.rows_hash);
        }
        (self.sessions_due, self.keys_due) = (item.sessions, item.keys);
        Some(Item::Slot(item))
    }
}

pub(crate) fn slot_item(slot: Slot, state: &SlotState) -> SlotItem {
    let SlotState {
        version,
        last_removal,
        keys,
        rows,
        bytes: _,
        row_bytes: _,
        keys_hash,
        rows_hash,
    } = *state;
    SlotItem {
        slot,
        version,
        last_removal,
        sessions: rows,
        keys,
        hash: keys_hash.wrapping_add(rows_hash),
    }
}

pub(crate) fn session_item(row: &SessionRow) -> SessionItem<'_> {
    let SessionRow {
        session,
        end,
        last_sequence,
        replies,
    } = row;
    SessionItem {
        session: *session,
        end: *end,
        last_sequence: *last_sequence,
        replies,
    }
}

pub(crate) fn key_item(entry: &Entry) -> KeyItem<'_> {
    let (key, value, deadline, version) = entry.parts();
    KeyItem {
        key,
        value,
        deadline,
        version,
    }
}
