//! The Sentinel ports, with a plain connection and with the examples of docs/use/availability.md.

use std::process::Command;

use crate::clients::libraries::{converse, node_js_alone, python_alone};
use crate::clients::tracking::shown;
use crate::requests::one_view::say;
use crate::support::nodes::{Node, cluster_of, signal};
use crate::support::process::{TempDir, free_port, free_port_in, refused, succeeds, wait_for};
use crate::support::relay::{Network, id, others};
use crate::support::resp::{Client, Reply, ask, bulk, ok};
use crate::support::retry::{eventually, eventually_idempotent};
use crate::topology::cluster::Up;

const WHERE: [&str; 3] = ["SENTINEL", "get-master-addr-by-name", "mymaster"];

/// The port that all of these name, once they agree.
fn master(sentinels: &[u16]) -> u16 {
    let named = |port: &u16| {
        let mut client = Client::connect(*port).ok()?;
        client.query(&["AUTH", "PASSWORD"]).ok()?;
        match client.query(&WHERE).ok()? {
            Reply::List(ref args) if let [_, Reply::Bulk(Some(port))] = &args[..] => {
                port.parse().ok()
            }
            _ => None,
        }
    };
    wait_for("one master", || {
        let first = named(&sentinels[0])?;
        sentinels
            .iter()
            .all(|port| named(port) == Some(first))
            .then_some(first)
    })
}

fn subscribed(port: u16) -> Client {
    let mut client = Client::connect(port).unwrap();
    client.query(&["SUBSCRIBE", "+switch-master"]).unwrap();
    client
}

/// Reads up to the switch away from this port. A stalled machine may cause others before it.
fn await_switch(listener: &mut Client, old: u16) {
    loop {
        let message = format!("{:?}", listener.reply().unwrap());
        assert!(message.contains("\"mymaster 127.0.0.1 "), "{message}");
        if message.contains(&format!("mymaster 127.0.0.1 {old} 127.0.0.1 ")) {
            return;
        }
    }
}

/// Three nodes and their Sentinel ports.
fn cluster(dir: &TempDir, more: impl Fn(u16) -> String) -> (Vec<Node>, Vec<u16>) {
    let first = free_port(3);
    let beside = |port| first + port % 10;
    let arguments = |port| {
        vec![
            format!("--sentinel-listen=127.0.0.1:{}", beside(port)),
            more(port),
        ]
    };
    let nodes = cluster_of(dir, 3, 3, arguments, &[]);

    let sentinels = nodes.iter().map(|node| beside(node.port)).collect();
    (nodes, sentinels)
}

fn place_of_master(nodes: &[Node], sentinels: &[u16]) -> usize {
    let port = master(sentinels);
    nodes
        .iter()
        .position(|node| node.redis_port() == port)
        .unwrap()
}

#[test]
#[ignore = "takes long"]
fn a_master_that_freezes_dies_or_is_drained_is_replaced() {
    let (dir, port) = (TempDir::new(), free_port_in(4, 2));
    let up = Up::launch(&dir, port, 4, &["--sentinel", "--router-port", "0"]);
    let mut sentinels: Vec<_> = (port + 251..=port + 254).collect();
    assert!(up.said().contains(&format!("127.0.0.1:{}", sentinels[0])));
    let said = |args: &[&str]| format!("{:?}", ask(port + 251, args).unwrap());
    assert!(said(&["SET", "a", "1"]).contains(&format!("connect to 127.0.0.1:{}", port + 151)));
    assert!(said(&["SENTINEL", "master", "other"]).contains("No such master"));
    assert!(said(&["SENTINEL"]).contains("ERR SENTINEL takes"));
    assert!(said(&["ROLE"]).contains("sentinel") && said(&["HELLO", "2"]).contains("sentinel"));
    wait_for("all Sentinels", || {
        said(&["INFO"]).contains("sentinels=4").then_some(())
    });

    for trouble in ["-STOP", "drain", "-KILL"] {
        let old = master(&sentinels);
        assert_eq!(eventually(old, &["SET", "a", trouble]), ok());
        sentinels.retain(|port| *port != old + 100);
        let mut listener = subscribed(sentinels[0]);
        // No client can send others to an address of its choice.
        for port in [old, sentinels[0] - 100] {
            assert_eq!(
                ask(port, &["PUBLISH", "+switch-master", "forged"]).unwrap(),
                Reply::Integer(0)
            );
            ask(
                port,
                &["PUBLISH", "__kvorum__:sentinel", "1 0 forged 1 forged 1"],
            )
            .unwrap();
        }
        let number = old - 150 - port;
        let pid = up.status(number).unwrap().pid;
        if trouble == "drain" {
            let cluster = format!("--cluster=127.0.0.1:{}", old + 50);

            succeeds(&["ctl", "nodes", "drain", &number.to_string(), &cluster]);
        } else {
            signal(trouble, pid);
        }
        await_switch(&mut listener, old);
        assert_eq!(eventually(master(&sentinels), &["GET", "a"]), bulk(trouble));
        if trouble == "-STOP" {
            signal("-CONT", pid);
            sentinels.push(old + 100);
        }
    }
}

fn relayed_cluster(dir: &TempDir, network: &Network) -> (Vec<Node>, Vec<u16>) {
    cluster(dir, |port| {
        format!(
            "--advertise-peer=127.0.0.1:{}",
            network.relay_to(port + 100)
        )
    })
}

