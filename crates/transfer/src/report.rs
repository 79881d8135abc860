//! How an import or a restore has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;

use kvorum_base::words::counted;

use crate::units::amount;

/// The maximum number of names that are printed of each list. `--json` prints all.
const NAMES_MAX: usize = 100;
/// The maximum number of key names in each list of a file import's report, which bounds its memory.
const KEPT_NAMES_MAX: usize = 1000;
/// The maximum bytes of a key that are shown.
const NAME_BYTES_MAX: usize = 1024;

/// The message for keys that BLESS protects at the source. It is printed after their number.
pub(crate) const BLESSED: &str = "keys lose their protection from eviction (BLESS)";

/// A count of items, with the names of the first ones.
#[derive(Default, Debug, Serialize)]
pub struct Named {
    count: usize,
    names: BTreeSet<String>,
}

impl Named {
    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub(crate) fn first(&self) -> Option<&String> {
        self.names.first()
    }

    pub(crate) fn add(&mut self, name: String) {
        self.count += 1;
        if self.names.len() < KEPT_NAMES_MAX {
            self.names.insert(name);
        }
    }

    /// Returns the count followed by `what`, and a line for each name; nothing if there are none.
    pub fn listed(&self, what: &str) -> impl fmt::Display {
        fmt::from_fn(move |f| write_names(f, what, &self.names, self.count - self.names.len()))
    }
}

/// For each list of a [`Report`], the number of keys that were counted but whose names were dropped.
#[derive(Default, Debug, Serialize)]
struct Unnamed {
    kept: usize,
    unsupported: BTreeMap<String, usize>,
    refused: usize,
    different: usize,
}

#[derive(Default, Debug, Serialize)]
pub struct Report {
    /// Keys that were written, and their bytes.
    pub(crate) copied: u64,
    pub(crate) bytes: u64,
    /// Keys that were the same at the target already.
    pub(crate) same: u64,
    pub(crate) libraries: u64,
    pub(crate) indexes: u64,
    /// The users and settings that were added or changed.
    pub(crate) users: u64,
    pub(crate) settings: u64,
    /// The commands that would copy the other users and settings, and comments that begin with `#`.
    pub(crate) to_do: Vec<String>,
    pub(crate) seconds: f64,
    /// Keys that the target already had with other values, and that were left unchanged.
    pub(crate) kept: BTreeSet<String>,
    /// Keys with types that are not copied, by type.
    pub(crate) unsupported: BTreeMap<String, BTreeSet<String>>,
    /// Other databases of the source that have keys.
    pub(crate) other_databases: BTreeSet<u32>,
    /// The number of source hashes with expiring fields.
    pub(crate) hashes_with_ends: u64,
    /// Keys that the target refused, and why.
    pub(crate) refused: BTreeMap<String, String>,
    /// Keys that were compared afterwards; none with `--no-verify`.
    pub(crate) compared: Option<u64>,
    /// The compared keys that differed.
    pub(crate) different: BTreeSet<String>,
    /// Keys that only the target has, and how many such keys were removed.
    pub(crate) extra: Named,
    pub(crate) removed: u64,
    /// The number of keys that the cluster evicted during the import, if that was counted.
    pub(crate) evicted: u64,
    /// True if nothing was copied, only compared, so that every difference is a failure.
    #[serde(skip)]
    pub(crate) is_comparison: bool,
    /// The number of keys in a file that had already expired.
    pub ended: u64,
    /// Other data in a file that kvorum does not support, by its description.
    pub(crate) left_out: BTreeMap<&'static str, Named>,
    unnamed: Unnamed,
}

impl Report {
    pub(crate) fn of_comparison() -> Self {
        Self {
            is_comparison: true,
            ..Self::default()
        }
    }

    pub(crate) fn leave_out(&mut self, what: &'static str, name: String) {
        self.left_out.entry(what).or_default().add(name);
    }

    /// Like `leave_out`, but ignores a name that is already listed.
    pub(crate) fn leave_out_once(&mut self, what: &'static str, name: String) {
        if !self
            .left_out
            .get(what)
            .is_some_and(|named| named.names.contains(&name))
        {
            self.leave_out(what, name);
        }
    }

    /// Removes the report's list of items skipped for the reason `what`. Returns true if there was one.
    pub(crate) fn take_back(&mut self, what: &'static str) -> bool {
        self.left_out.remove(what).is_some()
    }

