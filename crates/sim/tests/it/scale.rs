//! A node's work does not grow with the cluster: counts of messages among 24 nodes, in virtual time.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::{GroupId, NodeId};
use kvorum_front::limits::CONFIRMATION_MS_MAX;
use kvorum_manager::Command;
use kvorum_node::format::eviction::Hint;
use kvorum_node::format::manager::ManagerMessage;
use kvorum_node::format::peer::PeerMessage;
use kvorum_sim::bugs;
use kvorum_sim::cluster::host::End;
use kvorum_sim::cluster::options::Options;
use kvorum_sim::cluster::reply::Reply;
use kvorum_sim::cluster::scale::{NODES, Ring, Sent, Session};
use kvorum_sim::planted;
use kvorum_sim::world::ms;

fn options() -> Options {
    Options::draw(2).about_scale()
}

fn channel(sent: &Sent) -> Option<&[u8]> {
    match &sent.message {
        PeerMessage::Published(message) => Some(&message.channel),
        _ => None,
    }
}

/// The receivers of the clients' messages among these, one for each copy.
fn copies(sent: &[Sent]) -> Vec<u64> {
    let is_of_client =
        |name: &[u8]| name == b"__kvorum__:batch" || !name.starts_with(b"__kvorum__");
    let is_copy = |sent: &&Sent| channel(sent).is_some_and(is_of_client);
    let mut receivers = Vec::from_iter(sent.iter().filter(is_copy).map(|sent| sent.to.get()));
    receivers.sort_unstable();
    receivers
}

/// Runs a command. Returns its reply, and the nodes to which it has sent a message.
async fn publish(ring: &Ring, publisher: &Session, line: &str) -> (Reply, Vec<u64>) {
    let reply = publisher.ask(&[line]).await.remove(0);
    (reply, copies(&ring.sent_within(50).await))
}

/// Each reply or message as its words.
fn texts(replies: &[Reply]) -> Vec<String> {
    replies.iter().map(Reply::args).collect()
}

#[test]
fn a_message_is_sent_once_for_one_subscriber_and_not_at_all_for_none() {
    Ring::run(options(), async |ring| {
        let publisher = ring.connect(5);
        for (subscribe, line, heard) in [
            ("SUBSCRIBE news", "PUBLISH news x", "message news x"),
            ("PSUBSCRIBE n*", "PUBLISH news x", "pmessage n* news x"),
            ("SSUBSCRIBE news", "SPUBLISH news x", "smessage news x"),
        ] {
            assert_eq!(
                publish(ring, &publisher, line).await,
                (Reply::Int(0), vec![])
            );
            let subscriber = ring.connect(17);
            subscriber.ask(&[subscribe]).await;
            assert_eq!(
                publish(ring, &publisher, line).await,
                (Reply::Int(1), vec![17])
            );
            assert_eq!(texts(&subscriber.received().await), [heard]);
            assert_eq!(
                publish(ring, &publisher, "PUBLISH other x").await,
                (Reply::Int(0), vec![])
            );
            subscriber.close();
            ring.sent_within(50).await;
        }

        let subscribers = [9, 9, 20, 5].map(|node| ring.connect(node));
        for subscriber in &subscribers {
            subscriber.ask(&["SUBSCRIBE news", "PSUBSCRIBE ne*"]).await;
        }
        assert_eq!(
            publish(ring, &publisher, "PUBLISH news x").await,
            (Reply::Int(8), vec![9, 20])
        );
        assert_eq!(
            publish(ring, &publisher, "SPUBLISH news x").await,
            (Reply::Int(0), vec![])
        );
    });
}

#[test]
fn a_keyspace_event_goes_only_to_its_subscriber() {
    Ring::run(options(), async |ring| {
        let (subscriber, writer) = (ring.connect(17), ring.connect(5));
        writer.ask(&["CONFIG SET notify-keyspace-events KEA"]).await;
        subscriber.ask(&["SUBSCRIBE __keyspace@0__:k"]).await;
        assert_eq!(publish(ring, &writer, "SET k 1").await.1, [17]);
        assert_eq!(
            texts(&subscriber.received().await),
            ["message __keyspace@0__:k set"]
        );
        assert_eq!(publish(ring, &writer, "SET other 1").await.1, []);
    });
}

#[test]
fn a_message_goes_only_to_the_node_of_a_subscribed_router() {
    Ring::run(options(), async |ring| {
        let (subscriber, mut receivers) = (ring.connect_router(), Vec::new());
        for node in 1..=NODES {
            let (publisher, channel) = (ring.connect(node), format!("news{node}"));
            subscriber.ask(&[&format!("SUBSCRIBE {channel}")]).await;
            let (count, copies) = publish(ring, &publisher, &format!("PUBLISH {channel} x")).await;
            assert_eq!(count, Reply::Int(1));
            assert_eq!(
                texts(&subscriber.received().await),
                [format!("message {channel} x")]
            );
            receivers.extend(copies);
        }
        // The router's own node sends no copy to another.
        assert_eq!(receivers, [receivers[0]; NODES as usize - 1]);
    });
}

