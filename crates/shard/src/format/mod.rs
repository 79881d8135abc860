//! The byte layouts of a shard's entries and state.
//!
//! - [`entry`]: one entry of a group's log. Its proposer encodes it once; the same bytes serve in memory, on
//!   disk, on the wire and for apply;
//! - [`chunk`]: a group's whole state, in [`framing`]; `jobs` has its pinned views and fences;
//! - [`patch`]: a state as its changes since an earlier file;
//! - [`moves`]: slots that go to another group; [`delta`]: one change in such a slot;
//! - [`loans`]: keys that one shard lends to another; [`eviction`]: keys evicted for lack of memory;
//! - [`membership`]: the members of a group, a part of several of the above.
//!
//! Each file holds the byte table, the encoder and the strict decoder of one format, and a `fuzz` function
//! that must not panic on any input. All integers are little-endian. A decoder accepts exactly one encoding
//! of a value, so that decoding and encoding again gives the same bytes.
//!
//! A format opens with its version. A reader refuses versions it does not know; a change that old
//! readers cannot follow gets a new version, and a new writer goes on writing the old one until
//! every reader of the group has been replaced.

pub mod chunk;
pub mod delta;
pub mod entry;
pub mod eviction;
pub mod framing;
mod jobs;
pub mod loans;
pub mod membership;
pub mod moves;
pub mod patch;
pub mod short;
pub mod subscribers;

use kvorum_base::cursor::put_varint;
use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{Index, Malformed, Reader, SlotSet, Term, UnixMillis};

/// The largest term, index or count that decoders accept, so that later arithmetic cannot overflow. No real
/// log comes near it.
pub const NUMBER_MAX: u64 = 1 << 62;

pub fn bounded(number: u64, reader: &Reader<'_>, what: &'static str) -> Result<u64, Malformed> {
    if number > NUMBER_MAX {
        return Err(reader.malformed(what));
    }
    Ok(number)
}

pub fn put_numbers(out: &mut Vec<u8>, numbers: &[u64]) {
    for number in numbers {
        put_varint(out, *number);
    }
}

pub fn read_term(reader: &mut Reader<'_>) -> Result<Term, Malformed> {
    let number = reader.u64("term")?;
    bounded(number, reader, "term").map(Term)
}

/// Reads a log index of eight bytes, and refuses one above [`NUMBER_MAX`].
pub fn read_index(reader: &mut Reader<'_>) -> Result<Index, Malformed> {
    let number = reader.u64("index")?;
    bounded(number, reader, "index").map(Index)
}

/// Reads a varint of at most [`NUMBER_MAX`], so that arithmetic on it cannot overflow.
pub fn read_count(reader: &mut Reader<'_>, what: &'static str) -> Result<u64, Malformed> {
    let number = reader.varint(what)?;
    bounded(number, reader, what)
}

pub fn read_flag(reader: &mut Reader<'_>, what: &'static str) -> Result<bool, Malformed> {
    match reader.u8(what)? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(reader.malformed(what)),
    }
}

/// Appends a set of slots: the number of ranges (a varint), then each range's first and last slot as `u16`s.
pub(crate) fn put_slots(out: &mut Vec<u8>, slots: &SlotSet) {
    put_varint(out, slots.runs().count() as u64);
    for (first, last) in slots.runs() {
        out.extend_from_slice(&first.to_le_bytes());
        out.extend_from_slice(&last.to_le_bytes());
    }
}

/// Reads a set of slots. Its ranges must be sorted and not adjacent, so that a set has one encoding.
pub(crate) fn read_slots(reader: &mut Reader<'_>) -> Result<SlotSet, Malformed> {
    let mut runs = Vec::new();
    // The lowest slot at which the next range may start: adjacent ranges must have been encoded as one.
    let mut from = 0;
    for _ in 0..reader.varint("runs of slots")? {
        let (first, last) = (reader.u16("first slot")?, reader.u16("last slot")?);
        if first < from || last < first || last >= SLOT_COUNT {
            return Err(reader.malformed("run of slots"));
        }
        from = last + 2;
        runs.push((first, last));
    }
    Ok(SlotSet::of_runs(runs))
}

/// Appends the byte `kind` (`kind + 1` if the key expires), the key's version, and its expiry time if any.
pub(super) fn put_version(out: &mut Vec<u8>, kind: u8, version: u64, expiry: Option<UnixMillis>) {
    out.push(kind + u8::from(expiry.is_some()));
    put_varint(out, version);
    if let Some(expiry) = expiry {
        put_varint(out, expiry.get());
    }
}

/// Reads the version and, if `timed`, the expiry time that [`put_version`] wrote after the kind.
pub(super) fn read_version(
    reader: &mut Reader<'_>,
    timed: bool,
) -> Result<(u64, Option<UnixMillis>), Malformed> {
    let version = reader.varint("version")?;
    let expiry = match timed {
        true => Some(UnixMillis(reader.varint("deadline")?)),
        false => None,
    };
    Ok((version, expiry))
}
