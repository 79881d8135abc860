//! The requests that read, write and compare a value, made from the description of its type.
//!
//! The *words* of a value are the reply to its read command: for a hash, fields and values in turn; for a
//! sorted set, members and scores. A part of a value has the same form, so a large one is copied in chunks.

use kvorum_kv::types::{Copying, ValueType};
use kvorum_rdb::{Kind, Part};
use kvorum_resp::answer::Elements;
use kvorum_resp::request::put_args;

use crate::equivalence::is_same_document;

/// A value type that is copied element by element. Streams and Bloom filters are not.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PlainType {
    of: &'static ValueType,
    copying: &'static Copying,
}

impl PlainType {
    fn new(of: &'static ValueType) -> Option<Self> {
        of.copying.as_ref().map(|copying| Self { of, copying })
    }

    pub(crate) fn of(name: &[u8]) -> Option<Self> {
        Self::new(ValueType::named(name)?)
    }

    pub(crate) fn of_file(kind: Kind) -> Option<Self> {
        Self::new(ValueType::of_rdb(kind)?)
    }

    pub(crate) fn in_file(self) -> Kind {
        self.of.rdb
    }

    pub(crate) fn is_string(self) -> bool {
        self.of.rdb == Kind::String
    }

    /// Returns true if the whole value is one argument, as a string or a document is.
    pub(crate) fn is_single(self) -> bool {
        self.copying.single.is_some()
    }

    /// Returns true if a collection is read by indexes, like a list, instead of by a cursor.
    pub(crate) fn is_indexed(self) -> bool {
        self.copying.scan.is_none()
    }

    pub(crate) fn has_expiries(self) -> bool {
        self.copying.has_expiries
    }

    pub(crate) fn width(self) -> usize {
        self.copying.width
    }

    pub(crate) fn part<'a>(self, element: &[&'a [u8]], expiry: Option<i64>) -> Option<Part<'a>> {
        (self.copying.part)(element, expiry)
    }

    pub(crate) fn put_read(self, key: &[u8], out: &mut Vec<u8>) {
        let (command, options) = self.copying.read;
        let options = options.iter().map(|option| option.as_bytes());
        put_args(out, &request(command, key, options));
    }

    pub(crate) fn put_len(self, key: &[u8], out: &mut Vec<u8>) {
        put_args(out, &self.of.len_request(key));
    }

    /// Appends a request for about `count` more elements: from `index` for a list, else from a scan `cursor`.
    pub(crate) fn put_walk(
        self,
        key: &[u8],
        cursor: &[u8],
        index: usize,
        count: usize,
        out: &mut Vec<u8>,
    ) {
        let Some(scan) = self.copying.scan.map(str::as_bytes) else {
            return self.put_range(key, index, count, out);
        };
        let count = count.to_string();
        put_args(out, &[scan, key, cursor, b"COUNT", count.as_bytes()]);
    }

    fn put_range(self, key: &[u8], first: usize, count: usize, out: &mut Vec<u8>) {
        let ends = [first.to_string(), ((first + count) as i64 - 1).to_string()];
        let ends = ends.iter().map(String::as_bytes);
        put_args(out, &request(self.copying.lookup, key, ends));
    }

    /// Returns the command that adds these elements to a value.
    pub(crate) fn add<'a>(self, key: &'a [u8], args: &[&'a [u8]]) -> Vec<&'a [u8]> {
        let (command, order) = self.copying.add;
        if order.is_sorted() {
            let options = self.copying.single.unwrap_or_default().iter();
            return request(
                command,
                key,
                options
                    .map(|arg| arg.as_bytes())
                    .chain(args.iter().copied()),
            );
        }
        let elements = args.chunks_exact(self.width());
        let args = elements.flat_map(|element| order.iter().map(|at| element[*at]));
        request(command, key, args)
    }

    /// Appends a request that reads the elements `args` back from the target; for a list, from `index` on.
    pub(crate) fn put_read_back(self, key: &[u8], args: &[&[u8]], index: usize, out: &mut Vec<u8>) {
        if self.is_single() {
            put_args(out, &[self.copying.lookup.as_bytes(), key]);
        } else if self.is_indexed() {
            self.put_range(key, index, args.len(), out);
        } else {
            let names = args.iter().step_by(self.width()).copied();
            put_args(out, &request(self.copying.lookup, key, names));
        }
    }

    /// Returns true if the reply to [`Self::put_read_back`] matches `args`.
    pub(crate) fn is_same(self, args: &[&[u8]], reply: &[u8]) -> bool {
        let (mut reply, confirms) = (Elements::new(reply), self.copying.confirms);
        if self.is_single() {
            return confirms(&mut reply, args);
        }
        let mut elements = args.chunks(self.width());
        reply.array() == Some(args.len() / self.width())
            && elements.all(|element| confirms(&mut reply, element))
    }

    /// Like [`Self::is_same`], but tolerates the float rounding by which RedisJSON and kvorum differ.
    pub(crate) fn is_equivalent(self, args: &[&[u8]], reply: &[u8]) -> bool {
        self.is_same(args, reply)
            || self.of.rdb == Kind::Json
                && (Elements::new(reply).text()).is_some_and(|text| is_same_document(args[0], text))
    }
}

