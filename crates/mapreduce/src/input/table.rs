//! Detects that a file which is read as KEY TAB VALUE is a table with another separator, or with a header.

use crate::input::csv::split_line;
use crate::number::Number;

pub(crate) const SEPARATORS: [u8; 3] = *b";|,";
/// The placeholders that may stand for a missing number.
const NO_NUMBERS: [&str; 12] = [
    "na", "n/a", "#n/a", "<na>", "nan", "null", "\\n", "nil", "none", "unknown", "inf", "-inf",
];

fn is_number(text: &[u8]) -> bool {
    Number::of_input(text).is_ok()
}

/// Returns the likely cell separator if a file's first lines look like a table with numbers, but have no
/// tabs.
pub(crate) fn suspected_separator(lines: &[Vec<u8>], is_csv: bool) -> Option<char> {
    let fits = |separator: &u8| {
        let rows = lines
            .iter()
            .filter(|line| is_csv || !matches!(line[..], [b'{', .., b'}'] | [b'[', .., b']']))
            .filter_map(|line| split_line(line, *separator));
        let rows = rows.filter(|row| {
            row.len() > 1 && (is_csv || row.iter().any(|text| is_number(text.as_bytes())))
        });
        rows.count() * 2 > lines.len()
    };
    let has_tabs = lines.iter().any(|line| line.contains(&b'\t'));
    SEPARATORS
        .into_iter()
        .find(fits)
        .filter(|_| !has_tabs)
        .map(char::from)
}

/// Returns how many leading lines look like a header: they have only words, and later lines have numbers.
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
