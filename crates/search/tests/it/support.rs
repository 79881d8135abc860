//! Keys, and the loops that drive a search as a front end and a shard do.

use std::collections::BTreeMap;
use std::iter;
use std::sync::Arc;

use kvorum_base::{SlotSet, UnixMillis};
use kvorum_keyspace::collection::Kind;
use kvorum_keyspace::{Keyspace, Locator, ValueRef};
use kvorum_resp::answer::{Element, Elements};
use kvorum_resp::{OutBuf, Replies, Version};
use kvorum_search::{
    Answer, Command, Coordinator, Definition, Error, Index, Next, ShardSearch, Stored,
};

const SECRET: [u8; 16] = *b"0123456789abcdef";
pub(crate) const START: UnixMillis = UnixMillis(0);

/// A keyspace whose own clock stands still, so that expired keys and fields stay in it.
pub(crate) struct Store {
    keyspace: Keyspace,
    locator: Locator,
    expiries: BTreeMap<Vec<u8>, Option<UnixMillis>>,
}

impl Store {
    pub(crate) fn new() -> Self {
        Self {
            keyspace: Keyspace::new(SECRET),
            locator: Locator::new(SECRET),
            expiries: BTreeMap::new(),
        }
    }

    /// Replaces a key by JSON, or by a hash like `name=value;name=value@expiry`.
    pub(crate) fn set(&mut self, key: &[u8], text: &str, expiry: Option<UnixMillis>) {
        self.remove(key);
        self.expiries.insert(key.to_vec(), expiry);
        let at = self.keyspace.locate(key);
        if text.starts_with('{') {
            let plan = kvorum_json::Plan::of_document(kvorum_json::parse(text.as_bytes()).unwrap())
                .unwrap();
            return self
                .keyspace
                .edit_collection(at, Kind::Json, |edit| plan.apply(edit));
        }
        self.keyspace.edit_collection(at, Kind::Hash, |hash| {
            for (name, value) in text.split(';').map(|field| field.split_once('=').unwrap()) {
                let (value, expiry) = value.split_once('@').unwrap_or((value, ""));
                hash.put(name.as_bytes(), &bytes(value));
                if let Ok(expiry) = expiry.parse() {
                    hash.set_expiry(name.as_bytes(), Some(UnixMillis(expiry)));
                }
            }
        });
    }

    pub(crate) fn remove(&mut self, key: &[u8]) {
        if self.expiries.remove(key).is_some() {
            let at = self.keyspace.locate(key);
            self.keyspace.remove(at);
        }
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<Stored<'_>> {
        let (key, &expiry) = self.expiries.get_key_value(key)?;
        let at = self.keyspace.locate(key);
        let ValueRef::Collection(value) = self.keyspace.found(at)?.value else {
            return None;
        };
        Some(Stored {
            key,
            slot: at.slot(),
            value,
            expiry,
            locator: &self.locator,
        })
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Stored<'_>> {
        self.expiries.keys().filter_map(|key| self.get(key))
    }

    pub(crate) fn finish(&self, mut search: ShardSearch, units: u64) -> Result<Vec<u8>, Error> {
        while !search.step(units, &|key| self.get(key)) {}
        search.finish()
    }

    /// The oracle: the answer without an index, from one shard.
    pub(crate) fn scan(
        &self,
        definition: &Arc<Definition>,
        line: &str,
        clock: UnixMillis,
    ) -> String {
        let empty = Index::new(definition.clone(), 0);
        show(coordinate(definition, line, |request| {
            let mut search =
                ShardSearch::begin(request, &empty, clock, &SlotSet::none(), iter::empty())?;
            self.iter().for_each(|stored| _ = search.scan(stored));
            Ok(vec![self.finish(search, u64::MAX)?])
        }))
    }
}

/// One shard whose index is up to date.
pub(crate) struct Indexed {
    pub(crate) store: Store,
    pub(crate) index: Index,
}

impl Indexed {
    /// The documents get the keys 1, 2, and so on.
    pub(crate) fn new(schema: &str, documents: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let mut indexed = Self {
            store: Store::new(),
            index: Index::new(define(schema).unwrap(), 1),
        };
        for (text, key) in documents.into_iter().zip(1..) {
            indexed.set(key, text.as_ref());
        }
        indexed
    }

    pub(crate) fn set(&mut self, key: u64, text: &str) {
        let key = key.to_string().into_bytes();
        self.store.set(&key, text, None);
        self.index.put(self.store.get(&key).unwrap(), START);
    }

