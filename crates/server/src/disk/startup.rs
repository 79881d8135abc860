//! Builds a runnable core from a data directory: reads the log and its snapshots, and checks them.
//!
//! The core judges the log ([`Recovery`]); this module adds advice for the operator. A log that lost synced
//! data has lost promises, and a node that breaks promises is worse than one that is gone. Such a node starts
//! anyway, but only reports that it is lost: a process that exited would be restarted again and again, and
//! only its log would show the cause. An unreadable snapshot is no broken promise: the replica gets another
//! from its primary.
//!
//! A snapshot that the log does not name any more stays until the log has started. What was read may be
//! only in the page cache:
//!
//! 1. The log on the disk names snapshot 7. The record that names 8 is written, and the process is killed.
//! 2. The next process reads that record, loads 8, and removes 7.
//! 3. Power is cut before the record is written again and synced. The log names 7, and it is gone, and with
//!    it every write that it stood for.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};

use kvorum_base::{GroupId, NodeId};
use kvorum_node::format::chunk::{ChunkReader, Loaded};
use kvorum_node::log::{LogOptions, Recovered, Recovery, SegmentId};
use kvorum_node::replay::{Replay, kept_bytes, needed_snapshots};
use kvorum_node::start::Snapshots;
use kvorum_node::{Config, Effect, Member, Node};

use super::bulk::{self, SnapshotFile};
use super::direct::{Aligned, read_whole};
use super::late::LateLoad;
use super::segments::SegmentFiles;
use crate::addresses::{Moved, known_nodes};
use crate::config::Settings;
use crate::control::membership::remembered::recall;
use crate::crashes::{self, Records};
use crate::identity::Manifest;
use crate::secrets::Secrets;
use crate::sockets::{TICK, link_keys};
use kvorum_secret::{from_hex, random_id};

/// How long a client's request may wait for its result before it times out, in milliseconds.
const DEADLINE_MS: u64 = 5_000;
/// How often the replicas compare their states, in milliseconds.
const CHECKPOINT_MS: u64 = 10_000;
/// A node stops leading if its wall clock is further than this from the median of all nodes' clocks.
const CLOCK_SKEW_MS_MAX: u64 = 1_000;
/// The minimum number of heartbeats per election timeout. `HEARTBEAT_MS` is their usual interval.
const HEARTBEATS_MIN: u64 = 5;
const HEARTBEAT_MS: u64 = 100;

/// A node's state machine that is ready to run, and the startup work that remains.
#[derive(Debug)]
pub struct Started {
    pub node: Node,
    pub effects: Vec<Effect>,
    /// Obsolete snapshot files, to be deleted only after the log's first writes at startup have finished.
    pub stale_snapshots: Vec<(GroupId, u64)>,
    /// The shards that are loaded in the background while the node runs.
    pub late: Option<LateLoad>,
    pub(crate) crashes: Records,
}

#[must_use]
pub fn log_options(manifest: &Manifest) -> LogOptions {
    let small = std::env::var("KVORUM_TEST_SEGMENT_BYTES")
        .ok()
        .and_then(|text| text.parse().ok());
    LogOptions {
        salt: manifest.log_salt,
        ..small.map_or_else(LogOptions::default, LogOptions::small)
    }
}

