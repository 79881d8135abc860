//! Exact decimal numbers: no sum and no comparison rounds.

use std::cmp::Ordering;
use std::fmt;

use bigdecimal::BigDecimal;

use crate::error::{Error, Result, excerpt};

/// Most characters of a number in the input, and its largest exponent. `1e999999999 + 1` would
/// fill the memory.
const DIGITS_MAX: usize = 1000;

/// A number. Equal values are equal, however they were written.
#[derive(Clone, Debug)]
pub(crate) enum Number {
    /// Digits, and how many of them stand behind the point: nearly all numbers, without an allocation.
    Small(i128, u32),
    Large(BigDecimal),
}

impl Number {
    pub(crate) const ZERO: Self = Self::Small(0, 0);

    /// A number of the input, which has a limit to its length. Sums may be longer.
    pub(crate) fn of_input(text: &[u8]) -> Result<Self> {
        if text.len() > DIGITS_MAX {
            return Err(Error::bad_record(format!(
                "not a number of up to {DIGITS_MAX} characters"
            )));
        }
        Self::parse(text)
    }

    /// Reads `-12`, `1.50`, `2e-3`.
    pub(crate) fn parse(text: &[u8]) -> Result<Self> {
        let number = Self::small(text).or_else(|| Self::any(str::from_utf8(text).ok()?.trim()));
        number.ok_or_else(|| Error::bad_record(format!("not a number: {}", excerpt(text))))
    }

    fn small(text: &[u8]) -> Option<Self> {
        let unsigned = text.strip_prefix(b"-").unwrap_or(text);
        if unsigned.is_empty() || unsigned.len() > 19 || unsigned == b"." {
            return None;
        }
        let (mut digits, mut scale) = (0u64, None);
        for (at, byte) in unsigned.iter().enumerate() {
            match byte {
                b'0'..=b'9' => digits = digits * 10 + u64::from(byte - b'0'),
                b'.' if scale.is_none() => scale = Some((unsigned.len() - at - 1) as u32),
                _ => return None,
            }
        }
        let sign = if unsigned.len() < text.len() { -1 } else { 1 };
        Some(Self::Small(sign * i128::from(digits), scale.unwrap_or(0)))
    }

    fn any(text: &str) -> Option<Self> {
        // The grammar is that of doubles: the library takes underscores and signs behind the point too.
        text.parse::<f64>().ok()?;
        let exponent = text
            .split_once(['e', 'E'])
            .map_or("0", |(_, exponent)| exponent);
        if exponent.parse::<isize>().ok()?.unsigned_abs() > DIGITS_MAX {
            return None;
        }
        text.parse().ok().map(Self::Large)
    }

    pub(crate) fn plus(&self, other: &Self) -> Self {
        let small = self
            .aligned(other)
            .and_then(|(a, b, scale)| Some(Self::Small(a.checked_add(b)?, scale)));
        small.unwrap_or_else(|| Self::Large(self.large() + other.large()))
    }

    /// The digits of both at one scale, if they fit.
    fn aligned(&self, other: &Self) -> Option<(i128, i128, u32)> {
        let (&Self::Small(a, a_scale), &Self::Small(b, b_scale)) = (self, other) else {
            return None;
        };
        let shift = |digits: i128, by: u32| digits.checked_mul(10i128.checked_pow(by)?);
        Some(match a_scale.cmp(&b_scale) {
            Ordering::Equal => (a, b, a_scale),
            Ordering::Less => (shift(a, b_scale - a_scale)?, b, b_scale),
            Ordering::Greater => (a, shift(b, a_scale - b_scale)?, a_scale),
        })
    }

    fn large(&self) -> BigDecimal {
        match self {
            Self::Small(digits, scale) => BigDecimal::new((*digits).into(), i64::from(*scale)),
            Self::Large(number) => number.clone(),
        }
    }
}

impl Ord for Number {
    fn cmp(&self, other: &Self) -> Ordering {
        self.aligned(other)
            .map_or_else(|| self.large().cmp(&other.large()), |(a, b, _)| a.cmp(&b))
    }
}

impl PartialOrd for Number {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Number {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Number {}

/// Without an exponent, and without zeros at the end of the fraction.
impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Small(digits, 0) => digits.fmt(f),
            _ => f.write_str(&self.large().normalized().to_plain_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_are_exact_and_have_one_spelling() {
        let number = |text: &str| Number::of_input(text.as_bytes());
        for (a, b, sum) in [
            ("0.1", "0.2", "0.3"),
            ("1.50", "-1.5", "0"),
            ("-.5", " +1e2 ", "99.5"),
            ("99.5", "0.50", "100"),
            (
                "1e-20",
                "1E20",
                "100000000000000000000.00000000000000000001",
            ),
        ] {
            assert_eq!(
                number(a).expect(a).plus(&number(b).expect(b)).to_string(),
                sum
            );
        }
        for bad in [
            "", "-", ".", "1,5", "1.2.3", "1_0", ".-5", "nan", "inf", "1e1001",
        ] {
            assert!(number(bad).is_err(), "{bad}");
        }
    }
}
