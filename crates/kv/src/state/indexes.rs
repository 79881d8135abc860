//! The search indexes of one replica. They are derived: no log, hash or snapshot has them.
//!
//! An index is up to date for all keys but two kinds: a *dirty* key was written since it was indexed, and a
//! *stale* slot has arrived, has left, or predates the index. A search evaluates those itself, and background
//! upkeep catches up in slices. Followers maintain their indexes too, so a failover builds nothing.
//!
//! An index without work is *idle*. Upkeep skips it until a key with one of its prefixes is written, so a
//! request costs the same with any number of unrelated indexes.
//!
//! An index may take a hundred times the memory of the writes that it has yet to follow. So while memory is
//! full, a written key is only taken out of the index, and *postponed*: searches treat it as dirty.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kvorum_base::containment::contained;
use kvorum_base::name::{name_of, parts_of};
use kvorum_base::{Slot, SlotSet};
use kvorum_keyspace::loans::Name;
use kvorum_keyspace::{Dirty, IndexLoad, Locator, Position, StoredKey, ValueRef};
use kvorum_search::{Definition, Garbage, Index, Stored, Synonyms};

use super::graphs::{GraphJob, GraphTask, Graphs};
use super::prefixes::Prefixes;
use super::{Keyspace, rows};
use crate::bugs;
use crate::limits::{
    DIRTY_KEYS_FEW, DIRTY_KEYS_MAX, DIRTY_UNITS_AT_ONCE, LOOKUP_UNITS, PURGE_DELAY_TURNS,
    UNLINKED_VECTORS_FEW,
};

/// The only database that has indexes, as in Redis.
pub const DATABASE: u8 = 0;

/// The estimated memory, in bytes, for one key of typical length in the queue of keys to index.
const DIRTY_KEY_BYTES: usize = 96;

#[derive(Default)]
pub(crate) struct Indexes {
    /// The version of the cluster-wide metadata whose index definitions the indexes follow.
    version: u64,
    /// The indexes with pending work, by name. Each index is either here or in `idle`.
    busy: BTreeMap<Vec<u8>, Box<Maintained>>,
    idle: BTreeMap<Vec<u8>, Box<Maintained>>,
    /// The total memory of the search indexes in `idle`, in bytes.
    idle_bytes: usize,
    prefixes: Prefixes,
    /// The node's memory pressure at the last background work. Indexes in `idle` get it when they wake up.
    memory: Memory,
    garbage: Vec<Garbage>,
    /// Queued loads, saves and deletions of HNSW cache files. `do_upkeep` passes them to its caller to run.
    jobs: Vec<GraphJob>,
}

/// A search index, with the written keys and the whole slots that it has yet to reindex.
pub(crate) struct Maintained {
    /// The index's encoded definition, without its synonyms.
    row: Vec<u8>,
    pub(crate) index: Index,
    /// A log index after which no key with one of the index's prefixes was written.
    pub(crate) changed: kvorum_base::Index,
    dirty: BTreeSet<Name>,
    /// Documents that are not in the index for lack of memory. None of them is also in `dirty`.
    postponed: BTreeSet<Name>,
    /// How short of memory the node was at the last background work.
    memory: Memory,
    /// The event-loop iterations that remain until deleted documents are purged from the index.
    purge_delay: u32,
    pub(crate) stale: SlotSet,
    /// The progress of reindexing one of the `stale` slots; `None` if and only if there are none.
    refresh: Option<Refresh>,
    graphs: Graphs,
    /// Whether the first build is nearly complete, or has run out of memory.
    is_built: bool,
    /// True if an update panicked or the node builds no indexes. Searches then scan the keys instead.
    is_off: bool,
    /// The contents that the index had when it was turned off. They are freed a little at a time.
    garbage: Option<Garbage>,
}

#[derive(Clone, Copy)]
enum Refresh {
    /// The slot's old documents are being removed.
    Purging(Slot),
    /// The slot's keys from this position on are being added.
    Filling(Position),
}

/// The budget for one slice of background work on the search indexes.
#[derive(Clone, Copy, Debug)]
pub struct Upkeep {
    /// The work budget, in units of about a nanosecond. Indexing newly written keys may exceed it.
    pub units: u64,
    pub memory: Memory,
    /// True if this node builds no search indexes, so that they stay empty.
    pub is_off: bool,
}

