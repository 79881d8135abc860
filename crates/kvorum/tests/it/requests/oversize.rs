//! A value over the limit, from a client that writes all of a request before it reads.

use crate::requests::routers::Router;
use crate::support::nodes::cluster;
use crate::support::process::{PATIENCE, TempDir};
use crate::support::resp::{Client, Reply, ok};

#[test]
fn a_value_over_the_limit_is_answered_and_the_connection_goes_on() {
    let dir = TempDir::new();
    let nodes = cluster(&dir, 1);
    let router = Router::start(&dir, &nodes, &[]);
    let value = "v".repeat(100 << 20);
    for port in [nodes[0].port, nodes[0].redis_port(), router.port] {
        let mut client = Client::connect_patient(port, PATIENCE).expect("connected");
        let mut ask = |words: &[&str]| client.ask(words).expect("a reply");
        assert_eq!(ask(&["MULTI"]), ok());
        ask(&["SET", "k", "small"]);
        let refusal = ask(&["SET", "k", &value, "EX", "100"]);
        assert!(
            matches!(&refusal, Reply::Error(text) if text.contains("32 MiB")),
            "{refusal:?}"
        );
        assert!(matches!(ask(&["EXEC"]), Reply::Error(text) if text.starts_with("EXECABORT")));
        assert_eq!(ask(&["GET", "k"]), Reply::Bulk(None));
    }
}
