//! The test harness of the 6.824 sharding labs: groups of real nodes, and the real shard manager.
//!
//! A lab's group is a shard of the cluster, on servers of its own ([`super::shard_ground`]), and a lab's
//! shard is a hash slot. Join, Leave and Move are requests of an admin client ([`super::operator`]). A
//! request returns when the manager has committed it, and the data moves later, as in the labs.
//!
//! Leave is modelled in two ways ([`Leaving`]), and scenarios run on both. In the labs, a group that leaves
//! and rejoins has the same replicas and logs. In kvorum, a shard that leaves is retired, and one that joins
//! under its name is a new Raft group.
//!
//! Where a scenario of the labs sleeps so that data can move, [`ShardCluster::settle`] waits until the
//! manager knows that it has moved: a sleep would be too short or too long, depending on how slow the seed's
//! disks are.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use kvorum_base::{GroupId, NodeId, Slot};
use kvorum_manager::{Command, ConfigNumber, MANAGER, Reply, ShardRef, SlotRuns, Stage, State};
use kvorum_node::{Config, Control};

use super::kv_cluster::{KvCluster, Setup, run_configured};
use super::operator::{Operator, Operators};
use super::shard_ground::{Ground, name_of};
use crate::cluster::options::node_id;
use crate::net::{Net, ServerId, Weather};
use crate::world::ms;

/// The longest time that data may take to move after a join or leave, when all groups have a majority.
const SETTLING_MAX: Duration = Duration::from_secs(20);
/// How often the test harness checks a condition that it waits for.
const POLL_EVERY: Duration = ms(20);

/// A timeout that is longer than any test, and so never expires.
const NEVER_MS: u64 = 10_000_000;

/// How the 6.824 labs' Leave operation on a replica group is modelled.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Leaving {
    /// The Raft group is deleted once it has given away all its data. A later Join creates a new Raft group
    /// on the same servers.
    Retires,
    /// The Raft group stays, without data, until it joins again. The test harness assigns the slots itself,
    /// as evenly and with as few moves as the shard manager would.
    Stays,
}

/// The parameters of a sharding test's cluster.
#[derive(Clone, Copy, Debug)]
pub struct ShardSetup {
    /// The number of replica groups that can join, each on its own servers.
    pub groups: usize,
    /// The number of shards in the labs' sense, which are hash slots here.
    pub shards: u16,
    /// The number of groups that initially hold the shards.
    pub founders: usize,
    pub reliable: bool,
    /// The log size that triggers a snapshot (the labs' `maxraftstate`); `None` for no snapshots.
    pub log_bytes: Option<u64>,
    pub leaving: Leaving,
    /// The milliseconds after which a silent node is declared dead; `None` for never, as in the 6.824 labs.
    pub node_dead_ms: Option<u64>,
}

struct Inner {
    kv: KvCluster,
    setup: ShardSetup,
    ground: Ground,
    operators: Operators,
    /// The admin client that the test harness itself uses for joins and leaves.
    operator: OnceCell<Operator>,
    /// The groups that are members, counting only the joins and leaves of the test harness itself.
    members: RefCell<BTreeSet<usize>>,
    /// The group to which the test harness has assigned each shard, with [`Leaving::Stays`].
    map: RefCell<Vec<usize>>,
    remembered: Remembered,
}

/// The cluster map that each node finds on disk at a restart. Half of the nodes, at random, find none.
type Remembered = Rc<RefCell<BTreeMap<NodeId, Arc<State>>>>;

/// A handle to the cluster of a 6.824 sharding lab test. Clones share the cluster.
#[derive(Clone)]
pub struct ShardCluster {
    inner: Rc<Inner>,
}

impl Deref for ShardCluster {
    type Target = KvCluster;
    fn deref(&self) -> &KvCluster {
        &self.inner.kv
    }
}

