//! Conditional writes of strings: comparisons, DELEX, DELIFEQ, DIGEST and MSETEX.

use kvorum_keyspace::{Fresh, KeyAccess, Text};
use kvorum_resp::{Args, Replies};
use xxhash_rust::xxh3::Xxh3Default;

use crate::encode::{Encoder, LoggedExpiry, as_it_is};
use crate::refusal::{Refusal, WRONG_TYPE, fixed, wrong_arity};
use crate::spec::{Clock, Event, Flags, Group, Keys, ONE_KEY, Spec, Traits};
use crate::types::collections::at_least;
use crate::types::strings::{Options, OptionsOf, check_len, put_until, text, text_or_reply};

const DELEX: u16 = 312;
const DELIFEQ: u16 = 313;
const DIGEST: u16 = 314;
const MSETEX: u16 = 315;

const DIGEST_DIGITS: usize = 16;

const NO_DIGEST: Refusal = fixed("ERR must be exactly 16 hexadecimal characters");
const NO_COMPARISON: Refusal = fixed("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE");
const NO_STRING: Refusal = fixed("ERR Key should be of string type if conditions are specified");
const NO_COUNT: Refusal = fixed("ERR invalid numkeys value");
const TOO_FEW_PAIRS: Refusal = fixed("ERR wrong number of key-value pairs");

const COUNTED_PAIRS: Keys = Keys::Counted {
    at: 1,
    has_target: false,
    step: 2,
};
const OF_STRING: &str = "O(N) in the length of the string";

pub(super) const SPECS: &[Spec] = &[
    Spec::write(DELEX, "delex", -2, resolve_delex, apply_delex)
        .flags(Flags::FAST)
        .keys(ONE_KEY, &["RW", "delete", "variable_flags"])
        .clock(Clock::Unused)
        .reads_values(|args| args.len() > 1)
        .traits(Traits::ONLY_DEL_EVENT)
        .docs(Group::String, "8.4.0")
        .summary("Removes a key if its string, or its digest, meets a condition.")
        .complexity(OF_STRING)
        .newer(),
    Spec::verbatim::<DELIFEQ>("delifeq", 3, apply_delifeq)
        .flags(Flags::FAST)
        .keys(ONE_KEY, &["RM", "delete"])
        .clock(Clock::Unused)
        .traits(Traits::ONLY_DEL_EVENT)
        .docs(Group::String, "9.0.0")
        .summary("Removes a key if it holds this string.")
        .complexity(OF_STRING)
        .newer(),
    Spec::read(DIGEST, "digest", 2, digest)
        .flags(Flags::FAST)
        .keys(ONE_KEY, &["RO", "access"])
        .clock(Clock::Unused)
        .docs(Group::String, "8.4.0")
        .summary("Returns the XXH3 hash of a key's string.")
        .complexity(OF_STRING)
        .newer(),
    Spec::write(MSETEX, "msetex", -4, resolve_msetex, apply_msetex)
        .flags(Flags::DENYOOM.with(Flags::MOVABLEKEYS))
        .keys(COUNTED_PAIRS, &["OW", "update"])
        .tips(&[
            "request_policy:multi_shard",
            "response_policy:all_succeeded",
        ])
        .clock(Clock::Used)
        .reads_values(|_| false)
        .event(Event::Own)
        .docs(Group::String, "8.4.0")
        .summary("Atomically sets several strings with one expiry.")
        .complexity("O(N) in the number of keys")
        .newer(),
];

/// How a key's string is compared with an operand.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Comparison {
    Equal,
    Unequal,
    EqualDigest,
    UnequalDigest,
}

impl Comparison {
    pub(crate) fn of(arg: &[u8]) -> Option<Self> {
        let all = [
            Self::Equal,
            Self::Unequal,
            Self::EqualDigest,
            Self::UnequalDigest,
        ];
        all.into_iter()
            .find(|one| arg.eq_ignore_ascii_case(one.word()))
    }

