//! Scripts, functions and transactions that only read take no entry, wherever their client is.

use kvorum_front::Counters;
use kvorum_sim::cluster::options::Options;
use kvorum_sim::cluster::reply::Reply;
use kvorum_sim::cluster::scale::{Port, Ring, Session};
use kvorum_sim::world::ms;

/// In a ring of five each node lacks two shards.
fn options(nodes: usize) -> Options {
    Options {
        nodes,
        shards: nodes as u64,
        has_remote_keys: false,
        ..Options::draw(1).about_ports()
    }
}

/// The commands that all replicas have applied, once the loans have ended.
async fn logged(ring: &Ring) -> u64 {
    ring.sent_within(300).await;
    let hosts = ring.cluster.hosts();
    let counts = (hosts.iter()).filter_map(|host| host.with_node(|node| *node.counters()));
    counts.map(|counters| counters.commands_applied).sum()
}

fn counters(ring: &Ring, node: u64) -> Counters {
    let counters = ring
        .host(node)
        .with_node(|node| node.status().front.counters);
    counters.expect("a node that runs")
}

/// The last reply to some commands.
async fn ask(client: &Session, lines: &str) -> String {
    let lines = Vec::from_iter(lines.split("; "));
    client.ask(&lines).await.pop().expect("a reply").args()
}

const LIBRARY: &str = "#!lua name=l\nredis.register_function('get',function(keys) \
    return {redis.call('GET',keys[1]),redis.call('GET','c')} end)";

const FILL: &str = "HSET d x 1; MSET i1 inode a b b c c d d2 e e end; ZADD z 1.5 m; SADD s1 x y; \
    SADD s2 y; SADD s3 y z; SET brief 1 EX 1000; SELECT 3; MSET a 3 b 4; SELECT 0";

/// Requests and their replies.
const READS: &[(&str, &str)] = &[
    (
        "EVAL return(redis.call('GET','i'..redis.call('HGET',KEYS[1],ARGV[1]))) 1 d x",
        "inode",
    ),
    (
        "EVAL_RO return(redis.call('GET','i'..redis.call('HGET',KEYS[1],ARGV[1]))) 1 d x",
        "inode",
    ),
    (
        "EVAL k=1 0",
        "ERR user_script:1: Attempt to modify a readonly table",
    ),
    (
        "EVAL_RO return(redis.call('DEL','a')) 0",
        "ERR Write commands are not allowed",
    ),
    (
        "EVAL local\tk='a'for\ti=1,3\tdo\tk=redis.call('GET',k)end\treturn\tk 0",
        "d",
    ),
    (
        "EVAL return{redis.call('GET','no')==false,redis.call('EXISTS','a','b','no')} 1 c",
        "1 2",
    ),
    (
        "EVAL return(redis.call('ZRANGE','z',0,-1,'WITHSCORES')) 1 a",
        "m 1.5",
    ),
    (
        "EVAL redis.setresp(3)return(redis.call('ZSCORE','z','m').double*2) 1 b",
        "3",
    ),
    (
        "EVAL redis.call('SELECT',3)return(redis.call('MGET','a','b','c')) 0",
        "3 4 nil",
    ),
    ("EVAL return(redis.call('TTL','brief')>900) 1 a", "1"),
    ("EVAL return(redis.call('TIME')[1]+0>0) 1 b", "1"),
    (
        "EVAL return(#redis.call('GET','a')..redis.call('PTTL','b')) 1 a",
        "1-1",
    ),
    ("FCALL get 1 a", "b d"),
    (
        "MULTI; GET a; PING; MGET b no c; HGETALL d; LLEN a; EXEC",
        "b PONG c nil d x 1 WRONGTYPE",
    ),
    (
        "MULTI; SELECT 3; GET a; EVAL return(redis.call('GET','b')) 0; SELECT 0; EXEC",
        "OK 3 4 OK",
    ),
    ("WATCH a b no; MULTI; GET c; GET e; EXEC", "d end"),
    (
        "EVAL return(1) 0; GET a; EVAL return(redis.call('GET','b')) 1 c; MGET a c",
        "b d",
    ),
];

/// These need a replica of each shard that they read.
const READS_OF_REPLICAS: &[(&str, &str)] = &[
    ("EVAL return(redis.call('SINTER','s1','s2','s3')) 0", "y"),
    (
        "EVAL return(#redis.call('KEYS','s?')..redis.call('DBSIZE')) 0",
        "312",
    ),
    (
        "EVAL local\tp=redis.call('SCAN',0)return{p[1],#p[2]} 0",
        "0 12",
    ),
    (
        "MULTI; SELECT 3; SCAN 0 MATCH b; DBSIZE; SELECT 0; EXEC",
        "OK 0 b 2 OK",
    ),
    (
        "EVAL return(redis.call('EXISTS',redis.call('RANDOMKEY'))) 0",
        "1",
    ),
];

