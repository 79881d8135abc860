//! Hash fields with a TTL.
//!
//! An expiry time is part of its element, so sums, snapshots, moves and loans carry it without special
//! handling. A hash with such fields has a second tree, whose keys are `| expiry, 8 BE | hash 4 | field |`.
//! One search in it counts the expired fields, so replies omit them long before they are removed.
//!
//! Apply removes a few expired fields with each entry. The key expires with its last field.

use kvorum_base::UnixMillis;

use super::tree::{Form, Range, Row, Tools, Tree};
use super::{CollectionRef, Element, Finder, Kind, Rank, Word};
use crate::limits::{ELEMENT_UNITS, LOOKUP_UNITS};
use crate::position::Locator;

const EXPIRY_BYTES: usize = 8;

/// The live fields of a hash at a given time.
#[derive(Clone, Copy, Debug)]
pub struct Fields<'a> {
    hash: CollectionRef<'a>,
    clock: UnixMillis,
}

impl<'a> CollectionRef<'a> {
    #[inline]
    pub fn fields(self, clock: UnixMillis) -> Fields<'a> {
        Fields { hash: self, clock }
    }

    /// Returns true if the collection is a hash in which at least one field has a TTL.
    #[inline]
    pub fn has_expiries(self) -> bool {
        self.kind == Kind::Hash && self.index().is_some()
    }

    pub(super) fn expiries(self) -> Row<'a> {
        let index = self.index().filter(|_| self.kind == Kind::Hash);
        index.unwrap_or(Row::EMPTY)
    }

    pub(crate) fn first_expiry(self) -> Option<UnixMillis> {
        self.expiries().get(0).map(expiry_of)
    }

    /// Returns the latest expiry time of the fields, if every field has one.
    pub(crate) fn last_expiry(self) -> Option<UnixMillis> {
        self.expiries()
            .get(self.len().checked_sub(1)?)
            .map(expiry_of)
    }

    /// Verifies the expiry index; O(n log n), for tests.
    pub(super) fn check_expiries(self, locator: &Locator) {
        let keys = self.row().iter().filter_map(|one| indexed(&one, locator));
        let mut wanted: Vec<Vec<u8>> = keys.collect();
        wanted.sort_unstable();
        assert_eq!(self.has_expiries(), !wanted.is_empty());
        let held = self.expiries().iter().map(|one| one.name.text());
        assert!(held.eq(&wanted));
    }
}

impl<'a> Fields<'a> {
    #[inline]
    pub fn len(self) -> u64 {
        self.hash.len() - self.expired_len()
    }

    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Returns the number of expired fields that are not removed yet.
    #[inline]
    pub fn expired_len(self) -> u64 {
        if !self.hash.has_expiries() {
            return 0;
        }
        (self.hash.expiries()).lower_bound(Rank::None, &self.clock.get().to_be_bytes())
    }

    /// Returns the earliest expiry time that has not passed yet.
    pub fn next_expiry(self) -> Option<UnixMillis> {
        let expiries = self.hash.has_expiries().then(|| self.hash.expiries())?;
        expiries.get(self.expired_len()).map(expiry_of)
    }

    #[inline]
    pub fn iter(self) -> impl Iterator<Item = Element<'a>> + Clone {
        let all = self.hash.row().iter();
        all.filter(move |field| !field.has_expired(self.clock))
    }

    /// Returns the live fields at the indexes `numbers`, which count live fields only.
    pub fn numbered(self, numbers: &[u64]) -> impl Iterator<Item = Element<'a>> {
        let (row, expired) = (self.hash.row(), self.expired_indexes());
        // The number of live fields before each expired one.
        let before: Vec<u64> = expired
            .iter()
            .zip(0..)
            .map(|(at, gone)| at - gone)
            .collect();
        numbers.iter().filter_map(move |number| {
            row.get(number + before.partition_point(|fields| fields <= number) as u64)
        })
    }

    /// Estimates the nanoseconds that [`Fields::numbered`] needs to skip a hash's expired fields.
    pub fn numbering_units(self) -> u64 {
        (self.expired_len() * LOOKUP_UNITS).min(self.hash.len() * ELEMENT_UNITS)
    }

    /// Returns the hashes and names of the expired fields, the earliest first.
    pub(super) fn expired(self) -> impl Iterator<Item = (u32, &'a [u8])> {
        let expired = self.hash.expiries().range(0, self.expired_len());
        expired.filter_map(|indexed| {
            let (hash, field) = indexed.name.text()[EXPIRY_BYTES..].split_first_chunk()?;
            Some((u32::from_be_bytes(*hash), field))
        })
    }

    fn expired_indexes(self) -> Vec<u64> {
        if self.expired_len() * LOOKUP_UNITS > self.hash.len() * ELEMENT_UNITS {
            let all = self.hash.row().iter().zip(0..);
            let expired = all.filter(|(field, _)| field.has_expired(self.clock));
            return expired.map(|(_, index)| index).collect();
        }
        let finder = Finder::default();
        let found =
            (self.expired()).filter_map(|(hash, name)| finder.seek(self.hash, name, || hash));
        let mut indexes: Vec<u64> = found.map(|(index, _)| index).collect();
        indexes.sort_unstable();
        indexes
    }
}

/// Returns a field's key in the expiry index, if the field has a TTL.
#[inline]
fn indexed(field: &Element<'_>, locator: &Locator) -> Option<Vec<u8>> {
    let expiry = field.expiry?.get().to_be_bytes();
    let hash = field.hash(locator).to_be_bytes();
    Some([&expiry[..], &hash, &field.member()].concat())
}

fn expiry_of(indexed: Element<'_>) -> UnixMillis {
    let expiry = (indexed.name.text().first_chunk()).expect("a deadline in front");
    UnixMillis(u64::from_be_bytes(*expiry))
}

/// Updates a hash's expiry index after `fresh` has replaced `gone`. Returns the number of index changes.
pub(super) fn follow(
    index: &mut Option<Tree>,
    gone: Range<'_>,
    fresh: &[Element<'_>],
    tools: &mut Tools<'_>,
) -> u64 {
    let locator = tools.locator;
    let mut new = Vec::from_iter(fresh.iter().filter_map(|one| indexed(one, locator)));
    if index.is_none() && new.is_empty() {
        return 0;
    }
    let mut tree = index.take().unwrap_or_else(|| Tree::new(Form::Keys));
    let mut changes = new.len() as u64;
    for key in gone.filter_map(|one| indexed(&one, locator)) {
        let position = tree.row().search(Rank::None, &key);
        tree.splice(position.expect("a deadline of the index"), 1, &[], tools);
        changes += 1;
    }
    new.sort_unstable();
    for key in &new {
        let position = tree.row().lower_bound(Rank::None, key);
        let element = Element::new(Rank::None, Word::Text(key), Word::EMPTY);
        tree.splice(position, 0, &[element], tools);
    }
    *index = (!tree.row().is_empty()).then_some(tree);
    changes
}
