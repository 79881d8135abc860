//! The whole cluster at one moment: the JSON of `/api/v1/overview`, and what the dashboard draws.
//!
//! The overview joins two sources. The shard manager has the desired state: nodes, shards and slot owners.
//! Nodes and routers report the actual state: leaders, lag and silence. Neither is enough: a dead node
//! reports nothing, and the shard manager declares it dead only after minutes.

pub(super) mod poller;
pub(super) mod recorder;
mod routers;
mod silences;
pub(super) mod timeline;
pub mod traffic;

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::GroupId;
use kvorum_manager::{self as cluster, MANAGER, MoveId, State};
use kvorum_node::status::CatchUpStatus;
use kvorum_resp::Reason;
use serde::{Deserialize, Serialize};

use super::cluster::{ClusterLayout, ShardInfo};
use super::health::{Facts, Fault, Milestones};
use super::status::{GroupStatus, MoveStatus, NodeStatus, ProcessStatus, last_contact};
use crate::control::cluster::together::TogetherInfo;
use crate::control::journal::Journal;
use crate::control::standby::Standby;
use crate::control::status::ranges::RangeInfo;
use crate::router::http::RouterReport;

/// Why a node gives no status, if its directory is lost or not mounted.
pub const EMPTIED: &str = "a node with an empty directory has its address now";

/// Maximum characters shown of a router's reason for not being ready, which is untrusted text.
const REASON_CHARS_MAX: usize = 200;

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Overview {
    /// The time of the overview in Unix milliseconds, by the queried node's clock.
    pub at_ms: u64,
    /// The queried node's phase: `uninitialised`, `prepared`, `starting` or `started`.
    pub state: String,
    pub version: String,
    pub cluster: Option<String>,
    /// The id of the queried node.
    pub node: Option<u64>,
    /// The number of the newest config, which assigns slots to shards.
    pub config: u64,
    /// Whether every slot is where it should be and every shard has its replicas.
    pub settled: bool,
    /// All faults that need the operator, the worst first.
    pub faults: Vec<Fault>,
    /// The status of the journal (the change log for point-in-time recovery), if the cluster writes one.
    pub journal: Option<Journal>,
    /// The replication status, if this cluster is a standby of another one.
    pub standby: Option<Standby>,
    /// True if the cluster refuses clients, because it is a standby or a switchover is in progress.
    pub closed: bool,
    pub routers: Vec<RouterView>,
    /// The shard manager's own group.
    pub manager: GroupView,
    pub shards: Vec<ShardView>,
    pub nodes: Vec<NodeView>,
    /// All slots in order, as ranges with the same owner and move target.
    pub slots: Vec<SlotsView>,
    /// The key ranges of all databases that are sharded by range, in order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ranges: Vec<RangeInfo>,
    /// The slot moves in progress.
    pub moves: Vec<MoveView>,
    /// The slots that are kept on one shard because requests use them together.
    pub together: TogetherInfo,
    /// The tasks that the shard manager has given to nodes and that are not finished, as text.
    pub orders: Vec<String>,
    /// The directory in which the queried node looks for results of `kvorum bench scale`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub benchmarks_dir: Option<String>,
}

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct RouterView {
    pub http: String,
    /// The router's client port; 0 if the router does not answer.
    pub port: u16,
    pub ready: bool,
    pub reason: Option<String>,
    pub clients: u64,
    pub requests_waiting: u64,
    /// The number of error replies since the router's start, by error code.
    pub errors: BTreeMap<String, u64>,
    /// When the router's TLS certificate expires, in Unix seconds.
    pub certificate_expiry_s: Option<u64>,
}

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeView {
    pub node: u64,
    /// The node's state at the shard manager: `in`, `draining`, `dead` or `damaged`.
    pub state: String,
    /// True if the node answers the queried node's polls.
    pub answers: bool,
    /// How long the node has not answered, in milliseconds.
    pub silent_ms: u64,
    /// True if the node serves clients. A node without replicas does so by redirecting them.
    pub ready: bool,
    /// Why the node does not answer, or is not ready.
    pub reason: Option<String>,
    pub client: String,
    /// The node's HTTP address, which also serves the dashboard.
    pub http: String,
    /// The node's `--host`, or else the host in its peer address.
    pub host: String,
    pub pid: u32,
    /// The milliseconds since the node started.
    pub uptime_ms: u64,
    /// The number of connected clients, not counting connections from routers and other nodes.
    pub clients: u64,
    /// The number of commands that the node handled in the last full second.
    pub commands_per_second: u64,
    /// The node's memory, disk and CPU usage, if it answers.
    pub resources: Option<Resources>,
    /// The number of error replies since the node's start, by error code.
    pub errors: BTreeMap<String, u64>,
}