/// How much memory a node has left for its indexes.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum Memory {
    /// Deleted documents may keep their memory for now.
    #[default]
    Ample,
    /// Deleted documents must release their memory immediately, or eviction would remove too many keys.
    Scarce,
    /// Memory is exhausted, so no further key is added to an index.
    Full,
}

impl Memory {
    fn may_grow(self) -> bool {
        self != Self::Full
    }
}

/// Returns true if the cluster has a search index, or a dropped one is still in memory.
#[inline]
pub fn has_indexes(keyspace: &Keyspace) -> bool {
    keyspace.catalog().has_indexes() || keyspace.derived().indexes.borrow().is_some()
}

/// Does one slice of background work to bring the indexes up to date. Returns the work; 0 if there is none.
pub fn do_upkeep(keyspace: &Keyspace, upkeep: Upkeep, jobs: &mut Vec<GraphJob>) -> u64 {
    with_indexes(keyspace, |indexes| {
        jobs.append(&mut indexes.jobs);
        indexes.memory = upkeep.memory;
        for one in indexes.busy.values_mut() {
            one.memory = upkeep.memory;
            if upkeep.is_off && !one.is_off {
                one.turn_off(keyspace);
            }
            indexes.garbage.extend(one.garbage.take());
        }
        let mut spent = 0;
        for one in indexes
            .busy
            .values_mut()
            .filter(|one| one.dirty.len() > DIRTY_KEYS_FEW)
        {
            spent += one.change(keyspace, |one| {
                one.clean(keyspace, DIRTY_UNITS_AT_ONCE.saturating_sub(spent))
            });
        }
        let left = |spent: u64| upkeep.units.saturating_sub(spent);
        if left(spent) > 0
            && indexes
                .garbage
                .last()
                .is_some_and(|garbage| !garbage.is_in_use())
        {
            indexes.garbage.pop_if(|garbage| garbage.free(upkeep.units));
            spent += upkeep.units / 2;
        }
        for one in indexes.busy.values_mut() {
            let units = left(spent);
            spent += one.change(keyspace, |one| {
                one.keep_up(keyspace, Upkeep { units, ..upkeep }, jobs)
            });
        }
        indexes.set_idle_aside();
        // Build HNSW graphs last, the smallest first. They are less urgent: vectors outside the graph slow a
        // search much less than unindexed keys do.
        let unlinked = indexes
            .busy
            .values_mut()
            .filter(|one| left(spent) > 0 && one.graphs.may_link() && one.index.has_upkeep());
        let smallest = unlinked.min_by_key(|one| one.index.key_count());
        spent
            + smallest.map_or(0, |one| {
                one.change(keyspace, |one| one.graphs.link(&mut one.index, left(spent)))
            })
    })
}

/// Restores a search index's HNSW graphs from the `files` of a [`GraphTask::Load`]. A missing file is passed
/// as empty bytes.
pub fn restore_graphs(keyspace: &Keyspace, index: u64, files: Vec<Vec<u8>>) {
    with_indexes(keyspace, |indexes| {
        indexes.wake_all();
        if let Some(one) = indexes
            .busy
            .values_mut()
            .find(|one| rows::hash_of(&one.row) == index)
        {
            one.change(keyspace, |one| one.graphs.restore(&mut one.index, files));
        }
    });
}

/// Runs `work` on the indexes, after telling them of all changed keys and index definitions.
pub(crate) fn with_indexes<T>(keyspace: &Keyspace, work: impl FnOnce(&mut Indexes) -> T) -> T {
    let (owner, indexing) = (&keyspace.derived().indexes, keyspace.table().indexing());
    let (mut indexes, dirty) = (owner.take().unwrap_or_default(), indexing.take_dirty());
    if dirty.is_all || indexes.version != keyspace.catalog().version() {
        indexes.follow_catalog(keyspace, dirty.is_all);
    }
    indexes.note(&dirty, keyspace);
    let result = work(&mut indexes);
    indexing.set_load(indexes.load());
    let is_needed = keyspace.catalog().has_indexes() || !indexes.garbage.is_empty();
    owner.replace(is_needed.then_some(indexes));
    result
}

