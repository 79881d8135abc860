//! Writes the keys of a backup into a cluster, as an import of its files would.
//!
//! 1. The checksums of all files are verified, so a damaged backup changes nothing. A journal is
//!    [replayed](crate::journal::replay) into further files.
//! 2. A row of the catalog closes the cluster to its clients, and names the backup. The command
//!    [claims](claim) that restore. Another row ends all sessions: their replies are in no backup.
//! 3. The files are [loaded](super::load), and the cluster's keys are counted.
//! 4. One change of the catalog brings the users, the settings and the indexes, and removes the first row.
//!
//! So an interrupted restore has left that row. The next one finds it, and writes the keys that are still
//! missing. With `--match` the cluster stays open, and gets only keys and missing indexes.

mod advice;
mod claim;

use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use kvorum_base::name::DATABASES;
use kvorum_base::slot::SLOT_COUNT;
use kvorum_client::Runtime;
use kvorum_kv::catalog::{Catalog, FIRST_SESSION_ROW, RESTORER, RESTORING_ROW};
use kvorum_rdb::Item;

pub use self::advice::advice_after_drop;
use self::advice::check_drop;
use self::claim::{Claim, LOST};
use super::folder::{Backup, Folder};
use super::load::{Expiries, Plan, check_all, load, readers_for};
use super::retention::peaks_before;
use crate::error::{Error, Result, failed};
use crate::file::matches;
use crate::import::Import;
use crate::indexes::restore_missing;
use crate::journal::batch::databases_in;
use crate::journal::history::{History, note_takeover};
use crate::journal::replay::drops::DropFinder;
use crate::journal::replay::{Changes, Replayed, check_age};
use crate::libraries::Libraries;
use crate::moment::nodes::Nodes;
use crate::progress::notice;
use crate::report::Report;
use crate::store::{Cluster, each_page, number};
use crate::target::{TIMEOUT, Target, unfinished_patterns};
use crate::topology::{Connector, Topology};
use crate::units::{amount, now_ms};

/// The time within which a change of the system catalog reaches all nodes and routers.
pub(crate) const SPREAD: Duration = Duration::from_secs(1);

/// A cluster opens at most one client session per this many milliseconds, on average. So the Unix time in
/// milliseconds, divided by this, exceeds the number of every session that any cluster has opened so far.
pub(crate) const MS_PER_SESSION: u64 = 4;

/// The maximum number of attempts to count the restored keys. A count misses keys that are changing slots.
const COUNTS_MAX: u32 = 5;

const ROLLED_BACK: &str = "The backup does not fit, so the restore was undone: the cluster has no keys \
     and serves clients. Raise --max-memory, or add nodes and shards, and run the command again";
const IN_USE: &str = "the cluster has keys, so nothing was restored. Restore into an empty \
     cluster, or add keys to this one with --match";
const CLOSED: &str = "Clients get LOADING errors. Run the same command to resume, or run 'kvorum \
     ctl restore --give-up' to leave the cluster empty";

pub struct Options {
    pub from: PathBuf,
    /// Restore the newest state that is not later than this Unix time in milliseconds; `None` for no limit.
    pub at: Option<u64>,
    /// Only the backups of the cluster with this id count.
    pub of_cluster: Option<String>,
    /// Only keys that match this SCAN pattern are restored, and the cluster keeps serving clients meanwhile.
    pub pattern: Option<String>,
    /// With a pattern: only keys of this database.
    pub database: Option<u8>,
    /// With a pattern: existing keys are overwritten.
    pub replace: bool,
    /// Keys get the time to live that they had at the moment of the backup.
    pub shifts_expiries: bool,
    /// Without a pattern: the restore succeeds even if the cluster has evicted some of the restored keys.
    pub allows_eviction: bool,
}

impl Options {
    pub(crate) fn selects(&self, database: u64, key: &[u8]) -> bool {
        self.database.is_none_or(|only| database == u64::from(only))
            && matches(self.pattern.as_deref().unwrap_or("*").as_bytes(), key)
    }
}

pub struct Restored {
    /// The restored backup's manifest or, for a point in the journal, a synthetic one.
    pub backup: Backup,
    pub report: Report,
    /// The search indexes and aliases that a restore with a pattern has defined.
    pub indexes: Vec<String>,
}

/// A running restore: the state to restore, and the cluster that gets it.
struct Restore<'a> {
    runtime: &'a Runtime,
    connector: &'a Connector,
    plan: Plan<'a>,
}

