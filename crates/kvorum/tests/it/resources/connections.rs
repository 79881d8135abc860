//! Very many clients at once, and clients that never read.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::process::Command;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::control_groups::ControlGroups;
use crate::clients::libraries::run;
use crate::support::nodes::{Node, cluster, cluster_with, primary};
use crate::support::process::{
    BUILT, TIMEOUT, TempDir, free_port, resident_bytes, succeeds, wait_for,
};
use crate::support::resp::{Client, Reply, bulk, ok, request};
use crate::topology::moves::wait_until_settled;

/// Connections at once.
const CLIENTS: usize = 5_000;
/// What a process has open besides them.
const BESIDE: u64 = 500;

/// Raises the limit of open files for this process; whether the system allows as many as are needed.
fn may_open(files: u64) -> bool {
    let limit = getrlimit(Resource::Nofile);
    if limit.maximum.is_some_and(|maximum| maximum < files) {
        return false;
    }
    let wanted = Rlimit {
        current: Some(files.max(limit.current.unwrap_or(files))),
        ..limit
    };
    setrlimit(Resource::Nofile, wanted).is_ok()
}

/// Restarts the nodes with the low limit that shells have. Each raises it by itself.
fn restart_with_a_low_limit(dir: &TempDir, nodes: &mut [Node]) {
    let wrapper = dir.path().join("low-limit");
    // Another process writes it: a file that this one had open for writing could be busy when it is run.
    let write =
        r#"printf '#!/bin/sh\nulimit -Sn 1024\nexec "%s" "$@"\n' "$0" >"$1"; chmod +x "$1""#;
    run(Command::new("sh").args(["-ec", write, BUILT]).arg(&wrapper)).expect("written");
    for node in nodes {
        node.binary = wrapper.clone();
        node.restart();
        node.wait_until_ready();
    }
}

#[test]
#[ignore = "needs a hard limit of 11,000 open files"]
fn five_thousand_clients_at_once_are_all_served() {
    let dir = TempDir::new();
    assert!(may_open(2 * (CLIENTS as u64 + BESIDE)), "raise ulimit -Hn");
    // These clients follow no redirect, and their burst stalls a debug build on a busy machine.
    let mut nodes = cluster_with(&dir, 3, |_| vec!["--election-ms=3000".to_owned()], &[]);
    restart_with_a_low_limit(&dir, &mut nodes);
    wait_until_settled(&nodes);
    let port = nodes[primary(&nodes)].port;
    let mut clients: Vec<Client> = (0..CLIENTS)
        .map(|_| Client::connect(port).expect("connected"))
        .collect();
    // All of them ask before anybody is answered.
    for round in 0..2 {
        for (number, client) in clients.iter_mut().enumerate() {
            let (key, value) = (format!("key-{number}"), format!("{number}-{round}"));
            client.send(&["SET", &key, &value]).expect("sent");
            client.send(&["GET", &key]).expect("sent");
        }
        for (number, client) in clients.iter_mut().enumerate() {
            assert_eq!(client.reply().expect("a reply"), ok());
            let value = bulk(&format!("{number}-{round}"));
            assert_eq!(client.reply().expect("a reply"), value);
        }
    }
    assert_eq!(connected(&mut clients[0]), Some(CLIENTS));
}

#[test]
#[ignore = "needs root, to make control groups, and a hard limit of 11,000 open files"]
fn thousands_of_pipelines_of_tiny_reads_fit_a_small_node() {
    pipelines_fit_a_small_node(1000, 1);
}

#[test]
#[ignore = "needs root, to make control groups, and a hard limit of 11,000 open files"]
fn thousands_of_long_pipelines_stay_in_their_sockets() {
    pipelines_fit_a_small_node(100, 1000);
}

fn pipelines_fit_a_small_node(reads: usize, key_bytes: usize) {
    let (dir, groups) = (TempDir::new(), ControlGroups::new());
    assert!(may_open(2 * (CLIENTS as u64 + BESIDE)), "raise ulimit -Hn");
    let program = groups.program(&dir, 384);
    let node = Node::start_binary(
        program.as_ref(),
        dir.path().join("node"),
        free_port(1),
        &[],
        &[],
    );
    succeeds(&["ctl", "init", "--shards", "3", "--nodes", &node.http()]);
    node.wait_until_ready();
    let connect = |_| Client::connect_with_timeout(node.redis_port(), 10 * TIMEOUT).unwrap();
    let mut clients = Vec::from_iter((0..CLIENTS).map(connect));
    let get = |at| request(&["GET", &format!("k{at:0key_bytes$}")]);
    let pipeline = Vec::from_iter((0..reads).flat_map(get));
    // The node finds all of them waiting.
    node.signal("-STOP");
    (clients.iter_mut()).for_each(|client| client.send_bytes(&pipeline).unwrap());
    node.signal("-CONT");
    for client in &mut clients {
        (0..reads).for_each(|_| assert_eq!(client.reply().unwrap(), Reply::Bulk(None)));
    }
}

