//! Clients that wait for elements of lists, in storms and in scenes: each element comes to one of them.
//!
//! What was pushed and acknowledged is given to one client, or still there in the end, or gone with a client
//! that was told that nobody knows.

use std::collections::BTreeSet;

use kvorum_base::ConnId;
use kvorum_front::Event;
use kvorum_front::limits::STILL_TICKS;

use crate::scenes::{args_from, ask, bulk, ok, run_until};
use crate::setup::seeds;
use crate::world::{DEADLINE_TICKS, KEYS, Reply, World};

/// One who pushes or takes, one request after the other.
struct Worker {
    conn: ConnId,
    /// What it pushed last, if it pushes.
    token: Option<String>,
    seen: usize,
}

#[derive(Default)]
struct Told {
    pushed: BTreeSet<String>,
    /// Nobody knows whether these were pushed.
    perhaps: BTreeSet<String>,
    taken: Vec<String>,
    /// So many pops nobody knows of.
    unknown: usize,
    nothing: usize,
}

impl Told {
    /// Takes in a reply to a pop.
    fn popped(&mut self, reply: &Reply) {
        match reply {
            Reply::Array(parts) => match &parts[..] {
                [Reply::Bulk(Some(_)), Reply::Bulk(Some(token))] => {
                    (self.taken).push(String::from_utf8(token.clone()).expect("text"));
                }
                other => panic!("a reply to BLPOP: {other:?}"),
            },
            Reply::Bulk(None) => self.nothing += 1,
            Reply::Error(text) if text.starts_with("UNKNOWN") => self.unknown += 1,
            Reply::Error(_) => {}
            other => panic!("a reply to BLPOP: {other:?}"),
        }
    }

    fn judge(self, seed: u64) -> usize {
        let unique: BTreeSet<&String> = self.taken.iter().collect();
        assert_eq!(
            unique.len(),
            self.taken.len(),
            "seed {seed}: one was given twice"
        );
        for token in &self.taken {
            let was_pushed = self.pushed.contains(token) || self.perhaps.contains(token);
            assert!(was_pushed, "seed {seed}: {token} was refused");
        }
        let lost = self.pushed.iter().filter(|token| !unique.contains(token));
        let lost = lost.count();
        assert!(
            lost <= self.unknown,
            "seed {seed}: {lost} are lost, of {} pops nobody knows",
            self.unknown
        );
        self.taken.len()
    }
}

/// The reply to one who waited for `key`.
fn served(element: &str) -> Reply {
    Reply::Array(vec![bulk("key"), bulk(element)])
}

fn storm(seed: u64) -> (usize, usize) {
    let mut world = World::new(seed, 5, 4);
    let mut told = Told::default();
    let mut workers: Vec<Worker> = (0..9)
        .map(|index| Worker {
            conn: world.open(index),
            token: None,
            seen: 0,
        })
        .collect();
    for index in [1, 3, 5] {
        let unanswered = args_from("CLIENT REPLY SKIP");
        world.send(workers[index].conn, &[unanswered, args_from("HELLO 3")]);
    }
    let mut pushed = 0;
    for _ in 0..15_000 {
        match world.prng.below(100) {
            0..10 => {
                let at = world.prng.below(workers.len() as u64) as usize;
                step(
                    &mut world,
                    &mut workers[at],
                    at >= 7,
                    &mut pushed,
                    &mut told,
                );
            }
            10..12 => world.trouble(),
            12..20 => world.step(Event::Tick),
            _ => world.network(),
        }
    }
    world.calm();
    for worker in &mut workers {
        take_in(&world, worker, &mut told);
    }
    // What is left belongs to nobody yet.
    let last = world.open(100);
    for number in 0..KEYS {
        while let Reply::Bulk(Some(token)) = ask(&mut world, last, &format!("LPOP key-{number}")) {
            told.taken.push(String::from_utf8(token).expect("text"));
        }
    }
    let nothing = told.nothing;
    (told.judge(seed), nothing)
}

