//! What an import says: how far it is, and how it ended.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

use serde::Serialize;

use crate::ctl::picture::amount;

/// How often progress is shown: in a terminal, where the line is written over, and elsewhere.
const LIVE_PAUSE: Duration = Duration::from_millis(200);
const LINE_PAUSE: Duration = Duration::from_secs(5);
/// Names that are printed of each list. With `--json` all are.
const NAMES_MAX: usize = 100;
/// Names that are kept of each list about a file, so that memory does not grow with it.
const KEPT_NAMES_MAX: usize = 1000;
/// Bytes of a key that are shown.
const NAME_BYTES_MAX: usize = 1024;

/// How far one pass over all keys is.
pub(super) struct Progress {
    /// What is done with the keys: "copied".
    done: &'static str,
    /// How many there are, if that is known.
    total: Option<u64>,
    pub(super) keys: u64,
    pub(super) bytes: u64,
    began: Instant,
    shown: Instant,
    is_terminal: bool,
    is_silent: bool,
}

impl Progress {
    pub(super) fn new(done: &'static str, total: Option<u64>) -> Self {
        Self {
            done,
            total,
            keys: 0,
            bytes: 0,
            began: Instant::now(),
            shown: Instant::now(),
            is_terminal: std::io::stderr().is_terminal(),
            is_silent: false,
        }
    }

    /// One that only counts.
    pub(super) fn silent() -> Self {
        Self {
            is_silent: true,
            is_terminal: false,
            ..Self::new("", None)
        }
    }

    /// So much more is done.
    pub(super) fn add(&mut self, keys: u64, bytes: u64) {
        self.keys += keys;
        self.bytes += bytes;
        let pause = if self.is_terminal {
            LIVE_PAUSE
        } else {
            LINE_PAUSE
        };
        if self.is_silent || self.shown.elapsed() < pause {
            return;
        }
        self.shown = Instant::now();
        let line = self.line(self.began.elapsed().as_secs_f64());
        let line = match self.is_terminal {
            true => format!("\r{line}\x1b[K"),
            false => format!("{line}\n"),
        };
        // A closed standard error is no reason to stop.
        let _ = std::io::stderr().write_all(line.as_bytes());
    }

    /// One key of the total needs nothing done.
    pub(super) fn pass_over(&mut self) {
        self.total = self.total.map(|total| total.saturating_sub(1));
        self.add(0, 0);
    }

    fn line(&self, seconds: f64) -> String {
        let (done, keys) = (self.done, self.keys);
        let rate = keys as f64 / seconds.max(0.001);
        let of = self
            .total
            .map_or(String::new(), |total| format!(" of {total}"));
        let mut line = format!(
            "{done} {keys}{of} keys, {}, {rate:.0} keys/s",
            amount(self.bytes)
        );
        if let Some(left) = self.total.and_then(|total| total.checked_sub(keys))
            && keys > 0
        {
            line.push_str(&format!(", {:.0} s left", left as f64 / rate));
        }
        line
    }

    /// Takes the line away that is written over.
    pub(super) fn end(&self) {
        if self.is_terminal {
            let _ = std::io::stderr().write_all(b"\r\x1b[K");
        }
    }
}

/// How many things of a sort there are, and the names of the first ones.
#[derive(Default, Debug, Serialize)]
pub(super) struct Named {
    count: usize,
    names: BTreeSet<String>,
}

impl Named {
    pub(super) fn add(&mut self, name: String) {
        self.count += 1;
        if self.names.len() < KEPT_NAMES_MAX {
            self.names.insert(name);
        }
    }

    pub(super) fn print(&self, what: &str) {
        print_names(what, &self.names, self.count - self.names.len());
    }
}

/// How many more keys belong to the lists of a [`Report`] than they name.
#[derive(Default, Debug, Serialize)]
struct Unnamed {
    kept: usize,
    unsupported: BTreeMap<String, usize>,
    refused: usize,
    different: usize,
}

/// How an import ended.
#[derive(Default, Debug, Serialize)]
pub(super) struct Report {
    /// Keys that were written, and their bytes.
    pub(super) copied: u64,
    pub(super) bytes: u64,
    /// Keys that were the same at the target already.
    pub(super) same: u64,
    /// Libraries of functions that were loaded.
    pub(super) libraries: u64,
    pub(super) seconds: f64,
    /// Keys that the target had with other values, and has still.
    pub(super) kept: BTreeSet<String>,
    /// Keys with types that are not copied, by type.
    pub(super) unsupported: BTreeMap<String, BTreeSet<String>>,
    /// Other databases of the source that have keys.
    pub(super) other_databases: BTreeSet<u32>,
    /// Hashes of the source whose fields have deadlines.
    pub(super) hashes_with_ends: u64,
    /// Keys that the target refused, and why.
    pub(super) refused: BTreeMap<String, String>,
    /// Keys that were compared afterwards; none with `--no-verify`.
    pub(super) compared: Option<u64>,
    /// Those that were not the same.
    pub(super) different: BTreeSet<String>,
    /// Keys of a file whose deadline had passed.
    pub(super) ended: u64,
    /// What else a file has and kvorum has not, by a sentence about it.
    left_out: BTreeMap<&'static str, Named>,
    unnamed: Unnamed,
}

