//! Files as people have them: each gives the result of a clean file, or an error that names it.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;
use std::path::Path;

use crate::jobs::{TestDirectory, assert_says};

/// The sums of the table in `tests/packed`, which gzip, bzip2, xz, lz4, pzstd, zip and tar have written.
const SUMS: [&str; 2] = ["fig\t3", "pear\t7"];

pub(crate) fn packed(ending: &str) -> Vec<u8> {
    let name = format!("tests/packed/table.{ending}");
    fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join(name)).expect("a packed file")
}

fn utf16(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(order).collect()
}

#[test]
fn packed_files_are_read_to_their_end_or_refused() {
    let place = TestDirectory::new();
    for ending in ["gz", "bz2", "xz", "lz4", "zst", "zip"] {
        let bytes = packed(ending);
        place.file("in", &bytes);
        assert_eq!(place.result("--app sum", &[]), SUMS, "{ending}");
        place.file("in", &bytes[..bytes.len() - 8]);
        let cause = if ending == "zip" {
            "zip archive in"
        } else {
            "in is damaged or cut short"
        };
        assert_says(&place.error("--app sum --skip-bad 9", &[]), &[cause]);
        if ending != "zip" {
            let zeros = vec![0; if ending == "zst" { 0 } else { 512 }];
            place.file("in", &[&bytes[..], &bytes, &zeros].concat());
            assert_eq!(
                place.result("--app sum", &[]),
                ["fig\t6", "pear\t14"],
                "{ending}"
            );
        }
    }
    place.file("in", &packed("zip"));
    assert_eq!(
        place.result("--app indexer", &[]),
        ["fig\t1 in/a", "pear\t2 in/a,in/d/b"]
    );
}

#[test]
fn what_is_no_text_is_refused_by_its_first_bytes() {
    let place = TestDirectory::new();
    for (bytes, kind) in [
        (packed("tar.gz"), "in is a tar archive"),
        ((0..=255).collect(), "in is binary data"),
        (b"PAR1\x15\x04\x15\0word".to_vec(), "in is a Parquet file"),
    ] {
        place.file("in", &bytes);
        assert_says(&place.error("--app wc", &[]), &[kind]);
    }
    assert_eq!(
        place.result("--app wc --encoding bytes", &[]),
        ["PAR\t1", "word\t1"]
    );
    place.file("in", b"ORCHARD\n");
    assert_eq!(place.result("--app wc", &[]), ["ORCHARD\t1"]);
}

#[test]
fn one_table_saved_in_many_ways_gives_one_result_or_names_the_cause() {
    let place = TestDirectory::new();
    let clean = "café\t1.5\nfig\t3\ncafé\t2\n";
    let windows = format!("\u{feff}{}", clean.replace('\n', "\r\n"));
    let ways: [(Vec<u8>, &str); 9] = [
        (clean.into(), ""),
        (windows.clone().into(), ""),
        (utf16(&windows, u16::to_le_bytes), ""),
        (utf16(clean, u16::to_be_bytes), "--encoding utf-16be"),
        (clean.replace('\n', "\r").into(), ""),
        (clean.replace('\n', "\n\n\t\n").into(), ""),
        (
            format!("Sales\n\nname\tprice\n{clean}").into(),
            "--header 3",
        ),
        (clean.replace('\t', ";").into(), "--separator ;"),
        (
            "\"café\",\"1.5\"\n,\nfig, 3\ncafé,2\n".into(),
            "--separator ,",
        ),
    ];
    for (bytes, flags) in ways {
        place.file("in", &bytes);
        for (app, expected) in [
            ("sum", ["café\t3.5", "fig\t3"]),
            ("count", ["café\t2", "fig\t1"]),
        ] {
            let found = place.result(&format!("--app {app} --split-size 9 {flags}"), &[]);
            assert_eq!(found, expected, "{bytes:?}");
            if let Some((flag, _)) = flags.split_once(' ') {
                assert_says(&place.error("--app", &[app]), &[flag]);
            }
        }
    }
    place.file("in", b"Sales\nname\tprice\n\"a\"\t1\nb\t2\n");
    assert_says(
        &place.error("--app count --header", &[]),
        &["--separator tab"],
    );
    let count = "--app count --separator tab --header";
    assert_says(&place.error(count, &[]), &["--header 2", "--format kv"]);
    assert_eq!(place.result(count, &["2"]), ["a\t1", "b\t1"]);
    assert_eq!(place.result(count, &["--format", "kv"]).len(), 3);
    place.file("in", windows.as_bytes());
    assert_eq!(
        place
            .result("--app grep --param pattern=^caf.*[52]$", &[])
            .len(),
        2
    );
    place.file("in", b"7,\"a, \"\"b\"\"\",2\n");
    let columns = "--app sum --separator , --param key=2 --param value=3";
    assert_eq!(place.result(columns, &[]), ["a, \"b\"\t2"]);
}