/// Builds the node's state machine from the log and the snapshots in the data directory.
///
/// # Errors
/// With a text that says what to do.
pub fn start(
    settings: &Settings,
    manifest: &Manifest,
    secrets: &Secrets,
    log: LogOptions,
    files: &SegmentFiles,
    snapshot_dir: &Path,
) -> Result<Started, String> {
    let begin = std::time::Instant::now();
    let mut config = node_config(settings, manifest, secrets, log)?;
    let mut buffer = Aligned::default();
    let mut recovered = match recover(manifest, &config, files, &mut buffer)? {
        Ok(recovered) => recovered,
        Err(damage) => return Ok(lost(settings, config, &damage)),
    };
    if let Some(segment) = recovered
        .as_ref()
        .and_then(|found| found.skipped.as_ref()?.segment)
    {
        files.condemn(segment);
    }
    let incarnation = recovered.as_ref().map_or(0, |found| found.incarnation) + 1;
    config.incarnation = incarnation;
    let mut stale_snapshots = stale_snapshots(&snapshots_of(recovered.as_ref()), snapshot_dir)?;
    let (crashes, precautions) = crashes::begin(&settings.dir, recovered.as_ref())?;
    // If a group is paused before a command that crashes the node, keep its old snapshots. Its newest
    // snapshot may be incremental, with one of them as its base.
    stale_snapshots.retain(|(group, _)| precautions.paused_in(*group).is_empty());
    config.precautions = Arc::new(precautions);
    let late = recovered.as_mut().and_then(|found| {
        LateLoad::take(&config, found, files, snapshot_dir, &mut stale_snapshots)
    });
    let wanted = recovered.as_ref().map(needed_snapshots).unwrap_or_default();
    let snapshots = load_snapshots(config.hash_key, &wanted, snapshot_dir);
    stale_snapshots.retain(|(group, number)| {
        snapshots
            .get(group)
            .is_none_or(|read| is_unneeded(read, *number))
    });
    let replayed =
        recovered.map(|found| replay(Replay::new(&config, found, snapshots), files, buffer));
    let (recovered, snapshots) = replayed.transpose()?.unzip();
    let mut effects = Vec::new();
    if let Some(cut) = recovered.as_ref().and_then(|recovered| recovered.cut) {
        tracing::info!(segment = %cut.segment, offset = cut.offset, "cut an unfinished batch off the log");
    }
    let node = Node::start(
        config,
        recovered,
        snapshots.unwrap_or_default(),
        random_id(),
        &mut effects,
    );
    tracing::info!(
        incarnation,
        millis = begin.elapsed().as_millis() as u64,
        "loaded"
    );
    Ok(Started {
        node,
        effects,
        stale_snapshots,
        late,
        crashes,
    })
}

/// Returns true if the `older` snapshot can be removed: the newest one has loaded, and `older` is not its
/// base. If the newest is unreadable, keep `older`, since an operator may repair the newest and need its
/// base.
pub(super) fn is_unneeded(newest: &Result<Loaded, String>, older: u64) -> bool {
    newest
        .as_ref()
        .is_ok_and(|loaded| loaded.base != Some(older))
}

/// Builds a node whose log is damaged. It reports that, and takes part in no group.
fn lost(settings: &Settings, config: Config, damage: &str) -> Started {
    tracing::error!(
        "the log in {} is damaged: {damage}. This node may have lost votes and writes that it \
         acknowledged, so it must not rejoin under its identity. Keep its files: it replaces itself \
         once the other nodes can do without them. See `kvorum ctl status`",
        settings.dir.display()
    );
    let reason = format!("its log is damaged ({damage})");
    Started {
        node: Node::start_lost(config, &reason),
        effects: Vec::new(),
        // Keep all snapshots, for whoever investigates the directory.
        stale_snapshots: Vec::new(),
        late: None,
        crashes: Records::default(),
    }
}

/// Reads the log. Returns the recovered state, or an inner error that describes the damage.
///
/// # Errors
/// If the log cannot be read: a retry may succeed.
fn recover(
    manifest: &Manifest,
    config: &Config,
    files: &SegmentFiles,
    buffer: &mut Aligned,
) -> Result<Result<Option<Recovered>, String>, String> {
    let segments = files.in_use();
    if segments.is_empty() && !manifest.log_begun {
        return Ok(Ok(None));
    }
    let mut recovery = Recovery::new(&config.log, manifest.log_begun);
    for segment in segments {
        recovery.feed(segment, read_segment(files, segment, buffer)?);
        recovery.shed(kept_bytes(config));
    }
    let recovered = recovery.finish().map(Some);
    Ok(recovered.map_err(|damage| damage.to_string()))
}

/// Rereads the log to apply the entries that the recovery scan at startup did not keep in memory.
fn replay(
    mut replay: Replay,
    files: &SegmentFiles,
    mut buffer: Aligned,
) -> Result<(Recovered, Snapshots), String> {
    for segment in files.in_use() {
        if !replay.is_done() {
            replay.feed(segment, read_segment(files, segment, &mut buffer)?);
        }
    }
    replay.finish().ok_or_else(|| {
        "the log changed while it was read: check the disk, then start again".to_owned()
    })
}

