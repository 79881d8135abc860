//! Reads the source server: its keys by SCAN, small values in groups, and large ones in parts.

use std::collections::VecDeque;

use kvorum_base::SlotSet;
use kvorum_base::slot::slot_of_key;
use kvorum_client::{Link, Routes, reply_text};
use kvorum_kv::limits::WRITE_BYTES_MAX;
use kvorum_rdb::{EXPIRING_SET, Kind};
use kvorum_resp::answer::Elements;
use kvorum_resp::request::put_args;
use kvorum_tls::Tls;

use crate::address::Address;
use crate::error::{Error, Result};
use crate::fields;
use crate::file::matches;
use crate::libraries::{self, Libraries};
use crate::plain::{PlainType, elements_of};
use crate::report::{BLESSED, Report, name_in};
use crate::store::number;
use crate::units::now_ms;

/// The number of keys that one SCAN or one pipeline requests.
pub(crate) const KEYS_AT_ONCE: usize = 1000;
/// The approximate total size of the values fetched from the source at once. It bounds the importer's memory.
pub(crate) const GROUP_BYTES: u64 = 2 << 20;
/// A larger collection is copied in parts of about this size, since one huge write would stall replicas.
pub(crate) const PART_BYTES: u64 = 256 << 10;
/// The maximum number of elements in one part of a large collection.
pub(crate) const PART_ELEMENTS_MAX: u64 = 4096;
/// A value with more arguments than this is split over several commands. A byte limit alone is not enough,
/// since short arguments take as long to process as long ones.
pub(crate) const ARGS_MAX: usize = 32 * 1024;
/// The assumed size of an element if the source refuses MEMORY USAGE. Too high a guess is harmless.
const GUESSED_ELEMENT_BYTES: u64 = 512;

/// The report's message for servers whose function libraries are skipped. It is printed after their number.
const UNLISTED: &str = "servers refuse FUNCTION LIST, so their libraries are not copied";

/// The reply of PEXPIRETIME for a key that does not expire.
pub(crate) const NO_END: i64 = -1;
/// The reply of PEXPIRETIME for a key that does not exist.
pub(crate) const NO_KEY: i64 = -2;

/// A key with its type and size, before its value is read.
#[derive(Clone, Debug)]
pub(crate) struct Head {
    pub(crate) key: Vec<u8>,
    pub(crate) kind: PlainType,
    /// The approximate memory usage at the source.
    bytes: u64,
    /// True if the value is copied in parts.
    is_large: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Record {
    pub(crate) key: Vec<u8>,
    pub(crate) kind: PlainType,
    /// The key's expiry time in Unix milliseconds, or [`NO_END`].
    pub(crate) end: i64,
    /// The expiry times of a hash's fields: see [`fields`].
    pub(crate) field_expiries: Vec<i64>,
    /// The key's value, as the RESP reply of the source server.
    reply: Vec<u8>,
}

impl Record {
    pub(crate) fn new(key: &[u8], kind: PlainType, end: i64, args: &[Vec<u8>]) -> Self {
        let mut reply = Vec::new();
        put_args(
            &mut reply,
            &args.iter().map(Vec::as_slice).collect::<Vec<_>>(),
        );
        Self {
            key: key.to_vec(),
            kind,
            end,
            field_expiries: Vec::new(),
            reply,
        }
    }

    pub(crate) fn args(&self) -> Vec<&[u8]> {
        elements_of(&self.reply).unwrap_or_default()
    }