#[test]
fn folders_and_patterns_yield_each_file_with_data_once() {
    let place = TestDirectory::new();
    for name in [
        "in/a",
        "in/.a.swp",
        "in/_SUCCESS",
        "in/_temporary/a",
        "in/.git/a",
    ] {
        place.file(name, b"word\n");
    }
    fs::write(
        place.path("in").join(OsStr::from_bytes(b"caf\xe9")),
        "word\n",
    )
    .expect("a file");
    fs::hard_link(place.path("in/a"), place.path("in/hard")).expect("a link");
    for (target, link) in [
        ("a", "in/soft"),
        ("nowhere", "in/dangling"),
        (".", "in/circle"),
    ] {
        symlink(target, place.path(link)).expect("a link");
    }
    rustix::fs::mkfifoat(
        rustix::fs::CWD,
        place.path("in/fifo"),
        rustix::fs::Mode::RWXU,
    )
    .expect("a fifo");
    for input in ["in", "in/*", "in/**/*", "in/a in/caf? ./in/a in/_SUCCESS"] {
        let found = place.result(&format!("--app indexer --input {input}"), &[]);
        assert_eq!(found, ["word\t2 in/a,in/caf\\xE9"], "{input}");
    }
    assert_eq!(
        place.result("--app indexer --input in/.*p", &[]),
        ["word\t1 in/.a.swp"]
    );
    let said = place.attempt("--app wc", &[]).stderr;
    assert_says(
        &String::from_utf8_lossy(&said),
        &["in/dangling is left out", "in/fifo is a pipe"],
    );
    assert_says(
        &place.error("--app wc --input in/fifo", &[]),
        &["in/fifo is a pipe"],
    );

    place.error(
        "--map cat --reducers 2 --reduce",
        &["test $mapreduce_task_partition = 0"],
    );
    fs::rename(place.path("out"), place.path("failed")).expect("renamed");
    for input in [
        "failed",
        "failed/part-*",
        "failed/part-00000",
        "failed/_job",
    ] {
        assert_says(
            &place.error("--app wc --input", &[input]),
            &["has not succeeded"],
        );
    }
}

#[test]
fn no_column_is_lost_and_no_title_is_counted() {
    let place = TestDirectory::new();
    place.file("in/t.csv", b"\nname,city\na,x\nb,y\n");
    assert_says(&place.error("--app count", &[]), &["--separator ','"]);
    for app in ["sort", "distinct", "wc", "grep"] {
        assert_says(
            &place.error("--separator , --app", &[app]),
            &["reads whole lines"],
        );
    }
    assert_eq!(
        place.result("--app sort --separator , --header --param value=1", &[]),
        ["a", "b"]
    );
    for lines in ["1", "2"] {
        assert_eq!(
            place.result(
                "--app count --separator , --split-size 5 --header",
                &[lines]
            ),
            ["a\t1", "b\t1"]
        );
    }
}

#[test]
fn a_row_must_fit_its_header_which_may_come_again() {
    let place = TestDirectory::new();
    let flags = "--separator , --header --param value=2 --split-size 5 --app";
    place.file("in", b"k,v\r\na,1,\r\nk,v\r\na,2\r\n");
    assert_eq!(place.result(flags, &["count"]), ["a\t2"]);
    assert_eq!(place.result(flags, &["sum"]), ["a\t3"]);
    place.file("in", b"k,v\na,1,234\n");
    assert_says(&place.error(flags, &["sum"]), &["more cells", "in quotes"]);
}

