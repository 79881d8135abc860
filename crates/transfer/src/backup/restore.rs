//! Writes the keys of a backup into a cluster, as an import of its files would.
//!
//! 1. All files are read to their checksums, so a damaged backup changes nothing. A journal is
//!    [replayed](crate::journal::replay) into further files.
//! 2. A row of the catalog closes the cluster to its clients, and names the backup. Another one ends all
//!    sessions: their replies are in no backup.
//! 3. The files are [loaded](super::load).
//! 4. One change of the catalog brings the users and the settings, and removes that row.
//!
//! So a restore that was interrupted has left the row. The next one finds it, and writes what is not there
//! yet. With `--match` steps 2 and 4 are left out.

use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use kvorum_base::name::DATABASES;
use kvorum_base::slot::SLOT_COUNT;
use kvorum_client::Runtime;
use kvorum_kv::catalog::{Catalog, FIRST_SESSION_ROW, RESTORER, RESTORING_ROW};
use kvorum_rdb::Item;

use super::folder::{Backup, Folder};
use super::load::{check_all, load, readers_for};
use super::retention::peaks_before;
use crate::error::{Error, Result, failed};
use crate::file::matches;
use crate::import::Import;
use crate::journal::batch::databases_in;
use crate::journal::replay::Changes;
use crate::libraries::Libraries;
use crate::moment::nodes::Nodes;
use crate::progress::notice;
use crate::report::Report;
use crate::store::{Cluster, each_page, number};
use crate::target::{PATIENCE, Target, unfinished_patterns};
use crate::topology::{Connector, Topology};
use crate::units::{amount, now_ms};

/// A change of the catalog has reached all nodes and routers after this time.
pub(crate) const SPREAD: Duration = Duration::from_secs(1);

/// A cluster opens sessions less often than this, as a mean since its last restore.
pub(crate) const MS_PER_SESSION: u64 = 4;

/// Without `--at`, a backup is refused that has so many times fewer keys than the one before a drop.
const REFUSED_DROP_FACTOR: u64 = 10;

const ROLLED_BACK: &str = "The backup does not fit, so the restore was undone: the cluster has no keys \
     and serves clients. Raise --max-memory, or add nodes and shards, and run the command again";
const IN_USE: &str = "the cluster has keys, so nothing was restored. Restore into an empty \
     cluster, or add keys to this one with --match";
const CLOSED: &str = "Clients get LOADING errors. Run the same command to resume, or run 'kvorum \
     ctl restore --give-up' to leave the cluster empty";

/// What a restore does.
pub struct Options {
    /// A folder or a URL.
    pub from: PathBuf,
    /// The last backup or mark up to this Unix time in milliseconds is restored; `None` for the last one.
    pub at: Option<u64>,
    /// Only keys that match this SCAN pattern are restored, and the cluster stays open.
    pub pattern: Option<String>,
    /// With a pattern: only keys of this database.
    pub database: Option<u8>,
    /// With a pattern: existing keys are overwritten.
    pub replace: bool,
    /// Keys get the time to live that they had at the moment of the backup.
    pub shifts_deadlines: bool,
}

impl Options {
    pub(crate) fn selects(&self, database: u64, key: &[u8]) -> bool {
        self.database.is_none_or(|only| database == u64::from(only))
            && matches(self.pattern.as_deref().unwrap_or("*").as_bytes(), key)
    }
}

/// Restores a backup or a mark of the journal, and describes it.
pub fn run(connector: &Connector, options: &Options) -> Result<(Backup, Report)> {
    let (began, runtime) = (Instant::now(), &Runtime::new()?);
    let (mut nodes, topology) = Nodes::find(runtime, connector)?;
    nodes.call(RESTORER);
    let folder = Folder::read(&options.from)?;
    let (is_whole, untouched) = (options.pattern.is_none(), |why| {
        format!("{why}. Nothing is restored")
    });
    let last = folder.chain(folder.last(options.at)?)?;
    if is_whole && unfinished(&mut nodes)?.is_none() && has_keys(&mut nodes)? {
        return Err(IN_USE.into());
    }
    let changes = Changes::read(&folder, last[0], options).map_err(untouched)?;
    let chain = changes.as_ref().map_or(last, |changes| vec![changes.base]);
    let backup =
        &(changes.as_ref()).map_or(chain[0].clone(), |changes| list_after(&folder, changes));
    check_drop(&folder, backup, options)?;
    let goes_on = may_begin(&mut nodes, &topology, backup, is_whole)?;
    let readers = readers_for(topology.nodes.len());
    let libraries = read_all(&folder, &chain, readers).map_err(untouched)?;
    let libraries =
        (changes.as_ref()).map_or(libraries, |changes| changes.definitions.to_libraries());
    if changes.is_some() && options.at.is_none() {
        let name = backup.name();
        notice(&format!(
            "the last mark is {name}; to resume after an interruption, add --at {name}"
        ));
    }
    let replayed = changes.map(|changes| changes.replay(&folder, options));
    let replayed = replayed.transpose().map_err(untouched)?;
    if is_whole && !goes_on {
        close(&mut nodes, backup)?;
    }
    let restore = || {
        let ordered = if is_whole { &backup.ordered[..] } else { &[] };
        let target = order_and_connect((runtime, connector), &mut nodes, ordered)?;
        let mut import = Import::new(target, is_whole || options.replace, Report::default(), None);
        import.compares_first = goes_on || !is_whole;
        if is_whole {
            end_sessions(&mut nodes, backup.moment_ms)?;
            runtime.block_on(import.copy_libraries(&libraries, false))?;
        }
        load(
            &mut import,
            (&folder, &chain),
            (backup, replayed),
            options,
            readers,
        )?;
        if let Some(complaint) = import.report.complaint(true, false) {
            return Err(failed!("{}{complaint}", import.report));
        }
        if goes_on {
            remove_unfinished(&mut Cluster {
                runtime,
                target: &mut import.target,
            })?;
        }
        if is_whole {
            open(&mut nodes, &backup.rows)?;
        }
        Ok(import.report)
    };
    let mut report = restore().map_err(|why| after_failure(&mut nodes, &why, is_whole))?;
    report.seconds = began.elapsed().as_secs_f64();
    Ok((backup.clone(), report))
}

