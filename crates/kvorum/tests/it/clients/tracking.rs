//! CLIENT TRACKING at all ports, and the caches of client libraries through a failover and a move.
//!
//! On a stalled machine an invalidation may also come early. So the simulator tests the exact order.

#[path = "../../../../sim/tests/it/tracking_scenes.rs"]
mod scenes;

use std::process::Command;

use crate::clients::libraries::{converse, node_js_with, python, with_script};
use crate::differential::start_redis;
use crate::requests::one_view::{cluster, say};
use crate::support::nodes::{Node, cluster_of, primary};
use crate::support::process::{TempDir, free_port, wait_for};
use crate::support::resp::{Client, Reply, ok, request};
use crate::support::shared::{SharedCluster, on_shared_cluster};
use crate::topology::bundles::bring_together;
use crate::topology::moves::{orders, wait_until_settled};

const OPTIONS: &str = "TRACKING on PREFIX a; TRACKING on BCAST OPTIN; TRACKING on OPTIN OPTOUT;
    TRACKING on REDIRECT 99999999; TRACKING on REDIRECT x; TRACKING on BCAST PREFIX ab PREFIX a;
    TRACKING on BCAST PREFIX zz PREFIX yy NOLOOP; TRACKING on BCAST PREFIX z; TRACKING on; TRACKINGINFO;
    CACHING no; TRACKING off; TRACKING on OPTIN; TRACKING on OPTOUT; CACHING maybe; CACHING yes;
    TRACKINGINFO; GETREDIR; TRACKING off; GETREDIR";

pub(crate) fn shown(reply: Reply) -> String {
    match reply {
        Reply::Simple(text) | Reply::Error(text) | Reply::Bulk(Some(text)) => text,
        Reply::Integer(number) => number.to_string(),
        Reply::Bulk(None) => "nil".to_owned(),
        Reply::List(all) => Vec::from_iter(all.into_iter().map(shown)).join(" "),
    }
}

fn play(scene: &str, port: u16) {
    let [mut client, mut other] = [port; 2].map(|port| Client::connect(port).unwrap());
    say(&mut client, "HELLO 3");
    let own = format!("{{b}}{}:", shown(say(&mut other, "CLIENT ID")));
    for line in scene.replace('@', &own).split(['|', '\n']).map(str::trim) {
        if let Some(commands) = line.strip_prefix("> ") {
            let requests = commands
                .split("; ")
                .flat_map(|line| request(&Vec::from_iter(line.split(' '))));
            client.send_bytes(&Vec::from_iter(requests)).unwrap();
        } else if let Some(commands) = line.strip_prefix("! ") {
            commands.split("; ").for_each(|line| {
                assert!(!matches!(say(&mut other, line), Reply::Error(_)), "{line}");
            });
        } else {
            assert_eq!(
                client.reply().map(shown).ok().as_deref(),
                Some(line),
                "{scene}"
            );
        }
    }
}

#[test]
fn a_change_invalidates_a_read_at_every_port() {
    on_shared_cluster(|SharedCluster { ports, .. }| {
        let mut other = Client::connect(ports[3]).unwrap();
        for &port in ports {
            let (mut client, key) = (tracking_client(port), format!("key{port}"));
            let invalidation = format!("invalidate {key}");
            // A broken feed may invalidate the key ahead of the reply as well.
            let mut reply = shown(say(&mut client, &format!("GET {key}")));
            while reply == invalidation {
                reply = shown(client.reply().unwrap());
            }
            assert_eq!(reply, "nil");
            assert_eq!(say(&mut other, &format!("SET {key} 1")), ok());
            assert_eq!(shown(client.reply().unwrap()), invalidation);
        }
    });
}

#[test]
#[ignore = "needs redis-server"]
fn redis_plays_the_scenes_and_takes_the_options_alike() {
    let (dir, port) = (TempDir::new(), free_port(1));
    let _redis = start_redis(&dir, port, &[]);
    wait_for("Redis", || Client::connect(port).ok());
    for scene in scenes::SCENES.iter().chain([&scenes::OVER_SHARDS]) {
        play(scene, port);
    }
    let (_nodes, _routers, ports) = cluster(&dir);
    let [ours, theirs] = [ports[2], port].map(|port| {
        let mut client = Client::connect(port).unwrap();
        Vec::from_iter(
            OPTIONS
                .split(';')
                .map(|line| say(&mut client, &format!("CLIENT {}", line.trim()))),
        )
    });
    assert_eq!(ours, theirs);
}

