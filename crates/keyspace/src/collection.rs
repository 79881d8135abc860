//! Collections: all value types other than strings, stored in the same kind of tree.
//!
//! | type | an element's [encoded](encoding) key | its value | order |
//! |---|---|---|---|
//! | list | - | the element | chosen by the client |
//! | set | hash 4, member | - | by insertion ([`order`]); if large, by hash, then member |
//! | hash | hash 4, field | the value, perhaps with an expiry time | likewise |
//! | sorted set | score 8, member | - | by score, then member |
//! | stream | id, or see [`stream`] | fields with values | entries by id, then all else |
//! | document, Bloom filter | the name of a block | its bytes | by name |
//!
//! The encoding is a stored format, and decides hashes and logical sizes. In memory the elements are *packed*
//! instead: integers as numbers, no hashes in small collections, and a stream's field names once per leaf.
//! Commands see neither form, only [`Element`]s.
//!
//! Like the hash of keys, the hash of members is keyed with the cluster's secret. So the order is the same on
//! every replica, a scan's cursor survives failovers and moves, and no client can craft collisions.
//!
//! A sorted set that is not small has a second tree, from its members to their scores, in the order of a set.
//! That index is derived, so no snapshot has it. A small sorted set uses linear search instead. A hash has a
//! second tree as long as a field has a TTL ([`fields`]).
//!
//! A small collection is a single leaf, stored inline with its key like a short string. See [`kind`] to add a
//! type.

mod comparison;
mod edit;
mod element;
pub mod encoding;
mod fields;
mod kind;
mod members;
pub mod order;
pub mod score;
pub mod stream;
pub(crate) mod tree;
mod word;

use std::collections::VecDeque;
use std::fmt;

use crate::compaction::Compaction;
use crate::hash::{self, Weight};
use crate::limits::INLINE_KEY_BYTES_MAX;
use crate::position::Locator;
use encoding::Records;
use tree::{Node, Sums, Tree, splices};

pub use crate::position::HASH_BYTES;
pub use comparison::{Comparison, Pair};
pub use edit::{Edit, Lifetime};
pub use element::{Element, Rank};
pub use encoding::put;
pub use fields::Fields;
pub use kind::Kind;
pub use order::Finder;
pub use tree::{PIECE_ELEMENTS_MAX, Range, Row, Splice, splices_within};
pub use word::{Word, WordBytes};

/// The element limit of a small collection; `SMALL_BYTES_MAX` is the byte limit. SSCAN and the like return a
/// small collection whole regardless of COUNT, and lookups may search it linearly. Redis treats its compact
/// encodings the same way, up to the same size.
pub const SMALL_ELEMENTS_MAX: u64 = 128;
pub(crate) const SMALL_BYTES_MAX: u64 = 16 * 1024;

/// The size of the header of a collection stored inline with its key: `| hash 8 | count 1 | bytes 2 |`.
const INLINE_SUMS_BYTES: usize = 11;

/// The memory overhead of a collection that is not inline: the allocation that holds its trees.
const HOLDER_BYTES: u64 = 256;

/// An owned collection. Cloning only increments reference counts.
#[derive(Clone, Debug)]
pub struct Collection {
    kind: Kind,
    elements: Tree,
    /// A derived index: member to score for a large sorted set, fields by expiry time for a hash.
    index: Option<Tree>,
}

#[derive(Clone, Copy)]
pub struct CollectionRef<'a> {
    kind: Kind,
    stored: Stored<'a>,
}

