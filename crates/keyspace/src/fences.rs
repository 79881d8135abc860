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
use kvorum_base::UnixMillis;

use crate::hash;
use crate::limits::{FENCE_LIFE_MS_MAX, FENCE_NAME_BYTES_MAX, FENCES_MAX};

/// All fences of a group: end and name, and the number at which each stands. The first to end is first.
pub type Fences = BTreeMap<(UnixMillis, Bytes), u64>;

/// Why a fence is not raised, or a write does not pass it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fenced {
    /// The fence stands at this number.
    At(u64),
    /// The fence does not exist, or has ended.
    Absent,
    /// The fence's end is too far away.
    TooLong,
    /// The limit of fences is reached.
    TooMany,
}

/// The fences of a shard. Copied on write, since views share them.
#[derive(Default, Debug)]
pub(crate) struct FenceTable(Arc<Fences>);

impl FenceTable {
    pub(crate) fn new(rows: Arc<Fences>) -> Self {
        Self(rows)
    }

    pub(crate) fn rows(&self) -> &Arc<Fences> {
        &self.0
    }

    pub(crate) fn number(&self, end: UnixMillis, name: &[u8]) -> Option<u64> {
        self.0.get(&(end, Bytes::copy_from_slice(name))).copied()
    }

    /// `clock` is the running step's, which may be before `logged_clock`.
    pub(crate) fn raise(
        &mut self,
        end: UnixMillis,
        name: &[u8],
        number: u64,
        clock: UnixMillis,
        logged_clock: UnixMillis,
    ) -> Result<(), Fenced> {
        if end < logged_clock {
            return Err(Fenced::Absent);
        }
        if end > clock + FENCE_LIFE_MS_MAX {
            return Err(Fenced::TooLong);
        }
        let key = (end, Bytes::copy_from_slice(name));
        match self.0.get(&key) {
            Some(stands) if *stands > number => return Err(Fenced::At(*stands)),
            Some(stands) if *stands == number => return Ok(()),
            None if self.0.len() >= FENCES_MAX => return Err(Fenced::TooMany),
            _ => {}
        }
        Arc::make_mut(&mut self.0).insert(key, number);
        Ok(())
    }

    /// Adds a fence that arrives with slots; the higher number wins. No limit applies, since writers may be
    /// on their way. Returns false for an invalid name.
    pub(crate) fn stage(
        &mut self,
        end: UnixMillis,
        name: &[u8],
        number: u64,
        logged_clock: UnixMillis,
    ) -> bool {
        let is_higher = self.number(end, name).is_none_or(|stands| stands < number);
        if is_name(name) && end >= logged_clock && is_higher {
            Arc::make_mut(&mut self.0).insert((end, Bytes::copy_from_slice(name)), number);
        }
        is_name(name)
    }

    pub(crate) fn next_end(&self) -> Option<UnixMillis> {
        self.0.first_key_value().map(|((end, _), _)| *end)
    }

    pub(crate) fn remove_ended(&mut self, clock: UnixMillis, limit: usize) {
        for _ in 0..limit {
            if self.next_end().is_none_or(|end| end >= clock) {
                return;
            }
            Arc::make_mut(&mut self.0).pop_first();
        }
    }

    pub(crate) fn hash(&self) -> u64 {
        let rows = (self.0.iter())
            .map(|((end, name), number)| hash::numbers([6, end.get(), hash::bytes(name), *number]));
        rows.fold(0, u64::wrapping_add)
    }
}

/// Whether a fence can have such a name.
pub fn is_name(name: &[u8]) -> bool {
    (1..=FENCE_NAME_BYTES_MAX).contains(&name.len())
}
