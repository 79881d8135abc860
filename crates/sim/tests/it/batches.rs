//! A front end's clients share one batch of writes for each shard, and one round for their reads. Each rule
//! has a scene that its bug spoils.

use std::collections::BTreeSet;

use kvorum_base::Planted;
use kvorum_base::slot::slot_of;
use kvorum_kv::batch::Builder;
use kvorum_kv::burst::Role;
use kvorum_resp::ArgsBuf;
use kvorum_sim::bugs;
use kvorum_sim::cluster::options::Options;
use kvorum_sim::cluster::reply::Reply;
use kvorum_sim::cluster::scale::{Port, Ring, Session};

use crate::scenes::{ask, at_primary, counted, lock_c, move_key, options, outcome, stage, tell};

fn at_front(ring: &Ring, node: u64, count: fn(&kvorum_front::Counters) -> u64) -> u64 {
    let counters = (ring.host(node)).with_node(|node| node.status().front.counters);
    count(&counters.expect("a running node"))
}

/// Clients of a node that knows the primaries, and whose links are open.
async fn clients<const N: usize>(ring: &Ring, node: u64) -> [Session; N] {
    let clients = [(); N].map(|()| ring.connect(node));
    assert_eq!(
        ask(&clients[0], "SET a 1; SET b 1; SET c 1").await,
        "OK OK OK"
    );
    ring.sent_within(500).await;
    clients
}

/// Makes the requests of several clients arrive at their node in one turn.
async fn tell_together(
    ring: &Ring,
    node: u64,
    requests: impl IntoIterator<Item = (&Session, &str)>,
) {
    ring.host(node).pause();
    for (client, lines) in requests {
        tell(ring, client, lines).await;
    }
    ring.host(node).resume();
}

/// Commits a transaction that sets `b` and `c` to 2. `c` stays lent until messages from 1 to 2 are enabled.
async fn keep_c_lent(ring: &Ring) -> Session {
    let writer = lock_c(ring).await;
    ring.enable(1, 2, false);
    while at_primary(ring, 1, "GET b").await != "2" {
        ring.sent_within(10).await;
    }
    writer
}

#[test]
fn clients_share_one_request_and_each_gets_its_own_replies() {
    Ring::run(options(3), async |ring| {
        let clients: [_; 4] = clients(ring, 1).await;
        clients[1].use_resp3().await;
        let before = at_front(ring, 1, |of| of.sent);
        let requests = [
            "INCR c",
            "ZADD {c}z 1.5 m; ZCARD {c}z; GET {c}none",
            "SET {c}k 1 EX soon; SET {c}k 2; SADD {c}k 3; INCR {c}k",
            "MULTI; RPUSH {c}l x; LLEN {c}l; EXEC",
        ];
        tell_together(ring, 1, clients.iter().zip(requests)).await;
        assert_eq!(outcome(ring, &clients[0]).await, "2");
        assert_eq!(outcome(ring, &clients[1]).await, "1 1 nil");
        let replies = outcome(ring, &clients[2]).await;
        let parts = ["ERR value is not an integer", " OK ", "WRONGTYPE", " 3"];
        assert!(parts.iter().all(|part| replies.contains(part)), "{replies}");
        assert_eq!(outcome(ring, &clients[3]).await, "OK QUEUED QUEUED 1 1");
        assert_eq!(at_front(ring, 1, |of| of.sent), before + 1);
    });
}

#[test]
fn a_lock_stops_its_run_and_no_other() {
    stage(3, bugs::RUN_PASSES_STOP, ["1 3 1", "1 3 2"], async |ring| {
        let [stopped, other] = clients(ring, 3).await;
        let _writer = keep_c_lent(ring).await;
        let requests = [
            (&stopped, "INCR {c}m; INCR c; INCR {c}n"),
            (&other, "INCR {c}o"),
        ];
        tell_together(ring, 3, requests).await;
        ring.sent_within(50).await;
        assert_eq!(other.received().await, [Reply::Int(1)]);
        assert_eq!(at_front(ring, 3, |of| of.stopped_runs), 1);
        ring.enable(1, 2, true);
        outcome(ring, &stopped).await
    });
}

