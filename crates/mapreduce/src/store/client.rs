//! The commands that jobs send to the store, as blocking calls on [`kvorum_client`] with decoded replies.
//!
//! Every request here is idempotent. So [`Store::query`] never returns an unknown outcome (a broken
//! connection, a timeout, `-UNKNOWN`): it retries the request until it has an answer, or its own timeout has
//! passed.

use std::io;
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use kvorum_client::mark::{self, Failure, Mark, Shard};
use kvorum_client::{Cluster, Login, Purpose, Request, Retry, Runtime};
use kvorum_resp::answer::{Element, Elements};
use kvorum_resp::request::put_args;
use kvorum_tls::blocking::Stream;

use crate::error::{Error, Result};

const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum nesting of arrays in a reply: enough for CLUSTER SLOTS, and for collections.
const REPLY_DEPTH_MAX: u32 = 5;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Reply {
    Simple(String),
    Error(String),
    Integer(i64),
    Bulk(Option<Vec<u8>>),
    Array(Vec<Reply>),
}

pub(crate) struct Store {
    cluster: Cluster,
    /// How long one request is retried.
    timeout: Duration,
    /// The async runtime for the connections, which the first request creates.
    runtime: Option<Runtime>,
}

/// The outcome of one attempt at a request.
pub(crate) enum Try {
    Reply(Reply),
    /// A redirect to this address.
    Elsewhere(String),
    /// The request failed for this reason, but a retry may succeed.
    Again(String),
}

impl Try {
    pub(crate) fn of(reply: kvorum_client::Result<Vec<u8>>) -> Self {
        match reply.map(|reply| decode(&reply)) {
            Ok(Reply::Error(text)) => judge(text),
            Ok(reply) => Self::Reply(reply),
            Err(error) if error.is_denied() => Self::Reply(Reply::Error(error.into())),
            Err(error) => Self::Again(error.into()),
        }
    }
}

impl Store {
    pub(crate) fn new(seeds: &[String], login: Login, timeout: Duration) -> Self {
        let mut cluster = Cluster::new(seeds, login, Purpose::Keys);
        cluster.reply_timeout = REPLY_TIMEOUT;
        Self {
            cluster,
            timeout,
            runtime: None,
        }
    }

    /// Retries a request until there is an answer. `key`, a key of the request, selects the node.
    ///
    /// # Errors
    /// If there is none within the timeout, or if the store refuses.
    pub(crate) fn query(&mut self, key: &str, args: &[&[u8]]) -> Result<Reply> {
        let (request, timeout) = ([Request::new(key.as_bytes(), args)], self.timeout);
        let replies = self.wait(async |cluster| cluster.query(&request, timeout).await);
        match replies.map(|replies| decode(&replies[0])) {
            Ok(Reply::Error(text)) => Err(Error::new(format!("the store refuses: {text}"))),
            Ok(reply) => Ok(reply),
            Err(kvorum_client::Error::Unavailable(reason)) => {
                Err(Error::new(format!("the store does not answer: {reason}")))
            }
            Err(error) => Err(Error::new(error)),
        }
    }

    pub(crate) fn get(&mut self, key: &str) -> Result<Option<Vec<u8>>> {
        match self.query(key, &[b"GET", key.as_bytes()])? {
            Reply::Bulk(value) => Ok(value),
            other => Err(senseless("GET", &other)),
        }
    }

    /// Fetches the values of keys that share a hash tag.
    pub(crate) fn get_all(&mut self, keys: &[String]) -> Result<Vec<Option<Vec<u8>>>> {
        let Some(first) = keys.first() else {
            return Ok(Vec::new());
        };
        let mut args: Vec<&[u8]> = vec![b"MGET"];
        args.extend(keys.iter().map(String::as_bytes));
        let values = match self.query(first, &args)? {
            Reply::Array(items) if items.len() == keys.len() => items,
            other => return Err(senseless("MGET", &other)),
        };
        let value = |reply| match reply {
            Reply::Bulk(value) => Ok(value),
            other => Err(senseless("MGET", &other)),
        };
        values.into_iter().map(value).collect()
    }

    pub(crate) fn set(&mut self, key: &str, value: &[u8]) -> Result<()> {
        self.query(key, &[b"SET", key.as_bytes(), value]).map(drop)
    }

    pub(crate) fn set_for(&mut self, key: &str, value: &[u8], life: Duration) -> Result<()> {
        let life = life.as_millis().to_string();
        let args = [b"SET", key.as_bytes(), value, b"PX", life.as_bytes()];
        self.query(key, &args).map(drop)
    }

    /// Sets a key unless it exists. If the key holds a value other than `value`, returns that value. `value`
    /// must be unique to this writer, so that a retry recognises its own earlier write.
    pub(crate) fn set_once(&mut self, key: &str, value: &[u8]) -> Result<Option<Vec<u8>>> {
        let args = [b"SET", key.as_bytes(), value, b"NX", b"GET"];
        match self.query(key, &args)? {
            Reply::Bulk(there) => Ok(there.filter(|there| there != value)),
            other => Err(senseless("SET", &other)),
        }
    }

    /// Appends to a key's value. That may happen twice, if the request is retried after an unknown outcome.
    pub(crate) fn append(&mut self, key: &str, value: &[u8]) -> Result<()> {
        self.query(key, &[b"APPEND", key.as_bytes(), value])
            .map(drop)
    }

    /// Sends a request to one server, once. The caller decides whether and where to ask again.
    pub(crate) fn try_at(&mut self, at: &str, args: &[&[u8]]) -> Try {
        Try::of(self.query_at(at, args))
    }

