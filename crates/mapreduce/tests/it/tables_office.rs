//! `group` and `join` on tables as offices save them: totals, footnotes, dates, placeholders and quotes.

use crate::jobs::{TestDirectory, assert_says};

/// The rows of a job's output with spaces between them, and its warnings.
#[track_caller]
fn run(place: &TestDirectory, flags: &str, words: &[&str]) -> (String, String) {
    let said = place.attempt(flags, words);
    assert!(said.status.success(), "{flags}: {said:?}");
    let [output, warnings] =
        [place.output("out"), said.stderr].map(|text| String::from_utf8(text).expect("UTF-8"));
    (Vec::from_iter(output.lines().skip(1)).join(" "), warnings)
}

fn table(text: &str) -> TestDirectory {
    let place = TestDirectory::new();
    place.file("in/a", text.as_bytes());
    place
}

#[track_caller]
fn group(text: &str, flags: &str) -> (String, String) {
    run(&table(text), &format!("--app group {flags}"), &[])
}

#[test]
fn totals_and_footnotes_stop_a_job_unless_they_are_kept_or_skipped() {
    assert_eq!(
        group("k,v\na,1\nb,2\nTotal,3\n", "--sum v --keep-totals"),
        ("6".into(), String::new())
    );
    for text in [
        "k,v\na,1\nb,2\nTotal,3\n",
        "k,unit,v\na,EUR,1\nb,EUR,2\nTotal,EUR,3\n",
        "k,v\na,1\nb,2\nSource: office,\n",
        "k,v\na,1\nb,2\nTotal,3\nSource: office,\n",
        "k,v\nTOTAL:,3\na,1\nSubtotal,1\nb,2\nSub-total,2\n",
        "k,v\na,1\nb,2\n\nGrand Total,3\n,\n* estimated,\nSource: office, 2024\nPage 1",
        "k;v;share\r\na;1;33 %\r\nb;2;67 %\r\nInsgesamt;3;100 %\r\n\"1) zwei\r\nZeilen\";;\r\n",
        "year,k,v\n2024,a,1\n2024,b,2\n2024,Total,3\n,Total (all years),3\n",
    ] {
        for flags in ["--app group --sum v", "--app join --on k --input in in"] {
            assert_says(
                &table(text).error(flags, &[]),
                &["in/a, line", "--skip-totals", "--keep-totals"],
            );
        }
        for size in ["7", "1M"] {
            let (rows, warnings) = group(
                text,
                &format!("--by k --sum v --skip-totals --split-size {size}"),
            );
            assert_eq!(rows, "a,1 b,2", "{text}");
            assert_says(&warnings, &["is left out"]);
        }
    }
    let long = format!("k,v\n{0}Subtotal,9000\n{0}", "a,1\n".repeat(9000));
    assert_eq!(group(&long, "--sum v --skip-totals").0, "18000");
    assert_eq!(group(&long, "--sum v --where k!=Subtotal").0, "18000");
    assert_says(
        &table(&long).error("--app group --sum v", &[]),
        &["line 9002", "row of totals"],
    );
    for text in [
        "k,n,v\na,x,1\nTotal,,1\nSource: office,,\n",
        "k,v\na,1\nSource: office\n",
    ] {
        assert_says(
            &table(text).error("--app group --sum v", &[]),
            &["line 3", "--skip-totals"],
        );
    }
}

