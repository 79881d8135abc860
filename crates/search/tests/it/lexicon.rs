//! Synonyms, spelling, FT.MGET and BM25STD.NORM. The expected replies follow RediSearch 8.8.

use kvorum_resp::Version;
use kvorum_search::{Synonyms, edit_dictionary};

use crate::commands::check;
use crate::support::{Indexed, encode};

fn names() -> Indexed {
    Indexed::new(
        "SCHEMA name TEXT body TEXT n NUMERIC",
        [
            "name=name1;body=body1",
            "name=name2;body=body2;__score=0.5",
            "name=name2;body=name2;e=",
            "name=name3;n=wrong",
        ],
    )
}

#[test]
fn spelling_suggests_near_words_by_their_share_of_documents() {
    let table = "
        name -> [TERM name [[0.6666666666666666 name2] [0.3333333333333333 name1]]]
        @body:name -> [TERM name [[0.6666666666666666 name2]]]
        `@body:name1 the nam* unheard` -> [TERM unheard []]
        `bod bodyy` -> [TERM bod []] [TERM bodyy [[0.3333333333333333 body1] [0.3333333333333333 body2]]]
        b DISTANCE 4 -> [TERM b [[0.3333333333333333 body1] [0.3333333333333333 body2]]]
        $w PARAMS 2 w Xame1 DIALECT 2 -> [TERM xame1 [[0.3333333333333333 name1]]]
        name DISTANCE 5 -> ERR Bad arguments for DISTANCE
        name TERMS INCLUDE -> ERR Bad arguments for TERMS";
    let names = names();
    check(table, |line| names.run(&format!("SPELLCHECK {line}")));
    let answer = names.answer("SPELLCHECK xame1").unwrap();
    assert_eq!(
        String::from_utf8(encode(Version::Resp3, |replies| answer.reply(replies))).unwrap(),
        "%1\r\n+results\r\n%1\r\n$5\r\nxame1\r\n*1\r\n%1\r\n$5\r\nname1\r\n,0.3333333333333333\r\n"
    );
}

#[test]
fn mget_returns_only_documents_in_the_order_of_the_keys() {
    assert_eq!(
        names().run("MGET 3 9 2 4 2"),
        "[e Null body name2 name name2] Null [body body2 name name2] Null [body body2 name name2]"
    );
}

#[test]
fn a_word_matches_the_members_of_its_own_groups() {
    let mut indexed = Indexed::new(
        "SCHEMA t TEXT",
        ["t=boy", "t=child", "t=kid", "t=a tall boy"],
    );
    let synonyms = Synonyms::default().with_words(b"1", &[b"Boy", b"child"]);
    let synonyms = synonyms.unwrap().with_words(b"2", &[b"child", b"kid"]);
    indexed.index.set_synonyms(synonyms.unwrap());
    let table = r#"
        boy -> 3 1 2 4
        child -> 4 1 2 3 4
        -kid -> 2 1 4
        `tall child` SLOP 0 INORDER -> 1 4
        child VERBATIM -> 1 2
        `"tall child"` -> 0
        chil* -> 1 2"#;
    check(table, |line| {
        indexed.run(&format!("SEARCH {line} NOCONTENT SCORER DOCSCORE"))
    });
    assert_eq!(
        indexed.run("SEARCH tall|kid LIMIT 0 3 SORTBY t HIGHLIGHT"),
        "3 4 [t a <b>tall</b> boy] 2 [t <b>child</b>] 3 [t <b>kid</b>]"
    );
}

#[test]
fn word_lists_have_limits() {
    let word = vec![b'a'; 600 * 1024];
    let refusals = [
        Synonyms::default().with_words(b"1", &[&word]).unwrap_err(),
        edit_dictionary(b"", &[&word], true).unwrap_err(),
    ];
    assert!(
        refusals
            .iter()
            .all(|error| error.text().contains("limit exceeded"))
    );
}

#[test]
fn normalized_scores_are_shares_of_the_best_of_all_matches() {
    let texts = (0..700).map(|n| {
        format!(
            "t={} {};n={n};v=#{n}",
            "red ".repeat(1 + n % 7),
            "x ".repeat(n % 11)
        )
    });
    let indexed = Indexed::new(
        "SCHEMA t TEXT n NUMERIC v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2",
        texts,
    );
    let scores = |line: &str, scorer: &str| {
        let reply = indexed.run(&format!(
            "SEARCH {line} WITHSCORES RETURN 1 none SCORER {scorer}"
        ));
        let scores = reply.split(' ').skip(2).step_by(3);
        Vec::from_iter(scores.map(|score| score.parse::<f64>().unwrap()))
    };
    let nearest = "`red=>[KNN 3 @v $v]` PARAMS 2 v #0 DIALECT 2";
    for (query, page) in [
        ("red", ""),
        ("red", "LIMIT 600 5"),
        ("red", "SORTBY n"),
        (nearest, ""),
    ] {
        let (best, line) = (scores(query, "BM25STD")[0], format!("{query} {page}"));
        let shares = Vec::from_iter(scores(&line, "BM25STD").iter().map(|score| score / best));
        assert_eq!(scores(&line, "BM25STD.NORM"), shares, "{line}");
    }
    let table = "
        AGGREGATE red ADDSCORES SCORER BM25STD.NORM GROUPBY 0 REDUCE MAX 1 @__score AS m -> 1 [m 1]
        SEARCH @n:[5,5] WITHSCORES NOCONTENT SCORER BM25STD.NORM -> 1 6 0
        SEARCH absent SCORER BM25STD.NORM -> 0";
    check(table, |line| indexed.run(line));
}
