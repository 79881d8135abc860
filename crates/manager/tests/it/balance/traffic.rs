//! A cluster with closed-loop clients: each sends as fast as the nodes that it needs allow.

use std::collections::BTreeMap;

use kvorum_base::{GroupId, NodeId, Prng, Slot};
use kvorum_manager::limits::BUCKET_SLOTS;
use kvorum_manager::{Balancer, NodeLoad, Ranges, Reply, Requests, Step, Work, next_commands};

use crate::support::{World, plan, register};

pub(super) const SLOTS: u16 = 2048;

/// A fifth of a core.
const CAPACITY: f64 = 200_000.0;

/// What a node uses without clients.
const IDLE: f64 = 6_000.0;

/// The microseconds of a request at each replica, and on top of that at the primary.
pub(super) const READ: (f64, f64) = (0.0, 100.0);
pub(super) const WRITE: (f64, f64) = (40.0, 60.0);

/// A client that spreads its requests evenly over some slots.
#[derive(Clone)]
pub(super) struct Client {
    pub(super) slots: Vec<Slot>,
    pub(super) cost: (f64, f64),
    pub(super) rate_max: f64,
    pub(super) key: Option<&'static str>,
}

pub(super) struct Traffic {
    pub(super) world: World,
    pub(super) balancer: Balancer,
    pub(super) clients: Vec<Client>,
    pub(super) multi_slot_percent: u8,
    pub(super) entering_writes: BTreeMap<NodeId, u32>,
    /// The shares of the requests that come from plain clients, and in their pipelines.
    pub(super) plain: (f64, f64),
    /// The factor by which requests really get dearer with several shards.
    pub(super) split_factor: f64,
    /// The share of a primary's work that the node cannot attribute to a shard.
    pub(super) unattributed: f64,
    /// The requests of all clients in the last second.
    pub(super) rate: f64,
    now_ms: u64,
    prng: Prng,
}

pub(super) fn client(slots: impl IntoIterator<Item = u16>, cost: (f64, f64)) -> Client {
    Client {
        slots: slots.into_iter().map(Slot).collect(),
        cost,
        rate_max: 1e6,
        key: None,
    }
}

/// One client for each of so many tags, the first in slot `first`.
pub(super) fn tags(count: u16, first: u16, apart: u16, cost: (f64, f64)) -> Vec<Client> {
    (0..count)
        .map(|tag| client([first + tag * apart], cost))
        .collect()
}

impl Traffic {
    pub(super) fn new(nodes: u64, shards: u64, clients: Vec<Client>) -> Self {
        let mut world = World::new(&plan(SLOTS, nodes, shards, 3));
        world.begin_balancing(false);
        world.settle();
        Self {
            world,
            balancer: Balancer::default(),
            clients,
            multi_slot_percent: 0,
            entering_writes: BTreeMap::new(),
            plain: (0.0, 0.0),
            split_factor: 1.0,
            unattributed: 0.0,
            rate: 0.0,
            now_ms: 0,
            prng: Prng::new(nodes + shards),
        }
    }

    pub(super) fn add_nodes(&mut self, count: u64) {
        for _ in 0..count {
            let directory = 2000 + self.world.state.nodes().len() as u64;
            self.world
                .apply(register(directory, &format!("host-{directory}")));
        }
    }

    /// Lets time pass, and returns the steps that were taken.
    pub(super) fn run(&mut self, seconds: u64) -> Vec<Step> {
        let before = self.world.state.balancing().steps_taken();
        for _ in 0..seconds {
            self.now_ms += 1000;
            self.measure();
            let (state, reported) = (&self.world.state, &self.world.reported);
            let is_idle = next_commands(state, reported).is_empty();
            let step = (self.balancer).next_command(
                state,
                reported,
                Ranges::default,
                is_idle,
                self.now_ms,
            );
            if let Some(step) = step {
                let reply = self.world.apply(step.clone());
                assert!(!matches!(reply, Reply::Refused(_)), "{step:?}: {reply:?}");
            } else if !is_idle || !state.orders().is_empty() {
                self.world.settle();
            }
        }
        let steps = self.world.state.balancing().steps.iter();
        steps.filter(|step| step.number > before).cloned().collect()
    }

    /// Runs for two minutes, and checks that nothing moves in the next two.
    pub(super) fn come_to_rest(&mut self) -> Vec<Step> {
        let steps = self.run(120);
        let config = self.world.state.newest().number;
        assert_eq!(self.run(120), [], "after {steps:?}");
        assert_eq!(self.world.state.newest().number, config);
        steps
    }

