//! The order of the members of a hash or a set, and how one is found.
//!
//! A small collection is *listed*: its members are in insertion order, as programs expect from Redis, and
//! search is linear. A set of integers is sorted by value. A larger collection is sorted by the keyed hash of
//! its members.
//!
//! The form follows from the number and the bytes of the elements alone, so no flag is stored or sent. A
//! collection is sorted at the moment it outgrows the listed form. One that shrinks keeps its order, since
//! any order is valid for a listed one; so does one that was made before [`Rule::MembersInOrder`] held.
//!
//! A listed collection has at most 512 members and 64 KiB. A move sends a collection whole if its form has
//! changed between two rounds.
//!
//! [`Rule::MembersInOrder`]: crate::level::Rule::MembersInOrder

use std::cell::{Cell, OnceCell};

use kvorum_resp::number::parse_integer;

use super::{CollectionRef, HASH_BYTES, Kind};
use crate::collection::tree::{Element, Elements};
use crate::limits::{LISTED_BYTES_MAX, LISTED_MEMBERS_MAX};

/// The number of linear searches after which building an index is cheaper.
const SEARCHES_BEFORE_INDEX: u32 = 16;

fn are_listed(count: u64, bytes: u64) -> bool {
    count <= LISTED_MEMBERS_MAX && bytes <= LISTED_BYTES_MAX
}

/// The keyed hash in front of a member.
pub fn hash_in(key: &[u8]) -> u32 {
    let hash = key.first_chunk().expect("a member has a hash in front");
    u32::from_be_bytes(*hash)
}

/// The value of a member, if it is an integer.
pub fn integer_in(key: &[u8]) -> Option<i64> {
    parse_integer(&key[HASH_BYTES..])
}

/// Encodes elements as a leaf.
fn packed(elements: &[Element<'_>]) -> Vec<u8> {
    let mut leaf = Vec::new();
    for element in elements {
        element.put(&mut leaf);
    }
    leaf
}

/// The elements of a whole hash or set in the order of its form. With `keeps_order` false all are sorted.
pub fn arranged(kind: Kind, mut elements: Vec<Element<'_>>, keeps_order: bool) -> Vec<u8> {
    let count = elements.len() as u64;
    if keeps_order && count <= LISTED_MEMBERS_MAX {
        if kind == Kind::Set && elements.iter().all(|one| integer_in(one.key).is_some()) {
            elements.sort_by_cached_key(|element| integer_in(element.key));
        }
        let leaf = packed(&elements);
        if are_listed(count, leaf.len() as u64) {
            return leaf;
        }
    }
    elements.sort_unstable_by_key(|element| element.key);
    packed(&elements)
}

impl CollectionRef<'_> {
    /// Whether this is a hash or set small enough to keep its members in any order.
    pub fn is_listed(self) -> bool {
        matches!(self.kind, Kind::Hash | Kind::Set) && are_listed(self.len(), self.row().bytes())
    }

    /// The index for a new member of a listed collection: by value among sorted integers, else at the end.
    pub(super) fn place_for(self, key: &[u8]) -> u64 {
        let among_integers = || {
            let new = integer_in(key).filter(|_| self.kind == Kind::Set)?;
            let (mut last, mut place) = (None, 0);
            for element in self.row().iter() {
                let value = integer_in(element.key).filter(|value| last < Some(*value))?;
                place += u64::from(value < new);
                last = Some(value);
            }
            Some(place)
        };
        among_integers().unwrap_or_else(|| self.len())
    }

    /// Whether a listed collection is sound after a splice from outside: it has no member twice, and is
    /// sorted if it has outgrown the form.
    pub(super) fn stays_sound(self, place: u64, end: u64, fresh: &[u8]) -> bool {
        let row = self.row();
        let all = row.range(0, place).chain(Elements::new(fresh));
        let mut all: Vec<Element<'_>> = all.chain(row.range(end, u64::MAX)).collect();
        let removed: Vec<Element<'_>> = row.range(place, end).collect();
        let bytes = row.bytes() + fresh.len() as u64 - packed(&removed).len() as u64;
        if are_listed(all.len() as u64, bytes) {
            all.sort_unstable_by_key(|element| element.key);
        }
        all.is_sorted_by(|one, next| one.key < next.key)
    }
}

/// Finds members in one hash or set; valid until a member is added or removed. One request can name a million
/// members, and a linear search of a listed collection for each would stall the node for seconds.
#[derive(Default, Debug)]
pub struct Finder {
    searches: Cell<u32>,
    /// Hashes with their places, sorted.
    index: OnceCell<Vec<(u32, u32)>>,
}

impl Finder {
    /// The element with this key.
    pub fn find<'a>(&self, within: CollectionRef<'a>, key: &[u8]) -> Option<Element<'a>> {
        within.row().get(self.place(within, key)?)
    }

    /// The place of the element with this key.
    pub fn place(&self, within: CollectionRef<'_>, key: &[u8]) -> Option<u64> {
        let row = within.row();
        if !within.is_listed() {
            return row.search(key).ok();
        }
        let hash = hash_in(key);
        if self.searches.get() < SEARCHES_BEFORE_INDEX {
            self.searches.set(self.searches.get() + 1);
            let is_it = |element: Element<'_>| hash_in(element.key) == hash && element.key == key;
            return row.iter().position(is_it).map(|place| place as u64);
        }
        let index = self.index.get_or_init(|| {
            let hashes = row.iter().map(|element| hash_in(element.key));
            let mut index: Vec<(u32, u32)> = hashes.zip(0..).collect();
            index.sort_unstable();
            index
        });
        let from = index.partition_point(|(other, _)| *other < hash);
        let alike = index[from..].iter().take_while(|(other, _)| *other == hash);
        let mut places = alike.map(|(_, place)| u64::from(*place));
        places.find(|place| row.get(*place).is_some_and(|element| element.key == key))
    }
}
