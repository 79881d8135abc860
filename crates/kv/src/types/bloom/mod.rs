//! Bloom filters: probabilistic sets that store no items, and have rare false positives.

mod description;
mod filter;
mod options;

use kvorum_keyspace::collection::{CollectionRef, Kind};
use kvorum_keyspace::{KeyAccess, Located, Rule};
use kvorum_rdb::bloom::{HEADER_CURSOR, Header, NO_SCALING, offset_of};
use kvorum_resp::{Args, Replies, Version};

use crate::limits::{FILTER_ITEMS_AT_ONCE, UNGUARDED_BYTES_MAX};
use crate::refusal::{Done, Refusal, STOPPED, fixed, refusing, wrong_arity};
use crate::spec::{Apply, Clock, Cost, Flags, Group, ONE_KEY, Read, Spec};
use crate::types::collections::{at_least, typed};
use filter::{Item, has_same_shape, header_of, put_header, read_bytes, write_bytes};
use options::Options;

pub(super) use description::TYPE;

const NOT_FOUND: Refusal = fixed("ERR not found");
const EXISTS: Refusal = fixed("ERR item exists");
const BAD_CURSOR: Refusal = fixed("ERR Second argument must be numeric");
const BAD_CHUNK: Refusal = fixed("ERR received bad data");
const BAD_FACT: Refusal = fixed("ERR Invalid information value");

const SPECS: &[Spec] = &[
    write::<360>("bf.reserve", -4, refusing!(reserve))
        .summary("Creates a Bloom filter with an error rate and a capacity."),
    write::<361>("bf.add", 3, refusing!(add))
        .flags(Flags::FAST)
        .summary("Adds an item to a Bloom filter."),
    write::<362>("bf.madd", -3, refusing!(madd)).summary("Adds items to a Bloom filter."),
    write::<363>("bf.insert", -4, refusing!(insert))
        .summary("Adds items, with options for a new Bloom filter."),
    write::<364>("bf.loadchunk", 4, refusing!(loadchunk))
        .summary("Restores a chunk from BF.SCANDUMP."),
    read(365, "bf.exists", 3, refusing!(exists))
        .flags(Flags::FAST)
        .summary("Checks whether a Bloom filter may have an item."),
    read(366, "bf.mexists", -3, refusing!(mexists))
        .summary("Checks which items a Bloom filter may have."),
    read(367, "bf.card", 2, refusing!(card))
        .flags(Flags::FAST)
        .summary("Counts the items that were added to a Bloom filter as new."),
    read(368, "bf.info", -2, refusing!(info))
        .flags(Flags::FAST)
        .summary("Describes a Bloom filter."),
    read(369, "bf.debug", 2, refusing!(debug)).summary("Describes the layers of a Bloom filter."),
    read(370, "bf.scandump", 3, refusing!(scandump))
        .cost(|_| Cost::Anything)
        .summary("Returns the next chunk of a Bloom filter."),
];

const fn of_filters(spec: Spec) -> Spec {
    spec.needs(Rule::Documents)
        .clock(Clock::Unused)
        .cost(|args| match (args.len(), args.payload_bytes() as u64) {
            (..=FILTER_ITEMS_AT_ONCE, ..=UNGUARDED_BYTES_MAX) => Cost::Nothing,
            _ => Cost::Anything,
        })
        .docs(Group::Bloom, "8.0.0")
        .complexity("O(K) for each item, in the number of hash functions")
}

const fn write<const OPERATION: u16>(name: &'static str, arity: i32, apply: Apply) -> Spec {
    of_filters(Spec::verbatim::<OPERATION>(name, arity, apply))
        .flags(Flags::DENYOOM)
        .keys(ONE_KEY, &["RW", "insert"])
}

const fn read(operation: u16, name: &'static str, arity: i32, read: Read) -> Spec {
    of_filters(Spec::read(operation, name, arity, read)).keys(ONE_KEY, &["RO", "access"])
}

