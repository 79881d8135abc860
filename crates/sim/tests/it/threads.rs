//! With front threads, a node or router stays one Redis.

use std::panic::{AssertUnwindSafe, catch_unwind};

use kvorum_base::{Bug, Planted};
use kvorum_sim::bugs;
use kvorum_sim::cluster::coverage::Mark;
use kvorum_sim::cluster::drills::Drill;
use kvorum_sim::cluster::options::Options;
use kvorum_sim::cluster::reply::Reply;
use kvorum_sim::cluster::scale::{Port, Ring, Session};
use kvorum_sim::cluster::scenario::run;

use crate::scenes::{ask, options, outcome, tell};

fn threaded(options: Options) -> Options {
    Options {
        front_threads: 2,
        ..options
    }
}

fn at_node_and_router(scene: impl AsyncFn(&Ring, Port) + Copy) {
    Ring::run(threaded(options(3)), async |ring| {
        scene(ring, Port::Redis(1)).await;
        scene(ring, Port::Router(0)).await;
    });
}

/// Runs a scene that returns true if all was right, and runs it again with the bug that breaks its rule.
fn assert_needs(bug: Bug, options: Options, scene: impl AsyncFn(&Ring) -> bool) {
    let options = threaded(options);
    assert!(Ring::run(options.clone(), &scene));
    let planted = Planted::with(bug);
    let with_bug = || Ring::run(Options { planted, ..options }, scene);
    assert!(
        !catch_unwind(AssertUnwindSafe(with_bug)).unwrap_or(false),
        "{}",
        bug.name()
    );
}

/// Sends `line` until the client has moved to a thread.
async fn move_out(ring: &Ring, client: &Session, line: &str) {
    let moves = || ring.cluster.coverage().count(Mark::ClientsMoved);
    ring.sent_within(100).await;
    let before = moves();
    for _ in 0..2_000 {
        client.say(line).await;
        if moves() > before {
            return;
        }
    }
    panic!("the client stays on the event loop");
}

async fn on_thread(ring: &Ring, port: Port) -> Session {
    let client = ring.connect_at(port);
    move_out(ring, &client, "PING").await;
    client
}

fn passes(options: Options) {
    let (seed, report) = (options.seed, run(threaded(options), false));
    assert_eq!(report.failure, None, "seed {seed}");
    assert!(report.coverage.count(Mark::ClientsMoved) > 20);
    assert!(report.coverage.count(Mark::ThreadsPaused) > 5);
}

#[test]
#[ignore = "takes long"]
fn nothing_goes_wrong_with_threads() {
    passes(Options::draw(1));
    passes(Options::draw(2).about_loans());
    passes(Options::draw(3).about_drills(Drill::FAILOVERS));
    passes(Options::draw(4).about_local_reads());
}

#[test]
fn a_pipeline_keeps_its_order_while_its_client_moves() {
    assert_needs(bugs::CLIENT_MOVED_BUSY, options(3), async |ring| {
        let client = on_thread(ring, Port::Redis(1)).await;
        let lines = "INCR a; INCR b; CLIENT GETNAME; INCR a; MULTI; INCR b; DBSIZE; EXEC; GET a";
        ask(&client, lines).await == "1 1 nil 2 OK QUEUED QUEUED 2 2 2"
    });
}

#[test]
fn a_client_keeps_its_database_and_its_watched_keys() {
    at_node_and_router(async |ring, port| {
        let (client, other) = (ring.connect_at(port), ring.connect(2));
        ask(
            &client,
            "CLIENT SETNAME own; SELECT 3; SET a 1; WATCH a; CLIENT ID",
        )
        .await;
        move_out(ring, &client, "GET a").await;
        assert_eq!(ask(&other, "SELECT 3; INCR a").await, "OK 2");
        ask(&client, "MULTI; INCR a; EXEC").await;
        assert_eq!(ask(&client, "GET a; CLIENT GETNAME").await, "2 own");
    });
}

#[test]
fn a_killed_client_runs_nothing_more() {
    assert_needs(bugs::MOVING_CLIENT_MISSED, options(3), async |ring| {
        let (victim, killer) = (ring.connect(1), ring.connect(1));
        let id = victim.say("CLIENT ID").await;
        move_out(ring, &victim, "PING").await;
        assert_eq!(killer.say(&format!("CLIENT KILL ID {id}")).await, "1");
        victim.tell(&["SET a 1"]);
        ring.sent_within(500).await;
        victim.is_closed() && killer.say("GET a").await == "nil"
    });
}

