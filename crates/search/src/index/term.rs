//! Terms: the keys of the inverted index. Everything by which documents are found is a term, also their key,
//! slot and expiry time, so one ordered dictionary serves all look-ups.
//!
//! A term is `| class 1 | field 2 | value |`. Numbers are big-endian, so terms sort like their values.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::ops::{Deref, Range};

use kvorum_base::Slot;

use super::compact::Compact;
use crate::definition::{Definition, FieldId, FieldType, Flag};
use crate::document::Document;
use crate::value::Number;

const HEADER_BYTES: usize = 3;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Class {
    /// The term that lists every document that was indexed without an error.
    Valid,
    Failed,
    /// A document's key, encoded as its length and then its bytes. Results that tie are sorted in this order.
    Key,
    Slot,
    Expiry,
    FieldExpiry,
    Missing(FieldId),
    /// An indexed value of this field: a word, a tag, a number, or the grid cell of a location.
    Value(FieldId),
    Stem(FieldId),
}

#[derive(Clone, Debug)]
pub(crate) struct Term(Compact);

impl Class {
    pub(crate) fn term(self, value: &[u8]) -> Term {
        let (class, field) = match self {
            Self::Valid => (0, 0),
            Self::Failed => (1, 0),
            Self::Key => (2, 0),
            Self::Slot => (3, 0),
            Self::Expiry => (4, 0),
            Self::FieldExpiry => (5, 0),
            Self::Missing(field) => (6, field),
            Self::Value(field) => (7, field),
            Self::Stem(field) => (8, field),
        };
        Term::concat(&[class, (field >> 8) as u8, field as u8], value)
    }

    /// Returns the range of terms from `first` to `last`, including those that have `last` as a prefix.
    pub(crate) fn span(self, first: &[u8], last: &[u8]) -> Range<Term> {
        let last = self.term(last);
        let at = last
            .iter()
            .rposition(|byte| *byte < u8::MAX)
            .expect("a class below 255");
        self.term(first)..Term::concat(&last[..at], &[last[at] + 1])
    }
}

impl Term {
    fn concat(head: &[u8], tail: &[u8]) -> Self {
        Self(Compact::concat(head, tail))
    }

    pub(super) fn of_key(key: &[u8]) -> Self {
        Self::concat(&Class::Key.term(&(key.len() as u32).to_be_bytes()), key)
    }

    pub(super) fn of_slot(slot: Slot) -> Self {
        Class::Slot.term(&slot.get().to_be_bytes())
    }

    /// Returns a copy of the term whose value is cut after `len` bytes and continued with `tail`.
    pub(super) fn with_tail(&self, len: usize, tail: &[u8]) -> Self {
        Self::concat(&self[..HEADER_BYTES + len], tail)
    }

    pub(super) fn value(&self) -> &[u8] {
        &self[HEADER_BYTES..]
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.0.heap_bytes()
    }
}

impl Deref for Term {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl Ord for Term {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        (self.0.prefix().cmp(&other.0.prefix())).then_with(|| self[..].cmp(other))
    }
}

impl PartialOrd for Term {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Term {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Term {}

/// The words and stems of a document with their positions, in order.
pub(super) fn words_of(document: &Document, definition: &Definition) -> Vec<(Term, u32)> {
    let (fields, mut words) = (
        definition.fields().iter().zip(document.fields()),
        Vec::new(),
    );
    for (id, (field, data)) in fields.enumerate() {
        if field.kind() != FieldType::Text {
            continue;
        }
        for token in data.tokens() {
            let position = token.position as u32;
            words.push((Class::Value(id).term(token.word), position));
            if !token.stem.is_empty() {
                words.push((Class::Stem(id).term(token.stem), position));
            }
        }
    }
    words.sort_unstable();
    words
}

/// Returns a document's index terms other than words and stems, such as its key, slot and expiry time.
pub(super) fn terms_of(document: &Document, definition: &Definition) -> BTreeSet<Term> {
    let state = document.failure().map_or(Class::Valid, |_| Class::Failed);
    let mut terms = vec![
        state.term(&[]),
        Term::of_key(document.key()),
        Term::of_slot(document.slot()),
    ];
    for (class, expiry) in [
        (Class::Expiry, document.expiry()),
        (Class::FieldExpiry, document.field_expiry()),
    ] {
        terms.extend(expiry.map(|expiry| class.term(&expiry.get().to_be_bytes())));
    }
    for (id, (field, data)) in definition
        .fields()
        .iter()
        .zip(document.fields())
        .enumerate()
    {
        let term = |value: &[u8]| Class::Value(id).term(value);
        match field.kind() {
            _ if data.is_missing() && field.has(Flag::IndexMissing) => {
                terms.push(Class::Missing(id).term(&[]));
            }
            _ if field.has(Flag::NoIndex) => {}
            FieldType::Tag => terms.extend(data.tags().map(term)),
            FieldType::Numeric => terms.extend(
                data.numbers()
                    .map(|number| term(&Number::new(number).ordered_bytes())),
            ),
            FieldType::Geo => {
                terms.extend(data.points().map(|point| term(&point.cell().to_be_bytes())));
            }
            FieldType::Text | FieldType::Vector => {}
        }
    }
    BTreeSet::from_iter(terms)
}
