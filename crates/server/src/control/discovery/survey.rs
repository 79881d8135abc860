//! Finding a cluster's nodes from the addresses that the operator has named.
//!
//! An address does not say which node answers there: a new node may have the address of a dead one, and a
//! removed node still answers with the cluster as it last knew it. So all nodes are asked, the newest state
//! of the shard manager says who the members are, and a process is matched to a member by cluster and id.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use kvorum_base::SlotSet;
use kvorum_client::Login;
use kvorum_manager::Addresses;
use kvorum_transfer::Connector;
use kvorum_transfer::topology::{Node, Shard, Topology};
use serde::Serialize;

use super::ports::{STATUS_PATH, find_node};
use crate::control::client::{Error, get_soon};
use crate::control::cluster::{ClusterLayout, NodeInfo};
use crate::control::health::Facts;
use crate::control::overview::{RouterView, address_taken};
use crate::control::status::ranges::RangeInfo;
use crate::control::status::{GroupStatus, NodeStatus, ProcessStatus, last_contact};

/// The group of the shard manager.
pub const MANAGER: u64 = 0;

/// The HTTP addresses of the nodes that `kvorum up` starts. They are queried if the operator names none.
const DEFAULT_NODES: [&str; 3] = ["127.0.0.1:7201", "127.0.0.1:7202", "127.0.0.1:7203"];
/// The maximum number of nodes that are queried concurrently, each on a thread.
const QUERIES_MAX: usize = 64;

/// One node's answer, or why there is none.
#[derive(Clone, Serialize)]
pub struct Answer {
    pub http: String,
    /// The node's id, if it is known.
    pub node: Option<u64>,
    #[serde(flatten)]
    pub status: Option<ProcessStatus>,
    /// Why there is no status.
    pub error: Option<String>,
}

/// The statuses of all nodes of a cluster.
#[derive(Default)]
pub struct Survey {
    /// The cluster's id, taken from the first node that the operator named and that belongs to a cluster.
    pub cluster: Option<String>,
    /// The newest state of the cluster's shard manager that any node knows.
    pub layout: Option<ClusterLayout>,
    /// The answers of the cluster's members, by node id.
    pub members: BTreeMap<u64, Answer>,
    /// The answers from addresses that the operator named, but at which no member runs.
    pub outsiders: Vec<Answer>,
    /// The addresses that the operator named, resolved to HTTP addresses.
    pub named: Vec<String>,
}

/// A shard or the shard manager, as its replicas describe it.
#[derive(Default)]
pub struct Group<'a> {
    replicas: Vec<&'a GroupStatus>,
}

impl<'a> Group<'a> {
    /// Returns the primary with the highest term, since a deposed one may still claim to lead.
    pub fn primary(&self) -> Option<&'a GroupStatus> {
        let leading = self.replicas.iter().filter(|one| one.role == "leader");
        leading.max_by_key(|one| one.term).copied()
    }

    /// Returns the primary, or else the replica with the highest applied index.
    pub fn newest(&self) -> Option<&'a GroupStatus> {
        let furthest = self.replicas.iter().max_by_key(|one| one.applied);
        self.primary().or(furthest.copied())
    }
}

impl Answer {
    fn new(asked: &str, found: Result<(String, ProcessStatus), Error>) -> Self {
        let (http, status, error) = match found {
            Ok((http, status)) => (http, Some(status), None),
            Err(error) => (asked.to_owned(), None, Some(error.into())),
        };
        let node = status.as_ref().and_then(ProcessStatus::node);
        Self {
            http,
            node,
            status,
            error,
        }
    }

    pub fn cluster(&self) -> Option<&String> {
        self.status.as_ref()?.cluster.as_ref()
    }

    /// Returns true if this answer came from `http`, or from a node that advertises that address.
    fn is_at(&self, http: &str) -> bool {
        self.http == http || self.advertised() == http
    }

    fn advertised(&self) -> &str {
        self.status
            .as_ref()
            .map_or(&self.http, |status| &status.addresses.http)
    }
}

