//! Reading a key's value. This is the only module that knows how hashes and JSON differ.
//!
//! A hash field holds one value, as bytes. A JSON path may select several, and an array stands for its items.
//! Null is present, but has no value to index. Any other value of the wrong type fails the whole document,
//! as in Redis.

use std::borrow::Cow;

use kvorum_base::{Slot, UnixMillis};
use kvorum_json::{self as json, Type};
use kvorum_keyspace::Locator;
use kvorum_keyspace::collection::{CollectionRef, Finder, Kind, WordBytes};
use kvorum_vectors::{Space, Vector};

use crate::definition::{Definition, Field, Flag, Identifier};
use crate::error::{Error, Result, check_limit};
use crate::limits::{RESULT_BYTES_MAX, UNSLICED_UNITS_MAX};
use crate::syntax::number;
use crate::value::{Value, is_long};

/// The cost of finding a key and a few of its fields, in work units of about a nanosecond.
const OPEN_UNITS: u64 = 600;

/// A key whose value is a collection (such as a hash or a JSON document), with its metadata.
#[derive(Clone, Copy, Debug)]
pub struct Stored<'a> {
    pub key: &'a [u8],
    pub slot: Slot,
    /// The key's value. It is indexed only if it has the index's type, hash or JSON.
    pub value: CollectionRef<'a>,
    /// The key's expiry time. The key has expired when this is before the clock.
    pub expiry: Option<UnixMillis>,
    /// The keyspace's seeded hash function, which is needed to look up a hash's fields.
    pub locator: &'a Locator,
}

/// A hash or a JSON document at one moment.
pub(crate) struct Content<'a> {
    stored: Stored<'a>,
    clock: UnixMillis,
    json: Option<json::Document<'a>>,
    /// Whether the key fails the index's FILTER. It then yields no value, and so matches no query.
    is_left_out: bool,
    filter_units: u64,
}

/// A value that a hash field name or a JSON path selects.
pub(crate) enum Item<'a> {
    Bytes(WordBytes<'a>),
    Json(json::Value<'a>),
}

impl<'a> Content<'a> {
    /// Opens a key for reading, or returns `None` if it is no document of the index.
    pub(crate) fn open(
        stored: Stored<'a>,
        definition: &Definition,
        clock: UnixMillis,
    ) -> Option<Self> {
        let has_expired = stored.expiry.is_some_and(|expiry| expiry < clock);
        if has_expired || stored.value.kind() != definition.kind() || !definition.covers(stored.key)
        {
            return None;
        }
        let json = match definition.kind() {
            Kind::Json => {
                Some(json::Document::new(stored.value, stored.locator)?.within(UNSLICED_UNITS_MAX))
            }
            _ if stored.value.fields(clock).is_empty() => return None,
            _ => None,
        };
        let mut content = Self {
            stored,
            clock,
            json,
            is_left_out: false,
            filter_units: 0,
        };
        if let Some(filter) = definition.filter() {
            let mut units = 0;
            content.is_left_out = !filter.admits(&content, &mut units);
            content.filter_units = units;
        }
        Some(content)
    }

    /// Returns whether the index's FILTER excludes the key, and will do so until the key is next written.
    /// That is not certain if a hash field has a TTL, since its expiry may change the FILTER's result.
    pub(crate) fn stays_left_out(&self) -> bool {
        self.is_left_out && self.field_expiry().is_none()
    }

    pub(crate) fn stored(&self) -> Stored<'a> {
        self.stored
    }

    pub(crate) fn spent_units(&self) -> u64 {
        OPEN_UNITS + self.filter_units + self.json.as_ref().map_or(0, json::Document::spent)
    }

    /// Returns the expiry time of the hash field that expires next.
    pub(crate) fn field_expiry(&self) -> Option<UnixMillis> {
        let hash = Some(self.stored.value).filter(|hash| hash.has_expiries())?;
        hash.fields(self.clock).next_expiry()
    }

    pub(crate) fn select<'s>(&'s self, identifier: &'s Identifier) -> Result<Vec<Item<'s>>> {
        match (&self.json, &identifier.path) {
            _ if self.is_left_out => Err(Error::left_out()),
            (Some(document), Some(path)) => {
                let values = path
                    .values(document)
                    .map_err(|_| Error::about("Too much work for", &identifier.text))?;
                Ok(values.into_iter().map(Item::Json).collect())
            }
            (Some(_), None) => Ok(Vec::new()),
            (None, _) => {
                let hash = || self.stored.locator.member_hash(&identifier.text);
                let field = Finder::default().find(self.stored.value, &identifier.text, hash);
                let field = field.filter(|field| !field.has_expired(self.clock));
                Ok(Vec::from_iter(
                    field.map(|field| Item::Bytes(field.value.bytes())),
                ))
            }
        }
    }

    /// Returns the first value that a field name or JSON path selects. With `as_array`, returns all selected
    /// JSON values as an array instead.
    pub(crate) fn load(&self, identifier: &Identifier, as_array: bool) -> Result<Value> {
        let items = self.select(identifier)?;
        match items.first() {
            Some(Item::Json(_)) if as_array => array_text(&items).map(Value::text),
            first => Ok(first.map(Item::to_value).into()),
        }
    }

    /// Like [`Self::load`], but for expressions: JSON numbers stay numbers, and an array acts as its first
    /// item.
    pub(crate) fn operand(&self, identifier: &Identifier, as_array: bool) -> Result<Value> {
        let items = self.select(identifier)?;
        Ok(match items.first() {
            Some(Item::Json(first)) if as_array => {
                let first = match first.kind() {
                    Type::Array => first.children().next().map(|(_, item)| item),
                    _ => Some(*first),
                };
                let first = Value::from(first.map(|first| Item::Json(first).to_operand()));
                Value::json(first.operand().clone(), &array_text(&items)?)
            }
            first => first.map(Item::to_operand).into(),
        })
    }

    /// Like [`Self::load_everything`], but puts the SORTBY `field` first, as FT.SEARCH does in Redis.
    pub(crate) fn load_sorted_by(&self, field: &Field, as_array: bool) -> Result<Value> {
        let (everything, name) = (self.load_everything(as_array)?, Value::text(field.name()));
        let pairs = everything.elements().chunks(2);
        let (own, others): (Vec<_>, Vec<_>) = pairs.partition(|pair| pair[0] == name);
        let value = match (own.first(), &self.select(field.identifier())?[..]) {
            (Some(pair), _) => pair[1].clone(),
            (None, [Item::Json(only)])
                if field.has(Flag::Sortable) && only.kind() != Type::Array =>
            {
                Item::Json(*only).to_value()
            }
            (None, _) => self.load(field.identifier(), as_array)?,
        };
        let first = (!value.is_null()).then_some([name, value]);
        let others = others.into_iter().flatten().cloned();
        Ok(Value::List(
            first.into_iter().flatten().chain(others).collect(),
        ))
    }

    /// Returns the document as a list of alternating field names and values. A JSON document is one field,
    /// `$`.
    pub(crate) fn load_everything(&self, as_array: bool) -> Result<Value> {
        let bytes = self.stored.value.logical_bytes();
        check_limit(bytes, RESULT_BYTES_MAX as u64, "bytes in a document")?;
        let Some(document) = &self.json else {
            let fields = self.stored.value.fields(self.clock).iter();
            let words = fields.flat_map(|field| [field.member(), field.value.bytes()]);
            return Ok(Value::List(words.map(Value::text).collect()));
        };
        let text = document.root().text();
        let text = if as_array {
            [b"[", &*text, b"]"].concat().into()
        } else {
            text
        };
        Ok(Value::List([Value::text("$"), Value::text(text)].into()))
    }
}

