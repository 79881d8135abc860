//! The cluster that is written to or exported, through a router or any node.
//!
//! Every request here is idempotent: a value is written whole, in one step, and a part of a large one through
//! a session. So after an unknown outcome the request is simply retried until there is an answer.
//!
//! A collection is built under a temporary name in the slot of its key, and is renamed when it is complete.
//! So a reader of the key sees all of it or nothing, even after an interruption; a leftover under the
//! temporary name expires by itself.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use kvorum_base::slot::{SLOT_COUNT, slot_of_key};
use kvorum_client::{Cluster, Login, Purpose, Request, reply_text};
use kvorum_kv::limits::{KEY_BYTES_MAX, WRITE_BYTES_MAX};
use kvorum_kv::ranges::is_among;
use kvorum_resp::answer::{Element, Elements};

use crate::error::{Error, Result, failed};
use crate::fields;
use crate::plain::PlainType;
use crate::source::{NO_END, Record};
use crate::store::number;

/// How long one request is retried. It must outlast a failover (about a second) or a router's restart.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
/// How long to retry if every write gets OOM, since a node's view of the others' free memory lags.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(3);
pub(crate) const PAUSE: Duration = Duration::from_millis(50);
/// Expiry times this close count as equal: older servers report only a TTL, which ages in transit.
pub(crate) const END_TOLERANCE_MS: u64 = 1000;
/// The TTL of a large collection while it is copied under a temporary name; each part renews it.
const UNFINISHED_MS: &[u8] = b"3600000";
/// The prefix of an unfinished collection's temporary name.
const UNFINISHED_PREFIX: &[u8] = b"kvorum-import:{";
/// The suffix of a half-copied collection's temporary name in a database with sorted keys.
const UNFINISHED_SUFFIX: &[u8] = b"\0kvorum-import";
/// How long a client session, which makes retries idempotent, is used before a new one is opened.
const SESSION_USE: Duration = Duration::from_secs(3600);
const SESSION_SECONDS: &[u8] = b"86400";

/// The command that makes a node forward requests to the right shard. Databases with sorted keys need it,
/// since a client cannot compute their keys' slots. A server that refuses the command has none of them.
const ROUTED: &[&[u8]] = &[b"KVORUM.ROUTED"];

pub(crate) fn is_unfinished(name: &[u8]) -> bool {
    name.starts_with(UNFINISHED_PREFIX) || name.ends_with(UNFINISHED_SUFFIX)
}

