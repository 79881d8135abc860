//! A state plus the commands of KVORUM.VIEW CHANGES is the next state.

use std::collections::BTreeMap;

use kvorum_base::{Prng, Reader};
use kvorum_kv::page::{is_at_part, read_fragment, read_head, read_part};
use kvorum_kv::{Compaction, Keyspace, find, named};
use kvorum_rdb::{Kind, Part};
use kvorum_resp::ArgsBuf;
use kvorum_resp::answer::Elements;

use crate::documents::{PATH_WRITES, Tree, large_document};
use crate::ranges;
use crate::support::{Requests, collection_args, keyspace_at, request, run, seeds, view_and_load};

/// A source, and a standby that gets its batches.
struct Journal {
    source: Keyspace,
    copy: Keyspace,
    marks: u64,
    /// The source before a move, with the last view.
    old_owner: Option<Keyspace>,
}

/// The parts of all pages of a subcommand.
fn pages(keyspace: &mut Keyspace, verb: &str, view: &str, more: &[&[u8]]) -> Vec<Vec<Vec<u8>>> {
    let (mut next, mut all) = (Some(Vec::new()), Vec::new());
    while let Some(place) = next {
        let head = ["KVORUM.VIEW", verb, view, "0", "16383"].map(str::as_bytes);
        let reply = request(
            keyspace,
            &[&head[..], &[&place], more].concat().iter().collect(),
        );
        let mut elements = Elements::new(&reply);
        let parts = 1..elements.array().unwrap();
        next = Elements::new(elements.raw().unwrap())
            .text()
            .map(<[u8]>::to_vec);
        all.push(parts.map(|_| elements.text().unwrap().to_vec()).collect());
    }
    all
}

/// All that a backup has, but for the order of sets the times of consumers and the counters of requests.
fn content(keyspace: &mut Keyspace, view: &str) -> BTreeMap<Vec<u8>, Vec<String>> {
    let bytes = pages(keyspace, "DUMP", view, &[b"*"]).concat().concat();
    let (mut reader, mut all) = (Reader::new(&bytes), BTreeMap::new());
    let hashed = |bytes: &[u8]| format!("{} {}", bytes.len(), kvorum_base::crc::crc32c(bytes));
    while !reader.is_empty() {
        let (head, mut parts) = (read_head(&mut reader).unwrap(), Vec::new());
        while is_at_part(reader.rest()) {
            let show = |part: Part<'_>| match part {
                Part::Consumer(name, _) | Part::Text(name) | Part::Chunk(_, name) => hashed(name),
                Part::Field(name, value, end) => {
                    format!("{} {} {end:?}", hashed(name), hashed(value))
                }
                Part::RequestCounters(..) => String::new(),
                part => format!("{part:?}"),
            };
            let chunk = read_fragment(&mut reader).map(hashed);
            parts.push(chunk.unwrap_or_else(|| read_part(&mut reader, show).unwrap()));
        }
        parts.retain(|part| !part.is_empty());
        // Expired fields decide when a larger hash is sorted.
        if head.kind == Some(Kind::Set) || head.kind == Some(Kind::Hash) && head.name != b"small" {
            parts.sort();
        }
        parts.push(format!("{head:?}"));
        assert!(all.insert(head.name, parts).is_none());
    }
    all
}

fn in_database(keyspace: &mut Keyspace, database: u8, args: &ArgsBuf) -> Vec<u8> {
    let renamed = named(find(args.as_args()).unwrap(), args.as_args(), database).unwrap();
    request(keyspace, renamed.as_ref().unwrap_or(args))
}

impl Journal {
    fn new() -> Self {
        let (mut source, mut copy) = (keyspace_at(1000), keyspace_at(1000));
        run(&mut source, "KVORUM.VIEW PIN v0 3600 0 16383");
        run(&mut copy, "KVORUM.CATALOG PUT bstandby  1");
        Self {
            source,
            copy,
            marks: 0,
            old_owner: None,
        }
    }

    fn run(&mut self, commands: &str) {
        for command in commands.split("; ") {
            let reply = run(&mut self.source, command);
            assert!(!reply.starts_with('-'), "{command}: {reply}");
        }
    }

    fn move_slots(&mut self) {
        let new_owner = view_and_load(&self.source);
        self.old_owner
            .get_or_insert(std::mem::replace(&mut self.source, new_owner));
    }

