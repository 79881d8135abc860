//! How an input file is cut into records.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use encoding_rs::Encoding;
use serde::{Deserialize, Serialize};

use crate::app::App;
use crate::error::{Error, Result};
use crate::function::split_pair;
use crate::input::cells::Cells;
use crate::input::read::{EachRecord, RecordOrigin};
use crate::input::{decode, json};
use crate::table::totals::Totals;

/// The format of all input files of a job.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Format {
    /// Each line is a value; there is no key.
    Lines,
    /// Each file is a value; there is no key.
    Whole,
    /// Each line is key TAB value; without a tab the value is empty.
    Kv,
    /// Each line, or each object of one array, is a JSON document. The parameters `key` and `value` name the
    /// fields (`a.b` in nested objects) that become key and value; without them the document is the value.
    Json,
    /// Rows with named columns, in any syntax. Only the apps `group` and `join` have this format.
    Table,
}

impl FromStr for Format {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        match name {
            "lines" => Ok(Self::Lines),
            "whole" => Ok(Self::Whole),
            "kv" => Ok(Self::Kv),
            "json" => Ok(Self::Json),
            _ => Err("the format must be one of lines, whole, kv, json".to_owned()),
        }
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Lines => "lines",
            Self::Whole => "whole",
            Self::Kv => "kv",
            Self::Json => "json",
            Self::Table => "table",
        })
    }
}

/// The value of `--encoding` that passes the input on as raw bytes.
const BYTES: &str = "bytes";

/// How the files of a job were saved, where their first bytes do not show that.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, clap::Args)]
pub(crate) struct Dialect {
    /// Read the input as a table with this column separator (a character or `tab`) and CSV quoting
    #[arg(long, value_name = "CHARACTER", value_parser = parse_separator)]
    pub(crate) separator: Option<u8>,
    /// Skip the header of each file: the first line, or the first N lines. For group and join,
    /// line N has the names of the columns
    #[arg(long, value_name = "N", num_args = 0..=1, default_missing_value = "1")]
    pub(crate) header: Option<u64>,
    /// Encoding of files without a byte order mark, such as windows-1252. With `bytes`, the job passes byte
    /// order marks, line ends and binary data through unchanged [default: utf-8]
    #[arg(long, value_name = "NAME", value_parser = parse_encoding)]
    pub(crate) encoding: Option<String>,
}

impl Dialect {
    /// Defaults the encoding to raw bytes if the user's own code gets whole files, which may be images.
    pub(crate) fn for_function(mut self, format: Format, app: Option<&App>) -> Self {
        if format == Format::Whole && !app.is_some_and(|app| app.built_in) {
            self.encoding.get_or_insert_with(|| BYTES.to_owned());
        }
        self
    }

    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn is_bytes(&self) -> bool {
        self.encoding.as_deref() == Some(BYTES)
    }

    pub(crate) fn named_encoding(&self) -> Option<&'static Encoding> {
        Encoding::for_label(self.encoding.as_ref()?.as_bytes())
    }
}

fn parse_separator(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [byte] if !b"\"\r\n".contains(byte) => Ok(*byte),
        _ => Err(
            "the separator must be `tab` or one ASCII character other than a quote or a line end",
        ),
    }
}

fn parse_encoding(text: &str) -> Result<String, &'static str> {
    let known = |label: &str| Encoding::for_label_no_replacement(label.as_bytes());
    match known(text).or_else(|| known(&text.replace('-', ""))) {
        Some(encoding) => Ok(encoding.name().to_owned()),
        None if text == BYTES => Ok(BYTES.to_owned()),
        None => Err(
            "the encoding must be `bytes` or a name such as windows-1252, latin2, shift_jis, \
             utf-16le",
        ),
    }
}

/// A record's key and value.
type Pair<'a> = (&'a [u8], &'a [u8]);

/// Splits a line into its key and its value.
pub(crate) struct Cutter {
    pub(crate) format: Format,
    pub(crate) dialect: Dialect,
    /// True if a record that is not UTF-8 is a bad record, since the map would misread it.
    pub(crate) needs_text: bool,
    /// True if the keys in files must be UTF-8, since a key in two encodings would get two results.
    pub(crate) needs_text_keys: bool,
    /// If rows and documents that look like totals need a flag, what the flags say.
    pub(crate) totals: Option<Totals>,
    /// The JSON field or the column number of the key; likewise for `value`.
    key: Option<String>,
    value: Option<String>,
    key_text: Vec<u8>,
    value_text: Vec<u8>,
}

impl Cutter {
    pub(crate) fn new(format: Format, dialect: Dialect, params: &BTreeMap<String, String>) -> Self {
        Self {
            format,
            dialect,
            needs_text: false,
            needs_text_keys: false,
            totals: None,
            key: params.get("key").cloned(),
            value: params.get("value").cloned(),
            key_text: Vec::new(),
            value_text: Vec::new(),
        }
    }

    /// Returns true if a line should be skipped: a blank line between JSON documents, or an empty table row.
    pub(crate) fn is_blank(&self, line: &[u8]) -> bool {
        let fills = |byte: &u8| {
            byte.is_ascii_whitespace()
                || self
                    .dialect
                    .separator
                    .is_some_and(|separator| [separator, b'"'].contains(byte))
        };
        matches!(self.format, Format::Kv | Format::Json) && line.iter().all(fills)
    }

    /// Returns true if `value`, taken from `line`, is a missing value: an empty cell or a JSON `null`.
    pub(crate) fn is_null(&self, line: &[u8], value: &[u8]) -> bool {
        match (self.format, value.trim_ascii()) {
            (Format::Json, b"" | b"null") => true,
            (Format::Kv, b"") => self.dialect.separator.is_some() || line.contains(&b'\t'),
            _ => false,
        }
    }