pub(crate) fn unfinished_patterns() -> [Vec<u8>; 2] {
    [[UNFINISHED_PREFIX, b"*"], [b"*", UNFINISHED_SUFFIX]].map(|parts| parts.concat())
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Put {
    Done,
    /// Not written, because the key exists.
    There,
    /// Not written, because the cluster refuses this value for the given reason.
    Refused(String),
}

/// A client session, which makes each part of a large collection apply exactly once.
struct Session {
    token: Vec<u8>,
    opened: Instant,
    /// The number of requests in this session so far.
    number: u64,
}

pub(crate) struct Target {
    cluster: Cluster,
    /// True if connected to a node's cluster port, which counts and serves only its own slots.
    pub(crate) is_node: bool,
    /// A bit for each database that keeps its keys sorted.
    pub(crate) ordered: u16,
    /// For each slot, a hash tag that maps to it.
    tags: Arc<[String]>,
    /// A count of requests not refused with OOM, shared by the import's connections to detect progress.
    accepted: Arc<AtomicUsize>,
    session: Option<Session>,
}

impl Target {
    /// Connects to the first of these routers or nodes that answers.
    pub(crate) async fn connect(addresses: &[String], login: &Login) -> Result<Self> {
        let mut result = Err("there is no address to write to".into());
        for at in 0..addresses.len() {
            result = Self::connect_to(addresses, at, login).await;
            if result.is_ok() {
                break;
            }
        }
        result
    }

    async fn connect_to(addresses: &[String], at: usize, login: &Login) -> Result<Self> {
        let address = &addresses[at];
        let seeds = [&addresses[at..], &addresses[..at]].concat();
        let mut cluster = Cluster::new(&seeds, login.clone(), Purpose::Keys);
        let info = cluster
            .query_at(address, &[b"INFO", b"server", b"cluster"])
            .await?;
        let info = String::from_utf8_lossy(&info);
        if info.starts_with('-') {
            return Err(failed!("{address}: {}", info.trim_end()));
        }
        if !info.contains("server_name:kvorum") {
            return Err(failed!(
                "{address} is not a kvorum server: name a router or a node of the cluster"
            ));
        }
        let ordered = Elements::new(&cluster.query_at(address, ROUTED).await?)
            .integer()
            .unwrap_or(0) as u16;
        Ok(Self {
            cluster,
            is_node: info.contains("cluster_enabled:1") && ordered == 0,
            ordered,
            tags: tags().into(),
            accepted: Arc::default(),
            session: None,
        })
    }

    /// Another client of the same cluster: see [`Cluster::sibling`].
    pub(crate) fn sibling(&self, number: usize) -> Self {
        Self {
            cluster: self.cluster.sibling(number),
            tags: self.tags.clone(),
            accepted: self.accepted.clone(),
            session: None,
            ..*self
        }
    }

    pub(crate) fn database(&self) -> u8 {
        self.cluster.database
    }

    pub(crate) fn select(&mut self, database: u8) {
        self.cluster.database = database;
    }

    /// Sets the client name of new connections. A cluster closed to clients admits kvorum's tools by name.
    pub(crate) fn call(&mut self, name: &'static str) {
        self.cluster.set_name(name);
    }

    /// Returns true if the selected database certainly has no key.
    pub(crate) async fn is_empty(&mut self) -> Result<bool> {
        let reply = self.query(&[Request::new(b"", &[b"DBSIZE"])]).await?;
        Ok(!self.is_node && reply[0] == b":0\r\n")
    }

    pub(crate) async fn there(&mut self, mut keys: Vec<Vec<u8>>) -> Result<Vec<Vec<u8>>> {
        let requests = keys.iter().map(|key| Request::new(key, &[b"EXISTS", key]));
        let replies = self.query(&requests.collect::<Vec<_>>()).await?;
        let mut replies = replies.iter();
        keys.retain(|_| replies.next().is_some_and(|reply| reply == b":1\r\n"));
        Ok(keys)
    }

    /// Deletes keys, and returns how many existed.
    pub(crate) async fn remove(&mut self, keys: &[Vec<u8>]) -> Result<u64> {
        let requests = keys.iter().map(|key| Request::new(key, &[b"DEL", key]));
        let replies = self.query(&requests.collect::<Vec<_>>()).await?;
        replies.iter().map(|reply| number(reply)).sum()
    }

    /// Returns for each record whether the cluster has the same value.
    pub(crate) async fn same(&mut self, records: &[Record]) -> Result<Vec<bool>> {
        self.same_by(records, PlainType::is_same).await
    }

    /// Like [`Self::same`], but uses the function `confirms` to compare each value with the cluster's reply.
    pub(crate) async fn same_by(
        &mut self,
        records: &[Record],
        confirms: fn(PlainType, &[&[u8]], &[u8]) -> bool,
    ) -> Result<Vec<bool>> {
        let mut requests = Vec::new();
        for record in records {
            let (key, kind) = (&record.key, record.kind);
            requests.push(Request::new(key, &[b"PEXPIRETIME", key]));
            requests.push(Request::with(key, |out| {
                kind.put_read_back(key, &record.args(), 0, out);
            }));
            if !kind.is_single() {
                requests.push(Request::with(key, |out| kind.put_len(key, out)));
            }
            if kind.has_expiries() {
                requests.push(Request::with(key, |out| {
                    fields::put_expiry_query(key, &record.args(), out);
                }));
            }
        }
        let replies = self.query(&requests).await?;
        let mut replies = replies.iter();
        let mut next = || replies.next().map_or(&[][..], Vec::as_slice);
        let same = records.iter().map(|record| {
            let (kind, args) = (record.kind, record.args());
            let is_same = is_same_end(next(), record.end) & confirms(kind, &args, next());
            is_same
                & (kind.is_single() || is_len(next(), args.len() / kind.width()))
                & (!kind.has_expiries() || are_same_expiries(next(), &record.field_expiries))
        });
        Ok(same.collect())
    }

    /// Returns true if the cluster's collection has this length and this expiry time.
    pub(crate) async fn is_like(
        &mut self,
        key: &[u8],
        kind: PlainType,
        end: i64,
        len: usize,
    ) -> Result<bool> {
        let requests = [
            Request::new(key, &[b"PEXPIRETIME", key]),
            Request::with(key, |out| kind.put_len(key, out)),
        ];
        let replies = self.query(&requests).await?;
        Ok(is_same_end(&replies[0], end) && is_len(&replies[1], len))
    }

    /// Returns true if the cluster's collection contains the elements `args`. A hash's fields must also have
    /// these `expiries`, and a list must have the elements at `index`.
    pub(crate) async fn has(
        &mut self,
        key: &[u8],
        kind: PlainType,
        args: &[&[u8]],
        expiries: &[i64],
        index: usize,
    ) -> Result<bool> {
        let mut requests = vec![Request::with(key, |out| {
            kind.put_read_back(key, args, index, out);
        })];
        if kind.has_expiries() {
            requests.push(Request::with(key, |out| {
                fields::put_expiry_query(key, args, out);
            }));
        }
        let replies = self.query(&requests).await?;
        Ok(kind.is_same(args, &replies[0])
            && replies
                .get(1)
                .is_none_or(|reply| are_same_expiries(reply, expiries)))
    }

    /// Writes values, each atomically. Overwrites existing keys if `replaces` is set.
    pub(crate) async fn put(&mut self, records: &[Record], replaces: bool) -> Result<Vec<Put>> {
        let requests = records.iter().map(|record| {
            let (key, end) = (&record.key[..], text_of(record.end));
            let args = record.args();
            if record.kind.is_string() {
                let value = args.first().copied().unwrap_or_default();
                let mut request = command(&[b"SET", key, value]);
                if let Some(end) = &end {
                    request.extend(command(&[b"PXAT", end]));
                }
                if !replaces {
                    request.push(b"NX");
                }
                return Request::new(key, &request);
            }
            let name = self.name_beside(key, b"");
            let adding = fields::adding(&name, record.kind, &args, &record.field_expiries);
            let mut commands = borrowed(&adding);
            commands.extend(take_place(&name, key, end.as_deref(), replaces));
            Request::step(key, &[], &commands)
        });
        let requests: Vec<Request> = requests.collect();
        let replies = self.query(&requests).await?;
        replies.iter().map(|reply| outcome(reply)).collect()
    }

    /// Starts copying a large collection, and returns the temporary key to build it in. That name is unique,
    /// since it includes the client session's token and request count.
    pub(crate) async fn begin(&mut self, key: &[u8]) -> Result<Vec<u8>> {
        let young = self.session.take();
        let young = young.filter(|session| session.opened.elapsed() < SESSION_USE);
        let session = match young {
            Some(session) => session,
            None => {
                let request = Request::new(b"", &[b"KVORUM.SESSION", SESSION_SECONDS]);
                let reply = self.query(&[request]).await?;
                let token = Elements::new(&reply[0]).text();
                Session {
                    token: token.ok_or_else(|| Error::of_reply(&reply[0]))?.to_vec(),
                    opened: Instant::now(),
                    number: 0,
                }
            }
        };
        let unique = [
            &session.token[..],
            b"-",
            session.number.to_string().as_bytes(),
        ]
        .concat();
        let name = self.name_beside(key, &unique);
        self.session = Some(session);
        Ok(name)
    }

    /// Adds elements to the temporary key of a half-copied collection. That key expires if the copy stalls.
    pub(crate) async fn add(
        &mut self,
        name: &[u8],
        kind: PlainType,
        args: &[&[u8]],
        expiries: &[i64],
    ) -> Result<Put> {
        self.run(name, &fields::adding(name, kind, args, expiries))
            .await
    }

    /// Runs these commands exactly once on the temporary key of a half-copied collection, and renews its TTL.
    pub(crate) async fn run(&mut self, name: &[u8], steps: &[Vec<Vec<u8>>]) -> Result<Put> {
        let mut commands = borrowed(steps);
        commands.push(command(&[b"PEXPIRE", name, UNFINISHED_MS]));
        let put = self.once(name, &commands).await?;
        // A write that added nothing counts as success: the source's scan may return an element twice.
        Ok(if put == Put::There { Put::Done } else { put })
    }

    /// Sends an idempotent command, such as a read of `key`, and returns its reply.
    pub(crate) async fn read(&mut self, key: &[u8], args: &[&[u8]]) -> Result<Vec<u8>> {
        let replies = self.query(&[Request::new(key, args)]).await?;
        Ok(replies.into_iter().next().unwrap_or_default())
    }

    /// Returns true if the key has the expiry time `end`.
    pub(crate) async fn expiries(&mut self, key: &[u8], end: i64) -> Result<bool> {
        let reply = self.read(key, &[b"PEXPIRETIME", key]).await?;
        Ok(is_same_end(&reply, end))
    }

    /// Renames a finished collection to its key. Overwrites an existing key if `replaces` is set.
    pub(crate) async fn finish(
        &mut self,
        name: &[u8],
        key: &[u8],
        end: i64,
        replaces: bool,
    ) -> Result<Put> {
        let end = text_of(end);
        let commands = take_place(name, key, end.as_deref(), replaces);
        self.once(name, &commands).await
    }

    /// Removes an unfinished collection that will not be completed.
    pub(crate) async fn abandon(&mut self, name: &[u8]) -> Result<()> {
        self.query(&[Request::new(name, &[b"DEL", name])])
            .await
            .map(drop)
    }

    /// Returns a temporary key name that is meant to be in the slot of `key`. In a range-partitioned database
    /// the name only sorts right after `key`, so a range boundary may rarely fall between the two.
    fn name_beside(&self, key: &[u8], more: &[u8]) -> Vec<u8> {
        if is_among(self.ordered, self.cluster.database) {
            let key = &key[..key.len().min(KEY_BYTES_MAX / 2)];
            return [key, b"\0", more, UNFINISHED_SUFFIX].concat();
        }
        let tag = &self.tags[usize::from(slot_of_key(key).get())];
        command(&[UNFINISHED_PREFIX, tag.as_bytes(), b"}", more]).concat()
    }

    /// Runs commands exactly once, through the session.
    async fn once(&mut self, name: &[u8], commands: &[Vec<&[u8]>]) -> Result<Put> {
        let session = self.session.as_mut().ok_or("no session is open")?;
        session.number += 1;
        let number = session.number.to_string();
        let before = command(&[b"KVORUM.ONCE", &session.token, number.as_bytes()]);
        let request = Request::step(name, &before, commands);
        let replies = self.query(&[request]).await?;
        outcome(&replies[0])
    }

    /// Retries requests until each has an answer, and returns the answers in their order.
    pub(crate) async fn query(&mut self, requests: &[Request]) -> Result<Vec<Vec<u8>>> {
        let mut replies = self.cluster.query(requests, TIMEOUT).await?;
        // The cluster grants its free memory to writes a portion at a time, so OOM may be temporary. Fail
        // only if no connection of this import has had a write accepted for `MEMORY_TIMEOUT`.
        let (mut sent, mut accepted_before, mut progressed) = (requests.len(), 0, Instant::now());
        loop {
            let refused =
                Vec::from_iter((0..replies.len()).filter(|at| replies[*at].starts_with(b"-OOM")));
            let more = std::mem::replace(&mut sent, refused.len()) - refused.len();
            let accepted = self.accepted.fetch_add(more, Ordering::Relaxed) + more;
            if accepted > accepted_before {
                (accepted_before, progressed) = (accepted, Instant::now());
            }
            if refused.is_empty() || progressed.elapsed() > MEMORY_TIMEOUT {
                return Ok(replies);
            }
            tokio::time::sleep(PAUSE).await;
            let again = Vec::from_iter(refused.iter().map(|at| requests[*at].clone()));
            for (at, reply) in refused
                .into_iter()
                .zip(self.cluster.query(&again, TIMEOUT).await?)
            {
                replies[at] = reply;
            }
        }
    }
}

fn command<'a>(args: &[&'a [u8]]) -> Vec<&'a [u8]> {
    args.to_vec()
}

