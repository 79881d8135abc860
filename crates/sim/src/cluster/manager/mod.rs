//! Drives the shard manager (the cluster's controller), in one of two ways.
//!
//! In half of the runs it has no Raft group. The simulator holds its real state, applies random commands, and
//! reads the outcomes of moves and tasks (*orders*) from the nodes' logs, sometimes late. Nodes receive the
//! state late, twice or not at all, and sometimes an old one, as from a long-delayed sender.
//!
//! In the other runs it is Raft group 0 on the nodes, as in production. The simulator then only sends random
//! admin requests, and the nodes do all the rest.
//!
//! - [`moves`]: random slot moves;
//! - [`replicas`]: random changes of replicas, shards and nodes;
//! - [`seated`]: admin clients of group 0, and the handling of its decisions.

mod moves;
mod replicas;
mod seated;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use kvorum_base::{Epoch, GroupId, NodeId, Prng, ReplicaId};
use kvorum_manager::{
    Command, MANAGER, Order, OrderNumber, Outcome, Reply, ReportedState, Shard, Stage, State, Task,
    next_commands,
};
use kvorum_node::Control;

use super::Cluster;
use super::coverage::Mark;
use super::host::Incoming;
use crate::world::{Time, ms};
use seated::Seat;

/// The number of old shard manager states that are kept, to be sent to nodes again as stale messages.
const PAST: usize = 24;

/// Drives random slot moves and membership changes through the shard manager (the cluster's controller).
pub struct Manager {
    cluster: Rc<Cluster>,
    prng: RefCell<Prng>,
    state: RefCell<Arc<State>>,
    past: RefCell<VecDeque<Arc<State>>>,
    /// The outcomes of the shard manager's tasks that are to be reported to it late, or a second time.
    late: RefCell<Vec<(OrderNumber, Outcome)>>,
    /// For each machine, the time until which the shard manager's latest updates are withheld from it.
    deaf: RefCell<BTreeMap<usize, Time>>,
    /// The number of the shard manager's newest task that was reported to the checkers.
    seen: Cell<OrderNumber>,
    /// The simulated admin clients, used if the shard manager runs as a Raft group on the nodes.
    seat: Seat,
    is_idle: Cell<bool>,
}

impl Manager {
    /// Starts making random changes to the cluster, if the run has any. They stop when the faults stop.
    #[must_use]
    pub fn start(cluster: &Rc<Cluster>) -> Rc<Self> {
        let options = &cluster.options;
        let state = State::initial(&options.plan()).expect("a sound plan");
        let manager = Rc::new(Self {
            cluster: Rc::clone(cluster),
            prng: RefCell::new(cluster.world.fork_prng()),
            state: RefCell::new(Arc::new(state)),
            past: RefCell::default(),
            late: RefCell::default(),
            deaf: RefCell::default(),
            seen: Cell::default(),
            seat: Seat::default(),
            is_idle: Cell::new(!options.is_managed()),
        });
        *cluster.manager.borrow_mut() = Rc::downgrade(&manager);
        if options.is_managed() {
            drop(cluster.world.spawn(Rc::clone(&manager).manage()));
        }
        manager
    }

