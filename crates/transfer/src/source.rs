//! The server that is copied: its keys by SCAN, their values in groups, large ones in parts.

use std::collections::VecDeque;
use std::str::FromStr;

use kvorum_client::{Link, Login, Places};
use kvorum_resp::answer::{Element, Elements};
use kvorum_resp::request::put_words;
use kvorum_tls::Tls;

use crate::error::{Error, Result};
use crate::fields;
use crate::kind::{Kind, words_of};
use crate::libraries::{self, Libraries};
use crate::report::Report;
use crate::target::{longest_word, said};
use crate::units::now_ms;

/// Keys that are asked for at once.
pub(crate) const KEYS_AT_ONCE: usize = 1000;
/// Values that are read together have about so much at the source: more would fill the memory here.
pub(crate) const GROUP_BYTES: u64 = 2 << 20;
/// A collection that has more at the source is copied in parts of about this size, since all replicas take
/// each part in one step.
pub(crate) const PART_BYTES: u64 = 256 << 10;
/// Elements of a part.
pub(crate) const PART_ELEMENTS_MAX: u64 = 4096;
/// Words of a value that is written in one step: small ones take a server little memory, and as much time.
pub(crate) const WORDS_MAX: usize = 32 * 1024;

/// What is left out, as the report says it behind a count.
const UNLISTED: &str = "servers refuse FUNCTION LIST, so their libraries are not copied";

/// A key that does not end, as PEXPIRETIME says it.
pub(crate) const NO_END: i64 = -1;
/// A key that is not there.
pub(crate) const NO_KEY: i64 = -2;

/// Where a source is: `redis://[[USER:]PASSWORD@]HOST[:PORT][/DATABASE]`, or `rediss://` for TLS.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Address {
    server: String,
    login: Login,
    database: u32,
    /// Whether the URL asks for TLS.
    pub is_encrypted: bool,
}

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        const FORM: &str = "give it as redis://[[USER:]PASSWORD@]HOST[:PORT][/DATABASE]";
        let (rest, is_encrypted) = match text.split_once("://") {
            Some(("redis" | "valkey", rest)) => (rest, false),
            Some(("rediss" | "valkeys", rest)) => (rest, true),
            _ => return Err(FORM.into()),
        };
        let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (server, database) = rest.split_once('/').unwrap_or((rest, ""));
        let has_port = server
            .rsplit_once(':')
            .is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        let database = if database.is_empty() { "0" } else { database };
        if server.is_empty() || server.starts_with(':') {
            return Err(FORM.into());
        }
        let login = login
            .split_once(':')
            .map_or(vec![login], |(user, password)| vec![user, password]);
        let login = login.into_iter().filter(|word| !word.is_empty());
        Ok(Self {
            server: if has_port {
                server.to_owned()
            } else {
                format!("{server}:6379")
            },
            login: login_of(login.map(unescaped).collect::<Option<_>>().ok_or(FORM)?),
            database: database.parse().map_err(|_| FORM)?,
            is_encrypted,
        })
    }
}

/// The login by the arguments of AUTH.
fn login_of(mut words: Vec<String>) -> Login {
    let password = words.pop();
    Login::new(words.pop(), password)
}

/// Text in which `%` and two digits stand for a byte.
fn unescaped(text: &str) -> Option<String> {
    let mut parts = text.split('%');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend_from_slice(rest.as_bytes());
    }
    String::from_utf8(bytes).ok()
}

/// A key, and what is known of it before its value is read.
#[derive(Clone, Debug)]
pub(crate) struct Head {
    pub(crate) key: Vec<u8>,
    pub(crate) kind: Kind,
    /// What it takes at the source, about.
    bytes: u64,
    /// It is copied in parts.
    is_large: bool,
}

/// A key with its whole value.
#[derive(Clone, Debug)]
pub(crate) struct Record {
    pub(crate) key: Vec<u8>,
    pub(crate) kind: Kind,
    /// When it ends, in ms since 1970, or [`NO_END`].
    pub(crate) end: i64,
    /// When the fields of a hash end: see [`fields`].
    pub(crate) field_ends: Vec<i64>,
    /// The reply that has the value.
    reply: Vec<u8>,
}

