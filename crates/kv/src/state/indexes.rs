//! The search indexes of one replica. They are derived: no log, hash or snapshot has them.
//!
//! An index is right about every key but two kinds: a *dirty* key was written since it was indexed, and a
//! *stale* slot has arrived, has left, or was there before the index. A search evaluates those itself, and
//! upkeep removes them in slices. Followers keep their indexes too, so a failover builds nothing.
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
use kvorum_search::{Definition, Garbage, Index, Stored};

use super::graphs::{GraphJob, GraphTask, Graphs};
use super::{Keyspace, rows};
use crate::bugs;
use crate::limits::{
    DIRTY_KEYS_FEW, DIRTY_KEYS_MAX, DIRTY_UNITS_AT_ONCE, PLACE_UNITS, UNLINKED_VECTORS_FEW,
};

/// The only database that has indexes, as in Redis.
pub const DATABASE: u8 = 0;

/// The memory of a dirty key in its set, for a name of a usual length.
const DIRTY_KEY_BYTES: usize = 96;

#[derive(Default)]
pub(crate) struct Indexes {
    /// The version of the catalog that `all` follows.
    version: u64,
    all: BTreeMap<Vec<u8>, Maintained>,
    garbage: Vec<Garbage>,
    /// Until the next upkeep hands them out.
    jobs: Vec<GraphJob>,
}

/// An index, with its dirty keys and stale slots.
pub(crate) struct Maintained {
    row: Vec<u8>,
    pub(crate) index: Index,
    dirty: BTreeSet<Name>,
    /// Documents that are not in the index for lack of memory. None is also dirty.
    postponed: BTreeSet<Name>,
    /// As of the last upkeep.
    may_grow: bool,
    pub(crate) stale: SlotSet,
    /// The stale slot that is being worked on; `None` exactly if there is no stale one.
    refresh: Option<Refresh>,
    graphs: Graphs,
    /// Whether the first build is nearly complete, or has run out of memory.
    is_built: bool,
    /// A change has panicked, or the node builds no indexes. The index stays empty, and searches scan.
    is_off: bool,
    /// The index's contents until then, to be freed in slices.
    garbage: Option<Garbage>,
}

#[derive(Clone, Copy)]
enum Refresh {
    /// The slot's old documents are being removed.
    Purging(Slot),
    /// The slot's keys from this position on are being added.
    Filling(Position),
}

/// The budget for one slice of upkeep.
#[derive(Clone, Copy, Debug)]
pub struct Upkeep {
    /// The work, in units of about a nanosecond. Keeping pace with writers comes on top.
    pub units: u64,
    /// Whether there is memory to index further keys.
    pub may_grow: bool,
    /// Whether the indexes stay empty.
    pub is_off: bool,
}

/// Whether the catalog defines an index, or one is still in memory.
#[inline]
pub fn has_indexes(keyspace: &Keyspace) -> bool {
    keyspace.catalog().has_indexes() || keyspace.derived().indexes.borrow().is_some()
}

/// Brings the indexes of a keyspace closer to its keys. Returns the work; 0 if nothing can be done.
pub fn do_upkeep(keyspace: &Keyspace, upkeep: Upkeep, jobs: &mut Vec<GraphJob>) -> u64 {
    with_indexes(keyspace, |indexes| {
        jobs.append(&mut indexes.jobs);
        for one in indexes.all.values_mut() {
            one.may_grow = upkeep.may_grow;
            if upkeep.is_off && !one.is_off {
                one.turn_off(keyspace);
            }
            indexes.garbage.extend(one.garbage.take());
        }
        let mut spent = 0;
        for one in indexes
            .all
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
        for one in indexes.all.values_mut() {
            let units = left(spent);
            spent += one.change(keyspace, |one| {
                one.keep_up(keyspace, Upkeep { units, ..upkeep }, jobs)
            });
        }
        // Graphs come last, and the smallest first: a search compares unlinked vectors much faster than it
        // scans.
        let unlinked = indexes
            .all
            .values_mut()
            .filter(|one| left(spent) > 0 && one.graphs.may_link() && one.index.has_upkeep());
        let smallest = unlinked.min_by_key(|one| one.index.key_count());
        spent
            + smallest.map_or(0, |one| {
                one.change(keyspace, |one| one.graphs.link(&mut one.index, left(spent)))
            })
    })
}

/// Takes the files of a [`GraphTask::Load`]; a missing one is empty.
pub fn restore_graphs(keyspace: &Keyspace, index: u64, files: Vec<Vec<u8>>) {
    with_indexes(keyspace, |indexes| {
        if let Some(one) = indexes
            .all
            .values_mut()
            .find(|one| rows::hash_of(&one.row) == index)
        {
            one.change(keyspace, |one| one.graphs.restore(&mut one.index, files));
        }
    });
}

