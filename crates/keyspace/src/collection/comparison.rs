//! Compares two versions of a sorted collection, element by element.
//!
//! The nodes that both versions share are skipped, so the work is proportional to the written leaves. A
//! comparison can stop at any element, and another one can continue there.

use std::cmp::Ordering;
use std::ops::Range;

use super::tree::shared_len;
use super::{Element, Row};

/// The states of one item in an old and a new version of a collection.
#[derive(Clone, Copy, Debug)]
pub enum Pair<T> {
    /// The item exists only in the old version.
    Removed(T),
    /// The item exists only in the new version.
    Added(T),
    /// The old and the new state, which may be equal.
    Both(T, T),
}

/// Two versions of a sorted collection, whose elements are to be compared.
#[derive(Debug)]
pub struct Comparison<'a> {
    old: Row<'a>,
    new: Row<'a>,
    skips_shared: bool,
}

impl<T> Pair<T> {
    /// Returns the new state, or the old state if the item was removed.
    pub fn latest(self) -> T {
        let (Self::Removed(state) | Self::Added(state) | Self::Both(_, state)) = self;
        state
    }

    pub fn map<U>(self, convert: impl Fn(T) -> U) -> Pair<U> {
        match self {
            Self::Removed(old) => Pair::Removed(convert(old)),
            Self::Added(new) => Pair::Added(convert(new)),
            Self::Both(old, new) => Pair::Both(convert(old), convert(new)),
        }
    }
}

impl<'a> Comparison<'a> {
    pub fn new(old: Row<'a>, new: Row<'a>) -> Self {
        Self {
            old,
            new,
            skips_shared: true,
        }
    }

    /// Returns the same comparison, but without skipping the nodes that both versions share.
    #[must_use]
    pub fn exhaustive(&self) -> Self {
        Self {
            skips_shared: false,
            ..*self
        }
    }

    /// Calls `each` with every pair of elements in the index ranges `old` and `new` that may differ. `done`
    /// is the progress in both ranges; after an error, a further call resumes at the pair that failed.
    pub fn pairs<E>(
        &self,
        old: Range<u64>,
        new: Range<u64>,
        done: &mut (u64, u64),
        mut each: impl FnMut(Pair<Element<'a>>) -> Result<(), E>,
    ) -> Result<(), E> {
        let indexes = |done: &(u64, u64)| {
            let old_at = old.start.saturating_add(done.0).min(old.end);
            (old_at, new.start.saturating_add(done.1).min(new.end))
        };
        let rests = |(old_at, new_at)| {
            (
                self.old.range(old_at, old.end),
                self.new.range(new_at, new.end),
            )
        };
        let ((mut olds, mut news), mut heads) = (rests(indexes(done)), (None, None));
        let mut begin_leaves = (true, true);
        loop {
            if heads.0.is_none() {
                (begin_leaves.0, heads.0) = (olds.is_between_leaves(), olds.next());
            }
            if heads.1.is_none() {
                (begin_leaves.1, heads.1) = (news.is_between_leaves(), news.next());
            }
            let (old_at, new_at) = indexes(done);
            if self.skips_shared
                && begin_leaves == (true, true)
                && let left @ 1.. = (old.end - old_at).min(new.end - new_at)
                && let len @ 1.. = shared_len(self.old, old_at, self.new, new_at).min(left)
            {
                *done = (done.0 + len, done.1 + len);
                ((olds, news), heads) = (rests(indexes(done)), (None, None));
                continue;
            }
            let pair = match heads {
                (None, None) => return Ok(()),
                (Some(old), None) => Pair::Removed(old),
                (None, Some(new)) => Pair::Added(new),
                (Some(old), Some(new)) => match old.compare(new.rank, &new.member()) {
                    Ordering::Less => Pair::Removed(old),
                    Ordering::Greater => Pair::Added(new),
                    Ordering::Equal => Pair::Both(old, new),
                },
            };
            each(pair)?;
            if !matches!(pair, Pair::Added(_)) {
                (heads.0, done.0) = (None, done.0 + 1);
            }
            if !matches!(pair, Pair::Removed(_)) {
                (heads.1, done.1) = (None, done.1 + 1);
            }
        }
    }
}