#[derive(Clone, Copy)]
enum Stored<'a> {
    /// The bytes from [`Collection::as_inline`]: a header and one B-tree leaf. Empty for an empty collection.
    Inline(&'a [u8]),
    Trees(&'a Collection),
}

impl Collection {
    /// Creates an empty collection. A key holds one only during a command, or while its slot is migrating.
    pub(crate) fn new(kind: Kind) -> Self {
        Self {
            kind,
            elements: Tree::new(kind.layout().form),
            index: None,
        }
    }

    pub(crate) fn of_inline(kind: Kind, inline: &[u8]) -> Self {
        let elements = Tree::of_row(CollectionRef::of_inline(kind, inline).row());
        Self {
            kind,
            elements,
            index: None,
        }
    }

    pub(crate) fn kind(&self) -> Kind {
        self.kind
    }

    /// Does one slice of defragmentation, moving tree nodes to new allocations. Returns true when finished.
    pub(crate) fn compact(&mut self, pass: &mut Compaction) -> bool {
        let len = self.elements.row().len();
        self.elements.compact(0, pass)
            && (self.index.as_mut()).is_none_or(|index| index.compact(len, pass))
    }

    /// Returns the header and the only leaf, if the collection can be stored inline with `key`.
    pub(crate) fn as_inline(&self, key: &[u8]) -> Option<([u8; INLINE_SUMS_BYTES], &[u8])> {
        let layout = self.kind.layout();
        let is_plain = self.index.is_none() && self.elements.form() == layout.form;
        let leaf = self.elements.as_leaf().filter(|leaf| {
            is_plain
                && key.len() <= INLINE_KEY_BYTES_MAX
                && key.len() + leaf.len() <= layout.inline_bytes_max
        })?;
        let (sums, mut head) = (self.elements.row().sums(), [0; INLINE_SUMS_BYTES]);
        head[..8].copy_from_slice(&sums.hash.to_le_bytes());
        head[8] = sums.count.try_into().ok()?;
        head[9..].copy_from_slice(&u16::try_from(sums.bytes).ok()?.to_le_bytes());
        Some((head, leaf))
    }

    #[inline]
    pub(crate) fn view(&self) -> CollectionRef<'_> {
        CollectionRef {
            kind: self.kind,
            stored: Stored::Trees(self),
        }
    }

    /// Returns the number of inner tree nodes. Freeing the collection incrementally takes a step for each.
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

    pub(crate) fn check(&self, locator: &Locator, must_be_whole: bool) {
        self.elements.check(locator);
        let (view, mut encoded) = (self.view(), Vec::new());
        if must_be_whole {
            assert!(view.is_whole(), "a part of a collection");
            (self.kind.layout().check)(view);
        }
        view.row().encode(0, view.len(), locator, &mut encoded);
        assert_eq!(encoded.len() as u64, view.row().bytes());
        assert!(CollectionRef::empty(self.kind).fits(locator, 0, 0, &encoded));
        let is_by_hash = matches!(self.kind, Kind::Hash | Kind::Set) && !view.is_listed();
        assert!(!is_by_hash || self.elements.form().has_hashes());
        self.index.iter().for_each(|index| index.check(locator));
        view.check_expiries(locator);
        if let Some(members) = view.members() {
            assert_eq!(members.len(), view.len());
            for element in view.row().iter() {
                let found = view.score_of(locator, &element.member());
                assert_eq!(found, Some(score::score_of(&element)));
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
        CollectionRef::of_inline(kind, &[])
    }

    /// Borrows an inline collection: the header and leaf from [`Collection::as_inline`], concatenated.
    #[inline]
    pub(crate) const fn of_inline(kind: Kind, inline: &'a [u8]) -> Self {
        let stored = Stored::Inline(inline);
        Self { kind, stored }
    }

    #[must_use]
    #[inline]
    pub fn kind(self) -> Kind {
        self.kind
    }

    #[must_use]
    #[inline]
    pub fn len(self) -> u64 {
        self.row().len()
    }

    #[must_use]
    #[inline]
    pub fn is_empty(self) -> bool {
        self.row().is_empty()
    }

    /// Returns true if a collection that is arriving in chunks is complete enough for commands to use it.
    pub(crate) fn is_whole(self) -> bool {
        (self.kind.layout().is_whole)(self)
    }

    /// Returns the elements in order.
    #[inline]
    pub fn row(self) -> Row<'a> {
        let inline = match self.stored {
            Stored::Trees(collection) => return collection.elements.row(),
            Stored::Inline(inline) => inline,
        };
        let (sums, leaf) = match inline.split_first_chunk::<INLINE_SUMS_BYTES>() {
            Some((&[hash @ .., count, low, high], leaf)) => {
                let sums = Sums {
                    count: count.into(),
                    bytes: u16::from_le_bytes([low, high]).into(),
                    hash: u64::from_le_bytes(hash),
                };
                (sums, leaf)
            }
            None => (Sums::NONE, inline),
        };
        Row::of_leaf(self.kind.layout().form, leaf, sums)
    }

    #[inline]
    fn index(self) -> Option<Row<'a>> {
        match self.stored {
            Stored::Trees(collection) => collection.index.as_ref().map(Tree::row),
            Stored::Inline(_) => None,
        }
    }

    /// Returns a sorted set's index from members to scores, in hash order, if it has one.
    pub fn members(self) -> Option<Row<'a>> {
        self.index().filter(|_| self.kind == Kind::SortedSet)
    }

    /// Whether a scan returns the whole collection. This depends on the elements, never on the tree's shape.
    #[inline]
    pub fn is_small(self) -> bool {
        let sums = self.row().sums();
        sums.count <= SMALL_ELEMENTS_MAX && sums.bytes <= SMALL_BYTES_MAX
    }

    /// Returns the size that counts against the memory limit. It is the same on every replica.
    pub fn logical_bytes(self) -> u64 {
        self.weight().bytes
    }

    /// Returns the collection's contribution to its key's state hash and size.
    pub(crate) fn weight(self) -> Weight {
        let sums = self.row().sums();
        let has_members = self.kind == Kind::SortedSet && !self.is_small();
        let bytes = sums.bytes * if has_members { 2 } else { 1 } + self.expiries().bytes();
        let memory_bytes = match self.stored {
            Stored::Inline(inline) => inline.len() as u64,
            Stored::Trees(trees) => {
                let index_bytes = trees.index.as_ref().map_or(0, Tree::memory_bytes);
                HOLDER_BYTES + trees.elements.memory_bytes() + index_bytes
            }
        };
        Weight {
            hash: hash::numbers([sums.count, sums.hash]),
            bytes,
            saved_bytes: bytes.saturating_sub(memory_bytes),
        }
    }

    /// Returns the edits that produce this collection. The flag is true if they start from `old`, and false
    /// if they start from an empty collection.
    pub(crate) fn splices_since(self, old: Option<Self>) -> (VecDeque<Splice>, bool) {
        // The insertion-ordered and hash-ordered forms cannot be diffed, so a changed form is sent whole.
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

    /// Returns true if the collection stays valid when the untrusted `fresh` replaces `removed` elements.
    pub fn fits(self, locator: &Locator, index: u64, removed: u64, fresh: &[u8]) -> bool {
        let len = self.len();
        let Some(end) = index.checked_add(removed).filter(|end| *end <= len) else {
            return false;
        };
        if !encoding::are_elements(fresh, self.kind == Kind::Hash) {
            return false;
        }
        let layout = self.kind.layout();
        if !Records::new(fresh).all(|record| (layout.is_element)(locator, record)) {
            return false;
        }
        let Some(in_order) = layout.in_order else {
            return true;
        };
        if self.is_listed() {
            return self.stays_sound(locator, index, end, fresh);
        }
        let (row, mut before, mut behind) = (self.row(), Vec::new(), Vec::new());
        row.encode(index.saturating_sub(1), index, locator, &mut before);
        row.encode(end, end + 1, locator, &mut behind);
        let parts = [&before[..], fresh, &behind[..]].into_iter();
        (parts.flat_map(Records::new)).is_sorted_by(|one, next| in_order(*one, *next))
    }
}

