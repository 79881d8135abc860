//! Random commands on lagging indexes at several shards must give the reply of one scan.

use std::collections::BTreeSet;
use std::sync::Arc;

use kvorum_base::slot::slot_of_key;
use kvorum_base::{Prng, SlotSet, UnixMillis};
use kvorum_search::{Error, Index, ShardSearch, Synonyms};

use crate::support::{Store, coordinate, define, show};

const KEYS: u64 = 80;
const FIELDS: [(&str, &str); 6] = [
    ("t", "TEXT WEIGHT 1.5 INDEXEMPTY"),
    ("u", "TEXT NOSTEM SORTABLE"),
    ("g", "TAG INDEXMISSING"),
    ("n", "NUMERIC"),
    ("p", "GEO"),
    ("v", "VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"),
];

/// Each `<name>` stands for one of the alternatives of that name, which `;;` separates.
const GRAMMAR: &[(&str, &str)] = &[
    (
        "w",
        "run;;runs;;Running;;dog;;dogs;;the;;über;;cat;;antidisestablishmentarianism",
    ),
    ("k", "0;;1;;2;;3;;5;;9"),
    ("t", "<w>;;<w> <w>;;<w>, <w> <w> <w>;;<w> <t>;;"),
    ("u", "<t>"),
    ("g", "a;;B;;ab;;<w>"),
    ("n", "<k>;;-<k>;;<k>.<k>;;0.1;;1e17;;-1e17"),
    (
        "p",
        "1.0<k>,50.0<k>;;179.99<k>,0;;-179.99<k>,0.01;;<k>,89.9<k>",
    ),
    ("v", "<k>;;<k>.5"),
    ("bound", "<n>;;(<n>;;-inf;;+inf"),
    (
        "text",
        "<w>;;@t:<w>;;ru*;;*gs;;*un*;;%dig%;;\"<w> <w>\";;@t:\"\";;w'r?n*';;(<w> <w>)=>{$slop:<k>}",
    ),
    ("tag", "@g:{<g>};;@g:{<g>|<g>};;@g:{a*};;ismissing(@g)"),
    (
        "leaf",
        "<text>;;<text>;;<tag>;;<tag>;;@n:[<bound> <bound>];;@n!=<k>;;@p:[<p> <k><k> km];;*",
    ),
    (
        "q",
        "<leaf>;;<leaf>;;<leaf>;;<leaf>;;(<q> <q>);;(<q>|<leaf>);;(<leaf>|<q>);;-<q>;;~<q>;;(<q>)=>{$weight:<k>}",
    ),
    ("range", "@v:[VECTOR_RANGE <k> $x]=>{$YIELD_DISTANCE_AS:d}"),
    (
        "query",
        "<q>;;<q>;;<q>;;(<q>)=>[KNN <k> @v $x];;<range> <q>;;<range>|<q>",
    ),
    ("field", "t;;g;;n;;u"),
    ("scorer", "BM25STD;;TFIDF;;DISMAX;;BM25;;BM25STD.NORM"),
    (
        "option",
        "WITHSCORES;;SCORER <scorer>;;SORTBY <field> DESC;;LIMIT <k> 3;;LIMIT 0 <k>;;RETURN 1 <field>",
    ),
    (
        "statistic",
        "SUM;;AVG;;STDDEV;;MIN;;MAX;;TOLIST;;COUNT_DISTINCT;;FIRST_VALUE",
    ),
    (
        "reducer",
        "COUNT 0;;<statistic> 1 @n;;<statistic> 1 @<field>;;QUANTILE 2 @n 0.<k>;;RANDOM_SAMPLE 2 @g 2",
    ),
    (
        "step",
        "LOAD 2 @__key @<field>;;FILTER @n>0;;APPLY @n*2 AS m;;SORTBY 1 @<field> MAX <k>;;LIMIT <k> 7;;",
    ),
    (
        "group",
        ";;GROUPBY 1 @g REDUCE <reducer> AS r SORTBY 1 @r;;GROUPBY 0 REDUCE <reducer> REDUCE <reducer>",
    ),
    ("end", "PARAMS 2 x #<v> DIALECT 2"),
    ("method", "KNN 2 K <k>;;RANGE 2 RADIUS <k>"),
    ("fusion", "RRF 2 WINDOW <k>;;LINEAR 2 ALPHA 0.<k>"),
    ("search", "SEARCH `<query>` <option> <option> <end>"),
    (
        "aggregate",
        "AGGREGATE `<query>` <step> <step> <group> <end>;;AGGREGATE `<q>` ADDSCORES <step> <group>",
    ),
    (
        "hybrid",
        "HYBRID SEARCH `<q>` VSIM @v $x <method> FILTER `<q>` COMBINE <fusion> <step> <end>",
    ),
    (
        "other",
        "INFO;;KEYS;;TAGVALS g;;MGET k<k> k1<k> other1;;SPELLCHECK `rin @t:dg <w>` DISTANCE 2",
    ),
    (
        "command",
        "<search>;;<search>;;<search>;;<aggregate>;;<aggregate>;;<hybrid>;;<other>;;<other>",
    ),
];

pub(crate) fn generate(name: &str, prng: &mut Prng) -> String {
    expand(GRAMMAR, name, prng)
}

pub(crate) fn expand(grammar: &[(&str, &str)], name: &str, prng: &mut Prng) -> String {
    let (_, alternatives) = grammar.iter().find(|(other, _)| *other == name).unwrap();
    let mut parts = prng
        .pick(&Vec::from_iter(alternatives.split(";;")))
        .unwrap()
        .split('<');
    let mut text = parts.next().unwrap().to_owned();
    for (name, rest) in parts.map(|part| part.split_once('>').unwrap()) {
        text = text + &expand(grammar, name, prng) + rest;
    }
    text
}