#[test]
fn a_subscriber_of_version_2_gets_redirected_invalidations() {
    on_shared_cluster(|SharedCluster { ports, .. }| {
        for &port in ports {
            let [mut listener, mut reader, mut writer] =
                [port; 3].map(|port| Client::connect(port).unwrap());
            let id = shown(say(&mut listener, "CLIENT ID"));
            say(&mut listener, "SUBSCRIBE __redis__:invalidate");
            assert_eq!(
                say(&mut reader, &format!("CLIENT TRACKING on REDIRECT {id}")),
                ok()
            );
            assert_eq!(shown(say(&mut reader, "CLIENT GETREDIR")), id);
            let key = format!("key{port}");
            say(&mut reader, &format!("GET {key}"));
            say(&mut writer, &format!("INCR {key}"));
            assert_eq!(
                shown(listener.reply().unwrap()),
                format!("message __redis__:invalidate {key}")
            );
            drop(listener);
            wait_for("the flag", || {
                shown(say(&mut reader, "CLIENT TRACKINGINFO"))
                    .contains("broken_redirect")
                    .then_some(())
            });
        }
    });
}

#[test]
fn a_redirect_that_may_not_read_a_key_gets_a_null() {
    let dir = TempDir::new();
    let (_nodes, _routers, ports) = cluster(&dir);
    let [mut listener, mut reader] = [ports[0]; 2].map(|port| Client::connect(port).unwrap());
    assert_eq!(
        say(&mut reader, "ACL SETUSER hearer on >secret &* +@all"),
        ok()
    );
    wait_for("the user", || {
        (say(&mut listener, "AUTH hearer secret") == ok()).then_some(())
    });
    let id = shown(say(&mut listener, "CLIENT ID"));
    say(&mut listener, "SUBSCRIBE __redis__:invalidate");
    for line in [
        &format!("CLIENT TRACKING on REDIRECT {id}"),
        "GET key",
        "INCR key",
    ] {
        say(&mut reader, line);
    }
    let heard = shown(listener.reply().unwrap());
    assert!(
        heard.starts_with("message __redis__:invalidate") && !heard.contains("key"),
        "{heard}"
    );
}

fn tracking_client(port: u16) -> Client {
    let mut client = Client::connect(port).unwrap();
    say(&mut client, "HELLO 3");
    assert_eq!(say(&mut client, "CLIENT TRACKING on"), ok());
    client
}

#[test]
#[ignore = "takes long"]
fn bundles_moves_failovers_and_restarts_invalidate_keys_by_name() {
    let dir = TempDir::new();
    let (mut nodes, _routers, ports) = cluster(&dir);
    let victim = primary(&nodes);
    for event in ["bundle", "move", "failover", "restart"] {
        // Only a router's connections outlive the restart of all nodes.
        let other = match event {
            "restart" => ports[1],
            _ => nodes[(victim + 1) % 3].redis_port(),
        };
        let mut clients = [ports[0], other].map(tracking_client);
        for client in &mut clients {
            assert_eq!(shown(say(client, "MGET a b c")), "nil nil nil");
        }
        match event {
            "bundle" => bring_together(&nodes),
            "move" => {
                orders(&nodes, &["shards", "move", "0-3000", "2"]);
                wait_until_settled(&nodes);
            }
            "failover" => nodes[victim].kill(),
            _ => {
                nodes.iter_mut().for_each(Node::kill);
                nodes.iter_mut().for_each(Node::restart);
            }
        }
        for client in &mut clients {
            let mut told = [(); 3].map(|()| shown(client.reply().unwrap()));
            told.sort();
            assert_eq!(
                told,
                ["invalidate a", "invalidate b", "invalidate c"],
                "{event}"
            );
        }
    }
}

/// The script fills its cache and says "cached". After the answer it changes the keys through another
/// client, and waits until it reads the new values.
fn cache_stays_fresh(mut script: Command) {
    let dir = TempDir::new();
    let mut nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
    let (victim, mut rounds) = (primary(&nodes), 0..);
    script.args([1, 2].map(|ahead| nodes[(victim + ahead) % 3].redis_port().to_string()));
    converse(&mut script, |line| {
        match rounds.next().filter(|_| line == "cached")? {
            0 => {}
            1 => nodes[victim].kill(),
            2 => nodes[victim].restart(),
            3 => drop(orders(&nodes, &["shards", "move", "0-3000", "2"])),
            4 => wait_until_settled(&nodes),
            _ => return Some("enough"),
        }
        Some("again")
    });
}

#[test]
#[ignore = "needs Python"]
fn the_cache_of_redis_py_stays_fresh_through_a_failover_and_a_move() {
    cache_stays_fresh(python("redis_py_cache.py"));
}

#[test]
#[ignore = "needs Node.js"]
fn the_cache_of_node_redis_stays_fresh_through_a_failover_and_a_move() {
    cache_stays_fresh(with_script(
        node_js_with(&["redis@6.4.0"]),
        "node_redis_cache.js",
    ));
}
