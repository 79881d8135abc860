//! Imports an RDB file or an AOF.
//!
//! 1. All files are read to their ends, so a damaged one changes nothing in the cluster.
//! 2. The commands of an AOF are replayed into a temporary RDB file ([`aof`]).
//! 3. The keys are written ([`load`]). A file does not change, so each is compared directly afterwards.

pub(crate) mod aof;
pub(crate) mod builder;
pub(crate) mod load;
pub(crate) mod open;
pub(crate) mod outline;

use std::path::Path;
use std::time::Instant;

use kvorum_base::name::DATABASES;
use kvorum_client::Runtime;
use kvorum_kv::glob;
use kvorum_rdb::{Item, Key};

use self::aof::Log;
use self::load::Loader;
use self::open::{Opened, Reader};
use self::outline::digest_of;
use crate::error::Result;
use crate::extra;
use crate::import::{Import, Options};
use crate::libraries::Libraries;
use crate::progress::Progress;
use crate::report::{Report, name_in};
use crate::store::Cluster;
use crate::target::Target;
use crate::units::now_ms;

// The report's messages for skipped data. Each is printed after a count.
const MODULE_DATA: &str = "modules have data outside of keys, which is not copied";
const HIGH_DATABASES: &str = "keys are in databases above 15, which kvorum does not have";
const NOTES: &str = "keys are copied without the metadata of modules";

/// The maximum number of distinct types in a report, since a file can name any number.
const TYPES_MAX: usize = 32;

/// Why a key is not copied.
#[derive(Clone, Debug)]
enum Loss {
    /// kvorum does not have this type.
    Type(String),
    Database,
    Refused(String),
}

impl Loss {
    fn add_to(self, report: &mut Report, database: u64, key: &[u8]) {
        let name = name_in(database, key);
        match self {
            Self::Type(kind) => {
                let has_room =
                    report.unsupported.len() < TYPES_MAX || report.unsupported.contains_key(&kind);
                let kind = if has_room { kind } else { "other".into() };
                report.unsupported.entry(kind).or_default().insert(name);
            }
            Self::Database => report.leave_out(HIGH_DATABASES, name),
            Self::Refused(why) => drop(report.refused.insert(name, why)),
        }
        report.trim();
    }
}

/// The keys that the files hold once all their commands are replayed.
struct Contents<'a> {
    base: Option<&'a Opened>,
    log: Log<'a>,
    /// A temporary RDB file with the keys that commands have changed.
    replayed: Option<Opened>,
    /// The digests of the keys that the replay could not rebuild.
    lost: Vec<u64>,
    pattern: &'a [u8],
    total: Option<u64>,
    /// Whether the files have neither keys nor commands.
    is_empty: bool,
}

impl<'a> Contents<'a> {
    fn read(
        files: &'a [Opened],
        pattern: Option<&'a str>,
        libraries: &mut Libraries,
        report: &mut Report,
    ) -> Result<Self> {
        let first = &files[0];
        // An AOF's first file may be empty: a server writes it so if it has no keys and uses no RDB preamble.
        let is_commands =
            kvorum_rdb::aof::is_commands(&first.beginning(4)?) || first.len == 0 && files.len() > 1;
        let base = (!is_commands).then_some(first);
        let checked =
            base.map(|base| check(base, libraries, report).map_err(|error| base.wrong(&error)));
        let (keys, offset) = checked.transpose()?.unwrap_or_default();
        let offset = if first.ends_with_mark(offset) {
            first.len
        } else {
            offset
        };
        let log = Log::read(files, offset, libraries, report)?;
        let total = (pattern.is_none() && log.is_empty()).then_some(keys);
        let pattern = pattern.unwrap_or("*").as_bytes();
        let (replayed, lost) = (!log.is_empty())
            .then(|| log.replay(base, pattern, report))
            .transpose()?
            .unzip();
        Ok(Self {
            lost: lost.unwrap_or_default(),
            is_empty: keys == 0 && log.is_empty(),
            base,
            log,
            replayed,
            pattern,
            total,
        })
    }

    /// Returns the sorted digests of the database and name of each key that has not expired.
    fn digests(&self) -> Result<Vec<u64>> {
        let (mut digests, now_ms) = (self.lost.clone(), now_ms());
        self.each(|key, _, _| {
            let name = key.name.filter(|_| key.end.is_none_or(|end| end >= now_ms));
            digests.extend(name.map(|name| digest_of((key.database, name))));
            Ok(())
        })?;
        digests.sort_unstable();
        Ok(digests)
    }

