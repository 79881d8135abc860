//! The balancer comes to rest: whole nodes on slow processors, under loads that they measure themselves.
//!
//! A fault strikes each step while it is carried out. The clients check every answer meanwhile.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use kvorum_base::slot::slot_of;
use kvorum_base::{GroupId, NodeId};
use kvorum_manager::{Action, Cause, State, Step, Verdict};
use kvorum_sim::cluster::Cluster;
use kvorum_sim::cluster::client::{Answer, Client};
use kvorum_sim::cluster::host::{Cpu, End};
use kvorum_sim::cluster::options::Options;
use kvorum_sim::cluster::reply::Reply;
use kvorum_sim::cluster::scale::Ring;
use kvorum_sim::on_seeds;
use kvorum_sim::world::{Joining, ms};

const SEEDS: u64 = 3;

/// A node serves about 60 of the clients' reads a second.
const SLOW: Cpu = Cpu {
    capacity_us: 200_000,
    unit_ns: 20,
};

/// The length of the texts that a read compares.
const TEXT_BYTES: usize = 250;

/// Longer than the balancer takes to see a change and to watch the next step.
const REST_SECONDS: u64 = 28;

fn options(seed: u64, nodes: usize, shards: u64) -> Options {
    Options {
        nodes,
        shards,
        routers: 0,
        balances: true,
        tick_ms: 20,
        ..Options::draw(seed).about_scale()
    }
}

/// Clients, each with a tag of its own.
struct Load {
    is_over: Rc<Cell<bool>>,
    requests: Rc<Cell<u64>>,
    clients: Vec<Joining<()>>,
}

impl Load {
    /// Each client pauses for `pause_ms` after each request.
    fn start(ring: &Ring, tags: Vec<String>, pause_ms: u64) -> Self {
        let (is_over, requests) = (Rc::new(Cell::new(false)), Rc::new(Cell::new(0)));
        let start = |(number, tag)| {
            let client = Client::new(&ring.cluster, number);
            let work = work(client, tag, pause_ms, is_over.clone(), requests.clone());
            ring.cluster.world.spawn(work)
        };
        let clients = tags.into_iter().enumerate().map(start).collect();
        Self {
            is_over,
            requests,
            clients,
        }
    }

    /// The requests in each of the next five seconds.
    async fn rate(&self, ring: &Ring) -> u64 {
        let before = self.requests.get();
        ring.sent_within(5_000).await;
        (self.requests.get() - before) / 5
    }

    async fn stop(self) {
        self.is_over.set(true);
        for client in self.clients {
            client.await;
        }
    }
}

/// Reads a text, and now and then raises a counter of its own.
async fn work(
    client: Client,
    tag: String,
    pause_ms: u64,
    is_over: Rc<Cell<bool>>,
    requests: Rc<Cell<u64>>,
) {
    let (text, counter) = (format!("{{{tag}}}"), format!("{{{tag}}}{}", client.number));
    let ask = async |args: &[&str]| {
        let request = args.iter().map(|arg| arg.as_bytes().to_vec()).collect();
        let answer = client.ask(&[request]).await.remove(0);
        client.cluster.world.sleep(ms(pause_ms)).await;
        answer
    };
    while !matches!(
        ask(&["SET", &text, &"x".repeat(TEXT_BYTES)]).await,
        Answer::Done(_)
    ) {}
    let (mut count, mut in_doubt) = (0, 0);
    while !is_over.get() {
        if let Answer::Done(reply) = ask(&["LCS", &text, &text, "LEN"]).await {
            assert_eq!(reply, Reply::Int(TEXT_BYTES as i64), "{text}");
            requests.set(requests.get() + 1);
        }
        if client.chance(30) {
            match ask(&["INCR", &counter]).await {
                Answer::Done(Reply::Int(now)) if (1..=1 + in_doubt).contains(&(now - count)) => {
                    (count, in_doubt) = (now, in_doubt - (now - count - 1));
                }
                Answer::Done(reply) => panic!("{counter} was {count}, and is {reply:?}"),
                Answer::Unknown => in_doubt += 1,
                Answer::Refused => {}
            }
        }
    }
}

fn slow_down(ring: &Ring) {
    for host in ring.cluster.hosts() {
        host.set_cpu(SLOW);
    }
}

/// The newest state that any node holds.
fn state(ring: &Ring) -> Arc<State> {
    let hosts = ring.cluster.hosts().into_iter();
    let held = hosts.filter_map(|host| host.with_node(|node| node.cluster().cloned())?);
    held.max_by_key(|state| state.applied())
        .expect("a node runs")
}

fn verdict(ring: &Ring) -> Option<Verdict> {
    let mut hosts = ring.cluster.hosts().into_iter();
    hosts.find_map(|host| host.with_node(|node| node.status().verdict)?)
}

/// So many tags that lie in a shard now.
fn tags_in(ring: &Ring, group: u64, prefix: &str, count: usize) -> Vec<String> {
    let state = state(ring);
    let tags = (0..).map(|number| format!("{prefix}{number}"));
    let here = tags.filter(|tag| state.owner(slot_of(tag.as_bytes())) == Some(GroupId(group)));
    here.take(count).collect()
}

