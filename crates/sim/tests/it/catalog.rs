//! A change of the catalog takes effect in all shards at once, even if its front end dies.

use std::collections::BTreeSet;

use kvorum_base::GroupId;
use kvorum_sim::cluster::host::End;
use kvorum_sim::cluster::options::Options;
use kvorum_sim::cluster::scale::{Port, Ring, Session};
use kvorum_sim::on_seeds;

/// A call in each shard and over shards, as a write, as a read and in a transaction.
const CALLS: [&[&str]; 8] = [
    &["FCALL write 1 {b}"],
    &["FCALL write 1 {a}"],
    &["FCALL_RO read 1 {b}"],
    &["FCALL read 1 {c}"],
    &["FCALL write 2 {c} {a}"],
    &["FCALL_RO read 0"],
    &["MULTI", "FCALL write 1 {a}", "EXEC"],
    &["FUNCTION LIST WITHCODE"],
];

fn options(seed: u64) -> Options {
    Options {
        is_exact: false,
        has_slow_steps: false,
        ..Options::draw(seed).about_ports()
    }
}

/// Sends a library whose functions return `version`. Lua takes the tabs for spaces.
fn load(client: &Session, version: u64) {
    let library = format!(
        "#!lua\tname=l\nlocal\tfunction\tread()return\t{version}\tend\n\
         redis.register_function('write',function(k)redis.call('INCR',k[1])return\tread()end)\n\
         redis.register_function{{function_name='get',flags={{'no-writes'}},\
         callback=function(k)return(redis.call('GET',k[1]))end}}\n\
         redis.register_function{{function_name='read',callback=read,flags={{'no-writes'}}}}"
    );
    client.tell(&[&format!("FUNCTION LOAD REPLACE {library}")]);
}

async fn reply(ring: &Ring, client: &Session) -> String {
    for _ in 0..1_000 {
        ring.sent_within(10).await;
        if let Some(reply) = client.received().await.pop() {
            return reply.args();
        }
    }
    panic!("no reply");
}

async fn version_seen(client: &Session, call: &[&str]) -> u64 {
    client.tell(call);
    let mut replies = Vec::new();
    while replies.len() < call.len() {
        replies.extend(client.ask(&[]).await);
    }
    let text = replies.pop().expect("a reply").args();
    let number = text.split('\t').find_map(|word| word.parse().ok());
    number.unwrap_or_else(|| panic!("{call:?}: {text}"))
}

/// Makes all calls at alternating ports for a while. None may see an older version than the call before it.
async fn watch(ring: &Ring, rounds: usize, first: usize, newest: &mut u64) {
    let clients = [ring.connect(1), ring.connect_at(Port::Router(1))];
    for number in first..first + rounds * CALLS.len() {
        let call = CALLS[number % CALLS.len()];
        let seen = version_seen(&clients[number % 3 % 2], call).await;
        assert!(seen >= *newest, "{call:?} has run {seen} after {newest}");
        *newest = seen;
    }
}

#[test]
fn no_call_runs_an_older_function_than_an_earlier_call() {
    on_seeds(10, |seed| {
        Ring::run(options(seed), async |ring| {
            let ports = [Port::Router(0), Port::Redis(3), Port::Cluster(2)];
            let (loaders, mut newest) = (ports.map(|port| ring.connect_at(port)), 0);
            load(&loaders[0], 0);
            assert_eq!(reply(ring, &loaders[0]).await, "l");
            for version in 1..=16 {
                let loader = &loaders[version as usize % 3];
                load(loader, version);
                watch(ring, 2, version as usize, &mut newest).await;
                assert_eq!(reply(ring, loader).await, "l");
                newest = version;
                watch(ring, 1, 0, &mut newest).await;
            }
        });
    });
}

/// Returns the versions of the shards' catalogs, as node 1 has them.
fn versions(ring: &Ring) -> BTreeSet<u64> {
    let of = |node: &kvorum_node::Node, id| {
        Some(node.inspect(GroupId(id))?.summary?.catalog().version())
    };
    let all = ring
        .host(1)
        .with_node(|node| (1..=3).filter_map(|id| of(node, id)).collect());
    all.expect("a node that runs")
}

/// Waits until some shards have a change, and others do not.
async fn until_shards_differ(ring: &Ring) {
    for _ in 0..2_000 {
        if versions(ring).len() > 1 {
            return;
        }
        ring.sent_within(1).await;
    }
    panic!("the shards never differ");
}