fn borrowed(commands: &[Vec<Vec<u8>>]) -> Vec<Vec<&[u8]>> {
    let commands = commands.iter().map(|args| args.iter().map(Vec::as_slice));
    commands.map(Iterator::collect).collect()
}

fn are_same_expiries(reply: &[u8], wanted: &[i64]) -> bool {
    fields::expiries_in(reply).is_ok_and(|found| fields::are_same(&found, wanted))
}

/// Formats an expiry time as an argument; `None` if the key does not expire.
fn text_of(end: i64) -> Option<Vec<u8>> {
    (end != NO_END).then(|| end.to_string().into_bytes())
}

/// Returns the commands that rename the temporary key `name` to `key`. RENAMENX is second to last.
fn take_place<'a>(
    name: &'a [u8],
    key: &'a [u8],
    end: Option<&'a [u8]>,
    replaces: bool,
) -> Vec<Vec<&'a [u8]>> {
    let mut commands = vec![match end {
        Some(end) => command(&[b"PEXPIREAT", name, end]),
        None => command(&[b"PERSIST", name]),
    }];
    if replaces {
        commands.push(command(&[b"DEL", key]));
    }
    commands.push(command(&[b"RENAMENX", name, key]));
    commands.push(command(&[b"DEL", name]));
    commands
}

