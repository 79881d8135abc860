//! The operator's commands for a switch: they close a source, and promote its standby.
//!
//! Each can be run again after an interruption. A promotion needs neither the source nor its journal:
//!
//! 1. `ctl` lets the follower read what it can, and checks that the source [takes no writes](super::fence).
//!    Then it takes the checkpoint over.
//! 2. It applies a batch that is completely staged, loads the functions, and ends all sessions.
//! 3. Expiry resumes in all shards, while they are still closed. No loan sees the two rules mixed.
//! 4. The checkpoint is removed, and the shards open.

use std::cell::RefCell;
use std::thread::sleep;
use std::time::{Duration, Instant};

use kvorum_client::{Request, Runtime};
use kvorum_kv::Catalog;
use kvorum_kv::catalog::{CLOSED_ROW, RESTORING_ROW, STANDBY_ROW, STANDBY_WRITER};
use serde::Serialize;

use super::Status;
use super::checkpoint::{Checkpoint, own_database};
use super::copy::{Access, DataCopy, Observer};
use super::fence::Watch;
use crate::backup::restore::{SPREAD, end_sessions};
use crate::error::{Error, Result, failed};
use crate::journal::history::note_takeover;
use crate::moment::nodes::Nodes;
use crate::progress::notice;
use crate::store::{Store, parsed};
use crate::topology::Connector;
use crate::units::now_ms;

/// During a promotion's last steps, the metadata entry that keeps clients out (`CLOSED_ROW`) holds this
/// prefix, followed by the number of the database that has the standby's checkpoint.
const OPENING: &[u8] = b"opening ";
/// How long a promotion waits for a standby that makes no progress in applying the journal.
const STALL: Duration = Duration::from_secs(10);
/// A promotion stops waiting for the standby to catch up once applying the journal has failed this often.
const FAILURES_MAX: u32 = 8;
/// The tolerated clock skew. If the source's clock is further ahead, a promotion does not trust the journal's
/// timestamps to show that the standby has caught up.
const CLOCK_SKEW_MS: u64 = 1000;
const POLL: Duration = Duration::from_millis(100);
const NOTICE_PAUSE: Duration = Duration::from_secs(5);

pub(super) const NO_STANDBY: &str = "this cluster is not a standby: name one with --cluster";
const PAUSED: &str = "the standby is paused, so it was not promoted. Run 'kvorum ctl standby resume' first, \
    or promote without --planned to keep its present data";
const NO_BASE: &str = "the standby has no whole copy yet, so it was not promoted. See 'kvorum ctl standby \
    status'; 'kvorum ctl standby cancel' opens it without the copy";
const NOT_CLOSED: &str = "the standby has not reached the last mark of a closed source, so it was not \
    promoted. Run 'kvorum ctl standby close' at the source and keep that running. See \
    'kvorum ctl standby status' here";
const FLAWED: &str = "a command of the journal has failed here, so the standby was not promoted. See \
    'kvorum ctl standby status'. Run 'cancel' at the source and 'follow --replace' here, or promote \
    without --planned";

const CHANGED: &str = "another command has changed the standby or reopened its source meanwhile, so the \
    standby was not promoted. See 'kvorum ctl standby status' at both clusters";

/// What a promotion requires of the source.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Promotion {
    /// The source is closed, and the standby has all its writes.
    Planned,
    /// The source is closed or silent.
    Unplanned,
    /// The source may still take writes.
    Forced,
}

#[derive(Serialize)]
pub struct Promoted {
    /// The time of the source's state that the promoted cluster now holds, in Unix milliseconds.
    pub moment_ms: u64,
    /// True if no write was lost: the source had stopped serving clients, and all its writes were applied.
    pub is_complete: bool,
    /// A command from the source's journal that failed on this cluster, so that its data may differ.
    pub flaw: Option<String>,
    /// Which nodes have too little memory for the data, and so evict keys or refuse writes.
    pub memory_shortage: Option<String>,
}

/// Closes a standby's source cluster to clients. Returns a random token, which will appear in the source's
/// journal once the closing has taken effect.
pub fn close(connector: &Connector) -> Result<String> {
    let runtime = Runtime::new()?;
    let (mut nodes, _) = Nodes::find(&runtime, connector)?;
    nodes.call(STANDBY_WRITER);
    let catalog = fit_catalog(&mut nodes)?;
    if catalog.is_standby() || opening_database(&catalog).is_some() {
        return Err("this cluster is the standby: name its source with --cluster".into());
    }
    let row = random_row();
    nodes
        .set_rows(&catalog, &[(CLOSED_ROW, row.as_bytes())])
        .map(|()| row)
}