    pub(crate) fn bytes(&self) -> u64 {
        (self.key.len() + self.reply.len()) as u64
    }
}

/// The progress of reading a large collection.
#[derive(Debug)]
pub(crate) struct Walk {
    /// The cursor of the next part; `None` at the end.
    cursor: Option<Vec<u8>>,
    /// For a list, the index of the next part's first element.
    index: usize,
    /// The approximate number of elements per part.
    count: usize,
    /// True if the reading ended early because the key now has another type.
    pub(crate) is_broken: bool,
}

pub(crate) struct Source {
    server: String,
    link: Link,
    /// The slots that the server owns: all, unless it is a primary of a Redis Cluster.
    slots: SlotSet,
    database: u32,
    /// True if the server has PEXPIRETIME (Redis 7). Older ones report only the remaining TTL.
    has_expiretime: bool,
    /// True if the server supports expiring hash fields.
    pub(crate) has_field_expiries: bool,
    /// True if the server supports expiring members of sets, which kvorum does not.
    has_member_expiries: bool,
}

impl Source {
    /// Connects to the server at this address, or to all primaries if it belongs to a Redis Cluster.
    pub(crate) async fn all(address: &Address, tls: &Tls) -> Result<Vec<Self>> {
        let mut first = Self::connect(&address.server, address, tls).await?;
        let Some(primaries) = first.primaries().await? else {
            return Ok(vec![first]);
        };
        let mut sources = Vec::new();
        for (server, slots) in primaries {
            sources.push(Self {
                slots,
                ..Self::connect(&server, address, tls).await?
            });
        }
        Ok(sources)
    }

    /// Returns the address and the slots of each primary; `None` if the server is no node of a cluster.
    pub(crate) async fn primaries(&mut self) -> Result<Option<Vec<(String, SlotSet)>>> {
        let info = self.query(&[b"INFO", b"cluster"]).await?;
        if !String::from_utf8_lossy(&info).contains("cluster_enabled:1") {
            return Ok(None);
        }
        let mut routes = Routes::new(&[]);
        routes
            .learn(&self.query(&[b"CLUSTER", b"SLOTS"]).await?)
            .map_err(Error::Source)?;
        let host = self.server.rsplit_once(':').map_or("", |(host, _)| host);
        let primaries = routes.shares().into_iter().map(|(server, slots)| {
            // A node that has never met another does not know its own host.
            let unknown = if server.starts_with(':') { host } else { "" };
            (format!("{unknown}{server}"), slots)
        });
        Ok(Some(primaries.collect()))
    }

    pub(crate) async fn connect(server: &str, address: &Address, tls: &Tls) -> Result<Self> {
        let mut source = Self {
            server: server.to_owned(),
            link: Link::connect_with(tls, server, &address.login)
                .await
                .map_err(Error::Source)?,
            slots: SlotSet::all(),
            database: 0,
            has_expiretime: false,
            has_field_expiries: false,
            has_member_expiries: false,
        };
        source.select(address.database.unwrap_or(0)).await?;
        let mut request = Vec::new();
        put_args(&mut request, &[b"PEXPIRETIME", b"kvorum"]);
        fields::put_expiry_query(b"kvorum", &[b"field", b""], &mut request);
        put_member_query(b"kvorum", &[b"member"], &mut request);
        let replies = source.exchange(&request, 3).await?;
        // Probe which commands the server has. A MOVED reply also shows that the command exists.
        source.has_expiretime = replies[0].starts_with(b":") || replies[0].starts_with(b"-MOVED");
        source.has_field_expiries = !replies[1].starts_with(b"-ERR");
        source.has_member_expiries = !replies[2].starts_with(b"-ERR");
        Ok(source)
    }

    pub(crate) async fn select(&mut self, database: u32) -> Result<()> {
        if database != self.database {
            self.query(&[b"SELECT", database.to_string().as_bytes()])
                .await?;
            self.database = database;
        }
        Ok(())
    }

    pub(crate) async fn exchange(&mut self, requests: &[u8], count: usize) -> Result<Vec<Vec<u8>>> {
        let replies = self.link.exchange(requests, count).await;
        replies.map_err(Error::Source)
    }

    /// Sends one command, and returns its reply, which may be an error reply.
    pub(crate) async fn reply_to(&mut self, args: &[&[u8]]) -> Result<Vec<u8>> {
        let mut request = Vec::new();
        put_args(&mut request, args);
        Ok(self.exchange(&request, 1).await?.pop().unwrap_or_default())
    }

    /// Sends one command, and fails on an error reply.
    pub(crate) async fn query(&mut self, args: &[&[u8]]) -> Result<Vec<u8>> {
        let reply = self.reply_to(args).await?;
        match reply.strip_prefix(b"-") {
            None => Ok(reply),
            Some(error) => Err(self.refusal(args[0], error)),
        }
    }

