//! `group` and `join` on small tables whose results are known.

use std::fmt::Write as _;

use crate::jobs::{TestDirectory, assert_says};

const SUM: &str = "--app group --by city --sum amount";

/// The output of a job, and its warnings.
#[track_caller]
fn run(place: &TestDirectory, flags: &str) -> (String, String) {
    let said = place.attempt(flags, &[]);
    assert!(said.status.success(), "{flags}: {said:?}");
    [place.output("out"), said.stderr]
        .map(|text| String::from_utf8(text).expect("UTF-8"))
        .into()
}

fn spills(place: &TestDirectory) -> Option<u64> {
    let report = std::fs::read(place.path("out/_SUCCESS")).expect("a report");
    serde_json::from_slice::<serde_json::Value>(&report).expect("JSON")["counters"]["reduce_spills"]
        .as_u64()
}

#[test]
fn each_file_may_be_saved_in_its_own_way() {
    let place = TestDirectory::new();
    let clean = "city,amount\nZürich,1234.5\nOslo,-2\n";
    let texts = [
        clean,
        &clean.replace('\n', "\r"),
        &clean.replace('ü', "u\u{308}"),
        "\u{feff}\"AMOUNT\",\"City\"\r\n\"1234.50\",\"Zürich\"\r\n\"-2\",\"Oslo\"",
        "Sales, all cities\n\ncity \tnote\tamount\nZürich\ta, b, c\t1.2345E+03\n\t\t\nOslo\t5\" disk\t(2)\n",
        "sep=;\ncity;amount;\nZürich;1.234,5;\nOslo;2-;\n;;\n",
        "Report,,\nPlace,,Money\ncity, note, amount\nZürich, \"a\nOslo,b,7\n\", \"1,234.5\"\nOslo,,\u{2212}2\n",
        "|city|amount\n0|Zürich|1\u{a0}234,5\n\u{feff}|city|amount\n0|Oslo|-2\n",
        "{\"City\":\"Z\\u00fcrich\",\"amount\":1.2345e3}\n \n{\"amount\":\"-2\",\"city\":\"Oslo\",\"x\":[]}",
        "[{\"city\":\"Zürich\",\"amount\":1234.5,\"x\":\"],\\\"\\\\\"},{\"city\":\"Oslo\",\"amount\":-2}]",
        "\u{feff}[\r\n {\r\n  \"city\": \"Zürich\",\r\n  \"amount\": 1234.5\r\n },\r\n {\"city\": \"Oslo\",\
         \"amount\": -2, \"x\": [{}, NaN]}\r\n]\r\n",
    ];
    let mut files = texts.map(|text| text.as_bytes().to_vec()).to_vec();
    files.push(
        format!("\u{feff}{clean}")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect(),
    );
    files.push(zstd::encode_all(texts[9].as_bytes(), 1).expect("packed"));
    for (number, bytes) in files.iter().enumerate() {
        place.file(&format!("in/{number}"), bytes);
        let (output, _) = run(&place, &format!("{SUM} --split-size 9 --input in/{number}"));
        assert_eq!(
            output, "city,sum_amount\nOslo,-2\nZürich,1234.5\n",
            "{number}"
        );
    }
    place.file("in/empty", b"");
    let (output, warnings) = run(&place, &format!("{SUM} --workers 2"));
    assert_eq!(output, "city,sum_amount\nOslo,-26\nZürich,16048.5\n");
    assert_says(&warnings, &["in/empty is empty"]);
}