/// Runs a scenario on a new cluster, and checks that the clients' history is linearizable.
///
/// # Panics
/// If the scenario fails, takes more than two minutes, or any property does not hold.
pub fn run_sharded(setup: ShardSetup, seed: u64, scenario: impl AsyncFnOnce(&ShardCluster)) {
    // If the labs' Leave only drains a group and does not remove it, create all Raft groups at the start.
    let founded = match setup.leaving {
        Leaving::Retires => setup.founders,
        Leaving::Stays => setup.groups,
    };
    let ground = Ground::new(setup.groups, setup.shards, founded);
    let servers = Setup {
        servers: ground.servers(),
        reliable: setup.reliable,
        log_bytes: setup.log_bytes,
    };
    let remembered = Remembered::default();
    let (told, known) = (ground.clone(), Rc::clone(&remembered));
    let configure = Rc::new(move |config: Config| {
        let known = known.borrow().get(&config.node).cloned();
        let dead_ms = setup.node_dead_ms.unwrap_or(NEVER_MS);
        told.configure(Config {
            known,
            node_dead_ticks: dead_ms / config.tick_ms,
            ..config
        })
    });
    run_configured(servers, seed, Some(configure), async move |kv| {
        let shards = ShardCluster::on(kv, setup, ground, remembered);
        shards.begin().await;
        scenario(&shards).await;
    });
}

impl ShardCluster {
    fn on(kv: &KvCluster, setup: ShardSetup, ground: Ground, remembered: Remembered) -> Self {
        let shards = Self {
            inner: Rc::new(Inner {
                kv: kv.clone(),
                setup,
                operators: Net::new(kv.world()),
                operator: OnceCell::new(),
                members: RefCell::new((0..setup.founders).collect()),
                map: RefCell::default(),
                remembered,
                ground,
            }),
        };
        shards.make_reliable(setup.reliable);
        for server in kv.all() {
            shards.serve_operators(server);
        }
        let operator = shards.operator();
        assert!(shards.inner.operator.set(operator).is_ok());
        shards
    }

    /// Assigns all shards to the initial groups, and waits until they hold them.
    async fn begin(&self) {
        if self.inner.setup.leaving == Leaving::Stays {
            let nowhere = vec![usize::MAX; usize::from(self.inner.setup.shards)];
            *self.inner.map.borrow_mut() = nowhere;
            self.assign_anew().await;
        }
        // Let each server run its event loop once before reading the shard manager's state.
        self.sleep(POLL_EVERY).await;
        self.settle().await;
    }

    pub(super) fn setup(&self) -> &ShardSetup {
        &self.inner.setup
    }

    #[must_use]
    pub fn ground(&self) -> &Ground {
        &self.inner.ground
    }

    /// Creates an additional admin client of the shard manager.
    #[must_use]
    pub fn operator(&self) -> Operator {
        Operator::new(self, &self.inner.operators, self.shuffled())
    }

    fn own_operator(&self) -> &Operator {
        self.inner.operator.get().expect("it was made first")
    }

    /// Turns message loss and delay off or on, for servers, clients and admin clients.
    pub fn make_reliable(&self, reliable: bool) {
        self.set_reliable(reliable);
        self.inner.operators.set_weather(Weather {
            reliable,
            ..Weather::default()
        });
    }

    fn serve_operators(&self, server: usize) {
        let (world, cluster) = (self.world().clone(), Rc::clone(self.cluster()));
        let serve = move |request, answering: crate::net::Answering<_, _>| {
            let asked = cluster.manage(server, request);
            drop(world.spawn(async move {
                if let Some(answer) = asked.await {
                    answering.answer(answer);
                }
            }));
        };
        self.inner.operators.add_server(ServerId(server), serve);
    }

    /// Stops a server; see [`KvCluster::shutdown`].
    pub fn shut_down(&self, server: usize) {
        let look = |node: &kvorum_node::Node| node.cluster().cloned();
        let known = self.host(server).with_node(look).flatten();
        let known = known.filter(|_| self.below(2) == 0);
        let mut remembered = self.inner.remembered.borrow_mut();
        match known {
            Some(known) => remembered.insert(node_id(server), known),
            None => remembered.remove(&node_id(server)),
        };
        drop(remembered);
        self.inner.operators.delete_server(ServerId(server));
        self.shutdown(server);
    }

    /// Starts stopped servers, and enables all links between servers.
    pub fn start_servers(&self, servers: impl IntoIterator<Item = usize>) {
        for server in servers {
            self.start(server);
            self.serve_operators(server);
        }
        self.connect_all();
    }

    pub fn shut_down_group(&self, group: usize) {
        for server in self.ground().servers_of(group) {
            self.shut_down(server);
        }
    }

    pub fn start_group(&self, group: usize) {
        self.start_servers(self.ground().servers_of(group));
    }

    /// Restarts all servers except the shard controller's.
    pub async fn restart_groups(&self) {
        let groups = self.ground().groups();
        groups.clone().for_each(|group| self.shut_down_group(group));
        self.sleep(ms(10)).await;
        groups.for_each(|group| self.start_group(group));
    }