impl Indexes {
    pub(crate) fn get(&mut self, name: &[u8]) -> Option<&mut Maintained> {
        if let Some((name, mut one)) = self.idle.remove_entry(name) {
            one.memory = self.memory;
            self.idle_bytes -= one.memory_bytes();
            self.busy.insert(name, one);
        }
        self.busy.get_mut(name).map(Box::as_mut)
    }

    fn wake_all(&mut self) {
        (self.idle.values_mut()).for_each(|one| one.memory = self.memory);
        self.busy.append(&mut self.idle);
        self.idle_bytes = 0;
    }

    /// Moves search indexes without pending work to `idle`. Call [`Maintained::keep_up`] first: it may add
    /// work.
    fn set_idle_aside(&mut self) {
        for (name, one) in self.busy.extract_if(.., |_, one| one.is_idle()) {
            self.idle_bytes += one.memory_bytes();
            self.idle.insert(name, one);
        }
    }

    fn note(&mut self, dirty: &Dirty, keyspace: &Keyspace) {
        let prefixes = std::mem::take(&mut self.prefixes);
        for name in &dirty.keys {
            for index in key_in(name)
                .into_iter()
                .flat_map(|key| prefixes.covering(key))
            {
                let Some(one) = self.get(index) else { continue };
                one.changed = keyspace.current_entry();
                if !one.is_off {
                    one.postponed.remove(name);
                    one.dirty.insert(name.clone());
                }
            }
        }
        self.prefixes = prefixes;
        if !dirty.slots.is_empty() {
            self.wake_all();
            for one in self.busy.values_mut().filter(|one| !one.is_off) {
                one.note_slots(&dirty.slots);
            }
        }
    }

    fn follow_catalog(&mut self, keyspace: &Keyspace, drops_all: bool) {
        let catalog = keyspace.catalog();
        self.wake_all();
        let outdated = self.busy.extract_if(.., |name, one| {
            drops_all || one.row != rows::schema_in(rows::row_of(catalog, name))
        });
        for (_, mut one) in outdated {
            let has_vectors = one.index.vector_indexes().next().is_some();
            self.jobs
                .extend(has_vectors.then(|| one.job(GraphTask::Remove)));
            self.garbage.push(one.index.into_garbage());
        }
        for (name, row) in rows::all(catalog) {
            if let Some(one) = self.busy.get_mut(name) {
                let synonyms = rows::synonyms_in(row);
                if one.index.definition().synonyms().encoded() != synonyms {
                    one.index.set_synonyms(Synonyms::decode(synonyms));
                }
            } else if let Some(definition) = rows::definition_in(row) {
                self.busy.insert(
                    name.to_vec(),
                    Maintained::new(row, definition.into(), keyspace).into(),
                );
            }
        }
        self.prefixes = Prefixes::of(self.busy.values().map(|one| &**one.index.definition()));
        let prefixes = self.prefixes.all();
        keyspace.table().indexing().watch_prefixes(
            prefixes
                .map(|prefix| name_of(DATABASE, prefix).into_owned())
                .collect(),
        );
        self.version = catalog.version();
    }

    fn load(&self) -> IndexLoad {
        let busy_bytes = self.busy.values().map(|one| one.memory_bytes());
        IndexLoad {
            memory_bytes: (self.idle_bytes + busy_bytes.sum::<usize>()) as u64,
            dirty_keys: self
                .busy
                .values()
                .map(|one| one.dirty.len())
                .max()
                .unwrap_or(0),
            is_built: self.busy.values().all(|one| one.is_built),
        }
    }
}

