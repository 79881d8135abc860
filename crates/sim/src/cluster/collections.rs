//! Requests on collections, whose linearizability is checked with the model for strings.
//!
//! A hash field acts as a string that is set, read and removed. A list or stream of equally long elements
//! acts as a string to which they are appended. A member of a sorted set is a string that holds its score,
//! and a member of a set is a string that exists or not. So only requests and replies are translated, and no
//! second model is needed, which could repeat the mistakes of the first.
//!
//! In a history, a list is named by its key, and a field by its key, a separator and its own name.

use kvorum_history::strings::{Input, KeyInput, Ttl};

use super::client::Request;
use super::reply::Reply;
use super::workload::{Call, Worker, call, request};
use crate::world::ms;

/// The fixed size of a list or stream element. The checker models both as strings of concatenated elements,
/// so an element count must convert to a string length.
const ELEMENT_BYTES: usize = 14;

/// The separator between a hash's key and a field, in the name under which the field's history is kept.
const MARK: char = '#';

/// The key prefixes of lists, streams, sets and sorted sets.
const LIST: &str = "q";
const STREAM: &str = "r";
const SET: &str = "s";
const SORTED_SET: &str = "z";

/// Returns the name under which the linearizability check treats a hash field as a key of its own.
pub(super) fn field_name(hash: &str, field: &str) -> String {
    format!("{hash}{MARK}{field}")
}

/// Returns the request that reads the key, hash field or set member that the history calls `name`.
pub(super) fn read_of(name: &[u8]) -> Request {
    let mut parts = name.splitn(2, |byte| char::from(*byte) == MARK);
    let key = parts.next().unwrap_or_default().to_vec();
    let is = |kind: &str| key.starts_with(kind.as_bytes());
    match parts.next() {
        Some(member) if is(SET) => vec![b"SISMEMBER".to_vec(), key, member.to_vec()],
        Some(member) if is(SORTED_SET) => vec![b"ZSCORE".to_vec(), key, member.to_vec()],
        Some(field) => vec![b"HGET".to_vec(), key, field.to_vec()],
        None if is(STREAM) => vec![b"XRANGE".to_vec(), key, b"-".to_vec(), b"+".to_vec()],
        None if key.starts_with(LIST.as_bytes()) => {
            vec![b"LRANGE".to_vec(), key, b"0".to_vec(), b"-1".to_vec()]
        }
        None => vec![b"GET".to_vec(), key],
    }
}

/// Translates the reply to a collection command into the reply of the equivalent string command.
pub(super) fn translated(request: &Request, reply: &Reply) -> Reply {
    match (&request[0][..], reply) {
        (b"HSET" | b"ZADD", Reply::Int(_)) | (b"HSETNX" | b"HSETEX" | b"SADD", Reply::Int(1)) => {
            Reply::Simple("OK".to_owned())
        }
        (b"HSETNX" | b"HSETEX" | b"SADD", Reply::Int(_)) => Reply::Bulk(None),
        (b"HPEXPIRE" | b"HPERSIST", Reply::Array(told)) => match told[..] {
            [Reply::Int(number)] => Reply::Int(number.max(0)),
            _ => reply.clone(),
        },
        (b"SISMEMBER", Reply::Int(is_there)) => {
            Reply::Bulk((*is_there == 1).then(|| MEMBER.as_bytes().into()))
        }
        (b"RPUSH" | b"LLEN" | b"XLEN", Reply::Int(len)) => Reply::Int(len * ELEMENT_BYTES as i64),
        // The reply to an atomic XADD plus XLEN. XLEN is needed, since XADD's own reply does not give the
        // length.
        (b"KVORUM.EXEC", Reply::Array(replies)) => match &replies[..] {
            [Reply::Bulk(Some(_)), Reply::Int(len)] => Reply::Int(len * ELEMENT_BYTES as i64),
            _ => reply.clone(),
        },
        (b"XRANGE", Reply::Array(entries)) => {
            let element = |entry: &Reply| match entry {
                Reply::Array(entry) => match &entry[..] {
                    [_, Reply::Array(fields)] => match &fields[..] {
                        [_, Reply::Bulk(Some(element))] => Some(element.to_vec()),
                        _ => None,
                    },
                    _ => None,
                },
                _ => None,
            };
            let elements = entries.iter().map(|entry| {
                element(entry).unwrap_or_else(|| panic!("an entry of a stream: {entry:?}"))
            });
            let whole = elements.collect::<Vec<_>>().concat();
            Reply::Bulk((!whole.is_empty()).then(|| whole.into()))
        }
        (b"LRANGE", Reply::Array(elements)) => {
            let elements = elements.iter().map(|element| match element {
                Reply::Bulk(Some(element)) => &element[..],
                other => panic!("an element of a list: {other:?}"),
            });
            let whole = elements.collect::<Vec<_>>().concat();
            Reply::Bulk((!whole.is_empty()).then(|| whole.into()))
        }
        _ => reply.clone(),
    }
}

