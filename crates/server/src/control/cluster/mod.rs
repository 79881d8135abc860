//! The shard manager over HTTP: its state, and operators' orders.
//!
//! Any node answers. A read returns the node's newest state, which may be slightly stale. An order is
//! forwarded to the shard manager's primary. After a timeout its outcome is unknown, but an order with an
//! issuer can be retried, and is executed only once.

pub mod balancing;
pub mod paused;
pub mod recover;
pub mod secret;
mod shares;
pub mod together;

use std::sync::Arc;
use std::time::Duration;

use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{GroupId, MoveId, NodeId, ReplicaId, Slot, Term};
use kvorum_manager::{
    self as cluster, Command, IssuerId, MANAGER, NewShard, Reply, Request, ShardRef, SlotRuns,
    State,
};
use kvorum_node::Control;
use kvorum_node::format::manager::Answer;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::{ControlState, lock};
use balancing::BalancingInfo;
use shares::{Shares, length, shards_of};
use together::TogetherInfo;

/// The timeout of an admin request. The event loop has a shorter one, which normally fires first.
const ORDER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long an admin request waits for slot co-location or load balancing to become available, which they do
/// shortly after a new cluster is ready.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(5);
const BEGIN_POLL: Duration = Duration::from_millis(50);
/// A drained node that has been silent for this long can be removed without its cooperation.
const SILENT_MS_MIN: u64 = 2000;

/// An operator's command to the shard manager.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "order", rename_all = "kebab-case")]
pub enum OperatorCommand {
    /// Add shards; slots move to them gradually.
    AddShards {
        /// The names of the new shards; `None` gets a generated name.
        names: Vec<Option<String>>,
        /// The number of replicas of each new shard, on different nodes.
        replicas: u8,
    },
    /// Remove a shard; it serves until all its slots have moved.
    RemoveShard {
        /// The shard's name or number.
        shard: String,
    },
    /// Move slots to a shard. They stay there until the next change to the set of shards.
    MoveSlots {
        /// The slots to move, as inclusive ranges.
        slots: Vec<(u16, u16)>,
        /// The target shard's name or number.
        shard: String,
    },
    /// Spread the slots evenly over the shards.
    Rebalance,
    /// Enable or disable moving slots that requests often use together onto one shard.
    SetTogether {
        /// True to move slots that are used together onto one shard.
        on: bool,
    },
    /// Forget which slots are kept together on one shard, so that they can move apart again.
    ForgetTogether,
    /// Enable or disable balancing by load.
    SetBalance { on: bool },
    /// Enable or disable `--shards auto`.
    SetAutoShards { on: bool },
    /// Cancel a move, if it is not too late.
    CancelMove { id: u64 },
    /// Move a node's replicas to other nodes, or allow it to have replicas again.
    DrainNode {
        node: u64,
        /// True to empty the node; false to end its draining.
        draining: bool,
    },
    /// Forget a node that has no replicas any more.
    RemoveNode { node: u64 },
    /// Set how many replicas a shard should have.
    SetReplicas {
        /// The shard's name or number.
        shard: String,
        replicas: u8,
    },
    /// Transfer a shard's leadership to a node, and keep it there.
    TransferPrimary {
        /// The shard's name or number.
        shard: String,
        node: u64,
    },
    /// Recover a shard from one replica, after the permanent loss of its majority.
    Recover {
        /// The shard's name or number.
        shard: String,
        /// The node that has the replica.
        node: u64,
        /// The highest term that was seen at any replica.
        term: u64,
    },
    /// Set how many slot moves and replica changes may run concurrently.
    Configure {
        /// Maximum number of concurrent moves.
        moves: Option<u32>,
        /// Maximum number of Raft groups that change their membership concurrently.
        changes: Option<u32>,
    },
}

/// The body of an admin request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Given {
    /// The idempotency token. Only one request is executed for each token, and a retry gets the original
    /// reply. Without a token, a repeated request is executed again.
    pub issuer: Option<u64>,
    #[serde(flatten)]
    pub order: OperatorCommand,
}