/// Returns the HTTP addresses of the nodes that accept queries and admin requests for the shard manager.
pub fn entrances(named: &[String]) -> Result<Vec<String>, String> {
    let answers = query_named(named);
    let cluster = answers.iter().find_map(Answer::cluster);
    // A ready node is certainly a member, so use the ready ones among the `named` nodes. Query the rest of
    // the cluster only if there is none, since some nodes may hang.
    let serving = answers.iter().filter(|answer| {
        answer.cluster() == cluster && answer.status.as_ref().is_some_and(|status| status.ready)
    });
    let serving: Vec<String> = serving.map(|answer| answer.http.clone()).collect();
    match serving.is_empty() {
        true => Survey::from_named(answers).entrances(),
        false => Ok(serving),
    }
}

impl Survey {
    /// Queries the nodes at the `named` addresses (default ones if empty), and all nodes that they know of.
    pub fn take(named: &[String]) -> Self {
        Self::from_named(query_named(named))
    }

    /// As [`Self::take`], but fails if no member answers.
    pub fn take_answered(named: &[String]) -> Result<Self, String> {
        let survey = Self::take(named);
        survey.entrances()?;
        Ok(survey)
    }

    /// Returns the error of a node that runs, but gives its status only after a login.
    pub fn login_demand(&self) -> Option<&String> {
        let mut errors = self.all().flat_map(|answer| &answer.error);
        errors.find(|error| error.ends_with(crate::credentials::NEEDS_LOGIN.trim_end()))
    }

    /// Queries all nodes every `interval` until `check` accepts their answers. `None` after `timeout`.
    pub fn poll<T>(
        named: &[String],
        timeout: Duration,
        interval: Duration,
        mut check: impl FnMut(&Self) -> Option<T>,
    ) -> Option<T> {
        let began = Instant::now();
        loop {
            let found = check(&Self::take(named));
            if found.is_some() || began.elapsed() > timeout {
                return found;
            }
            std::thread::sleep(interval);
        }
    }

    fn from_named(named: Vec<Answer>) -> Self {
        let mut survey = Self {
            cluster: named.iter().find_map(Answer::cluster).cloned(),
            named: named.iter().map(|answer| answer.http.clone()).collect(),
            ..Self::default()
        };
        let mut answers = named.clone();
        loop {
            let listed = survey.listed_by(&answers).map(|(_, http)| http);
            let unasked = listed.filter(|http| !answers.iter().any(|answer| answer.is_at(http)));
            let unasked: BTreeSet<String> = unasked.cloned().collect();
            if unasked.is_empty() {
                break;
            }
            answers.extend(at_once(&Vec::from_iter(unasked), |http| {
                Answer::new(
                    http,
                    get_soon(http, STATUS_PATH).map(|status| (http.clone(), status)),
                )
            }));
        }
        let own: Vec<&Answer> = answers
            .iter()
            .filter(|answer| survey.is_own(answer))
            .collect();
        let layouts = at_once(&own, |answer| {
            get_soon(&answer.http, "/api/v1/cluster").ok()
        });
        survey.layout = layouts
            .into_iter()
            .flatten()
            .max_by_key(ClusterLayout::newness);
        survey.members = survey.members_among(&answers);
        let is_outsider = |answer: &Answer| {
            let mut members = survey.members.values();
            match answer.status {
                Some(_) => !members
                    .any(|member| member.status.is_some() && member.is_at(answer.advertised())),
                None => {
                    !members.any(|member| member.is_at(&answer.http))
                        && !survey.serves_clients_at(&answer.http)
                }
            }
        };
        survey.outsiders = named.into_iter().filter(is_outsider).collect();
        survey
    }

    /// Returns true if `answer` comes from a process of this cluster.
    pub fn is_own(&self, answer: &Answer) -> bool {
        self.cluster.is_some() && answer.cluster() == self.cluster.as_ref()
    }

