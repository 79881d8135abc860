//! Rows that name their own columns: JSON objects, and the hashes of the store.

use std::borrow::Cow;

use crate::error::{Error, Result};
use crate::input::cells::{CellKind, Cells, Span};
use crate::input::json;
use crate::keys::read::Entry;
use crate::store::client::Reply;
use crate::table::names;
use crate::table::row::Column;

/// The name of the column that holds each Redis key's name, when the input is keys of the store.
pub(super) const KEY: &str = "_key";
/// The column for the part of a key after the pattern's fixed prefix: `42` for `user:42` and `user:*`.
pub(super) const ID: &str = "_id";
/// The maximum number of distinct field names that are collected from JSON documents as possible columns.
pub(super) const NAMES_MAX: usize = 2000;

/// Picks the job's columns out of documents. A field that a document lacks is NULL.
pub(super) struct Fields<'a> {
    columns: &'a [Column],
    bytes: Vec<u8>,
    spans: Vec<Span>,
    /// For each column, whether any document had it.
    pub(super) found: Vec<bool>,
    /// The names of all fields in the documents read so far; `None` unless they are being collected.
    pub(super) names: Option<Vec<String>>,
}

impl<'a> Fields<'a> {
    pub(super) fn new(columns: &'a [Column]) -> Self {
        Self {
            columns,
            bytes: Vec::new(),
            spans: Vec::new(),
            found: vec![false; columns.len()],
            names: None,
        }
    }

    pub(super) fn cells(&self) -> Cells<'_> {
        Cells {
            bytes: &self.bytes,
            spans: &self.spans,
        }
    }

    pub(super) fn read_key(&mut self, entry: &Entry<'_>) -> Result<()> {
        match (entry.type_name, entry.value) {
            (_, Reply::Bulk(None)) => Err(Error::bad_record(
                "the value is larger than a view shows at once",
            )),
            (b"string" | b"ReJSON-RL", Reply::Bulk(Some(text)))
                if text.trim_ascii_start().starts_with(b"{") =>
            {
                self.read_json(&json::document(text, &mut Vec::new())?, Some(entry))
            }
            (b"hash", Reply::Array(items)) => {
                self.read_hash(items, entry);
                Ok(())
            }
            (other, _) => Err(Error::bad_record(format!(
                "this {} is neither a hash nor a JSON object: narrow the pattern, or leave out such keys \
                 with --skip-bad N",
                String::from_utf8_lossy(other)
            ))),
        }
    }

    pub(super) fn read_json(
        &mut self,
        fields: &json::Object<'_>,
        entry: Option<&Entry<'_>>,
    ) -> Result<()> {
        self.begin(fields);
        for column in self.columns {
            let Some(value) =
                json::find_nested(fields, &column.name, &|object, name| find(object, name))?
            else {
                self.push_missing(&column.name, entry);
                continue;
            };
            self.found[self.spans.len()] = true;
            match value.get().as_bytes() {
                b"null" => self.push(&[], CellKind::Exact),
                [b'"', ..] => self.push(json::content(value)?.as_bytes(), CellKind::JsonString),
                [b'[' | b'{', ..] => {
                    self.push(json::compact(value, 0)?.as_bytes(), CellKind::JsonLiteral);
                }
                literal => self.push(literal, CellKind::JsonLiteral),
            }
        }
        Ok(())
    }

    fn read_hash(&mut self, items: &[Reply], entry: &Entry<'_>) {
        let fields = items.chunks(2).filter_map(|pair| match pair {
            [Reply::Bulk(Some(name)), Reply::Bulk(Some(value))] => {
                Some((String::from_utf8_lossy(name), value))
            }
            _ => None,
        });
        let fields: Vec<_> = fields.collect();
        self.begin(&fields);
        for column in self.columns {
            match find(&fields, &column.name) {
                Some(value) => {
                    self.found[self.spans.len()] = true;
                    self.push(value, CellKind::Exact);
                }
                None => self.push_missing(&column.name, Some(entry)),
            }
        }
    }

    fn begin<T>(&mut self, fields: &[(Cow<'_, str>, T)]) {
        self.bytes.clear();
        self.spans.clear();
        if let Some(all) = self.names.as_mut().filter(|all| all.len() <= NAMES_MAX) {
            let names: Vec<_> = fields
                .iter()
                .take(NAMES_MAX + 1)
                .map(|(name, _)| name)
                .collect();
            names::unite(all, &names);
        }
    }

    fn push_missing(&mut self, name: &str, entry: Option<&Entry<'_>>) {
        let text = match entry {
            Some(entry) if names::same(name, KEY) => entry.key,
            Some(entry) if names::same(name, ID) => entry.id,
            _ => return self.push(&[], CellKind::Exact),
        };
        self.found[self.spans.len()] = true;
        self.push(text, CellKind::Exact);
    }

    fn push(&mut self, text: &[u8], kind: CellKind) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(text);
        self.spans.push(Span {
            start,
            end: self.bytes.len(),
            kind,
        });
    }
}

/// Finds a field by name. Of several with one name the last counts, as in most readers of JSON.
fn find<T: Copy>(fields: &[(Cow<'_, str>, T)], name: &str) -> Option<T> {
    let exact = fields.iter().rfind(|(field, _)| field == name);
    let found = exact.or_else(|| fields.iter().rfind(|(field, _)| names::same(field, name)));
    found.map(|(_, value)| *value)
}
