//! Checks whether a backup location has the current data of its cluster.
//!
//! The newest base in a location can be intact and still be the wrong one:
//!
//! 1. West starts empty, writes a base, and becomes the standby of east.
//! 2. West is promoted. Its journal begins a new span, whose base takes a while.
//! 3. East becomes the standby of west, deletes its keys, and copies the empty base.
//!
//! So a first copy accepts only a base of the last span. West begins that span only after its promotion, so
//! as a standby it leaves a *marker* beside its newest base. Writing the marker also tests the location. A
//! marker may be missing, so keys are deleted only for a journal that is seen to advance.

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use kvorum_client::Runtime;
use kvorum_kv::catalog::STANDBY_WRITER;

use crate::backup::location::{Location, make_dir};
use crate::backup::{Backup, Folder, time_of};
use crate::dump::unwritten;
use crate::error::{Error, Result, failed};
use crate::journal::archive::Archive;
use crate::journal::batch::Header;
use crate::journal::{files, is_late, verify};
use crate::moment::nodes::Nodes;
use crate::progress::notice;
use crate::topology::Connector;

const POLL: Duration = Duration::from_millis(500);
/// The extra time that `ctl standby follow` waits for a usable full backup if the source is seen to be alive.
const BASE_TIMEOUT_MS: u64 = 50_000;

/// The advice to print if the source lacks a full backup from which a standby can replay its journal.
pub(super) const FORCE_BASE: &str = "run 'kvorum ctl backup base' at the source";

/// Returns why the journal after the backup `base` does not lead to the source's current data, if known.
pub(super) fn why_outdated(
    archive: &Archive,
    base: &Backup,
    last: Option<&Header>,
) -> Result<Option<String>> {
    let (location, name) = (&archive.location, base.name());
    if files::read(location, &marker(archive, Some(base)))?.is_some() {
        return Ok(Some(format!(
            "the newest base in {location} is {name}, and its cluster has become a standby since. Promote that \
             cluster first, and wait for its new base, or {FORCE_BASE}"
        )));
    }
    let has_gap = (last.zip(base.journal)).is_some_and(|(last, id)| id.number < last.span_start);
    Ok(has_gap.then(|| {
        format!(
            "the newest base in {location} is {name}, and the journal has a gap after it. Wait for the \
             source's new base. If the source is lost, use 'kvorum ctl restore'"
        )
    }))
}

/// Waits until the journal continues without a gap from the newest full backup. With `must_advance`, also
/// waits for the journal to grow. Returns the last result of `read`, which lists the backup location.
pub(super) fn await_current(
    read: impl Fn() -> Result<Folder>,
    must_advance: bool,
) -> Result<Folder> {
    let (began, mut first_ms) = (Instant::now(), None);
    loop {
        let folder = read()?;
        let base = Archive::newest_base(&folder)?;
        let archive = Archive::of(&folder, base);
        let last = archive.last_mark()?;
        let (moment_ms, every_ms) =
            (last.as_ref()).map_or((base.moment_ms, 0), |last| (last.moment_ms, last.every_ms));
        let is_first_look = first_ms.is_none();
        let has_advanced = moment_ms > *first_ms.get_or_insert(moment_ms);
        let why = match why_outdated(&archive, base, last.as_ref())? {
            Some(why) => why,
            None if has_advanced || !must_advance => return Ok(folder),
            None => format!(
                "the journal in {} has had no mark since {}, so it may lack its cluster's data. Start or \
                 promote that cluster, or add --even-if-stopped",
                folder.location,
                time_of(moment_ms)
            ),
        };
        let granted_ms = u64::from(has_advanced) * BASE_TIMEOUT_MS;
        let waited_ms = began.elapsed().as_millis() as u64;
        if is_late(waited_ms.saturating_sub(granted_ms), every_ms) {
            return Err(failed!("nothing was done: {why}"));
        } else if is_first_look {
            notice("waiting until the source's journal shows its present data");
        }
        sleep(POLL);
    }
}

/// Checks that the files of the full backup `base` exist, and verifies all journal batches after it. The
/// backup's checksums are verified later, but before the standby deletes any of its keys.
pub(super) fn check_whole(folder: &Folder, base: &Backup, last: Option<&Header>) -> Result<()> {
    let refusal = |why: &dyn std::fmt::Display| {
        failed!("nothing was done: {why}. For a new base, {FORCE_BASE}")
    };
    for rdb_file in &base.files {
        folder.open(base, rdb_file).map_err(|why| refusal(&why))?;
    }
    let last = last.ok_or_else(|| refusal(&"the journal's last batch is missing or damaged"))?;
    let spans = verify(folder, Some(last.moment_ms))?;
    (spans.iter().find_map(|span| span.error.as_ref())).map_or(Ok(()), |why| Err(refusal(why)))
}

/// Tests whether a standby could write its own backups to `location` once promoted. Also marks as outdated
/// any full backup that this cluster made there before it became a standby. The inner result is the test's
/// outcome. The outer one is an error if the cluster does not answer or is not a standby.
pub fn test_location(
    connector: &Connector,
    location: &Path,
    scratch: &Path,
    has_journal: bool,
) -> Result<Result<()>> {
    let list = || {
        if let Location::Disk(path) = Location::new(location)? {
            make_dir(&path).map_err(unwritten(&path))?;
        }
        Folder::read(location)
    };
    let (listed, runtime) = (list(), Runtime::new()?);
    // Check for a promotion only after listing the backups, so that none made after it is marked outdated.
    let (mut nodes, topology) = Nodes::find(&runtime, connector)?;
    nodes.call(STANDBY_WRITER);
    if !nodes.put_rows(&[])?.is_standby() {
        return Err(Error::TakenOver);
    }
    Ok(listed.and_then(|folder| {
        let cluster = topology.cluster;
        let archive = Archive::new(folder.location.clone(), cluster.as_deref());
        if (folder.backups.values().next_back()).is_some_and(|last| last.cluster != cluster) {
            return Err(failed!(
                "the last backup in {} belongs to another cluster: give the standby its own backup location",
                folder.location
            ));
        }
        let mut bases = folder.bases().map(|(base, _)| base);
        let name = marker(&archive, bases.find(|base| base.cluster == cluster));
        match files::create(&folder.location, &name, Vec::new()) {
            // Only a journal needs an atomic create-if-absent. Without a journal, fall back to a plain write.
            Err(_) if !has_journal => files::write(&folder.location, &name, &[][..], scratch),
            created => created.map(drop),
        }
    }))
}

fn marker(archive: &Archive, base: Option<&Backup>) -> String {
    let moment_ms = base.map_or(0, |base| base.moment_ms);
    format!("{}/standby-{moment_ms}", archive.root)
}
