//! Whether a document in kvorum is the one that RedisJSON has made from the same commands.
//!
//! RedisJSON differs in three ways that lose nothing:
//!
//! - It deletes a member by moving the last member into its place.
//! - Its parser rounds twice, so about one in ten long floats is not the nearest double.
//! - Newer versions keep an array in 16 or 32 bits if all its floats fit, and print only the digits of that
//!   type.

use serde_json::Value;

/// Floats at most this many ULPs apart count as equal. Distinct numbers of up to 15 digits differ by more.
const STEPS_MAX: u64 = 4;
/// The number of digits that distinguishes all 32-bit floats.
const NARROW_DIGITS_MAX: usize = 9;
/// The significant bits and the least exponent of float32, float16 and bfloat16.
const NARROW_TYPES: [(i32, i32); 3] = [(24, -126), (11, -14), (8, -126)];

/// Compares the text of a document at the source with the text in the cluster.
pub(crate) fn is_same_document(source: &[u8], cluster: &[u8]) -> bool {
    match [source, cluster].map(serde_json::from_slice) {
        [Ok(source), Ok(cluster)] => is_same_value(&source, &cluster),
        _ => false,
    }
}

fn is_same_value(source: &Value, cluster: &Value) -> bool {
    match (source, cluster) {
        (Value::Object(source), Value::Object(cluster)) => {
            let is_there = |(name, value): (&String, &Value)| {
                (cluster.get(name)).is_some_and(|other| is_same_value(value, other))
            };
            source.len() == cluster.len() && source.iter().all(is_there)
        }
        (Value::Array(source), Value::Array(cluster)) => {
            let may_be_narrow = source.iter().all(Value::is_f64);
            let is_same_item = |(one, other): (&Value, &Value)| {
                is_same_value(one, other)
                    || may_be_narrow
                        && floats(one, other)
                            .is_some_and(|(one, other)| is_narrow_spelling(one, other))
            };
            source.len() == cluster.len() && source.iter().zip(cluster).all(is_same_item)
        }
        _ => {
            source == cluster
                || floats(source, cluster).is_some_and(|(one, other)| is_near(one, other))
        }
    }
}

/// Returns both JSON numbers if both are floats. Integers give `None`, since they must match exactly.
fn floats(one: &Value, other: &Value) -> Option<(f64, f64)> {
    (one.as_f64().zip(other.as_f64())).filter(|_| one.is_f64() && other.is_f64())
}

fn is_near(one: f64, other: f64) -> bool {
    one.to_bits().abs_diff(other.to_bits()) <= STEPS_MAX
}

/// Returns true if `exact` is a 16- or 32-bit float, and `printed` is the same value with fewer digits.
fn is_narrow_spelling(printed: f64, exact: f64) -> bool {
    let shortened =
        |value: f64, decimals: usize| format!("{value:.decimals$e}").parse().unwrap_or(value);
    let is_spelled = |short: f64, value: f64| {
        // Try both neighbouring doubles, since a value halfway between two decimals may round either way.
        let ties = [value.next_down(), value.next_up()];
        (0..NARROW_DIGITS_MAX).any(|decimals| {
            ties.iter()
                .any(|tie| is_near(short, shortened(*tie, decimals)))
        })
    };
    NARROW_TYPES.iter().any(|&(bits, exponent_min)| {
        let exponent = (printed.abs().log2().floor() as i32).max(exponent_min);
        let step = 2f64.powi(exponent + 1 - bits);
        let stored = (printed / step).round_ties_even() * step;
        // kvorum prints the 16-bit floats of `JSON.SET ... FPHA` arrays as float32, so their digits may
        // differ. A 16-bit float without a fraction must match exactly, since it is never printed with fewer
        // digits.
        let is_stored = match bits {
            24 => is_near(stored, exact),
            _ => (stored as f32).to_bits() == (exact as f32).to_bits() && stored.fract() != 0.0,
        };
        is_stored && is_spelled(printed, stored)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_habits_of_the_module_are_no_difference() {
        for (source, cluster, is_same) in [
            (
                r#"{"d":4,"b":{"y":1,"x":2}}"#,
                r#"{"b":{"x":2,"y":1},"d":4}"#,
                true,
            ),
            ("0.985975320724122", "0.9859753207241221", true),
            ("[-0.03643650339841411]", "[-0.036436503398414116]", true),
            ("4.488955575051957e99", "4.488955575051956e99", true),
            ("[0.021349652,0.5]", "[0.021349651739001274,0.5]", true),
            ("[0.3,0.313,3.14]", "[0.300048828125,0.3125,3.140625]", true),
            ("[0.3]", "[0.30004883]", true),
            ("0.3", "0.300048828125", false),
            ("[0.3,1]", "[0.300048828125,1]", false),
            ("[0.5001]", "[0.5]", false),
            ("[0.5]", "[0.5001]", false),
            ("[2050.0]", "[2048.0]", false),
            ("[0.12345679]", "[0.123456789]", false),
            ("9.99999999999998", "9.99999999999999", false),
            ("[0.0]", "[1e-300]", false),
            ("0.1", "-0.1", false),
            ("9007199254740992", "9007199254740993", false),
            ("1.0", "1", false),
            ("[1,2]", "[2,1]", false),
            ("[1]", "[1,1]", false),
            (r#"{"a":1}"#, r#"{"a":1,"b":null}"#, false),
            (r#"{"a":1,"b":2}"#, r#"{"b":1,"a":2}"#, false),
            (r#""0.985975320724122""#, r#""0.9859753207241221""#, false),
        ] {
            let found = is_same_document(source.as_bytes(), cluster.as_bytes());
            assert_eq!(found, is_same, "{source} and {cluster}");
        }
    }
}
