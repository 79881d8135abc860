//! What subscribers get, and who is closed, when nodes restart, crash or lose contact.

use kvorum_base::{Bug, NodeId, Planted};
use kvorum_manager::{Capacity, Command, MANAGER};
use kvorum_node::format::peer::PeerMessage;
use kvorum_raft::Body;
use kvorum_sim::cluster::founding::{CLUSTER, directory_of};
use kvorum_sim::cluster::host::End;
use kvorum_sim::cluster::options::{Options, addresses_of};
use kvorum_sim::cluster::reply::Reply;
use kvorum_sim::cluster::scale::{Port, Ring, Session};
use kvorum_sim::{bugs, on_seeds, planted};

const SCRIPT: &str = "redis.call('PUBLISH',ARGV[1],ARGV[2])";

fn options(seed: u64) -> Options {
    Options::draw(seed).about_ports()
}

fn with_bug(bug: Bug) -> Options {
    let planted = Planted::with(bug);
    Options {
        planted,
        ..options(1)
    }
}

async fn subscriber(ring: &Ring, port: Port, channel: &str) -> Session {
    let session = ring.connect_at(port);
    let reply = session.say(&format!("SUBSCRIBE {channel}")).await;
    assert_eq!(reply, format!("subscribe {channel} 1"));
    session
}

/// Returns the texts of the messages that have arrived.
async fn texts(subscriber: &Session) -> Vec<String> {
    let text = |message: &Reply| message.args().rsplit(' ').next().map(str::to_owned);
    subscriber
        .received()
        .await
        .iter()
        .filter_map(text)
        .collect()
}

async fn enable_events(ring: &Ring) {
    let line = "CONFIG SET notify-keyspace-events E$";
    assert_eq!(ring.connect(1).say(line).await, "OK");
}

/// Restarts each node in order while a router's client publishes in all ways. Returns the first complaint of
/// the subscribers at the routers.
async fn restart_in_turn(ring: &Ring) -> Result<(), String> {
    enable_events(ring).await;
    let mut subscribers = Vec::new();
    for channel in ["direct", "queued", "script", "__keyevent@0__:set"] {
        for router in 0..2 {
            subscribers.push(subscriber(ring, Port::Router(router), channel).await);
        }
    }
    let (publisher, mut count) = (ring.connect_router(), 0);
    for node in [1, 2, 3, 1, 2, 3] {
        ring.shut_down(node);
        for _ in 0..100 {
            let lines = format!(
                "PUBLISH direct {count};MULTI;SET {count} x;PUBLISH queued {count};EXEC;\
                 EVAL {SCRIPT} 1 {count} script {count}"
            );
            let replies = publisher.ask(&Vec::from_iter(lines.split(';'))).await;
            let has_failed = replies.iter().any(|reply| matches!(reply, Reply::Error(_)));
            assert!(replies.len() == 6 && !has_failed, "{replies:?}");
            count += 1;
            if !ring.host(node).is_up() {
                ring.host(node).start();
            }
        }
        let is_stopping = ring.host(node).with_node(|node| node.status().stopping);
        assert_eq!(is_stopping, Some(false));
        ring.sent_within(2_000).await;
    }
    let expected = Vec::from_iter((0..count).map(|number: u32| number.to_string()));
    for (at, subscriber) in subscribers.iter().enumerate() {
        let mut texts = texts(subscriber).await;
        if at >= 6 {
            // The events of two shards have no order.
            texts.sort_by_key(|text| text.parse::<u32>().ok());
        }
        if texts != expected || subscriber.is_closed() {
            return Err(format!("subscriber {at} has {} of {count}", texts.len()));
        }
    }
    Ok(())
}

#[test]
#[ignore = "takes long"]
fn an_orderly_restart_loses_and_repeats_nothing_and_closes_no_subscriber_of_a_router() {
    on_seeds(2, |seed| {
        assert_eq!(Ring::run(options(seed), restart_in_turn), Ok(()));
    });
    assert!(Ring::run(with_bug(bugs::HANDOVER_REPEATS), restart_in_turn).is_err());
}

#[test]
fn lost_frames_are_sent_again_before_publish_is_answered() {
    Ring::run(options(1), async |ring| {
        let subscriber = subscriber(ring, Port::Redis(2), "news").await;
        let publisher = ring.connect(1);
        ring.enable(1, 2, false);
        publisher.tell(&["PUBLISH news 1", "PUBLISH news 2"]);
        ring.sent_within(500).await;
        assert_eq!(publisher.received().await, []);
        ring.enable(1, 2, true);
        publisher.tell(&["PUBLISH news 3"]);
        ring.sent_within(500).await;
        assert_eq!(publisher.received().await, [const { Reply::Int(1) }; 3]);
        assert_eq!(texts(&subscriber).await, ["1", "2", "3"]);
        assert!(!subscriber.is_closed());
    });
}

