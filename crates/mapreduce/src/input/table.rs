//! Rows of tables: columns between separators, in quotes where they hold a separator or a quote.
//!
//! A row is one line. A line end inside quotes is refused, because maps begin at any line of a file.

use std::borrow::Cow;

use crate::error::{Error, Result};
use crate::number::Number;

/// Separators that a table is suspected of.
pub(crate) const SEPARATORS: [u8; 3] = [b';', b'|', b','];
/// Words that stand in the place of a number.
const NO_NUMBERS: [&str; 12] = [
    "na", "n/a", "#n/a", "<na>", "nan", "null", "\\n", "nil", "none", "unknown", "inf", "-inf",
];

/// The columns of a row, without their quotes and the spaces around them.
pub(crate) fn columns(mut row: &[u8], separator: u8) -> Result<Vec<Cow<'_, [u8]>>> {
    let mut columns = Vec::new();
    loop {
        row = &row[row.iter().take_while(|byte| **byte == b' ').count()..];
        let quoted = if row.starts_with(b"\"") {
            Some(unquote(&mut row)?)
        } else {
            None
        };
        let end = memchr::memchr(separator, row);
        let plain = row[..end.unwrap_or(row.len())].trim_ascii();
        columns.push(match quoted {
            None => Cow::Borrowed(plain),
            Some(text) if plain.is_empty() => Cow::Owned(text),
            Some(_) => {
                return Err(Error::bad_record(
                    "text follows a closing quote: is --separator right?",
                ));
            }
        });
        match end {
            Some(end) => row = &row[end + 1..],
            None => return Ok(columns),
        }
    }
}

/// Takes the quoted text from the front of a row. Two quotes inside it are one.
fn unquote(row: &mut &[u8]) -> Result<Vec<u8>> {
    let mut text = Vec::new();
    loop {
        let len = memchr::memchr(b'"', &row[1..]);
        let len = len.ok_or_else(|| Error::bad_record("a quote is not closed in its line"))?;
        text.extend_from_slice(&row[1..=len]);
        *row = &row[len + 2..];
        if !row.starts_with(b"\"") {
            return Ok(text);
        }
        text.push(b'"');
    }
}

fn is_number(text: &[u8]) -> bool {
    Number::of_input(text).is_ok()
}

/// The separator of these first lines of a file, if they look like a table with numbers and without tabs.
pub(crate) fn suspected_separator(lines: &[Vec<u8>], is_csv: bool) -> Option<char> {
    let fits = |separator: &u8| {
        let rows = lines
            .iter()
            .filter(|line| is_csv || !matches!(line[..], [b'{', .., b'}'] | [b'[', .., b']']))
            .filter_map(|line| columns(line, *separator).ok());
        let rows =
            rows.filter(|row| row.len() > 1 && (is_csv || row.iter().any(|text| is_number(text))));
        rows.count() * 2 > lines.len()
    };
    let has_tabs = lines.iter().any(|line| line.contains(&b'\t'));
    SEPARATORS
        .into_iter()
        .find(fits)
        .filter(|_| !has_tabs)
        .map(char::from)
}

/// How many of these first values of a file look like titles: a few words above more numbers.
pub(crate) fn suspected_titles(values: &[Vec<u8>]) -> usize {
    let has_number = |value: &Vec<u8>| value.split(|byte| *byte == b'\t').any(is_number);
    let above = values.iter().take_while(|value| !has_number(value)).count();
    let has_title = |value: &Vec<u8>| value.split(|byte| *byte == b'\t').any(is_title);
    let is_data = |value: &Vec<u8>| has_number(value) || !has_title(value);
    let titles = values[..above]
        .iter()
        .rposition(has_title)
        .map_or(0, |last| last + 1);
    let numbers = values.iter().filter(|value| has_number(value)).count();
    if titles < numbers && values[titles..].iter().all(is_data) {
        titles
    } else {
        0
    }
}

fn is_title(column: &[u8]) -> bool {
    let text = String::from_utf8_lossy(column.trim_ascii()).to_lowercase();
    text.contains(|letter: char| letter.is_alphabetic() || letter == char::REPLACEMENT_CHARACTER)
        && !NO_NUMBERS.contains(&text.as_str())
}
