//! Idempotent XADD, and the commands on the requests that a stream remembers: XCFGSET and XIDMPRECORD.

use kvorum_keyspace::collection::stream::{Request, Retention};
use kvorum_keyspace::limits::{RETAINED_REQUESTS_MAX, RETAINED_SECONDS_MAX};
use kvorum_keyspace::{KeyAccess, Rule};
use kvorum_resp::{ArgCursor, Args, Replies};
use xxhash_rust::xxh3::Xxh3;

use super::ids::parse_id;
use super::{edit, settle, stream_of};
use crate::refusal::{Done, Refusal, SYNTAX, fixed, refusing};
use crate::spec::{Clock, Event, Flags, Group, ONE_KEY, Spec};
use crate::types::lists::NO_SUCH_KEY;

const XCFGSET: u16 = 318;
const XIDMPRECORD: u16 = 319;

const NO_SETTING: Refusal = fixed("ERR At least one parameter must be specified");
const PRODUCER_EMPTY: Refusal = fixed("ERR producer ID must be non-empty");
const NAME_EMPTY: Refusal = fixed("ERR idempotent ID must be non-empty");
const NO_ENTRY: Refusal = fixed("ERR No such message in stream");
const OTHER_ENTRY: Refusal =
    fixed("ERR IID already exists for this producer with a different stream ID");

pub(super) const SPECS: &[Spec] = &[
    Spec::verbatim::<XCFGSET>("xcfgset", -2, refusing!(apply_xcfgset))
        .flags(Flags::FAST)
        .keys(ONE_KEY, &["RW", "update"])
        .clock(Clock::Unused)
        .event(Event::Own)
        .docs(Group::Stream, "8.6.0")
        .summary("Sets how long a stream remembers idempotent ids, and how many.")
        .complexity("O(log N) in the number of entries; memory is freed later")
        .needs(Rule::CommandsOf88),
    Spec::verbatim::<XIDMPRECORD>("xidmprecord", 5, refusing!(apply_xidmprecord))
        .flags(Flags::DENYOOM.with(Flags::FAST))
        .keys(ONE_KEY, &["RW", "update"])
        .clock(Clock::Used)
        .event(Event::Own)
        .docs(Group::Stream, "8.6.2")
        .summary("For tools that copy a stream: makes it remember an idempotent id.")
        .complexity("O(log N) in the number of entries")
        .needs(Rule::CommandsOf88),
];

/// The option IDMP or IDMPAUTO of XADD.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sender<'a> {
    pub(super) producer: &'a [u8],
    /// The idempotent id; `None` if it is derived from the entry's fields (IDMPAUTO).
    pub(super) name: Option<&'a [u8]>,
}

impl<'a> Sender<'a> {
    pub(super) fn parse(args: &mut ArgCursor<'a>, has_name: bool) -> Result<Self, Refusal> {
        let option = if has_name { "IDMP" } else { "IDMPAUTO" };
        let mut next = |what: &str| match args.value()? {
            [] => Err(Refusal::new(format!(
                "ERR syntax error, {option} requires a non-empty {what} ID"
            ))),
            value => Ok(value),
        };
        Ok(Self {
            producer: next("producer")?,
            name: has_name.then(|| next("idempotent")).transpose()?,
        })
    }
}

/// Returns the idempotent id that IDMPAUTO gives to an entry with these fields and values. The order of the
/// fields does not matter. The hash is the same as in Redis, so a producer's retry is also recognized after
/// an import or export.
pub fn idempotent_id<'a>(fields: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> [u8; 16] {
    let (mut sums, mut xors) = ([0_u64; 2], [0_u64; 2]);
    for (field, value) in fields {
        let mut hasher = Xxh3::new();
        for part in [field, &(field.len() as u64).to_le_bytes(), value] {
            hasher.update(part);
        }
        let hash = hasher.digest128();
        for (at, half) in [hash as u64, (hash >> 64) as u64].into_iter().enumerate() {
            (sums[at], xors[at]) = (sums[at].wrapping_add(half), xors[at] ^ half);
        }
    }
    let [low, high] = [0, 1].map(|at| u128::from(sums[at] ^ xors[1 - at].rotate_left(1)));
    (high << 64 | low).to_le_bytes()
}

fn apply_xcfgset(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let (at, 1..) = settle(keyspace, args.get(0))? else {
        return Err(NO_SUCH_KEY);
    };
    let (mut seconds, mut requests, mut rest) = (None, None, args.cursor_from(1));
    while let Some(option) = rest.keyword() {
        let (setting, name, most, unit) = match &*option {
            _ if !rest.has(1) => return Err(SYNTAX),
            b"idmp-duration" => (&mut seconds, "DURATION", RETAINED_SECONDS_MAX, "seconds"),
            b"idmp-maxsize" => (&mut requests, "MAXSIZE", RETAINED_REQUESTS_MAX, "entries"),
            _ => return Err(SYNTAX),
        };
        let wrong = |why: &str| Refusal::new(format!("ERR IDMP-{name} {why}"));
        if setting.is_some() {
            return Err(wrong("specified multiple times"));
        }
        match u64::try_from(rest.integer()?) {
            Ok(value) if (1..=most).contains(&value) => *setting = Some(value),
            _ => return Err(wrong(&format!("must be between 1 and {most} {unit}"))),
        }
    }
    seconds.or(requests).ok_or(NO_SETTING)?;
    edit(keyspace, at, |stream| {
        let old = stream.view().retention();
        stream.set_retention(Retention {
            seconds: seconds.unwrap_or(old.seconds),
            requests: requests.unwrap_or(old.requests),
        });
    });
    replies.ok();
    Ok(())
}

/// Applies XIDMPRECORD, which links an idempotent id to a stream entry. Unlike Redis, it accepts an entry
/// that is already trimmed, and lets a later entry take over an idempotent id. A standby cluster needs both,
/// since it sees only periodic diffs of its source, which may have forgotten and reused the id in between.
fn apply_xidmprecord(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let (producer, name, id) = (args.get(1), args.get(2), parse_id(args.get(3))?);
    if producer.is_empty() {
        return Err(PRODUCER_EMPTY);
    }
    if name.is_empty() {
        return Err(NAME_EMPTY);
    }
    let (at, 1..) = settle(keyspace, args.get(0))? else {
        return Err(NO_SUCH_KEY);
    };
    let (stream, now_ms) = (stream_of(keyspace, args.get(0)), keyspace.clock().get());
    if id > stream.head().last {
        return Err(NO_ENTRY);
    }
    match stream.added_by(producer, name, now_ms) {
        Some(known) if known > id => return Err(OTHER_ENTRY),
        Some(known) if known == id => {}
        _ => edit(keyspace, at, |stream| {
            stream.forget_idle_producers(now_ms);
            stream.remember(Request { producer, name, id });
        }),
    }
    replies.ok();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn automatic_ids_are_those_of_redis() {
        let of = |fields: &[(&str, &str)]| {
            let fields = fields.iter();
            let id = idempotent_id(fields.map(|(name, value)| (name.as_bytes(), value.as_bytes())));
            u128::from_le_bytes(id)
        };
        // From payloads of Redis 8.8.
        assert_eq!(of(&[("a", "0")]), 0x6b3118d194ae42f3443f5688312c4f29);
        let both = 0xb5890d800fdf16cd04c7d0dc53dcc108;
        assert_eq!(of(&[("a", "0"), ("b", "0")]), both);
        assert_eq!(of(&[("b", "0"), ("a", "0")]), both);
    }
}