/// Restores a backup, or a point in time from the journal of changes.
pub fn run(connector: &Connector, options: &Options) -> Result<Restored> {
    let (began, runtime) = (Instant::now(), &Runtime::new()?);
    let (mut nodes, topology) = Nodes::find(runtime, connector)?;
    nodes.call(RESTORER);
    let folder = Folder::read(&options.from)?;
    let folder = &folder.choose_cluster(options.of_cluster.as_deref(), options.at)?;
    let (is_whole, untouched) = (options.pattern.is_none(), |why| {
        format!("{why}. Nothing is restored")
    });
    let last = folder.chain(folder.last(options.at)?)?;
    if is_whole && unfinished(&nodes.put_rows(&[])?)?.is_none() && has_keys(&mut nodes)? {
        return Err(IN_USE.into());
    }
    let (pin, mut drops) = (
        folder.pin(last[0], topology.cluster.as_deref()),
        DropFinder::default(),
    );
    let changes = Changes::read(folder, last[0], options, &mut drops).map_err(untouched)?;
    let chain = &changes.as_ref().map_or(last, |changes| vec![changes.base]);
    let backup = (changes.as_ref()).map_or(chain[0].clone(), |changes| list_after(folder, changes));
    if let (None, Some(every_ms)) = (backup.journal, backup.every_ms) {
        check_age(options, backup.moment_ms, every_ms, None).map_err(untouched)?;
    }
    check_drop(folder, &backup, drops.found, options)?;
    may_begin(&mut nodes, &topology, &backup, is_whole)?;
    let restore = Restore {
        runtime,
        connector,
        plan: Plan {
            options,
            folder,
            chain,
            backup: &backup,
            readers: readers_for(topology.nodes.len()),
        },
    };
    let (libraries, replayed) = restore.read_all(changes).map_err(untouched)?;
    // Check again: reading the files may have taken hours, in which the cluster may have changed.
    let catalog = may_begin(&mut nodes, &topology, &backup, is_whole)?;
    let done = if is_whole {
        let goes_on = catalog.rows().contains_key(RESTORING_ROW);
        close(&mut nodes, &catalog, &backup).and_then(|mut claim| {
            match restore.whole(&mut nodes, &mut claim, goes_on, &libraries, replayed) {
                Ok(report) => Ok((report, Vec::new())),
                Err(why) => Err(after_failure(&mut nodes, &mut claim, &why)),
            }
        })
    } else {
        let done = restore.matching(&mut nodes, replayed);
        done.map_err(|why| failed!("{why}\nRun the same command to resume"))
    };
    match done {
        Ok(_) if is_whole => pin.finish(),
        Ok(_) => {}
        Err(_) => pin.leave(),
    }
    let (mut report, indexes) = done?;
    if !is_whole && indexes.is_empty() {
        check_match(&report, &backup)?;
    }
    report.seconds = began.elapsed().as_secs_f64();
    Ok(Restored {
        backup,
        report,
        indexes,
    })
}

