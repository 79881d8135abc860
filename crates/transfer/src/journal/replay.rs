//! Computes the keys at a mark from a base backup and its batches, for a restore.
//!
//! As with an [AOF](crate::file::aof), the commands run here and not in the cluster: nothing may expire
//! meanwhile, and an interrupted restore must not run a command twice. The result is RDB files with the keys
//! that the batches name. All other keys come straight from the base.
//!
//! Each command has one key. So one pass spreads them over *partitions* on the disk, and only the keys of a
//! few partitions are in memory at a time.

pub(crate) mod drops;

use kvorum_base::name::DATABASES;
use kvorum_rdb::{Key, Version};

use self::drops::DropFinder;
use super::archive::Archive;
use super::base;
use super::batch::{Definitions, Header};
use super::frames::{Command, Spool, each_command};
use super::is_late;
use crate::backup::restore::Options;
use crate::backup::{Backup, Folder, name_of_moment, record, time_of};
use crate::dump::{Dump, Server, scratch_file};
use crate::error::{Error, Result, failed};
use crate::file::aof::KeySet;
use crate::file::aof::replay::Replay;
use crate::file::open::Opened;
use crate::file::outline::digest_of;
use crate::pool::Pool;
use crate::progress::{Progress, notice};
use crate::report::name_in;
use crate::units::{now_ms, time};

const PARTITIONS: usize = 64;
const THREADS: usize = 4;

/// The journal's commands from a full backup up to the time that is restored.
pub(crate) struct Changes<'a> {
    pub(crate) base: &'a Backup,
    /// The header of the last batch.
    pub(crate) last: Header,
    pub(crate) definitions: Definitions,
    named: KeySet,
    partitions: Vec<Spool>,
}

/// The keys that the journal has changed, with their values at the time that is restored.
pub(crate) struct Replayed {
    pub(crate) files: Vec<Opened>,
    /// The keys that the journal has changed. A restore skips them in the full backup.
    pub(crate) named: KeySet,
}

impl<'a> Changes<'a> {
    /// Reads the journal's batches up to the time to restore. Returns `None` if they add nothing to the
    /// backup `last`. `drops` gets each batch's header, to detect a sharp drop in the key count.
    pub(crate) fn read(
        folder: &'a Folder,
        last: &Backup,
        options: &Options,
        drops: &mut DropFinder,
    ) -> Result<Option<Self>> {
        let is_usable =
            |base: &Backup| base.cluster == last.cluster && base.moment_ms <= last.moment_ms;
        let found = folder.bases().find(|(base, _)| is_usable(base));
        let Some((base, id)) = found.filter(|_| options.at != Some(last.moment_ms)) else {
            return Ok(None);
        };
        let archive = Archive::of(folder, base);
        let newest = archive.last_mark()?;
        let is_newest_base = folder
            .bases()
            .all(|(other, _)| other.moment_ms <= base.moment_ms);
        // Retention may have deleted the journal batches after this full backup while keeping the backup.
        let is_cut =
            (archive.first_number()?).is_none_or(|first| first > id.number && !is_newest_base);
        if is_cut
            || newest
                .as_ref()
                .is_some_and(|end| end.moment_ms < last.moment_ms)
        {
            check_alone(last, base, is_cut, options)?;
            return Ok(None);
        } else if let Some(end) =
            newest.filter(|end| options.at > Some(end.moment_ms + end.every_ms))
        {
            notice(&format!(
                "warning: the journal ends at {}",
                time_of(end.moment_ms)
            ));
            check_age(options, end.moment_ms, end.every_ms, None)?;
        }
        let mut changes = Self {
            base,
            last: Header::default(),
            definitions: Definitions::default(),
            named: KeySet::new(),
            partitions: partitions(),
        };
        changes.last.id = id;
        let mut progress = Progress::new("read changes of", None);
        let read = changes.add_batches(&archive, last.moment_ms, options, drops, &mut progress);
        progress.end();
        let good_ms = changes.last.moment_ms.max(last.moment_ms);
        match read {
            Err(Error::BrokenJournal(why)) => Err(failed!(
                "{why}. The last good time is {}: restore it with --at {}",
                time_of(good_ms),
                name_of_moment(good_ms)
            )),
            read => read.map(|()| (good_ms > last.moment_ms).then_some(changes)),
        }
    }

    fn add_batches(
        &mut self,
        archive: &Archive,
        backup_ms: u64,
        options: &Options,
        drops: &mut DropFinder,
        progress: &mut Progress,
    ) -> Result<()> {
        let (first, until_ms) = (self.last.id, options.at.unwrap_or(u64::MAX));
        let numbers = first.number..=archive.last_number()?.unwrap_or(0).max(first.number);
        for batch in archive.batches(numbers) {
            let mut batch = batch?;
            let header = &batch.header;
            let known_ms = header.previous_ms.max(self.last.moment_ms).max(backup_ms);
            if header.id != first && header.parent != Some(self.last.id) {
                // The journal has a gap before this batch. That is acceptable only if the time to restore
                // precedes the gap, or a backup was made after the gap began.
                let is_covered = until_ms <= header.previous_ms || backup_ms > header.previous_ms;
                return match header.parent.is_none() && is_covered {
                    true => check_age(options, known_ms, header.every_ms, None),
                    false => Err(break_before(archive, header)),
                };
            } else if header.moment_ms > until_ms {
                return check_age(options, known_ms, header.every_ms, Some(header.moment_ms));
            } else if header.id != first {
                batch.each_frame(|plain| {
                    progress.add(0, plain.len() as u64);
                    each_command(&plain, |command| self.add(command, options))
                })?;
            }
            drops.add(&batch.header);
            if let Some(definitions) = batch.header.definitions.take() {
                self.definitions = definitions;
            }
            self.last = batch.header;
            if self.last.moment_ms == until_ms {
                break;
            }
        }
        Ok(())
    }

