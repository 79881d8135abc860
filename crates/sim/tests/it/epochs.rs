//! The pipelines of all front ends share epochs at shard 1. Each rule has a scene that its bug spoils.

use kvorum_sim::bugs;
use kvorum_sim::cluster::host::End;
use kvorum_sim::cluster::options::Options;
use kvorum_sim::cluster::reply::Reply;
use kvorum_sim::cluster::scale::{Port, Ring, Session};
use kvorum_sim::world::ms;

use crate::scenes::{ask, at_primary, counted, move_key, options, outcome, recover, stage, tell};

const COUNT: &str = "INCR a; INCR b; INCR c";
const MOVE: &str = "EVAL redis.call('INCR',KEYS[1])return(redis.call('INCR',KEYS[2])) 2";

fn epochs(ring: &Ring) -> u64 {
    counted(ring, |of| of.epochs)
}

/// A client whose front end has its links.
async fn client_at(ring: &Ring, port: Port) -> Session {
    let client = ring.connect_at(port);
    ring.sent_within(200).await;
    client
}

/// Keeps the next epoch waiting for shard 3, whose answers are lost, until the ask is repeated.
async fn hold_epoch(ring: &Ring, client: &Session, lines: &str) {
    ring.enable(3, 1, false);
    tell(ring, client, lines).await;
    ring.enable(3, 1, true);
}

#[test]
fn the_bursts_of_all_front_ends_share_one_loan_at_each_lender() {
    Ring::run(options(3), async |ring| {
        let mut clients = Vec::new();
        for port in ring.ports() {
            clients.push(client_at(ring, port).await);
        }
        clients[0].use_resp3().await;
        let first = ring.connect(1);
        hold_epoch(ring, &first, "MSET a 0 b 0 c 0 {a}text x").await;
        let lines =
            "INCR a; INCR b; MGET c no b a; SET c 1 EX -1; INCR {a}text; DEL no {b}no; INCR c";
        for client in &clients {
            tell(ring, client, lines).await;
        }
        for (count, client) in (1..).zip(&clients) {
            let expected = format!(
                "{count} {count} {} nil {count} {count} ERR invalid expire time in 'set' command \
                 ERR value is not an integer or out of range 0 {count}",
                count - 1
            );
            assert_eq!(outcome(ring, client).await, expected);
        }
        assert_eq!((epochs(ring), counted(ring, |of| of.loans)), (2, 4));
    });
}

#[test]
fn an_epoch_wakes_blocked_clients_at_its_home_and_its_lenders() {
    Ring::run(options(3), async |ring| {
        let (pusher, waiters) = (
            client_at(ring, Port::Redis(2)).await,
            [1, 2, 3].map(|at| ring.connect(at)),
        );
        for (waiter, key) in waiters.iter().zip(["a", "b", "c"]) {
            tell(ring, waiter, &format!("BLPOP {key} 0")).await;
        }
        assert_eq!(
            ask(&pusher, "RPUSH a 1; RPUSH b 2; RPUSH c 3").await,
            "1 1 1"
        );
        for (waiter, expected) in waiters.iter().zip(["a 1", "b 2", "c 3"]) {
            assert_eq!(outcome(ring, waiter).await, expected);
        }
        assert_eq!(epochs(ring), 1);
    });
}

#[test]
fn an_mset_with_one_wrong_piece_writes_nothing() {
    Ring::run(options(3), async |ring| {
        let client = client_at(ring, Port::Redis(2)).await;
        let reply = ask(&client, "MSET a 1 b 1 c").await;
        assert!(
            reply.starts_with("ERR wrong number of arguments"),
            "{reply}"
        );
        assert_eq!(ask(&client, "EXISTS a b c").await, "0");
    });
}

#[test]
fn all_shards_run_the_bursts_in_one_order() {
    stage(
        3,
        bugs::EPOCH_ORDER_DIFFERS,
        ["2 2 2", "1 2 2"],
        async |ring| {
            let one = client_at(ring, Port::Redis(2)).await;
            let (other, first) = (ring.connect_router(), client_at(ring, Port::Redis(1)).await);
            hold_epoch(ring, &first, COUNT).await;
            tell(ring, &one, "MSET a 1 b 1 c 1").await;
            tell(ring, &other, "MSET a 2 b 2 c 2").await;
            assert_eq!(outcome(ring, &other).await, "OK");
            ask(&other, "MGET a b c").await
        },
    );
}

