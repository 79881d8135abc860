//! Exact decimal numbers: no sum and no comparison rounds.

use std::cmp::Ordering;
use std::fmt;

use bigdecimal::num_bigint::BigInt;
use bigdecimal::{BigDecimal, Signed, ToPrimitive};

use crate::error::{Error, Result, excerpt};
use crate::function::decimal;

/// The limit on an input number's length and exponent. `1e999999999 + 1` would fill the memory.
const DIGITS_MAX: usize = 1000;
/// The decimal places that a quotient has beyond those of its dividend.
const QUOTIENT_PLACES: u32 = 15;

/// An exact decimal number. Comparison is by value, so `1.5` equals `1.50`.
#[derive(Clone, Debug)]
pub(crate) enum Number {
    /// The digits, and how many of them follow the point. This holds nearly all numbers without allocating.
    Small(i128, u32),
    Large(BigDecimal),
}

impl Number {
    pub(crate) const ZERO: Self = Self::Small(0, 0);

    /// Parses a number of the input, whose length is limited. Sums may be longer.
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
        let small = Self::digits(text, b'.').map(|(digits, scale)| Self::Small(digits, scale));
        let number = small.or_else(|| Self::any(str::from_utf8(text).ok()?.trim()));
        number.ok_or_else(|| Error::bad_record(format!("not a number: {}", excerpt(text))))
    }

    /// Parses up to 19 characters like `-1.50` to `(-150, 2)`. `mark` is the decimal point or comma.
    #[inline]
    pub(crate) fn digits(text: &[u8], mark: u8) -> Option<(i128, u32)> {
        let unsigned = text.strip_prefix(b"-").unwrap_or(text);
        if unsigned.is_empty() || unsigned.len() > 19 || unsigned == [mark] {
            return None;
        }
        let (mut digits, mut scale) = (0u64, None);
        for (at, byte) in unsigned.iter().enumerate() {
            match byte {
                b'0'..=b'9' => digits = digits * 10 + u64::from(byte - b'0'),
                _ if *byte == mark && scale.is_none() => {
                    scale = Some((unsigned.len() - at - 1) as u32);
                }
                _ => return None,
            }
        }
        let sign = if unsigned.len() < text.len() { -1 } else { 1 };
        Some((sign * i128::from(digits), scale.unwrap_or(0)))
    }

    fn any(text: &str) -> Option<Self> {
        // Accept only `f64` syntax: `BigDecimal` also takes `1_000`, and a sign after the point.
        text.parse::<f64>().ok()?;
        let exponent = text
            .split_once(['e', 'E'])
            .map_or("0", |(_, exponent)| exponent);
        if exponent.parse::<isize>().ok()?.unsigned_abs() > DIGITS_MAX {
            return None;
        }
        let large: BigDecimal = text.parse().ok()?;
        // Prefer `Small` if the value fits: adding one `Large` would slow down all later additions to a sum.
        let (digits, scale) = large.as_bigint_and_scale();
        Some(match (digits.to_i128(), u32::try_from(scale)) {
            (Some(digits), Ok(scale)) => Self::Small(digits, scale),
            _ => Self::Large(large),
        })
    }

    /// Adds the number `digits / 10^scale`.
    #[inline(always)]
    pub(crate) fn add_digits(&mut self, digits: i64, scale: u32) {
        if let Self::Small(sum, own_scale) = self
            && let Some(shift @ ..=18) = own_scale.checked_sub(scale)
            && let Some(total) = sum.checked_add(i128::from(digits) * i128::from(10i64.pow(shift)))
        {
            *sum = total;
        } else {
            *self = self.plus(&Self::Small(digits.into(), scale));
        }
    }

    /// Returns the quotient, rounded half away from zero. `count` is not zero.
    pub(crate) fn divided_by(&self, count: u64) -> Self {
        if let Some((digits, scale)) = self.shortest() {
            let (shifted, count) = (
                i128::from(digits) * 10i128.pow(QUOTIENT_PLACES),
                i128::from(count),
            );
            return Self::Small(
                (shifted + shifted.signum() * (count / 2)) / count,
                scale + QUOTIENT_PLACES,
            );
        }
        let large = self.large().normalized();
        let scale = large.fractional_digit_count().max(0) + i64::from(QUOTIENT_PLACES);
        let shifted: BigInt = large.with_scale(scale).into_bigint_and_scale().0;
        Self::Large(BigDecimal::new(
            (shifted.signum() * (count / 2) + shifted) / count,
            scale,
        ))
    }

    /// Strips trailing zeros from the fraction. Returns the digits and decimal places, if they fit an `i64`.
    fn shortest(&self) -> Option<(i64, u32)> {
        let &Self::Small(digits, mut scale) = self else {
            return None;
        };
        let mut digits = i64::try_from(digits).ok()?;
        while scale > 0 && digits % 10 == 0 {
            (digits, scale) = (digits / 10, scale - 1);
        }
        Some((digits, scale))
    }

    pub(crate) fn plus(&self, other: &Self) -> Self {
        let small = self
            .aligned(other)
            .and_then(|(a, b, scale)| Some(Self::Small(a.checked_add(b)?, scale)));
        small.unwrap_or_else(|| Self::Large(self.large() + other.large()))
    }

    /// Returns both numbers' digits with equally many decimal places, and that count; `None` on overflow.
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

/// Formats the number without an exponent, and without zeros at the end of the fraction.
impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some((digits, scale @ ..20)) = self.shortest() else {
            return f.write_str(&self.large().normalized().to_plain_string());
        };
        let (mut text, scale) = ([b'0'; 20], scale as usize);
        let len = decimal(digits.unsigned_abs(), &mut text)
            .len()
            .max(scale + 1);
        let text = str::from_utf8(&text[20 - len..]).map_err(|_| fmt::Error)?;
        let (whole, fraction) = text.split_at(len - scale);
        let sign = if digits < 0 { "-" } else { "" };
        let point = if scale > 0 { "." } else { "" };
        [sign, whole, point, fraction]
            .iter()
            .try_for_each(|part| f.write_str(part))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_and_long_numbers_give_the_same_quotient() {
        for (sum, count, quotient) in [
            ("-2.00", 3, "-0.666666666666667"),
            ("0.01", 8, "0.00125"),
            ("100", 4, "25"),
            ("0.0", 7, "0"),
        ] {
            let short = Number::parse(sum.as_bytes()).expect(sum);
            for number in [Number::Large(short.large()), short] {
                assert_eq!(number.divided_by(count).to_string(), quotient);
            }
        }
    }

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
