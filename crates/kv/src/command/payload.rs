//! What collections are in a payload of DUMP.
//!
//! ```text
//! list         each element: its length, varint | bytes |, the first one first
//! set          each member, likewise, rising
//! hash         each field and its value, likewise, by rising fields
//! sorted set   each member, likewise | its score, 8 LE |, by rising members
//! stream       what it is made of, key and value of each element, likewise, by rising keys
//! ```
//!
//! No keyed hash is in it, so a payload is good in any cluster. That members rise also proves that none comes
//! twice, before anything is made of them: a payload may come from anybody.
//!
//! A *listed* payload has the members of a small hash or set in their own order instead. A hash whose fields
//! have deadlines is a *timed* payload: each field and its value | its deadline plus 1 or 0, varint |, in the
//! hash's own order up to 512 fields, and else by rising fields.

use std::collections::BTreeSet;

use kvorum_base::cursor::{Reader, put_block, put_varint};
use kvorum_base::{Malformed, UnixMillis};
use kvorum_keyspace::Locator;
use kvorum_keyspace::collection::{self, CollectionRef, Element, Fields, Kind, order, put, score};

use crate::command::collections::member_of;
use crate::command::encode::number;
use crate::limits::{COMBINED_ELEMENTS_MAX, LISTED_MEMBERS_MAX};

const SCORE_BYTES: usize = 8;

/// The bytes of a collection; `None` if they or its elements are more than RESTORE takes.
pub(super) fn dumped(
    collection: CollectionRef<'_>,
    is_listed: bool,
    bytes_max: usize,
) -> Option<Vec<u8>> {
    if collection.len() > COMBINED_ELEMENTS_MAX {
        return None;
    }
    let kind = collection.kind();
    let mut elements: Vec<(&[u8], Element<'_>)> = (collection.row().iter())
        .map(|element| match kind {
            Kind::List => (element.value, element),
            Kind::Set | Kind::Hash => (member_of(element), element),
            Kind::SortedSet => (score::member_of(element), element),
            Kind::Stream => (element.key, element),
        })
        .collect();
    if kind != Kind::List && !is_listed {
        elements.sort_unstable_by_key(|(member, _)| *member);
    }
    let mut bytes = Vec::new();
    for (member, element) in elements {
        put_block(&mut bytes, member);
        match kind {
            Kind::List | Kind::Set => {}
            Kind::Hash | Kind::Stream => put_block(&mut bytes, element.value),
            Kind::SortedSet => {
                bytes.extend_from_slice(&score::score_of(element).to_bits().to_le_bytes());
            }
        }
        if bytes.len() > bytes_max {
            return None;
        }
    }
    Some(bytes)
}

/// The same as a timed payload.
pub(super) fn dumped_timed(fields: Fields<'_>, bytes_max: usize) -> Option<Vec<u8>> {
    if fields.len() > COMBINED_ELEMENTS_MAX {
        return None;
    }
    let mut fields: Vec<Element<'_>> = fields.iter().collect();
    if fields.len() as u64 > LISTED_MEMBERS_MAX {
        fields.sort_unstable_by_key(|field| member_of(*field));
    }
    let mut bytes = Vec::new();
    for field in fields {
        put_block(&mut bytes, member_of(field));
        put_block(&mut bytes, field.value);
        put_varint(&mut bytes, field.deadline.map_or(0, |end| end.get() + 1));
        if bytes.len() > bytes_max {
            return None;
        }
    }
    Some(bytes)
}

/// The fields of a timed payload, with their bare names for keys; `None` if it is not valid.
pub(super) fn timed_fields(bytes: &[u8]) -> Option<Vec<Element<'_>>> {
    let (mut reader, mut fields) = (Reader::new(bytes), Vec::new());
    while !reader.is_empty() && (fields.len() as u64) < COMBINED_ELEMENTS_MAX {
        let (key, value) = read(Kind::Hash, &mut reader).ok()?;
        let deadline = reader.varint("deadline").ok()?.checked_sub(1);
        // Replies tell it as a signed number.
        i64::try_from(deadline.unwrap_or(0)).ok()?;
        let deadline = deadline.map(UnixMillis);
        fields.push(Element {
            key,
            value,
            deadline,
        });
    }
    let mut names: Vec<&[u8]> = fields.iter().map(|field| field.key).collect();
    if names.len() as u64 <= LISTED_MEMBERS_MAX {
        names.sort_unstable();
    }
    let is_valid =
        reader.is_empty() && !names.is_empty() && names.is_sorted_by(|one, next| one < next);
    is_valid.then_some(fields)
}