/// Orders these databases, and connects to the cluster for writing.
fn order_and_connect(
    (runtime, connector): (&Runtime, &Connector),
    nodes: &mut Nodes<'_>,
    ordered: &[u8],
) -> Result<Target> {
    for database in ordered {
        let database = database.to_string();
        nodes.ask_primary(&[b"KVORUM.RANGES", b"ORDER", database.as_bytes()], PATIENCE)?;
    }
    let mut target = runtime.block_on(Target::connect(&nodes.addresses, &connector.login))?;
    target.call(RESTORER);
    for database in ordered {
        // The node that was asked may not know it yet.
        (target.ordered, target.is_node) = (target.ordered | 1 << database, false);
    }
    Ok(target)
}

/// The list that a backup of the last mark of these changes would have, without its own files.
fn list_after(folder: &Folder, changes: &Changes<'_>) -> Backup {
    let mut list = Backup {
        moment_ms: changes.last.moment_ms,
        keys: changes.last.keys,
        ordered: databases_in(changes.last.ordered).collect(),
        rows: changes.definitions.rows.clone(),
        ..changes.base.clone()
    };
    let mut earlier = folder.backups.clone();
    earlier.retain(|_, backup| backup.moment_ms < list.moment_ms);
    list.peaks = Some(peaks_before(&list, &earlier));
    list
}

/// Points to the backup before a sharp drop in keys. An almost empty backup must be asked for.
fn check_drop(folder: &Folder, backup: &Backup, options: &Options) -> Result<()> {
    let Some(peak) = folder.peak_above(backup) else {
        return Ok(());
    };
    let (advice, name) = (peak.advice(backup), backup.name());
    if options.at.is_none() && backup.keys.saturating_mul(REFUSED_DROP_FACTOR) < peak.keys {
        return Err(failed!(
            "{advice}. Nothing is restored; if you do want the last backup, give --at {name}"
        ));
    }
    notice(&format!("warning: {advice}"));
    Ok(())
}

/// Says how to go on. The same command would meet full memory again, so then the cluster does not stay
/// closed.
fn after_failure(nodes: &mut Nodes<'_>, why: &Error, is_whole: bool) -> Error {
    match why {
        _ if !is_whole => failed!("{why}\nRun the same command to resume"),
        Error::OutOfMemory(_) if roll_back(nodes).is_ok() => failed!("{why}\n{ROLLED_BACK}"),
        _ => failed!("{why}\n{CLOSED}"),
    }
}

/// The backup whose restore has not ended, if there is one.
fn unfinished(nodes: &mut Nodes<'_>) -> Result<Option<String>> {
    let catalog = nodes.put_rows(&[])?;
    if catalog.is_closed() {
        return Err("the cluster is a standby, or closed: see 'kvorum ctl standby status'".into());
    }
    let row = catalog.rows().get(RESTORING_ROW);
    Ok(row.map(|name| String::from_utf8_lossy(name).into_owned()))
}

pub(crate) fn has_keys(nodes: &mut Nodes<'_>) -> Result<bool> {
    let shards = nodes.cover(&[b"KVORUM.SLOTS", b"COUNT"])?;
    Ok(shards
        .iter()
        .any(|shard| number(&shard.result).ok() != Some(0)))
}

