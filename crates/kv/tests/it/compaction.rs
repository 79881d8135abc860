//! Compaction moves all data that no view shares, in bounded steps, and changes nothing else.

use kvorum_base::{Prng, SlotSet};
use kvorum_keyspace::ValueRef;
use kvorum_keyspace::collection::Word;
use kvorum_kv::{Compaction, Keyspace};

use crate::support::{keyspace_at, run};

const STRINGS: usize = 2_000;

/// Short and long strings, a hash that lies beside its key, and a sorted set that takes many steps.
fn filled() -> Keyspace {
    let (mut keyspace, padding) = (keyspace_at(0), "x".repeat(300));
    for key in 0..STRINGS {
        let value = "v".repeat(1 + key * 7 % 3_000);
        run(&mut keyspace, &format!("SET k{key} {value} EX 1000"));
    }
    run(&mut keyspace, "HSET small field value");
    for member in 0..10_000 {
        run(&mut keyspace, &format!("ZADD z {member} {member}{padding}"));
    }
    keyspace
}

/// The address of each string, field and member.
fn addresses(keyspace: &Keyspace) -> Vec<*const u8> {
    let names = (0..STRINGS).map(|key| format!("k{key}"));
    let mut addresses = Vec::new();
    for name in names.chain(["small", "z"].map(str::to_owned)) {
        match keyspace.get(name.as_bytes()).expect("a key").value {
            ValueRef::String(text) => addresses.push(text.chunk_at(0).as_ptr()),
            ValueRef::Collection(collection) => {
                let rows = [collection.row()].into_iter().chain(collection.members());
                for element in rows.flat_map(|row| row.iter()) {
                    let Word::Text(name) = element.name else {
                        panic!("{element:?} is a number")
                    };
                    addresses.push(name.as_ptr());
                }
            }
        }
    }
    addresses
}

/// Runs a whole pass. Returns it, and the share of the addresses that have changed.
fn compact(keyspace: &mut Keyspace) -> (Compaction, f64) {
    let (before, mut pass) = (addresses(keyspace), Compaction::default());
    let measures = |of: &Keyspace| [of.state_hash(), of.memory_bytes(), of.spent()];
    let measures_before = measures(keyspace);
    while !pass.is_finished() {
        let units = keyspace.compact(&mut pass);
        assert!(units < 1_100_000, "a step of {units} units");
    }
    assert_eq!(measures(keyspace), measures_before);
    keyspace.check();
    let pairs = before.iter().zip(addresses(keyspace));
    let moved = pairs.filter(|(old, new)| *old != new).count();
    (pass, moved as f64 / before.len() as f64)
}

#[test]
fn a_pass_moves_every_value_and_changes_no_state() {
    let (pass, moved) = compact(&mut filled());
    assert_eq!((pass.is_partial(), moved), (false, 1.0));
}

#[test]
fn data_that_a_view_shares_stays_where_it_is() {
    let mut keyspace = filled();
    let view = keyspace.freeze(&SlotSet::all());
    let (pass, moved) = compact(&mut keyspace);
    assert_eq!((pass.is_partial(), moved), (true, 0.0));
    keyspace.let_go(view);
    while keyspace.do_upkeep() > 0 {}

    // A copy shares the tree of a collection, except for the path of a write.
    run(&mut keyspace, "COPY z copy");
    run(&mut keyspace, "ZADD z 0.5 new");
    let (pass, moved) = compact(&mut keyspace);
    assert!(pass.is_partial() && moved < 0.11, "{moved}");
}

#[test]
fn data_moves_for_a_pinned_view_too() {
    let mut keyspace = filled();
    assert!(run(&mut keyspace, "KVORUM.VIEW PIN v 60 0 16383").contains("OK"));
    assert_eq!(compact(&mut keyspace).1, 1.0);
    // The view has the same buckets as before, so it alone holds none.
    run(&mut keyspace, "KVORUM.VIEW DROP v");
    keyspace.table_mut().free_garbage();
    assert!(!keyspace.table().has_garbage());
}

#[test]
fn a_pass_ends_although_its_collection_changes_between_the_steps() {
    let (mut keyspace, mut twin, mut prng) = (filled(), filled(), Prng::new(1));
    let mut pass = Compaction::default();
    while !pass.is_finished() {
        keyspace.compact(&mut pass);
        let first = prng.below(5_000);
        let removal = format!("ZREMRANGEBYRANK z {first} {}", first + 400);
        assert_eq!(run(&mut keyspace, &removal), run(&mut twin, &removal));
    }
    keyspace.check();
    assert_eq!(keyspace.state_hash(), twin.state_hash());
}
