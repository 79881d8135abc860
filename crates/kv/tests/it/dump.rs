//! DUMP and RESTORE with the payloads of real servers (`tests/payloads/make.sh`), and with bad ones.

use std::collections::BTreeMap;

use kvorum_base::{Prng, UnixMillis};
use kvorum_kv::command::fuzz_payload;
use kvorum_kv::{Keyspace, LEVEL_FIRST};
use kvorum_rdb::{Counters, Id, Kind, Part, Version, payload_of_value, seal_payload};
use kvorum_resp::answer::Elements;

use crate::support::{keyspace_at, keyspace_of_level, request, run};

const SERVERS: [&str; 6] = [
    "redis-6.2",
    "redis-7.0",
    "redis-7.2",
    "redis-7.4",
    "redis-8.8",
    "valkey-9.1",
];
const CLOCK: u64 = 1000;
const OK: &str = "+OK\r\n";
const BAD_DATA: &str = "-ERR Bad data format\r\n";

fn file(name: &str) -> String {
    let path = format!("{}/tests/payloads/{name}.txt", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(path).expect(name)
}

/// The payloads of a server by their keys; that of its libraries under `functions`.
pub(crate) fn payloads(server: &str) -> BTreeMap<String, Vec<u8>> {
    let payload_in = |line: &str| {
        let (key, hex) = line.split_once(' ').expect("a key and a payload");
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("two digits");
        (
            key.to_owned(),
            (0..hex.len()).step_by(2).map(byte).collect(),
        )
    };
    file(server).lines().map(payload_in).collect()
}

fn values(server: &str) -> BTreeMap<String, Vec<u8>> {
    let mut all = payloads(server);
    all.remove("functions");
    all
}

/// A keyspace with the keys that the servers have dumped.
fn made(mut keyspace: Keyspace) -> Keyspace {
    for line in file("keys").lines() {
        assert!(!run(&mut keyspace, line).starts_with('-'), "{line}");
    }
    keyspace
}

fn dump(keyspace: &mut Keyspace, key: &str) -> Vec<u8> {
    let reply = request(keyspace, &["DUMP", key].iter().collect());
    Elements::new(&reply).text().expect("a payload").to_vec()
}

fn restore(keyspace: &mut Keyspace, key: &str, payload: &[u8]) -> String {
    let args: [&[u8]; 5] = [b"RESTORE", key.as_bytes(), b"0", payload, b"REPLACE"];
    String::from_utf8(request(keyspace, &args.iter().collect())).expect("text")
}

/// Reads that tell all of a value which the server has put into its payload. `#` is the key.
fn reads(server: &str, key: &str) -> Vec<&'static str> {
    match key {
        "list" => vec!["LRANGE # 0 -1"],
        "set:integers" => vec!["SMEMBERS #"],
        "set:packed" if server >= "redis-7.2" => vec!["SMEMBERS #"],
        "set:packed" | "set:table" => vec!["SORT_RO # ALPHA"],
        "hash:packed" => vec!["HGETALL #"],
        "timed:packed" | "timed:table" if server >= "redis-7.4" => {
            vec!["HLEN #", "HMGET # a b c", "HPEXPIRETIME # FIELDS 3 a b c"]
        }
        "hash:table" | "timed:packed" | "timed:table" => vec!["HLEN #", "HMGET # a b c"],
        "sorted:packed" | "sorted:table" => vec!["ZRANGE # 0 -1 WITHSCORES"],
        "stream" | "stream:empty" => {
            let mut reads = vec![
                "XRANGE # - +",
                "XPENDING # readers",
                "XPENDING # readers 3 3 1",
            ];
            reads.push("XGROUP CREATECONSUMER # readers idle");
            reads.extend(
                ["XINFO STREAM #", "XINFO GROUPS #"]
                    .iter()
                    .filter(|_| server >= "redis-7.0"),
            );
            reads.extend(["XADD # 5-* a 6", "XREADGROUP GROUP readers new STREAMS # >"]);
            reads
        }
        _ => vec!["GET #"],
    }
}

