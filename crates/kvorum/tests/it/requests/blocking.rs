//! Programs whose workers wait for work (BLPOP), with real sockets and primaries that are killed.

use std::io;
use std::sync::mpsc::{self, Sender};
use std::thread;

use crate::clients::libraries::{converse, python};
use crate::requests::one_redis::spare;
use crate::requests::routers::Router;
use crate::support::nodes::{Node, cluster, primary};
use crate::support::process::{TempDir, wait_for};
use crate::support::resp::{Client, Reply, bulk};
use crate::support::retry::eventually;

/// Runs the consumers against these ports. They have the primary killed and started again.
fn consumers(kind: &str, ports: &[u16], nodes: &mut [Node]) {
    let mut script = python("redis_py_waiting.py");
    script.arg(kind).args(ports.iter().map(u16::to_string));
    let mut killed = None;
    let said = converse(&mut script, |line| match line {
        "kill the primary" => {
            let old = primary(nodes);
            nodes[old].kill();
            killed = Some(old);
            Some("killed")
        }
        "start it again" => {
            nodes[killed.take().expect("one that was killed")].restart();
            Some("started")
        }
        _ => None,
    });
    println!("{}", said.trim());
}

#[test]
#[ignore = "needs Python"]
fn a_hundred_consumers_lose_nothing_that_they_are_not_told_of() {
    let dir = TempDir::new();
    let mut nodes = cluster(&dir, 3);
    let ports: Vec<u16> = nodes.iter().map(|node| node.port).collect();
    consumers("cluster", &ports, &mut nodes);
}

#[test]
#[ignore = "needs Python"]
fn behind_routers_and_a_one_redis_port_neither() {
    let dir = TempDir::new();
    let mut nodes = cluster(&dir, 3);
    let router = Router::start(&dir, &nodes, &[]);
    let (plain, spare) = (
        Router::start_without_secret(&dir, &nodes),
        spare(&dir, &nodes),
    );
    consumers(
        "router",
        &[router.port, plain.port, spare.redis_port()],
        &mut nodes,
    );
}

/// Sends what comes of a request of its own connection, whenever that is.
fn wait_for_work(port: u16, served: &Sender<io::Result<Reply>>) {
    let mut client = Client::connect(port).expect("connected");
    client.send(&["BLPOP", "work", "0"]).expect("sent");
    let served = served.clone();
    thread::spawn(move || {
        let reply = loop {
            match client.reply() {
                // The socket's own patience is over.
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                reply => break reply,
            }
        };
        // Those who still wait when the test ends have nobody to tell.
        let _ = served.send(reply);
    });
}

/// Nobody who waits is told of a failover: nothing was on its way. In which order they stand at the next
/// primary is open.
#[test]
fn behind_a_router_who_waits_does_not_notice_that_the_primary_dies() {
    let dir = TempDir::new();
    let mut nodes = cluster(&dir, 3);
    let router = Router::start(&dir, &nodes, &[]);
    let (served, replies) = mpsc::channel();
    let plain = Router::start_without_secret(&dir, &nodes);
    (0..20).for_each(|number| wait_for_work([router.port, plain.port][number % 2], &served));
    for round in 0..3 {
        wait_for("all to wait", || {
            let status = nodes[primary(&nodes)].status()?.status?;
            (status.queues.blocked_requests == 20 - round).then_some(())
        });
        let old = primary(&nodes);
        nodes[old].kill();
        let token = round.to_string();
        let pushed = eventually(router.port, &["RPUSH", "work", &token]);
        assert_eq!(pushed, Reply::Integer(1));
        let reply = wait_for("somebody to be served", || replies.try_recv().ok());
        let expected = Reply::List(vec![bulk("work"), bulk(&token)]);
        assert_eq!(reply.expect("a reply"), expected);
        nodes[old].restart();
    }
    assert!(
        replies.try_recv().is_err(),
        "more were answered than pushed"
    );
}

/// One of the two nodes becomes the primary, and serves its own waiting client from then on.
#[test]
fn clients_that_wait_at_other_nodes_do_not_notice_that_the_primary_dies() {
    let dir = TempDir::new();
    let mut nodes = cluster(&dir, 3);
    let old = primary(&nodes);
    let ports = [1, 2].map(|step| nodes[(old + step) % 3].redis_port());
    let (served, replies) = mpsc::channel();
    for port in ports {
        wait_for_work(port, &served);
    }
    wait_for("both to wait", || {
        let status = nodes[primary(&nodes)].status()?.status?;
        (status.queues.blocked_requests == 2).then_some(())
    });
    nodes[old].kill();
    for port in ports {
        eventually(port, &["RPUSH", "work", "job"]);
        let reply = wait_for("a client that is served", || replies.try_recv().ok());
        assert_eq!(
            reply.expect("a reply"),
            Reply::List(vec![bulk("work"), bulk("job")])
        );
    }
}
