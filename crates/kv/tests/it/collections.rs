//! Hashes, lists, sets and sorted sets against twins too simple to be wrong, and what makes large ones cheap.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::slot::slot_of;
use kvorum_base::{Prng, SlotSet};
use kvorum_kv::{Delta, Keyspace};
use kvorum_resp::ArgsBuf;

use crate::support::{keyspace_at, request, run, seeds, send, target, view_and_load};

#[derive(Clone, Debug)]
enum ModelCollection {
    Hash(BTreeMap<String, String>),
    List(Vec<String>),
    Set(BTreeSet<String>),
    Sorted(BTreeMap<String, f64>),
}

type Twin = BTreeMap<String, ModelCollection>;

const WRONG_TYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value\r\n";

fn number(value: usize) -> String {
    format!(":{value}\r\n")
}

/// Takes a collection out of the twin, or makes one; what is left of it is put back.
macro_rules! changed {
    ($twin:ident, $key:expr, $kind:ident, |$held:ident| $change:expr) => {{
        let mut held = match $twin.get($key) {
            None => Default::default(),
            Some(ModelCollection::$kind(held)) => held.clone(),
            Some(_) => return WRONG_TYPE.to_owned(),
        };
        let $held = &mut held;
        let reply = $change;
        if held.is_empty() {
            $twin.remove($key);
        } else {
            $twin.insert($key.to_owned(), ModelCollection::$kind(held));
        }
        reply
    }};
}

/// What a write does to the twin, and its reply.
fn apply(twin: &mut Twin, args: &[String]) -> String {
    let key = args[1].as_str();
    let rest = &args[2..];
    let pairs = || {
        rest.chunks(2)
            .map(|pair| (pair[0].clone(), pair[1].clone()))
    };
    let index = |at: usize| rest[at].parse::<usize>().expect("a number");
    match args[0].as_str() {
        "DEL" => number(usize::from(twin.remove(key).is_some())),
        "HSET" => changed!(twin, key, Hash, |hash| {
            let before = hash.len();
            hash.extend(pairs());
            number(hash.len() - before)
        }),
        "HDEL" => changed!(twin, key, Hash, |hash| {
            number(
                rest.iter()
                    .filter(|field| hash.remove(*field).is_some())
                    .count(),
            )
        }),
        "RPUSH" => changed!(twin, key, List, |list| {
            list.extend(rest.iter().cloned());
            number(list.len())
        }),
        "LPUSH" => changed!(twin, key, List, |list| {
            rest.iter()
                .for_each(|element| list.insert(0, element.clone()));
            number(list.len())
        }),
        "LTRIM" => changed!(twin, key, List, |list| {
            let end = (index(1) + 1).min(list.len());
            list.truncate(end);
            list.drain(..index(0).min(end));
            "+OK\r\n".to_owned()
        }),
        "LREM" => changed!(twin, key, List, |list| {
            let before = list.len();
            list.retain(|element| *element != rest[1]);
            number(before - list.len())
        }),
        "SADD" => changed!(twin, key, Set, |set| {
            number(
                rest.iter()
                    .filter(|member| set.insert((*member).clone()))
                    .count(),
            )
        }),
        "SREM" => changed!(twin, key, Set, |set| {
            number(rest.iter().filter(|member| set.remove(*member)).count())
        }),
        "ZADD" => changed!(twin, key, Sorted, |sorted| {
            let before = sorted.len();
            sorted.extend(pairs().map(|(score, member)| (member, score.parse().expect("a score"))));
            number(sorted.len() - before)
        }),
        "ZREM" => changed!(twin, key, Sorted, |sorted| {
            number(
                rest.iter()
                    .filter(|member| sorted.remove(*member).is_some())
                    .count(),
            )
        }),
        other => panic!("the twin does not know {other}"),
    }
}