impl Report {
    pub(super) fn leave_out(&mut self, what: &'static str, name: String) {
        self.left_out.entry(what).or_default().add(name);
    }

    /// The same for a thing that may have been named before.
    pub(super) fn leave_out_once(&mut self, what: &'static str, name: String) {
        if !self
            .left_out
            .get(what)
            .is_some_and(|named| named.names.contains(&name))
        {
            self.leave_out(what, name);
        }
    }

    /// Counts and drops the names beyond [`KEPT_NAMES_MAX`].
    pub(super) fn trim(&mut self) {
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

    /// Prints it for people.
    pub(super) fn print(&self) {
        let (copied, seconds) = (self.copied, self.seconds);
        println!(
            "copied {copied} keys, {}, in {seconds:.1} s",
            amount(self.bytes)
        );
        if self.libraries > 0 {
            println!("loaded {} libraries of functions", self.libraries);
        }
        if self.same > 0 {
            println!("{} keys were the same already", self.same);
        }
        if self.ended > 0 {
            println!("{} keys had passed their deadlines", self.ended);
        }
        if let Some(compared) = self.compared {
            let all = if self.different.is_empty() {
                ": all are the same"
            } else {
                ""
            };
            println!("compared {compared} keys{all}");
        }
        print_names(
            "keys already exist with another value and were kept",
            &self.kept,
            self.unnamed.kept,
        );
        for (name, keys) in &self.unsupported {
            let more = self.unnamed.unsupported.get(name).copied().unwrap_or(0);
            print_names(
                &format!("keys of type {name}, which is not copied"),
                keys,
                more,
            );
        }
        for (what, named) in &self.left_out {
            named.print(what);
        }
        for database in &self.other_databases {
            println!(
                "database {database} has keys too, which are not copied: end --from with /{database}"
            );
        }
        let refused = self
            .refused
            .iter()
            .map(|(key, why)| format!("{key}: {why}"));
        print_names("keys refused", &refused.collect(), self.unnamed.refused);
        print_names(
            "keys not the same as at the source",
            &self.different,
            self.unnamed.different,
        );
    }

    /// What is missing, if anything is.
    pub(super) fn complaint(&self, may_keep: bool, may_lack: bool) -> Option<String> {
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
        ];
        let wrong = counts
            .iter()
            .filter(|(count, is_wrong, _)| *is_wrong && *count > 0);
        let left_out = self.left_out.iter().filter(|_| !may_lack);
        let left_out = left_out
            .map(|(what, named)| format!("{} {what} (see --ignore-unsupported)", named.count));
        let texts: Vec<String> = wrong
            .map(|(count, _, what)| format!("{count} keys {what}"))
            .chain(left_out)
            .collect();
        (!texts.is_empty()).then(|| format!("not everything is copied: {}", texts.join("; ")))
    }
}

fn print_names(what: &str, names: &BTreeSet<String>, unnamed: usize) {
    if names.is_empty() {
        return;
    }
    println!("{} {what}:", names.len() + unnamed);
    for name in names.iter().take(NAMES_MAX) {
        println!("  {name}");
    }
    if names.len() > NAMES_MAX {
        println!("  and {} more", names.len() + unnamed - NAMES_MAX);
    }
}

/// A key for people: as it is if it is text, with escapes otherwise. Of a long one its beginning.
pub(super) fn name_of(key: &[u8]) -> String {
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

/// The same with its database, unless that is 0.
pub(super) fn name_in(database: u64, key: &[u8]) -> String {
    match database {
        0 => name_of(key),
        _ => format!("{} (database {database})", name_of(key)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_has_an_estimate_if_the_end_is_known() {
        let mut progress = Progress::new("copied", Some(1000));
        (progress.keys, progress.bytes) = (250, 20_000);
        let line = "copied 250 of 1000 keys, 20 kB, 125 keys/s, 6 s left";
        assert_eq!(progress.line(2.0), line);
        progress.total = None;
        assert_eq!(progress.line(2.0), "copied 250 keys, 20 kB, 125 keys/s");
    }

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
                .is_some_and(|text| text.contains("1 keys have data that"))
        );
        assert_eq!(report.complaint(false, true), None);
        report.kept = names;
        assert_eq!(report.complaint(true, true), None);
        assert!(report.complaint(false, true).is_some());
    }
}
