//! Loads the files of a chain of backups, several at a time.
//!
//! The backups are read from the newest to the full one, and a key's first occurrence wins. The files of one
//! backup share no key. So each key is written once, and the order of the writes does not matter.
//!
//! Each *reader* thread decodes a file, and hands batches of small values to the *writer* threads. Each
//! writer has one batch in flight. A reader sends a large value itself, since it reads that value twice.

use std::collections::HashSet;
use std::sync::mpsc::sync_channel;
use std::thread::scope;

use kvorum_base::SlotSet;
use kvorum_base::slot::slot_of_key;
use kvorum_client::Runtime;
use kvorum_rdb::Key;

use super::check;
use super::folder::{Backup, Folder, RdbFile};
use super::restore::Options;
use crate::dump::GONE;
use crate::error::Result;
use crate::file::each_key;
use crate::file::load::Loader;
use crate::file::open::Opened;
use crate::import::Import;
use crate::journal::replay::Replayed;
use crate::pool::Pool;
use crate::progress::Progress;
use crate::report::Report;
use crate::units::now_ms;

const WRITERS_PER_READER: usize = 3;

/// How far the cluster's clock may be ahead of this machine's.
const CLOCK_SKEW_MS: i64 = 120_000;

type KeyName = (u64, Vec<u8>);

/// The state of one reader or writer thread of a restore: its connections and its report.
struct Worker {
    runtime: Runtime,
    import: Import,
    /// The keys that this thread has read from differential files, which override older backups.
    met: Vec<KeyName>,
    expiries: Expiries,
}

/// A histogram of the restored keys' TTLs. It gives an upper bound on how many have expired by a given time.
#[derive(Clone)]
pub(super) struct Expiries {
    began_ms: i64,
    /// Entry *i* counts the keys whose TTL at `began_ms` was about 2^*i* milliseconds.
    counts: [u64; 64],
}

/// Decides which keys of the current backup are written.
struct Selection<'a> {
    options: &'a Options,
    /// The slots to load from this backup: those of which no newer backup in the chain has a full copy.
    open: SlotSet,
    /// The keys in the differential files of newer backups.
    met: HashSet<KeyName>,
}

/// Returns how many files are read concurrently for a cluster of `nodes` nodes.
pub(super) fn readers_for(nodes: usize) -> usize {
    // Stay below the usual limit of 1,024 file descriptors, although each thread may connect to every node.
    nodes.clamp(4, 12).min(160 / nodes.max(1)).max(1)
}

/// Reads all files of a backup and of the backups that it builds on, and verifies their checksums.
pub(super) fn check_all(folder: &Folder, chain: &[&Backup], readers: usize) -> Result<()> {
    let pool = Pool::default();
    let mut parts = Vec::from_iter(Progress::new("checked", None).into_parts().take(readers));
    let files = chain
        .iter()
        .flat_map(|backup| backup.rdb_files().map(move |rdb_file| (backup, rdb_file)));
    pool.run(&mut parts, files, |progress, (backup, rdb_file)| {
        check(folder, backup, rdb_file, |keys, bytes| {
            progress.add(keys, bytes);
        })
    });
    parts[0].end();
    pool.finish()
}

/// What a restore loads, and with how many reader threads.
#[derive(Clone, Copy)]
pub(super) struct Plan<'a> {
    pub(super) options: &'a Options,
    pub(super) folder: &'a Folder,
    pub(super) chain: &'a [&'a Backup],
    /// The manifest of the state to restore: a real backup's, or a synthetic one for a point in the journal.
    pub(super) backup: &'a Backup,
    pub(super) readers: usize,
}

/// Writes a backup's keys with the settings of `import`, and adds to its report. The keys that were
/// `replayed` from the journal replace those in the backup's files. `may_write` is called before each write.
pub(super) fn load(
    plan: Plan<'_>,
    import: &mut Import,
    replayed: Option<Replayed>,
    may_write: &(dyn Fn() -> Result<()> + Sync),
) -> Result<Expiries> {
    let (folder, chain) = (plan.folder, plan.chain);
    let (state, options) = (plan.backup, plan.options);
    let mut expiries = Expiries::new();
    let total = options.pattern.is_none().then_some(state.keys);
    let mut workers = workers_for(import, plan.readers, total, &expiries)?;
    let (readers, writers) = workers.split_at_mut(plan.readers);
    let later_ms = i64::from(options.shifts_expiries) * (now_ms() - state.moment_ms as i64).max(0);
    let (pool, mut selection) = (Pool::default(), Selection::new(chain[0], options));
    scope(|scope| {
        let (sender, batches) = sync_channel(readers.len());
        scope.spawn(|| {
            pool.run(writers, batches.into_iter(), |writer, batch| {
                may_write()?;
                Loader::new(&writer.runtime, &mut writer.import).write(batch)
            });
        });
        let read = |worker: &mut Worker,
                    file: &Opened,
                    wants: &dyn Fn(&Key) -> bool,
                    is_differential: bool| {
            let mut loader = Loader::new(&worker.runtime, &mut worker.import);
            (loader.later_ms, loader.writers) = (later_ms, Some(sender.clone()));
            each_key(file, |key, reader| {
                pool.check()?;
                if !wants(&key) {
                    return Ok(());
                }
                may_write()?;
                worker.expiries.add(key.end, later_ms);
                worker.met.extend(is_differential.then(|| name_of(&key)));
                match key.end {
                    Some(GONE) => Ok(()),
                    _ => loader.take(key, file, reader),
                }
            })?;
            loader.flush()
        };
        let (files, named) = replayed.map(|all| (all.files, all.named)).unzip();
        pool.run(readers, files.into_iter().flatten(), |worker, file| {
            read(worker, &file, &|_| true, false)
        });
        for backup in chain {
            let files = selection.files(backup, readers.len());
            let wants = |key: &Key| {
                selection.has(backup, key) && !named.as_ref().is_some_and(|named| named.has(key))
            };
            pool.run(readers, files, |worker, rdb_file| {
                read(
                    worker,
                    &folder.open(backup, rdb_file)?,
                    &wants,
                    rdb_file.is_difference,
                )
            });
            selection.pass(backup, readers);
        }
    });
    import.progress.end();
    for worker in workers {
        import.report.add_loaded(worker.import.report);
        expiries.merge(&worker.expiries);
    }
    pool.finish().map(|()| expiries)
}