#[test]
fn a_receipt_has_the_stops() {
    Ring::run(options(3), async |ring| {
        let [client] = clients(ring, 3).await;
        let _writer = keep_c_lent(ring).await;
        ring.lose_answers(2);
        tell(ring, &client, "INCR {c}m; INCR c; INCR {c}n").await;
        ring.sent_within(50).await;
        ring.break_deaf_connections(2);
        ring.enable(1, 2, true);
        assert_eq!(outcome(ring, &client).await, "1 3 1");
        assert_eq!(at_front(ring, 3, |of| of.receipts), 1);
        assert_eq!(at_front(ring, 3, |of| of.stopped_runs), 1);
    });
}

/// The batch is for the slot of `b`, which moves to shard 2 before it arrives. `f` stays in shard 1.
#[test]
fn a_batch_that_follows_its_slot_leaves_the_other_keys_alone() {
    stage(3, bugs::BATCH_TRUSTS_MAP, ["2 2", "2 nil"], async |ring| {
        let [client] = clients(ring, 3).await;
        ring.stall_requests(1, 450);
        tell(ring, &client, "SET b 2; SET f 2").await;
        move_key(ring, "b", 2).await;
        assert_eq!(outcome(ring, &client).await, "OK OK");
        ask(&client, "GET b; GET f").await
    });
}

/// Followers keep less of a reply than the primary sends, and must still end the batch behind it.
#[test]
fn all_replicas_end_a_batch_behind_a_long_reply() {
    stage(3, bugs::STOP_BY_LOCAL_LIMIT, ["1", "2"], async |ring| {
        let [client] = clients(ring, 3).await;
        assert_eq!(ask(&client, "SETRANGE c 9000000 x").await, "9000001");
        let replies = client.ask(&["INCR {c}m", "GETDEL c", "INCR {c}n"]).await;
        assert!(matches!(&replies[1], Reply::Bulk(Some(value)) if value.len() == 9_000_001));
        assert_eq!(replies[2], Reply::Int(1));
        let at_follower = ask(&client, "GET {c}n").await;
        if at_follower != "1" {
            ring.accept_losses();
        }
        at_follower
    });
}

#[test]
fn only_a_long_reply_is_lost_with_the_link() {
    Ring::run(options(3), async |ring| {
        let [first, large, last] = clients(ring, 3).await;
        assert_eq!(ask(&first, "SETRANGE c 9000000 x").await, "9000001");
        ring.lose_answers(2);
        let requests = [
            (&first, "INCR {c}m"),
            (&large, "GETDEL c"),
            (&last, "INCR {c}n"),
        ];
        tell_together(ring, 3, requests).await;
        ring.sent_within(200).await;
        ring.break_deaf_connections(2);
        assert_eq!(outcome(ring, &first).await, "1");
        assert!(outcome(ring, &large).await.contains("UNKNOWN"));
        assert_eq!(outcome(ring, &last).await, "1");
    });
}

#[test]
fn only_the_reads_between_writes_are_logged() {
    Ring::run(options(3), async |ring| {
        let [client] = clients(ring, 1).await;
        let before = counted(ring, |of| of.commands_applied);
        let reads = ["GET c"; 5].join("; ");
        let lines = format!("{reads}; INCR c; GET c; INCR c; {reads}");
        assert_eq!(ask(&client, &lines).await, "1 1 1 1 1 2 2 3 3 3 3 3 3");
        ring.sent_within(500).await;
        assert_eq!(counted(ring, |of| of.commands_applied) - before, 3 * 3);
    });
}