/// One node dies, loses its power, stands still or is cut off. It may be away until it is called dead.
async fn strike(cluster: &Rc<Cluster>) {
    let (world, hosts) = (&cluster.world, cluster.hosts());
    let victim = world.below(hosts.len() as u64) as usize;
    let (host, kind) = (&hosts[victim], world.below(4));
    match kind {
        0 => host.end(End::Killed),
        1 => host.end(End::PowerCut),
        2 => host.pause(),
        _ => (0..hosts.len()).for_each(|other| {
            cluster.enable(victim, other, false);
            cluster.enable(other, victim, false);
        }),
    }
    world.sleep(ms(300 + world.below(4_000))).await;
    match kind {
        0 | 1 => host.start(),
        2 => host.resume(),
        _ => cluster.heal(),
    }
}

/// Waits until nothing has moved for so long and no step is in sight. Returns the steps that were taken.
async fn come_to_rest(ring: &Ring, rest_seconds: u64) -> Vec<Step> {
    let (world, first) = (&ring.cluster.world, state(ring));
    let (mut last, mut changed, began) = (first.clone(), world.now(), world.now());
    while world.now() < changed + ms(1000 * rest_seconds)
        || matches!(verdict(ring), Some(Verdict::Watching(_)))
    {
        ring.sent_within(20 + world.below(200)).await;
        let now = state(ring);
        if now.balancing().steps_taken() > last.balancing().steps_taken() {
            strike(&ring.cluster).await;
        }
        if now.applied() > last.applied() {
            (last, changed) = (now, world.now());
        }
        assert_eq!(ring.cluster.failure(), None);
        assert!(
            world.now() < began + ms(600_000),
            "no rest: {:?}",
            last.balancing()
        );
    }
    assert!(last.moves().is_empty() && last.orders().is_empty());
    let steps = last.balancing().steps.iter();
    let new = steps.filter(|step| step.number > first.balancing().steps_taken());
    new.cloned().collect()
}

/// Puts hot tags on a shard, and checks that the cluster then serves clearly more. Returns the steps.
async fn spread_hot_tags(ring: &Ring, group: u64, tags: usize, rest_seconds: u64) -> Vec<Step> {
    slow_down(ring);
    let load = Load::start(ring, tags_in(ring, group, &format!("{group}:"), tags), 85);
    ring.sent_within(3_000).await;
    let before = load.rate(ring).await;
    let steps = come_to_rest(ring, rest_seconds).await;
    let after = load.rate(ring).await;
    load.stop().await;
    assert!((1..=6).contains(&steps.len()), "{steps:?}");
    assert!(10 * after >= 12 * before, "{before} to {after}: {steps:?}");
    steps
}

#[test]
fn hot_tags_are_spread() {
    on_seeds(SEEDS, |seed| {
        Ring::run(options(seed, 3, 3), async |ring| {
            spread_hot_tags(ring, 1, 8, REST_SECONDS).await
        });
    });
}

#[test]
#[ignore = "a hunt: see .ci/long"]
fn hunt_for_unrest_under_a_load_that_shifts() {
    on_seeds(SEEDS, |seed| {
        Ring::run(options(seed, 3, 3), async |ring| {
            for group in [1, 2, 3] {
                spread_hot_tags(ring, group, 12, 2 * REST_SECONDS).await;
            }
        });
    });
}

#[test]
#[ignore = "a hunt: see .ci/long"]
fn hunt_for_unrest_after_a_split_for_load() {
    on_seeds(SEEDS, |seed| {
        let options = Options {
            adds_shards: true,
            ..options(seed, 4, 1)
        };
        let steps = Ring::run(options, async |ring| {
            spread_hot_tags(ring, 1, 12, 2 * REST_SECONDS).await
        });
        assert!(
            matches!(steps[0].action, Action::AddShards { .. }),
            "{steps:?}"
        );
    });
}

#[test]
fn a_single_hot_key_moves_nothing_and_is_named() {
    on_seeds(SEEDS, |seed| {
        Ring::run(options(seed, 3, 3), async |ring| {
            slow_down(ring);
            let load = Load::start(ring, vec![tags_in(ring, 2, "key", 1).remove(0); 4], 10);
            ring.sent_within(8_000).await;
            strike(&ring.cluster).await;
            assert_eq!(come_to_rest(ring, REST_SECONDS).await, []);
            assert!(
                matches!(verdict(ring), Some(Verdict::HotKey(_))),
                "{:?}",
                verdict(ring)
            );
            load.stop().await;
        });
    });
}

#[test]
fn with_auto_the_only_primary_goes_to_the_writes() {
    let options = Options {
        adds_shards: true,
        ..options(1, 3, 1)
    };
    Ring::run(options, async |ring| {
        let writer = ring.connect(3);
        for count in 1..=900 {
            assert_eq!(writer.ask(&["INCR count"]).await, [Reply::Int(count)]);
            ring.sent_within(20).await;
        }
        let state = state(ring);
        let causes = state.balancing().steps.iter().map(|step| step.cause);
        let (node, percent) = (NodeId(3), 100);
        assert_eq!(Vec::from_iter(causes), [Cause::Writes { node, percent }]);
        assert_eq!(state.shards()[&GroupId(1)].preferred_node(), Some(node));
    });
}
