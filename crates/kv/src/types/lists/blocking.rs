//! BLPOP and the other blocking commands on lists.
//!
//! Blocking is not logged: a command that moves or counts is logged as its non-blocking variant.

use kvorum_base::name::key_of;
use kvorum_keyspace::KeyAccess;
use kvorum_keyspace::collection::Kind;
use kvorum_resp::{Args, Replies};

use super::moving::{self, encode_move, is_tail, resolve_lmpop};
use super::{TAIL, TAKES, pop};
use crate::encode::Encoder;
use crate::refusal::Refusal;
use crate::spec::{Apply, Clock, Event, Flags, Group, Keys, Spec, Split, TWO_KEYS, Traits};
use crate::types::collections::settle;
use crate::types::timeouts::{TIMEOUT_FIRST, TIMEOUT_LAST, check_timeout, resolve_pop};

const BLPOP: u16 = 240;
const BRPOP: u16 = 241;

/// The key layout of BLPOP and the like: all arguments are keys, except the timeout at the end.
pub(crate) const KEYS_AND_TIME: Keys = Keys::range(1, -2, 1);
/// The key layout of BLMPOP and BZMPOP: a timeout, a count of keys, and those keys.
pub(crate) const TIME_AND_COUNTED_KEYS: Keys = Keys::Counted {
    at: 2,
    has_target: false,
    step: 1,
};

pub(super) const SPECS: &[Spec] = &[
    popping::<BLPOP>("blpop", apply_pop::<false>)
        .event(Event::Named("lpop"))
        .summary("Pops the head of the first non-empty list, or blocks."),
    popping::<BRPOP>("brpop", apply_pop::<TAIL>)
        .event(Event::Named("rpop"))
        .summary("Pops the tail of the first non-empty list, or blocks."),
    Spec::write(0, "blmove", 6, resolve_blmove, moving::apply_lmove)
        .traits(Traits::POLLS)
        .waits(TIMEOUT_LAST)
        .flags(Flags::DENYOOM)
        .keys(TWO_KEYS, &["RW", "insert"])
        .first_key(TAKES)
        .split(Split::ListMove)
        .docs(Group::List, "6.2.0")
        .summary("Moves an element from one list to another, or blocks."),
    Spec::write(0, "brpoplpush", 4, resolve_brpoplpush, moving::apply_lmove)
        .traits(Traits::POLLS)
        .waits(TIMEOUT_LAST)
        .flags(Flags::DENYOOM)
        .keys(TWO_KEYS, &["RW", "insert"])
        .first_key(TAKES)
        .deprecated("6.2.0", "`BLMOVE` with the `RIGHT` and `LEFT` arguments")
        .split(Split::ListMove)
        .docs(Group::List, "2.2.0")
        .summary("Moves the tail of a list to the head of another, or blocks."),
    Spec::write(0, "blmpop", -5, resolve_blmpop, moving::apply_lmpop)
        .traits(Traits::POLLS)
        .waits(TIMEOUT_FIRST)
        .flags(Flags::MOVABLEKEYS)
        .keys(TIME_AND_COUNTED_KEYS, TAKES)
        .docs(Group::List, "7.0.0")
        .summary("Pops elements from the first non-empty list, or blocks.")
        .complexity("O(N) in the numbers of keys and of elements returned"),
];

const fn popping<const OPERATION: u16>(name: &'static str, apply: Apply) -> Spec {
    Spec::write(OPERATION, name, -3, resolve_pop::<OPERATION>, apply)
        .traits(Traits::POLLS)
        .waits(TIMEOUT_LAST)
        .keys(KEYS_AND_TIME, TAKES)
        .clock(Clock::Unused)
        .split(Split::FirstFound)
        .docs(Group::List, "2.0.0")
        .complexity("O(N) in the number of keys")
}

fn apply_pop<const IS_TAIL: bool>(
    keyspace: &mut KeyAccess,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) {
    for key in args.iter().take(args.len() - 1) {
        let Some((_, len)) = settle(keyspace, key, Kind::List, replies) else {
            return;
        };
        if len > 0 {
            replies.array(2);
            replies.bulk(key_of(key));
            return pop::<IS_TAIL>(keyspace, key, None, replies);
        }
    }
    replies.null_array();
}

fn resolve_blmove(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let ends = [is_tail(args.get(3))?, is_tail(args.get(4))?];
    check_timeout(args.get(5), out)?;
    encode_move(args, ends, out)
}

fn resolve_brpoplpush(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    check_timeout(args.get(3), out)?;
    encode_move(args, [TAIL, !TAIL], out)
}

/// Encodes BLMPOP for the log. As in Redis, errors in other arguments come before one in the timeout.
fn resolve_blmpop(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let checked = check_timeout(args.get(1), out);
    resolve_lmpop(args.skip(1), out)?;
    checked
}
