//! How many entries a group has read, and how many are still ahead of it.
//!
//! A group's counter goes up by one with each entry. It is lost where entries behind the group were deleted
//! by name, or where the group was set to some id: then the number is only known at the stream's two ends.
//! It counts all entries that there ever were, so a group that trimming has overtaken counts on from the
//! first entry that is left.

use kvorum_keyspace::Rule;
use kvorum_keyspace::collection::stream::{Group, Head, Id, StreamRef};

/// The facts of a stream from which a group's lag follows.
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

    /// The counter of a group that has now read this entry too.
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

    /// How many entries a group has not read yet, if that can be told.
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

    /// Whether an entry from this id on may have been deleted by name.
    fn may_have_gap(&self, from: Id) -> bool {
        let deleted = self.head.deleted;
        self.len > 0 && deleted > Id::MIN && self.first <= deleted && from <= deleted
    }

    /// How many entries there were up to an id, if that can be told.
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
