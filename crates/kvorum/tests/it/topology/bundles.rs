//! Slots that are used together come to one shard while clients use them. The keys `a`, `b` and `c` begin in
//! three shards.

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use kvorum_base::Prng;
use kvorum_base::slot::slot_of;
use kvorum_server::control::cluster::ClusterLayout;

use crate::releases::upgrade::assert_equal_replicas;
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::{TIMEOUT, TempDir, wait_for};
use crate::support::resp::Reply;
use crate::topology::moves::{layout, orders, wait_until_settled};
use crate::transactions::{connect, say};

/// Long enough for slots to come together, if they are to.
const WHILE: Duration = Duration::from_secs(5);

/// Enough of them that their requests are many on a slow machine too.
const WORKERS: u64 = 8;

/// Works on job queues in the slots of `a`, `b` and `c` until it is so. The requests have their homes in two
/// shards. Each worker also writes random keys, together with one that is always the same.
fn work_until(nodes: &[Node], what: &str, is_so: impl Fn() -> bool + Sync) {
    let begin = Instant::now();
    let work = |worker: u64| {
        let (mut client, mut prng) = (connect(nodes[0].redis_port()), Prng::new(worker));
        let [a, b, c] = ["a", "b", "c"].map(|tag| format!("{{{tag}}}{worker}"));
        let finish =
            format!("EVAL return{{redis.call('INCR',KEYS[1]),redis.call('LPOP','{b}')}} 1 {c}");
        let mut job: u64 = say(&mut client, &format!("INCRBY {c} 0"))
            .parse()
            .expect("a count");
        while !job.is_multiple_of(4) || !is_so() {
            assert!(begin.elapsed() < TIMEOUT, "waited in vain for {what}");
            job += 1;
            assert_eq!(say(&mut client, &format!("RPUSH {a} {job}")), "1");
            let taken = say(&mut client, &format!("LMOVE {a} {b} LEFT RIGHT"));
            assert_eq!(taken, job.to_string());
            assert_eq!(say(&mut client, &finish), format!("{job} {job}"));
            let [one, other] = [(); 2].map(|()| prng.below(10_000));
            say(
                &mut client,
                &format!("MSET k{one} 1 k{other} 1 {{total}}{worker} 1"),
            );
        }
    };
    thread::scope(|scope| {
        for worker in 0..WORKERS {
            scope.spawn(move || work(worker));
        }
    });
    println!("{what}: {:.1?}", begin.elapsed());
}

/// Works until the slots of `a`, `b` and `c` are a bundle. These keys themselves are not written.
pub(crate) fn bring_together(nodes: &[Node]) {
    work_until(nodes, "one shard", || {
        shards_of(nodes, &["a", "b", "c"]).len() == 1
    });
    wait_until_settled(nodes);
}

fn work_a_while(nodes: &[Node]) {
    let begin = Instant::now();
    work_until(nodes, "a while", || begin.elapsed() > WHILE);
}

fn seen(nodes: &[Node]) -> ClusterLayout {
    wait_for("a layout", || nodes.iter().find_map(layout))
}

/// The shards that have these keys.
fn shards_of(nodes: &[Node], keys: &[&str]) -> BTreeSet<u64> {
    let slots: Vec<u16> = keys.iter().map(|key| slot(key)).collect();
    let has_one =
        |(first, last): &(u16, u16)| slots.iter().any(|slot| (first..=last).contains(&slot));
    let shards = seen(nodes).shards.into_iter();
    let shards = shards.filter(|shard| shard.runs.iter().any(has_one));
    shards.map(|shard| shard.shard).collect()
}

fn slot(key: &str) -> u16 {
    slot_of(key.as_bytes()).get()
}