fn draw(prng: &mut Prng) -> Vec<String> {
    let name = [
        "HSET", "HSET", "HDEL", "RPUSH", "LPUSH", "LTRIM", "LREM", "SADD", "SADD", "SREM", "ZADD",
        "ZADD", "ZREM",
    ][prng.index(13)];
    if prng.chance(1, 200) {
        return vec!["DEL".to_owned(), format!("H{}", prng.below(3))];
    }
    let kind = if name == "RPUSH" { "L" } else { &name[..1] };
    let kind = if prng.chance(1, 50) { "Z" } else { kind };
    let mut args = vec![name.to_owned(), format!("{kind}{}", prng.below(3))];
    let member = |prng: &mut Prng| format!("m{}", prng.below(700));
    match name {
        "LTRIM" => args.extend([prng.below(30).to_string(), prng.below(3000).to_string()]),
        "LREM" => args.extend(["0".to_owned(), member(prng)]),
        _ => {
            for _ in 0..[1, 2, 200][prng.index(3)] {
                match name {
                    "HSET" => args.extend([member(prng), prng.below(1000).to_string()]),
                    "ZADD" => args.extend([prng.below(90).to_string(), member(prng)]),
                    _ => args.push(member(prng)),
                }
            }
        }
    }
    args
}

/// The lines of a reply that are values.
fn told(keyspace: &mut Keyspace, args: &str) -> Vec<String> {
    let reply = request(keyspace, &args.split(' ').collect::<ArgsBuf>());
    let text = String::from_utf8(reply).expect("text");
    let is_value =
        |line: &&str| !line.is_empty() && !line.starts_with(['$', '*', '%', '~', 'P', 'p']);
    text.split("\r\n")
        .filter(is_value)
        .map(str::to_owned)
        .collect()
}

fn compare(keyspace: &mut Keyspace, twin: &Twin) {
    assert_eq!(keyspace.len(), twin.len() as u64);
    for (key, held) in twin {
        match held {
            ModelCollection::List(list) => {
                assert_eq!(told(keyspace, &format!("LRANGE {key} 0 -1")), *list);
            }
            ModelCollection::Set(set) => {
                let found: BTreeSet<String> = told(keyspace, &format!("SMEMBERS {key}"))
                    .into_iter()
                    .collect();
                assert_eq!(found, *set);
                assert_eq!(
                    told(keyspace, &format!("SCARD {key}")),
                    [format!(":{}", set.len())]
                );
            }
            ModelCollection::Hash(hash) => {
                let all = told(keyspace, &format!("HGETALL {key}"));
                let pairs = all.chunks(2).map(|pair| (pair[0].clone(), pair[1].clone()));
                assert_eq!(pairs.collect::<BTreeMap<_, _>>(), *hash);
                for (field, value) in hash.iter().take(5) {
                    let found = told(keyspace, &format!("HGET {key} {field}"));
                    assert_eq!(found.concat(), *value);
                }
            }
            ModelCollection::Sorted(sorted) => {
                let mut expected: Vec<_> = sorted
                    .iter()
                    .map(|(member, score)| (*score, member))
                    .collect();
                expected.sort_by(|one, other| one.0.total_cmp(&other.0).then(one.1.cmp(other.1)));
                let members: Vec<String> = expected
                    .iter()
                    .map(|(_, member)| (*member).clone())
                    .collect();
                assert_eq!(told(keyspace, &format!("ZRANGE {key} 0 -1")), members);
                for (place, (score, member)) in expected.iter().enumerate().step_by(37) {
                    assert_eq!(
                        told(keyspace, &format!("ZRANK {key} {member}")),
                        [format!(":{place}")]
                    );
                    assert_eq!(
                        told(keyspace, &format!("ZSCORE {key} {member}")),
                        [format!(",{score}")]
                    );
                    let below = sorted.values().filter(|other| *other < score).count();
                    assert_eq!(
                        told(keyspace, &format!("ZCOUNT {key} -inf ({score}")),
                        [format!(":{below}")]
                    );
                }
            }
        }
    }
}