/// A node's resource usage and limits. A limit is 0 if there is none, or if it is not known.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Resources {
    pub data_bytes: u64,
    pub memory_max_bytes: u64,
    pub resident_bytes: u64,
    pub disk_free_bytes: u64,
    pub disk_total_bytes: u64,
    pub disk_used_bytes: u64,
    pub disk_reserve_bytes: u64,
    /// How many nodes share the disk. `disk_free_bytes` is one node's share.
    pub nodes_here: u32,
    pub cpu_percent: u64,
    pub cores: u64,
}

impl From<&NodeStatus> for Resources {
    fn from(node: &NodeStatus) -> Self {
        Self {
            data_bytes: node.data_bytes(),
            memory_max_bytes: node.memory_max_bytes,
            resident_bytes: node.process.memory_bytes,
            disk_free_bytes: node.disk_free_bytes,
            disk_total_bytes: node.disk_total_bytes,
            disk_used_bytes: node.disk_used_bytes,
            disk_reserve_bytes: node.disk_reserve_bytes,
            nodes_here: node.nodes_here,
            cpu_percent: node.process.cpu_percent,
            cores: node.process.cores,
        }
    }
}

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupView {
    /// The node of the group's primary, if one is known.
    pub primary: Option<u64>,
    /// The group's level (the feature version by which it applies entries), if a replica answers.
    pub level: Option<u32>,
    pub term: u64,
    pub commit: u64,
    /// Whether the group was ever recovered from one replica after losing its majority.
    pub recovered: bool,
    /// The group's replicas, in the order of their creation.
    pub replicas: Vec<ReplicaView>,
}

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplicaView {
    pub node: u64,
    /// `primary`, `replica`, or `joining`.
    pub role: String,
    /// True if the replica's node answers status requests.
    pub answers: bool,
    /// The number of log entries by which the replica is behind its primary, if that is known.
    pub behind: Option<u64>,
    /// The milliseconds since the primary last received a message from this replica, if known.
    pub silent_ms: Option<u64>,
    /// The replica's progress in catching up with its primary, while it is behind and its node answers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub catch_up: Option<CatchUpStatus>,
}

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct ShardView {
    pub shard: u64,
    pub name: String,
    /// `founding`, `serving`, `leaving` or `retired`.
    pub state: String,
    pub slots: u32,
    /// The number of slots that the shard should have.
    pub slots_wanted: u32,
    pub keys: u64,
    /// Bytes of keys and values.
    pub bytes: u64,
    #[serde(flatten)]
    pub group: GroupView,
}

/// A range of consecutive slots.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct SlotsView {
    pub first: u16,
    /// The last slot, inclusive.
    pub last: u16,
    pub shard: Option<u64>,
    /// The target shard, if the slots are moving.
    pub moving_to: Option<u64>,
}

/// A move of slots between two shards that is in progress.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct MoveView {
    pub id: u64,
    pub from: Option<u64>,
    pub to: u64,
    pub slots: u32,
    /// `waiting`, `sending`, or `sealed` (the source shard has stopped serving the slots).
    pub phase: String,
    pub cancelled: bool,
    pub sent_bytes: u64,
    /// The size of the moving slots' data.
    pub bytes: u64,
    /// The mean transfer rate since the source shard began to send the slots' data.
    pub bytes_per_second: u64,
    /// The estimated seconds until all data is sent, not counting keys that change meanwhile.
    pub left_s: Option<u64>,
}

