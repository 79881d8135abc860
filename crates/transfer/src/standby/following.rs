//! The operator's commands that begin, pause, resume and cancel the following of a source.
//!
//! Each can be run again after an interruption. None deletes a key that the cluster had: the follower does,
//! once it has checked the base. Until then [`cancel`] gives those keys back.

use std::path::{Path, PathBuf};

use kvorum_base::name::DATABASES;
use kvorum_client::Runtime;
use kvorum_kv::Catalog;
use kvorum_kv::catalog::{CLOSED_ROW, STANDBY_ROW, STANDBY_WRITER};
use kvorum_kv::ranges::is_among;

use super::checkpoint::{Checkpoint, own_database};
use super::copy::Access;
use super::fence::stop_promotion;
use super::losses::{Loss, Side, choices};
use super::source::{await_current, check_whole};
use super::switch::{
    NO_STANDBY, close, fit_catalog, load_functions, open, opening_database, take_over,
};
use crate::backup::location::Location;
use crate::backup::restore::{count_keys, end_sessions, has_keys};
use crate::backup::{Backup, Folder};
use crate::error::{Error, Result, failed};
use crate::journal::archive::Archive;
use crate::journal::batch::{Definitions, Header};
use crate::journal::history::{Row, note_takeover};
use crate::moment::nodes::Nodes;
use crate::topology::Connector;
use crate::units::now_ms;

const HAS_KEYS: &str =
    "the cluster has keys, so nothing was done. Add --replace to delete them for the copy";
const OTHER_SOURCE: &str =
    "this standby has a copy of another cluster. Add --replace to delete that copy";
const UNFINISHED: &str = "'kvorum ctl standby follow' has not ended: run it again first";
const MAY_BE_PROMOTED: &str = "nothing was done: if a standby was promoted meanwhile, two clusters would \
    take writes. Name each standby with --standby HOST:PORT, so that it can be asked. If there is none, or \
    you keep all clients away from it, add --allow-split-brain";
const SERVED_ELSEWHERE: &str = "nothing was done: another cluster may have taken over this cluster's keys, \
    and then both would take writes. If none has, or you keep all clients away from it, add \
    --allow-split-brain";
/// The value of the row that closes a cluster, while `cancel` ends its time as a standby.
const CANCELLING: &[u8] = b"cancelling";
/// The value of the row that closes a cluster, when it becomes a standby.
const FOLLOWING: &[u8] = b"standby";

/// The message for an old checkpoint that is paused to avoid data loss. It lists the operator's choices.
pub(super) const RECOVERED: &str = "the source was recovered from a lost majority, so the standby may have \
    writes that the source has lost. To keep them, run 'kvorum ctl standby promote'. To discard them, run \
    'kvorum ctl standby resume --i-accept-loss'";

pub struct Options<'a> {
    /// The backup location of the journal.
    pub from: &'a Path,
    /// The id of the source, if the location has several clusters.
    pub of_cluster: Option<&'a str>,
    /// True to allow a cluster that has keys. The copy of the source then replaces them.
    pub replaces: bool,
    /// True to replace the cluster's keys even if the source has stopped writing its journal.
    pub allows_stopped: bool,
    /// True to replace the cluster's keys even if the source's data is older, or the source is empty.
    pub accepts_loss: bool,
}

/// The result of `ctl standby follow` or `resume`.
pub struct Ordered {
    /// The id of this command, which appears in [`Status::order`](super::Status::order) once it takes effect.
    pub order: u32,
    /// The time of the last entry in the source's journal, in Unix milliseconds, if it is known.
    pub moment_ms: Option<u64>,
    /// Why the standby begins paused, if it does.
    pub pause: Option<String>,
}

