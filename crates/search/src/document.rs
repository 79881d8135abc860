//! The searchable record of a key: its words, tags, numbers and locations, packed into one buffer.
//!
//! The index keeps this record for each key, and the scan makes a fresh one. Queries are evaluated on records
//! only, so both give the same answer. The record also shows which postings to remove when its key changes.
//!
//! The buffer has a block with the key, and then a block for each field. The block of a missing field is
//! empty. Any other begins with the value that the field sorts by, if the record keeps it, and goes on with:
//!
//! | type | items |
//! |---|---|
//! | TEXT | a varint with a length and a [kind](PLAIN), the word, and what the kind says of its stem |
//! | TAG | a block |
//! | NUMERIC | a double |
//! | GEO | two doubles |
//! | VECTOR | none: vectors have their own store |

use std::iter;
use std::num::NonZeroU64;
use std::sync::Arc;

use kvorum_base::cursor::{put_block, put_varint};
use kvorum_base::{Reader, Slot, UnixMillis};
use kvorum_vectors::Vector;

use crate::definition::{Definition, Field, FieldId, FieldType, Flag};
use crate::error::{Error, Result, check_limit};
use crate::geo::Point;
use crate::limits::{DOCUMENT_BYTES_MAX, DOCUMENT_SELECTED_BYTES_MAX, DOCUMENT_VECTORS_MAX};
use crate::stored::{Content, Item};
use crate::text::tokenize;
use crate::value::{ALLOCATION_BYTES, Value};

/// The gap in word positions between two values of one field, as in Redis, so that no usual SLOP spans both.
const VALUE_GAP: u64 = 100;
/// The cost of indexing one byte, in work units of about a nanosecond. Most of it is stemming.
const BYTE_UNITS: u64 = 40;
/// The cost of reading and storing one element of a vector, in work units of about a nanosecond.
const ELEMENT_UNITS: u64 = 20;

/// The tag of an encoded word that is its own stem. A tag is the low two bits of the word's length prefix.
const PLAIN: u64 = 0;
/// The tag of an encoded word that begins with its stem. The next byte is the length of the remainder.
const CUT: u64 = 1;
/// The tag of an encoded word that is followed by its length-prefixed stem.
const STEMMED: u64 = 2;
/// The tag of an item among a field's encoded words that is not a word. It gives the next word's position.
const POSITION: u64 = 3;

#[derive(Clone, Debug)]
pub(crate) struct Document {
    buffer: Arc<[u8]>,
    slot: Slot,
    expiry: Expiry,
    /// The next expiry time of a hash field. After it, this indexed copy is stale even without a write.
    field_expiry: Expiry,
    /// The number of words, each times the weight of its field.
    length: u32,
    /// Whether the buffer has an error text in place of the fields. Such a document matches no query.
    has_failed: bool,
}

/// An optional expiry time in 8 bytes. Its bits are inverted, so the greatest time becomes `None`.
#[derive(Clone, Copy, Debug)]
struct Expiry(Option<NonZeroU64>);

/// The searchable fields that were just read from a key, with the vectors of each field.
pub(crate) struct Extracted {
    pub(crate) document: Document,
    vectors: Vec<Vec<Vector>>,
    pub(crate) units: u64,
}

/// The encoded words, tags, numbers or locations of one field of an indexed document.
#[derive(Clone, Copy, Default)]
pub(crate) struct FieldData<'a>(&'a [u8]);

#[derive(Clone, Copy)]
pub(crate) struct Token<'a> {
    pub(crate) position: u64,
    pub(crate) word: &'a [u8],
    /// The stem, or empty if the word is its own stem.
    pub(crate) stem: &'a [u8],
}

struct Extractor<'a> {
    definition: &'a Definition,
    has_words: bool,
    vectors: Vec<Vec<Vector>>,
    position: u64,
    length: f64,
    input_bytes: usize,
    selected_bytes: usize,
    units: u64,
}

impl Extracted {
    pub(crate) fn new(content: &Content<'_>, definition: &Definition) -> Self {
        Self::with_words(true, content, definition)
    }

    /// Reads a document's fields, and splits texts into words only if `has_words`. That is slow, and only
    /// text queries and scores need it.
    pub(crate) fn with_words(
        has_words: bool,
        content: &Content<'_>,
        definition: &Definition,
    ) -> Self {
        let mut extractor = Extractor {
            definition,
            has_words,
            vectors: Vec::new(),
            position: 0,
            length: 0.0,
            input_bytes: 0,
            selected_bytes: 0,
            units: 0,
        };
        let (stored, fields) = (content.stored(), extractor.fields(content));
        let mut buffer = Vec::new();
        put_block(&mut buffer, stored.key);
        match &fields {
            Ok(fields) => buffer.extend_from_slice(fields),
            Err(error) => {
                put_block(&mut buffer, error.text().as_bytes());
                (extractor.length, extractor.vectors) = (0.0, Vec::new());
            }
        }
        let document = Document {
            buffer: buffer.into(),
            slot: stored.slot,
            expiry: Expiry::new(stored.expiry),
            field_expiry: Expiry::new(content.field_expiry()),
            length: extractor.length.ceil() as u32,
            has_failed: fields.is_err(),
        };
        Self {
            document,
            vectors: extractor.vectors,
            units: extractor.units + content.spent_units(),
        }
    }