    pub(crate) fn begin(&self, request: &[u8]) -> Result<ShardSearch, Error> {
        ShardSearch::begin(request, &self.index, START, &SlotSet::all(), iter::empty())
    }

    pub(crate) fn answer(&self, line: &str) -> Result<Answer, Error> {
        coordinate(self.index.definition(), line, |request| {
            Ok(vec![self.store.finish(self.begin(request)?, 1000)?])
        })
    }

    /// The reply, which must be that of the scan too.
    pub(crate) fn run(&self, line: &str) -> String {
        let reply = show(self.answer(line));
        assert_eq!(
            reply,
            self.store.scan(self.index.definition(), line, START),
            "{line}"
        );
        reply
    }
}

/// `#1,2` stands for a vector of FLOAT32.
fn bytes(word: &str) -> Vec<u8> {
    match word.strip_prefix('#') {
        Some(numbers) => numbers
            .split(',')
            .flat_map(|number| number.parse::<f32>().unwrap().to_le_bytes())
            .collect(),
        None => word.into(),
    }
}

/// Splits at spaces, except between backticks.
pub(crate) fn words(line: &str) -> Vec<Vec<u8>> {
    let parts = line
        .split('`')
        .enumerate()
        .flat_map(|(at, part)| match at % 2 {
            0 => part.split_whitespace().collect(),
            _ => vec![part],
        });
    parts.map(bytes).collect()
}

pub(crate) fn slices(words: &[Vec<u8>]) -> Vec<&[u8]> {
    words.iter().map(Vec::as_slice).collect()
}

pub(crate) fn define(schema: &str) -> Result<Arc<Definition>, Error> {
    Definition::parse(&slices(&words(&format!("index {schema}")))).map(Arc::new)
}

/// Runs a line like `SEARCH * LIMIT 0 1`.
pub(crate) fn coordinate(
    definition: &Arc<Definition>,
    line: &str,
    mut shards: impl FnMut(&[u8]) -> Result<Vec<Vec<u8>>, Error>,
) -> Result<Answer, Error> {
    let words = words(line);
    let command = match &words[0][..] {
        b"SEARCH" => Command::Search,
        b"AGGREGATE" => Command::Aggregate,
        b"HYBRID" => Command::Hybrid,
        b"TAGVALS" => Command::TagValues,
        b"MGET" => Command::GetMany,
        b"SPELLCHECK" => Command::Spellcheck,
        b"INFO" => Command::Info,
        _ => Command::Keys,
    };
    let mut coordinator = Coordinator::new(command, &slices(&words[1..]), definition.clone())?;
    loop {
        for partial in shards(coordinator.request())? {
            coordinator.add(&partial)?;
        }
        if let Next::Done(answer) = coordinator.end_phase()? {
            return Ok(answer);
        }
    }
}

pub(crate) fn encode(version: Version, write: impl FnOnce(&mut Replies<'_>)) -> Vec<u8> {
    let mut out = OutBuf::new();
    let mut replies = Replies::client(&mut out, version);
    write(&mut replies);
    assert!(replies.is_whole());
    out.to_vec()
}

/// A reply as text, with brackets around inner lists.
pub(crate) fn render(reply: &[u8]) -> String {
    fn element(elements: &mut Elements<'_>) -> String {
        match elements.element().unwrap() {
            Element::Text(text) => String::from_utf8_lossy(text).into(),
            Element::Integer(integer) => integer.to_string(),
            Element::Array(len) => format!(
                "[{}]",
                Vec::from_iter((0..len).map(|_| element(elements))).join(" ")
            ),
            other => format!("{other:?}"),
        }
    }
    let text = element(&mut Elements::new(reply));
    text[1..text.len() - 1].to_owned()
}

/// The reply in RESP2 or the error. The sizes in FT.INFO are left out, since a scan has none.
pub(crate) fn show(answer: Result<Answer, Error>) -> String {
    let mut text = match answer {
        Ok(answer) => render(&encode(Version::Resp2, |replies| answer.reply(replies))),
        Err(error) => return error.text().to_owned(),
    };
    for (first, behind) in [("num_terms", "hash_indexing"), ("unlinked", "Index Errors")] {
        if let Some((start, end)) = text.find(first).zip(text.find(behind)) {
            text.drain(start..end);
        }
    }
    text
}
