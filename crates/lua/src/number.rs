//! Parses and formats numbers as C's `strtod` and `printf` do, with the same result on every machine.

use core::fmt::NumBuffer;

/// The longest text that is parsed as a number.
pub(crate) const DIGITS_MAX: usize = 1000;

/// Reads a number as `tonumber` does: decimal or hexadecimal, with blanks around it.
#[must_use]
pub fn parse(text: &[u8]) -> Option<f64> {
    if text.len() > DIGITS_MAX {
        return None;
    }
    let text = std::str::from_utf8(text).ok()?;
    let text = text.trim_matches(|char: char| char.is_ascii_whitespace() || char == '\x0b');
    let (is_negative, digits) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    if digits.starts_with(['+', '-']) {
        return None;
    }
    let hex = digits
        .strip_prefix("0x")
        .or_else(|| digits.strip_prefix("0X"));
    let number = match hex {
        Some(hex) => parse_in(hex, 16)?,
        None => digits.parse::<f64>().ok()?,
    };
    Some(if is_negative { -number } else { number })
}

/// Parses an integer in a base from 2 to 36.
pub(crate) fn parse_in(digits: &str, base: u32) -> Option<f64> {
    let mut number = 0.0;
    for digit in digits.chars() {
        number = number * f64::from(base) + f64::from(digit.to_digit(base)?);
    }
    (!digits.is_empty()).then_some(number)
}

/// Formats a number as `tostring` does: with at most 14 significant digits.
#[must_use]
pub fn text_of(number: f64) -> String {
    general(number, 14, false)
}

/// Appends a number as [`general`] formats it without trailing zeros.
pub(crate) fn put_general(number: f64, digits: usize, out: &mut Vec<u8>) {
    match as_integer(number, digits) {
        Some(integer) => out.extend(integer.format_into(&mut NumBuffer::new()).as_bytes()),
        None => out.extend(general(number, digits, false).as_bytes()),
    }
}

/// Returns a number that `%g` writes as an integer. That excludes -0, which is written with its sign.
fn as_integer(number: f64, digits: usize) -> Option<i64> {
    let integer = number as i64;
    let is_short = integer.unsigned_abs() < 10_u64.pow(digits.min(15) as u32);
    (is_short && (integer as f64).to_bits() == number.to_bits()).then_some(integer)
}

/// Formats as `%.*g`: at most `digits` digits, with an exponent for very large or small numbers. The
/// alternate form keeps trailing zeros.
#[must_use]
pub fn general(number: f64, digits: usize, is_alternate: bool) -> String {
    if !number.is_finite() {
        return not_finite(number);
    }
    let digits = digits.max(1);
    if let Some(integer) = as_integer(number, digits).filter(|_| !is_alternate) {
        return integer.to_string();
    }
    // Rounding may carry into a new leading digit, so take the exponent from the rounded text.
    let scientific = format!("{number:.*e}", digits - 1);
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let is_short = exponent >= -4 && exponent < digits as i32;
    let text = if is_short {
        let decimals = (digits as i32 - 1 - exponent).max(0);
        format!("{number:.*}", decimals as usize)
    } else {
        mantissa.to_owned()
    };
    let text = match text.contains('.') && !is_alternate {
        true => text.trim_end_matches('0').trim_end_matches('.'),
        false => &text,
    };
    if is_short {
        text.to_owned()
    } else {
        with_exponent(text, exponent)
    }
}

/// Formats as `%.*e`.
#[must_use]
pub fn scientific(number: f64, decimals: usize) -> String {
    if !number.is_finite() {
        return not_finite(number);
    }
    let text = format!("{number:.decimals$e}");
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    with_exponent(mantissa, exponent.parse().unwrap_or(0))
}

/// Formats as `%.*f`.
#[must_use]
pub fn fixed(number: f64, decimals: usize) -> String {
    match number.is_finite() {
        true => format!("{number:.decimals$}"),
        false => not_finite(number),
    }
}

fn with_exponent(mantissa: &str, exponent: i32) -> String {
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{mantissa}e{sign}{:02}", exponent.abs())
}

/// Formats an infinity or NaN. NaN is always `-nan`, since CPUs differ in the sign that they give it.
fn not_finite(number: f64) -> String {
    let text = match number {
        f64::INFINITY => "inf",
        f64::NEG_INFINITY => "-inf",
        _ => "-nan",
    };
    text.to_owned()
}

/// Normalizes NaN to one bit pattern, whichever the CPU has produced.
pub(crate) fn settled(number: f64) -> f64 {
    match number.is_nan() {
        true => f64::from_bits(0xfff8_0000_0000_0000),
        false => number,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_written_as_in_c() {
        // Taken from the printf of glibc 2.36.
        for (number, text) in [
            (0.0, "0"),
            (1.0, "1"),
            (-3.0, "-3"),
            (0.1, "0.1"),
            (1.0 / 3.0, "0.33333333333333"),
            (1e13, "10000000000000"),
            (1e14, "1e+14"),
            (1e15, "1e+15"),
            (9_007_199_254_740_992.0, "9.007199254741e+15"),
            (123_456.789, "123456.789"),
            (1e-5, "1e-05"),
            (0.0001, "0.0001"),
            (f64::INFINITY, "inf"),
            (1e100, "1e+100"),
        ] {
            assert_eq!(text_of(number), text);
        }
        assert_eq!(general(0.1, 17, false), "0.10000000000000001");
        assert_eq!(general(100_000.0, 6, false), "100000");
        assert_eq!(general(999_999.5, 6, false), "1e+06");
        assert_eq!(general(1.5, 6, true), "1.50000");
        assert_eq!(scientific(12_345.678, 2), "1.23e+04");
        assert_eq!(fixed(2.5, 0), "2");
    }

    #[test]
    fn numbers_are_read_as_by_tonumber() {
        for (text, number) in [
            ("10", Some(10.0)),
            (" 10 ", Some(10.0)),
            ("-0x10", Some(-16.0)),
            (".5", Some(0.5)),
            ("5.", Some(5.0)),
            ("1e3", Some(1000.0)),
            ("", None),
            ("1 2", None),
            ("0x", None),
            ("--1", None),
            ("abc", None),
        ] {
            assert_eq!(parse(text.as_bytes()), number, "{text:?}");
        }
    }
}
