//! The load of the whole cluster, and what the balancer does about it: the JSON of `/api/v1/balance`.
//!
//! Every caller gets the figures. The name of a hot key goes only to a user who may read that key.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use kvorum_base::name::parts_of;
use kvorum_base::slot::SLOT_COUNT;
use kvorum_manager::limits::BUCKET_SLOTS;
use kvorum_secret::to_hex;
use serde::{Deserialize, Serialize};

use super::viewer::Viewer;
use super::{shown, unavailable};
use crate::control::ControlState;
use crate::control::cluster::balancing::{BalancingInfo, Mode};
use crate::control::overview::Sources;
use crate::control::status::NodeStatus;
use crate::credentials::CHALLENGE;
use crate::metrics::{Kind, Page};

pub const PATH: &str = "/api/v1/balance";
/// The maximum number of slots that are listed individually. The others are summed in buckets.
const HOT_SLOTS_MAX: usize = 128;

/// The cluster's load. "Work" is CPU microseconds per second; a slot's work is summed over its replicas.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Balance {
    #[serde(flatten)]
    pub balancing: BalancingInfo,
    /// Why the balancer is not moving any load now; `None` if no primary of the shard manager answers.
    pub verdict: Option<String>,
    pub nodes: Vec<NodeLoad>,
    pub hot_keys: Vec<HotKey>,
    /// The slots with the most work, the hottest first.
    pub hot_slots: Vec<HotSlot>,
    /// The CPU time of all slots that are not in `hot_slots`, summed in buckets of `BUCKET_SLOTS` slots.
    pub buckets_us: Vec<u64>,
}

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeLoad {
    pub node: u64,
    /// `None` if the node does not answer, or has not measured its load.
    pub busy_percent: Option<u8>,
    pub capacity_us: Option<u32>,
    /// The load of the node's replicas, the busiest first.
    pub shards: Vec<ShardLoad>,
}

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct ShardLoad {
    pub shard: u64,
    pub work_us: u32,
}

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct HotSlot {
    pub slot: u16,
    pub work_us: u64,
}

/// A single key that keeps a node busy.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct HotKey {
    pub node: u64,
    pub shard: u64,
    pub slot: u16,
    /// The percentage of the node's CPU capacity that the key's slot takes.
    pub percent: u8,
    /// The key's name; `None` if the caller may not see it.
    pub name: Option<KeyName>,
    #[serde(skip)]
    stored_name: Option<Vec<u8>>,
}

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyName {
    pub database: u8,
    /// The key as text with escapes.
    pub key: String,
    pub hex: String,
}

impl Balance {
    /// Combines the nodes' load figures, without key names. `None` until the shard manager's state is known.
    pub(crate) fn of(sources: &Sources<'_>) -> Option<Self> {
        let state = sources.manager?;
        let answers = sources.nodes.iter().flat_map(|heard| &heard.answer);
        let members = answers.filter(|process| process.cluster == sources.own.cluster);
        let statuses = members.flat_map(|process| &process.status);
        let statuses = BTreeMap::from_iter(statuses.map(|status| (status.node, status)));
        // Several nodes may claim to lead the shard manager. Take the balancer's verdict (why it moves no
        // load) from the one with the highest term.
        let verdicts = statuses
            .values()
            .filter_map(|status| Some((status.manager.as_ref()?.term, status.verdict.as_ref()?)));
        let mut balance = Self {
            balancing: BalancingInfo::from(state),
            verdict: verdicts.max().map(|(_, verdict)| verdict.clone()),
            buckets_us: vec![0; usize::from(SLOT_COUNT / BUCKET_SLOTS)],
            ..Self::default()
        };
        let mut hot_slots = BTreeMap::new();
        for node in state.nodes().keys().map(|node| node.get()) {
            balance.add_node(node, statuses.get(&node).copied(), &mut hot_slots);
        }
        // Several nodes may report the same hot key. Keep the report in which it takes the most CPU.
        (balance.hot_keys).sort_by_key(|hot| (hot.slot, Reverse(hot.percent)));
        balance.hot_keys.dedup_by_key(|hot| hot.slot);
        let mut hot_slots = Vec::from_iter(hot_slots);
        hot_slots.sort_by_key(|(_, work_us)| Reverse(*work_us));
        for (rank, (slot, work_us)) in hot_slots.into_iter().enumerate() {
            match rank < HOT_SLOTS_MAX {
                true => balance.hot_slots.push(HotSlot { slot, work_us }),
                false => balance.add_to_bucket(slot / BUCKET_SLOTS, work_us),
            }
        }
        Some(balance)
    }