#[test]
fn a_witness_closes_the_subscriber_of_a_message_whose_node_has_crashed() {
    let is_closed = async |ring: &Ring| {
        let missing = subscriber(ring, Port::Redis(2), "news").await;
        let served = subscriber(ring, Port::Redis(3), "news").await;
        ring.enable(1, 2, false);
        ring.enable(2, 1, false);
        assert_eq!(ring.connect(1).say("PUBLISH news 1").await, "2");
        ring.host(1).end(End::Killed);
        ring.sent_within(5_000).await;
        assert_eq!(texts(&missing).await, [""; 0]);
        assert_eq!(texts(&served).await, ["1"]);
        assert!(!served.is_closed());
        missing.is_closed()
    };
    assert!(Ring::run(options(1), is_closed));
    assert!(!Ring::run(with_bug(bugs::LOSS_UNTOLD), is_closed));
}

/// Runs a test on three nodes, and a fourth machine that has yet to [`join`].
fn run_with_spare(test: impl AsyncFnOnce(&Ring)) {
    let options = Options {
        spares: 1,
        ..options(1)
    };
    Ring::run(options, async |ring| {
        ring.host(4).end(End::Killed);
        test(ring).await;
    });
}

async fn join(ring: &Ring) {
    let command = Command::RegisterNode {
        cluster: CLUSTER,
        directory: directory_of(3),
        addresses: addresses_of(NodeId(4)),
        capacity: Capacity::default(),
    };
    assert!(ring.manage(command).await);
    ring.host(4).start();
}

async fn primary_of_manager(ring: &Ring) -> u64 {
    ring.sent_within(0).await;
    let sent = ring.sent_within(500).await;
    let heartbeat = sent.iter().find(|sent| {
        matches!(&sent.message, PeerMessage::Raft { group: MANAGER, message, .. }
            if matches!(message.body, Body::Heartbeat { .. }))
    });
    heartbeat.expect("a heartbeat").from.get()
}

#[test]
fn a_new_node_closes_its_subscribers_if_a_node_that_does_not_know_it_publishes_and_crashes() {
    run_with_spare(async |ring| {
        let primary = primary_of_manager(ring).await;
        let unaware = if primary == 3 { 2 } else { 3 };
        // A node without a manager asks the others for news at every other second. Begin just after that.
        let now_ms = ring.cluster.world.now().0 / 1000;
        ring.sent_within(2_050 - now_ms % 2_000).await;
        ring.enable(primary, unaware, false);
        // A real node accepts no link from an unknown one.
        ring.enable(4, unaware, false);
        join(ring).await;
        ring.sent_within(100).await;
        let missing = subscriber(ring, Port::Redis(4), "news").await;
        assert_eq!(ring.connect(unaware).say("PUBLISH news 1").await, "0");
        ring.host(unaware).end(End::Killed);
        ring.sent_within(5_000).await;
        assert!(missing.is_closed());

        let later = subscriber(ring, Port::Redis(4), "news").await;
        assert_eq!(ring.connect(1).say("PUBLISH news 2").await, "1");
        ring.sent_within(5_000).await;
        assert_eq!(texts(&later).await, ["2"]);
        assert!(!later.is_closed());
    });
}

#[test]
fn a_join_and_the_restarts_after_it_close_no_subscriber_of_the_new_node() {
    run_with_spare(async |ring| {
        assert_eq!(ring.connect(1).say("PUBLISH news 0").await, "0");
        join(ring).await;
        let subscriber = subscriber(ring, Port::Redis(4), "news").await;
        for node in 1..=3 {
            ring.shut_down(node);
            while ring.host(node).is_up() {
                ring.sent_within(1).await;
            }
            ring.host(node).start();
            ring.connect(node).tell(&[&format!("PUBLISH news {node}")]);
            ring.sent_within(2_000).await;
        }
        assert_eq!(texts(&subscriber).await, ["1", "2", "3"]);
        assert!(!subscriber.is_closed());
    });
}

