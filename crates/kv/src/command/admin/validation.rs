//! KVORUM.VALIDATE: a shard's side of reads over shards that name no keys, such as DBSIZE or a search.
//!
//! ```text
//! KVORUM.VALIDATE CHECK scope @0     first last   no effect
//! KVORUM.VALIDATE ADMIT -     @0     first last   waits until the shard can afford a pause
//! KVORUM.VALIDATE DRAIN ms    @token first last   stops lending keys, and waits for the lent ones
//! KVORUM.VALIDATE HOLD  ms    @token first last   stops proposing writes too, and waits for those in flight
//!                                                 -> [[[first, last]], 0, validity, 1 or 0]
//! ```
//!
//! The result is 0 if the wait took too long. A pause lasts `ms` milliseconds at most, so 0 ends it.
//!
//! A read with the *marker* `@token` before its slots is answered with its [`Validity`]. Once it has begun,
//! it ends the pause with that token. The token 0 stands for no pause.
//!
//! The front end's module `validation` has the rules. A pause is never logged, and only the primary knows it.

use kvorum_base::Index;
use kvorum_base::cursor::put_block;
use kvorum_base::name::name_of;
use kvorum_keyspace::{Feature, Point, Validity};
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, Replies};
use kvorum_search::blocks_in;

use super::sweep::{self, Sweeping, covers_read, of_slots};
use crate::command::search::message::Question;
use crate::command::search::{is_shard_search, rows};
use crate::limits::{LENT_KEYS_EXAMINED_MAX, PAUSE_MS_MAX};
use crate::spec::{Flags, Group, Spec};
use crate::state::Keyspace;
use crate::state::indexes::{DATABASE, with_indexes};

const CHECK: u16 = 460;
const ADMIT: u16 = 461;
const DRAIN: u16 = 462;
const HOLD: u16 = 463;

pub(super) const CHECKING: Sweeping = of_slots(CHECK, 3, 1);
pub(super) const ADMITTING: Sweeping = of_slots(ADMIT, 3, 1);
pub(super) const DRAINING: Sweeping = of_slots(DRAIN, 3, 1);
pub(super) const HOLDING: Sweeping = of_slots(HOLD, 3, 1);

pub(crate) const SPECS: &[Spec] = &[Spec::container("kvorum.validate", STEPS)
    .needs_feature(Feature::AtomicOverShards)
    .docs(Group::Kvorum, "kvorum")
    .summary("Commands that make a count, a listing or a search atomic over shards.")];

const STEPS: &[Spec] = &[
    step(CHECK, "kvorum.validate|check")
        .summary("For front ends: reports when the data of a read last changed."),
    step(ADMIT, "kvorum.validate|admit")
        .summary("For front ends: waits until the shard can afford to pause its writes."),
    step(DRAIN, "kvorum.validate|drain")
        .summary("For front ends: briefly pauses multi-shard requests."),
    step(HOLD, "kvorum.validate|hold").summary("For front ends: briefly pauses writes."),
];

const fn step(operation: u16, name: &'static str) -> Spec {
    Spec::shard_read(operation, name, 6, |keyspace, args, replies| {
        reply(keyspace, args, true, replies);
    })
    .flags(Flags::ADMIN)
    .needs_feature(Feature::AtomicOverShards)
    .docs(Group::Kvorum, "kvorum")
}

/// The data that a read over shards depends on. Other writes do not conflict with it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope<'a> {
    /// Which keys exist.
    Names,
    /// All keys with their values.
    Values,
    /// The documents of the search index with this name.
    Index(&'a [u8]),
    /// Some documents, as [`documents`] encodes them.
    Documents(&'a [u8]),
}

/// Encodes the keys of documents, and for each shard the point after which their changes count.
pub fn documents<'a>(points: &[Point], keys: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut encoded = Vec::new();
    put_block(
        &mut encoded,
        &Vec::from_iter(points.iter().flat_map(|point| point.encode())),
    );
    keys.for_each(|key| put_block(&mut encoded, key));
    encoded
}

/// Returns the shard's point among `encoded` [`documents`], if none of them has changed since.
fn unchanged_since(keyspace: &Keyspace, encoded: &[u8]) -> Option<Index> {
    let mut blocks = blocks_in(encoded);
    let points = blocks.next()?.as_chunks().0.iter().map(Point::decode);
    let own = points.filter(|point| point.group == keyspace.point().group);
    let point = own.min_by_key(|point| point.index)?;
    let has_changed = keyspace.changes_since(point);
    (!blocks.any(|key| has_changed(&name_of(DATABASE, key)))).then_some(point.index)
}

impl<'a> Scope<'a> {
    #[must_use]
    pub fn encode(self) -> Vec<u8> {
        match self {
            Self::Names => b"n".to_vec(),
            Self::Values => b"v".to_vec(),
            Self::Index(name) => [b"i", name].concat(),
            Self::Documents(encoded) => [b"d", encoded].concat(),
        }
    }