impl Maintained {
    /// Creates an empty search index. Every slot that has keys is marked stale, so that it gets indexed.
    pub(crate) fn new(row: &[u8], definition: Arc<Definition>, keyspace: &Keyspace) -> Self {
        let used = keyspace
            .memory_by_slot(keyspace.served())
            .filter(|(_, bytes)| *bytes > 0);
        let stale = SlotSet::of_runs(used.map(|(slot, _)| (slot.get(), slot.get())));
        let row = rows::schema_in(row);
        Self {
            row: row.to_vec(),
            index: Index::new(definition, keyspace.locator().member_hash(row).into()),
            changed: keyspace.current_entry(),
            dirty: BTreeSet::new(),
            postponed: BTreeSet::new(),
            memory: Memory::Ample,
            purge_delay: 0,
            refresh: stale.next_from(0).map(Refresh::Purging),
            stale,
            graphs: Graphs::Unrequested,
            is_built: false,
            is_off: false,
            garbage: None,
        }
    }

    /// Runs a change of the index, and catches its panic. After a panic the index is discarded, and is not
    /// rebuilt until it is redefined or the state is reloaded: the same document would make it panic again.
    pub(crate) fn change<T: Default>(
        &mut self,
        keyspace: &Keyspace,
        change: impl FnOnce(&mut Self) -> T,
    ) -> T {
        if self.is_off {
            return T::default();
        }
        contained(|| change(self)).unwrap_or_else(|| {
            self.turn_off(keyspace);
            T::default()
        })
    }

    fn turn_off(&mut self, keyspace: &Keyspace) {
        let empty = Self {
            is_built: true,
            is_off: true,
            ..Self::new(&self.row, Arc::clone(self.index.definition()), keyspace)
        };
        self.garbage = Some(std::mem::replace(self, empty).index.into_garbage());
    }

    fn keep_up(&mut self, keyspace: &Keyspace, upkeep: Upkeep, jobs: &mut Vec<GraphJob>) -> u64 {
        let mut spent = self.clean(keyspace, upkeep.units);
        self.purge_delay = self.purge_delay.saturating_sub(1);
        if self.purge_delay == 0 || self.memory != Memory::Ample {
            spent += self.index.purge(upkeep.units.saturating_sub(spent));
        }
        let units = upkeep.units.saturating_sub(spent);
        spent += self.refresh(keyspace, Upkeep { units, ..upkeep });
        let task = (self.graphs).next_task(
            &mut self.index,
            self.refresh.is_none() || !upkeep.memory.may_grow(),
        );
        jobs.extend(task.map(|task| self.job(task)));
        self.is_built |= !upkeep.memory.may_grow()
            || self.refresh.is_none() && self.index.vector_backlog() <= UNLINKED_VECTORS_FEW;
        spent
    }

    fn job(&self, task: GraphTask) -> GraphJob {
        GraphJob {
            index: rows::hash_of(&self.row),
            task,
        }
    }

    /// Returns the index's memory. The reusable space of removed vectors is left out: evicting keys does not
    /// release it, so eviction would never reach its target.
    fn memory_bytes(&self) -> usize {
        self.index.memory_bytes() - self.index.reusable_bytes()
            + (self.dirty.len() + self.postponed.len()) * DIRTY_KEY_BYTES
    }

    fn is_idle(&self) -> bool {
        let is_complete = self.is_built
            && self.refresh.is_none()
            && self.dirty.is_empty()
            && self.postponed.is_empty()
            && !self.index.has_tombstones()
            && !self.index.has_upkeep();
        self.garbage.is_none() && (self.is_off || is_complete)
    }

    fn note_slots(&mut self, slots: &BTreeSet<Slot>) {
        for slot in slots {
            self.stale.insert(*slot);
            // Restart if this slot is being reindexed: it may have migrated away and back with new keys.
            if !matches!(self.refresh, Some(Refresh::Filling(at)) if at.slot() != *slot) {
                self.refresh = Some(Refresh::Purging(*slot));
            }
        }
    }

    pub(crate) fn covers(&self, name: &[u8]) -> bool {
        key_in(name).is_some_and(|key| self.index.definition().covers(key))
    }

    /// Returns the keys that a search must evaluate without the index, or `None` if it must scan all keys.
    pub(crate) fn unindexed_keys(&self) -> Option<Vec<Name>> {
        let keys = self.dirty.iter().chain(&self.postponed).cloned();
        (!self.is_off && self.dirty.len() + self.postponed.len() <= DIRTY_KEYS_MAX)
            .then(|| keys.collect())
    }

