//! The additions of the 2025 sharding labs: controllers that are clients, which may be cut off and
//! superseded, and clients (*clerks*) that race for the versions of a key.
//!
//! In those labs a controller moves the data itself, following a configuration that it updates by
//! compare-and-swap. One that fails leaves a change half done, which the next one finishes; one that comes
//! back must do nothing. Here the shard manager moves the data, and continues when the requester is gone. The
//! scenarios keep their point: an interrupted change completes, and a late request from a controller that was
//! cut off undoes no later change.
//!
//! A versioned put is a put of a key that must not exist yet: each version is a key of its own, all of them
//! in one shard, as kvorum's MapReduce writes its records. The labs' "maybe" result does not occur: a retried
//! put goes through a session, and gets the reply of the first attempt.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use kvorum_manager::{Command, Reply};

use super::operator::Operator;
use super::shard_work::Table;
use super::shards::{ShardCluster, leaving};
use crate::world::{Joining, ms};

/// The longest pause between two puts of a client that competes for a key's next version.
const PAUSE_MAX: Duration = ms(20);

/// A join or leave of a group, with the shard manager's reply to it.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Change {
    group: usize,
    joins: bool,
    reply: Reply,
}

/// An admin client that makes groups join and leave the cluster one at a time, and waits each time until the
/// data has moved.
pub struct Controller {
    shards: ShardCluster,
    operator: Operator,
    /// The last change that the shard manager has confirmed. `asks` is true while a newer one is pending.
    last: RefCell<Option<Change>>,
    asks: Cell<bool>,
    is_stopped: Cell<bool>,
    finished: Cell<usize>,
}

impl Controller {
    #[must_use]
    pub fn new(shards: &ShardCluster) -> Rc<Self> {
        Rc::new(Self {
            shards: shards.clone(),
            operator: shards.operator(),
            last: RefCell::default(),
            asks: Cell::new(false),
            is_stopped: Cell::new(false),
            finished: Cell::new(0),
        })
    }

    /// Returns the number of joins and leaves that this controller has seen through to the end.
    #[must_use]
    pub fn finished(&self) -> usize {
        self.finished.get()
    }

    pub fn stop(&self) {
        self.is_stopped.set(true);
    }

    /// Makes each of these groups in turn join the cluster and leave it again, until `stop` is called.
    pub async fn come_and_go(self: Rc<Self>, groups: Vec<usize>) {
        for group in groups.iter().cycle() {
            for joins in [true, false] {
                self.change(*group, joins).await;
                if self.is_stopped.get() {
                    return;
                }
                self.finished.set(self.finished.get() + 1);
            }
        }
    }

    /// Makes a group join or leave the cluster, and waits until the data has moved.
    ///
    /// # Panics
    /// If the manager refuses.
    pub async fn change(&self, group: usize, joins: bool) {
        let shards = &self.shards;
        if joins {
            self.wait_until(|| shards.has_left(group)).await;
        }
        if self.is_stopped.get() {
            return;
        }
        let command = match joins {
            true => shards.joining(&[group]),
            false => leaving(&[group]),
        };
        self.asks.set(true);
        let reply = self.operator.order(command).await;
        self.asks.set(false);
        assert!(
            !matches!(reply, Reply::Refused(_)),
            "group {group}: {reply:?}"
        );
        *self.last.borrow_mut() = Some(Change {
            group,
            joins,
            reply,
        });
        self.wait_until(|| shards.is_settled()).await;
    }

    /// Waits without a timeout until `has_come` returns true, or the controller is stopped.
    async fn wait_until(&self, has_come: impl Fn() -> bool) {
        while !has_come() && !self.is_stopped.get() {
            self.shards.sleep(ms(20)).await;
        }
    }

    /// Returns whether the shard manager has accepted the last change, but the data has not moved yet.
    fn is_stuck(&self) -> bool {
        !self.asks.get() && self.last.borrow().is_some() && !self.shards.is_settled()
    }

    pub fn cut_off(&self) {
        self.stop();
        self.operator.set_connected(false);
    }