/// How many clients a node has, by its own word.
fn connected(client: &mut Client) -> Option<usize> {
    let Ok(Reply::Bulk(Some(info))) = client.query(&["INFO", "clients"]) else {
        return None;
    };
    let line = info
        .lines()
        .find_map(|line| line.strip_prefix("connected_clients:"))?;
    line.parse().ok()
}

/// How many clients never read.
const DEAF: usize = 8;
const VALUE_BYTES: usize = 1 << 20;
/// What they ask for, and how often each of them does: little enough to wait for, or far too much.
const ASKED: [(&[&str], usize, bool); 4] = [
    (&["GET", "big"], 100, true),
    (&["GET", "big"], 1_000, false),
    // Its replies are copies, not parts of what is stored.
    (&["GETRANGE", "big", "0", "-1"], 20, true),
    (&["GETRANGE", "big", "0", "-1"], 4_000, false),
];
/// What a node may take above what it had: much less than the copies that are asked for, eight
/// gigabytes, and more than what may be kept for all of these clients.
const MEMORY_BYTES_MAX: u64 = 2 << 30;

/// Their requests are not read beyond a limit. Who goes on without reading has to wait, and who has
/// asked for too much is cut off.
#[test]
#[ignore = "takes long"]
fn clients_that_never_read_take_little_and_nothing_from_others() {
    let dir = TempDir::new();
    let mut nodes = cluster(&dir, 3);
    let leading = primary(&nodes);
    let (port, pid) = (nodes[leading].port, nodes[leading].pid());
    let mut client = Client::connect(port).expect("connected");
    let value = "v".repeat(VALUE_BYTES);
    assert_eq!(
        client.query(&["SET", "big", &value]).expect("a reply"),
        ok()
    );
    let before = resident_bytes(pid);

    let mut deaf = Vec::new();
    for (args, times, _) in ASKED.into_iter().cycle().take(DEAF) {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("connected");
        // In one piece: all of it is read before anybody looks what it makes.
        stream
            .write_all(&request(args).repeat(times))
            .expect("sent");
        deaf.push(stream);
    }
    let stay = DEAF / ASKED.len() * ASKED.iter().filter(|(_, _, stays)| *stays).count();
    let mut most = before;
    wait_for("the greedy ones to be cut off", || {
        most = most.max(resident_bytes(pid));
        client.query(&["INCR", "counter"]).expect("others go on");
        connected(&mut client).filter(|count| *count == stay + 1)
    });
    println!("{} MiB before, {} MiB at most", before >> 20, most >> 20);
    assert!(
        most - before < MEMORY_BYTES_MAX,
        "{before} bytes became {most}"
    );
    drop(deaf);
    wait_for("the others to be forgotten", || {
        connected(&mut client).filter(|count| *count == 1)
    });
    assert_eq!(nodes[leading].ended(), None);
}

#[test]
fn a_client_that_sends_no_more_is_answered() {
    let dir = TempDir::new();
    let nodes = cluster(&dir, 3);
    everything_is_answered_after_the_end(nodes[primary(&nodes)].port);
}

/// Sends requests, ends the sending side, and reads all replies, and then the end.
pub(crate) fn everything_is_answered_after_the_end(port: u16) {
    const REQUESTS: usize = 2_000;
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("connected");
    let mut requests = Vec::new();
    for number in 0..REQUESTS {
        requests.extend(request(&["SET", &format!("key:{number}"), "v"]));
        requests.extend(request(&["GET", &format!("key:{number}")]));
    }
    stream.write_all(&requests).expect("sent");
    stream.shutdown(Shutdown::Write).expect("no more is sent");
    let mut replies = String::new();
    stream
        .read_to_string(&mut replies)
        .expect("all replies, and then the end");
    assert_eq!(replies, "+OK\r\n$1\r\nv\r\n".repeat(REQUESTS));
}