/// An idempotency token for one admin request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Issuer {
    pub issuer: u64,
}

/// The reply to an admin request that was executed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Carried {
    pub text: String,
}

/// Why an admin request failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Failure {
    /// The request was refused, and a retry would be too.
    Refused(String),
    /// The request was not executed, or its outcome is unknown.
    Unanswered(String),
}

impl From<String> for Failure {
    fn from(reason: String) -> Self {
        Self::Refused(reason)
    }
}

impl OperatorCommand {
    /// The admin request that makes the limits on concurrent slot moves and replica changes count for each
    /// node, instead of for the whole cluster.
    pub const LIMITS_PER_NODE: Self = Self::Configure {
        moves: Some(cluster::Settings::PER_NODE.moves_open_max),
        changes: Some(cluster::Settings::PER_NODE.changes_open_max),
    };

    /// Translates the admin request into a log command, using this node's copy of the shard manager's state.
    fn command(&self, state: &State) -> Result<Command, String> {
        Ok(match self {
            Self::AddShards { names, replicas } => Command::Join {
                shards: new_shards(state, names, *replicas)?,
            },
            Self::RemoveShard { shard } => Command::Leave {
                shards: vec![shard_ref(shard)],
            },
            Self::MoveSlots { slots, shard } => Command::Assign {
                slots: sound_slots(slots)?,
                shard: shard_ref(shard),
            },
            Self::Rebalance => Command::Rebalance,
            Self::SetTogether { on } => Command::SetTogether { is_on: *on },
            Self::ForgetTogether => Command::ForgetTogether,
            Self::SetBalance { on } => Command::SetBalancing {
                is_on: Some(*on),
                adds_shards: None,
            },
            Self::SetAutoShards { on } => Command::SetBalancing {
                is_on: None,
                adds_shards: Some(*on),
            },
            Self::CancelMove { id } => Command::CancelMove { id: MoveId(*id) },
            Self::DrainNode { node, draining } => Command::DrainNode {
                node: NodeId(*node),
                draining: *draining,
            },
            Self::RemoveNode { node } => Command::RemoveNode {
                node: NodeId(*node),
            },
            Self::SetReplicas { shard, replicas } => Command::SetReplicas {
                group: group_of(state, shard)?,
                wanted: *replicas,
            },
            Self::TransferPrimary { shard, node } => {
                let (group, to) = replica_of(state, shard, *node)?;
                match balancing::has_begun(state) {
                    true => Command::PlacePrimary { group, to },
                    false => Command::Transfer { group, to },
                }
            }
            Self::Recover { shard, node, term } => {
                let (group, replica) = replica_of(state, shard, *node)?;
                Command::Recover {
                    group,
                    replica,
                    term: Term(*term),
                }
            }
            Self::Configure { moves, changes } => {
                let mut settings = state.settings();
                settings.moves_open_max = moves.unwrap_or(settings.moves_open_max);
                settings.changes_open_max = changes.unwrap_or(settings.changes_open_max);
                Command::Configure { settings }
            }
        })
    }
}

/// Validates slot ranges. An invalid one would enter the shard manager's log and could not be decoded.
fn sound_slots(runs: &[(u16, u16)]) -> Result<SlotRuns, String> {
    let sound = |(first, last): &(u16, u16)| first <= last && *last < SLOT_COUNT;
    match runs.iter().all(sound) && !runs.is_empty() {
        true => Ok(SlotRuns::of_runs(runs.iter().copied())),
        false => Err(format!(
            "give slots as ranges within 0 to {}",
            SLOT_COUNT - 1
        )),
    }
}