    /// Checks a reply about one key. Tolerates only WRONGTYPE, since the key may have changed its type.
    fn answer(&self, command: &[u8], reply: Option<Vec<u8>>) -> Result<Vec<u8>> {
        let reply = reply.unwrap_or_default();
        match reply.strip_prefix(b"-") {
            Some(error) if !error.starts_with(b"WRONGTYPE") => Err(self.refusal(command, error)),
            _ => Ok(reply),
        }
    }

    pub(crate) fn refusal(&self, command: &[u8], error: &[u8]) -> Error {
        Error::SourceRefuses {
            server: self.server.clone(),
            command: reply_text(command),
            reply: reply_text(error),
        }
    }

    pub(crate) async fn keys(&mut self) -> Result<u64> {
        let reply = self.query(&[b"DBSIZE"]).await?;
        Ok(Elements::new(&reply)
            .integer()
            .map_or(0, |keys| keys.max(0) as u64))
    }

    /// Fetches from INFO the facts that reading the keys does not reveal.
    pub(crate) async fn facts(&mut self) -> Result<Facts> {
        let info = self.query(&[b"INFO", b"keyspace"]).await?;
        Ok(Facts::of(&String::from_utf8_lossy(&info), self.database))
    }

    /// Adds the server's function libraries. Reports if the user may not list them.
    pub(crate) async fn add_libraries(
        &mut self,
        found: &mut Libraries,
        report: &mut Report,
    ) -> Result<()> {
        let reply = self.reply_to(&libraries::LIST).await?;
        if let Err(error) = found.add_listed(&reply) {
            report.leave_out(UNLISTED, format!("{}: {error}", self.server));
        }
        Ok(())
    }

    /// Reports the matching keys of the selected database that BLESS protects from eviction.
    pub(crate) async fn add_blessed(
        &mut self,
        pattern: Option<&str>,
        report: &mut Report,
    ) -> Result<()> {
        // Ask INFO first, so that a user needs the right to BLESS only if there are such keys.
        let info = self.query(&[b"INFO"]).await?;
        let has_any = (String::from_utf8_lossy(&info).lines()).any(|line| {
            line.strip_prefix("blessed_keys:")
                .is_some_and(|count| count != "0")
        });
        let mut cursor = has_any.then(|| b"0".to_vec());
        while let Some(at) = cursor {
            let reply = self.query(&[b"BLESS", b"SCAN", &at, b"NO-EVICT"]).await?;
            let (next, keys) = walked(&reply).ok_or(Error::Protocol)?;
            for key in elements_of(keys).unwrap_or_default() {
                if matches(pattern.unwrap_or("*").as_bytes(), key) {
                    report.leave_out_once(BLESSED, name_in(self.database.into(), key));
                }
            }
            cursor = next;
        }
        Ok(())
    }

    /// Runs one SCAN. Returns the next cursor, `None` at the end, and some keys. A key may come twice.
    pub(crate) async fn scan(
        &mut self,
        cursor: &[u8],
        pattern: Option<&str>,
    ) -> Result<(Option<Vec<u8>>, Vec<Vec<u8>>)> {
        let count = KEYS_AT_ONCE.to_string();
        let mut args: Vec<&[u8]> = vec![b"SCAN", cursor, b"COUNT", count.as_bytes()];
        if let Some(pattern) = pattern {
            args.extend([&b"MATCH"[..], pattern.as_bytes()]);
        }
        let reply = self.query(&args).await?;
        let (next, keys) = walked(&reply).ok_or_else(|| self.refusal(b"SCAN", &reply))?;
        let keys = elements_of(keys).unwrap_or_default();
        Ok((next, keys.into_iter().map(<[u8]>::to_vec).collect()))
    }

    /// Fetches the type name and the memory usage of each key.
    async fn describe(&mut self, keys: &[Vec<u8>]) -> Result<Vec<(String, u64)>> {
        let mut requests = Vec::new();
        for key in keys {
            put_args(&mut requests, &[b"TYPE", key]);
            put_args(&mut requests, &[b"MEMORY", b"USAGE", key]);
        }
        let replies = self.exchange(&requests, 2 * keys.len()).await?;
        let looks = replies.as_chunks::<2>().0.iter().map(|reply| {
            let name = Elements::new(&reply[0]).text();
            let name = name.ok_or_else(|| self.refusal(b"TYPE", &reply[0]))?;
            Ok((
                String::from_utf8_lossy(name).into_owned(),
                number(&reply[1]).unwrap_or(0),
            ))
        });
        let mut looks = looks.collect::<Result<Vec<_>>>()?;
        self.guess_sizes(keys, &mut looks).await?;
        Ok(looks)
    }