#[test]
fn messages_pass_on_a_link_that_is_busy_with_log_entries() {
    Ring::run(options(1), async |ring| {
        let subscriber = subscriber(ring, Port::Redis(2), "news").await;
        ring.host(1).congest();
        let publisher = ring.connect(1);
        publisher.tell(&["PUBLISH news 1"]);
        ring.sent_within(5_000).await;
        assert_eq!(publisher.received().await, [Reply::Int(1)]);
        assert_eq!(texts(&subscriber).await, ["1"]);
        assert!(!subscriber.is_closed());
    });
}

#[test]
fn a_handover_whose_new_link_breaks_late_closes_the_subscribers() {
    // The router subscribes at one of the nodes.
    for old in 1..=3 {
        Ring::run(options(1), async |ring| {
            let subscriber = subscriber(ring, Port::Router(0), "news").await;
            let others = [old % 3 + 1, (old + 1) % 3 + 1];
            ring.shut_down(old);
            ring.sent_within(3).await;
            // The router asks for the handover, but gets its answer only after it could have dialled again.
            ring.stall_answers(old, 150);
            ring.sent_within(50).await;
            assert_eq!(ring.connect(others[0]).say("PUBLISH news 1").await, "1");
            for node in others {
                ring.break_connections(node);
            }
            ring.sent_within(5_000).await;
            assert!(subscriber.is_closed() || texts(&subscriber).await == ["1"]);
        });
    }
}

#[test]
fn letters_whose_events_never_come_are_refused() {
    Ring::run(options(1), async |ring| {
        let client = ring.connect(1);
        let set = async |letters| {
            let line = format!("CONFIG SET notify-keyspace-events {letters}");
            client.say(&line).await
        };
        for letters in ["KEA", "AKE", "g$lshzxetdKE", "Egx"] {
            assert_eq!(set(letters).await, "OK");
        }
        for (letters, refused) in [
            ("KEAn", 'n'),
            ("Em", 'm'),
            ("oK", 'o'),
            ("Ecx", 'c'),
            ("KEa", 'a'),
        ] {
            let reply = set(letters).await;
            let why = format!("kvorum has no events for '{refused}'");
            assert!(reply.starts_with("ERR") && reply.contains(&why), "{reply}");
        }
        let setting = client.say("CONFIG GET notify-keyspace-events").await;
        assert_eq!(setting, "notify-keyspace-events gxE");
    });
}

#[test]
fn a_node_that_is_cut_off_acknowledges_no_message_and_closes_its_subscribers() {
    Ring::run(options(1), async |ring| {
        let alone = subscriber(ring, Port::Redis(1), "other").await;
        let _distant = subscriber(ring, Port::Redis(2), "news").await;
        for (from, to) in [(1, 2), (1, 3), (2, 1), (3, 1)] {
            ring.enable(from, to, false);
        }
        let publisher = ring.connect(1);
        for (line, code, wait_ms) in [
            ("PUBLISH news 1", "UNKNOWN", 2_000),
            ("PUBLISH news 2", "CLUSTERDOWN", 8_000),
            ("SUBSCRIBE news", "CLUSTERDOWN", 8_000),
        ] {
            publisher.tell(&[line]);
            ring.sent_within(wait_ms).await;
            let reply = Reply::Array(publisher.received().await).args();
            assert!(reply.starts_with(code), "{line}: {reply}");
        }
        assert!(alone.is_closed());
    });
}

#[test]
fn a_node_that_lacks_its_state_does_not_take_the_cluster_for_an_older_one() {
    let options = Options {
        shards: 1,
        snapshot_after: 64 << 10,
        ..options(1)
    };
    Ring::run(options, async |ring| {
        let (client, write) = (ring.connect(1), format!("SET b {}", "x".repeat(10_000)));
        for _ in 0..200 {
            assert_eq!(client.say(&write).await, "OK");
        }
        ring.sent_within(2_000).await;
        (1..=3).for_each(|node| ring.host(node).end(End::Killed));
        assert!(ring.host(3).flip_snapshot());
        ring.host(3).start();
        ring.sent_within(10_000).await;
        let publisher = ring.connect(3);
        publisher.tell(&["PUBLISH news 1"]);
        ring.sent_within(8_000).await;
        let reply = Reply::Array(publisher.received().await).args();
        assert!(reply.starts_with("CLUSTERDOWN"), "{reply}");
    });
}

