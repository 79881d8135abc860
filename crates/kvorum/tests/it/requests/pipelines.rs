//! Pipelines at the one-Redis ports of three shards: their order, their commits, and their size. The keys
//! `a`, `b` and `c` lie in three shards.

use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use crate::operations::metrics::{figure, page};
use crate::requests::routers::Router;
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::{TempDir, free_port, resident_bytes, succeeds, wait_for};
use crate::support::resp::{Client, Reply, request};
use crate::transactions::{connect, flat, say};

/// No election is to send anything again.
pub(crate) fn start(dir: &TempDir) -> Vec<Node> {
    cluster_of(dir, 3, 3, |_| vec!["--election-ms=3000".to_owned()], &[])
}

fn encoded(lines: &[String]) -> Vec<u8> {
    let requests = lines
        .iter()
        .map(|line| request(&line.split(' ').collect::<Vec<_>>()));
    requests.collect::<Vec<_>>().concat()
}

pub(crate) fn pipeline(client: &mut Client, lines: &[String]) -> Vec<String> {
    client.send_bytes(&encoded(lines)).expect("sent");
    lines
        .iter()
        .map(|_| flat(&client.reply().expect("a reply")))
        .collect()
}

/// These commands for each number from 1 on, which stands for `#`.
pub(crate) fn repeated(times: u64, commands: &str) -> Vec<String> {
    let lines = |number: u64| {
        commands
            .split(';')
            .map(move |line| line.replace('#', &number.to_string()))
    };
    (1..=times).flat_map(lines).collect()
}

/// How many entries with commands the primaries have made, once the last loan is forgotten.
fn entries(nodes: &[Node]) -> u64 {
    let counted = |node: &Node| figure(&page(&node.http())?, "kvorum_batch_writes_count");
    let mut before = None;
    wait_for("logs at rest", || {
        thread::sleep(Duration::from_millis(200));
        let now = nodes.iter().map(counted).sum::<Option<f64>>()? as u64;
        (before.replace(now) == Some(now)).then_some(now)
    })
}

#[test]
#[ignore = "takes long"]
fn commits_go_by_the_bytes_of_a_pipeline() {
    let dir = TempDir::new();
    let nodes = start(&dir);
    let router = Router::start(&dir, &nodes, &[]);
    let script = "return(redis.call('INCRBY','job:'..redis.call('INCR',KEYS[1]),ARGV[1]))";
    for port in [nodes[0].redis_port(), router.port] {
        let client = &mut connect(port);
        let hash = say(client, &format!("SCRIPT LOAD {script}"));
        for (times, commands, replies, entries_max) in [
            (1000, "RPUSH a #", "#", 3),
            (500, "HSET h# f 1;EXPIRE h# 99;ZADD index # #", "1;1;1", 25),
            (200, &format!("EVALSHA {hash} 1 id #"), "#", 25),
            (
                200,
                "MSET x# 1 y# #;MGET y# x#;DEL x# y# z#",
                "OK;# 1;2",
                25,
            ),
            (200, "MULTI;INCR b;INCR c;EXEC", "OK;QUEUED;QUEUED;# #", 25),
            (200, "INCR a;PUBLISH news #", "#;0", 3),
            (500, "GET x#;EXISTS a b c", "nil;0", 0),
        ] {
            assert_eq!(say(client, "FLUSHALL"), "OK");
            let before = entries(&nodes);
            assert_eq!(
                pipeline(client, &repeated(times, commands)),
                repeated(times, replies)
            );
            let taken = entries(&nodes) - before;
            println!("{times} times {commands}: {taken} entries");
            assert!(taken <= entries_max, "{commands}: {taken} entries");
        }
    }
    let (client, before) = (&mut connect(nodes[0].redis_port()), entries(&nodes));
    assert_eq!(say(client, "DEL a b c"), "0");
    assert_eq!(entries(&nodes), before);
    // The replicas at this node hear of the SET after its client.
    for _ in 0..100 {
        assert_eq!(say(client, "SET a 1"), "OK");
        assert_eq!(say(client, "DEL a b c"), "1");
    }
}

#[test]
#[ignore = "takes long"]
fn in_key_order_each_shard_gets_its_commands_together() {
    let dir = TempDir::new();
    let nodes = start(&dir);
    let (client, before) = (&mut connect(nodes[0].redis_port()), entries(&nodes));
    assert_eq!(say(client, "KVORUM.ORDER KEY"), "OK");
    let lines = repeated(300, "RPUSH a #;INCR b;SET k# #;GET k#");
    assert_eq!(pipeline(client, &lines), repeated(300, "#;#;OK;#"));
    let taken = entries(&nodes) - before;
    assert!(taken <= 9, "{taken} entries");
    let lines = repeated(50, "SET b #;SET c #;MGET b c;BITCOUNT none;INCR d");
    assert_eq!(pipeline(client, &lines), repeated(50, "OK;OK;# #;0;#"));
}

