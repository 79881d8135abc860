//! Ranges of a sorted set: by rank, by score, or by the bytes of members ([`super::lex`]).
//!
//! Every query is one contiguous range of ranks, which the tree finds by its two ends.

use std::ops::Range;

use kvorum_keyspace::collection::{Element, Kind, Rank, Row, SMALL_ELEMENTS_MAX, score};
use kvorum_keyspace::{KeyAccess, Rule};
use kvorum_resp::{Args, Replies};

use super::lex::{self, Bytes};
use super::{READ_ACCESS, reply_elements};
use crate::encode::{Encoder, as_it_is};
use crate::limits::{COMBINED_ELEMENTS_MAX, LOOKUP_UNITS};
use crate::refusal::{Refusal, STOPPED, SYNTAX, fixed};
use crate::spec::{Clock, Cost, Flags, Group, ONE_KEY, Read, Spec, TWO_KEYS, Traits};
use crate::types::collections::{
    TOO_MUCH_AT_ONCE, TOO_MUCH_REMOVED, buffer_to_store, integer, look_up, may_take_out, settle,
};
use crate::types::lists::indexes_of;

const ZREMRANGEBYRANK: u16 = 176;
const ZREMRANGEBYSCORE: u16 = 177;
const ZREMRANGEBYLEX: u16 = 178;
const ZRANGESTORE: u16 = 182;
const ZCOUNT: u16 = 191;
const ZLEXCOUNT: u16 = 192;
const ZRANGE: u16 = 193;
const ZREVRANGE: u16 = 194;
const ZRANGEBYSCORE: u16 = 195;
const ZREVRANGEBYSCORE: u16 = 196;
const ZRANGEBYLEX: u16 = 197;
const ZREVRANGEBYLEX: u16 = 198;

const NO_SCORES: Refusal = fixed("ERR min or max is not a float");
const LIMIT_WITH_RANKS: Refusal =
    fixed("ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX");
const SCORES_OF_BYTES: Refusal =
    fixed("ERR syntax error, WITHSCORES not supported in combination with BYLEX");

/// What a range's bounds are: ranks, scores or members. `ANY` lets ZRANGE's BYSCORE or BYLEX decide.
const ANY: u8 = 0;
const RANKS: u8 = 1;
const SCORES: u8 = 2;
const BYTES: u8 = 3;

/// The flag value for iterating from the highest score to the lowest.
const FALLING: bool = true;

const OF_PART: &str = "O(log N + M) for M of N members";
const REMOVED: &str = "O(M log N) for M of N members";