/// Reads what a worker was answered; says whether it may go on.
fn take_in(world: &World, worker: &mut Worker, told: &mut Told) -> bool {
    let Some(last) = worker.seen.checked_sub(1) else {
        return true;
    };
    let Some(reply) = world.replies(worker.conn).get(last) else {
        return false;
    };
    match (worker.token.take(), reply) {
        (None, reply) => told.popped(reply),
        (Some(token), Reply::Integer(_)) => drop(told.pushed.insert(token)),
        (Some(token), Reply::Error(text)) if text.starts_with("UNKNOWN") => {
            told.perhaps.insert(token);
        }
        (Some(_), Reply::Error(_)) => {}
        (Some(token), other) => panic!("a reply to a push of {token}: {other:?}"),
    }
    true
}

fn step(world: &mut World, worker: &mut Worker, pushes: bool, pushed: &mut u64, told: &mut Told) {
    if !take_in(world, worker, told) {
        return;
    }
    let key = world.prng.below(KEYS);
    let request = if pushes {
        *pushed += 1;
        let token = format!("token-{pushed}");
        let request = format!("RPUSH key-{key} {token}");
        worker.token = Some(token);
        request
    } else {
        let seconds = ["0", "0.1", "0.5", "5"][world.prng.below(4) as usize];
        format!("BLPOP key-{key} {seconds}")
    };
    worker.seen += 1;
    world.send(worker.conn, &[args_from(&request)]);
}

fn each_element_comes_to_one_of_those_who_wait() {
    let (mut taken, mut nothing) = (0, 0);
    let count = seeds(6, 60);
    for seed in 1..=count {
        let told = storm(seed);
        taken += told.0;
        nothing += told.1;
    }
    assert!(
        taken as u64 > 2000 * count / 60 && nothing as u64 > 300 * count / 60,
        "{taken} {nothing}"
    );
}

/// Whether somebody waits at a node, and the router has heard so.
fn stands_in_line(world: &World) -> bool {
    let status = world.front.status();
    (!world.cluster.lines.is_empty() || status.waiters > 0) && status.requests == 0
}

fn who_waits_holds_up_nobody_else_and_is_served_when_something_comes() {
    let mut world = World::new(3, 3, 3);
    let (waiting, other) = (world.open(0), world.open(1));
    world.send(waiting, &[args_from("BLPOP key 0"), args_from("PING")]);
    for number in 0..50 {
        let set = ask(&mut world, other, &format!("SET key-{number} x"));
        assert_eq!(set, ok());
    }
    assert!(world.replies(waiting).is_empty());
    assert_eq!(world.front.status().blocked, 1);
    assert_eq!(ask(&mut world, other, "RPUSH key a b"), Reply::Integer(2));
    run_until(&mut world, |world| world.replies(waiting).len() == 2);
    let pong = Reply::Simple("PONG".to_owned());
    assert_eq!(world.replies(waiting), [served("a"), pong]);
    assert_eq!(ask(&mut world, other, "LLEN key"), Reply::Integer(1));
    assert!(world.cluster.lines.is_empty());
}

fn waiting_outlives_the_end_of_a_primary_and_of_a_link() {
    let mut world = World::new(4, 3, 1);
    let (waiting, other) = (world.open(0), world.open(1));
    world.send(waiting, &[args_from("BLPOP key 0")]);
    run_until(&mut world, stands_in_line);
    for (dies, next) in [(0, 1), (1, 0)] {
        world.down[next] = false;
        world.cluster.truth.primary[0] = Some(next);
        world.cluster.notify_all();
        world.down[dies] = true;
        world.cluster.lines.clear();
        world.break_links(Some(dies));
        run_until(&mut world, stands_in_line);
        assert_eq!(world.cluster.lines[0].node, next);
    }
    assert!(world.replies(waiting).is_empty());
    assert_eq!(ask(&mut world, other, "RPUSH key a"), Reply::Integer(1));
    run_until(&mut world, |world| world.replies(waiting).len() == 1);
}