/// Interprets the reply to a write.
///
/// # Errors
/// If every other write would be refused as well.
fn outcome(reply: &[u8]) -> Result<Put> {
    let mut elements = Elements::new(reply);
    let count = match elements.element() {
        Some(Element::Null) => return Ok(Put::There),
        Some(Element::Text(_)) => return Ok(Put::Done),
        Some(Element::Array(count)) => count,
        _ => return refusal(reply_text(reply)),
    };
    for at in 0..count {
        match elements.element() {
            // The temporary key of the copied collection has expired, so there is nothing to rename.
            Some(Element::Error(error)) if error.starts_with(b"ERR no such key") => {}
            Some(Element::Error(error)) => {
                return refusal(String::from_utf8_lossy(error).into_owned());
            }
            // The last command but one is RENAMENX, and its 0 means that the key already exists.
            Some(Element::Integer(0)) if at + 2 == count => return Ok(Put::There),
            _ => {}
        }
    }
    Ok(Put::Done)
}

/// Classifies an error reply: it refuses only this value, or it ends the whole import.
fn refusal(text: String) -> Result<Put> {
    let is_general = ["MISCONF", "NOAUTH", "READONLY", "SESSIONLIMIT"];
    match is_general.iter().any(|arg| text.starts_with(arg)) {
        _ if text.starts_with("OOM") => Err(Error::OutOfMemory(text)),
        true => Err(failed!("the target refuses to write: {text}")),
        false => Ok(Put::Refused(text)),
    }
}

