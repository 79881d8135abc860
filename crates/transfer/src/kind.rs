//! The types of values that both sides have: how each is read, written and compared.
//!
//! The *words* of a value are what its read command replies: of a hash fields and values in turn, of a sorted
//! set members and scores. A part of a value is as good as the whole: so one that is large goes in pieces.

use kvorum_resp::answer::Elements;
use kvorum_resp::request::put_words;

/// A type of values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    String,
    Hash,
    List,
    Set,
    SortedSet,
}

impl Kind {
    /// The one that TYPE calls so.
    pub(crate) fn of(name: &[u8]) -> Option<Self> {
        Some(match name {
            b"string" => Self::String,
            b"hash" => Self::Hash,
            b"list" => Self::List,
            b"set" => Self::Set,
            b"zset" => Self::SortedSet,
            _ => return None,
        })
    }

    /// The one that a file means; `None` for a stream.
    pub(crate) fn of_file(kind: kvorum_rdb::Kind) -> Option<Self> {
        let all = [
            Self::String,
            Self::Hash,
            Self::List,
            Self::Set,
            Self::SortedSet,
        ];
        all.into_iter().find(|own| own.in_file() == kind)
    }

    pub(crate) fn in_file(self) -> kvorum_rdb::Kind {
        match self {
            Self::String => kvorum_rdb::Kind::String,
            Self::Hash => kvorum_rdb::Kind::Hash,
            Self::List => kvorum_rdb::Kind::List,
            Self::Set => kvorum_rdb::Kind::Set,
            Self::SortedSet => kvorum_rdb::Kind::SortedSet,
        }
    }

    /// How many words belong together.
    pub(crate) fn width(self) -> usize {
        match self {
            Self::Hash | Self::SortedSet => 2,
            Self::String | Self::List | Self::Set => 1,
        }
    }

    /// Asks for the whole value.
    pub(crate) fn put_read(self, key: &[u8], out: &mut Vec<u8>) {
        match self {
            Self::String => put_words(out, &[b"GET", key]),
            Self::Hash => put_words(out, &[b"HGETALL", key]),
            Self::List => put_range(key, 0, -1, out),
            Self::Set => put_words(out, &[b"SMEMBERS", key]),
            Self::SortedSet => put_words(out, &[b"ZRANGE", key, b"0", b"-1", b"WITHSCORES"]),
        }
    }

    /// Asks how many elements there are.
    pub(crate) fn put_len(self, key: &[u8], out: &mut Vec<u8>) {
        let command: &[u8] = match self {
            Self::String => b"STRLEN",
            Self::Hash => b"HLEN",
            Self::List => b"LLEN",
            Self::Set => b"SCARD",
            Self::SortedSet => b"ZCARD",
        };
        put_words(out, &[command, key]);
    }

    /// Asks for the next part of a collection, of about `count` elements: of a list those from `index` on, of
    /// the others those behind `cursor`.
    pub(crate) fn put_walk(
        self,
        key: &[u8],
        (cursor, index): (&[u8], usize),
        count: usize,
        out: &mut Vec<u8>,
    ) {
        let command: &[u8] = match self {
            Self::String | Self::List => {
                let last = (index + count) as i64 - 1;
                return put_range(key, index, last, out);
            }
            Self::Hash => b"HSCAN",
            Self::Set => b"SSCAN",
            Self::SortedSet => b"ZSCAN",
        };
        let count = count.to_string();
        put_words(out, &[command, key, cursor, b"COUNT", count.as_bytes()]);
    }