    /// Takes a mark, applies its batch to the copy, and returns the batch.
    fn ship(&mut self) -> Vec<u8> {
        self.marks += 1;
        let [old, new] = [self.marks - 1, self.marks].map(|number| format!("v{number}"));
        self.run(&format!("KVORUM.VIEW PIN {new} 3600 0 16383"));
        let mut changes = |how: &[&[u8]]| pages(&mut self.source, "CHANGES", &new, how);
        let all = match &mut self.old_owner.take() {
            None => changes(&[b"SINCE", old.as_bytes()]),
            Some(owner) => (pages(owner, "DIGESTS", &old, &[]).iter())
                .flat_map(|digests| changes(&[b"UNLIKE", &digests[0]]))
                .collect(),
        };
        self.run(&format!("KVORUM.VIEW DROP {old}"));
        let [deletes, writes] =
            [0, 1].map(|at| Vec::from_iter(all.iter().map(|page| &page[at][..])).concat());
        self.copy.advance_clock(self.source.clock());
        assert_eq!(self.copy.remove_expired(100), 0);
        self.apply(&deletes);
        if self.copy.ranges().ordered() != self.source.ranges().ordered() {
            assert_eq!(run(&mut self.copy, "KVORUM.RANGES ORDER 0"), "+OK\r\n");
        }
        self.apply(&writes);
        [deletes, writes].concat()
    }

    fn apply(&mut self, commands: &[u8]) {
        let (mut elements, mut database) = (Elements::new(commands), 0);
        while let Some(len) = elements.array() {
            let args = Vec::from_iter((0..len).map(|_| elements.text().unwrap()));
            if let [b"SELECT", [digit]] = args[..] {
                database = digit - b'0';
                continue;
            }
            let args = args.iter().collect();
            let reply = in_database(&mut self.copy, database, &args);
            assert!(reply[0] != b'-', "{args:?}: {}", reply.escape_ascii());
        }
    }

    fn ship_and_compare(&mut self) -> Vec<u8> {
        let batch = self.ship();
        let wanted = content(&mut self.source, &format!("v{}", self.marks));
        run(&mut self.copy, "KVORUM.VIEW PIN now 1 0 16383");
        let found = content(&mut self.copy, "now");
        run(&mut self.copy, "KVORUM.VIEW DROP now");
        for name in wanted.keys().chain(found.keys()) {
            let [one, other] = [&wanted, &found].map(|all| all.get(name));
            let first =
                (one.into_iter().flatten().zip(other.into_iter().flatten())).find(|(a, b)| a != b);
            assert!(
                one == other,
                "mark {}, {}: {first:?}",
                self.marks,
                name.escape_ascii()
            );
        }
        batch
    }
}

/// Runs random steps, with marks, moves, time and upkeep between them.
fn follow(count: u64, marks: u64, mut step: impl FnMut(&mut Keyspace, &mut Prng)) {
    for seed in 0..seeds(1, count) {
        println!("seed {seed}");
        let (mut journal, prng) = (Journal::new(), &mut Prng::new(seed));
        for _ in 0..marks {
            for _ in 0..1 << prng.below(7) {
                let source = &mut journal.source;
                step(source, prng);
                source.advance_clock(source.clock() + prng.below(20));
                match prng.below(400) {
                    0 => journal.move_slots(),
                    1..40 => drop(source.remove_expired(3)),
                    40..100 => drop(source.do_upkeep()),
                    100..110 => drop(source.compact(&mut Compaction::default())),
                    _ => {}
                }
            }
            journal.ship_and_compare();
        }
        journal.source.check();
    }
}

#[test]
fn all_types_in_two_databases_with_deadlines_and_flushes() {
    let mut requests = Requests::new(600);
    follow(3, 100, |source, prng| {
        in_database(source, prng.below(2) as u8, &requests.draw_any(prng));
    });
}

#[test]
fn collections_that_grow_large() {
    for kind in ["hash", "list", "set", "sorted"] {
        follow(1, seeds(25, 80), |source, prng| {
            let mut drawn = std::iter::repeat_with(|| collection_args(prng));
            let args = drawn.find(|args| args[1].contains(kind)).unwrap();
            request(source, &args.iter().collect());
        });
    }
}

#[test]
fn documents_with_random_edits() {
    let mut model = Tree::Array(Vec::new());
    follow(4, 60, |source, prng| {
        if source.get(b"d").is_none() {
            model = Tree::draw(prng, 20_000);
            run(source, &format!("JSON.SET d $ {}", model.text()));
        }
        if prng.chance(1, 4) {
            run(source, &model.edit(prng, "d $"));
        }
    });
}

#[test]
fn a_write_to_a_document_or_a_filter_of_ten_megabytes_is_small() {
    let mut journal = Journal::new();
    journal.run(&format!(
        "JSON.SET a $ {}; BF.RESERVE f 0.01 8000000",
        large_document(100_000)
    ));
    assert!(journal.ship().len() > 10_000_000);
    for write in PATH_WRITES.into_iter().chain([
        "JSON.ARRPOP a .list 0; JSON.ARRAPPEND a .list 2",
        "BF.ADD f a",
    ]) {
        journal.run(write);
        let batch = journal.ship();
        assert!(batch.len() < 600, "{write}: {} bytes", batch.len());
    }
    journal.ship_and_compare();
}