impl Restore<'_> {
    /// Checks all files, and replays the journal. Returns the function libraries and the replayed keys.
    fn read_all(&self, changes: Option<Changes<'_>>) -> Result<(Libraries, Option<Replayed>)> {
        let plan = self.plan;
        check_all(plan.folder, plan.chain, plan.readers)?;
        let Some(changes) = changes else {
            let file = plan.folder.open(plan.chain[0], &plan.chain[0].functions)?;
            let (mut reader, mut libraries) = (file.reader()?, Libraries::default());
            while let Some(Item::Functions(source)) = reader.item()? {
                libraries.add(source);
            }
            return Ok((libraries, None));
        };
        if plan.options.at.is_none() {
            let name = plan.backup.name();
            notice(&format!(
                "the last mark is {name}; to resume after an interruption, add --at {name}"
            ));
        }
        let libraries = changes.definitions.to_libraries();
        Ok((libraries, Some(changes.replay(plan.folder, plan.options)?)))
    }

    /// Fills a cluster that is closed to clients, and reopens it. `goes_on` resumes an interrupted restore.
    fn whole(
        &self,
        nodes: &mut Nodes<'_>,
        claim: &mut Claim,
        goes_on: bool,
        libraries: &Libraries,
        replayed: Option<Replayed>,
    ) -> Result<Report> {
        let (runtime, plan) = (self.runtime, self.plan);
        let (options, backup) = (plan.options, plan.backup);
        let target = order_and_connect(runtime, self.connector, nodes, &backup.ordered)?;
        let mut import = Import::new(target, true, Report::default(), None);
        import.compares_first = goes_on;
        end_sessions(nodes, backup.moment_ms)?;
        if self.connector.topology()?.cluster != backup.cluster {
            note_takeover(nodes, backup.cluster.as_deref(), &History::default())?;
        }
        let expiries = claim.holding(nodes, |may_write| {
            load(plan, &mut import, replayed, may_write)
        })?;
        // Load function libraries last: if the restore is undone, an overwritten one cannot be brought back.
        check_report(&import.report)?;
        runtime.block_on(import.copy_libraries(libraries, false))?;
        check_report(&import.report)?;
        if goes_on {
            remove_unfinished(&mut Cluster {
                runtime,
                target: &mut import.target,
            })?;
        }
        check_count(nodes, &import.report, &expiries, options)?;
        claim.open(nodes, &backup.rows)?;
        Ok(import.report)
    }

    /// Adds the keys that match the pattern to a cluster in use. Also returns the indexes that it defined.
    fn matching(
        &self,
        nodes: &mut Nodes<'_>,
        replayed: Option<Replayed>,
    ) -> Result<(Report, Vec<String>)> {
        let (runtime, plan) = (self.runtime, self.plan);
        let (options, backup) = (plan.options, plan.backup);
        let target = order_and_connect(runtime, self.connector, nodes, &[])?;
        let mut import = Import::new(target, options.replace, Report::default(), None);
        import.compares_first = true;
        load(plan, &mut import, replayed, &|| Ok(()))?;
        let report = import.report;
        check_report(&report)?;
        Ok((report, restore_missing(nodes, &backup.rows, options)?))
    }
}

/// Fails if no key of the backup has matched the pattern.
fn check_match(report: &Report, backup: &Backup) -> Result<()> {
    match report.copied + report.same + report.ended == 0 && report.kept.is_empty() {
        true => Err(failed!(
            "backup {} has no key that matches, so nothing is restored. Check the pattern, or give an \
             earlier --at",
            backup.name()
        )),
        false => Ok(()),
    }
}

fn check_report(report: &Report) -> Result<()> {
    let complaint = report.complaint(true, false);
    complaint.map_or(Ok(()), |complaint| Err(failed!("{report}{complaint}")))
}

/// Fails if the cluster lacks restored keys: with an eviction policy, a full node drops keys silently.
fn check_count(
    nodes: &mut Nodes<'_>,
    report: &Report,
    expiries: &Expiries,
    options: &Options,
) -> Result<()> {
    let (written, mut found) = (report.copied + report.same, 0);
    for _ in 0..COUNTS_MAX {
        found = count_keys(nodes)?;
        if found + expiries.maybe_passed() + report.hashes_with_ends >= written {
            return Ok(());
        }
        sleep(SPREAD);
    }
    let lack = format!("the cluster has only {found} of the {written} keys that were restored");
    if options.allows_eviction {
        notice(&format!("warning: {lack}"));
        return Ok(());
    }
    Err(failed!(
        "{lack}. If it has evicted them, raise --max-memory, add nodes and shards, or accept the loss with \
         --allow-eviction. Otherwise compare the clocks of this machine and the nodes"
    ))
}

/// Makes the databases in `ordered` keep their keys in order, and connects to the cluster for writing.
fn order_and_connect(
    runtime: &Runtime,
    connector: &Connector,
    nodes: &mut Nodes<'_>,
    ordered: &[u8],
) -> Result<Target> {
    for database in ordered {
        let database = database.to_string();
        nodes.query_primary(&[b"KVORUM.RANGES", b"ORDER", database.as_bytes()], TIMEOUT)?;
    }
    let mut target = runtime.block_on(Target::connect(&nodes.addresses, &connector.login))?;
    target.call(RESTORER);
    for database in ordered {
        // Tell this client directly that the database is range-partitioned: its node may not know yet.
        (target.ordered, target.is_node) = (target.ordered | 1 << database, false);
    }
    Ok(target)
}

/// Returns a backup manifest that describes the data after the journal's `changes` are applied.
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

/// Adds advice to a restore's error. If memory ran out, also undoes the restore, as a retry would fail too.
fn after_failure(nodes: &mut Nodes<'_>, claim: &mut Claim, why: &Error) -> Error {
    match why {
        _ if claim.is_lost(nodes).is_ok_and(|is_lost| is_lost) => LOST.into(),
        Error::OutOfMemory(_) if roll_back(nodes, claim).is_ok() => failed!("{why}\n{ROLLED_BACK}"),
        _ => failed!("{why}\n{CLOSED}"),
    }
}

