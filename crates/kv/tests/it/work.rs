//! Long reads go on in steps and tell what was there when they began.

use kvorum_base::UnixMillis;
use kvorum_base::slot::slot_of;
use kvorum_kv::{Keyspace, WORK_UNITS_PER_TURN, begin, find};
use kvorum_resp::{ArgsBuf, Replies};

use crate::support::{keyspace_at, request};

fn args_from(text: &str) -> ArgsBuf {
    text.split(' ').collect()
}

#[test]
fn keys_are_those_of_the_moment_at_which_it_began() {
    const KEYS: usize = 100_000;
    let mut keyspace = keyspace_at(1);
    for number in 0..KEYS {
        request(&mut keyspace, &args_from(&format!("SET key:{number} v")));
    }
    let asked = args_from("KEYS *");
    let spec = find(asked.as_args()).expect("a command");
    let mut work = begin(spec, asked.as_args(), &keyspace).expect("a long read");
    assert!(!work.step(1), "a hundred thousand keys at once");
    let mut given_up = begin(spec, asked.as_args(), &keyspace).expect("a long read");
    request(&mut keyspace, &args_from("FLUSHALL"));
    request(&mut keyspace, &args_from("SET other v"));
    let mut turns = 1;
    while !work.step(WORK_UNITS_PER_TURN) {
        turns += 1;
    }
    assert!((2..20).contains(&turns), "{turns} turns");
    let mut reply = Vec::new();
    work.reply(&mut Replies::stored(&mut reply));
    let text = String::from_utf8(reply).expect("text");
    assert!(text.starts_with(&format!("*{KEYS}\r\n")), "{}", &text[..20]);
    assert_eq!(text.matches("key:").count(), KEYS);
    assert!(!text.contains("other"));
    // What is flushed lives on in the other one alone. To free it takes time too.
    drop(work);
    assert!(!given_up.give_up());
    let mut steps = 1;
    while !given_up.step(100_000) {
        steps += 1;
    }
    assert!(steps > 5, "{steps} steps");
}

/// The reply of a long read, and in how many steps of so many units it came.
fn in_steps(keyspace: &Keyspace, asked: &ArgsBuf, units: u64) -> (String, u64) {
    let spec = find(asked.as_args()).expect("a command");
    let mut work = begin(spec, asked.as_args(), keyspace).expect("a long read");
    let mut steps = 1;
    while !work.step(units) {
        steps += 1;
    }
    let mut reply = Vec::new();
    work.reply(&mut Replies::stored(&mut reply));
    (String::from_utf8(reply).expect("text"), steps)
}

/// A row of the table may have millions of places, and so may the way back.
#[test]
fn a_short_and_a_long_string_are_compared_in_steps() {
    let mut keyspace = keyspace_at(1);
    request(&mut keyspace, &args_from("SET {s}a xyx"));
    request(&mut keyspace, &args_from("SETRANGE {s}b 2000000 yx"));
    for (asked, reply) in [
        ("LCS {s}a {s}b", "$2\r\nyx\r\n"),
        ("LCS {s}b {s}a", "$2\r\nyx\r\n"),
        ("LCS {s}a {s}b LEN", ":2\r\n"),
    ] {
        let (found, steps) = in_steps(&keyspace, &args_from(asked), 100_000);
        assert_eq!(found, reply, "{asked}");
        assert!(steps >= 120, "{asked}: {steps} steps");
    }
}

/// A star and a long row of letters may be tried at each place of a long key.
#[test]
fn one_key_can_take_many_steps() {
    let mut keyspace = keyspace_at(1);
    let row = "a".repeat(20_000);
    request(&mut keyspace, &args_from(&format!("SET {row} 1")));
    request(&mut keyspace, &args_from("SET b 1"));
    let asked = args_from(&format!("KEYS *{}b", &row[..1000]));
    let (reply, steps) = in_steps(&keyspace, &asked, WORK_UNITS_PER_TURN);
    assert_eq!(reply, "*0\r\n");
    assert!(steps > 5, "{steps} steps");
    let asked = args_from(&format!("KEYS {}", "*".repeat(70_000)));
    let (reply, _) = in_steps(&keyspace, &asked, WORK_UNITS_PER_TURN);
    assert!(reply.starts_with("-ERR the pattern is longer"), "{reply}");
}

/// Where there is one step only, it has an end too.
#[test]
fn a_walk_is_refused_if_its_pattern_takes_too_long() {
    let mut keyspace = keyspace_at(1);
    let row = "a".repeat(60_000);
    request(&mut keyspace, &args_from(&format!("SET {row} 1")));
    request(&mut keyspace, &args_from(&format!("SADD s {row}")));
    let pattern = format!("*{}b", &row[..20_000]);
    for scan in ["SCAN 0", "SSCAN s 0"] {
        let asked = args_from(&format!("{scan} MATCH {pattern}"));
        let reply = request(&mut keyspace, &asked);
        assert!(
            reply.starts_with(b"-ERR this pattern takes too long"),
            "{scan}"
        );
        let reply = request(&mut keyspace, &args_from(&format!("{scan} MATCH a*a?")));
        assert!(reply.ends_with(b"a\r\n"), "{scan}");
    }
}

/// Only there: else each of these would pass all other keys, and this would not end soon.
#[test]
fn some_key_of_a_slot_is_looked_for_in_that_slot() {
    let mut keyspace = keyspace_at(1);
    for first in (0..100_000).step_by(1000) {
        let pairs = (first..first + 1000).map(|number| format!(" {{t}}{number} v"));
        let all: String = pairs.collect();
        request(&mut keyspace, &args_from(&format!("MSET{all}")));
    }
    request(&mut keyspace, &args_from("SET {u}ended v PX 10"));
    keyspace.advance_clock(UnixMillis(1000));
    let slot = slot_of(b"u");
    let asked = args_from(&format!("KVORUM.SLOTS RANDOM 7 {slot} {slot}"));
    for _ in 0..30_000 {
        assert!(request(&mut keyspace, &asked).ends_with(b"_\r\n"));
    }
    request(&mut keyspace, &args_from("SET {u}there v"));
    let reply = request(&mut keyspace, &asked);
    assert!(reply.ends_with(b"{u}there\r\n"));
}

#[test]
fn where_nothing_can_be_answered_later_a_long_read_is_refused() {
    let mut keyspace = keyspace_at(1);
    request(&mut keyspace, &args_from("SETRANGE {t}a 2700 x"));
    request(&mut keyspace, &args_from("SETRANGE {t}b 2700 x"));
    let reply = request(
        &mut keyspace,
        &args_from("KVORUM.EXEC 0 1 4 LCS {t}a {t}b LEN"),
    );
    let text = String::from_utf8(reply).expect("text");
    assert!(text.starts_with("*1\r\n-ERR this takes too long"), "{text}");
}
