//! Finds where approximate trimming (`~`) stops.
//!
//! Redis stores a stream in nodes of about 4 KiB, and `~` removes only whole nodes. Programs and their tests
//! count on the lengths that result. A stream here has no such nodes, but after each trim its first entry is
//! the first of one. So the bounds of the next nodes follow from the sizes that the entries would have in
//! Redis.

use kvorum_keyspace::collection::Word;
use kvorum_keyspace::collection::stream::{Entry, StreamRef};

/// The most entries in a node: Redis's `stream-node-max-entries`.
pub(super) const NODE_ENTRIES_MAX: u64 = 100;
/// Redis's `stream-node-max-bytes`: an entry that would bring a listpack node to this size starts a new one.
const NODE_BYTES_MAX: u64 = 4096;
/// The most fields that one approximate trim measures to find Redis's node boundaries: a millisecond of work.
/// Beyond them it assumes nodes of 100 entries.
const MEASURED_FIELDS_MAX: usize = 20_000;

/// Returns how many of the oldest `surplus` entries fill whole nodes as Redis would store them, since `~`
/// trims only whole nodes. The stream must have more than `surplus` entries.
pub(super) fn in_whole_nodes(stream: StreamRef<'_>, surplus: u64) -> u64 {
    // Usually the entries to trim are far too few to fill one of Redis's stream nodes.
    let is_short = (surplus + 2) * (stream.bytes() / stream.len()) < NODE_BYTES_MAX;
    if is_short && surplus < NODE_ENTRIES_MAX {
        return 0;
    }
    let (mut start, mut first, mut bytes, mut measured) = (0, None, 0, 0);
    for (index, entry) in (0..).zip(stream.entries(0..surplus + 1)) {
        let text: u64 = fields(entry)
            .map(|(name, value)| len(name) + len(value))
            .sum();
        if first.is_none() || index - start == NODE_ENTRIES_MAX || bytes + text >= NODE_BYTES_MAX {
            // A node begins with a header, three counts, its first entry's field names, and an end mark.
            let names: u64 = fields(entry).map(|(name, _)| stored_len(name)).sum();
            (start, first, bytes) = (index, Some(entry), 15 + names);
        }
        bytes += stored_entry_len(entry, first.unwrap_or(entry));
        measured += fields(entry).count();
        if measured > MEASURED_FIELDS_MAX {
            return surplus - (surplus - start) % NODE_ENTRIES_MAX;
        }
    }
    start
}

/// Returns an entry's fields. To bound the work, it stops at a count that no Redis listpack node can hold.
fn fields(entry: Entry<'_>) -> impl Iterator<Item = (Word<'_>, Word<'_>)> {
    entry.fields().take(NODE_BYTES_MAX as usize)
}

/// Returns the bytes that Redis needs for a stream entry in a listpack node. Redis stores the id relative to
/// the node's `first` entry, and omits the field names if they equal that entry's.
fn stored_entry_len(entry: Entry<'_>, first: Entry<'_>) -> u64 {
    let names = |entry| fields(entry).map(|(name, _)| name);
    let own_names = match names(entry).eq(names(first)) {
        true => 0,
        false => 2 + names(entry).map(stored_len).sum::<u64>(),
    };
    let values: u64 = fields(entry).map(|(_, value)| stored_len(value)).sum();
    let ms = entry.id.ms.wrapping_sub(first.id.ms);
    let sequence = entry.id.sequence.wrapping_sub(first.id.sequence);
    4 + integer_len(ms as i64) + integer_len(sequence as i64) + own_names + values
}

fn len(word: Word<'_>) -> u64 {
    word.bytes().len() as u64
}

/// Returns the size of a field name or value in a listpack, the format of a node.
fn stored_len(word: Word<'_>) -> u64 {
    match (word.integer(), len(word)) {
        (Some(integer), _) => integer_len(integer),
        (None, len @ ..64) => len + 2,
        (None, len @ ..126) => len + 3,
        (None, len) => len + 4,
    }
}

fn integer_len(integer: i64) -> u64 {
    match integer {
        0..128 => 2,
        -4096..4096 => 3,
        -32_768..32_768 => 4,
        -8_388_608..8_388_608 => 5,
        -2_147_483_648..2_147_483_648 => 6,
        _ => 10,
    }
}
