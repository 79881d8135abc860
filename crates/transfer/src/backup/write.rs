//! Writes a backup: files of the shards' views, and a note in the catalog.
//!
//! The views stay pinned in the cluster for the time of `--hold`. If the next backup finds them, it is
//! differential; slots that have moved meanwhile are written in full.

use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use kvorum_base::SlotSet;
use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::words::counted;
use kvorum_client::Runtime;
use kvorum_kv::catalog::{Catalog, LIBRARY_ROW, rows_of};
use kvorum_rdb::Version;
use kvorum_secret::to_hex;

use super::clusters::Claim;
use super::folder::{Backup, CHECKSUM_BYTES, FORMAT, Folder, RdbFile};
use super::location::Location;
use super::record::{Failure, Good, Record, for_all_to_read};
use super::restore::{MS_PER_SESSION, advice_after_drop};
use super::retention::{Retention, peaks_before};
use crate::dump::{Dump, Server, unwritten};
use crate::error::{Error, Result, failed};
use crate::journal::Producer;
use crate::journal::history::Row;
use crate::moment::nodes::Nodes;
use crate::moment::pages::Pages;
use crate::moment::{Moment, View};
use crate::progress::{Progress, notice};
use crate::topology::{Connector, Topology};
use crate::units::{amount, now_ms, time};

/// The maximum number of differential backups that build on one full backup.
const DIFFERENTIALS_MAX: usize = 100;
/// The approximate size limit of a backup file. Each is written to the local disk before any upload.
const FILE_BYTES: u64 = 256 << 20;
/// The pause between two polls while a shard has no primary.
const POLL: Duration = Duration::from_millis(500);

/// A request for a backup, from an operator or a schedule.
pub struct BackupRequest {
    pub to: PathBuf,
    /// True to write all keys, even if a differential backup is possible.
    pub full: bool,
    /// How long the shards keep their snapshots afterwards, so that the next backup can be differential.
    pub hold: Duration,
    /// How long to wait for a shard without a primary.
    pub wait: Duration,
    /// Which older backups stay.
    pub keep: Retention,
    /// A local folder in which each backup file is written before its upload to an object store.
    pub scratch: PathBuf,
    /// The interval of the backup schedule, if a schedule has made this request.
    pub every_ms: Option<u64>,
    /// The journal of changes that will build on this backup, if any.
    pub journal: Option<Arc<Producer>>,
    /// True to fail if the journal cannot be replayed on top of this backup. A backup without that property
    /// would be useless to the requester, and would only make retention delete older ones.
    pub needs_base: bool,
    /// The sequence number of the operator's `ctl backup base` request, if one has caused this backup.
    pub request: Option<u64>,
    /// True if the operator has confirmed that the location's previous cluster is gone.
    pub takes_over: bool,
}

pub struct Made {
    pub backup: Backup,
    took: Duration,
    /// Advice to restore an earlier backup instead, if the number of keys has dropped sharply since then.
    pub warning: Option<String>,
    /// The names of the older backups that were removed, or why that failed.
    pub removed: Result<Vec<String>>,
}

impl Made {
    pub fn line(&self) -> String {
        let Self { backup, took, .. } = self;
        let (keys, bytes) = (backup.keys_written(), amount(backup.bytes()));
        let what = match &backup.parent {
            Some(parent) => format!("{} from {parent}", counted(keys, "keys that differ")),
            None => counted(keys, "keys"),
        };
        format!(
            "backup {}: {what}, {bytes}, in {:.1} s",
            backup.name(),
            took.as_secs_f64()
        )
    }

    /// Returns a message for the operator if the backup is partial, or older ones could not be removed.
    pub fn complaint(&self) -> Option<String> {
        let Self {
            backup, removed, ..
        } = self;
        if backup.is_partial() {
            let (name, flaws) = (backup.name(), backup.flaws());
            return Some(format!(
                "backup {name} is partial, since a shard had no primary: {flaws}"
            ));
        }
        let why = removed.as_ref().err()?;
        Some(format!(
            "backup {} was written, but older backups were not removed: {why}",
            backup.name()
        ))
    }
}