    /// Estimates from the values' lengths the sizes that MEMORY USAGE has not reported.
    async fn guess_sizes(&mut self, keys: &[Vec<u8>], looks: &mut [(String, u64)]) -> Result<()> {
        let (mut requests, mut unknown) = (Vec::new(), Vec::new());
        for (key, (name, bytes)) in keys.iter().zip(looks) {
            if let (Some(kind), 0) = (PlainType::of(name.as_bytes()), *bytes) {
                kind.put_len(key, &mut requests);
                unknown.push((
                    if kind.is_single() {
                        1
                    } else {
                        GUESSED_ELEMENT_BYTES
                    },
                    bytes,
                ));
            }
        }
        let replies = self.exchange(&requests, unknown.len()).await?;
        for ((unit, bytes), reply) in unknown.into_iter().zip(replies) {
            *bytes = unit * number(&reply).unwrap_or(0);
        }
        Ok(())
    }

    /// Returns those of `keys` that belong to this server's slots, and do not exist.
    pub(crate) async fn absent(&mut self, keys: &[Vec<u8>]) -> Result<Vec<Vec<u8>>> {
        let is_own = |key: &&Vec<u8>| self.slots.contains(slot_of_key(key));
        let (own, mut requests) = (Vec::from_iter(keys.iter().filter(is_own)), Vec::new());
        for key in &own {
            put_args(&mut requests, &[b"TYPE", key]);
        }
        let replies = self.exchange(&requests, own.len()).await?;
        let absent = own
            .into_iter()
            .zip(replies)
            .filter(|(_, reply)| reply == b"+none\r\n");
        Ok(absent.map(|(key, _)| key.clone()).collect())
    }

