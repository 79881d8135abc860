//! Tests the directory against an ordered set, and measures the cost of views.

use std::collections::BTreeSet;

use kvorum_base::Prng;

use super::*;

fn put(directory: &mut Directory<u64>, position: u64, value: u64) {
    assert!(directory.insert(Position(position), value, |item| item.cmp(&value)));
}

/// Positions that are uniform, crowded under one prefix, or all the same.
fn draw(prng: &mut Prng) -> u64 {
    match prng.below(3) {
        0 => prng.next_u64(),
        1 => 0x1234_5678_0000_0000 | prng.below(1 << 20),
        _ => 0x8000_0000_0000_0000 | prng.below(4) << 40,
    }
}

#[test]
fn it_is_an_ordered_set() {
    for seed in 0..4 {
        let mut prng = Prng::new(seed);
        let mut directory = Directory::<u64>::default();
        let mut twin = BTreeSet::new();
        for step in 0..30_000u64 {
            let growing = step % 12_000 < 7000;
            if growing || twin.is_empty() {
                let (position, value) = (draw(&mut prng), prng.below(300));
                let found = directory.find(Position(position), |item| item.cmp(&value));
                assert_eq!(found.is_none(), twin.insert((position, value)));
                if found.is_none() {
                    put(&mut directory, position, value);
                }
            } else {
                let from = (draw(&mut prng), 0);
                let (position, value) = *twin
                    .range(from..)
                    .next()
                    .unwrap_or(twin.first().expect("not empty"));
                twin.remove(&(position, value));
                let order = |item: &u64| item.cmp(&value);
                assert_eq!(directory.remove(Position(position), order), Some(value));
                assert_eq!(directory.remove(Position(position), order), None);
            }
            if step % 5000 == 0 {
                directory.check();
            }
        }
        directory.check();
        let from = draw(&mut prng);
        let ranged: Vec<_> = directory
            .range(Position(from))
            .map(|item| (item.position.0, item.value))
            .collect();
        let expected: Vec<_> = twin.range((from, 0)..).copied().collect();
        assert_eq!(ranged, expected, "from {from}");
    }
}

#[test]
fn appended_runs_of_any_length_are_found() {
    let mut prng = Prng::new(2);
    let positions: BTreeSet<u64> = (0..30_000).map(|_| draw(&mut prng)).collect();
    let item = |position: &u64| Item {
        position: Position(*position),
        value: *position,
    };
    let (mut directory, mut left) = (Directory::default(), positions.iter().peekable());
    while left.peek().is_some() {
        let run = left.by_ref().take(prng.below(700) as usize);
        directory.append(&mut run.map(item).collect());
    }
    directory.check();
    assert_eq!(directory.len(), positions.len() as u64);
    for position in &positions {
        let found = directory.find(Position(*position), |item| item.cmp(position));
        assert_eq!(found, Some(position));
    }
}

#[test]
fn a_view_stays_as_it_was_and_a_write_copies_one_bucket() {
    let mut prng = Prng::new(1);
    let mut directory = Directory::default();
    let positions: Vec<u64> = (0..20_000).map(|_| prng.next_u64()).collect();
    for &position in &positions {
        put(&mut directory, position, 1);
    }
    assert_eq!(directory.copies(), 0, "nobody looks");
    let mut walk = directory.walk();
    for &position in &positions[..10] {
        let before = directory.copies();
        for _ in 0..3 {
            *directory
                .find_mut(Position(position), |_| Ordering::Equal)
                .expect("it is there") = 2;
        }
        assert!(directory.copies() <= before + 1);
    }
    assert!(directory.copies() > 5);
    let mut seen = Vec::new();
    while let Some(bucket) = walk.next_bucket() {
        assert!(bucket.items().all(|item| item.value == 1));
        seen.extend(bucket.items().map(|item| item.position.0));
    }
    let mut sorted = positions;
    sorted.sort_unstable();
    assert_eq!(seen, sorted);
    let before = directory.copies();
    for &position in &sorted {
        directory.find_mut(Position(position), |_| Ordering::Equal);
    }
    assert_eq!(directory.copies(), before, "the view is gone");
}