/// Returns true if untrusted elements form a complete, ordered and consistent stream. They must be in the
/// format of kvorum's first release: no data for XNACK or idempotent XADD, and no idle-time index.
pub fn is_stream(locator: &Locator, encoded: &[u8]) -> bool {
    if !CollectionRef::empty(Kind::Stream).fits(locator, 0, 0, encoded) {
        return false;
    }
    let mut edit = Edit::new(Collection::new(Kind::Stream), locator);
    edit.splice(0, 0, encoded);
    let stream = edit.view().as_stream();
    let has_index = (stream.groups()).any(|(_, group)| stream.has_idle_index(group.number));
    stream.extension().is_none() && !has_index && stream.is_sound()
}

impl PartialEq for CollectionRef<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.kind == other.kind && self.row() == other.row()
    }
}

impl Eq for CollectionRef<'_> {}

impl fmt::Debug for CollectionRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = |one: Element<'_>| {
            let (name, value) = (one.member(), one.value.bytes());
            // Equal collections must print the same, whether or not they store member hashes.
            let rank = match one.rank {
                Rank::Hash(_) => Rank::None,
                rank => rank,
            };
            format!("{rank:?} {name:?} {value:?} {:?}", one.expiry)
        };
        f.debug_list()
            .entries(self.row().iter().map(shown))
            .finish()
    }
}

/// Reorders a collection's edits so that all removals precede all additions. Otherwise a member that moves,
/// as when its score changes, could briefly be in the collection twice.
fn removals_first(splices: &VecDeque<Splice>) -> VecDeque<Splice> {
    let mut passed = 0;
    let removals = splices.iter().map(|splice| {
        let index = splice.index - passed;
        passed += splice.added;
        Splice {
            index,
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
