//! Starts a replica from its log and its snapshot.
//!
//! The log holds Raft's term, vote and entries. The state comes from the snapshot that the log refers to,
//! plus the entries committed since, which are applied again. An unreadable snapshot does not endanger Raft's
//! safety; the replica gets a new one from the primary.

use std::sync::Arc;

use kvorum_base::texts::KeptTexts;
use kvorum_base::{GroupId, Index, NodeId, Prng, ReplicaId, SessionId, SlotSet, Term};
use kvorum_kv::Keyspace;
use kvorum_manager::MANAGER;
use kvorum_raft::{Membership, Payload, Raft, Restored};
use kvorum_shard::{Rope, Shard, Taken};

use super::Replica;
use super::consensus::Consensus;
use crate::bugs;
use crate::config::{Config, GroupSpec, LEVEL_FLOOR, batch_bytes, preferred_node};
use crate::env::Env;
use crate::format::chunk::{Loaded, SnapshotHeader};
use crate::format::entry::encode_raft;
use crate::limits;
use crate::log::RecoveredGroup;
use crate::replica::executor::{LoadPhase, Loading};
use crate::shared::Shared;

pub(crate) struct Hosted<'a> {
    pub(crate) group: GroupId,
    pub(crate) replica: ReplicaId,
    pub(crate) slots: Arc<SlotSet>,
    pub(crate) preferred: Option<NodeId>,
    /// The group's initial members; empty for a replica that joins later and does not know them.
    pub(crate) membership: Arc<Membership>,
    /// The replica's data recovered from the log; `None` for a new replica.
    pub(crate) recovered: Option<&'a RecoveredGroup>,
}

impl<'a> Hosted<'a> {
    /// Describes a replica found in the log. If it dates from the cluster's creation, its slots and preferred
    /// primary come from `config`.
    pub(crate) fn found(group: GroupId, recovered: &'a RecoveredGroup, config: &Config) -> Self {
        let replica = recovered.replica;
        let made_with = |spec: &&GroupSpec| {
            spec.group == group && spec.replica_on(config.node) == Some(replica)
        };
        let spec = config.groups.iter().find(made_with);
        let slots = spec.map(|spec| Arc::clone(&spec.slots));
        Self {
            group,
            replica,
            slots: slots.unwrap_or_else(|| Arc::new(SlotSet::none())),
            preferred: spec.and_then(|spec| spec.preferred),
            membership: Arc::clone(&recovered.membership),
            recovered: Some(recovered),
        }
    }

    pub(crate) fn first(spec: &GroupSpec, replica: ReplicaId) -> Self {
        Self {
            group: spec.group,
            replica,
            slots: Arc::clone(&spec.slots),
            preferred: spec.preferred,
            membership: Arc::new(Membership::initial(spec.replicas.clone())),
            recovered: None,
        }
    }
}

pub(crate) fn start_group(
    hosted: Hosted<'_>,
    snapshot: Option<Result<Loaded, String>>,
    env: &Env,
    shared: &mut Shared,
    seed: u64,
) -> Replica {
    let Hosted {
        group: id,
        replica,
        slots,
        preferred,
        membership,
        recovered,
    } = hosted;
    let fresh = || Restored::fresh(Membership::clone(&membership));
    let restored = recovered.map_or_else(fresh, |found| restored_of(found, snapshot.as_ref()));
    let alone = membership.voters.len() == 1;

    let incarnation = shared.log.incarnation();
    let raft = raft_of(id, replica, restored, &env.config, incarnation, seed);
    let batch_bytes = batch_bytes(&env.config);

    let file = recovered
        .map(|group| group.snapshot)
        .filter(|snapshot| snapshot.number > 0);
    let late_bytes = recovered.and_then(|found| found.late_bytes);
    let missing = || file.map(|_| Err("the file is missing".to_owned()));
    let read = snapshot
        .filter(|read| file.is_some() || read.is_ok())
        .or_else(missing);
    // Only a new cluster's replicas start with an empty state. One that joins later waits for a snapshot.
    let is_empty = read.is_none() && late_bytes.is_none() && !membership.voters.is_empty();
    let state = is_empty.then(|| empty_state(id, &slots, &env.config, membership));
    let mut group = Replica::new(Consensus::new(id, raft, preferred), slots, batch_bytes);
    if recovered.is_some() {
        group.executor.pauses = env.config.precautions.paused_in(id);
        if env.config.level_stored < LEVEL_FLOOR {
            group.snapshots.owe_file();
        }
    }
    group.replace_state(state);
    if let Some(file) = file {
        group
            .snapshots
            .file_found(file.number, file.index, 0, None, &group.executor);
    }
    if let Some(read) = read.filter(|_| late_bytes.is_none()) {
        group.adopt(file, read, env, shared);
    }
    if let Some(bytes) = late_bytes {
        let phase = group
            .executor
            .paused_at()
            .map_or(LoadPhase::AtStart, |_| LoadPhase::Unloaded);
        group.executor.set_loading(Loading { file, bytes, phase });
    }
    group.started(env, shared);
    // The preferred leader campaigns at once: after all nodes restart, it may be the only replica with its
    // state loaded. If the group already has a primary, the pre-vote fails and disturbs nobody.
    let is_awaited =
        recovered.is_some() && preferred_node(&env.config, id) == Some(env.config.node);
    if alone || is_awaited {
        group.raft.campaign();
    }
    group
}

