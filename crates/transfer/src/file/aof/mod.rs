//! The commands of an AOF, and their effect on the keys of its base file.
//!
//! They cannot be sent to the cluster. They name keys of several slots, they rely on keys that have expired
//! since, and an interrupted import would run them twice. So they are replayed here, by the code that shards
//! run, and the result is imported like any RDB file.
//!
//! Only keys that some command names are held, and only a share of them in each *pass* over the files. Keys
//! that occur in one command with another key are all in the first pass.

mod changes;
pub(crate) mod replay;

use std::collections::BTreeSet;

use kvorum_rdb::{Key, Version};

use self::changes::{Change, Pattern, Swaps};
use self::replay::Replay;
use super::open::Opened;
use super::outline::{Outline, digest_of};
use super::{each_key, known_database};
use crate::dump::{Dump, Server, scratch_file};
use crate::error::Result;
use crate::libraries::Libraries;
use crate::progress::Progress;
use crate::report::Report;

/// The approximate size of the data that is held in memory during one pass over the AOF's files.
const PASS_BYTES: u64 = 256 << 20;
/// The approximate memory overhead of one argument, besides its bytes.
const ARG_BYTES: u64 = 24;
/// The number of bits in a [`KeySet`].
const BITS: u64 = 1 << 27;

/// A Bloom-like set of keys, of fixed size. A false positive only makes a key be replayed needlessly.
pub(crate) struct KeySet(Vec<u8>);

impl KeySet {
    pub(crate) fn new() -> Self {
        Self(vec![0; BITS as usize / 8])
    }

    pub(crate) fn insert(&mut self, digest: u64) {
        self.0[(digest % BITS / 8) as usize] |= 1 << (digest % 8);
    }

    /// Returns true if the set has the digest of this key's name.
    pub(crate) fn has(&self, key: &Key) -> bool {
        self.contains(digest_of(key.name.as_deref().unwrap_or_default()))
    }

    fn contains(&self, digest: u64) -> bool {
        self.0[(digest % BITS / 8) as usize] & 1 << (digest % 8) != 0
    }
}

/// The commands of an AOF's files, as summarised by a first read.
pub(super) struct Log<'a> {
    files: &'a [Opened],
    /// The offset of the first command in the first file.
    offset: u64,
    /// The keys that any command names, in any database. `linked` has the keys of multi-key commands.
    named: KeySet,
    linked: KeySet,
    /// The BY and GET patterns of SORT commands. A key that matches one counts as used by a multi-key
    /// command.
    patterns: BTreeSet<Pattern>,
    bytes: u64,
    flushed: BTreeSet<u64>,
    is_all_flushed: bool,
    swaps: Swaps,
}

impl<'a> Log<'a> {
    pub(super) fn read(
        files: &'a [Opened],
        offset: u64,
        libraries: &mut Libraries,
        report: &mut Report,
    ) -> Result<Self> {
        let mut log = Self {
            files,
            offset,
            named: KeySet::new(),
            linked: KeySet::new(),
            patterns: BTreeSet::new(),
            bytes: 0,
            flushed: BTreeSet::new(),
            is_all_flushed: false,
            swaps: Swaps::default(),
        };
        log.swaps = changes::each(files, offset, "checked changes of", &mut |change| {
            match change {
                Change::Flush(Some(database)) => drop(log.flushed.insert(database)),
                Change::Flush(None) => log.is_all_flushed = true,
                Change::Libraries(args) => libraries.replay(&args)?,
                Change::LeftOut(what, name) => report.leave_out_once(what, name),
                Change::Write(write) => {
                    log.bytes += write
                        .args
                        .iter()
                        .map(|arg| arg.len() as u64 + ARG_BYTES)
                        .sum::<u64>();
                    log.patterns.extend(write.patterns());
                    for digest in write.keys.iter().map(digest_of) {
                        log.named.insert(digest);
                        if write.keys.len() > 1 {
                            log.linked.insert(digest);
                        }
                    }
                }
            }
            Ok(())
        })?;
        Ok(log)
    }

    /// Returns true if none of the AOF's commands has a key argument.
    pub(super) fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Returns the database in which a key of the AOF's base file ends up after all SWAPDBs. Returns `None`
    /// if one of the AOF's commands may use or flush the key.
    pub(super) fn database_of_unchanged(&self, database: u64, key: &[u8]) -> Option<u64> {
        let is_flushed = self.is_all_flushed || self.flushed.contains(&database);
        (!is_flushed && self.pass_of(key, 1).is_none()).then(|| self.swaps.present(database))
    }

