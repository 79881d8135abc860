//! Many workers on queues of all shards, at a one-Redis port and at routers: replies and costs.

use std::collections::BTreeSet;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use crate::operations::metrics::{figure, page};
use crate::requests::routers::Router;
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::{TIMEOUT, TempDir, wait_for};
use crate::support::resp::{Client, Reply};
use crate::topology::moves::orders;
use crate::transactions::{connect, flat, say};

const QUEUES: usize = 40;
const SHARDS: u64 = 3;

/// The keys `a`, `b` and `c` are in its three shards.
struct Site {
    routers: [Router; 2],
    nodes: Vec<Node>,
    _dir: TempDir,
}

impl Site {
    fn start() -> Self {
        let dir = TempDir::new();
        let nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
        // The queues would soon be in one shard.
        orders(&nodes, &["together", "off"]);
        let routers = [
            Router::start(&dir, &nodes, &[]),
            Router::start_without_secret(&dir, &nodes),
        ];
        Self {
            routers,
            nodes,
            _dir: dir,
        }
    }

    /// A connection to each kind of front end in turn.
    fn client(&self, number: usize) -> Client {
        connect(
            [
                self.nodes[0].redis_port(),
                self.routers[0].port,
                self.routers[1].port,
            ][number % 3],
        )
    }

    /// The sum of a metric over the nodes.
    fn total(&self, name: &str) -> u64 {
        let of_node = |node: &Node| wait_for(name, || figure(&page(&node.http())?, name)) as u64;
        self.nodes.iter().map(of_node).sum()
    }

    fn wait_for_waiters(&self, count: u64) {
        wait_for("the waiters", || {
            (self.total("kvorum_requests_blocked") == count).then_some(())
        });
    }
}

/// The names of all queues, in an order that depends on the number.
fn queues(prefix: &str, number: usize) -> String {
    let stride = [1, 3, 7, 9, 11, 13, 17][number % 7];
    let names = (0..QUEUES).map(|at| format!("{prefix}{}", (number + at * stride) % QUEUES));
    names.collect::<Vec<_>>().join(" ")
}

fn send(client: &mut Client, line: &str) {
    client
        .send(&line.split_whitespace().collect::<Vec<_>>())
        .expect("sent");
}

fn receive(client: &mut Client) -> String {
    flat(&client.reply().expect("a reply"))
}

#[test]
#[ignore = "takes long"]
fn idle_workers_add_no_entry_and_take_no_lock() {
    let site = Site::start();
    let (keys, streams) = (queues("q", 0), queues("s", 0));
    let mut admin = site.client(0);
    for stream in streams.split(' ') {
        assert_eq!(
            say(&mut admin, &format!("XGROUP CREATE {stream} g $ MKSTREAM")),
            "OK"
        );
    }
    let lines = [
        format!("BRPOP {keys} 0.05"),
        format!("BLMPOP 0.05 {QUEUES} {keys} LEFT"),
        format!("BZPOPMAX {keys} 0.05"),
        format!("BZMPOP 0.05 {QUEUES} {keys} MIN COUNT 2"),
        "BLMOVE a b LEFT RIGHT 0.05".to_owned(),
        format!("XREAD BLOCK 50 STREAMS {streams} {}", "$ ".repeat(QUEUES)),
        format!(
            "XREADGROUP GROUP g c BLOCK 50 STREAMS {streams} {}",
            "> ".repeat(QUEUES)
        ),
        "XREADGROUP GROUP g d BLOCK 50 STREAMS s0 >".to_owned(),
    ];
    let mut clients: Vec<Client> = (0..6).map(|number| site.client(number)).collect();
    let costs =
        || ["kvorum_entries_applied_total", "kvorum_loans_total"].map(|name| site.total(name));
    // The first round creates the consumers, and the cluster may write entries of its own in any.
    wait_for("a round without an entry or a loan", || {
        let before = costs();
        for line in &lines {
            for client in &mut clients {
                send(client, line);
            }
            for client in &mut clients {
                assert_eq!(receive(client), "nil", "{line}");
            }
        }
        (costs() == before).then_some(())
    });
    site.wait_for_waiters(0);
}

#[test]
#[ignore = "takes long"]
fn three_hundred_workers_get_each_job_once() {
    const WORKERS: usize = 300;
    let site = Site::start();
    let (done, results) = mpsc::channel();
    for number in 0..WORKERS {
        let (mut client, done) = (site.client(number), done.clone());
        thread::spawn(move || {
            let line = format!("BRPOP {} 0", queues("q", number));
            let args: Vec<&str> = line.split(' ').collect();
            while client
                .query(&args)
                .is_ok_and(|reply| done.send(reply).is_ok())
            {}
        });
    }
    site.wait_for_waiters(WORKERS as u64 * SHARDS);
    let (mut producer, mut seen) = (site.client(0), BTreeSet::new());
    // Single jobs, and then a backlog.
    for (pushes, size) in [(200, 1), (QUEUES, 25)] {
        for push in 0..pushes {
            let jobs: Vec<String> = (0..size).map(|at| format!("{size}-{push}-{at}")).collect();
            let len = say(
                &mut producer,
                &format!("LPUSH q{} {}", push % QUEUES, jobs.join(" ")),
            );
            assert!(len.parse::<u64>().is_ok(), "{len}");
        }
        for _ in 0..pushes * size {
            let reply = results.recv_timeout(TIMEOUT).expect("a job");
            assert!(
                matches!(reply, Reply::List(_)) && seen.insert(flat(&reply)),
                "{reply:?}"
            );
        }
        assert_eq!(say(&mut producer, "DBSIZE"), "0");
    }
}

