//! Replies that a front end makes itself, at a router and at a node's one-Redis port.

use std::assert_matches;
use std::time::{Duration, Instant};

use crate::requests::routers::Router;
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::{TempDir, wait_for};
use crate::support::resp::{Client, Reply, bulk, ok};
use crate::support::shared::on_shared_cluster;
use crate::transactions::{connect, say};

/// A key of each of the three shards.
const KEYS: [&str; 3] = ["a", "b", "c"];

struct Session(Client);

impl Session {
    fn new(port: u16) -> Self {
        Self(Client::connect(port).expect("connected"))
    }

    fn query(&mut self, args: &[&str]) -> Reply {
        self.0.query(args).expect("a reply")
    }

    fn next(&mut self) -> Reply {
        self.0.reply().expect("a reply")
    }

    fn text(&mut self, args: &[&str]) -> String {
        match self.query(args) {
            Reply::Bulk(Some(text)) => text,
            other => panic!("{args:?}: {other:?}"),
        }
    }

    fn info(&mut self, field: &str) -> String {
        let all = self.text(&["INFO", "all"]);
        let value = all
            .lines()
            .find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
        value
            .unwrap_or_else(|| panic!("no {field} in\n{all}"))
            .to_owned()
    }

    fn number(&mut self, field: &str) -> u64 {
        self.info(field).parse().expect("a number")
    }
}

/// Runs a check at a node's port, then at a router that starts later.
fn at_both(check: impl Fn(u16, &TempDir, &[Node])) {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
    println!("at a node");
    check(nodes[0].redis_port(), &dir, &nodes);
    println!("at a router");
    check(Router::start(&dir, &nodes, &[]).port, &dir, &nodes);
}

/// The same on the shared cluster.
fn at_both_shared(check: impl Fn(u16)) {
    on_shared_cluster(|shared| {
        println!("at a node");
        check(shared.nodes[0].redis_port());
        println!("at a router");
        check(shared.ports[0]);
    });
}

#[test]
fn info_counts_for_the_whole_cluster() {
    at_both(|port, _, _| {
        let mut client = Session::new(port);
        let fields = ["keyspace_hits", "keyspace_misses", "expired_keys"];
        let before = fields.map(|field| client.number(field));
        for key in KEYS {
            client.query(&["GET", key]);
            client.query(&["SET", key, "v"]);
            client.query(&["GET", key]);
            client.query(&["LPUSH", key, "v"]);
            client.query(&["PEXPIRE", key, "50"]);
        }
        for (field, before) in fields.into_iter().zip(before) {
            let grown = wait_for(field, || {
                Some(client.number(field).saturating_sub(before)).filter(|grown| *grown >= 3)
            });
            assert_eq!(grown, 3, "{field}");
        }
        for field in ["instantaneous_ops_per_sec", "used_memory_peak"] {
            wait_for(field, || (client.number(field) > 0).then_some(()));
        }
        client.number("rdb_changes_since_last_save");
        let calls = client.info("cmdstat_lpush");
        assert!(
            calls.ends_with("rejected_calls=0,failed_calls=3"),
            "{calls}"
        );
        assert_matches!(client.query(&["LASTSAVE"]), Reply::Integer(1_600_000_000..));
        let own = client.text(&["CLIENT", "INFO"]);
        assert!(own.contains(&format!(" laddr=127.0.0.1:{port} ")), "{own}");
    });
}

#[test]
fn info_counts_the_replicas_that_answer() {
    let dir = TempDir::new();
    let mut nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
    let router = Router::start(&dir, &nodes, &[]);
    let ports = [nodes[0].redis_port(), router.port];
    let wait_for_replicas = |count: u64| {
        let line = format!("connected_slaves:{count}\r\nrepl_backlog_active:1\r\n");
        for mut client in ports.map(Session::new) {
            wait_for(&line, || {
                let text = client.text(&["INFO", "replication"]);
                text.contains(&line).then_some(())
            });
        }
    };
    wait_for_replicas(2);
    for mut client in [nodes[0].port, router.port].map(Session::new) {
        for (field, value) in [
            ("aof_last_bgrewrite_status", "ok"),
            ("aof_last_rewrite_time_sec", "-1"),
            ("aof_delayed_fsync", "0"),
            ("used_cpu_sys_children", "0.000000"),
            ("migrate_cached_sockets", "0"),
        ] {
            assert_eq!(client.info(field), value, "{field}");
        }
    }
    nodes[2].kill();
    wait_for_replicas(1);
}

#[test]
fn a_subscriber_counts_at_one_of_the_two_cluster_ports() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 1, 1, |_| Vec::new(), &[]);
    let (primary, replica) = (nodes[0].port, nodes[0].port + 50);
    let _subscribers = [
        (primary, "SUBSCRIBE news"),
        (primary, "SUBSCRIBE news"),
        (primary, "SSUBSCRIBE news"),
        (replica, "SUBSCRIBE news"),
        (replica, "SUBSCRIBE sport"),
        (replica, "PSUBSCRIBE s*"),
    ]
    .map(|(port, line)| {
        let mut subscriber = connect(port);
        assert!(say(&mut subscriber, line).ends_with(" 1"), "{line}");
        subscriber
    });
    let mut clients = [primary, replica, nodes[0].redis_port()].map(connect);
    for (line, replies) in [
        ("PUBSUB NUMSUB news", ["news 2", "news 1", "news 3"]),
        ("PUBSUB SHARDNUMSUB news", ["news 1", "news 0", "news 1"]),
        ("PUBSUB CHANNELS", ["news", "news sport", "news sport"]),
        ("PUBSUB SHARDCHANNELS", ["news", "", "news"]),
        ("PUBSUB NUMPAT", ["0", "1", "1"]),
        ("PUBLISH news x", ["2", "1", "3"]),
    ] {
        let said = clients.each_mut().map(|client| say(client, line));
        assert_eq!(said, replies, "{line}");
    }
}

