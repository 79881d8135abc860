//! What commands mean, by example. Each line of a table is an input, `->`, and the reply.

use kvorum_base::UnixMillis;
use kvorum_resp::Version;
use kvorum_search::Definition;

use crate::support::{Indexed, coordinate, define, encode, render, show, slices, words};

fn shop() -> Indexed {
    let schema = "SCHEMA t TEXT SORTABLE u TEXT NOSTEM INDEXEMPTY g TAG INDEXMISSING n NUMERIC p GEO \
        v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2";
    Indexed::new(
        schema,
        [
            "t=Red running shoes;u=boxes;g=Sport, new-in;n=30;p=13.4,52.5;v=#0,0",
            "t=blue shoe of the year;u=;g=sport;n=10.5;p=13.5,52.5;v=#3,4",
            r"t=shoes, mostly red;u=Über x\-ray;n=-1;v=#1,0",
            "t=red;n=many",
        ],
    )
}

pub(crate) fn check(table: &str, run: impl Fn(&str) -> String) {
    let cases = table
        .trim()
        .lines()
        .map(|line| line.trim().split_once(" -> ").unwrap());
    let results = cases.map(|(input, expected)| (input, expected, run(input)));
    let wrong = Vec::from_iter(results.filter(|(_, expected, reply)| expected != reply));
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn queries() {
    let table = r#"
        * -> 1 2 3
        run -> 1
        box -> none
        the -> none
        red shoe -> 1 3
        red running | blue -> 1 2
        -blue mostly -> 3
        red ~blue -> 1 3
        "shoe of the year" -> 2
        "red shoes" -> none
        "shoes boxes" -> none
        (red shoes)=>{$slop:1} -> 1 3
        (red shoes)=>{$slop:1; $inorder:true} -> 1
        ((red shoes)=>{$weight:2})=>{$slop:0} -> none
        (running ("red shoes"|boxes))=>{$slop:0} -> none
        mos* | *ear -> 2 3
        *nni* -> 1
        %uber% -> 3
        %bleu% -> none
        %%bleu%% -> 2
        w'?b*r' -> 3
        @t|u:x\-ray -> 3
        @u:"" -> 2
        @g:{ SPORT } -> 1 2
        @g:{new\-in | other} @g:{"new-in"} @g:{ne*} -> 1
        ismissing(@g) -> 3
        @n:[(10.5 +inf] -> 1
        @n:[-1] -> 3
        @n<30 @n!=-1 -> 2
        @p:[13.4 52.5 6 km] -> 1
        @p:[13.4 52.5 7 km] -> 1 2
        @v:[VECTOR_RANGE 1 $x] -> 1 3
        @n:[-5 20]=>[KNN 1 @v $x] -> 3"#;
    let shop = shop();
    check(table, |query| {
        let reply = shop.run(&format!(
            "SEARCH `{query}` NOCONTENT SORTBY n DESC PARAMS 2 x #0,0 DIALECT 2"
        ));
        reply
            .split_once(' ')
            .map_or("none", |(_, keys)| keys)
            .to_owned()
    });
}

#[test]
fn replies_and_refusals() {
    let table = r"
        SEARCH `-blue mostly` LIMIT 0 0 -> 3
        SEARCH @other:x -> 0
        SEARCH * SORTBY t LIMIT 0 2 RETURN 3 n AS m -> 3 2 [m 10.5] 1 [m 30]
        SEARCH * SORTBY g DESC NOCONTENT -> 3 2 1 3
        SEARCH `red ~mostly` NOCONTENT -> 2 3 1
        SEARCH shoe VERBATIM RETURN 0 -> 1 2
        SEARCH * INKEYS 3 1 3 4 FILTER n 0 inf NOCONTENT -> 1 1
        SEARCH `*=>[KNN 2 @v $x AS d]` RETURN 1 d PARAMS 2 x #3,3 -> 2 2 [d 1] 3 [d 13]
        AGGREGATE blue ADDSCORES APPLY floor(@__score*1e4) AS __score -> 1 [__score 10126]
        AGGREGATE * FILTER @n>0 SORTBY 1 @n LIMIT 1 5 -> 2 [n 30]
        AGGREGATE * GROUPBY 0 REDUCE SUM 1 @n AS s REDUCE QUANTILE 2 @n 0.5 AS q -> 1 [s 39.5 q 10.5]
        AGGREGATE * GROUPBY 0 REDUCE FIRST_VALUE 4 @u BY @n DESC AS f -> 1 [f boxes]
        AGGREGATE * APPLY split(lower(@g)) AS x GROUPBY 1 @x -> 3 [x new-in] [x sport] [x Null]
        AGGREGATE * LIMIT 0 1 SORTBY 1 @n -> 3 [n -1]
        AGGREGATE blue LOAD 6 @n AS g @g AS h -> 1 [g 10.5 h sport]
        AGGREGATE blue LOAD 1 * -> 1 []
        TAGVALS g -> new-in sport
        KEYS -> 1 2 3
        SEARCH * EXPANDER x -> ERR Unknown or unsupported argument `EXPANDER`
        SEARCH @other:x DIALECT 2 -> ERR Unknown field at offset 1 near other
        SEARCH red) -> ERR Syntax error at offset 3 near )
        SEARCH $x -> ERR No such parameter `x`
        AGGREGATE * GROUPBY 1 @g SORTBY 1 @n -> ERR Property not loaded nor in schema: `n`";
    let shop = shop();
    check(table, |line| shop.run(line));
    let fused = shop
        .run("HYBRID SEARCH blue VSIM @v $x COMBINE RRF 2 CONSTANT 1 LIMIT 0 2 PARAMS 2 x #0,0");
    assert!(
        fused.starts_with("total_results 3 results [[__score 0.75 __key 2] [__score 0.5 __key 1]]")
    );
    let info = shop.run("INFO");
    assert!(
        info.contains("num_docs 3") && info.contains("Invalid NUMERIC value in `n`"),
        "{info}"
    );
    let answer = shop.answer("SEARCH blue RETURN 1 n").unwrap();
    assert_eq!(
        render(&encode(Version::Resp3, |replies| answer.reply(replies))),
        "attributes [] format STRING total_results 1 \
        results [[id 2 extra_attributes [n 10.5] values []]] warning []"
    );
}

