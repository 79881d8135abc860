//! Replies that outlive their request: a session keeps them for a retry, which may come over another
//! connection in another version of the protocol.
//!
//! The stored form is RESP3, with additions for the distinctions that only RESP2 makes: `*-1` (a null array),
//! `P<count>` (a list of pairs) and `p` (one pair), `T<count>` (a table), `t` (one row), and `V<length>`
//! twice (a shape for each version). It is part of the replicated state, so the same reply always has the
//! same bytes.

use kvorum_base::Malformed;

use crate::answer::Scanner;
use crate::number::parse_integer;
use crate::replies::{EITHER, PAIR, PAIRS, ROW, Replies, TABLE};
use crate::{OutBuf, Version};

/// Returns the stored form, independent of the protocol version, of the reply that `write` makes.
pub fn store(write: impl FnOnce(&mut Replies<'_>)) -> Vec<u8> {
    let mut stored = Vec::new();
    write(&mut Replies::stored(&mut stored));
    stored
}

/// Writes a reply from its stored (protocol-neutral) encoding. Writes nothing if that is malformed.
///
/// # Errors
/// If the bytes are not one whole stored reply.
pub fn replay_stored(stored: &[u8], replies: &mut Replies<'_>) -> Result<(), Malformed> {
    check_stored(stored)?;
    walk(stored, false, replies)
}

/// Writes a reply from its stored (protocol-neutral) encoding, which must be known to be valid.
///
/// # Panics
/// If it is malformed.
pub fn replay(stored: &[u8], replies: &mut Replies<'_>) {
    if let Err(error) = replay_stored(stored, replies) {
        panic!("a stored reply: {error}");
    }
}

/// Checks that the bytes are one whole reply in the stored (protocol-neutral) encoding.
///
/// # Errors
/// If they are not.
pub fn check_stored(stored: &[u8]) -> Result<(), Malformed> {
    check(stored, false)
}

/// Validates a reply in the stored (protocol-neutral) encoding. `is_shape` means that the bytes are the RESP2
/// or RESP3 variant of one element, and must not contain further variants.
fn check(stored: &[u8], is_shape: bool) -> Result<(), Malformed> {
    let mut nobody = Replies::nobody();
    walk(stored, is_shape, &mut nobody)?;
    if nobody.is_whole() {
        Ok(())
    } else {
        Err(malformed("stored reply", stored.len()))
    }
}

/// Returns whether untrusted bytes in the stored (protocol-neutral) encoding yield exactly one reply in both
/// RESP2 and RESP3. A pair outside a list, for example, is two replies, and on a shared connection the second
/// would reach another client.
#[must_use]
pub fn is_one_reply(stored: &[u8]) -> bool {
    [Version::Resp2, Version::Resp3].into_iter().all(|version| {
        let mut out = OutBuf::new();
        replay_stored(stored, &mut Replies::client(&mut out, version)).is_ok()
            && Scanner::default().advance(&out.to_vec()) == Ok(Some(out.len()))
    })
}

/// Copies a stored reply to `replies`. It needs no recursion, as [`Replies`] counts the elements still due.
fn walk(stored: &[u8], is_shape: bool, replies: &mut Replies<'_>) -> Result<(), Malformed> {
    let mut at = 0;
    while at < stored.len() {
        if replies.is_whole() {
            return Err(malformed("stored reply with a rest", at));
        }
        if stored[at] == EITHER && !is_shape {
            let old = shape(stored, &mut at)?;
            replies.either(old, shape(stored, &mut at)?);
            continue;
        }
        let line_end = stored[at..]
            .windows(2)
            .position(|pair| pair == b"\r\n")
            .ok_or(malformed("stored line", at))?;
        let line = &stored[at + 1..at + line_end.max(1)];
        if line.contains(&b'\r') || line.contains(&b'\n') {
            return Err(malformed("stored line with a line end in it", at));
        }
        let body = at + line_end + 2;
        at = element(stored, at, line, body, replies)?;
    }
    Ok(())
}

/// Reads and checks the RESP2 or the RESP3 variant of a [`Replies::by_version`] element.
fn shape<'a>(stored: &'a [u8], at: &mut usize) -> Result<&'a [u8], Malformed> {
    let split = || {
        let rest = stored[*at..].strip_prefix(&[EITHER])?;
        let (digits, rest) = rest.split_at(rest.iter().position(|byte| *byte == b'\r')?);
        let len = usize::try_from(parse_integer(digits)?).ok()?;
        let (shape, rest) = rest.strip_prefix(b"\r\n")?.split_at_checked(len)?;
        Some((shape, rest.strip_prefix(b"\r\n")?))
    };
    let (shape, rest) = split().ok_or(malformed("stored shape", *at))?;
    *at = stored.len() - rest.len();
    check(shape, true).map(|()| shape)
}