#[test]
#[ignore = "takes long"]
fn a_job_queue_comes_to_one_shard_and_stays_there() {
    let dir = TempDir::new();
    let mut nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
    let keys = ["a", "b", "c"];
    assert_eq!(shards_of(&nodes, &keys).len(), 3);
    bring_together(&nodes);
    let listed = orders(&nodes, &["together", "list"]);
    assert!(
        listed.contains("slots 3300,7365,15495  on shard-"),
        "{listed}"
    );
    assert!(listed.contains("a second used them together"), "{listed}");
    let status = orders(&nodes, &["status"]);
    assert!(status.contains("3 slots were brought together"), "{status}");

    // Nothing moves any more: not for the queue, and not for the random keys.
    let config = seen(&nodes).config;
    work_a_while(&nodes);
    let bundles = seen(&nodes).together.bundles;
    assert_eq!(bundles.len(), 1, "{bundles:?}");
    assert_eq!(seen(&nodes).config, config);

    // The bundle outlives the processes, and other slots even the shards out.
    nodes.iter_mut().for_each(Node::kill);
    nodes.iter_mut().for_each(Node::restart);
    nodes.iter().for_each(Node::wait_until_ready);
    let rebalanced = orders(&nodes, &["shards", "rebalance"]);
    assert_eq!(rebalanced.trim(), format!("config {}", config + 1));
    wait_for("even shards", || {
        let shards = seen(&nodes).shards;
        shards.iter().all(|shard| shard.slots >= 5461).then_some(())
    });
    assert_eq!(shards_of(&nodes, &keys).len(), 1);
}

#[test]
#[ignore = "takes long"]
fn switched_off_nothing_moves_and_then_the_others_come_to_a_slot_that_was_placed() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
    let keys = ["a", "b", "c"];
    orders(&nodes, &["together", "off"]);
    work_a_while(&nodes);
    assert_eq!(seen(&nodes).config, 1);
    assert!(orders(&nodes, &["together", "list"]).starts_with("off"));

    orders(&nodes, &["shards", "move", &slot("a").to_string(), "3"]);
    orders(&nodes, &["together", "on"]);
    work_until(&nodes, "shard 3", || shards_of(&nodes, &keys) == [3].into());
    orders(&nodes, &["together", "off"]);
    orders(&nodes, &["together", "forget"]);
    work_until(&nodes, "three shards", || {
        shards_of(&nodes, &keys).len() == 3
    });
    assert!(
        seen(&nodes)
            .shards
            .iter()
            .all(|shard| shard.runs.len() == 1)
    );
    assert_equal_replicas(&nodes);
}

#[test]
#[ignore = "takes long"]
fn large_values_that_travel_again_and_again_come_together_at_the_larger() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
    let mut client = connect(nodes[0].redis_port());
    for (key, bytes) in [("a", 3 << 20), ("b", 2 << 20)] {
        let set = client.query(&["SET", key, &"x".repeat(bytes)]);
        assert!(matches!(set, Ok(Reply::Simple(_))), "{set:?}");
    }
    // A script that only reads would borrow nothing.
    let script = "EVAL redis.call('PERSIST',KEYS[1])\
        return(#table.concat(redis.call('MGET',unpack(KEYS)))) 2 a b";
    wait_for("one shard", || {
        assert_eq!(say(&mut client, script), (5 << 20).to_string());
        // Too seldom to be often, and the loan is not kept for so long.
        thread::sleep(Duration::from_millis(700));
        (shards_of(&nodes, &["a", "b"]).len() == 1).then_some(())
    });
    assert_eq!(shards_of(&nodes, &["a", "b"]), [3].into());
    let listed = orders(&nodes, &["together", "list"]);
    assert!(listed.contains("too large to lend"), "{listed}");
}

#[test]
fn a_request_that_was_refused_for_its_large_values_runs_once_its_slots_are_together() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 1, 3, |_| Vec::new(), &[]);
    let mut client = connect(nodes[0].redis_port());
    let keys = ["{b}1", "{b}2", "{b}3", "{b}4", "{b}5"];
    for key in keys {
        assert_eq!(
            say(&mut client, &format!("SETRANGE {key} 26999999 x")),
            "27000000"
        );
    }
    // Nodes count only once the shard manager has begun to bring slots together.
    wait_for("together to be on", || {
        orders(&nodes, &["together", "list"])
            .starts_with("on")
            .then_some(())
    });
    // A session keeps the request in the shard of its first key.
    let (token, keys) = (say(&mut client, "KVORUM.SESSION"), keys.join(" "));
    let mut run = |number: u32| {
        // This command needs all values in one shard.
        let script = "EVAL return(redis.call('BITOP','OR',unpack(KEYS))) 6 a";
        say(
            &mut client,
            &format!("KVORUM.ONCE {token} {number} {script} {keys}"),
        )
    };
    let refusal = run(1);
    assert!(refusal.contains("more than 128 MiB"), "{refusal}");
    wait_for("the small slot beside the large one", || {
        (shards_of(&nodes, &["a", "b"]) == [1].into()).then_some(())
    });
    assert_eq!(run(1), "27000000");
}
