//! Tests the tree against a model, a vector of encoded elements, which is too simple to be wrong.

use std::collections::BTreeMap;

use kvorum_base::{Prng, UnixMillis};

use super::*;
use crate::collection::encoding::{Record, Records, put};
use crate::collection::score;
use crate::collection::stream::packing;

/// The model of a tree: a vector of its encoded elements.
type Twin = Vec<Vec<u8>>;

const FORMS: [Form; 8] = [
    Form::Values,
    Form::Members,
    Form::Fields,
    Form::HashedMembers,
    Form::HashedFields,
    Form::Scored,
    Form::Stream,
    Form::Keys,
];

fn locator() -> Locator {
    Locator::new([3; 16])
}

fn splice(tree: &mut Tree, index: u64, removed: u64, encoded: &[u8]) {
    let (form, locator) = (tree.form, locator());
    let packed;
    let fresh: Vec<Element<'_>> = match form {
        Form::Stream => {
            packed = packing::packed(encoded);
            Elements::new(form, &packed).collect()
        }
        _ => Records::new(encoded).map(|one| form.decode(one)).collect(),
    };
    let tools = &mut Tools::new(&locator);
    tree.splice(index, removed, &fresh, tools);
    free(&mut tools.garbage, usize::MAX);
}

fn read(row: Row<'_>, from: u64, to: u64) -> Vec<u8> {
    let mut encoded = Vec::new();
    row.encode(from, to, &locator(), &mut encoded);
    encoded
}

fn word(prng: &mut Prng) -> Vec<u8> {
    let len = match prng.below(60) {
        0 => 5000,
        1..5 => prng.below(900),
        5..30 => {
            return (prng.next_u64() as i64 >> prng.below(64))
                .to_string()
                .into();
        }
        _ => prng.below(12),
    };
    vec![prng.below(256) as u8; len as usize]
}

fn entry_key(ms: u64, sequence: u64) -> Vec<u8> {
    let mut key = vec![0];
    for number in [ms, sequence] {
        let zeros = number.leading_zeros() as usize / 8;
        key.push(8 - zeros as u8);
        key.extend_from_slice(&number.to_be_bytes()[zeros..]);
    }
    key
}

fn element(form: Form, prng: &mut Prng) -> Vec<u8> {
    let (name, value, mut expiry) = (word(prng), word(prng), None);
    let (key, value) = match form {
        Form::Values => (Vec::new(), value),
        Form::Keys => (name, Vec::new()),
        Form::Members | Form::HashedMembers => (locator().member(&name), Vec::new()),
        Form::Scored => {
            let score = prng.below(4000) as f64 / 4.0 - 50.0;
            (score::key(score, &name), Vec::new())
        }
        Form::Stream if prng.chance(1, 5) => ([&[2], &name[..]].concat(), value),
        Form::Stream => {
            let mut fields = Vec::new();
            put(
                &mut fields,
                if prng.chance(1, 6) { &name } else { b"usual" },
                &value,
            );
            put(&mut fields, b"7", b"");
            let ms = prng.next_u64() >> [0, 23, 60][prng.index(3)];
            (entry_key(ms, prng.below(3).wrapping_sub(1)), fields)
        }
        _ => {
            expiry = prng.chance(1, 5).then(|| UnixMillis(prng.next_u64()));
            (locator().member(&name), value)
        }
    };
    let (key, value, mut encoded) = (&key, &value, Vec::new());
    let record = Record { key, value, expiry };
    record.put(&mut encoded);
    encoded
}

/// Applies one random splice to the tree and its model, biased towards growing or shrinking.
fn change(tree: &mut Tree, twin: &mut Twin, prng: &mut Prng, is_growing: bool) {
    let len = twin.len() as u64;
    let index = match prng.below(5) {
        0 => 0,
        1 => len,
        _ => prng.range(0, len),
    };
    let most = [1, 3, 200][prng.index(3)];
    let removed = if is_growing && prng.chance(4, 5) {
        0
    } else {
        prng.range(0, most).min(len - index)
    };
    let added = if is_growing || prng.chance(1, 4) {
        prng.below(most + 1)
    } else {
        0
    };
    let fresh: Twin = (0..added).map(|_| element(tree.form, prng)).collect();
    splice(tree, index, removed, &fresh.concat());
    let (index, removed) = (index as usize, removed as usize);
    twin.splice(index..index + removed, fresh);
}