/// The value that stands for an existing set member when it is modelled as a string key.
const MEMBER: &str = "1";

impl Worker {
    /// Returns a random request on a list, stream, hash, set or sorted set that all clients share.
    pub(super) fn collection(&mut self) -> Call {
        match self.client.below(10) {
            0..3 => return self.list(),
            3 | 4 => return self.stream(),
            5 | 6 => return self.member(),
            _ => {}
        }
        let hash = self.key("h", 2);
        let field = format!("f{}", self.client.below(3));
        let value = self.unique();
        let one = |args: &[&str], input| {
            let key = field_name(&hash, &field).as_bytes().into();
            Call {
                request: request(args),
                parts: vec![KeyInput { key, input }],
            }
        };
        let set = |exists| Input::Set {
            value: value.as_bytes().into(),
            exists,
            get: false,
            ttl: Ttl::None,
        };
        match self.client.below(12) {
            0..4 => one(&["HGET", &hash, &field], Input::Get),
            4..7 => one(&["HSET", &hash, &field, &value], set(None)),
            7 => one(&["HSETNX", &hash, &field, &value], set(Some(false))),
            8 => one(&["HDEL", &hash, &field], Input::Del),
            9 => one(&["HSTRLEN", &hash, &field], Input::StrLen),
            _ => self.fields(&hash),
        }
    }

    /// Returns a random request that sets or removes a hash field's TTL, or checks whether the field has
    /// expired. One test hash has only one field, so EXISTS and HLEN on that hash also show whether the field
    /// has expired.
    pub(super) fn short_lived_field(&mut self) -> Call {
        let is_alone = self.client.chance(500);
        let hash = self.key(if is_alone { "e" } else { "ee" }, 1);
        let field = format!("f{}", self.client.below(if is_alone { 1 } else { 2 }));
        let (value, life) = (self.unique(), 10 + self.client.below(2_500));
        let set = |exists, ttl| Input::Set {
            value: value.as_bytes().into(),
            exists,
            get: false,
            ttl,
        };
        let (anew, named) = (Ttl::Set(ms(life)), format!("FIELDS 1 {field}"));
        let (line, input) = match self.client.below(16) {
            0..3 if is_alone => (format!("EXISTS {hash}"), Input::Exists),
            3 | 4 if is_alone => (format!("HLEN {hash}"), Input::Exists),
            0..7 => (format!("HGET {hash} {field}"), Input::Get),
            7..10 => (
                format!("HSETEX {hash} PX {life} {named} {value}"),
                set(None, anew),
            ),
            10 | 11 => (
                format!("HSETEX {hash} FNX PX {life} {named} {value}"),
                set(Some(false), anew),
            ),
            12 => (
                format!("HSETEX {hash} KEEPTTL {named} {value}"),
                set(None, Ttl::Keep),
            ),
            13 => (
                format!("HPEXPIRE {hash} {life} {named}"),
                Input::Expire(ms(life)),
            ),
            14 => (format!("HPERSIST {hash} {named}"), Input::Persist),
            _ => (format!("HDEL {hash} {field}"), Input::Del),
        };
        let key = field_name(&hash, &field).as_bytes().into();
        Call {
            request: request(&line.split(' ').collect::<Vec<_>>()),
            parts: vec![KeyInput { key, input }],
        }
    }

