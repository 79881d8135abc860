//! `--threads`: which threads a node has, that they rest, and that they finish their work at its end.

use std::time::Duration;

use crate::support::nodes::{Node, cluster_of};
use crate::support::process::{TempDir, refused, wait_for};
use crate::support::resp::{Client, Reply, ask, bulk, ok};

fn lone_node(dir: &TempDir, threads: &str) -> Node {
    cluster_of(dir, 1, 2, |_| Vec::new(), &[("KVORUM_THREADS", threads)]).remove(0)
}

#[test]
fn a_wrong_number_of_threads_is_refused() {
    let dir = TempDir::new();
    let data = format!("--dir={}", dir.path().join("data").display());
    for command in [
        ["node", &data],
        ["up", &data],
        ["router", "--cluster=127.0.0.1:1"],
    ] {
        for flag in ["--threads=0", "--threads=257"] {
            let said = refused(&[command[0], command[1], flag]);
            assert!(said.contains("give a number from 1 to 256"), "{said}");
        }
    }
}

/// How long and how often each thread with such a name has run.
#[cfg(target_os = "linux")]
fn runs_of(node: &Node, name: &str) -> Vec<String> {
    let threads = std::fs::read_dir(format!("/proc/{}/task", node.pid())).expect("threads");
    let runs = threads.flatten().filter_map(|thread| {
        let read = |file| std::fs::read_to_string(thread.path().join(file)).ok();
        read("comm")
            .filter(|own| own.starts_with(name))
            .and_then(|_| read("schedstat"))
    });
    runs.collect()
}

#[cfg(target_os = "linux")]
#[test]
fn the_threads_of_an_idle_node_do_not_run() {
    for (threads, expected) in [("1", [0, 0]), ("4", [3, 1])] {
        let dir = TempDir::new();
        let node = lone_node(&dir, threads);
        let mut client = Client::connect(node.port).expect("connected");
        for _ in 0..5 {
            let script = "redis.call('SET', KEYS[1], 1) for i = 1, 50000 do end return 1";
            let reply = client.query(&["EVAL", script, "1", "k"]);
            assert_eq!(reply.expect("a reply"), Reply::Integer(1));
        }
        let runs = || ["kvorum-front", "kvorum-apply"].map(|name| runs_of(&node, name));
        assert_eq!(runs().map(|all| all.len()), expected);
        wait_for("a pause of all these threads", || {
            let before = runs();
            std::thread::sleep(Duration::from_millis(200));
            (runs() == before).then_some(())
        });
    }
}

#[test]
fn a_slow_reader_gets_its_whole_reply_from_a_node_that_stops() {
    const LENGTHS: [usize; 6] = [
        2_500_000, 3_200_000, 3_900_000, 4_600_000, 5_300_000, 6_000_000,
    ];
    let dir = TempDir::new();
    let mut node = lone_node(&dir, "4");
    let value = "v".repeat(6_000_000);
    assert_eq!(
        ask(node.redis_port(), &["SET", "k", &value]).expect("a reply"),
        ok()
    );
    // Some of the replies end just beyond the buffer of the socket.
    let mut clients = LENGTHS.map(|len| {
        let mut client = Client::connect(node.redis_port()).expect("connected");
        client
            .send_bytes(format!("PING\r\nGETRANGE k 0 {}\r\n", len - 1).as_bytes())
            .expect("sent");
        assert_eq!(
            client.reply().expect("a reply"),
            Reply::Simple("PONG".to_owned())
        );
        client
    });
    node.signal("-TERM");
    for (client, len) in clients.iter_mut().zip(LENGTHS).rev() {
        std::thread::sleep(Duration::from_millis(100));
        assert!(client.reply().expect("a whole reply") == bulk(&value[..len]));
    }
    assert!(node.end().success());
}