async fn fill(ring: &Ring) {
    let client = ring.connect(1);
    assert_eq!(ask(&client, FILL).await, "OK");
    assert_eq!(
        client
            .query_with_args(&["FUNCTION", "LOAD", LIBRARY])
            .await
            .args(),
        "l"
    );
}

async fn take_no_entry(ring: &Ring, reads: &[(&str, &str)]) {
    for port in ring.ports() {
        let (client, before) = (ring.connect_at(port), logged(ring).await);
        for (lines, expected) in reads {
            let reply = ask(&client, lines).await;
            assert!(reply.starts_with(expected), "{lines} at {port:?}: {reply}");
        }
        assert_eq!(logged(ring).await, before, "at {port:?}");
    }
}

#[test]
fn reads_take_no_entry_at_nodes_and_routers() {
    Ring::run(options(3), async |ring| {
        fill(ring).await;
        take_no_entry(ring, &[READS, READS_OF_REPLICAS].concat()).await;

        let (watcher, writer) = (ring.connect(2), ring.connect(3));
        assert_eq!(ask(&watcher, "WATCH a no").await, "OK");
        assert_eq!(ask(&writer, "SET no 1; DEL no").await, "1");
        let before = logged(ring).await;
        assert_eq!(
            watcher.ask(&["MULTI", "GET b", "EXEC"]).await[2],
            Reply::Array(Vec::new())
        );

        // One node leads the shard of the key, and the others redirect.
        let mut replies = Vec::new();
        for node in 1..=3 {
            let client = ring.connect_at(Port::Cluster(node));
            let reply = ask(&client, "EVAL return(redis.call('GET',KEYS[1])) 1 a").await;
            if !reply.starts_with("MOVED") {
                replies.extend([reply, ask(&client, "MULTI; GET a; STRLEN a; EXEC").await]);
                assert_eq!(logged(ring).await, before);
                replies.push(ask(&client, "EVAL return(redis.call('MGET','b','c')) 1 a").await);
                replies.push(ask(&client, "EVAL return(redis.call('APPEND','a','x')) 1 a").await);
                break;
            }
        }
        assert_eq!([&replies[0], &replies[1], &replies[3]], ["b", "b 1", "2"]);
        assert!(replies[2].contains("non local key"), "{replies:?}");
    });
}

#[test]
fn reads_take_no_entry_at_nodes_that_lack_replicas() {
    Ring::run(options(5), async |ring| {
        fill(ring).await;
        take_no_entry(ring, READS).await;
        assert!(counters(ring, 1).speculation_fetches > 0);
        let draws = "EVAL local\tm=redis.call('SRANDMEMBER','s1')\t\
            for\ti=1,40\tdo\tif\tredis.call('SRANDMEMBER','s1')~=m\tthen\treturn\t1\tend\tend 1";
        for (node, key) in (1..=5).zip(["a", "b", "c", "d", "e"]) {
            assert_eq!(
                ask(&ring.connect(node), &format!("{draws} {key}")).await,
                "1"
            );
        }
        for (lines, expected) in READS_OF_REPLICAS {
            assert_eq!(ask(&ring.connect(1), lines).await, *expected);
        }
        // A lock that those requests have left at a follower would be a conflict.
        logged(ring).await;
        // Each run draws the same members, so the second one has all their keys.
        let names = Vec::from_iter((0..40).map(|number| format!("k{number}"))).join(" ");
        let (client, before) = (ring.connect(1), counters(ring, 1));
        let follows =
            "EVAL for\ti=1,30\tdo\tredis.call('GET',redis.call('SRANDMEMBER',KEYS[1]))end 1";
        for key in ["{a}s", "{b}s", "{c}s", "{d}s", "{e}s"] {
            assert_eq!(ask(&client, &format!("SADD {key} {names}")).await, "40");
            let fetches = counters(ring, 1).speculation_fetches;
            assert_eq!(ask(&client, &format!("{follows} {key}")).await, "nil");
            assert!(
                counters(ring, 1).speculation_fetches <= fetches + 1,
                "{key}"
            );
        }
        let after = counters(ring, 1);
        assert!(after.speculation_fetches > before.speculation_fetches);
        assert_eq!(after.speculations_given_up, before.speculations_given_up);
    });
}