#[test]
fn a_late_burst_waits_for_the_next_epoch() {
    stage(
        3,
        bugs::EPOCH_JOINED_LATE,
        ["2 2 2", "1 2 1"],
        async |ring| {
            let (first, late) = (client_at(ring, Port::Redis(1)).await, ring.connect_router());
            hold_epoch(ring, &first, COUNT).await;
            tell(ring, &late, COUNT).await;
            outcome(ring, &late).await;
            ask(&late, "MGET a b c").await
        },
    );
}

#[test]
fn a_burst_that_was_reported_as_not_run_leaves_its_epoch() {
    stage(
        3,
        bugs::EPOCH_KEEPS_REFUSED,
        ["1 1 1", "2 2 2"],
        async |ring| {
            let client = ring.connect_router();
            hold_epoch(ring, &client, COUNT).await;
            ring.break_connections(1);
            outcome(ring, &client).await;
            ask(&client, "MGET a b c").await
        },
    );
}

#[test]
fn a_new_primary_has_the_receipts_of_an_epoch() {
    stage(
        3,
        bugs::EPOCH_RECEIPTS_LATE,
        ["1 1 1", "2 2 2"],
        async |ring| {
            let client = ring.connect_router();
            ring.lose_answers(1);
            tell(ring, &client, COUNT).await;
            ring.sent_within(100).await;
            assert_eq!(epochs(ring), 1);
            ring.host(1).end(End::Killed);
            outcome(ring, &client).await
        },
    );
}

#[test]
fn an_epoch_runs_once_if_its_home_or_a_lender_dies_before_its_step() {
    for node in 1..=3 {
        Ring::run(options(3), async |ring| {
            let client = ring.connect_router();
            hold_epoch(ring, &client, COUNT).await;
            assert_eq!((epochs(ring), counted(ring, |of| of.loans)), (0, 2));
            ring.host(node).end(End::Killed);
            assert_eq!(outcome(ring, &client).await, "1 1 1", "node {node}");
            assert_eq!(ask(&client, "MGET a b c").await, "1 1 1", "node {node}");
        });
    }
}

/// In a ring of five, `b` lies in shard 2 and `d` in shard 4, which goes on with its replica on node 1.
#[test]
fn a_lender_gets_its_part_of_an_epoch_after_its_recovery() {
    Ring::run(options(5), async |ring| {
        let client = client_at(ring, Port::Redis(1)).await;
        ring.enable(2, 1, false);
        tell(ring, &client, "INCR f; INCR b; INCR d").await;
        ring.sent_within(20).await;
        [4, 5]
            .into_iter()
            .for_each(|node| ring.host(node).end(End::Killed));
        ring.enable(2, 1, true);
        assert_eq!(outcome(ring, &client).await, "1 1 1");
        assert_eq!(epochs(ring), 1);
        recover(ring, 4, 1).await;
        assert_eq!(ask(&client, "MGET f b d").await, "1 1 1");
    });
}

#[test]
fn the_home_does_not_write_a_key_that_has_left() {
    stage(
        3,
        bugs::EPOCH_TRUSTS_SPLIT,
        ["OK 1", "OK nil"],
        async |ring| {
            let client = ring.connect_router();
            ring.stall_requests(1, 450);
            // `f` lies in shard 1 too.
            tell(ring, &client, "MSET b 1 f 1 c 1").await;
            move_key(ring, "f", 3).await;
            let args = format!(
                "{} {}",
                outcome(ring, &client).await,
                at_primary(ring, 3, "GET f").await
            );
            args
        },
    );
}

#[test]
fn two_parts_that_meet_at_one_shard_keep_their_order() {
    Ring::run(options(3), async |ring| {
        let client = ring.connect_router();
        ring.stall_requests(1, 450);
        tell(
            ring,
            &client,
            "SET a 1; SET c 2; SET b 3; RENAME a {a}new; GET c",
        )
        .await;
        move_key(ring, "c", 3).await;
        assert_eq!(outcome(ring, &client).await, "OK OK OK OK 2");
        assert_eq!(
            (epochs(ring), counted(ring, |of| of.epoch_refusals)),
            (1, 1)
        );
    });
}

