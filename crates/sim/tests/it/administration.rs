//! CLIENT PAUSE, MONITOR, ACL LOG and CONFIG RESETSTAT at a one-Redis port cover all nodes and routers.

use kvorum_sim::cluster::host::End;
use kvorum_sim::cluster::options::Options;
use kvorum_sim::cluster::reply::Reply;
use kvorum_sim::cluster::scale::{Port, Ring, Session};
use kvorum_sim::on_seeds;
use kvorum_sim::world::ms;

fn options(seed: u64) -> Options {
    Options {
        is_exact: false,
        has_slow_steps: false,
        ..Options::draw(seed).about_ports()
    }
}

/// Connects to every one-Redis port, and to the cluster port of the node that leads the shard of `{b}`.
fn everywhere(ring: &Ring) -> Vec<Session> {
    let ports = ring.ports().into_iter().chain([Port::Cluster(1)]);
    ports.map(|port| ring.connect_at(port)).collect()
}

#[test]
fn no_write_takes_effect_between_the_replies_of_pause_and_unpause() {
    const WRITES: usize = 20;
    on_seeds(10, |seed| {
        Ring::run(options(seed), async |ring| {
            for port in ring.ports() {
                let (operator, writers) = (ring.connect_at(port), everywhere(ring));
                assert_eq!(operator.say("SET {b} 0").await, "OK");
                // These writes are under way when the pause begins.
                ring.host(2).hang_disk(ring.cluster.world.now() + ms(100));
                ring.host(3).hang_disk(ring.cluster.world.now() + ms(100));
                writers
                    .iter()
                    .for_each(|writer| writer.tell(&["INCR {b}"; WRITES]));
                ring.sent_within(20).await;
                assert_eq!(operator.say("CLIENT PAUSE 60000 WRITE").await, "OK");
                let before = operator.say("GET {b}").await;
                writers.iter().for_each(|writer| writer.tell(&["INCR {b}"]));
                ring.sent_within(1_000).await;
                assert_eq!(operator.say("GET {b}").await, before, "{port:?}");
                assert_eq!(ring.connect(2).say("CLIENT UNPAUSE").await, "OK");
                ring.sent_within(500).await;
                let all = (WRITES + 1) * writers.len();
                assert_eq!(operator.say("GET {b}").await, all.to_string(), "{port:?}");
            }
        });
    });
}

#[test]
fn a_router_that_starts_during_a_pause_joins_it_and_a_cluster_client_pauses_only_its_node() {
    Ring::run(options(1), async |ring| {
        let (operator, router) = (ring.connect(1), &ring.cluster.routers()[0]);
        router.end();
        assert_eq!(operator.say("CLIENT PAUSE 3000 WRITE").await, "OK");
        router.start();
        ring.sent_within(500).await;
        ring.connect_router().tell(&["SET k 1"]);
        ring.sent_within(2_000).await;
        assert_eq!(operator.say("GET k").await, "nil");
        ring.sent_within(1_000).await;
        assert_eq!(operator.say("GET k").await, "1");

        let node = ring.connect_at(Port::Cluster(2));
        assert_eq!(node.say("CLIENT PAUSE 60000 WRITE").await, "OK");
        assert_eq!(operator.say("INCR k").await, "2");
    });
}

/// Returns what a new client at this port has got for a command after so long.
async fn reply_within(ring: &Ring, port: Port, line: &str, milliseconds: u64) -> String {
    let client = ring.connect_at(port);
    client.tell(&[line]);
    ring.sent_within(milliseconds).await;
    Reply::Array(client.received().await).args()
}

#[test]
fn a_short_pause_is_answered_only_after_the_earlier_writes() {
    Ring::run(options(1), async |ring| {
        (1..=3).for_each(|node| (ring.host(node)).hang_disk(ring.cluster.world.now() + ms(400)));
        assert_eq!(reply_within(ring, Port::Redis(2), "SET k 1", 20).await, "");
        let operator = ring.connect(1);
        operator.tell(&["CLIENT PAUSE 50 WRITE"]);
        ring.sent_within(300).await;
        assert_eq!(operator.received().await, []);
        assert_eq!(operator.say("GET k").await.split(' ').next(), Some("OK"));
    });
}