    /// Adds what another thread has reported about the keys that it loaded.
    pub(crate) fn add_loaded(&mut self, other: Self) {
        self.copied += other.copied;
        self.bytes += other.bytes;
        self.same += other.same;
        self.ended += other.ended;
        self.hashes_with_ends += other.hashes_with_ends;
        self.kept.extend(other.kept);
        self.unnamed.kept += other.unnamed.kept;
        self.refused.extend(other.refused);
        self.unnamed.refused += other.unnamed.refused;
        for (kind, names) in other.unsupported {
            self.unsupported.entry(kind).or_default().extend(names);
        }
        for (kind, count) in other.unnamed.unsupported {
            *self.unnamed.unsupported.entry(kind).or_default() += count;
        }
        for (what, named) in other.left_out {
            let own = self.left_out.entry(what).or_default();
            own.count += named.count - named.names.len();
            named.names.into_iter().for_each(|name| own.add(name));
        }
        self.trim();
    }

    /// Counts and drops the names beyond [`KEPT_NAMES_MAX`].
    pub(crate) fn trim(&mut self) {
        let trim = |names: &mut BTreeSet<String>| {
            (KEPT_NAMES_MAX..names.len())
                .filter_map(|_| names.pop_last())
                .count()
        };
        self.unnamed.kept += trim(&mut self.kept);
        self.unnamed.different += trim(&mut self.different);
        for (kind, names) in &mut self.unsupported {
            *self.unnamed.unsupported.entry(kind.clone()).or_default() += trim(names);
        }
        self.unnamed.refused += (KEPT_NAMES_MAX..self.refused.len())
            .filter_map(|_| self.refused.pop_last())
            .count();
    }

    /// Describes the keys that were not copied or differ, if that makes the import a failure.
    pub fn complaint(&self, may_keep: bool, may_lack: bool) -> Option<String> {
        let unsupported: usize = self.unsupported.values().map(BTreeSet::len).sum();
        let unsupported = unsupported + self.unnamed.unsupported.values().sum::<usize>();
        let counts = [
            (
                unsupported,
                !may_lack,
                "have data that is not copied (see --ignore-unsupported)",
            ),
            (
                self.refused.len() + self.unnamed.refused,
                true,
                "were refused",
            ),
            (
                self.kept.len() + self.unnamed.kept,
                !may_keep,
                "were written by another client during the import",
            ),
            (
                self.different.len() + self.unnamed.different,
                true,
                "are not the same as at the source: --replace copies them again",
            ),
            (
                self.evicted as usize,
                true,
                "were evicted meanwhile: raise maxmemory, or accept that with --allow-eviction",
            ),
            (
                self.extra.count,
                self.is_comparison,
                "are only in the cluster",
            ),
        ];
        let wrong = counts
            .iter()
            .filter(|(count, is_wrong, _)| *is_wrong && *count > 0);
        let left_out = self.left_out.iter().filter(|_| !may_lack);
        let left_out = left_out
            .map(|(what, named)| counted(named.count, what) + " (see --ignore-unsupported)");
        let texts: Vec<String> = wrong
            .map(|(count, _, what)| counted(count, &format!("keys {what}")))
            .chain(left_out)
            .collect();
        (!texts.is_empty()).then(|| format!("not everything is copied: {}", texts.join("; ")))
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (copied, seconds) = (self.copied, self.seconds);
        if !self.is_comparison {
            writeln!(
                f,
                "copied {}, {}, in {seconds:.1} s",
                counted(copied, "keys"),
                amount(self.bytes)
            )?;
        }
        if self.removed > 0 {
            writeln!(
                f,
                "removed {} that the source does not have",
                counted(self.removed, "keys")
            )?;
        }
        if self.indexes > 0 {
            writeln!(
                f,
                "defined {}, without aliases",
                counted(self.indexes, "search indexes")
            )?;
        }
        if self.libraries > 0 {
            writeln!(
                f,
                "loaded {} of functions",
                counted(self.libraries, "libraries")
            )?;
        }
        if self.users + self.settings > 0 {
            let (users, settings) = (
                counted(self.users, "users"),
                counted(self.settings, "settings"),
            );
            writeln!(f, "copied {users} and {settings}")?;
        }
        if self.same > 0 {
            writeln!(f, "{} the same already", counted(self.same, "keys were"))?;
        }
        match self.ended {
            0 => {}
            1 => writeln!(f, "1 key had already expired")?,
            ended => writeln!(f, "{ended} keys had already expired")?,
        }
        if let Some(compared) = self.compared {
            let all = if self.different.is_empty() && self.extra.count == 0 && self.evicted == 0 {
                ": all are the same"
            } else {
                ""
            };
            writeln!(f, "compared {}{all}", counted(compared, "keys"))?;
        }
        self.write_lists(f)?;
        if !self.to_do.is_empty() {
            writeln!(
                f,
                "the application may also need these changes, which affect all clients of the cluster:"
            )?;
        }
        self.to_do
            .iter()
            .try_for_each(|line| writeln!(f, "  {line}"))
    }
}

