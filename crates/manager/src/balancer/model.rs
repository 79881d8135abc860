//! Predicts the effect of a balancing step on every node, if the clients keep their request rate.
//!
//! Each replica pays a shard's replicated work, and the primary the rest. So moving slots with writes
//! relieves only the nodes without a replica of the new shard. A split makes requests with keys in several
//! slots more expensive, and more shards make batches smaller. Plain clients lose most by that, above all
//! with pipelines, which then span shards.
//!
//! The model assumes that work outside any shard stays with its node. In fact some of it follows the primary,
//! so every leadership transfer would seem to help the primary of a hot key. Therefore a step must also show
//! a gain in the work of the shards alone.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Add, Mul};

use kvorum_base::{GroupId, NodeId, Slot};

use super::verdict::Verdict;
use crate::balancing::Action;
use crate::limits::{
    BUCKET_SLOTS, BUSY_PERCENT, GAIN_PERCENT_MIN, NEARLY_FULL_PERCENT, NEW_SHARD_FACTOR,
    NOISE_PERCENT, PIPELINED_SPLIT_COST, PLAIN_SPLIT_COST, RELIEF_PERCENT_MIN, SHARD_BYTES_TARGET,
    SPANNING_COST,
};
use crate::load::{HotKey, NodeLoad, Requests, ShardLoad, Work};
use crate::reported::ReportedState;
use crate::room::Room;
use crate::runs::SlotRuns;
use crate::state::State;

/// The CPU time of a [`Work`] in floating point, so that it can be scaled and divided.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Cost {
    replicated: f64,
    primary: f64,
}

#[derive(Clone, Debug)]
pub(super) struct Site {
    pub(super) nodes: Vec<NodeId>,
    pub(super) primary: NodeId,
}

/// A shard's placement and CPU cost, as its primary has reported it.
#[derive(Debug)]
pub(super) struct Measured<'a> {
    pub(super) site: Site,
    pub(super) cost: Cost,
    load: Option<&'a ShardLoad>,
}

/// The predicted change of each node's CPU time.
#[derive(Default, Debug)]
pub(super) struct Effect(BTreeMap<NodeId, f64>);

/// The load of a cluster in which every node has reported, and every shard has a primary.
#[derive(Debug)]
pub(super) struct Model<'a> {
    pub(super) state: &'a State,
    pub(super) reported: &'a ReportedState,
    /// The load of each node that is in service.
    pub(super) nodes: BTreeMap<NodeId, &'a NodeLoad>,
    /// The shards of the newest slot assignment, each with its placement and load.
    pub(super) shards: BTreeMap<GroupId, Measured<'a>>,
    /// A split for load must add more shards than this, since so many have not paid.
    pub(super) shards_tried: usize,
    /// True while the last split is under review, so that none may follow.
    pub(super) is_reviewing: bool,
    room: Room<'a>,
    /// The total CPU time of all shards on each node.
    shard_work: Effect,
    slot_costs: OnceCell<Vec<Cost>>,
}

impl Cost {
    pub(super) fn total(self) -> f64 {
        self.replicated + self.primary
    }
}

impl From<Work> for Cost {
    fn from(work: Work) -> Self {
        Self {
            replicated: work.replicated.into(),
            primary: work.primary.into(),
        }
    }
}

impl Add for Cost {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            replicated: self.replicated + other.replicated,
            primary: self.primary + other.primary,
        }
    }
}

impl Mul<f64> for Cost {
    type Output = Self;

    fn mul(self, factor: f64) -> Self {
        Self {
            replicated: self.replicated * factor,
            primary: self.primary * factor,
        }
    }
}

impl Effect {
    /// Returns the effect of moving work from one shard's nodes to another's.
    pub(super) fn of_move(cost: Cost, from: &Site, to: &Site) -> Self {
        let mut effect = Self::default();
        effect.add(from, cost * -1.0);
        effect.add(to, cost);
        effect
    }

    fn add(&mut self, site: &Site, cost: Cost) {
        for node in &site.nodes {
            *self.0.entry(*node).or_default() += cost.replicated;
        }
        *self.0.entry(site.primary).or_default() += cost.primary;
    }

