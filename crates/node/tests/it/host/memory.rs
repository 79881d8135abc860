//! What the memory limit counts.

use super::*;

/// How many sets of fifty integers a node of this level takes before it is full.
fn sets_that_fit(level: u16) -> usize {
    let mut bench = Bench::new();
    (bench.binary_level, bench.memory) = (level, Some(100_000));
    bench.make(1);
    bench.tick(300);
    let members = Vec::from_iter((100_000..100_050).map(|number| number.to_string())).join(" ");
    let mut replies = (0..).map(|number| bench.ask(&[&format!("SADD set:{number:04} {members}")]));
    let taken = replies.position(|reply| reply.contains("-OOM"));
    taken.expect("a limit")
}

#[test]
fn from_level_4_the_limit_counts_the_packed_size() {
    assert_eq!([3, 4].map(sets_that_fit), [153, 461]);
}