#[test]
fn collections_are_their_twins() {
    for seed in 0..seeds(2, 10) {
        let mut prng = Prng::new(seed);
        let (mut keyspace, mut twin) = (keyspace_at(0), Twin::new());
        let mut views = Vec::new();
        for step in 0..1500 {
            let args = draw(&mut prng);
            let reply = request(&mut keyspace, &args.iter().collect());
            let expected = apply(&mut twin, &args);
            let shown = String::from_utf8_lossy(&reply);
            assert_eq!(
                shown,
                expected,
                "step {step} of seed {seed}: {:?}",
                &args[..3]
            );
            if prng.chance(1, 100) {
                views.push(keyspace.view());
                views.truncate(3);
            }
            if prng.chance(1, 300) {
                let loaded = view_and_load(&keyspace);
                assert_eq!(loaded.state_hash(), keyspace.state_hash());
                assert_eq!(loaded.logical_bytes(), keyspace.logical_bytes());
                keyspace = loaded;
            }
            if step % 250 == 0 {
                keyspace.check();
                compare(&mut keyspace, &twin);
            }
        }
        compare(&mut keyspace, &twin);
    }
}

const LARGE: usize = 100_000;

/// One collection of each type, with very many elements, in one slot.
fn with_large() -> Keyspace {
    let mut keyspace = keyspace_at(0);
    for first in (0..LARGE).step_by(1000) {
        let numbers = first..first + 1000;
        let plain: String = numbers
            .clone()
            .map(|number| format!(" e{number}"))
            .collect();
        let pairs: String = numbers
            .map(|number| format!(" {number} e{number}"))
            .collect();
        run(&mut keyspace, &format!("RPUSH {{tag}}list{plain}"));
        run(&mut keyspace, &format!("SADD {{tag}}set{plain}"));
        run(&mut keyspace, &format!("HSET {{tag}}hash{pairs}"));
        run(&mut keyspace, &format!("ZADD {{tag}}sorted{pairs}"));
    }
    keyspace
}

#[test]
fn a_large_collection_moves_in_pieces_and_only_changes_follow() {
    let mut source = with_large();
    let slot = slot_of(b"{tag}");
    let slots = SlotSet::of_runs([(slot.get(), slot.get())]);
    let mut target = target(&slots);
    let mut delta = Delta::new(None, source.freeze(&slots));
    let (all, _) = send(&mut delta, &mut target);
    assert!(all > 4 * LARGE * 5, "{all} bytes");

    for args in [
        "RPUSH {tag}list last",
        "LPOP {tag}list",
        "SREM {tag}set e500",
        "HSET {tag}hash 700 other",
        "ZADD {tag}sorted 17 e90000",
    ] {
        run(&mut source, args);
    }
    let mut delta = Delta::new(Some(delta.into_new()), source.freeze(&slots));
    let (changed, _) = send(&mut delta, &mut target);
    assert!(changed < 10_000, "{changed} of {all} bytes again");
    assert_eq!(
        source.table().slots_hash(&slots),
        target.table().slots_hash(&slots)
    );

    // What is cut off is not sent one by one, and what is gone not at all.
    run(&mut source, "LTRIM {tag}list 100 200");
    run(&mut source, "DEL {tag}set");
    run(&mut source, "ZREMRANGEBYRANK {tag}sorted 10 -10");
    let mut delta = Delta::new(Some(delta.into_new()), source.freeze(&slots));
    let (changed, changes) = send(&mut delta, &mut target);
    assert!(
        changed < 20_000 && changes < 400,
        "{changed} bytes in {changes} changes"
    );
    assert_eq!(
        source.table().slots_hash(&slots),
        target.table().slots_hash(&slots)
    );
    target.check();
}

#[test]
fn a_large_collection_is_freed_in_steps() {
    let mut keyspace = with_large();
    for args in [
        "DEL {tag}list",
        "SET {tag}set v",
        "DEL {tag}hash",
        "FLUSHALL",
    ] {
        run(&mut keyspace, args);
    }
    assert_eq!(keyspace.len(), 0);
    let mut steps = 0;
    while keyspace.table().has_garbage() {
        keyspace.table_mut().free_garbage();
        steps += 1;
    }
    assert!(steps > 3, "{steps} steps");
}

