//! CLIENT TRACKING at all ports, and the caches of client libraries through a failover and a move.

use std::process::Command;

use crate::clients::libraries::{converse, node_js_with, python, with_script};
use crate::differential::start_redis;
use crate::requests::one_view::{cluster, say};
use crate::support::nodes::{Node, cluster_of, primary, wait_for_newest_level};
use crate::support::process::{TempDir, free_port, wait_for};
use crate::support::resp::{Client, Reply, ok, request};
use crate::topology::bundles::bring_together;
use crate::topology::moves::{orders, wait_until_settled};

/// In each scene a tracking client sends the lines with `>`, and another client those with `!`. The other
/// lines are all that the tracking client gets. A later invalidation shows that no earlier one is on its way,
/// since all keys have one slot. `@` makes them those of this run alone.
const SCENES: &[&str] = &[
    "> CLIENT TRACKING on; GET @a; HGET @h f; GET @z | OK | nil | nil | nil
     ! SET @a 1 | invalidate @a | ! SET @a 2; SET @other 1; HSET @h f v | invalidate @h
     ! DEL @z; SET @z 1 | invalidate @z",
    "> CLIENT TRACKING on; GET @a | OK | nil | > SET @a 1 | OK | invalidate @a
     > GET @a; GET @z | 1 | nil | ! SET @z 1 | invalidate @z
     > INCR @a; GET @a | 2 | invalidate @a | 2",
    "> CLIENT TRACKING on NOLOOP; MGET @a @z | OK | nil nil | > SET @a 1; INCR @a | OK | 2
     ! SET @z 1 | invalidate @z",
    "> CLIENT TRACKING on OPTIN; GET @a; CLIENT CACHING yes; MULTI; PTTL @b; GET @c; EXEC; GET @d
     OK | nil | OK | OK | QUEUED | QUEUED | -2 nil | nil
     ! MSET @a 1 @d 1 @b 1 @c 1 | invalidate @b | invalidate @c",
    "> CLIENT TRACKING on OPTOUT; CLIENT CACHING no; GET @a; GET @z | OK | OK | nil | nil
     ! MSET @a 1 @z 1 | invalidate @z",
    "> CLIENT TRACKING on BCAST PREFIX @p | OK | ! MSET @p2 1 @q 1 @p1 1 | invalidate @p1 @p2
     > DEL @p1 | 1 | invalidate @p1 | ! SET @p3 1 PX 300 | invalidate @p3 | invalidate @p3",
    "> CLIENT TRACKING on BCAST NOLOOP PREFIX @; SET @a 1 | OK | OK | ! SET @z 1 | invalidate @z",
    "> CLIENT TRACKING on; EVAL_RO return(redis.call('GET',KEYS[1])) 1 @a | OK | nil
     ! EVAL redis.call('SET',ARGV[1],1) 1 @other @a | invalidate @a",
    "> CLIENT TRACKING on; GET @a; CLIENT TRACKING off | OK | nil | OK | ! SET @a 1 | > GET @a | 1",
    "> CLIENT TRACKING on; GET @a | OK | nil | ! FLUSHALL | invalidate nil",
];

/// Scenes that go otherwise in Redis.
const OF_KVORUM: &[&str] = &["> AUTH few secret; CLIENT TRACKING on BCAST | OK | OK
     ! SET @closed 1; SET @open 1 | invalidate @open"];

const OVER_SHARDS: &str = "> CLIENT TRACKING on; MGET {a}@ {c}@ | OK | nil nil
    ! MSET @ 1 {a}@ 1 | invalidate {a}@ | ! RENAME @ {c}@ | invalidate {c}@";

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

/// `None` if a feed has broken, the client was sent elsewhere, or an invalidation has stopped waiting for a
/// late reply. A stalled machine causes all three.
fn play(scene: &str, [port, other]: [u16; 2]) -> Option<()> {
    let (mut client, mut other) = (
        Client::connect(port).unwrap(),
        Client::connect(other).unwrap(),
    );
    say(&mut client, "HELLO 3");
    // Only a broken feed or a flush makes this client hear anything.
    let mut witness = Client::connect(port).unwrap();
    say(&mut witness, "HELLO 3");
    say(&mut witness, "CLIENT TRACKING on BCAST PREFIX unused:");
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
            let got = shown(
                client
                    .reply()
                    .unwrap_or_else(|_| panic!("no {line} at {port} in {scene}")),
            );
            let is_ahead = got.starts_with("invalidate")
                && !line.starts_with("invalidate")
                && (scene.replace('@', &own)).contains(&format!("{line} | {got}"));
            if got != line
                && (got.starts_with("MOVED")
                    || is_ahead
                    || got.starts_with("invalidate") && witness.reply().is_ok())
            {
                return None;
            }
            assert_eq!(got, line, "at {port} in {scene}");
        }
    }
    Some(())
}