#[test]
fn count_stops_only_at_what_looks_like_a_table() {
    let place = TestDirectory::new();
    let check = |content: &str, keys: usize| {
        place.file("in/a", content.as_bytes());
        let said = place.attempt("--app count --input in/*", &[]);
        assert!(said.status.success() && said.stderr.is_empty(), "{said:?}");
        assert_eq!(place.lines("out").len(), keys, "{content}");
    };
    place.file("in/_SUCCESS", b"{}");
    check("{\"a\":[1,2,3]}\n", 1);
    for missing in ["-", "NA", "null", "\\N"] {
        check(&format!("a\t{missing}\nb\t1\nc\t2"), 3);
    }
    check("ORCL\t1\n\x1a", 2);
    place.file("in/a", b"Berlin, 10115\n");
    assert_says(
        &place.error("--app count", &[]),
        &["--separator ','", "--format kv"],
    );
    assert_eq!(
        place.result("--app count --format kv", &[]),
        ["Berlin, 10115\t1"]
    );
}

#[test]
fn only_known_markers_are_left_out_of_a_folder() {
    let place = TestDirectory::new();
    for name in [
        "orders.csv",
        "_late_orders.csv",
        "_2024/orders.csv",
        "_SUCCESS",
        "._orders.csv",
        "~$orders.xlsx",
    ] {
        place.file(&format!("in/{name}"), b"n\n1\n");
    }
    let url = format!("file://{}", place.path("in").display());
    let sum = |input: &str| {
        place
            .result("--app group --sum n --input", &[input])
            .remove(0)
    };
    for input in ["in", "in/*", "in/**/*.csv", &url, &format!("{url}/*")] {
        assert_eq!(sum(input), "3", "{input}");
    }
    place.file("in/.late.csv", b"n\n1\n");
    for input in ["in", &url] {
        assert_says(
            &place.error("--app wc --input", &[input]),
            &[".late.csv", "--input"],
        );
    }
    assert_eq!([sum("in/*"), sum("in/.l*")], ["3", "1"]);
}

#[test]
fn text_that_is_not_utf8_stops_a_job_that_reads_it() {
    let place = TestDirectory::new();
    // The line comes after all that a job samples, and after its first read.
    let before = "Pecs,2\n".repeat(200_000);
    place.file(
        "in",
        &[b"city,n\n", before.as_bytes(), b"Gy\xf5r,1\n"].concat(),
    );
    for (flags, line) in [
        ("--app group --by city --sum n", "Győr,1"),
        ("--app wc", "Győr\t1"),
        ("--app wc --separator , --param value=1", "Győr\t1"),
        ("--app count --separator , --header", "Győr\t1"),
        ("--app sum --separator , --header", "Győr\t1"),
        ("--app top-k --separator , --header", "Győr\t1"),
        ("--app indexer", "Győr\t1 in"),
        ("--app grep --param pattern=Gy.r", "in:000001400007\tGyőr,1"),
        ("--app grep --param pattern=ő", "in:000001400007\tGyőr,1"),
    ] {
        let flags = format!("{flags} --split-size 9M");
        assert_says(
            &place.error(&flags, &[]),
            &["in, line 200002", "--encoding"],
        );
        assert!(
            place
                .result(&flags, &["--encoding", "cp1250"])
                .contains(&line.to_owned()),
            "{flags}"
        );
    }
    for (text, flags) in [
        (&b"M\xfcller\n"[..], "--app wc --format whole"),
        (b"k,Gr\xf6\xdfe\n1,2\n", "--app join --on k --input in in"),
        (b"n\n1\xa0234\n", "--app group --sum n"),
        (b"{\"k\":\"M\xfcller\"}", "--app group --by k"),
        (
            b"[{\"k\":\"M\xfcller\"}]",
            "--app count --format json --param key=k",
        ),
    ] {
        place.file("in", text);
        assert_says(&place.error(flags, &[]), &["not UTF-8", "--encoding"]);
    }
}