#[test]
fn totals_in_json_and_in_sum_need_a_flag_too() {
    let rows = r#"{"k":"a","unit":"EUR","v":1}
        {"k":"b","unit":"EUR","v":2}"#;
    let sum = "--app sum --format json --param value=v";
    for total in [
        r#"{"k":"Total","v":3}"#,
        r#"{"v":"3","unit":null,"k":"Grand Total"}"#,
        r#"{"k":"TOTAL","unit":"EUR","v":3}"#,
        r#"{"k":"\u0418\u0442\u043e\u0433\u043e","v":3}"#,
    ] {
        let lines = format!("{rows}\n{total}");
        for text in [
            format!("[{}]", lines.replace('\n', ",\n")),
            format!("[{},\n]", lines.replace('\n', ",\n")),
            format!("{lines}\r\n\r\n"),
            lines,
        ] {
            let place = table(&text);
            for flags in [
                "--app group --sum v",
                sum,
                "--app join --on k --input in in",
            ] {
                assert_says(&place.error(flags, &[]), &["line 3", "--skip-totals"]);
            }
            for (flag, expected) in [("--skip-totals", "3"), ("--keep-totals", "6")] {
                assert_eq!(
                    group(&text, &format!("--sum v --split-size 40 {flag}")).0,
                    expected
                );
                assert_eq!(place.result(sum, &[flag]), [format!("\t{expected}")]);
            }
        }
    }
    let subtotal = format!("{rows}\n{{\"k\":\"Subtotal\",\"v\":3}}\n{rows}");
    assert_eq!(group(&subtotal, "--sum v --skip-totals").0, "6");
    assert_eq!(group(&subtotal, "--sum v --where k!=Subtotal").0, "6");

    let place = table("k,unit,v\na,EUR,1\nb,EUR,2\nTotal,EUR,3\n");
    let sum = "--app sum --separator , --header --param key=2 --param value=3";
    assert_says(&place.error(sum, &[]), &["line 4", "--skip-totals"]);
    assert_eq!(place.result(sum, &["--skip-totals"]), ["EUR\t3"]);
    for text in [
        "k,unit,v\na,EUR,1\nTotal sales,EUR,1\n",
        &format!("{rows}\n{{\"k\":\"Total sales\",\"unit\":\"EUR\",\"v\":3}}"),
    ] {
        let error = table(text).error("--app group --sum v", &[]);
        assert_says(&error, &["line 3", "--keep-totals"]);
    }
    assert_eq!(table("total\t5\n").result("--app top-k", &[]), ["total\t5"]);
}

/// The same rows as CSV and as JSON Lines. Each has the cells `k`, `unit` and `v`.
fn in_both_formats(rows: &str) -> [String; 2] {
    let document = |row: &str| {
        let cells = Vec::from_iter(row.split(','));
        format!(
            "{{\"k\":{:?},\"unit\":{:?},\"v\":{}}}\n",
            cells[0], cells[1], cells[2]
        )
    };
    [
        format!("k,unit,v\n{rows}"),
        rows.lines().map(document).collect(),
    ]
}

#[test]
fn a_total_with_other_texts_stops_a_job_wherever_it_stands() {
    let rows = "a,EUR,1\n".repeat(1000);
    for text in in_both_formats(&format!("{rows}Total,EUR,1000\n{rows}")) {
        for flags in ["", "--skip-totals", "--split-size 3K"] {
            let error = table(&text).error(&format!("--app group --sum v {flags}"), &[]);
            assert_says(&error, &["a name or a total", "--where", "--keep-totals"]);
        }
        assert_eq!(group(&text, "--sum v --where k!=Total").0, "2000");
        assert_eq!(group(&text, "--sum v --keep-totals").0, "3000");
    }
    let place = table(&format!("{rows},,Total,1000\n{rows}"));
    assert_says(
        &place.error("--app count --separator ,", &[]),
        &["line 1001", "--skip-totals"],
    );
}

#[test]
fn the_label_of_a_subtotal_may_be_in_any_column() {
    let rows = "2024,Oslo,tea,1\n".repeat(1000);
    let text = format!("year,city,item,v\n{rows}2024,Oslo,Total,1000\n{rows}");
    let error = table(&text).error("--app group --sum v", &[]);
    assert_says(&error, &["line 1002", "--where"]);
    assert_eq!(group(&text, "--sum v --where item!=Total").0, "2000");
    let film = text.replace("Total", "Total Recall");
    assert_eq!(group(&film, "--sum v"), ("3000".into(), String::new()));
}

#[test]
fn a_mean_is_a_total_only_at_the_end() {
    for end in [
        "Average,EUR,2",
        "MEAN:,,2",
        "Subtotal,EUR,4",
        "Grand total,EUR,4",
    ] {
        for text in in_both_formats(&format!("a,EUR,1\nb,EUR,3\n{end}\n")) {
            assert_says(
                &table(&text).error("--app group --sum v", &[]),
                &["--skip-totals"],
            );
            assert_eq!(group(&text, "--sum v --skip-totals").0, "4");
        }
    }
    for end in ["Total,4\nAverage,2", "Average,2\nTotal,4\nSource: office"] {
        assert_eq!(
            group(&format!("k,v\na,1\nb,3\n{end}\n"), "--sum v --skip-totals").0,
            "4"
        );
    }
    for text in in_both_formats("Good,,1\nAverage,,2\nPoor,,4\n") {
        assert_eq!(group(&text, "--sum v"), ("7".into(), String::new()));
    }
}

