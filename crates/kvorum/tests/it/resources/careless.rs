//! Legal requests that need far more memory or work than their size, on nodes with the documented memory.

use std::fs;
use std::time::{Duration, Instant};

use super::control_groups::ControlGroups;
use super::full::three_nodes;
use crate::import::connect;
use crate::operations::node_states::{ALL_WELL, wait_for_status};
use crate::support::nodes::Node;
use crate::support::process::{TIMEOUT, TempDir, wait_for};
use crate::support::resp::{Client, Reply, bulk, ok};

/// For `maxmemory 256mb`: 1.8 times that, and 64 MiB for each of four replicas and for the process.
const DOCUMENTED_MIB: u64 = 780;

const UNREAD: &str = "replies that clients have not read";

fn client_of(node: &Node) -> Client {
    Client::connect_with_timeout(node.redis_port(), TIMEOUT).unwrap()
}

fn say(client: &mut Client, line: &str) -> Reply {
    client.query(&Vec::from_iter(line.split(' '))).unwrap()
}

fn assert_refused(reply: &Reply, cause: &str) {
    assert!(
        matches!(reply, Reply::Error(text) if text.contains(cause)),
        "{:.200}",
        format!("{reply:?}")
    );
}

fn total_of(reply: &Reply) -> &Reply {
    match reply {
        Reply::List(all) => &all[0],
        other => other,
    }
}

/// Runs a test on a new cluster. No node may end, and another client must be served meanwhile. Prints what
/// depends on the machine's load: the slowest of those replies, the elections, and each node's peak memory.
fn survives(test: impl FnOnce(&mut Client, &[Node]) + Send) {
    let (dir, groups) = (TempDir::new(), ControlGroups::new());
    let mut nodes = three_nodes(&dir, &groups.program(&dir, DOCUMENTED_MIB), "3");
    let mut client = client_of(&nodes[0]);
    assert_eq!(say(&mut client, "CONFIG SET maxmemory 256mb"), ok());
    for node in &nodes {
        wait_for("the limit", || {
            (node.status()?.status?.memory_max_bytes == 256 << 20).then_some(())
        });
    }
    wait_for_status(&nodes[0].http(), &[ALL_WELL]);
    let elections = || nodes[0].status().unwrap().status.unwrap().counters["elections"];
    let (before, mut other, mut slowest) = (elections(), client_of(&nodes[0]), Duration::ZERO);
    std::thread::scope(|scope| {
        let test = scope.spawn(|| test(&mut client, &nodes));
        while !test.is_finished() {
            let begin = Instant::now();
            assert_eq!(say(&mut other, "EXISTS {a} {b} {c}"), Reply::Integer(0));
            slowest = slowest.max(begin.elapsed());
            std::thread::sleep(Duration::from_millis(50));
        }
    });
    println!(
        "slowest other reply: {slowest:?}, elections: {}",
        elections() - before
    );
    for node in &mut nodes {
        assert_eq!(node.ended(), None, "{}", node.said());
        assert_eq!(
            say(&mut client_of(node), "EXISTS nothing"),
            Reply::Integer(0)
        );
        let status = fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
        println!(
            "{}",
            status
                .lines()
                .find(|line| line.starts_with("VmHWM"))
                .unwrap()
        );
    }
}