#[test]
fn a_frozen_node_delays_confirmations_once_and_misses_no_subscriber() {
    Ring::run(options(), async |ring| {
        let (direct, routed, earlier) = (
            ring.connect(17),
            ring.connect_router(),
            ring.connect_router(),
        );
        let (publisher, frozen_publisher) = (ring.connect(5), ring.connect(12));
        earlier.ask(&["SUBSCRIBE old"]).await;
        ring.host(12).pause();
        direct.send(b"SUBSCRIBE news\r\nSUBSCRIBE more\r\nUNSUBSCRIBE more\r\nPING\r\n");
        routed.send(b"SUBSCRIBE news\r\n");
        // Longer than a router waits for the answer to a PING.
        ring.sent_within(1_100).await;
        let counts = publisher
            .ask(&["PUBLISH news early", "PUBLISH old x"])
            .await;
        assert_eq!(counts, [Reply::Int(2), Reply::Int(1)]);
        ring.sent_within(50).await;
        assert_eq!(texts(&earlier.received().await), ["message old x"]);
        assert_eq!(
            (direct.received().await, routed.received().await),
            (vec![], vec![])
        );

        ring.sent_within(CONFIRMATION_MS_MAX - 1_100).await;
        assert_eq!(
            texts(&direct.received().await),
            [
                "subscribe news 1",
                "subscribe more 2",
                "unsubscribe more 1",
                "message news early",
                "pong "
            ]
        );
        assert_eq!(
            texts(&routed.received().await),
            ["subscribe news 1", "message news early"]
        );
        direct.send(b"SUBSCRIBE late\r\n");
        ring.sent_within(10).await;
        assert_eq!(texts(&direct.received().await), ["subscribe late 2"]);

        frozen_publisher.send(b"PUBLISH late x\r\n");
        ring.host(12).resume();
        ring.sent_within(50).await;
        assert_eq!(texts(&direct.received().await), ["message late x"]);
    });
}

#[test]
fn pipelined_subscriptions_share_their_round_trips() {
    Ring::run(options(), async |ring| {
        let lines = Vec::from_iter((0..500).map(|number| format!("SUBSCRIBE news{number}")));
        let replies = ring
            .connect(17)
            .ask(&Vec::from_iter(lines.iter().map(String::as_str)))
            .await;
        let expected = (0..500).map(|number| format!("subscribe news{number} {}", number + 1));
        assert_eq!(texts(&replies), Vec::from_iter(expected));
        let sent = ring.sent_within(0).await;
        let acknowledgements = sent
            .iter()
            .filter_map(channel)
            .filter(|name| name.ends_with(b"knows-listeners"));
        assert_eq!(acknowledgements.count() as u64, NODES - 1);
    });
}

#[test]
fn each_rule_of_subscriptions_is_needed() {
    for bug in [
        bugs::SUBSCRIBE_CONFIRMED_EARLY,
        bugs::CENSUS_GAP_IGNORED,
        bugs::STALE_CENSUS_TRUSTED,
    ] {
        assert_eq!(
            planted::hunt(bug.name(), 1, 1, |line| println!("{line}")),
            Ok(())
        );
    }
}

/// For each sender and receiver, the milliseconds at which holdings were sent.
fn holdings(sent: &[Sent]) -> BTreeMap<(u64, u64), Vec<u64>> {
    let mut times = BTreeMap::<_, Vec<_>>::new();
    for sent in sent
        .iter()
        .filter(|sent| matches!(sent.message, PeerMessage::Hint(Hint::Holdings(_))))
    {
        times
            .entry((sent.from.get(), sent.to.get()))
            .or_default()
            .push(sent.at.as_millis());
    }
    times
}

