//! Copies and compares keys: the steps of every import, and the passes over a running server.
//!
//! An import makes two passes over the keys of the source. The first copies, the second compares every value
//! and expiry time. Nothing is remembered between two runs: with `--replace`, keys that are already equal are
//! left alone. So an import that was interrupted, or whose source has changed since, resumes by being run
//! again. That is correct whatever happened in between, which a saved position would not be.
//!
//! The source is only read, and clients may write to it meanwhile. The second pass finds the keys that
//! changed after they were copied.

use std::collections::BTreeSet;
use std::time::Duration;

use kvorum_base::words::counted;
use kvorum_client::{Link, Login, Runtime};
use kvorum_kv::types::ValueType;
use kvorum_rdb::Kind;
use tokio::time::sleep;

use crate::ef_runtime::EfRuntime;
use crate::error::{Error, Result, failed};
use crate::plain::{PlainType, elements_of};
use crate::progress::Progress;
use crate::report::{Report, name_in};
use crate::source::{Head, Load, NO_KEY, Reader, Record, Source};
use crate::structured;
use crate::target::{Put, Target, is_too_long};

/// The maximum number of times a key is copied or compared again because it changed or expired meanwhile.
const TIMES_AGAIN: u32 = 5;
const COMPARE_PAUSE: Duration = Duration::from_millis(300);
/// The approximate size limit of one request. Even a part of a collection may exceed it, with huge elements.
const REQUEST_BYTES: usize = 1 << 20;
/// The maximum number of keys that are named when an import is refused.
const NAMED_MAX: usize = 3;

pub(crate) const TOO_LONG: &str = "a value exceeds kvorum's size limit";

#[derive(Clone)]
pub struct Options {
    /// Client addresses of routers or nodes.
    pub to: Vec<String>,
    pub login: Login,
    /// Only keys that match this SCAN pattern are copied, and no libraries.
    pub pattern: Option<String>,
    /// Only one database of a running server is copied, into this one, and no libraries.
    pub to_database: Option<u8>,
    /// Existing keys that differ are overwritten.
    pub replace: bool,
    /// Existing keys stay.
    pub skip: bool,
    /// The keys are not compared afterwards.
    pub no_verify: bool,
    /// With `replace`: keys that the source does not have are removed.
    pub prune: bool,
    /// With `prune`: a database of the cluster is emptied if a running server has no keys there.
    pub all_databases: bool,
    /// The EF_RUNTIME of vector indexes.
    pub ef_runtime: Vec<EfRuntime>,
}

/// Runs an import, and adds the keys that the cluster has evicted meanwhile to its report. A comparison would
/// miss a key that is evicted after it was compared.
pub fn counting_evictions(
    options: &Options,
    run: impl FnOnce() -> Result<Report>,
) -> Result<Report> {
    let runtime = Runtime::new()?;
    let count = |address: &String| {
        let info = runtime.block_on(async {
            let mut link = Link::connect(address, &options.login).await?;
            link.query(&[b"INFO", b"stats"]).await
        });
        let info = String::from_utf8(info.ok()?).ok()?;
        let mut lines = info.lines();
        lines.find_map(|line| line.strip_prefix("evicted_keys:")?.parse::<u64>().ok())
    };
    let before = Vec::from_iter(options.to.iter().map(|address| (address, count(address))));
    let mut report = run()?;
    let more = |(address, before): (_, Option<u64>)| count(address)?.checked_sub(before?);
    report.evicted = before.into_iter().filter_map(more).max().unwrap_or(0);
    Ok(report)
}

/// What one pass over the source's keys does with each key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Task {
    Copy,
    Compare,
}

pub(crate) struct Import {
    pub(crate) target: Target,
    pub(crate) replaces: bool,
    /// True if the target has keys, so each key is compared first and not written again if it is equal.
    pub(crate) compares_first: bool,
    pub(crate) report: Report,
    pub(crate) progress: Progress,
    /// The keys that are known to differ, and so are not reported by the comparison.
    pub(crate) excused: BTreeSet<Vec<u8>>,
    /// The keys that differed at their first comparison, and are compared again.
    doubtful: Vec<Vec<u8>>,
}

impl Import {
    pub(crate) fn new(target: Target, replaces: bool, report: Report, total: Option<u64>) -> Self {
        Self {
            target,
            replaces,
            compares_first: false,
            report,
            progress: Progress::new("looked for", total),
            excused: BTreeSet::new(),
            doubtful: Vec::new(),
        }
    }

