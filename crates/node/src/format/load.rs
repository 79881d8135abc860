//! The encoding of a node's load report to the shard manager's primary.
//!
//! All numbers are varints. Each list is sorted by its first number. *Work* is a pair: replicated, primary.
//!
//! | part | |
//! |---|---|
//! | requests, only in kind 13 | all, plain, pipelined |
//! | node | capacity, used, entering writes, count of shards |
//! | shard | group, work, percentage with several slots 1, count of hot slots, count of buckets |
//! | hot slot | slot, work, 0 or 1 and a block: the name of its key |
//! | bucket | number, work |
//!
//! Each count precedes its list.

use std::collections::BTreeMap;

use kvorum_base::cursor::{put_block, put_varint};
use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{GroupId, Malformed, Reader, Slot};
use kvorum_manager::limits::BUCKET_SLOTS;
use kvorum_manager::{HotSlot, NodeLoad, Requests, ShardLoad, Work};

use super::put_numbers;

/// The kinds of the shard manager's message: without and with the request rates.
pub(super) const LOAD: u8 = 12;
pub(super) const LOAD_WITH_REQUESTS: u8 = 13;

/// Writes the message, with its kind.
pub(super) fn put_load(out: &mut Vec<u8>, load: &NodeLoad) {
    let Requests {
        all,
        plain,
        pipelined,
    } = load.requests;
    if all == 0 {
        out.push(LOAD);
    } else {
        out.push(LOAD_WITH_REQUESTS);
        put_numbers(out, &[all, plain, pipelined].map(u64::from));
    }
    let figures = [load.capacity, load.used, load.entering_writes];
    put_numbers(out, &figures.map(u64::from));
    put_varint(out, load.shards.len() as u64);
    for (group, shard) in &load.shards {
        put_work(out, group.get(), shard.work);
        out.push(shard.multi_slot_percent);
        put_varint(out, shard.hot_slots.len() as u64);
        for (slot, hot) in &shard.hot_slots {
            put_work(out, slot.get().into(), hot.work);
            out.push(hot.key.is_some().into());
            if let Some(key) = &hot.key {
                put_block(out, key);
            }
        }
        put_varint(out, shard.buckets.len() as u64);
        for (bucket, work) in &shard.buckets {
            put_work(out, (*bucket).into(), *work);
        }
    }
}

fn put_work(out: &mut Vec<u8>, of: u64, work: Work) {
    put_numbers(out, &[of, work.replicated.into(), work.primary.into()]);
}

pub(super) fn read_load(reader: &mut Reader<'_>, kind: u8) -> Result<NodeLoad, Malformed> {
    let mut requests = Requests::default();
    if kind == LOAD_WITH_REQUESTS {
        for rate in [
            &mut requests.all,
            &mut requests.plain,
            &mut requests.pipelined,
        ] {
            *rate = read_figure(reader)?;
        }
        if requests.all == 0 {
            return Err(reader.malformed("requests"));
        }
    }
    Ok(NodeLoad {
        requests,
        capacity: read_figure(reader)?,
        used: read_figure(reader)?,
        entering_writes: read_figure(reader)?,
        shards: read_list(reader, |group| Some(GroupId(group)), read_shard)?,
    })
}

fn read_shard(reader: &mut Reader<'_>, work: Work) -> Result<ShardLoad, Malformed> {
    let below = |number: u64, end: u16| u16::try_from(number).ok().filter(|number| *number < end);
    let multi_slot_percent @ 0..=100 = reader.u8("percentage")? else {
        return Err(reader.malformed("percentage"));
    };
    let bucket = |number| below(number, SLOT_COUNT / BUCKET_SLOTS);
    Ok(ShardLoad {
        work,
        multi_slot_percent,
        hot_slots: read_list(reader, |slot| below(slot, SLOT_COUNT).map(Slot), read_hot)?,
        buckets: read_list(reader, bucket, |_, work| Ok(work))?,
    })
}

fn read_hot(reader: &mut Reader<'_>, work: Work) -> Result<HotSlot, Malformed> {
    let key = match reader.u8("hot key")? {
        0 => None,
        1 => Some(reader.block("hot key")?.to_vec()),
        _ => return Err(reader.malformed("hot key")),
    };
    Ok(HotSlot { work, key })
}

/// Reads a list of CPU loads. Each item begins with the number of a shard or slot, and the work done there.
fn read_list<Key: Ord, Value>(
    reader: &mut Reader<'_>,
    key_of: impl Fn(u64) -> Option<Key>,
    read_rest: impl Fn(&mut Reader<'_>, Work) -> Result<Value, Malformed>,
) -> Result<BTreeMap<Key, Value>, Malformed> {
    let mut list = BTreeMap::new();
    for _ in 0..reader.varint("length of a list of loads")? {
        let key = key_of(reader.varint("place of a load")?)
            .filter(|key| list.last_key_value().is_none_or(|(last, _)| last < key))
            .ok_or_else(|| reader.malformed("place of a load"))?;
        let work = Work {
            replicated: read_figure(reader)?,
            primary: read_figure(reader)?,
        };
        list.insert(key, read_rest(reader, work)?);
    }
    Ok(list)
}

fn read_figure(reader: &mut Reader<'_>) -> Result<u32, Malformed> {
    u32::try_from(reader.varint("load")?).map_err(|_| reader.malformed("load"))
}
