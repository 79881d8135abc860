//! `ctl status`, the overview and the metrics agree on the cluster's health.

use kvorum_server::control::client::get;
use serde_json::Value;

use crate::operations::insight::info;
use crate::operations::metrics::{figure, page};
use crate::operations::node_states::ALL_WELL;
use crate::requests::routers::Router;
use crate::security::users::say;
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::{TempDir, kvorum, wait_for};
use crate::support::resp::Client;
use crate::transactions::connect;

/// Writes until a write is refused for lack of memory.
pub(crate) fn fill(client: &mut Client) {
    assert!(
        (0..1000).any(
            |number| say(client, &format!("SETRANGE fill:{number} 100000 x")).starts_with("OOM")
        )
    );
}

pub(crate) fn wait_for_check(http: &str, code: i32, text: &str) {
    wait_for(text, || {
        let output = kvorum(&["ctl", "--cluster", http, "status", "--check"])
            .output()
            .ok()?;
        (output.status.code() == Some(code)
            && String::from_utf8_lossy(&output.stdout).contains(text))
        .then_some(())
    });
}

pub(crate) fn wait_for_fault(http: &str, kind: &str, severity: &str, text: &str) {
    wait_for_check(http, if severity == "critical" { 2 } else { 1 }, text);
    wait_for(kind, || {
        let metric = format!("kvorum_fault{{fault=\"{kind}\",severity=\"{severity}\"}}");
        let overview: Value = get(http, "/api/v1/overview").ok()?;
        (figure(&page(http)?, &metric)? > 0.0 && overview["faults"][0]["kind"] == kind)
            .then_some(())
    });
    let plain = kvorum(&["ctl", "--cluster", http, "status"])
        .output()
        .expect("ctl runs");
    assert!(plain.status.success());
}

#[test]
fn every_view_names_the_same_fault() {
    let dir = TempDir::new();
    let mut nodes = cluster_of(&dir, 3, 1, |_| vec!["--max-memory=16mb".to_owned()], &[]);
    let (http, router) = (nodes[0].http(), Router::start(&dir, &nodes, &[]));
    wait_for_check(&http, 0, ALL_WELL);
    let disk = |name| figure(&page(&http).expect("metrics"), name).expect("a figure");
    assert!((1.0..disk("kvorum_disk_size_bytes")).contains(&disk("kvorum_disk_free_bytes")));

    let client = &mut connect(router.port);
    say(client, "SETRANGE large 14000000 x");
    wait_for_fault(
        &http,
        "memory_low",
        "warning",
        "nodes 1, 2, 3 are LOW ON MEMORY",
    );
    for port in [router.port, nodes[1].redis_port()] {
        let client = &mut connect(port);
        assert_eq!(say(client, "CONFIG GET maxmemory"), "maxmemory 16777216");
        assert_eq!(info(client, "maxmemory"), Some(16 << 20));
        assert_eq!(
            info(client, "used_memory").map(|bytes| bytes / 1_000_000),
            Some(14)
        );
    }
    fill(client);
    wait_for_fault(&http, "memory_full", "critical", "OUT OF MEMORY");
    assert_eq!(say(client, "DEL large"), "1");
    wait_for_check(&http, 0, ALL_WELL);

    nodes[2].kill();
    wait_for_fault(&http, "node_down", "warning", "node 3 is DOWN");
    nodes[1].kill();
    wait_for_fault(&http, "no_primary", "critical", "NO PRIMARY");
    nodes[0].kill();
    wait_for_check(&http, 2, "NO NODE ANSWERS");
    let _new = Node::start(dir.path().join("new"), nodes[0].port);
    wait_for_check(&http, 3, "UNKNOWN: no cluster yet");
}