impl Record {
    pub(crate) fn new(key: &[u8], kind: Kind, end: i64, words: &[Vec<u8>]) -> Self {
        let mut reply = Vec::new();
        put_words(
            &mut reply,
            &words.iter().map(Vec::as_slice).collect::<Vec<_>>(),
        );
        Self {
            key: key.to_vec(),
            kind,
            end,
            field_ends: Vec::new(),
            reply,
        }
    }

    pub(crate) fn words(&self) -> Vec<&[u8]> {
        words_of(&self.reply).unwrap_or_default()
    }

    pub(crate) fn bytes(&self) -> u64 {
        (self.key.len() + self.reply.len()) as u64
    }
}

/// How far a large collection is read.
#[derive(Debug)]
pub(crate) struct Walk {
    /// `None` at the end.
    cursor: Option<Vec<u8>>,
    /// Elements before the next part, of a list.
    index: usize,
    /// Elements of a part, about.
    count: usize,
    /// It has ended early: another type of value is there now.
    pub(crate) is_broken: bool,
}

/// A connection to one server.
pub(crate) struct Source {
    server: String,
    link: Link,
    database: u32,
    /// It tells when a key ends (Redis 7); others tell what is left.
    tells_ends: bool,
    /// Its fields can have deadlines.
    has_field_ends: bool,
}

impl Source {
    /// The server at this address, or all primaries if it is one of a cluster.
    pub(crate) async fn all(address: &Address, tls: &Tls) -> Result<Vec<Self>> {
        let mut first = Self::connect(&address.server, address, tls).await?;
        let info = first.ask(&[b"INFO", b"cluster"]).await?;
        if !String::from_utf8_lossy(&info).contains("cluster_enabled:1") {
            return Ok(vec![first]);
        }
        let mut places = Places::new(&[]);
        places
            .learn(&first.ask(&[b"CLUSTER", b"SLOTS"]).await?)
            .map_err(Error::Source)?;
        let host = address.server.rsplit_once(':').map_or("", |(host, _)| host);
        let mut sources = Vec::new();
        for server in places.shares().into_keys() {
            // A node that was never met does not know its own host.
            let unknown = if server.starts_with(':') { host } else { "" };
            sources.push(Self::connect(&format!("{unknown}{server}"), address, tls).await?);
        }
        Ok(sources)
    }

    async fn connect(server: &str, address: &Address, tls: &Tls) -> Result<Self> {
        let mut source = Self {
            server: server.to_owned(),
            link: Link::connect_with(tls, server, &address.login)
                .await
                .map_err(Error::Source)?,
            database: address.database,
            tells_ends: false,
            has_field_ends: false,
        };
        if address.database != 0 {
            let database = address.database.to_string();
            source.ask(&[b"SELECT", database.as_bytes()]).await?;
        }
        let mut request = Vec::new();
        put_words(&mut request, &[b"PEXPIRETIME", b"kvorum"]);
        fields::put_ask(b"kvorum", &[b"field", b""], &mut request);
        let replies = source.exchange(&request, 2).await?;
        // Of a cluster perhaps another node has this key: that one says so, and knows the command.
        source.tells_ends = replies[0].starts_with(b":") || replies[0].starts_with(b"-MOVED");
        source.has_field_ends = !replies[1].starts_with(b"-ERR");
        Ok(source)
    }

    async fn exchange(&mut self, requests: &[u8], count: usize) -> Result<Vec<Vec<u8>>> {
        let replies = self.link.exchange(requests, count).await;
        replies.map_err(Error::Source)
    }

    /// Asks one thing that is not refused.
    pub(crate) async fn ask(&mut self, words: &[&[u8]]) -> Result<Vec<u8>> {
        let mut request = Vec::new();
        put_words(&mut request, words);
        let reply = self.exchange(&request, 1).await?.pop().unwrap_or_default();
        match reply.strip_prefix(b"-") {
            None => Ok(reply),
            Some(error) => Err(self.refusal(words[0], error)),
        }
    }

