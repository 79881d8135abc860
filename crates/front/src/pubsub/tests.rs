//! Tests of one node's subscriber reports and another's counts of them, with each loss staged by hand.

use kvorum_base::{ConnId, NodeId};
use kvorum_resp::{ArgsBuf, Replies};

use super::LEASED_COUNTS;
use super::delivery::{self, Peer};
use super::format::{Class, Item};
use super::listeners::{Kind, Listeners, Message, Subscriber, Weight};
use super::reporter::Reporter;
use super::subscriber_counts::SubscriberCounts;
use crate::env::Env;
use crate::limits::{
    SHARED_MESSAGE_BYTES_MIN, SUBSCRIBER_COUNTS_FORGET_MS, SUBSCRIBER_COUNTS_LEASE_MS,
    SUBSCRIBER_COUNTS_MESSAGE_BYTES,
};

const NODE: NodeId = NodeId(1);

/// A reporting and a receiving node. Each knows the other as [`NODE`].
#[derive(Default)]
struct Pair {
    env: Env,
    listeners: Listeners,
    reporter: Reporter,
    subscriber_counts: SubscriberCounts,
    is_down: bool,
}

impl Pair {
    fn new() -> Self {
        let mut pair = Self::default();
        (pair.env.config.tick_ms, pair.env.config.incarnation) = (10, 7);
        pair.heartbeat();
        pair
    }

    fn subscribe(&mut self, kind: Kind, name: &str) {
        let args = ArgsBuf::from_iter(["", name]);
        let who = Subscriber {
            conn: ConnId::default(),
            weight: Weight::Counted,
        };
        self.listeners
            .change(who, kind, true, args.as_args(), &mut Replies::nobody());
        self.reporter.note(vec![(kind, name.into())]);
    }

    fn take_reports(&mut self) -> Vec<Message> {
        let peer = Peer {
            node: NODE,
            is_live: !self.is_down,
            is_silent: false,
            has_streams: true,
            is_voter: true,
        };
        let mut deliveries = Vec::new();
        self.reporter
            .report(&self.env, &self.listeners, &[peer], &mut deliveries);
        deliveries
            .into_iter()
            .flat_map(|delivery| delivery.messages)
            .collect()
    }

    fn receive(&mut self, reports: &[Message]) {
        for report in reports {
            let heard = self.subscriber_counts.receive(
                &self.env,
                NODE,
                &report.text,
                report.channel == LEASED_COUNTS,
            );
            if let Some((_, epoch)) = heard.expect("a report") {
                self.reporter.acknowledge(NODE, epoch);
            }
        }
    }

    fn exchange(&mut self) {
        let reports = self.take_reports();
        self.receive(&reports);
    }

    fn heartbeat(&mut self) {
        self.reporter.tick(true);
        self.exchange();
    }

    fn reached(&self, channel: &str) -> u64 {
        self.subscriber_counts
            .reached(ArgsBuf::from_iter(["PUBLISH", channel, "x"]).as_args())
    }

    fn filters(&self) -> bool {
        self.subscriber_counts.may_filter(&self.env, NODE)
    }
}

#[test]
fn a_lost_report_ends_filtering_until_it_is_made_up_for() {
    let mut pair = Pair::new();
    pair.subscribe(Kind::Channel, "news");
    let early = pair.take_reports();
    pair.receive(&early);
    assert!(pair.filters());
    pair.subscribe(Kind::Pattern, "n*");
    let epoch = pair.reporter.open_epoch();
    pair.take_reports();
    assert_eq!(pair.reporter.acknowledged_epoch(), Some(epoch - 1));

    pair.subscribe(Kind::Channel, "news");
    pair.exchange();
    pair.receive(&early);
    assert_eq!(pair.reporter.acknowledged_epoch(), Some(epoch));
    assert_eq!((pair.filters(), pair.reached("news")), (false, 2));
    assert_eq!(Vec::from_iter(pair.subscriber_counts.gaps()), [(NODE, 7)]);

    pair.reporter.list_for(NODE);
    pair.heartbeat();
    assert_eq!(
        (
            pair.filters(),
            pair.reached("news"),
            pair.subscriber_counts.gaps().count()
        ),
        (true, 3, 0)
    );
}