/// Makes a backup, and records its outcome in the cluster's metadata.
pub fn make(connector: &Connector, order: &BackupRequest) -> Result<Made> {
    let runtime = &Runtime::new()?;
    let (mut nodes, topology) = await_primaries(runtime, connector, order)?;
    let made = back_up(&mut nodes, connector, &topology, order);
    let (last, why) = match &made {
        Ok(made) => (
            Some(&made.backup).filter(|backup| !backup.is_partial()),
            made.complaint(),
        ),
        Err(why) => (None, Some(why.to_string())),
    };
    let is_base = last.is_some_and(|backup| backup.journal.is_some());
    let last = last.map(|backup| Good {
        name: backup.name(),
        // The backup's time may lie in the future, if a clock was set back.
        moment_ms: backup.moment_ms.min(now_ms() as u64),
        place: for_all_to_read(&order.to.to_string_lossy()),
    });
    let failure = why.as_deref().map(Failure::now);
    // If the status cannot be stored, monitoring just sees an older last backup, which errs on the safe side.
    drop(Record::update(&mut nodes, |record| {
        record.last = last.clone().or(record.last.take());
        record.base = last.clone().filter(|_| is_base).or(record.base.take());
        record.failure.clone_from(&failure);
        record.base_answered = record.base_answered.max(order.request);
    }));
    made
}

/// Asks the backup scheduler for a new full backup, to serve as the journal's base. Returns the request's id.
pub fn request_base(connector: &Connector) -> Result<Option<u64>> {
    let runtime = Runtime::new()?;
    let (mut nodes, _) = Nodes::find(&runtime, connector)?;
    let record = Record::update(&mut nodes, |record| {
        // Use at least the current time as the number, since an older kvorum may erase the stored counter.
        let next = record
            .base_requested
            .map_or(0, |last| last.saturating_add(1));
        record.base_requested = Some(next.max(now_ms() as u64));
    })?;
    Ok(record.base_requested)
}

fn await_primaries<'a>(
    runtime: &'a Runtime,
    connector: &Connector,
    order: &BackupRequest,
) -> Result<(Nodes<'a>, Topology)> {
    let (began, mut is_told) = (Instant::now(), false);
    loop {
        let (nodes, topology) = Nodes::find(runtime, connector)?;
        if !topology.lacks_primary || began.elapsed() >= order.wait {
            return Ok((nodes, topology));
        }
        if !std::mem::replace(&mut is_told, true) {
            let wait = time(order.wait.as_millis() as u64);
            notice(&format!("a shard has no primary: waiting for up to {wait}"));
        }
        sleep(POLL);
    }
}

fn back_up(
    nodes: &mut Nodes<'_>,
    connector: &Connector,
    topology: &Topology,
    order: &BackupRequest,
) -> Result<Made> {
    let (began, not_made) = (Instant::now(), |why| format!("no backup was made: {why}"));
    let mut folder = open_location(nodes, topology, order).map_err(not_made)?;
    let last = folder.backups.values().next_back().cloned();
    // Check the parent backup before taking shard snapshots: they could expire during that slow check.
    let parent = last
        .as_ref()
        .filter(|last| !order.full && is_fit_parent(&folder, last));
    // Use the cluster snapshot that the journal's writer takes next, if any. Otherwise take a new one.
    let journal = order.journal.as_ref().filter(|_| !topology.lacks_primary);
    let lent = journal.and_then(|journal| journal.lend_mark(order.wait));
    let moment = match &lent {
        Some((_, mark)) => Ok(mark.moment.clone()),
        None if order.needs_base => Err("the journal gives no mark for a base".into()),
        None if topology.lacks_primary => Moment::force(nodes, connector),
        None => Moment::take(nodes),
    };
    let moment = moment.map_err(not_made)?;
    let catalog = Arc::clone(&moment.catalog);
    let mut backup = list_of(moment, topology, last.as_ref(), order);
    backup.journal = lent.as_ref().map(|(batch, _)| *batch);
    // Ask which databases are range-partitioned only now: one may have switched just before the snapshot.
    backup.ordered = connector.topology().map_err(not_made)?.ordered;
    backup.peaks = Some(peaks_before(&backup, &folder.backups));
    let parent = parent.filter(|_| backup.ordered.is_empty() && lent.is_none());
    // Skip shards without a primary when renewing the parent backup's snapshots, or all renewals stall.
    let missing = SlotSet::of_runs(backup.missing.iter().copied());
    let earlier = parent
        .iter()
        .flat_map(|parent| &parent.views)
        .filter(|view| !view.slots().meets(&missing));
    let held: Vec<View> = backup.views.iter().chain(earlier).cloned().collect();
    let filled = nodes.keeping(&held, |nodes| {
        folder.location.begin(&backup.name())?;
        let location = &folder.location;
        fill(
            &mut backup,
            nodes,
            &catalog,
            location,
            order,
            parent,
            topology.logical_bytes,
        )
        // Report the first failure, not that of the cleanup.
        .inspect_err(|_| drop(folder.location.remove(&backup.name())))
    });
    // A backup may share the journal writer's shard snapshots. It must not release or renew those.
    backup.views.retain(|_| lent.is_none());
    let written = filled.and_then(|()| folder.publish(backup.clone(), &order.scratch));
    if written.is_err() || order.hold.as_secs() == 0 || !backup.ordered.is_empty() {
        nodes.let_go(&backup.views);
    } else {
        nodes.keep(&backup.views, order.hold);
    }
    written.map_err(|why| {
        format!("no backup was made, and the earlier backups are unchanged: {why}")
    })?;
    if let Some((journal, batch)) = journal.zip(backup.journal) {
        journal.note_base(batch);
    }
    nodes.let_go(last.as_ref().map_or(&[], |last| &last.views));
    Ok(conclude(&mut folder, backup, began.elapsed(), order.keep))
}

