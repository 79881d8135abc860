//! Cases in which Redis's answer is not the obvious one. The expected replies follow RediSearch 8.4.

use kvorum_search::explain;

use crate::commands::check;
use crate::support::{Indexed, define, slices, words};

fn shop() -> Indexed {
    Indexed::new(
        "SCHEMA t TEXT u TEXT g TAG SORTABLE n NUMERIC",
        [
            "t=red running shoes;u=x y;g=Red;n=0;m=100",
            "t=blue shoe 3.14;u=red;g=red;n=5;m=9",
            r"t=14 hats at 3 or \-5;u=shoes;g=blue;n=1;m=n/a",
            "t=green;u=hats;n=7",
        ],
    )
}

/// The keys of the matches, in the order of the keys.
fn keys(indexed: &Indexed, query: &str, options: &str) -> String {
    let reply = indexed.run(&format!(
        "SEARCH `{query}` NOCONTENT SCORER DOCSCORE {options}"
    ));
    let keys = reply.split_once(' ').map(|(_, keys)| keys);
    keys.unwrap_or("none").to_owned()
}

#[test]
fn operators_reach_far_in_dialect_1() {
    let table = r#"
        @t:'red shoe' -> 1
        @t:'red shoe'=>{$weight:2} -> 1
        'shoes red' -> 1 2
        -@g:{red} @n:[0 1] -> 2 3 4
        (-@g:{red}) @n:[0 1] -> 3
        -red (shoes) -> 3 4
        -red sho* -> 3 4
        -red -hats -> none
        -red "shoes" -> 3
        -red ~green -> 3 4
        ~red -hats -> 1 2 3 4
        ~red ~blue hats -> 1 2 3 4
        green | -red @n:[0 1] -> 2 3 4
        @t:shoe red -> 1
        @t:shoe the red -> 1 2
        @t:shoe re* -> 1 2
        @t:the red -> 1 2
        @t:shoe $p -> 1
        @t:shoe 3.14 -> 2
        green | blue shoe -> 2 4
        green | blue the shoe -> 2
        (red the running shoes)=>{$slop:0; $inorder:true} -> 1
        (running the red shoes)=>{$slop:0; $inorder:true} -> none"#;
    let shop = shop();
    check(table, |query| keys(&shop, query, "PARAMS 2 p red"));
}

#[test]
fn operators_take_one_clause_in_dialect_2() {
    let table = r#"
        -@g:{red} @n:[0 1] -> 3
        @t:'red shoe' -> none
        @t:'red running' -> 1
        @t:shoe red -> 1 2
        @t:shoe re* -> 1
        @u:red 3.14 -> none
        -red sho* -> 3
        -@t:red sho* -> 2 3
        "runn"* -> 1
        w"gr??n" -> 4"#;
    let shop = shop();
    check(table, |query| keys(&shop, query, "DIALECT 2"));
}

#[test]
fn punctuation_separates_words_and_a_sign_belongs_to_its_number() {
    let table = "
        x=y -> 1
        x > y -> 1
        <x>==y -> 1
        x @ y $ -> 1
        'x y -> 1
        w'x -> none
        x\x01y\\ -> 1
        green! | blue? -> 2 4
        > -> none
        3.14 -> 2
        3 14 -> 2 3
        -5 -> 3
        hats-5 -> 3
        -(5) -> 1 2 3 4
        -5x -> 1 2 3 4";
    let shop = shop();
    for dialect in ["DIALECT 1", "DIALECT 2"] {
        check(table, |query| keys(&shop, query, dialect));
    }
}

