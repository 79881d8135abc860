//! `--move-bandwidth` holds, however low it is.

use std::time::{Duration, Instant};

use kvorum_base::slot::slot_of;

use crate::support::nodes::cluster_of;
use crate::support::process::{TempDir, wait_for};
use crate::support::resp::{ask, bulk, ok};
use crate::topology::moves::{layout, orders, wait_until_settled};

/// A busy machine only makes the move slower.
#[test]
fn a_megabyte_takes_four_seconds_at_256_kib_a_second() {
    let dir = TempDir::new();
    let limit = |_| vec!["--move-bandwidth".to_owned(), (256 << 10).to_string()];
    let nodes = cluster_of(&dir, 1, 2, limit, &[]);
    let value = "v".repeat(64 << 10);
    for number in 0..16 {
        let key = format!("{{b}}{number}");
        assert_eq!(
            ask(nodes[0].port, &["SET", &key, &value]).expect("a reply"),
            ok()
        );
    }
    let slots = || layout(&nodes[0]).map(|layout| layout.shards.last().map(|shard| shard.slots));
    let before = wait_for("the slots", slots);
    let begin = Instant::now();
    orders(
        &nodes,
        &["shards", "move", &slot_of(b"b").to_string(), "shard-2"],
    );
    wait_for("the move", || slots().filter(|now| *now != before));
    assert!(
        begin.elapsed() > Duration::from_millis(3500),
        "{:?}",
        begin.elapsed()
    );
    wait_until_settled(&nodes);
    assert_eq!(
        ask(nodes[0].port, &["GET", "{b}15"]).expect("a reply"),
        bulk(&value)
    );
}
