//! The kinds of collection, each with the rules for its elements.
//!
//! To add a value type, give it a variant of [`Kind`] and a row of [`LAYOUTS`]. Its commands then splice
//! elements through [`Edit`](super::Edit). Undo, hashes, snapshots, moves and loans need no further code.

use super::encoding::Record;
use super::tree::Form;
use super::{CollectionRef, HASH_BYTES, score, stream};
use crate::limits::INLINE_BYTES_MAX;
use crate::position::Locator;

/// The type of a collection. The variant's position is its number in stored formats, so new variants go last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Kind {
    /// Elements in the order that the client gave them.
    List,
    /// Unique members.
    Set,
    /// Members in the order of their scores.
    SortedSet,
    /// Fields with values.
    Hash,
    /// Entries ordered by id, and their consumer groups.
    Stream,
    /// A JSON document, in the blocks that `kvorum_json` lays out.
    Json,
    /// A Bloom filter: a header, and those blocks of its bit array that are not all zero.
    Bloom,
}

/// How one collection type stores and validates its elements. Even a collection that has only partly arrived
/// from another node must pass `is_element` and `in_order`.
pub(super) struct Layout {
    kind: Kind,
    name: &'static str,
    /// How the elements of a small collection are packed.
    pub(super) form: Form,
    /// The size limit, key included, up to which the collection is stored inline with its key.
    pub(super) inline_bytes_max: usize,
    /// Validates an element from a snapshot or another shard.
    pub(super) is_element: fn(&Locator, Record<'_>) -> bool,
    /// Checks that two adjacent elements are in order; skipped for small, insertion-ordered hashes and sets.
    pub(super) in_order: Option<fn(Record<'_>, Record<'_>) -> bool>,
    /// Checks that a collection that is arriving in chunks is complete enough for commands to use it.
    pub(super) is_whole: fn(CollectionRef<'_>) -> bool,
    /// Asserts further invariants of a whole collection, for tests.
    pub(super) check: fn(CollectionRef<'_>),
}

/// The layout of each [`Kind`], in the order of its variants.
const LAYOUTS: &[Layout] = &[
    Layout {
        in_order: None,
        ..by_key(Kind::List, "list", Form::Values, |_, item| {
            item.key.is_empty()
        })
    },
    by_key(Kind::Set, "set", Form::Members, |locator, member| {
        member.value.is_empty() && is_member(locator, member)
    }),
    by_key(Kind::SortedSet, "zset", Form::Scored, |_, item| {
        score::is_scored(item)
    }),
    by_key(Kind::Hash, "hash", Form::Fields, is_member),
    Layout {
        is_whole: |stream| stream.as_stream().has_head(),
        check: |stream| stream.as_stream().check(),
        ..by_key(Kind::Stream, "stream", Form::Stream, |_, item| {
            stream::is_element(item)
        })
    },
    Layout {
        // All blocks of one long JSON array have the same key, so equal keys are allowed.
        in_order: Some(|one, next| one.key <= next.key),
        inline_bytes_max: 2 * INLINE_BYTES_MAX,
        ..by_key(Kind::Json, "ReJSON-RL", Form::Blocks, |_, _| true)
    },
    by_key(Kind::Bloom, "MBbloom--", Form::Blocks, |_, _| true),
];

/// Builds the usual layout, which requires at least one element, and strictly ascending sort keys.
const fn by_key(
    kind: Kind,
    name: &'static str,
    form: Form,
    is_element: fn(&Locator, Record<'_>) -> bool,
) -> Layout {
    Layout {
        kind,
        name,
        form,
        inline_bytes_max: INLINE_BYTES_MAX,
        is_element,
        in_order: Some(|one, next| one.key < next.key),
        is_whole: |collection| !collection.is_empty(),
        check: |_| {},
    }
}

/// Returns true if the element's key starts with the hash of the member that follows.
fn is_member(locator: &Locator, element: Record<'_>) -> bool {
    let parts = element.key.split_first_chunk::<HASH_BYTES>();
    parts.is_some_and(|(hash, member)| locator.member_hash(member).to_be_bytes() == *hash)
}

impl Kind {
    /// Returns the kind's number in stored formats and state hashes. It must never change.
    #[must_use]
    pub fn number(self) -> u8 {
        self as u8 + 1
    }

    #[must_use]
    #[inline]
    pub fn of_number(number: u8) -> Option<Self> {
        Some(LAYOUTS.get(usize::from(number).wrapping_sub(1))?.kind)
    }

    #[must_use]
    pub fn name(self) -> &'static str {
        self.layout().name
    }

    #[inline]
    pub(super) fn layout(self) -> &'static Layout {
        &LAYOUTS[self as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_keep_their_numbers() {
        let kinds = (0..=u8::MAX).filter_map(|number| Some((number, Kind::of_number(number)?)));
        assert!(kinds.clone().all(|(number, kind)| kind.number() == number));
        let names: Vec<_> = kinds.map(|(_, kind)| kind.name()).collect();
        assert_eq!(names[..5], ["list", "set", "zset", "hash", "stream"]);
        assert_eq!(names[5..7], ["ReJSON-RL", "MBbloom--"]);
    }
}
