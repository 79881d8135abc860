//! Runs one seed from its start to the verdict.
//!
//! A run has two phases. In the *storm*, random faults are injected, and safety is checked after every
//! event-loop iteration and every reply. Then all faults are repaired, and within a bounded time all live
//! nodes must converge and a write must succeed. Finally every key that was ever written is read, and the
//! whole history is checked.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::time::Duration;

use kvorum_base::GroupId;
use kvorum_history::strings::check_keys;
use kvorum_node::Node;

use super::caches::Caches;
use super::client::{Answer, Client, Request};
use super::coverage::Coverage;
use super::judge::Failure;
use super::manager::Manager;
use super::options::Options;
use super::{Cluster, local_reads, schedule, spans, subscriptions, workload};
use crate::checkers::expiry::LoggedStrings;
use crate::checkers::liveness::{has_converged, position};
use crate::world::{Joining, ms};

/// The limit on each wait after the faults stop: for the clients' last requests, for the replicas to
/// converge, and for one write.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The most changes of the cluster map allowed after the faults stop: three times what a rebalancing needs.
const CHANGES_MAX: u32 = 1000;

/// The most steps of the linearizability search for one key.
const SEARCH_BUDGET: u64 = 20_000_000;

#[derive(Debug)]
pub struct Report {
    pub failure: Option<Failure>,
    pub coverage: Coverage,
}

#[must_use]
pub fn run(options: Options, is_traced: bool) -> Report {
    let cluster = Cluster::new(options, is_traced);
    cluster.trace(|| format!("{:#?}", cluster.options));
    let world = cluster.world.clone();
    let outcome = catch_unwind(AssertUnwindSafe(|| world.run(play(Rc::clone(&cluster)))));
    if let Err(panic) = outcome {
        let text = panic
            .downcast_ref::<String>()
            .map(String::as_str)
            .or_else(|| panic.downcast_ref::<&str>().copied())
            .unwrap_or("a panic without words");
        cluster.fail("assertion", text.to_owned());
    }
    let report = Report {
        failure: cluster.failure(),
        coverage: cluster.coverage(),
    };
    // Drop the remaining tasks and timers, which form reference cycles with the cluster.
    let ended = catch_unwind(AssertUnwindSafe(|| {
        world.run_to_end(std::future::ready(()));
    }));
    drop(ended);
    report
}

async fn play(cluster: Rc<Cluster>) {
    for host in cluster.hosts() {
        host.start();
    }
    for router in cluster.routers() {
        router.start();
        router.meet_misfortunes();
    }
    if !cluster.options.drills.is_empty() {
        return super::drills::play(&cluster).await;
    }
    if cluster.options.has_workers {
        return super::workers::play(&cluster).await;
    }
    if cluster.options.is_healing {
        return super::healing::play(&cluster).await;
    }
    let mut clients = workload::start(&cluster);
    clients.extend(spans::start(&cluster));
    clients.extend(local_reads::start(&cluster));
    let messages = Rc::new(super::messages::Messages::default());
    clients.extend(messages.start(&cluster));
    let caches = Caches::start(&cluster);
    clients.extend(caches.iter().flat_map(Caches::run_clients));
    schedule::start(&cluster);
    let manager = Manager::start(&cluster);
    storm(&cluster).await;
    schedule::calm(&cluster);
    cluster.is_closing.set(true);
    if let Some(caches) = &caches {
        caches.stop();
    }
    if !clients_end(&cluster, clients).await
        || !moves_end(&cluster, &manager).await
        || !nodes_agree(&cluster, &manager).await
        || !loans_end(&cluster, &manager).await
        || !write_succeeds(&cluster).await
    {
        return;
    }
    if let Some(caches) = &caches {
        caches.judge().await;
    }
    workload::read_everything(&cluster).await;
    spans::judge(&cluster).await;
    messages.judge(&cluster).await;
    subscriptions::judge(&cluster).await;
    if cluster.failure().is_some() {
        return;
    }
    let model = LoggedStrings::new(cluster.judge.borrow().clock());
    let history = cluster.history.borrow();
    if let Err(text) = check_keys(&model, history.operations(), SEARCH_BUDGET) {
        cluster.fail("linearizability", text);
    }
}