#[test]
fn a_read_batch_does_not_use_a_lent_key() {
    stage(3, bugs::SHARED_READ_PASSES_LOCK, ["2", "1"], async |ring| {
        let [locked, other] = clients(ring, 3).await;
        let _writer = keep_c_lent(ring).await;
        tell_together(ring, 3, [(&locked, "GET c"), (&other, "EXISTS {c}o")]).await;
        ring.sent_within(50).await;
        assert_eq!(other.received().await, [Reply::Int(0)]);
        ring.enable(1, 2, true);
        outcome(ring, &locked).await
    });
}

#[test]
fn batches_begin_with_the_upgrade() {
    let options = Options {
        upgrades: true,
        ..options(3)
    };
    Ring::run(options, async |ring| {
        let [client] = clients(ring, 1).await;
        ring.upgrade(1);
        ring.sent_within(4_000).await;
        drop(client);
        assert_eq!(ask(&ring.connect(1), "INCR c; INCR c").await, "2 3");
        assert_eq!(at_front(ring, 1, |of| of.batches), 0);
        for node in [2, 3] {
            ring.upgrade(node);
            ring.sent_within(4_000).await;
        }
        assert_eq!(ask(&ring.connect(1), "INCR c; INCR c").await, "4 5");
        assert_eq!(at_front(ring, 1, |of| of.batches), 1);
    });
}

#[test]
#[should_panic(expected = "a batch at level 6")]
fn a_batch_before_the_upgrade_would_crash_the_replicas() {
    let options = Options {
        upgrades: true,
        planted: Planted::with(bugs::BATCH_ABOVE_LEVEL),
        ..options(3)
    };
    Ring::run(options, async |ring| {
        let [client] = clients(ring, 1).await;
        ask(&client, "INCR c; INCR c").await
    });
}

#[test]
fn a_link_without_the_secret_sends_no_batch() {
    stage(3, bugs::UNTRUSTED_BATCH_LOGGED, ["1", "7"], async |ring| {
        let [client] = clients(ring, 1).await;
        let (mut batch, set) = (
            Builder::new(slot_of(b"c")),
            ArgsBuf::from_iter(["SET", "c", "7"]),
        );
        let spec = kvorum_kv::find(set.as_args()).unwrap();
        batch.push(spec, set.as_args(), Role::Write).unwrap();
        batch.end_run();
        let link = ring.connect_at(Port::Cluster(2));
        tell(ring, &link, "KVORUM.LINK ROUTER").await;
        link.send(b"*5\r\n");
        for arg in batch.into_request().as_args().iter() {
            link.send(&[format!("${}\r\n", arg.len()).as_bytes(), arg, b"\r\n"].concat());
        }
        let (replies, value) = (outcome(ring, &link).await, ask(&client, "GET c").await);
        let is_refused = replies.contains("has proved the cluster's secret");
        assert_eq!(is_refused, value == "1", "{replies}");
        value
    });
}

#[test]
fn a_stop_keeps_its_place_in_the_answer() {
    stage(
        3,
        bugs::RECEIPT_LACKS_STOPS,
        ["3 / 1", "1 / 2"],
        async |ring| {
            let [stopped, other] = clients(ring, 3).await;
            let _writer = keep_c_lent(ring).await;
            tell_together(ring, 3, [(&stopped, "INCR c"), (&other, "INCR {c}o")]).await;
            ring.sent_within(50).await;
            ring.enable(1, 2, true);
            [outcome(ring, &stopped).await, outcome(ring, &other).await].join(" / ")
        },
    );
}

#[test]
fn the_rest_of_a_run_waits_for_its_stopped_member() {
    stage(3, bugs::RUN_IN_TWO_BATCHES, ["nil", "1"], async |ring| {
        let [stopped, other] = clients(ring, 3).await;
        let _writer = keep_c_lent(ring).await;
        tell(ring, &stopped, "INCR c; INCR {c}n").await;
        ring.sent_within(50).await;
        let seen = ask(&other, "GET {c}n").await;
        ring.enable(1, 2, true);
        assert_eq!(outcome(ring, &stopped).await, "3 1");
        seen
    });
}

