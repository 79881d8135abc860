//! The flags of `group` and `join`.

use serde::{Deserialize, Serialize};

use crate::app::App;
use crate::error::{Error, Result};
use crate::input::csv::split_line;
use crate::table::dates::DateOrder;
use crate::table::notation::Notation;
use crate::table::nulls::Nulls;
use crate::table::output::OutputFormat;
use crate::table::row::{Column, Content};

/// The argument of `--count` that counts rows.
pub(super) const ALL_ROWS: &str = "*";

/// The built-in apps that work on tables.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Operation {
    Group,
    Join,
}

/// The flags as the user gave them.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, clap::Args)]
#[command(next_help_heading = "Tables (--app group, --app join)")]
pub(crate) struct Query {
    /// Group by these columns, such as city,year [default: all rows are one group]
    #[arg(long, value_name = "COLUMNS", num_args = 1..)]
    pub(super) by: Vec<String>,
    /// Count the rows of each group, or the cells of these columns that are not empty
    #[arg(long, value_name = "COLUMNS", num_args = 0.., default_missing_value = ALL_ROWS)]
    pub(super) count: Vec<String>,
    /// Add up these columns, exactly
    #[arg(long, value_name = "COLUMNS", num_args = 1..)]
    pub(super) sum: Vec<String>,
    /// Average these columns
    #[arg(long, value_name = "COLUMNS", num_args = 1..)]
    pub(super) avg: Vec<String>,
    /// Find the smallest number, date, time or text of these columns
    #[arg(long, value_name = "COLUMNS", num_args = 1..)]
    pub(super) min: Vec<String>,
    /// Find the largest number, date, time or text of these columns
    #[arg(long, value_name = "COLUMNS", num_args = 1..)]
    pub(super) max: Vec<String>,
    /// Count the distinct values of these columns
    #[arg(long, value_name = "COLUMNS", num_args = 1..)]
    pub(super) distinct: Vec<String>,
    /// Group only the rows that pass this comparison, such as 'amount>=100' or 'city!=Oslo'. Repeat the flag
    /// for more conditions
    #[arg(long = "where", value_name = "CONDITION")]
    pub(super) conditions: Vec<String>,
    /// The decimal mark of the input's numbers; sum, min, max and top-k accept only point [default: detected
    /// for each file]
    #[arg(long, value_name = "MARK")]
    pub(crate) decimal: Option<Notation>,
    /// The order of day, month and year in dates like 1/2/2024 [default: detected for each file]
    #[arg(long, value_name = "ORDER", ignore_case = true)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) date_order: Option<DateOrder>,
    /// Read years of two digits as this year and the 99 after it [default: 1969, but refuse a future date]
    #[arg(long, value_name = "YEAR", value_parser = clap::value_parser!(i32).range(1000..9900))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) years_from: Option<i32>,
    /// Read these texts as empty cells in every column, such as missing,-999. In columns of numbers, dates or
    /// times, NA, N/A, NULL, - and the like count as empty anyway, except in key columns
    #[arg(long = "null", value_name = "TEXTS", allow_hyphen_values = true)]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    nulls: Vec<String>,
    /// Compare these columns as text, letter by letter, even if they have numbers or dates
    #[arg(long, value_name = "COLUMNS", num_args = 1..)]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) as_text: Vec<String>,
    /// Leave out the rows of totals and subtotals in files, the units below their headers, and the footnotes
    /// at their ends
    #[arg(long)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) skip_totals: bool,
    /// Read rows that look like totals, units or footnotes as data, unless --skip-totals leaves them out
    #[arg(long)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) keep_totals: bool,
    /// Join the two inputs on these columns. Write LEFT=RIGHT where their names differ
    #[arg(long, value_name = "COLUMNS", num_args = 1..)]
    pub(super) on: Vec<String>,
    /// Also keep the rows of the first input that have no match (a left join)
    #[arg(long)]
    pub(super) left: bool,
    /// Format of the output files [default: csv]
    #[arg(long, value_name = "FORMAT")]
    pub(super) output_format: Option<OutputFormat>,
}

impl Query {
    pub(crate) fn is_join(&self) -> bool {
        !self.on.is_empty()
    }

    /// Returns the description of the input column `name`, in which the texts of `--null` count as empty.
    pub(super) fn column(&self, name: &str) -> Column {
        let texts =
            |list: &String| split_line(list.as_bytes(), b',').unwrap_or_else(|| vec![list.clone()]);
        Column {
            name: name.to_owned(),
            content: Content::Empty,
            nulls: Nulls {
                common: false,
                named: self.nulls.iter().flat_map(texts).collect(),
            },
            date_order: None,
            short_years: None,
        }
    }

