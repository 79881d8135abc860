//! Clients write a few keys in several shards, while others flush, count, list and search all of them.
//! [`crate::checkers::databases`] checks the combined history.
//!
//! The keys are strings in a database of their own, or indexed hashes in database 0. Some writes are larger
//! than a log entry.

use kvorum_history::linearizable::{BUDGET, Verdict, check};
use kvorum_history::{History, Outcome};
use kvorum_kv::Feature;

use super::{Fate, Spanner, ranges, tagged};
use crate::checkers::databases::{Contents, Database, Input, KEYS, Output};
use crate::cluster::client::Request;
use crate::cluster::coverage::Mark;
use crate::cluster::reply::Reply;
use crate::cluster::spans::appends::alone;
use crate::cluster::workload::request;

/// The database of the strings, unless the run has an ordered one. No other client uses it.
const STRINGS: u8 = 13;

/// The length of the key names and values that only make a request large.
const FILLER_BYTES: usize = 500;

/// The number of writes with an unknown outcome after which a history gets only reads. The search for an
/// order is exponential in it.
const UNKNOWN_WRITES_MAX: usize = 12;

const SET_ALL: &str = "for _,k in ipairs(KEYS) do redis.call('HSET',k,'n',ARGV[1]) end return 0";

/// The requests on the strings and on the hashes.
#[derive(Default)]
pub(super) struct Histories {
    all: [History<Input, Output>; 2],
    has_index: bool,
    /// For each history, the number of writes with an unknown outcome.
    unknown_writes: [usize; 2],
    /// True from such a write until the next reply. Clients only read meanwhile, or one outage would use up
    /// [`UNKNOWN_WRITES_MAX`].
    is_failing: bool,
}

/// Converts a request's reply; `None` if it makes no sense.
type Parser = fn(&Reply) -> Option<Output>;

fn name(key: usize) -> String {
    tagged(key as u64, "whole")
}

fn words(line: &str) -> Request {
    request(&Vec::from_iter(line.split(' ')))
}

fn names(keys: &[usize], separator: &str) -> String {
    Vec::from_iter(keys.iter().map(|key| name(*key))).join(separator)
}

fn is_ok(reply: &Reply) -> Option<Output> {
    matches!(reply, Reply::Simple(_) | Reply::Int(0)).then_some(Output::Nothing)
}

fn count(reply: &Reply) -> Option<Output> {
    reply.args().parse().ok().map(Output::Count)
}

fn renamed(reply: &Reply) -> Option<Output> {
    match reply {
        Reply::Error(text) => text.contains("no such key").then_some(Output::Found(false)),
        _ => Some(Output::Found(true)),
    }
}

/// Parses a reply in which each key's name is followed by its number, with `gap` words between them.
fn pairs(reply: &Reply, gap: usize) -> Option<Output> {
    let (text, mut values): (_, Contents) = (reply.args(), [None; KEYS]);
    let words = Vec::from_iter(text.split(' '));
    for (key, value) in values.iter_mut().enumerate() {
        if let Some(at) = words.iter().position(|word| *word == name(key)) {
            *value = Some(words.get(at + 1 + gap)?.parse().ok()?);
        }
    }
    matches!(reply, Reply::Array(_)).then_some(Output::Values(values))
}

fn listing(reply: &Reply) -> Option<Output> {
    let Reply::Array(listed) = reply else {
        return None;
    };
    let names = std::array::from_fn(|key| listed.iter().any(|one| one.args() == name(key)));
    (names.iter().filter(|exists| **exists).count() == listed.len()).then_some(Output::Names(names))
}

fn values(reply: &Reply) -> Option<Output> {
    let Reply::Array(values) = reply else {
        return None;
    };
    let values = Vec::from_iter(values.iter().map(|value| value.args().parse().ok()));
    values.try_into().ok().map(Output::Values)
}

/// Parses the reply to an aggregation. Without documents it has no row, and ends with their count of 0.
fn sum(reply: &Reply) -> Option<Output> {
    reply
        .args()
        .rsplit(' ')
        .next()?
        .parse()
        .ok()
        .map(Output::Sum)
}

impl Spanner {
    /// Sends one random request on the strings or, in every second phase, on the hashes.
    pub(super) async fn databases(&mut self) {
        let (cluster, client) = (&self.cluster, &self.worker.client);
        if !(cluster.judge.borrow().owners()).all_have(Feature::AtomicOverShards) {
            return;
        }
        let (are_hashes, is_ordered) = (self.phase.is_multiple_of(2), cluster.options.is_ordered);
        let usual = if is_ordered { ranges::SHARED } else { 0 };
        client.select(match (are_hashes, is_ordered) {
            (true, _) => 0,
            (false, true) => ranges::SHARED,
            (false, false) => STRINGS,
        });
        if are_hashes && !cluster.spans.borrow().databases.has_index {
            let prefixes = names(&Vec::from_iter(0..KEYS), " ");
            let create = format!("FT.CREATE whole PREFIX {KEYS} {prefixes} SCHEMA n NUMERIC");
            let fate = self.query_one(&alone(words(&create))).await;
            cluster.spans.borrow_mut().databases.has_index |= matches!(fate, Fate::Run(_));
        } else {
            let (input, line, parser) = self.draw_request(are_hashes);
            self.record(usize::from(are_hashes), input, &line, parser)
                .await;
        }
        client.select(usual);
    }

