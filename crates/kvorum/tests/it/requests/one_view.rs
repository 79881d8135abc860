//! Every one-Redis port shows the clients and listeners of all nodes and routers, and counts replicas for
//! WAIT.
//!
//! A count leaves out a process that is silent for a moment. So the simulator tests the exact counts.

use std::collections::BTreeSet;

use crate::requests::routers::Router;
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::{TempDir, wait_for};
use crate::support::resp::Reply::{Integer, List};
use crate::support::resp::{Client, Reply, bulk, ok};
use crate::support::retry::eventually_idempotent;
use crate::support::shared::{SharedCluster, on_shared_cluster};

/// Three nodes and two routers, of which one lacks the secret and was told of one node; their ports.
pub(crate) fn cluster(dir: &TempDir) -> (Vec<Node>, [Router; 2], Vec<u16>) {
    let nodes = cluster_of(dir, 3, 3, |_| Vec::new(), &[]);
    let routers = [
        Router::start(dir, &nodes, &[]),
        Router::start_without_secret(dir, &nodes[..1]),
    ];
    let ports = routers
        .iter()
        .map(|router| router.port)
        .chain(nodes.iter().map(Node::redis_port))
        .collect();
    (nodes, routers, ports)
}

pub(crate) fn say(client: &mut Client, line: &str) -> Reply {
    client.query(&line.split(' ').collect::<Vec<_>>()).unwrap()
}

fn connected(port: u16, line: &str) -> Client {
    let mut client = Client::connect(port).unwrap();
    say(&mut client, line);
    client
}

#[test]
fn a_message_from_any_port_reaches_the_listeners_at_all_ports() {
    on_shared_cluster(|SharedCluster { ports, .. }| {
        let mut listeners =
            Vec::from_iter(ports.iter().map(|port| connected(*port, "SUBSCRIBE news")));
        for port in ports {
            connected(*port, &format!("PUBLISH news {port}"));
            for listener in &mut listeners {
                let message = ["message", "news", &port.to_string()].map(bulk);
                assert_eq!(listener.reply().unwrap(), List(message.into()));
            }
        }
    });
}

#[test]
fn any_port_lists_unblocks_and_kills_any_client() {
    on_shared_cluster(|SharedCluster { ports, .. }| {
        let mut ids = BTreeSet::new();
        for (at, from) in ports
            .iter()
            .flat_map(|at| ports.iter().map(move |from| (*at, *from)))
        {
            let (mut client, mut operator) = (
                connected(at, "CLIENT SETNAME worker"),
                Client::connect(from).unwrap(),
            );
            let Integer(id) = say(&mut client, "CLIENT ID") else {
                panic!("no id")
            };
            assert!(ids.insert(id) && id < 1 << 53, "{id}");
            client.send(&["BLPOP", "nothing", "0"]).unwrap();
            let list = wait_for("the blocked client", || {
                Some(format!("{:?}", say(&mut operator, "CLIENT LIST")))
                    .filter(|list| list.contains("flags=b"))
            });
            assert_eq!(list.matches(&format!("id={id} ")).count(), 1, "{list}");
            assert!(
                list.contains("name=worker") && !list.contains("name=kvorum-"),
                "{list}"
            );
            assert_eq!(
                say(&mut operator, &format!("CLIENT UNBLOCK {id} ERROR")),
                Integer(1)
            );
            assert!(format!("{:?}", client.reply()).contains("UNBLOCKED"));
            assert_eq!(
                say(&mut operator, &format!("CLIENT KILL ID {id}")),
                Integer(1)
            );
            assert!(client.reply().is_err());
        }
    });
}

#[test]
fn wait_counts_the_disks_that_have_the_writes() {
    let dir = TempDir::new();
    let (mut nodes, _routers, ports) = cluster(&dir);
    for port in &ports {
        let mut client = connected(*port, "MSET a 1 b 1 c 1");
        assert_eq!(say(&mut client, "WAIT 2 0"), Integer(2));
        assert_eq!(
            say(&mut client, "WAITAOF 1 2 0"),
            List(vec![Integer(1), Integer(2)])
        );
        assert_eq!(
            say(&mut client, "WAIT 1 -1"),
            Reply::Error("ERR timeout is negative".into())
        );
    }
    let mut link = connected(nodes[0].port, "KVORUM.LINK ROUTER");
    assert_eq!(
        say(&mut link, "WAITAOF 0 0 0"),
        Reply::Error("ERR a link does not carry WAITAOF".into())
    );
    nodes[2].kill();
    assert_eq!(
        eventually_idempotent(ports[0], &["MSET", "a", "2", "b", "2", "c", "2"]),
        ok()
    );
    for port in &ports[..4] {
        let mut client = Client::connect(*port).unwrap();
        assert_eq!(say(&mut client, "MSET a 2 b 2 c 2"), ok());
        assert_eq!(say(&mut client, "WAIT 1 0"), Integer(1));
    }
    let mut patient =
        Client::connect_with_timeout(ports[0], crate::support::process::TIMEOUT).unwrap();
    patient.send(&["WAIT", "2", "0"]).unwrap();
    nodes[2].restart();
    assert_eq!(patient.reply().unwrap(), Integer(2));
}