#[test]
fn a_named_encoding_garbles_no_file_in_utf8() {
    let place = TestDirectory::new();
    let table = format!("k,n\n{}Müller,1\n", "a,1\n".repeat(70_000));
    place.file("in/ascii", b"k,n\nb,1\n");
    place.file("in/latin", b"k,n\nM\xfcller,1\n");
    place.file("in/utf8", table.as_bytes());
    let group = "--app group --by k --count --encoding latin1";
    for flags in [
        group,
        "--app wc --encoding latin1",
        "--map cat --encoding utf-16le --input in/utf8",
    ] {
        assert_says(
            &place.error(flags, &[]),
            &["in/utf8 is UTF-8", "--encoding"],
        );
    }
    place.file("in/utf8", format!("\u{feff}{table}").as_bytes());
    assert_eq!(place.result(group, &[])[0], "Müller,2");
    // The first word is valid UTF-8 by chance.
    place.file("russian", b"\xc5\xb8\n\xe4\xee\xec\n");
    assert_eq!(
        place.result("--app wc --encoding cp1251 --input russian", &[]),
        ["Её\t1", "дом\t1"]
    );
}

#[test]
fn jobs_that_read_no_characters_pass_bytes_on() {
    let place = TestDirectory::new();
    let line = b"M\xfcller\t1\n";
    place.file("in", line);
    for flags in [
        "--app sort",
        "--app distinct",
        "--app count --encoding bytes",
        "--app sum --encoding bytes",
        "--map cat",
        "--app grep --param pattern=ll",
    ] {
        let said = place.attempt(flags, &[]);
        assert!(said.status.success() && said.stderr.is_empty(), "{said:?}");
        assert!(place.output("out").ends_with(line), "{flags}");
    }
    assert_eq!(
        place.result("--app sum --encoding latin1", &[]),
        ["Müller\t1"]
    );
}

#[test]
fn a_json_array_streams_like_json_lines() {
    let place = TestDirectory::new();
    let element = format!(
        "{{\n\"k\": \"a\", \"v\": 1, \"x\": \"{}\"\n}}",
        "[,".repeat(500)
    );
    place.file(
        "in",
        format!("[{}]", vec![element; 6000].join(",\n")).as_bytes(),
    );
    let sum = "--app sum --format json --param key=k --param value=v";
    for (flags, expected) in [(sum, "a\t6000"), ("--app group --by k --sum v", "a,6000")] {
        assert_eq!(
            place.result(flags, &["--memory", "4M", "--split-size", "1K"])[0],
            expected
        );
    }
    assert_eq!(place.result("--format json --map", &["wc -l"]), ["6000"]);
    place.file(
        "in",
        format!("[{{\"k\":\"{}\"}}]", "x".repeat(2 << 20)).as_bytes(),
    );
    assert_says(
        &place.error(sum, &["--memory", "4M"]),
        &["line 1", "--memory"],
    );
    place.file("in", b"[{},{}]\n[{}]\n");
    assert_eq!(
        place.result("--format json --map cat", &[]),
        ["\t[{},{}]", "\t[{}]"]
    );
    place.file("in", b"[]\n");
    assert_eq!(place.result("--app group --count", &[])[0], "0");
}

