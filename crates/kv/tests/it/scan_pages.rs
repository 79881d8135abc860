//! How many keys the pages of SCAN have, if its pattern starts with fixed text.

use kvorum_kv::Keyspace;
use kvorum_resp::answer::Elements;

use crate::support::{keyspace_at, run};

/// The keys `key:000000` to `key:199999`.
fn numbered() -> Keyspace {
    let mut keyspace = keyspace_at(1);
    for first in (0..200_000).step_by(1000) {
        let pairs = (first..first + 1000).map(|number| format!(" key:{number:06} v"));
        run(&mut keyspace, &format!("MSET{}", pairs.collect::<String>()));
    }
    keyspace
}

fn pages(keyspace: &mut Keyspace, pattern: &str) -> Vec<Vec<String>> {
    let (mut cursor, mut pages) = ("0".to_owned(), Vec::new());
    loop {
        let reply = run(keyspace, &format!("SCAN {cursor} MATCH {pattern}"));
        let mut page = Elements::new(reply.as_bytes());
        let text = |page: &mut Elements<'_>| String::from_utf8(page.text()?.to_vec()).ok();
        page.array();
        cursor = text(&mut page).expect("a cursor");
        let keys = 0..page.array().expect("a list");
        pages.push(keys.map(|_| text(&mut page).expect("a key")).collect());
        if cursor == "0" {
            return pages;
        }
    }
}

#[test]
fn rare_keys_come_in_few_pages_with_and_without_the_index() {
    let mut keyspace = numbered();
    let unindexed = pages(&mut keyspace, "key:000[0-1]*");
    let rare = pages(&mut keyspace, "key:0001*");
    assert!(rare.len() <= 5, "{} pages", rare.len());
    let mut found = unindexed.concat();
    found.sort();
    let wanted = (0..200).map(|number| format!("key:{number:06}"));
    assert_eq!(found, wanted.collect::<Vec<_>>());
    while keyspace.do_upkeep() > 0 {}
    assert_eq!(pages(&mut keyspace, "key:000[0-1]*"), unindexed);
    assert_eq!(pages(&mut keyspace, "key:0001*"), rare);
}

#[test]
fn frequent_keys_come_in_pages_of_about_count() {
    let pages = pages(&mut numbered(), "key:00*");
    assert_eq!(pages.concat().len(), 10_000);
    let longest = pages.iter().map(Vec::len).max();
    assert!(longest <= Some(12), "{longest:?} keys");
}
