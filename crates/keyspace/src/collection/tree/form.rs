//! The forms of elements: which parts they have, how they are packed in leaves, and how they are encoded.
//!
//! A packed element has only the parts of its form, concatenated. A hash takes four bytes, and each other
//! part is a [word](crate::collection::word).

use crate::collection::element::{Element, Rank};
use crate::collection::encoding::Record;
use crate::collection::score;
use crate::collection::stream::packing::{self, LeafBase};
use crate::collection::word::{self, PACKED_EXPIRY_BYTES, Word};
use crate::position::{HASH_BYTES, Locator};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Form {
    /// Only a value, as in a list.
    Values,
    /// Only a name, as in a small set. The name's hash is added when the element is serialized.
    Members,
    /// A field of a small hash: name, value and any expiry time. The serialized form adds a hash of the name.
    Fields,
    /// A member of a large set: the hash value of its name, then the name.
    HashedMembers,
    /// A field of a large Redis hash: the hash value of its name, the name, the value and any expiry time.
    HashedFields,
    /// A member of a sorted set: its score, then its name.
    Scored,
    /// A stream's element: one packed string, which [`packing`] splits into id, field names and values.
    Stream,
    /// An item of a sorted set's member index: the name's hash, the name, and the score. Never serialized.
    Scores,
    /// Only a name, which is always stored as bytes, never as an integer.
    Keys,
    /// A name and a value that are both always stored as bytes, never as integers.
    Blocks,
}

impl Form {
    /// Returns the variant of this form with or without stored hashes, or `self` if there is no such variant.
    pub(crate) fn with_hashes(self, has_hashes: bool) -> Self {
        match (self, has_hashes) {
            (Self::Members, true) => Self::HashedMembers,
            (Self::Fields, true) => Self::HashedFields,
            (Self::HashedMembers, false) => Self::Members,
            (Self::HashedFields, false) => Self::Fields,
            _ => self,
        }
    }

    #[inline(always)]
    pub(crate) fn has_hashes(self) -> bool {
        matches!(
            self,
            Self::HashedMembers | Self::HashedFields | Self::Scores
        )
    }

    #[inline(always)]
    fn has_name_and_value(self) -> bool {
        matches!(
            self,
            Self::Fields | Self::HashedFields | Self::Scores | Self::Blocks
        )
    }

    /// Returns true if a tree of this form tracks the total size and hash of its elements.
    #[inline(always)]
    pub(super) fn is_summed(self) -> bool {
        self != Self::Scores
    }

    /// Returns the element limit of a non-root leaf. A search passes half of a leaf's elements, and a change
    /// rehashes up to as many, so forms that are used at random positions get short leaves.
    #[inline]
    pub(super) fn leaf_elements_max(self) -> u64 {
        match self {
            Self::Values | Self::Members | Self::Fields | Self::Stream => 64,
            _ => 32,
        }
    }

    /// Returns the packed length of the first element.
    #[inline(always)]
    pub(super) fn len_of_first(self, packed: &[u8]) -> usize {
        let mut len = if self.has_hashes() { HASH_BYTES } else { 0 };
        len += word::len_of_first(&packed[len..]);
        if self.has_name_and_value() || self == Self::Scored {
            len += word::len_of_first(&packed[len..]);
        }
        len
    }

    /// Returns the packed length of an element; in a stream, an upper bound.
    #[inline]
    pub(super) fn packed_len(self, element: &Element<'_>) -> usize {
        let (name, value) = (element.name.packed_len(), element.value.packed_len());
        let hash = if self.has_hashes() { HASH_BYTES } else { 0 };
        match (self, element.rank) {
            (Self::Values, _) => value,
            (Self::Stream, _) => name + value + packing::AROUND_BYTES_MAX,
            (Self::Scored, Rank::Score(rank)) => name + score::word(rank, &mut [0; 8]).packed_len(),
            _ if !self.has_name_and_value() => hash + name,
            _ => hash + name + element.expiry.map_or(0, |_| PACKED_EXPIRY_BYTES) + value,
        }
    }