#[test]
fn a_small_hash_keeps_its_order_and_a_short_list_its_repeats() {
    follow(3, 200, |source, prng| {
        let (field, value) = (prng.below(12), prng.below(3));
        let command = match prng.below(11) {
            0..3 => format!("HSET small {field} {value}"),
            3 => format!("HDEL small {field}"),
            4 => format!("HPEXPIRE small {} FIELDS 1 {field}", prng.below(200)),
            5 => format!("LPUSH list {value}"),
            6 => format!("RPUSH list {field}"),
            7 => format!("LTRIM list {value} 12"),
            8 => format!("LREM list 1 {value}"),
            9 => format!("LINSERT list AFTER {field} {value}"),
            _ => format!("PEXPIRE {} 900", ["list", "small"][prng.index(2)]),
        };
        run(source, &command);
    });
}

#[test]
fn streams_with_pending_entries_that_are_deleted() {
    follow(8, 120, |source, prng| {
        let (key, group) = (format!("s{}", prng.below(2)), format!("g{}", prng.below(2)));
        let (reader, id) = (
            format!("{group} c{}", prng.below(3)),
            format!("5-{}", prng.below(60)),
        );
        let command = match prng.below(200) {
            0..70 => format!(
                "XADD {key} 5-* f{} {}",
                prng.below(2),
                "v".repeat(prng.index(2) * 99)
            ),
            70..80 => format!("XGROUP CREATE {key} {group} 0 MKSTREAM"),
            80..115 => format!("XREADGROUP GROUP {reader} COUNT 9 STREAMS {key} >"),
            115..120 => format!("XREADGROUP GROUP {reader} STREAMS {key} 0"),
            120..135 => format!("XACK {key} {group} {id}"),
            135..150 => format!("XCLAIM {key} {reader} 0 {id} FORCE TIME 1 RETRYCOUNT 1"),
            150..175 => format!("XDEL {key} {id}"),
            175..182 => format!("XTRIM {key} MAXLEN {}", prng.below(4) * prng.below(20)),
            182..186 => format!("XGROUP SETID {key} {group} {id}"),
            186..195 => format!("XGROUP DELCONSUMER {key} {reader}"),
            195..198 => format!("XGROUP DESTROY {key} {group}"),
            198 => "COPY s0 s1 REPLACE".to_owned(),
            _ => format!("DEL {key}"),
        };
        run(source, &command);
    });
}

#[test]
fn streams_with_released_entries_and_requests_of_producers() {
    follow(8, 120, |source, prng| {
        let (key, producer, name) = (format!("s{}", prng.below(2)), prng.below(3), prng.below(8));
        let newest = run(
            source,
            &format!("XREVRANGE {key} + - COUNT {}", prng.range(1, 9)),
        );
        let id = newest
            .split("\r\n")
            .filter(|line| line.contains('-'))
            .last()
            .unwrap_or("1-1");
        let command = match prng.below(200) {
            0..60 => format!("XADD {key} IDMP p{producer} i{name} * f v"),
            60..70 => format!("XADD {key} IDMPAUTO p{producer} MAXLEN {name} * f {name}"),
            70..80 => format!("XGROUP CREATE {key} g 0 MKSTREAM"),
            80..100 => format!("XREADGROUP GROUP g c{producer} COUNT 2 CLAIM 900 STREAMS {key} >"),
            100..150 => format!(
                "XNACK {key} g {} IDS 1 {id} FORCE",
                ["SILENT", "FAIL", "FATAL"][prng.index(3)]
            ),
            150..160 => format!("XACK {key} g {id}"),
            160..170 => format!("XCLAIM {key} g c{producer} 900 {id}"),
            170..180 => format!("XDEL {key} {id}"),
            180..186 => format!("XIDMPRECORD {key} p{producer} i{name} {id}"),
            186..192 => format!(
                "XCFGSET {key} IDMP-DURATION {} IDMP-MAXSIZE {}",
                1 + name / 7,
                2 + producer / 2
            ),
            192..196 => format!("XGROUP DELCONSUMER {key} g c{producer}"),
            196..198 => format!("XGROUP DESTROY {key} g"),
            198 => "COPY s0 s1 REPLACE".to_owned(),
            _ => format!("DEL {key}"),
        };
        run(source, &command);
    });
}

