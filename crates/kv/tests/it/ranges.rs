//! An ordered database beside a sorted map, while its boundaries walk and its state is loaded and moved.

use std::collections::BTreeMap;

use kvorum_base::{Prng, Slot, SlotSet, UnixMillis};
use kvorum_kv::ranges::{KeyPosition, Step};
use kvorum_kv::{Delta, Keyspace, Reach, apply};
use kvorum_resp::Replies;
use kvorum_resp::answer::Elements;

use crate::support::{keyspace_at, run, seeds, send, target, view_and_load};

fn ordered() -> Keyspace {
    let mut keyspace = keyspace_at(1_000);
    assert_eq!(run(&mut keyspace, "KVORUM.RANGES ORDER 0"), "+OK\r\n");
    keyspace
}

fn step(keyspace: &mut Keyspace, step: Step, key: &str) {
    let mut command = Vec::new();
    step.encode(KeyPosition::at(0, key.as_bytes()), &mut command);
    apply(keyspace, &command, &mut Replies::nobody());
}

/// Splits at a key, and walks until that is done.
fn split(keyspace: &mut Keyspace, key: &str) {
    step(keyspace, Step::Split, key);
    step(keyspace, Step::Walk(u64::MAX), "");
}

fn texts(elements: &mut Elements<'_>) -> Vec<String> {
    let texts = (0..elements.array().expect("a list")).map(|_| elements.text().expect("a text"));
    texts
        .map(|text| String::from_utf8_lossy(text).into_owned())
        .collect()
}

/// Keys and values of a query, part after part.
fn in_order(keyspace: &mut Keyspace, from: &str, to: &str, is_reversed: bool) -> Vec<String> {
    let (mut ends, mut found) = ([from.to_owned(), to.to_owned()], Vec::new());
    loop {
        let reversed = if is_reversed { " REV" } else { "" };
        let reply = run(
            keyspace,
            &format!(
                "KVORUM.RANGES PART 0 {} {} LIMIT 7 WITHVALUES{reversed}",
                ends[0], ends[1]
            ),
        );
        let mut part = Elements::new(reply.as_bytes());
        part.array();
        let reached = Elements::new(part.raw().expect("how far")).text();
        found.extend(texts(&mut part));
        match reached {
            Some(key) => ends[usize::from(is_reversed)] = String::from_utf8_lossy(key).into_owned(),
            None => return found,
        }
    }
}

/// The keys of a whole scan, sorted; `between` runs between its pages.
fn scan(
    keyspace: &mut Keyspace,
    pattern: &str,
    mut between: impl FnMut(&mut Keyspace),
) -> Vec<String> {
    let (mut cursor, mut found) = ("0".to_owned(), Vec::new());
    loop {
        let reply = run(keyspace, &format!("SCAN {cursor} MATCH {pattern} COUNT 20"));
        let mut page = Elements::new(reply.as_bytes());
        page.array();
        cursor = String::from_utf8_lossy(page.text().expect("a cursor")).into_owned();
        found.extend(texts(&mut page));
        if cursor == "0" {
            found.sort();
            return found;
        }
        between(keyspace);
    }
}

pub(crate) fn key(prng: &mut Prng) -> String {
    (0..prng.below(4))
        .map(|_| char::from(b'a' + prng.below(6) as u8))
        .collect()
}

pub(crate) fn meddle(keyspace: &mut Keyspace, prng: &mut Prng) {
    let drawn = [Step::Split, Step::Join, Step::Walk(3), Step::Walk(9)][prng.index(4)];
    step(keyspace, drawn, &key(prng));
}

/// Moves all slots to a new keyspace, in two rounds with a removal between them.
fn moved(mut source: Keyspace, removed: &str) -> Keyspace {
    let slots = SlotSet::all();
    let (mut there, mut first) = (target(&slots), Delta::new(None, source.freeze(&slots)));
    send(&mut first, &mut there);
    run(&mut source, &format!("DEL {removed}"));
    send(
        &mut Delta::new(Some(first.into_new()), source.freeze(&slots)),
        &mut there,
    );
    assert_eq!(
        there.table().slots_hash(&slots),
        source.table().slots_hash(&slots)
    );
    there.advance_clock(source.clock());
    slots
        .iter()
        .for_each(|slot| there.table_mut().set_served(slot, true));
    there
}

