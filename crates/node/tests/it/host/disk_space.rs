//! Writes while the disks of other nodes are down to their reserve.

use super::*;

#[test]
fn a_write_that_was_admitted_succeeds_and_later_ones_are_refused() {
    let (mut bench, primary) = Bench::with_threads();
    // Behind two entries that wait for their steps, further writes are admitted and not proposed.
    bench.held_steps = Some(Vec::new());
    for line in ["SET a 1", "SET b 1", "SET c 1; SET e 1; SET f 1"] {
        assert_eq!(bench.exchange("c", primary, line), "");
    }
    for id in crate::budget::NODES.into_iter().filter(|id| *id != primary) {
        bench.event(id, Event::DiskSpace(0));
        bench.event(id, Event::Tick);
        bench.turn(id);
    }
    bench.settle();
    bench.trace.clear();
    let replies: String = (0..3).map(|_| bench.end_steps()).collect();
    assert_eq!(replies, "c: +OK\nc: +OK\nc: +OK +OK +OK\n");
    assert!(
        bench
            .exchange("c", primary, "SET d 1")
            .starts_with("c: -MISCONF")
    );
    bench.tick(20);
    bench.exchange(
        "c",
        primary,
        r#"EVAL "return redis.call('SET',KEYS[1],1)" 1 d"#,
    );
    let replies: String = (0..3).map(|_| bench.end_steps()).collect();
    assert!(replies.starts_with("c: -OOM"), "{replies}");
}