#[test]
fn a_failover_closes_only_the_subscribers_that_may_have_a_gap() {
    for is_idle in [true, false] {
        Ring::run(options(1), async |ring| {
            enable_events(ring).await;
            let mut subscribers = Vec::new();
            for channel in ["direct", "script", "__keyevent@0__:set"] {
                subscribers.push(subscriber(ring, Port::Redis(1), channel).await);
            }
            let client = ring.connect(3);
            assert_eq!(client.say("PUBLISH direct 1").await, "1");
            // The keys lie in all shards, so node 3 publishes for some.
            for key in 0..20 {
                client.say(&format!("EVAL {SCRIPT} 1 {key} script 1")).await;
            }
            if is_idle {
                ring.sent_within(5_000).await;
            }
            ring.host(3).end(End::Killed);
            ring.sent_within(6_000).await;
            let closed = Vec::from_iter(subscribers.iter().map(Session::is_closed));
            assert_eq!(closed, [false, !is_idle, !is_idle]);
        });
    }
}

#[test]
fn a_router_sends_an_unanswered_message_again_and_it_arrives_once() {
    let publish = async |ring: &Ring| {
        (1..=3).for_each(|node| ring.lose_answers(node));
        let subscriber = subscriber(ring, Port::Redis(1), "news").await;
        let publisher = ring.connect_router();
        publisher.tell(&["PUBLISH news 1"]);
        ring.sent_within(50).await;
        assert_eq!(texts(&subscriber).await, ["1"]);
        (1..=3).for_each(|node| ring.break_deaf_connections(node));
        ring.sent_within(2_000).await;
        assert_eq!(publisher.received().await, [Reply::Int(1)]);
        texts(&subscriber).await.len()
    };
    assert_eq!(Ring::run(options(1), publish), 0);
    assert_eq!(Ring::run(with_bug(bugs::REPEAT_DELIVERED), publish), 1);
}

#[test]
fn a_router_closes_its_subscribers_when_their_link_breaks() {
    Ring::run(options(1), async |ring| {
        let first = subscriber(ring, Port::Router(0), "news").await;
        (1..=3).for_each(|node| ring.break_connections(node));
        ring.sent_within(1_000).await;
        assert!(first.is_closed());
        let second = subscriber(ring, Port::Router(0), "news").await;
        assert_eq!(ring.connect(1).say("PUBLISH news 1").await, "1");
        ring.sent_within(50).await;
        assert_eq!(texts(&second).await, ["1"]);
    });
}

#[test]
fn a_script_gets_the_count_in_one_commit_if_it_names_the_channel() {
    Ring::run(options(1), async |ring| {
        let _own = subscriber(ring, Port::Redis(1), "news").await;
        let _routed = subscriber(ring, Port::Router(0), "news").await;
        ring.connect(2).say("PSUBSCRIBE n*").await;
        ring.connect(3).say("SSUBSCRIBE news").await;
        let library = "#!lua name=l\nredis.register_function('f', function(keys) \
            return redis.call('publish', keys[1], 'x') end)";
        let client = ring.connect(1);
        client.query_with_args(&["FUNCTION", "LOAD", library]).await;
        let rollbacks = || {
            let of_node = |node| {
                ring.host(node)
                    .with_node(|node| node.status().counters.taken_back)
            };
            (1..=3).filter_map(of_node).sum::<u64>()
        };
        for (line, expected, is_predicted) in [
            (
                "EVAL return(redis.call('publish',KEYS[1],'x')) 1 news",
                "3",
                true,
            ),
            (
                "EVAL return(redis.call('SPUBLISH',ARGV[1],'x')) 0 news",
                "1",
                true,
            ),
            (
                "EVAL return(redis.call(ARGV[1],KEYS[1],'x')) 1 news publish",
                "3",
                true,
            ),
            (
                "EVAL return(redis.call('publish',ARGV[1],'x')) 0 other",
                "0",
                true,
            ),
            (
                "EVAL return(redis.call('pubsub','numsub',ARGV[1])) 0 news",
                "news 2",
                true,
            ),
            (
                "EVAL return(redis.call(ARGV[1]and'spublish'or'publish',KEYS[1],'x')) 1 news",
                "3",
                true,
            ),
            ("FCALL f 1 news", "3", true),
            ("EVAL redis.call('publish','ne'..'ws','x') 0", "nil", true),
            (
                "EVAL return(redis.call('publish','ne'..'ws','x')) 0",
                "3",
                false,
            ),
            (
                "EVAL_RO return(redis.call('pubsub','shardnumsub','news','n')) 0",
                "news 1 n 0",
                false,
            ),
        ] {
            for port in ring.ports() {
                let (client, before) = (ring.connect_at(port), rollbacks());
                let pipeline = client.ask(&[line, line, "MULTI", line, "EXEC"]).await;
                let expected = format!("{expected} {expected} OK QUEUED {expected}");
                assert_eq!(
                    Reply::Array(pipeline).args(),
                    expected,
                    "{line} at {port:?}"
                );
                assert_eq!(rollbacks() == before, is_predicted, "{line} at {port:?}");
            }
        }
    });
}