pub(super) const SPECS: &[Spec] = &[
    range_read(ZRANGE, "zrange", write_reply::<ANY, false>)
        .docs(Group::SortedSet, "1.2.0")
        .summary("Returns a range of a sorted set by rank, score or member."),
    range_read(ZREVRANGE, "zrevrange", write_reply::<RANKS, FALLING>)
        .deprecated("6.2.0", "`ZRANGE` with the `REV` argument")
        .docs(Group::SortedSet, "1.2.0")
        .summary("Returns the members between two ranks, highest score first."),
    range_read(ZRANGEBYSCORE, "zrangebyscore", write_reply::<SCORES, false>)
        .deprecated("6.2.0", "`ZRANGE` with the `BYSCORE` argument")
        .docs(Group::SortedSet, "1.0.5")
        .summary("Returns the members between two scores."),
    range_read(
        ZREVRANGEBYSCORE,
        "zrevrangebyscore",
        write_reply::<SCORES, FALLING>,
    )
    .deprecated("6.2.0", "`ZRANGE` with the `REV` and `BYSCORE` arguments")
    .docs(Group::SortedSet, "2.2.0")
    .summary("Returns the members between two scores, highest first."),
    range_read(ZRANGEBYLEX, "zrangebylex", write_reply::<BYTES, false>)
        .deprecated("6.2.0", "`ZRANGE` with the `BYLEX` argument")
        .docs(Group::SortedSet, "2.8.9")
        .summary("Returns the members in a lexicographic range."),
    range_read(
        ZREVRANGEBYLEX,
        "zrevrangebylex",
        write_reply::<BYTES, FALLING>,
    )
    .deprecated("6.2.0", "`ZRANGE` with the `REV` and `BYLEX` arguments")
    .docs(Group::SortedSet, "2.8.9")
    .summary("Returns the members in a lexicographic range, last first."),
    Spec::write(
        ZRANGESTORE,
        "zrangestore",
        -5,
        resolve_zrangestore,
        apply_zrangestore,
    )
    .flags(Flags::DENYOOM)
    .keys(TWO_KEYS, READ_ACCESS)
    .first_key(&["OW", "update"])
    .clock(Clock::Unused)
    .traits(Traits::ONLY_DEL_EVENT)
    .docs(Group::SortedSet, "6.2.0")
    .summary("Stores a range of a sorted set in another key.")
    .complexity(OF_PART),
    Spec::read(ZCOUNT, "zcount", 4, count::<SCORES>)
        .flags(Flags::FAST)
        .keys(ONE_KEY, READ_ACCESS)
        .clock(Clock::Unused)
        .docs(Group::SortedSet, "2.0.0")
        .summary("Counts the members between two scores.")
        .complexity("O(log N) in the number of members"),
    Spec::read(ZLEXCOUNT, "zlexcount", 4, count::<BYTES>)
        .flags(Flags::FAST)
        .keys(ONE_KEY, READ_ACCESS)
        .clock(Clock::Unused)
        .docs(Group::SortedSet, "2.8.9")
        .summary("Counts the members in a lexicographic range.")
        .complexity("O(log N) in the number of members"),
    removal::<ZREMRANGEBYRANK, RANKS>("zremrangebyrank")
        .docs(Group::SortedSet, "2.0.0")
        .summary("Removes the members between two ranks."),
    removal::<ZREMRANGEBYSCORE, SCORES>("zremrangebyscore")
        .docs(Group::SortedSet, "1.2.0")
        .summary("Removes the members between two scores."),
    removal::<ZREMRANGEBYLEX, BYTES>("zremrangebylex")
        .docs(Group::SortedSet, "2.8.9")
        .summary("Removes the members in a lexicographic range."),
];

const fn range_read(operation: u16, name: &'static str, read: Read) -> Spec {
    Spec::read(operation, name, -4, read)
        .keys(ONE_KEY, READ_ACCESS)
        .clock(Clock::Unused)
        .cost(|_| Cost::Reply)
        .complexity(OF_PART)
}

const fn removal<const OPERATION: u16, const BY: u8>(name: &'static str) -> Spec {
    let apply = apply_removal::<BY>;
    Spec::write(OPERATION, name, 4, resolve::<OPERATION, BY>, apply)
        .traits(Traits::POLLS)
        .keys(ONE_KEY, &["RW", "delete"])
        .complexity(REMOVED)
        .clock(Clock::Unused)
}

/// One end of a range of scores.
#[derive(Clone, Copy, Debug)]
struct Score {
    rank: u64,
    is_outside: bool,
}

/// The bounds of a range, the lower one first.
#[derive(Clone, Copy, Debug)]
enum Ends<'a> {
    /// Inclusive ranks in the requested direction; negative ones count from the end.
    Ranks(i64, i64),
    Scores(Score, Score),
    Bytes(Bytes<'a>, Bytes<'a>),
}

impl Score {
    /// Parses a number as `strtod` does, after an optional `(`; empty text is zero.
    fn parse(text: &[u8]) -> Result<Self, Refusal> {
        let (is_outside, text) = match text {
            [b'(', rest @ ..] => (true, rest),
            _ => (false, text),
        };
        let text = std::str::from_utf8(text).map_err(|_| NO_SCORES)?;
        let is_space = |letter: char| matches!(letter, ' ' | '\t'..='\r');
        let score: f64 = match text {
            "" => 0.0,
            _ => (text.trim_start_matches(is_space).parse()).map_err(|_| NO_SCORES)?,
        };
        if score.is_nan() {
            return Err(NO_SCORES);
        }
        Ok(Self {
            rank: score::rank(score),
            is_outside,
        })
    }