/// Promotes a standby: opens it to clients with the newest data available. `look` fetches the standby's
/// status, and `find_shortage` checks the nodes' memory. Returns `None` if it only completed an interrupted
/// promotion.
pub fn promote(
    connector: &Connector,
    promotion: Promotion,
    look: &dyn Fn() -> Option<Status>,
    find_shortage: &dyn Fn() -> Result<Option<String>, String>,
) -> Result<Option<Promoted>> {
    let runtime = Runtime::new()?;
    let mut access = Access::connect(&runtime, connector)?;
    let catalog = access.nodes.put_rows(&[])?;
    if let Some(database) = opening_database(&catalog) {
        return leave_standby(&mut access, database).map(|()| None);
    }
    let Some(database) = own_database(&catalog) else {
        if !catalog.is_closed() {
            // Finish reopening the cluster: an interrupted promotion may not have reached every shard.
            open(&mut access.nodes)?;
        }
        return Err(NO_STANDBY.into());
    };
    let found = access.open(database, &|_| Ok(()))?.checkpoint();
    let every_ms = found.reachable().ok_or(NO_BASE)?.every_ms;
    let is_planned = promotion == Promotion::Planned;
    if found.is_paused && is_planned {
        return Err(PAUSED.into());
    } else if found.is_resting && !found.is_paused {
        // An interrupted promotion stopped the replication. Resume it: the source may have new writes.
        take_over(&mut access, database, &|_| Ok(()), |mut copy| {
            copy.update(|next| next.is_resting = next.is_paused)
        })?;
    }
    let watch = (promotion == Promotion::Unplanned).then(|| Watch::start(&found, every_ms));
    let (status, has_all) = match found.is_paused {
        true => (Status::default(), false),
        false => await_follower(look),
    };
    if let Some(watch) = watch.filter(|_| !has_all) {
        watch.refuse_open_source(look)?;
    }
    let told = RefCell::new(Instant::now());
    let observer = |now: &Checkpoint| {
        if let Some(work) = now.work.filter(|_| is_due(&mut told.borrow_mut())) {
            notice(&format!(
                "applied {} of {} parts of the last batch",
                work.next.0, now.staged
            ));
        }
        Ok(())
    };
    let promoted = take_over(&mut access, database, &observer, |mut copy| {
        if copy.checkpoint().order != found.order {
            return Err(CHANGED.into());
        }
        let promoted = take_copy(&mut copy, is_planned, has_all, find_shortage)?;
        Ok(Promoted {
            moment_ms: promoted.moment_ms.max(status.moment_ms.unwrap_or(0)),
            ..promoted
        })
    })?;
    leave_standby(&mut access, database).map(|()| Some(promoted))
}

/// Stops following the source, and finishes any half-applied update. Fails instead if the promotion is
/// planned and would lose a write.
fn take_copy(
    copy: &mut DataCopy<'_, '_>,
    is_planned: bool,
    has_all: bool,
    find_shortage: &dyn Fn() -> Result<Option<String>, String>,
) -> Result<Promoted> {
    let found = copy.checkpoint();
    let position = found.reachable().ok_or(NO_BASE)?;
    let is_whole = has_all && position.is_closed && found.flaw.is_none();
    if is_planned && !is_whole {
        let why = if found.is_paused { PAUSED } else { NOT_CLOSED };
        return Err(found.flaw.map_or(why, |_| FLAWED).into());
    } else if is_planned && let Some(shortage) = find_shortage()? {
        return Err(failed!(
            "the standby was not promoted, since it would evict keys or refuse writes: {shortage}. Raise \
             the limit with CONFIG SET maxmemory, or add nodes and shards. If eviction is wanted, promote \
             without --planned. 'cancel' at the source calls the switch off"
        ));
    }
    copy.update(|next| next.is_resting = true)?;
    copy.finish()?;
    load_functions(copy)?;
    end_sessions(copy.nodes, position.moment_ms)?;
    let history = copy.definitions()?.history;
    note_takeover(copy.nodes, found.source.as_deref(), &history)?;
    let checked = if is_planned {
        Ok(None)
    } else {
        find_shortage()
    };
    if let Err(why) = &checked {
        notice(&format!(
            "warning: it is not checked that the data fits the memory: {why}"
        ));
    }
    Ok(Promoted {
        moment_ms: position.moment_ms,
        is_complete: is_whole && checked == Ok(None),
        flaw: copy.checkpoint().flaw,
        memory_shortage: checked.unwrap_or_default(),
    })
}