    /// Adds the number of copied keys, and advice on how to resume, to the error of a failed import.
    pub(crate) fn interrupted(&self, error: &Error) -> Error {
        let copied = counted(self.progress.keys, "keys are copied");
        failed!("{error}\n{copied}; run the command with --replace to resume")
    }

    pub(crate) fn name_of(&self, key: &[u8]) -> String {
        name_in(self.target.database().into(), key)
    }

    /// Fails before the import writes anything if the target already has some of the keys.
    pub(crate) async fn refuse_what_is_there(
        &mut self,
        sources: &mut [Source],
        pattern: Option<&str>,
    ) -> Result<()> {
        for source in sources {
            let mut cursor = Some(b"0".to_vec());
            while let Some(at) = cursor {
                let (next, keys) = source.scan(&at, pattern).await?;
                cursor = next;
                self.refuse_any_of(keys).await?;
            }
        }
        self.progress.end();
        Ok(())
    }

    pub(crate) async fn refuse_any_of(&mut self, keys: Vec<Vec<u8>>) -> Result<()> {
        self.progress.add(keys.len() as u64, 0);
        let there = self.target.there(keys).await?;
        if there.is_empty() {
            return Ok(());
        }
        self.progress.end();
        let names: Vec<String> = there
            .iter()
            .take(NAMED_MAX)
            .map(|key| self.name_of(key))
            .collect();
        Err(failed!(
            "the target has keys of the source already, such as {}. Nothing is copied. Add \
             --replace to overwrite keys that differ or to resume an interrupted import, or --skip \
             to keep existing keys",
            names.join(", ")
        ))
    }

    pub(crate) async fn copy(&mut self, source: &mut Source, pattern: Option<&str>) -> Result<()> {
        let mut reader = Reader::all(source, pattern);
        for _ in 0..=TIMES_AGAIN {
            self.pass(&mut reader, Task::Copy).await?;
            for (name, key) in std::mem::take(&mut reader.others) {
                match ValueType::named(name.as_bytes()) {
                    Some(known) => {
                        self.copy_structured(reader.source, &key, known.rdb).await?;
                    }
                    None => self.unsupported(name, &key),
                }
            }
            if reader.changed.is_empty() {
                break;
            }
            // Copy the keys that changed meanwhile again. The final comparison reports any that stay
            // different.
            reader = Reader::of(reader.source, reader.changed);
        }
        Ok(())
    }

    async fn copy_structured(&mut self, source: &mut Source, key: &[u8], kind: Kind) -> Result<()> {
        self.progress.add(1, 0);
        let target = &mut self.target;
        if self.compares_first && structured::is_same(source, target, key, kind).await? {
            self.report.same += 1;
            return Ok(());
        }
        match structured::copy(source, target, key, kind, self.replaces).await? {
            Some(Put::Done) => self.report.copied += 1,
            Some(Put::There)
                if structured::is_same(source, &mut self.target, key, kind).await? =>
            {
                self.report.same += 1;
            }
            Some(Put::There) => self.kept(key),
            Some(Put::Refused(why)) => self.refused(key, why),
            // The key was deleted at the source meanwhile, so there is nothing to copy or compare.
            None => {}
        }
        Ok(())
    }

    pub(crate) async fn compare(
        &mut self,
        source: &mut Source,
        pattern: Option<&str>,
    ) -> Result<()> {
        let mut reader = Reader::all(source, pattern);
        self.pass(&mut reader, Task::Compare).await?;
        let others = std::mem::take(&mut reader.others);
        for (name, key) in others {
            let Some(known) = ValueType::named(name.as_bytes()) else {
                self.unsupported(name, &key);
                continue;
            };
            self.progress.add(1, 0);
            let mut is_same = false;
            for _ in 0..TIMES_AGAIN {
                is_same = structured::is_same(source, &mut self.target, &key, known.rdb).await?;
                if is_same || self.excused.contains(&key) {
                    break;
                }
                // Wait before comparing again, since a client may be in the middle of changing the key.
                sleep(COMPARE_PAUSE).await;
            }
            if !is_same && !self.excused.contains(&key) {
                self.report.different.insert(self.name_of(&key));
            }
        }
        let compared = self.progress.keys;
        for _ in 0..TIMES_AGAIN {
            if self.doubtful.is_empty() {
                break;
            }
            sleep(COMPARE_PAUSE).await;
            let mut reader = Reader::of(source, std::mem::take(&mut self.doubtful));
            self.pass(&mut reader, Task::Compare).await?;
            // These keys have another type by now.
            (reader.others.into_iter()).for_each(|(_, key)| self.doubt(key));
        }
        self.progress.keys = compared;
        for key in std::mem::take(&mut self.doubtful) {
            self.report.different.insert(self.name_of(&key));
        }
        Ok(())
    }

