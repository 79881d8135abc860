//! Keys in memory: entries, the directory that holds them, and counters for slots and databases.

mod counts;
mod cow;
pub(crate) mod directory;
mod entry;
mod slots;
mod walk;

use std::cmp::Ordering;
use std::hint::black_box;

use crate::position::Located;

pub(crate) use counts::KeyCounts;
pub(crate) use cow::own;
pub(crate) use directory::{Bucket, Compared, Difference, Directory, Item, Side, Span, Walk};
pub(crate) use entry::{Due, Entry, VERSION_MAX};
pub(crate) use slots::{SlotState, Slots};
pub use walk::{KeyBucket, KeyWalk, StoredKey};

impl Directory<Entry> {
    #[inline]
    pub(crate) fn get(&self, at: Located<'_>) -> Option<&Entry> {
        self.find(at.position, |entry| entry.compare(at.key))
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, at: Located<'_>) -> Option<&mut Entry> {
        self.find_mut(at.position, |entry| entry.compare(at.key))
    }
}

impl Compared for Entry {
    fn order(&self, other: &Self) -> Ordering {
        self.compare(other.key())
    }

    fn is_same(&self, other: &Self) -> bool {
        self.is_same_state(other)
    }

    fn warm(bucket: &Bucket<Self>) {
        black_box(
            bucket
                .items()
                .map(|item| item.value.prefetch())
                .sum::<u64>(),
        );
    }
}