#[test]
#[ignore = "takes long"]
fn who_gets_a_job_or_hears_of_it_finds_it_whole() {
    const JOBS: u64 = 300;
    let dir = TempDir::new();
    let nodes = start(&dir);
    let router = Router::start(&dir, &nodes, &[]);
    let job = "HSET job:# a 1;EXPIRE job:# 999;HSET job:# state ready;RPUSH queue job:#;PUBLISH jobs job:#";
    for port in [nodes[0].redis_port(), router.port] {
        let [mut worker, mut listener, mut reader] =
            [1, 2, 2].map(|at| connect(nodes[at].redis_port()));
        assert_eq!(say(&mut worker, "FLUSHALL"), "OK");
        say(&mut listener, "SUBSCRIBE jobs");
        thread::scope(|scope| {
            scope.spawn(|| {
                let (producer, lines) = (&mut connect(port), repeated(JOBS, job));
                lines
                    .chunks(5 * 3)
                    .for_each(|lines| drop(pipeline(producer, lines)));
            });
            scope.spawn(|| {
                for number in 1..=JOBS {
                    assert_eq!(
                        flat(&listener.reply().expect("a message")),
                        format!("message jobs job:{number}")
                    );
                    assert_eq!(
                        say(&mut reader, &format!("HGET job:{number} state")),
                        "ready"
                    );
                }
            });
            for number in 1..=JOBS {
                assert_eq!(
                    say(&mut worker, "BLPOP queue 0"),
                    format!("queue job:{number}")
                );
                assert_eq!(
                    say(&mut worker, &format!("HGET job:{number} state")),
                    "ready"
                );
            }
        });
    }
}

#[test]
fn messages_keep_their_order_however_they_are_sent() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 1, 3, |_| Vec::new(), &[]);
    let [mut client, mut listener] = [(); 2].map(|()| connect(nodes[0].redis_port()));
    say(&mut listener, "SUBSCRIBE c");
    let ways = [
        "INCR a;PUBLISH c #",
        "MULTI;INCR a;PUBLISH c #;EXEC",
        "EVAL redis.call('PUBLISH','c',#) 1 a",
    ];
    let order = [0, 0, 1, 0, 2, 1, 1, 2, 2, 0].into_iter().enumerate();
    let lines: Vec<String> = order
        .map(|(at, way)| ways[way].replace('#', &at.to_string()))
        .collect();
    pipeline(&mut client, &repeated(1, &lines.join(";")));
    for at in 0..lines.len() {
        assert_eq!(
            flat(&listener.reply().expect("a message")),
            format!("message c {at}")
        );
    }
}

#[test]
#[ignore = "takes long"]
fn a_shard_that_is_down_fails_only_its_own_commands() {
    let dir = TempDir::new();
    let port = free_port(3);
    let mut nodes = [0, 1, 2].map(|at| Node::start(dir.path().join(at.to_string()), port + at));
    let all = nodes.each_ref().map(Node::http).join(",");
    succeeds(&[
        "ctl",
        "init",
        "--shards=3",
        "--nodes",
        &all,
        "--replicas",
        "1",
    ]);
    nodes.iter().for_each(Node::wait_until_ready);
    nodes[2].kill();
    let replies = pipeline(
        &mut connect(nodes[0].redis_port()),
        &repeated(100, "INCR b;INCR a;INCR c;GET b"),
    );
    for (replies, expected) in replies.chunks(4).zip(repeated(100, "#")) {
        assert_eq!([&replies[0], &replies[2], &replies[3]], [&expected; 3]);
        assert!(
            replies[1].starts_with("CLUSTERDOWN") || replies[1].starts_with("TRYAGAIN"),
            "{replies:?}"
        );
    }
}

#[test]
#[ignore = "takes long"]
fn a_read_among_writes_counts_once() {
    let dir = TempDir::new();
    let nodes = start(&dir);
    let client = &mut connect(nodes[0].redis_port());
    pipeline(client, &repeated(100, "GET k#;SET k# 1;GET k#"));
    entries(&nodes);
    let info = wait_for("the counts of all shards", || {
        let info = say(client, "INFO stats");
        let counts = info.lines().filter_map(|line| {
            let (_, count) = line.strip_prefix("keyspace_")?.split_once(':')?;
            count.parse::<u64>().ok()
        });
        (counts.sum::<u64>() >= 200).then_some(info)
    });
    assert!(
        info.contains("keyspace_hits:100\r") && info.contains("keyspace_misses:100\r"),
        "{info}"
    );
}

