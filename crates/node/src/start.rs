//! From a directory's bytes to a running node.
//!
//! What consensus finds in the log is what it promised. The state is not in the log: it is the snapshot
//! that the log refers to, and everything committed since is applied again from the entries. A snapshot
//! that does not read is no broken promise; its replica takes a new one from the primary.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_base::{Bug, GroupId, Index, NodeId, ReplicaId, SessionId, SlotSet, Term};
use kvorum_cluster::{MANAGER, OrderNumber};
use kvorum_kv::Keyspace;
use kvorum_raft::{Membership, Payload, Raft, Restored};
use kvorum_shard::{Shard, Taken};

use crate::config::{Config, GroupSpec};
use crate::effect::Effect;
use crate::format::chunk::{Loaded, SnapshotHeader};
use crate::format::entry::encode_raft;
use crate::group::Group;
use crate::limits;
use crate::log::{Log, Recovered, RecoveredGroup};
use crate::node::Node;
use crate::replay::preferred_node;
use crate::replica::executor::{LoadPhase, Loading};
use crate::shared::Shared;
use crate::store::{Store, batch_bytes};

/// The snapshots that were read for a start, by group: the one that the log refers to, or why it
/// cannot be read.
pub type Snapshots = BTreeMap<GroupId, Result<Loaded, String>>;

/// A replica that is to run here.
pub(crate) struct Hosted<'a> {
    pub(crate) group: GroupId,
    pub(crate) replica: ReplicaId,
    /// The slots that its group served at its beginning.
    pub(crate) slots: Arc<SlotSet>,
    /// Where its primary should be when all are well.
    pub(crate) preferred: Option<NodeId>,
    /// The first members of its group; empty if it joins later and does not know them.
    pub(crate) membership: Arc<Membership>,
    /// What the log knows of it; nothing if it was just made.
    pub(crate) recovered: Option<&'a RecoveredGroup>,
}

impl<'a> Hosted<'a> {
    /// One that the log knows. Of those that the cluster was made with the configuration says more.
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

    /// One that the cluster is made with.
    fn first(spec: &GroupSpec, replica: ReplicaId) -> Self {
        Self {
            group: spec.group,
            replica,
            slots: Arc::clone(&spec.slots),
            preferred: spec.preferred,
            membership: Arc::new(membership_of(spec)),
            recovered: None,
        }
    }
}

impl Node {
    /// A node whose log is `recovered`, or that never had one.
    ///
    /// # Panics
    /// If the configuration names no member for this node.
    #[must_use]
    pub fn start(
        config: Config,
        mut recovered: Option<Recovered>,
        mut snapshots: Snapshots,
        seed: u64,
        effects: &mut Vec<Effect>,
    ) -> Self {
        assert!(
            config.members.contains_key(&config.node),
            "node {} is no member",
            config.node
        );
        let groups = recovered
            .as_mut()
            .map(|recovered| std::mem::take(&mut recovered.groups));
        let over = recovered.as_ref().map(|recovered| recovered.orders);
        let (groups, over) = (groups.unwrap_or_default(), over.unwrap_or_default());
        let log = match recovered {
            Some(recovered) => Log::restart(config.log.clone(), recovered),
            None => Log::create(config.log.clone()),
        };
        let mut shared = Shared::new(config, log);
        let mut hosted: Vec<Hosted<'_>> = groups
            .iter()
            .map(|(group, recovered)| Hosted::found(*group, recovered, &shared.config))
            .collect();
        hosted.extend(first_groups(&groups, over, &shared.config, &mut shared.log));
        hosted.sort_by_key(|hosted| hosted.group);
        let started = hosted.into_iter().map(|hosted| {
            let snapshot = snapshots.remove(&hosted.group);
            start_group(hosted, snapshot, &mut shared, seed)
        });
        let started = started.collect();
        let mut store = Store::with_groups(shared, started);
        store.hosting.over = over;
        store.seed = seed;
        store.slot_table.update(&store.groups);
        store.retain_logs();
        store.shared.outbox.take_notes(effects);
        Self::new(store)
    }

    /// A node that lost promises: it says so to whoever asks, and nothing else, for ever.
    #[must_use]
    pub fn start_lost(config: Config, reason: &str) -> Self {
        // Nothing is written: a new log here would hide from the next start that this one was lost.
        let log = Log::closed(config.log.clone());
        let mut store = Store::with_groups(Shared::new(config, log), Vec::new());
        store.lost = Some(reason.to_owned());
        Self::new(store)
    }
}

fn membership_of(spec: &GroupSpec) -> Membership {
    Membership::initial(
        spec.replicas
            .iter()
            .map(|(replica, node)| (*replica, *node)),
    )
}