    /// Reads whole values. Keys that are gone or have another type by now are returned separately.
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
            if end == NO_KEY || elements_of(&reply).is_none() {
                changed.push(key);
                continue;
            }
            records.push(Record {
                key,
                kind,
                end,
                field_expiries: Vec::new(),
                reply,
            });
        }
        self.add_field_expiries(&mut records).await?;
        Ok((records, changed))
    }

    async fn add_field_expiries(&mut self, records: &mut [Record]) -> Result<()> {
        let is_asked = |record: &&mut Record| self.has_field_expiries && record.kind.has_expiries();
        let (hashes, mut requests): (Vec<_>, _) =
            (records.iter_mut().filter(is_asked).collect(), Vec::new());
        for hash in &hashes {
            fields::put_expiry_query(&hash.key, &hash.args(), &mut requests);
        }
        let replies = self.exchange(&requests, hashes.len()).await?;
        for (hash, reply) in hashes.into_iter().zip(replies) {
            hash.field_expiries = self.expiries_in(&reply)?;
        }
        Ok(())
    }

    /// Fetches the expiry times of the hash fields in `args`, which is a part of a large collection.
    pub(crate) async fn field_expiries(&mut self, head: &Head, args: &[&[u8]]) -> Result<Vec<i64>> {
        if !self.has_field_expiries || !head.kind.has_expiries() {
            return Ok(Vec::new());
        }
        let mut request = Vec::new();
        fields::put_expiry_query(&head.key, args, &mut request);
        let reply = self.exchange(&request, 1).await?.pop();
        self.expiries_in(&reply.unwrap_or_default())
    }

    fn may_expire_members(&self, kind: PlainType) -> bool {
        self.has_member_expiries && kind.in_file() == Kind::Set
    }

    /// Returns for each set, given by its key and some members, whether one of those has an expiry time.
    async fn are_expiring(&mut self, sets: &[(&[u8], Vec<&[u8]>)]) -> Result<Vec<bool>> {
        let mut requests = Vec::new();
        for (key, members) in sets {
            put_member_query(key, members, &mut requests);
        }
        let replies = self.exchange(&requests, sets.len()).await?;
        let is_expiring = |reply: &Vec<u8>| match fields::expiries_in(reply) {
            Ok(ends) => Ok(ends.iter().any(|end| *end >= 0)),
            Err(error) => Err(self.refusal(b"SPEXPIRETIME", error.to_string().as_bytes())),
        };
        replies.iter().map(is_expiring).collect()
    }

    /// Returns true if a large collection is a set in which a member has an expiry time.
    async fn is_expiring(&mut self, head: &Head) -> Result<bool> {
        if !self.may_expire_members(head.kind) {
            return Ok(false);
        }
        let (mut walk, _) = self.walk(head).await?;
        while let Some(part) = self.part(head, &mut walk).await? {
            let set = (&head.key[..], elements_of(&part).unwrap_or_default());
            if self.are_expiring(&[set]).await? == [true] {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn expiries_in(&self, reply: &[u8]) -> Result<Vec<i64>> {
        fields::expiries_in(reply)
            .map_err(|error| self.refusal(b"HPEXPIRETIME", error.to_string().as_bytes()))
    }

    /// Fetches a key's expiry time, or [`NO_END`] or [`NO_KEY`].
    pub(crate) async fn end(&mut self, key: &[u8]) -> Result<i64> {
        let mut request = Vec::new();
        self.put_end(key, &mut request);
        let reply = self.exchange(&request, 1).await?.pop();
        Ok(self.end_of(&reply.unwrap_or_default()))
    }

    pub(crate) fn put_end(&self, key: &[u8], out: &mut Vec<u8>) {
        let command: &[u8] = if self.has_expiretime {
            b"PEXPIRETIME"
        } else {
            b"PTTL"
        };
        put_args(out, &[command, key]);
    }

    pub(crate) fn end_of(&self, reply: &[u8]) -> i64 {
        match Elements::new(reply).integer() {
            Some(left @ 0..) if !self.has_expiretime => now_ms() + left,
            Some(end) => end,
            None => NO_KEY,
        }
    }

    /// Begins to read a large collection, and returns its number of elements.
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

    /// Reads the next part of a large collection, as a RESP array; `None` at the end.
    pub(crate) async fn part(&mut self, head: &Head, walk: &mut Walk) -> Result<Option<Vec<u8>>> {
        while let Some(cursor) = walk.cursor.take() {
            let mut request = Vec::new();
            head.kind
                .put_walk(&head.key, &cursor, walk.index, walk.count, &mut request);
            let reply = self.exchange(&request, 1).await?.pop();
            let reply = self.answer(b"a read", reply)?;
            walk.is_broken = reply.starts_with(b"-");
            let part = match head.kind.is_indexed() {
                true => {
                    walk.cursor = Some(cursor);
                    reply
                }
                false => {
                    let Some((next, part)) = walked(&reply) else {
                        return Ok(None);
                    };
                    walk.cursor = next;
                    part.to_vec()
                }
            };
            let len = elements_of(&part).map_or(0, |args| args.len());
            walk.index += len;
            if len > 0 {
                return Ok(Some(part));
            }
            if head.kind.is_indexed() {
                return Ok(None);
            }
        }
        Ok(None)
    }
}

fn put_member_query(key: &[u8], members: &[&[u8]], out: &mut Vec<u8>) {
    let count = members.len().to_string();
    put_args(
        out,
        &[
            &[b"SPEXPIRETIME", key, b"MEMBERS", count.as_bytes()],
            members,
        ]
        .concat(),
    );
}

/// Splits a reply to SCAN or a similar command into the next cursor, `None` at the end, and the elements.
pub(crate) fn walked(reply: &[u8]) -> Option<(Option<Vec<u8>>, &[u8])> {
    let mut elements = Elements::new(reply);
    elements.array().filter(|len| *len == 2)?;
    let cursor = elements.text()?;
    let next = (cursor != b"0").then(|| cursor.to_vec());
    Some((next, elements.raw()?))
}

/// The facts about the source's keys that INFO reports.
#[derive(Default, PartialEq, Eq, Debug)]
pub(crate) struct Facts {
    /// The number of hashes with expiring fields, which Redis 7.4 and Valkey 9 support.
    pub(crate) hashes_with_ends: u64,
    /// The non-empty databases other than the one that is copied.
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
                Ok(database) if database == copied => all.hashes_with_ends = with_expiry(facts),
                Ok(database) => all.other_databases.push(database),
                Err(_) => {}
            }
        }
        all
    }
}

