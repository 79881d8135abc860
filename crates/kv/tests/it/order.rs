//! Small hashes and sets keep the order of their members: through growth, snapshots, moves and payloads.

use kvorum_base::{Prng, SlotSet};
use kvorum_kv::{Change, Delta, Keyspace, LEVEL_FIRST, LEVEL_MAX};

use crate::support::{keyspace_at, keyspace_of_level, run, send, target, view_and_load};

/// The strings in a reply.
fn strings(keyspace: &mut Keyspace, request: &str) -> Vec<String> {
    let reply = run(keyspace, request);
    let lines = reply
        .lines()
        .filter(|line| !line.starts_with(['*', '~', '%', '$']));
    lines.map(str::to_owned).collect()
}

fn with_fields(keyspace: &mut Keyspace, count: usize, value: &str) -> Vec<String> {
    let fields: Vec<String> = (0..count)
        .rev()
        .map(|number| format!("{number:064}"))
        .collect();
    for field in &fields {
        run(keyspace, &format!("HSET h {field} {value}"));
    }
    fields
}

#[test]
fn the_order_ends_above_512_members_or_64_kib() {
    let long = format!("HSET h {:064} {}", 0, "v".repeat(2000));
    for one_more in ["HSET h another 1", &long] {
        let (mut keyspace, mut sorted) = (keyspace_at(0), keyspace_of_level(LEVEL_FIRST, 0));
        let fields = with_fields(&mut keyspace, 512, &"v".repeat(64));
        assert_eq!(strings(&mut keyspace, "HKEYS h"), fields);
        assert_eq!(strings(&mut keyspace, "HSCAN h 0").len(), 1 + 2 * 512);
        with_fields(&mut sorted, 512, &"v".repeat(64));
        run(&mut keyspace, one_more);
        run(&mut sorted, one_more);
        assert_eq!(run(&mut keyspace, "HKEYS h"), run(&mut sorted, "HKEYS h"));
        keyspace.check();
    }
}

#[test]
fn a_hash_of_the_first_level_takes_new_fields_at_its_end() {
    let mut keyspace = keyspace_of_level(LEVEL_FIRST, 0);
    with_fields(&mut keyspace, 50, "v");
    let mut fields = strings(&mut keyspace, "HKEYS h");
    keyspace.raise_level(LEVEL_MAX);
    let request = format!("HSET h z 1 {} 2 a 3", fields[7]);
    assert_eq!(run(&mut keyspace, &request), ":2\r\n");
    fields.extend(["z", "a"].map(str::to_owned));
    assert_eq!(strings(&mut keyspace, "HKEYS h"), fields);
}

#[test]
fn a_walk_tells_each_member_once_while_the_set_becomes_listed() {
    let mut keyspace = keyspace_at(0);
    for number in 0..513 {
        run(&mut keyspace, &format!("SADD s m{number}"));
    }
    let first = strings(&mut keyspace, "SSCAN s 0 COUNT 100");
    run(&mut keyspace, &format!("SREM s {} {}", first[1], first[2]));
    run(&mut keyspace, &format!("SADD s {}", first[1]));
    let rest = strings(&mut keyspace, &format!("SSCAN s {} COUNT 1000", first[0]));
    assert_eq!((&rest[0][..], first.len() + rest.len() - 2), ("0", 513));
    assert!(rest.iter().all(|member| !first.contains(member)));
}

/// The hash wavers around 512 fields, and fields leave and come again between two rounds.
#[test]
fn moves_and_snapshots_keep_the_order_through_changes_of_form() {
    let (mut prng, slots) = (Prng::new(1), SlotSet::all());
    let (mut source, mut receiver) = (keyspace_at(0), target(&slots));
    let (mut twin, mut old, mut changes_of_form) = (Vec::new(), None, 0);
    for _ in 0..150 {
        let was_large = twin.len() > 512;
        for _ in 0..prng.below(200) {
            let field = format!("f{}", prng.below(640));
            if prng.chance(1, 5) {
                run(&mut source, &format!("HDEL h {field}"));
                twin.retain(|other| *other != field);
                continue;
            }
            let is_new = run(&mut source, &format!("HSET h {field} {}", prng.below(9))) == ":1\r\n";
            assert_eq!(is_new, !twin.contains(&field));
            twin.extend(is_new.then_some(field));
            if is_new && twin.len() > 512 {
                twin = strings(&mut source, "HKEYS h");
            }
        }
        changes_of_form += u32::from(was_large != (twin.len() > 512));
        assert_eq!(strings(&mut view_and_load(&source), "HKEYS h"), twin);
        let all = format!("HMGET h absent {}", twin.join(" "));
        assert_eq!(
            strings(&mut source, &all)[1..],
            strings(&mut source, "HVALS h")
        );
        let mut delta = Delta::new(old, source.freeze(&slots));
        for _ in 0..prng.below(8) {
            assert!(
                delta
                    .next_change()
                    .is_none_or(|change| receiver.stage(&SlotSet::all(), change))
            );
        }
        receiver = view_and_load(&receiver);
        send(&mut delta, &mut receiver);
        assert_eq!(
            receiver.table().slots_hash(&slots),
            source.table().slots_hash(&slots)
        );
        old = Some(delta.into_new());
    }
    assert!(changes_of_form > 10, "{changes_of_form}");
}

#[test]
fn a_member_is_not_staged_twice() {
    let (mut source, slots) = (keyspace_at(0), SlotSet::all());
    run(&mut source, "SADD s b a");
    let mut receiver = target(&slots);
    let mut delta = Delta::new(None, source.freeze(&slots));
    while let Some(change) = delta.next_change() {
        assert!(receiver.stage(&SlotSet::all(), change.clone()));
        assert_eq!(
            receiver.stage(&SlotSet::all(), change.clone()),
            !matches!(change, Change::Splice { .. })
        );
    }
    assert_eq!(
        receiver.table().slots_hash(&slots),
        source.table().slots_hash(&slots)
    );
}
