//! The batches of a cursor.

use crate::support::{Indexed, coordinate};

const PAGE_ROWS: usize = 20;

/// The keys of all batches, and the work at the shard.
fn read_all(indexed: &Indexed, search: &str) -> (Vec<u64>, u64) {
    let (mut keys, mut units) = (Vec::new(), 0);
    loop {
        let resume = (keys.last()).map(|last| format!("_RESUME {last} {} 0", keys.len()));
        let line = format!(
            "AGGREGATE {search} WITHCURSOR COUNT {PAGE_ROWS} {}",
            resume.unwrap_or_default()
        );
        let batch = coordinate(indexed.index.definition(), &line, |request| {
            let mut search = indexed.begin(request)?;
            while !search.step(1000, &|key| indexed.store.get(key)) {}
            units += search.spent_units();
            Ok(vec![search.finish()?])
        });
        let before = keys.len();
        let number = |key| str::from_utf8(key).unwrap().parse::<u64>().unwrap();
        keys.extend(batch.as_ref().unwrap().keys().map(number));
        if keys.len() <= before + PAGE_ROWS {
            return (keys, units);
        }
    }
}

#[test]
fn a_cursor_over_ten_times_the_rows_costs_ten_times_as_much() {
    let indexes = [300, 3000].map(|count| {
        let documents = (1..=count).map(|n| format!("n={n};g={};t=red w{}", n % 3, n % 3));
        Indexed::new("SCHEMA n NUMERIC g TAG t TEXT", documents)
    });
    for search in [
        "* FILTER @n%3==0",
        "`@n:[0 inf] @g:{0}`",
        r#"`"red w0"`"#,
        "-@g:{1} FILTER @g!='2'",
    ] {
        let [(_, small), (keys, large)] = indexes.each_ref().map(|one| read_all(one, search));
        assert_eq!(keys, Vec::from_iter((3..=3000).step_by(3)), "{search}");
        assert!(large < 13 * small, "{search}: {small} and {large} units");
    }
}
