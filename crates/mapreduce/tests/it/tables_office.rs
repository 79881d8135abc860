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
fn totals_and_footnotes_are_named_and_can_be_left_out() {
    let (sum, warnings) = group("k,v\na,1\nb,2\nTotal,3\nSource: office,\n", "--sum v");
    assert_eq!(sum, "6");
    assert_says(
        &warnings,
        &[
            "line 4",
            "row of totals",
            "line 5",
            "footnote",
            "--skip-totals",
        ],
    );
    for text in [
        "k,v\na,1\nb,2\nTotal,3\nSource: office,\n",
        "k,v\nTOTAL:,3\na,1\nSubtotal,1\nb,2\nSub-total,2\n",
        "k,v\na,1\nb,2\n\nGrand Total,3\n,\n* estimated,\nSource: office, 2024\nPage 1",
        "k;v;share\r\na;1;33 %\r\nb;2;67 %\r\nInsgesamt;3;100 %\r\n\"1) zwei\r\nZeilen\";;\r\n",
        "year,k,v\n2024,a,1\n2024,b,2\n2024,Total,3\n,Total (all years),3\n",
    ] {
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
fn data_that_resembles_totals_or_footnotes_stays() {
    let text = "k,land,v\nTotal,France,1\nNote: a film,,\nSummer,,2\nsource:1,,3\nNew York,,\n";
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
    let (latest, warnings) = group("d\n12/31/99\n1/1/00\n", "--max d");
    assert_eq!(latest, "1/1/00");
    assert_says(&warnings, &["1969 to 2068"]);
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
fn day_and_month_are_never_guessed_silently() {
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
    for ((latest, warnings), expected) in [
        (run(&place, max, &[]), "1/2/2024"),
        (group(&text.replace('/', "."), "--max d"), "1.2.2024"),
    ] {
        assert_eq!(latest, expected);
        assert_says(&warnings, &["in/a", "read as day, month, year"]);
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
fn placeholders_among_numbers_are_empty_cells() {
    let text = "k,v\nNA,9\nNA,10\nNA,NA\nDE,NULL\nDE,n/a\nDE,-\nDE,#N/A\n";
    let (rows, warnings) = group(
        text,
        "--by k --count v --sum v --avg v --max v --distinct v",
    );
    assert_eq!(rows, "DE,0,,,,0 NA,2,19,9.5,10,2");
    assert_says(&warnings, &["empty cells", "\"NA\" in the column \"v\""]);
    for (condition, count) in [("v>9", "1"), ("v=", "5"), ("v=NULL", "1"), ("v!=NA", "2")] {
        assert_eq!(
            group(text, &format!("--count --where {condition}")).0,
            count
        );
    }
    let (sum, warnings) = group(&format!("v\n{}N/A\n", "1\n".repeat(3000)), "--sum v");
    assert_eq!(sum, "3000");
    assert_says(&warnings, &["\"N/A\""]);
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
        place.error("--app group --sum k", &[]),
        run(&place, "--app group --sum v", &[]).1,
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
fn names_with_a_word_for_total_stay_and_each_kind_warns_once() {
    let rows = "17,Colgate Total,3\nDim Sum,,12\nSubtotal,,15\n".repeat(4);
    let (sum, warnings) = group(
        &format!("id,k,v\n{rows}"),
        "--sum v --skip-totals --split-size 1M",
    );
    assert_eq!(sum, "60");
    assert_says(&warnings, &["8 such rows", "is left out (4 such rows"]);
    assert_eq!(warnings.matches("looks like").count(), 2);
}

#[test]
fn a_late_date_of_the_same_file_decides_before_other_files() {
    let place = table(&format!("d\n{}13/1/2024\n", "1/3/2024\n".repeat(3000)));
    place.file("in/b", b"d\n2/13/2024\n");
    assert_eq!(run(&place, "--app group --max d", &[]).0, "1/3/2024");
}