    /// A reply about one key, which may have another type by now. Other errors are about all keys.
    fn answer(&self, command: &[u8], reply: Option<Vec<u8>>) -> Result<Vec<u8>> {
        let reply = reply.unwrap_or_default();
        match reply.strip_prefix(b"-") {
            Some(error) if !error.starts_with(b"WRONGTYPE") => Err(self.refusal(command, error)),
            _ => Ok(reply),
        }
    }

    fn refusal(&self, command: &[u8], error: &[u8]) -> Error {
        Error::SourceRefuses {
            server: self.server.clone(),
            command: said(command),
            reply: said(error),
        }
    }

    /// How many keys there are.
    pub(crate) async fn keys(&mut self) -> Result<u64> {
        let reply = self.ask(&[b"DBSIZE"]).await?;
        Ok(Elements::new(&reply)
            .integer()
            .map_or(0, |keys| keys.max(0) as u64))
    }

    /// What no read tells.
    pub(crate) async fn facts(&mut self) -> Result<Facts> {
        let info = self.ask(&[b"INFO", b"keyspace"]).await?;
        Ok(Facts::of(&String::from_utf8_lossy(&info), self.database))
    }

    /// Adds its libraries of functions. A user that may only read keys is not told them.
    pub(crate) async fn add_libraries(
        &mut self,
        found: &mut Libraries,
        report: &mut Report,
    ) -> Result<()> {
        let mut request = Vec::new();
        put_words(&mut request, &libraries::LIST);
        let reply = self.exchange(&request, 1).await?.pop().unwrap_or_default();
        if let Err(error) = found.add_listed(&reply) {
            report.leave_out(UNLISTED, format!("{}: {error}", self.server));
        }
        Ok(())
    }

    /// Some keys from this cursor on, and the next cursor, which is `None` at the end. A key may come twice.
    pub(crate) async fn scan(
        &mut self,
        cursor: &[u8],
        pattern: Option<&str>,
    ) -> Result<(Option<Vec<u8>>, Vec<Vec<u8>>)> {
        let count = KEYS_AT_ONCE.to_string();
        let mut words: Vec<&[u8]> = vec![b"SCAN", cursor, b"COUNT", count.as_bytes()];
        if let Some(pattern) = pattern {
            words.extend([&b"MATCH"[..], pattern.as_bytes()]);
        }
        let reply = self.ask(&words).await?;
        let (next, keys) = walked(&reply).ok_or_else(|| self.refusal(b"SCAN", &reply))?;
        let keys = words_of(keys).unwrap_or_default();
        Ok((next, keys.into_iter().map(<[u8]>::to_vec).collect()))
    }

    /// What these keys are: the type, by the server's name, and the size.
    async fn look(&mut self, keys: &[Vec<u8>]) -> Result<Vec<(String, u64)>> {
        let mut requests = Vec::new();
        for key in keys {
            put_words(&mut requests, &[b"TYPE", key]);
            put_words(&mut requests, &[b"MEMORY", b"USAGE", key]);
        }
        let replies = self.exchange(&requests, 2 * keys.len()).await?;
        let looks = replies.chunks_exact(2).map(|reply| {
            let name = Elements::new(&reply[0]).text();
            let name = name.ok_or_else(|| self.refusal(b"TYPE", &reply[0]))?;
            let bytes = match Elements::new(&reply[1]).element() {
                Some(Element::Integer(bytes)) => bytes.max(0) as u64,
                Some(Element::Error(error)) => return Err(self.refusal(b"MEMORY USAGE", error)),
                _ => 0,
            };
            Ok((String::from_utf8_lossy(name).into_owned(), bytes))
        });
        looks.collect()
    }

    /// Reads whole values. Keys that are gone or have another type by now are given apart.
    async fn read(&mut self, heads: Vec<Head>) -> Result<(Vec<Record>, Vec<Vec<u8>>)> {
        let mut requests = Vec::new();
        for head in &heads {
            self.put_end(&head.key, &mut requests);
            head.kind.put_read(&head.key, &mut requests);
        }
        let mut replies = self.exchange(&requests, 2 * heads.len()).await?.into_iter();
        let (mut records, mut changed) = (Vec::new(), Vec::new());
        for Head { key, kind, .. } in heads {
            let (end, reply) = (replies.next(), replies.next());
            let end = self.end_of(&end.unwrap_or_default());
            let reply = self.answer(b"a read", reply)?;
            if end == NO_KEY || words_of(&reply).is_none() {
                changed.push(key);
                continue;
            }
            records.push(Record {
                key,
                kind,
                end,
                field_ends: Vec::new(),
                reply,
            });
        }
        self.add_field_ends(&mut records).await?;
        Ok((records, changed))
    }