#[test]
fn expressions() {
    let table = r"
        1 - 2 - 3 * 2 ^ 3 ^ 0 -> -7
        2 / 3 -> 0.666666666667
        1.5e-7 -> 1.5e-07
        '10' > 9 && !('a' == 1) -> 1
        'a' * 2 -> Null
        format('%s-%s', upper(substr('hello', -3, 2)), strlen('ab')) -> LL-2
        case(exists(null), 1, contains('banana', 'an')) -> 2
        timefmt(month(1709210000)) -> 2024-02-01T00:00:00Z
        parsetime('1970-01-01 15', '%F %H') + parsetime('7', '%s') -> 54007
        dayofweek(parsetime('2024-02-29', '%F')) -> 4
        timefmt(0, '%Q') -> Null
        geodistance('0,0', 1, 0) -> 111226.3";
    let shop = shop();
    check(table, |expression| {
        shop.run(&format!("AGGREGATE blue APPLY `{expression}` AS x"))
            .replace("1 [x ", "")
            .replace(']', "")
    });
}

#[test]
fn json_paths_select_several_values() {
    let schema = "ON JSON SCHEMA $.g AS g TAG $..n AS n NUMERIC \
        $.v[*] AS v VECTOR FLAT 6 TYPE FLOAT64 DIM 1 DISTANCE_METRIC L2";
    let indexed = Indexed::new(
        schema,
        [
            r#"{"g":["a,b",true],"n":1,"o":{"n":5},"v":[[1],[7]]}"#,
            r#"{"g":"a"}"#,
            "g=a",
        ],
    );
    let table = r#"
        SEARCH @g:{a} -> 1 2 [$ {"g":"a"}]
        SEARCH `@g:{true} @n:[5 5]` RETURN 2 n $.o -> 1 1 [n 1 $.o {"n":5}]
        SEARCH `@n:[2 4]` -> 0
        SEARCH `@n:[1 1]` RETURN 1 n DIALECT 3 -> 1 1 [n [1,5]]
        SEARCH `*=>[KNN 5 @v $x AS d]` RETURN 1 d PARAMS 2 x #0,0 -> 1 1 [d 1]"#;
    check(table, |line| indexed.run(line));
}

#[test]
fn keys_and_fields_live_until_their_deadline() {
    let mut indexed = Indexed::new("SCHEMA g TAG", ["g=a@5;other=1", "g=a@5"]);
    indexed.store.set(b"3", "g=a", Some(UnixMillis(5)));
    let scan = |line, clock| {
        indexed
            .store
            .scan(indexed.index.definition(), line, UnixMillis(clock))
    };
    assert_eq!(scan("SEARCH @g:{a} NOCONTENT", 5), "3 1 2 3");
    assert_eq!(scan("SEARCH @g:{a}", 6), "0");
    assert_eq!(scan("SEARCH *", 6), "1 1 [other 1]");
}

#[test]
fn a_cursor_pages_through_the_rows() {
    let (mut cursor, _) = shop()
        .answer("AGGREGATE * LOAD 1 n SORTBY 2 @n DESC WITHCURSOR COUNT 2 MAXIDLE 50")
        .unwrap()
        .into_cursors()
        .unwrap();
    let mut read = || {
        render(&encode(Version::Resp2, |replies| {
            cursor.read(9, replies);
        }))
    };
    assert_eq!([read(), read()], ["[3 [n 30] [n 10.5]] 9", "[3 [n -1]] 0"]);
    assert_eq!(
        (
            cursor.is_done(),
            cursor.memory_bytes(),
            cursor.max_idle_ms()
        ),
        (true, 0, 50)
    );
}