#[test]
fn a_node_that_loses_its_peers_one_by_one_closes_its_port_without_a_switch() {
    let (dir, network) = (TempDir::new(), Network::default());
    let (nodes, sentinels) = relayed_cluster(&dir, &network);
    let old = place_of_master(&nodes, &sentinels);
    let [lonely, third] = others(old);
    let mut listener = subscribed(sentinels[lonely]);
    for peer in [old, third] {
        network.cut(id(lonely), id(peer));
        network.cut(id(peer), id(lonely));
        std::thread::sleep(std::time::Duration::from_millis(200));
    }
    assert_eq!(
        listener.reply().unwrap_err().kind(),
        std::io::ErrorKind::UnexpectedEof
    );
    assert!(ask(sentinels[lonely], &WHERE).is_err());
    network.heal();
    assert_eq!(
        eventually_idempotent(master(&sentinels), &["SET", "a", "1"]),
        ok()
    );
}

#[test]
fn a_user_with_few_channels_hears_of_a_failover() {
    let dir = TempDir::new();
    let (mut nodes, sentinels) = cluster(&dir, |_| "--sentinel".to_owned());
    let old = place_of_master(&nodes, &sentinels);
    let at = others(old)[0];
    let [mut admin, mut user] =
        [nodes[at].redis_port(), sentinels[at]].map(|port| Client::connect(port).unwrap());
    let rules = "on >pw &shop:* +@pubsub +sentinel|get-master-addr-by-name +sentinel|sentinels \
        -sentinel|myid";
    assert_eq!(say(&mut admin, &format!("ACL SETUSER shop {rules}")), ok());
    assert!(shown(say(&mut admin, "ACL SETUSER shop +sentinel|typo")).contains("Unknown command"));
    assert_eq!(say(&mut user, "AUTH shop pw"), ok());
    assert!(shown(user.query(&WHERE).unwrap()).starts_with("127.0.0.1"));
    assert!(shown(say(&mut user, "SENTINEL MYID")).starts_with("NOPERM"));
    assert_eq!(
        shown(say(&mut user, "SUBSCRIBE +switch-master")),
        "subscribe +switch-master 1"
    );
    // The subscription outlives a change of the user, and is allowed only at a Sentinel port.
    assert_eq!(say(&mut admin, "ACL SETUSER shop +get"), ok());
    assert_eq!(say(&mut admin, "AUTH shop pw"), ok());
    assert!(shown(say(&mut admin, "SUBSCRIBE +switch-master")).starts_with("NOPERM"));
    nodes[old].kill();
    await_switch(&mut user, nodes[old].redis_port());
}

#[test]
fn a_master_that_is_cut_off_sends_its_clients_away() {
    let (dir, network) = (TempDir::new(), Network::default());
    let (nodes, sentinels) = relayed_cluster(&dir, &network);
    let old = place_of_master(&nodes, &sentinels);
    let mut client = subscribed(nodes[old].redis_port());
    let mut listener = subscribed(sentinels[others(old)[0]]);
    for other in others(old) {
        network.cut(id(old), id(other));
        network.cut(id(other), id(old));
    }
    await_switch(&mut listener, nodes[old].redis_port());
    assert_eq!(
        client.reply().unwrap_err().kind(),
        std::io::ErrorKind::UnexpectedEof
    );
    assert!(ask(sentinels[old], &WHERE).is_err());
    assert!(format!("{:?}", ask(nodes[old].redis_port(), &["ROLE"])).contains("slave"));
    network.heal();
    assert_eq!(
        eventually_idempotent(master(&sentinels), &["SET", "a", "1"]),
        ok()
    );
}

#[test]
fn settings_that_cannot_work_are_refused() {
    let dir = TempDir::new();
    let said = |flag| {
        refused(&[
            "node",
            "--dir",
            dir.path().to_str().unwrap(),
            "--sentinel",
            flag,
        ])
    };
    assert!(said("--redis-listen=off").contains("remove --redis-listen off"));
    assert!(said("--sentinel-name=a b").contains("letters, digits"));
    assert!(said("--sentinel-listen=127.0.0.1:7001").contains("used twice"));
}

/// redis-py leaves it to the program to wait for a failover, as with Redis.
const PYTHON: &str = "
import redis, time
client.set('by', 'python')
input('kill\\n')
for _ in range(300):
    try:
        assert client.get('by') == b'python' and client.set('by', 'none')
        print('done')
        break
    except redis.ConnectionError:
        time.sleep(0.1)
";
const JS: &str = "
client.on('error', () => {});
client.set('by', 'js').then(() => console.log('kill'));
process.stdin.once('data', async () => {
  if (await client.get('by') === 'js' && await client.set('by', 'none')) console.log('done');
  process.exit();
});
";

#[test]
#[ignore = "needs Python and Node.js"]
fn clients_continue_after_their_node_is_killed() {
    let check = |language: &str, program: &mut Command, rest: &str| {
        let dir = TempDir::new();
        let (mut nodes, sentinels) = cluster(&dir, |_| "--password=PASSWORD".to_owned());
        assert!(format!("{:?}", ask(sentinels[0], &WHERE)).contains("NOAUTH"));
        let mut blocks = include_str!("../../../../../docs/use/availability.md").split("```");
        let mut code = blocks
            .find_map(|block| block.strip_prefix(language))
            .unwrap()
            .to_owned();
        for (number, port) in (1..).zip(&sentinels) {
            code = code.replace(
                &format!("\"db{number}\", 7251"),
                &format!("\"127.0.0.1\", {port}"),
            );
        }
        let old = place_of_master(&nodes, &sentinels);
        converse(program.arg(code + rest), |line| {
            (line == "kill").then(|| {
                nodes[old].kill();
                "killed"
            })
        });
    };
    check("python", python_alone().arg("-uc"), PYTHON);
    check("js", node_js_alone().arg("-e"), JS);
}