#[test]
fn the_payloads_of_every_server_make_what_its_commands_make() {
    for server in SERVERS {
        let (mut wanted, mut found) = (made(keyspace_at(CLOCK)), keyspace_at(CLOCK));
        for (key, payload) in values(server) {
            assert_eq!(restore(&mut found, &key, &payload), OK, "{key} of {server}");
            for read in reads(server, &key) {
                let line = read.replace('#', &key);
                let reply = run(&mut wanted, &line);
                assert!(!reply.starts_with('-'), "{line}: {reply}");
                assert_eq!(run(&mut found, &line), reply, "{line} of {server}");
            }
        }
        assert_eq!(found.len(), wanted.len(), "{server}");
        found.check();
    }
}

/// Real servers have restored the payloads in the file. Scripts see them, so a change needs a level.
#[test]
fn dump_tells_these_bytes_and_restore_takes_them() {
    let (mut keyspace, mut other) = (made(keyspace_at(CLOCK)), keyspace_at(CLOCK));
    let keys = values("redis-8.8").into_keys();
    let dumped: BTreeMap<_, _> = keys
        .map(|key| (key.clone(), dump(&mut keyspace, &key)))
        .collect();
    assert_eq!(dumped, values("kvorum"));
    for (key, payload) in dumped {
        assert_eq!(restore(&mut other, &key, &payload), OK, "{key}");
        assert_eq!(dump(&mut other, &key), payload, "{key}");
    }
}

#[test]
fn a_hash_needs_the_later_version_only_while_a_field_has_a_deadline() {
    let mut keyspace = keyspace_at(CLOCK);
    run(&mut keyspace, "HSET h a 1");
    let plain = dump(&mut keyspace, "h");
    run(&mut keyspace, "HSETEX h PX 5 FIELDS 1 b 2");
    let timed = dump(&mut keyspace, "h");
    assert_eq!(
        [&plain, &timed].map(|payload| payload[payload.len() - 10]),
        [10, 12]
    );
    keyspace.advance_clock(UnixMillis(CLOCK + 6));
    assert_eq!(dump(&mut keyspace, "h"), plain);
    assert_eq!(restore(&mut keyspace, "g", &timed), OK);
    assert_eq!(dump(&mut keyspace, "g"), plain);
    let ended = payload_of_value(Kind::Hash, Version::Redis74, |hash| {
        hash.put(Part::Field(b"a", b"1", Some(9)))
    });
    assert_eq!(restore(&mut keyspace, "g", &ended.expect("a payload")), OK);
    assert_eq!(run(&mut keyspace, "EXISTS g"), ":0\r\n");
    keyspace.check();
}

#[test]
fn a_script_of_the_first_level_takes_no_payload_of_redis() {
    let script = b"return redis.pcall('RESTORE', KEYS[1], 0, ARGV[1])";
    let payload = &values("redis-7.0")["text"];
    let args: [&[u8]; 5] = [b"EVAL", script, b"1", b"k", payload];
    let args = args.iter().collect();
    let reply = request(&mut keyspace_of_level(LEVEL_FIRST, CLOCK), &args);
    assert!(reply.starts_with(b"-ERR this is a payload of Redis"));
    assert_eq!(request(&mut keyspace_at(CLOCK), &args), OK.as_bytes());
}

#[test]
fn a_stream_of_the_first_level_is_restored_at_the_second() {
    let (mut old, mut new) = (keyspace_of_level(LEVEL_FIRST, CLOCK), keyspace_at(CLOCK));
    for line in file("keys").lines().filter(|line| line.starts_with('X')) {
        run(&mut old, line);
    }
    let payload = dump(&mut old, "stream");
    assert!(payload.starts_with(b"kvorum\x01"));
    assert_eq!(restore(&mut new, "stream", &payload), OK);
    assert_eq!(dump(&mut new, "stream"), values("kvorum")["stream"]);
}

#[test]
fn a_stream_keeps_its_released_entries_and_requests_once_the_level_has_them() {
    let mut source = keyspace_at(CLOCK);
    for line in [
        "XADD s IDMP p i * f v",
        "XADD s IDMP q i * f v",
        "XGROUP CREATE s g 0",
        "XNACK s g FAIL IDS 2 1000-1 1000-0 FORCE",
    ] {
        run(&mut source, line);
    }
    let payload = dump(&mut source, "s");
    fuzz_payload(&payload[..payload.len() - 10]);
    let (mut old, mut new) = (keyspace_of_level(4, CLOCK), keyspace_at(CLOCK));
    for keyspace in [&mut old, &mut new] {
        assert_eq!(restore(keyspace, "s", &payload), OK);
        keyspace.check();
    }
    assert_eq!(dump(&mut new, "s"), payload);
    assert_eq!(run(&mut new, "XADD s IDMP q i * f v"), "$6\r\n1000-1\r\n");
    assert!(!run(&mut old, "XINFO STREAM s").contains("idmp"));
    assert_eq!(run(&mut old, "XGROUP DELCONSUMER s g "), ":2\r\n");
    // Without such state the payload is again one that every server takes.
    new.advance_clock(UnixMillis(CLOCK + 100_000));
    run(&mut new, "XACK s g 1000-0 1000-1");
    assert_eq!(dump(&mut new, "s")[0], dump(&mut old, "s")[0]);
}

