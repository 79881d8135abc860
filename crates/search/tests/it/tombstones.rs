//! Mass deletions.

use kvorum_search::limits::KEYS_MAX;

use crate::support::{Indexed, coordinate};

fn bury(indexed: &mut Indexed, key: &[u8]) {
    indexed.store.remove(key);
    indexed.index.bury(key);
}

#[test]
fn a_buried_document_counts_for_nothing_until_it_is_written_again() {
    let documents = (1..=60).map(|n| format!("t=red {};n={n}", "fox ".repeat(n % 4)));
    let mut indexed = Indexed::new("SCHEMA t TEXT n NUMERIC", documents);
    (1..=50).for_each(|key| bury(&mut indexed, key.to_string().as_bytes()));
    indexed.set(7, "t=fox;n=1");
    for records in [60, 11] {
        assert_eq!(indexed.index.key_count(), records);
        assert_eq!(indexed.run("SEARCH * LIMIT 0 2 NOCONTENT"), "11 7 51");
        for line in ["SEARCH fox WITHSCORES", "SEARCH * SORTBY n", "INFO", "KEYS"] {
            indexed.run(line);
        }
        indexed.index.purge(u64::MAX);
        indexed.index.check();
    }
}

#[test]
fn a_page_of_keys_costs_the_same_behind_many_tombstones() {
    let mut indexed = Indexed::new("SCHEMA n NUMERIC", (0..3 * KEYS_MAX).map(|_| "x=1"));
    let costs = [(); 3].map(|()| {
        let mut units = 0;
        let page = coordinate(indexed.index.definition(), "KEYS", |request| {
            let mut search = indexed.begin(request)?;
            while !search.step(100_000, &|key| indexed.store.get(key)) {}
            units = search.spent_units();
            Ok(vec![search.finish()?])
        });
        (page.unwrap().keys()).for_each(|key| bury(&mut indexed, key));
        units
    });
    assert_eq!(indexed.store.iter().count(), 0);
    assert!(
        costs.iter().all(|cost| *cost < costs[0] * 5 / 4),
        "{costs:?}"
    );
}