    fn add(&mut self, command: &Command<'_>, options: &Options) -> Result<()> {
        if !options.selects(command.database.into(), command.key) {
            return Ok(());
        }
        self.named.insert(digest_of(command.key));
        spread(&mut self.partitions, command)
    }

    /// Applies the journal's commands to the keys of the full backup.
    pub(crate) fn replay(self, folder: &Folder, options: &Options) -> Result<Replayed> {
        let mut replayed = Replayed {
            files: Vec::new(),
            named: self.named,
        };
        let (mut before, mut progress) =
            (partitions(), Progress::new("read changed keys of", None));
        let wants = |key: &Key| {
            replayed.named.has(key)
                && options.selects(key.database, key.name.as_deref().unwrap_or_default())
        };
        base::each_command(folder, self.base, wants, |command| {
            progress.add(0, command.args.iter().map(|arg| arg.len() as u64).sum());
            spread(&mut before, command)
        })?;
        let parts = Progress::new("replayed", None).into_parts().take(THREADS);
        let (pool, mut workers) = (
            Pool::default(),
            Vec::from_iter(parts.map(|part| (part, Vec::new()))),
        );
        let used = (before.into_iter().zip(self.partitions))
            .filter(|(base, later)| base.frames + later.frames > 0);
        pool.run(&mut workers, used, |(progress, files), spools| {
            replay_partition(spools.into(), progress).map(|file| files.push(file))
        });
        progress.end();
        replayed.files = workers.into_iter().flat_map(|(_, files)| files).collect();
        pool.finish().map(|()| replayed)
    }
}

/// Checks a restore of the backup `last`, after which the journal has no marks. `base` is the newest base up
/// to that backup, and `is_cut` says that its batches are gone.
fn check_alone(last: &Backup, base: &Backup, is_cut: bool, options: &Options) -> Result<()> {
    let (name, every_ms) = (last.name(), base.every_ms.unwrap_or(0));
    // A base always had a journal. A manual backup had one too, unless the base's schedule had ended.
    let is_beside_schedule =
        last.every_ms.is_none() && !record::is_late(last.moment_ms - base.moment_ms, every_ms);
    if last.journal.is_some() || is_cut && is_beside_schedule {
        return Err(failed!(
            "the journal after backup {name} is gone, so later writes would be missing. To restore that \
             backup alone, give --at {name}"
        ));
    }
    notice(&format!(
        "warning: the journal has no marks after backup {name}"
    ));
    check_age(options, last.moment_ms, every_ms, None)
}

/// Warns if the newest restorable state (at `known_ms`) is over two journal intervals (`every_ms`) older than
/// the time `--at`. A much older state is an error. `next_ms` is the first restorable time
/// after `--at`, if any.
pub(crate) fn check_age(
    options: &Options,
    known_ms: u64,
    every_ms: u64,
    next_ms: Option<u64>,
) -> Result<()> {
    let at_ms = (options.at).map_or(0, |at_ms| at_ms.min(next_ms.unwrap_or(now_ms() as u64)));
    let age_ms = at_ms.saturating_sub(known_ms);
    if age_ms <= every_ms.saturating_mul(2) {
        return Ok(());
    }
    let next = next_ms.map_or(String::new(), |next_ms| {
        format!(
            ". For the first mark after the outage, give --at {}",
            name_of_moment(next_ms)
        )
    });
    let text = format!(
        "--at lies in an outage without a mark or a backup. The last state before it is of {}, which is {} \
         older{next}",
        time_of(known_ms),
        time(age_ms)
    );
    if is_late(age_ms, every_ms) {
        let name = name_of_moment(known_ms);
        return Err(failed!(
            "{text}. To restore the older state, give --at {name}"
        ));
    }
    notice(&format!("warning: {text}"));
    Ok(())
}

/// Returns the error for a batch that does not continue the one before it.
pub(crate) fn break_before(archive: &Archive, header: &Header) -> Error {
    Error::BrokenJournal(match header.parent {
        None if header.previous_ms > 0 => format!(
            "the journal has a gap from {} to the next backup",
            time_of(header.previous_ms)
        ),
        _ => format!(
            "the batch {} does not continue the journal",
            archive.path_of(header.id.number)
        ),
    })
}

fn partitions() -> Vec<Spool> {
    Vec::from_iter((0..PARTITIONS).map(|_| Spool::new(&std::env::temp_dir())))
}

fn spread(partitions: &mut [Spool], command: &Command<'_>) -> Result<()> {
    partitions[digest_of(command.key) as usize % PARTITIONS].add(command)
}

fn replay_partition(spools: [Spool; 2], progress: &mut Progress) -> Result<Opened> {
    let mut replay = Replay::new();
    for spool in spools {
        spool.each_command(|command| {
            replay
                .run_in(command.database, command.args)
                .map_err(|error| {
                    let name = name_in(command.database.into(), command.key);
                    failed!("cannot replay the journal for the key {name}: {error}")
                })
        })?;
    }
    let (file, path) = scratch_file(&std::env::temp_dir())?;
    let server = Server {
        version: Some(Version::Valkey9),
        has_extended_streams: true,
        ..Server::default()
    };
    let mut dump = Dump::new(&file, &path, server, progress);
    for database in 0..DATABASES {
        if replay.select_if_used(database)? {
            dump.add(&mut replay, database.into(), b"*")?;
        }
    }
    let len = dump.finish()?;
    Ok(Opened::of_file(path, file, len))
}