    #[inline]
    pub(super) fn pack(
        self,
        element: &Element<'_>,
        shared: LeafBase<'_>,
        locator: &Locator,
        out: &mut Vec<u8>,
    ) {
        match (self, element.rank) {
            (Self::Values, _) => return element.value.pack(out),
            (Self::Stream, _) => return shared.pack_element(element, out),
            (Self::Scored, Rank::Score(rank)) => score::word(rank, &mut [0; 8]).pack(out),
            _ if self.has_hashes() => out.extend_from_slice(&element.hash(locator).to_le_bytes()),
            _ => {}
        }
        element.name.pack(out);
        if self.has_name_and_value() {
            if let Some(expiry) = element.expiry {
                word::pack_expiry(expiry, out);
            }
            element.value.pack(out);
        }
    }

    /// Reads the first element's score or member hash, if stored, and advances `packed`. Not for streams.
    #[inline(always)]
    pub(super) fn unpack_rank(self, packed: &mut &[u8]) -> Rank {
        if self == Self::Scored {
            return Rank::Score(score::rank_in(Word::unpack(packed)));
        }
        match packed.split_first_chunk() {
            Some((hash, rest)) if self.has_hashes() => {
                *packed = rest;
                Rank::Hash(u32::from_le_bytes(*hash))
            }
            _ => Rank::None,
        }
    }

    /// Reads the first element and advances `packed` past it.
    #[inline(always)]
    pub(super) fn unpack<'a>(self, shared: LeafBase<'a>, packed: &mut &'a [u8]) -> Element<'a> {
        let (rank, word) = (self.unpack_rank(packed), Word::unpack(packed));
        match self {
            Self::Values => Element::new(rank, Word::EMPTY, word),
            Self::Stream => shared.unpack_element(word.text()),
            _ if !self.has_name_and_value() => Element::new(rank, word, Word::EMPTY),
            _ => Element {
                rank,
                name: word,
                expiry: word::unpack_expiry(packed),
                value: Word::unpack(packed),
            },
        }
    }

    /// Converts a valid record to an element. Not for streams: see [`packing::packed`].
    #[inline]
    pub(crate) fn decode(self, record: Record<'_>) -> Element<'_> {
        let (rank, name) = match self {
            Self::Blocks => {
                return Element::new(Rank::None, Word::Text(record.key), Word::Text(record.value));
            }
            Self::Values | Self::Keys | Self::Stream => (Rank::None, Word::Text(record.key)),
            Self::Scored => {
                let (rank, member) = record.key.split_first_chunk().expect("a score in front");
                (Rank::Score(u64::from_be_bytes(*rank)), Word::of(member))
            }
            _ => {
                let (hash, member) = record.key.split_first_chunk().expect("a hash in front");
                (Rank::Hash(u32::from_be_bytes(*hash)), Word::of(member))
            }
        };
        Element {
            rank,
            name,
            value: Word::of(record.value),
            expiry: record.expiry,
        }
    }

    /// Calls `look` with the element in its external encoding. `scratch` holds the bytes that must be built.
    #[inline(always)]
    pub(crate) fn with_record<R>(
        self,
        element: &Element<'_>,
        locator: &Locator,
        scratch: &mut Vec<u8>,
        look: impl FnOnce(Record<'_>) -> R,
    ) -> R {
        scratch.clear();
        match (self, element.rank) {
            (_, Rank::Id(id)) => return look(packing::record_of(id, element, scratch)),
            (_, Rank::Score(rank)) => scratch.extend_from_slice(&rank.to_be_bytes()),
            (Self::Values | Self::Keys | Self::Stream | Self::Blocks, _) => {}
            _ => scratch.extend_from_slice(&element.hash(locator).to_be_bytes()),
        }
        scratch.extend_from_slice(&element.member());
        look(Record {
            key: scratch,
            value: &element.value.bytes(),
            expiry: element.expiry,
        })
    }
}
