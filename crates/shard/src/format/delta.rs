//! One change in a slot, sent from the source of a move to its target. A change is only a part of other
//! formats: its container concatenates changes, and supplies the version, the lengths and the checksum.
//!
//! A change opens with its kind. Kinds and fields are those of the items of a snapshot
//! ([`chunk`](super::chunk)) where both mean the same. The other kinds never occur in a whole state.
//!
//! | kind | change | fields |
//! |---|---|---|
//! | 3 | slot | slot 2, version, last removal, sessions, keys (varints), hash 8 |
//! | 4 | session | id, end, last sequence, count (varints), per reply: sequence varint, hash 8, block; |
//! | | | slot 2 |
//! | 5 | string | version varint, key block, value block |
//! | 6 | string with a TTL | the same with the expiry time (varint) after the version |
//! | 8 | key gone | key block |
//! | 9 | session gone | slot 2, id varint |
//! | 10 | collection, without elements | version varint, type 1, key block |
//! | 11 | the same with a TTL | the same with the expiry time (varint) after the version |
//! | 13 | collection that is kept | version varint, key block |
//! | 14 | the same with a TTL | the same with the expiry time (varint) after the version |
//! | 15 | splice of a collection | key block, position, removed (varints), block: elements |
//! | 16 | fence | end varint, name block, number varint |
//! | 17 | catalog | block |
//! | 18 | ranges | block |
//! | 19 | part of a string | offset varint, block, key block |
//!
//! Kinds 1, 2, 7 and 12 occur only in snapshots, and are refused here. The decoder checks that slot numbers
//! are in range. Apply checks whether a keyspace can hold the rest, and whether the slot is hidden.

use std::borrow::Cow;

use kvorum_base::cursor::{put_block, put_varint};
use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{Malformed, Reader, SessionId, Slot, UnixMillis};
use kvorum_kv::{Change, Item};

use super::chunk::{put_item, read_collection, read_session, read_slot, read_string};
use super::{put_version, read_version};

/// Appends the encoding of one change in a moving slot.
pub fn put_change(out: &mut Vec<u8>, change: &Change<'_>) {
    match change {
        Change::Slot(item) => put_item(out, Item::Slot(*item)),
        Change::Session(slot, row) => {
            put_item(out, Item::Session(row));
            out.extend_from_slice(&slot.get().to_le_bytes());
        }
        Change::SessionGone { slot, session } => {
            out.push(9);
            out.extend_from_slice(&slot.get().to_le_bytes());
            put_varint(out, session.get());
        }
        Change::Key(item) => put_item(out, Item::Key(*item)),
        Change::Kept {
            key,
            expiry,
            version,
        } => {
            put_version(out, 13, *version, *expiry);
            put_block(out, key);
        }
        Change::Splice {
            key,
            index,
            removed,
            elements,
        } => {
            out.push(15);
            put_block(out, key);
            put_varint(out, *index);
            put_varint(out, *removed);
            put_block(out, elements);
        }
        Change::Chunk { key, offset, bytes } => {
            put_item(out, Item::Chunk(*offset, bytes));
            put_block(out, key);
        }
        Change::KeyGone { key } => {
            out.push(8);
            put_block(out, key);
        }
        Change::Catalog(catalog) => put_item(out, Item::Catalog(catalog)),
        Change::Ranges(ranges) => put_item(out, Item::Ranges(ranges)),
        Change::Fence { end, name, number } => {
            out.push(16);
            put_varint(out, end.get());
            put_block(out, name);
            put_varint(out, *number);
        }
    }
}

/// Reads one change, and leaves the following bytes in the reader.
pub fn read_change<'a>(reader: &mut Reader<'a>) -> Result<Change<'a>, Malformed> {
    let kind = reader.clone();
    match reader.u8("kind of change")? {
        3 => {
            let item = read_slot(reader)?;
            checked(item.slot, reader).map(|_| Change::Slot(item))
        }
        4 => {
            let row = read_session(reader)?;
            Ok(Change::Session(read_slot_number(reader)?, Cow::Owned(row)))
        }
        timed @ (5 | 6) => Ok(Change::Key(read_string(reader, timed == 6)?)),
        timed @ (10 | 11) => Ok(Change::Key(read_collection(reader, timed == 11)?)),
        timed @ (13 | 14) => {
            let (version, expiry) = read_version(reader, timed == 14)?;
            Ok(Change::Kept {
                key: reader.block("key")?,
                expiry,
                version,
            })
        }
        15 => Ok(Change::Splice {
            key: reader.block("key")?,
            index: reader.varint("place")?,
            removed: reader.varint("removed")?,
            elements: reader.block("elements")?,
        }),
        8 => Ok(Change::KeyGone {
            key: reader.block("key")?,
        }),
        9 => Ok(Change::SessionGone {
            slot: read_slot_number(reader)?,
            session: SessionId(reader.varint("session")?),
        }),
        16 => Ok(Change::Fence {
            end: UnixMillis(reader.varint("end of a fence")?),
            name: reader.block("name of a fence")?,
            number: reader.varint("number of a fence")?,
        }),
        19 => Ok(Change::Chunk {
            offset: reader.varint("offset")?,
            bytes: reader.block("chunk")?,
            key: reader.block("key")?,
        }),
        17 => Ok(Change::Catalog(reader.block("catalog")?)),
        18 => Ok(Change::Ranges(reader.block("ranges")?)),
        _ => Err(kind.malformed("kind of change")),
    }
}

fn read_slot_number(reader: &mut Reader<'_>) -> Result<Slot, Malformed> {
    let slot = Slot(reader.u16("slot")?);
    checked(slot, reader)
}

fn checked(slot: Slot, reader: &Reader<'_>) -> Result<Slot, Malformed> {
    if slot.get() < SLOT_COUNT {
        Ok(slot)
    } else {
        Err(reader.malformed("slot"))
    }
}

/// Fuzz target: any bytes decode or are refused, and decoded changes encode to the same bytes.
pub fn fuzz(bytes: &[u8]) {
    let mut reader = Reader::new(bytes);
    let mut out = Vec::new();
    while !reader.is_empty() {
        let from = reader.position();
        let Ok(change) = read_change(&mut reader) else {
            return;
        };
        out.clear();
        put_change(&mut out, &change);
        assert_eq!(out, bytes[from..reader.position()]);
    }
}
