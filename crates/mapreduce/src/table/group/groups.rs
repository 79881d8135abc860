//! Groups in memory: an open hash table with linear probing, which numbers its keys as they arrive.

use kvorum_base::cursor::Reader;

use super::state::{Aggregate, Function, State};
use crate::error::{Error, Result};

const SLOTS_MIN: usize = 1 << 12;
/// The minimum number of hash table slots per key. It is high, as each collision costs a mispredicted branch.
const SLOTS_PER_KEY: usize = 4;

#[derive(Clone, Copy, Default)]
struct Slot {
    hash: u32,
    /// The group's number plus one; zero in a free slot.
    group_and_one: u32,
}

pub(super) struct Groups {
    functions: Vec<Function>,
    /// The slots of the hash table. Their number is a power of two.
    slots: Vec<Slot>,
    keys: Vec<u8>,
    /// The key of group *i* is `keys[bounds[i]..bounds[i + 1]]`.
    bounds: Vec<usize>,
    /// The partial results: for each group, one for each aggregate function.
    states: Vec<State>,
    heap_bytes: usize,
}

impl Groups {
    pub(super) fn new(aggregates: &[Aggregate]) -> Self {
        Self {
            functions: aggregates
                .iter()
                .map(|aggregate| aggregate.function)
                .collect(),
            slots: vec![Slot::default(); SLOTS_MIN],
            keys: Vec::new(),
            bounds: vec![0],
            states: Vec::new(),
            heap_bytes: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.bounds.len() - 1
    }

    pub(super) fn bytes(&self) -> usize {
        let index = self.len() * (2 * SLOTS_PER_KEY * size_of::<Slot>() + size_of::<usize>());
        index + self.keys.len() + size_of_val(&self.states[..]) + self.heap_bytes
    }

    /// Returns the number of a key's group, which is made if it is new.
    #[inline(always)]
    pub(super) fn find(&mut self, key: &[u8], hash: u32) -> usize {
        let mask = self.slots.len() - 1;
        let mut index = hash as usize & mask;
        while let Some(group) = self.slots[index].group_and_one.checked_sub(1) {
            if self.slots[index].hash == hash && self.key(group as usize) == key {
                return group as usize;
            }
            index = (index + 1) & mask;
        }
        self.insert(index, key, hash)
    }

    fn insert(&mut self, index: usize, key: &[u8], hash: u32) -> usize {
        self.keys.extend_from_slice(key);
        self.bounds.push(self.keys.len());
        self.states
            .resize_with(self.len() * self.functions.len(), State::default);
        self.slots[index] = Slot {
            hash,
            group_and_one: self.len() as u32,
        };
        if self.len() * SLOTS_PER_KEY > self.slots.len() {
            let mut slots = vec![Slot::default(); 2 * self.slots.len()];
            let mask = slots.len() - 1;
            for slot in self.slots.iter().filter(|slot| slot.group_and_one > 0) {
                let mut index = slot.hash as usize & mask;
                while slots[index].group_and_one > 0 {
                    index = (index + 1) & mask;
                }
                slots[index] = *slot;
            }
            self.slots = slots;
        }
        self.len() - 1
    }

    /// Merges the next partial result of each function into a group.
    #[inline(always)]
    pub(super) fn merge(&mut self, group: usize, from: &mut Reader<'_>) -> Result<()> {
        let states = &mut self.states[group * self.functions.len()..];
        for (state, function) in states.iter_mut().zip(&self.functions) {
            state
                .merge(*function, from, &mut self.heap_bytes)
                .ok_or_else(malformed)?;
        }
        Ok(())
    }

    pub(super) fn count_distinct(&mut self, group: usize, aggregate: usize) {
        self.states[group * self.functions.len() + aggregate].count += 1;
    }

    #[inline]
    pub(super) fn key(&self, group: usize) -> &[u8] {
        &self.keys[self.bounds[group]..self.bounds[group + 1]]
    }

    pub(super) fn states(&self, group: usize) -> impl Iterator<Item = (&State, Function)> {
        self.states[group * self.functions.len()..]
            .iter()
            .zip(self.functions.iter().copied())
    }

    /// Replaces `out` by the partial results of a group.
    pub(super) fn encode(&self, group: usize, out: &mut Vec<u8>) {
        out.clear();
        self.states(group)
            .for_each(|(state, function)| state.encode(function, out));
    }

    /// Removes all groups, but keeps capacity for as many.
    pub(super) fn clear(&mut self) {
        self.slots.truncate(
            (self.len() * SLOTS_PER_KEY)
                .next_power_of_two()
                .max(SLOTS_MIN),
        );
        self.slots.fill(Slot::default());
        self.keys.clear();
        self.bounds.truncate(1);
        self.states.clear();
        self.heap_bytes = 0;
    }
}

#[cold]
pub(super) fn malformed() -> Error {
    Error::new("a record of a group is malformed")
}