#[test]
fn count_stops_at_a_total_in_json_without_named_fields() {
    let [_, text] = in_both_formats("a,EUR,1\nb,EUR,2\nTotal,EUR,3\n");
    let (place, count) = (table(&text), "--app count --format json");
    assert_says(&place.error(count, &[]), &["line 3", "--skip-totals"]);
    assert_eq!(place.result(count, &["--skip-totals"]), ["\t2"]);
    assert_eq!(place.result(count, &["--keep-totals"]), ["\t3"]);
    assert_eq!(table("[1]\n2\n\"Total\"\n").result(count, &[]), ["\t3"]);
}

#[test]
fn a_header_makes_a_file_with_tabs_a_table() {
    let place = table("name\tn\na\t1\nb\t1\nTotal\t2\n");
    for flags in ["--app top-k --header", "--app count --header"] {
        assert_says(&place.error(flags, &[]), &["line 4", "--skip-totals"]);
        assert_eq!(place.result(flags, &["--skip-totals"]), ["a\t1", "b\t1"]);
    }
    let error = table("k\tv\na\t1.234\na\t2.567\na\t800\n").error("--app sum --header", &[]);
    assert_says(&error, &["--decimal"]);
    assert_eq!(
        table("k\tv\na\t1\na\t2\n").result("--app sum --header", &[]),
        ["a\t3"]
    );
}

#[test]
fn a_value_that_equals_the_only_title_is_not_dropped() {
    let error = table("word\nword\n").error("--app count --separator , --header", &[]);
    assert_says(&error, &["line 2", "--separator"]);
}

#[test]
fn only_a_number_makes_a_committed_file_a_marker() {
    let place = TestDirectory::new();
    for name in ["in/_committed_orders", "in/_committed_17", "in/_started_4"] {
        place.file(name, b"word\n");
    }
    assert_eq!(place.result("--app count", &[]), ["word\t1"]);
}

#[test]
fn a_row_of_units_needs_a_flag() {
    for text in [
        "k,v\n,kg\na,1\nb,2\n",
        "k;v;day\nname;1000 m2;yyyy-mm-dd\n\na;1;2024-01-31\nb;2;2024-02-01\n",
        "k,v\r\n-,[%]\r\ntext,number\r\na,1\r\nb,2\r\n",
    ] {
        for flags in ["group --count", "group --by k", "join --on k --input in in"] {
            let error = table(text).error(&format!("--app {flags}"), &[]);
            assert_says(&error, &["line 2", "units", "--skip-totals"]);
        }
        assert_eq!(
            group(text, "--count --sum v --skip-totals --split-size 5").0,
            "2,3"
        );
    }
    let text = "k,v\nann,absent\nbob,3\n";
    for flag in ["--keep-totals", "--null absent"] {
        assert_eq!(group(text, &format!("--by k {flag}")).0, "ann bob");
    }
    for text in [
        "k,v\na,\nb,1\nc,2\n",
        "k,v\na,NA\nb,1\nc,2\n",
        "k,v\na,x\nb,1\nc,y\n",
    ] {
        assert_eq!(group(text, "--count").0, "3");
    }
}

#[test]
fn data_that_resembles_totals_or_footnotes_stays() {
    let text =
        "k,land,v\nTotal Energies,France,1\nNote: a film,,\nSummer,,2\nsource:1,,3\nNew York,,\n";
    assert_eq!(
        group(text, "--count --sum v --skip-totals"),
        ("5,6".into(), String::new())
    );
}

#[test]
fn dates_and_times_compare_by_their_meaning() {
    for [first, second, third] in [
        ["8/22/2012", "11/1/2012", "1/5/2013"],
        ["22/8/2012", "1/11/2012", "5/1/2013"],
        ["31.01.2024", "01.02.2024", "2024-02-02"],
        ["22-Aug-2012", "1-Nov-2012", "5 January 2013"],
        ["9:05", "10:30", "100:00"],
        ["12:30 AM", "11:00AM", "1:00 PM"],
        [
            "8/22/2012 9:05",
            "2012-08-22T12:00+02:00",
            "8/22/2012 10:30",
        ],
    ] {
        let text = format!("k,d\na,{second}\na,{third}\na,\na,{first}\n");
        assert_eq!(
            group(&text, "--min d --max d --split-size 9"),
            (format!("{first},{third}"), String::new())
        );
        for (sign, expected) in [("<", first), ("=", second), (">", third)] {
            assert_eq!(
                group(&text, &format!("--by d --where d{sign}{second}")).0,
                expected
            );
        }
    }
    assert_eq!(
        group("d\n2010-11\n2011-12\n2012-13\n", "--max d").0,
        "2012-13"
    );
    let place = table("d\n1/30/2024\n1/31/2024\n2/30/2024\n");
    assert_says(
        &place.error("--app group --max d", &[]),
        &["line 4", "not a date"],
    );
    assert_says(
        &place.error("--app group --count --where d>9:05", &[]),
        &["the column has dates"],
    );
}