/// Uses the indexes after they have learned of all changes so far.
pub(crate) fn with_indexes<T>(keyspace: &Keyspace, work: impl FnOnce(&mut Indexes) -> T) -> T {
    let (owner, indexing) = (&keyspace.derived().indexes, keyspace.table().indexing());
    let (mut indexes, dirty) = (owner.take().unwrap_or_default(), indexing.take_dirty());
    if dirty.is_all || indexes.version != keyspace.catalog().version() {
        indexes.follow_catalog(keyspace, dirty.is_all);
    }
    indexes.all.values_mut().for_each(|one| one.note(&dirty));
    let result = work(&mut indexes);
    indexing.set_load(indexes.load());
    let is_needed = keyspace.catalog().has_indexes() || !indexes.garbage.is_empty();
    owner.replace(is_needed.then_some(indexes));
    result
}

impl Indexes {
    pub(crate) fn get(&mut self, name: &[u8]) -> Option<&mut Maintained> {
        self.all.get_mut(name)
    }

    fn follow_catalog(&mut self, keyspace: &Keyspace, drops_all: bool) {
        let catalog = keyspace.catalog();
        let outdated = self.all.extract_if(.., |name, one| {
            drops_all || one.row != rows::row_of(catalog, name)
        });
        for (_, mut one) in outdated {
            let has_vectors = one.index.vector_indexes().next().is_some();
            self.jobs
                .extend(has_vectors.then(|| one.job(GraphTask::Remove)));
            self.garbage.push(one.index.into_garbage());
        }
        for (name, row) in rows::all(catalog) {
            if !self.all.contains_key(name)
                && let Some(definition) = rows::definition_in(row)
            {
                self.all.insert(
                    name.to_vec(),
                    Maintained::new(row, definition.into(), keyspace),
                );
            }
        }
        let prefixes = self
            .all
            .values()
            .flat_map(|one| one.index.definition().prefixes());
        keyspace.table().indexing().watch_prefixes(
            prefixes
                .map(|prefix| name_of(DATABASE, prefix).into_owned())
                .collect(),
        );
        self.version = catalog.version();
    }

    /// Room that removed vectors have left does not count, or eviction would never reach its goal.
    fn load(&self) -> IndexLoad {
        let listed = self
            .all
            .values()
            .map(|one| one.dirty.len() + one.postponed.len());
        let used = self
            .all
            .values()
            .map(|one| one.index.memory_bytes() - one.index.reusable_bytes());
        IndexLoad {
            memory_bytes: (used.sum::<usize>() + listed.sum::<usize>() * DIRTY_KEY_BYTES) as u64,
            dirty_keys: self
                .all
                .values()
                .map(|one| one.dirty.len())
                .max()
                .unwrap_or(0),
            is_built: self.all.values().all(|one| one.is_built),
        }
    }
}

impl Maintained {
    /// An empty index, to which every slot with keys is stale.
    pub(crate) fn new(row: &[u8], definition: Arc<Definition>, keyspace: &Keyspace) -> Self {
        let used = keyspace
            .memory_by_slot(keyspace.served())
            .filter(|(_, bytes)| *bytes > 0);
        let stale = SlotSet::of_runs(used.map(|(slot, _)| (slot.get(), slot.get())));
        Self {
            row: row.to_vec(),
            index: Index::new(definition, keyspace.locator().member_hash(row).into()),
            dirty: BTreeSet::new(),
            postponed: BTreeSet::new(),
            may_grow: true,
            refresh: stale.next_from(0).map(Refresh::Purging),
            stale,
            graphs: Graphs::Unasked,
            is_built: false,
            is_off: false,
            garbage: None,
        }
    }