/// Replaces the version of a payload, and its checksum with zero.
pub(crate) fn unchecked(payload: &[u8], version: u8) -> Vec<u8> {
    [&payload[..payload.len() - 10], &[version], &[0; 9]].concat()
}

#[test]
fn newer_payloads_and_those_without_a_checksum_need_the_seventh_level() {
    let text = seal_payload(b"\0\x01v".to_vec(), Version::Common);
    let template = seal_payload(b"\x1f\x01\x01\x01f\x01v".to_vec(), Version::Redis88);
    let script = b"return redis.pcall('RESTORE', KEYS[1], 0, ARGV[1], 'REPLACE')";
    for (payload, read) in [
        (
            b"\0\x01v\x11\0\x06\xb2\xd9\x26\xf5\x33\xc8\x72".to_vec(),
            "GET k",
        ),
        (
            b"\0\x01v\x51\0\x37\xfd\xba\x50\x7a\xf5\x04\xb3".to_vec(),
            "GET k",
        ),
        (unchecked(&text, 12), "GET k"),
        (unchecked(&template, 15), "HGET k f"),
    ] {
        let args: [&[u8]; 5] = [b"EVAL", script, b"1", b"k", &payload];
        let (mut old, mut new) = (keyspace_of_level(6, CLOCK), keyspace_at(CLOCK));
        assert_eq!(restore(&mut old, "k", &payload), BAD_DATA);
        let reply = request(&mut old, &args.iter().collect());
        assert!(reply.starts_with(b"-ERR DUMP payload version or checksum"));
        assert_eq!(request(&mut new, &args.iter().collect()), OK.as_bytes());
        assert_eq!(restore(&mut new, "k", &payload), OK);
        assert_eq!(run(&mut new, read), "$1\r\nv\r\n");
        fuzz_payload(&payload[..payload.len() - 10]);
    }
    // The sixth level takes this version, but has never known this type.
    assert_eq!(
        restore(&mut keyspace_of_level(6, CLOCK), "k", &template),
        BAD_DATA
    );
    // The member of a set does not lose its expiry time.
    let expiring = seal_payload(b"\x23earliest\x01\x01\x01m".to_vec(), Version::Common);
    assert_eq!(
        restore(&mut keyspace_at(CLOCK), "k", &unchecked(&expiring, 17)),
        BAD_DATA
    );
}

