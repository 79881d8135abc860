//! Fields of JSON documents as text. No number loses a digit on the way.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::error::{Error, Result};
use crate::number::Number;

/// A field that is nested more deeply is a bad record, since each level takes stack space.
const DEPTH_MAX: usize = 128;

pub(crate) type Object<'a> = BTreeMap<String, &'a RawValue>;

pub(crate) fn parse<'a, T: Deserialize<'a>>(text: &'a [u8]) -> Result<T> {
    serde_json::from_slice(text).map_err(|error| {
        let wanted = if error.is_data() {
            "object"
        } else {
            "document"
        };
        Error::bad_record(format!("not a JSON {wanted} in one line: {error}"))
    })
}

pub(crate) fn entries(text: &[u8]) -> Result<Vec<(Cow<'_, str>, &RawValue)>> {
    parse::<Entries<'_>>(text).map(|entries| entries.0)
}

/// Returns a string without its quotes; any other value as it was written.
pub(crate) fn content(value: &RawValue) -> Result<Cow<'_, str>> {
    if !value.get().starts_with('"') {
        return Ok(value.get().into());
    }
    parse::<Text<'_>>(value.get().as_bytes()).map(|text| text.0)
}

/// A string that is copied only if it has escapes.
#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

struct Entries<'a>(Vec<(Cow<'a, str>, &'a RawValue)>);

impl<'a> Deserialize<'a> for Entries<'a> {
    fn deserialize<D: Deserializer<'a>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_map(Self(Vec::with_capacity(16)))
    }
}

impl<'a> Visitor<'a> for Entries<'a> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((Text(name), value)) = map.next_entry()? {
            self.0.push((name, value));
        }
        Ok(self)
    }
}

/// Returns the content of the field `a.b`: a string without its quotes, anything else as compact JSON.
pub(crate) fn field(document: &Object<'_>, path: &str) -> Result<Vec<u8>> {
    let mut names = path.split('.');
    let first = names.next().and_then(|name| document.get(name).copied());
    let found = first.and_then(|first| {
        names.try_fold(first, |value, name| {
            parse::<Object<'_>>(value.get().as_bytes())
                .ok()?
                .remove(name)
        })
    });
    let found = found.ok_or_else(|| Error::bad_record(format!("no field {path:?}")))?;
    let text = if found.get().starts_with('"') {
        // Replace tabs and line ends: in the output they separate the key from the value, and the records.
        parse::<String>(found.get().as_bytes())?.replace(['\t', '\n'], " ")
    } else {
        compact(found, 0)?
    };
    Ok(text.into_bytes())
}

/// Returns canonical JSON, so that equal values give the same key.
pub(crate) fn compact(value: &RawValue, depth: usize) -> Result<String> {
    let text = value.get().as_bytes();
    let mut parts = Vec::new();
    match text.first() {
        _ if depth > DEPTH_MAX => Err(Error::bad_record("a field is nested too deeply")),
        Some(b'[') => {
            for item in parse::<Vec<&RawValue>>(text)? {
                parts.push(compact(item, depth + 1)?);
            }
            Ok(format!("[{}]", parts.join(",")))
        }
        Some(b'{') => {
            for (name, item) in parse::<Object<'_>>(text)? {
                parts.push(format!(
                    "{}:{}",
                    serde_json::Value::from(name),
                    compact(item, depth + 1)?
                ));
            }
            Ok(format!("{{{}}}", parts.join(",")))
        }
        _ if text
            .iter()
            .all(|byte| byte.is_ascii_digit() || *byte == b'-') =>
        {
            Ok(value.get().to_owned())
        }
        Some(b'-' | b'0'..=b'9') => {
            let exact = Number::of_input(text)?;
            let short = parse::<serde_json::Value>(text).map(|double| double.to_string());
            let short = short
                .ok()
                .filter(|short| Number::parse(short.as_bytes()).is_ok_and(|short| short == exact));
            Ok(short.unwrap_or_else(|| exact.to_string()))
        }
        _ => Ok(parse::<serde_json::Value>(text)?.to_string()),
    }
}