    fn serves_clients_at(&self, address: &str) -> bool {
        let mut nodes = self.layout.iter().flat_map(|layout| &layout.nodes);
        nodes.any(|node| node.client == address)
    }

    /// Returns the ids and HTTP addresses of the nodes that the processes of this cluster know of.
    fn listed_by<'a>(&self, answers: &'a [Answer]) -> impl Iterator<Item = (u64, &'a String)> {
        let own = answers.iter().filter(|answer| self.is_own(answer));
        let members = own
            .flat_map(|answer| &answer.status)
            .flat_map(|status| &status.members);
        members.map(|member| (member.node, &member.addresses.http))
    }

    fn members_among(&self, answers: &[Answer]) -> BTreeMap<u64, Answer> {
        let mut listed: BTreeMap<u64, &String> = match &self.layout {
            Some(layout) => layout
                .nodes
                .iter()
                .map(|node| (node.node, &node.http))
                .collect(),
            None => self.listed_by(answers).collect(),
        };
        let own = || answers.iter().filter(|answer| self.is_own(answer));
        let removed = own()
            .flat_map(|answer| &answer.status)
            .filter(|status| status.removed);
        for node in removed.filter_map(ProcessStatus::node) {
            listed.remove(&node);
        }
        let members = listed.into_iter().map(|(node, http)| {
            let processes = own().filter(|answer| answer.node == Some(node));
            if let Some(answer) = processes.min_by_key(|answer| !answer.is_at(http)) {
                return (node, answer.clone());
            }
            let error = match answers.iter().find(|answer| answer.is_at(http)) {
                Some(Answer {
                    status: Some(other),
                    ..
                }) => Some(address_taken(other, self.cluster.as_deref())),
                Some(silent) => silent.error.clone(),
                None => Some("the node has just joined and was not asked yet".to_owned()),
            };
            let answer = Answer {
                http: http.clone(),
                node: Some(node),
                status: None,
                error,
            };
            (node, answer)
        });
        members.collect()
    }

    /// Returns the HTTP addresses of the members that answer. Those that the operator named come first.
    pub fn entrances(&self) -> Result<Vec<String>, String> {
        let running = self
            .members
            .values()
            .filter(|member| member.status.is_some());
        let mut entrances: Vec<String> = running.map(|member| member.http.clone()).collect();
        entrances.sort_by_key(|http| !self.named.contains(http));
        if !entrances.is_empty() {
            return Ok(entrances);
        }
        let reasons = self.all().filter_map(|answer| match &answer.status {
            Some(status) => Some(format!("{}: {}", answer.http, status.reason.as_ref()?)),
            None => answer.error.clone(),
        });
        Err(format!(
            "no node of a cluster answers ({}). Start the cluster, or name its nodes with --cluster",
            reasons.collect::<Vec<_>>().join("; ")
        ))
    }

    /// Returns the answers of the cluster's members, then those from other addresses that the operator named.
    pub fn all(&self) -> impl Iterator<Item = &Answer> {
        self.members.values().chain(&self.outsiders)
    }

    /// Returns the statuses of the members that answer.
    pub fn running(&self) -> impl Iterator<Item = &ProcessStatus> {
        self.members.values().flat_map(|member| &member.status)
    }

    /// Returns the status of each member that has started.
    pub fn statuses(&self) -> impl Iterator<Item = &NodeStatus> {
        self.running().flat_map(|process| &process.status)
    }

    pub fn member(&self, node: u64) -> Option<&Answer> {
        self.members.get(&node)
    }

    pub fn answers(&self, node: u64) -> bool {
        self.member(node)
            .is_some_and(|member| member.status.is_some())
    }

    /// Returns a node as the shard manager knows it.
    pub fn known(&self, node: u64) -> Option<&NodeInfo> {
        self.layout.as_ref()?.node(node)
    }

    /// Returns a member's addresses, zone and host. Prefers its own report, since a restart may change them.
    pub fn place_of(&self, node: u64) -> Option<Addresses> {
        let own = self.member(node)?.status.as_ref().map(|own| &own.addresses);
        let listed = || {
            let mut members = self.running().flat_map(|process| &process.members);
            Some(&members.find(|member| member.node == node)?.addresses)
        };
        own.or_else(listed)?.to_cluster().ok()
    }

    /// Returns true if the operator has drained the node, and no replica of a shard is left on it.
    pub fn is_drained(&self, node: u64) -> bool {
        self.known(node)
            .is_some_and(|known| known.state == "draining" && known.replicas == 0)
    }

    /// Returns true if a node is healthy, and the shard manager has assigned it no replica.
    pub fn is_spare(&self, node: u64) -> bool {
        let status = self.member(node).and_then(|member| member.status.as_ref());
        status.is_some_and(ProcessStatus::holds_no_data)
            && self.known(node).is_some_and(|known| known.replicas == 0)
    }

    /// Seconds since any other node heard from `node`, if they report that.
    pub fn silent_s(&self, node: u64) -> Option<u64> {
        last_contact(node, self.running()).map(|peer| peer.silent_ms / 1000)
    }

    /// Returns a text that says for how long and why a member is down; `None` if it is up.
    pub fn down(&self, member: &Answer) -> Option<String> {
        let why = member.error.as_ref()?;
        Some(match member.node.and_then(|node| self.silent_s(node)) {
            None | Some(0) => format!("DOWN: {why}"),
            Some(seconds @ ..120) => format!("DOWN for {seconds} s: {why}"),
            Some(seconds @ ..7200) => format!("DOWN for {} min: {why}", seconds / 60),
            Some(seconds) => format!("DOWN for {} h: {why}", seconds / 3600),
        })
    }

    /// Returns the shard manager and the shards by number, also those of which no replica answers.
    pub fn groups(&self) -> BTreeMap<u64, Group<'_>> {
        let mut groups: BTreeMap<u64, Group<'_>> = BTreeMap::new();
        for replica in self.statuses().flat_map(NodeStatus::replicas) {
            let group = groups.entry(replica.group).or_default();
            group.replicas.push(replica);
        }
        let Some(layout) = &self.layout else {
            return groups;
        };
        let wanted = layout
            .shards
            .iter()
            .map(|shard| shard.shard)
            .chain([MANAGER]);
        wanted
            .map(|id| (id, groups.remove(&id).unwrap_or_default()))
            .collect()
    }

    /// Returns the groups that must be available. That excludes shards without slots that are being created
    /// or deleted.
    pub fn needed_groups(&self) -> BTreeMap<u64, Group<'_>> {
        let mut groups = self.groups();
        let shards = self.layout.iter().flat_map(|layout| &layout.shards);
        for shard in shards.filter(|shard| shard.slots == 0 && shard.state != "serving") {
            groups.remove(&shard.shard);
        }
        groups
    }

    /// Returns the key ranges of the range-partitioned databases, preferably from a node that is ready.
    pub fn ranges(&self) -> &[RangeInfo] {
        let statuses = self
            .running()
            .filter(|process| process.ready)
            .chain(self.running());
        let mut tables = statuses.filter_map(|process| Some(&process.status.as_ref()?.ranges[..]));
        tables.find(|table| !table.is_empty()).unwrap_or_default()
    }

    fn topology(&self) -> Topology {
        let node = |process: &ProcessStatus| {
            let groups = process.status.iter().flat_map(|status| &status.groups);
            Node {
                id: process.node().unwrap_or_default(),
                client: process.addresses.client.clone(),
                one_redis: process.redis.clone(),
                slots: SlotSet::of_runs(groups.flat_map(|group| &group.slots).copied()),
                memory_max_bytes: process
                    .status
                    .as_ref()
                    .map_or(0, |status| status.memory_max_bytes),
            }
        };
        let shard = |group: &Group<'_>| {
            let primary = group
                .primary()
                .filter(|primary| !primary.slots.is_empty())?;
            let process = self.member(primary.primary?)?.status.as_ref()?;
            Some(Shard {
                slots: SlotSet::of_runs(primary.slots.iter().copied()),
                primary: process.addresses.client.clone(),
                keys: primary.keys,
            })
        };
        let groups = self.groups();
        let newest = || groups.values().filter_map(Group::newest);
        let ordered = BTreeSet::from_iter(self.ranges().iter().map(|range| range.database));
        Topology {
            cluster: self.cluster.clone(),
            nodes: self.running().map(node).collect(),
            shards: groups.values().filter_map(shard).collect(),
            lacks_primary: self
                .needed_groups()
                .values()
                .any(|group| group.primary().is_none()),
            memory_bytes: newest().map(|group| group.memory_bytes).sum(),
            logical_bytes: newest().map(|replica| replica.logical_bytes).sum(),
            ordered: ordered.into_iter().collect(),
        }
    }
}