/// The elements of a timed payload that is valid, as they lie in a leaf.
pub(super) fn timed_elements(bytes: &[u8], locator: &Locator) -> Vec<u8> {
    let fields = timed_fields(bytes).expect("checked before it was logged");
    let keys: Vec<Vec<u8>> = fields
        .iter()
        .map(|field| locator.member(field.key))
        .collect();
    let elements = (fields.into_iter().zip(&keys)).map(|(field, key)| Element { key, ..field });
    order::arranged(Kind::Hash, elements.collect(), true)
}

/// Reads one element: its member or itself, and what belongs to it.
fn read<'a>(kind: Kind, reader: &mut Reader<'a>) -> Result<(&'a [u8], &'a [u8]), Malformed> {
    let member = reader.block("element")?;
    let more: &[u8] = match kind {
        Kind::List | Kind::Set => &[],
        Kind::Hash | Kind::Stream => reader.block("value")?,
        Kind::SortedSet => {
            let bytes = reader.take(SCORE_BYTES, "score")?;
            let score = f64::from_bits(number(bytes));
            if score.is_nan() || (score == 0.0 && score.is_sign_negative()) {
                return Err(reader.malformed("score"));
            }
            bytes
        }
    };
    Ok((member, more))
}

/// Whether bytes are those of a collection of this kind.
pub(super) fn is_valid(kind: Kind, bytes: &[u8]) -> bool {
    let (mut reader, mut last, mut count) = (Reader::new(bytes), None, 0);
    while !reader.is_empty() {
        let Ok((member, _)) = read(kind, &mut reader) else {
            return false;
        };
        let is_next = last.is_none_or(|last| last < member);
        if !is_next && kind != Kind::List {
            return false;
        }
        last = Some(member);
        count += 1;
    }
    let is_collection = (1..=COMBINED_ELEMENTS_MAX).contains(&count);
    is_collection && (kind != Kind::Stream || is_stream(bytes))
}

/// The same for a listed payload.
pub(super) fn is_valid_listed(kind: Kind, bytes: &[u8]) -> bool {
    let (mut reader, mut seen) = (Reader::new(bytes), BTreeSet::new());
    while !reader.is_empty() {
        let is_new = read(kind, &mut reader).is_ok_and(|(member, _)| seen.insert(member));
        if !is_new || seen.len() as u64 > LISTED_MEMBERS_MAX {
            return false;
        }
    }
    matches!(kind, Kind::Hash | Kind::Set) && !seen.is_empty()
}

/// Whether elements of a stream in their order are a whole one: their parts tell of each other.
fn is_stream(bytes: &[u8]) -> bool {
    let locator = Locator::new([0; 16]);
    let leaf = elements(Kind::Stream, bytes, &locator, false);
    collection::is_stream(&locator, &leaf)
}

/// The elements of bytes that are valid, as they lie in a leaf.
pub(super) fn elements(kind: Kind, bytes: &[u8], locator: &Locator, keeps_order: bool) -> Vec<u8> {
    let mut reader = Reader::new(bytes);
    let mut elements: Vec<(Vec<u8>, &[u8])> = Vec::new();
    while let Ok((member, more)) = read(kind, &mut reader) {
        elements.push(match kind {
            Kind::List => (Vec::new(), member),
            Kind::Set | Kind::Hash => (locator.member(member), more),
            Kind::SortedSet => (score::key(f64::from_bits(number(more)), member), &[]),
            Kind::Stream => (member.to_vec(), more),
        });
    }
    if matches!(kind, Kind::Hash | Kind::Set) {
        let elements = elements.iter().map(|(key, value)| Element {
            key,
            value,
            deadline: None,
        });
        return order::arranged(kind, elements.collect(), keeps_order);
    }
    if kind != Kind::List {
        elements.sort_unstable();
    }
    let mut leaf = Vec::with_capacity(bytes.len());
    for (key, value) in elements {
        put(&mut leaf, &key, value);
    }
    leaf
}

/// Valid bytes make a sound collection, which has the same bytes. For fuzzing; panics on a find.
pub(super) fn fuzz(kind: Kind, is_listed: bool, bytes: &[u8]) {
    let locator = Locator::new([7; 16]);
    let leaf = elements(kind, bytes, &locator, true);
    let is_sound = CollectionRef::empty(kind).fits(&locator, 0, 0, &leaf);
    assert!(is_sound, "elements of a {kind:?} in order");
    if !is_listed {
        let again = dumped(CollectionRef::of_leaf(kind, &leaf), false, usize::MAX);
        assert_eq!(again.as_deref(), Some(bytes), "a {kind:?} has one form");
    }
}

/// A valid timed payload makes a sound hash. For fuzzing; panics on a find.
pub(super) fn fuzz_timed(bytes: &[u8]) {
    let locator = Locator::new([7; 16]);
    let leaf = timed_elements(bytes, &locator);
    assert!(CollectionRef::empty(Kind::Hash).fits(&locator, 0, 0, &leaf));
}