/// Waits while the standby makes progress. Returns its status, and whether it has all of the source's writes.
///
/// A last journal entry that shows the source as closed does not prove that: the source may have reopened
/// while it could not write the journal. So two further such entries must arrive. The first may be an old one
/// that was delayed, but the second is made only after it.
fn await_follower(look: &dyn Fn() -> Option<Status>) -> (Status, bool) {
    let (began_ms, mut last) = (now_ms() as u64, look().unwrap_or_default());
    let (mut progressed, mut told, mut ends, mut failures) = (Instant::now(), Instant::now(), 0, 0);
    let (mut closed_marks, first_waits) = (0, last.waits);
    let is_current = |status: &Status| {
        let is_ahead = status.moment_ms > Some(now_ms() as u64 + CLOCK_SKEW_MS);
        status.moment_ms >= Some(began_ms) && (!is_ahead || status.waits > first_waits + 1)
    };
    // Wait until the standby reports the journal's end twice: the first report may predate this call.
    while last.is_source_closed || ends < 2 && !is_current(&last) {
        if progressed.elapsed() > STALL || failures > FAILURES_MAX {
            let why = last.failure.as_deref().unwrap_or("no progress is reported");
            notice(&format!(
                "warning: the standby may lack the end of the journal: {why}"
            ));
            break;
        } else if is_due(&mut told) {
            notice("the standby is reading the rest of the journal");
        }
        sleep(POLL);
        let Some(status) = look().filter(|status| status.moment_ms >= last.moment_ms) else {
            continue;
        };
        if status.is_paused {
            return (status, false);
        }
        closed_marks = match ends >= 2 && status.is_source_closed {
            true => closed_marks + u32::from(status.moment_ms > last.moment_ms),
            false => 0,
        };
        if closed_marks == 2 {
            return (status, true);
        }
        ends += u32::from(status.ends_reached > last.ends_reached);
        failures += u32::from(status.failures > last.failures);
        if status.steps != last.steps {
            progressed = Instant::now();
        }
        last = status;
    }
    (last, false)
}

fn is_due(told: &mut Instant) -> bool {
    let is_due = told.elapsed() >= NOTICE_PAUSE;
    if is_due {
        *told = Instant::now();
    }
    is_due
}

/// Runs `work` on the standby. Retries if the node that applies the journal changes the checkpoint first.
pub(super) fn take_over<T>(
    access: &mut Access<'_>,
    database: u8,
    observer: Observer<'_>,
    work: impl Fn(DataCopy<'_, '_>) -> Result<T>,
) -> Result<T> {
    loop {
        match work(access.open(database, observer)?) {
            Err(Error::TakenOver) => {}
            done => return done,
        }
        // While a node is busy applying the journal, `kvorum ctl` always loses the race to update the
        // checkpoint. That node stops when the metadata entry `CLOSED_ROW` changes, so give the entry a
        // random value.
        let (catalog, row) = (access.nodes.put_rows(&[])?, random_row());
        if catalog.is_standby() {
            access
                .nodes
                .set_rows(&catalog, &[(CLOSED_ROW, row.as_bytes())])?;
            sleep(SPREAD);
        }
    }
}

fn random_row() -> String {
    format!("{:x}", kvorum_secret::random_id())
}

pub(super) fn load_functions(copy: &mut DataCopy<'_, '_>) -> Result<()> {
    let libraries = copy.definitions()?.libraries;
    copy.cluster
        .query(Request::new(b"", &[b"FUNCTION", b"FLUSH"]))?;
    libraries.iter().try_for_each(|source| {
        copy.cluster
            .query(Request::new(
                b"",
                &[b"FUNCTION", b"LOAD", b"REPLACE", source],
            ))
            .map(drop)
    })
}

fn leave_standby(access: &mut Access<'_>, database: u8) -> Result<()> {
    let (catalog, row) = (
        access.nodes.put_rows(&[])?,
        [OPENING, database.to_string().as_bytes()].concat(),
    );
    access
        .nodes
        .set_rows(&catalog, &[(CLOSED_ROW, &row), (STANDBY_ROW, b"")])?;
    take_over(access, database, &|_| Ok(()), |copy| copy.end())?;
    open(&mut access.nodes)
}

pub(super) fn open(nodes: &mut Nodes<'_>) -> Result<()> {
    let catalog = nodes.put_rows(&[])?;
    if catalog.version() > 0 {
        nodes.set_rows(&catalog, &[(CLOSED_ROW, b"")])?;
        sleep(SPREAD);
    }
    Ok(())
}

pub(super) fn opening_database(catalog: &Catalog) -> Option<u8> {
    parsed(catalog.rows().get(CLOSED_ROW)?.strip_prefix(OPENING)?)
}

/// Returns the system catalog, or fails if the cluster cannot be closed to clients now.
pub(super) fn fit_catalog(nodes: &mut Nodes<'_>) -> Result<Catalog> {
    let catalog =
        Some(nodes.put_rows(&[])?).filter(|catalog| !catalog.rows().contains_key(RESTORING_ROW));
    catalog
        .ok_or("a restore has not ended: resume it, or run 'kvorum ctl restore --give-up'".into())
}
