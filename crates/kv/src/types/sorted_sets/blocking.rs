//! BZPOPMIN and the other blocking commands on sorted sets.

use kvorum_base::name::key_of;
use kvorum_keyspace::KeyAccess;
use kvorum_keyspace::collection::Kind;
use kvorum_resp::{Args, Replies};

use super::{MAX, TAKES, apply_zmpop, pop, resolve_zmpop};
use crate::encode::Encoder;
use crate::refusal::Refusal;
use crate::spec::{Apply, Clock, Event, Flags, Group, Spec, Split, Traits};
use crate::types::collections::settle;
use crate::types::lists::{KEYS_AND_TIME, TIME_AND_COUNTED_KEYS};
use crate::types::timeouts::{TIMEOUT_FIRST, TIMEOUT_LAST, check_timeout, resolve_pop};

const BZPOPMIN: u16 = 242;
const BZPOPMAX: u16 = 243;

pub(super) const SPECS: &[Spec] = &[
    popping::<BZPOPMIN>("bzpopmin", apply_pop::<false>)
        .event(Event::Named("zpopmin"))
        .summary("Pops the lowest-scored member of the first non-empty sorted set, or blocks."),
    popping::<BZPOPMAX>("bzpopmax", apply_pop::<MAX>)
        .event(Event::Named("zpopmax"))
        .summary("Pops the highest-scored member of the first non-empty sorted set, or blocks."),
    Spec::write(0, "bzmpop", -5, resolve_bzmpop, apply_zmpop)
        .traits(Traits::POLLS)
        .waits(TIMEOUT_FIRST)
        .flags(Flags::MOVABLEKEYS)
        .keys(TIME_AND_COUNTED_KEYS, TAKES)
        .docs(Group::SortedSet, "7.0.0")
        .summary("Pops members from one end of the first non-empty sorted set, or blocks.")
        .complexity("O(K) + O(N log M) for K keys and N of M members"),
];

const fn popping<const OPERATION: u16>(name: &'static str, apply: Apply) -> Spec {
    Spec::write(OPERATION, name, -3, resolve_pop::<OPERATION>, apply)
        .traits(Traits::POLLS)
        .waits(TIMEOUT_LAST)
        .flags(Flags::FAST)
        .keys(KEYS_AND_TIME, TAKES)
        .clock(Clock::Unused)
        .split(Split::FirstFound)
        .docs(Group::SortedSet, "5.0.0")
        .complexity("O(log N) in the number of members")
}

fn apply_pop<const IS_MAX: bool>(
    keyspace: &mut KeyAccess,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) {
    for key in args.iter().take(args.len() - 1) {
        if settle(keyspace, key, Kind::SortedSet, replies).is_none() {
            return;
        }
        let Some(popped) = pop(keyspace, key, IS_MAX, 1, replies) else {
            return;
        };
        if let Some((member, score)) = popped.first() {
            replies.array(3);
            replies.bulk(key_of(key));
            replies.bulk(member);
            return replies.double(*score);
        }
    }
    replies.null_array();
}

/// Encodes BZMPOP for the log. As in Redis, errors in other arguments come before one in the timeout.
fn resolve_bzmpop(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let checked = check_timeout(args.get(1), out);
    resolve_zmpop(args.skip(1), out)?;
    checked
}