/// Looks up a Bloom filter for a write. Returns the key's location, and the filter's header if it exists.
fn settle<'a>(keyspace: &mut KeyAccess, key: &'a [u8]) -> Done<(Located<'a>, Option<Header>)> {
    let at = keyspace.locate(key);
    Ok((at, header_of(typed(keyspace.settled(at), Kind::Bloom)?)))
}

fn look_up<'a>(keyspace: &'a KeyAccess, key: &[u8]) -> Done<(CollectionRef<'a>, Header)> {
    let stored = typed(keyspace.get(key), Kind::Bloom)?;
    Ok((stored, header_of(stored).ok_or(NOT_FOUND)?))
}

fn reserve(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let header = Options::of_reserve(args.skip(1))?.header()?;
    let (at, None) = settle(keyspace, args.get(0))? else {
        return Err(EXISTS);
    };
    keyspace.edit_collection(at, Kind::Bloom, |edit| put_header(edit, &header));
    replies.ok();
    Ok(())
}

fn add(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let mut added = add_items(keyspace, args.get(0), Options::default(), args.skip(1))?;
    added.remove(0).map(|is_new| replies.boolean(is_new))
}

fn madd(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    add_items(keyspace, args.get(0), Options::default(), args.skip(1))
        .map(|added| reply_each(&added, replies))
}

fn insert(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let (options, items) = Options::of_insert(args.skip(1))?;
    add_items(keyspace, args.get(0), options, items).map(|added| reply_each(&added, replies))
}

fn reply_each(results: &[Done<bool>], replies: &mut Replies<'_>) {
    replies.array(results.len());
    for result in results {
        match result {
            Ok(truth) => replies.boolean(*truth),
            Err(refusal) => refusal.reply(replies),
        }
    }
}

/// Adds items to a filter. As in Redis, the results end with the first item that finds the filter full.
fn add_items(
    keyspace: &mut KeyAccess,
    key: &[u8],
    options: Options,
    items: Args<'_>,
) -> Done<Vec<Done<bool>>> {
    let (at, old) = settle(keyspace, key)?;
    let (mut header, mut added) = (old.map_or_else(|| options.header(), Ok)?, Vec::new());
    while added.len() < items.len() && !matches!(added.last(), Some(Err(_))) {
        if !keyspace.affords(0) {
            return Err(STOPPED);
        }
        keyspace.edit_collection(at, Kind::Bloom, |edit| {
            let before = header.items;
            if edit.view().is_empty() {
                put_header(edit, &header);
            }
            for item in items.skip(added.len()).iter().take(FILTER_ITEMS_AT_ONCE) {
                added.push(Item::new(item).add(edit, &mut header));
                if let [.., Err(_)] = added[..] {
                    break;
                }
            }
            if header.items != before {
                put_header(edit, &header);
            }
        });
    }
    Ok(added)
}

/// Applies BF.LOADCHUNK. Unlike in Redis, a header chunk may be loaded into an existing filter of the same
/// dimensions, to update its item counts. Replaying a backup's change log needs that.
fn loadchunk(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let (cursor, chunk) = (at_least(args.get(1), 0, BAD_CURSOR)?, args.get(2));
    let (at, old) = settle(keyspace, args.get(0))?;
    if cursor == HEADER_CURSOR {
        let header =
            Header::decode(chunk).filter(|new| old.is_none_or(|old| has_same_shape(&old, new)));
        let header = header.ok_or(BAD_CHUNK)?;
        keyspace.edit_collection(at, Kind::Bloom, |edit| put_header(edit, &header));
    } else {
        let is_inside = cursor <= old.ok_or(NOT_FOUND)?.bytes() + 1;
        let offset = offset_of(cursor, chunk)
            .filter(|_| is_inside)
            .ok_or(BAD_CHUNK)?;
        if !keyspace.has_time_for(2 * chunk.len() as u64) {
            return Err(STOPPED);
        }
        keyspace.edit_collection(at, Kind::Bloom, |edit| write_bytes(edit, offset, chunk));
    }
    replies.ok();
    Ok(())
}