/// Makes the cluster a standby of the journal in a backup location.
pub fn follow(connector: &Connector, options: &Options<'_>) -> Result<Ordered> {
    let (runtime, replaces) = (Runtime::new()?, options.replaces);
    let mut folder = Folder::read(options.from)?.choose_cluster(options.of_cluster, None)?;
    let mut access = Access::connect(&runtime, connector)?;
    let first = Archive::newest_base(&folder)?.clone();
    let read = || Folder::read(options.from)?.choose_cluster(Some(first.cluster_name()), None);
    let source = &first.cluster;
    if *source == access.topology.cluster {
        return Err("this is the cluster's own journal: name the standby with --cluster".into());
    }
    let catalog = fit_catalog(&mut access.nodes)?;
    let found = checkpoint_of(&mut access, &catalog)?;
    let has_copy = found.as_ref().and_then(Checkpoint::reachable).is_some();
    let deletes = match &found {
        Some(found) => found.has_old_keys || has_copy && replaces,
        None => has_keys(&mut access.nodes)?,
    };
    if deletes && !replaces {
        return Err(HAS_KEYS.into());
    } else if replaces || !has_copy {
        folder = await_current(read, deletes && !options.allows_stopped)?;
    }
    let base = Archive::newest_base(&folder)?;
    let last = Archive::of(&folder, base).last_mark()?;
    let mut pause = None;
    if deletes {
        check_whole(&folder, base, last.as_ref())?;
    }
    if let Some(last) = last.as_ref().filter(|_| deletes && !options.accepts_loss) {
        pause = check_replacement(&mut access, &catalog, &folder, base, last)?;
    }
    let now = fit_catalog(&mut access.nodes)?;
    if now.rows().get(CLOSED_ROW) != catalog.rows().get(CLOSED_ROW) {
        return Err("another command has changed the cluster meanwhile: try again".into());
    }
    let database = become_standby(&mut access, &now, last.as_ref(), replaces, deletes)?;
    let from = absolute(&folder.location, options.from)?;
    take_over(&mut access, database, &|_| Ok(()), |mut copy| {
        let (is_new, before) = (copy.ledger.current.is_none(), copy.checkpoint());
        if before.reachable().is_some() && before.source != *source {
            return Err(OTHER_SOURCE.into());
        }
        copy.update(|next| {
            (next.from, next.source) = (from.to_string_lossy().into(), source.clone());
            next.has_old_keys |= is_new && deletes;
            if next.reachable().is_none() {
                next.recoveries = Vec::from_iter(last.as_ref().and_then(|last| last.recovery));
                (next.is_paused, next.new_recovery, next.loss) = (false, None, None);
                if let Some((last, loss)) = last.as_ref().zip(pause.clone()) {
                    next.pause_before(last, loss);
                }
            }
            (next.order, next.is_resting) = (next.stamp as u32, next.is_paused);
        })?;
        Ok(Ordered {
            order: copy.checkpoint().order,
            moment_ms: last.as_ref().map(|last| last.moment_ms),
            pause: pause.clone(),
        })
    })
}

/// Returns a location's name in a form that all nodes can use, whatever their working directories.
fn absolute(location: &Location, given: &Path) -> Result<PathBuf> {
    match location {
        Location::Disk(path) => {
            std::path::absolute(path).map_err(|error| Error::Read(path.clone(), error))
        }
        Location::Store { .. } => Ok(given.to_owned()),
    }
}

/// Fails if following this journal would replace the cluster's data with older data. If the source is only
/// empty, the standby will start paused, and this returns the message that says why.
fn check_replacement(
    access: &mut Access<'_>,
    catalog: &Catalog,
    folder: &Folder,
    base: &Backup,
    last: &Header,
) -> Result<Option<String>> {
    let (id, own_id) = (base.cluster.as_deref(), access.topology.cluster.clone());
    let number = base.journal.map_or(last.id.number, |batch| batch.number);
    let theirs = Archive::of(folder, base).batch(number)?.header.history();
    let (mut ours, mut found) = (Row::of(catalog).history, Checkpoint::default());
    let keys = match own_database(catalog) {
        None => count_keys(&mut access.nodes)?,
        Some(database) => {
            let mut copy = access.open(database, &|_| Ok(()))?;
            found = copy.checkpoint();
            if found.reachable().is_some() {
                ours = copy.definitions()?.history;
            }
            copy.count_keys()?
        }
    };
    let copied = found.reachable();
    let here = Side {
        cluster: copied.map_or(own_id.as_deref(), |_| found.source.as_deref()),
        moment_ms: copied.map_or(now_ms() as u64, |at| at.moment_ms),
        keys,
    };
    let is_recovered =
        |recovery| !found.recoveries.is_empty() && !found.recoveries.contains(&recovery);
    let loss = match copied.filter(|_| found.source.as_deref() == id) {
        _ if keys == 0 => return Ok(None),
        Some(_) if last.recovery.is_some_and(is_recovered) => Loss::Recovered,
        Some(at) if theirs.has_lost(at.stamp_ms) || last.moment_ms < at.moment_ms => Loss::PutBack,
        // Refuse to follow a cluster from which this one took over, unless it has been promoted again since.
        // Old journals record no promotions, so refuse those only while closed to clients.
        None if ours.has_left_behind(id, &theirs)
            && (last.stamp_ms > 0 || last.closed.is_some()) =>
        {
            Loss::LeftBehind
        }
        _ if last.keys == 0 => {
            return Ok(Some(choices(
                &Loss::Empty.between(&here, &Side::of(id, last)),
                "cancel",
            )));
        }
        _ => return Ok(None),
    };
    let text = loss.between(&here, &Side::of(id, last));
    Err(failed!(
        "nothing was done: {text}. To replace the keys here all the same, add --i-accept-loss"
    ))
}