    /// Fails if the map needs text, and `value` is not UTF-8.
    pub(crate) fn check_text(&self, value: &[u8]) -> Result<()> {
        if self.needs_text {
            decode::utf8(value)?;
        }
        Ok(())
    }

    /// Passes the record of a line or a document to `each`. `is_checked` says that it is known to be UTF-8.
    #[inline]
    pub(super) fn pass(
        &mut self,
        at: &RecordOrigin<'_>,
        is_checked: bool,
        each: &mut EachRecord<'_>,
    ) -> Result<()> {
        if !is_checked && let Err(error) = self.check_text(at.text) {
            return each(at, Err(error));
        }
        let pair = match self.format {
            Format::Lines | Format::Whole | Format::Table => Ok((&[][..], at.text)),
            Format::Kv => Ok(split_pair(at.text)),
            Format::Json => match self.cut_unless_total(at).transpose() {
                Some(pair) => pair,
                None => return Ok(()),
            },
        };
        each(at, pair.map(|(key, value)| at.record(key, value)))
    }

    /// Returns true if the job's parameters name the field that becomes a record's key or value.
    pub(crate) fn names_fields(&self) -> bool {
        self.key.is_some() || self.value.is_some()
    }

    /// Returns the key and value of a document in a file; `None` if `--skip-totals` leaves it out.
    fn cut_unless_total<'a>(&'a mut self, at: &RecordOrigin<'a>) -> Result<Option<Pair<'a>>> {
        let mut standard = Vec::new();
        if let Some(totals) = &mut self.totals
            && at.text.trim_ascii_start().starts_with(b"{")
            && let Ok(document) = json::document(at.text, &mut standard)
        {
            let is_data = totals.is_data_document(&document, at)?;
            return is_data
                .then(move || self.cut_fields(at.text, &document))
                .transpose();
        }
        self.cut_document(at.text).map(Some)
    }

    /// Returns a document's key and value.
    pub(crate) fn cut_document<'a>(&'a mut self, line: &'a [u8]) -> Result<Pair<'a>> {
        if !self.names_fields() {
            return json::check(line).map(|()| (&[][..], line));
        }
        self.cut_fields(line, &json::document(line, &mut Vec::new())?)
    }

    fn cut_fields<'a>(
        &'a mut self,
        line: &'a [u8],
        document: &json::Object<'_>,
    ) -> Result<Pair<'a>> {
        if let Some(path) = &self.key {
            self.key_text = json::field(document, path)?;
        }
        let Some(path) = &self.value else {
            return Ok((&self.key_text, line));
        };
        self.value_text = json::field(document, path)?;
        Ok((&self.key_text, &self.value_text))
    }

    /// Splits a row. By default the first column is the key, and the others, joined by tabs, are the value.
    pub(crate) fn cut_row(&mut self, columns: Cells<'_>, separator: u8) -> Result<Pair<'_>> {
        if columns.len() == 1 {
            let separator = char::from(separator);
            return Err(Error::bad_record(format!(
                "the row has no {separator:?}: see --separator and --header"
            )));
        }
        let index = |number: &str| match column_index(number)? {
            index if index < columns.len() => Ok(index),
            _ => Err(Error::bad_record(format!("the row has no column {number}"))),
        };
        let key = self.key.as_deref().map_or(Ok(0), index)?;
        let value = self.value.as_deref().map(index).transpose()?;
        self.key_text.clear();
        put_in_one_line(columns.get(key).text, &mut self.key_text);
        if self.key_text.contains(&b'\t') {
            return Err(Error::bad_record("the key holds a tab"));
        }
        self.value_text.clear();
        for column in (0..columns.len()).filter(|at| value.map_or(*at != key, |value| *at == value))
        {
            put_in_one_line(columns.get(column).text, &mut self.value_text);
            self.value_text.push(b'\t');
        }
        self.value_text.pop();
        self.check_text(&self.value_text)?;
        Ok((&self.key_text, &self.value_text))
    }
}

/// Appends a cell with its line ends replaced by spaces, since shell commands and the output expect one line
/// per record.
fn put_in_one_line(cell: &[u8], out: &mut Vec<u8>) {
    for line in cell.split_inclusive(|byte| *byte == b'\n') {
        match line {
            [text @ .., b'\r', b'\n'] | [text @ .., b'\n'] => out.extend(text.iter().chain(b" ")),
            text => out.extend_from_slice(text),
        }
    }
}

/// Returns the index of the column that a parameter names.
pub(crate) fn column_index(number: &str) -> Result<usize> {
    let index = number
        .parse::<usize>()
        .ok()
        .and_then(|number| number.checked_sub(1));
    index.ok_or_else(|| {
        Error::new(format!(
            "name a column by its number, from 1, not by {number:?}"
        ))
    })
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn fields_of_documents() {
        let params = [("key", "user.name"), ("value", "bytes")]
            .map(|(name, field)| (name.into(), field.into()));
        let mut cutter = Cutter::new(Format::Json, Dialect::default(), &params.into());
        let cut = cutter
            .cut_document(br#"{"user":{"name":"ada\tl"},"bytes":12}"#)
            .expect("both fields");
        assert_eq!(cut, (&b"ada l"[..], &b"12"[..]));
        assert_matches!(
            cutter.cut_document(b"{\"bytes\":1}"),
            Err(Error::BadRecord(_))
        );
        assert_matches!(cutter.cut_document(b"{"), Err(Error::BadRecord(_)));
        let mut cutter = Cutter::new(Format::Json, Dialect::default(), &BTreeMap::new());
        assert_eq!(
            cutter.cut_document(b"[1]").expect("a document"),
            (&b""[..], &b"[1]"[..])
        );
        assert!(cutter.cut_document(b"[1").is_err());
    }
}