/// `$` is what was the last entry when the reader came, whoever is asked again, and however late.
fn a_reader_of_new_entries_misses_none_while_the_primary_changes() {
    let mut world = World::new(9, 3, 1);
    let (waiting, other) = (world.open(0), world.open(1));
    ask(&mut world, other, "XADD key 1-0 f a");
    world.send(waiting, &[args_from("XREAD BLOCK 0 STREAMS key $")]);
    run_until(&mut world, stands_in_line);
    world.cluster.truth.primary[0] = Some(1);
    world.cluster.notify_all();
    world.down[0] = true;
    world.cluster.lines.clear();
    world.cluster.change(&[b"XADD", b"key", b"2-0", b"f", b"b"]);
    world.break_links(Some(0));
    run_until(&mut world, |world| world.replies(waiting).len() == 1);
    let entry = Reply::Array(vec![bulk("2-0"), Reply::Array(vec![bulk("f"), bulk("b")])]);
    let stream = Reply::Array(vec![bulk("key"), Reply::Array(vec![entry])]);
    assert_eq!(world.replies(waiting), [Reply::Array(vec![stream])]);
}

/// A link on which nothing is outstanding does not show that its node is stopped.
fn waiting_outlives_a_primary_that_falls_silent() {
    let mut world = World::new(5, 3, 1);
    let (waiting, other) = (world.open(0), world.open(1));
    world.send(waiting, &[args_from("BLPOP key 0")]);
    run_until(&mut world, stands_in_line);
    world.silent[0] = true;
    world.cluster.truth.primary[0] = Some(1);
    world.cluster.notify_all();
    run_until(&mut world, |world| {
        world.cluster.lines.iter().any(|line| line.node == 1)
    });
    assert_eq!(ask(&mut world, other, "RPUSH key a"), Reply::Integer(1));
    run_until(&mut world, |world| world.replies(waiting).len() == 1);
}

/// Runs the world until the router has asked about those who wait, and has waited in vain for an answer.
fn ask_about_waits(world: &mut World) {
    for _ in 0..STILL_TICKS + 1000 {
        world.step(Event::Tick);
        world.network();
    }
}

/// What a client waits for hangs on one message of the node.
fn a_place_that_a_node_has_forgotten_is_taken_again() {
    let mut world = World::new(7, 3, 1);
    let (waiting, other) = (world.open(0), world.open(1));
    world.send(waiting, &[args_from("BLPOP key 0")]);
    run_until(&mut world, stands_in_line);
    world.cluster.lines.clear();
    ask_about_waits(&mut world);
    run_until(&mut world, stands_in_line);
    assert!(world.replies(waiting).is_empty());
    assert_eq!(ask(&mut world, other, "RPUSH key a"), Reply::Integer(1));
    run_until(&mut world, |world| world.replies(waiting).len() == 1);
    assert_eq!(world.replies(waiting), [served("a")]);
}

/// The link looks alive, and nothing comes through it any more; the node is well and stays the primary.
fn a_link_that_is_dead_at_one_end_is_found_out() {
    let mut world = World::new(8, 3, 1);
    let waiting = world.open(0);
    // Over the link of version 3 the router asks for nothing else.
    let unanswered = args_from("CLIENT REPLY SKIP");
    world.send(
        waiting,
        &[unanswered, args_from("HELLO 3"), args_from("BLPOP key 0")],
    );
    run_until(&mut world, stands_in_line);
    world.silent[0] = true;
    ask_about_waits(&mut world);
    world.silent[0] = false;
    let first = world.cluster.lines[0].link;
    run_until(&mut world, |world| {
        world.cluster.lines.iter().any(|line| line.link != first)
    });
    assert!(world.replies(waiting).is_empty());
}