/// Applies retention after a new backup, and returns the result.
fn conclude(folder: &mut Folder, backup: Backup, took: Duration, keep: Retention) -> Made {
    let removed = folder
        .tidy(backup.moment_ms.min(now_ms() as u64))
        .and_then(|()| folder.thin(backup.cluster.as_deref(), keep));
    Made {
        warning: advice_after_drop(folder, &backup),
        backup,
        took,
        removed,
    }
}

/// Opens the backup location for writing, if this cluster may add a backup to it.
fn open_location(
    nodes: &mut Nodes<'_>,
    topology: &Topology,
    order: &BackupRequest,
) -> Result<Folder> {
    let mut folder = Folder::for_writing(&order.to)?;
    let last = folder.backups.values().next_back();
    if let Some((last, every_ms)) = last.zip(order.every_ms) {
        check_schedule(&folder, last, topology, every_ms)?;
    } else if order.every_ms.is_none() && last.is_none_or(|last| last.cluster != topology.cluster) {
        // Release the lock: the check below waits to see if another cluster makes a backup, which needs it.
        folder.unlock();
        let catalog = nodes.put_rows(&[])?;
        folder.check_claim(&Claim {
            cluster: topology.cluster.as_deref(),
            restored_ms: catalog.first_session() * MS_PER_SESSION,
            history: Row::of(&catalog).history,
            is_confirmed: order.takes_over,
        })?;
        let locked = Folder::for_writing(&order.to)?;
        if locked.backups.keys().next_back() != folder.backups.keys().next_back() {
            return Err("another backup was written there meanwhile: try again".into());
        }
        return Ok(locked);
    }
    Ok(folder)
}

/// Refuses a scheduled backup if the location is another cluster's, or a partial backup was just made.
fn check_schedule(
    folder: &Folder,
    last: &Backup,
    topology: &Topology,
    every_ms: u64,
) -> Result<()> {
    if last.cluster != topology.cluster {
        // Refuse: this cluster may be new and empty, and its backups would supersede the one to restore.
        let unread = folder.damaged.range(last.name()..).next_back();
        if let Some((_, why)) = unread {
            return Err(why.clone().into());
        }
        return Err(failed!(
            "the last backup in {0} belongs to another cluster. If you need its data, restore it first. \
             If cluster {1} still uses that location, give --backup-to another one. If it is gone, run \
             'kvorum ctl backup' once with this --backup-to as --to, and with --take-over if it asks",
            folder.location,
            last.cluster_name()
        ));
    }
    // The scheduler soon retries a partial backup. Refuse another partial one, or they fill the storage.
    match last.is_partial()
        && topology.lacks_primary
        && (now_ms() as u64) < last.moment_ms + every_ms
    {
        true => Err(failed!(
            "a shard still has no primary, and backup {} already has the other shards",
            last.name()
        )),
        false => Ok(()),
    }
}

/// Creates the manifest of a backup, without its files.
fn list_of(
    moment: Moment,
    topology: &Topology,
    last: Option<&Backup>,
    order: &BackupRequest,
) -> Backup {
    let mut missing = SlotSet::all();
    for view in &moment.views {
        missing.remove_all(&view.slots());
    }
    Backup {
        format: FORMAT,
        // Backups are named by this time, so keep it increasing even if a clock was set back.
        moment_ms: moment
            .clock_ms
            .max(last.map_or(0, |last| last.moment_ms + 1)),
        cluster: topology.cluster.clone(),
        // Another cluster's last backup shows that this cluster's claim to the location has passed its check.
        has_taken_over: last.is_some_and(|last| {
            last.has_taken_over || last.cluster != topology.cluster || order.takes_over
        }),
        every_ms: order.every_ms,
        missing: missing.runs().collect(),
        uncertain: moment.uncertain.runs().collect(),
        keys: moment.keys,
        memory_bytes: topology.memory_bytes,
        views: moment.views,
        ..Backup::default()
    }
}

