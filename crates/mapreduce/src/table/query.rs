//! The flags of `group` and `join`.

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::input::csv::split_line;
use crate::table::notation::Notation;
use crate::table::output::OutputFormat;

/// The argument of `--count` that counts rows.
pub(super) const ALL_ROWS: &str = "*";

/// An app on tables.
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
    /// Find the smallest number or text of these columns
    #[arg(long, value_name = "COLUMNS", num_args = 1..)]
    pub(super) min: Vec<String>,
    /// Find the largest number or text of these columns
    #[arg(long, value_name = "COLUMNS", num_args = 1..)]
    pub(super) max: Vec<String>,
    /// Count the different values of these columns
    #[arg(long, value_name = "COLUMNS", num_args = 1..)]
    pub(super) distinct: Vec<String>,
    /// Group only the rows that pass this comparison, such as 'amount>=100' or 'city!=Oslo'. Repeat the flag
    /// for more conditions
    #[arg(long = "where", value_name = "CONDITION")]
    pub(super) conditions: Vec<String>,
    /// The decimal mark of the input's numbers [default: found for each file]
    #[arg(long, value_name = "MARK")]
    pub(super) decimal: Option<Notation>,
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

    /// Refuses the flags that would have no effect. `None` stands for any other app and for commands.
    pub(crate) fn check(&self, operation: Option<Operation>) -> Result<()> {
        let (group, join) = (Operation::Group, Operation::Join);
        let flags = [
            ("--by", !self.by.is_empty(), group),
            ("--count", !self.count.is_empty(), group),
            ("--sum", !self.sum.is_empty(), group),
            ("--avg", !self.avg.is_empty(), group),
            ("--min", !self.min.is_empty(), group),
            ("--max", !self.max.is_empty(), group),
            ("--distinct", !self.distinct.is_empty(), group),
            ("--where", !self.conditions.is_empty(), group),
            ("--decimal", self.decimal.is_some(), group),
            ("--on", !self.on.is_empty(), join),
            ("--left", self.left, join),
        ];
        for (flag, is_given, owner) in flags {
            if is_given && operation != Some(owner) {
                let app = if owner == group { "group" } else { "join" };
                return Err(Error::new(format!("{flag} goes only with --app {app}")));
            }
        }
        if self.output_format.is_some() && operation.is_none() {
            return Err(Error::new(
                "--output-format goes only with --app group and --app join",
            ));
        }
        Ok(())
    }
}

/// The names in the arguments of a flag. Each argument is a row of CSV, so quotes protect a comma.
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