    /// Every change of the index runs in here. After a panic the index is discarded, and is not built again
    /// until it is redefined or the state is loaded anew: the same document would make it panic again.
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
        let units = upkeep.units.saturating_sub(spent);
        spent += self.refresh(keyspace, Upkeep { units, ..upkeep });
        let task =
            (self.graphs).next_task(&mut self.index, self.refresh.is_none() || !upkeep.may_grow);
        jobs.extend(task.map(|task| self.job(task)));
        self.is_built |= !upkeep.may_grow
            || self.refresh.is_none() && self.index.vector_backlog() <= UNLINKED_VECTORS_FEW;
        spent
    }

    fn job(&self, task: GraphTask) -> GraphJob {
        GraphJob {
            index: rows::hash_of(&self.row),
            task,
        }
    }

    fn note(&mut self, dirty: &Dirty) {
        if self.is_off {
            return;
        }
        let is_covered =
            |name: &&Name| key_in(name).is_some_and(|key| self.index.definition().covers(key));
        for name in dirty.keys.iter().filter(is_covered) {
            self.postponed.remove(name);
            self.dirty.insert(name.clone());
        }
        for slot in &dirty.slots {
            self.stale.insert(*slot);
            // The slot in work may have left and come back with other keys.
            if !matches!(self.refresh, Some(Refresh::Filling(at)) if at.slot() != *slot) {
                self.refresh = Some(Refresh::Purging(*slot));
            }
        }
    }

    /// The keys that a search must evaluate itself, unless it must scan all.
    pub(crate) fn unindexed_keys(&self) -> Option<Vec<Name>> {
        let keys = self.dirty.iter().chain(&self.postponed).cloned();
        (!self.is_off && self.dirty.len() + self.postponed.len() <= DIRTY_KEYS_MAX)
            .then(|| keys.collect())
    }

    /// Indexes dirty keys, and then postponed ones, for about `units` of work. Returns the work.
    pub(crate) fn clean(&mut self, keyspace: &Keyspace, units: u64) -> u64 {
        let mut spent = 0;
        while spent < units
            && let Some(name) = (self.dirty.pop_first())
                .or_else(|| self.may_grow.then(|| self.postponed.pop_first())?)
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
                Some(stored) if self.may_grow => self.index.put(stored, keyspace.expiry_clock()),
                _ => self.index.remove(parts_of(&name).1),
            };
            if stored.is_some() && !self.may_grow {
                self.postponed.insert(name);
            }
        }
        spent
    }

    /// Works on the stale slots, and returns the work.
    fn refresh(&mut self, keyspace: &Keyspace, upkeep: Upkeep) -> u64 {
        let mut spent = 0;
        while let Some(refresh) = self.refresh.filter(|_| spent < upkeep.units) {
            let (slot, next) = match refresh {
                Refresh::Purging(slot) => {
                    let old = self.index.keys_in(slot).next().map(<[u8]>::to_vec);
                    spent += old
                        .as_ref()
                        .map_or(PLACE_UNITS, |key| self.index.remove(key));
                    let filling = keyspace
                        .served()
                        .contains(slot)
                        .then(|| Refresh::Filling(Position::first_of(slot)));
                    (slot, old.map(|_| refresh).or(filling))
                }
                Refresh::Filling(at) if !upkeep.may_grow => {
                    // Slots that have left still give their memory back.
                    let mut gone = self.stale.clone();
                    gone.remove_all(keyspace.served());
                    let Some(slot) = gone.next_from(0) else { break };
                    (at.slot(), Some(Refresh::Purging(slot)))
                }
                Refresh::Filling(at) => {
                    let rest = visit_slot(
                        keyspace.table().keys_from(at),
                        at.slot(),
                        (&mut spent, upkeep.units),
                        |key| {
                            // In an ordered database, an expired key of the same name may lie in its hash
                            // slot.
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

/// Shows `visit` the leading keys that lie in a slot, until `spent` reaches the limit. Returns where to go
/// on.
pub(crate) fn visit_slot<'a>(
    keys: impl Iterator<Item = StoredKey<'a>>,
    slot: Slot,
    (spent, limit): (&mut u64, u64),
    mut visit: impl FnMut(StoredKey<'a>) -> u64,
) -> Option<Position> {
    let mut last = None;
    *spent += PLACE_UNITS;
    for key in keys.take_while(|key| key.position().slot() == slot) {
        // Keys with one position go together, or some would come twice.
        if last
            .replace(key.position())
            .is_some_and(|last| last != key.position())
            && *spent >= limit
        {
            return last;
        }
        *spent += PLACE_UNITS / 2 + visit(key);
    }
    None
}

fn key_in(name: &[u8]) -> Option<&[u8]> {
    Some(parts_of(name))
        .filter(|(database, _)| *database == DATABASE)
        .map(|(_, key)| key)
}

/// `None` for a string, or a key of another database.
pub(crate) fn document_of<'a>(key: StoredKey<'a>, locator: &'a Locator) -> Option<Stored<'a>> {
    let ValueRef::Collection(value) = key.value() else {
        return None;
    };
    Some(Stored {
        key: key_in(key.name())?,
        slot: key.position().slot(),
        value,
        deadline: key.deadline(),
        locator,
    })
}