    fn draw_request(&self, are_hashes: bool) -> (Input, String, Parser) {
        let mut keys = Vec::from_iter(0..KEYS);
        let all = names(&keys, " ");
        self.direct.prng.borrow_mut().shuffle(&mut keys);
        let (from, to) = (keys[0], keys[1]);
        keys.truncate(1 + self.below(3) as usize);
        let spans = &mut *self.cluster.spans.borrow_mut();
        let (number, histories) = (&mut spans.number, &spans.databases);
        *number += 1;
        let may_write = !histories.is_failing
            && histories.unknown_writes[usize::from(are_hashes)] < UNKNOWN_WRITES_MAX;
        let kind = if may_write {
            self.below(20)
        } else {
            11 + self.below(9)
        };
        let (named, len) = (names(&keys, " "), keys.len());
        let read = |line: &str, parser: Parser| (Input::Read, line.to_owned(), parser);
        match (kind, are_hashes) {
            (0..5, true) => {
                let line = format!("EVAL SET_ALL {len} {named} {number}");
                (Input::Set(keys, *number), line, is_ok)
            }
            (0..5, false) => {
                let overwritten = self.filler(|at| format!("{} {at:0FILLER_BYTES$}", name(from)));
                let pairs = names(&keys, &format!(" {number} "));
                (
                    Input::Set(keys, *number),
                    format!("MSET {overwritten}{pairs} {number}"),
                    is_ok,
                )
            }
            (5..7, _) => {
                let absent = self.filler(|at| format!("{at:0FILLER_BYTES$}"));
                (Input::Delete(keys), format!("DEL {absent}{named}"), count)
            }
            (7..10, _) => {
                let line = format!("RENAME {} {}", name(from), name(to));
                (Input::Rename(from, to), line, renamed)
            }
            (10..13, true) => read("FT.SEARCH whole * RETURN 1 n", |reply| pairs(reply, 1)),
            (13..15, true) => read("FT.SEARCH whole * LIMIT 0 0", count),
            (_, true) => read("FT.AGGREGATE whole * GROUPBY 0 REDUCE SUM 1 @n", sum),
            (10, _) => (Input::Flush, "FLUSHDB".to_owned(), is_ok),
            (11..13, _) => read("DBSIZE", count),
            (13..15, _) => read("KEYS *", listing),
            (15, _) => read("RANDOMKEY", |reply| {
                Some(Output::Found(*reply != Reply::Bulk(None)))
            }),
            (16..18, _) if self.cluster.options.is_ordered => {
                read("KVORUM.RANGE ! ~ WITHVALUES", |reply| pairs(reply, 0))
            }
            _ => read(&format!("MGET {all}"), values),
        }
    }

    /// Now and then, returns enough of `words` to make a request larger than a log segment.
    fn filler(&self, words: impl Fn(usize) -> String) -> String {
        let count = 2 * self.cluster.options.segment_bytes as usize / FILLER_BYTES;
        let count = if self.below(25) == 0 { count } else { 0 };
        (0..count).map(|at| words(at) + " ").collect()
    }

    /// Sends a request, and adds it to the history with the number `history`.
    async fn record(&self, history: usize, input: Input, line: &str, parser: Parser) {
        let (cluster, mut args) = (&self.cluster, words(line));
        if args[0] == b"EVAL" {
            args[1] = SET_ALL.into();
        }
        let is_write = input != Input::Read;
        let id = cluster.spans.borrow_mut().databases.all[history].called(
            self.direct.number,
            input,
            cluster.world.now(),
        );
        let outcome = match self.query_one(&alone(args)).await {
            Fate::Run(replies) if let Some(output) = parser(&replies[0]) => {
                if line.len() > cluster.options.segment_bytes as usize {
                    cluster.hit(Mark::LargeWrites);
                }
                Outcome::Done(output)
            }
            Fate::Run(replies) => {
                cluster.fail("replies", format!("{line:.100} -> {replies:?}"));
                Outcome::Unknown
            }
            Fate::NotRun | Fate::Refused => Outcome::Refused,
            Fate::Unknown => Outcome::Unknown,
        };
        let histories = &mut cluster.spans.borrow_mut().databases;
        match outcome {
            Outcome::Done(_) => histories.is_failing = false,
            Outcome::Unknown if is_write => {
                histories.is_failing = true;
                histories.unknown_writes[history] += 1;
            }
            Outcome::Unknown | Outcome::Refused => {}
        }
        histories.all[history].returned(id, outcome, cluster.world.now());
    }

    pub(super) fn judge_databases(&self, histories: &Histories) {
        for history in &histories.all {
            match check(&Database, &Vec::from_iter(history.operations()), BUDGET) {
                Verdict::Linearizable => {}
                Verdict::Violated(text) => self.cluster.fail("serializability", text),
                Verdict::GaveUp => self.cluster.fail(
                    "serializability",
                    "the search for an order gave up".to_owned(),
                ),
            }
        }
    }
}