    /// Returns an HMGET or HSET of all three fields of `hash`.
    fn fields(&mut self, hash: &str) -> Call {
        let reads = self.client.chance(500);
        let mut request = request(&[if reads { "HMGET" } else { "HSET" }, hash]);
        let mut parts = Vec::new();
        for number in 0..3 {
            let field = format!("f{number}");
            let key = field_name(hash, &field).as_bytes().into();
            request.push(field.into_bytes());
            let mut input = Input::Get;
            if !reads {
                let value = self.unique();
                request.push(value.as_bytes().to_vec());
                input = Input::set(value.as_bytes());
            }
            parts.push(KeyInput { key, input });
        }
        Call { request, parts }
    }

    /// Returns a random request on one member of a set or sorted set.
    fn member(&mut self) -> Call {
        let is_sorted = self.client.chance(500);
        let set = self.key(if is_sorted { SORTED_SET } else { SET }, 2);
        let member = format!("m{}", self.client.below(3));
        // A score must be numeric, so replace the other characters of the unique value. It stays unique.
        let score = self.unique().replace('c', "1").replace('-', "000000");
        let (args, input) = match (self.client.below(8), is_sorted) {
            (0..3, true) => (vec!["ZSCORE", &set, &member], Input::Get),
            (0..3, false) => (vec!["SISMEMBER", &set, &member], Input::Get),
            (3, true) => (vec!["ZREM", &set, &member], Input::Del),
            (3, false) => (vec!["SREM", &set, &member], Input::Del),
            (_, true) => (
                vec!["ZADD", &set, &score, &member],
                Input::set(score.as_bytes()),
            ),
            (_, false) => {
                let added = Input::Set {
                    value: MEMBER.as_bytes().into(),
                    exists: Some(false),
                    get: false,
                    ttl: Ttl::None,
                };
                (vec!["SADD", &set, &member], added)
            }
        };
        let key = field_name(&set, &member).as_bytes().into();
        Call {
            request: request(&args),
            parts: vec![KeyInput { key, input }],
        }
    }

    fn stream(&mut self) -> Call {
        let key = self.key(STREAM, 2);
        let element = format!("{:;<ELEMENT_BYTES$}", self.unique());
        assert_eq!(element.len(), ELEMENT_BYTES, "{element}");
        match self.client.below(10) {
            0..5 => {
                let args = [
                    "KVORUM.EXEC",
                    "0",
                    "2",
                    "5",
                    "XADD",
                    &key,
                    "*",
                    "f",
                    &element,
                    "2",
                    "XLEN",
                    &key,
                ];
                let input = Input::Append(element.as_bytes().into());
                Call {
                    request: request(&args),
                    parts: vec![KeyInput {
                        key: key.as_bytes().into(),
                        input,
                    }],
                }
            }
            5 => call(&["XLEN", &key], Input::StrLen),
            6 => call(&["DEL", &key], Input::Del),
            _ => call(&["XRANGE", &key, "-", "+"], Input::Get),
        }
    }

    fn list(&mut self) -> Call {
        let key = self.key(LIST, 2);
        let element = format!("{:;<ELEMENT_BYTES$}", self.unique());
        assert_eq!(element.len(), ELEMENT_BYTES, "{element}");
        match self.client.below(10) {
            0..5 => {
                let input = Input::Append(element.as_bytes().into());
                call(&["RPUSH", &key, &element], input)
            }
            5 => call(&["LLEN", &key], Input::StrLen),
            6 => call(&["DEL", &key], Input::Del),
            _ => call(&["LRANGE", &key, "0", "-1"], Input::Get),
        }
    }
}
