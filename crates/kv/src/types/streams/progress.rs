//! A consumer group's entries-read counter and its lag.
//!
//! A group's counter rises by one with each entry read. It becomes unknown if entries that the group has not
//! read were deleted by id, or if the group was set to some id: then it is known only at the stream's two
//! ends. It counts all entries ever added, so a group that trimming has overtaken continues from the first
//! remaining entry.

use kvorum_keyspace::Rule;
use kvorum_keyspace::collection::stream::{Group, Head, Id, StreamRef};

/// The stream metadata from which a group's lag is computed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Progress {
    head: Head,
    len: u64,
    first: Id,
    sees_removals: bool,
}

impl Progress {
    pub(super) fn of(stream: StreamRef<'_>, level: u32) -> Self {
        Self {
            head: stream.head(),
            len: stream.len(),
            first: stream.first_id(),
            sees_removals: Rule::LagAfterRemovals.holds_at(level),
        }
    }

    /// Returns a group's entries-read counter after it has read the entry `id`, if that is known.
    pub(super) fn read_next(&self, group: &Group, id: Id) -> Option<u64> {
        let is_next = match self.sees_removals {
            true => group.last >= self.first && !self.may_have_gap(group.last),
            false => !self.may_have_gap(id),
        };
        match group.read {
            Some(read) if is_next => Some(read.saturating_add(1)),
            _ => self.read_up_to(id),
        }
    }

    /// Returns the number of entries that a group has not read yet, if that is known.
    pub(super) fn lag(&self, group: &Group) -> Option<i64> {
        let is_all_ahead = self.len == 0 || group.last.max(self.head.deleted) < self.first;
        if self.sees_removals && is_all_ahead {
            return Some(self.len as i64);
        }
        let known = group.read.filter(|_| !self.may_have_gap(group.last));
        let read = match known {
            _ if self.head.added == 0 => 0,
            Some(read) => read,
            None => self.read_up_to(group.last)?,
        };
        Some(self.head.added.wrapping_sub(read) as i64)
    }

    /// Returns true if an entry at or after `from` may have been deleted by id, as by XDEL.
    fn may_have_gap(&self, from: Id) -> bool {
        let deleted = self.head.deleted;
        self.len > 0 && deleted > Id::MIN && self.first <= deleted && from <= deleted
    }

    /// Returns how many entries with an id up to `id` were ever added, deleted ones included, if that is
    /// known.
    fn read_up_to(&self, id: Id) -> Option<u64> {
        let Head {
            last,
            deleted,
            added,
            ..
        } = self.head;
        if added == 0 || id == last || (self.len == 0 && id < last) {
            return Some(added);
        }
        let has_no_gap = deleted == Id::MIN || deleted < self.first;
        let gone = added.wrapping_sub(self.len);
        match id.cmp(&self.first) {
            _ if id > last || !has_no_gap => None,
            std::cmp::Ordering::Less => Some(gone),
            std::cmp::Ordering::Equal => Some(gone.wrapping_add(1)),
            std::cmp::Ordering::Greater => None,
        }
    }
}