/// Node 3 has the primary's answer to a round, but has not read it, when a write commits without that node.
#[test]
fn no_client_joins_a_round_that_has_begun() {
    stage(3, bugs::READ_JOINS_LATE, ["2", "1"], async |ring| {
        let [early, late] = clients(ring, 3).await;
        ring.host(2).pause();
        tell(ring, &early, "GET c").await;
        ring.host(3).pause();
        ring.host(2).resume();
        ring.sent_within(5).await;
        ring.enable(2, 3, false);
        assert_eq!(at_primary(ring, 2, "SET c 2").await, "OK");
        tell(ring, &late, "GET c").await;
        ring.host(3).resume();
        ring.sent_within(5).await;
        ring.enable(2, 3, true);
        outcome(ring, &late).await
    });
}

#[test]
fn blocking_pops_that_find_elements_share_a_batch() {
    Ring::run(options(3), async |ring| {
        let [client] = clients(ring, 3).await;
        let before = at_front(ring, 3, |of| of.sent);
        let lines = "RPUSH {c}l a b c; BLPOP {c}l 0; BLMOVE {c}l {c}m LEFT LEFT 0; \
                     BLMPOP 0 2 {c}no {c}l LEFT; ZADD {c}z 1 d; BZPOPMIN {c}z 0";
        assert_eq!(ask(&client, lines).await, "3 {c}l a b {c}l c 1 {c}z d 1");
        assert_eq!(at_front(ring, 3, |of| of.sent), before + 1);
    });
}

#[test]
fn a_blocking_pop_that_finds_nothing_holds_its_pipeline_up() {
    for (pop, popped) in [("BLPOP {c}l 0", "{c}l b"), ("BRPOPLPUSH {c}l {c}m 0", "b")] {
        stage(3, bugs::RUN_PASSES_POP, ["nil", "1"], async |ring| {
            let [client, other] = clients(ring, 3).await;
            let lines =
                format!("INCR {{c}}m0; {pop}; INCR {{c}}n; MULTI; SELECT 1; EXEC; GET {{c}}n");
            tell(ring, &client, &lines).await;
            ring.sent_within(8_000).await;
            let seen = ask(&other, "GET {c}n").await;
            assert_eq!(ask(&other, "RPUSH {c}l b").await, "1");
            let replies = outcome(ring, &client).await;
            let is_served = replies == format!("1 {popped} 1 OK QUEUED OK nil");
            assert_eq!(is_served, seen == "nil", "{replies}");
            seen
        });
    }
}

#[test]
fn nothing_runs_behind_the_blocking_pop_of_a_client_that_has_gone() {
    for is_killed in [false, true] {
        Ring::run(options(3), async |ring| {
            let [client, other] = clients(ring, 3).await;
            let id = ask(&client, "CLIENT ID").await;
            tell(ring, &client, "BLPOP {c}l 0; INCR {c}n").await;
            ring.sent_within(100).await;
            assert_eq!(at_front(ring, 3, |of| of.stopped_runs), 1);
            match is_killed {
                true => assert_eq!(ask(&other, &format!("CLIENT KILL ID {id}")).await, "1"),
                false => client.close(),
            }
            ring.sent_within(100).await;
            assert_eq!(ask(&other, "RPUSH {c}l a").await, "1");
            ring.sent_within(100).await;
            assert_eq!(ask(&other, "LLEN {c}l; GET {c}n").await, "1 nil");
        });
    }
}

#[test]
fn a_blocking_pop_does_not_overtake_a_blocked_client() {
    stage(3, bugs::POP_PASSES_WAITER, ["{c}l a", ""], async |ring| {
        let ([waiter], [eager]) = (clients(ring, 2).await, clients(ring, 3).await);
        tell(ring, &waiter, "BLPOP {c}l 0").await;
        tell(ring, &eager, "RPUSH {c}l a; BLPOP {c}l 1").await;
        outcome(ring, &waiter).await
    });
}

