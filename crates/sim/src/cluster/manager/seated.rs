//! Admin clients (*operators*) of a shard manager that runs as Raft group 0, and tracking of its log.
//!
//! An operator sends one request at a time. If the outcome is unknown, it retries through another node with
//! the same sequence number, and sometimes gives up. Every reply is compared with the log.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use kvorum_base::{MoveId, Term};
use kvorum_manager::{
    Command, IssuerId, MANAGER, Refusal, Reply, ReportedState, Request, Task, next_commands,
};
use kvorum_node::format::manager::Answer;

use super::Manager;
use crate::checkers::managers::Decided;
use crate::cluster::coverage::Mark;
use crate::cluster::host::Host;
use crate::cluster::options::node_id;
use crate::world::ms;

/// The number of concurrent admin clients.
const OPERATORS: u32 = 3;

/// A simulated admin client of the shard manager.
#[derive(Default)]
struct Operator {
    /// The id of the client's session at the shard manager, once opened.
    issuer: Option<IssuerId>,
    sequence: u64,
}

/// The simulator's bookkeeping when the shard manager runs as a real Raft group. It has the idle admin
/// clients, and the Raft term in which each task began, to detect tasks that outlast a leader change.
pub(super) struct Seat {
    free: RefCell<Vec<Operator>>,
    /// The shard manager's term in which each unfinished slot move began.
    opened: RefCell<BTreeMap<MoveId, Term>>,
    /// The Raft term in which the shard manager first proposed a command that no admin had requested.
    planned: Cell<Option<Term>>,
}

impl Default for Seat {
    fn default() -> Self {
        Self {
            free: RefCell::new((0..OPERATORS).map(|_| Operator::default()).collect()),
            opened: RefCell::default(),
            planned: Cell::default(),
        }
    }
}

impl Manager {
    /// Sends `command` to the shard manager through an idle admin client. Drops it if all are busy.
    pub(super) fn ask_for(self: &Rc<Self>, command: Command) {
        let Some(operator) = self.seat.free.borrow_mut().pop() else {
            return;
        };
        let manager = Rc::clone(self);
        drop(self.cluster.world.spawn(async move {
            let operator = manager.give(operator, command).await;
            manager.seat.free.borrow_mut().push(operator);
        }));
    }

    /// Returns whether an admin request is pending, or the shard manager has further commands planned.
    pub(super) fn is_asking(&self) -> bool {
        let is_free = self.seat.free.borrow().len() == OPERATORS as usize;
        let plan = || next_commands(&self.state.borrow(), &ReportedState::default());
        self.cluster.options.seats() && !(is_free && plan().is_empty())
    }

    /// Sends an admin request, and retries until it is answered or the client randomly gives up.
    async fn give(&self, mut operator: Operator, command: Command) -> Operator {
        if matches!(command, Command::RegisterNode { .. }) {
            // Registering a node needs no session: the id of its data directory makes it idempotent.
            self.ask(command.into()).await;
            return operator;
        }
        if operator.issuer.is_none() {
            let opened = self.ask(Command::OpenIssuer.into()).await;
            let Some(Answer::Replied(Reply::Issuer(issuer))) = opened else {
                return operator;
            };
            operator = Operator {
                issuer: Some(issuer),
                sequence: 0,
            };
        }
        let issuer = operator.issuer.expect("it has one by now");
        operator.sequence += 1;
        let order = (issuer, operator.sequence);
        let request = Request {
            once: Some(order),
            command,
        };
        let mut may_have_been = false;
        while self.cluster.failure().is_none() {
            let told = match self.ask(request.clone()).await {
                Some(Answer::Replied(reply)) => {
                    if reply == Reply::Refused(Refusal::NoSuchIssuer) {
                        operator.issuer = None;
                    }
                    self.cluster
                        .judge
                        .borrow_mut()
                        .told(order, Some(&reply))
                        .map(|()| true)
                }
                Some(Answer::NotDone) if !may_have_been && self.times_out(1, 2) => {
                    let mut judge = self.cluster.judge.borrow_mut();
                    judge.told(order, None).map(|()| true)
                }
                Some(Answer::NotDone) => Ok(false),
                Some(Answer::Unknown) | None => {
                    may_have_been = true;
                    Ok(self.times_out(1, 8))
                }
            };
            match told {
                Ok(true) => break,
                Ok(false) => {}
                Err(text) => self.cluster.fail("issuers", text),
            }
            let pause = self.prng.borrow_mut().range(20, 500);
            self.cluster.world.sleep(ms(pause)).await;
        }
        operator
    }

