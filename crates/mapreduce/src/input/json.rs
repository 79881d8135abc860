//! Fields of JSON documents as text. No number loses a digit on the way.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::LazyLock;

use regex::bytes::{Captures, Regex};
use serde::de::{IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::error::{Error, Result};
use crate::input::decode;
use crate::number::Number;

/// A field that is nested more deeply is a bad record, since each level takes stack space.
const DEPTH_MAX: usize = 128;

/// The fields of an object, in their order.
pub(crate) type Object<'a> = Vec<(Cow<'a, str>, &'a RawValue)>;

pub(crate) fn parse<'a, T: Deserialize<'a>>(text: &'a [u8]) -> Result<T> {
    serde_json::from_slice(text).map_err(|error| {
        let wanted = if error.is_data() {
            "object"
        } else {
            "document"
        };
        let syntax = || Error::bad_record(format!("not a JSON {wanted} in one line: {error}"));
        decode::utf8(text).err().unwrap_or_else(syntax)
    })
}

pub(crate) fn entries(text: &[u8]) -> Result<Object<'_>> {
    parse::<Entries<'_>>(text).map(|entries| entries.0)
}

/// Returns the fields of an input document. If it is not standard JSON, they may point into `standard`.
pub(crate) fn document<'a>(text: &'a [u8], standard: &'a mut Vec<u8>) -> Result<Object<'a>> {
    entries(text).or_else(|_| {
        *standard = standardize(text);
        entries(standard)
    })
}

/// Checks the syntax of an input document.
pub(crate) fn check(text: &[u8]) -> Result<()> {
    parse::<IgnoredAny>(text)
        .or_else(|_| parse(&standardize(text)))
        .map(drop)
}

/// Replaces the numbers that Python writes though JSON lacks them: `NaN` by `null`, infinities by strings.
fn standardize(text: &[u8]) -> Vec<u8> {
    static TOKENS: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r#"(?s-u)"(?:[^"\\]|\\.)*"|NaN|-?Infinity"#).expect("a valid pattern")
    });
    let replace = |token: &Captures<'_>| match &token[0] {
        b"NaN" => b"null".to_vec(),
        string @ [b'"', ..] => string.to_vec(),
        infinity => [b"\"", infinity, b"\""].concat(),
    };
    TOKENS.replace_all(text, replace).into_owned()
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

struct Entries<'a>(Object<'a>);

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

/// Returns the field that `find` finds by the name `path`. If there is none, any dot in `path` may end the
/// name of an object in which the rest is found: `a.b.c` is also `c` in `a.b`, and `b.c` in `a`.
///
/// # Errors
/// If that leads to different values, or into an array.
pub(crate) fn find_nested<'a>(
    object: &Object<'a>,
    path: &str,
    find: &impl Fn(&Object<'a>, &str) -> Option<&'a RawValue>,
) -> Result<Option<&'a RawValue>> {
    if let Some(value) = find(object, path) {
        return Ok(Some(value));
    }
    let mut found: Option<&RawValue> = None;
    for (dot, _) in path.match_indices('.') {
        let (outer, inner) = (&path[..dot], &path[dot + 1..]);
        let value = match find(object, outer).map(|value| value.get().as_bytes()) {
            Some(text @ [b'{', ..]) => find_nested(&entries(text)?, inner, find)?,
            Some([b'[', items @ ..]) if items.trim_ascii().starts_with(b"{") => {
                return Err(Error::bad_record(format!(
                    "{outer:?} is an array, so {path:?} names no single field: unpack it, for example with \
                     jq -c '.{outer}[]'"
                )));
            }
            _ => None,
        };
        if found
            .zip(value)
            .is_some_and(|(one, other)| one.get() != other.get())
        {
            return Err(Error::bad_record(format!(
                "{path:?} names two different fields"
            )));
        }
        found = found.or(value);
    }
    Ok(found)
}

/// Returns the content of the field `a.b`: a string without its quotes, anything else as compact JSON.
pub(crate) fn field<'a>(document: &Object<'a>, path: &str) -> Result<Vec<u8>> {
    let find =
        |object: &Object<'a>, name: &str| Some(object.iter().rfind(|(own, _)| own == name)?.1);
    let found = find_nested(document, path, &find)?;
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
            for (name, item) in parse::<BTreeMap<String, &RawValue>>(text)? {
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