#[test]
fn a_kill_lets_no_command_out_of_its_transaction() {
    Ring::run(threaded(options(3)), async |ring| {
        let (victim, killer) = (ring.connect(1), ring.connect(1));
        let id = victim.say("CLIENT ID").await;
        move_out(ring, &victim, "SET c 1").await;
        ring.stall_requests(2, 200);
        tell(ring, &victim, "INCR c; MULTI; FLUSHALL").await;
        let at_node = ring.connect_at(Port::Cluster(1));
        assert_eq!(at_node.say(&format!("CLIENT KILL ID {id}")).await, "1");
        ring.sent_within(1_000).await;
        assert_eq!(killer.say("GET c").await, "2");
    });
}

#[test]
fn the_waiting_commands_of_a_deleted_user_do_not_run() {
    Ring::run(threaded(options(3)), async |ring| {
        let (admin, client) = (ring.connect(1), ring.connect(1));
        admin.say("ACL SETUSER ann on >p ~* +@all").await;
        client.say("AUTH ann p").await;
        move_out(ring, &client, "GET c").await;
        ring.stall_requests(2, 2_500);
        tell(ring, &client, "INCR c").await;
        tell(ring, &client, "INCR c").await;
        admin.tell(&["ACL DELUSER ann"]);
        ring.sent_within(6_000).await;
        assert_eq!(ring.connect(1).say("GET c").await, "1");
    });
}

#[test]
fn a_cluster_client_s_script_keeps_to_its_shard() {
    Ring::run(threaded(options(3)), async |ring| {
        let client = ring.connect_at(Port::Cluster(1));
        let hash = client
            .say("SCRIPT LOAD return(redis.call('INCR','c'))")
            .await;
        for _ in 0..3 {
            move_out(ring, &client, "GET b").await;
            let reply = client.say(&format!("EVALSHA {hash} 1 b")).await;
            assert!(reply.contains("non local key"), "{reply}");
        }
    });
}

#[test]
fn no_write_begins_after_a_pause() {
    assert_needs(bugs::MAIL_AFTER_BYTES, options(3), async |ring| {
        let (pauser, mut is_right) = (ring.connect_at(Port::Cluster(1)), true);
        // Only a thread that happens to stand still can miss the pause.
        for _ in 0..400 {
            let writer = on_thread(ring, Port::Redis(1)).await;
            assert_eq!(pauser.say("CLIENT PAUSE 10000 WRITE").await, "OK");
            writer.tell(&["INCR b"]);
            ring.sent_within(100).await;
            is_right &= writer.received().await.is_empty();
            assert_eq!(pauser.say("CLIENT UNPAUSE").await, "OK");
            writer.close();
        }
        is_right
    });
}

#[test]
fn a_pool_reads_its_own_writes_locally() {
    assert_needs(bugs::STAMPS_PER_THREAD, options(3), async |ring| {
        let setter = ring.connect(1);
        assert_eq!(setter.say("CONFIG SET local-reads 0=1000").await, "OK");
        let writer = on_thread(ring, Port::Redis(1)).await;
        let reader = on_thread(ring, Port::Redis(1)).await;
        let local_reads =
            || (ring.host(1)).with_node(|node| node.status().front.counters.local_reads);
        for _ in 0..20 {
            reader.say("GET c").await;
        }
        assert!(local_reads() > Some(10));
        // The replica at node 1 misses the write.
        ring.enable(2, 1, false);
        assert_eq!(writer.say("SET c 1").await, "OK");
        reader.tell(&["GET c"]);
        ring.sent_within(100).await;
        ring.enable(2, 1, true);
        outcome(ring, &reader).await == "1"
    });
}

