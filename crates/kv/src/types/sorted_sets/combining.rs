//! ZUNION, ZINTER, ZDIFF and their relatives. The members of a plain set have the score one.
//!
//! Where scores are added, the order of the sets affects the last digit: the smallest set comes first, as in
//! Redis.

use std::collections::BTreeMap;

use kvorum_keyspace::collection::{CollectionRef, Finder, Kind, WordBytes, put, score};
use kvorum_keyspace::{KeyAccess, Locator, Rule, ValueRef};
use kvorum_resp::{ArgCursor, Args, Replies};

use super::{READ_ACCESS, parse_score, reply_pairs};
use crate::encode::{Encoder, as_it_is};
use crate::refusal::{Done, Refusal, STOPPED, SYNTAX, WRONG_TYPE, fixed, refusing};
use crate::spec::{
    Apply, COUNTED_KEYS, Clock, Flags, Group, Read, Spec, TARGET_AND_COUNTED_KEYS, Traits,
};
use crate::types::collections::{
    Combination, as_most, at_least, buffer_to_store, check_work, integer, is_looked_up,
};
use crate::types::sets::LIMIT_NEGATIVE;

const ZUNIONSTORE: u16 = 183;
const ZINTERSTORE: u16 = 184;
const ZDIFFSTORE: u16 = 185;
const ZUNION: u16 = 199;
const ZINTER: u16 = 200;
const ZDIFF: u16 = 201;
const ZINTERCARD: u16 = 202;

const WEIGHT_NO_FLOAT: Refusal = fixed("ERR weight value is not a float");

const ALL_MEMBERS: &str = "O(N log N) in the number of members of all sets";

pub(super) const SPECS: &[Spec] = &[
    store::<ZUNIONSTORE>("zunionstore")
        .docs(Group::SortedSet, "2.0.0")
        .summary("Stores the union of sorted sets."),
    store::<ZINTERSTORE>("zinterstore")
        .docs(Group::SortedSet, "2.0.0")
        .summary("Stores the intersection of sorted sets."),
    store::<ZDIFFSTORE>("zdiffstore")
        .docs(Group::SortedSet, "6.2.0")
        .summary("Stores the first sorted set minus the others."),
    combine(ZUNION, "zunion", refusing!(write_reply::<ZUNION>))
        .docs(Group::SortedSet, "6.2.0")
        .summary("Computes the union of sorted sets."),
    combine(ZINTER, "zinter", refusing!(write_reply::<ZINTER>))
        .docs(Group::SortedSet, "6.2.0")
        .summary("Computes the intersection of sorted sets."),
    combine(ZDIFF, "zdiff", refusing!(write_reply::<ZDIFF>))
        .docs(Group::SortedSet, "6.2.0")
        .summary("Computes the first sorted set minus the others."),
    combine(ZINTERCARD, "zintercard", refusing!(zintercard))
        .docs(Group::SortedSet, "7.0.0")
        .summary("Counts the members that several sorted sets have in common."),
];

const fn store<const OPERATION: u16>(name: &'static str) -> Spec {
    let apply: Apply = refusing!(apply_store::<OPERATION>);
    Spec::write(OPERATION, name, -4, resolve::<OPERATION>, apply)
        .flags(Flags::DENYOOM.with(Flags::MOVABLEKEYS))
        .keys(TARGET_AND_COUNTED_KEYS, READ_ACCESS)
        .first_key(&["OW", "update"])
        .complexity(ALL_MEMBERS)
        .clock(Clock::Unused)
        .traits(Traits::ONLY_DEL_EVENT)
}

const fn combine(operation: u16, name: &'static str, run: Read) -> Spec {
    Spec::read(operation, name, -3, run)
        .flags(Flags::MOVABLEKEYS)
        .keys(COUNTED_KEYS, READ_ACCESS)
        .complexity(ALL_MEMBERS)
        .clock(Clock::Unused)
}

/// Returns a command's name, for the error "at least 1 input key is needed".
fn name_of(operation: u16) -> &'static str {
    match operation {
        ZUNIONSTORE => "zunionstore",
        ZINTERSTORE => "zinterstore",
        ZDIFFSTORE => "zdiffstore",
        ZUNION => "zunion",
        ZINTER => "zinter",
        ZDIFF => "zdiff",
        _ => "zintercard",
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Aggregate {
    Sum,
    Least,
    Most,
}

impl Aggregate {
    fn of(self, one: f64, other: f64) -> f64 {
        match self {
            // Infinity plus negative infinity counts as 0.
            Self::Sum if (one + other).is_nan() => 0.0,
            Self::Sum => one + other,
            Self::Least if other < one => other,
            Self::Most if other > one => other,
            Self::Least | Self::Most => one,
        }
    }
}

/// One input set of ZUNION, ZINTER or ZDIFF, with its weight.
struct Source<'a> {
    set: CollectionRef<'a>,
    finder: Finder,
    weight: f64,
    /// AGGREGATE COUNT: the sum of the weights, as if every score were one.
    ignores_scores: bool,
}