/// Waits while faults are injected, until enough time has passed and clients have sent enough requests.
async fn storm(cluster: &Rc<Cluster>) {
    let options = &cluster.options;
    let end = options.storm.as_micros() as u64;
    loop {
        cluster.world.sleep(ms(500)).await;
        let now = cluster.world.now().0;
        let is_enough = now >= end && cluster.operations() >= options.operations_min;
        // Stop at four times the planned duration, even if the faults let too few requests through.
        if cluster.failure().is_some() || is_enough || now >= 4 * end {
            return;
        }
    }
}

async fn clients_end(cluster: &Rc<Cluster>, clients: Vec<Joining<()>>) -> bool {
    wait(cluster, "the clients' last requests", || {
        clients.iter().all(Joining::is_over)
    })
    .await
}

/// Waits until all slot moves have finished, and returns false on failure. There is no overall timeout, since
/// the number of moves is random. Instead, the number of cluster map changes and the wait for each are
/// limited.
pub(super) async fn moves_end(cluster: &Rc<Cluster>, manager: &Manager) -> bool {
    for _ in 0..CHANGES_MAX {
        let epoch = manager.epoch();
        let is_next = || manager.is_idle() || manager.epoch() != epoch;
        if !wait(cluster, "the end of a move", is_next).await {
            return false;
        }
        if manager.is_idle() {
            return true;
        }
    }
    cluster.fail(
        "liveness",
        format!("slots still move after {CHANGES_MAX} changes of the map"),
    );
    false
}

/// Returns the feature version that every group must reach by the end. That is normally the newest one. If a
/// voter has lost its log, it is the lowest that serves: the other replicas must assume that this voter may
/// return with an old binary.
fn level_due(cluster: &Cluster, manager: &Manager) -> u32 {
    let mut voters = manager.groups().into_iter().flat_map(|(_, voters)| voters);
    match voters.any(|voter| cluster.hosts()[voter].is_lost()) {
        true => cluster.options.level_min(),
        false => kvorum_kv::LEVEL_MAX,
    }
}

pub(super) async fn nodes_agree(cluster: &Rc<Cluster>, manager: &Manager) -> bool {
    let agree = |(group, voters): (GroupId, Vec<usize>)| {
        let hosts = voters
            .into_iter()
            .map(|voter| cluster.hosts()[voter].clone());
        let live = hosts.filter(|host| !host.is_lost());
        let positions: Vec<_> = live
            .map(|host| host.with_node(|node| position(node, group)).flatten())
            .collect();
        has_converged(&positions, level_due(cluster, manager))
    };
    let agree = || manager.groups().into_iter().all(agree);
    wait(cluster, "the same state on all live nodes", agree).await
}

async fn loans_end(cluster: &Rc<Cluster>, manager: &Manager) -> bool {
    let has_none = |(group, voters): (GroupId, Vec<usize>)| {
        let has_loans = |node: &Node| Some(node.inspect(group)?.summary?.has_loans());
        voters
            .iter()
            .all(|voter| cluster.hosts()[*voter].with_node(has_loans).flatten() != Some(true))
    };
    wait(cluster, "the end of all locks and loans", || {
        manager.groups().into_iter().all(has_none)
    })
    .await
}

async fn write_succeeds(cluster: &Rc<Cluster>) -> bool {
    let client = Client::new(cluster, cluster.options.clients + 1);
    let request: Request = [&b"SET"[..], b"after the storm", b"1"]
        .iter()
        .map(|word| word.to_vec())
        .collect();
    let world = cluster.world.clone();
    let writing = world.clone().spawn(async move {
        loop {
            if let Answer::Done(_) = client.ask(std::slice::from_ref(&request)).await.remove(0) {
                return;
            }
            world.sleep(ms(20)).await;
        }
    });
    wait(cluster, "a write", || writing.is_over()).await
}

/// Waits until `is_so` returns true. Returns false on a timeout, or if a checker has failed.
pub(super) async fn wait(cluster: &Rc<Cluster>, what: &str, is_so: impl Fn() -> bool) -> bool {
    let end = cluster.world.now() + TIMEOUT;
    while cluster.failure().is_none() {
        if is_so() {
            return true;
        }
        if cluster.world.now() >= end {
            cluster.trace_status();
            cluster.fail("liveness", format!("waited {TIMEOUT:?} for {what}"));
            return false;
        }
        cluster.world.sleep(ms(50)).await;
    }
    false
}