fn document(is_json: bool, clock: UnixMillis, prng: &mut Prng) -> String {
    let mut fields = Vec::new();
    for (name, _) in FIELDS {
        let (value, other) = (generate(name, prng), generate(name, prng));
        let field = match (is_json, name) {
            _ if name != "u" && prng.chance(1, 5) => continue,
            (true, _) if prng.chance(1, 40) => format!("\"{name}\":{{}}"),
            (true, "v") => format!("\"v\":[{value}]"),
            (true, "n") => format!("\"n\":[{value},null,{other}]"),
            (true, _) if prng.chance(1, 2) => format!("\"{name}\":[\"{value}\",\"{other}\"]"),
            (true, _) => format!("\"{name}\":\"{value}\""),
            (false, _) if prng.chance(1, 30) => format!("{name}=invalid"),
            (false, "v") => format!("v=#{value}"),
            (false, "g") => format!("g={value},{other}"),
            (false, _) => format!("{name}={value}"),
        };
        let expires = !is_json && prng.chance(1, 8);
        fields.push(if expires {
            format!("{field}@{}", clock.get() + prng.below(20))
        } else {
            field
        });
    }
    if is_json {
        format!("{{{}}}", fields.join(","))
    } else {
        fields.join(";")
    }
}

pub(crate) fn key(number: u64) -> Vec<u8> {
    format!("{}{number}", if number < 4 { "other" } else { "k" }).into()
}

/// Its index also has the keys of slots that it does not serve, as during a move.
pub(crate) struct Shard {
    pub(crate) index: Index,
    pub(crate) dirty: BTreeSet<Vec<u8>>,
    pub(crate) served: SlotSet,
    pub(crate) indexed: SlotSet,
}

impl Shard {
    pub(crate) fn search(
        &mut self,
        request: &[u8],
        store: &Store,
        clock: UnixMillis,
        prng: &mut Prng,
    ) -> Result<Vec<u8>, Error> {
        let dirty = self.dirty.iter().map(Vec::as_slice);
        let mut search = ShardSearch::begin(request, &self.index, clock, &self.indexed, dirty)?;
        for stored in store
            .iter()
            .filter(|stored| self.served.contains(stored.slot))
        {
            if self.dirty.contains(stored.key) || !self.indexed.contains(stored.slot) {
                search.scan(stored);
            }
        }
        // The index changes under the running search.
        for key in self.dirty.extract_if(.., |_| prng.chance(1, 3)) {
            match store.get(&key) {
                Some(stored) => self.index.put(stored, clock),
                None => self.index.remove(&key),
            };
        }
        let lost = key(prng.below(KEYS));
        self.index.remove(&lost);
        self.dirty.insert(lost);
        store.finish(search, 1 << prng.below(20))
    }
}

pub(crate) fn place_slots(shards: &mut [Shard], keys: u64, prng: &mut Prng) {
    for shard in shards.iter_mut() {
        (shard.served, shard.indexed) = (SlotSet::none(), SlotSet::none());
    }
    for slot in BTreeSet::from_iter((0..keys).map(|number| slot_of_key(&key(number)))) {
        let shard = &mut shards[prng.index(shards.len())];
        shard.served.insert(slot);
        if prng.chance(9, 10) {
            shard.indexed.insert(slot);
        }
    }
}

fn run(seed: u64, is_json: bool) {
    let prng = &mut Prng::new(seed);
    let (kind, root) = if is_json {
        ("JSON", "$.")
    } else {
        ("HASH", "")
    };
    let fields = FIELDS
        .map(|(name, options)| format!("{root}{name} AS {name} {options}"))
        .join(" ");
    let definition = define(&format!("ON {kind} PREFIX 1 k SCHEMA {fields}")).unwrap();
    let synonyms = Synonyms::default().with_words(b"pet", &[b"dog", b"cat"]);
    let definition = Arc::new(Arc::unwrap_or_clone(definition).with_synonyms(synonyms.unwrap()));
    let shard = |_| Shard {
        index: Index::new(definition.clone(), seed),
        dirty: BTreeSet::new(),
        served: SlotSet::none(),
        indexed: SlotSet::none(),
    };
    let (mut store, mut shards) = (Store::new(), Vec::from_iter((0..=seed % 3).map(shard)));
    for clock in (1..100).map(UnixMillis) {
        for _ in 0..if clock.get() == 1 { KEYS } else { 3 } {
            let key = key(prng.below(KEYS));
            let expiry = prng
                .chance(1, 5)
                .then(|| UnixMillis(clock.get() + prng.below(20)));
            match prng.below(12) {
                0 => store.remove(&key),
                draw => store.set(&key, &document(is_json != (draw == 1), clock, prng), expiry),
            }
            shards
                .iter_mut()
                .for_each(|shard| _ = shard.dirty.insert(key.clone()));
        }
        let line = generate("command", prng);
        let answer = coordinate(&definition, &line, |request| {
            place_slots(&mut shards, KEYS, prng);
            shards
                .iter_mut()
                .map(|shard| shard.search(request, &store, clock, prng))
                .collect()
        });
        assert!(answer.is_ok(), "{line}: {answer:?}");
        assert_eq!(
            show(answer),
            store.scan(&definition, &line, clock),
            "seed {seed}: {line}"
        );
    }
    shards.iter().for_each(|shard| shard.index.check());
}

#[test]
fn indexes_of_hashes_agree_with_the_scan() {
    (0..6).for_each(|seed| run(seed, false));
}

#[test]
fn indexes_of_json_agree_with_the_scan() {
    (100..103).for_each(|seed| run(seed, true));
}
