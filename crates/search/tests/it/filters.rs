//! FILTER of FT.CREATE.

use std::iter;

use kvorum_base::{SlotSet, UnixMillis};
use kvorum_resp::Version;
use kvorum_search::{Definition, ShardSearch};

use crate::support::{Indexed, coordinate, define, encode, show};

#[test]
fn only_keys_that_pass_are_documents() {
    let hashes = ["age=9;kind=cat", "age=30;kind=dog;top=4", "top=10"];
    let json = [
        r#"{"age":9,"kind":"cat"}"#,
        r#"{"age":30,"kind":"dog","top":4}"#,
        r#"{"top":10,"kind":null}"#,
    ];
    for (filter, found) in [
        ("@years>10", "1 2"),
        ("@years>@top", "1 2"),
        ("@kind=='cat'", "1 1"),
        ("@kind!='cat'", "1 2"),
        ("!(@kind=='cat')", "2 2 3"),
        ("@kind==@none", "0"),
        ("@years<10 || @top==10", "2 1 3"),
        ("@top && @years", "1 2"),
        ("!exists(@top)", "1 1"),
        ("!@top", "0"),
        ("!startswith(@kind,'c')", "1 2"),
        ("exists(@kind) && @years%2==1 || @__key=='3'", "2 1 3"),
    ] {
        let on_hash = format!("FILTER `{filter}` SCHEMA age AS years NUMERIC");
        let on_json = format!(
            "ON JSON FILTER `{filter}` SCHEMA $.age AS years NUMERIC $.kind AS kind TAG $.top AS top NUMERIC"
        );
        for indexed in [Indexed::new(&on_hash, hashes), Indexed::new(&on_json, json)] {
            assert_eq!(indexed.run("SEARCH * NOCONTENT"), found, "{filter}");
            assert_eq!(indexed.index.key_count().to_string(), found[..1]);
            assert!(indexed.run("INFO").contains("hash_indexing_failures 0"));
        }
    }
}

#[test]
fn a_filter_tells_long_integers_apart() {
    let indexed = Indexed::new(
        "ON JSON FILTER @id=='9007199254740993' SCHEMA $.id AS id NUMERIC",
        [r#"{"id":9007199254740992}"#, r#"{"id":9007199254740993}"#],
    );
    assert_eq!(indexed.run("SEARCH * NOCONTENT"), "1 2");
}

#[test]
fn a_key_enters_and_leaves_by_writes_and_by_the_expiry_of_a_field() {
    let mut indexed = Indexed::new("FILTER !exists(@hidden) SCHEMA t TEXT", ["t=fox"]);
    for (hash, found) in [
        ("t=fox;hidden=1", "0"),
        ("t=fox", "1 1"),
        ("t=fox;hidden=1@50", "0"),
    ] {
        indexed.set(1, hash);
        indexed.index.check();
        assert_eq!(indexed.run("SEARCH fox NOCONTENT"), found, "{hash}");
    }
    let info = indexed.run("INFO");
    assert!(info.contains("num_docs 0") && info.contains("hash_indexing_failures 0"));
    let (index, slots) = (&indexed.index, &SlotSet::all());
    let later = coordinate(index.definition(), "SEARCH fox", |request| {
        let search = ShardSearch::begin(request, index, UnixMillis(99), slots, iter::empty())?;
        Ok(vec![indexed.store.finish(search, 1000)?])
    });
    assert_eq!(show(later), "1 1 [t fox]");
}

#[test]
fn a_filter_is_checked_and_survives_info() {
    let schema = "ON HASH PREFIX 1 a FILTER `@n > 1` SCORE 1 SCHEMA n AS n NUMERIC";
    let indexed = Indexed::new(schema, [""; 0]);
    let info = encode(Version::Resp2, |replies| {
        indexed.answer("INFO").unwrap().reply(replies);
    });
    assert_eq!(
        Definition::args_of_info(&info).unwrap(),
        indexed.index.definition().args()
    );
    for (filter, error) in [("@n>", "Syntax error"), ("nope(@n)", "`nope`")] {
        let refusal = define(&format!("FILTER {filter} SCHEMA n NUMERIC")).unwrap_err();
        assert!(refusal.text().contains(error), "{refusal}");
    }
}