/// Copies the stored element at offset `at`, whose first line is `line`. Returns the next one's offset.
fn element(
    stored: &[u8],
    at: usize,
    line: &[u8],
    body: usize,
    replies: &mut Replies<'_>,
) -> Result<usize, Malformed> {
    let text = || std::str::from_utf8(line).map_err(|_| malformed("stored text", at));
    let count = || {
        parse_integer(line)
            .and_then(|count| usize::try_from(count).ok())
            // An element takes at least three bytes, so a larger count cannot be valid.
            .filter(|count| *count <= stored.len())
            .ok_or(malformed("stored count", at))
    };
    match stored[at] {
        b'+' => replies.simple(text()?),
        b'-' => replies.error_bytes(line),
        b':' => replies.integer(parse_integer(line).ok_or(malformed("stored integer", at))?),
        b'*' if line == b"-1" => replies.null_array(),
        b'*' => replies.array(count()?),
        b'%' => replies.map(count()?),
        b'~' => replies.set(count()?),
        b'>' => replies.push(count()?),
        PAIRS => replies.pairs(count()?),
        PAIR if line.is_empty() => replies.pair(),
        TABLE => replies.table(count()?),
        ROW if line.is_empty() => replies.row(),
        b'_' if line.is_empty() => replies.null(),
        b'#' if line == b"t" => replies.boolean(true),
        b'#' if line == b"f" => replies.boolean(false),
        kind @ (b',' | b'(') => replies.line_or_bulk(kind, line),
        kind @ (b'$' | b'=') => {
            let end = body + count()?;
            if stored.get(end..end + 2) != Some(b"\r\n") {
                return Err(malformed("stored bulk", at));
            }
            let bytes = &stored[body..end];
            if kind == b'$' {
                replies.bulk(bytes);
            } else {
                let (format, text) = std::str::from_utf8(bytes)
                    .ok()
                    .and_then(|text| text.split_once(':'))
                    .filter(|(format, _)| format.len() == 3)
                    .ok_or(malformed("stored verbatim text", at))?;
                replies.verbatim(format, text);
            }
            return Ok(end + 2);
        }
        _ => return Err(malformed("stored type", at)),
    }
    Ok(body)
}

fn malformed(what: &'static str, at: usize) -> Malformed {
    Malformed { what, at }
}

/// Fuzz target: panics unless arbitrary bytes are refused or replay to the same stored reply.
pub fn fuzz(data: &[u8]) {
    let mut again = Vec::new();
    if replay_stored(data, &mut Replies::stored(&mut again)).is_ok() {
        assert_eq!(again, data, "a stored reply has one form");
    } else {
        assert!(again.is_empty(), "a malformed reply was begun");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kvorum_base::Prng;

    fn everything(replies: &mut Replies<'_>) {
        replies.array(16);
        replies.simple("PONG");
        replies.error("ERR no");
        replies.integer(i64::MIN);
        replies.bulk(b"a\r\nb");
        replies.null();
        replies.null_array();
        replies.array(0);
        replies.map(1);
        replies.bulk(b"k");
        replies.boolean(true);
        replies.set(1);
        replies.boolean(false);
        replies.push(1);
        replies.bulk(b"kind");
        replies.double(0.1);
        replies.big_number("-12345678901234567890");
        replies.verbatim("txt", "a:b\r\n");
        replies.pairs(1);
        replies.pair();
        replies.bulk(b"m");
        replies.double(f64::INFINITY);
        replies.table(1);
        replies.row();
        replies.bulk(b"key");
        replies.array(0);
        replies.ok();
    }

    #[test]
    fn a_stored_reply_is_the_direct_one_in_either_version() {
        let mut stored = Vec::new();
        let mut replies = Replies::stored(&mut stored);
        everything(&mut replies);
        assert!(replies.is_whole());
        for version in [Version::Resp2, Version::Resp3] {
            let (mut direct, mut replayed) = (OutBuf::new(), OutBuf::new());
            everything(&mut Replies::client(&mut direct, version));
            let mut replies = Replies::client(&mut replayed, version);
            assert_eq!(replay_stored(&stored, &mut replies), Ok(()));
            assert!(replies.is_whole());
            assert_eq!(
                direct.to_vec().escape_ascii().to_string(),
                replayed.to_vec().escape_ascii().to_string()
            );
        }
        fuzz(&stored);
    }

    #[test]
    fn a_stored_reply_has_these_bytes() {
        let mut stored = Vec::new();
        let mut replies = Replies::stored(&mut stored);
        replies.array(2);
        replies.null_array();
        replies.pairs(1);
        replies.pair();
        replies.bulk(b"m");
        replies.double(1.5);
        assert_eq!(
            stored.escape_ascii().to_string(),
            r"*2\r\n*-1\r\nP1\r\np\r\n$1\r\nm\r\n,1.5\r\n"
        );
    }

    #[test]
    fn what_is_cut_or_followed_by_a_rest_is_refused() {
        let mut stored = Vec::new();
        everything(&mut Replies::stored(&mut stored));
        for end in 0..stored.len() {
            assert!(check_stored(&stored[..end]).is_err(), "cut at {end}");
        }
        stored.extend_from_slice(b"+OK\r\n");
        assert!(check_stored(&stored).is_err());
    }

    #[test]
    fn pairs_and_rows_out_of_place_are_not_one_reply() {
        let mut stored = Vec::new();
        everything(&mut Replies::stored(&mut stored));
        assert!(is_one_reply(&stored));
        for wrong in [
            "p\r\n:1\r\n:2\r\n",
            "t\r\n:1\r\n:2\r\n",
            "P1\r\n:1\r\n",
            "T1\r\n:1\r\n",
        ] {
            assert!(!is_one_reply(wrong.as_bytes()), "{wrong}");
        }
    }

    #[test]
    fn damaged_bytes_do_not_panic() {
        let mut stored = Vec::new();
        everything(&mut Replies::stored(&mut stored));
        let mut prng = Prng::new(5);
        for _ in 0..20_000 {
            let mut damaged = stored.clone();
            for _ in 0..prng.range(1, 4) {
                let at = prng.index(damaged.len());
                damaged[at] = *prng.pick(b"*-$%Pp0123459\r\n:_=#,(").expect("a byte");
            }
            fuzz(&damaged);
        }
    }
}
