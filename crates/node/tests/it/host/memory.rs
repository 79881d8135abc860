//! What the memory limit counts.

use super::*;

#[test]
fn the_limit_counts_the_packed_size_of_sets() {
    let mut bench = Bench::new();
    bench.memory = Some(100_000);
    bench.make(1);
    bench.tick(300);
    let members = Vec::from_iter((100_000..100_050).map(|number| number.to_string())).join(" ");
    let mut replies = (0..).map(|number| bench.ask(&[&format!("SADD set:{number:04} {members}")]));
    assert_eq!(replies.position(|reply| reply.contains("-OOM")), Some(461));
}