impl Report {
    fn write_lists(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_names(
            f,
            "keys already exist with another value and were kept",
            &self.kept,
            self.unnamed.kept,
        )?;
        for (name, keys) in &self.unsupported {
            let more = self.unnamed.unsupported.get(name).copied().unwrap_or(0);
            write_names(
                f,
                &format!("keys of type {name}, which is not copied"),
                keys,
                more,
            )?;
        }
        for (what, named) in &self.left_out {
            write!(f, "{}", named.listed(what))?;
        }
        for database in &self.other_databases {
            writeln!(
                f,
                "database {database} has keys too, which are left out: the import covers one database"
            )?;
        }
        let refused = self
            .refused
            .iter()
            .map(|(key, why)| format!("{key}: {why}"));
        write_names(f, "keys refused", &refused.collect(), self.unnamed.refused)?;
        write_names(
            f,
            "keys not the same as at the source",
            &self.different,
            self.unnamed.different,
        )?;
        let extra = "keys are only in the cluster (--replace --prune removes them)";
        write!(f, "{}", self.extra.listed(extra))
    }
}

fn write_names(
    f: &mut fmt::Formatter<'_>,
    what: &str,
    names: &BTreeSet<String>,
    unnamed: usize,
) -> fmt::Result {
    if !names.is_empty() {
        writeln!(f, "{}:", counted(names.len() + unnamed, what))?;
    }
    for name in names.iter().take(NAMES_MAX) {
        writeln!(f, "  {name}")?;
    }
    if names.len() > NAMES_MAX {
        writeln!(f, "  and {} more", names.len() + unnamed - NAMES_MAX)?;
    }
    Ok(())
}

/// Formats a key for a message: as it is if it is text, escaped otherwise, and truncated if it is long.
pub(crate) fn name_of(key: &[u8]) -> String {
    let begin = &key[..key.len().min(NAME_BYTES_MAX)];
    let name = match std::str::from_utf8(begin) {
        Ok(text) if !text.chars().any(char::is_control) => text.to_owned(),
        _ => begin.escape_ascii().to_string(),
    };
    match key.len() {
        0..=NAME_BYTES_MAX => name,
        len => format!("{name}... ({len} bytes)"),
    }
}

/// Formats a key for a message, with its database unless that is 0.
pub(crate) fn name_in(database: u64, key: &[u8]) -> String {
    match database {
        0 => name_of(key),
        _ => format!("{} (database {database})", name_of(key)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_are_dropped_still_count() {
        let mut report = Report::default();
        for number in 0..2500 {
            report.refused.insert(number.to_string(), String::new());
            report.leave_out("are odd", number.to_string());
            report.trim();
        }
        assert_eq!(report.refused.len(), KEPT_NAMES_MAX);
        assert_eq!(report.left_out["are odd"].names.len(), KEPT_NAMES_MAX);
        let complaint = report.complaint(false, false).expect("a complaint");
        assert!(complaint.contains("2500 keys were refused; 2500 are odd"));
    }

    #[test]
    fn names_can_be_read() {
        assert_eq!(name_of("größe".as_bytes()), "größe");
        assert_eq!(name_of(b"a\n"), "a\\n");
        assert_eq!(name_of(b"\xff"), "\\xff");
        assert!(name_of(&[b'k'; 70_000]).ends_with("kkk... (70000 bytes)"));
    }

    #[test]
    fn what_is_missing_is_said_unless_it_may_be() {
        let mut report = Report::default();
        assert_eq!(report.complaint(false, false), None);
        let names = BTreeSet::from(["orders".to_owned()]);
        report
            .unsupported
            .insert("stream".to_owned(), names.clone());
        assert!(
            report
                .complaint(false, false)
                .is_some_and(|text| text.contains("1 key has data that"))
        );
        assert_eq!(report.complaint(false, true), None);
        report.kept = names;
        assert_eq!(report.complaint(true, true), None);
        assert!(report.complaint(false, true).is_some());
    }
}
