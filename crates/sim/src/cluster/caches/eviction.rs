//! A client floods the one database with an eviction policy. No client may get `OOM`, and nodes must stay
//! within their memory limit.
//!
//! Other checkers do the rest: replicas stay equal, database 0 loses nothing, and evicted keys are
//! invalidated in clients' caches.

use std::rc::Rc;

use kvorum_front::policy::Policies;

use super::{Caches, DATABASE};
use crate::cluster::Cluster;
use crate::cluster::options::{Danger, Options};
use crate::cluster::reply::Reply;
use crate::cluster::workload::request;
use crate::world::ms;

/// The memory limit of each node. The writes of `flood` reach it in about two seconds.
pub(in crate::cluster) const MEMORY_BYTES_MAX: u64 = 256 << 10;

pub(in crate::cluster) fn policies(options: &Options) -> Policies {
    let mut policies = Policies::default();
    if options.evicts {
        let ranking = ["lru", "lfu", "random"][(options.seed / 4 % 3) as usize];
        policies.databases = format!("{DATABASE}=allkeys-{ranking}")
            .parse()
            .expect("a policy");
    } else if options.evicts_documents() {
        policies.databases = "0=volatile-random".parse().expect("a policy");
    }
    policies
}

pub(super) async fn flood(caches: Rc<Caches>) {
    let (client, value) = (caches.client(), "x".repeat(800));
    while !caches.is_stopping.get() {
        let set = |_| request(&["SET", &format!("flood:{}", client.below(2_000)), &value]);
        super::query_anywhere(&client, &(0..8).map(set).collect::<Vec<_>>()).await;
        caches.cluster.world.sleep(ms(client.below(60))).await;
    }
}

/// Fails the run on an `OOM` reply despite eviction, unless a full disk may have caused that reply.
pub(in crate::cluster) fn check_reply(cluster: &Cluster, reply: &Reply) {
    if let Reply::Error(text) = reply
        && cluster.options.evicts
        && !cluster.options.has(Danger::FullDisk)
        && text.contains("OOM ")
    {
        cluster.fail("eviction", format!("a client is told: {text}"));
    }
}

/// Checks that every node is within its memory limit, after the clients have stopped.
pub(super) fn check_memory(cluster: &Cluster) {
    for host in cluster.hosts().iter().filter(|_| cluster.options.evicts) {
        let bytes = host.with_node(|node| {
            let states = node
                .hosted()
                .filter_map(|group| node.inspect(group)?.summary);
            states.map(|state| state.memory_bytes()).sum::<u64>()
        });
        if let Some(bytes) = bytes.filter(|bytes| *bytes > MEMORY_BYTES_MAX) {
            cluster.fail(
                "eviction",
                format!("node {} still holds {bytes} bytes", host.index() + 1),
            );
        }
    }
}
