//! A step that would hold more memory than its entry allows is taken back, at any pace.

use kvorum_kv::catalog::RequestLimits;
use kvorum_kv::{Command, Headroom, Keyspace, LEVEL_MAX, Limit, Pace};
use kvorum_resp::ArgsBuf;

use crate::bursts::args_from;
use crate::support::{keyspace_of_level, run};
use crate::whole::{eval, guarded, logged, multi, set_limits};

const HEADROOM: Headroom = Headroom::of(1 << 20);

/// A keyspace with 10 kB in each of `v1`, `s`, `z`, `h` and `j`, and a list of 200 ones.
fn filled(level: u32) -> Keyspace {
    let (mut keyspace, text) = (keyspace_of_level(level, 1000), "t".repeat(10_000));
    for line in [
        "SET v1 @",
        "SET {a}1 @",
        "SADD s @",
        "ZADD z 1 @",
        "HSET h f @",
        "JSON.SET j $ [\"@\"]",
    ] {
        assert!(!run(&mut keyspace, &line.replace('@', &text)).starts_with('-'));
    }
    run(
        &mut keyspace,
        &format!("RPUSH {{a}}ones{}", " 1".repeat(200)),
    );
    keyspace
}

/// A script that runs `body` 200 times, with the text in `v`.
fn repeated(body: &str) -> ArgsBuf {
    eval(&format!(
        "local v, t = redis.call('GET', 'v1'), {{}} for i = 1, 200 do {body} end return t"
    ))
}

#[test]
fn everything_that_a_step_holds_counts() {
    for request in [
        args_from("SORT {a}ones BY nosort GET {a}* STORE {a}o"),
        multi(&[args_from("SET a 1"), args_from("SRANDMEMBER s -200")]),
        multi(&[args_from("SET a 1"), args_from("SRANDMEMBER s -200000")]),
        multi(&vec![args_from("GETEX v1 PX 99"); 200]),
        args_from(&format!("HGETEX h PX 99 FIELDS 200{}", " f".repeat(200))),
        multi(&[args_from(&format!("JSON.MGET{} $", " j".repeat(60)))]),
        multi(&[args_from(&format!(
            "JSON.GET j INDENT {}",
            "i".repeat(600_000)
        ))]),
        repeated("t[i] = v"),
        repeated("redis.call('PUBLISH', 'news', v)"),
        repeated("redis.call('SETRANGE', 'v1', 0, v)"),
        repeated("redis.call('SUNIONSTORE', i, 's')"),
        repeated("redis.call('ZRANGESTORE', i, 'z', 0, -1)"),
        repeated("redis.call('DEL', v)"),
        repeated("redis.call('SET', 'a', 1) redis.call('FLUSHALL')"),
    ] {
        let (keyspace, shown) = (
            &mut filled(LEVEL_MAX),
            format!("{:.150}", format!("{request:?}")),
        );
        let before = keyspace.state_hash();
        keyspace.set_logged_headroom(HEADROOM);
        for pace in [Pace::Inline(1_000), Pace::Inline(u64::MAX / 2), Pace::Long] {
            let outcome = guarded(keyspace, &request, pace).map(|reply| reply.len());
            assert_eq!(outcome, Err(Limit::Headroom), "{shown}");
            assert_eq!(keyspace.state_hash(), before, "{shown}");
        }
    }
}

#[test]
fn replaced_values_count_and_bytes_that_come_and_go_do_not() {
    let keyspace = &mut filled(LEVEL_MAX);
    let fill = repeated("redis.call('HSET', 'h', i, v)");
    assert!(guarded(keyspace, &fill, Pace::Long).is_ok());
    keyspace.set_logged_headroom(HEADROOM);
    assert_eq!(guarded(keyspace, &fill, Pace::Long), Err(Limit::Headroom));
    for body in [
        "redis.call('HSET', 'h', 'count', i)",
        "redis.call('RPUSH', 'queue', v) redis.call('LPOP', 'queue')",
    ] {
        keyspace.set_logged_headroom(Headroom::of(12 << 20));
        let script = repeated(&format!("for j = 1, 10 do {body} end"));
        assert_eq!(guarded(keyspace, &script, Pace::Long).err(), None, "{body}");
    }
}

#[test]
fn a_reply_fits_the_least_room_on_its_way_unless_its_limit_is_set() {
    let keyspace = &mut filled(LEVEL_MAX);
    keyspace.set_logged_headroom(Headroom {
        reply_bytes: 1 << 20,
        ..Headroom::UNLIMITED
    });
    let gets = |count| multi(&vec![args_from("GET v1"); count]);
    assert!(guarded(keyspace, &gets(100), Pace::Long).is_ok());
    assert_eq!(
        guarded(keyspace, &gets(110), Pace::Long),
        Err(Limit::Headroom)
    );
    set_limits(keyspace, &[(RequestLimits::REPLY, 2 << 20)]);
    assert!(guarded(keyspace, &gets(200), Pace::Long).is_ok());
    assert_eq!(guarded(keyspace, &gets(220), Pace::Long), Err(Limit::Reply));
}

#[test]
fn commands_that_repeat_a_value_have_a_guard_from_level_6_on() {
    let fields = " f".repeat(2_000);
    for request in [
        args_from(&format!("HGETEX h PX 99 FIELDS 2000{fields}")),
        args_from(&format!("HMGET h{fields}")),
        args_from(&format!("MGET{}", " v1".repeat(2_000))),
        multi(&vec![args_from("SET v1 x NX GET"); 1_000]),
        multi(&vec![args_from("GETEX v1"); 1_000]),
    ] {
        let logged = logged(&request);
        let pace = |level| Command::decode(&logged).pace(&filled(level), u64::MAX);
        assert_eq!(
            [5, 6].map(pace),
            [None, Some(Pace::Long)],
            "{:.40}",
            format!("{request:?}")
        );
    }
}
