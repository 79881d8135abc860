//! A panic in a read, in a search or in indexing ends no node.

use crate::operations::node_states::wait_for_status;
use crate::requests::one_view::say;
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::TempDir;
use crate::support::resp::Reply::{Error, Integer, List};
use crate::support::resp::{Client, bulk, ok};

fn node_with(dir: &TempDir, panic: &str) -> (Node, Client) {
    let node = cluster_of(dir, 1, 1, |_| Vec::new(), &[("KVORUM_TEST_PANIC", panic)]).remove(0);
    let mut client = Client::connect(node.redis_port()).unwrap();
    for line in [
        "FT.CREATE good PREFIX 1 a SCHEMA t TAG",
        "FT.CREATE poison PREFIX 1 b SCHEMA t TAG",
    ] {
        assert_eq!(say(&mut client, line), ok());
    }
    assert_eq!(say(&mut client, "HSET a t x"), Integer(1));
    (node, client)
}

#[test]
fn a_panic_in_a_search_fails_only_that_request() {
    let dir = TempDir::new();
    let (node, client) = &mut node_with(&dir, "search-panics");
    for _ in 0..2 {
        let reply = say(client, "FT.SEARCH poison *");
        assert!(
            matches!(&reply, Error(text) if text.contains("met a bug")),
            "{reply:?}"
        );
        assert_eq!(
            say(client, "FT.SEARCH good * NOCONTENT"),
            List(vec![Integer(1), bulk("a")])
        );
    }
    wait_for_status(
        &node.http(),
        &["node 1 is HIT BY A BUG", "search/reading.rs"],
    );
}

#[test]
fn after_a_panic_in_indexing_searches_scan() {
    let dir = TempDir::new();
    let (node, client) = &mut node_with(&dir, "index-panics");
    for key in ["b1", "b2poison"] {
        assert_eq!(say(client, &format!("HSET {key} t x")), Integer(1));
    }
    wait_for_status(
        &node.http(),
        &["node 1 is HIT BY A BUG", "state/indexes.rs"],
    );
    assert_eq!(say(client, "HSET b3poison t x"), Integer(1));
    assert_eq!(say(client, "DEL b1"), Integer(1));
    let found = List(vec![Integer(2), bulk("b2poison"), bulk("b3poison")]);
    assert_eq!(say(client, "FT.SEARCH poison @t:{x} NOCONTENT"), found);
    assert_eq!(
        say(client, "FT.SEARCH good * NOCONTENT"),
        List(vec![Integer(1), bulk("a")])
    );
    node.signal("-TERM");
    assert!(node.end().success());
    assert_eq!(
        node.said().matches("a planted panic").count(),
        1,
        "{}",
        node.said()
    );
}

#[test]
fn a_panic_in_a_read_takes_its_reply_back() {
    let dir = TempDir::new();
    let (_node, client) = &mut node_with(&dir, "read-panics");
    for line in ["HMGET a t poison", "EVAL_RO return(1) 1 poison"] {
        let reply = say(client, line);
        assert!(
            matches!(&reply, Error(text) if text.contains("met a bug")),
            "{reply:?}"
        );
        assert_eq!(say(client, "HGET a t"), bulk("x"));
    }
}

#[test]
fn a_node_without_indexes_scans() {
    let dir = TempDir::new();
    let (node, _) = &mut node_with(&dir, "index-panics");
    node.arguments.push("--no-indexes".to_owned());
    node.restart();
    node.wait_until_ready();
    let client = &mut Client::connect(node.redis_port()).unwrap();
    assert_eq!(say(client, "HSET bpoison t x"), Integer(1));
    assert_eq!(
        say(client, "FT.SEARCH poison @t:{x} NOCONTENT"),
        List(vec![Integer(1), bulk("bpoison")])
    );
    node.signal("-TERM");
    assert!(node.end().success());
    assert!(!node.said().contains("a planted panic"), "{}", node.said());
}