#[test]
fn a_doubt_names_file_line_and_choices() {
    let place = TestDirectory::new();
    for (text, parts) in [
        (
            "city\tamount\tprice\na\t1.200\t2,50\n",
            ["in, line 2", "1.2 or 1200"],
        ),
        (
            &"a,".repeat(20_000),
            ["in, line 1", "more than 16384 columns"],
        ),
        (
            "city,amount\na,2.5\na,\"1,234\"\n",
            ["in, line 3", "1234 or 1.234: say --decimal"],
        ),
        ("city;amount\na;1.234\n", ["in, line 2", "1.234 or 1234"]),
        (
            "city;amount\na;1.5\na;1,5\n",
            ["in, line 3", "--decimal comma"],
        ),
        (
            "city,amount\na,1,234\n",
            ["in, line 2", "2 columns, but this row has 3"],
        ),
        (
            "city,amount\na,5 kg\n",
            ["in, line 2", "\"5 kg\" is not a number"],
        ),
        (
            "city,amount\n\"a,1\n\"b\",2\n",
            ["in, line 2", "a quote is not closed"],
        ),
        (
            "id,city,amount\n1,a,2\nTotal,,2\n,,\n",
            ["in, line 3", "row of totals"],
        ),
        (
            "Sales\ncity;price\na;1\n",
            ["in, line 2", "the columns are \"city\", \"price\""],
        ),
        (
            "city,amount,amount\na,1,2\n",
            ["in, line 1", "2 columns are named \"amount\""],
        ),
        (
            "{\"city\":\"a\",\"price\":1}\n",
            ["no column \"amount\"", "\"city\", \"price\""],
        ),
        ("{\n\"city\":\"a\"}", ["in is JSON, but", "jq"]),
        (
            "[[\"city\",\"amount\"],[\"a\",1]]",
            ["in is JSON, but", "jq"],
        ),
        (
            "// saved today\n[{\"city\":\"a\"}]",
            ["in is JSON, but", "comments"],
        ),
        (
            "[{\"city\":\"a\"},\n{\"amount\":1}",
            ["in, line 2", "not closed"],
        ),
        (
            "[{\"city\":\"a\"}]\n{\"amount\":1}",
            ["in, line 2", "text follows"],
        ),
        ("[\n{}]\n[{}]", ["in, line 3", "text follows"]),
        (
            "[\n{\"city\":\n\"a\"},\n7]",
            ["in, line 4", "not a JSON object"],
        ),
    ] {
        place.file("in", text.as_bytes());
        assert_says(&place.error(SUM, &[]), &parts);
        assert!(!place.path("out").exists(), "{text}");
    }
    place.file(
        "in",
        format!("city,amount\n{}a,\"1,234\"\n", "a,0\n".repeat(2000)).as_bytes(),
    );
    assert_says(
        &place.error(SUM, &["--split-size", "1K"]),
        &["in, line 2002"],
    );
    let resume = ["--resume", "--output", "out", "--skip-bad", "1"];
    assert_says(
        &place.refusal(&[&resume[..], &["--avg", "amount"]].concat()),
        &["flags for tables"],
    );
    assert_eq!(place.job(&resume)["counters"]["bad_records_skipped"], 1);
    for (mark, sum) in [("point", "a,1234"), ("comma", "a,1.234")] {
        assert_eq!(place.result(SUM, &["--decimal", mark])[0], sum);
    }
    place.file("in", b"city,day\nOslo,31-Jan\nOSLO,01-Feb\n");
    let max = "--app group --by city --max day";
    assert_says(&place.error(max, &[]), &["letter by letter", "--as-text"]);
    let (output, _) = run(&place, &format!("{max} --as-text day"));
    assert_eq!(output, "city,max_day\nOSLO,01-Feb\nOslo,31-Jan\n");
}

#[test]
fn empty_cells_are_nulls() {
    let place = TestDirectory::new();
    place.file(
        "in/a",
        b"k,n,day\n10,0.1,2024-02-01\n10.0,0.2,2023-12-31\n10,,\n9,,\n,9,\n",
    );
    place.file("in/b", b"{\"k\":10,\"n\":0.20,\"day\":null}\n{\"n\":10}\n");
    for (flags, expected) in [
        (
            "--by k --count --count n --sum n --avg n --min day --max n --distinct n",
            "k,count,count_n,sum_n,avg_n,min_day,max_n,distinct_n\n9,1,0,,,,,0\n\
             10,4,3,0.5,0.1666666666666667,2023-12-31,0.2,2\n,2,2,19,9.5,,10,2\n",
        ),
        ("--by k", "k\n9\n10\n\"\"\n"),
        ("--count", "count\n7\n"),
        ("--count --where k!=9 --where n>=0.2", "count\n2\n"),
        ("--count --where n=", "count\n2\n"),
        ("--count --where day<2024-01-01", "count\n1\n"),
        (
            "--count --sum n --where n>10 --reducers 3",
            "count,sum_n\n0,\n",
        ),
        (
            "--by k,day --count --where k=9 --output-format json",
            "{\"k\":\"9\",\"day\":null,\"count\":1}\n",
        ),
    ] {
        assert_eq!(
            run(&place, &format!("--app group {flags}")).0,
            expected,
            "{flags}"
        );
    }
}

#[test]
fn text_stays_text() {
    let place = TestDirectory::new();
    place.file(
        "in",
        b"007,-1\n7,1\n7.0,1\n=1+1,1\n-2+3,1\n@a,1\n\" +a,\"\"b\"\"\",1\n-5,1\n",
    );
    assert_eq!(
        run(&place, "--app group --header 0 --by column1 --sum column2").0,
        "column1,sum_column2\n-5,1\n007,-1\n7,1\n7.0,1\n\"' +a,\"\"b\"\"\",1\n'-2+3,1\n'=1+1,1\n'@a,1\n"
    );
}