    /// Passes each matching key to `take`, with its file and a reader that is positioned at its value.
    fn each(
        &self,
        mut take: impl FnMut(Key, &Opened, &mut Reader<'_>) -> Result<()>,
    ) -> Result<()> {
        if let Some(base) = self.base {
            each_key(base, |key, reader| {
                let name = key.name.as_deref().unwrap_or_default();
                match self.log.database_of_unchanged(key.database, name) {
                    Some(database) if matches(self.pattern, name) => {
                        take(Key { database, ..key }, base, reader)
                    }
                    _ => Ok(()),
                }
            })?;
        }
        self.replayed
            .iter()
            .try_for_each(|file| each_key(file, |key, reader| take(key, file, reader)))
    }
}

/// Copies the keys of an RDB file, an AOF file or an AOF folder, and compares them.
pub fn import(path: &Path, options: &Options) -> Result<Report> {
    let (began, runtime) = (Instant::now(), &Runtime::new()?);
    let files = Opened::all(path)?;
    let mut target = runtime.block_on(Target::connect(&options.to, &options.login))?;
    let (mut report, mut libraries) = (Report::default(), Libraries::default());
    let pattern = options.pattern.as_deref();
    let contents = Contents::read(&files, pattern, &mut libraries, &mut report)
        .map_err(|error| format!("{error}. Nothing is copied"))?;
    if options.prune && contents.is_empty {
        let target = &mut target;
        extra::refuse_any(&mut Cluster { runtime, target }, 0..DATABASES)?;
    }
    report.compared = (!options.no_verify).then_some(0);
    let mut import = Import::new(target, options.replace, report, contents.total);
    let mut loader = Loader::new(runtime, &mut import);
    if !loader.is_target_empty()? {
        match options.replace || options.skip {
            true => loader.import.compares_first = true,
            false => loader.refuse_what_is_there(&contents)?,
        }
    }
    if pattern.is_none() {
        runtime.block_on(loader.import.copy_libraries(&libraries, options.skip))?;
    }
    loader.import.progress = Progress::new("copied", contents.total);
    let copied = loader.copy(&contents);
    import.progress.end();
    copied.map_err(|error| import.interrupted(&error))?;
    import.report.seconds = began.elapsed().as_secs_f64();
    if options.replace && import.compares_first {
        let digests = contents.digests()?;
        let cluster = &mut Cluster {
            runtime,
            target: &mut import.target,
        };
        extra::find(
            cluster,
            0..DATABASES,
            pattern,
            options.prune,
            &mut import.report,
            |database, mut keys| {
                keys.retain(|key| {
                    digests
                        .binary_search(&digest_of((u64::from(database), key)))
                        .is_err()
                });
                Ok(keys)
            },
        )?;
    }
    Ok(import.report)
}

/// Verifies an RDB file, collects its libraries, and reports other non-key data. Returns the number of keys
/// and of bytes.
pub(crate) fn check(
    file: &Opened,
    libraries: &mut Libraries,
    report: &mut Report,
) -> Result<(u64, u64), kvorum_rdb::Error> {
    let (mut reader, mut progress) = (file.reader()?, Progress::new("checked", None));
    while let Some(item) = reader.item().inspect_err(|_| progress.end())? {
        match item {
            Item::Key(_) => progress.add(1, reader.offset() - progress.bytes),
            Item::Functions(source) => libraries.add(source),
            Item::ModuleData(name) if name == "ft_index0" => {
                report.leave_out(crate::indexes::IN_FILES, "search".into());
            }
            Item::ModuleData(name) => report.leave_out(MODULE_DATA, name),
        }
    }
    progress.end();
    Ok((progress.keys, reader.offset()))
}

pub(crate) fn each_key(
    file: &Opened,
    mut take: impl FnMut(Key, &mut Reader<'_>) -> Result<()>,
) -> Result<()> {
    let mut reader = file.reader()?;
    while let Some(item) = reader.item()? {
        if let Item::Key(key) = item {
            take(key, &mut reader)?;
        }
    }
    Ok(())
}

/// Matches a key against a pattern as SCAN does, where `*` also matches the empty key.
pub(crate) fn matches(pattern: &[u8], key: &[u8]) -> bool {
    pattern == b"*" || glob::matches(pattern, key)
}

pub(crate) fn known_database(number: u64) -> Option<u8> {
    u8::try_from(number)
        .ok()
        .filter(|number| *number < DATABASES)
}