    /// Returns whether all slot moves and membership changes have finished, and no more will start.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.is_idle.get()
    }

    /// Returns the version of the shard manager's cluster map.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.state.borrow().epoch()
    }

    /// Returns the groups that are in service, each with the machines of its voters.
    #[must_use]
    pub fn groups(&self) -> Vec<(GroupId, Vec<usize>)> {
        let state = self.state.borrow();
        let serving = self
            .groups_of(&state)
            .filter(|(_, shard)| shard.stage == Stage::Serving);
        let places = serving.map(|(group, shard)| {
            let nodes = shard.voters().map(|(_, node)| machine(node));
            (*group, nodes.collect())
        });
        places.collect()
    }

    /// Returns all Raft groups. Omits the shard manager's group if the simulator stands in for it.
    fn groups_of<'a>(&self, state: &'a State) -> impl Iterator<Item = (&'a GroupId, &'a Shard)> {
        let has_seat = self.cluster.options.seats();
        let groups = state.shards().iter();
        groups.filter(move |(group, _)| has_seat || **group != MANAGER)
    }

    async fn manage(self: Rc<Self>) {
        let has_seat = self.cluster.options.seats();
        loop {
            let pause = self.prng.borrow_mut().range(20, 300);
            self.cluster.world.sleep(ms(pause)).await;
            if !has_seat {
                self.close_moves();
                self.close_orders();
            }
            if self.cluster.is_calm.get() {
                if self.cluster.options.changes && !has_seat {
                    self.clear_up();
                }
                self.is_idle.set(!self.has_open() && !self.is_asking());
                self.cluster.trace(|| self.what_is_open());
            } else {
                self.move_slots();
                self.meddle_with_bundles();
                if self.cluster.options.changes {
                    self.change_something();
                }
            }
            if !has_seat {
                self.tell();
            }
            if self.cluster.failure().is_some() {
                return;
            }
        }
    }

    /// Sends a command to the shard manager's Raft group, or applies it directly if there is no such group.
    fn order(self: &Rc<Self>, command: Command) {
        match self.cluster.options.seats() {
            true => self.ask_for(command),
            false => {
                self.apply(&command);
            }
        }
    }

    /// Applies a command directly to the simulator's copy of the shard manager's state.
    fn apply(&self, command: &Command) -> Reply {
        let reply = {
            let mut state = self.state.borrow_mut();
            let index = state.applied().next();
            Arc::make_mut(&mut state).apply(index, &command.clone().into())
        };
        if !matches!(reply, Reply::Refused(_)) {
            self.cluster
                .trace(|| format!("manager: {command:?}: {reply:?}"));
        }
        self.note_orders();
        reply
    }

    /// Returns whether a slot move or a task of the shard manager is unfinished and can still finish.
    fn has_open(&self) -> bool {
        let state = self.state.borrow();
        let can_end = |task: &Task| match task {
            Task::CreateReplica { node, .. } | Task::DeleteReplica { node, .. } => {
                !self.is_lost(*node)
            }
            _ => true,
        };
        let mut orders = state.orders().values();
        !state.moves().is_empty() || orders.any(|order| can_end(&order.task))
    }

    fn what_is_open(&self) -> String {
        let state = self.state.borrow();
        let (moves, orders) = (state.moves(), state.orders());
        let planned = next_commands(&state, &ReportedState::default());
        format!("manager: open are {moves:?}, {orders:?}; next would be {planned:?}")
    }

    fn is_lost(&self, node: NodeId) -> bool {
        self.cluster.hosts()[machine(node)].is_lost()
    }

    /// Reports new promotions and deletions of replicas to the checkers, and records the upcoming voters.
    fn note_orders(&self) {
        let state = self.state.borrow();
        let mut judge = self.cluster.judge.borrow_mut();
        for (number, order) in state.orders().range(self.seen.get().next()..) {
            self.seen.set(*number);
            match &order.task {
                Task::Promote { replica, .. } => judge.promoted(order.group, *replica),
                Task::DeleteReplica { replica, .. } => {
                    let shard = state.shards().get(&order.group);
                    if shard.is_some_and(|shard| shard.stage != Stage::Retired) {
                        judge.let_go(order.group, *replica);
                    }
                }
                _ => {}
            }
        }
        let to_be = self.groups_of(&state).map(|(_, shard)| {
            let mut voters: BTreeMap<ReplicaId, NodeId> = shard.voters().collect();
            let change = shard.change;
            if let Some(add) = change.and_then(|change| change.add) {
                voters.insert(add, shard.replicas[&add].node);
            }
            if let Some(remove) = change.and_then(|change| change.remove) {
                voters.remove(&remove);
            }
            voters.into_values().collect::<BTreeSet<NodeId>>()
        });
        *self.cluster.voters_to_be.borrow_mut() = to_be.filter(|set| !set.is_empty()).collect();
    }

    /// Collects the outcomes of the shard manager's tasks from the nodes, and applies them, some late.
    fn close_orders(&self) {
        let mut told = std::mem::take(&mut *self.late.borrow_mut());
        for host in self.cluster.hosts() {
            let evidence = host
                .with_node(kvorum_node::Node::evidence)
                .unwrap_or_default();
            for chunk in evidence {
                let mut prng = self.prng.borrow_mut();
                if prng.chance(1, 5) {
                    self.late.borrow_mut().push(chunk.clone());
                }
                if prng.chance(4, 5) {
                    told.push(chunk);
                }
            }
        }
        for (order, outcome) in told {
            self.close_order(order, &outcome);
        }
    }

    fn close_order(&self, number: OrderNumber, outcome: &Outcome) {
        let before = Arc::clone(&self.state.borrow());
        let Some(order) = before.orders().get(&number) else {
            return;
        };
        let close = Command::CloseOrder {
            order: number,
            outcome: outcome.clone(),
        };
        if let Reply::Refused(refusal) = self.apply(&close) {
            let text = format!(
                "order {number}, {}, ends in {outcome:?}: {refusal}",
                order.task
            );
            return self.cluster.fail("evidence", text);
        }
        let now = Arc::clone(&self.state.borrow());
        self.order_closed(&before, &now, order, outcome);
    }

    /// Reports a finished task of the shard manager to the checkers, given the states before and after.
    fn order_closed(&self, before: &State, now: &State, order: &Order, outcome: &Outcome) {
        match (&order.task, outcome) {
            (Task::Promote { removing, .. }, Outcome::Members(_)) => {
                let is_replaced = removing.is_some();
                self.cluster.hit(if is_replaced {
                    Mark::Replaced
                } else {
                    Mark::Promoted
                });
            }
            (Task::Promote { replica, .. }, Outcome::Refused) => {
                let mut judge = self.cluster.judge.borrow_mut();
                judge.not_promoted(order.group, *replica);
            }
            (Task::DeleteReplica { replica, .. }, Outcome::Deleted) => {
                let mut judge = self.cluster.judge.borrow_mut();
                judge.deleted(order.group, *replica);
            }
            _ => {}
        }
        let stage = |state: &State| state.shards().get(&order.group).map(|shard| shard.stage);
        match (stage(before), stage(now)) {
            (Some(Stage::Founding), Some(Stage::Serving)) => self.cluster.hit(Mark::GroupsFounded),
            (Some(Stage::Retired), None) => self.cluster.hit(Mark::GroupsRetired),
            _ => {}
        }
    }

    /// Returns whether the shard manager's updates are being withheld from a machine. Each call may randomly
    /// start withholding them, possibly for longer than an election takes.
    fn is_deaf(&self, machine: usize, prng: &mut Prng) -> bool {
        let now = self.cluster.world.now();
        let mut deaf = self.deaf.borrow_mut();
        if self.cluster.is_calm.get() {
            return false;
        }
        if prng.chance(1, 60) {
            deaf.insert(machine, now + ms(prng.range(500, 6_000)));
        }
        deaf.get(&machine).is_some_and(|until| now < *until)
    }

    /// Sends the shard manager's state to every node. Some get it late, not at all, or in an old version.
    fn tell(&self) {
        let now = Arc::clone(&self.state.borrow());
        let mut past = self.past.borrow_mut();
        if past
            .back()
            .is_none_or(|last| last.applied() < now.applied())
        {
            past.push_back(Arc::clone(&now));
        }
        while past.len() > PAST {
            past.pop_front();
        }
        let skips_first = self.cluster.options.has_deaf_node && !self.cluster.is_calm.get();
        for host in self.cluster.hosts().into_iter().skip(skips_first.into()) {
            let mut prng = self.prng.borrow_mut();
            let is_deaf = self.is_deaf(host.index(), &mut prng);
            if prng.chance(1, 5) || (is_deaf && prng.chance(3, 4)) {
                continue;
            }
            let is_old = is_deaf || (!self.cluster.is_calm.get() && prng.chance(1, 10));
            let old = prng.index(past.len());
            let state = match is_old {
                true => {
                    self.cluster.hit(Mark::OldStates);
                    Arc::clone(&past[old])
                }
                false => Arc::clone(&now),
            };
            let delay = ms(prng.below(300));
            self.cluster.world.after(delay, move || {
                host.deliver_now(Incoming::Control(Control::Cluster(state)));
            });
        }
    }
}

fn machine(node: NodeId) -> usize {
    node.get() as usize - 1
}