    fn decode(bytes: &'a [u8]) -> Self {
        match bytes {
            [b'n'] => Self::Names,
            [b'i', name @ ..] => Self::Index(name),
            [b'd', encoded @ ..] => Self::Documents(encoded),
            _ => Self::Values,
        }
    }

    /// Returns the validity of a read of this data that begins now.
    pub(crate) fn validity(self, keyspace: &Keyspace) -> Validity {
        let written: Option<Index> = match self {
            Self::Names => Some(keyspace.name_change()),
            Self::Values => None,
            Self::Index(name) => with_indexes(keyspace, |all| Some(all.get(name)?.changed)),
            Self::Documents(encoded) => unchanged_since(keyspace, encoded),
        };
        let written = written.unwrap_or(keyspace.current_entry());
        keyspace.validity(written, self.has_lent_keys(keyspace))
    }

    /// Returns false if no key that this data depends on is lent to another shard.
    fn has_lent_keys(self, keyspace: &Keyspace) -> bool {
        let locks = keyspace.loans().locks();
        let Self::Index(index) = self else {
            return !locks.is_empty();
        };
        let mut names = locks.values().flat_map(|lock| lock.wants.keys.keys());
        !locks.is_empty()
            && (locks.values().any(|lock| lock.wants.is_all())
                || with_indexes(keyspace, |all| {
                    all.get(index).is_none_or(|one| {
                        (names.by_ref().take(LENT_KEYS_EXAMINED_MAX)).any(|name| one.covers(name))
                    })
                })
                || names.next().is_some())
    }
}

/// Returns true if a read of all keys must wait for lent keys. A search waits only for those of its index.
#[must_use]
pub fn meets_lent_keys(keyspace: &Keyspace, spec: &Spec, args: Args<'_>) -> bool {
    let scope = match spec.operation {
        CHECK => Scope::decode(args.get(2)),
        _ if is_shard_search(spec)
            && let Ok(question) = Question::decode(args.get(1)) =>
        {
            Scope::Index(rows::resolve(keyspace.catalog(), question.name).0)
        }
        _ => Scope::Values,
    };
    scope.has_lent_keys(keyspace)
}

/// What a request asks of a primary's pause of writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PauseRequest {
    /// Wait until the shard can afford a pause.
    Admit,
    /// Lend no keys for at most `ms` milliseconds; with `holds_writes`, propose no writes either.
    Begin {
        token: u64,
        ms: u64,
        holds_writes: bool,
    },
    /// Run the read for which the pause with this token was made, and end that pause.
    Read { token: u64 },
}

impl PauseRequest {
    /// Returns what a read asks of the pause; `None` for an ordinary read.
    #[must_use]
    pub fn of(spec: &Spec, args: Args<'_>) -> Option<Self> {
        let token = sweep::token_in(spec, args)?;
        match spec.operation {
            ADMIT => Some(Self::Admit),
            DRAIN | HOLD => Some(Self::Begin {
                token,
                ms: parse_integer(args.get(2))?.unsigned_abs().min(PAUSE_MS_MAX),
                holds_writes: spec.operation == HOLD,
            }),
            _ => (token != 0).then_some(Self::Read { token }),
        }
    }
}

/// Returns the argument that asks a read for its validity, and ends the pause with this token.
#[must_use]
pub fn marker(token: u64) -> Vec<u8> {
    format!("@{token}").into_bytes()
}

/// Returns the token in an argument that [`marker`] has made.
pub(crate) fn token_of(argument: &[u8]) -> Option<u64> {
    let digits = argument.strip_prefix(b"@")?;
    str::from_utf8(digits).ok()?.parse().ok()
}

/// Returns true for the subcommands of KVORUM.VALIDATE.
#[must_use]
pub fn is_step(spec: &Spec) -> bool {
    (CHECK..=HOLD).contains(&spec.operation)
}

/// Returns true for the steps that pause a shard, which wait for lent keys by a rule of their own.
pub(crate) fn passes_locks(spec: &Spec) -> bool {
    matches!(spec.operation, DRAIN | HOLD)
}

/// Answers KVORUM.VALIDATE. `is_done` is false if the primary has given up waiting.
pub fn reply(keyspace: &Keyspace, args: Args<'_>, is_done: bool, replies: &mut Replies<'_>) {
    let Some(slots) = sweep::parse_runs(args.skip(CHECKING.runs_at + 1), 1) else {
        return replies.error(sweep::WRONG_RUNS);
    };
    let validity = Scope::decode(args.get(2)).validity(keyspace);
    covers_read(&slots, None, Some(validity), replies);
    replies.integer(is_done.into());
}