fn waiting_ends_in_time_by_order_and_with_the_client() {
    let mut world = World::new(6, 3, 3);
    let (waiting, other) = (world.open(0), world.open(1));
    assert_eq!(ask(&mut world, waiting, "BLPOP key 0.1"), Reply::Bulk(None));
    for (how, told) in [
        ("", Reply::Bulk(None)),
        (" TIMEOUT", Reply::Bulk(None)),
        (
            " ERROR",
            Reply::Error("UNBLOCKED client unblocked via CLIENT UNBLOCK".to_owned()),
        ),
    ] {
        let before = world.replies(waiting).len();
        world.send(waiting, &[args_from("BLMOVE key {key}2 LEFT LEFT 0")]);
        run_until(&mut world, stands_in_line);
        let unblocked = ask(&mut world, other, &format!("CLIENT UNBLOCK 1{how}"));
        assert_eq!(unblocked, Reply::Integer(1));
        assert_eq!(world.replies(waiting)[before], told);
        run_until(&mut world, |world| world.cluster.lines.is_empty());
        assert_eq!(
            ask(&mut world, other, "CLIENT UNBLOCK 1"),
            Reply::Integer(0)
        );
    }
    world.send(waiting, &[args_from("BLPOP key 0")]);
    run_until(&mut world, stands_in_line);
    assert_eq!(
        ask(&mut world, other, "CLIENT KILL ID 1"),
        Reply::Integer(1)
    );
    assert!(world.is_closed(waiting));
    run_until(&mut world, |world| world.cluster.lines.is_empty());
    assert_eq!(world.front.status().blocked, 0);
    assert_eq!(world.front.status().waiters, 0);
}

fn an_unknown_pop_over_slots_closes_the_connection() {
    let mut closed = 0;
    for seed in 0..20 {
        let mut world = World::new(seed, 3, 1);
        let conn = world.open(0);
        ask(&mut world, conn, "RPUSH b job");
        world.cluster.whims = 400;
        world.send(conn, &[args_from("BLPOP a b 0")]);
        run_until(&mut world, |world| {
            world.is_closed(conn) || world.replies(conn).len() == 2
        });
        match world.replies(conn).get(1) {
            Some(reply) => assert_eq!(*reply, Reply::Array(vec![bulk("b"), bulk("job")])),
            None => closed += 1,
        }
        assert_eq!(world.front.status().blocked, 0);
    }
    assert!(closed > 0, "no outcome was unknown");
}

fn a_client_that_has_left_during_a_long_delay_pops_nothing() {
    for (delay_ticks, is_served) in [(1, true), (DEADLINE_TICKS, false)] {
        let mut world = World::new(3, 3, 1);
        let (conn, other) = (world.open(0), world.open(1));
        ask(&mut world, other, "RPUSH b job");
        world.send(conn, &[args_from("BLPOP a b 0")]);
        world.step(Event::Ended { conn });
        for _ in 0..delay_ticks {
            world.step(Event::Tick);
        }
        run_until(&mut world, |world| world.is_closed(conn));
        let job = Reply::Array(vec![bulk("b"), bulk("job")]);
        assert_eq!(world.replies(conn).contains(&job), is_served);
        let left = ask(&mut world, other, "LLEN b");
        assert_eq!(left, Reply::Integer((!is_served).into()));
    }
}

in_each_setup! {
    a_client_that_has_left_during_a_long_delay_pops_nothing,
    an_unknown_pop_over_slots_closes_the_connection,
    each_element_comes_to_one_of_those_who_wait,
    who_waits_holds_up_nobody_else_and_is_served_when_something_comes,
    waiting_outlives_the_end_of_a_primary_and_of_a_link,
    a_reader_of_new_entries_misses_none_while_the_primary_changes,
    waiting_outlives_a_primary_that_falls_silent,
    a_place_that_a_node_has_forgotten_is_taken_again,
    a_link_that_is_dead_at_one_end_is_found_out,
    waiting_ends_in_time_by_order_and_with_the_client,
}
