//! The sizes of the pages of SCAN and its relatives.

use kvorum_kv::Keyspace;
use kvorum_resp::answer::Elements;

use crate::support::{keyspace_at, keyspace_of_level, run};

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
    scan(keyspace, "SCAN", &format!("MATCH {pattern}"), |_| {})
}

/// All pages of a scan. `between` runs after each page.
fn scan(
    keyspace: &mut Keyspace,
    command: &str,
    options: &str,
    mut between: impl FnMut(&mut Keyspace),
) -> Vec<Vec<String>> {
    let (mut cursor, mut pages) = ("0".to_owned(), Vec::new());
    loop {
        let reply = run(keyspace, &format!("{command} {cursor} {options}"));
        between(keyspace);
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

#[test]
fn collections_come_in_pages_from_the_size_at_which_they_do_in_redis() {
    let long = "v".repeat(65);
    for (level, add, scanning, len, sizes) in [
        (6, "SADD c word#".to_owned(), "SSCAN c", 200, &[50; 4][..]),
        (6, "SADD c word#".to_owned(), "SSCAN c", 128, &[128]),
        (6, "SADD c #".to_owned(), "SSCAN c", 200, &[200]),
        (6, "HSET c field# v".to_owned(), "HSCAN c", 200, &[400]),
        (
            6,
            format!("HSET c field# {long}"),
            "HSCAN c",
            200,
            &[100; 4],
        ),
        (6, format!("HSET c {long}# v"), "HSCAN c", 72, &[100, 44]),
        (6, format!("SADD c {long}#"), "SSCAN c", 72, &[50, 22]),
        (6, format!("ZADD c # {long}#"), "ZSCAN c", 72, &[100, 44]),
        (6, "ZADD c # word#".to_owned(), "ZSCAN c", 72, &[144]),
        (5, "SADD c word#".to_owned(), "SSCAN c", 200, &[200]),
    ] {
        let mut keyspace = keyspace_of_level(level, 1);
        for number in 0..len {
            run(&mut keyspace, &add.replace('#', &number.to_string()));
        }
        let pages = scan(&mut keyspace, scanning, "COUNT 50", |_| {});
        assert_eq!(Vec::from_iter(pages.iter().map(Vec::len)), sizes, "{add}");
    }
}

#[test]
fn a_scan_misses_no_member_while_its_set_grows_or_shrinks_through_all_encodings() {
    for (first, second) in [("SADD", "SREM"), ("SREM", "SADD")] {
        let mut keyspace = keyspace_at(1);
        let lasting = Vec::from_iter((0..100).map(|number| format!("lasting{number}")));
        run(&mut keyspace, &format!("SADD s {}", lasting.join(" ")));
        let others =
            |range: std::ops::Range<u32>| range.map(|n| format!(" other{n}")).collect::<String>();
        run(&mut keyspace, &format!("SADD s{}", others(0..800)));
        run(&mut keyspace, &format!("{first} s{}", others(50..800)));
        let mut end = 800;
        let pages = scan(&mut keyspace, "SSCAN s", "COUNT 7", |keyspace| {
            let start = end.max(50) - 50;
            run(keyspace, &format!("{second} s x{}", others(start..end)));
            end = start;
        });
        assert!(pages.len() > 10, "{} pages", pages.len());
        let found = pages.concat();
        assert!(lasting.iter().all(|member| found.contains(member)));
    }
}

#[test]
fn a_cursor_of_a_small_sorted_set_stays_valid_when_the_set_grows() {
    let (mut keyspace, long) = (keyspace_at(1), "v".repeat(65));
    for number in 0..72 {
        run(&mut keyspace, &format!("ZADD z {number} {long}{number}"));
    }
    let pairs: String = (0..500).map(|number| format!(" 1 other{number}")).collect();
    let pages = scan(&mut keyspace, "ZSCAN z", "COUNT 30", |keyspace| {
        run(keyspace, &format!("ZADD z{pairs}"));
    });
    let found = pages.concat();
    let long_ones = found.chunks(2).filter(|pair| pair[0].starts_with(&long));
    let mut scores = Vec::from_iter(long_ones.map(|pair| pair[1].parse::<u32>().unwrap()));
    scores.sort_unstable();
    assert_eq!(scores, Vec::from_iter(0..72));
}