fn exists(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    check_items(keyspace, args)
        .remove(0)
        .map(|is_in| replies.boolean(is_in))
}

fn mexists(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    reply_each(&check_items(keyspace, args), replies);
    Ok(())
}

/// Checks whether each item is in the filter. As in Redis, a key of another type has no items.
fn check_items(keyspace: &KeyAccess, args: Args<'_>) -> Vec<Done<bool>> {
    let filter = look_up(keyspace, args.get(1));
    let check = |item| match &filter {
        Ok(_) if !keyspace.affords(0) => Err(STOPPED),
        Ok((stored, header)) => {
            let (is_in, units) = Item::new(item).is_in(*stored, header);
            keyspace.meter().add(units);
            Ok(is_in)
        }
        Err(_) => Ok(false),
    };
    args.iter().skip(2).map(check).collect()
}

fn card(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let header = header_of(typed(keyspace.get(args.get(1)), Kind::Bloom)?);
    replies.integer(header.map_or(0, |header| header.items as i64));
    Ok(())
}

fn info(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    if args.len() > 3 {
        return Err(wrong_arity("bf.info"));
    }
    let (_, header) = look_up(keyspace, args.get(1))?;
    let layers = header.layers.len() as u64;
    let mut facts = vec![
        (
            "CAPACITY",
            "Capacity",
            Some(header.layers.iter().map(|layer| layer.capacity).sum()),
        ),
        // The size includes the overhead that Redis counts.
        ("SIZE", "Size", Some(header.bytes() + 32 + 64 * layers)),
        ("FILTERS", "Number of filters", Some(layers)),
        ("ITEMS", "Number of items inserted", Some(header.items)),
        (
            "EXPANSION",
            "Expansion rate",
            (header.options & NO_SCALING == 0).then_some(header.growth.into()),
        ),
    ];
    facts.retain(|(option, ..)| {
        args.iter()
            .skip(2)
            .all(|arg| arg.eq_ignore_ascii_case(option.as_bytes()))
    });
    facts.first().ok_or(BAD_FACT)?;
    replies.by_version(|version, replies| {
        let has_names = version == Version::Resp3 || facts.len() > 1;
        match has_names {
            true => replies.map(facts.len()),
            false => replies.array(1),
        }
        for (_, name, value) in &facts {
            if has_names {
                replies.simple(name);
            }
            match value {
                Some(value) => replies.integer(*value as i64),
                None => replies.null(),
            }
        }
    });
    Ok(())
}

fn debug(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let (_, header) = look_up(keyspace, args.get(1))?;
    replies.array(1 + header.layers.len());
    replies.texts(&[&format!("size:{}", header.items)]);
    for layer in &header.layers {
        replies.texts(&[&format!(
            "bytes:{} bits:{} hashes:{} hashwidth:64 capacity:{} size:{} ratio:{:?}",
            layer.bytes, layer.bits, layer.hashes, layer.capacity, layer.items, layer.error_rate
        )]);
    }
    Ok(())
}

fn scandump(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let (stored, header) = look_up(keyspace, args.get(1))?;
    let (cursor, chunk) =
        chunk_behind(stored, &header, at_least(args.get(2), 0, BAD_CURSOR)?).unwrap_or_default();
    keyspace.meter().add(chunk.len() as u64);
    replies.array(2);
    replies.integer(cursor as i64);
    replies.bulk(&chunk);
    Ok(())
}

/// Returns the BF.SCANDUMP chunk that follows `cursor`, and the cursor that the reply gives with it.
fn chunk_behind(stored: CollectionRef<'_>, header: &Header, cursor: u64) -> Option<(u64, Vec<u8>)> {
    let Some(offset) = cursor.checked_sub(1) else {
        return Some((HEADER_CURSOR, header.encode()));
    };
    let range = header.chunks(offset..u64::MAX).next()?;
    Some((range.end + 1, read_bytes(stored, range)))
}
