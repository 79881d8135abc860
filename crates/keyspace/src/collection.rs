//! Hashes, lists, sets, sorted sets and streams: five ways to use one tree.
//!
//! | type | an element's key | its value | order |
//! |---|---|---|---|
//! | list | - | the element | as the client made it |
//! | set | hash 4, member | - | as they came ([`order`]); if many, of the hash, then the member |
//! | hash | hash 4, field | the value, perhaps with a deadline | likewise |
//! | sorted set | score 8, member | - | of the score, then the member |
//! | stream | id, or what [`stream`] says | fields with values | of the id, then all else |
//!
//! Like the hash of keys, the hash of members is keyed with the cluster's secret. So the order is the same on
//! every replica, a scan's cursor outlives failovers and moves, and no client can craft collisions.
//!
//! A sorted set that is not small has a second tree, from its members to their scores, in the order of a set.
//! That index is derived, so no snapshot has it. A small sorted set uses linear search instead. A hash has a
//! second tree as long as a field has a deadline ([`fields`]).
//!
//! A collection that fits is one leaf, and lies beside its key like a short string. [`kind`] says how to add
//! a type.
#![allow(missing_docs, reason = "some names say it all")]

mod edit;
mod fields;
mod kind;
pub mod order;
pub mod score;
pub mod stream;
pub(crate) mod tree;

use std::collections::VecDeque;
use std::fmt;

use crate::collection::tree::{Node, Splice, Tree, splices};
use crate::hash::{self, Weight};
use crate::position::Locator;

pub use crate::collection::tree::{Element, Elements, LEAF_ELEMENTS_MAX, Range, Row, put};
pub use crate::position::HASH_BYTES;
pub use edit::{Edit, Lifetime};
pub use fields::Fields;
pub use kind::Kind;
pub use order::Finder;

/// The element limit of a small collection; `SMALL_BYTES_MAX` is the byte limit. A small collection is
/// scanned in one step regardless of COUNT, and searched linearly where its order does not help. Redis treats
/// its compact encodings the same way, up to the same number.
pub const SMALL_ELEMENTS_MAX: u64 = 128;
pub(crate) const SMALL_BYTES_MAX: u64 = 16 * 1024;

/// An owned collection. Cloning only increments reference counts.
#[derive(Clone, Debug)]
pub struct Collection {
    kind: Kind,
    elements: Tree,
    /// A derived index: members to scores for a sorted set that is not small, ordered deadlines for a hash.
    index: Option<Tree>,
}

/// A borrowed collection.
#[derive(Clone, Copy)]
pub struct CollectionRef<'a> {
    kind: Kind,
    elements: Row<'a>,
    index: Option<Row<'a>>,
}

impl Collection {
    /// An empty collection. No key holds one for longer than a command, except in a slot that is moving.
    pub(crate) fn new(kind: Kind) -> Self {
        Self::of_leaf(kind, &[])
    }

    pub(crate) fn of_leaf(kind: Kind, leaf: &[u8]) -> Self {
        Self {
            kind,
            elements: Tree::of_leaf(leaf),
            index: None,
        }
    }

    pub(crate) fn kind(&self) -> Kind {
        self.kind
    }

    /// The leaf, if the collection is a single leaf without an index.
    pub(crate) fn as_leaf(&self) -> Option<&[u8]> {
        let leaf = self.elements.as_leaf()?;
        self.index.is_none().then_some(leaf)
    }

    pub(crate) fn view(&self) -> CollectionRef<'_> {
        CollectionRef {
            kind: self.kind,
            elements: self.elements.row(),
            index: self.index.as_ref().map(Tree::row),
        }
    }

    /// The number of steps needed to free the collection.
    pub(crate) fn inner_nodes(&self) -> usize {
        let members = self.index.as_ref().map_or(0, Tree::inner_nodes);
        self.elements.inner_nodes() + members
    }

    pub(crate) fn into_garbage(self, garbage: &mut Vec<Node>) {
        self.elements.into_garbage(garbage);
        if let Some(members) = self.index {
            members.into_garbage(garbage);
        }
    }

    /// Verifies the invariants; O(n), for tests.
    pub(crate) fn check(&self, locator: &Locator, must_be_whole: bool) {
        self.elements.check();
        let view = self.view();
        if must_be_whole {
            assert!(view.is_whole(), "a part of a collection");
            (self.kind.layout().check)(view);
        }
        assert!(view.fits(locator, 0, view.len(), &[]));
        if view.is_listed() {
            assert!(view.stays_sound(0, 0, &[]), "a member twice");
        } else if let Some(in_order) = self.kind.layout().in_order {
            let is_ordered = (view.elements.iter()).is_sorted_by(|one, next| in_order(*one, *next));
            assert!(is_ordered, "the order of keys");
        }
        self.index.iter().for_each(Tree::check);
        view.check_deadlines();
        if let Some(members) = view.members() {
            assert_eq!(members.len(), view.len());
            for element in view.elements.iter() {
                let member = locator.member(score::member_of(element));
                let found = members.find(&member).expect("a member of the index");
                assert_eq!(found.value, score::indexed(element));
            }
        }
        let needs_members = self.kind == Kind::SortedSet && !view.is_small();
        assert!(!needs_members || self.index.is_some());
    }
}

impl PartialEq for Collection {
    fn eq(&self, other: &Self) -> bool {
        self.view() == other.view()
    }
}

impl Eq for Collection {}