#[test]
fn the_queues_of_many_idle_workers_move_to_one_shard() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
    let mut workers = Vec::from_iter((0..20).map(|_| connect(nodes[0].redis_port())));
    wait_for("a bundle of all queues", || {
        for _ in 0..40 {
            for (number, worker) in workers.iter_mut().enumerate() {
                send(worker, &format!("BRPOP {} 0.1", queues("queue:", number)));
            }
            for worker in &mut workers {
                assert_eq!(receive(worker), "nil");
            }
        }
        let bundles = orders(&nodes, &["together", "list"]);
        bundles.contains("on: 40 of").then_some(())
    });
}

#[test]
fn long_queues_and_streams_do_not_travel() {
    const FILL: &str = "for i=1,1000 do redis.call('RPUSH',KEYS[1],i,ARGV[1]) \
        redis.call('XADD',KEYS[2],i,'f',i>3 and ARGV[1] or i) end \
        return redis.call('XGROUP','CREATE',KEYS[2],'g',0)";
    let (site, padding) = (Site::start(), "x".repeat(100));
    for (list, stream) in [("b", "{b}s"), ("c", "{c}s")] {
        let filled = site
            .client(0)
            .query(&["EVAL", FILL, "2", list, stream, &padding]);
        assert_eq!(flat(&filled.expect("a reply")), "OK");
    }
    for n in 1..=3 {
        let mut client = site.client(n);
        assert_eq!(
            say(&mut client, "BLMPOP 0 3 a c b LEFT COUNT 2"),
            format!("c {n} {padding}")
        );
        let read = "XREADGROUP GROUP g c COUNT 1 BLOCK 0 STREAMS {c}s {b}s > >";
        assert_eq!(
            say(&mut client, read),
            format!("{{c}}s {n}-0 f {n} {{b}}s {n}-0 f {n}")
        );
    }
    let sent = site.total("kvorum_loan_sent_bytes_total");
    assert!(
        sent < 50_000,
        "{sent} bytes were lent, and a queue has over 100000"
    );
}

#[test]
#[ignore = "takes long"]
fn replies_over_shards_are_those_of_one_redis() {
    let site = Site::start();
    for number in 0..6 {
        let mut client = site.client(number);
        say(&mut client, &format!("HELLO {}", 2 + number % 2));
        say(&mut client, &format!("SELECT {number}"));
        for (line, expected) in [
            ("RPUSH c 1 2", "2"),
            ("SET b text", "OK"),
            ("BLPOP a b c 0", "WRONGTYPE"),
            ("BLPOP a a c b 0", "c 1"),
            ("BLMOVE a b LEFT LEFT 0.01", "nil"),
            ("BLMOVE c b LEFT LEFT 0", "WRONGTYPE"),
            ("XADD a 1 f v", "1-0"),
            ("XREAD BLOCK 0 STREAMS a b 0 0", "WRONGTYPE"),
            ("DEL b c", "2"),
            ("XREAD BLOCK 0 STREAMS a b 0 x", "ERR Invalid stream ID"),
            ("XADD b 2 f v", "2-0"),
            ("XADD {a}2 3 f v", "3-0"),
            (
                "XREAD BLOCK 0 STREAMS a c b {a}2 0 $ + 0",
                "a 1-0 f v b 2-0 f v {a}2 3-0 f v",
            ),
            ("XGROUP CREATE a g 0", "OK"),
            (
                "XREADGROUP GROUP g c BLOCK 0 STREAMS a b > >",
                "NOGROUP No such key 'b'",
            ),
            ("XGROUP CREATE b g $", "OK"),
            ("XREADGROUP GROUP g c BLOCK 0 STREAMS b a > >", "a 1-0 f v"),
            ("XINFO CONSUMERS b g", "name c pending 0"),
            ("XREADGROUP GROUP g c BLOCK 0 STREAMS b a > 0", "a 1-0 f v"),
            (
                "XREADGROUP GROUP g d CLAIM 200 BLOCK 0 STREAMS b a > >",
                "a 1-0 f v",
            ),
        ] {
            let reply = say(&mut client, line);
            assert!(reply.starts_with(expected), "{line}: {reply}");
        }
    }
}

#[test]
fn an_empty_poll_resets_the_idle_time_of_its_consumer() {
    let site = Site::start();
    let mut client = site.client(1);
    for stream in ["a", "b"] {
        say(&mut client, &format!("XGROUP CREATE {stream} g $ MKSTREAM"));
    }
    for streams in ["a >", "b a > >"] {
        for consumer in ["first", "second", "first"] {
            let poll = format!("XREADGROUP GROUP g {consumer} BLOCK 1 STREAMS {streams}");
            assert_eq!(say(&mut client, &poll), "nil");
            thread::sleep(Duration::from_millis(200));
        }
        let info = say(&mut client, "XINFO CONSUMERS a g");
        let times = info
            .split("idle ")
            .filter_map(|rest| rest.split(' ').next()?.parse().ok());
        let idle_ms: Vec<u64> = times.collect();
        assert!(idle_ms[0] < idle_ms[1], "{info}");
    }
}
