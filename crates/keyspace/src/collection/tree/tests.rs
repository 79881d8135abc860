//! The tree against a vector, which is too simple to be wrong.

use kvorum_base::Prng;

use super::*;

type Twin = Vec<(Vec<u8>, Vec<u8>)>;

fn packed(elements: &[(Vec<u8>, Vec<u8>)]) -> Vec<u8> {
    let mut out = Vec::new();
    for (key, value) in elements {
        put(&mut out, key, value);
    }
    out
}

fn read(row: Row<'_>, from: u64, to: u64) -> Twin {
    row.range(from, to)
        .map(|element| (element.key.to_vec(), element.value.to_vec()))
        .collect()
}

fn value(prng: &mut Prng) -> Vec<u8> {
    let len = match prng.below(60) {
        0 => 5000,
        1..5 => prng.below(900),
        _ => prng.below(12),
    };
    vec![prng.below(256) as u8; len as usize]
}

/// Splices at random places, biased towards growing or shrinking.
fn change(tree: &mut Tree, twin: &mut Twin, prng: &mut Prng, is_growing: bool) {
    let len = twin.len() as u64;
    let place = match prng.below(5) {
        0 => 0,
        1 => len,
        _ => prng.range(0, len),
    };
    let most = [1, 3, 200][prng.index(3)];
    let removed = if is_growing && prng.chance(4, 5) {
        0
    } else {
        prng.range(0, most).min(len - place)
    };
    let added = if is_growing || prng.chance(1, 4) {
        prng.below(most + 1)
    } else {
        0
    };
    let fresh: Twin = (0..added).map(|_| (Vec::new(), value(prng))).collect();
    let mut garbage = Vec::new();
    tree.splice(place, removed, &packed(&fresh), &mut garbage);
    free(&mut garbage, usize::MAX);
    let (place, removed) = (place as usize, removed as usize);
    twin.splice(place..place + removed, fresh);
}

#[test]
fn it_is_a_vector() {
    for seed in 0..40 {
        let mut prng = Prng::new(seed);
        let (mut tree, mut twin) = (Tree::new(), Twin::new());
        let mut views: Vec<(Tree, Twin)> = Vec::new();
        for step in 0..600 {
            let is_growing = step % 200 < 120;
            change(&mut tree, &mut twin, &mut prng, is_growing);
            if prng.chance(1, 30) {
                views.push((tree.clone(), twin.clone()));
            }
            if prng.chance(1, 20) {
                tree.check();
                let row = tree.row();
                assert_eq!(row.len(), twin.len() as u64);
                let from = prng.range(0, row.len());
                let to = prng.range(from, row.len());
                assert_eq!(
                    read(row, from, to),
                    twin[from as usize..to as usize],
                    "seed {seed}"
                );
                assert_eq!(row.sums(), Sums::of(&packed(&twin)), "seed {seed}");
            }
        }
        for (view, before) in views {
            view.check();
            assert_eq!(read(view.row(), 0, u64::MAX), before, "a view changed");
        }
    }
}

#[test]
fn in_order_of_keys_it_is_a_map() {
    for seed in 0..20 {
        let mut prng = Prng::new(seed);
        let (mut tree, mut twin) = (Tree::new(), std::collections::BTreeMap::new());
        let mut garbage = Vec::new();
        for step in 0..6000 {
            // Many keys share a prefix, and some are prefixes of others.
            let number = prng.below(3000);
            let key = match prng.below(3) {
                0 => format!("prefix:{number}").into_bytes(),
                1 => vec![0; (number % 30) as usize],
                _ => (number as u16).to_be_bytes().to_vec(),
            };
            let mut fresh = Vec::new();
            put(&mut fresh, &key, &[step as u8]);
            match (tree.row().search(&key), step % 3000 < 1800) {
                (Ok(place), true) => tree.splice(place, 1, &fresh, &mut garbage),
                (Err(place), true) => tree.splice(place, 0, &fresh, &mut garbage),
                (Ok(place), false) => tree.splice(place, 1, &[], &mut garbage),
                (Err(_), false) => {}
            }
            if step % 3000 < 1800 {
                twin.insert(key, vec![step as u8]);
            } else {
                twin.remove(&key);
            }
        }
        tree.check();
        assert!(read(tree.row(), 0, u64::MAX).into_iter().eq(twin.clone()));
        for (key, value) in &twin {
            let element = tree.row().find(key).expect("it is there");
            assert_eq!((element.key, element.value), (&key[..], &value[..]));
            let missing = [&key[..], b"x"].concat();
            assert!(tree.row().search(&missing).is_err());
        }
    }
}