#[test]
fn a_field_may_be_nested_or_come_late() {
    let place = TestDirectory::new();
    let late = "{\"id\":1}\n".repeat(2500) + "{\"id\":2,\"user\":{\"Age\":7}}\n";
    place.file("in", late.as_bytes());
    place.file("ids", b"id\n2\n");
    assert_eq!(
        run(&place, "--app group --sum user.age").0,
        "sum_user.age\n7\n"
    );
    assert_eq!(
        run(
            &place,
            "--app join --on id --input in ids --output-format json"
        )
        .0,
        "{\"id\":2,\"user\":{\"Age\":7}}\n"
    );
}

#[test]
fn joins_are_inner_or_left() {
    let place = TestDirectory::new();
    place.file("orders/a", b"name,customer\npen,1\nink,\n");
    place.file("orders/b", b"Customer;Name;note\n1.0;cup;red\n2;mug;\n");
    place.file("people", b"id,name\n1,a\n1,b\n,c\n3,d\n");
    let join = "--app join --on customer=ID --input orders people";
    let (header, matched) = (
        "name,customer,note,name_right\n",
        "pen,1,,a\npen,1,,b\ncup,1.0,red,a\ncup,1.0,red,b\n",
    );
    assert_eq!(run(&place, join).0, format!("{header}{matched}"));
    assert_eq!(
        run(&place, &format!("{join} --left")).0,
        format!("{header}ink,,,\n{matched}mug,2,,\n")
    );
    let again = "--resume --output out --app join --on customer=ID --left --input people orders";
    assert_says(
        &place.refusal(&again.split(' ').collect::<Vec<_>>()),
        &["the sides of the join"],
    );
}

#[test]
fn flags_without_an_effect_are_refused() {
    let place = TestDirectory::new();
    place.file("in", b"a,b\n1,2\n");
    for (flags, cause) in [
        ("--app sum --by a", "--by goes only with --app group"),
        ("--app group", "say what to compute"),
        ("--app group --count --where a", "write a column"),
        ("--app group --count --where a=1&b=2", "one comparison"),
        ("--app group --count --where a>1,000", "like 1234.5"),
        ("--app join --on a", "two inputs"),
        ("--app join --input in in", "--on"),
    ] {
        assert_says(&place.error(flags, &[]), &[cause]);
    }
}

#[test]
fn a_key_of_a_join_may_have_more_rows_than_fit_into_memory() {
    let place = TestDirectory::new();
    let rows = |tail: &str| {
        (0..5000)
            .map(|row| format!("1,{tail}{row:01000}\n"))
            .collect::<String>()
    };
    place.file("few", b"k,side\n1,a\n1,b\n2,c\n");
    place.file("many", format!("k,text\n{}2,last\n", rows("")).as_bytes());
    let (output, _) = run(&place, "--app join --on k --input few many --memory 4M");
    assert!(output == format!("k,side,text\n{}{}2,c,last\n", rows("a,"), rows("b,")));
    assert_eq!(spills(&place), Some(1));
}

#[test]
fn groups_may_be_more_than_fit_into_memory() {
    let place = TestDirectory::new();
    let (groups, mut table) = (12_000, "k,n\n".to_owned());
    for row in 0..3 * groups {
        let _ = writeln!(table, "{},{}.5", row % groups, row % (2 * groups));
    }
    place.file("in", table.as_bytes());
    let mut expected: Vec<_> = (0..groups)
        .map(|k| format!("{k},3,{}.5,2", 3 * k + groups + 1))
        .collect();
    expected.push("k,count,sum_n,distinct_n".to_owned());
    expected.sort();
    assert!(
        place.result(
            "--app group --by k --count --sum n --distinct n --memory 4M",
            &[]
        ) == expected
    );
    assert!(spills(&place) > Some(0));
}

#[test]
fn a_title_is_no_header_and_a_code_is_no_number() {
    let place = TestDirectory::new();
    place.file("in", b"Sales, 2024\ncity,zip\nOslo,0150\nRome,2010\n");
    assert_eq!(run(&place, "--app group --min zip").0, "min_zip\n0150\n");
    assert_says(
        &place.error("--app group --by Oslo", &[]),
        &["no column \"Oslo\""],
    );
    assert_says(
        &place.error("--app group --count", &[]),
        &["in, line 1 has numbers", "--header"],
    );
    assert_eq!(
        run(&place, "--app group --count --header 2").0,
        "count\n2\n"
    );
}