/// Returns the backup whose restore has not ended, if there is one.
fn unfinished(catalog: &Catalog) -> Result<Option<String>> {
    if catalog.is_closed() {
        return Err("the cluster is a standby, or closed: see 'kvorum ctl standby status'".into());
    }
    let row = catalog.rows().get(RESTORING_ROW);
    Ok(row.map(|name| String::from_utf8_lossy(name).into_owned()))
}

pub(crate) fn has_keys(nodes: &mut Nodes<'_>) -> Result<bool> {
    Ok(count_keys(nodes)? > 0)
}

pub(crate) fn count_keys(nodes: &mut Nodes<'_>) -> Result<u64> {
    let shards = nodes.cover(&[b"KVORUM.SLOTS", b"COUNT"])?;
    shards.iter().map(|shard| number(&shard.result)).sum()
}

/// Refuses a cluster that cannot take the backup. Returns the system catalog as it was read for this check.
fn may_begin(
    nodes: &mut Nodes<'_>,
    topology: &Topology,
    backup: &Backup,
    is_whole: bool,
) -> Result<Catalog> {
    let catalog = nodes.put_rows(&[])?;
    match unfinished(&catalog)? {
        None if !is_whole => return Ok(catalog),
        None if has_keys(nodes)? => return Err(IN_USE.into()),
        Some(name) if !is_whole || name != backup.name() => {
            return Err(failed!(
                "the restore of backup {name} has not ended. Resume it with 'kvorum ctl restore \
                 --from FOLDER --at {name}', or abort it with --give-up"
            ));
        }
        _ => {}
    }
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
    Ok(catalog)
}

/// Closes an empty cluster to its clients, or takes over the restore that has closed it.
fn close(nodes: &mut Nodes<'_>, seen: &Catalog, backup: &Backup) -> Result<Claim> {
    let mut claim = Claim::take(nodes, seen, &backup.name())?;
    let still_closed = |why| failed!("{why}\n{CLOSED}");
    if !claim.owns_keys() && has_keys(nodes).map_err(still_closed)? {
        claim.open(nodes, &[])?;
        return Err(IN_USE.into());
    }
    let begun = claim.begin_writing(nodes);
    begun.map_err(|why| after_failure(nodes, &mut claim, &why))?;
    Ok(claim)
}

/// Invalidates all exactly-once client sessions. The shards then number new sessions above any that an
/// earlier cluster can have issued, and refuse lower numbers.
pub(crate) fn end_sessions(nodes: &mut Nodes<'_>, moment_ms: u64) -> Result<()> {
    let by_clock = (now_ms() as u64).max(moment_ms) / MS_PER_SESSION;
    let first = |catalog: &Catalog| by_clock.max(catalog.first_session()).to_string().into();
    let catalog = nodes.change_row(FIRST_SESSION_ROW, first)?;
    nodes.install(&catalog)
}

/// Removes the half-written large collections of an interrupted restore.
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

/// Ends an interrupted restore and removes its keys. Returns the name of its backup, and the number of keys
/// that stay: those that clients wrote before the restore had closed the cluster.
pub fn give_up(connector: &Connector) -> Result<(String, u64)> {
    let runtime = Runtime::new()?;
    let (mut nodes, _) = Nodes::find(&runtime, connector)?;
    nodes.call(RESTORER);
    let catalog = nodes.put_rows(&[])?;
    let name = unfinished(&catalog)?.ok_or("no restore is under way; nothing was done")?;
    let mut claim = Claim::take(&mut nodes, &catalog, &name)?;
    Ok((name, roll_back(&mut nodes, &mut claim)?))
}

/// Removes the restored keys, and lets clients in again. Returns the number of keys that stay.
fn roll_back(nodes: &mut Nodes<'_>, claim: &mut Claim) -> Result<u64> {
    if claim.is_lost(nodes)? {
        return Err(LOST.into());
    } else if claim.owns_keys() {
        nodes.cover(&[b"KVORUM.SLOTS", b"FLUSH"])?;
    }
    // The restore raises the lowest valid client session number, but may have done so on only some shards.
    // Those would refuse the sessions that the others open. So send all shards the current metadata, which
    // includes that number.
    let catalog = nodes.put_rows(&[])?;
    nodes.install(&catalog)?;
    let keys = count_keys(nodes)?;
    claim.open(nodes, &[]).map(|()| keys)
}