#[test]
fn arrays_that_hide_records_are_named() {
    let place = TestDirectory::new();
    let long = format!("[{{\"k\":\"{}\"}},{{}}]\n[{{}}]\n", "x".repeat(9000));
    place.file("in", long.as_bytes());
    let error = place.error("--app count --format json", &[]);
    assert_says(
        &error,
        &["line 2", "an array in each line", "--format lines"],
    );
    assert_eq!(place.result("--app count --format lines", &[]), ["\t2"]);

    place.file("in", br#"{"data":[{"v":1},{"v":2}]}"#);
    for flags in [
        "--app group --sum data.v",
        "--app sum --format json --param value=data.v",
    ] {
        assert_says(
            &place.error(flags, &[]),
            &["is an array", "jq -c '.data[]'"],
        );
    }
    assert_says(
        &place.error("--app group --sum v", &[]),
        &["the columns are \"data\""],
    );
}

#[test]
fn distinct_ignores_how_files_were_saved_but_not_the_form_of_accents() {
    let place = TestDirectory::new();
    place.file("in/unix", "a\n\u{e9}\n".as_bytes());
    place.file("in/windows", "\u{feff}a\r\ne\u{301}\r\n".as_bytes());
    place.file("in/utf16", b"\xff\xfea\0\r\0\n\0\xe9\0");
    assert_eq!(
        place.result("--app distinct", &[]),
        ["a", "e\u{301}", "\u{e9}"]
    );
}

#[test]
fn nan_as_python_writes_it_is_null() {
    let place = TestDirectory::new();
    let lines = r#"{"k": "\"NaN", "v": NaN, "w": [-Infinity]}
        {"k": "\"NaN", "v": 2, "w": Infinity}"#;
    place.file("in", lines.as_bytes());
    assert_eq!(
        place.result("--app group --by k --count --avg v", &[])[0],
        r#""""NaN",2,2"#
    );
    assert_eq!(
        place.result("--app sum --format json --param key=k --param value=v", &[]),
        ["\"NaN\t2"]
    );
    assert_eq!(place.result("--app count --format json", &[]), ["\t2"]);
    place.file("in", b"{\"v\": Infinity}");
    assert_says(
        &place.error("--app group --sum v", &[]),
        &["\"Infinity\" is not a number"],
    );
}

#[test]
fn a_file_that_a_command_writes_is_no_script() {
    let place = TestDirectory::new();
    place.file("in", b"one\n");
    place.file("old", b"of another job\n");
    place.file("map.sh", b"cat\n");
    let program = [
        "--map",
        "sh map.sh",
        "--reduce",
        "sort -o old; cp old new; cat new",
    ];
    place.result("--resume", &program);
    let again = [
        &["--resume", "--input", "in", "--output", "out"][..],
        &program,
    ]
    .concat();
    place.job(&again);
    place.file("map.sh", b"tac\n");
    assert_says(&place.refusal(&again), &["the content of map.sh"]);
}

#[test]
fn numbers_are_exact() {
    let place = TestDirectory::new();
    place.file(
        "in",
        b"id\t1700000000000000002\nid\t1700000000000000001\nx\t0.1\nx\t0.2\n",
    );
    assert_eq!(
        place.result("--app sum", &[]),
        ["id\t3400000000000000003", "x\t0.3"]
    );
    for app in ["max", "top-k"] {
        assert_eq!(
            place.result("--app", &[app]),
            ["id\t1700000000000000002", "x\t0.2"]
        );
    }
    place.file(
        "in",
        b"a\t-1700000000000000001\na\t-1700000000000000002\na\tinf\n",
    );
    assert_eq!(place.result("--app min", &[]), ["a\t-1700000000000000002"]);
    let ids = [
        "0.10000000000000000001",
        "18446744073709551616",
        "18446744073709551617",
        "[18446744073709551617]",
    ];
    place.file(
        "in",
        ids.map(|id| format!("{{\"id\": {id}}}\n\n"))
            .concat()
            .as_bytes(),
    );
    assert_eq!(
        place.result("--app count --format json --param key=id", &[]),
        ids.map(|id| format!("{id}\t1"))
    );
}

#[test]
fn marks_belong_to_words_parameters_are_checked_and_quiet_is_quiet() {
    let place = TestDirectory::new();
    place.file("in", "nai\u{308}ve हिन्दी \u{308}\n".as_bytes());
    let said = place.attempt("--app wc", &[]);
    assert!(said.stdout.is_empty() && said.stderr.is_empty(), "{said:?}");
    assert_eq!(place.lines("out"), ["nai\u{308}ve\t1", "हिन्दी\t1"]);
    assert_says(
        &place.error("--app wc --param kee=a", &[]),
        &["no parameter \"kee\""],
    );
}

#[test]
fn a_bad_record_is_named_at_the_first_attempt_or_kept() {
    let place = TestDirectory::new();
    place.file("in/a", b"a\t1\n");
    place.file("in/b", b"a\t1\n\nb\tn/a\n");
    assert_says(
        &place.error("--app sum", &[]),
        &["map 0 failed: in/b, line 3: \"b\\tn/a\""],
    );
    assert_eq!(
        fs::read_dir(place.path("out/_logs")).expect("logs").count(),
        1
    );
    place.job(&["--resume", "--output", "out", "--skip-bad", "1"]);
    assert_eq!(place.lines("out"), ["a\t2"]);
    let kept = fs::read_to_string(place.path("out/_SKIPPED")).expect("skipped records");
    assert!(
        kept.starts_with("in/b:5\tnot a number") && kept.ends_with("\tb\tn/a\n"),
        "{kept}"
    );
}

#[test]
fn an_input_that_changes_while_the_job_runs_fails_it() {
    let place = TestDirectory::new();
    place.file("in/a", b"one\n");
    for (change, told) in [
        (": > in/b", "had 4 bytes and has 0 now"),
        ("cp -p in/b new; mv new in/b", "was replaced"),
        (
            "echo six > in/b; touch -t 200101010000 in/b",
            "was written to",
        ),
        ("rm in/b", "is gone"),
    ] {
        place.file("in/b", b"two\n");
        assert_says(
            &place.error(
                "--per-file --reduce cat --map",
                &[&format!("if read line; then {change}; fi")],
            ),
            &["in/b changed", told],
        );
    }
    // More than pipes and buffers hold: the map is in the middle of it.
    place.file("in/a", &b"a line of a log\n".repeat(200_000));
    let error = place.error(
        "--split-size 9M --reduce cat --map",
        &["read line; : > in/a; cat"],
    );
    assert_says(&error, &["in/a changed"]);
}

#[test]
fn resume_refuses_with_the_difference() {
    let place = TestDirectory::new();
    place.file("in/a", b"one\n");
    place.file("map.sh", b"cat\n");
    let program = ["--map", "sh map.sh", "--reduce", "test -e go && cat"];
    place.error("", &program);
    let resume = ["--resume", "--output", "out"];
    let refusal = |more: &[&str]| place.refusal(&[&resume, more].concat());
    assert_says(
        &refusal(&["--param", "n=1", "--reducers", "9"]),
        &["a parameter", "is 9 now"],
    );
    place.file("map.sh", b"tac\n");
    let new = place.file("in/b", b"two\n");
    assert_says(&refusal(&[]), &["the content of map.sh", "in/b is new"]);
    assert_says(&refusal(&["--input", "in/b"]), &["in/a is gone"]);
    fs::remove_file(new).expect("removed");
    place.file("map.sh", b"cat\n");
    place.file("go", b"");
    let whole = [&resume[..], &program, &["--input", "./in"]].concat();
    for _ in 0..2 {
        assert_eq!(place.job(&whole)["epoch"], 2);
    }
    assert_eq!(place.lines("out"), ["one\t"]);
    place.file("in/a", b"other\n");
    assert_says(
        &place.refusal(&whole),
        &["the finished job differs in an input"],
    );
}

#[test]
fn columns_by_number_must_stand_at_one_place_in_all_files() {
    let place = TestDirectory::new();
    let sum = "--app sum --separator , --header --param value=2";
    place.file("in/a", b"city,amount,tax\nOslo,10,1\n");
    place.file("in/b", b"City,tax,amount\nOslo,2,20\n");
    assert_says(
        &place.error(sum, &[]),
        &["column 2 is \"amount\" in in/a, but \"tax\" in in/b"],
    );
    assert_eq!(
        place.result("--app count --separator , --header", &[]),
        ["Oslo\t2"]
    );
    place.file("in/b", b"city,price\nOslo,20\n");
    assert_says(
        &place.error(sum, &[]),
        &["\"price\" in in/b", "--format kv"],
    );
    assert_eq!(place.result(sum, &["--format", "kv"]), ["Oslo\t30"]);
    place.file("in/a", b"year\tamount\n2024\t1\n");
    place.file("in/b", b"amount\tyear\n1\t2024\n");
    assert_says(&place.error("--app sum --header", &[]), &["in/a", "in/b"]);
}

#[test]
fn line_ends_in_quotes_empty_cells_and_nulls_fail_no_job() {
    let place = TestDirectory::new();
    for (text, flags) in [
        (
            "\"a\r\nb\",2,\"x\nc,5,\n\"\na b,,\n",
            "--separator , --param value=2",
        ),
        ("a b\t2\na b\t\n", ""),
        (
            "{\"k\":\"a b\",\"v\":2}\n{\"k\":\"a b\",\"v\":null}\n",
            "--format json --param key=k --param value=v",
        ),
    ] {
        place.file("in", text.as_bytes());
        for app in ["sum", "min", "max", "top-k", "count"] {
            assert_eq!(
                place.result(&format!("--app {app} --split-size 4 {flags}"), &[]),
                ["a b\t2"],
                "{app} {flags}"
            );
        }
    }
}
