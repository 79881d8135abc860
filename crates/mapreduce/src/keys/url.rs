//! URLs of keys: `kv://HOST:PORT,HOST:PORT/?NAME=VALUE&NAME=VALUE`, with `%XX` for bytes that would not be
//! read as they are. The database is the parameter `db`, or the path as in a URL of Redis:
//! `kv://HOST:PORT/3`.

use std::fmt::Write as _;
use std::path::Path;

use kvorum_base::name::DATABASES;
use kvorum_secret::percent_decoded;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

use crate::error::{Error, Result};

const SCHEME: &str = "kv://";
/// The bytes of a value that are written as `%XX`.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b':')
    .remove(b'*');

pub(crate) fn is_url(name: &Path) -> bool {
    name.to_str().is_some_and(|name| name.starts_with(SCHEME))
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Url {
    /// HOST:PORT of some nodes.
    pub(crate) nodes: Vec<String>,
    params: Vec<(String, Vec<u8>)>,
}

impl Url {
    pub(crate) fn new(nodes: Vec<String>) -> Self {
        let params = Vec::new();
        Self { nodes, params }
    }

    /// Parses a URL, and refuses parameters other than `names`.
    pub(crate) fn parse(text: &str, names: &[&str]) -> Result<Self> {
        let wrong = |what: &str| {
            Error::new(format!(
                "{text}: {what}; write the URL as kv://HOST:PORT/?{}=...",
                names.first().unwrap_or(&"")
            ))
        };
        let rest = text
            .strip_prefix(SCHEME)
            .ok_or_else(|| wrong("the URL does not begin with kv://"))?;
        let (location, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (nodes, path) = location.split_once('/').unwrap_or((location, ""));
        if location.contains('@') {
            let text = "a kv:// URL takes no login: set KVORUM_USER and KVORUM_PASSWORD";
            return Err(Error::new(text));
        }
        let nodes: Vec<String> = nodes.split(',').map(str::to_owned).collect();
        if nodes.iter().any(|node| !node.contains(':')) {
            return Err(wrong("each node must be HOST:PORT"));
        }
        let mut url = Self::new(nodes);
        if !path.is_empty() {
            url = url.with("db", path.trim_end_matches('/').as_bytes());
        }
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            if !names.contains(&name) || url.get(name).is_some() {
                return Err(wrong(&format!("{name:?} is not expected")));
            }
            let value = percent_decoded(value)
                .ok_or_else(|| wrong("two hexadecimal digits must follow each %"))?;
            url.params.push((name.to_owned(), value));
        }
        if url
            .get("db")
            .is_some_and(|number| database_of(number).is_none())
        {
            return Err(wrong(&format!(
                "the database must be a number from 0 to {}",
                DATABASES - 1
            )));
        }
        Ok(url)
    }

    pub(crate) fn database(&self) -> u8 {
        self.get("db").and_then(database_of).unwrap_or(0)
    }

    pub(crate) fn get(&self, name: &str) -> Option<&[u8]> {
        let mut params = self.params.iter();
        params
            .find(|(known, _)| known == name)
            .map(|(_, value)| &value[..])
    }

    pub(crate) fn with(mut self, name: &str, value: &[u8]) -> Self {
        self.params.push((name.to_owned(), value.to_vec()));
        self
    }
}

impl std::fmt::Display for Url {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{SCHEME}{}/", self.nodes.join(","))?;
        for (location, (name, value)) in self.params.iter().enumerate() {
            f.write_char(if location == 0 { '?' } else { '&' })?;
            write!(f, "{name}={}", percent_encode(value, ESCAPED))?;
        }
        Ok(())
    }
}

fn database_of(number: &[u8]) -> Option<u8> {
    str::from_utf8(number)
        .ok()?
        .parse()
        .ok()
        .filter(|number| *number < DATABASES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_come_back() {
        let nodes = vec!["a:1".to_owned(), "[::1]:2".to_owned()];
        let url = Url::new(nodes)
            .with("view", b"v:1")
            .with("match", "ä&b=c%* ".as_bytes());
        let text = url.to_string();
        assert_eq!(
            text,
            "kv://a:1,[::1]:2/?view=v:1&match=%C3%A4%26b%3Dc%25*%20"
        );
        assert_eq!(Url::parse(&text, &["match", "view"]).expect("a URL"), url);
        assert!(is_url(Path::new(&text)) && !is_url(Path::new("kv/a")));
        assert!(Url::parse(&text, &["match"]).is_err(), "view is unknown");
    }

    #[test]
    fn what_users_write() {
        let url = Url::parse("kv://h:1/?match=user:*", &["match"]).expect("a URL");
        assert_eq!(url.get("match"), Some(&b"user:*"[..]));
        for plain in ["kv://h:1", "kv://h:1/", "kv://h:1/?"] {
            assert_eq!(
                Url::parse(plain, &["match"]).expect(plain).get("match"),
                None
            );
        }
        for wrong in [
            "kv://",
            "kv://h",
            "kv://h:1/x",
            "kv://h:1/16",
            "kv://h:1/?x=1",
            "kv://h:1/?match=%1",
            "http://h:1/",
            "kv://h:1/?match=a&match=b",
        ] {
            assert!(Url::parse(wrong, &["match"]).is_err(), "{wrong}");
        }
    }
}