    /// The command that adds words to a collection.
    pub(crate) fn add<'a>(self, key: &'a [u8], words: &[&'a [u8]]) -> Vec<&'a [u8]> {
        let command: &[u8] = match self {
            Self::String => b"APPEND",
            Self::Hash => b"HSET",
            Self::List => b"RPUSH",
            Self::Set => b"SADD",
            Self::SortedSet => b"ZADD",
        };
        let mut request = vec![command, key];
        match self {
            Self::SortedSet => {
                request.extend(words.chunks_exact(2).flat_map(|pair| [pair[1], pair[0]]));
            }
            _ => request.extend(words),
        }
        request
    }

    /// Asks the other side for the same words: of a list those from `index` on.
    pub(crate) fn put_look(self, key: &[u8], words: &[&[u8]], index: usize, out: &mut Vec<u8>) {
        let command: &[u8] = match self {
            Self::String => return put_words(out, &[b"GET", key]),
            Self::List => {
                let last = (index + words.len()) as i64 - 1;
                return put_range(key, index, last, out);
            }
            Self::Hash => b"HMGET",
            Self::Set => b"SMISMEMBER",
            Self::SortedSet => b"ZMSCORE",
        };
        let names = words.iter().step_by(self.width()).copied();
        let request: Vec<&[u8]> = [command, key].into_iter().chain(names).collect();
        put_words(out, &request);
    }

    /// Whether that is answered with what the words say.
    pub(crate) fn is_same(self, words: &[&[u8]], reply: &[u8]) -> bool {
        let mut elements = Elements::new(reply);
        if self == Self::String {
            return elements.text() == words.first().copied();
        }
        elements.array() == Some(words.len() / self.width())
            && words.chunks(self.width()).all(|element| match self {
                Self::Set => elements.integer() == Some(1),
                Self::SortedSet => is_same_score(elements.text(), element[1]),
                _ => elements.text() == element.last().copied(),
            })
    }
}

fn put_range(key: &[u8], first: usize, last: i64, out: &mut Vec<u8>) {
    let (first, last) = (first.to_string(), last.to_string());
    put_words(out, &[b"LRANGE", key, first.as_bytes(), last.as_bytes()]);
}

/// Servers write one number in several ways: 0.1, or 0.10000000000000001.
fn is_same_score(found: Option<&[u8]>, wanted: &[u8]) -> bool {
    let number = |text: &[u8]| std::str::from_utf8(text).ok()?.parse::<f64>().ok();
    match (found.and_then(number), number(wanted)) {
        (Some(found), Some(wanted)) => found == wanted,
        _ => false,
    }
}

/// The words of a reply: a string, or a list of them. `None` if there is no value.
pub(crate) fn words_of(reply: &[u8]) -> Option<Vec<&[u8]>> {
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

    #[test]
    fn scores_are_numbers() {
        assert!(is_same_score(Some(b"0.1"), b"0.10000000000000001"));
        assert!(is_same_score(Some(b"inf"), b"inf"));
        assert!(is_same_score(Some(b"-1e+300"), b"-1e300"));
        assert!(!is_same_score(Some(b"0.1"), b"0.2"));
        assert!(!is_same_score(None, b"0.2"));
    }

    #[test]
    fn what_another_server_says_is_compared_with_the_words() {
        let hash: &[&[u8]] = &[b"f", b"1", b"g", b"2"];
        assert!(Kind::Hash.is_same(hash, b"*2\r\n$1\r\n1\r\n$1\r\n2\r\n"));
        assert!(!Kind::Hash.is_same(hash, b"*2\r\n$1\r\n1\r\n$-1\r\n"));
        assert!(!Kind::Hash.is_same(hash, b"-WRONGTYPE no\r\n"));
        assert!(Kind::Set.is_same(&[b"a", b"b"], b"*2\r\n:1\r\n:1\r\n"));
        assert!(!Kind::Set.is_same(&[b"a", b"b"], b"*2\r\n:1\r\n:0\r\n"));
        assert!(Kind::List.is_same(&[b"a"], b"*1\r\n$1\r\na\r\n"));
        assert!(!Kind::List.is_same(&[b"a", b"b"], b"*1\r\n$1\r\na\r\n"));
        assert!(Kind::SortedSet.is_same(&[b"m", b"1.0"], b"*1\r\n$1\r\n1\r\n"));
        assert!(Kind::String.is_same(&[b""], b"$0\r\n\r\n"));
        assert!(!Kind::String.is_same(&[b""], b"$-1\r\n"));
    }

    #[test]
    fn words_are_those_of_the_reply() {
        assert_eq!(words_of(b"$1\r\na\r\n"), Some(vec![&b"a"[..]]));
        assert_eq!(words_of(b"$-1\r\n"), None);
        assert_eq!(words_of(b"*0\r\n"), None);
        let pair = vec![&b"a"[..], b""];
        assert_eq!(words_of(b"*2\r\n$1\r\na\r\n$0\r\n\r\n"), Some(pair));
        let added = Kind::SortedSet.add(b"z", &[b"m", b"1"]);
        assert_eq!(added, [&b"ZADD"[..], b"z", b"1", b"m"]);
    }
}
