//! How following begins: from the checkpoint, or with snapshots that replace all followed keys.

use std::time::{Duration, Instant};

use kvorum_base::name::name_of;
use kvorum_base::words::counted;
use kvorum_client::{Request, Runtime};
use kvorum_rdb::Key;

use super::feed::Feed;
use super::field_expiry::FieldExpiries;
use super::guard::refuse_writes;
use super::position::{Checkpoint, Ledger, Position, STALE_KEY};
use super::psync::Receiver;
use super::scope::Scope;
use super::stale::Tracker;
use super::upstream::{Upstream, slots_moved};
use super::{FollowOptions, stopped};
use crate::error::{Error, Result, failed};
use crate::extra;
use crate::file::load::Loader;
use crate::file::open::{Opened, Reader};
use crate::file::{check, each_key, known_database};
use crate::import::Import;
use crate::indexes::{self, Indexes};
use crate::libraries::Libraries;
use crate::progress::{Progress, notice};
use crate::report::Report;
use crate::store::{Cluster, Store};
use crate::streams::texts;
use crate::topology::Connector;
use crate::transaction::Transaction;

/// While an importer loads a snapshot, it checks at this interval whether another importer has taken over,
/// since nothing else would stop its writes. A new importer waits three intervals before it writes.
pub(super) const POLL: Duration = Duration::from_millis(500);

pub(super) fn resume(
    cluster: &mut Cluster<'_>,
    order: &FollowOptions,
    upstreams: &[Upstream],
    stored: &Checkpoint,
) -> Result<(Vec<Feed>, Tracker)> {
    let positions = &stored.positions;
    let slots = upstreams
        .iter()
        .map(|upstream| Vec::from_iter(upstream.slots.runs()));
    if !slots.eq(positions.iter().map(|position| position.slots.clone())) {
        return Err(slots_moved());
    }
    let mut feeds = Vec::new();
    for (upstream, position) in upstreams.iter().zip(positions) {
        let (receiver, _) = Receiver::start(upstream, Some(position))?;
        feeds.push(Feed::new(
            upstream.clone(),
            receiver,
            position.offset,
            position.database,
        ));
    }
    notice("resuming at the position that the cluster has stored");
    if !order.options.ef_runtime.is_empty() {
        let mut import = Import::new(cluster.target.sibling(0), true, Report::default(), None);
        (cluster.runtime).block_on(import.change_ef_runtime(&order.options.ef_runtime))?;
    }
    cluster.target.select(Scope::of(order).home());
    let stale = texts(&cluster.query(Request::new(STALE_KEY, &[b"SMEMBERS", STALE_KEY]))?);
    // Assume that a server which does not answer supports expiring fields.
    let may_have_field_expiries = !stored.no_field_deadlines
        && upstreams.iter().any(|upstream| {
            let source = cluster.runtime.block_on(upstream.source());
            source.ok().is_none_or(|source| source.has_field_expiries)
        });
    Ok((feeds, Tracker::resume(stale, may_have_field_expiries)))
}

pub(super) fn load(
    cluster: &mut Cluster<'_>,
    connector: &Connector,
    ledger: &mut Ledger,
    upstreams: &[Upstream],
    order: &FollowOptions,
) -> Result<(Vec<Feed>, Tracker)> {
    let (began, runtime, source) = (Instant::now(), cluster.runtime, &order.source());
    let (earlier, scope) = (ledger.current.clone(), &Scope::of(order));
    check_overwrite(cluster, earlier.as_ref(), order, None)?;
    if earlier.is_none() {
        refuse_writes(runtime, connector, scope)?;
    }
    notice("waiting for the source's snapshot");
    let (mut libraries, mut report) = (Libraries::default(), Report::default());
    let (feeds, files, keys) = receive(upstreams, scope, &mut libraries, &mut report)?;
    if earlier.is_none() {
        // `--detach` or another importer's failure may have admitted clients during the wait.
        refuse_writes(runtime, connector, scope)?;
    }
    let positions = Vec::from_iter(feeds.iter().map(Feed::position));
    check_overwrite(cluster, earlier.as_ref(), order, Some((&positions, keys)))?;
    let mut import = Import::new(cluster.target.sibling(0), true, report, None);
    import.target.select(0);
    let indexes = runtime.block_on(read_indexes(&mut import, upstreams, order))?;
    let mut reset = Transaction::default();
    reset.add(scope.home(), &[b"DEL", STALE_KEY]);
    ledger.commit(
        cluster,
        &reset,
        Some(&Checkpoint::new(source, Vec::new(), false)),
    )?;
    if earlier.is_some() {
        std::thread::sleep((3 * POLL).saturating_sub(began.elapsed()));
        if scope.is_whole() {
            cluster.query(Request::new(b"", &[b"FUNCTION", b"FLUSH"]))?;
        }
    }
    let target = &mut import.target;
    extra::find(
        &mut Cluster { runtime, target },
        scope.databases(),
        scope.pattern.as_deref(),
        true,
        &mut Report::default(),
        |_, keys| ledger.check(cluster).map(|()| keys),
    )?;
    import.target.select(0);
    runtime.block_on(import.copy_libraries(&libraries, false))?;
    runtime.block_on(import.copy_indexes(&indexes, false))?;
    import.progress = Progress::new("copied", Some(keys));
    let tracker = copy(runtime, &mut import, scope, &files, || {
        ledger.check(cluster)
    })?;
    import.report.seconds = began.elapsed().as_secs_f64();
    // Stop before the positions are stored, or the next importer would resume and know nothing of this.
    if !order.ignore_unsupported && import.report.complaint(false, false).is_some() {
        return Err(stopped(&import.report.to_string()));
    }
    let checkpoint = Checkpoint::new(source, positions, tracker.has_seen_field_expiries());
    ledger.commit(cluster, &Transaction::default(), Some(&checkpoint))?;
    notice(import.report.to_string().trim_end());
    Ok((feeds, tracker))
}