#[test]
fn scripts_are_counted_and_known_at_a_router_that_starts_later() {
    at_both(|port, dir, nodes| {
        let mut client = Session::new(port);
        let hashes = [0, 1]
            .map(|number| client.text(&["SCRIPT", "LOAD", &format!("return {number} -- {port}")]));
        assert_eq!(client.number("number_of_cached_scripts"), 2);
        client.query(&["EVAL", "return redis.error_reply('MYCODE x')", "0"]);
        assert_eq!(client.info("errorstat_MYCODE"), "count=1");

        let later = Router::start(dir, nodes, &[]);
        let mut other = Session::new(later.port);
        let known = other.query(&["SCRIPT", "EXISTS", &hashes[0], &"0".repeat(40)]);
        assert_eq!(known, Reply::List([1, 0].map(Reply::Integer).into()));
        assert_eq!(
            other.query(&["EVALSHA", &hashes[1], "1", "a"]),
            Reply::Integer(1)
        );
    });
}

#[test]
fn a_transaction_takes_info_and_script_load() {
    at_both_shared(|port| {
        let mut client = Session::new(port);
        for key in KEYS {
            client.query(&["MULTI"]);
            client.query(&["SET", key, "1"]);
            client.query(&["INFO", "server"]);
            client.query(&["SCRIPT", "LOAD", &format!("return '{key}' -- {port}")]);
            let reply = client.query(&["EXEC"]);
            let Reply::List(replies) = &reply else {
                panic!("{reply:?}");
            };
            let [set, Reply::Bulk(Some(info)), Reply::Bulk(Some(hash))] = &replies[..] else {
                panic!("{reply:?}");
            };
            assert_eq!(*set, ok());
            assert!(info.contains("redis_mode:standalone"), "{info}");
            assert_eq!(client.query(&["EVALSHA", hash, "0"]), bulk(key));
        }
    });
}

#[test]
fn a_listener_is_confirmed_without_replies_and_hears_itself_behind_the_reply() {
    at_both_shared(|port| {
        for mode in ["OFF", "SKIP"] {
            let mut client = Session::new(port);
            client.0.send(&["CLIENT", "REPLY", mode]).expect("sent");
            let confirmation = vec![bulk("subscribe"), bulk("ch"), Reply::Integer(1)];
            assert_eq!(
                client.query(&["SUBSCRIBE", "ch"]),
                Reply::List(confirmation)
            );
        }
        let (mut client, channel) = (Session::new(port), port.to_string());
        client.query(&["HELLO", "3"]);
        client.query(&["SUBSCRIBE", &channel]);
        for _ in 0..20 {
            assert_eq!(
                client.query(&["PUBLISH", &channel, "one"]),
                Reply::Integer(1)
            );
            assert_eq!(
                client.next(),
                Reply::List(["message", &channel, "one"].map(bulk).into())
            );
        }
    });
}

#[test]
fn monitor_shows_what_scripts_call() {
    at_both_shared(|port| {
        let (mut monitor, mut client) = (Session::new(port), Session::new(port));
        assert_eq!(monitor.query(&["MONITOR"]), ok());
        for key in KEYS {
            client.query(&["EVAL", "return redis.call('set', KEYS[1], '2')", "1", key]);
            let call = format!("[0 lua] \"set\" \"{key}\" \"2\"");
            wait_for(&call, || {
                matches!(monitor.next(), Reply::Simple(line) if line.ends_with(&call)).then_some(())
            });
        }
    });
}

#[test]
fn a_pause_holds_writes_to_every_shard() {
    at_both(|port, _, _| {
        let (mut operator, mut client) = (Session::new(port), Session::new(port));
        for key in KEYS {
            let begin = Instant::now();
            assert_eq!(operator.query(&["CLIENT", "PAUSE", "300", "WRITE"]), ok());
            assert_eq!(client.query(&["SET", key, "1"]), ok());
            assert!(begin.elapsed() > Duration::from_millis(200), "{key}");
        }
        assert_eq!(
            operator.query(&["CLIENT", "PAUSE", "600000", "WRITE"]),
            ok()
        );
        client.0.send(&["SET", "a", "2"]).expect("sent");
        assert_eq!(operator.query(&["GET", "a"]), bulk("1"));
        assert_eq!(operator.query(&["CLIENT", "UNPAUSE"]), ok());
        assert_eq!(client.next(), ok());
    });
}

#[test]
fn a_value_that_is_only_announced_takes_no_memory() {
    const CLIENTS: u64 = 200;
    at_both(|port, _, _| {
        let mut observer = Session::new(port);
        let path = format!("/proc/{}/status", observer.number("process_id"));
        let reserved_kib = || {
            let status = std::fs::read_to_string(&path).expect("a status");
            let mut args = status
                .split_whitespace()
                .skip_while(|arg| *arg != "VmSize:");
            args.nth(1)
                .and_then(|kib| kib.parse::<u64>().ok())
                .expect("a size")
        };
        let before = reserved_kib();
        let request = format!(
            "PING\r\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${}\r\n{}",
            32 << 20,
            "v".repeat(1000)
        );
        let mut clients: Vec<_> = (0..CLIENTS).map(|_| Session::new(port)).collect();
        for client in &mut clients {
            client.0.send_bytes(request.as_bytes()).expect("sent");
            client.next();
        }
        // The values would take over 6 GiB. The allocator reserves 1 GiB at a time.
        let grown_kib = reserved_kib().saturating_sub(before);
        assert!(grown_kib < 2 << 20, "{grown_kib} KiB");
    });
}