fn raft_of(
    group: GroupId,
    replica: ReplicaId,
    restored: Restored,
    config: &Config,
    incarnation: u64,
    seed: u64,
) -> Raft {
    let prng = chances(config, group, incarnation, seed);
    let raft_config = kvorum_raft::Config {
        election_ticks_min: config.election_ticks_min,
        election_ticks_max: config.election_ticks_max,
        heartbeat_ticks: config.heartbeat_ticks,
        append_bytes_max: config.append_bytes_max,
        // `propose_due` stops at `UNCOMMITTED_BYTES_MAX`. Allow one more entry, so Raft never refuses one.
        uncommitted_bytes_max: limits::UNCOMMITTED_BYTES_MAX as usize
            + config.log.entry_bytes_max as usize,
        has_stored_entries: true,
        planted: config.planted,
        ..kvorum_raft::Config::new(replica, encode_raft)
    };
    Raft::new(raft_config, restored, prng)
}

/// Builds Raft's start state. Entries that were dropped from memory while the log was read at startup count
/// as compacted, since [`crate::replay`] applies them instead of Raft.
fn restored_of(group: &RecoveredGroup, loaded: Option<&Result<Loaded, String>>) -> Restored {
    let (shed, entries) = group.entries.split_at(group.shed_len());
    let (base_index, base_term, membership) = match (shed.last(), loaded) {
        (None, _) => (group.snapshot.index, group.snapshot.term, &group.membership),
        (Some(last), Some(Ok(loaded))) if is_of(loaded, last.index, last.term) => {
            (last.index, last.term, &loaded.header.membership)
        }
        (Some(last), _) if group.late_bytes.is_some() => {
            let changed = shed.iter().rev().find_map(|entry| match &entry.payload {
                Payload::Membership(membership) => Some(membership),
                _ => None,
            });
            (last.index, last.term, changed.unwrap_or(&group.membership))
        }
        (Some(last), _) => panic!("entries up to {} were shed and not replayed", last.index),
    };
    Restored {
        hard_state: group.hard_state,
        base_index,
        base_term,
        base_membership: Arc::clone(membership),
        entries: entries.to_vec(),
        commit: group.commit.max(base_index),
    }
}

pub(crate) fn empty_state(
    group: GroupId,
    slots: &SlotSet,
    config: &Config,
    membership: Arc<Membership>,
) -> Box<Shard> {
    let hash_key = config.hash_key;
    let keyspace = Keyspace::serving(hash_key, slots.clone(), first_session_of(group));
    let founding = config.founding.as_ref();
    let manager = founding.filter(|_| group == MANAGER).map(|plan| {
        let state = kvorum_manager::State::initial(plan);
        Arc::new(state.expect("a cluster was made by a plan that was looked at"))
    });
    let header = SnapshotHeader {
        group,
        index: Index::ZERO,
        term: Term::ZERO,
        membership,
        taken: Taken::default(),
        moves: Arc::default(),
        manager,
        parts: Rope::default(),
        texts: KeptTexts::default(),
    };
    Shard::new(header, keyspace, config.planted)
}

/// Returns the id of a group's first client session. It embeds the group id, to be unique in the cluster.
fn first_session_of(group: GroupId) -> SessionId {
    SessionId((group.get().saturating_sub(1) << kvorum_kv::limits::SESSION_COUNT_BITS) + 1)
}

pub(crate) fn is_of(loaded: &Loaded, index: Index, term: Term) -> bool {
    (loaded.header.index, loaded.header.term) == (index, term)
}

/// Returns a group's random generator, determined by seed, node, group and incarnation (restart count).
/// Incarnations 64 apart get the same one, which is harmless.
fn chances(config: &Config, group: GroupId, incarnation: u64, seed: u64) -> Prng {
    let mut prng = Prng::new(seed ^ config.node.get().rotate_left(32) ^ group.get());
    for _ in 0..incarnation % 64 {
        prng.next_u64();
    }
    prng.fork()
}

impl Replica {
    /// Finishes the replica's start. Committed entries are applied later, by the event loop.
    fn started(&mut self, env: &Env, shared: &mut Shared) {
        if !self.executor.has_state() {
            if !self.executor.is_loading() {
                self.raft.state_lost();
            }
            self.raft.update_can_campaign(&self.executor);
            return;
        }
        if env.config.planted.has(bugs::APPLIED_TWICE) {
            self.apply_next_early(env, shared);
        }
    }
}