    async fn add_field_ends(&mut self, records: &mut [Record]) -> Result<()> {
        let is_asked = |record: &&mut Record| self.has_field_ends && record.kind == Kind::Hash;
        let (hashes, mut requests): (Vec<_>, _) =
            (records.iter_mut().filter(is_asked).collect(), Vec::new());
        for hash in &hashes {
            fields::put_ask(&hash.key, &hash.words(), &mut requests);
        }
        let replies = self.exchange(&requests, hashes.len()).await?;
        for (hash, reply) in hashes.into_iter().zip(replies) {
            hash.field_ends = self.ends_in(&reply)?;
        }
        Ok(())
    }

    /// When the fields among these words of a large collection end.
    pub(crate) async fn field_ends(&mut self, head: &Head, words: &[&[u8]]) -> Result<Vec<i64>> {
        if !self.has_field_ends || head.kind != Kind::Hash {
            return Ok(Vec::new());
        }
        let mut request = Vec::new();
        fields::put_ask(&head.key, words, &mut request);
        let reply = self.exchange(&request, 1).await?.pop();
        self.ends_in(&reply.unwrap_or_default())
    }

    fn ends_in(&self, reply: &[u8]) -> Result<Vec<i64>> {
        fields::ends_in(reply)
            .map_err(|error| self.refusal(b"HPEXPIRETIME", error.to_string().as_bytes()))
    }

    /// When a key ends, or [`NO_END`] or [`NO_KEY`].
    pub(crate) async fn end(&mut self, key: &[u8]) -> Result<i64> {
        let mut request = Vec::new();
        self.put_end(key, &mut request);
        let reply = self.exchange(&request, 1).await?.pop();
        Ok(self.end_of(&reply.unwrap_or_default()))
    }

    fn put_end(&self, key: &[u8], out: &mut Vec<u8>) {
        let command: &[u8] = if self.tells_ends {
            b"PEXPIRETIME"
        } else {
            b"PTTL"
        };
        put_words(out, &[command, key]);
    }

    fn end_of(&self, reply: &[u8]) -> i64 {
        match Elements::new(reply).integer() {
            Some(left @ 0..) if !self.tells_ends => now_ms() + left,
            Some(end) => end,
            None => NO_KEY,
        }
    }

    /// Begins to read a large collection, and says how many elements it has.
    pub(crate) async fn walk(&mut self, head: &Head) -> Result<(Walk, usize)> {
        let mut request = Vec::new();
        head.kind.put_len(&head.key, &mut request);
        let reply = self.exchange(&request, 1).await?.pop().unwrap_or_default();
        let len = Elements::new(&reply)
            .integer()
            .map_or(0, |len| len.max(0) as u64);
        let count = (PART_BYTES * len / head.bytes.max(1)).clamp(1, PART_ELEMENTS_MAX);
        let walk = Walk {
            cursor: Some(b"0".to_vec()),
            index: 0,
            count: count as usize,
            is_broken: false,
        };
        Ok((walk, len as usize))
    }

    /// The next part of it, as a reply that has its words; `None` at the end.
    pub(crate) async fn part(&mut self, head: &Head, walk: &mut Walk) -> Result<Option<Vec<u8>>> {
        while let Some(cursor) = walk.cursor.take() {
            let mut request = Vec::new();
            let place = (&cursor[..], walk.index);
            head.kind
                .put_walk(&head.key, place, walk.count, &mut request);
            let reply = self.exchange(&request, 1).await?.pop();
            let reply = self.answer(b"a read", reply)?;
            walk.is_broken = reply.starts_with(b"-");
            let part = match head.kind {
                Kind::List => {
                    walk.cursor = Some(cursor);
                    reply
                }
                _ => {
                    let Some((next, part)) = walked(&reply) else {
                        return Ok(None);
                    };
                    walk.cursor = next;
                    part.to_vec()
                }
            };
            let len = words_of(&part).map_or(0, |words| words.len());
            walk.index += len;
            if len > 0 {
                return Ok(Some(part));
            }
            if head.kind == Kind::List {
                return Ok(None);
            }
        }
        Ok(None)
    }
}

