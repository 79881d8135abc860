//! One element of a collection, as commands see it.

use std::cmp::Ordering;

use kvorum_base::UnixMillis;

use super::stream::Id;
use super::word::{Word, WordBytes};
use crate::position::Locator;

/// The primary sort key of an element. Ties are broken by the element's name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Rank {
    /// The id of a stream's entry. Entries come before the other elements of their stream.
    Id(Id),
    /// The keyed hash of a member or field. Small collections do not store it.
    Hash(u32),
    /// A score, as the order-preserving integer from [`score::rank`](super::score::rank).
    Score(u64),
    /// The element is ordered by its name alone, or is unordered.
    None,
}

/// A borrowed element. The parts that its type does not use are empty.
#[derive(Clone, Copy, Debug)]
pub struct Element<'a> {
    /// The first part of the sort key.
    pub rank: Rank,
    /// The member or the field.
    pub name: Word<'a>,
    /// The value of a field, or the element of a list.
    pub value: Word<'a>,
    /// The expiry time; only a hash field can have one.
    pub expiry: Option<UnixMillis>,
}

impl<'a> Element<'a> {
    #[inline]
    pub(crate) fn new(rank: Rank, name: Word<'a>, value: Word<'a>) -> Self {
        Self {
            rank,
            name,
            value,
            expiry: None,
        }
    }

    #[must_use]
    #[inline]
    pub fn member(&self) -> WordBytes<'a> {
        self.name.bytes()
    }

    #[must_use]
    #[inline]
    pub fn hash(&self, locator: &Locator) -> u32 {
        match self.rank {
            Rank::Hash(hash) => hash,
            _ => locator.member_hash(&self.member()),
        }
    }

    #[must_use]
    #[inline]
    pub fn has_expired(&self, clock: UnixMillis) -> bool {
        self.expiry.is_some_and(|expiry| expiry < clock)
    }

    #[inline]
    pub(super) fn compare(&self, rank: Rank, name: &[u8]) -> Ordering {
        self.rank.cmp(&rank).then_with(|| match rank {
            Rank::Id(_) => Ordering::Equal,
            _ => (*self.member()).cmp(name),
        })
    }
}

impl PartialEq for Element<'_> {
    /// Compares two elements. Member hashes are derived from the name, so they are ignored.
    fn eq(&self, other: &Self) -> bool {
        let is_hash = |rank| matches!(rank, Rank::Hash(_));
        (self.rank == other.rank || is_hash(self.rank) || is_hash(other.rank))
            && (self.name, self.value, self.expiry) == (other.name, other.value, other.expiry)
    }
}

impl Eq for Element<'_> {}