#[test]
fn a_difference_makes_the_new_state_of_the_old_one() {
    for seed in 0..60 {
        let mut prng = Prng::new(seed);
        let (mut tree, mut twin) = (Tree::new(), Twin::new());
        for _ in 0..prng.below(400) {
            change(&mut tree, &mut twin, &mut prng, true);
        }
        for _ in 0..6 {
            let old = tree.clone();
            for _ in 0..[0, 1, 5, 300][prng.index(4)] {
                let is_growing = prng.chance(1, 2);
                change(&mut tree, &mut twin, &mut prng, is_growing);
            }
            let (mut target, mut garbage) = (old.clone(), Vec::new());
            for splice in splices(old.row(), tree.row()) {
                let end = splice.place + splice.added;
                let fresh = packed(&read(tree.row(), splice.place, end));
                target.splice(splice.place, splice.removed, &fresh, &mut garbage);
            }
            target.check();
            assert_eq!(target.row(), tree.row(), "seed {seed}");
            assert_eq!(target.row().sums(), tree.row().sums());
        }
    }
}

#[test]
fn a_small_change_of_a_large_tree_is_a_small_difference() {
    let mut prng = Prng::new(3);
    let (mut tree, mut garbage) = (Tree::new(), Vec::new());
    let element = |number: u64| {
        let mut out = Vec::new();
        put(&mut out, b"", &number.to_le_bytes());
        out
    };
    for number in 0..200_000 {
        tree.splice(number, 0, &element(number), &mut garbage);
    }
    tree.check();
    // Full leaves: a list that grows at its end takes no more than its elements.
    let old = tree.clone();
    for changes in [1, 2, 7] {
        let before = tree.clone();
        for _ in 0..changes {
            let place = prng.below(199_000);
            match prng.below(3) {
                0 => tree.splice(place, 1, &[], &mut garbage),
                1 => tree.splice(place, 0, &element(1 << 40), &mut garbage),
                _ => tree.splice(place, 1, &element(1 << 41), &mut garbage),
            }
        }
        let found = splices(before.row(), tree.row());
        assert!(!found.is_empty() && found.len() <= changes);
        let sent: u64 = found.iter().map(|splice| splice.added).sum();
        assert!(sent <= changes as u64, "{sent} for {changes}: {found:?}");
    }
    tree.splice(1000, 150_000, &[], &mut garbage);
    tree.check();
    let found = splices(old.row(), tree.row());
    let sent: u64 = found.iter().map(|splice| splice.added).sum();
    assert!(sent < 1000, "{sent} elements for a cut");
}

#[test]
fn what_is_large_is_freed_in_steps() {
    let mut tree = Tree::new();
    let mut fresh = Vec::new();
    for _ in 0..100_000 {
        put(&mut fresh, b"", b"element");
    }
    let mut garbage = Vec::new();
    tree.splice(0, 0, &fresh, &mut garbage);
    let view = tree.clone();
    tree.splice(10, 99_000, &[], &mut garbage);
    assert!(!garbage.is_empty(), "not freed in the change");
    free(&mut garbage, usize::MAX);
    drop(tree);
    view.check();
    assert_eq!(view.row().len(), 100_000);
    view.into_garbage(&mut garbage);
    let mut steps = 0;
    while !garbage.is_empty() {
        free(&mut garbage, 1);
        steps += 1;
    }
    assert!(steps > 10, "{steps} steps");
}
