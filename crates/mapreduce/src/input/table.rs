//! Notices that a table's first rows would be misread: they have another separator, or are titles or units.

use crate::input::csv::split_line;
use crate::number::Number;
use crate::table::nulls::is_common_placeholder;
use crate::table::profile::is_value;

pub(crate) const SEPARATORS: [u8; 3] = *b";|,";

/// Returns the likely cell separator if a file's first lines look like a table with numbers, but have no
/// tabs.
pub(crate) fn suspected_separator(lines: &[Vec<u8>], is_csv: bool) -> Option<char> {
    let fits = |separator: &u8| {
        let rows = lines
            .iter()
            .filter(|line| is_csv || !matches!(line[..], [b'{', .., b'}'] | [b'[', .., b']']))
            .filter_map(|line| split_line(line, *separator));
        let rows = rows.filter(|row| {
            row.len() > 1
                && (is_csv
                    || row
                        .iter()
                        .any(|text| Number::of_input(text.as_bytes()).is_ok()))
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

/// Returns how many leading rows look like titles or units: they have no number or date, and have a word
/// above a column of numbers or dates.
pub(crate) fn suspected_titles(rows: &[Vec<String>]) -> usize {
    let is_data = |cell: &String| is_value(cell.as_bytes()) || cell.parse::<f64>().is_ok();
    let is_word = |cell: &String| {
        !cell.is_empty() && !is_common_placeholder(cell.as_bytes()) && !is_data(cell)
    };
    let has_data = |row: &Vec<String>| row.iter().any(is_data);
    let (above, below) = rows.split_at(rows.iter().position(has_data).unwrap_or(0));
    let is_title = |(at, cell): (usize, &String)| {
        let column = || below.iter().filter_map(|row| row.get(at));
        is_word(cell) && column().any(is_data) && !column().any(is_word)
    };
    let last = above
        .iter()
        .rposition(|row| row.iter().enumerate().any(is_title));
    last.filter(|last| *last < below.len())
        .map_or(0, |last| last + 1)
}