    /// Copies or compares all keys that the reader finds. The next keys are read concurrently.
    async fn pass(&mut self, reader: &mut Reader<'_>, task: Task) -> Result<()> {
        let mut load = reader.next().await?;
        while let Some(now) = load {
            load = match now {
                Load::Small(records) => {
                    let (next, done) = tokio::join!(reader.next(), self.small(records, task));
                    done?;
                    next?
                }
                Load::TooLong(key) => {
                    if task == Task::Copy {
                        self.refused(&key, TOO_LONG.into());
                    } else if !self.is_same_string(reader.source, &key).await? {
                        self.doubt(key);
                    }
                    self.progress.add(1, 0);
                    reader.next().await?
                }
                Load::Large(head) => {
                    match task {
                        Task::Copy => {
                            if !self.copy_large(reader.source, &head).await? {
                                reader.changed.push(head.key);
                            }
                        }
                        Task::Compare => {
                            if !self.is_same(reader.source, &head).await? {
                                self.doubt(head.key);
                            }
                        }
                    }
                    self.progress.add(1, 0);
                    reader.next().await?
                }
            };
        }
        if task == Task::Compare {
            // Keys that are gone at the source must be gone at the target too.
            let gone = std::mem::take(&mut reader.gone);
            let there = self.target.there(gone).await?;
            let changed = std::mem::take(&mut reader.changed);
            there
                .into_iter()
                .chain(changed)
                .for_each(|key| self.doubt(key));
        }
        Ok(())
    }

    fn doubt(&mut self, key: Vec<u8>) {
        if !self.excused.contains(&key) {
            self.doubtful.push(key);
        }
    }

    async fn small(&mut self, records: Vec<Record>, task: Task) -> Result<()> {
        let keys = records.len() as u64;
        let bytes = records.iter().map(Record::bytes).sum();
        match task {
            Task::Copy => self.copy_small(records).await?,
            Task::Compare => {
                let same = self
                    .target
                    .same_by(&records, PlainType::is_equivalent)
                    .await?;
                let records = records
                    .into_iter()
                    .zip(same)
                    .filter(|(_, is_same)| !is_same);
                records.for_each(|(record, _)| self.doubt(record.key));
            }
        }
        self.progress.add(keys, bytes);
        Ok(())
    }

    pub(crate) async fn copy_small(&mut self, mut records: Vec<Record>) -> Result<()> {
        for record in records.extract_if(.., |record| is_too_long(&record.args())) {
            self.refused(&record.key, TOO_LONG.into());
        }
        if self.compares_first {
            let mut same = self.target.same(&records).await?.into_iter();
            let before = records.len();
            records.retain(|_| same.next() == Some(false));
            self.report.same += (before - records.len()) as u64;
        }
        let puts = self.target.put(&records, self.replaces).await?;
        let mut there = Vec::new();
        for (record, put) in records.into_iter().zip(puts) {
            match put {
                Put::Done => {
                    self.report.copied += 1;
                    self.report.bytes += record.bytes();
                }
                Put::There => there.push(record),
                Put::Refused(why) => self.refused(&record.key, why),
            }
        }
        // An existing key is a conflict only if it differs: if SCAN returned it twice, it was just copied.
        let same = self.target.same(&there).await?;
        for (record, is_same) in there.into_iter().zip(same) {
            match is_same {
                true => self.report.same += 1,
                false => self.kept(&record.key),
            }
        }
        Ok(())
    }

    fn unsupported(&mut self, kind: String, key: &[u8]) {
        let name = self.name_of(key);
        self.report
            .unsupported
            .entry(kind)
            .or_default()
            .insert(name);
    }

    pub(crate) fn refused(&mut self, key: &[u8], why: String) {
        self.report.refused.insert(self.name_of(key), why);
        self.excused.insert(key.to_vec());
    }

    /// Records that the target keeps its own, different value for this key.
    pub(crate) fn kept(&mut self, key: &[u8]) {
        self.report.kept.insert(self.name_of(key));
        self.excused.insert(key.to_vec());
    }