/// Refuses a cluster that cannot take the backup. Says whether an earlier restore of it was interrupted.
fn may_begin(
    nodes: &mut Nodes<'_>,
    topology: &Topology,
    backup: &Backup,
    is_whole: bool,
) -> Result<bool> {
    let goes_on = match unfinished(nodes)? {
        None if !is_whole => return Ok(false),
        None if has_keys(nodes)? => return Err(IN_USE.into()),
        None => false,
        Some(name) if is_whole && name == backup.name() => true,
        Some(name) => {
            return Err(failed!(
                "the restore of backup {name} has not ended. Resume it with 'kvorum ctl restore \
                 --from FOLDER --at {name}', or abort it with --give-up"
            ));
        }
    };
    for node in &topology.nodes {
        let needed = backup.memory_bytes / u64::from(SLOT_COUNT) * u64::from(node.slots.len());
        if (1..needed).contains(&node.memory_max_bytes) {
            return Err(failed!(
                "node {} would hold about {}, but its limit is {}. Raise its --max-memory, or add \
                 nodes and shards; nothing is restored",
                node.id,
                amount(needed),
                amount(node.memory_max_bytes)
            ));
        }
    }
    Ok(goes_on)
}

/// Checks all files, and gives the libraries of the newest backup.
fn read_all(folder: &Folder, chain: &[&Backup], readers: usize) -> Result<Libraries> {
    check_all(folder, chain, readers)?;
    let (file, mut libraries) = (
        folder.open(chain[0], &chain[0].functions)?,
        Libraries::default(),
    );
    let mut reader = file.reader()?;
    while let Some(Item::Functions(source)) = reader.item()? {
        libraries.add(source);
    }
    Ok(libraries)
}

/// Closes an empty cluster to its clients.
fn close(nodes: &mut Nodes<'_>, backup: &Backup) -> Result<()> {
    let name = backup.name().into_bytes();
    let catalog = nodes.put_rows(&[[RESTORING_ROW.to_vec(), Vec::new(), name.clone()]])?;
    if catalog
        .rows()
        .get(RESTORING_ROW)
        .is_none_or(|row| *row != name)
    {
        return Err("another restore has just begun".into());
    }
    sleep(SPREAD);
    if has_keys(nodes)? {
        open(nodes, &[])?;
        return Err(IN_USE.into());
    }
    Ok(())
}

/// Has the shards count sessions from a number that no earlier cluster has reached, and refuse lower ones.
pub(crate) fn end_sessions(nodes: &mut Nodes<'_>, moment_ms: u64) -> Result<()> {
    let by_clock = (now_ms() as u64).max(moment_ms) / MS_PER_SESSION;
    let first = |catalog: &Catalog| by_clock.max(catalog.first_session()).to_string().into();
    let catalog = nodes.change_row(FIRST_SESSION_ROW, first)?;
    nodes.install(&catalog)
}

/// Removes the large collections that an interrupted restore had begun.
fn remove_unfinished(cluster: &mut Cluster<'_>) -> Result<()> {
    for database in 0..DATABASES {
        cluster.target.select(database);
        if cluster.count()? == 0 {
            continue;
        }
        for pattern in unfinished_patterns() {
            each_page(cluster, &pattern, |cluster, names| {
                names
                    .iter()
                    .try_for_each(|name| cluster.runtime.block_on(cluster.target.abandon(name)))
            })?;
        }
    }
    Ok(())
}

/// Lets clients in again, with these users and settings.
fn open(nodes: &mut Nodes<'_>, rows: &[(Vec<u8>, Vec<u8>)]) -> Result<()> {
    let mut catalog = nodes.put_rows(&[])?;
    while catalog.rows().contains_key(RESTORING_ROW) {
        let rows = rows.iter().filter(|(name, _)| name != RESTORING_ROW);
        let rows = rows
            .map(|(name, value)| (&name[..], &value[..]))
            .chain([(RESTORING_ROW, &[][..])]);
        let present = |name: &[u8]| {
            catalog
                .rows()
                .get(name)
                .map_or(Vec::new(), |value| value.to_vec())
        };
        let changes: Vec<_> = rows
            .map(|(name, value)| [name.to_vec(), present(name), value.to_vec()])
            .collect();
        catalog = nodes.put_rows(&changes)?;
    }
    if catalog.has_indexes() {
        // Clients may have written by now, so a failure must not undo the restore. A search repairs the
        // shards.
        _ = nodes.install(&catalog);
    }
    sleep(SPREAD);
    Ok(())
}

/// Ends an interrupted restore and leaves the cluster empty. Gives the name of that restore's backup.
pub fn give_up(connector: &Connector) -> Result<String> {
    let runtime = Runtime::new()?;
    let (mut nodes, _) = Nodes::find(&runtime, connector)?;
    nodes.call(RESTORER);
    let name = unfinished(&mut nodes)?.ok_or("no restore is under way; nothing was done")?;
    roll_back(&mut nodes).map(|()| name)
}

/// Removes all keys, and lets clients in again.
fn roll_back(nodes: &mut Nodes<'_>) -> Result<()> {
    nodes.cover(&[b"KVORUM.SLOTS", b"FLUSH"])?;
    // Only some shards may have ended the sessions; they would refuse the new tokens of the others.
    let catalog = nodes.put_rows(&[])?;
    nodes.install(&catalog)?;
    open(nodes, &[])
}
