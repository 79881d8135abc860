//! Sizes as operators write them. Every flag and setting that takes a number of bytes reads it here.

use std::ops::RangeInclusive;

/// Parses a size in bytes, a whole number with an optional unit: `4096`, `64k`, `512mb`, `2GiB`, `1Ti`. All
/// units are powers of 1024, in either case.
///
/// # Errors
/// With a sentence for the operator, if the text is no size or the size is not in `allowed`.
pub fn parse_size(text: &str, allowed: RangeInclusive<u64>) -> Result<u64, String> {
    let no_size = || format!("{text} is not a size such as 4096, 512mb or 4gb");
    let lower = text.trim().to_ascii_lowercase();
    let digits = lower.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = &lower[digits.len()..];
    let shift = match unit.strip_suffix('b').unwrap_or(unit) {
        "" => 0,
        "k" | "ki" => 10,
        "m" | "mi" => 20,
        "g" | "gi" => 30,
        "t" | "ti" => 40,
        _ => return Err(no_size()),
    };
    let number: u64 = digits.trim_end().parse().map_err(|_| no_size())?;
    let (least, most) = allowed.into_inner();
    match number.checked_mul(1 << shift) {
        Some(bytes) if bytes < least => Err(format!("{text} is too small: the least is {least}")),
        Some(bytes) if bytes <= most => Ok(bytes),
        _ => Err(format!("{text} is too large: the most is {most} bytes")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_is_the_same_size() {
        for text in [
            "268435456",
            "268435456b",
            "262144k",
            "256M",
            "256mb",
            "256Mi",
            "256 MiB",
        ] {
            assert_eq!(parse_size(text, 0..=u64::MAX), Ok(256 << 20), "{text}");
        }
    }

    #[test]
    fn other_texts_and_sizes_out_of_range_are_refused() {
        for bad in [
            "",
            "mb",
            "1.5gb",
            "-1",
            "9999999999tb",
            "5 parsecs",
            "1ib",
            "1é",
        ] {
            assert!(parse_size(bad, 0..=u64::MAX).is_err(), "{bad}");
        }
        assert_eq!(parse_size("1k", 1..=1024), Ok(1024));
        assert!(parse_size("0k", 1..=1024).is_err());
        assert!(parse_size("1025", 1..=1024).is_err());
    }
}
