//! Commands that other threads apply, and what clients can do meanwhile.

use super::*;
use crate::budget::{NO_HASH, NODES, group, primary};

impl Bench {
    /// Three nodes at the newest level, and their primary. Any command is worth a parallel step.
    pub(super) fn with_threads() -> (Self, NodeId) {
        Self::with_threads_and(None)
    }

    fn with_threads_and(second_shard: Option<Slot>) -> (Self, NodeId) {
        let mut bench = Self::new();
        bench.parallel_units_min = Some(0);
        bench.make_three_nodes(second_shard);
        let primary = primary(&mut bench);
        assert_eq!(bench.exchange("c", primary, "SET k 1"), "c: +OK\n");
        bench.tick(2);
        (bench, primary)
    }

    /// Sends commands, and gives all replies that come without a tick.
    pub(super) fn exchange(&mut self, client: &str, id: NodeId, lines: &str) -> String {
        self.trace.clear();
        self.send(client, id, &[lines.replace("; ", "\r\n")]);
        self.settle();
        std::mem::take(&mut self.trace)
    }

    /// Lets the steps end that were held so far. Later ones are held too.
    pub(super) fn end_steps(&mut self) -> String {
        for (id, mut step) in self.held_steps.replace(Vec::new()).expect("steps are held") {
            assert!(step.is_parallel());
            step.run();
            self.event(id, Event::LongStepEnded(step));
            self.turn(id);
        }
        self.settle();
        std::mem::take(&mut self.trace)
    }
}

#[test]
fn a_pipeline_shares_one_entry_and_one_step_while_the_state_is_away() {
    let (mut bench, primary) = Bench::with_threads();
    bench.held_steps = Some(Vec::new());
    assert_eq!(bench.exchange("c", primary, "EXPIRE k 100"), "");
    assert_eq!(
        bench.exchange("d", primary, "INCR k; GET k; LPOP k x; STRLEN k"),
        ""
    );
    assert_eq!(bench.end_steps(), "c: :1\n");
    let status = group(&bench, primary);
    assert_eq!(
        (
            status.keys,
            status.expiring_keys,
            status.last - status.applied
        ),
        (1, 1, 1)
    );
    let replies = bench.end_steps();
    assert!(
        replies.starts_with("d: :2 $1 2 -ERR") && replies.ends_with(" :1\n"),
        "{replies}"
    );
    for _ in 0..3 {
        bench.tick(1);
        bench.end_steps();
    }
    let hashes = NODES.map(|id| group(&bench, id).state_hash);
    assert!(hashes[0] != NO_HASH && hashes.each_ref() == [&hashes[0]; 3]);
}

#[test]
fn clients_wait_for_a_step_whose_thread_gets_no_processor() {
    let (mut bench, primary) = Bench::with_threads();
    bench.held_steps = Some(Vec::new());
    bench.exchange("redis-e", primary, "INCR k");
    bench.tick(1000);
    assert_eq!(bench.end_steps(), "redis-e: :2\n");
}

#[test]
fn keys_are_listed_although_the_state_is_always_away() {
    let (mut bench, primary) = Bench::with_threads();
    bench.held_steps = Some(Vec::new());
    bench.exchange("c", primary, "INCR k");
    bench.exchange("c", primary, "INCR k");
    assert_eq!(
        bench.exchange("d", primary, "CLUSTER GETKEYSINSLOT 7629 5"),
        ""
    );
    assert_eq!(bench.end_steps(), "c: :2\n");
    bench.tick(1);
    assert_eq!(bench.trace, "d: *1 $1 k\n");
}

#[test]
fn a_transaction_lists_keys_long_after_it_queued_the_command() {
    let (mut bench, primary) = Bench::with_threads();
    bench.exchange("d", primary, "MULTI; CLUSTER GETKEYSINSLOT 7629 5");
    bench.tick(200);
    bench.held_steps = Some(Vec::new());
    bench.exchange("c", primary, "INCR k");
    bench.exchange("c", primary, "INCR k");
    assert_eq!(bench.exchange("d", primary, "EXEC"), "");
    bench.end_steps();
    bench.tick(1);
    assert_eq!(bench.trace, "d: *1 *1 $1 k\n");
}

#[test]
fn a_request_over_shards_goes_on_when_the_state_returns() {
    let (mut bench, primary) = Bench::with_threads_and(Some(Slot(15495)));
    // This uses up the periodic look at the queue, and no tick follows.
    assert_eq!(
        bench.exchange("redis-e", primary, "MSET a 1 k 1"),
        "redis-e: +OK\n"
    );
    bench.held_steps = Some(Vec::new());
    bench.exchange("c", primary, "INCR k");
    bench.exchange("d", primary, "INCR a");
    assert_eq!(bench.exchange("redis-e", primary, "MSET a 5 k 5"), "");
    let replies: String = (0..10).map(|_| bench.end_steps()).collect();
    assert!(replies.ends_with("redis-e: +OK\n"), "{replies}");
}

#[test]
fn a_waiting_client_is_served_although_the_state_is_always_away() {
    let (mut bench, primary) = Bench::with_threads();
    bench.held_steps = Some(Vec::new());
    bench.exchange("c", primary, "INCR k");
    assert_eq!(bench.exchange("d", primary, "BLPOP jobs 0"), "");
    let mut replies = String::new();
    for iteration in 0..10 {
        let line = if iteration == 2 {
            "RPUSH jobs x"
        } else {
            "INCR k"
        };
        bench.exchange("c", primary, line);
        replies += &bench.end_steps();
    }
    assert!(replies.contains("d: *2 $4 jobs $1 x"), "{replies}");
}

#[test]
fn short_parallel_steps_do_not_pause_deadlines_and_elections() {
    let (mut bench, primary) = Bench::with_threads();
    bench.held_steps = Some(Vec::new());
    for _ in 0..5 {
        bench.end_steps();
        bench.exchange("c", primary, "INCR k");
        bench.tick(10);
    }
    let host = bench.hosts.get_mut(&primary).expect("a host");
    assert_eq!(
        host.node.as_mut().expect("it runs").front().paused_ticks(),
        0
    );
}