#[test]
fn pause_and_unpause_name_a_silent_node_or_router() {
    for port in [Port::Redis(1), Port::Router(0)] {
        Ring::run(options(1), async |ring| {
            let (node, router) = (ring.host(3), &ring.cluster.routers()[1]);
            let lines = ["CLIENT PAUSE 600000 WRITE", "CLIENT UNPAUSE"];
            let expect = async |name: &str| {
                for line in lines {
                    let reply = reply_within(ring, port, line, 7_000).await;
                    let is_named = reply.starts_with("UNKNOWN") && reply.contains(name);
                    assert!(is_named, "{line} at {port:?}: {reply}");
                }
            };
            node.pause();
            expect("except perhaps those of the node at ").await;
            // The old pause still waits in the node's socket, and must not come back.
            let assert_unpaused = async || {
                ring.sent_within(3_000).await;
                for port in ring.ports() {
                    assert_eq!(reply_within(ring, port, "SET b 1", 3_000).await, "OK");
                }
            };
            node.resume();
            assert_unpaused().await;
            router.pause();
            expect("except perhaps those of the router at ").await;
            ring.sent_within(20_000).await;
            assert_eq!(reply_within(ring, port, lines[1], 3_000).await, "OK");
            router.resume();
            assert_unpaused().await;
            // This node is alive, although the command cannot reach it.
            node.block_port(true);
            ring.break_connections(3);
            expect("except perhaps those of node 3").await;
            // Now the command's own process may be the one that is cut off.
            for other in 1..=2 {
                ring.host(other).block_port(true);
                ring.break_connections(other);
            }
            expect("except perhaps those of the node at ").await;
            (1..=3).for_each(|node| ring.host(node).block_port(false));
            for line in lines {
                assert_eq!(reply_within(ring, port, line, 3_000).await, "OK");
            }
        });
    }
}

#[test]
fn a_node_that_is_down_does_not_prevent_a_pause_and_joins_it_when_it_starts() {
    for port in [Port::Redis(1), Port::Router(0)] {
        Ring::run(options(1), async |ring| {
            ring.host(3).end(End::Killed);
            let operator = ring.connect_at(port);
            assert_eq!(operator.say("CLIENT PAUSE 60000 WRITE").await, "OK");
            ring.host(3).start();
            ring.sent_within(100).await;
            let reply = reply_within(ring, Port::Redis(3), "SET k 1", 5_000).await;
            assert_eq!([reply, operator.say("GET k").await], ["", "nil"]);
            assert_eq!(operator.say("CLIENT UNPAUSE").await, "OK");
            ring.sent_within(500).await;
            assert_eq!(operator.say("GET k").await, "1");
        });
    }
}

#[test]
fn a_node_that_was_cut_off_learns_of_a_pause_and_of_its_end() {
    Ring::run(options(1), async |ring| {
        let connect = |is_connected: bool| {
            for (from, to) in [(3, 1), (3, 2), (1, 3), (2, 3)] {
                ring.enable(from, to, is_connected);
            }
            ring.host(3).block_port(!is_connected);
            ring.break_connections(3);
        };
        for (line, expected) in [("CLIENT PAUSE 60000 WRITE", ""), ("CLIENT UNPAUSE", "OK")] {
            connect(false);
            assert_eq!(ring.connect(1).say(line).await, "OK");
            connect(true);
            ring.sent_within(1_000).await;
            let reply = reply_within(ring, Port::Redis(3), "SET k 1", 3_000).await;
            assert_eq!(reply, expected, "after {line}");
        }
    });
}

/// Returns the commands that a monitor has got, without their times and addresses, in sorted order.
async fn commands_seen(monitor: &Session) -> Vec<String> {
    let lines = monitor.received().await;
    let lines = lines.iter().map(Reply::args);
    let mut commands =
        Vec::from_iter(lines.filter_map(|line| Some(line.split_once("] ")?.1.replace('"', ""))));
    commands.sort();
    commands
}