/// The next cursor of a reply to SCAN and its like, `None` at the end, and the elements.
pub(crate) fn walked(reply: &[u8]) -> Option<(Option<Vec<u8>>, &[u8])> {
    let mut elements = Elements::new(reply);
    elements.array().filter(|len| *len == 2)?;
    let cursor = elements.text()?;
    let next = (cursor != b"0").then(|| cursor.to_vec());
    Some((next, elements.raw()?))
}

/// What INFO says of the keys that are there.
#[derive(Default, PartialEq, Eq, Debug)]
pub(crate) struct Facts {
    /// Hashes with fields that end by themselves: Redis 7.4 and Valkey 9 have them.
    pub(crate) hashes_with_ends: u64,
    /// Databases besides the one that is copied in which there are keys.
    pub(crate) other_databases: Vec<u32>,
}

impl Facts {
    fn of(info: &str, copied: u32) -> Self {
        let mut all = Self::default();
        for line in info.lines() {
            let Some((database, facts)) = line.strip_prefix("db").and_then(|db| db.split_once(':'))
            else {
                continue;
            };
            match database.parse() {
                Ok(database) if database == copied => all.hashes_with_ends = with_ends(facts),
                Ok(database) => all.other_databases.push(database),
                Err(_) => {}
            }
        }
        all
    }
}

fn with_ends(facts: &str) -> u64 {
    let facts = facts.split(',').filter_map(|fact| fact.split_once('='));
    let mut counts =
        facts.filter(|(name, _)| matches!(*name, "subexpiry" | "keys_with_volatile_items"));
    counts
        .next()
        .and_then(|(_, count)| count.parse().ok())
        .unwrap_or(0)
}

/// What is copied or compared next.
pub(crate) enum Load {
    Small(Vec<Record>),
    Large(Head),
    /// A string that is so long that it is not even read.
    TooLong(Vec<u8>),
}

/// Reads all keys of a source that match, or some that are named.
pub(crate) struct Reader<'a> {
    pub(crate) source: &'a mut Source,
    pattern: Option<&'a str>,
    /// `None` at the end.
    cursor: Option<Vec<u8>>,
    /// Keys to look at.
    keys: Vec<Vec<u8>>,
    heads: VecDeque<Head>,
    /// Keys that were told and are not there any more.
    pub(crate) gone: Vec<Vec<u8>>,
    /// Keys that changed while they were read.
    pub(crate) changed: Vec<Vec<u8>>,
    /// Keys with a type that is not copied, and the type.
    pub(crate) others: Vec<(String, Vec<u8>)>,
}

impl<'a> Reader<'a> {
    pub(crate) fn all(source: &'a mut Source, pattern: Option<&'a str>) -> Self {
        Self {
            source,
            pattern,
            cursor: Some(b"0".to_vec()),
            keys: Vec::new(),
            heads: VecDeque::new(),
            gone: Vec::new(),
            changed: Vec::new(),
            others: Vec::new(),
        }
    }

    pub(crate) fn of(source: &'a mut Source, keys: Vec<Vec<u8>>) -> Self {
        Self {
            cursor: None,
            keys,
            ..Self::all(source, None)
        }
    }

    /// The next values, until there are none.
    pub(crate) async fn next(&mut self) -> Result<Option<Load>> {
        loop {
            if let Some(head) = self.heads.pop_front_if(|head| head.is_large) {
                return Ok(Some(match head.kind {
                    Kind::String => Load::TooLong(head.key),
                    _ => Load::Large(head),
                }));
            }
            if !self.heads.is_empty() {
                let records = self.read_group().await?;
                return Ok(Some(Load::Small(records)));
            }
            if self.keys.is_empty() {
                let Some(cursor) = self.cursor.take() else {
                    return Ok(None);
                };
                (self.cursor, self.keys) = self.source.scan(&cursor, self.pattern).await?;
            }
            self.look().await?;
        }
    }