fn read_segment<'a>(
    files: &SegmentFiles,
    segment: SegmentId,
    buffer: &'a mut Aligned,
) -> Result<&'a [u8], String> {
    read_whole(&files.path_in_use(segment), buffer)
        .map_err(|error| format!("cannot read segment {segment} of the log: {error}"))
}

/// Returns the snapshots that the log refers to.
fn snapshots_of(recovered: Option<&Recovered>) -> BTreeMap<GroupId, u64> {
    let groups = recovered.into_iter().flat_map(|found| &found.groups);
    groups
        .filter(|(_, group)| group.snapshot.number > 0)
        .map(|(id, group)| (*id, group.snapshot.number))
        .collect()
}

/// Returns the snapshot files that the log does not refer to. A file newer than its group's snapshot in the
/// log is deleted instead: the process that wrote it died before logging it.
fn stale_snapshots(
    wanted: &BTreeMap<GroupId, u64>,
    dir: &Path,
) -> Result<Vec<(GroupId, u64)>, String> {
    let mut stale =
        bulk::list(dir).map_err(|error| format!("cannot read {}: {error}", dir.display()))?;
    stale.retain(|(group, number)| match wanted.get(group) {
        Some(known) if number > known => {
            let _ = std::fs::remove_file(bulk::path_of(dir, *group, *number));
            false
        }
        Some(known) => number < known,
        None => true,
    });
    Ok(stale)
}

pub(super) fn load_snapshots(
    hash_key: [u8; 16],
    wanted: &BTreeMap<GroupId, u64>,
    dir: &Path,
) -> Snapshots {
    let load = |(group, number): (&GroupId, &u64)| (*group, load(hash_key, dir, *group, *number));
    let left = Mutex::new(wanted.iter());
    let work = || {
        std::iter::from_fn(|| left.lock().ok()?.next())
            .map(load)
            .collect::<Vec<_>>()
    };
    let threads = std::thread::available_parallelism()
        .map_or(1, usize::from)
        .min(wanted.len());
    std::thread::scope(|scope| {
        let others: Vec<_> = (1..threads).map(|_| scope.spawn(work)).collect();
        let joined = others
            .into_iter()
            .flat_map(|other| other.join().expect("loading does not panic"));
        work().into_iter().chain(joined).collect()
    })
}

fn load(hash_key: [u8; 16], dir: &Path, group: GroupId, number: u64) -> Result<Loaded, String> {
    let mut reader = ChunkReader::new(group, hash_key);
    let (mut file, mut base) = (SnapshotFile::new(dir, group, number), None);
    loop {
        if let Some(number) = reader.wanted_base() {
            let base = base.get_or_insert_with(|| SnapshotFile::new(dir, group, number));
            base.feed(|bytes| reader.feed_base(bytes))?;
        } else if file.feed(|bytes| reader.feed(bytes))? == 0 {
            return reader.finish().map_err(|error| file.failed(&error));
        }
    }
}

fn hash_key(manifest: &Manifest) -> [u8; 16] {
    from_hex(&manifest.plan.hash_key).expect("a manifest's hash key was checked when it was read")
}

