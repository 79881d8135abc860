//! Damaged and oversized input gets an error, never a panic.

use kvorum_base::Prng;
use kvorum_resp::Version;
use kvorum_search::fuzz;

use crate::equivalence::generate;
use crate::support::{Indexed, coordinate, encode, show, words};

fn mutate(mut data: Vec<u8>, prng: &mut Prng) -> Vec<u8> {
    for _ in 0..prng.below(4) {
        let at = prng.index(data.len() + 1);
        match prng.below(8) {
            0 => data.truncate(at),
            1 => _ = data.splice(at..at, *b"18446744073709551615"),
            2..5 if at < data.len() => data[at] = prng.next_u64() as u8 >> prng.below(8),
            _ => data.insert(at, *prng.pick(b"()[]{}|-~@$%*\\\"':=> \n").unwrap()),
        }
    }
    data
}

#[test]
fn damaged_commands() {
    let prng = &mut Prng::new(1);
    for _ in 0..1500 {
        fuzz(&mutate(
            words(&generate("command", prng))[1..].join(&b'\n'),
            prng,
        ));
    }
}

#[test]
fn damaged_messages() {
    let schema = "SCHEMA t TEXT u TEXT g TAG n NUMERIC p GEO \
        v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2";
    let (indexed, prng) = (
        Indexed::new(schema, ["t=dogs run;g=a;n=1;v=#1", "t=cat;g=b;n=2"]),
        &mut Prng::new(2),
    );
    for attempt in 0..2000 {
        show(coordinate(
            indexed.index.definition(),
            &generate("command", prng),
            |request| {
                let request = if attempt % 3 == 0 {
                    &mutate(request.to_vec(), prng)
                } else {
                    request
                };
                let partial = indexed.store.finish(indexed.begin(request)?, u64::MAX)?;
                Ok(vec![mutate(partial.clone(), prng), partial])
            },
        ));
    }
}

#[test]
fn limits_are_named() {
    let indexed = Indexed::new("SCHEMA t TEXT g TAG", ["t=dog"]);
    let list = format!("APPLY split('{}') AS l", "a,".repeat(50));
    for (line, limit) in [
        (format!("SEARCH {}", "(".repeat(9999)), "levels of nesting"),
        (
            format!("SEARCH {}", "@t:-".repeat(9999)),
            "levels of nesting",
        ),
        (format!("SEARCH {}", "x|".repeat(9999)), "clauses"),
        (format!("SEARCH %{}%", "x".repeat(999)), "fuzzy term"),
        (format!("SEARCH {}", "x".repeat(1 << 20)), "arguments"),
        (
            format!("AGGREGATE * FILTER {}", "!".repeat(9999)),
            "levels of nesting",
        ),
        (
            format!("AGGREGATE * FILTER {}", "1+".repeat(9999)),
            "operands",
        ),
        (
            format!(
                "AGGREGATE * {}",
                "APPLY format('%s%s',@t,@t) AS t ".repeat(40)
            ),
            "computed value",
        ),
        (
            format!("AGGREGATE * {list} GROUPBY 3 @l @l @l"),
            "groups for one row",
        ),
    ] {
        let reply = indexed.run(&line);
        assert!(
            reply.contains("limit exceeded") && reply.contains(limit),
            "{reply}"
        );
    }
}

#[test]
fn nested_negations_with_a_slop_do_not_double_the_work_at_each_level() {
    let indexed = Indexed::new("SCHEMA t TEXT", ["t=one two"]);
    let query = (0..28).fold("one".to_owned(), |inner, _| {
        format!("-six (-ten | {inner})")
    });
    // A millisecond of TIMEOUT allows two million units of work.
    let line = format!("SEARCH `{query}` SLOP 2 DIALECT 2 NOCONTENT WITHSCORES TIMEOUT 1");
    let reply = indexed.run(&line);
    assert!(reply.starts_with("1 1 "), "{reply}");
}

#[test]
fn the_names_that_a_reply_repeats_are_limited() {
    let indexed = Indexed::new(
        "SCHEMA n NUMERIC",
        (0..1_000).map(|number| format!("n={number}")),
    );
    let line = format!("AGGREGATE * APPLY @n AS {}", "x".repeat(200_000));
    let reply = indexed.run(&line);
    assert!(
        reply.contains("bytes of property names"),
        "{}",
        &reply[..80]
    );

    let answer = indexed
        .answer(&format!("{line} WITHCURSOR COUNT 1000"))
        .expect("a cursor");
    let (mut cursor, mut pages) = (answer.into_cursors().expect("a cursor").0, Vec::new());
    while !cursor.is_done() {
        pages.push(encode(Version::Resp2, |replies| cursor.read(1, replies)).len() / 200_000);
    }
    assert_eq!(pages, [vec![21; 47], vec![13]].concat());
}
