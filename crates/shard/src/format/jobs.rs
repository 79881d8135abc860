//! The snapshot encoding of pinned views and fences, which jobs leave in a group's state.
//!
//! | what | fields |
//! |---|---|
//! | views | count varint, per view, in the order of names: name block, taken 8, end 8, runs of its |
//! | | slots as for the served ones |
//! | fences | count varint, per fence, in their order: end 8, name block, number varint |
//!
//! The contents of a view are not stored: see `pinned` in the `keyspace` crate.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::cursor::{put_block, put_varint};
use kvorum_base::{Malformed, Reader, UnixMillis};
use kvorum_kv::{Fences, PinnedItem};

use super::{put_slots, read_slots};

pub(super) fn put_pinned(out: &mut Vec<u8>, pinned: &[PinnedItem]) {
    put_varint(out, pinned.len() as u64);
    for PinnedItem {
        name,
        taken,
        end,
        slots,
    } in pinned
    {
        put_block(out, name);
        out.extend_from_slice(&taken.get().to_le_bytes());
        out.extend_from_slice(&end.get().to_le_bytes());
        put_slots(out, slots);
    }
}

pub(super) fn read_pinned(reader: &mut Reader<'_>) -> Result<Vec<PinnedItem>, Malformed> {
    let mut pinned: Vec<PinnedItem> = Vec::new();
    for _ in 0..reader.varint("pinned views")? {
        let name = Bytes::copy_from_slice(reader.block("name of a view")?);
        // Refuse unsorted or repeated snapshot names, so that each list has exactly one valid encoding.
        if pinned.last().is_some_and(|last| last.name >= name) {
            return Err(reader.malformed("order of views"));
        }
        pinned.push(PinnedItem {
            name,
            taken: UnixMillis(reader.u64("clock of a view")?),
            end: UnixMillis(reader.u64("end of a view")?),
            slots: Arc::new(read_slots(reader)?),
        });
    }
    Ok(pinned)
}

pub(super) fn put_fences(out: &mut Vec<u8>, fences: &Fences) {
    put_varint(out, fences.len() as u64);
    for ((end, name), number) in fences {
        out.extend_from_slice(&end.get().to_le_bytes());
        put_block(out, name);
        put_varint(out, *number);
    }
}

pub(super) fn read_fences(reader: &mut Reader<'_>) -> Result<Fences, Malformed> {
    let mut fences = Fences::new();
    for _ in 0..reader.varint("fences")? {
        let end = UnixMillis(reader.u64("end of a fence")?);
        let name = Bytes::copy_from_slice(reader.block("name of a fence")?);
        let number = reader.varint("number of a fence")?;
        let fence = (end, name);
        if fences
            .last_key_value()
            .is_some_and(|(last, _)| *last >= fence)
        {
            return Err(reader.malformed("order of fences"));
        }
        fences.insert(fence, number);
    }
    Ok(fences)
}
