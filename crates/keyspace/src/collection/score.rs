//! An order-preserving byte encoding of sorted-set scores.
//!
//! The bits of positive doubles already sort as integers. So negative scores have all bits inverted, and the
//! others only the sign bit. Negative zero is stored as zero: Redis distinguishes it only in large sorted
//! sets.

use crate::collection::tree::Element;

/// How many bytes of an element's key are its score.
pub const SCORE_BYTES: usize = 8;

const SIGN: u64 = 1 << 63;

/// Maps a score to an integer, preserving order. The score must not be NaN.
#[inline]
pub fn rank(score: f64) -> u64 {
    // Minus zero plus zero is zero.
    let bits = (score + 0.0).to_bits();
    if bits & SIGN == 0 { bits | SIGN } else { !bits }
}

fn of_rank(rank: u64) -> f64 {
    f64::from_bits(if rank & SIGN == 0 { !rank } else { rank ^ SIGN })
}

/// The key of an element.
pub fn key(score: f64, member: &[u8]) -> Vec<u8> {
    [&rank(score).to_be_bytes()[..], member].concat()
}

/// An element's member.
#[inline]
pub fn member_of(element: Element<'_>) -> &[u8] {
    &element.key[SCORE_BYTES..]
}

/// An element's score.
#[inline]
pub fn score_of(element: Element<'_>) -> f64 {
    score_in(&element.key[..SCORE_BYTES])
}

/// Decodes a score from the prefix of an element's key, or from a value of the index.
#[inline]
pub fn score_in(bytes: &[u8]) -> f64 {
    let mut rank = [0; SCORE_BYTES];
    rank.copy_from_slice(bytes);
    of_rank(u64::from_be_bytes(rank))
}

/// The encoded score that the index stores for an element's member.
pub(crate) fn indexed(element: Element<'_>) -> &[u8] {
    &element.key[..SCORE_BYTES]
}

/// Whether an untrusted element has a canonical score.
pub(crate) fn is_scored(element: Element<'_>) -> bool {
    if element.key.len() < SCORE_BYTES || !element.value.is_empty() {
        return false;
    }
    let score = score_of(element);
    !score.is_nan() && indexed(element) == rank(score).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_order_of_bytes_is_that_of_scores() {
        let mut prng = kvorum_base::Prng::new(1);
        let mut scores = vec![f64::NEG_INFINITY, f64::MIN, -1.0, -f64::MIN_POSITIVE, 0.0];
        scores.extend([5e-324, 1.0, 1.5, 2.0, f64::MAX, f64::INFINITY]);
        for _ in 0..2000 {
            let score = f64::from_bits(prng.next_u64());
            scores.extend(Some(score).filter(|score| !score.is_nan()));
        }
        scores.sort_by(f64::total_cmp);
        let keys: Vec<Vec<u8>> = scores.iter().map(|score| key(*score, b"")).collect();
        assert!(keys.is_sorted());
        for (score, key) in scores.iter().zip(&keys) {
            let element = Element {
                key,
                value: b"",
                deadline: None,
            };
            assert_eq!(score_of(element).to_bits(), score.to_bits());
            assert!(is_scored(element));
        }
    }

    #[test]
    fn zero_has_one_form_and_what_is_no_number_none() {
        assert_eq!(key(0.0, b"m"), key(-0.0, b"m"));
        let minus_zero = !(-0.0f64).to_bits();
        let not_a_number = f64::NAN.to_bits() | SIGN;
        for rank in [minus_zero, not_a_number] {
            let key = &rank.to_be_bytes();
            assert!(!is_scored(Element {
                key,
                value: b"",
                deadline: None
            }));
        }
    }
}
