//! Ranking, phrases, sorting and grouping from the index's blocks and columns: the answer is that of a scan,
//! and the work is far less.

use std::collections::BTreeSet;

use kvorum_base::{Prng, SlotSet, UnixMillis};
use kvorum_search::Index;

use crate::equivalence::{Shard, expand, key, place_slots};
use crate::support::{Indexed, START, Store, coordinate, define, show};

const KEYS: u64 = 500;
/// Keys that come and go before the others, and spread their ids over several windows.
const SPACERS_PER_KEY: u64 = 20;
const SCHEMAS: [&str; 2] = [
    "SCHEMA t TEXT u TEXT NOSTEM WEIGHT 3 SORTABLE g TAG SORTABLE n NUMERIC SORTABLE m NUMERIC",
    "SCORE 0.7 SCHEMA t TEXT WEIGHT 0.1 u TEXT NOSTEM WEIGHT 0 SORTABLE UNF \
        g TAG SORTABLE CASESENSITIVE n NUMERIC SORTABLE m NUMERIC",
];
const GRAMMAR: &[(&str, &str)] = &[
    ("w", "run;;run;;dog;;dog;;dogs;;runs;;cat;;<rare>"),
    ("rare", "running;;über;;the;;w<k>;;w<k><k>"),
    ("k", "0;;1;;2;;3;;5;;9"),
    ("t", "<w>;;<w> <w>;;<w> <t>;;<w> <w> <t>"),
    ("u", "<w>;;Dog <w>;;cat w<k> <w>"),
    ("g", "a;;A;;b;;b,a;;10;;9;;the same start <k><k><k>"),
    ("n", "<k>;;-<k>;;<k><k>.<k>;;1e17"),
    ("m", "<n>"),
    (
        "word",
        "<w>;;<w>;;<w>;;<rare>;;@t:<w>;;@u:<w>;;ru*;;w*;;*gs;;%dig%;;%%w1%%",
    ),
    (
        "near",
        "\"<w> <w>\";;\"<w> <w> <w>\";;(<word> <q>)=>{$slop:<k>};;(<word> <word> <w>)=>{$slop:<k>; $inorder:true}",
    ),
    ("leaf", "<word>;;<word>;;<word>;;<near>;;@g:{a};;@n:[0 <k>]"),
    (
        "q",
        "<leaf>;;<leaf>;;(<q> <leaf>);;(<q>|<leaf>);;(<word>|<word>|<word>);;(<word> -<leaf>);;(<word>|-<leaf>);;\
            (<leaf> ~<leaf>);;(<q>)=>{$weight:<k>.<k>}",
    ),
    (
        "scorer",
        "BM25STD;;BM25STD;;BM25STD.TANH;;BM25;;TFIDF;;TFIDF.DOCNORM;;DISMAX;;DOCSCORE",
    ),
    ("any", "*;;*;;<q>"),
    ("field", "u;;g;;n;;m"),
    ("order", "ASC;;DESC"),
    ("limit", "LIMIT 0 1;;LIMIT 0 3;;LIMIT <k> 10"),
    (
        "ranked",
        "SEARCH `<q>` NOCONTENT WITHSCORES SCORER <scorer> <limit>",
    ),
    (
        "reducer",
        "COUNT 0;;SUM 1 @n;;STDDEV 1 @m;;MAX 1 @<field>;;TOLIST 1 @<field>;;RANDOM_SAMPLE 2 @n 2",
    ),
    ("by", "0;;1 @<field>;;2 @g @<field>"),
    (
        "command",
        "<ranked>;;<ranked>;;<ranked>;;<ranked>;;<ranked>;;<ranked>;;\
            SEARCH `<any>` NOCONTENT WITHSCORES SORTBY <field> <order> <limit>;;\
            AGGREGATE `<any>` LOAD 1 @__key SORTBY 4 @<field> <order> @n ASC <limit>;;\
            AGGREGATE `<q>` ADDSCORES LOAD 1 @__key SORTBY 2 @__score <order> <limit>;;\
            AGGREGATE `<any>` GROUPBY <by> REDUCE <reducer> AS r REDUCE <reducer> AS s",
    ),
];

fn document(clock: UnixMillis, prng: &mut Prng) -> String {
    let mut fields = vec![format!("t={}", expand(GRAMMAR, "t", prng))];
    for name in ["u", "g", "n", "m"] {
        let field = format!("{name}={}", expand(GRAMMAR, name, prng));
        match prng.below(40) {
            0 => fields.push(format!("{field}@{}", clock.get() + prng.below(20))),
            1..8 => {}
            _ => fields.push(field),
        }
    }
    fields.join(";")
}

fn fill(store: &mut Store, index: &mut Index, prng: &mut Prng) {
    let spacers = |number| (0..SPACERS_PER_KEY).map(move |at| format!("spacer{number}.{at}"));
    for number in 0..KEYS {
        store.set(&key(number), &document(START, prng), None);
        let stored = store.get(&key(number)).unwrap();
        index.put(stored, START);
        store.set(b"spacer", "other=1", None);
        for spacer in spacers(number) {
            let (key, stored) = (spacer.as_bytes(), store.get(b"spacer").unwrap());
            index.put(kvorum_search::Stored { key, ..stored }, START);
        }
    }
    store.remove(b"spacer");
    for spacer in (0..KEYS).flat_map(spacers) {
        index.remove(spacer.as_bytes());
    }
}