impl<'a> Source<'a> {
    fn members(&self) -> impl Iterator<Item = (WordBytes<'a>, f64)> {
        let is_scored = self.set.kind() == Kind::SortedSet;
        let scored = self.set.row().iter().map(move |element| {
            if is_scored {
                (element.member(), score::score_of(&element))
            } else {
                (element.member(), 1.0)
            }
        });
        scored.map(move |(member, score)| {
            let weighed = self.weighed(score);
            (member, if weighed.is_nan() { 0.0 } else { weighed })
        })
    }

    /// Applies the weight to a score. Infinity times zero gives NaN, which the aggregation handles.
    fn weighed(&self, score: f64) -> f64 {
        let score = if self.ignores_scores { 1.0 } else { score };
        // Adding zero normalises negative zero.
        self.weight * score + 0.0
    }

    fn score_of(&self, locator: &Locator, member: &[u8]) -> Option<f64> {
        if self.set.kind() == Kind::SortedSet {
            let score = self.set.score_of(locator, member);
            return score.map(|score| self.weighed(score));
        }
        let found = (self.finder).find(self.set, member, || locator.member_hash(member));
        found.map(|_| self.weighed(1.0))
    }
}

struct Request<'a> {
    sources: Vec<Source<'a>>,
    aggregate: Aggregate,
    with_scores: bool,
    /// LIMIT: the most members to count; zero for all.
    limit: u64,
}

/// Parses `numkeys` and returns the keys that follow it.
fn keys_of<'a>(args: Args<'a>, operation: u16) -> Result<Args<'a>, Refusal> {
    let count = integer(args.get(0))?;
    if count < 1 {
        return Err(Refusal::new(format!(
            "ERR at least 1 input key is needed for '{}' command",
            name_of(operation)
        )));
    }
    let keys = usize::try_from(count)
        .ok()
        .and_then(|count| args.part(1, count));
    keys.ok_or(SYNTAX)
}

impl<'a> Request<'a> {
    /// Reads the keys, looks them up, then reads the options: errors come in this order.
    fn parse(keyspace: &'a KeyAccess, args: Args<'_>, operation: u16) -> Result<Self, Refusal> {
        let keys = keys_of(args, operation)?;
        let mut request = Self {
            sources: Vec::new(),
            aggregate: Aggregate::Sum,
            with_scores: false,
            limit: 0,
        };
        for key in keys.iter() {
            let set = match keyspace.get(key).map(|found| found.value) {
                None => CollectionRef::empty(Kind::Set),
                Some(ValueRef::Collection(set))
                    if matches!(set.kind(), Kind::Set | Kind::SortedSet) =>
                {
                    set
                }
                Some(_) => return Err(WRONG_TYPE),
            };
            request.sources.push(Source {
                set,
                finder: Finder::default(),
                weight: 1.0,
                ignores_scores: false,
            });
        }
        let knows_count = keyspace.follows(Rule::CommandsOf88);
        request.parse_options(args.skip(1 + keys.len()), operation, knows_count)?;
        let sets = request.sources.iter().map(|source| source.set);
        let combination = match operation {
            ZINTER | ZINTERSTORE | ZINTERCARD => Combination::Intersection,
            ZDIFF | ZDIFFSTORE => Combination::Difference,
            _ => Combination::Union,
        };
        check_work(keyspace, sets, combination)?;
        Ok(request)
    }

    fn parse_options(&mut self, args: Args<'_>, operation: u16, knows_count: bool) -> Done {
        let is_kept = matches!(operation, ZUNIONSTORE | ZINTERSTORE | ZDIFFSTORE);
        let is_counted = operation == ZINTERCARD;
        let is_weighed = !is_counted && !matches!(operation, ZDIFF | ZDIFFSTORE);
        let mut rest = ArgCursor::new(args);
        while let Some(option) = rest.keyword() {
            match &*option {
                b"weights" if is_weighed && rest.has(self.sources.len()) => {
                    for source in &mut self.sources {
                        source.weight = parse_score(rest.value()?).ok_or(WEIGHT_NO_FLOAT)?;
                    }
                }
                b"aggregate" if is_weighed => {
                    let (aggregate, ignores_scores) = match rest.keyword().as_deref() {
                        Some(b"sum") => (Aggregate::Sum, false),
                        Some(b"min") => (Aggregate::Least, false),
                        Some(b"max") => (Aggregate::Most, false),
                        Some(b"count") if knows_count => (Aggregate::Sum, true),
                        _ => return Err(SYNTAX),
                    };
                    self.aggregate = aggregate;
                    for source in &mut self.sources {
                        source.ignores_scores = ignores_scores;
                    }
                }
                b"withscores" if !is_kept && !is_counted => self.with_scores = true,
                b"limit" if is_counted => self.limit = at_least(rest.value()?, 0, LIMIT_NEGATIVE)?,
                _ => return Err(SYNTAX),
            }
        }
        Ok(())
    }