impl Item<'_> {
    /// Returns the elements if this is a JSON array, and otherwise this item alone. Nulls are skipped.
    pub(crate) fn flatten(self) -> impl Iterator<Item = Self> {
        let (array, single) = match self {
            Self::Json(value) if value.kind() == Type::Array => (Some(value), None),
            single => (None, Some(single)),
        };
        let children = array.into_iter().flat_map(json::Value::children);
        children
            .map(|(_, child)| Self::Json(child))
            .chain(single)
            .filter(|item| !item.is_null())
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self, Self::Json(value) if value.kind() == Type::Null)
    }

    pub(crate) fn to_text(&self) -> Option<Cow<'_, [u8]>> {
        match self {
            Self::Bytes(bytes) => Some(Cow::Borrowed(bytes)),
            Self::Json(value) => value.as_string(),
        }
    }

    pub(crate) fn to_tags(&self) -> Option<Cow<'_, [u8]>> {
        match self {
            Self::Json(value) if value.kind() == Type::Boolean => Some(value.text()),
            _ => self.to_text(),
        }
    }

    pub(crate) fn to_number(&self) -> Option<f64> {
        match self {
            Self::Bytes(bytes) => number(bytes),
            Self::Json(value) => value.as_number().map(json::Number::to_f64),
        }
    }

    pub(crate) fn to_vector(&self, space: Space) -> Option<Vector> {
        match self {
            Self::Bytes(blob) => space.vector_from_blob(blob).ok(),
            Self::Json(array) if array.kind() == Type::Array => {
                let items = array.children().take(space.dimensions() + 1);
                let numbers: Option<Vec<f64>> = items
                    .map(|(_, item)| Self::Json(item).to_number())
                    .collect();
                space.vector_from_numbers(&numbers?).ok()
            }
            Self::Json(_) => None,
        }
    }

    /// Converts the hash or JSON value to the form in which a reply shows it.
    pub(crate) fn to_value(&self) -> Value {
        match self {
            Self::Bytes(bytes) => Value::text(bytes),
            Self::Json(value) => match value.kind() {
                Type::Null => Value::Null,
                Type::Boolean => value.as_bool().into(),
                Type::Double => {
                    let text = value.text();
                    Value::text(text.strip_suffix(b".0").unwrap_or(&text))
                }
                _ => Value::text(value.as_string().unwrap_or_else(|| value.text())),
            },
        }
    }

    /// Returns the value as expressions and filters see it.
    pub(crate) fn to_operand(&self) -> Value {
        let Self::Json(value) = self else {
            return self.to_value();
        };
        match value.as_number() {
            // Keep the exact digits of integers too long for a double: most are ids that must stay distinct.
            Some(number @ json::Number::Integer(_)) if is_long(number.to_f64()) => {
                Value::json(number.to_f64().into(), &value.text())
            }
            Some(number) => number.to_f64().into(),
            None => self.to_value(),
        }
    }
}

fn array_text(items: &[Item<'_>]) -> Result<Vec<u8>> {
    let mut text = Vec::new();
    for item in items {
        text.push(if text.is_empty() { b'[' } else { b',' });
        if let Item::Json(value) = item {
            text.extend_from_slice(&value.text());
        }
        check_limit(text.len(), RESULT_BYTES_MAX, "bytes in a value")?;
    }
    text.push(b']');
    Ok(text)
}
