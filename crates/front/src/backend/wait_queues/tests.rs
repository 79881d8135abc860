//! Tests of which waiters are woken when keys get elements.

use super::*;

/// Queues a blocked client whose first attempt finds nothing.
fn waits(queues: &mut WaitQueues, number: u64, request: &str) {
    let args: ArgsBuf = request.split(' ').collect();
    let spec = kvorum_kv::find(args.as_args()).expect("a command");
    let waiter = (ConnId::default(), number);
    queues.enter(waiter, 7, spec, args.as_args());
    queues.tried(waiter, b"*-1\r\n");
    queues.check();
}

fn woken(queues: &mut WaitQueues, supply: impl Fn(&[u8], &Demand) -> u64) -> Vec<u64> {
    let env = Env {
        now_tick: 5,
        ..Env::default()
    };
    let woken = queues.wake(&env, |key, demand| Some(supply(key, demand)));
    queues.check();
    woken.iter().map(|((_, number), _)| *number).collect()
}

#[test]
fn elements_of_two_keys_wake_two_waiters() {
    let mut queues = WaitQueues::default();
    (0..4).for_each(|number| waits(&mut queues, number, "BLPOP a b a 0"));
    assert_eq!(woken(&mut queues, |_, _| 1), [0, 1]);
}

#[test]
fn a_waiter_claims_as_many_elements_as_it_takes() {
    let mut queues = WaitQueues::default();
    (0..4).for_each(|number| waits(&mut queues, number, "BLMPOP 0 1 a LEFT COUNT 10"));
    assert_eq!(woken(&mut queues, |_, _| 11), [0, 1]);
}

#[test]
fn an_entry_wakes_one_consumer_of_each_group() {
    let mut queues = WaitQueues::default();
    for (number, group) in (0..).zip(["g", "g", "h", "h"]) {
        waits(
            &mut queues,
            number,
            &format!("XREADGROUP GROUP {group} c BLOCK 0 STREAMS a >"),
        );
    }
    assert_eq!(woken(&mut queues, |_, _| 1), [0, 2]);
}

#[test]
fn as_many_are_woken_as_can_be_served_from_the_front() {
    let mut queues = WaitQueues::default();
    (0..4).for_each(|number| waits(&mut queues, number, "BLPOP a 0"));
    assert_eq!(woken(&mut queues, |_, _| 2), [0, 1]);
    queues.signal_all_ready();
    assert_eq!(woken(&mut queues, |_, _| 2), []);
    // The first client's retry failed, so it is in front again. The second still claims one element.
    waits(&mut queues, 0, "BLPOP a 0");
    assert_eq!(woken(&mut queues, |_, _| 1), []);
    queues.signal_all_ready();
    assert_eq!(woken(&mut queues, |_, _| 2), [0]);
    queues.closed(ConnId::default());
    assert!(queues.queues.is_empty());
}

#[test]
fn a_waiter_that_wants_another_type_is_passed_over() {
    let mut queues = WaitQueues::default();
    waits(&mut queues, 0, "BLPOP a 0");
    waits(&mut queues, 1, "BZPOPMIN a 0");
    let of_sets = |_: &[u8], demand: &Demand| u64::from(*demand == Demand::SortedSet);
    assert_eq!(woken(&mut queues, of_sets), [1]);
}

#[test]
fn the_end_of_a_try_signals_the_queues_that_it_stood_in() {
    let mut queues = WaitQueues::default();
    waits(&mut queues, 0, "BLPOP a b 0");
    waits(&mut queues, 1, "BLPOP a 0");
    assert_eq!(woken(&mut queues, |_, _| 1), [0]);
    queues.tried((ConnId::default(), 0), b"*2\r\n+b\r\n+x\r\n");
    assert_eq!(woken(&mut queues, |_, _| 1), [1]);
}

#[test]
fn a_waiter_that_does_not_come_again_loses_its_place() {
    let mut queues = WaitQueues::default();
    (0..2).for_each(|number| waits(&mut queues, number, "BLPOP a 0"));
    assert_eq!(woken(&mut queues, |_, _| 1), [0]);
    queues.drop_absent(5 + COMES_AGAIN_TICKS - 1);
    assert_eq!(woken(&mut queues, |_, _| 1), []);
    queues.drop_absent(5 + COMES_AGAIN_TICKS);
    assert_eq!(woken(&mut queues, |_, _| 1), [1]);
}

#[test]
fn many_frozen_waiters_hold_a_job_up_for_few_lapses() {
    let mut queues = WaitQueues::default();
    (0..100).for_each(|number| waits(&mut queues, number, "BLPOP a 0"));
    for count in [1, 4, 16, 64] {
        assert_eq!(woken(&mut queues, |_, _| 1).len(), count);
        queues.drop_absent(5 + COMES_AGAIN_TICKS);
    }
    assert_eq!(woken(&mut queues, |_, _| 0), []);
    queues.signal_all_ready();
    assert_eq!(woken(&mut queues, |_, _| 1), [85]);
}