    pub(crate) fn vectors(&self, field: FieldId) -> &[Vector] {
        self.vectors.get(field).map_or(&[], Vec::as_slice)
    }
}

impl Extractor<'_> {
    fn fields(&mut self, content: &Content<'_>) -> Result<Vec<u8>> {
        let (mut fields, mut data) = (Vec::new(), Vec::new());
        for field in self.definition.fields() {
            let mut items = content.select(field.identifier())?;
            data.clear();
            if !items.is_empty() && items.iter().all(Item::is_null) {
                // A JSON null has no value to index, but the field does not count as missing.
                let mut sort_value = Vec::new();
                Value::Null.encode(&mut sort_value);
                put_block(&mut data, &sort_value);
            }
            items.retain(|item| !item.is_null());
            let vectors = self.field(field, items, &mut data)?;
            self.vectors.push(vectors);
            put_block(&mut fields, &data);
        }
        Ok(fields)
    }

    fn field(
        &mut self,
        field: &Field,
        items: Vec<Item<'_>>,
        data: &mut Vec<u8>,
    ) -> Result<Vec<Vector>> {
        let invalid = || {
            Error::about(
                &format!("Invalid {} value in", field.kind().name()),
                field.name(),
            )
        };
        let Some(first) = items.first() else {
            return Ok(Vec::new());
        };
        let mut sort_value = Vec::new();
        if field.has(Flag::Sortable) && field.kind() != FieldType::Numeric {
            let bytes = match first {
                Item::Bytes(bytes) => bytes.len(),
                Item::Json(value) => value.text_len() as usize,
            };
            check_limit(bytes, DOCUMENT_BYTES_MAX, "indexed bytes in a document")?;
            self.count_selected(bytes)?;
            first.to_value().encode(&mut sort_value);
        }
        put_block(data, &sort_value);
        if let Some(options) = field.vector() {
            check_limit(items.len(), DOCUMENT_VECTORS_MAX, "vectors in a document")?;
            self.count_selected(items.len() * options.space.dimensions() * size_of::<f32>())?;
            self.units += (items.len() * options.space.dimensions()) as u64 * ELEMENT_UNITS;
            return items
                .iter()
                .map(|item| item.to_vector(options.space).ok_or_else(invalid))
                .collect();
        }
        for item in &items {
            // Count the whole JSON text against the size limit. Nulls cost work too, and the loop below would
            // not count them.
            if let Item::Json(value) = item {
                self.count_selected(value.text_len() as usize)?;
            }
        }
        for (at, item) in items.into_iter().flat_map(Item::flatten).enumerate() {
            let bytes = item
                .to_text()
                .map_or(size_of::<f64>(), |text| text.len().max(1));
            self.input_bytes += bytes;
            check_limit(
                self.input_bytes,
                DOCUMENT_BYTES_MAX,
                "indexed bytes in a document",
            )?;
            let is_skipped = field.kind() == FieldType::Text && !self.has_words;
            self.units += bytes as u64 * if is_skipped { 1 } else { BYTE_UNITS };
            if field.kind() == FieldType::Text {
                // Skip a word position between fields, so that no phrase can span two of them.
                self.position += if at == 0 { 1 } else { VALUE_GAP };
            }
            self.item(field, &item, data).ok_or_else(invalid)?;
        }
        Ok(Vec::new())
    }

    fn count_selected(&mut self, bytes: usize) -> Result<()> {
        self.selected_bytes += bytes;
        check_limit(
            self.selected_bytes,
            DOCUMENT_SELECTED_BYTES_MAX,
            "selected bytes in a document",
        )
    }

    /// Appends one value of a field to `data` in its indexed form. Returns `None` if it has the wrong type.
    fn item(&mut self, field: &Field, item: &Item<'_>, data: &mut Vec<u8>) -> Option<()> {
        match field.kind() {
            FieldType::Numeric => data.extend(item.to_number()?.to_le_bytes()),
            _ if field.has(Flag::NoIndex) => {}
            FieldType::Text if !self.has_words => _ = item.to_text()?,
            FieldType::Text => self.text(field, &item.to_text()?, data),
            FieldType::Tag => field
                .tags(&item.to_tags()?)
                .for_each(|tag| put_block(data, &tag)),
            FieldType::Geo => {
                let coordinates = Point::parse(&item.to_text()?)?.coordinates();
                data.extend(coordinates.into_iter().flat_map(f64::to_le_bytes));
            }
            FieldType::Vector => {}
        }
        Some(())
    }

    fn text(&mut self, field: &Field, text: &[u8], data: &mut Vec<u8>) {
        let language = (!field.has(Flag::NoStem)).then(|| self.definition.language());
        let empty_word = (text.is_empty() && field.has(Flag::IndexEmpty)).then(Vec::new);
        put_varint(data, self.position << 2 | POSITION);
        for word in tokenize(text)
            .filter(|word| !self.definition.is_stopword(word))
            .chain(empty_word)
        {
            put_token(
                data,
                &word,
                language
                    .and_then(|language| language.stem(&word))
                    .as_deref(),
            );
            self.position += 1;
            self.length += field.weight();
        }
    }
}