/// Creates the states of a restore's reader threads, then its writer threads. `total` is the key count.
fn workers_for(
    like: &Import,
    readers: usize,
    total: Option<u64>,
    expiries: &Expiries,
) -> Result<Vec<Worker>> {
    let parts = Progress::new("restored", total).into_parts();
    let parts = parts.take(readers * (1 + WRITERS_PER_READER)).enumerate();
    parts
        .map(|(number, part)| Worker::new(like, number, part, expiries.clone()))
        .collect()
}

impl Worker {
    fn new(like: &Import, number: usize, progress: Progress, expiries: Expiries) -> Result<Self> {
        let mut import = Import::new(
            like.target.sibling(number),
            like.replaces,
            Report::default(),
            None,
        );
        (import.compares_first, import.progress) = (like.compares_first, progress);
        Ok(Self {
            runtime: Runtime::new()?,
            import,
            met: Vec::new(),
            expiries,
        })
    }
}

impl Expiries {
    fn new() -> Self {
        Self {
            began_ms: now_ms(),
            counts: [0; 64],
        }
    }

    /// Counts a key whose expiry time is `end` plus `later_ms`, unless that time has already passed.
    fn add(&mut self, end: Option<i64>, later_ms: i64) {
        let end_ms = end.map(|end| end.saturating_add(later_ms));
        if let Some(end_ms) = end_ms.filter(|end_ms| *end_ms >= self.began_ms) {
            self.counts[self.bucket_of(end_ms)] += 1;
        }
    }

    fn merge(&mut self, other: &Self) {
        for (count, more) in self.counts.iter_mut().zip(other.counts) {
            *count += more;
        }
    }

    /// Returns an upper bound on the number of written keys that have expired by now.
    pub(super) fn maybe_passed(&self) -> u64 {
        self.counts[..=self.bucket_of(now_ms() + CLOCK_SKEW_MS)]
            .iter()
            .sum()
    }

    fn bucket_of(&self, time_ms: i64) -> usize {
        (time_ms - self.began_ms).max(1).ilog2() as usize
    }
}

impl<'a> Selection<'a> {
    fn new(newest: &Backup, options: &'a Options) -> Self {
        let mut open = SlotSet::all();
        open.remove_all(&SlotSet::of_runs(newest.missing.iter().copied()));
        Self {
            options,
            open,
            met: HashSet::new(),
        }
    }

    /// Returns the files to read, interleaved to spread the load: adjacent ones mostly fill one shard.
    fn files<'b>(&self, backup: &'b Backup, readers: usize) -> impl Iterator<Item = &'b RdbFile> {
        let needed = backup
            .files
            .iter()
            .filter(|rdb_file| rdb_file.slots().meets(&self.open));
        let mut files = Vec::from_iter(needed.enumerate());
        let stride = files.len().div_ceil(readers);
        files.sort_by_key(|(at, _)| at % stride);
        files.into_iter().map(|(_, rdb_file)| rdb_file)
    }

    fn has(&self, backup: &Backup, key: &Key) -> bool {
        let name = key.name.as_deref().unwrap_or_default();
        self.options.selects(key.database, name)
            && (!backup.ordered.is_empty() || self.open.contains(slot_of_key(name)))
            && (self.met.is_empty() || !self.met.contains(&name_of(key)))
    }

    /// Records the keys and whole slots that `backup` has supplied, so that older backups skip them.
    fn pass(&mut self, backup: &Backup, readers: &mut [Worker]) {
        for reader in readers {
            self.met.extend(std::mem::take(&mut reader.met));
        }
        for rdb_file in backup
            .files
            .iter()
            .filter(|rdb_file| !rdb_file.is_difference)
        {
            self.open.remove_all(&rdb_file.slots());
        }
    }
}

fn name_of(key: &Key) -> KeyName {
    (key.database, key.name.clone().unwrap_or_default())
}