#[test]
fn the_clients_of_a_hot_key_stay_in_epochs_while_its_slot_moves() {
    Ring::run(options(3), async |ring| {
        let clients = Vec::from_iter(
            ring.ports()
                .repeat(5)
                .into_iter()
                .map(|port| ring.connect_at(port)),
        );
        ring.sent_within(200).await;
        let writers = Vec::from_iter(clients.into_iter().map(|client| {
            ring.cluster.world.spawn(async move {
                for _ in 0..100 {
                    assert_eq!(ask(&client, "MSET a 1 b 1 c 1 {c}other 1 f 1").await, "OK");
                }
            })
        }));
        move_key(ring, "f", 3).await;
        assert!(writers.iter().all(|writer| !writer.is_over()));
        for writer in writers {
            writer.await;
        }
        // An epoch has two loans. Each client that goes alone has as many.
        let tries = epochs(ring) + counted(ring, |of| of.epoch_refusals);
        let loans = counted(ring, |of| of.loans);
        assert!(loans <= 2 * tries, "{loans} loans in {tries} tries");
    });
}

#[test]
fn a_huge_reply_spoils_one_epoch_and_its_front_end_keeps_away_for_a_while() {
    Ring::run(options(3), async |ring| {
        let client = client_at(ring, Port::Redis(1)).await;
        ask(&client, "SETRANGE c 1500000 x").await;
        let replies = ask(&client, "INCR b; GET c; GET c; GET c; GET c; INCR a").await;
        assert!(replies.starts_with("1 ") && replies.ends_with("x 1"));
        assert_eq!(counted(ring, |of| of.epoch_refusals), 1);
        let before = epochs(ring);
        ring.sent_within(1_000).await;
        assert_eq!(ask(&client, "INCR a; INCR b; INCR {c}n").await, "2 2 1");
        assert_eq!(epochs(ring), before + 1);
    });
}

#[test]
fn a_transaction_with_watched_keys_is_not_tried_at_a_lender() {
    let replies = ["OK OK QUEUED OK OK 1", "OK OK QUEUED OK OK nil"];
    stage(3, bugs::EPOCH_TRIES_WATCH, replies, async |ring| {
        let client = client_at(ring, Port::Redis(1)).await;
        at_primary(ring, 2, "SET {c}other 1").await;
        assert_eq!(ask(&client, "WATCH c").await, "OK");
        hold_epoch(ring, &client, "SET b 1; MULTI; SET c 1; EXEC; SET a 1").await;
        // The version of a missing key is that of the last removal from its slot.
        at_primary(ring, 2, "DEL {c}other").await;
        let replies = outcome(ring, &client).await;
        format!("{replies} {}", ask(&client, "GET c").await)
    });
}

#[test]
fn an_epoch_yields_to_an_older_request() {
    stage(3, bugs::EPOCH_IGNORES_RECALL, ["2 2 2", ""], async |ring| {
        let older = client_at(ring, Port::Redis(3)).await;
        let client = client_at(ring, Port::Redis(1)).await;
        // The transaction gets `b` and waits for `c`. The epoch gets `c` and waits for the others.
        ring.enable(3, 2, false);
        tell(ring, &older, "MULTI; INCR a; INCR b; INCR c; EXEC").await;
        tell(ring, &client, COUNT).await;
        ring.enable(3, 2, true);
        // A deadlock lasts until one of them runs out of time.
        ring.sent_within(800).await;
        Reply::Array(client.received().await).args()
    });
}

#[test]
fn a_script_that_follows_a_counter_is_not_outrun_by_epochs() {
    const NEXT_JOB: &str =
        "EVAL return(redis.call('SET','{a}job'..redis.call('INCR',KEYS[1]),1)) 1 b";
    Ring::run(options(3), async |ring| {
        let counters =
            [client_at(ring, Port::Redis(2)).await, ring.connect_router()].map(|client| {
                ring.cluster.world.spawn(async move {
                    for _ in 0..100 {
                        ask(&client, "INCR b; INCR c; INCR a").await;
                    }
                })
            });
        ring.sent_within(50).await;
        assert_eq!(ask(&ring.connect(1), NEXT_JOB).await, "OK");
        assert!(counters.iter().all(|counter| !counter.is_over()));
        for counter in counters {
            counter.await;
        }
    });
}

#[test]
fn pipelines_go_on_beside_a_shard_that_is_down() {
    // In a ring of five, shard 4 has `d`, and the shards 1 and 2 do without the nodes 4 and 5.
    Ring::run(options(5), async |ring| {
        let (stuck, client) = (client_at(ring, Port::Redis(2)).await, ring.connect(2));
        [4, 5]
            .into_iter()
            .for_each(|node| ring.host(node).end(End::Killed));
        ring.sent_within(3_000).await;
        tell(ring, &stuck, "MSET f 0 b 0 d 0").await;
        let began = ring.cluster.world.now();
        for count in 1..=10 {
            let expected = format!("{count} {count} OK");
            assert_eq!(ask(&client, "INCR f; INCR b; SET {f}x 1").await, expected);
        }
        assert!(ring.cluster.world.now() < began + ms(500));
        assert_eq!(epochs(ring), 10);
    });
}