    fn add_node(
        &mut self,
        node: u64,
        status: Option<&NodeStatus>,
        hot_slots: &mut BTreeMap<u16, u64>,
    ) {
        let Some(load) = status.and_then(|status| status.load.as_ref()) else {
            self.nodes.push(NodeLoad {
                node,
                ..NodeLoad::default()
            });
            return;
        };
        let shards = load.shards.iter();
        let mut shards =
            Vec::from_iter(shards.map(|&(shard, work_us)| ShardLoad { shard, work_us }));
        shards.sort_by_key(|shard| Reverse(shard.work_us));
        self.nodes.push(NodeLoad {
            node,
            busy_percent: Some(load.busy_percent),
            capacity_us: Some(load.capacity_us),
            shards,
        });
        for &(slot, work_us) in &load.hot_slots {
            *hot_slots.entry(slot).or_default() += u64::from(work_us);
        }
        for &(bucket, work_us) in &load.buckets {
            self.add_to_bucket(bucket, work_us.into());
        }
        self.hot_keys.extend(load.hot_keys.iter().map(|hot| HotKey {
            node,
            shard: hot.shard,
            slot: hot.slot,
            percent: hot.percent,
            name: None,
            stored_name: hot.name.clone(),
        }));
    }

    fn add_to_bucket(&mut self, bucket: u16, work_us: u64) {
        if let Some(sum) = self.buckets_us.get_mut(usize::from(bucket)) {
            *sum += work_us;
        }
    }

    /// Fills in the name of each hot key that the caller may see, according to `may_see`.
    pub(crate) fn name_keys(&mut self, may_see: impl Fn(&[u8]) -> bool) {
        for hot in &mut self.hot_keys {
            let name = hot.stored_name.as_deref().filter(|name| may_see(name));
            hot.name = name.map(parts_of).map(|(database, key)| KeyName {
                database,
                key: shown(key),
                hex: to_hex(key),
            });
        }
    }

    pub(crate) fn write_metrics(&self, page: &mut Page) {
        page.single(
            "kvorum_balance_on",
            "1 if the cluster balances by load.",
            Kind::Gauge,
            u8::from(self.balancing.mode == Mode::On),
        );
        page.single(
            "kvorum_balance_steps_total",
            "Balancing steps since the cluster was created.",
            Kind::Counter,
            self.balancing.steps_taken(),
        );
        page.single(
            "kvorum_hot_keys",
            "Single keys that keep a node of the cluster busy.",
            Kind::Gauge,
            self.hot_keys.len(),
        );
    }
}

pub(super) async fn of_cluster(
    State(shared): State<Arc<ControlState>>,
    viewer: Result<Viewer, Response>,
) -> Response {
    if let Err(reason) = shared.check_member() {
        return unavailable(&format!("{reason}\n")).into_response();
    }
    let Some(mut balance) = shared.poll().await.balance.clone() else {
        return unavailable("this node has no state from the shard manager yet\n").into_response();
    };
    // The caller may have just changed the balancer's settings, so take those from fresh state, not the
    // cache.
    shared.status_from_now().await;
    if let Some(state) = shared.cluster() {
        balance.balancing = BalancingInfo::from(&*state);
    }
    if let Ok(Viewer { permissions, .. }) = viewer
        && permissions.allow(&[b"KVORUM.HOTKEYS"])
    {
        balance.name_keys(|name| permissions.allow(&[b"MEMORY", b"USAGE", name]));
    }
    // If a key name is withheld, ask for a login: `kvorum ctl` sends its credentials only when asked.
    let is_redacted = balance.hot_keys.iter().any(|hot| hot.name.is_none());
    (is_redacted.then_some(CHALLENGE), Json(balance)).into_response()
}
