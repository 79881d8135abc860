//! An arena of objects that are addressed by number. The number of a freed object is reused.

use std::ops::{Index, IndexMut};

/// The capacity, in objects, that an arena keeps after a script has ended.
const KEPT_MAX: usize = 1000;

/// The value in `births` that marks a free slot.
const FREE: u64 = u64::MAX;

#[derive(Debug)]
pub(crate) struct Arena<T> {
    things: Vec<T>,
    /// For each object, the heap's allocation count when it was created.
    births: Vec<u64>,
    free: Vec<u32>,
    /// The number of leading objects that belong to the libraries. They are never freed, and are read-only.
    permanent: usize,
}

impl<T> Arena<T> {
    pub(crate) fn new() -> Self {
        Self {
            things: Vec::new(),
            births: Vec::new(),
            free: Vec::new(),
            permanent: 0,
        }
    }

    pub(crate) fn add(&mut self, thing: T, birth: u64) -> u32 {
        if let Some(id) = self.free.pop() {
            (self[id], self.births[id as usize]) = (thing, birth);
            return id;
        }
        self.things.push(thing);
        self.births.push(birth);
        (self.things.len() - 1) as u32
    }

    pub(crate) fn make_permanent(&mut self) {
        self.permanent = self.things.len();
    }

    /// Frees all objects that are not permanent.
    pub(crate) fn reset(&mut self) {
        self.things.truncate(self.permanent);
        self.things.shrink_to(KEPT_MAX);
        self.births.truncate(self.permanent);
        self.births.shrink_to(KEPT_MAX);
        self.free = Vec::new();
    }

    /// Returns the initial mark bits for a collection: one per slot, set for the permanent objects.
    pub(crate) fn marks(&self) -> Vec<bool> {
        (0..self.things.len())
            .map(|id| id < self.permanent)
            .collect()
    }

    pub(crate) fn born_until(&self, birth: u64) -> impl Iterator<Item = u32> {
        (0..)
            .zip(&self.births)
            .filter_map(move |(id, born)| (*born <= birth).then_some(id))
    }

    /// Frees unmarked objects by replacing them with `empty()`. Calls `keep` for the marked ones.
    pub(crate) fn sweep(&mut self, marks: &[bool], empty: impl Fn() -> T, keep: impl Fn(&mut T)) {
        for (id, is_marked) in marks.iter().enumerate().skip(self.permanent) {
            if *is_marked {
                keep(&mut self.things[id]);
            } else if self.births[id] != FREE {
                (self.things[id], self.births[id]) = (empty(), FREE);
                self.free.push(id as u32);
            }
        }
    }
}

impl<T> Index<u32> for Arena<T> {
    type Output = T;

    fn index(&self, id: u32) -> &T {
        &self.things[id as usize]
    }
}

impl<T> IndexMut<u32> for Arena<T> {
    fn index_mut(&mut self, id: u32) -> &mut T {
        &mut self.things[id as usize]
    }
}