#[test]
fn it_answers_as_a_sorted_map() {
    for seed in 0..seeds(1, 3) {
        let (mut keyspace, mut map, prng) = (
            ordered(),
            BTreeMap::<String, String>::new(),
            &mut Prng::new(seed),
        );
        for round in 0..1_500 {
            let (one, other) = (key(prng), key(prng));
            match prng.below(200) {
                0..70 => {
                    run(&mut keyspace, &format!("SET {one} {round}"));
                    map.insert(one, round.to_string());
                }
                70..85 => {
                    let removed = u8::from(map.remove(&one).is_some());
                    assert_eq!(
                        run(&mut keyspace, &format!("DEL {one}")),
                        format!(":{removed}\r\n")
                    );
                }
                85..90 => {
                    run(&mut keyspace, &format!("RENAME {one} {other}"));
                    let value = map.remove(&one);
                    map.extend(value.map(|value| (other, value)));
                }
                90..160 => meddle(&mut keyspace, prng),
                160..192 => {
                    let is_in = |(key, _): &(&String, _)| {
                        **key >= one && (other.is_empty() || **key < other)
                    };
                    let mut wanted: Vec<_> = map
                        .iter()
                        .filter(is_in)
                        .map(|(key, value)| [key.clone(), value.clone()])
                        .collect();
                    assert_eq!(
                        in_order(&mut keyspace, &one, &other, false),
                        wanted.concat()
                    );
                    wanted.reverse();
                    assert_eq!(in_order(&mut keyspace, &one, &other, true), wanted.concat());
                }
                192..197 => {
                    let prefix = &one[..one.len().min(prng.index(2))];
                    let wanted: Vec<_> = map
                        .keys()
                        .filter(|key| key.starts_with(prefix))
                        .cloned()
                        .collect();
                    assert_eq!(
                        scan(&mut keyspace, &format!("{prefix}*"), |keyspace| meddle(
                            keyspace, prng
                        )),
                        wanted
                    );
                }
                197 => {
                    let loaded = view_and_load(&keyspace);
                    assert_eq!(loaded.state_hash(), keyspace.state_hash());
                    keyspace = loaded;
                }
                198 if round % 3 == 0 => {
                    run(&mut keyspace, "FLUSHALL");
                    map.clear();
                }
                _ => {
                    keyspace = moved(keyspace, &one);
                    map.remove(&one);
                    keyspace.check();
                }
            }
        }
        assert!(
            keyspace.ranges().in_order().count() > 5,
            "boundaries have hardly walked"
        );
        assert_eq!(keyspace.table().seam(None, &SlotSet::all()), Some(0));
    }
}

#[test]
fn many_keys_with_a_prefix_come_in_few_pages() {
    let mut keyspace = ordered();
    let mut wanted: Vec<String> = (0..10_000).map(|number| format!("user:{number}")).collect();
    for key in &wanted {
        run(&mut keyspace, &format!("MSET {key} 1 other-{key} 1"));
    }
    split(&mut keyspace, "user:5");
    wanted.sort();
    let mut pages = 1;
    assert_eq!(scan(&mut keyspace, "user:*", |_| pages += 1), wanted);
    assert!(pages <= 64, "{pages} pages");
}

#[test]
fn seams_show_a_walk_between_two_parts_of_a_sweep() {
    let mut keyspace = ordered();
    split(&mut keyspace, "m");
    let lower = keyspace.slot_of(b"a").get();
    let (first, mut rest) = (SlotSet::of_runs([(lower, lower)]), SlotSet::all());
    rest.remove(Slot(lower));
    let before = keyspace.table().seam(Some(0), &first).expect("ordered");
    let sum = |keyspace: &Keyspace| {
        before.wrapping_add(keyspace.table().seam(Some(0), &rest).expect("ordered"))
    };
    assert_eq!(sum(&keyspace), 0);
    split(&mut keyspace, "f");
    assert_ne!(sum(&keyspace), 0);
    assert_eq!(keyspace.table().seam(Some(1), &first), None);
}

#[test]
fn a_key_takes_its_deadline_and_its_version_along() {
    let mut keyspace = ordered();
    run(&mut keyspace, "SET x 1 PX 50");
    run(&mut keyspace, "SET y 1");
    run(&mut keyspace, "DEL y");
    let versions = [b"x", b"y"].map(|key| keyspace.version_of(key));
    split(&mut keyspace, "m");
    assert_eq!([b"x", b"y"].map(|key| keyspace.version_of(key)), versions);
    keyspace.advance_clock(UnixMillis(1_051));
    assert_eq!(keyspace.remove_expired(10), 1);
    keyspace.check();
}

#[test]
fn a_removal_breaks_the_watch_of_few_absent_keys() {
    let mut keyspace = ordered();
    let absent: Vec<String> = (0..1_000)
        .map(|number| format!("absent:{number}"))
        .collect();
    let versions = |keyspace: &Keyspace| {
        Vec::from_iter(absent.iter().map(|key| keyspace.version_of(key.as_bytes())))
    };
    let before = versions(&keyspace);
    run(&mut keyspace, "SET other 1");
    run(&mut keyspace, "DEL other");
    let broken = before
        .iter()
        .zip(versions(&keyspace))
        .filter(|(before, now)| *before != now);
    assert!(broken.count() < 20);
}

#[test]
fn a_range_that_leaves_keeps_its_bounds() {
    let mut keyspace = ordered();
    let slot = keyspace.slot_of(b"a").get();
    keyspace
        .table_mut()
        .set_leaving(SlotSet::of_runs([(slot, slot)]));
    assert!(run(&mut keyspace, "KVORUM.RANGES SPLIT 0 m").starts_with("-TRYAGAIN "));
    assert_eq!(keyspace.ranges().in_order().count(), 1);
}

#[test]
fn a_step_that_is_taken_back_leaves_the_ranges_as_they_were() {
    let mut keyspace = ordered();
    run(&mut keyspace, "MSET a 1 b 2 x 3");
    split(&mut keyspace, "m");
    let slot = keyspace.slot_of(b"x");
    keyspace.table_mut().set_served(slot, false);
    let before = keyspace.state_hash();
    let ran = keyspace.step(Reach::Cluster, None, |keyspace| {
        for args in ["DEL a", "SET c 4", "SET x 5", "FLUSHALL", "SET d 6"] {
            run(keyspace, args);
        }
    });
    assert!(ran.is_err());
    assert_eq!(keyspace.state_hash(), before);
    keyspace.check();
}