/// The result of polling a process.
#[derive(Clone, Debug)]
pub struct PollResult<T> {
    pub http: String,
    /// The response, or why there is none.
    pub answer: Result<T, String>,
    /// How long the process has failed to answer polls, in milliseconds.
    pub silent_ms: u64,
}

#[derive(Clone, Debug)]
pub struct Sources<'a> {
    /// The time, in milliseconds since 1970.
    pub at_ms: u64,
    pub own: &'a ProcessStatus,
    /// The queried node's copy of the shard manager's state.
    pub manager: Option<&'a State>,
    /// The poll results of all nodes, including the queried one.
    pub nodes: &'a [PollResult<ProcessStatus>],
    /// The poll results of the routers.
    pub routers: &'a [PollResult<RouterReport>],
}

impl Sources<'_> {
    /// Builds the overview. `due` has the log index that each replica must have applied, or else it counts as
    /// lagging. Also returns the `due` for a later overview.
    #[must_use]
    pub fn overview(&self, due: Milestones) -> (Overview, Milestones) {
        let own = self.own;
        let blank = Overview {
            at_ms: self.at_ms,
            state: own.state.clone(),
            version: own.version.clone(),
            cluster: own.cluster.clone(),
            node: own.status.as_ref().map(|status| status.node),
            routers: self.routers(),
            ..Overview::default()
        };
        let Some(state) = self.manager else {
            return (blank, Milestones::default());
        };
        let (layout, said) = (ClusterLayout::from(state), Said::by(self.nodes, own));
        let shards = layout.shards.iter().map(|shard| said.shard(state, shard));
        let moves = state.moves().iter();
        let nodes = self.nodes(&layout, &said);
        let members = nodes.iter().map(|view| {
            let reason = view.reason.as_deref().unwrap_or_default();
            (view.node, said.nodes.get(&view.node).copied().ok_or(reason))
        });
        let facts = Facts {
            now_ms: self.at_ms,
            layout: Some(&layout),
            members: members.collect(),
            running_twice: said.twice.clone(),
            routers: &blank.routers,
            due,
        };
        let milestones = facts.milestones();
        let overview = Overview {
            faults: facts.faults(),
            journal: facts.journal().cloned(),
            standby: facts.standby().cloned(),
            closed: facts.is_closed(),
            config: layout.config,
            settled: layout.settled,
            manager: said.group(state, MANAGER).0,
            shards: shards.collect(),
            nodes,
            slots: slots(state),
            ranges: own
                .status
                .iter()
                .flat_map(|status| status.ranges.clone())
                .collect(),
            moves: moves.map(|(id, open)| said.moving(*id, open)).collect(),
            together: layout.together,
            orders: layout.orders,
            ..blank
        };
        (overview, milestones)
    }

    /// Returns the routers, deduplicated. A router can be found twice if it shares a machine with a node that
    /// has a host name. That node leads to it by the host name, and the other nodes by its IP address.
    fn routers(&self) -> Vec<RouterView> {
        let mut seen = BTreeSet::new();
        let routers = self.routers.iter().filter(|router| match &router.answer {
            Ok(said) if !said.run_id.is_empty() => seen.insert(&said.run_id),
            _ => true,
        });
        routers.map(RouterView::from).collect()
    }

    fn nodes(&self, layout: &ClusterLayout, all_said: &Said<'_>) -> Vec<NodeView> {
        let nodes = layout.nodes.iter().map(|known| {
            let heard = self.nodes.iter().find(|heard| heard.http == known.http);
            let said = all_said.nodes.get(&known.node);
            let status = said.and_then(|said| said.status.as_ref());
            let is_excused = said.is_some_and(|said| said.only_lacks_data(layout));
            let silent_ms = || {
                let by_peers = last_contact(known.node, all_said.nodes.values().copied());
                let by_looks = heard.map_or(0, |heard| heard.silent_ms);
                by_peers.map_or(0, |peer| peer.silent_ms).max(by_looks)
            };
            let reason = match (said, heard.map(|heard| &heard.answer)) {
                (Some(said), _) => said.reason.clone().filter(|_| !is_excused),
                (None, Some(Err(reason))) => Some(reason.clone()),
                (None, Some(Ok(other))) => Some(address_taken(other, self.own.cluster.as_deref())),
                (None, None) => Some("the node was not asked yet".to_owned()),
            };
            let links = status.map_or(0, |status| {
                status.routers.iter().map(|(_, links)| links).sum::<u64>() + status.node_links
            });
            NodeView {
                node: known.node,
                state: known.state.clone(),
                answers: said.is_some(),
                silent_ms: said.map_or_else(silent_ms, |_| 0),
                ready: is_excused || said.is_some_and(|said| said.ready),
                reason,
                client: known.client.clone(),
                http: known.http.clone(),
                host: known.host.clone().unwrap_or_default(),
                pid: said.map_or(0, |said| said.pid),
                uptime_ms: status.map_or(0, |status| status.uptime_ms),
                clients: status.map_or(0, |status| status.connections.saturating_sub(links)),
                commands_per_second: status.map_or(0, |status| status.commands_per_second),
                resources: status.map(Resources::from),
                errors: status
                    .map(|status| status.statistics.refusals.clone())
                    .unwrap_or_default(),
            }
        });
        nodes.collect()
    }
}