#[test]
fn emptied_it_is_one_bucket_again() {
    let mut directory = Directory::default();
    let mut prng = Prng::new(2);
    let positions: Vec<u64> = (0..50_000).map(|_| prng.next_u64()).collect();
    for &position in &positions {
        put(&mut directory, position, 0);
    }
    for &position in &positions {
        directory.remove(Position(position), |_| Ordering::Equal);
    }
    directory.check();
    assert_eq!(directory.root.children.len(), 1);
}

#[test]
fn one_position_for_all_grows_one_bucket() {
    let mut directory = Directory::default();
    for value in 0..1000 {
        put(&mut directory, 42, value);
    }
    directory.check();
    assert!((0..1000).all(|value: u64| {
        directory.find(Position(42), |item| item.cmp(&value)) == Some(&value)
    }));
}

#[test]
fn a_range_is_taken_out_and_the_rest_stays() {
    for seed in 0..40 {
        let mut prng = Prng::new(seed);
        let mut directory = Directory::<u64>::default();
        let mut twin = BTreeSet::new();
        for _ in 0..prng.range(1, 20_000) {
            let (position, value) = (draw(&mut prng), prng.below(300));
            if twin.insert((position, value)) {
                put(&mut directory, position, value);
            }
        }
        let view = (seed % 2 == 0).then(|| directory.walk());
        for _ in 0..10 {
            let one = draw(&mut prng);
            let other = [one, one | 0xffff_ffff, draw(&mut prng)][prng.below(3) as usize];
            let (first, last) = (one.min(other), one.max(other));
            let within: Vec<_> = (twin.iter().copied())
                .filter(|(position, _)| (first..=last).contains(position))
                .collect();
            let items = |mut walk: Walk<u64>| {
                let mut items = Vec::new();
                while let Some(bucket) = walk.next_bucket() {
                    items.extend(bucket.items().map(|item| (item.position.0, item.value)));
                }
                items
            };
            assert_eq!(
                items(directory.take_range(Position(first), Position(last))),
                within
            );
            twin.retain(|(position, _)| !(first..=last).contains(position));
            directory.check();
            let left = directory.range(Position(0));
            assert!(
                left.map(|item| (item.position.0, item.value))
                    .eq(twin.iter().copied())
            );
        }
        drop(view);
    }
}

#[test]
fn views_that_overlap_cost_no_copy_of_a_bucket_and_keep_no_old_value() {
    use std::rc::Rc;
    let (mut directory, mut prng) = (Directory::default(), Prng::new(1));
    let positions = Vec::from_iter((0..50_000).map(|_| Position(prng.next_u64())));
    // Each stored value is one reference.
    let value = Rc::new(());
    for at in &positions {
        directory.insert(*at, Rc::clone(&value), |_| Ordering::Equal);
    }
    let mut view = directory.share();
    for _ in 0..60 {
        for _ in 0..100 {
            directory.find_mut(positions[prng.index(positions.len())], |_| Ordering::Equal);
        }
        assert!(Rc::strong_count(&value) <= 1 + positions.len() + 100);
        view = directory.share();
        directory.flatten_some(usize::MAX, &mut [&mut view]);
        directory.take_replaced();
        assert_eq!(Rc::strong_count(&value), 1 + positions.len());
    }
    // This bucket is written before the older snapshot is dropped, so it is never merged in the background.
    let removed = Rc::new(());
    *directory
        .find_mut(positions[0], |_| Ordering::Equal)
        .unwrap() = Rc::clone(&removed);
    view.go_back_to(directory.share());
    directory.flatten_some(usize::MAX, &mut [&mut view]);
    for _ in 0..60 {
        let next = directory.share();
        *directory
            .find_mut(positions[0], |_| Ordering::Equal)
            .unwrap() = Rc::clone(&value);
        view = next;
        directory.flatten_some(usize::MAX, &mut [&mut view]);
        directory.take_replaced();
    }
    assert_eq!(Rc::strong_count(&removed), 1);
}
