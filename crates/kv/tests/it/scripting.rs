//! Scripts: whatever they do, all replicas come to the same, and nothing they give back does harm.

use kvorum_base::{Prng, UnixMillis};
use kvorum_kv::{Keyspace, apply, find, resolve};
use kvorum_resp::{ArgsBuf, Replies};

use crate::support::{keyspace_at, request, view_and_load};

/// What would differ from machine to machine, if anything could: order, chance, time, memory, numbers.
const SCRIPTS: &[&str] = &[
    "for k, v in pairs({a = 1, b = 2, [3] = 3, [1.5] = 4, [true] = 5}) do redis.call('RPUSH', KEYS[1], tostring(k)) end",
    "redis.call('SET', KEYS[1], math.random() .. ' ' .. math.random(1000))",
    "redis.call('SET', KEYS[1], collectgarbage('count') .. tostring({}) .. tostring(function() end))",
    "redis.call('SET', KEYS[1], tostring(0/0) .. struct.pack('d', 0/0) .. math.sin(ARGV[1]) .. 2 ^ 0.3)",
    "redis.call('SET', KEYS[1], cjson.encode(redis.call('TIME')) .. redis.call('PTTL', KEYS[2]))",
    "redis.call('SADD', KEYS[2], 1, 2, 3, 4, 5, ARGV[1]) redis.call('SET', KEYS[1], redis.call('SRANDMEMBER', KEYS[2]))",
    "redis.call('SPOP', KEYS[2]) return redis.call('SMEMBERS', KEYS[2])",
    "redis.call('SET', KEYS[1], table.concat(redis.call('KEYS', '*'), ' '))",
    "redis.call('SET', KEYS[1], cmsgpack.pack(redis.call('SCAN', 0)))",
    "redis.call('HSET', KEYS[1], ARGV[1], 1, 'x', 2) redis.call('APPEND', KEYS[2], cjson.encode(redis.call('HGETALL', KEYS[1])))",
    "redis.call('XADD', KEYS[1], '*', 'f', ARGV[1]) return redis.call('XRANGE', KEYS[1], '-', '+')",
    "redis.call('SET', 'other' .. ARGV[1], 1, 'PX', 50) redis.call('INCR', KEYS[1]) redis.call('INCR', KEYS[2])",
    "redis.call('DEL', KEYS[1], KEYS[2])",
    "redis.call('SET', KEYS[1], redis.call('DBSIZE')) redis.call('PEXPIRE', KEYS[1], 20)",
    "local n = 0 while true do n = n + 1 if n % 500 == 0 then redis.call('SET', KEYS[1], n) end end",
    "local t = {} while true do t[#t + 1] = {} if #t % 9000 == 0 then redis.call('SET', KEYS[1], #t) end end",
];

#[test]
fn replicas_agree_whatever_scripts_do() {
    let mut prng = Prng::new(3);
    let mut replicas = [keyspace_at(1_000_000), keyspace_at(1_000_000)];
    let mut keys = 0;
    for round in 0..3000_u64 {
        // The last two take all the time that there is.
        let most = if round % 300 == 0 {
            SCRIPTS.len()
        } else {
            SCRIPTS.len() - 2
        };
        let key = |prng: &mut Prng| format!("{{t}}{}", prng.below(6));
        let args = [
            "EVAL".to_owned(),
            SCRIPTS[prng.index(most)].to_owned(),
            "2".to_owned(),
            key(&mut prng),
            key(&mut prng),
            prng.below(20).to_string(),
        ];
        let args: ArgsBuf = args.iter().collect();
        let spec = find(args.as_args()).expect("a command");
        let mut command = Vec::new();
        resolve(spec, args.as_args(), &mut command).expect("a right one");
        let clock = UnixMillis(1_000_000 + round * 7);
        let [primary, follower] = &mut replicas;
        for keyspace in [&mut *primary, &mut *follower] {
            keyspace.advance_clock(clock);
        }
        // What only one of them does, or knows.
        primary.set_since_clock(prng.below(5));
        if prng.chance(1, 4) {
            let read = "EVAL_RO|return {math.random(), redis.call('RANDOMKEY')}|0";
            request(primary, &read.split('|').collect());
        }
        apply(primary, &command, &mut Replies::stored(&mut Vec::new()));
        apply(follower, &command, &mut Replies::nobody());
        if prng.chance(1, 100) {
            *follower = view_and_load(follower);
        }
        assert_eq!(
            primary.state_hash(),
            follower.state_hash(),
            "after {round}: {:?}",
            args.as_args()
        );
        primary.remove_expired(10);
        follower.remove_expired(10);
        keys += primary.len();
    }
    assert!(keys > 3 * 3000, "{keys} keys in 3000 rounds");
}

/// A value as a script might write it, with the fields that have a meaning in replies.
fn value(prng: &mut Prng, depth: u32) -> String {
    const SINGLE: &[&str] = &[
        "nil",
        "true",
        "false",
        "0",
        "-1.5",
        "1e300",
        "0/0",
        "1/0",
        "''",
        "'a\\r\\nb'",
        "'\\255é'",
        "cjson.null",
        "redis.call",
        "redis.error_reply('x')",
        "redis.status_reply('a\\nb')",
        "string.rep('x', 100)",
    ];
    const FIELDS: &[&str] = &[
        "ok",
        "err",
        "double",
        "map",
        "set",
        "big_number",
        "verbatim_string",
        "string",
        "format",
        "other",
    ];
    if depth == 0 || prng.chance(1, 3) {
        return SINGLE[prng.index(SINGLE.len())].to_owned();
    }
    let fields = (0..prng.below(4)).map(|_| {
        let inner = value(prng, depth - 1);
        match prng.chance(1, 2) {
            true => format!("{} = {inner}", FIELDS[prng.index(FIELDS.len())]),
            false => inner,
        }
    });
    format!("{{{}}}", fields.collect::<Vec<_>>().join(", "))
}

#[test]
fn whatever_a_script_gives_back_is_a_reply() {
    let mut prng = Prng::new(9);
    let mut keyspace = Keyspace::new([1; 16]);
    for _ in 0..20_000 {
        let version = prng.range(2, 4);
        let script = format!("redis.setresp({version}) return {}", value(&mut prng, 4));
        let args: ArgsBuf = ["EVAL", &script, "0"].iter().collect();
        // It is checked to be whole.
        request(&mut keyspace, &args);
    }
}