#[test]
fn a_walk_finds_every_member_that_stays_once() {
    let mut prng = Prng::new(4);
    let mut keyspace = keyspace_at(0);
    for number in 0..5000 {
        run(&mut keyspace, &format!("SADD s stay{number}"));
        run(&mut keyspace, &format!("ZADD z {number} stay{number}"));
        run(&mut keyspace, &format!("HSET h stay{number} v"));
    }
    for (scan, size, key) in [
        ("SSCAN s", 1, "SADD s"),
        ("ZSCAN z", 2, "ZADD z 5"),
        ("HSCAN h", 2, "HSETNX h"),
    ] {
        let (mut cursor, mut seen) = ("0".to_owned(), BTreeMap::<String, u64>::new());
        loop {
            let mut found = told(
                &mut keyspace,
                &format!("{scan} {cursor} COUNT {}", prng.below(90) + 1),
            );
            cursor = found.remove(0);
            for one in found
                .iter()
                .step_by(size)
                .filter(|one| one.starts_with("stay"))
            {
                *seen.entry(one.clone()).or_default() += 1;
            }
            if cursor == "0" {
                break;
            }
            for _ in 0..20 {
                let value = if size == 2 && key.starts_with('H') {
                    " v"
                } else {
                    ""
                };
                run(
                    &mut keyspace,
                    &format!("{key} go{}{value}", prng.below(9000)),
                );
            }
            if prng.chance(1, 20) {
                keyspace = view_and_load(&keyspace);
            }
        }
        assert_eq!(seen.len(), 5000, "{scan}");
        assert!(seen.values().all(|times| *times == 1), "{scan}");
    }
}

fn ask(keyspace: &mut Keyspace, argv: &[&[u8]]) -> Vec<u8> {
    let mut args = ArgsBuf::new();
    argv.iter().for_each(|arg| args.push(arg));
    request(keyspace, &args)
}

/// What was taken out is nowhere else any more, so the first to ask gets all of it; whoever asks again hears
/// that it was done.
#[test]
fn a_reply_that_is_too_long_to_keep_is_given_once() {
    let mut keyspace = keyspace_at(1_000_000);
    let opened = ask(&mut keyspace, &[b"KVORUM.SESSION"]);
    let token = opened.split(|byte| *byte == b'\n').nth(1).expect("a token");
    let token = &token[..token.len() - 1];
    let element = vec![b'e'; 9 << 20];
    for _ in 0..4 {
        ask(&mut keyspace, &[b"RPUSH", b"q", &element]);
    }
    let pop: [&[u8]; 6] = [b"KVORUM.ONCE", token, b"1", b"LPOP", b"q", b"4"];
    assert!(ask(&mut keyspace, &pop).len() > 4 * element.len());
    let again = ask(&mut keyspace, &pop);
    assert!(again.starts_with(b"-ERR it was done"), "{}", again.len());
    view_and_load(&keyspace);
}

/// A transaction's replies are kept, and a short request can ask for gigabytes: what has no room is not made.
#[test]
fn reads_in_a_kept_transaction_have_a_bound() {
    let mut keyspace = keyspace_at(1_000_000);
    let opened = ask(&mut keyspace, &[b"KVORUM.SESSION"]);
    let token = opened.split(|byte| *byte == b'\n').nth(1).expect("a token");
    let token = &token[..token.len() - 1];
    ask(&mut keyspace, &[b"HSET", b"h", b"f", &vec![b'v'; 1 << 20]]);
    let args = b"KVORUM.EXEC 0 1 4 HRANDFIELD h -16384 WITHVALUES".split(|byte| *byte == b' ');
    let once: Vec<&[u8]> = [&b"KVORUM.ONCE"[..], token, b"1"]
        .into_iter()
        .chain(args)
        .collect();
    let reply = ask(&mut keyspace, &once);
    assert!(
        reply.starts_with(b"*1\r\n-ERR it was done"),
        "{}",
        reply.len()
    );
}