    /// Delivers `state` to the servers as if the shard manager had sent it.
    pub fn tell(&self, servers: &[usize], state: &Arc<State>) {
        for server in servers {
            let told = Control::Cluster(Arc::clone(state));
            self.cluster().control(*server, told);
        }
    }

    /// Returns the newest state that a replica of the shard manager has applied.
    ///
    /// # Panics
    /// If no replica of the shard manager is running.
    #[must_use]
    pub fn state(&self) -> Arc<State> {
        let known = self.ground().controllers().filter_map(|server| {
            let look = |node: &kvorum_node::Node| node.cluster().cloned();
            self.host(server).with_node(look).flatten()
        });
        let newest = known.max_by_key(|state| state.applied());
        newest.expect("a replica of the manager runs")
    }

    /// Returns the number of the shard manager's newest assignment of shards to groups.
    #[must_use]
    pub fn config_number(&self) -> ConfigNumber {
        self.state().newest().number
    }

    /// Returns whether a group is part of the shard manager's newest configuration.
    #[must_use]
    pub fn is_member(&self, group: usize) -> bool {
        id_of(&self.state(), group).is_some()
    }

    /// Returns the shards that the newest configuration assigns to a group.
    #[must_use]
    pub fn wanted_of(&self, group: usize) -> BTreeSet<u16> {
        let state = self.state();
        let id = id_of(&state, group);
        let runs = state
            .newest()
            .slots
            .slots_where(|wanted| id.is_some() && *wanted == id);
        runs.slots().map(Slot::get).collect()
    }

    /// Returns the shards that a group currently holds, according to the shard manager.
    #[must_use]
    pub fn owned_by(&self, group: usize) -> BTreeSet<u16> {
        let state = self.state();
        let ids = ids_of(&state, group);
        let owned = ids
            .into_iter()
            .flat_map(|id| state.slots_of(id).slots().collect::<Vec<_>>());
        owned.map(Slot::get).collect()
    }

    /// Adds groups to the cluster, like the labs' Join. New Raft groups are created by a single request.
    ///
    /// # Panics
    /// If the manager refuses.
    pub async fn join(&self, groups: &[usize]) {
        self.inner.members.borrow_mut().extend(groups);
        if self.inner.setup.leaving == Leaving::Stays {
            return self.assign_anew().await;
        }
        // Wait until the servers are free, or the shard manager would move the new group elsewhere.
        self.wait_until("the servers to be free", || {
            groups.iter().all(|group| self.has_left(*group))
        })
        .await;
        let reply = self.own_operator().order(self.joining(groups)).await;
        assert!(
            matches!(reply, Reply::Joined { .. }),
            "join {groups:?}: {reply:?}"
        );
    }

    /// Removes groups from the cluster, like the labs' Leave.
    ///
    /// # Panics
    /// If the manager refuses.
    pub async fn leave(&self, groups: &[usize]) {
        self.inner
            .members
            .borrow_mut()
            .retain(|member| !groups.contains(member));
        if self.inner.setup.leaving == Leaving::Stays {
            return self.assign_anew().await;
        }
        let reply = self.own_operator().order(leaving(groups)).await;
        assert!(
            matches!(reply, Reply::Config(_)),
            "leave {groups:?}: {reply:?}"
        );
    }

    #[must_use]
    pub fn joining(&self, groups: &[usize]) -> Command {
        self.ground().joining(groups)
    }

    /// Rebalances the shards over the current member groups, and sends the changes to the shard manager.
    async fn assign_anew(&self) {
        let before = self.inner.map.borrow().clone();
        let after = rebalanced(&before, &self.inner.members.borrow());
        self.inner.map.borrow_mut().clone_from(&after);
        let mut changed: BTreeMap<usize, Vec<Slot>> = BTreeMap::new();
        for (shard, (was, is)) in before.iter().zip(&after).enumerate() {
            if was != is {
                changed.entry(*is).or_default().push(Slot(shard as u16));
            }
        }
        for (group, slots) in changed {
            let assign = Command::Assign {
                slots: SlotRuns::of_slots(slots),
                shard: ShardRef::Name(name_of(group)),
            };
            let reply = self.own_operator().order(assign).await;
            assert!(matches!(reply, Reply::Config(_)), "assign: {reply:?}");
        }
    }

    /// Returns whether a group is gone or retired. Servers that are down may still hold its replicas.
    #[must_use]
    pub fn has_left(&self, group: usize) -> bool {
        let (state, name) = (self.state(), name_of(group));
        let mut shards = state.shards().values();
        !shards.any(|shard| shard.founding.name == name && shard.stage != Stage::Retired)
    }