fn new_shards(
    state: &State,
    names: &[Option<String>],
    replicas: u8,
) -> Result<Vec<NewShard>, String> {
    let mut free = state
        .free_names()
        .filter(|name| names.iter().flatten().all(|given| given != name));
    let mut name_of =
        |given: &Option<String>| given.clone().or_else(|| free.next()).unwrap_or_default();
    let placements = cluster::place(state, names.len(), usize::from(replicas));
    if let Some(few) = placements
        .iter()
        .find(|nodes| nodes.len() < usize::from(replicas))
    {
        return Err(format!(
            "{replicas} replicas of a shard need as many nodes, but only {} can take a replica: \
             add nodes, or ask for fewer replicas with --replicas",
            few.len()
        ));
    }
    let shards = names.iter().zip(placements).map(|(name, nodes)| NewShard {
        name: name_of(name),
        nodes,
        wanted: replicas,
    });
    Ok(shards.collect())
}

fn shard_ref(text: &str) -> ShardRef {
    match text.parse() {
        Ok(number) => ShardRef::Group(GroupId(number)),
        Err(_) => ShardRef::Name(text.to_owned()),
    }
}

fn group_of(state: &State, text: &str) -> Result<GroupId, String> {
    let named = |group: &GroupId, shard: &cluster::Shard| match shard_ref(text) {
        ShardRef::Group(number) => *group == number,
        ShardRef::Name(name) => *group != MANAGER && shard.founding.name == name,
    };
    let mut shards = state.shards().iter();
    let found = shards.find(|(group, shard)| named(group, shard));
    let found = found.map(|(group, _)| *group);
    found.ok_or_else(|| format!("there is no shard {text}"))
}

/// Returns a shard, and its replica on a node.
fn replica_of(state: &State, shard: &str, node: u64) -> Result<(GroupId, ReplicaId), String> {
    let group = group_of(state, shard)?;
    let replica = state.shards()[&group].replica_on(NodeId(node));
    let replica = replica.ok_or_else(|| format!("node {node} has no replica of {shard}"))?;
    Ok((group, replica))
}

impl ControlState {
    /// Returns the newest state of the shard manager that this node holds.
    #[must_use]
    pub fn cluster(&self) -> Option<Arc<State>> {
        lock(&self.cluster).clone()
    }

    /// Submits an admin request to the shard manager, and waits for the reply.
    ///
    /// # Errors
    /// If the order was refused or not executed, or its outcome is unknown.
    pub async fn carry_out(self: &Arc<Self>, given: &Given) -> Result<Carried, Failure> {
        let state = self
            .cluster()
            .ok_or("this node has no state from the shard manager yet: try again")
            .map_err(|text| Failure::Unanswered(text.to_owned()))?;
        let request = Request {
            once: given.issuer.map(|issuer| (IssuerId(issuer), 1)),
            command: given.order.command(&state)?,
        };
        match request.command {
            Command::RemoveNode { node } => self.maybe_declare_dead(&state, node).await?,
            Command::SetTogether { .. } | Command::ForgetTogether => {
                self.wait_until(together::has_begun).await?;
            }
            Command::SetBalancing { .. } => {
                self.wait_until(balancing::has_begun).await?;
            }
            _ => {}
        }
        match self.manage(request).await? {
            Reply::Refused(refusal) => Err(Failure::Refused(format!("refused: {refusal}"))),
            reply => Ok(Carried {
                text: text_of(&reply),
            }),
        }
    }

    /// Waits until `has_begun` is true, which it soon is once a new shard manager has a primary.
    async fn wait_until(&self, has_begun: fn(&State) -> bool) -> Result<(), Failure> {
        let begun = async {
            while !self.cluster().as_deref().is_some_and(has_begun) {
                tokio::time::sleep(BEGIN_POLL).await;
            }
        };
        let waited = tokio::time::timeout(BEGIN_TIMEOUT, begun).await;
        let why = "refused: the shard manager has no primary yet (see 'kvorum ctl status')";
        waited.map_err(|_| Failure::Refused(why.to_owned()))
    }

