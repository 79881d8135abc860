//! What few words ask for can be a lot. Every replica does it in one step, so it is bounded.

use kvorum_resp::ArgsBuf;

use crate::support::{keyspace_at, request};

const TOO_MUCH_TO_SORT: &str = "-ERR SORT would look at more than 2000000 elements and keys, \
     or at more than 128 MiB of them\r\n";

fn args_from(text: &str) -> Vec<String> {
    text.split(' ').map(str::to_owned).collect()
}

#[test]
fn one_sort_looks_at_so_many_keys() {
    let mut keyspace = keyspace_at(0);
    let mut ask = |args: &[String]| {
        let reply = request(&mut keyspace, &args.iter().collect::<ArgsBuf>());
        String::from_utf8(reply).expect("text")
    };
    let elements: Vec<String> = (0..2000).map(|number| number.to_string()).collect();
    ask(&[args_from("RPUSH {t}l"), elements].concat());
    // The elements themselves were looked at before.
    for (get, expected) in [(998, ":1996000\r\n"), (1000, TOO_MUCH_TO_SORT)] {
        let gets: Vec<String> = (0..get).flat_map(|_| args_from("GET {t}*")).collect();
        let reply = ask(&[args_from("SORT {t}l STORE {t}kept"), gets].concat());
        assert_eq!(reply, expected, "{get} patterns");
    }
}

#[test]
fn counters_that_are_merged_have_so_many_bytes() {
    let mut keyspace = keyspace_at(0);
    let mut ask = |args: &[String]| {
        let reply = request(&mut keyspace, &args.iter().collect::<ArgsBuf>());
        String::from_utf8(reply).expect("text")
    };
    let elements: Vec<String> = (0..20_000).map(|number| number.to_string()).collect();
    ask(&[args_from("PFADD {t}h"), elements].concat());
    assert_eq!(
        ask(&args_from("STRLEN {t}h")),
        ":12304\r\n",
        "the long form"
    );
    // 32 MiB are 2727 such counters.
    for (name, done) in [("PFCOUNT", ":"), ("PFMERGE {t}all", "+OK")] {
        let merge = |count| [args_from(name), vec!["{t}h".to_owned(); count]].concat();
        assert!(ask(&merge(2700)).starts_with(done));
        let refused = ask(&merge(2728));
        assert!(refused.contains("merge fewer at a time"), "{refused}");
    }
}

/// What is computed is counted: by it a transaction and an entry of the log end.
#[test]
fn what_is_computed_is_counted() {
    const MANY: u64 = 5000;
    let mut keyspace = keyspace_at(0);
    let numbers = || (0..MANY).map(|number| number.to_string());
    let places = numbers().flat_map(|number| ["1.5".to_owned(), "2.5".to_owned(), number]);
    let mut ask = |args: &[String]| {
        let before = keyspace.spent();
        let reply = request(&mut keyspace, &args.iter().collect::<ArgsBuf>());
        assert_ne!(reply[0], b'-', "{}", reply.escape_ascii());
        keyspace.spent() - before
    };
    ask(&[args_from("RPUSH {t}l"), numbers().collect()].concat());
    ask(&[args_from("GEOADD {t}g"), places.collect()].concat());
    assert!(ask(&[args_from("PFADD {t}h"), numbers().take(2000).collect()].concat()) > MANY);
    for (text, least) in [
        ("SORT {t}l STORE {t}o", MANY * 200),
        ("SORT_RO {t}l BY {t}* GET {t}*", MANY * 600),
        ("GEOSEARCH {t}g FROMLONLAT 1 2 BYRADIUS 900 km", MANY * 200),
        ("PFCOUNT {t}h", 16_384),
        ("PFMERGE {t}all {t}h", 16_384),
        ("DUMP {t}g", MANY * 200),
    ] {
        let units = ask(&args_from(text));
        assert!(units >= least, "{units} for {text}");
    }
    let few = "GEOSEARCH {t}g FROMLONLAT 1 2 BYRADIUS 900 km COUNT 1 ANY";
    assert!(ask(&args_from(few)) < 2000, "it looks at one");
}
