//! HIGHLIGHT and SUMMARIZE.

use crate::support::Indexed;

const SCHEMA: &str = "SCHEMA t TEXT body AS b TEXT raw TEXT NOSTEM off TEXT NOINDEX n NUMERIC";

/// Each case has the words of a search, and the content of its one result.
fn check(document: &str, cases: &[(&str, &str)]) {
    let indexed = Indexed::new(SCHEMA, [document]);
    for (words, content) in cases {
        let reply = indexed.run(&format!("SEARCH {words}"));
        assert_eq!(reply, format!("1 1 [{content}]"), "{words}");
    }
}

#[test]
fn the_words_that_count_for_the_match_are_marked() {
    let indexed = Indexed::new(SCHEMA, [r"t=Runs, the RÜBE x\-ray run"]);
    for (query, marked) in [
        ("running", r"(Runs), the RÜBE x\-ray (run)"),
        ("run VERBATIM", r"Runs, the RÜBE x\-ray (run)"),
        ("rü*", r"Runs, the (RÜBE) x\-ray run"),
        ("*uns", r"(Runs), the RÜBE x\-ray run"),
        ("%rabe%", r"Runs, the (RÜBE) x\-ray run"),
        ("w'r?ns' DIALECT 2", r"(Runs), the RÜBE x\-ray run"),
        (r"x\-ray", r"Runs, the RÜBE (x\-ray) run"),
        (r#"`"runs the rübe"`"#, r"(Runs), the (RÜBE) x\-ray run"),
        ("`rübe|(run fox)`", r"Runs, the (RÜBE) x\-ray run"),
        ("`rübe -(run fox)`", r"Runs, the (RÜBE) x\-ray run"),
        ("`rübe ~*uns`", r"(Runs), the (RÜBE) x\-ray run"),
        ("*", r"Runs, the RÜBE x\-ray run"),
    ] {
        let reply = indexed.run(&format!("SEARCH {query} HIGHLIGHT TAGS ( )"));
        assert_eq!(reply, format!("1 1 [t {marked}]"), "{query}");
    }
}

#[test]
fn fields_and_return_choose_the_texts() {
    check(
        "t=a fox;body=foxes;raw=foxes;off=fox;n=12;other=fox",
        &[
            (
                "fox HIGHLIGHT",
                "body <b>foxes</b> t a <b>fox</b> raw foxes off fox n 12 other fox",
            ),
            (
                "@raw:foxes RETURN 2 b raw HIGHLIGHT TAGS ( )",
                "b (foxes) raw (foxes)",
            ),
            (
                "fox HIGHLIGHT FIELDS 1 b SUMMARIZE",
                "body <b>foxes</b>...  t a fox raw foxes off fox n 12 other fox",
            ),
            (
                "fox RETURN 6 t AS title b n other HIGHLIGHT FIELDS 1 b TAGS ( ) SUMMARIZE",
                "title fox...  b (foxes)...  n 12 other fox",
            ),
            (
                "fox RETURN 2 t b HIGHLIGHT FIELDS 2 t none TAGS ( ) HIGHLIGHT TAGS { } SORTBY n",
                "t a (fox) b {foxes}",
            ),
            (
                "fox SORTBY b HIGHLIGHT FIELDS 1 b TAGS ( )",
                "b (foxes) body (foxes) t a fox raw foxes off fox n 12 other fox",
            ),
        ],
    );
}

#[test]
fn a_summary_has_the_best_fragments_in_their_order() {
    let gap = "one two three four five six seven eight";
    check(
        &format!(
            "t=Far off, a  red\tfox {gap} red {gap} fox, not so red, ends here;raw=no hit  in here"
        ),
        &[
            (
                "red|fox RETURN 1 t SUMMARIZE LEN 4 FRAGS 2 SEPARATOR | HIGHLIGHT TAGS ( )",
                "t off, a (red) (fox) one two|(fox), not so (red), ends|",
            ),
            (
                "red RETURN 1 t SUMMARIZE LEN 1",
                "t red ... red ... red,... ",
            ),
            ("red RETURN 1 t SUMMARIZE LEN 0 FRAGS 1", "t red... "),
            ("red RETURN 1 t SUMMARIZE FRAGS 0", "t "),
            ("here RETURN 1 t SUMMARIZE LEN 3", "t ends here... "),
            ("red RETURN 1 raw SUMMARIZE", "raw no hit in"),
            ("red RETURN 1 raw SUMMARIZE LEN 0", "raw no"),
            (
                "red RETURN 1 raw SUMMARIZE HIGHLIGHT",
                "raw no hit  in here",
            ),
        ],
    );
    check("t=aäöüäöü", &[("* SUMMARIZE LEN 0", "t aäö")]);
}

#[test]
fn a_rare_word_makes_the_better_fragment_in_any_order_of_results() {
    let first = format!("t=common {} rare;n=1", "gap ".repeat(9));
    let indexed = Indexed::new(SCHEMA, [&first, "t=common", "t=common", "t=common"]);
    for order in ["", "SORTBY n"] {
        let line = format!("SEARCH `common rare` RETURN 1 t SUMMARIZE FRAGS 1 LEN 0 {order}");
        assert_eq!(indexed.run(&line), "1 1 [t rare... ]");
    }
}

#[test]
fn long_texts_are_marked_to_their_end_and_excess_is_refused() {
    let indexed = Indexed::new(SCHEMA, [format!("raw={}end", "x ".repeat(70_000))]);
    let reply = indexed.run("SEARCH end SUMMARIZE LEN 2 HIGHLIGHT");
    assert_eq!(reply, "1 1 [raw x x <b>end</b>... ]");
    let line = format!("SEARCH x HIGHLIGHT TAGS {} >", "<".repeat(100_000));
    let refusal = indexed.answer(&line).unwrap_err();
    assert!(refusal.text().ends_with("bytes of results"), "{refusal}");
}

#[test]
fn wrong_options_are_named() {
    let indexed = Indexed::new(SCHEMA, ["t=fox"]);
    for (words, error) in [
        ("HIGHLIGHT TAGS x", "Bad arguments for HIGHLIGHT"),
        ("SUMMARIZE LEN -1", "Bad arguments for SUMMARIZE"),
        ("SUMMARIZE FIELDS 2 t", "Bad arguments for SUMMARIZE"),
        ("HIGHLIGHT FIELDS 1 body", "No such property `body`"),
    ] {
        let reply = indexed.run(&format!("SEARCH fox {words}"));
        assert_eq!(reply, format!("ERR {error}"));
    }
    assert_eq!(indexed.run("SEARCH fox HIGHLIGHT NOCONTENT"), "1 1");
    let json = Indexed::new("ON JSON SCHEMA $.t AS t TEXT", [r#"{"t":"fox"}"#]);
    assert!(json.run("SEARCH fox HIGHLIGHT").ends_with("JSON indexes"));
}