#[test]
fn it_is_a_vector_in_every_form() {
    for seed in 0..32 {
        let (mut prng, form) = (Prng::new(seed), FORMS[seed as usize % FORMS.len()]);
        let (mut tree, mut twin) = (Tree::new(form), Twin::new());
        let mut views: Vec<(Tree, Twin)> = Vec::new();
        for step in 0..600 {
            let is_growing = step % 200 < 120;
            change(&mut tree, &mut twin, &mut prng, is_growing);
            if prng.chance(1, 100) {
                views.push((tree.clone(), twin.clone()));
            }
            if prng.chance(1, 50) {
                tree.check(&locator());
                let (row, from) = (tree.row(), prng.range(0, twin.len() as u64));
                let to = prng.range(from, twin.len() as u64);
                let wanted = twin[from as usize..to as usize].concat();
                assert!(read(row, from, to) == wanted, "seed {seed}");
                let sums = twin.iter().flat_map(|one| Records::new(one)).map(Sums::of);
                assert_eq!(row.sums(), sums.fold(Sums::NONE, Sums::then), "seed {seed}");
            }
        }
        for (view, before) in views {
            view.check(&locator());
            assert!(
                read(view.row(), 0, u64::MAX) == before.concat(),
                "a view changed"
            );
        }
    }
}

#[test]
fn in_order_of_keys_it_is_a_map() {
    let forms = [Form::HashedFields, Form::Scored, Form::Stream, Form::Keys];
    for (seed, form) in (0..12).zip(forms.into_iter().cycle()) {
        let mut prng = Prng::new(seed);
        let (mut tree, mut twin) = (Tree::new(form), BTreeMap::new());
        for step in 0..6000 {
            // Many keys share a prefix, and some are prefixes of others.
            let number = prng.below(3000);
            let name = match prng.below(3) {
                0 => format!("prefix:{number}").into_bytes(),
                1 => vec![0; (number % 30) as usize],
                _ => number.to_string().into_bytes(),
            };
            let key = match form {
                Form::HashedFields => locator().member(&name),
                Form::Scored => score::key((number % 7) as f64 / 2.0, &name),
                Form::Stream if number.is_multiple_of(2) => {
                    entry_key((number / 200) << 52, number % 200)
                }
                _ => [&[2], &name[..]].concat(),
            };
            let (mut fresh, mut alone) = (Vec::new(), Tree::new(form));
            let has_value = matches!(form, Form::HashedFields | Form::Stream);
            let value = [1, 1, b'f', step as u8];
            put(&mut fresh, &key, if has_value { &value } else { &[] });
            splice(&mut alone, 0, 0, &fresh);
            let wanted = alone.row().get(0).unwrap();
            let found = tree.row().search(wanted.rank, &wanted.member());
            let before = twin.range(..key.clone()).count() as u64;
            assert_eq!(found, twin.get(&key).map(|_| before).ok_or(before));
            let is_there = tree.row().find(wanted.rank, &wanted.member()).is_some();
            assert_eq!(is_there, found.is_ok());
            if step % 3000 < 1800 {
                splice(&mut tree, before, is_there.into(), &fresh);
                twin.insert(key, fresh);
            } else if twin.remove(&key).is_some() {
                splice(&mut tree, before, 1, &[]);
            }
        }
        tree.check(&locator());
        assert!(read(tree.row(), 0, u64::MAX) == Vec::from_iter(twin.into_values()).concat());
    }
}