#[test]
fn a_backslash_escapes_only_punctuation_in_parameters_and_quotes() {
    let indexed = Indexed::new(
        "ON JSON SCHEMA $.e AS e TAG $.t AS t TEXT",
        [r#"{"e":"a@b.c","t":"x\\-ray"}"#, r#"{"e":"C:\\dir"}"#],
    );
    let table = r#"
        @e:{$p} a\@b\.c -> 1
        @e:{$p} a@b.c -> 1
        @e:{$p*} a\@b -> 1
        @e:{$p} C:\dir -> 2
        @e:{$p} C\:\\dir -> 2
        @e:{"C:\dir"} unused -> 2
        @t:$p x\-ray -> 1
        @t:%$p% x\-rey -> 1"#;
    check(table, |line| {
        let (query, value) = line.split_once(' ').unwrap();
        keys(&indexed, query, &format!("PARAMS 2 p {value} DIALECT 2"))
    });
}

fn documents() -> Indexed {
    Indexed::new(
        "ON JSON SCHEMA $.k AS k NUMERIC $.s AS s TEXT SORTABLE INDEXMISSING",
        [
            r#"{"k":2,"n":10,"s":"b","id":9007199254740993,"l":[30,1]}"#,
            r#"{"k":1,"n":9,"s":"C","id":9007199254740992,"l":[4]}"#,
            r#"{"n":100.0,"s":null,"id":10000000000000000001,"l":[]}"#,
            r#"{"d":"9"}"#,
            r#"{"d":"10"}"#,
        ],
    )
}

#[test]
fn json_numbers_are_numbers() {
    let table = r#"
        LOAD 3 $.n AS z SORTBY 2 @z DESC MAX 3 -> 5 [z 100] [z 10] [z 9]
        LOAD 3 $.n AS z SORTBY 2 @z DESC MAX 3 DIALECT 3 -> 5 [z [100.0]] [z [10]] [z [9]]
        LOAD 6 $.n AS z $.k AS y FILTER @z>@y -> 2 [z 10 y 2] [z 9 y 1]
        LOAD 3 $.n AS z FILTER @z>9 DIALECT 3 -> 2 [z [10]] [z [100.0]]
        LOAD 3 $.n AS z GROUPBY 0 REDUCE FIRST_VALUE 4 @z BY @z DESC AS f -> 1 [f 100]
        LOAD 3 $.n AS z GROUPBY 0 REDUCE FIRST_VALUE 3 @z BY @z AS f DIALECT 3 -> 1 [f [9]]
        LOAD 3 $.n AS z GROUPBY 0 REDUCE SUM 1 @z AS s REDUCE MIN 1 @z AS m DIALECT 3 -> 1 [s 119 m 9]
        LOAD 3 $.n AS z GROUPBY 1 @z SORTBY 1 @z MAX 2 DIALECT 3 -> 4 [z [9]] [z [10]]
        LOAD 3 $.l AS z SORTBY 1 @z MAX 3 DIALECT 3 -> 5 [z [[4]]] [z [[30,1]]] [z [[]]]
        LOAD 3 $.s AS z FILTER @z=='b' APPLY upper(@z) AS y DIALECT 3 -> 1 [z ["b"] y B]
        LOAD 3 $.d AS z SORTBY 1 @z MAX 2 -> 5 [z 10] [z 9]
        LOAD 3 $.id AS z SORTBY 2 @z DESC MAX 1 -> 5 [z 10000000000000000001]
        LOAD 3 $.id AS z GROUPBY 0 REDUCE COUNT_DISTINCT 1 @z AS c -> 1 [c 3]"#;
    let documents = documents();
    check(table, |steps| {
        documents.run(&format!("AGGREGATE * {steps}"))
    });
}

#[test]
fn long_integers_keep_their_digits() {
    let table = r"
        FILTER @z=='9007199254740993' -> 1 [z 9007199254740993]
        FILTER @z=='9007199254740992' -> 1 [z 9007199254740992]
        FILTER @z=='9007199254740993' DIALECT 3 -> 1 [z [9007199254740993]]
        APPLY to_str(@z) AS y LIMIT 0 1 DIALECT 3 -> 5 [z [9007199254740993] y 9007199254740993]
        FILTER @z>'9007199254740992' -> 2 [z 9007199254740993] [z 10000000000000000001]
        FILTER @z>1e17 APPLY format('%s',@z) AS y -> 1 [z 10000000000000000001 y 10000000000000000001]
        FILTER @z>1e17 APPLY @z/1e18 AS y -> 1 [z 10000000000000000001 y 10]
        SORTBY 1 @z MAX 2 -> 5 [z 9007199254740992] [z 9007199254740993]
        SORTBY 1 @z MAX 2 DIALECT 3 -> 5 [z [9007199254740992]] [z [9007199254740993]]
        GROUPBY 0 REDUCE FIRST_VALUE 3 @z BY @z AS f -> 1 [f 9007199254740992]";
    let documents = documents();
    check(table, |steps| {
        documents.run(&format!("AGGREGATE * LOAD 3 $.id AS z {steps}"))
    });
}

#[test]
fn nulls_and_sort_fields_of_json() {
    let table = r#"
        ismissing(@s) NOCONTENT DIALECT 2 -> 2 4 5
        * SORTBY s NOCONTENT -> 5 2 1 3 4 5
        * SORTBY k LIMIT 2 1 RETURN 1 $.n -> 5 3 [$.n 100]
        * SORTBY k LIMIT 0 1 -> 5 2 [k 1 $ {..}]
        * SORTBY k LIMIT 0 1 DIALECT 3 -> 5 2 [k [1] $ [{..}]]
        * SORTBY s LIMIT 0 1 DIALECT 3 -> 5 2 [s C $ [{..}]]
        * SORTBY k LIMIT 4 1 -> 5 5 [$ {..}]"#;
    let documents = documents();
    check(table, |words| {
        let mut reply = documents.run(&format!("SEARCH {words}"));
        if let Some((start, end)) = reply.find('{').zip(reply.find('}')) {
            reply.replace_range(start + 1..end, "..");
        }
        reply
    });
}

#[test]
fn groups_and_reducers() {
    let table = "
        * GROUPBY 1 @g REDUCE COUNT 0 AS c -> 3 [g blue c 1] [g red c 2] [g Null c 1]
        * LOAD 1 @g GROUPBY 1 @g -> 4 [g Red] [g blue] [g red] [g Null]
        * LOAD * GROUPBY 1 @g -> 4 [g Red] [g blue] [g red] [g Null]
        * SORTBY 1 @g MAX 2 -> 4 [g blue] [g red]
        running FILTER exists(@g) LOAD 1 @g -> 1 [g Red]
        * FILTER @g=='red' LOAD 1 @g -> 2 [g Red] [g red]
        * FILTER @g=='red' LOAD 1 @g FILTER @g=='Red' -> 1 [g Red]
        * FILTER @g=='red' LOAD * GROUPBY 1 @g -> 2 [g Red] [g red]
        running FILTER @g=='red' LOAD 3 @g AS h -> 1 [g red h Red]
        * SORTBY 1 @g MAX 2 LOAD 1 @g -> 4 [g blue] [g Red]
        * LOAD 1 m GROUPBY 0 REDUCE MAX 1 @m AS a REDUCE MIN 1 @m AS b -> 1 [a 100 b 9]
        * GROUPBY 0 REDUCE MAX 1 @t AS a REDUCE MIN 1 @t AS b -> 1 [a -inf b inf]
        * GROUPBY 0 REDUCE SUM 1 @t AS a REDUCE QUANTILE 2 @t 0.5 AS b -> 1 [a nan b nan]
        * GROUPBY 0 REDUCE QUANTILE 3 @n 0.5 100 AS q -> 1 [q 1]
        green APPLY split('') AS l GROUPBY 1 @l REDUCE COUNT 0 AS c -> 1 [l Null c 1]";
    let shop = shop();
    check(table, |words| shop.run(&format!("AGGREGATE {words}")));
    assert_eq!(shop.run("TAGVALS g"), "blue red");
    assert_eq!(
        shop.run("SEARCH green SORTBY n"),
        "1 4 [n 7 t green u hats]"
    );
}

#[test]
fn functions_and_operators() {
    let table = r"
        substr('hello', 1, -1) -> [x ell]
        substr('hello', -3, -2) -> [x l]
        substr('hello', 3, -9) -> [x ]
        substr('hello', -9, 2) -> [x ]
        substr('hello', 3, 9) -> [x lo]
        contains('aabaabaab', 'aabaab') -> [x 2]
        contains('aaab', 'aab') -> [x 1]
        contains('é', '') -> [x 3]
        !1 == 2 -> [x 1]
        !1 && 0 -> [x 0]
        -2 ^ 2 -> [x 4]
        sqrt('a') -> [x nan]
        geodistance('a', '0,0') -> [x nan]
        strlen('a\b\'') -> [x 4]
        parsetime('1970-01-02T10:00', '%F') -> [x 86400]";
    let shop = shop();
    check(table, |expression| {
        shop.run(&format!("AGGREGATE green APPLY `{expression}` AS x"))[2..].to_owned()
    });
}

#[test]
fn explain_prints_the_tree() {
    let schema = "SCHEMA t TEXT u TEXT NOSTEM g TAG INDEXMISSING n NUMERIC p GEO \
        v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2";
    let definition = define(schema).unwrap();
    let run = |line: &str| {
        explain(&slices(&words(line)), &definition).unwrap_or_else(|error| error.to_string())
    };
    assert_eq!(
        run("`@t:running -@g:{a|b}` LIMIT 0 10"),
        "INTERSECT {\n  @t:UNION {\n    @t:running\n    @t:+run(expanded)\n    @t:run(expanded)\n  }\n  \
        NOT{\n    TAG:@g {\n      a\n      b\n    }\n  }\n}\n"
    );
    let table = r#"
        * GROUPBY 1 @g -> <WILDCARD>
        the -> <empty>
        `@u:x y` -> @u:INTERSECT { @u:x @u:y }
        `"x y"|~ab*|%cd%` -> UNION { EXACT { x y } OPTIONAL{ UNION { PREFIX{ab*} FUZZY{cd} } } }
        `(x y)=>{$slop:1}` VERBATIM -> INTERSECT { x y } => { $slop: 1; $inorder: false; }
        x=>{$weight:2} VERBATIM -> x => { $weight: 2; }
        `@n:[(0 1.5]` -> NUMERIC {0.000000 < @n <= 1.500000}
        `@n:[-inf (0]` -> NUMERIC {-inf <= @n < 0.000000}
        `@p:[1 2 3 km]` -> GEO p:{1.000000,2.000000 --> 3000.000000 m}
        x) -> ERR Syntax error at offset 1 near )"#;
    let flat = |line: &str| Vec::from_iter(run(line).split_whitespace()).join(" ");
    check(table, flat);
    assert_eq!(
        flat("`ismissing(@g)=>[KNN 2 @v $x AS d]` PARAMS 2 x #1 DIALECT 2"),
        "VECTOR { ISMISSING{g} } => \
        {K=2 nearest vectors in vector index associated with field @v, yields distance as `d`}"
    );
}
