//! The schedule that most scenarios of the 6.824 key-value labs share: three iterations in which clients
//! (*clerks*) work while servers are partitioned and restarted, each followed by a check of the data.
//!
//! It follows the course's later years, which merged two earlier tests: every operation goes into the
//! history, and clerks work either on keys of their own, whose values they know, or all on the same keys.
//!
//! The original clerks send requests without a pause, so the machine sets the pace. Here an iteration's work
//! would depend on the random speed of the simulated disk, so clerks pause between operations: every scenario
//! has about as many operations, whatever the number of clerks. [`run_speed`] has no pauses.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use super::clerk::Clerk;
use super::kv_cluster::KvCluster;
use crate::world::{Joining, ms};

/// The time that the 6.824 lab tests allow for an election.
const ELECTION_TIMEOUT: Duration = ms(1000);
const ITERATIONS: usize = 3;
/// The time within which a client's last operation must finish once all faults are repaired. The original
/// 6.824 labs only require that it finishes before the test does.
const LAST_OPERATION_MAX: Duration = Duration::from_secs(10);
/// A client's mean pause between two operations, in milliseconds, is this times the number of clients.
const PAUSE_MS: u64 = 4;

/// The clients and faults in each iteration of a key-value lab test.
#[derive(Clone, Copy, Default, Debug)]
pub struct Schedule {
    /// The number of concurrent clients.
    pub clerks: usize,
    /// Whether all servers are restarted in each iteration.
    pub crash: bool,
    /// True if the servers are partitioned anew about once a second.
    pub partitions: bool,
    /// True if clients use random keys, instead of one key each.
    pub random_keys: bool,
}

impl Schedule {
    /// Returns a schedule without faults, in which each client has its own key.
    #[must_use]
    pub fn of(clerks: usize) -> Self {
        Self {
            clerks,
            ..Self::default()
        }
    }
}

/// Returns the text that `client` appends in its `number`th append.
#[must_use]
pub fn token(client: usize, number: usize) -> String {
    format!("x {client} {number} y")
}

/// Asserts that `value` contains each of a client's first `count` appended texts once, and in order.
///
/// # Panics
/// If one is missing, duplicated or out of order.
pub fn check_appends(value: &str, client: usize, count: usize) {
    let mut last = None;
    for number in 0..count {
        let token = token(client, number);
        let at = value.find(&token);
        assert!(at.is_some(), "{token:?} is not in {value:?}");
        assert_eq!(at, value.rfind(&token), "{token:?} is twice in {value:?}");
        assert!(at > last, "{token:?} is out of order in {value:?}");
        last = at;
    }
}

/// Runs clients under the faults of `plan` three times, and checks the data and log sizes each time.
pub async fn run_schedule(kv: &KvCluster, plan: Schedule) {
    for _ in 0..ITERATIONS {
        let stop = Rc::new(Cell::new(false));
        let clients: Vec<Joining<usize>> = (0..plan.clerks)
            .map(|client| {
                let clerk = kv.clerk(&kv.all());
                let work = work(kv.clone(), clerk, client, plan, Rc::clone(&stop));
                kv.world().spawn(work)
            })
            .collect();
        let mut partitioner = None;
        if plan.partitions {
            kv.sleep(ELECTION_TIMEOUT).await;
            let cutting = keep_cutting(kv.clone(), Rc::clone(&stop));
            partitioner = Some(kv.world().spawn(cutting));
        }
        kv.sleep(ELECTION_TIMEOUT * 5).await;
        stop.set(true);
        if let Some(partitioner) = partitioner {
            partitioner.await;
            kv.connect_all();
            kv.sleep(ELECTION_TIMEOUT).await;
        }
        if plan.crash {
            restart_all(kv).await;
        }
        let whole = kv.world().now();
        let reader = kv.clerk(&kv.all());
        for (client, working) in clients.into_iter().enumerate() {
            let appended = working.await.expect("a client ends by itself");
            let took = kv.world().now() - whole;
            assert!(
                took <= LAST_OPERATION_MAX,
                "client {client} ends after {took:?}"
            );
            let value = reader.get(&client.to_string()).await;
            if !plan.random_keys {
                check_appends(&value, client, appended);
            }
        }
        kv.check_sizes();
    }
}

/// Checks that operations do not wait for the next heartbeat: at least three must finish per interval.
pub async fn run_speed(kv: &KvCluster) {
    const COUNT: usize = 1000;
    const HEARTBEAT: Duration = ms(100);
    let clerk = kv.clerk(&kv.all());
    clerk.get("x").await;
    let begun = kv.world().now();
    for number in 0..COUNT {
        clerk.append("x", &token(0, number)).await;
    }
    let took = kv.world().now() - begun;
    check_appends(&clerk.get("x").await, 0, COUNT);
    let most = HEARTBEAT * COUNT as u32 / 3;
    assert!(took <= most, "{COUNT} operations took {took:?}");
    kv.check_sizes();
}

async fn restart_all(kv: &KvCluster) {
    for server in kv.all() {
        kv.shutdown(server);
    }
    kv.sleep(ELECTION_TIMEOUT).await;
    for server in kv.all() {
        kv.start(server);
    }
    kv.connect_all();
}

/// Partitions the servers into two random sides, anew about once a second.
async fn keep_cutting(kv: KvCluster, stop: Rc<Cell<bool>>) {
    while !stop.get() {
        let sides: Vec<bool> = (0..kv.size()).map(|_| kv.below(2) == 0).collect();
        kv.partition(|server| sides[server]);
        kv.sleep(ELECTION_TIMEOUT + ms(kv.below(200))).await;
    }
}

/// Runs one client's operations until `stop` is set. Returns its number of writes.
async fn work(
    kv: KvCluster,
    clerk: Clerk,
    client: usize,
    plan: Schedule,
    stop: Rc<Cell<bool>>,
) -> usize {
    let own = client.to_string();
    let mut known = String::new();
    let mut number = 0;
    if !plan.random_keys {
        clerk.put(&own, "").await;
    }
    while !stop.get() {
        let key = match plan.random_keys {
            true => kv.below(plan.clerks as u64).to_string(),
            false => own.clone(),
        };
        let token = token(client, number);
        let draw = kv.below(1000);
        if draw < 500 {
            clerk.append(&key, &token).await;
            known.push_str(&token);
            number += 1;
        } else if plan.random_keys && draw < 550 {
            clerk.put(&key, &token).await;
            number += 1;
        } else {
            let value = clerk.get(&key).await;
            let is_known = plan.random_keys || value == known;
            assert!(is_known, "client {client} reads {value:?}, not {known:?}");
        }
        let pause_max = 2 * PAUSE_MS * plan.clerks as u64;
        kv.sleep(ms(kv.below(pause_max))).await;
    }
    number
}