    /// What one request of a client costs each node.
    fn costs(&self, client: &Client) -> BTreeMap<NodeId, f64> {
        let (state, share) = (&self.world.state, 1.0 / client.slots.len() as f64);
        let mut shares: BTreeMap<GroupId, f64> = BTreeMap::new();
        for slot in &client.slots {
            *shares.entry(state.owner(*slot).unwrap()).or_default() += share;
        }
        let factor = if shares.len() > 1 {
            self.split_factor
        } else {
            1.0
        };
        let mut costs = BTreeMap::new();
        for (group, share) in shares {
            for (_, node) in state.shards()[&group].voters() {
                let leads = self.world.reported.primary(group) == Some(node);
                let cost = client.cost.0 + if leads { client.cost.1 } else { 0.0 };
                *costs.entry(node).or_default() += share * cost * factor;
            }
        }
        costs.retain(|_, cost| *cost > 0.0);
        costs
    }

    /// All rates rise together, each until its client is content or one of its nodes is saturated.
    /// Returns the rates, and the use of each node.
    fn rates(&self) -> (Vec<f64>, BTreeMap<NodeId, f64>) {
        let costs = Vec::from_iter(self.clients.iter().map(|client| self.costs(client)));
        let mut used = BTreeMap::from_iter(self.world.state.nodes().keys().map(|id| (*id, IDLE)));
        let mut rates = vec![0.0; costs.len()];
        let mut rising = Vec::from_iter(0..costs.len());
        while !rising.is_empty() {
            let mut slopes: BTreeMap<NodeId, f64> = BTreeMap::new();
            for (node, cost) in rising.iter().flat_map(|at| &costs[*at]) {
                *slopes.entry(*node).or_default() += cost;
            }
            let by_nodes = slopes
                .iter()
                .map(|(node, slope)| (CAPACITY - used[node]) / slope);
            let by_clients = rising
                .iter()
                .map(|at| self.clients[*at].rate_max - rates[*at]);
            let rise = by_nodes.chain(by_clients).fold(f64::MAX, f64::min);
            for (node, slope) in slopes {
                *used.get_mut(&node).unwrap() += rise * slope;
            }
            rising.retain(|at| {
                rates[*at] += rise;
                rates[*at] + 0.001 < self.clients[*at].rate_max
                    && costs[*at].keys().all(|node| used[node] + 0.001 < CAPACITY)
            });
        }
        (rates, used)
    }

    /// Makes the nodes' reports. The work of a slot is a sample, and off by up to a tenth.
    pub(super) fn measure(&mut self) {
        let (rates, used) = self.rates();
        self.rate = rates.iter().sum();
        let each = self.rate / used.len() as f64;
        let load = |(node, used): (NodeId, f64)| {
            let load = NodeLoad {
                capacity: CAPACITY as u32,
                used: used as u32,
                entering_writes: self.entering_writes.get(&node).copied().unwrap_or(0),
                requests: Requests {
                    all: each as u32,
                    plain: (each * self.plain.0) as u32,
                    pipelined: (each * self.plain.1) as u32,
                },
                shards: BTreeMap::new(),
            };
            (node, load)
        };
        let mut loads = BTreeMap::from_iter(used.into_iter().map(load));
        let state = &self.world.state;
        for (client, rate) in self.clients.iter().zip(rates) {
            for slot in &client.slots {
                let rate =
                    rate / client.slots.len() as f64 * self.prng.range(90, 110) as f64 / 100.0;
                let group = state.owner(*slot).unwrap();
                for (_, node) in state.shards()[&group].voters() {
                    let leads = self.world.reported.primary(group) == Some(node);
                    let primary = client.cost.1 * (1.0 - self.unattributed);
                    let add = |work: &mut Work| {
                        work.replicated += (rate * client.cost.0) as u32;
                        work.primary += (rate * primary) as u32 * u32::from(leads);
                    };
                    let shard = loads
                        .get_mut(&node)
                        .unwrap()
                        .shards
                        .entry(group)
                        .or_default();
                    shard.multi_slot_percent = self.multi_slot_percent;
                    add(&mut shard.work);
                    if client.slots.len() == 1 && shard.hot_slots.len() < 200 {
                        let hot = shard.hot_slots.entry(*slot).or_default();
                        hot.key = client.key.map(Into::into);
                        add(&mut hot.work);
                    } else {
                        add(shard.buckets.entry(slot.get() / BUCKET_SLOTS).or_default());
                    }
                }
            }
        }
        self.world.reported.loads = loads;
    }
}