#[test]
fn a_monitor_gets_each_command_of_every_client_and_script_once() {
    on_seeds(4, |seed| {
        Ring::run(options(seed), async |ring| {
            let (clients, mut monitors) = (everywhere(ring), Vec::new());
            for port in ring.ports() {
                monitors.push(ring.connect_at(port));
                assert_eq!(monitors[monitors.len() - 1].say("MONITOR").await, "OK");
                // The second round comes after the first lease has ended.
                for wait_ms in [0, 7_000] {
                    ring.sent_within(wait_ms).await;
                    let mut expected = Vec::new();
                    for (number, client) in clients.iter().enumerate() {
                        let lines = [
                            format!("SET {{b}}{number} 1"),
                            format!("EVAL return(redis.call('GET',KEYS[1])) 1 {{b}}{number}"),
                        ];
                        assert_eq!(client.say(&lines[0]).await, "OK");
                        assert_eq!(client.say(&lines[1]).await, "1");
                        expected.extend(lines.into_iter().chain([format!("GET {{b}}{number}")]));
                    }
                    expected.sort();
                    ring.sent_within(100).await;
                    for monitor in &monitors {
                        assert_eq!(commands_seen(monitor).await, expected, "{port:?}");
                    }
                }
            }
        });
    });
}

#[test]
fn acl_log_lists_and_resets_the_denials_of_all_processes() {
    Ring::run(options(1), async |ring| {
        let clients = everywhere(ring);
        for port in ring.ports() {
            for (number, client) in clients.iter().enumerate() {
                assert!(
                    client
                        .say(&format!("AUTH user{number} x"))
                        .await
                        .starts_with("WRONGPASS")
                );
            }
            let operator = ring.connect_at(port);
            let log = operator.say("ACL LOG").await;
            for number in 0..clients.len() {
                assert_eq!(
                    log.matches(&format!("username user{number} ")).count(),
                    1,
                    "{log}"
                );
            }
            assert_eq!(
                operator.say("ACL LOG 2").await.matches("username").count(),
                2
            );
            assert_eq!(operator.say("ACL LOG RESET").await, "OK");
            assert_eq!(ring.connect(1).say("ACL LOG").await, "");
        }
    });
}

#[test]
fn resetstat_resets_the_counters_of_all_processes() {
    Ring::run(options(1), async |ring| {
        let clients = Vec::from_iter(ring.ports().into_iter().map(|port| ring.connect_at(port)));
        for operator in &clients {
            for (client, key) in clients.iter().zip(["a", "b", "c"].iter().cycle()) {
                assert_eq!(client.say(&format!("STRLEN {key}")).await, "0");
            }
            assert_eq!(operator.say("CONFIG RESETSTAT").await, "OK");
            ring.sent_within(100).await;
            assert_eq!(operator.say("GET a").await, "nil");
            for client in &clients {
                let info = client.say("INFO stats commandstats").await;
                assert!(
                    info.contains("keyspace_misses:1\r") && !info.contains("strlen"),
                    "{info}"
                );
            }
        }
    });
}

#[test]
fn info_counts_the_keys_with_a_ttl_in_each_database() {
    Ring::run(options(1), async |ring| {
        let writes =
            "MSET a 1 b 1 c 1; EXPIRE a 99; SELECT 2; MSET a 1 b 1 c 1; EXPIRE b 99; EXPIRE c 99";
        ring.connect(1)
            .ask(&Vec::from_iter(writes.split("; ")))
            .await;
        // A key's TTL is counted again once the key has returned to its shard.
        ring.sent_within(500).await;
        for port in [Port::Redis(1), Port::Redis(2), Port::Router(0)] {
            let info = ring.connect_at(port).say("INFO keyspace").await;
            assert!(info.contains("db0:keys=3,expires=1,"), "{info}");
            assert!(info.contains("db2:keys=3,expires=2,"), "{info}");
        }
    });
}