#[test]
fn a_difference_makes_the_new_state_of_the_old_one() {
    for seed in 0..32 {
        let mut prng = Prng::new(seed);
        let (mut tree, mut twin) = (Tree::new(FORMS[seed as usize % FORMS.len()]), Twin::new());
        for _ in 0..prng.below(400) {
            change(&mut tree, &mut twin, &mut prng, true);
        }
        for _ in 0..6 {
            let old = tree.clone();
            for _ in 0..[0, 1, 5, 300][prng.index(4)] {
                let is_growing = prng.chance(1, 2);
                change(&mut tree, &mut twin, &mut prng, is_growing);
            }
            let mut target = old.clone();
            for one in splices(old.row(), tree.row()) {
                let fresh = read(tree.row(), one.index, one.index + one.added);
                splice(&mut target, one.index, one.removed, &fresh);
            }
            target.check(&locator());
            assert!(target.row() == tree.row(), "seed {seed}");
        }
    }
}

fn item(number: u64) -> Vec<u8> {
    let mut out = Vec::new();
    put(&mut out, b"", &number.to_le_bytes());
    out
}

#[test]
fn a_small_change_of_a_large_tree_is_a_small_difference() {
    let (mut tree, mut prng) = (Tree::new(Form::Values), Prng::new(3));
    for number in 0..200_000 {
        splice(&mut tree, number, 0, &item(number));
    }
    tree.check(&locator());
    // Full leaves: a list that grows at its end takes little more than its elements.
    assert!(
        tree.memory_bytes() < 200_000 * 11,
        "{}",
        tree.memory_bytes()
    );
    let old = tree.clone();
    for changes in [1, 2, 7] {
        let before = tree.clone();
        for _ in 0..changes {
            let index = prng.below(199_000);
            match prng.below(3) {
                0 => splice(&mut tree, index, 1, &[]),
                1 => splice(&mut tree, index, 0, &item(1 << 40)),
                _ => splice(&mut tree, index, 1, &item(1 << 41)),
            }
        }
        let found = splices(before.row(), tree.row());
        assert!(!found.is_empty() && found.len() <= changes);
        let sent: u64 = found.iter().map(|splice| splice.added).sum();
        assert!(sent <= changes as u64, "{sent} for {changes}: {found:?}");
    }
    splice(&mut tree, 1000, 150_000, &[]);
    tree.check(&locator());
    let found = splices(old.row(), tree.row());
    let sent: u64 = found.iter().map(|splice| splice.added).sum();
    assert!(sent < 1000, "{sent} elements for a cut");
}

#[test]
fn a_change_stays_in_its_leaf_unless_a_view_shares_that() {
    let mut tree = Tree::new(Form::Values);
    splice(&mut tree, 0, 0, &item(1).repeat(100));
    let address = |tree: &Tree| tree.as_leaf().unwrap().as_ptr();
    let before = address(&tree);
    splice(&mut tree, 50, 1, &[]);
    splice(&mut tree, 20, 0, &item(2));
    assert_eq!(address(&tree), before);
    let view = tree.clone();
    splice(&mut tree, 20, 1, &item(3));
    assert_ne!(address(&tree), before);
    assert_eq!(read(view.row(), 20, 21), item(2));
}

#[test]
fn what_is_large_is_freed_in_steps() {
    let (mut tree, locator) = (Tree::new(Form::Values), locator());
    splice(&mut tree, 0, 0, &item(1).repeat(100_000));
    let (view, mut tools) = (tree.clone(), Tools::new(&locator));
    tree.splice(10, 99_000, &[], &mut tools);
    let mut garbage = tools.garbage;
    assert!(!garbage.is_empty(), "not freed in the change");
    free(&mut garbage, usize::MAX);
    drop(tree);
    view.check(&locator);
    assert_eq!(view.row().len(), 100_000);
    view.into_garbage(&mut garbage);
    let mut steps = 0;
    while !garbage.is_empty() {
        free(&mut garbage, 1);
        steps += 1;
    }
    assert!(steps > 10, "{steps} steps");
}