    pub(super) fn on(&self, node: NodeId) -> f64 {
        self.0.get(&node).copied().unwrap_or(0.0)
    }
}

impl<'a> Model<'a> {
    /// Builds the model from the nodes' reports, or returns the reason why the load is not known.
    pub(super) fn new(state: &'a State, reported: &'a ReportedState) -> Result<Self, Verdict> {
        let load_of = |node: NodeId| {
            let load = reported.loads.get(&node).filter(|load| load.capacity > 0);
            let load = load.filter(|_| !reported.silent.contains(&node));
            load.map(|load| (node, load))
                .ok_or(Verdict::Unmeasured(node))
        };
        let working = state.nodes().iter().filter(|(_, node)| node.is_in());
        let nodes = working.map(|(node, _)| load_of(*node));
        let nodes: BTreeMap<NodeId, &NodeLoad> = nodes.collect::<Result<_, _>>()?;
        let (mut shards, mut shard_work) = (BTreeMap::new(), Effect::default());
        for &group in state.newest().shards.keys() {
            let voters = state.shards()[&group].voters().map(|(_, node)| node);
            let site = Site {
                nodes: voters.collect(),
                primary: reported.primary(group).ok_or(Verdict::Settling)?,
            };
            if let Some(node) = site.nodes.iter().find(|node| !nodes.contains_key(node)) {
                return Err(load_of(*node).err().unwrap_or(Verdict::Settling));
            }
            if !site.nodes.contains(&site.primary) {
                return Err(Verdict::Settling);
            }
            let load = nodes[&site.primary].shards.get(&group);
            let cost = load.map(|load| load.work.into()).unwrap_or_default();
            shard_work.add(&site, cost);
            shards.insert(group, Measured { site, cost, load });
        }
        Ok(Self {
            state,
            reported,
            nodes,
            shards,
            shards_tried: 0,
            is_reviewing: false,
            room: Room::new(state, reported),
            shard_work,
            slot_costs: OnceCell::new(),
        })
    }

    /// Returns the request rates of all nodes together.
    pub(super) fn requests(&self) -> Requests {
        let sum = |of: fn(Requests) -> u32| {
            let rates = self.nodes.values().map(|load| of(load.requests));
            rates.fold(0, u32::saturating_add)
        };
        Requests {
            all: sum(|rates| rates.all),
            plain: sum(|rates| rates.plain),
            pipelined: sum(|rates| rates.pipelined),
        }
    }

    /// Returns the factor by which plain clients' work grows with `added` more shards.
    fn plain_cost_factor(&self, added: usize) -> f64 {
        let Requests {
            all,
            plain,
            pipelined,
        } = self.requests();
        let cost = (PLAIN_SPLIT_COST * f64::from(plain)
            + PIPELINED_SPLIT_COST * f64::from(pipelined))
            / f64::from(all.max(1));
        let with = |shards: usize| 1.0 + cost * (1.0 - 1.0 / shards.max(1) as f64);
        with(self.shards.len() + added) / with(self.shards.len())
    }

    /// Converts CPU time to a percentage of a node's capacity.
    pub(super) fn percent_of(&self, node: NodeId, time: f64) -> f64 {
        (self.nodes.get(&node)).map_or(0.0, |load| 100.0 * time / f64::from(load.capacity))
    }

    pub(super) fn percent(&self, node: NodeId) -> f64 {
        (self.nodes.get(&node)).map_or(0.0, |load| load.busy_percent().into())
    }

    /// Returns the nodes at or above `BUSY_PERCENT` of their CPU, the busiest first.
    pub(super) fn busy_nodes(&self) -> Vec<NodeId> {
        let mut busy: Vec<NodeId> = self.nodes.keys().copied().collect();
        busy.retain(|node| self.nodes[node].busy_percent() >= BUSY_PERCENT);
        busy.sort_by_key(|node| std::cmp::Reverse(self.nodes[node].busy_percent()));
        busy
    }

