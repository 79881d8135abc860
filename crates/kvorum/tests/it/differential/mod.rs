//! kvorum against the real thing: the same requests to a Redis and to kvorum, and every
//! reply compared byte by byte.
//!
//! Once directly, beside a Redis Cluster of one node; then through a router and a node's one-Redis port,
//! beside a Redis that stands alone.
//!
//! The requests are random and of every family that kvorum has: right ones, and wrong ones of every
//! kind, since clients and tools live by the words of errors too. What may differ is listed, with
//! reasons, in [`permitted`] and beside the few requests that are compared as a whole (SCAN, counts of
//! keys, the table of commands).
//!
//! The Redis is of version 7.2, whose words of errors kvorum has. What came later is compared with Redis 8
//! and Valkey 9 ([`newer`]), which are `redis-server-8` and `valkey-server` on the PATH.
//!
//! `KVORUM_SEED` repeats one seed, `KVORUM_DIFFERENTIAL_REQUESTS` says how many requests each gets.

mod bits;
mod collections;
mod derived;
mod events;
mod newer;
mod others;
mod permitted;
mod requests;
mod run;
mod scripts;
mod servers;
mod shards;
mod streams;
mod table;
mod transactions;
mod users;

use std::collections::BTreeMap;

use crate::support::process::{TIMEOUT, TempDir};
use run::Run;
use servers::{Came, Entrance, Link, REDIS_72, Servers};
pub(crate) use servers::{REDIS_8, VALKEY_9, start_redis, start_server};

const SEEDS: [u64; 3] = [1, 2, 3];
const REQUESTS_EACH: u64 = 15_000;

fn number_of(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().expect("a number"))
}

#[test]
#[ignore = "needs Redis"]
fn random_requests_are_answered_as_redis_answers_them() {
    compare((REDIS_72, Entrance::Cluster), &SEEDS, requests);
}

#[test]
#[ignore = "needs Redis"]
fn a_router_answers_as_a_redis_that_stands_alone() {
    compare((REDIS_72, Entrance::Router), &SEEDS, requests);
}

#[test]
#[ignore = "needs Redis"]
fn a_one_redis_port_answers_as_a_redis_that_stands_alone() {
    compare((REDIS_72, Entrance::Node), &SEEDS[..1], requests);
}

#[test]
#[ignore = "needs Redis"]
fn programs_over_three_shards_are_answered_as_redis_answers_them() {
    for entrance in [Entrance::Router, Entrance::Node] {
        // Each takes several commits, one after the other.
        compare((REDIS_72, entrance), &SEEDS[..1], |run, count| {
            run.programs(count / 4);
        });
    }
}

#[test]
#[ignore = "needs Redis"]
fn an_ordered_database_answers_as_redis_does() {
    compare((REDIS_72, Entrance::Ordered), &SEEDS[..1], |run, count| {
        run.requests(count / 2);
        run.programs(count / 10);
    });
}

#[test]
#[ignore = "needs Redis"]
fn users_have_the_rights_that_they_have_in_redis() {
    let dir = TempDir::new();
    let servers = Servers::start(&dir, (REDIS_72, Entrance::Router));
    report(&users::differences(
        &servers,
        number_of("KVORUM_SEED").unwrap_or(1),
    ));
}

#[test]
#[ignore = "needs Redis and Valkey"]
fn newer_commands_are_answered_as_redis_8_answers_them() {
    compare((REDIS_8, Entrance::Default), &SEEDS[..1], |run, count| {
        run.newer(REDIS_8, count / 10);
    });
}

#[test]
#[ignore = "needs Redis and Valkey"]
fn the_commands_of_redis_8_8_are_answered_as_it_answers_them() {
    compare((REDIS_8, Entrance::Default), &SEEDS[..1], |run, count| {
        run.commands_of_88(count / 5);
    });
}

#[test]
#[ignore = "needs Redis and Valkey"]
fn newer_commands_are_answered_as_valkey_9_answers_them() {
    compare((VALKEY_9, Entrance::Default), &SEEDS[..1], |run, count| {
        run.newer(VALKEY_9, count / 15);
    });
}

#[test]
#[ignore = "needs Redis and Valkey"]
fn newer_commands_are_listed_described_and_told_as_by_their_servers() {
    for program in [REDIS_8, VALKEY_9] {
        let dir = TempDir::new();
        let servers = Servers::start(&dir, (program, Entrance::Cluster));
        report(&table::unlisted(&servers));
        report(&newer::slot_differences(&servers, program));
        if program == REDIS_8 {
            report(&table::newer_differences(&servers));
            report(&table::argument_differences(&servers));
            report(&events::differences(&servers, newer::EVENTS));
        }
    }
}

fn requests(run: &mut Run<'_>, count: u64) {
    run.requests(count);
}

fn compare(sides: (&str, Entrance), seeds: &[u64], send: fn(&mut Run<'_>, u64)) {
    let dir = TempDir::new();
    let servers = Servers::start(&dir, sides);
    let seeds = match number_of("KVORUM_SEED") {
        Some(seed) => vec![seed],
        None if std::env::var_os("KVORUM_TEST_LONG").is_none() => seeds.to_vec(),
        None => {
            let fresh = u64::from(std::process::id()) << 32 | u64::from(servers.ports[0]);
            [seeds, &[fresh]].concat()
        }
    };
    let requests = number_of("KVORUM_DIFFERENTIAL_REQUESTS").unwrap_or(REQUESTS_EACH);
    let mut found = BTreeMap::new();
    for seed in seeds {
        println!("KVORUM_SEED={seed}, {requests} requests");
        let mut run = Run::new(&servers, seed);
        send(&mut run, requests);
        found.extend(run.into_differences());
    }
    report(&found.into_values().collect::<Vec<_>>());
}

#[test]
#[ignore = "needs Redis"]
fn written_cases_are_answered_as_redis_answers_them() {
    compare_written_cases(Entrance::Router);
    compare_written_cases(Entrance::Node);
}

fn compare_written_cases(entrance: Entrance) {
    let dir = TempDir::new();
    let servers = Servers::start(&dir, (REDIS_72, entrance));
    let mut links = servers.ports.map(Link::connect);
    let mut found = Vec::new();
    let lines = include_str!("cases.txt").lines();
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let [redis, kvorum] = links.each_mut().map(|link| {
            link.send(format!("{line}\r\n").as_bytes());
            match link.next(TIMEOUT) {
                Came::Reply(reply) => reply.escape_ascii().to_string(),
                other => panic!("{line}: {other:?}"),
            }
        });
        if redis != kvorum {
            found.push(format!("{line}\n  redis  {redis}\n  kvorum {kvorum}"));
        }
    }
    report(&found);
}

#[test]
#[ignore = "needs Redis"]
fn the_table_of_commands_is_that_of_redis() {
    let dir = TempDir::new();
    let servers = Servers::start(&dir, (REDIS_72, Entrance::Cluster));
    report(&table::differences(&servers));
}

#[test]
#[ignore = "needs Redis"]
fn what_becomes_of_keys_is_told_in_the_words_of_redis() {
    let dir = TempDir::new();
    let servers = Servers::start(&dir, (REDIS_72, Entrance::Cluster));
    report(&events::differences(&servers, events::REQUESTS));
}

fn report(found: &[String]) {
    assert!(
        found.is_empty(),
        "{} kinds of differences:\n{}",
        found.len(),
        found.join("\n")
    );
}