fn node_config(
    settings: &Settings,
    manifest: &Manifest,
    secrets: &Secrets,
    log: LogOptions,
) -> Result<Config, String> {
    let tick_ms = TICK.as_millis() as u64;
    let ticks = |ms: u64| u32::try_from(ms.div_ceil(tick_ms)).unwrap_or(u32::MAX);
    let (groups, founding) = manifest.groups()?;
    let nodes = known_nodes(&settings.dir, manifest)?.into_iter();
    let members = nodes.map(|(id, node)| Ok((NodeId(id), Member::from(&node.to_cluster()?))));
    Ok(Config {
        node: NodeId(manifest.node),
        cluster: manifest.plan.outward_id(),
        incarnation: 0,
        hash_key: hash_key(manifest),
        members: members.collect::<Result<_, String>>()?,
        announces_replicas: !settings.hide_replicas,
        groups,
        founding: Some(Arc::new(founding)),
        known: recall(&settings.dir, manifest.cluster()),
        evidence: super::evidence::load(&settings.dir),
        moved: Moved::load(&settings.dir)?.addresses().collect(),
        level_max: kvorum_node::LEVEL_MAX,
        level_min: manifest.plan.level_min(),
        level_stored: manifest.level,
        meeting_ticks: kvorum_node::limits::MEETING_TICKS,
        meetings_min: kvorum_node::limits::MEETINGS_MIN,
        ranges: kvorum_node::RangeLimits::default(),
        move_bytes_per_tick: (settings.move_bandwidth).map(|bytes| (bytes * tick_ms / 1000).max(1)),
        background_bytes_min: settings.background_bandwidth_min,
        node_dead_ticks: u64::from(ticks(settings.node_dead_ms)),
        retirement_delay_ticks: (settings.backups.as_ref())
            .map_or(0, |all| all.view_wait_ms() / tick_ms),
        password: settings.password.clone(),
        links: link_keys(Some(secrets), settings.links_need_secret),
        tick_ms,
        heartbeat_ticks: ticks(HEARTBEAT_MS.min(settings.election_ms / HEARTBEATS_MIN)).max(1),
        election_ticks_min: ticks(settings.election_ms),
        election_ticks_max: ticks(2 * settings.election_ms),
        deadline_ticks: u64::from(ticks(DEADLINE_MS)),
        checkpoint_ticks: u64::from(ticks(CHECKPOINT_MS)),
        timeout_units: kvorum_node::limits::TIMEOUT_UNITS,
        round_trip_bytes: kvorum_node::limits::ROUND_TRIP_BYTES,
        parallel_units_min: (settings.threads > 1)
            .then_some(kvorum_node::limits::PARALLEL_UNITS_MIN),
        parallel_command_units_min: u64::from(settings.threads_on_demand)
            * kvorum_node::limits::PARALLEL_COMMAND_UNITS_MIN,
        turn_units: kvorum_node::limits::TURN_UNITS,
        memory_bytes_max: settings.max_memory,
        clock_skew_ms_max: CLOCK_SKEW_MS_MAX,
        log,
        snapshot_after_log_bytes: kvorum_node::limits::SNAPSHOT_AFTER_LOG_BYTES,
        large_state_bytes: kvorum_node::limits::LARGE_STATE_BYTES,
        scrub_pause_ticks: u64::from(ticks(kvorum_node::limits::SCRUB_PAUSE_MS)),
        always_patches: false,
        buffer_bytes: crate::memory::buffer_bytes(settings.nodes_here),
        adds_shards: manifest.plan.grows,
        balances: manifest.plan.balances,
        policies: settings.policies,
        staleness: settings.staleness,
        append_bytes_max: kvorum_node::limits::ENTRY_BYTES_TARGET,
        chunk_bytes: kvorum_node::limits::CHUNK_BYTES,
        log_cache_bytes: kvorum_node::limits::LOG_CACHE_BYTES,
        holds_upgrade: settings.hold_upgrade,
        builds_indexes: !settings.no_indexes,
        precautions: Arc::default(),
        planted: planted(),
    })
}

/// Returns the deliberate panic that a test requests through `KVORUM_TEST_PANIC`. A release build has none.
fn planted() -> kvorum_base::Planted {
    #[cfg(debug_assertions)]
    if let Ok(name) = std::env::var("KVORUM_TEST_PANIC")
        && let Some(bug) = kvorum_kv::bugs::PANICS
            .iter()
            .find(|bug| bug.name() == name)
    {
        return kvorum_base::Planted::with(*bug);
    }
    kvorum_base::Planted::default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TempDir;

    #[test]
    fn an_older_snapshot_stays_until_the_log_has_started() {
        let dir = TempDir::new("startup");
        for (group, number) in [(1, 6), (1, 7), (1, 8), (2, 3)] {
            std::fs::write(bulk::path_of(dir.path(), GroupId(group), number), b"state")
                .expect("written");
        }
        let wanted = BTreeMap::from([(GroupId(1), 7)]);
        let stale = stale_snapshots(&wanted, dir.path()).expect("listed");
        assert_eq!(stale, [(GroupId(1), 6), (GroupId(2), 3)]);
        let left = bulk::list(dir.path()).expect("listed");
        assert_eq!(
            left,
            [(GroupId(1), 6), (GroupId(1), 7), (GroupId(2), 3)],
            "8 was never named"
        );
    }
}