    /// As [`Self::try_at`], but the reply is not decoded.
    pub(crate) fn query_at(&mut self, at: &str, args: &[&[u8]]) -> kvorum_client::Result<Vec<u8>> {
        self.wait(async |cluster| cluster.query_at(at, args).await)
    }

    /// Sends requests in one pipeline, and returns the replies up to any error. The outcome of the remaining
    /// requests is unknown, and the connection is then not reused.
    pub(crate) fn pipeline(
        &mut self,
        at: &str,
        requests: &[Vec<&[u8]>],
    ) -> (Vec<Reply>, Option<io::Error>) {
        let (mut bytes, count) = (Vec::new(), requests.len());
        requests.iter().for_each(|args| put_args(&mut bytes, args));
        let sent = self.wait(async |cluster| Ok(cluster.pipeline(at, &bytes, count).await));
        let (replies, error) = sent.unwrap_or_else(|error| (Vec::new(), Some(error)));
        let replies = replies.iter().map(|reply| decode(reply));
        (replies.collect(), error.map(io::Error::other))
    }

    /// Tries once to take a consistent snapshot of these shards: see [`mark::try_once`].
    pub(crate) fn mark(&mut self, shards: &[Shard], hold_ms: u64) -> Result<Mark, Failure> {
        self.wait(async |cluster| Ok(mark::try_once(cluster, shards, hold_ms, false, None).await))
            .unwrap_or_else(|error| Err(Failure::Spoiled(error.into())))
    }

    fn wait<T>(
        &mut self,
        request: impl AsyncFnOnce(&mut Cluster) -> kvorum_client::Result<T>,
    ) -> kvorum_client::Result<T> {
        let runtime = match &mut self.runtime {
            Some(runtime) => runtime,
            none => none.insert(Runtime::new()?),
        };
        runtime.block_on(request(&mut self.cluster))
    }
}

/// Classifies an error reply as a redirect, a reason to retry, or a final answer.
pub(crate) fn judge(text: String) -> Try {
    match Retry::of(&text) {
        Some(Retry::Moved(_, to)) => Try::Elsewhere(to.to_owned()),
        Some(_) => Try::Again(text),
        None => Try::Reply(Reply::Error(text)),
    }
}

fn senseless(command: &str, reply: &Reply) -> Error {
    Error::new(format!("the store answers {command} with {reply:?}"))
}

/// Connects to the first of a name's addresses that answers. `timeout` is also the read timeout.
pub(crate) fn dial(at: &str, timeout: Duration) -> io::Result<Stream> {
    let mut last = io::Error::new(io::ErrorKind::NotFound, "it has no address");
    for address in at.to_socket_addrs()? {
        match TcpStream::connect_timeout(&address, timeout) {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                stream.set_read_timeout(Some(timeout))?;
                return kvorum_tls::of_process().dial_blocking(stream, at);
            }
            Err(error) => last = error,
        }
    }
    Err(last)
}

fn decode(reply: &[u8]) -> Reply {
    read_reply(&mut Elements::new(reply), 0)
        .unwrap_or_else(|| Reply::Error("its reply is malformed".into()))
}

fn read_reply(from: &mut Elements<'_>, depth: u32) -> Option<Reply> {
    let is_simple = from.rest().starts_with(b"+");
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    Some(match from.element()? {
        Element::Text(bytes) if is_simple => Reply::Simple(text(bytes)),
        Element::Text(bytes) => Reply::Bulk(Some(bytes.to_vec())),
        Element::Error(bytes) => Reply::Error(text(bytes)),
        Element::Integer(number) => Reply::Integer(number),
        Element::Null => Reply::Bulk(None),
        Element::Array(len) if depth < REPLY_DEPTH_MAX => {
            let items = (0..len).map(|_| read_reply(from, depth + 1));
            Reply::Array(items.collect::<Option<_>>()?)
        }
        Element::Array(_) | Element::Other => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_read() {
        let mut bytes = Elements::new(
            b"+OK\r\n-ERR no\r\n:-5\r\n$-1\r\n$4\r\na\r\nb\r\n*2\r\n$1\r\nx\r\n$-1\r\n",
        );
        let mut next = || read_reply(&mut bytes, 0).expect("a reply");
        assert_eq!(next(), Reply::Simple("OK".to_owned()));
        assert_eq!(next(), Reply::Error("ERR no".to_owned()));
        assert_eq!(next(), Reply::Integer(-5));
        assert_eq!(next(), Reply::Bulk(None));
        assert_eq!(next(), Reply::Bulk(Some(b"a\r\nb".to_vec())));
        let items = vec![Reply::Bulk(Some(b"x".to_vec())), Reply::Bulk(None)];
        assert_eq!(next(), Reply::Array(items));
        for bad in [
            &b""[..],
            b"+OK",
            b"$3\r\nab",
            b"$99999999999\r\n",
            b"*1\r\n*1\r\n*1\r\n*1\r\n*1\r\n*1\r\n:1\r\n",
            b"?\r\n",
            b"\r\n",
        ] {
            assert!(read_reply(&mut Elements::new(bad), 0).is_none(), "{bad:?}");
        }
    }

    #[test]
    fn who_may_ask_again_and_where() {
        let moved = judge("MOVED 12 10.0.0.1:7001".to_owned());
        assert!(matches!(moved, Try::Elsewhere(to) if to == "10.0.0.1:7001"));
        assert!(matches!(judge("UNKNOWN".to_owned()), Try::Again(_)));
        assert!(matches!(judge("ERR no".to_owned()), Try::Reply(_)));
    }
}
