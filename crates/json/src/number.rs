//! Numbers and their canonical spelling, which is that of Redis.
//!
//! An integer that fits 64 bits, with or without a sign, stays exact. Every other number is a double. It is
//! spelled with the fewest digits that read back the same, and always with a point or an exponent.

use std::cmp::Ordering;

/// A finite JSON number.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Number {
    /// An integer from `i64::MIN` to `u64::MAX`.
    Integer(i128),
    /// A number with a fraction or an exponent, or an integer that does not fit 64 bits.
    Double(f64),
}

impl Number {
    /// Reads a number in JSON's syntax; `None` beyond the range of a double.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(text).ok()?;
        let integer = text.parse().ok().filter(|_| text != "-0");
        (integer.and_then(Self::integer)).or_else(|| Self::double(text.parse().ok()?))
    }

    /// Creates an integer. Returns `None` if it does not fit 64 bits.
    #[must_use]
    pub fn integer(value: i128) -> Option<Self> {
        (i64::MIN.into()..=u64::MAX.into())
            .contains(&value)
            .then_some(Self::Integer(value))
    }

    #[must_use]
    pub fn double(value: f64) -> Option<Self> {
        value.is_finite().then_some(Self::Double(value))
    }

    #[must_use]
    pub fn to_f64(self) -> f64 {
        match self {
            Self::Integer(value) => value as f64,
            Self::Double(value) => value,
        }
    }

    pub(crate) fn compare(self, other: Self) -> Option<Ordering> {
        match (self, other) {
            (Self::Integer(one), Self::Integer(other)) => Some(one.cmp(&other)),
            _ => self.to_f64().partial_cmp(&other.to_f64()),
        }
    }

    /// Returns the number's JSON text, in the one spelling that stored documents use.
    #[must_use]
    pub fn spelled(self) -> String {
        match self {
            Self::Integer(value) => value.to_string(),
            Self::Double(value) if value != 0.0 && !(1e-5..1e16).contains(&value.abs()) => {
                format!("{value:e}")
            }
            Self::Double(value) if value.fract() == 0.0 => format!("{value}.0"),
            Self::Double(value) => value.to_string(),
        }
    }
}

/// Returns true if the number `whole.fraction` is certainly spelled as stored documents spell it, and so
/// needs no reformatting. Any 15 decimal digits survive a round trip through a double.
#[inline]
pub(crate) fn is_canonical(is_negative: bool, whole: &[u8], fraction: &[u8]) -> bool {
    match fraction {
        [] => whole.len() <= 18 && !(is_negative && whole == b"0"),
        [_, .., b'0'] => false,
        _ => whole.len() + fraction.len() <= 15 && !fraction.starts_with(b"00000"),
    }
}
