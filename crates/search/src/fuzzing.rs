//! The fuzz target for everything that this crate reads from outside.

use std::iter;
use std::sync::Arc;

use kvorum_base::{SlotSet, UnixMillis};
use kvorum_keyspace::collection::Kind;
use kvorum_keyspace::{Keyspace, Locator, ValueRef};
use kvorum_resp::Replies;

use crate::coordinator::{Coordinator, Next};
use crate::definition::Definition;
use crate::error::Result;
use crate::explain::explain;
use crate::index::Index;
use crate::plan::Command;
use crate::shard::ShardSearch;
use crate::stored::Stored;

const SCHEMA: &str = "i SCHEMA t TEXT INDEXEMPTY g TAG INDEXMISSING n NUMERIC p GEO \
    v VECTOR HNSW 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2";
const FIELDS: [(&str, &str); 5] = [
    ("t", "running dogs"),
    ("g", "a,b"),
    ("n", "1"),
    ("p", "1,1"),
    ("v", "aaaa"),
];
const GROUPING: &str =
    "* GROUPBY 1 @g REDUCE STDDEV 1 @n REDUCE TOLIST 1 @t REDUCE FIRST_VALUE 1 @t";
const CLOCK: UnixMillis = UnixMillis(0);

/// Fuzz target: parses the input as a message between nodes, and its lines as the arguments of each search
/// command. Nothing may panic.
pub fn fuzz(data: &[u8]) {
    let words: Vec<&[u8]> = data.split(|byte| *byte == b'\n').collect();
    let definition = Arc::new(Definition::parse(&split(SCHEMA)).expect("a valid schema"));
    let _ = (
        Definition::parse(&words),
        definition.altered(&words),
        explain(&words, &definition),
        Definition::args_of_info(data),
    );

    let (mut keyspace, locator) = (<Keyspace>::new([0; 16]), &Locator::new([0; 16]));
    let at = keyspace.locate(b"key");
    keyspace.edit_collection(at, Kind::Hash, |hash| {
        FIELDS.map(|(name, value)| hash.put(name.as_bytes(), value.as_bytes()))
    });
    let Some(ValueRef::Collection(value)) = keyspace.found(at).map(|found| found.value) else {
        unreachable!("the hash was just written");
    };
    let stored = Stored {
        key: at.key(),
        slot: at.slot(),
        value,
        expiry: None,
        locator,
    };
    let mut index = Index::new(definition.clone(), 0);
    index.put(stored, CLOCK);

    let shard = |request: &[u8]| {
        let mut search =
            ShardSearch::begin(request, &index, CLOCK, &SlotSet::all(), iter::empty())?;
        search.scan(Stored {
            key: b"other",
            ..stored
        });
        while !search.step(u64::MAX, &|_| Some(stored)) {}
        search.finish()
    };
    let _ = shard(data);
    for command in Command::ALL {
        let _ = run(command, &words, &definition, &shard);
    }
    for (command, words) in [
        (Command::Search, "*"),
        (Command::Aggregate, GROUPING),
        (Command::Info, ""),
    ] {
        let _ = run(command, &split(words), &definition, &|_| Ok(data.to_vec()));
    }
}

fn run(
    command: Command,
    words: &[&[u8]],
    definition: &Arc<Definition>,
    shard: &impl Fn(&[u8]) -> Result<Vec<u8>>,
) -> Result<()> {
    let mut coordinator = Coordinator::new(command, words, definition.clone())?;
    loop {
        coordinator.add(&shard(coordinator.request())?)?;
        if let Next::Done(answer) = coordinator.end_phase()? {
            let mut reply = Vec::new();
            let mut replies = Replies::stored(&mut reply);
            answer.reply(&mut replies);
            assert!(replies.is_whole());
            return Ok(());
        }
    }
}

fn split(words: &str) -> Vec<&[u8]> {
    words.split_whitespace().map(str::as_bytes).collect()
}