    /// Refuses flags that do not apply to `app`, which is `None` for shell commands. `has_columns` says that
    /// the other flags name a separator, a header or JSON.
    pub(crate) fn check(&self, app: Option<&App>, has_columns: bool) -> Result<()> {
        let (group, join) = (Operation::Group, Operation::Join);
        let (operation, aggregates) = (
            app.and_then(|app| app.operation),
            app.is_some_and(App::aggregates),
        );
        let reads_points = aggregates && self.decimal == Some(Notation::Point);
        let has_totals = aggregates && has_columns;
        let flags = [
            ("--by", !self.by.is_empty(), group),
            ("--count", !self.count.is_empty(), group),
            ("--sum", !self.sum.is_empty(), group),
            ("--avg", !self.avg.is_empty(), group),
            ("--min", !self.min.is_empty(), group),
            ("--max", !self.max.is_empty(), group),
            ("--distinct", !self.distinct.is_empty(), group),
            ("--where", !self.conditions.is_empty(), group),
            ("--decimal", self.decimal.is_some() && !reads_points, group),
            ("--date-order", self.date_order.is_some(), group),
            ("--years-from", self.years_from.is_some(), group),
            ("--as-text", !self.as_text.is_empty(), group),
            ("--on", !self.on.is_empty(), join),
            ("--left", self.left, join),
        ];
        for (flag, is_given, owner) in flags {
            if is_given && operation != Some(owner) {
                let app = if owner == group { "group" } else { "join" };
                return Err(Error::new(format!("{flag} goes only with --app {app}")));
            }
        }
        for (flag, is_given) in [
            ("--output-format", self.output_format.is_some()),
            ("--null", !self.nulls.is_empty()),
            ("--skip-totals", self.skip_totals && !has_totals),
            ("--keep-totals", self.keep_totals && !has_totals),
        ] {
            if is_given && operation.is_none() {
                return Err(Error::new(format!(
                    "{flag} goes only with --app group and --app join"
                )));
            }
        }
        Ok(())
    }
}

/// Returns the names in the arguments of a flag. Each argument is a row of CSV, so quotes protect a comma.
pub(super) fn listed(arguments: &[String]) -> Result<Vec<String>> {
    let mut all = Vec::new();
    for argument in arguments {
        let names =
            split_line(argument.as_bytes(), b',').filter(|names| !names.contains(&String::new()));
        all.extend(names.ok_or_else(|| {
            Error::new(format!(
                "{argument:?} is no list of columns: write it like city,year"
            ))
        })?);
    }
    Ok(all)
}

/// Splits off a leading name in double quotes, and returns it with the rest. A quote inside is doubled.
pub(super) fn quoted_name(text: &str) -> Option<(String, &str)> {
    let (inner, mut end) = (text.trim_start().strip_prefix('"')?, 0);
    loop {
        end += inner[end..].find('"')?;
        if !inner[end + 1..].starts_with('"') {
            return Some((
                inner[..end].trim().replace("\"\"", "\""),
                inner[end + 1..].trim_start(),
            ));
        }
        end += 2;
    }
}

/// Parses an argument of `--on` into (left, right) column names. Quotes may enclose a name or a whole pair.
pub(super) fn name_pairs(mut text: &str) -> Option<Vec<[String; 2]>> {
    fn name<'a>(text: &'a str, ends: &[char]) -> (String, &'a str) {
        quoted_name(text).unwrap_or_else(|| {
            let (name, rest) = text.split_at(text.find(ends).unwrap_or(text.len()));
            (name.trim().to_owned(), rest)
        })
    }
    let mut pairs = Vec::new();
    loop {
        let (first, mut rest) = name(text, &[',', '=']);
        if let Some((second, behind)) = rest.strip_prefix('=').map(|right| name(right, &[','])) {
            pairs.push([first, second]);
            rest = behind;
        } else {
            let (left, right) = first.split_once('=').unwrap_or((&first, &first));
            pairs.push([left, right].map(|name| name.trim().to_owned()));
        }
        if rest.is_empty() {
            return (!pairs.iter().flatten().any(String::is_empty)).then_some(pairs);
        }
        text = rest.strip_prefix(',')?;
    }
}
