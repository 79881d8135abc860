//! The timeouts of blocking commands. The module `blocked` has the conditions that they wait for.
//!
//! In this crate a blocking command is an ordinary read or write: without data it immediately replies with
//! null, as it also does in a transaction or session. The front end retries it later, guided by [`Waits`].

use kvorum_keyspace::Rule;
use kvorum_resp::Args;
use kvorum_resp::number::parse_integer;

use crate::encode::{Encoder, RELATIVE_MS_MAX, as_it_is};
use crate::refusal::{Refusal, fixed};
use crate::spec::Waits;

const NOT_A_TIMEOUT: Refusal = fixed("ERR timeout is not a float or out of range");
const NEGATIVE: Refusal = fixed("ERR timeout is negative");
const OUT_OF_RANGE: Refusal = fixed("ERR timeout is out of range");

/// Parses the arguments of WAIT: the number of replicas, and the timeout in milliseconds.
pub fn wait_numbers(args: Args<'_>) -> Result<(u64, u64), &'static str> {
    let wanted = parse_integer(args.get(1)).ok_or("ERR value is not an integer or out of range")?;
    Ok((wanted.max(0) as u64, whole_milliseconds(args.get(2))?))
}

/// Parses the timeout of WAIT, or of the option BLOCK.
pub(super) fn whole_milliseconds(text: &[u8]) -> Result<u64, &'static str> {
    match parse_integer(text).ok_or("ERR timeout is not an integer or out of range")? {
        ..0 => Err("ERR timeout is negative"),
        ms @ 0..=RELATIVE_MS_MAX => Ok(ms as u64),
        _ => Err("ERR timeout is out of range"),
    }
}

/// Validates the timeout of a blocking write.
pub(super) fn check_timeout(text: &[u8], out: &Encoder<'_>) -> Result<(), Refusal> {
    let is_hexadecimal = text.iter().any(|byte| byte.eq_ignore_ascii_case(&b'x'));
    if is_hexadecimal && !out.follows(Rule::HexTimeouts) {
        return Err(NOT_A_TIMEOUT);
    }
    milliseconds(text).map(drop)
}

/// Parses a hexadecimal float such as `0x1.8p3`, which C accepts wherever it accepts a decimal one.
fn hexadecimal(text: &str) -> Option<f64> {
    let sign = if text.starts_with('-') { -1.0 } else { 1.0 };
    let text = text.strip_prefix(['+', '-']).unwrap_or(text);
    let text = text.strip_prefix('0')?.strip_prefix(['x', 'X'])?;
    let (digits, power) = text.split_once(['p', 'P']).unwrap_or((text, "0"));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let digits = [whole, fraction].concat();
    let number = u128::from_str_radix(&digits, 16)
        .ok()
        .filter(|_| !digits.starts_with('+'))?;
    let power = i64::from(power.parse::<i32>().ok()?) - 4 * fraction.len() as i64;
    // Build the power of two from its bits, so that it is the same on every machine.
    let scale = f64::from_bits(((power.clamp(-1022, 1023) + 1023) as u64) << 52);
    Some(sign * number as f64 * scale)
}

/// Parses a timeout in fractional seconds, and rounds it up to whole milliseconds.
fn milliseconds(text: &[u8]) -> Result<u64, Refusal> {
    let text = std::str::from_utf8(text).ok();
    let seconds = text.and_then(|text| text.parse().ok().or_else(|| hexadecimal(text)));
    let seconds = seconds.filter(|seconds| !seconds.is_nan());
    let ms = (seconds.ok_or(NOT_A_TIMEOUT)? * 1000.0).ceil();
    if ms < 0.0 {
        Err(NEGATIVE)
    } else if ms > RELATIVE_MS_MAX as f64 {
        Err(OUT_OF_RANGE)
    } else {
        Ok(ms as u64)
    }
}

/// The timeout is the last argument: BLPOP, BLMOVE, BZPOPMIN and their like.
pub(super) const TIMEOUT_LAST: Waits = Waits {
    for_ms: |args| milliseconds(args.get(args.len() - 1)).map(Some),
};

/// The timeout is the first argument: BLMPOP, BZMPOP.
pub(super) const TIMEOUT_FIRST: Waits = Waits {
    for_ms: |args| milliseconds(args.get(1)).map(Some),
};

/// Encodes for the log a blocking pop whose last argument is its timeout.
pub(super) fn resolve_pop<const OPERATION: u16>(
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Result<(), Refusal> {
    check_timeout(args.get(args.len() - 1), out)?;
    as_it_is::<OPERATION>(args, out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_whole_milliseconds_and_never_too_short() {
        for (text, ms) in [
            ("0", 0),
            ("-0", 0),
            ("1", 1000),
            ("0.05", 50),
            (".5", 500),
            ("1e-9", 1),
            ("+2.", 2000),
            ("0x10", 16_000),
            ("0X1.8p-1", 750),
            ("1e15", 1_000_000_000_000_000_000),
        ] {
            assert_eq!(milliseconds(text.as_bytes()), Ok(ms), "{text}");
        }
        for text in ["", "x", "0x", "0x+1", "0x1p", "nan", " 1", "1 "] {
            assert_eq!(milliseconds(text.as_bytes()), Err(NOT_A_TIMEOUT), "{text}");
        }
        for text in ["-1", "-inf", "-0.001"] {
            assert_eq!(milliseconds(text.as_bytes()), Err(NEGATIVE), "{text}");
        }
        for text in [
            "inf",
            "1e400",
            "0x7FFFFFFFFFFFFF",
            "99999999999999999999",
            "9223372036854775",
        ] {
            assert_eq!(milliseconds(text.as_bytes()), Err(OUT_OF_RANGE), "{text}");
        }
    }
}