    /// Declares a node dead if it is drained and does not answer, so that it can be removed now. Otherwise
    /// the shard manager would wait up to `--node-dead-ms` for the node to delete its old replicas.
    async fn maybe_declare_dead(
        self: &Arc<Self>,
        state: &State,
        node: NodeId,
    ) -> Result<(), Failure> {
        let mut shards = state.shards().values();
        let is_awaited = state.node_state(node) == Some(cluster::NodeState::Draining)
            && shards.all(|shard| shard.replica_on(node).is_none())
            && state.orders_for_node(node).next().is_some();
        if !is_awaited {
            return Ok(());
        }
        let poll = self.poll().await;
        let mut nodes = poll.overview.nodes.iter();
        if nodes.any(|view| view.node == node.get() && view.silent_ms >= SILENT_MS_MIN) {
            let witnesses = Vec::new();
            self.manage(Command::ReportDead { node, witnesses }).await?;
        }
        Ok(())
    }

    /// Obtains a new idempotency token from the shard manager.
    ///
    /// # Errors
    /// If the shard manager is unreachable.
    pub async fn open_issuer(&self) -> Result<Issuer, Failure> {
        match self.manage(Command::OpenIssuer).await? {
            Reply::Issuer(id) => Ok(Issuer { issuer: id.get() }),
            other => Err(unexpected(&other)),
        }
    }

    /// Sends a request to the shard manager, and returns its reply.
    pub(super) async fn manage(&self, request: impl Into<Request>) -> Result<Reply, Failure> {
        let request = Box::new(request.into());
        self.answer_to(|token| Control::Manage { token, request })
            .await
    }

    /// Sends a control request to the node's state machine, and waits for the reply.
    pub(super) async fn answer_to(
        &self,
        control: impl FnOnce(u64) -> Control,
    ) -> Result<Reply, Failure> {
        self.check_member()?;
        let (token, answered) = {
            let mut orders = lock(&self.orders);
            orders.next += 1;
            let token = orders.next;
            let (answer, answered) = oneshot::channel();
            orders.waiting.insert(token, answer);
            (token, answered)
        };
        if !self.send_control(control(token)) {
            lock(&self.orders).waiting.remove(&token);
            let text = "this node is not ready: try another node".to_owned();
            return Err(Failure::Unanswered(text));
        }
        let failed = |text: &str| Err(Failure::Unanswered(text.to_owned()));
        match tokio::time::timeout(ORDER_TIMEOUT, answered).await {
            Ok(Ok(Answer::Replied(reply))) => Ok(reply),
            Ok(Ok(Answer::NotDone)) => failed(
                "not carried out: no majority of the shard manager's replicas answers this node",
            ),
            Ok(Ok(Answer::Unknown) | Err(_)) | Err(_) => failed(
                "the shard manager did not answer: the command may have taken effect, or may take \
                 effect later. Check `kvorum ctl status` before you repeat the command",
            ),
        }
    }

    /// Delivers the shard manager's answer to the HTTP request that waits under `token`.
    pub fn managed(&self, token: u64, answer: Answer) {
        if let Some(waiting) = lock(&self.orders).waiting.remove(&token) {
            // Sending fails if the HTTP client has disconnected, which is harmless.
            let _ = waiting.send(answer);
        }
    }
}

pub(super) fn unexpected(reply: &Reply) -> Failure {
    Failure::Unanswered(format!("an unexpected answer: {reply:?}"))
}

fn text_of(reply: &Reply) -> String {
    match reply {
        Reply::Config(number) => format!("config {number}"),
        Reply::Joined { config, groups } => {
            let groups: Vec<_> = groups.iter().map(ToString::to_string).collect();
            format!("config {config}: added shard {}", groups.join(", "))
        }
        Reply::Ordered(order) => format!("order {order}"),
        _ => "done".to_owned(),
    }
}