impl Document {
    pub(crate) fn key(&self) -> &[u8] {
        blocks(&self.buffer).next().expect("a key")
    }

    pub(crate) fn slot(&self) -> Slot {
        self.slot
    }

    pub(crate) fn expiry(&self) -> Option<UnixMillis> {
        self.expiry.get()
    }

    pub(crate) fn field_expiry(&self) -> Option<UnixMillis> {
        self.field_expiry.get()
    }

    pub(crate) fn length(&self) -> u64 {
        self.length.into()
    }

    pub(crate) fn failure(&self) -> Option<&[u8]> {
        self.has_failed.then(|| blocks(&self.buffer).nth(1))?
    }

    pub(crate) fn fields(&self) -> impl Iterator<Item = FieldData<'_>> {
        blocks(&self.buffer)
            .skip(1 + usize::from(self.has_failed))
            .map(FieldData)
    }

    pub(crate) fn field(&self, field: FieldId) -> FieldData<'_> {
        self.fields().nth(field).unwrap_or_default()
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        // Add an eighth, since the allocator rounds sizes up by at most that much.
        ALLOCATION_BYTES + self.buffer.len() * 9 / 8
    }
}

impl Expiry {
    fn new(time: Option<UnixMillis>) -> Self {
        Self(time.and_then(|time| NonZeroU64::new(!time.get())))
    }

    fn get(self) -> Option<UnixMillis> {
        self.0.map(|complement| UnixMillis(!complement.get()))
    }
}

impl<'a> FieldData<'a> {
    pub(crate) fn is_missing(self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn len(self) -> usize {
        self.0.len()
    }

    /// Returns the index's copy of the field's first value, for sorting; `None` if the key must be read.
    pub(crate) fn sort_value(self, field: &Field) -> Option<Value> {
        match blocks(self.0).next() {
            None => Some(Value::Null),
            Some(_) if field.kind() == FieldType::Numeric => Some(self.numbers().next().into()),
            Some([]) => None,
            Some(encoded) => Value::decode(&mut Reader::new(encoded)).ok(),
        }
    }

    pub(crate) fn tokens(self) -> impl Iterator<Item = Token<'a>> {
        let (mut reader, mut position) = (Reader::new(self.items()), 0);
        iter::from_fn(move || {
            let mut head = reader.varint("item").ok()?;
            while head & 3 == POSITION {
                (position, head) = (head >> 2, reader.varint("item").ok()?);
            }
            let word = reader.take(head as usize >> 2, "word").ok()?;
            let stem = match head & 3 {
                PLAIN => &[],
                CUT => &word[..word.len() - usize::from(reader.u8("cut").ok()?)],
                _ => reader.block("stem").ok()?,
            };
            position += 1;
            Some(Token {
                position: position - 1,
                word,
                stem,
            })
        })
    }

    pub(crate) fn tags(self) -> impl Iterator<Item = &'a [u8]> {
        blocks(self.items())
    }

    pub(crate) fn numbers(self) -> impl Iterator<Item = f64> {
        self.items()
            .as_chunks()
            .0
            .iter()
            .copied()
            .map(f64::from_le_bytes)
    }

    pub(crate) fn points(self) -> impl Iterator<Item = Point> {
        let mut numbers = self.numbers();
        iter::from_fn(move || Point::new(numbers.next()?, numbers.next()?))
    }

    fn items(self) -> &'a [u8] {
        let mut reader = Reader::new(self.0);
        reader.block("sort value").map_or(&[], |_| reader.rest())
    }
}

fn put_token(data: &mut Vec<u8>, word: &[u8], stem: Option<&[u8]>) {
    let cut = stem.and_then(|stem| u8::try_from(word.strip_prefix(stem)?.len()).ok());
    let kind = cut.map_or(stem.map_or(PLAIN, |_| STEMMED), |_| CUT);
    put_varint(data, (word.len() as u64) << 2 | kind);
    data.extend_from_slice(word);
    match (cut, stem) {
        (Some(cut), _) => data.push(cut),
        (None, Some(stem)) => put_block(data, stem),
        (None, None) => {}
    }
}

fn blocks(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut reader = Reader::new(bytes);
    iter::from_fn(move || reader.block("block").ok())
}