    /// Returns the index at which the range starts, or its exclusive end if `is_end`.
    fn index(self, row: Row<'_>, is_end: bool) -> u64 {
        let rank = self.rank + u64::from(self.is_outside != is_end);
        row.lower_bound(Rank::Score(rank), &[])
    }
}

impl<'a> Ends<'a> {
    fn parse(by: u8, low: &'a [u8], high: &'a [u8]) -> Result<Self, Refusal> {
        Ok(match by {
            SCORES => Self::Scores(Score::parse(low)?, Score::parse(high)?),
            BYTES => Self::Bytes(Bytes::parse(low)?, Bytes::parse(high)?),
            _ => Self::Ranks(integer(low)?, integer(high)?),
        })
    }

    /// Returns the ranks between the bounds, in ascending order. `offset` is LIMIT's; the caller applies it.
    fn indexes(
        self,
        keyspace: &KeyAccess,
        row: Row<'_>,
        is_falling: bool,
        offset: u64,
    ) -> Range<u64> {
        let (start, end) = match self {
            Self::Ranks(start, end) => {
                let Range { start, end } = indexes_of(start, end, row.len());
                match is_falling {
                    true => (row.len() - end, row.len() - start),
                    false => (start, end),
                }
            }
            Self::Scores(low, high) => (low.index(row, false), high.index(row, true)),
            Self::Bytes(low, high)
                if keyspace.follows(Rule::LexOverScores) && lex::scores_differ(row) =>
            {
                keyspace
                    .meter()
                    .on_elements(row.len().min(SMALL_ELEMENTS_MAX));
                lex::over_scores(row, low, high, is_falling, offset)
            }
            Self::Bytes(low, high) => (low.index(row, false), high.index(row, true)),
        };
        if start < end { start..end } else { 0..0 }
    }
}

struct Request<'a> {
    ends: Ends<'a>,
    is_falling: bool,
    offset: i64,
    /// The count of LIMIT; negative for all members.
    limit: i64,
    with_scores: bool,
}

impl<'a> Request<'a> {
    /// Parses the arguments after the key: two bounds, then options.
    fn parse(
        args: Args<'a>,
        mut by: u8,
        mut is_falling: bool,
        is_kept: bool,
    ) -> Result<Self, Refusal> {
        let is_open = by == ANY;
        let (mut offset, mut limit, mut with_scores) = (0, -1, false);
        let mut rest = args.cursor_from(2);
        while let Some(option) = rest.keyword() {
            match &*option {
                b"withscores" if !is_kept => with_scores = true,
                b"limit" if rest.has(2) => (offset, limit) = (rest.integer()?, rest.integer()?),
                b"rev" if is_open && !is_falling => is_falling = true,
                b"bylex" if by == ANY => by = BYTES,
                b"byscore" if by == ANY => by = SCORES,
                _ => return Err(SYNTAX),
            }
        }
        if limit != -1 && matches!(by, ANY | RANKS) {
            return Err(LIMIT_WITH_RANKS);
        }
        if with_scores && by == BYTES {
            return Err(SCORES_OF_BYTES);
        }
        let (mut low, mut high) = (args.get(0), args.get(1));
        if is_falling && matches!(by, SCORES | BYTES) {
            (low, high) = (high, low);
        }
        Ok(Self {
            ends: Ends::parse(by, low, high)?,
            is_falling,
            offset,
            limit,
            with_scores,
        })
    }