    fn difference(&self, locator: &Locator) -> Vec<(WordBytes<'a>, f64)> {
        let (first, others) = (&self.sources[0], &self.sources[1..]);
        if is_looked_up(first.set.len(), others.iter().map(|other| other.set.len())) {
            let has = |other: &Source<'_>, member: &[u8]| other.score_of(locator, member).is_some();
            let is_left = |member: &[u8]| !others.iter().any(|other| has(other, member));
            return (first.members())
                .filter(|(member, _)| is_left(member))
                .collect();
        }
        let others = others.iter().flat_map(|other| other.members());
        let mut taken: Vec<WordBytes<'_>> = others.map(|(member, _)| member).collect();
        taken.sort_unstable();
        let is_left = |member: &WordBytes<'a>| taken.binary_search(member).is_err();
        (first.members())
            .filter(|(member, _)| is_left(member))
            .collect()
    }

    /// Returns the members with their scores, in the order of a sorted set.
    fn combined(self, locator: &Locator, operation: u16) -> Vec<(WordBytes<'a>, f64)> {
        let mut found = self.members(locator, operation);
        found.sort_unstable_by_key(|(member, score)| (score::rank(*score), *member));
        found
    }

    fn members(mut self, locator: &Locator, operation: u16) -> Vec<(WordBytes<'a>, f64)> {
        match operation {
            ZUNION | ZUNIONSTORE => {
                self.sources.sort_by_key(|source| source.set.len());
                let mut all = BTreeMap::new();
                for (member, score) in self.sources.iter().flat_map(|source| source.members()) {
                    let sum = all.get(&member).map(|old| self.aggregate.of(*old, score));
                    all.insert(member, sum.unwrap_or(score));
                }
                all.into_iter().collect()
            }
            ZDIFF | ZDIFFSTORE => self.difference(locator),
            _ => {
                self.sources.sort_by_key(|source| source.set.len());
                let (first, others) = (&self.sources[0], &self.sources[1..]);
                let common = first.members().filter_map(|(member, score)| {
                    let mut scores = others
                        .iter()
                        .map(|source| source.score_of(locator, &member));
                    let sum =
                        scores.try_fold(score, |sum, score| Some(self.aggregate.of(sum, score?)));
                    Some((member, sum?))
                });
                common.take(as_most(self.limit)).collect()
            }
        }
    }
}

fn write_reply<const OPERATION: u16>(
    keyspace: &KeyAccess,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) -> Done {
    let request = Request::parse(keyspace, args.skip(1), OPERATION)?;
    let with_scores = request.with_scores;
    let found = request.combined(keyspace.locator(), OPERATION);
    if with_scores {
        reply_pairs(&found, replies);
        return Ok(());
    }
    replies.array(found.len());
    found.iter().for_each(|(member, _)| replies.bulk(member));
    Ok(())
}

fn zintercard(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let request = Request::parse(keyspace, args.skip(1), ZINTERCARD)?;
    replies.integer(request.members(keyspace.locator(), ZINTERCARD).len() as i64);
    Ok(())
}

fn resolve<const OPERATION: u16>(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    keys_of(args.skip(2), OPERATION)?;
    as_it_is::<OPERATION>(args, out)
}

fn apply_store<const OPERATION: u16>(
    keyspace: &mut KeyAccess,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) -> Done {
    let request = Request::parse(keyspace, args.skip(1), OPERATION)?;
    let found = request.combined(keyspace.locator(), OPERATION);
    let lens = found.iter().map(|(member, _)| member.len());
    let (mut elements, count) = (buffer_to_store(keyspace, lens).ok_or(STOPPED)?, found.len());
    for (member, score) in found {
        put(&mut elements, &score::key(score, &member), b"");
    }
    let at = keyspace.locate(args.get(0));
    keyspace.put_elements(at, Kind::SortedSet, &elements);
    replies.integer(count as i64);
    Ok(())
}