    pub(crate) fn word(self) -> &'static [u8] {
        match self {
            Self::Equal => b"ifeq",
            Self::Unequal => b"ifne",
            Self::EqualDigest => b"ifdeq",
            Self::UnequalDigest => b"ifdne",
        }
    }

    /// Returns true if the comparison holds for a key's value. An absent key equals no operand.
    pub(crate) fn holds(
        self,
        keyspace: &KeyAccess,
        old: Option<Text<'_>>,
        operand: &[u8],
    ) -> Result<bool, Refusal> {
        let is_equal = match (old, self) {
            (None, _) => false,
            (Some(old), Self::Equal | Self::Unequal) => {
                keyspace.meter().on_bytes(operand.len());
                old.flat() == Some(operand)
            }
            _ if operand.len() != DIGEST_DIGITS => return Err(NO_DIGEST),
            (Some(old), _) => operand.eq_ignore_ascii_case(digest_of(keyspace, old).as_bytes()),
        };
        Ok(is_equal == matches!(self, Self::Equal | Self::EqualDigest))
    }
}

fn digest_of(keyspace: &KeyAccess, text: Text<'_>) -> String {
    keyspace.meter().on_bytes(text.len());
    let mut hasher = Xxh3Default::new();
    text.chunks(0..text.len())
        .for_each(|chunk| hasher.update(chunk));
    format!("{:0DIGEST_DIGITS$x}", hasher.digest())
}

fn digest(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    match text_or_reply(keyspace.get(args.get(1)), replies) {
        Some(Some(text)) => replies.bulk(digest_of(keyspace, text).as_bytes()),
        Some(None) => replies.null(),
        None => {}
    }
}

fn resolve_delex(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    match args.len() {
        2 | 4 => as_it_is::<DELEX>(args, out),
        _ => Err(wrong_arity("delex")),
    }
}

/// Removes an existing key if `is_meant` returns true. `is_meant` gets the value if that is a string.
fn remove_if(
    keyspace: &mut KeyAccess,
    key: &[u8],
    replies: &mut Replies<'_>,
    is_meant: impl FnOnce(&KeyAccess, Option<Text<'_>>) -> Result<bool, Refusal>,
) {
    let at = keyspace.locate(key);
    if keyspace.settled(at).is_none() {
        return replies.integer(0);
    }
    match is_meant(keyspace, text(keyspace.found(at)).unwrap_or(None)) {
        Ok(is_meant) => replies.integer((is_meant && keyspace.remove(at)).into()),
        Err(refusal) => refusal.reply(replies),
    }
}

fn apply_delex(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    remove_if(keyspace, args.get(0), replies, |keyspace, old| {
        if args.len() == 1 {
            return Ok(true);
        }
        old.ok_or(NO_STRING)?;
        let comparison = Comparison::of(args.get(1)).ok_or(NO_COMPARISON)?;
        comparison.holds(keyspace, old, args.get(2))
    });
}

fn apply_delifeq(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    remove_if(keyspace, args.get(0), replies, |keyspace, old| {
        old.ok_or(WRONG_TYPE)?;
        Comparison::Equal.holds(keyspace, old, args.get(1))
    });
}

/// Parses the arguments of MSETEX: the pairs, whether their keys must exist, and the expiry.
fn parse_msetex(args: Args<'_>) -> Result<(Args<'_>, Option<bool>, LoggedExpiry), Refusal> {
    let count = i32::try_from(at_least(args.get(0), 1, NO_COUNT)?).map_err(|_| NO_COUNT)?;
    let pairs = args.part(1, 2 * count as usize).ok_or(TOO_FEW_PAIRS)?;
    let options = Options::parse(args, 1 + pairs.len(), OptionsOf::Msetex)?;
    Ok((pairs, options.needs_keys(), options.expiry("msetex")?))
}

fn resolve_msetex(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let (pairs, ..) = parse_msetex(args.skip(1))?;
    pairs.iter().try_for_each(|arg| check_len(arg.len(), out))?;
    as_it_is::<MSETEX>(args, out)
}

fn apply_msetex(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let (pairs, needs_keys, expiry) = parse_msetex(args).expect("checked before it was logged");
    let is_met = pairs.iter().step_by(2).all(|key| {
        let is_there = keyspace.settled(keyspace.locate(key)).is_some();
        needs_keys.is_none_or(|needed| needed == is_there)
    });
    for at in (0..pairs.len()).step_by(2).filter(|_| is_met) {
        let key = keyspace.locate(pairs.get(at));
        keyspace.note_besides("set", key.key());
        put_until(keyspace, key, Fresh::Text(pairs.get(at + 1)), expiry);
    }
    replies.integer(is_met.into());
}