    fn pass_of(&self, key: &[u8], passes: u64) -> Option<u64> {
        if self.patterns.iter().any(|pattern| pattern.matches(key)) {
            return Some(0);
        }
        let digest = (!self.is_empty())
            .then(|| digest_of(key))
            .filter(|digest| self.named.contains(*digest))?;
        Some(if self.linked.contains(digest) {
            0
        } else {
            digest % passes
        })
    }

    /// Replays the AOF's commands, and writes the keys that they touch and that match `pattern` to a
    /// temporary RDB file. Also returns the name digests of the keys that could not be rebuilt.
    pub(super) fn replay(
        &self,
        base: Option<&Opened>,
        pattern: &[u8],
        report: &mut Report,
    ) -> Result<(Opened, Vec<u64>)> {
        let mut bytes = self.bytes;
        if let Some(base) = base {
            each_key(base, |key, reader| {
                if key
                    .name
                    .is_some_and(|name| self.pass_of(&name, 1).is_some())
                {
                    let mut outline = Outline::new(key.encoding.kind(), i64::MIN);
                    reader.value(outline.visitor())?;
                    bytes += outline.bytes + outline.parts * ARG_BYTES;
                }
                Ok(())
            })?;
        }
        self.replay_in(bytes.div_ceil(PASS_BYTES), base, pattern, report)
    }

    fn replay_in(
        &self,
        passes: u64,
        base: Option<&Opened>,
        pattern: &[u8],
        report: &mut Report,
    ) -> Result<(Opened, Vec<u64>)> {
        let (file, path) = scratch_file(&std::env::temp_dir())?;
        let mut progress = Progress::new("prepared", None);
        let mut dump = Dump::new(
            &file,
            &path,
            Server {
                version: Some(Version::Valkey9),
                has_extended_streams: true,
                ..Server::default()
            },
            &mut progress,
        );
        let mut lost = Vec::new();
        for pass in 0..passes {
            let is_due = |key: &[u8]| self.pass_of(key, passes) == Some(pass);
            let mut replay = Replay::new();
            if let Some(base) = base {
                each_key(base, |key, reader| {
                    if let Some(name) = key.name.as_deref().filter(|name| is_due(name)) {
                        replay.take(&key, name, || base.rest(reader.offset()));
                    }
                    Ok(())
                })?;
            }
            changes::each(
                self.files,
                self.offset,
                "replayed changes of",
                &mut |change| {
                    match change {
                        Change::Flush(database) => replay.flush(database)?,
                        Change::Write(write) if is_due(&write.keys[0]) => replay.write(&write),
                        Change::Write(_) | Change::Libraries(_) | Change::LeftOut(..) => {}
                    }
                    Ok(())
                },
            )?;
            for original in (0..).map_while(known_database) {
                let database = self.swaps.present(original.into());
                if replay.select_if_used(original)? {
                    dump.add(&mut replay, database, pattern)?;
                }
            }
            lost.extend(replay.lost_digests(&self.swaps));
            replay.report_losses(&self.swaps, pattern, report);
        }
        let len = dump.finish()?;
        Ok((Opened::of_file(path, file, len), lost))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn many_passes_make_what_one_makes() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../rdb/tests/files/redis-8.8.aof");
        let files = Opened::all(&path).expect("the files");
        let libraries = &mut Libraries::default();
        let log =
            Log::read(&files, files[0].len, libraries, &mut Report::default()).expect("the log");
        let keys_after = |passes| {
            let (mut report, mut keys) = (Report::default(), Vec::new());
            let (file, _) = log
                .replay_in(passes, files.first(), b"*", &mut report)
                .expect("a replay");
            let read = each_key(&file, |key, reader| {
                let mut outline = Outline::new(key.encoding.kind(), 0);
                reader.value(outline.visitor())?;
                keys.push((key.database, key.name, key.end, outline.digest));
                Ok(())
            });
            read.expect("the keys");
            assert_eq!(report.refused, Default::default());
            keys.sort();
            keys
        };
        assert!(keys_after(1).len() > 20);
        assert_eq!(keys_after(1), keys_after(7));
    }
}
