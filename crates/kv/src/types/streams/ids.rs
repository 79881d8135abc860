//! Parses stream ids as clients write them.

use kvorum_keyspace::collection::stream::Id;
use kvorum_resp::Args;

use crate::refusal::{Refusal, fixed};

const INVALID_ID: Refusal = fixed("ERR Invalid stream ID specified as stream command argument");
const INVALID_START: Refusal = fixed("ERR invalid start ID for the interval");
const INVALID_END: Refusal = fixed("ERR invalid end ID for the interval");

/// Parses a number as `strtoull` does, ignoring leading spaces.
pub(super) fn number(text: &[u8]) -> Result<u64, Refusal> {
    let text = std::str::from_utf8(text).ok();
    let digits = text.map(|text| text.trim_start_matches([' ', '\t', '\n', '\x0b', '\x0c', '\r']));
    digits
        .and_then(|digits| digits.parse().ok())
        .ok_or(INVALID_ID)
}

/// Parses `ms` or `ms-sequence`; the sequence defaults to zero.
pub(super) fn parse_id(text: &[u8]) -> Result<Id, Refusal> {
    with_default(text, 0)
}

pub(super) fn parse_ids(texts: Args<'_>) -> Result<Vec<Id>, Refusal> {
    texts.iter().map(parse_id).collect()
}

fn with_default(text: &[u8], sequence: u64) -> Result<Id, Refusal> {
    let mut parts = text.splitn(2, |letter| *letter == b'-');
    let ms = number(parts.next().unwrap_or_default())?;
    let sequence = parts.next().map_or(Ok(sequence), number)?;
    Ok(Id { ms, sequence })
}

/// Parses an id, or `-` or `+` for the smallest or largest.
pub(super) fn parse_any(text: &[u8], sequence: u64) -> Result<Id, Refusal> {
    match text {
        b"-" => Ok(Id::MIN),
        b"+" => Ok(Id::MAX),
        _ => with_default(text, sequence),
    }
}

/// Parses the start of an id range. A leading `(` makes it exclusive.
pub(super) fn parse_start(text: &[u8]) -> Result<Id, Refusal> {
    match text {
        [b'(', id @ ..] if !id.is_empty() => parse_id(id)?.next().ok_or(INVALID_START),
        _ => parse_any(text, 0),
    }
}

/// Parses the end of an id range. A leading `(` makes it exclusive.
pub(super) fn parse_end(text: &[u8]) -> Result<Id, Refusal> {
    match text {
        [b'(', id @ ..] if !id.is_empty() => {
            let id = with_default(id, u64::MAX)?;
            id.previous().ok_or(INVALID_END)
        }
        _ => parse_any(text, u64::MAX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_an_id() {
        let id = |ms, sequence| Ok(Id { ms, sequence });
        for (text, expected) in [
            ("5", id(5, 0)),
            ("5-7", id(5, 7)),
            ("+05-+7", id(5, 7)),
            ("18446744073709551615-18446744073709551615", Ok(Id::MAX)),
            ("18446744073709551616", Err(INVALID_ID)),
            ("", Err(INVALID_ID)),
            ("-", Err(INVALID_ID)),
            ("5-", Err(INVALID_ID)),
            ("-5", Err(INVALID_ID)),
            ("5-7-9", Err(INVALID_ID)),
            ("5-*", Err(INVALID_ID)),
            (" 5- 7", id(5, 7)),
            ("5 ", Err(INVALID_ID)),
            (" ", Err(INVALID_ID)),
        ] {
            assert_eq!(parse_id(text.as_bytes()), expected, "{text}");
        }
    }

    #[test]
    fn ends_of_ranges() {
        let id = |ms, sequence| Ok(Id { ms, sequence });
        assert_eq!(parse_start(b"5"), id(5, 0));
        assert_eq!(parse_end(b"5"), id(5, u64::MAX));
        assert_eq!(parse_start(b"(5"), id(5, 1));
        assert_eq!(parse_end(b"(5"), id(5, u64::MAX - 1));
        assert_eq!(parse_end(b"(5-0"), id(4, u64::MAX));
        assert_eq!(parse_end(b"(0-0"), Err(INVALID_END));
        let last = b"(18446744073709551615-18446744073709551615";
        assert_eq!(parse_start(last), Err(INVALID_START));
        assert_eq!(parse_start(b"(-"), Err(INVALID_ID));
        assert_eq!(parse_start(b"("), Err(INVALID_ID));
    }
}