#[test]
fn a_script_that_runs_again_for_a_count_keeps_its_place_in_a_pipeline() {
    Ring::run(options(1), async |ring| {
        let (channel, get) = (
            "'job:'..redis.call('incr',KEYS[1])",
            "redis.call('get',KEYS[1])",
        );
        for port in [Port::Cluster(1), Port::Redis(2), Port::Router(0)] {
            for (script, reply) in [
                (
                    format!("EVAL return(redis.call('publish',{channel},'x'))"),
                    "0",
                ),
                (
                    format!("EVAL pcall(redis.call,'publish',{channel},'x')"),
                    "nil",
                ),
                (
                    format!("EVAL_RO return{{redis.call('pubsub','numsub','n'),{get}}}"),
                    "n 0 1",
                ),
            ] {
                let (client, script) = (ring.connect_at(port), format!("{script} 1 b"));
                client.say("SET b 1").await;
                let replies = Reply::Array(client.ask(&[&script, "SET b 5", "GET b"]).await);
                assert_eq!(
                    replies.args(),
                    format!("{reply} OK 5"),
                    "{script} at {port:?}"
                );
                assert_eq!(client.say("GET b").await, "5", "{script} at {port:?}");
            }
        }
        let client = ring.connect_at(Port::Cluster(1));
        let hidden = format!("EVAL return(redis.call('pub'..'lish',{channel},'x')) 1 b");
        let replies = client.ask(&[&hidden, "INCR b"]).await;
        assert!(
            replies[0].args().ends_with("Send it by itself"),
            "{replies:?}"
        );
        assert_eq!(replies[1].args(), "6");
        assert_eq!(client.say(&hidden).await, "0");
        assert_eq!(client.say("GET b").await, "7");
        let foreign = "EVAL_RO return{redis.call('pubsub','numsub','n'),redis.call('get','a')} 1 b";
        assert!(client.say(foreign).await.contains("non local key"));
    });
}

#[test]
fn scripts_that_compute_their_channel_from_a_counter_run_again_only_once() {
    const CLIENTS: u64 = 20;
    Ring::run(options(1), async |ring| {
        let _exact = subscriber(ring, Port::Redis(2), "job:7").await;
        let listener = ring.connect(3);
        listener.say("PSUBSCRIBE job:1*").await;
        let clients = Vec::from_iter((0..CLIENTS).map(|_| ring.connect(1)));
        for client in &clients {
            client.tell(&[
                "EVAL return(redis.call('publish','job:'..redis.call('incr',KEYS[1]),'x')) 1 b",
            ]);
        }
        ring.sent_within(1_000).await;
        let mut reached = 0;
        for client in &clients {
            let count = Reply::Array(client.received().await).args();
            reached += count.parse::<u64>().expect("a count");
        }
        // The channels 1, 7, and 10 to 19 have a subscriber.
        assert_eq!(reached, 12);
        let rollbacks = ring
            .host(1)
            .with_node(|node| node.status().counters.taken_back);
        assert!(rollbacks <= Some(CLIENTS), "{rollbacks:?}");
    });
}

#[test]
fn a_script_that_runs_again_for_a_count_writes_and_publishes_once() {
    Ring::run(options(1), async |ring| {
        let subscriber = subscriber(ring, Port::Redis(2), "job:7").await;
        let script = "local sum = 0 for i = 1, 200 do \
            sum = sum + redis.call('publish', 'job:' .. redis.call('incr', KEYS[1]), i) end return sum";
        let client = ring.connect(1);
        let reply = client.query_with_args(&["EVAL", script, "1", "id"]).await;
        assert_eq!(
            (reply, client.say("GET id").await),
            (Reply::Int(1), "200".to_owned())
        );
        assert_eq!(texts(&subscriber).await, ["7"]);
    });
}

#[test]
#[ignore = "takes long"]
fn the_checker_of_subscribers_catches_its_bugs() {
    for bug in [bugs::MESSAGE_UNCONFIRMED, bugs::GAP_IGNORED] {
        let hunted = planted::hunt(bug.name(), 1, 1, |line| println!("{line}"));
        assert_eq!(hunted, Ok(()));
    }
}