/// Fetches and verifies a snapshot of each source server. Returns the servers' streams, the snapshots, and
/// their total number of followed keys.
fn receive(
    upstreams: &[Upstream],
    scope: &Scope,
    libraries: &mut Libraries,
    report: &mut Report,
) -> Result<(Vec<Feed>, Vec<Opened>, u64)> {
    let (mut feeds, mut files, mut keys) = (Vec::new(), Vec::new(), 0);
    for upstream in upstreams {
        let (receiver, snapshot) = Receiver::start(upstream, None)?;
        let (file, offset) = snapshot.ok_or(Error::Protocol)?;
        let wrong = |error| file.wrong(&error);
        if scope.is_whole() {
            keys += check(&file, libraries, report).map_err(wrong)?.0;
        } else {
            check(&file, &mut Libraries::default(), &mut Report::default()).map_err(wrong)?;
            each_followed(&file, scope, |_, _| {
                keys += 1;
                Ok(())
            })?;
        }
        let mut reader = file.reader()?;
        reader.item()?;
        feeds.push(Feed::new(
            upstream.clone(),
            receiver,
            offset,
            reader.stream_database(),
        ));
        files.push(file);
    }
    Ok((feeds, files, keys))
}

/// If the source's RDB snapshots contain search indexes, fetches their definitions from the live servers.
async fn read_indexes(
    import: &mut Import,
    upstreams: &[Upstream],
    order: &FollowOptions,
) -> Result<Indexes> {
    let mut indexes = Indexes::default();
    if import.report.take_back(indexes::IN_FILES) {
        for upstream in upstreams {
            indexes
                .add(&mut upstream.source().await?, &mut import.report)
                .await?;
        }
    }
    import
        .complete_indexes(&mut indexes, &order.options.ef_runtime)
        .await?;
    Ok(indexes)
}

/// Fails if loading the source's RDB snapshots would delete keys that may exist only in the cluster.
/// `snapshots` has the replication positions of those snapshots, and their total key count.
fn check_overwrite(
    cluster: &mut Cluster<'_>,
    earlier: Option<&Checkpoint>,
    order: &FollowOptions,
    snapshots: Option<(&[Position], u64)>,
) -> Result<()> {
    let scope = Scope::of(order);
    let there = scope.count(cluster, earlier.is_some())?;
    let ids = |positions: &[Position]| {
        Vec::from_iter(positions.iter().map(|position| position.id.clone()))
    };
    let why = match (earlier, snapshots) {
        _ if there == 0 || order.options.prune => return Ok(()),
        (None, _) if !scope.is_whole() => {
            format!("the cluster has {there} of the keys to follow already")
        }
        (None, _) => format!(
            "--follow needs an empty cluster, but this one has {}",
            counted(there, "keys")
        ),
        (Some(earlier), _) if earlier.source != order.source() => {
            format!("the cluster has the keys of {}", earlier.source)
        }
        (Some(earlier), Some((positions, keys)))
            if 2 * keys < there && ids(positions) != ids(&earlier.positions) =>
        {
            format!(
                "the source may have lost its data: it has {}, and the cluster has {there}",
                counted(keys, "keys")
            )
        }
        _ => return Ok(()),
    };
    let keys = match scope.is_whole() {
        true => "all keys of the cluster",
        false => "those keys",
    };
    Err(failed!(
        "{why}. No key was changed. Add --replace --prune to remove {keys} and load those of the source"
    ))
}

/// Passes each followed key of a snapshot to `take`, with the database that it has in the cluster.
fn each_followed(
    file: &Opened,
    scope: &Scope,
    mut take: impl FnMut(Key, &mut Reader<'_>) -> Result<()>,
) -> Result<()> {
    each_key(file, |key, reader| match scope.target_of(key.database) {
        Some(database) if scope.has_key(key.name.as_deref().unwrap_or_default()) => {
            take(Key { database, ..key }, reader)
        }
        _ => Ok(()),
    })
}

/// Writes the keys of the snapshots, and records their expiry times.
fn copy(
    runtime: &Runtime,
    import: &mut Import,
    scope: &Scope,
    files: &[Opened],
    mut go_on: impl FnMut() -> Result<()>,
) -> Result<Tracker> {
    let (mut loader, mut tracker, mut looked) = (
        Loader::new(runtime, import),
        Tracker::default(),
        Instant::now(),
    );
    for file in files {
        each_followed(file, scope, |key, reader| {
            if looked.elapsed() >= POLL {
                go_on()?;
                looked = Instant::now();
            }
            let Some((database, name)) = known_database(key.database).zip(key.name.as_ref()) else {
                return loader.take(key, file, reader);
            };
            let name = name_of(database, name).into_owned();
            tracker.set_expiry(&name, key.end);
            loader.take_observed(key, file, reader, |part| {
                tracker.add_field_expiries(&name, FieldExpiries::of_part(part));
            })
        })?;
    }
    loader.flush()?;
    Ok(tracker)
}
