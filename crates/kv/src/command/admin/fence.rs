//! KVORUM.FENCE and KVORUM.FENCEDSET: fencing tokens, which stop the writes of a replaced writer.
//!
//! ```text
//! KVORUM.FENCE RAISE name end number first last [first last ...]  -> [[[first, last], ...], OK]
//! KVORUM.FENCEDSET key value name end number                      -> OK
//! ```
//!
//! [`kvorum_keyspace::fences`] explains their purpose. `end` is a time in milliseconds; together with the
//! name it identifies the fence. RAISE names slots as the commands of [`sweep`](super::sweep) do, and is
//! repeated for the remaining slots until all are covered; only then may the first write be sent. A refusal
//! begins with `FENCED` and the fence's current number.

use kvorum_base::{SlotSet, UnixMillis};
use kvorum_keyspace::bugs::FENCE_ON_ONE_SHARD;
use kvorum_keyspace::fences::{Fenced, is_name};
use kvorum_keyspace::{Fresh, Lifetime};
use kvorum_resp::{Args, Replies};

use crate::command::admin::sweep::{self, Sweeping};
use crate::encode::{Encoder, number};
use crate::limits::{FENCE_LIFE_MS_MAX, FENCE_NAME_BYTES_MAX, FENCES_MAX, VALUE_BYTES_MAX};
use crate::refusal::{NOT_AN_INTEGER, Refusal, STRING_TOO_LONG};
use crate::spec::{Categories, Flags, Group, ONE_KEY, Spec};
use crate::state::Keyspace;
use crate::types::collections::at_least;

const RAISE: u16 = 483;
const SET: u16 = 484;

/// Describes where the slot arguments of KVORUM.FENCE RAISE are.
pub(super) const RAISING: Sweeping = sweep::of_slots(RAISE, 5, usize::MAX);

pub(crate) const SPECS: &[Spec] = &[
    Spec::container("kvorum.fence", FENCE)
        .docs(Group::Kvorum, "kvorum")
        .summary("Commands on fencing tokens, which stop writers that were replaced."),
    Spec::shard_write(SET, "kvorum.fencedset", 6, resolve_set, apply_set)
        .flags(Flags::DENYOOM)
        .categories(Categories::STRING)
        .keys(ONE_KEY, &["OW", "update"])
        .docs(Group::Kvorum, "kvorum")
        .summary("Sets a string if the writer's fencing token is current."),
];

const FENCE: &[Spec] =
    &[
        Spec::shard_write(RAISE, "kvorum.fence|raise", -7, resolve_raise, apply_raise)
            .flags(Flags::ADMIN)
            .categories(Categories::KEYSPACE)
            .docs(Group::Kvorum, "kvorum")
            .summary("Raises a fence, so that writers with lower tokens are refused."),
    ];

/// A fencing token that a write carries. The write applies only while it matches the shard's token.
#[derive(Clone, Copy, Debug)]
pub struct Fence<'a> {
    pub name: &'a [u8],
    /// The token's expiry time. Tokens with the same name and different expiry times are distinct.
    pub end: UnixMillis,
    /// The writer's fencing token.
    pub number: u64,
}

impl<'a> Fence<'a> {
    #[inline]
    pub(crate) fn guards(spec: &Spec) -> bool {
        spec.operation == SET
    }

    pub(crate) fn of_set(args: Args<'a>) -> Result<Self, Refusal> {
        Self::parse(args, 3)
    }

    fn parse(args: Args<'a>, at: usize) -> Result<Self, Refusal> {
        let name = args.get(at);
        if !is_name(name) {
            return Err(Refusal::new(format!(
                "ERR the name of a fence has 1 to {FENCE_NAME_BYTES_MAX} bytes"
            )));
        }
        let number = |at| at_least(args.get(at), 0, NOT_AN_INTEGER);
        Ok(Self {
            name,
            end: UnixMillis(number(at + 1)?),
            number: number(at + 2)?,
        })
    }

    /// Appends the fencing token's name as one argument, and its expiry time and number as another.
    fn encode(&self, out: &mut Encoder<'_>) {
        let numbers = [self.end.get(), self.number].map(u64::to_le_bytes);
        out.argument(self.name).argument(numbers.as_flattened());
    }

    pub(crate) fn encode_set(&self, args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
        if args.get(2).len() > VALUE_BYTES_MAX {
            return Err(STRING_TOO_LONG);
        }
        self.encode(
            out.begin(SET, 4)
                .argument(args.get(1))
                .argument(args.get(2)),
        );
        Ok(())
    }
}

fn logged_numbers(bytes: &[u8]) -> (UnixMillis, u64) {
    (UnixMillis(number(&bytes[..8])), number(&bytes[8..]))
}

fn resolve_raise(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let fence = Fence::parse(args, 2)?;
    let slots = sweep::encoded_slots(&RAISING, args)?;
    fence.encode(out.begin(RAISE, 3).argument(&slots));
    Ok(())
}

fn apply_raise(keyspace: &mut Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let (end, number) = logged_numbers(args.get(2));
    match keyspace.raise_fence(end, args.get(1), number) {
        Ok(()) => {
            let mut covered = sweep::logged_slots(args);
            if keyspace.has_planted(FENCE_ON_ONE_SHARD) {
                covered = SlotSet::all();
            }
            sweep::covers(&covered, replies);
            replies.ok();
        }
        Err(fenced) => refuse(fenced, replies),
    }
}

fn resolve_set(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    Fence::of_set(args)?.encode_set(args, out)
}

fn apply_set(keyspace: &mut Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    if keyspace.reaches_others()
        && !keyspace
            .served()
            .contains(keyspace.locate(args.get(0)).slot())
    {
        return replies.error(
            "ERR the fence of this key is in another shard: send KVORUM.FENCEDSET by itself",
        );
    }
    let (end, number) = logged_numbers(args.get(3));
    match keyspace.passes(end, args.get(2), number) {
        Ok(()) => {
            let at = keyspace.locate(args.get(0));
            keyspace.put(at, Fresh::Text(args.get(1)), Lifetime::Endless);
            replies.ok();
        }
        Err(fenced) => refuse(fenced, replies),
    }
}

fn refuse(fenced: Fenced, replies: &mut Replies<'_>) {
    replies.error(&match fenced {
        Fenced::At(number) => format!("FENCED {number} the fence stands at another number"),
        Fenced::Absent => "NOFENCE there is no such fence, or its time is over".to_owned(),
        Fenced::TooLong => {
            let hours = FENCE_LIFE_MS_MAX / 3_600_000;
            format!("ERR a fence ends within {hours} hours")
        }
        Fenced::TooMany => {
            format!("FENCELIMIT this shard has {FENCES_MAX} fences already: wait until some end")
        }
    });
}
