//! Ranges of a sorted set by the bytes of its members (BYLEX).
//!
//! They are meant for members with equal scores. Applications also use them where members ascend with their
//! scores, and get the members between the bounds. Otherwise the range is one run of such members: in a small
//! set, the one that Redis finds.

use kvorum_keyspace::collection::{Rank, Row, SMALL_ELEMENTS_MAX, Word};

use crate::refusal::{Refusal, fixed};

const NO_BYTES: Refusal = fixed("ERR min or max not valid string range item");

/// One bound of a lexicographic range: `-`, `+`, or a member that is inclusive or exclusive.
#[derive(Clone, Copy, Debug)]
pub(super) enum Bytes<'a> {
    First,
    Last,
    Member { member: &'a [u8], is_outside: bool },
}

impl<'a> Bytes<'a> {
    pub(super) fn parse(text: &'a [u8]) -> Result<Self, Refusal> {
        match text {
            b"-" => Ok(Self::First),
            b"+" => Ok(Self::Last),
            [bracket @ (b'[' | b'('), member @ ..] => Ok(Self::Member {
                member,
                is_outside: *bracket == b'(',
            }),
            _ => Err(NO_BYTES),
        }
    }

    /// Returns true if the member `other` sorts before this bound: the range's start, or its end if `is_end`.
    fn is_behind(self, other: &[u8], is_end: bool) -> bool {
        match self {
            Self::First => false,
            Self::Last => true,
            Self::Member { member, is_outside } if is_outside != is_end => other <= member,
            Self::Member { member, .. } => other < member,
        }
    }

    /// Returns the index at which the range starts, or its exclusive end, among members with equal scores.
    pub(super) fn index(self, row: Row<'_>, is_end: bool) -> u64 {
        match self {
            Self::First => 0,
            Self::Last => row.len(),
            Self::Member { member, is_outside } => {
                let rank = row.get(0).map_or(Rank::None, |first| first.rank);
                let mut member = member.to_vec();
                if is_outside != is_end {
                    // Appending a zero byte gives the first string that sorts after `member`.
                    member.push(0);
                }
                row.lower_bound(rank, &member)
            }
        }
    }
}

pub(super) fn scores_differ(row: Row<'_>) -> bool {
    let score_at = |index| Some(row.get(index)?.rank);
    score_at(0) != score_at(row.len().saturating_sub(1))
}

/// Returns the start and exclusive end index of a lexicographic range in a sorted set whose scores are not
/// all equal. The `offset` members that LIMIT skips are assumed to be in the range, and are not compared.
pub(super) fn over_scores(
    row: Row<'_>,
    low: Bytes<'_>,
    high: Bytes<'_>,
    is_falling: bool,
    offset: u64,
) -> (u64, u64) {
    let len = row.len();
    let member = |index| row.get(index).map_or(Word::EMPTY, |one| one.name).bytes();
    let is_below = |index| low.is_behind(&member(index), false);
    let is_above = |index| !high.is_behind(&member(index), true);
    if is_below(len - 1) || is_above(0) {
        return (0, 0);
    }
    if !is_falling {
        return run(len, offset, is_below, is_above);
    }
    let back = |step| len - 1 - step;
    let (start, end) = run(
        len,
        offset,
        |step| is_above(back(step)),
        |step| is_below(back(step)),
    );
    (len - end, len - start)
}

/// Returns the start and end of a range. It starts at the first index that is not `is_early`, and ends before
/// the first that `is_late`.
fn run(
    len: u64,
    offset: u64,
    is_early: impl Fn(u64) -> bool,
    is_late: impl Fn(u64) -> bool,
) -> (u64, u64) {
    let start = first(0, len, |step| !is_early(step));
    if start == len || is_late(start) {
        return (0, 0);
    }
    (start, first((start + offset).min(len), len, is_late))
}

/// The first index from `from` on that satisfies `holds`: linear search in a small set, else binary search.
fn first(mut from: u64, len: u64, holds: impl Fn(u64) -> bool) -> u64 {
    let mut to = len;
    while from < to {
        let step = if len <= SMALL_ELEMENTS_MAX {
            from
        } else {
            from.midpoint(to)
        };
        match holds(step) {
            true => to = step,
            false => from = step + 1,
        }
    }
    from
}