/// Returns the facts by which the health of the surveyed cluster is judged.
#[must_use]
pub fn facts<'a>(survey: &'a Survey, routers: &'a [RouterView]) -> Facts<'a> {
    let members = survey.members.iter().map(|(node, member)| {
        let error = member.error.as_deref().unwrap_or_default();
        (*node, member.status.as_ref().ok_or(error))
    });
    let copies = survey.outsiders.iter().filter(|other| survey.is_own(other));
    Facts {
        now_ms: kvorum_transfer::units::now_ms() as u64,
        layout: survey.layout.as_ref(),
        members: members.collect(),
        running_twice: copies.filter_map(|other| other.node).collect(),
        routers,
        ..Facts::default()
    }
}

/// Returns a connector to the cluster with these nodes or routers, for a backup, a restore or an export.
pub fn connector(named: &[String], login: Login) -> Connector {
    let named = named.to_vec();
    Connector::new(login, move || Ok(Survey::take_answered(&named)?.topology()))
}

/// Returns the id of the cluster that answers at the `named` addresses, or at the default ones.
#[must_use]
pub fn cluster_at(named: &[String]) -> Option<String> {
    query_named(named).iter().find_map(Answer::cluster).cloned()
}

fn query_named(named: &[String]) -> Vec<Answer> {
    match named {
        [] => query_until_found(&DEFAULT_NODES),
        named => at_once(named, |address| Answer::new(address, find_node(address))),
    }
}