    /// Returns a node's hottest key. The balancer never moves it, since it would overload any other node too.
    pub(super) fn hottest_key(&self, node: NodeId) -> Option<HotKey<'a>> {
        self.nodes[&node].hot_keys().max_by_key(|hot| hot.percent)
    }

    pub(super) fn may_lead(&self, node: NodeId) -> bool {
        !self.reported.unfit.contains(&node) && !self.reported.indexing.contains(&node)
    }

    /// Returns the explanation for operators when no balancing step would help.
    pub(super) fn verdict_at_rest(&self) -> Verdict {
        let busy = self.busy_nodes();
        let Some(&busiest) = busy.first() else {
            return Verdict::Idle;
        };
        let least = self.percent(busiest) - 3.0 * GAIN_PERCENT_MIN;
        match busy.iter().find(|node| self.hottest_key(**node).is_some()) {
            Some(node) => Verdict::HotKey(*node),
            None if self.shards_tried > 0 && self.shards.len() < self.nodes.len() => {
                Verdict::SplitUndone
            }
            None if self.nodes.keys().all(|node| self.percent(*node) >= least) => Verdict::Even,
            None => Verdict::NoGain(busiest),
        }
    }

    /// Returns a slot's CPU cost. A hot slot is measured singly. Any other gets an equal share of the cost
    /// measured for its block of `BUCKET_SLOTS` slots.
    pub(super) fn slot_cost(&self, slot: Slot) -> Cost {
        let costs = self.slot_costs.get_or_init(|| {
            let mut costs = vec![Cost::default(); self.state.slots().cells().len()];
            for (group, load) in (self.shards.iter()).filter_map(|(id, it)| Some((id, it.load?))) {
                let is_here = |slot: &Slot| self.state.owner(*slot) == Some(*group);
                for (bucket, work) in &load.buckets {
                    let first = bucket.saturating_mul(BUCKET_SLOTS);
                    let slots = (first..first.saturating_add(BUCKET_SLOTS)).map(Slot);
                    let slots = slots.filter(|it| is_here(it) && !load.hot_slots.contains_key(it));
                    let each = Cost::from(*work) * (1.0 / slots.clone().count().max(1) as f64);
                    slots.for_each(|slot| costs[usize::from(slot.get())] = each);
                }
                for (slot, hot) in load.hot_slots.iter().filter(|(slot, _)| is_here(slot)) {
                    costs[usize::from(slot.get())] = hot.work.into();
                }
            }
            costs
        });
        costs[usize::from(slot.get())]
    }

    /// Predicts a step's effect on each node's CPU. Returns `None` if memory or zones rule the step out.
    pub(super) fn effect(&self, action: &Action) -> Option<Effect> {
        match *action {
            Action::HandOver { group, from, to } => self.effect_of_shard(group, from, to, true),
            Action::MoveReplica {
                group,
                from,
                to,
                leads,
            } => (self.may_move_replica(group, from, to))
                .then(|| self.effect_of_shard(group, from, to, leads))?,
            Action::MoveSlots { ref slots, to, .. } => {
                self.effect_of_slots(&[(self.shards.get(&to)?.site.clone(), slots)], 1.0, 1.0)
            }
            Action::AddShards { ref shards } => {
                let site = |nodes: &Vec<NodeId>| Site {
                    nodes: nodes.clone(),
                    primary: nodes[0],
                };
                let parts = shards.iter().map(|(new, slots)| (site(&new.nodes), slots));
                let dearer = self.plain_cost_factor(shards.len());
                self.effect_of_slots(&parts.collect::<Vec<_>>(), NEW_SHARD_FACTOR, dearer)
            }
        }
    }

    /// Predicts the effect of moving a shard's replica from `from` to `to`, or only its primary if `to`
    /// already has a replica. With `leads`, the primary ends up on `to`.
    fn effect_of_shard(
        &self,
        group: GroupId,
        from: NodeId,
        to: NodeId,
        leads: bool,
    ) -> Option<Effect> {
        let shard = self.shards.get(&group)?;
        let mut after = shard.site.clone();
        if !after.nodes.contains(&to) {
            *after.nodes.iter_mut().find(|node| **node == from)? = to;
        }
        if leads {
            after.primary = to;
        }
        Some(Effect::of_move(shard.cost, &shard.site, &after))
    }

    fn may_move_replica(&self, group: GroupId, from: NodeId, to: NodeId) -> bool {
        let (nodes, Some(shard)) = (self.state.nodes(), self.shards.get(&group)) else {
            return false;
        };
        let others = shard.site.nodes.iter().filter(|node| **node != from);
        let crowding = |node: NodeId| {
            let others = others.clone().map(|other| &nodes[other].addresses);
            nodes.get(&node).map(|node| node.addresses.crowding(others))
        };
        self.nodes.contains_key(&to)
            && self.may_host(to)
            && !self.state.hosts(to, group)
            && crowding(to) <= crowding(from)
            && self.has_room(to, self.room.size(group))
    }

    /// Returns whether a node may get a new replica. An unhealthy node may not: it leads nothing, so it would
    /// look idle and attract every replica.
    pub(super) fn may_host(&self, node: NodeId) -> bool {
        !self.reported.unfit.contains(&node) && self.has_room(node, 1)
    }

    /// Returns whether these shards alone could hold all data, in equal parts.
    pub(super) fn would_hold_all(&self, kept: &BTreeSet<GroupId>) -> bool {
        let leaving = self.shards.keys().filter(|group| !kept.contains(group));
        let each = leaving.map(|group| self.room.size(*group)).sum::<u64>() / kept.len() as u64;
        let hosted = |node: NodeId| {
            kept.iter()
                .filter(|group| self.state.hosts(node, **group))
                .count()
        };
        (kept.iter()).all(|group| self.room.size(*group) + each <= SHARD_BYTES_TARGET)
            && (self.nodes.keys())
                .all(|node| hosted(*node) == 0 || self.has_room(*node, each * hosted(*node) as u64))
    }

    /// Returns whether a node can take `bytes` more without getting so full that data would be moved away.
    fn has_room(&self, node: NodeId, bytes: u64) -> bool {
        let percent = self.room.percent_with(node, bytes) + RELIEF_PERCENT_MIN;
        !self.reported.full.contains(&node) && (bytes == 0 || percent < NEARLY_FULL_PERCENT)
    }

    /// Predicts each node's CPU change if each set of slots in `parts` moves to the nodes paired with it. The
    /// moved work is assumed to cost `factor` times as much there, and all work of its shards at least
    /// `dearer_min` times as much.
    fn effect_of_slots(
        &self,
        parts: &[(Site, &SlotRuns)],
        factor: f64,
        dearer_min: f64,
    ) -> Option<Effect> {
        let mut by_source: BTreeMap<GroupId, BTreeMap<usize, Vec<Slot>>> = BTreeMap::new();
        for (part, (_, slots)) in parts.iter().enumerate() {
            for slot in slots.slots() {
                let of_source = by_source.entry(self.state.owner(slot)?).or_default();
                of_source.entry(part).or_default().push(slot);
            }
        }
        let (mut effect, mut gained) = (Effect::default(), BTreeMap::<NodeId, u64>::new());
        let bundled = self.state.together().bundled_slots();
        for (group, moving) in by_source {
            let source = self.shards.get(&group)?;
            let bytes_of = self.room.bytes_likely_in(group);
            // Leave out the slots that are kept with those that requests use alongside them. Moving such a
            // set as a whole adds no cross-shard requests.
            let share_of = |slots: &Vec<Slot>| {
                let loose = slots.iter().filter(|slot| !bundled.contains(**slot));
                self.cost_of(loose.copied()).total() / source.cost.total().max(1.0)
            };
            let dearer = source.cost_factor_after_split(moving.values().map(share_of).collect());
            let dearer = dearer.max(dearer_min);
            effect.add(&source.site, source.cost * (dearer - 1.0));
            for (part, slots) in &moving {
                let (site, cost) = (&parts[*part].0, self.cost_of(slots.iter().copied()));
                effect.add(&source.site, cost * -dearer);
                effect.add(site, cost * (dearer * factor));
                let bytes: u64 = slots.iter().copied().map(&bytes_of).sum();
                for node in &site.nodes {
                    *gained.entry(*node).or_default() +=
                        bytes * u64::from(!source.site.nodes.contains(node));
                }
            }
        }
        let fits = (gained.iter()).all(|(node, bytes)| self.has_room(*node, *bytes));
        fits.then_some(effect)
    }

    pub(super) fn cost_of(&self, slots: impl Iterator<Item = Slot>) -> Cost {
        slots.fold(Cost::default(), |sum, slot| sum + self.slot_cost(slot))
    }

    /// Returns how many percentage points of CPU an action gains. That is `node`'s present load, minus the
    /// highest load after the action on `node` or on any node that receives work.
    pub(super) fn gain(&self, node: NodeId, action: &Action, effect: &Effect) -> f64 {
        let gain_by = |before: &dyn Fn(NodeId) -> f64| {
            let after = |other: NodeId| before(other) + self.percent_of(other, effect.on(other));
            let margins = self
                .burdened(effect)
                .map(|other| before(node) - after(other));
            margins.fold(self.relief(node, -effect.on(node)), f64::min)
        };
        let by_shards = gain_by(&|node| self.percent_of(node, self.shard_work.on(node)));
        match action {
            // Count only the shards' CPU time, not the node's overhead. A node with only followers can look
            // over half busy just from acknowledging small batches, but less so once it serves clients.
            Action::AddShards { .. } => by_shards,
            _ => gain_by(&|node| self.percent(node)).min(2.0 * by_shards),
        }
    }

    /// Returns the percentage points of CPU that `node` saves by shedding the CPU time `time`. If each of its
    /// shards uses little CPU, the result is scaled up, at most threefold. Without that, moving one shard
    /// would never seem worthwhile.
    pub(super) fn relief(&self, node: NodeId, time: f64) -> f64 {
        let shards = self
            .nodes
            .get(&node)
            .into_iter()
            .flat_map(|load| load.shards.values());
        let heaviest = shards.map(|shard| shard.work.total()).max().unwrap_or(0);
        let factor = 2.0 * GAIN_PERCENT_MIN / self.percent_of(node, heaviest.into()).max(1.0);
        self.percent_of(node, time) * factor.clamp(1.0, 3.0)
    }

    /// Returns whether moving a slot would leave a node that receives its work at or above `BUSY_PERCENT`.
    pub(super) fn overloads(&self, slot: Slot, from: GroupId, to: GroupId) -> bool {
        let (from, to) = (&self.shards[&from].site, &self.shards[&to].site);
        let effect = &Effect::of_move(self.slot_cost(slot), from, to);
        let after = |node: NodeId| self.percent(node) + self.percent_of(node, effect.on(node));
        let mut burdened = self.burdened(effect);
        burdened.any(|node| after(node) >= f64::from(BUSY_PERCENT))
    }

    /// Returns the nodes whose CPU load the effect raises by more than measurement noise.
    pub(super) fn burdened(&self, effect: &Effect) -> impl Iterator<Item = NodeId> {
        let nodes = effect.0.keys().copied();
        nodes.filter(|node| self.percent_of(*node, effect.on(*node)) > NOISE_PERCENT)
    }
}

impl Measured<'_> {
    /// Returns the factor by which a shard's work grows if the fractions `shares` of it move to other shards.
    /// It grows because some multi-slot requests then span shards.
    fn cost_factor_after_split(&self, mut shares: Vec<f64>) -> f64 {
        shares.push((1.0 - shares.iter().sum::<f64>()).max(0.0));
        let stays_together: f64 = shares.iter().map(|share| share * share).sum();
        let multi_slot = f64::from(self.load.map_or(0, |load| load.multi_slot_percent)) / 100.0;
        1.0 + SPANNING_COST * multi_slot * (1.0 - stays_together).max(0.0)
    }
}
