//! Fences: of several writers that may all believe to be the one, only the last one's writes count.
//!
//! A piece of work (one part of a job's output, say) has a name and a number that whoever decides raises
//! each time somebody else is to do it. A write that carries a number applies only while the fence of that
//! name stands at exactly that number. So a writer that was given up, and wakes up in the middle of its
//! work, changes nothing any more, however long it slept and whatever it still has on its way.
//!
//! 1. Writer 1 has written half of its keys and stands still.
//! 2. The fence is raised to 2 on all slots, and writer 2 writes all keys.
//! 3. Writer 1 wakes up: every write that it has left meets a fence at 2, and is refused where it is applied.
//!
//! *No fence* refuses as well: a fence has an end in the logged clock, which is a part of its name. After
//! it the row is forgotten, and nobody can raise one of that name and end again, so that what a writer that
//! slept for days has left finds no way around.
//!
//! A fence belongs to slots, and must be there before the first write to any of them; but a row in each of
//! 16384 slots for every part of every job would be more than the keys. Since a number is only ever raised
//! for all slots, it may count for all that a group holds: the group has one row, and the slots that leave it
//! take the rows along ([`Change::Fence`](crate::Change::Fence)), where the higher number stands.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::planted::Bug;
use kvorum_base::{SlotSet, UnixMillis};

use crate::hash;
use crate::keyspace::Keyspace;
use crate::limits::{FENCE_LIFE_MS_MAX, FENCE_NAME_BYTES_MAX, FENCES_MAX};

/// All fences of a group: end and name, and the number at which each stands. The first to end is first.
pub type Fences = BTreeMap<(UnixMillis, Bytes), u64>;

/// Why a fence is not raised, or a write does not pass it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fenced {
    /// It stands at this number.
    At(u64),
    /// There is none, or not any more.
    Absent,
    /// Its end is further away than it may be.
    TooLong,
    /// There are as many as there may be.
    TooMany,
}

pub(crate) fn hash_of(fences: &Fences) -> u64 {
    let rows = fences
        .iter()
        .map(|((end, name), number)| hash::numbers([6, end.get(), hash::bytes(name), *number]));
    rows.fold(0, u64::wrapping_add)
}

/// Whether a fence can have such a name.
pub fn is_name(name: &[u8]) -> bool {
    (1..=FENCE_NAME_BYTES_MAX).contains(&name.len())
}

impl Keyspace {
    /// The fences.
    #[must_use]
    pub fn fences(&self) -> &Arc<Fences> {
        &self.fences
    }

    /// Whether a write with this number passes the fence. Only in apply.
    pub fn passes(&self, end: UnixMillis, name: &[u8], number: u64) -> Result<(), Fenced> {
        let key = (end, Bytes::copy_from_slice(name));
        match self.fences.get(&key) {
            Some(_) if self.planted.has(Bug::FenceIgnored) => Ok(()),
            Some(stands) if end >= self.logged_clock() && *stands == number => Ok(()),
            Some(stands) if end >= self.logged_clock() => Err(Fenced::At(*stands)),
            _ => Err(Fenced::Absent),
        }
    }

    /// Raises a fence, or makes it. One that is as high already stays. Only in apply.
    pub fn raise_fence(&mut self, end: UnixMillis, name: &[u8], number: u64) -> Result<(), Fenced> {
        if end < self.logged_clock() {
            return Err(Fenced::Absent);
        }
        if end > self.clock + FENCE_LIFE_MS_MAX {
            return Err(Fenced::TooLong);
        }
        let key = (end, Bytes::copy_from_slice(name));
        match self.fences.get(&key) {
            Some(stands) if *stands > number => return Err(Fenced::At(*stands)),
            Some(stands) if *stands == number => return Ok(()),
            None if self.fences.len() >= FENCES_MAX => return Err(Fenced::TooMany),
            _ => {}
        }
        Arc::make_mut(&mut self.fences).insert(key, number);
        Ok(())
    }

    /// Takes in a fence that comes with slots. The higher number stands, and no limit keeps it out: it is
    /// there for writers that are on their way. False if no keyspace can have it.
    pub(crate) fn stage_fence(&mut self, end: UnixMillis, name: &[u8], number: u64) -> bool {
        if !is_name(name) {
            return false;
        }
        if end < self.logged_clock() {
            return true;
        }
        let key = (end, Bytes::copy_from_slice(name));
        if self.fences.get(&key).is_none_or(|stands| *stands < number) {
            Arc::make_mut(&mut self.fences).insert(key, number);
        }
        true
    }

    /// The slots that a raise says to have covered: those that it was for.
    pub fn covered_by_raise(&self, slots: SlotSet) -> SlotSet {
        match self.planted.has(Bug::FenceOnOneShard) {
            true => SlotSet::all(),
            false => slots,
        }
    }

    /// Forgets fences that the clock has passed, at most so many.
    pub(crate) fn end_fences(&mut self, limit: usize) {
        for _ in 0..limit {
            let clock = self.clock;
            let first = self.fences.first_key_value();
            if first.is_none_or(|((end, _), _)| *end >= clock) {
                return;
            }
            Arc::make_mut(&mut self.fences).pop_first();
        }
    }
}
