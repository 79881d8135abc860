//! Raises and checks [fences](crate::fences).

use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::{SlotSet, UnixMillis};

use super::Keyspace;
use crate::bugs;
use crate::fences::{Fenced, Fences, is_name};
use crate::limits::{FENCE_LIFE_MS_MAX, FENCES_MAX};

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
            Some(_) if self.planted.has(bugs::FENCE_IGNORED) => Ok(()),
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
        if end > self.clock() + FENCE_LIFE_MS_MAX {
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

    /// Adds a fence that arrives with slots; the higher number wins. No limit applies, since writers may be
    /// on their way. Returns false for an invalid name.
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

    /// The slots that the reply to a raise reports.
    pub fn covered_by_raise(&self, slots: SlotSet) -> SlotSet {
        match self.planted.has(bugs::FENCE_ON_ONE_SHARD) {
            true => SlotSet::all(),
            false => slots,
        }
    }

    /// Removes up to `limit` fences that have ended.
    pub(crate) fn end_fences(&mut self, limit: usize) {
        for _ in 0..limit {
            let clock = self.clock();
            let first = self.fences.first_key_value();
            if first.is_none_or(|((end, _), _)| *end >= clock) {
                return;
            }
            Arc::make_mut(&mut self.fences).pop_first();
        }
    }
}
