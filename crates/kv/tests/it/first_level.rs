//! At the first level this program does what the first release does: the same replies, states and counted
//! work. Replicas of both apply one log during an upgrade.
//!
//! The checksums are those of the first release. If one changes, the change needs a level.

use kvorum_base::crc::crc32c_from;
use kvorum_base::{Prng, UnixMillis};
use kvorum_kv::{LEVEL_FIRST, LEVEL_MAX};
use kvorum_resp::ArgsBuf;

use crate::support::{keyspace_of_level, request, run};

/// `#` is a digit, `M` a member, `N` a number; `*` repeats the words behind it.
const HASHES: &str = "HSET h# * M N; HSET h# M N; HDEL h# * M; HGETALL h#; HKEYS h#; HMGET h# * M; \
    HINCRBY h# M N; HSETNX h# M N; HRANDFIELD h# 3; HSCAN h# 0 COUNT 7; HSCAN h# 2000000000; DUMP h#; \
    COPY h# h# REPLACE; DEL h#; OBJECT ENCODING h#; MEMORY USAGE h#";
const SETS: &str = "SADD s# * M; SADD s# * N; SREM s# * M; SMEMBERS s#; SPOP s# 2; SMOVE s# s# M; \
    SUNION s# s#; SINTER s# s#; SDIFF s# s#; SUNIONSTORE s# s# s#; SINTERSTORE s# s# s#; \
    SDIFFSTORE s# s# s#; SMISMEMBER s# * M; SISMEMBER s# N; SSCAN s# 0; SORT s# BY nosort; DUMP s#; \
    SORT_RO s# BY nosort; ZINTER 2 s# s#; DEL s#";
const SORTED_SETS: &str = "ZADD z# * N M; ZADD z# N M; ZRANGEBYLEX z# [m2 [m6; ZLEXCOUNT z# (m1 +; \
    ZREVRANGEBYLEX z# [m7 - LIMIT 1 3; ZREMRANGEBYLEX z# [m3 (m5; ZRANGESTORE z# z# - [m8 BYLEX; \
    BZPOPMIN z# 0; BZPOPMAX z# 0; BZMPOP 0 1 z# MIN; ZSCAN z# 0; DEL z#";
const OTHERS: &str = "RPUSH l# * N; BLPOP l# 0; BRPOP l# 0; BLMOVE l# l# LEFT RIGHT 0; LTRIM l# 0 N; \
    BRPOPLPUSH l# l# 0; BLMPOP 0 1 l# LEFT; SET k# N PX N; SET k# N PXAT 99999; GETEX k# PXAT 99999; \
    PTTL k#; INCR k#; PEXPIREAT k# 99999; XADD x# MAXLEN 3 1-* M N; XGROUP CREATE x# g 0; WAIT 0 0; \
    XREADGROUP GROUP g M STREAMS x# >; XAUTOCLAIM x# g M 0 0; PEXPIRE x# N; KVORUM.VERSIONS k#";
const STREAMS: &str = "XADD x# 1-* M N; XADD x# 1-* M N; XGROUP CREATE x# g 0; XDEL x# 1-#; DEL x#; \
    XTRIM x# MAXLEN #; XREADGROUP GROUP g c COUNT 1 STREAMS x# >; XINFO GROUPS x#; \
    XGROUP SETID x# g 1-# ENTRIESREAD #";

const SCRIPTS: &[&str] = &[
    "return {redis.REDIS_VERSION, redis.REDIS_VERSION_NUM}",
    "return {redis.call('echo', 3.14), redis.call('echo', 1e17), redis.call('echo', -0.0)}",
    "return select('#', unpack({}, 1, 9000))",
    "return select('#', unpack({}, 1, 1000000))",
    "return select('#', unpack({}, 1, 1000001))",
    "return select('#', string.rep('a', 1000001):byte(1, -1))",
    "return redis.pcall('blmpop', '0x1', 1, 'l', 'left')",
    "return redis.pcall('bzmpop', '0x1', 1, 'z', 'min')",
    "redis.call('hset', 'h', 'c', 1, 'a', 2, 'b', 3) return redis.call('restore', 'g', 0, redis.call('dump', 'h'))",
    "return redis.pcall('restore', 'newer', 0, ARGV[1])",
    "while true do redis.call('hincrby', 'endless', 'n', 1) string.rep('a', 99999) end",
];

fn draw(prng: &mut Prng, template: &str) -> Vec<String> {
    let (head, repeated) = template.split_once(" * ").unwrap_or((template, ""));
    let times = [1, 3, 20, 400][prng.index(4)];
    let text = format!("{head} {}", format!("{repeated} ").repeat(times));
    let word = |word: &str| match word {
        "M" => format!("m{}", prng.below(900)),
        "N" => prng.range(1, 900).to_string(),
        _ => word.replace('#', &prng.below(3).to_string()),
    };
    text.split_whitespace().map(word).collect()
}

