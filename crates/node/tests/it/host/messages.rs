//! The turns that messages and keyspace events take. Each line of the trace is the output of one turn.

use std::sync::Arc;

use kvorum_base::cursor::put_block;
use kvorum_kv::Catalog;

use super::*;
use crate::budget::NODES;

impl Bench {
    /// Sets `notify-keyspace-events` to `KEA` at all nodes, as a shard manager would.
    pub(crate) fn enable_key_events(&mut self) {
        let mut encoded = vec![1];
        put_block(&mut encoded, b"snotify-keyspace-events");
        put_block(&mut encoded, b"25599");
        let catalog = Arc::new(Catalog::decode(&encoded).expect("a catalog"));
        for node in self
            .hosts
            .values_mut()
            .filter_map(|host| host.node.as_mut())
        {
            node.front().take_catalog(&catalog);
        }
    }
}

fn subscribe(bench: &mut Bench, node: NodeId, count: usize, shape: &str) {
    bench.enable_key_events();
    let patterns = Vec::from_iter((0..count).map(|number| shape.replace('#', &number.to_string())));
    for some in patterns.chunks(1000) {
        bench.exchange("l", node, &format!("PSUBSCRIBE {}", some.join(" ")));
    }
}

fn messages_by_turn(trace: &str) -> Vec<usize> {
    trace
        .lines()
        .map(|line| line.matches("pmessage").count())
        .filter(|count| *count > 0)
        .collect()
}

#[test]
fn patterns_that_do_not_match_cost_no_turn() {
    let (mut bench, primary) = Bench::with_threads();
    subscribe(
        &mut bench,
        NODES[primary.get() as usize % 3],
        20_000,
        "__keyspace@*__:{u}:#:*",
    );
    let pairs = Vec::from_iter((0..800).map(|number| format!("{{u}}:{number}:x 1")));
    let trace = bench.exchange("c", primary, &format!("MSET {}", pairs.join(" ")));
    assert_eq!(messages_by_turn(&trace), [800], "{trace:.200}");
}

#[test]
fn messages_with_many_receivers_are_spread_over_turns_in_their_order() {
    for (ahead, command) in [
        (0, "SET {u}# 1"),
        (1, "SET {u}# 1"),
        (0, "PUBLISH __keyspace@0__:{u}# set"),
    ] {
        let (mut bench, primary) = Bench::with_threads();
        subscribe(
            &mut bench,
            NODES[(primary.get() as usize - 1 + ahead) % 3],
            1000,
            "__keyspace@[0#]__:*",
        );
        let lines =
            Vec::from_iter((100..300).map(|number| command.replace('#', &number.to_string())));
        let trace = bench.exchange("c", primary, &lines.join("; "));
        let counts = messages_by_turn(&trace);
        assert_eq!(counts.iter().sum::<usize>(), 200_000);
        assert!(counts.iter().all(|count| *count <= 60_000), "{counts:?}");
        assert!(
            trace
                .split("{u}")
                .skip(1)
                .map(|rest| &rest[..3])
                .is_sorted()
        );
    }
}

#[test]
fn writes_wait_for_the_events_of_earlier_ones() {
    let (mut bench, primary) = Bench::with_threads();
    subscribe(&mut bench, primary, 1000, "__keyspace@[^0#]__:*");
    // The node now gets a turn only with an event.
    bench.is_patient = true;
    bench.exchange("c", primary, &format!("MSET{}", " k 1".repeat(3000)));
    assert_eq!(bench.exchange("d", primary, "INCR k"), "");
    bench.is_patient = false;
    bench.tick(1);
    assert_eq!(bench.trace, "d: :2\n");
}

#[test]
fn a_transaction_of_messages_waits_for_earlier_events_too() {
    let (mut bench, primary) = Bench::with_threads();
    subscribe(&mut bench, primary, 1000, "__keyspace@[^0#]__:*");
    bench.is_patient = true;
    bench.exchange("c", primary, &format!("MSET{}", " k 1".repeat(3000)));
    assert_eq!(
        bench.exchange("d", primary, "MULTI; PUBLISH news 1; EXEC"),
        "d: +OK +QUEUED\n"
    );
    bench.is_patient = false;
    bench.tick(1);
    assert_eq!(bench.trace, "d: *1 :0\n");
}