#[test]
fn released_entries_and_requests_span_many_pages() {
    let (mut journal, long) = (Journal::new(), "x".repeat(2000));
    journal.run("XGROUP CREATE x g 0 MKSTREAM; XGROUP CREATE x h 0; XCFGSET x IDMP-MAXSIZE 1000");
    for n in 0..2000 {
        journal.run(&format!("XADD x IDMP p{} {n}{long} * f v", n % 3));
    }
    journal.run(&format!("XREADGROUP GROUP g {long} STREAMS x >"));
    for n in (0..2000).rev().step_by(3) {
        journal.run(&format!("XNACK x g FAIL IDS 1 1000-{n}"));
    }
    journal.ship_and_compare();
    let parts = &content(&mut journal.source, "v1")[&b"x"[..]];
    let count = |text: &str| parts.iter().filter(|part| part.contains(text)).count();
    assert_eq!(
        [
            count("Request("),
            count("consumer: None"),
            count("consumer: Some")
        ],
        [2000, 667, 1333]
    );
    journal.run("XADD x IDMP p0 new * f v; XNACK x g FAIL IDS 1 1000-1");
    assert!(journal.ship_and_compare().len() < 400);
}

#[test]
fn a_database_becomes_ordered_and_its_keys_walk() {
    follow(4, 100, |source, prng| {
        let key = ranges::key(prng);
        match prng.below(200) {
            0 => drop([
                run(source, "FLUSHALL"),
                run(source, "KVORUM.RANGES ORDER 0"),
            ]),
            1..60 if source.ranges().ordered() != 0 => ranges::meddle(source, prng),
            60..90 => drop(run(source, &format!("DEL {key}"))),
            number => drop(run(source, &format!("RPUSH {key} {number}"))),
        }
    });
}

#[test]
fn values_and_changes_span_many_pages() {
    let mut journal = Journal::new();
    for round in 0..3 {
        for n in (0..20_000).step_by(round + 1) {
            journal.run(&format!(
                "SET k{n} {round}; HSET h {n} {round}; ZADD z {round} {n}; SADD s {round}:{n}; LPUSH l {n}; \
                 XADD x * n {n}"
            ));
        }
        journal.run(&format!(
            "XGROUP CREATE x g{round} 0; XREADGROUP GROUP g0 c STREAMS x >; XTRIM x MAXLEN 7000; \
             SPOP s 999; LREM l 0 7; SETRANGE long {} x; SETRANGE long 99999 {round}; EXPIRE long 99",
            (round + 1) * 17_000_000
        ));
        if round == 2 {
            journal.run("DEL k0 k19999");
            journal.move_slots();
        }
        journal.ship_and_compare();
    }
    journal.move_slots();
    assert_eq!(journal.ship(), b"");
    journal.run("DEL long; SETRANGE long 20000000 y; DEL x; XADD x 1-1 a b");
    journal.ship_and_compare();
    journal.run("FLUSHALL");
    journal.ship_and_compare();
}

#[test]
fn a_change_in_a_large_value_is_a_few_commands() {
    let mut journal = Journal::new();
    journal.run("SETBIT bits 1000000 1; XGROUP CREATE x g 0 MKSTREAM; RPUSH capped a b c d");
    for n in 1..=30_000 {
        journal.run(&format!(
            "HSET h {n} v; ZADD z {n} {n}; SADD s {n}; RPUSH l {n}; XADD x {n} n v"
        ));
    }
    journal.run("XREADGROUP GROUP g c COUNT 20000 STREAMS x >");
    journal.ship();
    for (change, commands) in [
        ("HSET h 777 w", 1),
        ("HEXPIRE h 9 FIELDS 1 778", 2),
        ("ZINCRBY z 9999 5", 1),
        ("SREM s 4", 1),
        ("LSET l 15000 w", 1),
        ("LPOP l; RPUSH l w", 2),
        ("LREM l 1 9000", 2),
        ("LINSERT l BEFORE 20000 w", 3),
        ("LPUSH l a b c 2", 1),
        ("LPUSH capped z; LTRIM capped 0 3", 2),
        ("XADD x MAXLEN 29000 40000 n v", 3),
        ("XACK x g 5000", 1),
        ("XREADGROUP GROUP g c COUNT 1 STREAMS x >", 2),
        ("XDEL x 3000", 2),
        ("XTRIM x MINID 6000 ACKED", 2),
        ("SETBIT bits 500000 1", 1),
        ("EXPIRE z 100", 1),
    ] {
        journal.run(change);
        let batch = journal.ship();
        let count = batch.windows(2).filter(|two| two == b"\n*").count();
        assert!(
            count == commands && batch.len() < 400,
            "{change}: {}",
            batch.escape_ascii()
        );
    }
    journal.ship_and_compare();
}