#[test]
fn statistics_and_lists_include_the_clients_of_threads() {
    at_node_and_router(async |ring, port| {
        let (asker, client) = (ring.connect_at(port), ring.connect_at(port));
        ask(
            &asker,
            "CONFIG SET slowlog-log-slower-than 0; SLOWLOG RESET; CONFIG RESETSTAT",
        )
        .await;
        client.say("CLIENT SETNAME away").await;
        move_out(ring, &client, "PING").await;
        ask(
            &client,
            "SELECT 2; APPEND hot x; APPEND hot x; LPUSH hot x; STRLEN hot",
        )
        .await;
        let info = asker.say("INFO commandstats errorstats").await;
        assert!(info.contains("cmdstat_append:calls=2,"), "{info}");
        assert!(info.contains("errorstat_WRONGTYPE:count=1"), "{info}");
        let list = asker.say("CLIENT LIST").await;
        let line = list
            .lines()
            .find(|line| line.contains("name=away"))
            .unwrap();
        assert!(
            line.contains(" db=2 ") && line.contains(" cmd=strlen "),
            "{line}"
        );
        assert!(asker.say("SLOWLOG GET 100").await.contains("STRLEN hot"));
        assert!(asker.say("KVORUM.HOTKEYS").await.contains("2 hot "));
        client.close();
        ring.sent_within(100).await;
        assert!(!asker.say("CLIENT LIST").await.contains("name=away"));
    });
}

#[test]
fn a_monitor_sees_the_next_command_of_a_thread() {
    at_node_and_router(async |ring, port| {
        let (client, monitor) = (on_thread(ring, port).await, ring.connect_at(port));
        assert_eq!(monitor.say("MONITOR").await, "OK");
        client.say("GET watched").await;
        assert!(
            outcome(ring, &monitor)
                .await
                .contains("\"GET\" \"watched\"")
        );
        monitor.close();
        ring.sent_within(10_000).await;
    });
}

#[test]
fn threads_follow_users_and_log_their_denials() {
    at_node_and_router(async |ring, port| {
        let (admin, client) = (ring.connect_at(port), ring.connect_at(port));
        ask(&admin, "ACL LOG RESET; ACL SETUSER ann on >p ~a ~b +@all").await;
        client.say("AUTH ann p").await;
        move_out(ring, &client, "GET a").await;
        let script = "EVAL return(redis.call('GET','secret')) 1 a";
        assert!(client.say(script).await.contains("No permissions"));
        let log = admin.say("ACL LOG").await;
        assert!(log.contains("reason key context lua"), "{log}");
        assert_eq!(admin.say("ACL SETUSER ann resetkeys ~a").await, "OK");
        assert!(client.say("GET b").await.starts_with("NOPERM"));
        move_out(ring, &client, "GET a").await;
        assert_eq!(admin.say("ACL DELUSER ann").await, "1");
        ring.sent_within(100).await;
        assert!(client.is_closed());
    });
}

#[test]
fn all_threads_know_the_same_scripts() {
    const BY_HASH: &str = "EVALSHA 63143b6f8007b98c53ca2149822777b3566f9241 1 a";
    at_node_and_router(async |ring, port| {
        let (first, second) = (on_thread(ring, port).await, on_thread(ring, port).await);
        assert_eq!(first.say("EVAL return 1 a").await, "nil");
        assert_eq!(second.say(BY_HASH).await, "nil");
        move_out(ring, &second, BY_HASH).await;
        assert_eq!(ring.connect_at(port).say("SCRIPT FLUSH").await, "OK");
        for client in [first, second] {
            assert!(client.say(BY_HASH).await.starts_with("NOSCRIPT"));
        }
    });
}

#[test]
fn a_client_on_a_thread_gets_redirected_invalidations() {
    at_node_and_router(async |ring, port| {
        let (target, reader) = (ring.connect_at(port), ring.connect_at(port));
        target.use_resp3().await;
        let id = target.say("CLIENT ID").await;
        move_out(ring, &target, "PING").await;
        ask(&reader, &format!("CLIENT TRACKING on REDIRECT {id}; GET a")).await;
        ring.connect(2).say("INCR a").await;
        assert_eq!(outcome(ring, &target).await, "invalidate a");
    });
}

#[test]
fn a_cluster_client_on_a_thread_is_redirected() {
    Ring::run(threaded(options(3)), async |ring| {
        let client = ring.connect_at(Port::Cluster(1));
        move_out(ring, &client, "GET b").await;
        let replies = client
            .ask(&["INCR b", "GET c", "MGET b {b}2 a", "GET b"])
            .await;
        let words = replies.iter().map(Reply::args);
        let codes = Vec::from_iter(words.map(|words| words.split(' ').next().unwrap().to_owned()));
        assert_eq!(codes, ["1", "MOVED", "CROSSSLOT", "1"]);
    });
}
