//! A real router's link to a real node.

use std::collections::BTreeMap;

use kvorum_base::{ConnId, NodeId};
use kvorum_front::{self as front, Event, LinkId, LinkKeys, PortMode, RouterCore};
use kvorum_node::Config;

use crate::replicas::Fixture;

/// The node's number for the link, and the router's for its clients.
const LINK: ConnId = conn(0);
const WRITER: ConnId = conn(1);
const READER: ConnId = conn(2);

const fn conn(index: u32) -> ConnId {
    ConnId {
        index,
        generation: 0,
    }
}

fn opened(conn: ConnId, mode: PortMode) -> Event<'static> {
    Event::Opened {
        conn,
        address: "",
        local_address: "",
        mode,
    }
}

/// Lets both work and talk for a while. The node's disk does nothing.
fn talk(router: &mut RouterCore, link: LinkId, fixture: &mut Fixture) {
    for _ in 0..10 {
        router.step(Event::EndOfTurn, &mut Vec::new());
        let data = &std::mem::take(router.front().link_output(link).expect("a link")).to_vec();
        fixture.event(kvorum_node::Event::Front(Event::Bytes { conn: LINK, data }));
        fixture.turn();
        let data = &std::mem::take(fixture.node.front().output(LINK).expect("a link")).to_vec();
        router.step(Event::LinkBytes { link, data }, &mut Vec::new());
    }
}

#[test]
fn on_a_numbered_link_a_write_that_waits_for_the_disk_delays_no_other_client() {
    let secret = LinkKeys {
        key: Some([1; 32]),
        ..LinkKeys::default()
    };
    for (links, early) in [(secret, &b"$-1\r\n"[..]), (LinkKeys::default(), b"")] {
        let config = Config {
            links: secret,
            ..crate::host::config(NodeId(1), 1, 1 << 20, 1 << 20)
        };
        let mut fixture = Fixture::start_as(config, BTreeMap::new(), usize::MAX);
        for _ in 0..200 {
            fixture.event(kvorum_node::Event::Tick);
            fixture.turn();
            fixture.sync();
        }
        let mut router = RouterCore::new(front::Config {
            seeds: vec!["127.0.0.1:7001".to_owned()],
            links,
            tick_ms: 10,
            deadline_ticks: 500,
            ..front::Config::default()
        });
        let effects = &mut Vec::new();
        router.step(Event::Tick, effects);
        router.step(Event::EndOfTurn, effects);
        let [front::Effect::Dial { link, .. }] = effects[..] else {
            panic!("{effects:?}")
        };
        fixture.event(kvorum_node::Event::Front(opened(LINK, PortMode::Primary)));
        router.step(Event::LinkUp { link }, effects);
        for (conn, data) in [(WRITER, &b"SET a 1\r\n"[..]), (READER, b"GET b\r\n")] {
            router.step(opened(conn, PortMode::Redis), effects);
            router.step(Event::Bytes { conn, data }, effects);
            talk(&mut router, link, &mut fixture);
        }
        let told = |router: &mut RouterCore| {
            [WRITER, READER].map(|conn| router.front().output(conn).expect("a client").to_vec())
        };
        assert_eq!(told(&mut router), [b"", early]);
        fixture.sync();
        talk(&mut router, link, &mut fixture);
        assert_eq!(told(&mut router), [b"+OK\r\n", b"$-1\r\n"]);
    }
}