/// Pauses the standby. Returns the time of the source's data that it has, in Unix milliseconds.
pub fn pause(connector: &Connector) -> Result<Option<u64>> {
    let paused = change_checkpoint(connector, |_| Ok(()), Checkpoint::pause)?;
    Ok(paused.reachable().map(|position| position.moment_ms))
}

/// Resumes a paused standby. If it has paused itself to avoid losing data, that needs `accepts_loss`.
pub fn resume(connector: &Connector, accepts_loss: bool) -> Result<Ordered> {
    let check = |found: &Checkpoint| match found.new_recovery {
        Some(_) if !accepts_loss => {
            Err(found.loss.as_deref().unwrap_or(RECOVERED).to_owned().into())
        }
        _ => Ok(()),
    };
    let resumed = change_checkpoint(connector, check, |next| {
        if let Some(recovery) = next.new_recovery.take() {
            next.recoveries.push(recovery);
            (next.loss, next.given_up) = (None, next.applied.map(|at| at.batch));
        }
        if std::mem::take(&mut next.is_paused) {
            (next.order, next.is_resting) = (next.stamp as u32, false);
        }
    })?;
    Ok(Ordered {
        order: resumed.order,
        moment_ms: None,
        pause: None,
    })
}

/// Reopens a cluster to clients. It is either a source that was closed for a switchover, or a standby whose
/// first copy is incomplete. Such a standby keeps its old keys if the copy has not begun, and is emptied
/// otherwise. Returns true if the cluster has keys.
///
/// Unless `is_forced`, it fails if another cluster may serve the same keys. A source asks its `standbys`.
pub fn cancel(connector: &Connector, standbys: &[Connector], is_forced: bool) -> Result<bool> {
    let runtime = Runtime::new()?;
    let (mut nodes, topology) = Nodes::find(&runtime, connector)?;
    nodes.call(STANDBY_WRITER);
    let catalog = nodes.put_rows(&[])?;
    // Only a cluster that has written a journal can have a standby.
    let has_journal = Row::of(&catalog).stamp_ms > 0;
    let is_source = |row: &[u8]| ![CANCELLING, FOLLOWING].contains(&row);
    if let Some(database) = own_database(&catalog).or(opening_database(&catalog)) {
        let mut access = Access::connect(&runtime, connector)?;
        take_over(&mut access, database, &|_| Ok(()), |mut copy| {
            let Some(found) = copy.ledger.current.clone() else {
                return Ok(());
            };
            if found.reachable().is_some() {
                let advice = "the standby has a whole copy: 'kvorum ctl standby promote' opens it";
                return Err(advice.into());
            } else if found.has_old_keys
                && (has_journal || found.old_source.is_some())
                && !is_forced
            {
                return Err(SERVED_ELSEWHERE.into());
            }
            copy.update(|next| next.is_resting = true)?;
            if !found.has_old_keys {
                copy.wipe()?;
            } else if copy.definitions()? != Definitions::default() {
                // The cluster keeps its copy of an earlier source. Ready it for clients, like `promote`.
                load_functions(&mut copy)?;
                end_sessions(copy.nodes, 0)?;
                let history = copy.definitions()?.history;
                note_takeover(copy.nodes, found.old_source.as_deref(), &history)?;
            }
            copy.end()
        })?;
        // Keep the cluster closed. Avoid the value `opening`, which marks an interrupted promotion.
        let rows = [(CLOSED_ROW, CANCELLING), (STANDBY_ROW, b"")];
        let catalog = nodes.put_rows(&[])?;
        nodes.set_rows(&catalog, &rows)?;
    } else if !is_forced && (catalog.rows().get(CLOSED_ROW)).is_some_and(|row| is_source(row)) {
        if standbys.is_empty() && has_journal {
            return Err(MAY_BE_PROMOTED.into());
        }
        let id = topology.cluster.as_deref();
        let ask = || standbys.iter().try_for_each(|one| stop_promotion(one, id));
        let refusal = |why| {
            failed!(
                "the cluster stays closed: {why}. To open it all the same, add --allow-split-brain"
            )
        };
        ask().map_err(refusal)?;
        open(&mut nodes)?;
        ask().or_else(|why| close(connector).and(Err(refusal(why))))?;
        return has_keys(&mut nodes);
    }
    open(&mut nodes)?;
    has_keys(&mut nodes)
}