#[test]
fn day_and_month_are_never_guessed() {
    let (text, max) = ("d\n1/2/2024\n2/1/2024\n", "--app group --max d");
    let place = table(text);
    assert_says(
        &place.error(max, &[]),
        &["line 2", "day and month", "--date-order"],
    );
    assert!(!place.path("out").exists());
    assert_eq!(group(text, "--max d --date-order dmy").0, "1/2/2024");
    assert_eq!(group(text, "--max d --date-order mdy").0, "2/1/2024");
    assert_eq!(group(text, "--by d --where d=01/02/2024").0, "1/2/2024");

    place.file("in/b", b"d\n13/1/2024\n");
    for place in [&place, &table(&text.replace('/', "."))] {
        assert_says(&place.error(max, &[]), &["in/a, line 2", "--date-order"]);
    }
    let beside_american = table(text);
    beside_american.file("in/b", b"d\n1/13/2024\n");
    for flags in [max, "--app group --count --where d>2024-01-15"] {
        assert_says(
            &beside_american.error(flags, &[]),
            &["in/a, line 2", "--date-order"],
        );
    }
    place.file("in/c", b"d\n1/13/2024\n3/1/2024\n");
    assert_says(&place.error(max, &[]), &["in/a, line 2", "--date-order"]);
    assert_eq!(
        run(&place, &format!("{max} --input in/b in/c"), &[]).0,
        "3/1/2024"
    );

    let late = format!("{text}{}13/1/2024\n", "1/1/2024\n".repeat(3000));
    assert_eq!(group(&late, "--max d"), ("1/2/2024".into(), String::new()));
    let error = table("d\n2024-01-15\n").error("--app group --count --where d>1/2/2024", &[]);
    assert_says(&error, &["--where", "day and month"]);
}

#[test]
fn numbers_and_dates_are_compared_as_text_only_on_request() {
    let serials = table("d\n45322\n45261\n");
    for condition in ["d>2024-01-01", "d>'2024-01-01'"] {
        assert_says(
            &serials.error("--app group --count --where", &[condition]),
            &["letter by letter"],
        );
    }
    let weights = "w\n9 kg\n10 kg\n";
    assert_says(
        &table(weights).error("--app group --max w", &[]),
        &["--as-text \"w\""],
    );
    assert_eq!(group(weights, "--max w --as-text w").0, "9 kg");
    assert_eq!(group("n\n9\n10\n", "--by n --where n>'5'").0, "9");
}

#[test]
fn a_short_year_in_the_future_needs_a_flag() {
    assert_eq!(
        group("d\n12/31/99\n1/1/00\n", "--max d"),
        ("1/1/00".into(), String::new())
    );
    for [older, younger] in [
        ["3/14/55", "3/14/90"],
        ["14-Mar-55", "14-Mar-90"],
        ["Mar-55", "Mar-90"],
    ] {
        let text = format!("d\n{older}\n{younger}\n");
        for flags in [
            "--max d",
            "--count --where d<1980-01-01",
            "--count --where d=1955-03-14",
        ] {
            let error = table(&text).error(&format!("--app group {flags}"), &[]);
            assert_says(&error, &["line 2", "1955 or in 2055", "--years-from"]);
        }
        assert_eq!(group(&text, "--max d --years-from 1930").0, younger);
        assert_eq!(group(&text, "--max d --years-from 1960").0, older);
        assert_eq!(
            group(&text, "--by d --where d<1980-01-01 --years-from 1930").0,
            older
        );
    }
    let error = table("d\n1990-01-01\n").error("--app group --count --where d>14-Mar-55", &[]);
    assert_says(&error, &["--where", "--years-from"]);
}