    fn times_out(&self, times: u64, of: u64) -> bool {
        self.prng.borrow_mut().chance(times, of)
    }

    /// Sends a request to a random node. Returns `None` if that node stops or does not answer in time.
    async fn ask(&self, request: Request) -> Option<Answer> {
        let (host, timeout) = {
            // After the faults stop, avoid the nodes that have lost their log or never joined the cluster.
            let is_calm = self.cluster.is_calm.get();
            let state = self.state.borrow();
            let is_of_use = |host: &Rc<Host>| {
                !host.is_lost() && state.nodes().contains_key(&node_id(host.index()))
            };
            let hosts = self.cluster.hosts().into_iter();
            let hosts: Vec<_> = hosts.filter(|host| !is_calm || is_of_use(host)).collect();
            let mut prng = self.prng.borrow_mut();
            let host = Rc::clone(prng.pick(&hosts).expect("a machine"));
            let deadline_ms = self.cluster.options.deadline_ms;
            (host, ms(deadline_ms / 2 + prng.below(deadline_ms)))
        };
        self.cluster
            .trace(|| format!("operator: asks node {} for {request:?}", host.index() + 1));
        let answer = self
            .cluster
            .manage_within(host.index(), request, timeout)
            .await;
        self.cluster
            .trace(|| format!("operator: is told {answer:?}"));
        answer
    }
}

/// Methods that track the requests which the shard manager has committed.
impl Manager {
    /// Updates the coverage and the simulator's copy of the shard manager's state with new commits.
    pub(in crate::cluster) fn heard(&self, decided: Vec<Decided>) {
        for entry in decided {
            if !matches!(entry.reply, Reply::Refused(_)) {
                self.cluster.trace(|| {
                    let Decided {
                        term,
                        request,
                        reply,
                        ..
                    } = &entry;
                    format!("group 0, term {term}: {request:?}: {reply:?}")
                });
                self.count(&entry);
            }
            *self.state.borrow_mut() = Arc::clone(&entry.after);
            self.note_orders();
            match &entry.request.command {
                Command::CloseMove { evidence, .. } if entry.reply == Reply::Done => {
                    self.move_closed(*evidence);
                }
                Command::BringTogether { .. } if matches!(entry.reply, Reply::Config(_)) => {
                    self.cluster.hit(Mark::BroughtTogether);
                }
                Command::Rebalance if !entry.after.together().bundles.is_empty() => {
                    self.cluster.hit(Mark::BundlesRebalanced);
                }
                Command::CloseOrder { order, outcome } if entry.reply == Reply::Done => {
                    let order = &entry.before.orders()[order];
                    let is_promotion = matches!(order.task, Task::Promote { .. });
                    if order.group == MANAGER && is_promotion {
                        self.cluster.hit(Mark::ManagersReplaced);
                    }
                    self.order_closed(&entry.before, &entry.after, order, outcome);
                }
                _ => {}
            }
        }
    }

    fn count(&self, entry: &Decided) {
        if entry.is_repeated {
            return self.cluster.hit(Mark::OrdersRepeated);
        }
        if is_planned(&entry.request) {
            let first = self.seat.planned.get().unwrap_or(entry.term);
            self.seat.planned.set(Some(first));
            if entry.term != first {
                self.cluster.hit(Mark::PlansOfSuccessors);
            }
        }
        let mut opened = self.seat.opened.borrow_mut();
        if let Reply::MoveOpened(id) = entry.reply {
            opened.insert(id, entry.term);
        }
        if let Command::CloseMove { id, .. } = entry.request.command
            && opened.remove(&id).is_some_and(|term| term != entry.term)
        {
            self.cluster.hit(Mark::MovesOverPrimaries);
        }
    }
}

/// Returns whether the shard manager's leader proposed the request on its own initiative.
fn is_planned(request: &Request) -> bool {
    let is_told = matches!(
        request.command,
        Command::CloseMove { .. }
            | Command::CloseOrder { .. }
            | Command::RegisterNode { .. }
            | Command::OpenIssuer
    );
    request.once.is_none() && !is_told
}
