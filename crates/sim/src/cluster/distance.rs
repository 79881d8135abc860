//! Measures how many network round trips a request takes, in virtual time.
//!
//! Three nodes are equally far apart, and each leads one shard. Fsyncs take no time, and clients are next to
//! their node. Other clients keep writes and reads in flight in every shard, on keys of their own.

use std::rc::Rc;
use std::time::Duration;

use kvorum_base::SlotSet;
use kvorum_base::slot::slot_of;
use kvorum_front::PortMode;
use kvorum_node::Config;
use kvorum_node::limits::{PARALLEL_UNITS_MIN, TIMEOUT_UNITS, TURN_UNITS};

use super::Cluster;
use super::client::{Answer, Client, Request};
use super::options::Options;
use super::reply::Reply;
use super::schedule::leads;
use crate::world::ms;

/// The number of measured clients, all at the first node, and how often each sends its pipeline.
const CLIENTS: usize = 8;
const REPEATS: usize = 30;
/// The background load that extra clients send at each node. Their latency is not measured.
const BACKGROUND: [&str; 6] = ["SET a 1", "SET b 1", "SET c 1", "GET a", "GET b", "GET c"];

/// Returns the median number of network round trips that each pipeline takes, sent to the first node.
///
/// Semicolons separate commands. The arguments `a`, `b` and `c` stand for fresh keys of the shards that the
/// first, second and third node lead.
///
/// # Panics
/// If a request fails, or a checker does.
#[must_use]
pub fn round_trips(seed: u64, round_trip: Duration, pipelines: &[&'static str]) -> Vec<f64> {
    let options = Options {
        latency: round_trip / 2,
        is_exact: true,
        turn_delay_max: Duration::from_micros(20),
        tick_ms: 10,
        routers: 0,
        orders_by_key: false,
        segment_bytes: 4 << 20,
        log_bytes_target: 64 << 20,
        snapshot_after: 64 << 20,
        ..Options::draw(seed).about_drills(&[])
    };
    let (cluster, pipelines) = (Cluster::new(options, false), pipelines.to_vec());
    cluster.configure(Rc::new(|config| Config {
        turn_units: TURN_UNITS,
        timeout_units: TIMEOUT_UNITS,
        round_trip_bytes: kvorum_node::limits::ROUND_TRIP_BYTES,
        parallel_units_min: Some(PARALLEL_UNITS_MIN),
        ..config
    }));
    cluster.world.clone().run_to_end(async move {
        start(&cluster).await;
        let mut medians = Vec::new();
        for pipeline in pipelines {
            let spawn = |_| {
                cluster
                    .world
                    .spawn(repeat(Rc::clone(&cluster), 0, pipeline, REPEATS))
            };
            let mut times = Vec::new();
            for client in (0..CLIENTS).map(spawn).collect::<Vec<_>>() {
                times.extend(client.await.expect("the client has finished"));
            }
            times.sort_unstable();
            medians.push(times[times.len() / 2].div_duration_f64(round_trip));
        }
        assert_eq!(cluster.failure(), None);
        medians
    })
}

async fn start(cluster: &Rc<Cluster>) {
    for host in cluster.hosts() {
        host.with_disk(|disk| {
            let conduct = disk.conduct_mut();
            (conduct.sync_min, conduct.sync_max) = (Duration::ZERO, Duration::ZERO);
        });
        host.start();
    }
    cluster.world.sleep(ms(10_000)).await;
    for (host, group) in cluster.hosts().iter().zip(cluster.options.groups()) {
        assert!(leads(host, group), "shard {group} is led elsewhere");
        for pipeline in BACKGROUND {
            drop(cluster.world.spawn(repeat(
                Rc::clone(cluster),
                host.index(),
                pipeline,
                usize::MAX,
            )));
        }
    }
}

/// Sends a pipeline `repeats` times, with random pauses of up to two round trips. Returns each latency.
async fn repeat(
    cluster: Rc<Cluster>,
    node: usize,
    pipeline: &str,
    repeats: usize,
) -> Vec<Duration> {
    let (client, world, shards) = (
        Client::new(&cluster, node),
        &cluster.world,
        cluster.options.specs(),
    );
    client.go_to(node, PortMode::Redis);
    let word = |word: &str| match word.as_bytes() {
        [shard @ b'a'..=b'c'] => fresh_key(&client, &shards[usize::from(shard - b'a')].slots),
        other => other.to_vec(),
    };
    let mut times = Vec::new();
    for _ in 0..repeats {
        world
            .sleep(4 * cluster.options.latency * client.below(1000) as u32 / 1000)
            .await;
        let requests: Vec<Request> = pipeline
            .split(';')
            .map(|command| command.split_whitespace().map(word).collect())
            .collect();
        let began = world.now();
        for answer in client.query_within(&requests, ms(5_000)).await {
            assert!(
                matches!(&answer, Answer::Done(reply) if !matches!(reply, Reply::Error(_))),
                "{pipeline}: {answer:?}"
            );
        }
        times.push(world.now() - began);
    }
    times
}

fn fresh_key(client: &Client, slots: &SlotSet) -> Vec<u8> {
    let mut keys = std::iter::repeat_with(|| client.below(u64::MAX).to_string().into_bytes());
    keys.find(|key| slots.contains(slot_of(key)))
        .expect("endless keys")
}