    /// Indexes recently written keys, then those skipped for lack of memory, for about `units` of work.
    /// Returns the work done.
    pub(crate) fn clean(&mut self, keyspace: &Keyspace, units: u64) -> u64 {
        let (mut spent, may_grow) = (0, self.memory.may_grow());
        let buries = self.dirty.len() > DIRTY_KEYS_FEW && self.memory == Memory::Ample;
        while spent < units
            && let Some(name) =
                (self.dirty.pop_first()).or_else(|| may_grow.then(|| self.postponed.pop_first())?)
        {
            assert!(
                !keyspace.has_planted(bugs::INDEX_PANICS) || !name.ends_with(b"poison"),
                "a planted panic"
            );
            let stored = keyspace
                .table()
                .served_key(&name)
                .and_then(|key| document_of(key, keyspace.locator()));
            spent += match stored {
                // For each added document, free one that was marked as deleted, so that those do not pile up.
                Some(stored) if may_grow => {
                    self.index.put(stored, keyspace.expiry_clock()) + self.index.purge(1)
                }
                None if buries => {
                    self.purge_delay = PURGE_DELAY_TURNS;
                    self.index.bury(parts_of(&name).1)
                }
                _ => self.index.remove(parts_of(&name).1),
            };
            if stored.is_some() && !may_grow {
                self.postponed.insert(name);
            }
        }
        spent
    }

    /// Reindexes the slots that this shard has gained or lost, within the budget. Returns the work done.
    fn refresh(&mut self, keyspace: &Keyspace, upkeep: Upkeep) -> u64 {
        let mut spent = 0;
        while let Some(refresh) = self.refresh.filter(|_| spent < upkeep.units) {
            let (slot, next) = match refresh {
                Refresh::Purging(slot) => {
                    let old = self.index.keys_in(slot).next().map(<[u8]>::to_vec);
                    spent += old
                        .as_ref()
                        .map_or(LOOKUP_UNITS, |key| self.index.remove(key));
                    let filling = keyspace
                        .served()
                        .contains(slot)
                        .then(|| Refresh::Filling(Position::first_of(slot)));
                    (slot, old.map(|_| refresh).or(filling))
                }
                Refresh::Filling(at) if !upkeep.memory.may_grow() => {
                    // Memory is full, but still remove the documents of slots that have migrated away.
                    let mut gone = self.stale.clone();
                    gone.remove_all(keyspace.served());
                    let Some(slot) = gone.next_from(0) else { break };
                    (at.slot(), Some(Refresh::Purging(slot)))
                }
                Refresh::Filling(at) => {
                    let rest = visit_slot(
                        keyspace.table().keys_from(at),
                        at.slot(),
                        &mut spent,
                        upkeep.units,
                        |key| {
                            // Skip a key that is stored in the wrong slot. After a switch to range sharding,
                            // an expired key may remain in its old hash slot.
                            let is_current = keyspace.slot_of(key.name()) == at.slot();
                            let stored =
                                document_of(key, keyspace.locator()).filter(|_| is_current);
                            let stored =
                                stored.filter(|stored| self.index.definition().covers(stored.key));
                            stored
                                .map_or(0, |stored| self.index.put(stored, keyspace.expiry_clock()))
                        },
                    );
                    (at.slot(), rest.map(Refresh::Filling))
                }
            };
            self.refresh = next.or_else(|| {
                self.stale.remove(slot);
                self.stale.next_from(0).map(Refresh::Purging)
            });
        }
        spent
    }
}

/// Calls `visit` for `keys` while they are in `slot`, adding its work to `spent`. If that reaches `limit`,
/// stops early and returns the position at which to resume.
pub(crate) fn visit_slot<'a>(
    keys: impl Iterator<Item = StoredKey<'a>>,
    slot: Slot,
    spent: &mut u64,
    limit: u64,
    mut visit: impl FnMut(StoredKey<'a>) -> u64,
) -> Option<Position> {
    let mut last = None;
    *spent += LOOKUP_UNITS;
    for key in keys.take_while(|key| key.position().slot() == slot) {
        // Never stop between keys with equal hashes: they share a position, so resuming would visit some
        // twice.
        if last
            .replace(key.position())
            .is_some_and(|last| last != key.position())
            && *spent >= limit
        {
            return last;
        }
        *spent += LOOKUP_UNITS / 2 + visit(key);
    }
    None
}

