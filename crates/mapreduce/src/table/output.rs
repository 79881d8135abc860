//! Rows as lines of the output: CSV, JSON Lines, or hashes on their way into the store.

use serde::{Deserialize, Serialize};

use crate::error::Result;
use crate::function::{Emit, split_pair};
use crate::input::cells::{Cell, CellKind};
use crate::input::json;
use crate::table::key::key_parts;
use crate::table::notation::readings;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub(crate) enum OutputFormat {
    /// CSV with a header in each file
    Csv,
    /// JSON Lines: an object for each row
    #[value(alias = "jsonl")]
    Json,
    /// A line per Redis hash: its key as a JSON string, a tab, and its fields as a JSON object.
    #[value(skip)]
    Hashes,
}

pub(super) struct Writer {
    format: OutputFormat,
    /// For each column, the text to write before its cell: a comma and, in JSON, the column's name.
    labels: Vec<Vec<u8>>,
    /// The CSV header line; `None` once it has been written.
    header: Option<Vec<u8>>,
    line: Vec<u8>,
}

impl Writer {
    pub(super) fn new(format: OutputFormat, names: &[String]) -> Self {
        let (mut labels, mut header) = (Vec::new(), Vec::new());
        for name in names {
            let mut label = if labels.is_empty() {
                Vec::new()
            } else {
                vec![b',']
            };
            header.extend_from_slice(&label);
            put_csv(name.as_bytes(), &mut header);
            if format != OutputFormat::Csv {
                put_json(name.as_bytes(), &mut label);
                label.push(b':');
            }
            labels.push(label);
        }
        let header = (format == OutputFormat::Csv).then_some(header);
        Self {
            format,
            labels,
            header,
            line: Vec::new(),
        }
    }

    /// Appends the cell of a column to the cells of the columns before it.
    pub(super) fn put(&self, column: usize, cell: Cell<'_>, cells: &mut Vec<u8>) {
        cells.extend_from_slice(&self.labels[column]);
        match cell.kind {
            _ if self.format == OutputFormat::Csv => put_csv(cell.text, cells),
            CellKind::JsonString => put_json(cell.text, cells),
            _ if cell.text.is_empty() => cells.extend_from_slice(b"null"),
            CellKind::JsonLiteral => cells.extend_from_slice(cell.text),
            CellKind::Exact | CellKind::Quoted | CellKind::Unquoted => put_json(cell.text, cells),
        }
    }

    pub(super) fn maybe_write_header(&mut self, out: &mut Emit<'_>) -> Result<()> {
        self.header
            .take()
            .map_or(Ok(()), |header| out.line(&header))
    }

    /// Writes an output row. If rows become Redis hashes, `key` and any `serial` number form the key's name.
    pub(super) fn write(
        &mut self,
        key: &[u8],
        serial: Option<u64>,
        cells: &[u8],
        out: &mut Emit<'_>,
    ) -> Result<()> {
        self.maybe_write_header(out)?;
        self.line.clear();
        match self.format {
            // Write a lone empty cell as `""`, since CSV readers would skip an empty line.
            OutputFormat::Csv if cells.is_empty() => return out.line(b"\"\""),
            OutputFormat::Csv => return out.line(cells),
            OutputFormat::Json => {}
            OutputFormat::Hashes => {
                put_json(&hash_name(key, serial), &mut self.line);
                self.line.push(b'\t');
            }
        }
        self.line.push(b'{');
        self.line.extend_from_slice(cells);
        self.line.push(b'}');
        out.line(&self.line)
    }
}

/// Returns the name of the Redis hash for an output row: the cells of its key, joined by colons. If there are
/// several cells, `:` and `%` are escaped as in a URL, so that no two keys get the same name.
fn hash_name(key: &[u8], serial: Option<u64>) -> Vec<u8> {
    let parts: Vec<_> = key_parts(key).map(String::from_utf8_lossy).collect();
    let mut names: Vec<String> = match &parts[..] {
        [only] => vec![only.to_string()],
        _ => parts
            .iter()
            .map(|part| part.replace('%', "%25").replace(':', "%3A"))
            .collect(),
    };
    names.extend(serial.map(|serial| serial.to_string()));
    names.join(":").into_bytes()
}

/// Reads a line of [`OutputFormat::Hashes`]: the name, and each field that is not NULL with its value.
pub(crate) fn parse_hash(line: &[u8]) -> Result<(Vec<u8>, Vec<Vec<u8>>)> {
    let (name, object) = split_pair(line);
    let mut words = Vec::new();
    for (field, value) in json::entries(object)? {
        if value.get() != "null" {
            words.extend([
                field.as_bytes().to_vec(),
                json::content(value)?.as_bytes().to_vec(),
            ]);
        }
    }
    Ok((json::parse::<String>(name)?.into_bytes(), words))
}

fn put_json(text: &[u8], out: &mut Vec<u8>) {
    serde_json::to_writer(out, &String::from_utf8_lossy(text))
        .expect("a string is written to memory");
}

fn put_csv(text: &[u8], out: &mut Vec<u8>) {
    let needs_quotes = text.trim_ascii().len() < text.len()
        || text
            .iter()
            .any(|byte| matches!(byte, b',' | b';' | b'\t' | b'"' | b'\r' | b'\n'));
    out.extend(needs_quotes.then_some(b'"'));
    out.extend(needs_apostrophe(text).then_some(b'\''));
    if !needs_quotes {
        return out.extend_from_slice(text);
    }
    let start = out.len();
    out.resize(start + 2 * text.len(), 0);
    let (_, _, written) = csv_core::quote(text, &mut out[start..], b'"', b'"', true);
    out.truncate(start + written);
    out.push(b'"');
}

/// Returns true if a spreadsheet would run this cell as a formula, unless it is prefixed with an apostrophe.
/// A reader removes one apostrophe from such a cell, so one that has apostrophes already needs another.
pub(crate) fn needs_apostrophe(text: &[u8]) -> bool {
    let apostrophes = text.iter().take_while(|byte| **byte == b'\'').count();
    let text = &text[apostrophes..];
    match text.trim_ascii_start() {
        [b'=' | b'@', ..] => true,
        [b'+' | b'-', rest @ ..] => {
            !rest
                .iter()
                .all(|byte| matches!(byte, b'0'..=b'9' | b'.' | b','))
                && readings(text) == [None, None]
        }
        _ => false,
    }
}