/// The cluster as the shard manager knows it.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterLayout {
    /// The index of the last entry of the shard manager's log that this layout reflects.
    pub applied: u64,
    /// The version of the topology that clients see.
    pub epoch: u64,
    /// The number of the newest config, which assigns slots to shards.
    pub config: u64,
    /// Whether every slot is where it should be and every shard has its replicas.
    pub settled: bool,
    pub nodes: Vec<NodeInfo>,
    pub shards: Vec<ShardInfo>,
    /// The slot moves in progress.
    pub moves: Vec<MoveInfo>,
    /// The tasks that the shard manager has given to nodes and that are not finished, as text.
    pub orders: Vec<String>,
    /// Groups that were recovered from one replica after losing their majority, the newest last.
    pub recoveries: Vec<RecoveryInfo>,
    /// The slots that are kept on one shard because requests use them together.
    pub together: TogetherInfo,
    pub balancing: BalancingInfo,
    /// Each zone whose loss would leave a shard or the shard manager without a majority.
    pub vital_zones: Vec<String>,
    /// Each host whose loss would leave a shard or the shard manager without a majority.
    pub vital_hosts: Vec<String>,
}

/// A group that was recovered from one replica.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RecoveryInfo {
    /// The recovered shard; 0 for the shard manager.
    pub shard: u64,
    /// The node of the replica from which the group was recovered.
    pub node: u64,
    /// The log index at which the recovered replica became its group's only voter.
    pub at: u64,
}

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeInfo {
    pub node: u64,
    /// The node's state: `in`, `draining`, `dead` or `damaged`.
    pub state: String,
    /// True if an operator has drained the node, whatever its state.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub draining: bool,
    pub client: String,
    pub http: String,
    /// The number of shard replicas on the node. A replica of the shard manager does not count.
    pub replicas: usize,
    pub zone: Option<String>,
    /// The node's `--host`, or else the host in its peer address.
    pub host: Option<String>,
}

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ShardInfo {
    pub shard: u64,
    pub name: String,
    /// `founding`, `serving`, `leaving` or `retired`.
    pub state: String,
    /// The number of slots that the shard owns.
    pub slots: u32,
    /// The shard's slots, as inclusive ranges.
    pub runs: Vec<(u16, u16)>,
    /// The number of slots that the shard should have.
    pub slots_wanted: u32,
    /// The number of replicas that the shard should have.
    pub replicas_wanted: u8,
    /// The nodes that have a replica of the shard.
    pub nodes: Vec<u64>,
    /// The preferred node for the primary.
    pub preferred: Option<u64>,
}

#[derive(Clone, Copy, Default, Debug, Deserialize)]
pub struct ConfigQuery {
    /// The number of the wanted config (an assignment of slots to shards); `None` for the newest.
    pub number: Option<u64>,
}

/// A numbered config: which shard should have which slots.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ConfigInfo {
    pub number: u64,
    /// The config's shards, each with its name and its slot ranges.
    pub shards: Vec<(String, Vec<(u16, u16)>)>,
}

impl ConfigInfo {
    /// Returns the config with this number, or the newest.
    ///
    /// # Errors
    /// If the config is no longer kept, or does not exist yet.
    pub fn of(state: &State, number: Option<u64>) -> Result<Self, String> {
        let number = number.map_or(state.newest().number, cluster::ConfigNumber);
        let config = state.configs().query(number).map_err(|no| no.to_string())?;
        let runs = |group| config.slots_of(group).runs().to_vec();
        let shards = config.shards.iter();
        Ok(Self {
            number: config.number.get(),
            shards: shards
                .map(|(group, founding)| (founding.name.clone(), runs(*group)))
                .collect(),
        })
    }
}

/// A move of slots between two shards that is in progress.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MoveInfo {
    pub id: u64,
    pub from: Option<u64>,
    pub to: u64,
    pub slots: u32,
    pub cancelled: bool,
}

impl ClusterLayout {
    /// Returns a sort key that is higher for a newer state. The number of forced recoveries comes first,
    /// since recovering from a lost majority can lower the shard manager's applied index.
    #[must_use]
    pub fn newness(&self) -> (usize, u64) {
        (self.recoveries.len(), self.applied)
    }

    #[must_use]
    pub fn node(&self, node: u64) -> Option<&NodeInfo> {
        self.nodes.iter().find(|known| known.node == node)
    }

    #[must_use]
    pub fn has_slots(&self, shard: u64) -> bool {
        (self.shards.iter()).any(|known| known.shard == shard && known.slots > 0)
    }
}