fn checkpoint_of(access: &mut Access<'_>, catalog: &Catalog) -> Result<Option<Checkpoint>> {
    match own_database(catalog) {
        Some(database) => Ok(access.open(database, &|_| Ok(()))?.ledger.current),
        None => Ok(None),
    }
}

/// Makes the cluster a standby, closed to clients. With `replaces`, it forgets any previous source. `deletes`
/// says that it may have keys to delete. Returns the database that will hold the checkpoint.
fn become_standby(
    access: &mut Access<'_>,
    catalog: &Catalog,
    last: Option<&Header>,
    replaces: bool,
    deletes: bool,
) -> Result<u8> {
    let ordered = last.map_or(0, |last| last.ordered);
    // Do not store the checkpoint in a database that has yet to become range-partitioned: only an empty
    // database can make that switch.
    let stays =
        |number: &u8| !is_among(ordered, *number) || access.topology.ordered.contains(number);
    let earlier = own_database(catalog).or(opening_database(catalog));
    let database = (earlier
        .filter(|_| !replaces)
        .or((0..DATABASES).rfind(stays)))
    .ok_or("all databases of the source are ordered: order database 15 of this cluster first")?;
    if let Some(earlier) = earlier.filter(|_| replaces) {
        take_over(access, earlier, &|_| Ok(()), |mut copy| {
            if earlier != database || copy.ledger.current.is_none() {
                return copy.end();
            }
            copy.update(|next| {
                if next.applied.is_some() && next.work.is_none() {
                    (next.has_old_keys, next.old_source) = (true, next.source.clone());
                }
                (next.applied, next.work, next.is_resting) = (None, None, true);
            })
        })?;
    }
    let rows = [
        (CLOSED_ROW, FOLLOWING),
        (STANDBY_ROW, &database.to_string().into_bytes()),
    ];
    if !catalog.is_closed() {
        access.nodes.set_rows(catalog, &rows[..1])?;
    }
    let closed = access.nodes.put_rows(&[])?;
    if !catalog.is_closed() && !deletes && has_keys(&mut access.nodes)? {
        let why = "a client has written to the cluster meanwhile, so nothing was done";
        return open(&mut access.nodes).and(Err(why.into()));
    }
    access.nodes.set_rows(&closed, &rows).map(|()| database)
}

/// Changes the checkpoint of a standby unless `check` refuses, and returns the new one.
fn change_checkpoint(
    connector: &Connector,
    check: impl Fn(&Checkpoint) -> Result<()>,
    change: impl Fn(&mut Checkpoint),
) -> Result<Checkpoint> {
    let runtime = Runtime::new()?;
    let mut access = Access::connect(&runtime, connector)?;
    let database = own_database(&access.nodes.put_rows(&[])?).ok_or(NO_STANDBY)?;
    take_over(&mut access, database, &|_| Ok(()), |mut copy| {
        check(copy.ledger.current.as_ref().ok_or(UNFINISHED)?)?;
        copy.update(&change).map(|()| copy.checkpoint())
    })
}