    /// Returns the ranks of the requested members, by rising scores.
    fn indexes(&self, keyspace: &KeyAccess, row: Row<'_>) -> Range<u64> {
        let Range { start, end } =
            self.ends
                .indexes(keyspace, row, self.is_falling, self.offset.max(0) as u64);
        if let Ends::Ranks(..) = self.ends {
            // With ranks, LIMIT is accepted only with a count of -1, and its offset is ignored, as in Redis.
            return start..end;
        }
        let len = end - start;
        let Ok(offset) = u64::try_from(self.offset) else {
            return 0..0;
        };
        let offset = offset.min(len);
        let limit = u64::try_from(self.limit)
            .unwrap_or(u64::MAX)
            .min(len - offset);
        if self.is_falling {
            end - offset - limit..end - offset
        } else {
            start + offset..start + offset + limit
        }
    }
}

fn write_reply<const BY: u8, const IS_FALLING: bool>(
    keyspace: &KeyAccess,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) {
    let request = match Request::parse(args.skip(2), BY, IS_FALLING, false) {
        Ok(request) => request,
        Err(refusal) => return refusal.reply(replies),
    };
    if let Some(set) = look_up(keyspace, args.get(1), Kind::SortedSet, replies) {
        let Range { start, end } = request.indexes(keyspace, set.row());
        keyspace.meter().on_elements(end - start);
        let mut elements: Vec<Element<'_>> = set.row().range(start, end).collect();
        if request.is_falling {
            elements.reverse();
        }
        reply_elements(&elements, request.with_scores, replies);
    }
}

fn resolve_zrangestore(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    Request::parse(args.skip(3), ANY, false, true)?;
    as_it_is::<ZRANGESTORE>(args, out)
}

fn apply_zrangestore(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let request =
        Request::parse(args.skip(2), ANY, false, true).expect("checked before it was logged");
    let Some(set) = look_up(keyspace, args.get(1), Kind::SortedSet, replies) else {
        return;
    };
    let Range { start, end } = request.indexes(keyspace, set.row());
    if !keyspace.permits(
        end - start <= COMBINED_ELEMENTS_MAX,
        (end - start) * LOOKUP_UNITS,
    ) {
        return TOO_MUCH_AT_ONCE.reply(replies);
    }
    keyspace.meter().on_elements(end - start);
    let lens = (set.row().range(start, end)).map(|element| element.member().len());
    let Some(mut kept) = buffer_to_store(keyspace, lens) else {
        return STOPPED.reply(replies);
    };
    set.row().encode(start, end, keyspace.locator(), &mut kept);
    let at = keyspace.locate(args.get(0));
    keyspace.put_elements(at, Kind::SortedSet, &kept);
    replies.integer((end - start) as i64);
}

fn count<const BY: u8>(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let ends = match Ends::parse(BY, args.get(2), args.get(3)) {
        Ok(ends) => ends,
        Err(refusal) => return refusal.reply(replies),
    };
    if let Some(set) = look_up(keyspace, args.get(1), Kind::SortedSet, replies) {
        let Range { start, end } = ends.indexes(keyspace, set.row(), false, 0);
        replies.integer((end - start) as i64);
    }
}

fn resolve<const OPERATION: u16, const BY: u8>(
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Result<(), Refusal> {
    Ends::parse(BY, args.get(2), args.get(3))?;
    as_it_is::<OPERATION>(args, out)
}

fn apply_removal<const BY: u8>(
    keyspace: &mut KeyAccess,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) {
    let ends = Ends::parse(BY, args.get(1), args.get(2)).expect("checked before it was logged");
    let Some((at, _)) = settle(keyspace, args.get(0), Kind::SortedSet, replies) else {
        return;
    };
    let Some(set) = look_up(keyspace, args.get(0), Kind::SortedSet, replies) else {
        return;
    };
    let Range { start, end } = ends.indexes(keyspace, set.row(), false, 0);
    if !may_take_out(keyspace, end - start, set.len()) {
        return TOO_MUCH_REMOVED.reply(replies);
    }
    if start < end {
        keyspace.edit_collection(at, Kind::SortedSet, |set| {
            set.splice(start, end - start, &[]);
        });
    }
    replies.integer((end - start) as i64);
}
