//! Loads a snapshot: builds a keyspace from the items of a view. Items come from a file or from another node,
//! so each is checked, and every slot's counts and hash must equal those of its slot item.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use kvorum_base::Reader;

use super::Keyspace;
use crate::collection::CollectionRef;
use crate::fences::{self, FenceTable};
use crate::hash::Weight;
use crate::level::{LEVEL_FIRST, LEVEL_MAX};
use crate::limits::BUCKET_ITEMS_MAX;
use crate::position::Position;
use crate::sessions::SessionRow;
use crate::snapshot::view::{Item, KeyItem, MetaItem, SlotItem};
use crate::storage::{Entry, directory};
use crate::value::ValueRef;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LoadError {
    what: String,
}

impl fmt::Display for LoadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "not a keyspace: {}", self.what)
    }
}

impl std::error::Error for LoadError {}

fn refuse<T>(what: impl Into<String>) -> Result<T, LoadError> {
    Err(LoadError { what: what.into() })
}

/// Builds a keyspace from the items of a snapshot, in their order.
#[derive(Debug)]
pub struct Loader {
    keyspace: Keyspace,
    has_meta: bool,
    /// The header of the slot that is being loaded.
    slot: Option<SlotItem>,
    /// The last key loaded, if its value is a collection. The snapshot's next items hold the elements.
    collection: Option<Vec<u8>>,
    /// The key that was loaded last, if its value was an empty string: chunks of a long string may follow.
    string: Option<Vec<u8>>,
    /// The keys loaded last, buffered so that the key index and the slot's totals are updated once for many.
    /// Invariant: they are in the slot being loaded, in ascending positions.
    run: Vec<directory::Item<Entry>>,
    run_weight: Weight,
    highest: Option<Position>,
    /// The encoded keys and locks of cross-shard requests. They are loaded last: a lock needs its keys.
    loans: Vec<u8>,
}