impl From<&State> for ClusterLayout {
    fn from(state: &State) -> Self {
        let newest = state.newest();
        let misplaced =
            |slot: u16| newest.slots.get(Slot(slot)).copied().flatten() != state.owner(Slot(slot));
        let placed = !(0..state.slots().slot_count()).any(misplaced);
        let mut shares = Shares::of(state);
        Self {
            applied: state.applied().get(),
            epoch: state.epoch().get(),
            config: newest.number.get(),
            settled: placed
                && state.orders().is_empty()
                && state.under_replicated().next().is_none(),
            nodes: state
                .nodes()
                .iter()
                .map(|(id, node)| node_info(*id, node, &shares))
                .collect(),
            shards: shards_of(state)
                .map(|(group, shard)| shard_info(state, group, shard, &mut shares))
                .collect(),
            moves: state
                .moves()
                .iter()
                .map(|(id, open)| move_info(*id, open))
                .collect(),
            together: TogetherInfo::from(state),
            balancing: BalancingInfo::from(state),
            vital_zones: state.vital_zones().into_iter().map(str::to_owned).collect(),
            vital_hosts: state.vital_hosts().into_iter().map(str::to_owned).collect(),
            orders: state
                .orders()
                .iter()
                .map(|(number, order)| format!("{number}: shard {}: {}", order.group, order.task))
                .collect(),
            recoveries: state
                .recoveries()
                .iter()
                .map(|recovery| RecoveryInfo {
                    shard: recovery.group.get(),
                    node: recovery.node.get(),
                    at: recovery.at.get(),
                })
                .collect(),
        }
    }
}

fn node_info(id: NodeId, node: &cluster::Node, shares: &Shares) -> NodeInfo {
    NodeInfo {
        node: id.get(),
        state: node.state().to_string(),
        draining: node.draining,
        client: node.addresses.client.to_string(),
        http: node.addresses.http.to_string(),
        zone: node.addresses.zone().map(str::to_owned),
        host: Some(node.addresses.host().to_owned()),
        replicas: shares.replicas.get(&id).copied().unwrap_or(0),
    }
}

fn shard_info(
    state: &State,
    group: GroupId,
    shard: &cluster::Shard,
    shares: &mut Shares,
) -> ShardInfo {
    let runs = shares.runs.remove(&group).unwrap_or_default();
    let life = match shard.stage {
        cluster::Stage::Founding => "founding",
        cluster::Stage::Serving if state.is_member(group) => "serving",
        cluster::Stage::Serving => "leaving",
        cluster::Stage::Retired => "retired",
    };
    let preferred = shard
        .preferred
        .and_then(|replica| shard.replicas.get(&replica));
    ShardInfo {
        shard: group.get(),
        name: shard.founding.name.clone(),
        state: life.to_owned(),
        slots: runs.iter().map(|&(first, last)| length(first, last)).sum(),
        runs,
        slots_wanted: shares.wanted.get(&group).copied().unwrap_or(0),
        replicas_wanted: shard.wanted,
        nodes: shard
            .replicas
            .values()
            .map(|replica| replica.node.get())
            .collect(),
        preferred: preferred.map(|replica| replica.node.get()),
    }
}

fn move_info(id: MoveId, open: &cluster::Move) -> MoveInfo {
    MoveInfo {
        id: id.get(),
        from: open.from.map(GroupId::get),
        to: open.to.get(),
        slots: open.slots.len(),
        cancelled: open.cancel_requested,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_that_there_are_not_never_reach_the_manager() {
        for wrong in [
            &[][..],
            &[(0, SLOT_COUNT)],
            &[(0, 65535)],
            &[(5, 4)],
            &[(0, 1), (9, 8)],
        ] {
            assert!(sound_slots(wrong).is_err(), "{wrong:?}");
        }
        let runs = sound_slots(&[(0, 9), (SLOT_COUNT - 1, SLOT_COUNT - 1)]).expect("sound");
        assert_eq!(runs.len(), 11);
    }
}
