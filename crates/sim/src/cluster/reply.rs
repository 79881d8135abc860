//! A client's RESP parser. It is separate from the server's codec, so that the two cannot share a bug.

use std::rc::Rc;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reply {
    Simple(String),
    Error(String),
    Int(i64),
    /// A bulk string; `None` for null.
    Bulk(Option<Rc<[u8]>>),
    Array(Vec<Reply>),
}

impl Reply {
    /// Parses one RESP2 reply from the start of `bytes`, and returns it with its length. Returns `None` if
    /// the reply is incomplete.
    ///
    /// # Panics
    /// If the bytes are not valid RESP.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<(Self, usize)> {
        Self::parse_version(bytes, 2)
    }

    /// Returns the reply's strings and numbers, separated by spaces. A null becomes `nil`.
    #[must_use]
    pub fn args(&self) -> String {
        match self {
            Self::Simple(text) | Self::Error(text) => text.clone(),
            Self::Int(number) => number.to_string(),
            Self::Bulk(None) => "nil".to_owned(),
            Self::Bulk(Some(bytes)) => String::from_utf8_lossy(bytes).into_owned(),
            Self::Array(parts) => Vec::from_iter(parts.iter().map(Self::args)).join(" "),
        }
    }

    /// Reads a reply of this version of RESP. Maps and pushes become arrays.
    pub(super) fn parse_version(bytes: &[u8], version: u8) -> Option<(Self, usize)> {
        let end = bytes.windows(2).position(|pair| pair == b"\r\n")?;
        let line = std::str::from_utf8(&bytes[1..end]).expect("a line of text");
        let number = || -> i64 { line.parse().unwrap_or_else(|_| panic!("no number: {line}")) };
        let after = end + 2;
        match bytes[0] {
            b'+' => Some((Self::Simple(line.to_owned()), after)),
            b'-' => Some((Self::Error(line.to_owned()), after)),
            b':' => Some((Self::Int(number()), after)),
            b'$' if number() < 0 => Some((Self::Bulk(None), after)),
            b'$' => {
                let len = number() as usize;
                let value = bytes.get(after..after + len + 2)?;
                assert_eq!(&value[len..], b"\r\n", "the end of a bulk reply");
                Some((Self::Bulk(Some(value[..len].into())), after + len + 2))
            }
            b'_' if version == 3 => Some((Self::Bulk(None), after)),
            kind @ (b'*' | b'%' | b'>') if kind == b'*' || version == 3 => {
                let mut items = Vec::new();
                let mut at = after;
                for _ in 0..number().max(0) * (1 + i64::from(kind == b'%')) {
                    let (item, taken) = Self::parse_version(&bytes[at..], version)?;
                    items.push(item);
                    at += taken;
                }
                Some((Self::Array(items), at))
            }
            other => panic!("a reply begins with {other}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_read_wherever_they_are_cut() {
        let bytes = b"*3\r\n$3\r\na\r\n\r\n:-7\r\n*1\r\n$-1\r\n-ERR no\r\n";
        let whole = Reply::Array(vec![
            Reply::Bulk(Some(b"a\r\n"[..].into())),
            Reply::Int(-7),
            Reply::Array(vec![Reply::Bulk(None)]),
        ]);
        let len = bytes.len() - 9;
        for cut in 0..len {
            assert_eq!(Reply::parse(&bytes[..cut]), None, "cut at {cut}");
        }
        assert_eq!(Reply::parse(bytes), Some((whole, len)));
        let error = Reply::Error("ERR no".to_owned());
        assert_eq!(Reply::parse(&bytes[len..]), Some((error, 9)));
    }
}