#[test]
#[ignore = "takes long"]
fn holdings_go_to_neighbours_when_they_change_and_before_they_are_forgotten() {
    let options = Options {
        evicts: true,
        ..options()
    };
    Ring::run(options, async |ring| {
        let writer = ring.connect(1);
        for key in 0..240 {
            writer.ask(&[&format!("SET key{key} value")]).await;
        }
        ring.sent_within(1_000).await;

        let idle = holdings(&ring.sent_within(2_700).await);
        let neighbours = |from: u64| {
            [1, 2, NODES - 2, NODES - 1].map(|step| (from, (from - 1 + step) % NODES + 1))
        };
        assert_eq!(
            BTreeSet::from_iter(idle.keys().copied()),
            (1..=NODES).flat_map(neighbours).collect()
        );
        for times in idle.values() {
            // A receiver keeps them for a second, and two in a row may be lost.
            assert!(
                times.windows(2).all(|pair| 3 * (pair[1] - pair[0]) < 1_000),
                "{times:?}"
            );
            assert_eq!(times.len(), 10);
        }

        // Each of the three replicas has two neighbours without the shard, and tells them of every change.
        for length in 1..=20 {
            writer
                .ask(&[&format!("SET key0 {}", "x".repeat(10 * length))])
                .await;
            ring.cluster.world.sleep(ms(130)).await;
        }
        let busy = holdings(&ring.sent_within(0).await);
        assert_eq!(
            busy.values().filter(|times| times.len() >= 19).count(),
            3 * 2
        );
        assert_eq!(
            busy.values().filter(|times| times.len() <= 11).count(),
            idle.len() - 3 * 2
        );
    });
}

/// Changes the shard manager's state once. Returns the bytes that each node was sent as whole states, and as
/// changes.
async fn change_state(ring: &Ring) -> (BTreeMap<u64, usize>, BTreeMap<u64, usize>) {
    ring.sent_within(0).await;
    assert!(ring.manage(Command::IssueSessions { count: 1 }).await);
    let (mut whole, mut changed) = (BTreeMap::new(), BTreeMap::new());
    for sent in ring.sent_within(300).await {
        let (sums, bytes) = match &sent.message {
            PeerMessage::Manager(ManagerMessage::State(bytes)) => (&mut whole, bytes),
            PeerMessage::Manager(ManagerMessage::StateChanges { changes, .. }) => {
                (&mut changed, changes)
            }
            _ => continue,
        };
        *sums.entry(sent.to.get()).or_default() += bytes.len();
    }
    (whole, changed)
}

#[test]
#[ignore = "takes long"]
fn the_shard_manager_sends_changes_and_its_whole_state_after_a_loss() {
    Ring::run(options(), async |ring| {
        let state_at = |node| {
            ring.host(node)
                .with_node(|node| node.cluster().expect("a state").encode())
        };
        let all_agree = || (2..=NODES).all(|node| state_at(node) == state_at(1));
        change_state(ring).await;
        for _ in 0..5 {
            let (whole, changes) = change_state(ring).await;
            assert_eq!((whole.len(), changes.len()), (0, NODES as usize - 3));
            let state_bytes = state_at(1).expect("it runs").len();
            assert!(
                changes.values().all(|bytes| 50 * bytes < state_bytes),
                "{changes:?} of {state_bytes}"
            );
            assert!(all_agree());
        }

        let set_links_to_node_10 =
            |is_enabled| (0..3).for_each(|from| ring.cluster.enable(from, 9, is_enabled));
        set_links_to_node_10(false);
        change_state(ring).await;
        set_links_to_node_10(true);
        assert!(!all_agree());
        let (whole, _) = change_state(ring).await;
        assert_eq!(Vec::from_iter(whole.into_keys()), [10]);
        assert!(all_agree());

        // No further change shows the loss of the last one.
        set_links_to_node_10(false);
        change_state(ring).await;
        set_links_to_node_10(true);
        ring.sent_within(1_000).await;
        assert!(all_agree());
    });
}

/// The shards in which a replica has stood for election.
fn elections(sent: &[Sent]) -> BTreeSet<GroupId> {
    let group = |sent: &Sent| match &sent.message {
        PeerMessage::Raft { group, message, .. }
            if matches!(message.body, kvorum_raft::Body::PreVote { .. }) =>
        {
            Some(*group)
        }
        _ => None,
    };
    sent.iter().filter_map(group).collect()
}

#[test]
fn a_large_request_delays_only_the_elections_of_the_nodes_that_it_stalls() {
    Ring::run(options(), async |ring| {
        let client = ring.connect(10);
        client.send(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$20000000\r\n");
        client.send(&vec![b'x'; 9 << 20]);
        ring.sent_within(50).await;
        // Node 12 follows node 10, and leads a shard of which node 10 has no replica.
        ring.host(10).pause();
        ring.host(12).pause();
        ring.host(20).end(End::PowerCut);
        let sent = ring.sent_within(2_500).await;
        assert_eq!(elections(&sent), BTreeSet::from([GroupId(20)]));
        let leads = |sent: &Sent| {
            matches!(
                sent.message,
                PeerMessage::Leads {
                    group: GroupId(20),
                    ..
                }
            )
        };
        assert!(
            sent.iter()
                .any(|sent| leads(sent) && sent.from != NodeId(20))
        );
    });
}
