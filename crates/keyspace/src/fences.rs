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

use bytes::Bytes;
use kvorum_base::UnixMillis;

use crate::hash;
use crate::limits::FENCE_NAME_BYTES_MAX;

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