fn request<'a>(
    name: &'a str,
    key: &'a [u8],
    rest: impl Iterator<Item = &'a [u8]>,
) -> Vec<&'a [u8]> {
    [name.as_bytes(), key].into_iter().chain(rest).collect()
}

/// Parses a reply as a string or an array of strings. Returns `None` if there is no value.
pub(crate) fn elements_of(reply: &[u8]) -> Option<Vec<&[u8]>> {
    let mut elements = Elements::new(reply);
    if reply.first() != Some(&b'*') {
        return elements.text().map(|text| vec![text]);
    }
    let count = elements.array().filter(|count| *count > 0)?;
    (0..count).map(|_| elements.text()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(name: &str) -> PlainType {
        PlainType::of(name.as_bytes()).unwrap()
    }

    #[test]
    fn what_another_server_says_is_compared_with_the_words() {
        let hash: &[&[u8]] = &[b"f", b"1", b"g", b"2"];
        assert!(of("hash").is_same(hash, b"*2\r\n$1\r\n1\r\n$1\r\n2\r\n"));
        assert!(!of("hash").is_same(hash, b"*2\r\n$1\r\n1\r\n$-1\r\n"));
        assert!(!of("hash").is_same(hash, b"-WRONGTYPE no\r\n"));
        assert!(of("set").is_same(&[b"a", b"b"], b"*2\r\n:1\r\n:1\r\n"));
        assert!(!of("set").is_same(&[b"a", b"b"], b"*2\r\n:1\r\n:0\r\n"));
        assert!(of("list").is_same(&[b"a"], b"*1\r\n$1\r\na\r\n"));
        assert!(!of("list").is_same(&[b"a", b"b"], b"*1\r\n$1\r\na\r\n"));
        assert!(of("zset").is_same(&[b"m", b"1.0"], b"*1\r\n$1\r\n1\r\n"));
        assert!(of("string").is_same(&[b""], b"$0\r\n\r\n"));
        assert!(!of("string").is_same(&[b""], b"$-1\r\n"));
    }

    #[test]
    fn words_are_those_of_the_reply() {
        assert_eq!(elements_of(b"$1\r\na\r\n"), Some(vec![&b"a"[..]]));
        assert_eq!(elements_of(b"$-1\r\n"), None);
        assert_eq!(elements_of(b"*0\r\n"), None);
        let pair = vec![&b"a"[..], b""];
        assert_eq!(elements_of(b"*2\r\n$1\r\na\r\n$0\r\n\r\n"), Some(pair));
        let added = of("zset").add(b"z", &[b"m", b"1"]);
        assert_eq!(added, [&b"ZADD"[..], b"z", b"1", b"m"]);
    }
}