#[test]
fn a_list_in_pieces_counts_only_when_it_is_whole() {
    let mut pair = Pair::new();
    let names = ["a", "b", "c"].map(|letter| letter.repeat(SUBSCRIBER_COUNTS_MESSAGE_BYTES));
    for (kind, name) in [Kind::Channel, Kind::Channel, Kind::Shard]
        .into_iter()
        .zip(&names)
    {
        pair.subscribe(kind, name);
    }
    let fragments = pair.take_reports();
    pair.receive(&fragments[..2]);
    assert_eq!((fragments.len(), pair.filters()), (3, false));

    pair.reporter.list_for(NODE);
    for fragment in 0..3 {
        // This name sorts before the position that the full list has reached.
        pair.subscribe(Kind::Channel, "0");
        pair.heartbeat();
        assert_eq!((pair.filters(), pair.reached("0")), (false, fragment + 1));
    }
    pair.heartbeat();
    assert!(pair.filters());
    for (command, name) in ["PUBLISH", "PUBLISH", "SPUBLISH"].into_iter().zip(&names) {
        assert_eq!(
            pair.subscriber_counts
                .reached(ArgsBuf::from_iter([command, name, "x"]).as_args()),
            1
        );
    }
}

#[test]
fn a_lease_ends_with_silence_a_stall_a_broken_link_or_a_report_without_one() {
    let ends: [fn(&mut Pair); 4] = [
        |pair| pair.env.now_tick += SUBSCRIBER_COUNTS_LEASE_MS / 10,
        |pair| pair.env.now_us += SUBSCRIBER_COUNTS_LEASE_MS * 1000,
        |pair| pair.subscriber_counts.end_lease(NODE),
        |pair| {
            pair.is_down = true;
            pair.heartbeat();
            assert_eq!(pair.reporter.acknowledged_epoch(), None);
        },
    ];
    let mut pair = Pair::new();
    pair.subscribe(Kind::Channel, "news");
    for end in ends {
        pair.heartbeat();
        assert!(pair.filters());
        end(&mut pair);
        assert_eq!((pair.filters(), pair.reached("news")), (false, 1));
    }
    pair.env.now_tick += SUBSCRIBER_COUNTS_FORGET_MS / 10 + 1;
    pair.subscriber_counts.forget_silent(&pair.env);
    assert_eq!(pair.reached("news"), 0);
}

#[test]
fn a_restarted_node_begins_without_subscribers() {
    let mut pair = Pair::new();
    pair.subscribe(Kind::Channel, "news");
    pair.exchange();
    (pair.reporter, pair.listeners, pair.env.config.incarnation) =
        (Reporter::default(), Listeners::default(), 8);
    pair.subscribe(Kind::Channel, "other");
    pair.take_reports();
    pair.heartbeat();
    assert_eq!((pair.filters(), pair.reached("news")), (false, 0));
}

#[test]
fn nodes_with_the_same_messages_share_a_delivery_and_a_large_message_has_its_own() {
    let mut pair = Pair::new();
    pair.subscribe(Kind::Channel, "news");
    pair.exchange();
    let peers = [1, 2, 3].map(|node| Peer {
        node: NodeId(node),
        is_live: node < 3,
        is_silent: false,
        has_streams: true,
        is_voter: true,
    });
    let large = vec![0; SHARED_MESSAGE_BYTES_MIN];
    let messages = [
        (&b"news"[..], &b"a"[..]),
        (b"other", b"b"),
        (b"news", &large),
    ];
    let messages = messages.map(|(channel, text)| Message::new(channel, text));
    let messages = messages.map(|message| Item::unnumbered(Class::Published, message));
    let mut deliveries = Vec::new();
    delivery::route(
        &pair.env,
        &pair.subscriber_counts,
        &peers,
        &messages,
        |to, items| deliveries.push((to, Vec::from_iter(items.into_iter().cloned()))),
    );
    let expected = [
        (&[1][..], &messages[..1]),
        (&[2, 3], &messages[..2]),
        (&[1, 2, 3], &messages[2..]),
    ];
    let expected = expected
        .map(|(to, messages)| (to.iter().copied().map(NodeId).collect(), messages.to_vec()));
    assert_eq!(deliveries, expected);
}

#[test]
fn a_report_that_was_held_up_gives_no_lease() {
    let mut pair = Pair::new();
    pair.reporter.tick(true);
    let late = pair.take_reports();
    pair.env.now_us += 2 * SUBSCRIBER_COUNTS_LEASE_MS * 1000;
    pair.receive(&late);
    assert!(!pair.filters());
    pair.heartbeat();
    assert!(pair.filters());
}