#[test]
fn clients_hear_of_changes_at_nodes_routers_and_cluster_ports() {
    let dir = TempDir::new();
    let (nodes, _routers, ports) = cluster(&dir);
    assert_eq!(
        say(
            &mut Client::connect(ports[2]).unwrap(),
            "ACL SETUSER few on >secret +@all ~*open"
        ),
        ok()
    );
    for scene in SCENES.iter().chain(OF_KVORUM) {
        wait_for(scene, || {
            play(scene, [nodes[primary(&nodes)].port, ports[0]])
        });
    }
    for scene in SCENES.iter().chain(OF_KVORUM).chain([&OVER_SHARDS]) {
        for port in &ports {
            wait_for(scene, || play(scene, [*port, ports[3]]));
        }
    }
}

#[test]
#[ignore = "needs redis-server"]
fn redis_plays_the_scenes_and_takes_the_options_alike() {
    let (dir, port) = (TempDir::new(), free_port(1));
    let _redis = start_redis(&dir, port, &[]);
    wait_for("Redis", || Client::connect(port).ok());
    for scene in SCENES.iter().chain([&OVER_SHARDS]) {
        assert_eq!(play(scene, [port; 2]), Some(()));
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
    let dir = TempDir::new();
    let (_nodes, _routers, ports) = cluster(&dir);
    for port in ports {
        let [mut listener, mut reader, mut writer] =
            [port; 3].map(|port| Client::connect(port).unwrap());
        let id = shown(say(&mut listener, "CLIENT ID"));
        say(&mut listener, "SUBSCRIBE __redis__:invalidate");
        assert_eq!(
            say(&mut reader, &format!("CLIENT TRACKING on REDIRECT {id}")),
            ok()
        );
        assert_eq!(shown(say(&mut reader, "CLIENT GETREDIR")), id);
        wait_for("the key's name", || {
            say(&mut reader, "GET key");
            say(&mut writer, "INCR key");
            (shown(listener.reply().unwrap()) == "message __redis__:invalidate key").then_some(())
        });
        drop(listener);
        wait_for("the flag", || {
            shown(say(&mut reader, "CLIENT TRACKINGINFO"))
                .contains("broken_redirect")
                .then_some(())
        });
    }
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

#[test]
fn a_woken_client_gets_its_reply_before_the_invalidation_of_its_own_write() {
    let dir = TempDir::new();
    let (_nodes, _routers, ports) = cluster(&dir);
    let (mut other, mut numbers) = (Client::connect(ports[3]).unwrap(), 0..);
    for (port, source) in ports
        .iter()
        .flat_map(|port| [(*port, "{a}from"), (*port, "{b}from")])
    {
        let mut is_in_order = || {
            let (mut client, target) = (
                tracking_client(port),
                format!("{{a}}{}", numbers.next().unwrap()),
            );
            say(&mut client, &format!("LLEN {target}"));
            client
                .send(&["BLMOVE", source, &target, "LEFT", "LEFT", "0"])
                .unwrap();
            wait_for("the wait", || {
                shown(say(&mut other, "CLIENT LIST"))
                    .contains("flags=b")
                    .then_some(())
            });
            say(&mut other, &format!("LPUSH {source} job"));
            [(); 2].map(|()| shown(client.reply().unwrap()))
                == ["job", &format!("invalidate {target}")]
        };
        // On a stalled machine the invalidation does not wait.
        wait_for("three in a row", || {
            (0..3).all(|_| is_in_order()).then_some(())
        });
    }
}

/// The script fills its cache and says "cached". After the answer it changes the keys through another
/// client, and waits until it reads the new values.
fn cache_stays_fresh(mut script: Command) {
    let dir = TempDir::new();
    let mut nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
    wait_for_newest_level(&nodes);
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
