//! BZPOPMIN and the other blocking commands on sorted sets.

use kvorum_base::name::key_of;
use kvorum_keyspace::Keyspace;
use kvorum_keyspace::collection::Kind;
use kvorum_resp::{Args, Replies};

use super::{MAX, SORTED_SETS, TAKES, apply_zmpop, pop, resolve_zmpop};
use crate::encode::Encoder;
use crate::refusal::Refusal;
use crate::spec::{Clock, Event, Flags, Group, Spec, Split};
use crate::types::collections::{as_it_is, settle};
use crate::types::lists::{KEYS_AND_TIME, TIME_AND_COUNTED_KEYS};
use crate::types::timeouts::{TIMEOUT_FIRST, TIMEOUT_LAST, check_timeout};

const BZPOPMIN: u16 = 242;
const BZPOPMAX: u16 = 243;

pub(super) const SPECS: &[Spec] = &[
    SORTED_SETS.write(
        BZPOPMIN,
        "bzpopmin",
        -3,
        resolve_pop::<BZPOPMIN>,
        apply_pop::<false>,
    )
    .waits(TIMEOUT_LAST)
    .flags(Flags::FAST)
    .keys(KEYS_AND_TIME, TAKES)
    .clock(Clock::Unused)
        .split(Split::FirstFound)
        .event(Event::Named("zpopmin"))
        .docs(Group::SortedSet, "5.0.0")
        .summary("Takes the member of the lowest score out of the first sorted set that has any, or waits for one.")
    .complexity("O(log N) in the number of members"),
    SORTED_SETS.write(
        BZPOPMAX,
        "bzpopmax",
        -3,
        resolve_pop::<BZPOPMAX>,
        apply_pop::<MAX>,
    )
    .waits(TIMEOUT_LAST)
    .flags(Flags::FAST)
    .keys(KEYS_AND_TIME, TAKES)
    .clock(Clock::Unused)
        .split(Split::FirstFound)
        .event(Event::Named("zpopmax"))
        .docs(Group::SortedSet, "5.0.0")
        .summary("Takes the member of the highest score out of the first sorted set that has any, or waits for one.")
    .complexity("O(log N) in the number of members"),
    SORTED_SETS.write(0, "bzmpop", -5, resolve_bzmpop, apply_zmpop)
        .waits(TIMEOUT_FIRST)
        .flags(Flags::MOVABLEKEYS)
        .keys(TIME_AND_COUNTED_KEYS, TAKES)
        .docs(Group::SortedSet, "7.0.0")
        .summary("Takes the first or last members out of the first sorted set that has any, or waits for one.")
        .complexity("O(K) + O(N log M) for K keys and N of M members"),
];

fn resolve_pop<const OPERATION: u16>(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    check_timeout(args.get(args.len() - 1), out)?;
    as_it_is::<OPERATION>(args, out)
}

fn apply_pop<const IS_MAX: bool>(
    keyspace: &mut Keyspace,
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

/// As in Redis, an error in the other arguments comes before one in the timeout.
fn resolve_bzmpop(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let checked = check_timeout(args.get(1), out);
    resolve_zmpop(args.skip(1), out)?;
    checked
}
