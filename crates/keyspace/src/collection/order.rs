//! The order of the members of a hash or a set, and their lookup.
//!
//! A small collection is *listed*: its members are in insertion order, as applications expect from Redis, and
//! search is linear. A set of integers is sorted by value. A larger collection is sorted by the keyed hash of
//! its members, and only that form stores the hashes.
//!
//! The form follows from the number and the bytes of the elements alone, so no flag is stored or sent. A
//! collection is sorted at the moment it outgrows the listed form. One that shrinks keeps its order, since
//! any order is valid for a listed one; so does one that was made before [`Rule::MembersInOrder`] held.
//!
//! A listed collection has at most 512 members and 64 KiB. A move sends a collection whole if its form has
//! changed between two passes.
//!
//! [`Rule::MembersInOrder`]: crate::level::Rule::MembersInOrder

use std::cell::{Cell, OnceCell};
use std::cmp::Ordering;
use std::collections::BTreeMap;

use kvorum_resp::number::parse_integer;

use super::encoding::{Record, Records};
use super::{CollectionRef, Element, HASH_BYTES, Kind, Rank, Word};
use crate::limits::{LISTED_BYTES_MAX, LISTED_MEMBERS_MAX};
use crate::position::Locator;

/// The number of linear searches after which building an index is cheaper.
const SEARCHES_BEFORE_INDEX: u32 = 64;

fn are_listed(count: u64, bytes: u64) -> bool {
    count <= LISTED_MEMBERS_MAX && bytes <= LISTED_BYTES_MAX
}

fn encoded_len(records: &[Record<'_>]) -> u64 {
    records.iter().map(|record| record.encoded_len()).sum()
}

/// Encodes a whole hash or set. A small one keeps insertion order, except that a set of integers is sorted by
/// value. A large one is sorted by member hash, as is any if `keeps_order` is false.
pub fn arranged(kind: Kind, mut records: Vec<Record<'_>>, keeps_order: bool) -> Vec<u8> {
    let integer_in = |record: &Record<'_>| parse_integer(&record.key[HASH_BYTES..]);
    let bytes = encoded_len(&records);
    if !keeps_order || !are_listed(records.len() as u64, bytes) {
        records.sort_unstable_by_key(|record| record.key);
    } else if kind == Kind::Set && records.iter().all(|one| integer_in(one).is_some()) {
        records.sort_by_cached_key(integer_in);
    }
    let mut encoded = Vec::with_capacity(bytes as usize);
    records.iter().for_each(|record| record.put(&mut encoded));
    encoded
}

impl CollectionRef<'_> {
    /// Returns true if this is a hash or set small enough to keep insertion order and be searched linearly.
    #[inline]
    pub fn is_listed(self) -> bool {
        let row = self.row();
        matches!(self.kind, Kind::Hash | Kind::Set) && are_listed(row.len(), row.bytes())
    }

    /// Returns where to insert a member of a small hash or set: by value among sorted integers, else last.
    pub(super) fn index_for(self, member: Word<'_>) -> u64 {
        let among_integers = || {
            let new = member.integer().filter(|_| self.kind == Kind::Set)?;
            let (mut last, mut index) = (None, 0);
            for element in self.row().iter() {
                let value = (element.name.integer()).filter(|value| last < Some(*value))?;
                index += u64::from(value < new);
                last = Some(value);
            }
            Some(index)
        };
        among_integers().unwrap_or_else(|| self.len())
    }

    /// The index of a member with this hash, or its insertion point, among members that are sorted by hash.
    pub fn search_by_hash(self, locator: &Locator, hash: u32, member: &[u8]) -> Result<u64, u64> {
        let row = self.members().unwrap_or(self.row());
        if row.form().has_hashes() {
            return row.search(Rank::Hash(hash), member);
        }
        // At old feature levels a small collection is sorted by member hash, but does not store the hashes.
        let (mut low, mut high) = (0u64, row.len());
        while let Some(middle) = row.get(low.midpoint(high)).filter(|_| low < high) {
            match (middle.hash(locator), &*middle.member()).cmp(&(hash, member)) {
                Ordering::Less => low = low.midpoint(high) + 1,
                Ordering::Equal => return Ok(low.midpoint(high)),
                Ordering::Greater => high = low.midpoint(high),
            }
        }
        Err(low)
    }

    /// Validates an untrusted edit of a small, insertion-ordered hash or set: the result must have no
    /// duplicate member, and must be sorted by hash if it is no longer small.
    pub(super) fn stays_sound(self, locator: &Locator, index: u64, end: u64, fresh: &[u8]) -> bool {
        let (mut before, mut behind) = (Vec::new(), Vec::new());
        self.row().encode(0, index, locator, &mut before);
        self.row().encode(end, u64::MAX, locator, &mut behind);
        let parts = [&before[..], fresh, &behind[..]];
        let mut all: Vec<Record<'_>> = parts.into_iter().flat_map(Records::new).collect();
        if are_listed(all.len() as u64, encoded_len(&all)) {
            all.sort_unstable_by_key(|record| record.key);
        }
        all.is_sorted_by(|one, next| one.key < next.key)
    }
}

/// A lookup cache for one hash or set; valid until a member is added or removed. One request can name a
/// million members, and searching a small, unsorted collection for each would stall the node for seconds.
#[derive(Default, Debug)]
pub struct Finder {
    searches: Cell<u32>,
    indexes: OnceCell<BTreeMap<Box<[u8]>, u64>>,
}

impl Finder {
    /// Looks up a member. `hash` computes the member's keyed hash, and is not called for a small collection.
    #[inline]
    pub fn find<'a>(
        &self,
        within: CollectionRef<'a>,
        member: &[u8],
        hash: impl FnOnce() -> u32,
    ) -> Option<Element<'a>> {
        match within.is_listed() {
            true => self.seek_listed(within, member).map(|(_, found)| found),
            false => within.row().find(Rank::Hash(hash()), member),
        }
    }

    /// As [`Self::find`], but also returns the element's index.
    #[inline]
    pub(super) fn seek<'a>(
        &self,
        within: CollectionRef<'a>,
        member: &[u8],
        hash: impl FnOnce() -> u32,
    ) -> Option<(u64, Element<'a>)> {
        match within.is_listed() {
            true => self.seek_listed(within, member),
            false => within.row().seek(Rank::Hash(hash()), member).ok(),
        }
    }

    fn seek_listed<'a>(
        &self,
        within: CollectionRef<'a>,
        member: &[u8],
    ) -> Option<(u64, Element<'a>)> {
        let row = within.row();
        if self.searches.get() < SEARCHES_BEFORE_INDEX {
            self.searches.set(self.searches.get() + 1);
            return row.find_name(member);
        }
        let names = || row.iter().map(|element| (*element.member()).into());
        let index = *(self.indexes.get_or_init(|| names().zip(0..).collect())).get(member)?;
        Some((index, row.get(index)?))
    }
}