    /// Reconnects the controller, and resends its last request as if that had never been answered.
    ///
    /// # Panics
    /// If the reply differs from the first one, or the request changes anything.
    pub async fn come_back(&self) {
        let before = self.shards.config_number();
        self.operator.set_connected(true);
        let last = self
            .last
            .borrow()
            .clone()
            .expect("it has ordered something");
        assert_eq!(
            self.operator.repeat().await,
            last.reply,
            "an order repeated"
        );
        self.shards.sleep(ms(100)).await;
        assert_eq!(
            self.shards.config_number(),
            before,
            "an old order has changed it"
        );
        assert!(self.shards.is_settled(), "an old order has moved something");
    }
}

/// Acts as a controller that replaces a failed one. Sends a no-op rebalance, whose reply shows that the old
/// controller's requests are done, and then waits until the data has moved.
///
/// # Panics
/// If the rebalance changes the configuration, or the data takes too long to move.
pub async fn take_over(shards: &ShardCluster) {
    let interrupted = shards.config_number();
    let reply = shards.operator().order(Command::Rebalance).await;
    assert_eq!(reply, Reply::Config(interrupted), "nothing is uneven");
    shards.settle().await;
}

/// Runs one controller failover. A controller is cut off during a join or leave that is stuck because a group
/// is down. Then the group restarts, and another controller takes over.
///
/// In the original lab the first controller works for 1 to 1.4 seconds. Here it works longer, or it would
/// always be in the middle of its first change.
///
/// # Panics
/// If the change does not complete, or the first controller disturbs it after reconnecting.
pub async fn fail_over(shards: &ShardCluster, table: &Table, comes_back: bool) {
    let before = shards.config_number();
    let first = Controller::new(shards);
    let groups = shards.ground().groups().skip(1).collect();
    drop(shards.world().spawn(Rc::clone(&first).come_and_go(groups)));
    shards.sleep(ms(1000 + shards.below(2000))).await;
    shards.shut_down_group(0);
    shards.sleep(ms(1000)).await;
    shards
        .wait_until("the controller to be stuck", || first.is_stuck())
        .await;
    first.cut_off();
    if comes_back {
        shards.sleep(ms(1000)).await;
    }
    shards.start_group(0);
    take_over(shards).await;
    assert!(shards.config_number() > before, "nothing was ordered");
    let Change { group, joins, .. } = first.last.borrow().clone().expect("it is stuck");
    assert_eq!(shards.is_member(group), joins, "group {group}");
    if comes_back {
        first.come_back().await;
    }
    table.check_all(&shards.clerk(&shards.all())).await;
    if joins {
        // Remove the group again, so that the next iteration also starts with one group.
        Controller::new(shards).change(group, false).await;
    }
}

/// Clients that compete to write the next version of one key.
pub struct Race {
    shards: ShardCluster,
    key: String,
    stop: Rc<Cell<bool>>,
    tasks: Vec<Joining<usize>>,
}

impl Race {
    /// Starts `clerks` clients that each try to create version 0, 1, 2, ... of a key with `SET NX`.
    #[must_use]
    pub fn begin(shards: &ShardCluster, clerks: usize) -> Self {
        let key = shards.ground().key(0, "race");
        let stop = Rc::new(Cell::new(false));
        let tasks = (0..clerks).map(|number| {
            let clerk = shards.clerk(&shards.all());
            let (shards, key, stop) = (shards.clone(), key.clone(), Rc::clone(&stop));
            shards.world().clone().spawn(async move {
                let mut won = 0;
                for version in 0.. {
                    if stop.get() {
                        break;
                    }
                    let versioned = format!("{key}@{version}");
                    if clerk.put_new(&versioned, &number.to_string()).await {
                        won += 1;
                    }
                    shards.pause(PAUSE_MAX).await;
                }
                won
            })
        });
        Self {
            tasks: tasks.collect(),
            shards: shards.clone(),
            key,
            stop,
        }
    }

    /// Stops the clients, and returns the number of puts that succeeded.
    ///
    /// # Panics
    /// If that differs from the number of versions that exist.
    pub async fn end(self) -> usize {
        self.stop.set(true);
        let mut won = 0;
        for task in self.tasks {
            won += task.await.expect("a clerk ends by itself");
        }
        let clerk = self.shards.clerk(&self.shards.all());
        for version in 0..=won {
            let there = clerk.get(&format!("{}@{version}", self.key)).await;
            assert_eq!(
                there.is_empty(),
                version == won,
                "version {version} of {won}"
            );
        }
        won
    }
}