#[test]
fn definitions_survive_info_and_alter() {
    let schema = "ON JSON PREFIX 2 a b LANGUAGE german SCORE 0.5 STOPWORDS 1 der \
        SCHEMA $.g AS g TAG CASESENSITIVE \
        $.v AS v VECTOR HNSW 12 TYPE FLOAT16 DIM 3 DISTANCE_METRIC IP M 5 EF_CONSTRUCTION 9 EF_RUNTIME 7 \
        INDEXMISSING $.t AS t TEXT WEIGHT 2 NOSTEM";
    let indexed = Indexed::new(schema, [""; 0]);
    let info = encode(Version::Resp2, |replies| {
        indexed.answer("INFO").unwrap().reply(replies);
    });
    assert_eq!(
        Definition::args_of_info(&info).unwrap(),
        indexed.index.definition().args()
    );

    let table = "
        SCHEMA ADD weight NUMERIC -> index SCHEMA t TEXT weight NUMERIC
        SCHEMA ADD t TAG -> ERR Duplicate field in schema - `t`
        SCHEMA ADD NOSTEM u TAG -> ERR Bad arguments for ADD
        SCHEMA ADD WEIGHT 5 u TAG -> ERR Bad arguments for ADD
        SCHEMA ADD s GEOSHAPE -> ERR Unknown or unsupported field type `GEOSHAPE`
        SCHEMA ADD u TEXT PHONETIC dm:en -> ERR Unknown or unsupported argument `PHONETIC`
        SKIPINITIALSCAN SCHEMA ADD u TAG -> ERR Unknown or unsupported argument `SKIPINITIALSCAN`";
    check(table, |line| {
        match define("SCHEMA t TEXT")
            .unwrap()
            .altered(&slices(&words(line)))
        {
            Ok(altered) => String::from_utf8(altered.args().join(&b' ')).unwrap(),
            Err(error) => error.to_string(),
        }
    });
}

#[test]
fn thousands_of_tags_meet_a_document_with_thousands() {
    let ids = |from: u32, separator: &str| {
        Vec::from_iter((from..from + 10_000).map(|id| format!("reader{id}"))).join(separator)
    };
    let indexed = Indexed::new(
        "SCHEMA g TAG",
        [9_999, 10_000].map(|from| format!("g={}", ids(from, ","))),
    );
    assert_eq!(
        indexed.run(&format!("SEARCH @g:{{{}}} NOCONTENT", ids(0, "|"))),
        "1 1"
    );
}

#[test]
fn a_deep_page_loads_only_its_own_rows_and_stays_full() {
    let document = |n| format!("t=red;n={n};body={}", "x".repeat(1000));
    let mut indexed = Indexed::new("SCHEMA t TEXT n NUMERIC", (1..=900).map(document));
    let table = "
        SEARCH * LIMIT 600 2 RETURN 1 n WITHSCORES -> 900 601 1 [n 601] 602 1 [n 602]
        SEARCH red LIMIT 899 5 RETURN 1 n -> 900 900 [n 900]
        SEARCH red LIMIT 800 1 RETURN 1 n SORTBY n DESC -> 900 100 [n 100]
        SEARCH * LIMIT 900 5 -> 900";
    check(table, |line| indexed.run(line));

    let (definition, mut bytes) = (indexed.index.definition().clone(), 0);
    let reply = show(coordinate(
        &definition,
        "SEARCH `@n:[1 900]` LIMIT 600 1",
        |request| {
            let partial = indexed.store.finish(indexed.begin(request)?, 1000)?;
            bytes += partial.len();
            indexed.set(601, "n=0");
            Ok(vec![partial])
        },
    ));
    assert!(reply.starts_with("899 602 ["), "{reply}");
    assert!(bytes < 20_000, "{bytes}");
}

#[test]
fn info_counts_the_rest_of_a_large_build_cheaply() {
    let mut indexed = Indexed::new("SCHEMA g TAG", [""; 0]);
    indexed
        .store
        .set(b"key", &format!("g={}", "x".repeat(1000)), None);
    let info = show(coordinate(indexed.index.definition(), "INFO", |request| {
        let mut search = indexed.begin(request)?;
        search.set_building(true);
        let units: u64 = (0..10_000)
            .map(|_| search.scan(indexed.store.get(b"key").unwrap()))
            .sum();
        assert!(units < 25_000_000, "{units}");
        Ok(vec![indexed.store.finish(search, 1000)?])
    }));
    assert!(info.contains("num_docs 10000"), "{info}");
}