#[test]
#[ignore = "needs root, to make control groups"]
fn writes_to_many_values_of_a_document_are_refused_whole() {
    survives(|client, _| {
        let numbers = format!(
            "{}[{}]{}",
            r#"{"a":"#.repeat(6),
            vec!["1"; 1_500_000].join(","),
            "}".repeat(6)
        );
        assert_eq!(say(client, &format!("JSON.SET d $ {numbers}")), ok());
        for line in [
            "JSON.NUMINCRBY d $..* 1",
            "JSON.MSET d $..a[*] 2 d $.a.a.a.a.a.a[*] 3",
        ] {
            assert_refused(&say(client, line), "working memory");
        }
        assert_eq!(say(client, "JSON.GET d $.a.a.a.a.a.a[0,-1]"), bulk("[1,1]"));

        let (name, members) = (
            "n".repeat(15_000),
            (0..100_000).map(|number| format!(r#""{number}":1"#)),
        );
        let (empty, members) = (
            format!(r#"{{"{name}":{{}}}}"#),
            Vec::from_iter(members).join(","),
        );
        assert_eq!(say(client, &format!("JSON.SET m $ {empty}")), ok());
        assert_refused(
            &say(
                client,
                &format!(r#"JSON.MERGE m $ {{"{name}":{{{members}}}}}"#),
            ),
            "working memory",
        );
        assert_eq!(say(client, "JSON.GET m"), bulk(&empty));
    });
}

#[test]
#[ignore = "needs root, to make control groups"]
fn indexes_stop_growing_at_the_limit_and_searches_stay_right() {
    survives(|client, nodes| {
        for index in 0..16 {
            assert_eq!(
                say(client, &format!("FT.CREATE i{index} SCHEMA t TEXT")),
                ok()
            );
        }
        let mut pipe = redis::pipe();
        for key in 0..200 {
            let args = (0..5_000).map(|arg| format!("w{key:03}x{arg:04}"));
            pipe.hset(key, "t", Vec::from_iter(args).join(" "));
        }
        // The last writes may find the memory full.
        let written = pipe.exec(&mut connect(nodes[0].redis_port()));
        assert!(
            written.is_ok() || format!("{written:?}").contains("maxmemory"),
            "{written:?}"
        );
        let is_full = |node: &Node| Some(node.status()?.status?.data_bytes() >= 256 << 20);
        wait_for("full nodes", || {
            nodes
                .iter()
                .all(|node| is_full(node) == Some(true))
                .then_some(())
        });
        let found = say(client, "FT.SEARCH i15 * LIMIT 0 0");
        assert_eq!(*total_of(&found), say(client, "DBSIZE"));
        for key in ["0", "100", "199"] {
            let found = say(client, &format!("FT.SEARCH i15 w{key:0>3}x4999 NOCONTENT"));
            assert_eq!(*total_of(&found), say(client, &format!("EXISTS {key}")));
        }
        for node in nodes {
            let bytes = node.status().unwrap().status.unwrap().data_bytes();
            assert!(bytes < 300 << 20, "{bytes}");
        }
    });
}

#[test]
#[ignore = "needs root, to make control groups"]
fn forty_searches_of_forty_megabytes_wait_for_memory() {
    survives(|client, nodes| {
        assert_eq!(say(client, "FT.CREATE i SCHEMA n NUMERIC"), ok());
        for key in 0..400 {
            let line = format!("HSET {key} n {key} v {}", "v".repeat(100_000));
            assert_eq!(say(client, &line), Reply::Integer(2));
        }
        std::thread::scope(|scope| {
            for mut client in (0..40).map(|_| client_of(&nodes[0])) {
                scope.spawn(
                    move || match say(&mut client, "FT.SEARCH i * LIMIT 0 400") {
                        Reply::List(all) => {
                            assert_eq!((all.len(), &all[0]), (801, &Reply::Integer(400)));
                        }
                        other => panic!("{other:?}"),
                    },
                );
            }
        });
    });
}

#[test]
#[ignore = "needs root, to make control groups"]
fn a_long_name_for_many_rows_is_refused_and_a_deep_query_answered() {
    survives(|client, nodes| {
        assert_eq!(say(client, "FT.CREATE i SCHEMA n NUMERIC"), ok());
        let mut pipe = redis::pipe();
        (0..60_000).for_each(|key| _ = pipe.hset(key, "n", key));
        pipe.exec(&mut connect(nodes[0].redis_port())).unwrap();
        let line = format!("FT.AGGREGATE i * APPLY @n AS {}", "x".repeat(20_000));
        assert_refused(&say(client, &line), "property names");

        assert_eq!(say(client, "FT.CREATE t PREFIX 1 t SCHEMA t TEXT"), ok());
        assert_eq!(say(client, "HSET t t one"), Reply::Integer(1));
        let query = (0..28).fold("one".to_owned(), |inner, _| {
            format!("-six (-ten | {inner})")
        });
        let found = client
            .query(&["FT.SEARCH", "t", &query, "SLOP", "2", "DIALECT", "2"])
            .unwrap();
        assert_eq!(*total_of(&found), Reply::Integer(1));
    });
}

#[test]
#[ignore = "needs root, to make control groups"]
fn a_deletion_of_more_keys_than_fit_is_refused_whole() {
    survives(|client, _| {
        let delete = |client: &mut Client, keys: usize| {
            let names = String::from_iter((0..keys).map(|number| format!(" key:{number:012}")));
            say(client, &format!("DEL{names}"))
        };
        assert_eq!(
            say(client, "MSET key:000000000001 1 key:000000000002 2"),
            ok()
        );
        assert_refused(&delete(client, 1_000_000), "Name at most");
        assert_eq!(delete(client, 30_000), Reply::Integer(2));
    });
}

#[test]
#[ignore = "needs root, to make control groups"]
fn a_script_gets_only_the_free_memory() {
    survives(|client, _| {
        let script = "redis.call('SET', KEYS[1], 1) local t = {} \
            for i = 1, 900 do t[i] = string.rep('x', 1e6) .. i end";
        assert_refused(
            &client.query(&["EVAL", script, "1", "k"]).unwrap(),
            "working memory",
        );
        assert_eq!(say(client, "EXISTS k"), Reply::Integer(0));
    });
}

#[test]
#[ignore = "needs root, to make control groups"]
fn large_reads_are_refused_while_clients_leave_their_replies_unread() {
    leave_replies_unread([UNREAD; 2], |idle, client, read| {
        let refusal = idle.iter_mut().find_map(|idle| {
            idle.send(read).unwrap();
            Some(client.query(read).unwrap()).filter(|reply| matches!(reply, Reply::Error(_)))
        });
        refusal.expect("a refusal")
    });
}

#[test]
#[ignore = "needs root, to make control groups"]
fn a_burst_of_large_reads_waits_while_its_replies_stay_unread() {
    // A forwarded read may also reach its deadline behind the replies on the link.
    leave_replies_unread([UNREAD, "TRYAGAIN"], |idle, client, read| {
        idle.iter_mut().for_each(|idle| idle.send(read).unwrap());
        wait_for("a refusal", || {
            let reply = client.query(read).ok();
            reply.filter(|reply| matches!(reply, Reply::Error(_)))
        })
    });
}

fn has_unread_megabytes(clients: &Reply) -> bool {
    let Reply::Bulk(Some(lines)) = clients else {
        return false;
    };
    let mut fields = lines
        .split(' ')
        .filter_map(|field| field.strip_prefix("omem="));
    fields.any(|bytes| bytes.parse::<u64>().unwrap() > 1 << 20)
}

/// `fill` has idle clients send a large read, until another client gets a refusal for it. `causes` has that
/// refusal for a key of the clients' node, and for one of another node.
fn leave_replies_unread(causes: [&str; 2], fill: fn(&mut [Client], &mut Client, &[&str]) -> Reply) {
    survives(|client, nodes| {
        for (key, megabytes, clients, cause) in
            [("b", 40, 40, causes[0]), ("c", 10, 160, causes[1])]
        {
            let line = format!(
                "RPUSH {key}{}",
                format!(" {}", "v".repeat(1_000)).repeat(1_000)
            );
            for count in 1..=megabytes {
                assert_eq!(say(client, &line), Reply::Integer(count * 1_000));
            }
            let (mut idle, all) = (
                Vec::from_iter((0..clients).map(|_| client_of(&nodes[0]))),
                ["LRANGE", key, "0", "-1"],
            );
            assert_refused(&fill(&mut idle, client, &all), cause);
            let clients = say(client, "CLIENT LIST");
            assert!(has_unread_megabytes(&clients), "{clients:?}");
            assert_eq!(
                say(client, &format!("LRANGE {key} 0 0")),
                Reply::List(vec![bulk(&"v".repeat(1_000))])
            );
            drop(idle);
            wait_for("room", || {
                client
                    .query(&all)
                    .ok()
                    .filter(|reply| matches!(reply, Reply::List(_)))
            });
        }
    });
}