/// Queries the addresses in turn. Returns the answer of the first cluster member, or else all answers.
fn query_until_found(addresses: &[&str]) -> Vec<Answer> {
    let mut answers: Vec<Answer> = Vec::new();
    for address in addresses {
        let answer = Answer::new(address, find_node(address));
        let is_member = |status: &ProcessStatus| status.cluster.is_some() && !status.removed;
        let is_found = answer.status.as_ref().is_some_and(is_member);
        answers.push(answer);
        if is_found {
            break;
        }
    }
    // The operator did not name these default addresses, so if any of them answers, omit those that do not.
    if answers.iter().any(|answer| answer.status.is_some()) {
        answers.retain(|answer| answer.status.is_some());
    }
    answers
}

/// Runs `ask` in parallel, so that the timeouts of hanging nodes overlap.
pub fn at_once<T: Sync, A: Send>(all: &[T], ask: impl Fn(&T) -> A + Sync) -> Vec<A> {
    let mut answers = Vec::new();
    for some in all.chunks(QUERIES_MAX) {
        std::thread::scope(|scope| {
            let ask = &ask;
            let start = |one| {
                std::thread::Builder::new()
                    .spawn_scoped(scope, move || ask(one))
                    .map_err(|_| one)
            };
            let threads: Vec<_> = some.iter().map(start).collect();
            // If no thread could be spawned, run the query on this one instead of panicking. Nodes run this
            // code for backups, and a panic would kill the node.
            answers.extend(threads.into_iter().map(|thread| match thread {
                Ok(thread) => thread.join().expect("asking does not panic"),
                Err(one) => ask(one),
            }));
        });
    }
    answers
}
