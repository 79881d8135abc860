//! Every one-Redis port shows the clients and listeners of all nodes and routers, and counts replicas for
//! WAIT.

use std::collections::BTreeSet;

use crate::requests::routers::Router;
use crate::support::nodes::{Node, cluster_of, wait_for_newest_level};
use crate::support::process::{TempDir, wait_for};
use crate::support::resp::Reply::{Integer, List};
use crate::support::resp::{Client, Reply, bulk, ok};

/// Three nodes and two routers, of which one lacks the secret and was told of one node; their ports.
pub(crate) fn cluster(dir: &TempDir) -> (Vec<Node>, [Router; 2], Vec<u16>) {
    let nodes = cluster_of(dir, 3, 3, |_| Vec::new(), &[]);
    wait_for_newest_level(&nodes);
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
    client.ask(&line.split(' ').collect::<Vec<_>>()).unwrap()
}

fn connected(port: u16, line: &str) -> Client {
    let mut client = Client::connect(port).unwrap();
    say(&mut client, line);
    client
}

/// A process that is silent for half a second is left out, so a stalled machine needs another try.
fn all_answer(ports: &[u16], line: &str, expected: &Reply) {
    for port in ports {
        let mut client = Client::connect(*port).unwrap();
        wait_for(&format!("{line} to give {expected:?}"), || {
            (say(&mut client, line) == *expected).then_some(())
        });
    }
}

#[test]
#[ignore = "takes long"]
fn listeners_are_counted_wherever_they_are() {
    let dir = TempDir::new();
    let (mut nodes, _routers, ports) = cluster(&dir);
    let mut listeners: Vec<_> = ports
        .iter()
        .chain(&ports)
        .map(|port| connected(*port, "SUBSCRIBE news"))
        .collect();
    let _patterns = [
        connected(ports[0], "PSUBSCRIBE n*"),
        connected(ports[2], "PSUBSCRIBE n*"),
    ];
    let _others = [
        connected(ports[1], "SSUBSCRIBE news"),
        connected(ports[3], "SUBSCRIBE sport"),
    ];
    all_answer(
        &ports,
        "PUBSUB NUMSUB news none",
        &List(vec![bulk("news"), Integer(10), bulk("none"), Integer(0)]),
    );
    all_answer(&ports, "PUBSUB NUMPAT", &Integer(1));
    all_answer(
        &ports,
        "PUBSUB CHANNELS",
        &List(vec![bulk("news"), bulk("sport")]),
    );
    all_answer(&ports, "PUBSUB SHARDCHANNELS n*", &List(vec![bulk("news")]));
    all_answer(&ports, "SPUBLISH news x", &Integer(1));
    say(&mut listeners[0], "UNSUBSCRIBE");
    all_answer(&ports, "PUBLISH news x", &Integer(11));
    assert_eq!(
        listeners[5].reply().unwrap(),
        List(vec![bulk("message"), bulk("news"), bulk("x")])
    );
    all_answer(
        &ports,
        "EVAL return(redis.call('publish','news','x')) 0",
        &Integer(0),
    );
    all_answer(&[nodes[1].port], "PUBLISH news x", &Integer(2));
    for port in &ports {
        let mut client = Client::connect(*port).unwrap();
        wait_for("the counts in a transaction", || {
            let replies = ["MULTI", "PUBLISH news x", "PUBSUB NUMPAT", "EXEC"]
                .map(|line| say(&mut client, line));
            (replies[3] == List(vec![Integer(11), Integer(1)])).then_some(())
        });
    }
    listeners.truncate(5);
    nodes[2].kill();
    all_answer(&ports[..4], "PUBLISH news x", &Integer(5));
    nodes[2].restart();
    nodes[2].wait_until_ready();
    all_answer(&ports, "PUBLISH news x", &Integer(5));
}

#[test]
fn any_port_lists_unblocks_and_kills_any_client() {
    let dir = TempDir::new();
    let (_nodes, _routers, ports) = cluster(&dir);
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
    all_answer(&ports[..4], "MSET a 2 b 2 c 2", &ok());
    all_answer(&ports[..4], "WAIT 2 100", &Integer(1));
    let mut patient = Client::connect_patient(ports[0], crate::support::process::PATIENCE).unwrap();
    patient.send(&["WAIT", "2", "0"]).unwrap();
    nodes[2].restart();
    assert_eq!(patient.reply().unwrap(), Integer(2));
}