impl Loader {
    /// Creates an empty loader. `secret` is the cluster's hash secret.
    #[must_use]
    pub fn new(secret: [u8; 16]) -> Self {
        Self {
            keyspace: Keyspace::new(secret),
            has_meta: false,
            slot: None,
            collection: None,
            string: None,
            run: Vec::new(),
            run_weight: Weight::default(),
            highest: None,
            loans: Vec::new(),
        }
    }

    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        self.keyspace.memory_bytes() + self.run_weight.bytes
            - self.keyspace.counted_savings(self.run_weight.saved_bytes)
    }

    /// Loads the next item. Fails if the item is invalid or out of place; the loader is then unusable.
    pub fn load(&mut self, item: Item<'_>) -> Result<(), LoadError> {
        if !matches!(item, Item::Elements(_)) {
            self.close_collection()?;
        }
        match item {
            Item::Meta(meta) => self.load_meta(meta),
            Item::Catalog(bytes) if self.keyspace.take_catalog(bytes) => Ok(()),
            Item::Catalog(_) => refuse("the catalog"),
            Item::Ranges(bytes) => self.load_ranges(bytes),
            Item::Slot(slot) => self.load_slot(slot),
            Item::Session(session) => self.load_session(session),
            Item::Key(key) => self.load_key(key),
            Item::Chunk(offset, bytes) => self.load_chunk(offset, bytes),
            Item::Elements(elements) => self.load_elements(elements),
        }
    }

    pub fn finish<D: Default>(mut self) -> Result<Keyspace<D>, LoadError> {
        if !self.has_meta {
            return refuse("no meta item");
        }
        self.close_collection()?;
        self.close_slot()?;
        let mut loans = Reader::new(&self.loans);
        while !loans.is_empty() {
            self.keyspace
                .load_loan(&mut loans)
                .or_else(|error| refuse(error.to_string()))?;
        }
        let loaded = self.keyspace;
        Ok(Keyspace::of(loaded.access, loaded.views, loaded.fences))
    }

    fn load_meta(&mut self, meta: &MetaItem) -> Result<(), LoadError> {
        let MetaItem {
            clock,
            level,
            next_session,
            open_sessions,
            served,
            pinned,
            fences,
            loans,
        } = meta;
        self.loans.clone_from(loans);
        if std::mem::replace(&mut self.has_meta, true) {
            return refuse("two meta items");
        }
        if !(LEVEL_FIRST..=LEVEL_MAX).contains(level) {
            return refuse("a level of a newer program");
        }
        let expiries: BTreeMap<_, _> = open_sessions.iter().copied().collect();
        if expiries.len() != open_sessions.len() {
            return refuse("two counts of sessions for one end");
        }
        if !pinned.iter().all(|item| self.keyspace.views.load(item)) {
            return refuse("a pinned view that cannot be");
        }
        if !fences.keys().all(|(_, name)| fences::is_name(name)) {
            return refuse("the name of a fence");
        }
        self.keyspace.fences = FenceTable::new(Arc::clone(fences));
        let access = &mut self.keyspace.access;
        access.clock.replace(*clock);
        access.level = *level;
        (access.table).load_meta(Arc::clone(served), *next_session, expiries);
        Ok(())
    }

    fn load_ranges(&mut self, bytes: &[u8]) -> Result<(), LoadError> {
        let table = self.keyspace.table_mut();
        let is_due = self.has_meta && self.slot.is_none() && table.ranges().ordered() == 0;
        match is_due && table.stage_ranges(bytes, |_, _| true) {
            true => Ok(()),
            false => refuse("the ranges"),
        }
    }

    fn load_slot(&mut self, item: SlotItem) -> Result<(), LoadError> {
        self.close_slot()?;
        let in_order = self.slot.is_none_or(|last| last.slot < item.slot);
        if !self.has_meta || !in_order {
            return refuse(format!("slot {} does not follow", item.slot));
        }
        if !item.is_holdable() {
            return refuse(format!("what is said of slot {}", item.slot));
        }
        (self.keyspace.table_mut()).stage_slot(item.slot, item.version, item.last_removal);
        self.slot = Some(item);
        Ok(())
    }

    fn load_session(&mut self, row: &SessionRow) -> Result<(), LoadError> {
        let (slot, session) = (self.open_slot()?.slot, row.session);
        if !row.is_holdable() {
            return refuse(format!("the row of session {session} in slot {slot}"));
        }
        let table = self.keyspace.table_mut();
        if table.sessions().row(slot, session).is_some() {
            return refuse(format!("two rows of session {session} in slot {slot}"));
        }
        table.stage_row(slot, row.clone());
        Ok(())
    }

    fn load_key(&mut self, item: KeyItem<'_>) -> Result<(), LoadError> {
        let slot = self.open_slot()?;
        let at = self.keyspace.locator().locate(slot.slot, item.key);
        let fits = item.is_holdable()
            && item.version <= slot.version
            && self.keyspace.ranges().may_lie_in(slot.slot, item.key);
        if !fits {
            return refuse(format!("a key in slot {}", slot.slot));
        }
        let entry = item.to_entry();
        let is_collection = matches!(item.value, ValueRef::Collection(_));
        self.collection = is_collection.then(|| item.key.to_vec());
        self.string = matches!(entry.value(), ValueRef::String(text) if text.is_empty())
            .then(|| item.key.to_vec());
        let is_last = self.highest < Some(at.position);
        self.highest = self.highest.max(Some(at.position));
        if is_collection || !is_last {
            self.end_run();
            return match self.keyspace.table_mut().put_new(at, entry) {
                true => Ok(()),
                false => refuse(format!("a key twice in slot {}", slot.slot)),
            };
        }
        let (position, weight) = (at.position, entry.weight());
        self.keyspace.table_mut().index_new(at, entry.due(), weight);
        self.run_weight = self.run_weight.plus(weight);
        self.run.push(directory::Item {
            position,
            value: entry,
        });
        if self.run.len() == BUCKET_ITEMS_MAX {
            self.end_run();
        }
        Ok(())
    }

    fn end_run(&mut self) {
        let Some(first) = self.run.first() else {
            return;
        };
        let weight = std::mem::take(&mut self.run_weight);
        (self.keyspace.table_mut()).append_run(first.position.slot(), &mut self.run, weight);
    }

    fn load_chunk(&mut self, offset: u64, bytes: &[u8]) -> Result<(), LoadError> {
        self.end_run();
        let slot = self.open_slot()?.slot;
        let at = (self.string.as_ref()).map(|key| self.keyspace.locator().locate(slot, key));
        match at.is_some_and(|at| self.keyspace.table_mut().put_chunk(at, offset, bytes)) {
            true => Ok(()),
            false => refuse("a chunk that fits no string"),
        }
    }

    fn load_elements(&mut self, elements: &[u8]) -> Result<(), LoadError> {
        let Some(key) = &self.collection else {
            return refuse("elements of no collection");
        };
        let at = self.keyspace.locator().locate(self.open_slot()?.slot, key);
        let len = self.keyspace.collection_len(at);
        if elements.is_empty() || !self.keyspace.table_mut().splice_as_is(at, len, 0, elements) {
            return refuse("elements that do not fit their collection");
        }
        Ok(())
    }

    /// Ends the collection being loaded. It must be complete, unless its slot is still migrating here.
    fn close_collection(&mut self) -> Result<(), LoadError> {
        let Some(key) = self.collection.take() else {
            return Ok(());
        };
        let at = self.keyspace.locator().locate(self.open_slot()?.slot, &key);
        let is_served = self.keyspace.served().contains(at.slot());
        let held = self.keyspace.table().find(at).and_then(Entry::collection);
        if is_served && !held.is_some_and(CollectionRef::is_whole) {
            return refuse("a collection without elements, or a stream without a head");
        }
        Ok(())
    }

    fn open_slot(&self) -> Result<SlotItem, LoadError> {
        (self.slot).map_or_else(|| refuse("an item before the first slot"), Ok)
    }

    /// Checks the counts and the hash of the slot just loaded against the slot's header in the snapshot.
    fn close_slot(&mut self) -> Result<(), LoadError> {
        self.end_run();
        let Some(SlotItem {
            slot,
            version: _,
            last_removal: _,
            sessions,
            keys,
            hash,
        }) = self.slot
        else {
            return Ok(());
        };
        let table = self.keyspace.table();
        let state = table.slots().get(slot);
        let loaded = (state.rows, state.keys, table.slot_hash(slot));
        if loaded == (sessions, keys, hash) {
            Ok(())
        } else {
            refuse(format!("slot {slot} is not what it was said to be"))
        }
    }
}