#[test]
fn the_order_is_a_setting_and_a_choice_of_each_connection() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 1, 3, |_| Vec::new(), &[]);
    let client = &mut connect(nodes[0].redis_port());
    for (line, reply) in [
        ("KVORUM.ORDER", "connection"),
        ("CONFIG SET pipeline-order KEY", "OK"),
        ("CONFIG GET pipeline-order", "pipeline-order key"),
        ("KVORUM.ORDER", "key"),
        ("KVORUM.ORDER Connection", "OK"),
        ("KVORUM.ORDER", "connection"),
        ("KVORUM.ORDER slot", "ERR syntax error"),
        ("RESET", "RESET"),
        ("KVORUM.ORDER", "key"),
    ] {
        assert_eq!(say(client, line), reply, "{line}");
    }
    assert!(say(client, "CONFIG SET pipeline-order 1").ends_with("'connection' or 'key'"));
    let lines = repeated(
        20,
        "INCR a;KVORUM.ORDER connection;GET a;INCR b;KVORUM.ORDER key;GET b",
    );
    assert_eq!(pipeline(client, &lines), repeated(20, "#;OK;#;#;OK;#"));
}

#[test]
fn a_client_may_send_100_megabytes_before_it_reads() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 1, 3, |_| vec!["--election-ms=3000".to_owned()], &[]);
    let value = "v".repeat(20_000);
    let (lines, replies) = (
        repeated(5000, &format!("SET a #{value};GET a")),
        repeated(5000, &format!("OK;#{value}")),
    );
    assert!(pipeline(&mut connect(nodes[0].redis_port()), &lines) == replies);
}

#[test]
#[ignore = "needs Redis"]
fn redis_cli_loads_while_others_are_served() {
    let commands: u64 = 100_000;
    let dir = TempDir::new();
    let nodes = start(&dir);
    let (port, file) = (nodes[0].redis_port(), dir.path().join("commands"));
    let round = encoded(&repeated(10_000, "INCR key:#"));
    std::fs::write(&file, round.repeat(commands as usize / 10_000)).expect("written");
    let mut loader = Command::new("redis-cli");
    loader
        .args(["-p", &port.to_string(), "--pipe"])
        .stdout(Stdio::piped());
    let mut loader = loader
        .stdin(std::fs::File::open(file).expect("a file"))
        .spawn()
        .expect("redis-cli");
    let (other, mut served) = (&mut connect(port), 0);
    while loader.try_wait().expect("a process").is_none() {
        served += 1;
        assert_eq!(
            other.query(&["INCR", "a"]).expect("a reply"),
            Reply::Integer(served)
        );
        assert!(resident_bytes(nodes[0].pid()) < 600 << 20);
    }
    let said =
        String::from_utf8(loader.wait_with_output().expect("its output").stdout).expect("text");
    assert!(
        said.contains(&format!("errors: 0, replies: {commands}")),
        "{said}"
    );
    assert!(served > 3, "{served}");
    let counts = pipeline(other, &repeated(10_000, "GET key:#"));
    assert!(
        counts
            .iter()
            .all(|count| *count == (commands / 10_000).to_string())
    );
}

/// With four shards, `b`, `c`, `d` and `a` lie in shards 1 to 4.
#[test]
#[ignore = "takes long"]
fn a_long_script_holds_up_only_the_writes_that_need_its_shard() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 3, 4, |_| vec!["--election-ms=3000".to_owned()], &[]);
    let port = nodes[0].redis_port();
    let mut other = connect(port);
    for key in ["b", "c"] {
        assert_eq!(say(&mut other, "MSET d 0 a 0"), "OK");
        thread::scope(|scope| {
            let script = scope.spawn(|| {
                let text = "redis.call('SET', KEYS[1], 1) for i = 1, 1e8 do end return 1";
                connect(port).query(&["EVAL", text, "1", key]).unwrap()
            });
            thread::sleep(Duration::from_millis(300));
            let needing = scope.spawn(|| say(&mut connect(port), &format!("MSET {key} 2 e 2")));
            for count in 1..=10 {
                assert_eq!(say(&mut other, &format!("MSET d {count} a {count}")), "OK");
            }
            assert!(!script.is_finished(), "the other shards have waited");
            assert_eq!(script.join().unwrap(), Reply::Integer(1));
            assert_eq!(needing.join().unwrap(), "OK");
        });
    }
}
