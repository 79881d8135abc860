//! LMOVE, RPOPLPUSH and LMPOP: the list commands with several keys.

use kvorum_base::name::key_of;
use kvorum_keyspace::KeyAccess;
use kvorum_keyspace::collection::Kind;
use kvorum_resp::{Args, Keyword, Replies};

use super::{TAIL, TAKES, pop};
use crate::encode::{Encoder, as_it_is};
use crate::refusal::{Refusal, SYNTAX, fixed};
use crate::spec::{COUNTED_KEYS, Clock, Event, Flags, Group, Spec, Split, TWO_KEYS, Traits};
use crate::types::collections::{at_least, look_up, pops_from, settle};

const LMOVE: u16 = 139;
const LMPOP: u16 = 140;

pub(crate) const NUMKEYS: Refusal = fixed("ERR numkeys should be greater than 0");
const COUNT: Refusal = fixed("ERR count should be greater than 0");

pub(super) const SPECS: &[Spec] = &[
    Spec::write(LMOVE, "lmove", 5, resolve_lmove, apply_lmove)
        .traits(Traits::POLLS)
        .flags(Flags::DENYOOM)
        .keys(TWO_KEYS, &["RW", "insert"])
        .first_key(TAKES)
        .clock(Clock::Unused)
        .split(Split::ListMove)
        .event(Event::Chosen(lmove_event))
        .traits(Traits::EVENT_PER_MENTION)
        .docs(Group::List, "6.2.0")
        .summary("Moves an element from an end of one list to an end of another."),
    Spec::write(0, "rpoplpush", 3, resolve_rpoplpush, apply_lmove)
        .traits(Traits::POLLS)
        .flags(Flags::DENYOOM)
        .keys(TWO_KEYS, &["RW", "insert"])
        .first_key(TAKES)
        .deprecated("6.2.0", "`LMOVE` with the `RIGHT` and `LEFT` arguments")
        .docs(Group::List, "1.2.0")
        .summary("Moves the tail of a list to the head of another."),
    Spec::write(LMPOP, "lmpop", -4, resolve_lmpop, apply_lmpop)
        .traits(Traits::POLLS)
        .flags(Flags::MOVABLEKEYS)
        .keys(COUNTED_KEYS, TAKES)
        .clock(Clock::Unused)
        .split(Split::FirstFound)
        .event(Event::Chosen(lmpop_event))
        .docs(Group::List, "7.0.0")
        .summary("Pops elements from the first non-empty list.")
        .complexity("O(N) in the numbers of keys and of elements returned"),
];

/// Parses LEFT or RIGHT; `true` for the tail.
pub(super) fn is_tail(arg: &[u8]) -> Result<bool, Refusal> {
    match &*Keyword::of(arg) {
        b"right" => Ok(TAIL),
        b"left" => Ok(!TAIL),
        _ => Err(SYNTAX),
    }
}

fn resolve_lmove(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let ends = [is_tail(args.get(3))?, is_tail(args.get(4))?];
    encode_move(args, ends, out)
}

fn resolve_rpoplpush(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    encode_move(args, [TAIL, !TAIL], out)
}

/// Encodes a list move for the log: both keys, and for each whether its tail is used.
pub(super) fn encode_move(
    args: Args<'_>,
    ends: [bool; 2],
    out: &mut Encoder<'_>,
) -> Result<(), Refusal> {
    out.begin(LMOVE, 3)
        .argument(args.get(1))
        .argument(args.get(2))
        .argument(&ends.map(u8::from));
    Ok(())
}

pub(super) fn apply_lmove(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let (source, target) = (args.get(0), args.get(1));
    let [from_tail, to_tail] = [args.get(2)[0] == 1, args.get(2)[1] == 1];
    let Some((from, len)) = settle(keyspace, source, Kind::List, replies) else {
        return;
    };
    if len == 0 {
        return replies.null();
    }
    let Some((to, target_len)) = settle(keyspace, target, Kind::List, replies) else {
        return;
    };
    let Some(list) = look_up(keyspace, source, Kind::List, replies) else {
        return;
    };
    let index = if from_tail { len - 1 } else { 0 };
    let element = list.row().get(index);
    let element = element.map_or(Vec::new(), |element| element.value.bytes().to_vec());
    if source == target {
        keyspace.edit_collection(from, Kind::List, |list| {
            list.splice(index, 1, &[]);
            list.insert(if to_tail { len - 1 } else { 0 }, [&element[..]]);
        });
    } else {
        keyspace.edit_collection(to, Kind::List, |list| {
            list.insert(if to_tail { target_len } else { 0 }, [&element[..]]);
        });
        keyspace.edit_collection(from, Kind::List, |list| list.splice(index, 1, &[]));
    }
    replies.bulk(&element);
}

/// Parses the arguments of LMPOP or ZMPOP, and returns the keys, the end to pop from, and the count.
pub(crate) fn taken_of<'a>(
    args: Args<'a>,
    check: impl Fn(&[u8]) -> Result<bool, Refusal>,
) -> Result<(Args<'a>, &'a [u8], u64), Refusal> {
    let mut rest = args.cursor_from(1);
    let keys = usize::try_from(at_least(args.get(0), 1, NUMKEYS)?).ok();
    let keys = keys.and_then(|keys| rest.values(keys)).ok_or(SYNTAX)?;
    let end = rest.value()?;
    check(end)?;
    let count = match rest.accept("count") {
        true => at_least(rest.value()?, 1, COUNT)?,
        false => 1,
    };
    if rest.has(1) {
        return Err(SYNTAX);
    }
    Ok((keys, end, count))
}

pub(super) fn resolve_lmpop(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    taken_of(args.skip(1), is_tail)?;
    as_it_is::<LMPOP>(args, out)
}

pub(super) fn apply_lmpop(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let (keys, arg, count) = taken_of(args, is_tail).expect("checked before it was logged");
    for key in keys.iter() {
        let Some((_, len)) = settle(keyspace, key, Kind::List, replies) else {
            return;
        };
        if len == 0 {
            continue;
        }
        replies.array(2);
        replies.bulk(key_of(key));
        return match is_tail(arg) {
            Ok(TAIL) => pop::<true>(keyspace, key, Some(count), replies),
            _ => pop::<false>(keyspace, key, Some(count), replies),
        };
    }
    replies.null_array();
}

fn lmove_event(args: Args<'_>, key: usize) -> &'static str {
    [["lpop", "rpop"], ["lpush", "rpush"]][key][usize::from(args.get(2)[key] == 1)]
}

fn lmpop_event(args: Args<'_>, _: usize) -> &'static str {
    ["lpop", "rpop"][usize::from(pops_from(args, b"right"))]
}
