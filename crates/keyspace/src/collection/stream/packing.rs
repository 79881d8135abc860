//! The layout of a stream's elements within a leaf.
//!
//! A leaf begins with the timestamp and the field names of its original first entry. Most entries then need
//! only the offset from that timestamp, their sequence number and their values. Each element is one text, so
//! that an iterator skips it in one step:
//!
//! | element | packed words in the text |
//! |---|---|
//! | entry with the leaf's names | distance, sequence number, values |
//! | entry with other names | the byte 1, all names as one text, then as above |
//! | any other | the byte 0, key; then the bytes of the value |
//!
//! As an [`Element`], an entry has its packed names as its name, and its packed values as its value.

use super::{ENTRY, Id, numbers, put_numbers};
use crate::collection::element::{Element, Rank};
use crate::collection::encoding::{Record, Records, put};
use crate::collection::word::{Word, begin_text};

const OTHER: u8 = 0;
const OWN_NAMES: u8 = 1;

/// The most bytes that packing adds to a stream element's name and value, including its leaf's header.
pub(crate) const AROUND_BYTES_MAX: usize = 5 + 1 + 3 * 9 + 1;

/// The base timestamp and field names that the stream entries of one B-tree leaf share.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct LeafBase<'a> {
    ms: u64,
    names: &'a [u8],
}

fn number_in(packed: &mut &[u8]) -> u64 {
    Word::unpack(packed).integer().expect("a part of an id") as u64
}

impl<'a> LeafBase<'a> {
    /// Takes the id's milliseconds and the field names of a leaf's `first` entry, as the base for the others.
    pub(crate) fn of(first: &Element<'a>) -> Self {
        match first.rank {
            Rank::Id(id) => Self {
                ms: id.ms,
                names: first.name.text(),
            },
            _ => Self::default(),
        }
    }

    pub(crate) fn pack(self, out: &mut Vec<u8>) {
        Word::Integer(self.ms as i64).pack(out);
        Word::Text(self.names).pack(out);
    }

    #[inline]
    pub(crate) fn unpack(packed: &mut &'a [u8]) -> Self {
        Self {
            ms: number_in(packed),
            names: Word::unpack(packed).text(),
        }
    }

    pub(crate) fn pack_element(self, element: &Element<'_>, out: &mut Vec<u8>) {
        let (name, value) = (element.name, element.value.text());
        let (mark, id) = match element.rank {
            Rank::Id(id) => (
                (name.text() != self.names).then_some(OWN_NAMES),
                &[id.ms.wrapping_sub(self.ms), id.sequence][..],
            ),
            _ => (Some(OTHER), &[][..]),
        };
        let id = id.iter().map(|number| Word::Integer(*number as i64));
        let id_len: usize = id.clone().map(Word::packed_len).sum();
        let name_len = mark.map_or(0, |_| 1 + name.packed_len());
        begin_text(name_len + id_len + value.len(), out);
        if let Some(mark) = mark {
            out.push(mark);
            name.pack(out);
        }
        id.for_each(|number| number.pack(out));
        out.extend_from_slice(value);
    }

    #[inline]
    pub(crate) fn unpack_element(self, mut text: &'a [u8]) -> Element<'a> {
        let (mark, mut name) = (text[0], Word::Text(self.names));
        if matches!(mark, OTHER | OWN_NAMES) {
            text = &text[1..];
            name = Word::unpack(&mut text);
        }
        let rank = match mark {
            OTHER => Rank::None,
            _ => Rank::Id(Id {
                ms: number_in(&mut text).wrapping_add(self.ms),
                sequence: number_in(&mut text),
            }),
        };
        Element::new(rank, name, Word::Text(text))
    }
}

/// The packed field names and values of an entry under construction.
#[derive(Default, Debug)]
pub(super) struct PackedFields {
    names: Vec<u8>,
    values: Vec<u8>,
}

impl PackedFields {
    pub(super) fn entry<'f>(
        &mut self,
        id: Id,
        fields: impl Iterator<Item = (&'f [u8], &'f [u8])>,
    ) -> Element<'_> {
        for buffer in [&mut self.names, &mut self.values] {
            buffer.clear();
            buffer.reserve(128);
        }
        for (name, value) in fields {
            Word::of(name).pack(&mut self.names);
            Word::of(value).pack(&mut self.values);
        }
        let (names, values) = (Word::Text(&self.names), Word::Text(&self.values));
        Element::new(Rank::Id(id), names, values)
    }
}

pub(super) fn fields_of<'a>(
    entry: &Element<'a>,
) -> impl Iterator<Item = (Word<'a>, Word<'a>)> + Clone + use<'a> {
    let (mut names, mut values) = (entry.name.text(), entry.value.text());
    std::iter::from_fn(move || {
        (!names.is_empty()).then(|| (Word::unpack(&mut names), Word::unpack(&mut values)))
    })
}

/// Encodes an entry into `scratch`, which must be empty.
pub(crate) fn record_of<'s>(id: Id, entry: &Element<'_>, scratch: &'s mut Vec<u8>) -> Record<'s> {
    scratch.push(ENTRY);
    put_numbers(scratch, [id.ms, id.sequence]);
    let key_len = scratch.len();
    for (name, value) in fields_of(entry) {
        put(scratch, &name.bytes(), &value.bytes());
    }
    let (key, value) = scratch.split_at(key_len);
    Record {
        key,
        value,
        expiry: None,
    }
}

/// Packs valid encoded elements as one leaf of any length.
pub(crate) fn packed(encoded: &[u8]) -> Vec<u8> {
    let (mut leaf, mut fields) = (Vec::new(), PackedFields::default());
    let shared = LeafBase::default();
    shared.pack(&mut leaf);
    for Record { key, value, .. } in Records::new(encoded) {
        let element = match key.strip_prefix(&[ENTRY]).and_then(numbers) {
            Some(id) => {
                let pairs = Records::new(value).map(|pair| (pair.key, pair.value));
                fields.entry(Id::of(id), pairs)
            }
            None => Element::new(Rank::None, Word::Text(key), Word::Text(value)),
        };
        shared.pack_element(&element, &mut leaf);
    }
    leaf
}
