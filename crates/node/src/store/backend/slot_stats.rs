//! `CLUSTER SLOT-STATS`: how many keys the slots of this node have.

use std::cmp::Reverse;
use std::ops::RangeInclusive;

use kvorum_base::Slot;
use kvorum_base::slot::SLOT_COUNT;
use kvorum_front::PortMode;
use kvorum_kv::wrong_subcommand;
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, Replies};

use crate::store::replicas::Replicas;

const METRIC: &[u8] = b"key-count";

#[derive(PartialEq, Eq, Debug)]
enum Asked {
    Range(RangeInclusive<u16>),
    /// The `limit` slots with the fewest keys, or with the most.
    Ordered {
        limit: usize,
        is_rising: bool,
    },
}

/// Answers `CLUSTER SLOT-STATS`. On the replica port it covers the shards that this node follows, and
/// otherwise those that it leads. Asking all primaries therefore yields each slot once.
pub(super) fn slot_stats(
    groups: &Replicas,
    mode: PortMode,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) {
    let asked = match Asked::parse(args) {
        Ok(asked) => asked,
        Err(text) => return replies.error_bytes(&text),
    };
    let counted = |slot: u16| {
        let group = groups.by_slot(Slot(slot))?;
        let keys = group.summary()?.slot_len(Slot(slot));
        (group.leading() != (mode == PortMode::Replica)).then_some((slot, keys))
    };
    let mut slots: Vec<(u16, u64)> = match &asked {
        Asked::Range(range) => range.clone().filter_map(counted).collect(),
        Asked::Ordered { .. } => (0..SLOT_COUNT).filter_map(counted).collect(),
    };
    if let Asked::Ordered { limit, is_rising } = asked {
        match is_rising {
            true => slots.sort_by_key(|(_, keys)| *keys),
            false => slots.sort_by_key(|(_, keys)| Reverse(*keys)),
        }
        slots.truncate(limit);
    }
    replies.array(slots.len());
    for (slot, keys) in slots {
        replies.array(2);
        replies.integer(slot.into());
        replies.map(1);
        replies.bulk(METRIC);
        replies.integer(keys as i64);
    }
}

impl Asked {
    fn parse(args: Args<'_>) -> Result<Self, Vec<u8>> {
        let slot = |at| {
            let slot = parse_integer(args.get(at)).and_then(|slot| u16::try_from(slot).ok());
            slot.filter(|slot| *slot < SLOT_COUNT)
                .ok_or("ERR Invalid or out of range slot")
        };
        match args.keyword(2).as_deref() {
            Some(b"slotsrange") if args.len() == 5 => match (slot(3)?, slot(4)?) {
                (first, last) if first <= last => Ok(Self::Range(first..=last)),
                (first, last) => Err(format!(
                    "ERR Start slot number {first} is greater than end slot number {last}"
                )
                .into()),
            },
            Some(b"orderby") if args.get(3).eq_ignore_ascii_case(METRIC) => {
                Ok(Self::ordered(args.skip(4))?)
            }
            Some(b"orderby") => Err("ERR Unrecognized sort metric for ORDERBY.".into()),
            _ => Err(wrong_subcommand(args).into()),
        }
    }

    fn ordered(options: Args<'_>) -> Result<Self, &'static str> {
        const LIMITS: RangeInclusive<i64> = 1..=SLOT_COUNT as i64;
        let (mut limit, mut is_rising, mut args) = (None, None, options.iter());
        while let Some(arg) = args.next().map(<[u8]>::to_ascii_lowercase) {
            let is_repeated = match &arg[..] {
                b"asc" | b"desc" => is_rising.replace(arg == b"asc").is_some(),
                b"limit" if let Some(number) = args.next() => {
                    let number = parse_integer(number).filter(|number| LIMITS.contains(number));
                    let number = number.ok_or(
                        "ERR Limit has to lie in between 1 and 16384 (maximum number of slots).",
                    )?;
                    limit.replace(number as usize).is_some()
                }
                _ => return Err("ERR syntax error"),
            };
            if is_repeated {
                return Err("ERR Multiple filters of the same type are disallowed.");
            }
        }
        Ok(Self::Ordered {
            limit: limit.unwrap_or(SLOT_COUNT.into()),
            is_rising: is_rising.unwrap_or(false),
        })
    }
}