fn key_in(name: &[u8]) -> Option<&[u8]> {
    Some(parts_of(name))
        .filter(|(database, _)| *database == DATABASE)
        .map(|(_, key)| key)
}

/// Returns a key as a document to index; `None` for a string, or a key outside database 0.
pub(crate) fn document_of<'a>(key: StoredKey<'a>, locator: &'a Locator) -> Option<Stored<'a>> {
    let ValueRef::Collection(value) = key.value() else {
        return None;
    };
    Some(Stored {
        key: key_in(key.name())?,
        slot: key.position().slot(),
        value,
        expiry: key.expiry(),
        locator,
    })
}

#[cfg(test)]
mod tests {
    use kvorum_keyspace::catalog::{INDEX_ROW, Rows};
    use kvorum_keyspace::collection::Kind;

    use super::*;

    fn settle(keyspace: &Keyspace, memory: Memory) {
        let upkeep = Upkeep {
            units: u64::MAX / 2,
            memory,
            is_off: false,
        };
        do_upkeep(keyspace, upkeep, &mut Vec::new());
    }

    /// Returns the names of the indexes with pending work, which background work visits.
    fn busy(keyspace: &Keyspace) -> String {
        let names = with_indexes(keyspace, |all| Vec::from_iter(all.busy.keys().cloned()));
        String::from_utf8(names.join(&b' ')).expect("text")
    }

    fn with_definitions(count: usize) -> Keyspace {
        let mut keyspace = Keyspace::new([0; 16]);
        let rows = Rows::from_iter((0..count).map(|number| {
            let line = format!("i{number} PREFIX 1 k{number} SCHEMA t TAG");
            let args = Vec::from_iter(line.split(' ').map(str::as_bytes));
            let row = rows::of_definition(&Definition::parse(&args).expect("a definition"));
            ([&[INDEX_ROW], args[0]].concat().into(), row.into())
        }));
        assert!(keyspace.revise_catalog(&rows));
        settle(&keyspace, Memory::Ample);
        keyspace
    }

    fn write(keyspace: &mut Keyspace, key: &str) {
        let at = keyspace.locate(key.as_bytes());
        keyspace.edit_collection(at, Kind::Hash, |hash| _ = hash.put(b"t", b"x"));
    }

    #[test]
    fn tombstones_go_after_a_delay_or_when_memory_is_scarce() {
        for (memory, turns) in [(Memory::Ample, PURGE_DELAY_TURNS), (Memory::Scarce, 1)] {
            let mut keyspace = with_definitions(1);
            let keys = Vec::from_iter((0..500).map(|number| format!("k0:{number}")));
            keys.iter().for_each(|key| write(&mut keyspace, key));
            settle(&keyspace, Memory::Ample);
            for key in &keys {
                let at = keyspace.locate(key.as_bytes());
                keyspace.remove(at);
            }
            let records = || with_indexes(&keyspace, |all| Some(all.get(b"i0")?.index.key_count()));
            settle(&keyspace, Memory::Ample);
            assert_eq!(records(), Some(500));
            (0..turns).for_each(|_| settle(&keyspace, memory));
            assert_eq!((busy(&keyspace), records()), (String::new(), Some(0)));
        }
    }

    #[test]
    fn a_write_wakes_only_the_indexes_that_cover_its_key() {
        let mut keyspace = with_definitions(1000);
        assert_eq!(busy(&keyspace), "");

        settle(&keyspace, Memory::Full);
        write(&mut keyspace, "k12:a");
        write(&mut keyspace, "other");
        settle(&keyspace, Memory::Full);
        assert_eq!(busy(&keyspace), "i1 i12", "the key waits for memory");
        settle(&keyspace, Memory::Ample);
        assert_eq!(busy(&keyspace), "");

        let load = keyspace.table().indexing().load();
        with_indexes(&keyspace, |all| {
            assert_eq!(all.get(b"i12").expect("an index").index.key_count(), 1);
            all.wake_all();
            assert_eq!(all.load(), load);
        });
    }
}
