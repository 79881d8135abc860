//! Reads of one-Redis clients at the node of a follower. The bench has no links, so a read that the front end
//! sends to the primary stays without a reply.

use super::*;
use crate::budget::{NODES, group};

/// With the primary and a follower.
fn cluster() -> (Bench, NodeId, NodeId) {
    let (bench, primary) = Bench::with_threads();
    (bench, primary, NODES[primary.get() as usize % 3])
}

#[test]
fn a_read_takes_two_frames_and_sees_a_commit_that_no_heartbeat_has_told() {
    let (mut bench, primary, follower) = cluster();
    assert_eq!(bench.exchange("c", primary, "INCR k"), "c: :2\n");
    assert!(group(&bench, follower).commit < group(&bench, primary).commit);
    let frames = |bench: &Bench| {
        NODES
            .map(|id| bench.node(id).status().counters.frames_sent)
            .iter()
            .sum::<u64>()
    };
    let before = frames(&bench);
    assert_eq!(
        bench.exchange("redis-c", follower, "GET k"),
        "redis-c: $1 2\n"
    );
    assert_eq!(frames(&bench) - before, 2);
}

#[test]
fn times_to_live_and_idle_times_are_read_at_the_primary() {
    let (mut bench, _, follower) = cluster();
    assert_eq!(bench.exchange("redis-c", follower, "PTTL k"), "");
    assert_eq!(bench.exchange("redis-d", follower, "PTTL k; GET k"), "");
    assert_eq!(
        bench.exchange("redis-e", follower, "XPENDING s g - + 1"),
        ""
    );
    assert_eq!(
        bench.exchange("redis-f", follower, "XINFO CONSUMERS s g"),
        ""
    );
    assert_eq!(bench.node(follower).counters().reads, 0);
}

#[test]
fn a_read_at_a_follower_ends_the_idle_time_at_the_primary() {
    let (mut bench, primary, follower) = cluster();
    bench.exchange("c", primary, "SET read 1; SET written 1");
    bench.tick(310);
    bench.exchange("redis-c", follower, "GET read; EXISTS k");
    bench.exchange("c", primary, "INCR written");
    for ticks in [0, 100] {
        bench.tick(ticks);
        for (key, seconds) in [("k", 3), ("read", 0), ("written", 0)] {
            assert_eq!(
                bench.exchange("c", primary, &format!("OBJECT IDLETIME {key}")),
                format!("c: :{}\n", seconds + ticks / 100),
                "{key}"
            );
        }
    }
}

#[test]
fn a_question_of_another_term_gets_no_answer() {
    let (mut bench, primary, follower) = cluster();
    let own = group(&bench, primary).term;
    for (term, answers) in [(own - 1, 0), (own + 1, 0), (own, 1)] {
        let ask = ReplicaRequestId {
            group: GROUP,
            replica: ReplicaId(follower.get()),
            incarnation: 1,
            number: 1,
            term: Some(Term(term)),
        };
        let header = PeerHeader {
            level: kvorum_node::LEVEL_MAX,
            ..PeerHeader::default()
        };
        let frame = peer::encode(
            &header,
            &[PeerMessage::ReplicaRequest(
                ask,
                peer::ReplicaRequestKind::ReadIndex,
            )],
        );
        bench
            .network
            .push_back((follower, primary, Link::Urgent, frame));
        bench.deliver_one();
        assert_eq!(bench.network.len(), answers, "term {term} of {own}");
    }
}

#[test]
fn a_follower_that_lags_or_is_not_heard_gives_its_reads_to_the_primary() {
    for lags in [true, false] {
        let (mut bench, primary, follower) = cluster();
        bench.cut.push(if lags {
            (primary, follower)
        } else {
            (follower, primary)
        });
        bench.exchange("c", primary, "INCR k");
        bench.cut.retain(|_| !lags);
        assert_eq!(bench.exchange("redis-c", follower, "GET k"), "");
        assert_eq!(group(&bench, follower).waiting_reads, 1);
        bench.event(follower, Event::Front(front::Event::Moment(200_000)));
        bench.tick(3);
        assert_eq!(bench.exchange("redis-d", follower, "GET k"), "");
        assert_eq!(group(&bench, follower).waiting_reads, 0);
        bench.cut.clear();
        bench.tick(120);
        assert_eq!(
            bench.exchange("redis-e", follower, "GET k"),
            "redis-e: $1 2\n"
        );
    }
}

/// A follower may end the step first, and serve what the primary has not reported.
#[test]
fn cached_copies_are_dropped_during_a_long_step_of_the_primary() {
    let (mut bench, primary, _) = cluster();
    bench.exchange("redis-c", primary, "HELLO 3; CLIENT TRACKING ON");
    bench.tick(30);
    assert_eq!(
        bench.exchange("redis-c", primary, "GET k"),
        "redis-c: $1 1\n"
    );
    bench.held_steps = Some(Vec::new());
    bench.exchange(
        "d",
        primary,
        r#"EVAL "redis.call('INCR', KEYS[1]) for i = 1, 1e7 do end" 1 k"#,
    );
    assert_eq!(bench.end_steps(), "");
    assert_eq!(bench.node(primary).counters().long_steps, 1);
    bench.tick(130);
    assert_eq!(bench.trace, "redis-c: >2 $10 invalidate *1 $1 k\n");
}
