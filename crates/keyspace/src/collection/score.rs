//! An order-preserving byte encoding of sorted-set scores.
//!
//! The bits of positive doubles already sort as integers. So negative scores have all bits inverted, and the
//! others only the sign bit. Negative zero is stored as zero: Redis distinguishes it only in large sorted
//! sets.

use super::element::{Element, Rank};
use super::encoding::Record;
use super::word::Word;

pub(super) const SCORE_BYTES: usize = 8;

const SIGN: u64 = 1 << 63;

/// Maps a score to an integer, preserving order. The score must not be NaN.
#[inline]
pub fn rank(score: f64) -> u64 {
    // Adding 0.0 turns -0.0 into 0.0.
    let bits = (score + 0.0).to_bits();
    if bits & SIGN == 0 { bits | SIGN } else { !bits }
}

fn of_rank(rank: u64) -> f64 {
    f64::from_bits(if rank & SIGN == 0 { !rank } else { rank ^ SIGN })
}

/// Builds a sorted set element's sort key: the encoded score, then the member.
pub fn key(score: f64, member: &[u8]) -> Vec<u8> {
    [&rank(score).to_be_bytes()[..], member].concat()
}

/// Returns the score of an element of a sorted set, or of an item of its member index.
#[must_use]
#[inline]
pub fn score_of(element: &Element<'_>) -> f64 {
    of_rank(match element.rank {
        Rank::Score(rank) => rank,
        _ => rank_in(element.value),
    })
}

/// Returns the stored form of a score given as its [`rank`]: an integer if it is one, else 8 bytes.
#[inline]
pub(super) fn word(rank: u64, bytes: &mut [u8; SCORE_BYTES]) -> Word<'_> {
    let integer = of_rank(rank) as i64;
    *bytes = rank.to_be_bytes();
    match self::rank(integer as f64) == rank {
        true => Word::Integer(integer),
        false => Word::Text(bytes),
    }
}

/// Decodes a score that [`word`] has stored, into its order-preserving integer form: see [`rank`].
#[inline]
pub(super) fn rank_in(word: Word<'_>) -> u64 {
    match word {
        Word::Integer(score) => rank(score as f64),
        Word::Text(bytes) => u64::from_be_bytes(bytes.try_into().expect("the bytes of a rank")),
    }
}

/// Splits the sort key of an encoded sorted set element into its score and its member.
#[must_use]
pub fn parts_of(key: &[u8]) -> (f64, &[u8]) {
    let (rank, member) = key.split_first_chunk().expect("a score in front");
    (of_rank(u64::from_be_bytes(*rank)), member)
}

/// Returns true if an untrusted sorted set element has a validly encoded score.
pub(crate) fn is_scored(record: Record<'_>) -> bool {
    if record.key.len() < SCORE_BYTES || !record.value.is_empty() {
        return false;
    }
    let (score, _) = parts_of(record.key);
    !score.is_nan() && record.key.starts_with(&rank(score).to_be_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_order_of_bytes_is_that_of_scores() {
        let mut prng = kvorum_base::Prng::new(1);
        let mut scores = vec![f64::NEG_INFINITY, f64::MIN, -1.0, -f64::MIN_POSITIVE, 0.0];
        scores.extend([
            5e-324,
            1.0,
            1.5,
            2.0,
            2f64.powi(63),
            f64::MAX,
            f64::INFINITY,
        ]);
        for _ in 0..2000 {
            let score = f64::from_bits(prng.next_u64());
            scores.extend(Some(score).filter(|score| !score.is_nan()));
        }
        scores.sort_by(f64::total_cmp);
        let keys: Vec<Vec<u8>> = scores.iter().map(|score| key(*score, b"")).collect();
        assert!(keys.is_sorted());
        for (score, key) in scores.iter().zip(&keys) {
            let record = Record {
                key,
                value: b"",
                expiry: None,
            };
            assert_eq!(parts_of(key).0.to_bits(), score.to_bits());
            assert!(is_scored(record));
            assert_eq!(rank_in(word(rank(*score), &mut [0; 8])), rank(*score));
        }
    }

    #[test]
    fn zero_has_one_form_and_what_is_no_number_none() {
        assert_eq!(key(0.0, b"m"), key(-0.0, b"m"));
        let minus_zero = !(-0.0f64).to_bits();
        let not_a_number = f64::NAN.to_bits() | SIGN;
        for rank in [minus_zero, not_a_number] {
            let key = &rank.to_be_bytes();
            assert!(!is_scored(Record {
                key,
                value: b"",
                expiry: None
            }));
        }
    }
}