    /// Finds out what the next keys are.
    async fn look(&mut self) -> Result<()> {
        let rest = self.keys.split_off(self.keys.len().min(KEYS_AT_ONCE));
        let keys = std::mem::replace(&mut self.keys, rest);
        let looks = self.source.look(&keys).await?;
        for (key, (name, bytes)) in keys.into_iter().zip(looks) {
            match Kind::of(name.as_bytes()) {
                Some(kind) => self.heads.push_back(Head {
                    key,
                    kind,
                    bytes,
                    is_large: match kind {
                        // Room for more, which servers keep with strings, is no more than that.
                        Kind::String => bytes > 2 * longest_word(),
                        _ => bytes > PART_BYTES,
                    },
                }),
                None if name == "none" => self.gone.push(key),
                None => self.others.push((name, key)),
            }
        }
        Ok(())
    }

    async fn read_group(&mut self) -> Result<Vec<Record>> {
        let (mut group, mut bytes) = (Vec::new(), 0);
        while let Some(head) = self
            .heads
            .pop_front_if(|head| !head.is_large && bytes < GROUP_BYTES)
        {
            bytes += head.bytes;
            group.push(head);
        }
        let (mut records, changed) = self.source.read(group).await?;
        self.changed.extend(changed);
        // The size was an estimate from some elements.
        let is_large = |record: &mut Record| {
            record.kind != Kind::String
                && (record.bytes() > 4 * PART_BYTES || record.words().len() > WORDS_MAX)
        };
        for Record {
            key, kind, reply, ..
        } in records.extract_if(.., is_large)
        {
            self.heads.push_front(Head {
                key,
                kind,
                bytes: reply.len() as u64,
                is_large: true,
            });
        }
        Ok(records)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(server: &str, login: &[&str], database: u32) -> Address {
        Address {
            server: server.to_owned(),
            login: login_of(login.iter().map(|&word| word.to_owned()).collect()),
            database,
            is_encrypted: false,
        }
    }

    #[test]
    fn what_is_not_copied_is_known() {
        let info = "# Keyspace\r\ndb0:keys=9,expires=0,avg_ttl=0,subexpiry=3\r\n\
                    db1:keys=9,expires=0,avg_ttl=0,keys_with_volatile_items=4\r\ndb2:keys=9,expires=0\r\n";
        let facts = |copied| {
            let facts = Facts::of(info, copied);
            (facts.hashes_with_ends, facts.other_databases)
        };
        assert_eq!(facts(0), (3, vec![1, 2]));
        assert_eq!(facts(1), (4, vec![0, 2]));
        assert_eq!(facts(3), (0, vec![0, 1, 2]));
    }

    #[test]
    fn addresses_are_read() {
        let cases = [
            ("redis://old:6380", address("old:6380", &[], 0)),
            ("valkey://old/3", address("old:6379", &[], 3)),
            ("redis://p%40ss@old:1/0", address("old:1", &["p@ss"], 0)),
            ("redis://:pass@old:1", address("old:1", &["pass"], 0)),
            (
                "redis://me:pass@[::1]",
                address("[::1]:6379", &["me", "pass"], 0),
            ),
            (
                "redis://me:pass@[::1]:7",
                address("[::1]:7", &["me", "pass"], 0),
            ),
        ];
        for (text, wanted) in cases {
            assert_eq!(text.parse(), Ok(wanted), "{text}");
        }
        let wrong = [
            "old:6379",
            "http://old",
            "redis://",
            "redis://old/x",
            "redis://%4@old",
            "redis://:1",
        ];
        for text in wrong {
            let error = text.parse::<Address>().expect_err(text);
            assert!(error.contains("redis://["), "{text}: {error}");
        }
        let encrypted = "rediss://old".parse::<Address>().expect("an address");
        assert!(encrypted.is_encrypted && encrypted.server == "old:6379");
    }
}