/// Returns why a node of this cluster counts as down although a process answers at its address.
#[must_use]
pub fn address_taken(by: &ProcessStatus, cluster: Option<&str>) -> String {
    match by.node() {
        Some(node) if by.cluster.as_deref() == cluster => {
            format!("node {node} has its address now")
        }
        _ if by.cluster.is_none() => EMPTIED.to_owned(),
        _ => "another process answers at its address".to_owned(),
    }
}

/// The nodes' status reports, indexed by node, group and slot move for speed: there may be a thousand shards.
#[derive(Debug, Default)]
struct Said<'a> {
    /// Each node's status, keyed by the id that it reports. An address could later belong to another node.
    nodes: BTreeMap<u64, &'a ProcessStatus>,
    /// The ids of the nodes that are running twice: two processes with different addresses claim each id.
    twice: Vec<u64>,
    /// For each Raft group, its replicas as (node id, status).
    replicas: BTreeMap<u64, Vec<(u64, &'a GroupStatus)>>,
    /// The status of each slot move's latest attempt. A deposed primary may still report an older attempt.
    moves: BTreeMap<u64, &'a MoveStatus>,
}

impl<'a> Said<'a> {
    fn by(nodes: &'a [PollResult<ProcessStatus>], own: &ProcessStatus) -> Self {
        let mut all = Self::default();
        for said in nodes.iter().filter_map(|heard| heard.answer.as_ref().ok()) {
            let Some(node) = said.node().filter(|_| said.cluster == own.cluster) else {
                continue;
            };
            if all.nodes.entry(node).or_insert(said).addresses != said.addresses {
                all.twice.push(node);
            }
            let Some(status) = &said.status else { continue };
            for group in status.manager.iter().chain(&status.groups) {
                let replicas = all.replicas.entry(group.group).or_default();
                replicas.push((status.node, group));
            }
            for stream in &status.moves {
                let newest = all.moves.entry(stream.id).or_insert(stream);
                if newest.attempt < stream.attempt {
                    *newest = stream;
                }
            }
        }
        all
    }

    fn shard(&self, state: &State, known: &ShardInfo) -> ShardView {
        let (group, newest) = self.group(state, GroupId(known.shard));
        ShardView {
            shard: known.shard,
            name: known.name.clone(),
            state: known.state.clone(),
            slots: known.slots,
            slots_wanted: known.slots_wanted,
            keys: newest.map_or(0, |newest| newest.keys),
            bytes: newest.map_or(0, |newest| newest.logical_bytes),
            group,
        }
    }