/// Of the reply, the state and the counted work after each request.
fn checksum(requests: impl Iterator<Item = ArgsBuf>) -> u32 {
    let mut keyspace = keyspace_of_level(LEVEL_FIRST, 0);
    requests.zip(1..).fold(0, |checksum, (args, clock)| {
        keyspace.advance_clock(UnixMillis(clock));
        let mut seen = request(&mut keyspace, &args);
        keyspace.remove_expired(4);
        seen.extend(keyspace.state_hash().to_le_bytes());
        seen.extend(keyspace.spent().to_le_bytes());
        crc32c_from(checksum, &seen)
    })
}

#[test]
fn commands_do_what_the_first_release_does() {
    let checksums = [HASHES, SETS, SORTED_SETS, OTHERS, STREAMS].map(|family| {
        let templates: Vec<&str> = family.split("; ").collect();
        let mut prng = Prng::new(1);
        checksum((0..3000).map(|_| {
            let template = templates[prng.index(templates.len())];
            let mut args = draw(&mut prng, template);
            if prng.chance(1, 3) {
                let script = ["EVAL", "return redis.pcall(unpack(ARGV))", "0"];
                args.splice(0..0, script.map(str::to_owned));
            }
            args.iter().collect()
        }))
    });
    assert_eq!(
        checksums,
        [1803425578, 33792621, 798799464, 2196120446, 3359041809]
    );
}

#[test]
fn scripts_do_what_the_first_release_does() {
    // A set in a version of payloads that the first release does not know.
    let mut payload = b"kvorum\x02\x03\x01b\x01a".to_vec();
    payload.extend(crc32c_from(0, &payload).to_le_bytes());
    let requests = SCRIPTS.iter().map(|script| {
        let args: [&[u8]; 4] = [b"EVAL", script.as_bytes(), b"0", &payload];
        args.iter().collect()
    });
    assert_eq!(checksum(requests), 1606067487);
}

/// Requests that came after the first release, and what its scripts are told of them.
const NEWER: &[(&str, &str)] = &[
    ("HEXPIRE h 9 FIELDS 1 f", "Unknown Redis command"),
    ("HTTL h FIELDS 1 f", "Unknown Redis command"),
    ("MSETEX 1 k v", "Unknown Redis command"),
    ("FCALL f 0", "Unknown Redis command"),
    ("FUNCTION LIST", "not allowed from script"),
    ("DIGEST k", "Unknown Redis command"),
    ("XDELEX x IDS 1 1", "Unknown Redis command"),
    (
        "CLUSTER SLOT-STATS ORDERBY key-count",
        "Unknown Redis command",
    ),
    ("INCREX k", "Unknown Redis command"),
    ("XNACK x g FAIL IDS 1 1", "Unknown Redis command"),
    ("XCFGSET x IDMP-MAXSIZE 1", "Unknown Redis command"),
    ("XADD x IDMP p i * f v", "Invalid stream ID"),
    ("SET k v IFEQ v", "syntax error"),
    ("BITOP ONE k k k", "syntax error"),
    ("XTRIM x MAXLEN 0 ACKED", "syntax error"),
    ("XADD x DELREF 2 f v", "Invalid stream ID"),
    ("XREAD STREAMS x +", "Invalid stream ID"),
    ("HSCAN h 0 NOVALUES", "syntax error"),
];

#[test]
fn newer_commands_and_options_are_unknown() {
    let mut keyspace = keyspace_of_level(LEVEL_FIRST, 0);
    run(&mut keyspace, "HSET h f v");
    run(&mut keyspace, "XADD x 1 f v");
    for (line, error) in NEWER {
        let reply = run(
            &mut keyspace,
            &format!("EVAL return(redis.pcall(unpack(ARGV))) 0 {line}"),
        );
        assert!(reply.contains(error), "{line}: {reply}");
    }
}

#[test]
fn a_group_claims_as_it_reads_once_the_level_is_raised() {
    let args = |text: &str| text.split(' ').collect::<ArgsBuf>();
    let claim = "XREADGROUP GROUP g c CLAIM 0 STREAMS s >";
    let mut keyspace = keyspace_of_level(LEVEL_FIRST, 0);
    request(&mut keyspace, &args("XGROUP CREATE s g 0 MKSTREAM"));
    let script = args(&format!(
        "EVAL return(redis.pcall(unpack(ARGV))) 1 s {claim}"
    ));
    assert_eq!(request(&mut keyspace, &script), b"-ERR syntax error\r\n");
    keyspace.raise_level(LEVEL_MAX);
    assert_eq!(request(&mut keyspace, &args(claim)), b"*-1\r\n");
}

#[test]
fn scripts_tell_the_version_of_hello_once_the_level_is_raised() {
    let mut keyspace = keyspace_of_level(LEVEL_FIRST, 0);
    let args = ["EVAL", SCRIPTS[0], "0"].iter().collect();
    assert_eq!(
        request(&mut keyspace, &args),
        b"*2\r\n$6\r\n7.0.15\r\n:458767\r\n"
    );
    keyspace.raise_level(LEVEL_MAX);
    assert_eq!(
        request(&mut keyspace, &args),
        b"*2\r\n$5\r\n8.4.0\r\n:525312\r\n"
    );
}