/// Returns true if an argument is longer than any cluster accepts. A cluster may also refuse a shorter one,
/// with an error that mentions `proto-max-bulk-len`.
pub(crate) fn is_too_long(args: &[&[u8]]) -> bool {
    args.iter().any(|arg| arg.len() > WRITE_BYTES_MAX)
}

fn is_len(reply: &[u8], len: usize) -> bool {
    Elements::new(reply).integer() == Some(len as i64)
}

fn is_same_end(reply: &[u8], wanted: i64) -> bool {
    match Elements::new(reply).integer() {
        Some(end @ 0..) if wanted >= 0 => end.abs_diff(wanted) <= END_TOLERANCE_MS,
        found => found == Some(wanted),
    }
}

/// Returns a hash tag for each slot: the first number that hashes to it.
fn tags() -> Vec<String> {
    let mut tags = vec![String::new(); usize::from(SLOT_COUNT)];
    let (mut left, mut number) = (tags.len(), 0_u32);
    while left > 0 {
        let text = number.to_string();
        let tag = &mut tags[usize::from(slot_of_key(text.as_bytes()).get())];
        if tag.is_empty() {
            *tag = text;
            left -= 1;
        }
        number += 1;
    }
    tags
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_slot_has_a_tag() {
        for (slot, tag) in tags().iter().enumerate() {
            let name = format!("kvorum-import:{{{tag}}}more");
            assert_eq!(
                usize::from(slot_of_key(name.as_bytes()).get()),
                slot,
                "{tag}"
            );
        }
    }

    #[test]
    fn replies_to_writes() {
        let refused = |text: &str| Some(Put::Refused(text.to_owned()));
        assert_eq!(outcome(b"+OK\r\n").ok(), Some(Put::Done));
        assert_eq!(outcome(b"$-1\r\n").ok(), Some(Put::There));
        assert_eq!(outcome(b"-ERR too long\r\n").ok(), refused("ERR too long"));
        assert!(outcome(b"-OOM no\r\n").is_err());
        assert!(outcome(b"*2\r\n-OOM no\r\n:0\r\n").is_err());
        assert_eq!(
            outcome(b"*4\r\n:1\r\n:0\r\n:1\r\n:0\r\n").ok(),
            Some(Put::Done)
        );
        assert_eq!(
            outcome(b"*4\r\n:1\r\n:0\r\n:0\r\n:1\r\n").ok(),
            Some(Put::There)
        );
        let ended = b"*4\r\n:1\r\n:1\r\n-ERR no such key\r\n:0\r\n";
        assert_eq!(outcome(ended).ok(), Some(Put::Done));
        let wrong = b"*4\r\n-ERR no\r\n:0\r\n-ERR no such key\r\n:0\r\n";
        assert_eq!(outcome(wrong).ok(), refused("ERR no"));
    }

    #[test]
    fn deadlines_are_compared_with_tolerance() {
        assert!(is_same_end(b":-1\r\n", NO_END));
        assert!(!is_same_end(b":-2\r\n", NO_END));
        assert!(!is_same_end(b":5000\r\n", NO_END));
        assert!(!is_same_end(b":-1\r\n", 5000));
        assert!(is_same_end(b":5999\r\n", 5000));
        assert!(!is_same_end(b":7000\r\n", 5000));
    }
}
