//! When tracking clients get their invalidations, and how many in one turn.

use super::*;

fn tracking() -> (Bench, NodeId) {
    let (mut bench, primary) = Bench::with_threads();
    bench.exchange("t", primary, "HELLO 3; CLIENT TRACKING ON");
    bench.exchange(
        "b",
        primary,
        "HELLO 3; CLIENT TRACKING ON BCAST PREFIX other",
    );
    bench.tick(30);
    (bench, primary)
}

#[test]
fn only_an_invalidation_directly_behind_its_reply_is_repeated() {
    const TOLD: &str = ">2 $10 invalidate *1 $1 k\n";
    let (mut bench, primary) = tracking();
    bench.exchange("t", primary, "GET k");
    assert!(bench.exchange("c", primary, "INCR k").contains(TOLD));
    bench.tick(10);
    assert_eq!(bench.trace, "");

    bench.send("c", primary, &["INCR k".to_owned()]);
    bench.sync_all();
    bench.deliver_one();
    bench.sync_all();
    let trace = bench.exchange("t", primary, "GET k");
    assert!(trace.contains(&format!("t: $1 3 {TOLD}")), "{trace}");
    bench.tick(2);
    assert_eq!(bench.trace, "");
    bench.tick(10);
    assert_eq!(bench.trace, format!("t: {TOLD}"));
}

#[test]
fn more_changes_than_a_feed_lists_invalidate_all_keys_by_name_over_several_turns() {
    let (mut bench, primary) = tracking();
    let keys = Vec::from_iter((0..30_000).map(|number| format!("{{k}}{number}")));
    for some in keys.chunks(1000) {
        bench.exchange("t", primary, &format!("MGET {}", some.join(" ")));
    }
    let script = "for i = 1, 200 do redis.call('SET', '{k}' .. string.rep('x', 60000) .. i, 1) end";
    let trace = bench.exchange("c", primary, &format!("EVAL \"{script}\" 1 k"));
    let turns = trace.lines().filter(|line| line.starts_with("t:"));
    let counts = Vec::from_iter(turns.map(|line| line.matches("invalidate *1").count()));
    assert_eq!(counts, [8192, 8192, 8192, 5424]);
    assert_eq!(
        Vec::from_iter(trace.lines().filter(|line| line.contains("invalidate _"))),
        ["b: >2 $10 invalidate _"]
    );
}
