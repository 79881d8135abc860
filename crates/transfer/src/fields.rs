//! The expiry times of hash fields: fetching, writing and comparing them along with the fields.
//!
//! *Ends* are one number for each field, as HPEXPIRETIME returns them. The list is empty if every field
//! exists and none expires.

use kvorum_resp::answer::Elements;
use kvorum_resp::request::put_args;

use crate::error::{Error, Result};
use crate::plain::PlainType;
use crate::source::{NO_END, NO_KEY};
use crate::streams::{Argv, args_from};
use crate::target::END_TOLERANCE_MS;

/// Appends an HPEXPIRETIME request for the fields in `pairs`, which alternates fields and values.
pub(crate) fn put_expiry_query(key: &[u8], pairs: &[&[u8]], out: &mut Vec<u8>) {
    let count = (pairs.len() / 2).to_string();
    let mut request = vec![&b"HPEXPIRETIME"[..], key, b"FIELDS", count.as_bytes()];
    request.extend(pairs.iter().step_by(2));
    put_args(out, &request);
}

/// Parses the reply to HPEXPIRETIME. Returns no times if the server lacks the command, or the key is no
/// longer a hash.
pub(crate) fn expiries_in(reply: &[u8]) -> Result<Vec<i64>> {
    let no_expiries = [&b"-ERR unknown command"[..], b"-WRONGTYPE"];
    if no_expiries.iter().any(|text| reply.starts_with(text)) {
        return Ok(Vec::new());
    }
    let mut elements = Elements::new(reply);
    let count = elements.array();
    let expiries: Option<Vec<i64>> =
        count.and_then(|count| (0..count).map(|_| elements.integer()).collect());
    let mut expiries = expiries.ok_or_else(|| Error::of_reply(reply))?;
    if expiries.iter().all(|end| *end == NO_END) {
        expiries.clear();
    }
    Ok(expiries)
}

/// Returns true if two servers report the same expiry times, within a tolerance.
pub(crate) fn are_same(found: &[i64], wanted: &[i64]) -> bool {
    let is_same = |(found, wanted): (&i64, &i64)| {
        found == wanted || found.min(wanted) >= &0 && found.abs_diff(*wanted) <= END_TOLERANCE_MS
    };
    found.len() == wanted.len() && found.iter().zip(wanted).all(is_same)
}

/// Returns the command that adds elements to a collection. With `expiries`, returns one HSETEX for each run
/// of hash fields with the same expiry time, and omits fields that no longer exist.
pub(crate) fn adding(name: &[u8], kind: PlainType, all: &[&[u8]], expiries: &[i64]) -> Vec<Argv> {
    if expiries.is_empty() {
        return vec![args_from(&kind.add(name, all))];
    }
    let mut rest = all;
    let runs = expiries
        .chunk_by(|one, next| one == next)
        .filter_map(|run| {
            let pairs = rest.split_off(..2 * run.len())?;
            let (end, count) = (run[0].max(0).to_string(), run.len().to_string());
            let head = [
                b"HSETEX",
                name,
                b"PXAT",
                end.as_bytes(),
                b"FIELDS",
                count.as_bytes(),
            ];
            match run[0] {
                NO_KEY => None,
                NO_END => Some(args_from(&kind.add(name, pairs))),
                _ => Some(args_from(&[&head, pairs].concat())),
            }
        });
    runs.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_added_in_their_order() {
        let all: Vec<&[u8]> = "a 1 b 2 c 3 d 4".split(' ').map(str::as_bytes).collect();
        let hash = PlainType::of(b"hash").unwrap();
        let commands = adding(b"h", hash, &all, &[7, 7, NO_KEY, NO_END]);
        let lines: Vec<Vec<u8>> = commands.iter().map(|args| args.join(&b' ')).collect();
        assert_eq!(
            lines,
            [&b"HSETEX h PXAT 7 FIELDS 2 a 1 b 2"[..], b"HSET h d 4"]
        );
    }

    #[test]
    fn only_a_server_without_deadlines_may_refuse_to_tell_them() {
        assert_eq!(
            expiries_in(b"*2\r\n:-1\r\n:5\r\n").ok(),
            Some(vec![NO_END, 5])
        );
        assert_eq!(expiries_in(b"*1\r\n:-1\r\n").ok(), Some(vec![]));
        assert_eq!(
            expiries_in(b"-ERR unknown command 'HPEXPIRETIME'\r\n").ok(),
            Some(vec![])
        );
        assert!(expiries_in(b"-NOPERM no\r\n").is_err());
    }
}