#[test]
fn any_dot_of_a_name_may_lead_into_an_object() {
    let place = TestDirectory::new();
    let documents = r#"{"http.response":{"bytes":5}}
        {"http":{"response":{"bytes":7}}}
        {"http":{"response.bytes":100}, "http.response":{"code":200}}
        {"http.response.bytes":1000}
        "#;
    let (group, sum) = (
        "--app group --sum http.response.bytes",
        "--app sum --format json --param value=http.response.bytes",
    );
    place.file("in", documents.as_bytes());
    assert_eq!(place.result(group, &[])[0], "1112");
    assert_eq!(place.result(sum, &[]), ["\t1112"]);
    for (document, cause) in [
        (r#"{"http":{"response":[{"bytes":1}]}}"#, "is an array"),
        (
            r#"{"http":{"response.bytes":1},"http.response":{"bytes":2}}"#,
            "two different fields",
        ),
    ] {
        place.file("in", format!("{documents}{document}").as_bytes());
        for flags in [group, sum] {
            assert_says(&place.error(flags, &[]), &["line 5", cause]);
        }
    }
}

#[test]
fn a_job_reads_its_own_output_unchanged() {
    let place = TestDirectory::new();
    let names = ["@ann", "'@ann", "''=1", "+a,b", " -x", "'tis", "'-5", "-5"];
    let line = |(n, name)| format!("{{\"@user\":\"{name}\",\"n\":{n}}}\n");
    let documents: String = (1..).zip(names).map(line).collect();
    place.file("in", documents.as_bytes());
    let (first, _) = run(&place, "--app group --by @user --sum n");
    assert_says(&first, &["'@user,", "\n'@ann,1\n", "\n''@ann,2\n"]);
    place.file("first", first.as_bytes());
    let (joined, _) = run(
        &place,
        "--app join --on @user --input in first --output-format json",
    );
    assert_eq!(joined.lines().count(), names.len());
    for (n, name) in (1..).zip(names) {
        assert_says(
            &joined,
            &[&format!("\"{name}\",\"n\":{n},\"sum_n\":\"{n}\"")],
        );
    }
    let sums = place.result("--app sum --separator , --header --input first", &[]);
    assert!(sums.contains(&"@ann\t1".to_owned()), "{sums:?}");
}

#[test]
fn distinct_counts_the_groups_of_by() {
    let place = TestDirectory::new();
    for (text, count) in [
        ("v\n3.1\n3.10\n3.2\n3.20\n", 4),
        ("v\n1e3\n1000\n10E2\n+1000\n", 4),
        ("v\n1\n1.000\n", 2),
        ("v\n12\n12.0\n", 1),
        ("{\"v\":3.1}\n{\"v\":3.10}\n{\"v\":\"3.10\"}\n", 2),
    ] {
        place.file("in", text.as_bytes());
        assert_eq!(
            run(&place, "--app group --by v").0.lines().count(),
            1 + count,
            "{text}"
        );
        assert_eq!(
            place.result("--app group --distinct v", &[])[0],
            count.to_string()
        );
    }
}

#[test]
fn a_point_that_may_group_thousands_needs_a_flag() {
    let place = TestDirectory::new();
    let table = |amounts: &str, separator: char| {
        let rows: String = amounts
            .split(' ')
            .map(|amount| format!("a{separator}{amount}\n"))
            .collect();
        place.file("in", format!("city{separator}amount\n{rows}").as_bytes());
    };
    for separator in ['\t', '|', ';', ','] {
        let sum = format!("--app sum --header --separator={separator}").replace('\t', "tab");
        table("1.200 2.500 800", separator);
        for flags in [
            SUM,
            &sum,
            "--app group --max amount",
            "--app group --count --where amount>5",
        ] {
            assert_says(&place.error(flags, &[]), &["line 2", "--decimal"]);
        }
        assert_eq!(place.result(SUM, &["--decimal", "comma"])[0], "a,4500");
        assert_eq!(place.result(SUM, &["--decimal", "point"])[0], "a,803.7");
        assert_eq!(place.result(&sum, &["--decimal", "point"]), ["a\t803.7"]);
        table("1.200 2.5 800", separator);
        assert_eq!(place.result(SUM, &[])[0], "a,803.7");
    }
    for amounts in ["1.200 2.500 800.000", "1.125 2.575 800"] {
        table(amounts, ',');
        assert_eq!(place.result(SUM, &[])[0], "a,803.7");
    }
    table(&format!("{}1.000", "999 ".repeat(2000)), ',');
    assert_says(&place.error(SUM, &[]), &["line 2002", "1 or 1000"]);
    place.file("in", b"a\t1.200\na\t800\n");
    assert_says(&place.error("--app top-k", &[]), &["line 1", "--decimal"]);
    place.file("in", b"n,kg\n1,1.250\n2,2.500\n");
    assert_eq!(place.result("--app group --sum n,kg", &[])[0], "3,3.75");
}

#[test]
fn a_late_cell_stops_a_job_as_an_early_one_does() {
    let place = TestDirectory::new();
    let late = |first: &str, last: &str| {
        let rows = format!("a,{first}\n").repeat(2000);
        let last = String::from_iter(last.split('|').map(|cell| format!("a,{cell}\n")));
        place.file("in", format!("k,v\n{rows}{last}").as_bytes());
    };
    for (first, last, flags, [flag, value], expected) in [
        ("1.200", "800", "--sum v", ["--decimal", "comma"], "2400800"),
        (
            "1.125",
            "1.200|800",
            "--sum v",
            ["--decimal", "point"],
            "3051.2",
        ),
        ("1", "(1.200)", "--sum v", ["--decimal", "comma"], "800"),
        ("", "1.200|800", "--sum v", ["--decimal", "comma"], "2000"),
        ("open", "9|10", "--min v", ["--null", "open"], "9"),
        (
            "open",
            "9/30/2024|10/1/2024",
            "--min v",
            ["--null", "open"],
            "9/30/2024",
        ),
        (
            "open",
            "9|10",
            "--count --where v<a",
            ["--as-text", "v"],
            "2",
        ),
        ("0150", "950|1000", "--max v", ["--as-text", "v"], "950"),
        ("", "9 kg|10 kg", "--max v", ["--as-text", "v"], "9 kg"),
        ("", "9|10|closed", "--max v", ["--null", "closed"], "10"),
    ] {
        late(first, last);
        let flags = format!("--app group --split-size 4K {flags}");
        assert_says(&place.error(&flags, &[]), &[flag]);
        assert_eq!(place.result(&flags, &[flag, value])[0], expected, "{last}");
    }
    late("NA", "9|10");
    assert_eq!(place.result("--app group --count v", &[])[0], "2");
    late("", "12|12.0");
    assert_eq!(place.result("--app group --distinct v", &[])[0], "1");
    late("1.200", "800.000|2.5");
    assert_eq!(place.result("--app group --sum v", &[])[0], "3202.5");
}

#[test]
fn sum_doubts_a_point_in_every_row_and_in_strings_of_json() {
    let place = TestDirectory::new();
    let json = "--format json --param key=k --param value=v";
    let documents = |values: &str| {
        String::from_iter(
            values
                .split(' ')
                .map(|v| format!("{{\"k\":\"a\",\"v\":{v}}}\n")),
        )
    };
    for (text, flags, sum) in [
        ("a\t800\n".repeat(5000) + "a\t1.200\n", "", "4000001.2"),
        ("a\t1.200\n".repeat(5000) + "a\t800\n", "", "6800"),
        (documents(r#""1.200" "800""#), json, "801.2"),
        (documents(r#""1.200" 800 2.5"#), json, "803.7"),
    ] {
        place.file("in", text.as_bytes());
        let flags = format!("{flags} --split-size 8K --app");
        for app in ["sum", "min", "top-k"] {
            assert_says(&place.error(&flags, &[app]), &["--decimal point"]);
        }
        let settled = ["sum", "--decimal", "point"];
        assert_eq!(place.result(&flags, &settled), [format!("a\t{sum}")]);
        place.job(&["--resume", "--output", "out", "--decimal", "point"]);
    }
    assert_says(
        &place.error("--app group --sum v", &[]),
        &["line 1", "--decimal"],
    );
    place.file("in", documents(r#"1.200 800 "2""#).as_bytes());
    assert_eq!(place.result("--app group --sum v", &[])[0], "803.2");
    assert_eq!(place.result(json, &["--app", "sum"]), ["a\t803.2"]);

    for number in 0..120 {
        place.file(&format!("many/{number}"), b"a\t2.5\na\t1.200\na\t800\n");
    }
    assert_eq!(place.result("--app sum --input many", &[]), ["a\t96444"]);
    place.file("many/last", b"a\t1.200\na\t800\n");
    assert_says(
        &place.error("--app sum --input many", &[]),
        &["many/last, line 1", "--decimal"],
    );
}
