//! `bit`: bitwise operations on numbers as 32-bit integers.

use crate::library::{Arguments, Body, Failure, Results};
use crate::run::Run;

pub(super) const FUNCTIONS: &[(&str, Body)] = &[
    ("tobit", |_, arguments| result(bits(arguments, 0)?)),
    ("tohex", to_hex),
    ("bnot", |_, arguments| result(!bits(arguments, 0)?)),
    ("band", |_, arguments| {
        all(arguments, |left, right| left & right)
    }),
    ("bor", |_, arguments| {
        all(arguments, |left, right| left | right)
    }),
    ("bxor", |_, arguments| {
        all(arguments, |left, right| left ^ right)
    }),
    ("lshift", |_, arguments| {
        shift(arguments, |bits, by| bits << by)
    }),
    ("rshift", |_, arguments| {
        shift(arguments, |bits, by| bits >> by)
    }),
    ("arshift", |_, arguments| {
        shift(arguments, |bits, by| {
            (bits.cast_signed() >> by).cast_unsigned()
        })
    }),
    ("rol", |_, arguments| shift(arguments, u32::rotate_left)),
    ("ror", |_, arguments| shift(arguments, u32::rotate_right)),
    ("bswap", |_, arguments| {
        result(bits(arguments, 0)?.swap_bytes())
    }),
];

/// Rounds an argument to an integer, and returns its lowest 32 bits.
fn bits(arguments: &Arguments<'_>, index: usize) -> Result<u32, Failure> {
    let number = arguments.number(index)?.round_ties_even();
    let range = f64::from(u32::MAX) + 1.0;
    Ok((number - (number / range).floor() * range) as u32)
}

fn result(bits: u32) -> Result<Results, Failure> {
    Ok(f64::from(bits.cast_signed()).into())
}

fn all(arguments: &Arguments<'_>, join: fn(u32, u32) -> u32) -> Result<Results, Failure> {
    let mut joined = bits(arguments, 0)?;
    for index in 1..arguments.values.len() {
        joined = join(joined, bits(arguments, index)?);
    }
    result(joined)
}

fn shift(arguments: &Arguments<'_>, by: fn(u32, u32) -> u32) -> Result<Results, Failure> {
    result(by(bits(arguments, 0)?, bits(arguments, 1)? & 31))
}

fn to_hex(_: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let bits = bits(arguments, 0)?;
    let digits = arguments.integer_or(1, 8)?;
    let text = match digits < 0 {
        true => format!("{bits:08X}"),
        false => format!("{bits:08x}"),
    };
    let shown = digits.unsigned_abs().min(8) as usize;
    Ok(text[8 - shown..].into())
}
