//! Fences (fencing tokens): if several writers believe they own a task, only the newest one's writes apply.
//!
//! A task (one part of a job's output, say) has a name and a number, which its coordinator raises each time
//! it reassigns the task. A write that carries a number applies only while the fence of that name has exactly
//! that number. So an abandoned writer that wakes up in the middle of its work changes nothing, however long
//! it slept and whatever it still has in flight.
//!
//! 1. Writer 1 has written half of its keys and stalls.
//! 2. The fence is raised to 2 on all slots, and writer 2 writes all keys.
//! 3. Writer 1 wakes up: each of its remaining writes meets a fence at 2, and is refused at apply.
//!
//! A *missing* fence refuses writes as well. A fence has an expiry time on the logged clock, which is part of
//! its name. After that time the row is dropped, and nobody can create a fence with that name and expiry
//! again. So a writer that slept for days still cannot write.
//!
//! A fence applies to slots, and must exist before the first write to any of them. But a row in each of 16384
//! slots for every part of every job would outnumber the keys. Since a number is only ever raised for all
//! slots, a group keeps one row for all its slots. Migrating slots carry the rows along
//! ([`Change::Fence`](crate::Change::Fence)), and at the target the higher number wins.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::UnixMillis;

use crate::hash;
use crate::limits::{FENCE_LIFE_MS_MAX, FENCE_NAME_BYTES_MAX, FENCES_MAX};

/// A shard's current fencing tokens, by expiry time and name. Writes with a stale token are refused.
pub type Fences = BTreeMap<(UnixMillis, Bytes), u64>;

/// Why a fencing token cannot be raised, or why a write with a fencing token is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fenced {
    /// The request's fencing token does not match the current token, which is given here.
    At(u64),
    /// No fencing token of this name exists, or it has expired.
    Absent,
    /// The token's expiry time is too far in the future.
    TooLong,
    /// The shard has reached its limit of fencing tokens.
    TooMany,
}

/// The fencing tokens of a shard. Copied on write, since snapshots share them.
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

    /// Creates a fencing token or raises it to `number`. `clock` is the request's time. For a rerun request
    /// it may be earlier than `logged_clock`, the log's latest timestamp.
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

    /// Adds a fencing token that arrives with migrating slots, or raises the existing one. The limits on
    /// tokens are not checked, since writers may still be using this one. Returns false for an invalid name.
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

    pub(crate) fn remove_expired(&mut self, clock: UnixMillis, limit: usize) {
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

pub fn is_name(name: &[u8]) -> bool {
    (1..=FENCE_NAME_BYTES_MAX).contains(&name.len())
}