    /// Returns whether every shard has arrived at the group that the newest configuration assigns it to.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        let state = self.state();
        let wanted = state.newest().slots.cells().iter();
        let mut pairs = state.slots().cells().iter().zip(wanted);
        state.moves().is_empty() && pairs.all(|(owned, wanted)| owned.owner == *wanted)
    }

    /// Waits until every shard has arrived at the group that the newest configuration assigns it to.
    ///
    /// # Panics
    /// If that takes longer than `SETTLING_MAX`.
    pub async fn settle(&self) {
        self.settle_within(SETTLING_MAX).await;
    }

    /// Like [`Self::settle`], but with the shorter time limit `most`.
    ///
    /// # Panics
    /// If the shards take longer than `most` to arrive.
    pub async fn settle_within(&self, most: Duration) {
        let begun = self.world().now();
        self.wait_until("the data to follow", || self.is_settled())
            .await;
        let took = self.world().now() - begun;
        assert!(took <= most, "the data follows after {took:?}");
    }

    /// Waits until `has_come` returns true. `what` describes the condition in the panic message.
    ///
    /// # Panics
    /// If that takes longer than `SETTLING_MAX`.
    pub async fn wait_until(&self, what: &str, has_come: impl Fn() -> bool) {
        let begun = self.world().now();
        while !has_come() {
            let waited = self.world().now() - begun;
            assert!(waited <= SETTLING_MAX, "waited {waited:?} for {what}");
            self.sleep(POLL_EVERY).await;
        }
    }
}

/// Returns the shard manager command that removes these groups from the cluster.
#[must_use]
pub fn leaving(groups: &[usize]) -> Command {
    let shards = groups.iter().map(|group| ShardRef::Name(name_of(*group)));
    Command::Leave {
        shards: shards.collect(),
    }
}

/// Returns the Raft group id that a lab's group has in the newest configuration.
fn id_of(state: &State, group: usize) -> Option<GroupId> {
    let name = name_of(group);
    let mut shards = state.newest().shards.iter();
    shards
        .find(|(_, shard)| shard.name == name)
        .map(|(id, _)| *id)
}

/// Returns the ids of all Raft groups, current or retired, that have played the lab's group `group`.
fn ids_of(state: &State, group: usize) -> Vec<GroupId> {
    let name = name_of(group);
    let shards = state.shards().iter().filter(|(id, _)| **id != MANAGER);
    let same = shards.filter(|(_, shard)| shard.founding.name == name);
    same.map(|(id, _)| *id).collect()
}

/// Spreads the shards of `map` (shard to group) evenly over `members`, moving as few as possible.
fn rebalanced(map: &[usize], members: &BTreeSet<usize>) -> Vec<usize> {
    let mut map = map.to_vec();
    let count = |map: &[usize], group: usize| map.iter().filter(|owner| **owner == group).count();
    loop {
        let poorest = members.iter().min_by_key(|group| count(&map, **group));
        let richest = members.iter().max_by_key(|group| count(&map, **group));
        let (poorest, richest) = match (poorest, richest) {
            (Some(poorest), Some(richest)) => (*poorest, *richest),
            _ => return map,
        };
        if let Some(homeless) = map.iter_mut().find(|owner| !members.contains(owner)) {
            *homeless = poorest;
        } else if count(&map, richest) > count(&map, poorest) + 1 {
            let given = map.iter_mut().find(|owner| **owner == richest);
            *given.expect("it has more than one") = poorest;
        } else {
            return map;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_map_is_even_and_few_shards_move() {
        let of = |groups: &[usize]| groups.iter().copied().collect::<BTreeSet<_>>();
        let alone = rebalanced(&[usize::MAX; 10], &of(&[0]));
        assert_eq!(alone, [0; 10]);
        let two = rebalanced(&alone, &of(&[0, 1]));
        assert_eq!(two.iter().filter(|owner| **owner == 1).count(), 5);
        let three = rebalanced(&two, &of(&[0, 1, 2]));
        let moved = two.iter().zip(&three).filter(|(was, is)| was != is);
        assert_eq!(moved.count(), 3);
        let left = rebalanced(&three, &of(&[1, 2]));
        let stayed = three.iter().zip(&left).filter(|(was, _)| **was != 0);
        assert!(stayed.into_iter().all(|(was, is)| was == is));
    }
}