#[test]
fn the_only_shard_counts_and_scans_in_a_read_batch() {
    let options = Options {
        shards: 1,
        ..options(3)
    };
    Ring::run(options, async |ring| {
        let [client] = clients(ring, 2).await;
        let before = at_front(ring, 2, |of| of.sweeps);
        let lines = "DBSIZE; SET d 1; DBSIZE; SCAN 0 MATCH d; SET e 1; DBSIZE";
        assert_eq!(ask(&client, lines).await, "3 OK 4 0 d OK 5");
        let drawn = BTreeSet::from_iter(
            client
                .ask(&["RANDOMKEY"; 200])
                .await
                .iter()
                .map(Reply::args),
        );
        assert_eq!(Vec::from_iter(drawn), ["a", "b", "c", "d", "e"]);
        assert_eq!(ask(&client, "SELECT 1").await, "OK");
        assert_eq!(ask(&client, "SET f 1; DBSIZE; RANDOMKEY").await, "OK 1 f");
        assert_eq!(at_front(ring, 2, |of| of.sweeps), before);
    });
}

/// Runs twenty bursts of two transactions each, one after the other. Returns how many loans they took.
async fn loans_of_bursts(ring: &Ring, commands: [&str; 2]) -> u64 {
    let clients = [(); 2].map(|()| ring.connect(1));
    let before = counted(ring, |of| of.loans);
    for _ in 0..20 {
        ring.host(1).pause();
        for client in &clients {
            client.tell(&["MULTI", commands[0], commands[1], "EXEC"]);
        }
        ring.sent_within(1).await;
        ring.host(1).resume();
        let mut replies = 0;
        while replies < 4 {
            ring.sent_within(1).await;
            replies += clients[1].received().await.len();
        }
    }
    counted(ring, |of| of.loans) - before
}

#[test]
fn bursts_on_the_same_two_keys_keep_their_loan() {
    Ring::run(options(3), async |ring| {
        let [client] = clients(ring, 1).await;
        let loans = loans_of_bursts(ring, ["INCR b", "INCR c"]).await;
        assert!(loans <= 3, "{loans}");
        assert_eq!(ask(&client, "GET b; GET c").await, "41 41");
    });
}

#[test]
fn bursts_on_the_same_large_values_leave_them_where_they_are() {
    Ring::run(options(3), async |ring| {
        let [client] = clients(ring, 1).await;
        let fill = "SETRANGE b 3999999 x; SETRANGE c 3999999 x";
        assert_eq!(ask(&client, fill).await, "4000000 4000000");
        let loans = loans_of_bursts(ring, ["APPEND b x", "APPEND c x"]).await;
        assert_eq!(loans, 20);
        assert_eq!(ask(&client, "STRLEN b; STRLEN c").await, "4000040 4000040");
    });
}

#[test]
fn commands_behind_a_blocking_pop_have_the_permissions_and_the_latency_of_its_end() {
    Ring::run(options(3), async |ring| {
        let [client, admin] = clients(ring, 3).await;
        assert_eq!(ask(&admin, "ACL SETUSER u on >word ~* +@all").await, "OK");
        assert_eq!(ask(&client, "AUTH u word").await, "OK");
        assert_eq!(
            ask(&admin, "CONFIG SET slowlog-log-slower-than 2000000").await,
            "OK"
        );
        tell(
            ring,
            &client,
            "BLPOP {c}l 0; INCR {c}n; EVAL return(redis.call('del','c')) 0",
        )
        .await;
        ring.sent_within(3_000).await;
        assert_eq!(
            ask(&admin, "ACL SETUSER u -del; RPUSH {c}l a").await,
            "OK 1"
        );
        let replies = outcome(ring, &client).await;
        assert!(
            replies.starts_with("{c}l a 1 ") && replies.contains("'del'"),
            "{replies}"
        );
        assert_eq!(ask(&admin, "GET c; SLOWLOG LEN").await, "1 0");
    });
}