    /// Returns what the overview shows of a Raft group, and the status of its most up-to-date replica.
    fn group(&self, state: &State, id: GroupId) -> (GroupView, Option<&'a GroupStatus>) {
        let reports = self.replicas.get(&id.get()).map_or(&[][..], Vec::as_slice);
        // A deposed primary may still claim to lead, so choose the one with the highest term.
        let leading = reports.iter().filter(|(_, group)| group.role == "leader");
        let leader = leading.max_by_key(|(_, group)| group.term).copied();
        // A primary that this node cannot reach may still serve clients, so check whom its followers name.
        let followed = || {
            let last = reports
                .iter()
                .max_by_key(|(_, group)| (group.term, group.primary));
            last.and_then(|(_, group)| group.primary)
        };
        // Do not show a loading replica as primary: if elected, it serves no clients and soon steps down.
        let serves = |node: &u64| {
            !reports
                .iter()
                .any(|(at, group)| at == node && group.loading)
        };
        let primary = leader
            .map(|(node, _)| node)
            .or_else(|| followed().filter(serves));
        let newest = leader.or_else(|| {
            reports
                .iter()
                .max_by_key(|(_, group)| group.applied)
                .copied()
        });
        let newest = newest.map(|(_, group)| group);
        let replicas = state.shards().get(&id).map(|shard| shard.replicas.values());
        let view = GroupView {
            primary,
            level: newest.map(|newest| newest.level),
            term: newest.map_or(0, |newest| newest.term),
            commit: newest.map_or(0, |newest| newest.commit),
            recovered: newest.is_some_and(|newest| newest.recovered),
            replicas: replicas
                .into_iter()
                .flatten()
                .map(|replica| self.replica(replica, primary, leader.map(|(_, group)| group)))
                .collect(),
        };
        (view, newest)
    }

    fn replica(
        &self,
        replica: &cluster::Replica,
        primary: Option<u64>,
        leader: Option<&GroupStatus>,
    ) -> ReplicaView {
        let node = replica.node.get();
        let role = match replica.role {
            _ if primary == Some(node) => "primary",
            cluster::Role::Voter => "replica",
            cluster::Role::Joining => "joining",
        };
        let follower = leader.and_then(|group| group.follower(node));
        let answers = self.nodes.contains_key(&node);
        ReplicaView {
            node,
            role: role.to_owned(),
            answers,
            behind: leader
                .zip(follower)
                .map(|(group, follower)| group.last.saturating_sub(follower.matched)),
            silent_ms: follower.map(|follower| follower.silent_ms),
            catch_up: follower
                .and_then(|follower| follower.catch_up)
                .filter(|_| answers),
        }
    }

    fn moving(&self, id: MoveId, open: &cluster::Move) -> MoveView {
        let stream = self.moves.get(&id.get()).copied();
        MoveView {
            id: id.get(),
            from: open.from.map(GroupId::get),
            to: open.to.get(),
            slots: open.slots.len(),
            phase: stream.map_or("waiting", |stream| &stream.phase).to_owned(),
            cancelled: open.cancel_requested,
            sent_bytes: stream.map_or(0, |stream| stream.sent_bytes),
            bytes: stream.map_or(0, |stream| stream.bytes),
            bytes_per_second: stream.map_or(0, MoveStatus::rate),
            left_s: stream.and_then(MoveStatus::left_s),
        }
    }
}

fn slots(state: &State) -> Vec<SlotsView> {
    let runs = state
        .slots()
        .runs_by(|a, b| (a.owner, a.open) == (b.owner, b.open));
    runs.map(|(first, last, owned)| SlotsView {
        first,
        last,
        shard: owned.owner.map(GroupId::get),
        moving_to: state.moves().get(&owned.open).map(|open| open.to.get()),
    })
    .collect()
}

impl From<&PollResult<RouterReport>> for RouterView {
    fn from(heard: &PollResult<RouterReport>) -> Self {
        let http = heard.http.clone();
        match &heard.answer {
            Ok(said) => Self {
                http,
                port: said.port,
                ready: said.ready,
                reason: (said.reason.as_ref())
                    .map(|reason| reason.chars().take(REASON_CHARS_MAX).collect()),
                clients: said.clients,
                requests_waiting: said.routing.requests_waiting as u64,
                errors: (Reason::ALL.iter())
                    .filter_map(|reason| said.statistics.refusals.get_key_value(reason.word()))
                    .map(|(word, count)| (word.clone(), *count))
                    .collect(),
                certificate_expiry_s: said.certificate_expiry_s,
            },
            Err(reason) => Self {
                http,
                reason: Some(reason.clone()),
                ..Self::default()
            },
        }
    }
}