/// However often it is named, a set is looked through once.
#[test]
fn a_set_that_is_named_often_costs_what_one_does() {
    let mut keyspace = keyspace_at(1_000_000);
    let members: Vec<String> = (0..50_000).map(|member| member.to_string()).collect();
    let add = [b"SADD".as_slice(), b"s"].into_iter();
    let add: Vec<&[u8]> = add.chain(members.iter().map(String::as_bytes)).collect();
    ask(&mut keyspace, &add);
    for (command, left) in [
        ("SUNIONSTORE", 50_000),
        ("SINTERSTORE", 50_000),
        ("SDIFFSTORE", 0),
    ] {
        let named = std::iter::repeat_n(b"s".as_slice(), 20_000);
        let store: Vec<&[u8]> = [command.as_bytes(), b"s2"]
            .into_iter()
            .chain(named)
            .collect();
        // Another slot would do as well here: nobody looks at slots.
        assert_eq!(ask(&mut keyspace, &store), number(left).into_bytes());
    }
}

/// The second tree of a sorted set is made anew if much goes at once, and still says the same.
#[test]
fn much_can_leave_a_sorted_set_at_once() {
    let mut keyspace = keyspace_at(1_000_000);
    let args: Vec<String> = (0..20_000)
        .flat_map(|n| [n.to_string(), format!("m{n}")])
        .collect();
    let add = [b"ZADD".as_slice(), b"z"].into_iter();
    let add: Vec<&[u8]> = add.chain(args.iter().map(String::as_bytes)).collect();
    ask(&mut keyspace, &add);
    let range: [&[u8]; 4] = [b"ZREMRANGEBYSCORE", b"z", b"100", b"17999"];
    assert_eq!(ask(&mut keyspace, &range), number(17_900).into_bytes());
    keyspace.check();
    assert_eq!(ask(&mut keyspace, &[b"ZSCORE", b"z", b"m99"]), b",99\r\n");
    assert_eq!(ask(&mut keyspace, &[b"ZSCORE", b"z", b"m100"]), b"_\r\n");
    let rest: [&[u8]; 4] = [b"ZREMRANGEBYRANK", b"z", b"0", b"-1"];
    assert_eq!(ask(&mut keyspace, &rest), number(2_100).into_bytes());
    assert_eq!(
        ask(&mut keyspace, &[b"EXISTS", b"z"]),
        number(0).into_bytes()
    );
}

/// Whoever makes a key anew has done as much as it takes to free what was there.
#[test]
fn a_set_that_is_stored_again_and_again_leaves_one_old_copy() {
    let mut keyspace = with_large();
    for _ in 0..30 {
        run(&mut keyspace, "SUNIONSTORE {tag}copy {tag}set");
    }
    let mut steps = 0;
    while keyspace.table().has_garbage() {
        keyspace.table_mut().free_garbage();
        steps += 1;
    }
    assert!(steps <= 2, "{steps} steps");
}

/// A reader that gets no end of a reply loses its connection, and asks the next replica for the same.
#[test]
fn a_view_does_not_tell_what_is_too_large_to_be_told_at_once() {
    let mut keyspace = keyspace_at(0);
    let element = vec![b'e'; 8 << 20];
    for _ in 0..5 {
        ask(&mut keyspace, &[b"RPUSH", b"l", &element]);
    }
    let pin: [&[u8]; 6] = [b"KVORUM.VIEW", b"PIN", b"v", b"60", b"0", b"16383"];
    ask(&mut keyspace, &pin);
    let read: [&[u8]; 6] = [b"KVORUM.VIEW", b"READ", b"v", b"0", b"16383", b"0"];
    assert_eq!(
        ask(&mut keyspace, &read),
        b"*2\r\n$1\r\n0\r\n*3\r\n$1\r\nl\r\n$4\r\nlist\r\n_\r\n"
    );
}
