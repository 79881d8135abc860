//! A node keeps freed memory only within a bound.

use crate::support::nodes::cluster;
use crate::support::process::{TempDir, resident_bytes, wait_for};
use crate::support::resp::{Client, ok};

#[test]
fn a_busy_node_gives_the_memory_of_removed_keys_back() {
    let dir = TempDir::new();
    let nodes = cluster(&dir, 1);
    let mut client = Client::connect(nodes[0].port).expect("connected");
    let zeros = ["SETRANGE", "{a}", "1000000", "x"];
    client.ask(&zeros).expect("a reply");
    // Zeros alone would take no memory.
    for key in 0..640 {
        let ones = ["BITOP", "NOT", &format!("{{a}}{key}"), "{a}"];
        client.ask(&ones).expect("a reply");
    }
    assert!(resident_bytes(nodes[0].pid()) > 600 << 20);
    assert_eq!(client.ask(&["FLUSHALL"]).expect("a reply"), ok());
    wait_for("the memory to be given back", || {
        for _ in 0..200 {
            client.ask(&["PING"]).expect("a reply");
        }
        (resident_bytes(nodes[0].pid()) < 300 << 20).then_some(())
    });
}