#[test]
fn a_hot_key_and_a_long_script_take_no_entry() {
    Ring::run(options(3), async |ring| {
        let (reader, writer) = (ring.connect(1), ring.connect(2));
        let writers = ring.cluster.world.spawn({
            let world = ring.cluster.world.clone();
            async move {
                for _ in 0..300 {
                    writer.tell(&["INCR b"]);
                    world.sleep(ms(1)).await;
                }
            }
        });
        for _ in 0..20 {
            ask(&reader, "EVAL return(redis.call('GET',KEYS[1])) 1 b").await;
        }
        writers.await;
        let hot = counters(ring, 1);
        assert!(hot.speculation_conflicts > 0);
        assert_eq!(
            (hot.speculations_confirmed, hot.speculations_given_up),
            (20, 0)
        );

        let draw = "EVAL return(math.random(1e9)) 0";
        assert_ne!(ask(&reader, draw).await, ask(&reader, draw).await);

        assert_eq!(ask(&reader, "MSET a 1 c 2").await, "OK");
        let before = logged(ring).await;
        let long = "local n = redis.call('DBSIZE') \
            for i = 1, 30000 do n = n + redis.call('GET', 'a') end return n + redis.call('GET', 'c')";
        assert_eq!(
            reader.query_with_args(&["EVAL", long, "0"]).await,
            Reply::Int(30_005)
        );
        assert_eq!(
            (logged(ring).await, counters(ring, 1).long_speculations),
            (before, 1)
        );
    });
}

#[test]
fn scripts_that_share_a_round_are_answered_and_counted_one_by_one() {
    Ring::run(options(3), async |ring| {
        assert_eq!(ask(&ring.connect(1), "MSET a 1 b 2 c 3").await, "OK");
        let (clients, before) = ([(); 4].map(|()| ring.connect(1)), logged(ring).await);
        let reads = || ring.host(1).with_node(|node| node.status().counters.reads);
        let reads_before = reads().expect("a node that runs");
        // They all run in the turn after the pause, and the first has gone by the end of its round.
        ring.host(1).pause();
        for (client, key) in clients.iter().zip(["c", "a", "b", "c"]) {
            client.tell(&[&format!(
                "EVAL return(redis.call('GET','b')..redis.call('GET',KEYS[1])) 1 {key}"
            )]);
            ring.sent_within(1).await;
        }
        ring.host(1).resume();
        ring.sent_within(1).await;
        clients[0].close();
        assert_eq!(logged(ring).await, before);
        for (client, expected) in clients[1..].iter().zip(["21", "22", "23"]) {
            assert_eq!(Reply::Array(client.received().await).args(), expected);
        }
        assert_eq!(reads(), Some(reads_before + 4));

        clients[1].tell(&["EVAL_RO return(redis.call('GET','b')) 0", "GET a", "GET c"]);
        assert_eq!(logged(ring).await, before);
        assert_eq!(Reply::Array(clients[1].received().await).args(), "2 1 3");
        assert_eq!(reads(), Some(reads_before + 7));
    });
}

#[test]
fn a_script_that_writes_borrows_its_keys_at_once_and_is_remembered() {
    Ring::run(options(3), async |ring| {
        fill(ring).await;
        let taken_back = || {
            let hosts = ring.cluster.hosts();
            let counts = hosts
                .iter()
                .filter_map(|host| host.with_node(|node| node.counters().taken_back));
            counts.sum::<u64>()
        };
        let listener = ring.connect(3);
        listener.say("SUBSCRIBE news").await;
        let chain = "EVAL local\tk='a'for\ti=1,3\tdo\tk=redis.call('GET',k)end\t\
            redis.call('PUBLISH','news',k)return(1) 1 a";
        for port in [Port::Redis(1), Port::Router(0)] {
            let before = taken_back();
            assert_eq!(ask(&ring.connect_at(port), chain).await, "1");
            ring.sent_within(300).await;
            assert_eq!(taken_back(), before, "at {port:?}");
            assert_eq!(
                Reply::Array(listener.received().await).args(),
                "message news d"
            );
        }

        let (client, before) = (ring.connect(2), counters(ring, 2).speculations_given_up);
        for count in 1..=60 {
            let reply = ask(&client, "EVAL return(redis.call('INCR',KEYS[1])) 1 n").await;
            assert_eq!(reply, count.to_string());
        }
        assert_eq!(counters(ring, 2).speculations_given_up - before, 5);
        let get = "EVAL return(redis.call('GET','n')) 1 a";
        let replies = client.ask(&[get, "INCR n", get, get, "INCR n", get]).await;
        assert_eq!(Reply::Array(replies).args(), "60 61 61 61 62 62");
    });
}