impl<'a> CollectionRef<'a> {
    #[must_use]
    pub const fn empty(kind: Kind) -> CollectionRef<'static> {
        CollectionRef {
            kind,
            elements: Row::EMPTY,
            index: None,
        }
    }

    /// Borrows a leaf as a collection. [`put`] must have written it, and [`Self::fits`] must accept it.
    pub const fn of_leaf(kind: Kind, leaf: &'a [u8]) -> Self {
        Self {
            kind,
            elements: Row::of_leaf(leaf),
            index: None,
        }
    }

    #[must_use]
    #[inline]
    pub fn kind(self) -> Kind {
        self.kind
    }

    #[must_use]
    #[inline]
    pub fn len(self) -> u64 {
        self.elements.len()
    }

    #[must_use]
    #[inline]
    pub fn is_empty(self) -> bool {
        self.elements.is_empty()
    }

    /// Whether enough elements have arrived for commands to use the collection.
    pub(crate) fn is_whole(self) -> bool {
        (self.kind.layout().is_whole)(self)
    }

    /// The elements in order.
    #[inline]
    pub fn row(self) -> Row<'a> {
        self.elements
    }

    /// A sorted set's index from members to scores, in hash order, if it has one.
    pub fn members(self) -> Option<Row<'a>> {
        self.index.filter(|_| self.kind == Kind::SortedSet)
    }

    /// Whether a scan returns the whole collection. This depends on the elements, never on the tree's shape.
    pub fn is_small(self) -> bool {
        let sums = self.elements.sums();
        sums.count <= SMALL_ELEMENTS_MAX && sums.bytes <= SMALL_BYTES_MAX
    }

    /// The size that counts towards memory limits.
    pub fn logical_bytes(self) -> u64 {
        self.weight().bytes
    }

    /// The collection's share of the hash and the bytes of its key.
    pub(crate) fn weight(self) -> Weight {
        let sums = self.elements.sums();
        let has_members = self.kind == Kind::SortedSet && !self.is_small();
        Weight {
            hash: hash::numbers([sums.count, sums.hash]),
            bytes: sums.bytes * if has_members { 2 } else { 1 } + self.deadlines().bytes(),
        }
    }

    /// The splices that build this collection, and whether they apply to `old` instead of an empty one.
    pub(crate) fn splices_since(self, old: Option<Self>) -> (VecDeque<Splice>, bool) {
        // The two forms of a hash or set have no order in common, so a changed form is sent whole.
        let form = |collection: Self| (collection.kind, collection.is_listed());
        if let Some(old) = old.filter(|old| form(*old) == form(self)) {
            let splices = splices(old.row(), self.row());
            if splices.front().map_or(0, |splice| splice.removed) < old.len() {
                return match self.kind == Kind::SortedSet || self.is_listed() {
                    true => (removals_first(&splices), true),
                    false => (splices, true),
                };
            }
        }
        (splices(Row::EMPTY, self.row()), false)
    }

    /// Whether untrusted elements may replace `removed` others: they suit this kind, and keep the order.
    pub fn fits(self, locator: &Locator, place: u64, removed: u64, fresh: &[u8]) -> bool {
        let len = self.len();
        let Some(end) = place.checked_add(removed).filter(|end| *end <= len) else {
            return false;
        };
        if !crate::collection::tree::are_elements(fresh, self.kind == Kind::Hash) {
            return false;
        }
        let layout = self.kind.layout();
        if !Elements::new(fresh).all(|element| (layout.is_element)(locator, element)) {
            return false;
        }
        let Some(in_order) = layout.in_order else {
            return true;
        };
        if self.is_listed() {
            return self.stays_sound(place, end, fresh);
        }
        let before = (place.checked_sub(1)).and_then(|place| self.elements.get(place));
        let elements = before.into_iter().chain(Elements::new(fresh));
        (elements.chain(self.elements.get(end))).is_sorted_by(|one, next| in_order(*one, *next))
    }
}

/// Whether untrusted elements are a whole stream: ordered, and consistent with each other.
pub fn is_stream(locator: &Locator, leaf: &[u8]) -> bool {
    if !CollectionRef::empty(Kind::Stream).fits(locator, 0, 0, leaf) {
        return false;
    }
    let mut edit = Edit::new(Collection::new(Kind::Stream), locator);
    edit.splice(0, 0, leaf);
    edit.view().as_stream().is_sound()
}

impl PartialEq for CollectionRef<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.kind == other.kind && self.elements == other.elements
    }
}

impl Eq for CollectionRef<'_> {}

impl fmt::Debug for CollectionRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut list = f.debug_list();
        for element in self.elements.iter() {
            list.entry(&(
                element.key.escape_ascii().to_string(),
                element.value.escape_ascii().to_string(),
                element.deadline,
            ));
        }
        list.finish()
    }
}

/// Puts all removals before all additions. A member whose score changes, or that leaves a listed collection
/// and comes again, changes its place, and must never be in both places.
fn removals_first(splices: &VecDeque<Splice>) -> VecDeque<Splice> {
    let mut passed = 0;
    let removals = splices.iter().map(|splice| {
        let place = splice.place - passed;
        passed += splice.added;
        Splice {
            place,
            added: 0,
            ..*splice
        }
    });
    let removals: Vec<Splice> = removals.collect();
    let additions = splices.iter().map(|splice| Splice {
        removed: 0,
        ..*splice
    });
    let all = removals.into_iter().chain(additions);
    all.filter(|splice| splice.removed + splice.added > 0)
        .collect()
}