fn run(seed: u64, steps: u64) {
    let (prng, mut store) = (&mut Prng::new(seed), Store::new());
    let definition = define(SCHEMAS[seed as usize % 2]).unwrap();
    let mut index = Index::new(definition.clone(), seed);
    fill(&mut store, &mut index, prng);
    let shards = &mut [Shard {
        index,
        dirty: BTreeSet::new(),
        served: SlotSet::all(),
        indexed: SlotSet::all(),
    }];
    for clock in (1..=steps).map(UnixMillis) {
        // Deletions prevail for a while, so that blocks merge.
        let deletions = if clock.get() % 100 < 70 { 1 } else { 6 };
        for _ in 0..8 {
            let key = key(prng.below(KEYS));
            let expiry = UnixMillis(clock.get() + prng.below(20));
            let expiry = prng.chance(1, 10).then_some(expiry);
            match prng.chance(deletions, 8) {
                true => store.remove(&key),
                false => store.set(&key, &document(clock, prng), expiry),
            }
            shards[0].dirty.insert(key);
        }
        let line = expand(GRAMMAR, "command", prng) + " DIALECT 2";
        let answer = coordinate(&definition, &line, |request| {
            place_slots(shards, KEYS, prng);
            Ok(vec![shards[0].search(request, &store, clock, prng)?])
        });
        assert!(answer.is_ok(), "{line}: {answer:?}");
        let expected = store.scan(&definition, &line, clock);
        assert_eq!(show(answer), expected, "seed {seed}: {line}");
    }
    shards[0].index.check();
}

#[test]
fn long_lists_under_churn_agree_with_the_scan() {
    (0..2).for_each(|seed| run(seed, 100));
}

#[test]
#[ignore = "takes over a minute"]
fn soak_long_lists_under_churn() {
    (2..8).for_each(|seed| run(seed, 300));
}

#[test]
fn tags_score_only_on_request() {
    let indexed = Indexed::new(
        "SCHEMA t TEXT g TAG",
        ["t=shoe;g=red", "t=shoe;g=green", "t=shoe;g=blue"],
    );
    for (query, reply) in [
        ("~@g:{blue}", "3 3 1 1 0 2 0"),
        ("~@g:{bl*} ~(@g:{green})=>{$weight:2}", "3 2 2 3 1 1 0"),
        ("@g:{red} | (@g:{blue})=>{$weight:0.5}", "2 3 0.5 1 0"),
        ("@g:{red|blue}", "2 1 0 3 0"),
        ("@g:{blue} *", "1 3 1"),
        ("* @g:{blue}", "1 3 1"),
    ] {
        let line = format!("SEARCH `{query}` NOCONTENT WITHSCORES DIALECT 2");
        assert_eq!(indexed.run(&line), reply, "{query}");
    }
    for query in ["~@g:{blue}", "shoe ~@g:{blue}"] {
        assert_eq!(
            indexed.run(&format!("SEARCH `{query}` NOCONTENT")),
            "3 3 1 2"
        );
    }
    let line = "SEARCH ~@g:{blue} NOCONTENT SCORER DOCSCORE";
    assert_eq!(indexed.run(line), "3 1 2 3");
}

#[test]
fn the_best_of_many_matches_cost_little_and_come_in_short_slices() {
    const DOCUMENTS: u64 = 6000;
    let prng = &mut Prng::new(1);
    let documents = (0..DOCUMENTS).map(|n| {
        let (dogs, fillers) = (1 + prng.index(4), prng.index(30));
        let text = format!("{}cat {}w{n}", "dog ".repeat(dogs), "x ".repeat(fillers));
        format!("t={text};g=c{};n={n}", n % 7)
    });
    let schema = "SCHEMA t TEXT NOSTEM g TAG SORTABLE n NUMERIC SORTABLE";
    let indexed = Indexed::new(schema, documents);
    // Reading a record takes 200 units, and reading its words more.
    for (line, units_per_document) in [
        ("SEARCH dog", 40),
        ("SEARCH dog|cat|x|w7", 80),
        ("SEARCH `\"dog cat\"`", 180),
        ("SEARCH `dog w77`", 3),
        ("SEARCH %wx777%", 15),
        ("SEARCH * SORTBY n DESC", 20),
        ("AGGREGATE * GROUPBY 1 @g REDUCE AVG 1 @n", 100),
    ] {
        let (mut units, mut slice_max) = (0, 0);
        let answer = coordinate(indexed.index.definition(), line, |request| {
            let (mut search, mut has_ended) = (indexed.begin(request)?, false);
            while !has_ended {
                let before = search.spent_units();
                has_ended = search.step(1000, &|key| indexed.store.get(key));
                slice_max = slice_max.max(search.spent_units() - before);
            }
            units += search.spent_units();
            Ok(vec![search.finish()?])
        });
        let expected = indexed.store.scan(indexed.index.definition(), line, START);
        assert_eq!(show(answer), expected);
        assert!(units < DOCUMENTS * units_per_document, "{line}: {units}");
        assert!(slice_max < 200_000, "{line}: {slice_max}");
    }
}