    /// Copies a large collection part by part. Returns false if another value replaced it meanwhile; true if
    /// it was copied, or was reported as not copied.
    async fn copy_large(&mut self, source: &mut Source, head: &Head) -> Result<bool> {
        if self.compares_first && self.is_same(source, head).await? {
            self.report.same += 1;
            return Ok(true);
        }
        let name = self.target.begin(&head.key).await?;
        let (mut walk, _) = source.walk(head).await?;
        let mut bytes = 0;
        while let Some(part) = source.part(head, &mut walk).await? {
            bytes += part.len() as u64;
            self.progress.add(0, part.len() as u64);
            let args = elements_of(&part).unwrap_or_default();
            if is_too_long(&args) {
                self.refused(&head.key, TOO_LONG.into());
                return self.target.abandon(&name).await.map(|()| true);
            }
            for args in requests_of(&args, head.kind.width()) {
                let expiries = source.field_expiries(head, args).await?;
                if let Put::Refused(why) =
                    self.target.add(&name, head.kind, args, &expiries).await?
                {
                    self.refused(&head.key, why);
                    return self.target.abandon(&name).await.map(|()| true);
                }
            }
        }
        let end = source.end(&head.key).await?;
        if end == NO_KEY || walk.is_broken {
            return self.target.abandon(&name).await.map(|()| false);
        }
        match self
            .target
            .finish(&name, &head.key, end, self.replaces)
            .await?
        {
            Put::Done => {
                self.report.copied += 1;
                self.report.bytes += bytes;
            }
            Put::There if self.is_same(source, head).await? => self.report.same += 1,
            Put::There => self.kept(&head.key),
            Put::Refused(why) => self.refused(&head.key, why),
        }
        Ok(true)
    }

    /// Returns true if a string that is too long to be read whole is the same at the target.
    async fn is_same_string(&mut self, source: &mut Source, key: &[u8]) -> Result<bool> {
        for first in (0..).step_by(REQUEST_BYTES) {
            let [first, last] = [first, first + REQUEST_BYTES - 1].map(|at| at.to_string());
            let args = [b"GETRANGE", key, first.as_bytes(), last.as_bytes()];
            match source.query(&args).await? {
                chunk if chunk != self.target.read(key, &args).await? => return Ok(false),
                chunk if chunk.starts_with(b"$0") => break,
                _ => {}
            }
        }
        self.target.expiries(key, source.end(key).await?).await
    }

    async fn is_same(&mut self, source: &mut Source, head: &Head) -> Result<bool> {
        let (key, kind) = (&head.key[..], head.kind);
        let end = source.end(&head.key).await?;
        let (mut walk, len) = source.walk(head).await?;
        if !self.target.is_like(key, kind, end, len).await? {
            return Ok(false);
        }
        let mut index = 0;
        while let Some(part) = source.part(head, &mut walk).await? {
            let args = elements_of(&part).unwrap_or_default();
            let expiries = source.field_expiries(head, &args).await?;
            if !self.target.has(key, kind, &args, &expiries, index).await? {
                return Ok(false);
            }
            index += args.len();
        }
        Ok(!walk.is_broken)
    }
}

/// Splits arguments into requests of about [`REQUEST_BYTES`], keeping each group of `width` together.
fn requests_of<'a, 'b>(args: &'b [&'a [u8]], width: usize) -> Vec<&'b [&'a [u8]]> {
    let (mut requests, mut begin, mut bytes) = (Vec::new(), 0, 0);
    for at in (0..args.len()).step_by(width) {
        if bytes > REQUEST_BYTES {
            requests.push(&args[begin..at]);
            (begin, bytes) = (at, 0);
        }
        bytes += args[at..at + width]
            .iter()
            .map(|arg| arg.len())
            .sum::<usize>();
    }
    requests.push(&args[begin..]);
    requests
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_elements_go_in_requests_of_their_own() {
        let long = vec![b'x'; REQUEST_BYTES + 1];
        let args: [&[u8]; 6] = [b"a", b"1", b"b", &long, b"c", b"3"];
        let lens = |width| {
            requests_of(&args, width)
                .iter()
                .map(|part| part.len())
                .collect::<Vec<_>>()
        };
        assert_eq!(lens(2), [4, 2]);
        assert_eq!(lens(1), [4, 2]);
        assert_eq!(requests_of(&args[..2], 2), [&args[..2]]);
    }
}
