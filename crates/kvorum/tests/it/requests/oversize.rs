//! A value over the limit, from a client that writes all of a request before it reads.

use std::assert_matches;

use crate::requests::routers::Router;
use crate::support::nodes::cluster;
use crate::support::process::{TIMEOUT, TempDir, wait_for};
use crate::support::resp::{Client, Reply, bulk, ok};

const SETTING: &str = "proto-max-bulk-len";

#[test]
fn a_value_over_the_limit_is_answered_and_the_connection_goes_on() {
    let dir = TempDir::new();
    let nodes = cluster(&dir, 1);
    let router = Router::start(&dir, &nodes, &[]);
    let mut operator = Client::connect_with_timeout(router.port, TIMEOUT).expect("connected");
    let mut configure = |args: &[&str]| {
        operator
            .query(&[&["CONFIG"], args].concat())
            .expect("a reply")
    };
    assert_eq!(configure(&["SET", SETTING, "2mb"]), ok());
    assert_eq!(
        configure(&["GET", SETTING]),
        Reply::List(vec![bulk(SETTING), bulk("2097152")])
    );
    let value = "v".repeat((2 << 20) + 1);
    for port in [nodes[0].port, nodes[0].redis_port(), router.port] {
        let mut client = Client::connect_with_timeout(port, TIMEOUT).expect("connected");
        let mut ask = |args: &[&str]| client.query(args).expect("a reply");
        wait_for("the setting", || {
            (ask(&["CONFIG", "GET", SETTING]) == configure(&["GET", SETTING])).then_some(())
        });
        assert_eq!(ask(&["SET", "longest", &value[1..]]), ok());
        assert_eq!(ask(&["MULTI"]), ok());
        ask(&["SET", "k", "small"]);
        let refusal = ask(&["SET", "k", &value, "EX", "100"]);
        assert!(
            matches!(&refusal, Reply::Error(text) if text.contains("at most 2 MiB (proto-max-bulk-len)")),
            "{refusal:?}"
        );
        assert_matches!(ask(&["EXEC"]), Reply::Error(text) if text.starts_with("EXECABORT"));
        assert_eq!(ask(&["GET", "k"]), Reply::Bulk(None));
    }
}

#[test]
fn a_transaction_with_a_message_over_its_own_limit_is_refused() {
    let dir = TempDir::new();
    let nodes = cluster(&dir, 1);
    let mut client =
        Client::connect_with_timeout(nodes[0].redis_port(), TIMEOUT).expect("connected");
    let mut ask = |args: &[&str]| client.query(args).expect("a reply");
    assert_eq!(ask(&["CONFIG", "SET", SETTING, "64mb"]), ok());
    ask(&["MULTI"]);
    ask(&["SET", "k", "v"]);
    ask(&["PUBLISH", "channel", &"m".repeat(32 << 20)]);
    assert!(
        matches!(ask(&["EXEC"]), Reply::Error(text) if text.contains("a message and its channel"))
    );
    assert_eq!(ask(&["GET", "k"]), Reply::Bulk(None));
}