fn with_expiry(facts: &str) -> u64 {
    let facts = facts.split(',').filter_map(|fact| fact.split_once('='));
    let mut counts =
        facts.filter(|(name, _)| matches!(*name, "subexpiry" | "keys_with_volatile_items"));
    counts
        .next()
        .and_then(|(_, count)| count.parse().ok())
        .unwrap_or(0)
}

/// The next values to copy or compare.
pub(crate) enum Load {
    Small(Vec<Record>),
    Large(Head),
    /// A string that is so long that it is not even read.
    TooLong(Vec<u8>),
}

/// Reads all keys of a source that match a pattern, or a given list of keys.
pub(crate) struct Reader<'a> {
    pub(crate) source: &'a mut Source,
    pattern: Option<&'a str>,
    /// The SCAN cursor; `None` at the end.
    cursor: Option<Vec<u8>>,
    /// The keys whose type and size are yet to be fetched.
    keys: Vec<Vec<u8>>,
    heads: VecDeque<Head>,
    /// The keys that were listed but no longer exist.
    pub(crate) gone: Vec<Vec<u8>>,
    /// Keys that changed while they were read.
    pub(crate) changed: Vec<Vec<u8>>,
    /// Keys with a type that is not copied, and the type.
    pub(crate) others: Vec<(String, Vec<u8>)>,
    /// The total MEMORY USAGE, at the source, of the keys listed so far.
    pub(crate) source_bytes: u64,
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
            source_bytes: 0,
        }
    }

    pub(crate) fn of(source: &'a mut Source, keys: Vec<Vec<u8>>) -> Self {
        Self {
            cursor: None,
            keys,
            ..Self::all(source, None)
        }
    }

    pub(crate) async fn next(&mut self) -> Result<Option<Load>> {
        loop {
            if let Some(head) = self.heads.pop_front_if(|head| head.is_large) {
                if self.source.is_expiring(&head).await? {
                    self.others.push((EXPIRING_SET.into(), head.key));
                    continue;
                }
                return Ok(Some(match head.kind.is_string() {
                    true => Load::TooLong(head.key),
                    false => Load::Large(head),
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
            self.describe().await?;
        }
    }

    async fn describe(&mut self) -> Result<()> {
        let rest = self.keys.split_off(self.keys.len().min(KEYS_AT_ONCE));
        let keys = std::mem::replace(&mut self.keys, rest);
        let looks = self.source.describe(&keys).await?;
        for (key, (name, bytes)) in keys.into_iter().zip(looks) {
            self.source_bytes += bytes;
            match PlainType::of(name.as_bytes()) {
                Some(kind) => self.heads.push_back(Head {
                    key,
                    kind,
                    bytes,
                    is_large: match kind.is_string() {
                        // MEMORY USAGE reports at most twice a string's length, so this one cannot fit in a
                        // write.
                        true => bytes > 2 * WRITE_BYTES_MAX as u64,
                        false => !kind.is_single() && bytes > PART_BYTES,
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
        // The size was only an estimate from some elements, so a value may turn out to be large.
        let is_large = |record: &mut Record| {
            !record.kind.is_single()
                && (record.bytes() > 4 * PART_BYTES || record.args().len() > ARGS_MAX)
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
        let sets = (records.iter()).filter(|record| self.source.may_expire_members(record.kind));
        let sets = Vec::from_iter(sets.map(|set| (&set.key[..], set.args())));
        let mut answers = self.source.are_expiring(&sets).await?.into_iter();
        let expiring = records.extract_if(.., |record| {
            self.source.may_expire_members(record.kind) && answers.next() == Some(true)
        });
        (self.others).extend(expiring.map(|set| (EXPIRING_SET.into(), set.key)));
        Ok(records)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
