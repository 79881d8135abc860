//! Reads over shards that are too large for a burst.

use super::*;
use crate::budget::NODES;

#[test]
fn a_large_read_over_shards_shows_no_half_of_a_write_and_borrows_nothing() {
    let mut bench = Bench::new();
    bench.make_two_shards();
    let args = [vec!["MGET", "a", "b"], vec!["{a}none"; 9000]].concat();
    let mut request = vec![format!("*{}", args.len())];
    request.extend(args.iter().map(|arg| format!("${}\r\n{arg}", arg.len())));
    let counts = |bench: &Bench| {
        let status = bench.status_of(NODES[0]);
        (status.front.counters.splits, status.counters.loans)
    };
    // The writes come at each step of the read in turn: first `a`, and `b` once that is acknowledged.
    let iterations = 10..40;
    for iteration in iterations.clone() {
        let before = iteration - 1;
        bench.ask(&[&format!("SET a {before}"), &format!("SET b {before}")]);
        bench.send("redis-r", NODES[0], &request);
        (10..iteration).for_each(|_| _ = bench.deliver_one());
        let held = std::mem::take(&mut bench.network);
        for key in ["a", "b"] {
            bench.send("w", NODES[0], &[format!("SET {key} {iteration}")]);
            bench.settle();
        }
        bench.network.extend(held);
        bench.tick(15);
        let allowed = [
            (before, before),
            (iteration, before),
            (iteration, iteration),
        ];
        let is_told = |(a, b)| {
            bench
                .trace
                .contains(&format!("redis-r: *9002 $2 {a} $2 {b} $-1"))
        };
        assert!(allowed.into_iter().any(is_told), "{:.80}", bench.trace);
    }
    let (tries, loans) = counts(&bench);
    assert!(tries > iterations.len() as u64, "no read met a write");
    assert_eq!(loans, 0);
}