#[test]
fn scripts_on_declared_keys_share_their_loans() {
    Ring::run(options(3), async |ring| {
        let clients = [(); 8].map(|()| ring.connect(1));
        // The front end learns that the script writes.
        for _ in 0..10 {
            ask(&clients[0], &format!("{MOVE} b c")).await;
        }
        ring.sent_within(500).await;
        let before = counted(ring, |of| of.loans);
        ring.host(1).pause();
        for (at, client) in clients.iter().enumerate() {
            let lines = match at % 2 {
                0 => format!("{MOVE} {{b}}{at} {{c}}{at}"),
                _ => format!("MULTI; INCR {{b}}{at}; INCR {{c}}{at}; EXEC"),
            };
            tell(ring, client, &lines).await;
        }
        ring.host(1).resume();
        for (client, expected) in clients
            .iter()
            .zip(["1", "OK QUEUED QUEUED 1 1"].iter().cycle())
        {
            assert_eq!(outcome(ring, client).await, *expected);
        }
        // The first turn sends one burst, and the other clients gather for the next.
        assert!(counted(ring, |of| of.loans) <= before + 2);
    });
}

/// A key of the shard that this node leads.
async fn key_at(ring: &Ring, node: u64) -> String {
    let client = ring.connect_at(Port::Cluster(node));
    for key in (0..1_000).map(|number| format!("k{number}")) {
        if !ask(&client, &format!("DEL {key}")).await.contains("MOVED") {
            return key;
        }
    }
    panic!("node {node} leads no shard");
}

/// Has each client send its script in the same turn of their node. Returns the replies.
async fn together(ring: &Ring, node: u64, scripts: &[String]) -> Vec<String> {
    let clients = Vec::from_iter(scripts.iter().map(|_| ring.connect(node)));
    ring.sent_within(200).await;
    ring.host(node).pause();
    for (client, script) in clients.iter().zip(scripts) {
        tell(ring, client, script).await;
    }
    ring.host(node).resume();
    let mut replies = Vec::new();
    for client in &clients {
        replies.push(outcome(ring, client).await);
    }
    replies
}

#[test]
fn scripts_on_contended_keys_go_to_the_common_home() {
    Ring::run(options(3), async |ring| {
        let learner = ring.connect(2);
        for _ in 0..10 {
            ask(&learner, &format!("{MOVE} {{c}}0 {{a}}0")).await;
        }
        let lent_by = |node| ring.host(node).with_node(|node| node.counters().loans);
        let before = lent_by(1);
        let replies = together(ring, 2, &vec![format!("{MOVE} c b"); 8]).await;
        let mut counts = Vec::from_iter(replies.iter().map(|reply| reply.parse::<u8>().unwrap()));
        counts.sort_unstable();
        assert_eq!(counts, [1, 2, 3, 4, 5, 6, 7, 8]);
        // A burst of one client stays at the shard of its first key.
        assert!(lent_by(1) <= before.map(|before| before + 1));
        let before = lent_by(2);
        together(ring, 2, &vec![format!("{MOVE} c b"); 8]).await;
        assert!(lent_by(2) > before);
    });
}

#[test]
fn a_full_home_fails_only_the_scripts_that_use_it() {
    let options = Options {
        evicts: true,
        ..options(9)
    };
    Ring::run(options, async |ring| {
        let (full, one, other) = (
            key_at(ring, 1).await,
            key_at(ring, 5).await,
            key_at(ring, 6).await,
        );
        let filler = ring.connect(1);
        for _ in 0..10 {
            ask(&filler, &format!("{MOVE} {one} {other}")).await;
        }
        ask(&filler, &format!("SETRANGE {full} 300000 x")).await;
        let scripts = Vec::from_iter((0..8).map(|at| match at % 2 {
            0 => format!("{MOVE} {{{full}}}{at} {{{other}}}{at}"),
            _ => format!("{MOVE} {{{one}}}{at} {{{other}}}{at}"),
        }));
        for (at, reply) in together(ring, 1, &scripts).await.iter().enumerate() {
            assert!(
                if at % 2 == 0 {
                    reply.contains("OOM")
                } else {
                    reply == "1"
                },
                "{at}: {reply}"
            );
        }
    });
}
