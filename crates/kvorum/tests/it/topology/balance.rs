//! The commands that show and set balancing.

use serde_json::{Value, json};

use crate::support::nodes::{Node, cluster_of};
use crate::support::process::{TempDir, wait_for};
use crate::topology::moves::{orders, wait_until_settled};

fn status(node: &Node) -> Value {
    let nodes = std::slice::from_ref(node);
    serde_json::from_str(&orders(nodes, &["balance", "status", "--json"])).expect("JSON")
}

/// Waits until every node shows this value in a field of the status.
fn wait_for_field(nodes: &[Node], field: &str, value: &Value) {
    wait_for(&format!("{field} to be {value}"), || {
        (nodes.iter().all(|node| status(node)[field] == *value)).then_some(())
    });
}

#[test]
fn balancing_is_shown_and_set_through_any_node() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
    wait_until_settled(&nodes);
    wait_for_field(&nodes, "mode", &json!("on"));
    wait_for("the load of all nodes", || {
        let said = orders(&nodes[2..], &["balance", "status"]);
        (said.starts_with("on: ") && said.matches("  busy ").count() == 3).then_some(())
    });
    assert!(!orders(&nodes, &["status"]).contains("balanc"));

    assert_eq!(orders(&nodes[1..], &["balance", "off"]), "done\n");
    wait_for_field(&nodes, "mode", &json!("off"));
    assert!(orders(&nodes, &["status"]).contains("balancing by load is off"));

    assert_eq!(status(&nodes[0])["auto_shards"], false);
    orders(&nodes[2..], &["shards", "auto", "on"]);
    wait_for_field(&nodes, "auto_shards", &json!(true));
    assert_eq!(status(&nodes[0])["mode"], "off");

    orders(&nodes, &["primary", "transfer", "shard-1", "2"]);
    wait_for_field(&nodes, "placed_primaries", &json!([1]));
    orders(&nodes, &["shards", "auto", "off"]);
    orders(&nodes, &["balance", "on"]);
    wait_for_field(&nodes, "mode", &json!("on"));
    assert_eq!(status(&nodes[0])["auto_shards"], false);
}
