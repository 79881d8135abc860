//! Names of columns. Letter case, the form of accents and spaces around a name do not matter.

use unicode_normalization::UnicodeNormalization;

/// The maximum number of column names that a message lists.
const LISTED_MAX: usize = 40;

pub(crate) fn same(a: &str, b: &str) -> bool {
    if a.is_ascii() && b.is_ascii() {
        return a.trim_ascii().eq_ignore_ascii_case(b.trim_ascii());
    }
    let fold = |name: &str| name.trim().nfkc().collect::<String>().to_uppercase();
    fold(a) == fold(b)
}

/// Returns the position of a name. The exact spelling wins over another letter case.
pub(crate) fn position(names: &[impl AsRef<str>], name: &str) -> Option<usize> {
    let exact = names.iter().position(|other| other.as_ref() == name);
    exact.or_else(|| names.iter().position(|other| same(other.as_ref(), name)))
}

/// Adds the names of one header or document to those of the earlier ones.
pub(crate) fn unite(all: &mut Vec<String>, names: &[impl AsRef<str>]) {
    for name in names.iter().map(AsRef::as_ref) {
        // Names match ignoring case, but if one header has both `ID` and `id`, they are two columns.
        let is_another =
            |known: &String| known != name && names.iter().any(|other| other.as_ref() == known);
        if position(all, name).is_none_or(|at| is_another(&all[at])) {
            all.push(name.to_owned());
        }
    }
}

/// Adds a name, with its column's number appended if the name is taken.
pub(crate) fn push_unique(names: &mut Vec<String>, name: &str) {
    let (mut unique, mut number) = (name.to_owned(), names.len());
    while names.contains(&unique) {
        number += 1;
        unique = format!("{name}_{number}");
    }
    names.push(unique);
}

pub(crate) fn unknown(name: &str, columns: &[String]) -> String {
    let shown = columns
        .iter()
        .take(LISTED_MAX)
        .map(|name| crate::error::excerpt(name.as_bytes()));
    let more = if columns.len() > LISTED_MAX {
        ", ..."
    } else {
        ""
    };
    format!(
        "there is no column {name:?}; the columns are {}{more}",
        shown.collect::<Vec<_>>().join(", ")
    )
}
