//! A front end's clients share one batch of writes for each shard, and one round for their reads. Each rule
//! has a scene that its bug spoils.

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
fn a_link_without_the_secret_sends_no_batch() {
    Ring::run(options(3), async |ring| {
        let link = ring.connect_at(Port::Cluster(1));
        tell(ring, &link, "KVORUM.LINK ROUTER").await;
        let header = "\0\0\x07\0\x01\0\0\0\0\0\0\0\x01\0\0\0";
        tell(
            ring,
            &link,
            &format!("KVORUM.LINK BATCH {header} \x03abc -"),
        )
        .await;
        let replies = outcome(ring, &link).await;
        assert!(
            replies.contains("has proved the cluster's secret"),
            "{replies}"
        );
    });
}
