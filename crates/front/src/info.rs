//! The text of INFO: its sections and its lines.

use std::fmt::{Display, Write as _};

use kvorum_resp::Args;

/// The sections, in order, and whether plain INFO shows them.
const SECTIONS: &[(&str, bool)] = &[
    ("Server", true),
    ("Clients", true),
    ("Memory", true),
    ("Persistence", true),
    ("Stats", true),
    ("Replication", true),
    ("CPU", true),
    ("Modules", true),
    ("Search", false),
    ("Commandstats", false),
    ("Errorstats", true),
    ("Latencystats", false),
    ("Cluster", true),
    ("Keyspace", true),
    ("Raft", true),
    ("Router", true),
];

/// Returns the sections that an INFO request selects, in output order.
pub(crate) fn sections(args: Args<'_>) -> impl Iterator<Item = &'static str> {
    let names: Vec<_> = (1..args.len()).filter_map(|at| args.keyword(at)).collect();
    let has = move |name: &str| names.contains(&name.to_ascii_lowercase().into_bytes());
    let all = has("all") || has("everything");
    let default = args.len() == 1 || has("default");
    let is_wanted =
        move |(name, in_default): &&(&str, bool)| all || has(name) || default && *in_default;
    SECTIONS.iter().filter(is_wanted).map(|(name, _)| *name)
}

pub fn put_lines(text: &mut String, lines: &[(&str, &dyn Display)]) {
    for (name, value) in lines {
        let _ = write!(text, "{name}:{value}\r\n");
    }
}

/// Appends `name: value` pairs to a text, as lines of INFO.
#[macro_export]
macro_rules! info_lines {
    ($text:expr, $($name:literal: $value:expr),* $(,)?) => {
        $crate::put_lines($text, &[$((&format!($name), &$value)),*])
    };
}

pub(crate) fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}

/// Returns the numeric value of the line `name` in an INFO text; 0 if there is none.
pub(crate) fn number(text: &str, name: &str) -> u64 {
    field(text, name).map_or(0, |value| value.parse().unwrap_or(0))
}

/// Formats a byte count as Redis does in INFO, such as `1.50M`.
#[must_use]
pub fn human(bytes: u64) -> String {
    const UNITS: [char; 5] = ['K', 'M', 'G', 'T', 'P'];
    if bytes < 1024 {
        return format!("{bytes}B");
    }
    let mut size = bytes as f64 / 1024.0;
    let mut unit = 0;
    while size >= 1024.0 && unit + 1 < UNITS.len() {
        size /= 1024.0;
        unit += 1;
    }
    format!("{size:.2}{}", UNITS[unit])
}
