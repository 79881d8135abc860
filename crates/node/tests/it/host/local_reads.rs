//! Which reads a follower answers by itself. It is cut off, so any other read gets no reply.

use kvorum_node::bugs;

use super::races::both_ways;
use super::*;
use crate::budget::NODES;

const FOLLOWER: NodeId = NODES[2];

impl Bench {
    /// The follower has read `k` in a round that began 2,000 microseconds after the last tick.
    fn make_recent_round(&mut self) {
        (self.staleness, self.preferred) = ("0=500".parse().expect("a bound"), Some(NODES[0]));
        self.make(3);
        self.tick(300);
        self.exchange(
            "c",
            NODES[0],
            "SET k old; HSET h f v; SELECT 1; SET k other",
        );
        self.tick(30);
        self.read_at(2_000);
    }

    fn set_moment(&mut self, us: u32) {
        let moment = front::Event::Moment(self.now_us() + us);
        self.event(FOLLOWER, Event::Front(moment));
    }

    fn read_at(&mut self, us: u32) -> String {
        self.set_moment(us);
        self.exchange("redis-r", FOLLOWER, "GET k")
    }

    fn cut_follower_off(&mut self) {
        self.cut = vec![(NODES[0], FOLLOWER), (NODES[1], FOLLOWER)];
    }
}

#[test]
fn only_listed_reads_of_the_database_are_local() {
    let mut bench = Bench::new();
    bench.make_recent_round();
    bench.cut_follower_off();
    let mut clients = (0..).map(|number| format!("redis-{number}"));
    let mut answers = |lines: &str| {
        let trace = bench.exchange(&clients.next().expect("a name"), FOLLOWER, lines);
        trace.contains("old") || trace.contains(":1") || trace.contains("$1 v")
    };
    for local in ["GET k", "MGET k h", "EXISTS k", "HGET h f", "HGETALL h"] {
        assert!(answers(local), "{local}");
    }
    for strict in [
        "MULTI; GET k; EXEC",
        "WATCH k; GET k",
        "CLIENT TRACKING ON; GET k",
        "SELECT 1; EXISTS k",
        "EVAL_RO \"return redis.call('GET', KEYS[1])\" 1 k",
        "GETEX k",
    ] {
        assert!(!answers(strict), "{strict}");
    }
}

#[test]
fn a_round_is_used_until_it_has_the_age_of_the_bound() {
    let mut bench = Bench::new();
    bench.make_recent_round();
    bench.cut_follower_off();
    assert_eq!(bench.read_at(501_999), "redis-r: $3 old\n");
    assert_eq!(bench.read_at(502_000), "");
}

#[test]
fn a_new_primary_voids_the_round() {
    let replies = both_ways(bugs::ROUND_OUTLIVES_CHANGE, |mut bench| {
        bench.make_recent_round();
        bench.set_moment(3_000);
        let (group, to) = (GROUP, Some(NODES[1]));
        bench.event(NODES[0], Event::Control(Control::Transfer { group, to }));
        bench.tick(3);
        bench.cut_follower_off();
        bench.read_at(4_000)
    });
    assert_eq!(replies, ["", "redis-r: $3 old\n"]);
}

#[test]
fn a_pipeline_of_large_values_is_not_answered_all_at_once() {
    let mut bench = Bench::new();
    bench.make_recent_round();
    let written = bench.exchange("w", NODES[0], "SETRANGE large 399999 x");
    assert_eq!(written, "w: :400000\n");
    bench.read_at(600_000);
    bench.cut_follower_off();
    let trace = bench.exchange("redis-r", FOLLOWER, &["GET large"; 10].join("; "));
    assert_eq!(trace.matches("$400000").count(), 3);
}

#[test]
fn a_monitor_voids_no_round() {
    let mut bench = Bench::new();
    bench.make_recent_round();
    bench.exchange("redis-m", FOLLOWER, "MONITOR");
    bench.cut_follower_off();
    assert!(bench.read_at(3_000).contains("redis-r: $3 old"));
}
