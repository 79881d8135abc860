//! Fields with deadlines: gone in every answer when the clock has passed them, however far removal is.

use std::collections::BTreeMap;

use kvorum_base::{Prng, UnixMillis};
use kvorum_kv::Keyspace;
use kvorum_resp::answer::Elements;

use crate::support::{keyspace_at, request, run, view_and_load};

/// Each field with its value and its deadline.
type Twin = BTreeMap<String, (u64, Option<u64>)>;

fn texts(reply: &str) -> Vec<&str> {
    let lines = reply.split("\r\n");
    lines
        .filter(|line| !line.is_empty() && !line.starts_with(['*', '%', '$']))
        .collect()
}

/// Changes the twin; gives the request that does the same, and its reply.
fn change(twin: &mut Twin, prng: &mut Prng, clock: u64, fields: u64) -> (String, String) {
    let field = format!("f{}", prng.below(fields));
    let (old, end) = (twin.get(&field).copied(), clock + 1 + prng.below(fields));
    let (value, old_end) = old.unwrap_or_default();
    let (line, new, reply) = match prng.below(12) {
        0 => (
            format!("HSET h {field} 1"),
            Some((1, None)),
            format!(":{}", u8::from(old.is_none())),
        ),
        1 | 2 => (
            format!("HDEL h {field}"),
            None,
            format!(":{}", u8::from(old.is_some())),
        ),
        3 => (
            format!("HINCRBY h {field} 1"),
            Some((value + 1, old_end)),
            format!(":{}", value + 1),
        ),
        4 | 5 => (
            format!("HPEXPIREAT h {end} FIELDS 1 {field}"),
            old.map(|_| (value, Some(end))),
            format!("*1\r\n:{}", old.map_or(-2, |_| 1)),
        ),
        6 => (
            format!("HSETEX h FNX PXAT {end} FIELDS 1 {field} 2"),
            old.or(Some((2, Some(end)))),
            format!(":{}", u8::from(old.is_none())),
        ),
        _ => (
            format!("HSETEX h PXAT {end} FIELDS 1 {field} 3"),
            Some((3, Some(end))),
            ":1".into(),
        ),
    };
    twin.remove(&field);
    twin.extend(new.map(|new| (field, new)));
    (line, reply + "\r\n")
}

fn compare(keyspace: &mut Keyspace, key: &str, twin: &Twin) {
    let all: Vec<&str> = twin.keys().map(String::as_str).collect();
    assert_eq!(
        run(keyspace, &format!("HLEN {key}")),
        format!(":{}\r\n", all.len())
    );
    let exists = format!(":{}\r\n", u8::from(!all.is_empty()));
    assert_eq!(run(keyspace, &format!("EXISTS {key}")), exists);
    for (read, skipped) in [
        ("HKEYS #", 0),
        ("HRANDFIELD # 9999", 0),
        ("HSCAN # 0 COUNT 9999 NOVALUES", 1),
    ] {
        let reply = run(keyspace, &read.replace('#', key));
        let mut found = texts(&reply).split_off(skipped);
        found.sort_unstable();
        assert_eq!(found, all, "{read}");
    }
    let asked = format!(
        "HPEXPIRETIME {key} FIELDS {} none {}",
        all.len() + 1,
        all.join(" ")
    );
    let ends = twin
        .values()
        .map(|(_, end)| end.map_or(":-1".into(), |end| format!(":{end}")));
    assert_eq!(
        texts(&run(keyspace, asked.trim_end()))[1..],
        ends.collect::<Vec<_>>()
    );
}

#[test]
fn a_hash_is_its_twin_however_far_removal_is() {
    for (seed, fields) in [(1, 3), (2, 40), (3, 3000)] {
        let (mut prng, mut twin, mut clock) = (Prng::new(seed), Twin::new(), 1);
        let mut keyspace = keyspace_at(clock);
        for step in 0..4000 {
            clock += prng.below(3) / 2 * prng.below(4);
            keyspace.advance_clock(UnixMillis(clock));
            twin.retain(|_, (_, end)| end.is_none_or(|end| end >= clock));
            keyspace.remove_expired(prng.index(8) / 6);
            let (line, reply) = change(&mut twin, &mut prng, clock, fields);
            assert_eq!(
                run(&mut keyspace, &line),
                reply,
                "step {step} of seed {seed}: {line}"
            );
            assert_eq!(keyspace.len(), u64::from(!twin.is_empty()));
            if step % 200 == 0 {
                compare(&mut keyspace, "h", &twin);
                let mut loaded = view_and_load(&keyspace);
                assert_eq!(loaded.state_hash(), keyspace.state_hash());
                let dumped = request(&mut loaded, &["DUMP", "h"].iter().collect());
                if let Some(payload) = Elements::new(&dumped).text() {
                    let args = [b"RESTORE", &b"g"[..], b"0", payload];
                    assert_eq!(request(&mut loaded, &args.iter().collect()), b"+OK\r\n");
                }
                compare(&mut loaded, "g", &twin);
                loaded.check();
            }
        }
        keyspace.check();
    }
}

