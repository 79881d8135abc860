//! The result of one read of a value: whether kvorum can store it, its size and its digest.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use kvorum_kv::limits::VALUE_BYTES_MAX;
use kvorum_rdb::limits::PENDING_MAX;
use kvorum_rdb::{Id, Kind, Part};

use super::Loss;
use crate::error::Result;
use crate::filters;
use crate::import::TOO_LONG;
use crate::plain::PlainType;
use crate::source::{ARGS_MAX, NO_END, PART_BYTES};
use crate::streams::Argv;
use crate::target::is_too_long;

#[derive(Default)]
pub(crate) struct Outline {
    kind: Option<Kind>,
    is_single: bool,
    /// Fields that expire before this time do not count.
    now_ms: i64,
    /// Why kvorum cannot store the value, if it cannot.
    pub(super) loss: Option<Loss>,
    /// The whole value as arguments, if it is small enough for one write.
    pub(super) args: Option<Argv>,
    pub(super) parts: u64,
    pub(super) bytes: u64,
    /// A digest of the value. It ignores the order of elements, and a stream's delivery and last-seen times.
    pub(super) digest: u64,
    /// While a stream is read: the digest of the consumer group that the following parts belong to.
    group: u64,
    /// Entries that are pending in any group.
    pub(crate) pending: BTreeSet<Id>,
    /// The expiry times of the hash fields in `args`. `first_end` is the earliest of any field of the hash.
    pub(super) field_expiries: Vec<i64>,
    pub(super) first_end: Option<i64>,
}

impl Outline {
    pub(crate) fn new(kind: Option<Kind>, now_ms: i64) -> Self {
        let plain = kind.and_then(PlainType::of_file);
        Self {
            kind,
            now_ms,
            is_single: plain.is_some_and(PlainType::is_single),
            args: plain.map(|_| Vec::new()),
            ..Self::default()
        }
    }

    pub(crate) fn visitor(&mut self) -> impl FnMut(Part<'_>) -> Result<()> {
        |part| {
            if !has_expired(part, self.now_ms) {
                self.add(part);
            }
            Ok(())
        }
    }

    fn add(&mut self, part: Part<'_>) {
        match part {
            Part::Text(text) => self.count(
                &[text],
                (self.kind == Some(Kind::List)).then_some(self.parts),
            ),
            Part::Field(field, value, end) => {
                self.first_end = self.first_end.into_iter().chain(end).min();
                self.count(&[field, value], end);
                if self.args.is_some() {
                    self.field_expiries.push(end.unwrap_or(NO_END));
                }
            }
            Part::Scored(member, score) => self.count(&[member, &score_text(score)], ()),
            Part::Chunk(cursor, chunk) => {
                (self.parts, self.bytes) = (self.parts + 1, self.bytes + chunk.len() as u64);
                self.digest = self.digest.wrapping_add(filters::digest(cursor, chunk));
            }
            Part::Entry(id, args) => self.count(args, id),
            Part::Counters(counters) => self.count(&[], (counters.last, counters.added)),
            Part::Group(name, last, _) => {
                self.group = digest_of(name);
                self.count(&[name], last);
            }
            Part::Consumer(name, _) => self.count(&[name], self.group),
            Part::Pending {
                id,
                consumer,
                times,
                ..
            } if self.pending.len() as u64 <= PENDING_MAX => {
                self.pending.insert(id);
                self.count(consumer.as_slice(), (self.group, id, times));
            }
            Part::Pending { .. } | Part::TooLarge => {
                self.loss = Some(Loss::Refused(TOO_LONG.into()));
            }
            // The requests that a stream remembers for XADD IDMP expire, so they are not compared.
            Part::Retention(..) | Part::Request(..) | Part::RequestCounters(..) => {}
            Part::Foreign(name) => self.loss = Some(Loss::Type(name.into())),
        }
    }

    fn count(&mut self, args: &[&[u8]], more: impl Hash) {
        let is_string = self.kind == Some(Kind::String);
        if is_too_long(args) && !is_string {
            return self.add(Part::TooLarge);
        }
        self.parts += 1;
        self.bytes += args.iter().map(|arg| arg.len() as u64).sum::<u64>();
        self.digest = self.digest.wrapping_add(digest_of((args, more)));
        // Keep only small values in memory. Larger ones are sent in chunks, which any cluster accepts.
        let is_small = self.bytes
            <= if self.is_single {
                VALUE_BYTES_MAX as u64
            } else {
                PART_BYTES
            };
        match &mut self.args {
            Some(held) if is_small && held.len() < ARGS_MAX => {
                held.extend(args.iter().map(|arg| arg.to_vec()));
            }
            _ => self.args = None,
        }
    }
}

pub(super) fn has_expired(part: Part<'_>, now_ms: i64) -> bool {
    matches!(part, Part::Field(_, _, Some(end)) if end < now_ms)
}

/// Formats a score as an argument. Adding 0.0 turns minus zero into zero, as kvorum does.
pub(super) fn score_text(score: f64) -> Vec<u8> {
    format!("{:?}", score + 0.0).into_bytes()
}

pub(crate) fn digest_of(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