/// Returns true if the next backup may be a differential on top of `last`. A restore holds the names of all
/// keys in differential backups in memory. So a full backup is due once these exceed half of the cluster's
/// keys.
fn is_fit_parent(folder: &Folder, last: &Backup) -> bool {
    folder.chain(&last.name()).is_ok_and(|chain| {
        let files = chain.iter().flat_map(|backup| &backup.files);
        let differentials = files.filter(|rdb_file| rdb_file.is_difference);
        last.ordered.is_empty()
            && chain.len() <= DIFFERENTIALS_MAX
            && differentials.map(|rdb_file| rdb_file.keys).sum::<u64>() <= last.keys / 2
            && folder.has_files_of(&chain)
    })
}

/// Writes the files of a backup, and adds them to its manifest.
fn fill(
    backup: &mut Backup,
    nodes: &mut Nodes<'_>,
    catalog: &Catalog,
    location: &Location,
    order: &BackupRequest,
    parent: Option<&Backup>,
    logical_bytes: u64,
) -> Result<()> {
    let rows = catalog
        .rows()
        .iter()
        .filter(|(name, _)| kvorum_kv::catalog::is_of_front_ends(name));
    backup.rows = rows
        .map(|(name, value)| (name.to_vec(), value.to_vec()))
        .collect();
    let mut files = Files {
        location,
        backup: backup.name(),
        scratch: &order.scratch,
        progress: Progress::new("wrote", parent.is_none().then_some(backup.keys)),
    };
    backup.functions = files.write("functions.rdb".into(), |dump| {
        rows_of(catalog.rows(), LIBRARY_ROW).for_each(|(_, source)| dump.add_library(source));
        Ok(())
    })?;
    let slots_max = (u64::from(SLOT_COUNT) * FILE_BYTES / logical_bytes.max(FILE_BYTES)).max(1);
    for view in &backup.views {
        let slots: Vec<u16> = view.slots().iter().map(|slot| slot.get()).collect();
        for slots in slots.chunks(slots_max as usize) {
            let mut left = SlotSet::of_runs(slots.iter().map(|slot| (*slot, *slot)));
            let earlier = parent.iter().flat_map(|parent| &parent.views).map(Some);
            for earlier in earlier.chain([None]) {
                let slots = earlier.map_or(left.clone(), |earlier| earlier.slots().common(&left));
                if slots.is_empty() {
                    continue;
                }
                let (part, name) = (view.of(&slots), format!("{}.rdb", backup.files.len() + 1));
                let earlier = earlier.map(|view| view.name.as_str());
                let rdb_file = match files.write(name, |dump| {
                    dump.add_pages(Pages::new(nodes, &part, earlier, b"*"))
                }) {
                    Err(Error::ViewLost) if earlier.is_some() => continue,
                    written => written.inspect_err(|_| files.progress.end())?,
                };
                backup.files.push(RdbFile {
                    slots: part.slots,
                    is_difference: earlier.is_some(),
                    ..rdb_file
                });
                left.remove_all(&slots);
            }
        }
    }
    let has_differentials = backup.files.iter().any(|rdb_file| rdb_file.is_difference);
    backup.parent = parent.filter(|_| has_differentials).map(Backup::name);
    Ok(())
}

struct Files<'a> {
    location: &'a Location,
    backup: String,
    scratch: &'a Path,
    progress: Progress,
}

impl Files<'_> {
    /// Writes an RDB file in the format of Redis 7.4, the first that can store the TTLs of hash fields.
    fn write(
        &mut self,
        name: String,
        add: impl FnOnce(&mut Dump<'_>) -> Result<()>,
    ) -> Result<RdbFile> {
        let keys_before = self.progress.keys;
        let server = Server {
            version: Some(Version::Redis74),
            has_extended_streams: true,
            ..Server::default()
        };
        let (bytes, checksum) =
            self.location
                .write(&self.backup, &name, self.scratch, |file, path| {
                    let mut dump = Dump::new(file, path, server, &mut self.progress);
                    add(&mut dump)?;
                    let (bytes, mut checksum) = (dump.finish()?, [0; CHECKSUM_BYTES]);
                    file.read_exact_at(&mut checksum, bytes - CHECKSUM_BYTES as u64)
                        .map_err(unwritten(path))?;
                    Ok((bytes, to_hex(&checksum)))
                })?;
        let keys = self.progress.keys - keys_before;
        Ok(RdbFile {
            name,
            keys,
            bytes,
            checksum,
            ..RdbFile::default()
        })
    }
}