/// Makes the groups that the cluster was made with and that are not in the log. Only the very first start
/// of a directory has some: afterwards they may be missing because they were deleted.
fn first_groups<'a>(
    found: &BTreeMap<GroupId, RecoveredGroup>,
    over: OrderNumber,
    config: &Config,
    log: &mut Log,
) -> Vec<Hosted<'a>> {
    let repeats = config.planted.has(Bug::DeletedReplicaMadeAgain);
    if over > OrderNumber::default() && !repeats {
        return Vec::new();
    }
    let (node, specs) = (config.node, &config.groups);
    let missing = specs.iter().filter(|spec| !found.contains_key(&spec.group));
    let here = missing.filter_map(|spec| Some(Hosted::first(spec, spec.replica_on(node)?)));
    let made: Vec<Hosted<'a>> = here.collect();
    for hosted in &made {
        let membership = Arc::clone(&hosted.membership);
        log.create_group(hosted.group, hosted.replica, membership);
    }
    made
}

/// A replica from what is known of it.
pub(crate) fn start_group(
    hosted: Hosted<'_>,
    snapshot: Option<Result<Loaded, String>>,
    shared: &mut Shared,
    seed: u64,
) -> Group {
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

    let raft = raft_of(id, replica, restored, shared, seed);
    let batch_bytes = batch_bytes(&shared.config);

    let file = recovered
        .map(|group| group.snapshot)
        .filter(|snapshot| snapshot.number > 0);
    let late_bytes = recovered.and_then(|found| found.late_bytes);
    let missing = || file.map(|_| Err("the file is missing".to_owned()));
    let read = snapshot
        .filter(|read| file.is_some() || read.is_ok())
        .or_else(missing);
    // One without members knows nothing of its group yet: the primary sends the state.
    let is_empty = read.is_none() && late_bytes.is_none() && !membership.voters.is_empty();
    let state = is_empty.then(|| empty_state(id, &slots, &shared.config, membership));
    let mut group = Group::new(id, slots, preferred, raft, batch_bytes);
    group.replace_state(state);
    if let Some(file) = file {
        group.snapshot_found(file.number, file.index, (0, None));
    }
    if let Some(read) = read.filter(|_| late_bytes.is_none()) {
        group.adopt(file, read, shared);
    }
    if let Some(bytes) = late_bytes {
        let phase = LoadPhase::AtStart;
        group.executor.set_loading(Loading { file, bytes, phase });
    }
    group.started(shared);
    // After a restart of all nodes it may be the only one with a state. If there is a primary, the pre-vote
    // fails and disturbs nobody.
    let is_awaited =
        recovered.is_some() && preferred_node(&shared.config, id) == Some(shared.config.node);
    if alone || is_awaited {
        group.raft.campaign();
    }
    group
}

fn raft_of(
    group: GroupId,
    replica: ReplicaId,
    restored: Restored,
    shared: &Shared,
    seed: u64,
) -> Raft {
    let (config, incarnation) = (&shared.config, shared.log.incarnation());
    let prng = Store::chances(config, group, incarnation, seed);
    let raft_config = kvorum_raft::Config {
        election_ticks_min: config.election_ticks_min,
        election_ticks_max: config.election_ticks_max,
        heartbeat_ticks: config.heartbeat_ticks,
        append_bytes_max: config.append_bytes_max,
        // Batches wait at the limit, so consensus refuses none.
        uncommitted_bytes_max: limits::UNCOMMITTED_BYTES_MAX as usize
            + config.log.entry_bytes_max as usize,
        has_stored_entries: true,
        planted: config.planted,
        ..kvorum_raft::Config::new(replica, encode_raft)
    };
    Raft::new(raft_config, restored, prng)
}

/// Entries that were shed are in the loaded state, or will be ([`crate::replay`]).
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
        let state = kvorum_cluster::State::initial(plan);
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
    };
    Shard::new(header, keyspace, config.planted)
}

/// Sessions are good for all groups, so their numbers say which group gave them.
fn first_session_of(group: GroupId) -> SessionId {
    SessionId((group.get().saturating_sub(1) << kvorum_kv::limits::SESSION_COUNT_BITS) + 1)
}

pub(crate) fn is_of(loaded: &Loaded, index: Index, term: Term) -> bool {
    (loaded.header.index, loaded.header.term) == (index, term)
}

impl Group {
    /// What is known to be committed is applied in the first turns.
    fn started(&mut self, shared: &mut Shared) {
        if !self.executor.has_state() {
            if !self.executor.is_loading() {
                self.raft.state_lost();
            }
            self.update_can_campaign();
            return;
        }
        if shared.config.planted.has(Bug::AppliedTwice) {
            self.apply_next_early(shared);
        }
    }
}