fn payload_of(kind: Kind, parts: &[Part<'_>]) -> Vec<u8> {
    let payload = payload_of_value(kind, Version::Common, |value| {
        parts.iter().try_for_each(|part| value.put(*part))
    });
    payload.expect("a payload")
}

#[test]
fn a_right_checksum_does_not_make_a_value() {
    let entry = |ms| Part::Entry(Id(ms, 0), &[b"f", b"v"]);
    let head = |last, deleted| {
        Part::Counters(Counters {
            last: Id(last, 0),
            deleted: Id(deleted, 0),
            added: 9,
        })
    };
    let pending = |consumer| Part::Pending {
        id: Id(1, 0),
        consumer: Some(consumer),
        delivered_ms: 0,
        times: 1,
    };
    let (group, field) = (
        Part::Group(b"g", Id(0, 0), None),
        Part::Field(b"a", b"1", None),
    );
    let sound = [entry(1), entry(2), head(2, 0), group, pending(b"c")];
    let mut keyspace = keyspace_at(CLOCK);
    assert_eq!(
        restore(&mut keyspace, "k", &payload_of(Kind::Stream, &sound)),
        OK
    );
    let before = keyspace.state_hash();
    let of_parts: [(Kind, &[Part<'_>]); 12] = [
        (Kind::List, &[]),
        (
            Kind::Set,
            &[Part::Text(b"a"), Part::Text(b"b"), Part::Text(b"a")],
        ),
        (Kind::Hash, &[field, field]),
        (
            Kind::SortedSet,
            &[Part::Scored(b"a", 1.0), Part::Scored(b"a", 2.0)],
        ),
        (Kind::SortedSet, &[Part::Scored(b"a", f64::NAN)]),
        (Kind::Stream, &[entry(2), entry(1), head(2, 0)]),
        (Kind::Stream, &[entry(1), entry(1), head(2, 0)]),
        (Kind::Stream, &[entry(3), head(2, 0)]),
        (Kind::Stream, &[head(2, 3)]),
        (Kind::Stream, &[Part::Entry(Id(1, 0), &[]), head(2, 0)]),
        (Kind::Stream, &[head(2, 0), group, group]),
        (
            Kind::Stream,
            &[head(2, 0), group, pending(b"c"), pending(b"d")],
        ),
    ];
    // No type, an unknown one, a string that is cut, and the value of a module.
    let of_bytes: [&[u8]; 4] = [b"", b"\x63\x01a", b"\0\x05a", b"\x07\x01\0"];
    let of_bytes = of_bytes.map(|bytes| seal_payload(bytes.to_vec(), Version::Common));
    for payload in of_parts
        .map(|(kind, parts)| payload_of(kind, parts))
        .iter()
        .chain(&of_bytes)
    {
        assert_eq!(
            restore(&mut keyspace, "k", payload),
            BAD_DATA,
            "{}",
            payload.escape_ascii()
        );
    }
    assert_eq!(keyspace.state_hash(), before);
}

/// A list of so many compressed elements, each of a mebibyte and a little.
fn compressed_list(count: u8) -> Vec<u8> {
    const COPIES: u32 = 4000;
    let mut element = vec![0xc3];
    for len in [2 + 3 * COPIES, 1 + 264 * COPIES] {
        element.push(0x80);
        element.extend(len.to_be_bytes());
    }
    element.extend([&b"\0x"[..], &b"\xe0\xff\0".repeat(COPIES as usize)].concat());
    seal_payload(
        [vec![1, count], element.repeat(count.into())].concat(),
        Version::Common,
    )
}

#[test]
fn what_a_payload_expands_to_is_bounded_and_counted() {
    let mut keyspace = keyspace_at(CLOCK);
    assert_eq!(restore(&mut keyspace, "k", &compressed_list(2)), OK);
    let before = keyspace.meter().certain();
    assert_eq!(restore(&mut keyspace, "k", &compressed_list(32)), BAD_DATA);
    assert!(keyspace.meter().certain() - before > 31 << 20);
    // The fields of these entries stand in the payload once.
    let name = vec![b'f'; 1 << 20];
    let args = [&name[..], b"v"];
    let mut parts: Vec<_> = (1..=33).map(|ms| Part::Entry(Id(ms, 0), &args)).collect();
    parts.push(Part::Counters(Counters {
        last: Id(33, 0),
        ..Counters::default()
    }));
    assert_eq!(
        restore(&mut keyspace, "k", &payload_of(Kind::Stream, &parts)),
        BAD_DATA
    );
    assert_eq!(run(&mut keyspace, "LLEN k"), ":2\r\n");
}

#[test]
fn no_damage_makes_an_unsound_value() {
    let all = SERVERS
        .into_iter()
        .flat_map(|server| values(server).into_values());
    let all: Vec<Vec<u8>> = all
        .map(|payload| payload[..payload.len() - 10].to_vec())
        .collect();
    let mut prng = Prng::new(1);
    for _ in 0..1500 {
        // The longer of two, since streams have the most that can be wrong.
        let drawn = [(); 2].map(|()| &all[prng.index(all.len())]);
        let mut bytes = drawn[usize::from(drawn[0].len() < drawn[1].len())].clone();
        for _ in 0..=prng.below(2) {
            let at = prng.index(bytes.len());
            match prng.below(4) {
                0 => bytes[at] ^= 1 << prng.below(8),
                1 => bytes[at] = prng.next_u64() as u8,
                2 => bytes[at] = bytes[prng.index(bytes.len())],
                _ => drop(bytes.remove(at)),
            }
        }
        fuzz_payload(&bytes);
    }
}