#[test]
fn removal_is_bounded_and_leaves_a_plain_hash() {
    let (mut keyspace, mut plain) = (keyspace_at(0), keyspace_at(0));
    let pairs: Vec<String> = (0..1000).map(|number| format!("{number} v")).collect();
    run(
        &mut keyspace,
        &format!("HSETEX h PX 5 FIELDS 1000 {}", pairs.join(" ")),
    );
    run(&mut keyspace, "HSET h stays v");
    run(&mut plain, "HSET h stays v");
    assert_eq!(
        (keyspace.next_expiry(), keyspace.table().expiring_len()),
        (Some(UnixMillis(5)), 0)
    );
    keyspace.advance_clock(UnixMillis(6));
    for left in (0..10).rev() {
        assert_eq!(run(&mut keyspace, "HLEN h"), ":1\r\n");
        keyspace.remove_expired(100);
        assert_eq!(
            keyspace.collection_len(keyspace.locate(b"h")),
            1 + 100 * left
        );
    }
    assert_eq!(keyspace.next_expiry(), None);
    assert_eq!(keyspace.logical_bytes(), plain.logical_bytes());
    keyspace.check();
}

#[test]
fn each_field_that_ends_changes_the_version_and_the_last_one_ends_the_key() {
    let mut keyspace = keyspace_at(0);
    for end in 1..=3 {
        run(
            &mut keyspace,
            &format!("HSETEX h PXAT {end} FIELDS 1 f{end} v"),
        );
    }
    run(&mut keyspace, "PEXPIRE h 9000");
    let mut versions = vec![keyspace.version_of(b"h")];
    for clock in 2..=4 {
        keyspace.advance_clock(UnixMillis(clock));
        let version = keyspace.version_of(b"h");
        assert!(!versions.contains(&version), "at {clock}");
        versions.push(version);
    }
    for (read, reply) in [
        ("DBSIZE", ":0"),
        ("TYPE h", "+none"),
        ("KEYS *", "*0"),
        ("HSET h f v", ":1"),
        ("PTTL h", ":-1"),
    ] {
        assert_eq!(run(&mut keyspace, read).trim_end(), reply, "{read}");
    }
}

#[test]
fn a_deadline_is_in_the_hash_of_the_state() {
    let hash_with = |end: u64| {
        let mut keyspace = keyspace_at(0);
        run(&mut keyspace, &format!("HSETEX h PXAT {end} FIELDS 1 f v"));
        keyspace.state_hash()
    };
    assert_ne!(hash_with(5), hash_with(6));
}

#[test]
fn listeners_hear_of_fields_that_end_and_views_keep_their_moment() {
    let mut keyspace = keyspace_at(0);
    run(&mut keyspace, "HSETEX h PXAT 1 FIELDS 1 first v");
    run(&mut keyspace, "HSETEX h PXAT 2 FIELDS 1 last v");
    keyspace.advance_clock(UnixMillis(2));
    run(&mut keyspace, "KVORUM.VIEW PIN view 9 0 16383");
    keyspace.effects_mut().note_events(true);
    for (clock, events) in [(2, &["hexpired"][..]), (3, &["hexpired", "del"])] {
        keyspace.advance_clock(UnixMillis(clock));
        keyspace.remove_expired(9);
        assert!(
            keyspace
                .effects_mut()
                .take_events()
                .iter()
                .map(|one| &one.event)
                .eq(events)
        );
    }
    let shown = run(&mut keyspace, "KVORUM.VIEW READ view 0 16383 0");
    assert_eq!(texts(&shown), ["0", "h", "hash", "last", "v"], "{shown}");
}

/// Apply stops only between commands, so one command must not multiply its work.
#[test]
fn a_field_that_is_named_again_is_not_copied_again() {
    let keyspace = &mut keyspace_at(1000);
    run(keyspace, &format!("HSET h f {}", "v".repeat(100_000)));
    let before = keyspace.spent();
    let reply = run(
        keyspace,
        &format!("HEXPIRE h 100 FIELDS 500{}", " f".repeat(500)),
    );
    assert_eq!(reply, format!("*500\r\n{}", ":1\r\n".repeat(500)));
    assert!(keyspace.spent() - before < 50 * 100_000);
}