#[test]
fn placeholders_among_numbers_are_empty_cells() {
    let text = "k,v\nNA,9\nNA,10\nNA,NA\nDE,NULL\nDE,n/a\nDE,-\nDE,#N/A\n";
    let (rows, _) = group(
        text,
        "--by k --count v --sum v --avg v --max v --distinct v",
    );
    assert_eq!(rows, "DE,0,,,,0 NA,2,19,9.5,10,2");
    for (condition, count) in [("v>9", "1"), ("v=", "5"), ("v=NULL", "1"), ("v!=NA", "2")] {
        assert_eq!(
            group(text, &format!("--count --where {condition}")).0,
            count
        );
    }
    let (sum, _) = group(&format!("v\n{}N/A\n", "1\n".repeat(3000)), "--sum v");
    assert_eq!(sum, "3000");
    assert_eq!(
        group(&format!("v\n{}9\n10\n", "NA\n".repeat(3000)), "--max v").0,
        "10"
    );
    assert_eq!(
        group("d\n2024-01-31\nNULL\n0000-00-00\n", "--max d").0,
        "2024-01-31"
    );
    let named = group(
        "k,v\nlost,1\n,-999\n,lost\n",
        "--by k --sum v --null -999,lost",
    );
    assert_eq!(named, (",1".into(), String::new()));

    let place = table("k,v\n1,lost\nNULL,b\nTotal,1\n");
    let join = "--app join --on k --input in in --null lost --skip-totals";
    let output = run(&place, join, &[]).0;
    let mut rows = Vec::from_iter(output.split(' '));
    rows.sort_unstable();
    assert_eq!(rows, ["1,,", "NULL,b,b"]);
}

#[test]
fn quotes_may_be_text_in_tsv_and_protect_names_in_flags() {
    let text = "k\tv\n\"Big\" Joe\t1\n\"\"\"Big\"\" Joe\"\t2\n\"a\" or \"b\"\t4\n";
    assert_eq!(
        group(text, "--by k --sum v --split-size 5").0,
        r#""""Big"" Joe",3 """a"" or ""b""",4"#
    );
    let place = table("\"a, b\",k,x=y\n1,1,1\n");
    for (on, row) in [
        (r#""a, b"=k"#, "1,1,1,1,1"),
        (r#""a, b=k""#, "1,1,1,1,1"),
        (r#"k = "a, b", "x=y"="x=y""#, "1,1,1,1"),
    ] {
        assert_eq!(
            run(&place, "--app join --input in in", &["--on", on]).0,
            row
        );
    }
    assert_eq!(
        run(&place, r#"--app group --count --where "x=y">0"#, &[]).0,
        "1"
    );
}

#[test]
fn errors_warnings_and_logs_escape_control_characters() {
    let place = TestDirectory::new();
    place.file("in/\x1b[2J", b"k,v\na,1\nTotal,1\n");
    for said in [
        place.error("--app group --sum v", &[]),
        run(&place, "--app group --sum v --skip-totals", &[]).1,
        String::from_utf8(place.run(&["logs", "out"]).stdout).expect("UTF-8"),
    ] {
        assert!(
            said.contains("in/\\u001b[2J") && !said.contains('\x1b'),
            "{said:?}"
        );
    }
}

#[test]
fn placeholders_in_keys_stay_apart() {
    let output = group("k\n1\n2\nNone\nN/A\n?\n", "--by k --count").0;
    let mut rows = Vec::from_iter(output.split(' '));
    rows.sort_unstable();
    assert_eq!(rows, ["1,1", "2,1", "?,1", "N/A,1", "None,1"]);
}

#[test]
fn names_with_a_word_for_total_are_never_skipped() {
    let rows = "17,Colgate Total,3\nDim Sum,,12\nSubtotal,,15\n".repeat(4);
    let (text, skip) = (
        format!("id,k,v\n{rows}"),
        "--sum v --skip-totals --split-size 1M",
    );
    assert_says(
        &table(&text).error(&format!("--app group {skip}"), &[]),
        &["line 2", "--keep-totals"],
    );
    let (sum, warnings) = group(&text, &format!("{skip} --keep-totals"));
    assert_eq!(sum, "60");
    assert_says(&warnings, &["line 4", "is left out", "(4 in this task)"]);
    let error = table("a,b,k,v\nx,y,z,1\nx,y,Total,1\n").error("--app group --sum v", &[]);
    assert_says(&error, &["line 3", "--keep-totals"]);
}

#[test]
fn a_late_date_of_the_same_file_decides_before_other_files() {
    let place = table(&format!("d\n{}13/1/2024\n", "1/3/2024\n".repeat(3000)));
    place.file("in/b", b"d\n2/13/2024\n");
    assert_eq!(run(&place, "--app group --max d", &[]).0, "1/3/2024");
}