#[test]
fn the_cluster_completes_a_change_of_libraries_whose_front_end_dies() {
    on_seeds(5, |seed| {
        Ring::run(options(seed), async |ring| {
            let router = &ring.cluster.routers()[0];
            load(&ring.connect(1), 0);
            ring.sent_within(1_000).await;
            for version in 1..=12 {
                let is_at_node = version % 4 == 0;
                load(
                    &if is_at_node {
                        ring.connect(3)
                    } else {
                        ring.connect_router()
                    },
                    version,
                );
                until_shards_differ(ring).await;
                ring.sent_within((version - 1) * (seed % 5)).await;
                match is_at_node {
                    true => ring.host(3).end(End::Killed),
                    false => router.end(),
                }
                let mut newest = version - 1;
                watch(ring, 2, seed as usize, &mut newest).await;
                assert_eq!(newest, version);
                match is_at_node {
                    true => ring.host(3).start(),
                    false => router.start(),
                }
                ring.sent_within(5_000).await;
                assert_eq!(versions(ring).len(), 1);
            }
        });
    });
}

#[test]
fn the_cluster_completes_a_change_of_settings_or_indexes_whose_router_dies() {
    on_seeds(5, |seed| {
        Ring::run(options(seed), async |ring| {
            for change in [
                "CONFIG SET request-work-limit 500",
                "FT.CREATE i SCHEMA t TEXT",
            ] {
                // Shard 3 gets the change last.
                let client = ring.connect_router();
                ring.host(3).block_port(true);
                ring.break_connections(3);
                client.tell(&[change]);
                until_shards_differ(ring).await;
                ring.cluster.routers()[0].end();
                ring.host(3).block_port(false);
                ring.cluster.routers()[0].start();
                ring.sent_within(3_000).await;
                assert_eq!(versions(ring).len(), 1, "{change}");
            }
        });
    });
}

#[test]
fn a_pipeline_of_a_cluster_client_keeps_its_order_while_its_function_changes() {
    on_seeds(10, |seed| {
        Ring::run(options(seed), async |ring| {
            let (loader, client) = (ring.connect(2), ring.connect_at(Port::Cluster(1)));
            load(&loader, 0);
            assert_eq!(reply(ring, &loader).await, "l");
            load(&loader, 1);
            for _ in 0..40 {
                let replies = client
                    .ask(&["SET {b} 0", "FCALL write 1 {b}", "INCR {b}"])
                    .await;
                assert_eq!(replies[2].args(), "2", "{replies:?}");
            }
            assert_eq!(reply(ring, &loader).await, "l");
            load(&loader, 2);
            for _ in 0..40 {
                client.say("SET {b} old").await;
                let replies = client.ask(&["FCALL_RO get 1 {b}", "SET {b} new"]).await;
                assert_eq!(replies[0].args(), "old");
            }
            assert_eq!(reply(ring, &loader).await, "l");
        });
    });
}

#[test]
fn a_library_is_not_changed_while_a_shard_has_no_majority() {
    let options = Options {
        nodes: 5,
        shards: 5,
        ..options(1)
    };
    Ring::run(options, async |ring| {
        let client = ring.connect(1);
        load(&client, 0);
        assert_eq!(reply(ring, &client).await, "l");
        // The shard manager and shard 1 are on the first three nodes.
        (4..=5).for_each(|node| ring.host(node).end(End::Killed));
        ring.sent_within(3_000).await;
        load(&client, 1);
        let refusal = reply(ring, &client).await;
        assert!(
            refusal.starts_with("CLUSTERDOWN") || refusal.starts_with("TRYAGAIN"),
            "{refusal}"
        );
        assert_eq!(client.say("FCALL read 0").await, "0");
    });
}

#[test]
fn an_acknowledged_user_or_setting_is_known_at_every_port() {
    on_seeds(10, |seed| {
        Ring::run(options(seed), async |ring| {
            for (number, port) in ring.ports().into_iter().enumerate() {
                let (operator, value) = (ring.connect_at(port), 100 + number);
                for (change, check, expected) in [
                    (
                        format!("ACL SETUSER u{number} on >p"),
                        format!("AUTH u{number} p"),
                        "OK".to_owned(),
                    ),
                    (
                        format!("CONFIG SET slowlog-max-len {value}"),
                        "CONFIG GET slowlog-max-len".to_owned(),
                        format!("slowlog-max-len {value}"),
                    ),
                ] {
                    let others =
                        Vec::from_iter(ring.ports().into_iter().map(|port| ring.connect_at(port)));
                    assert_eq!(operator.say(&change).await, "OK");
                    others.iter().for_each(|other| other.tell(&[&check]));
                    for other in &others {
                        assert_eq!(reply(ring, other).await, expected, "{port:?}");
                    }
                }
            }
        });
    });
}
