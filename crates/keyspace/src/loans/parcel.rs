//! Parcels: the keys of a loan in transit, in either direction.
//!
//! A parcel is a stream of records, split into chunks at arbitrary offsets. The receiver builds the values
//! chunk by chunk, so no step is long. A record is its length (4 bytes), its kind (1 byte) and its fields;
//! numbers are varints.
//!
//! | kind | | fields |
//! |---|---|---|
//! | 1 | head | clock, room, growth, flushed databases as bits |
//! | 2 | slots, where all keys are locked | per run: first 2, last 2 |
//! | 3 | answer | question block, answer to the end |
//! | 4 | key | name block, flags 1 (hollow 1, changed 2), version, deadline plus 1 or 0, form 1, string |
//! | 5 | splice of a collection | name block, place, removed, elements to the end |
//! | 6 | the trial is confirmed | for [remote keys](super::remote), the confirmation |
//! | 7 | a database becomes ordered | the founding, as in [`ranges`](crate::ranges) |
//!
//! The form is 0 for a string, a collection's type, 254 for the collection as it was lent, or 255 for no key.
//! So one push to a long list comes back as one element.
//!
//! Two replicas split their trees differently, and so encode different bytes. A stream is therefore
//! identified by the term of the primary that encoded it, and a stream of a later term starts over.

use std::collections::BTreeMap;

use bytes::Bytes;
use kvorum_base::cursor::{put_block, put_varint};
use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{Malformed, Reader, SlotSet, Term, UnixMillis};

use super::ByName;
use crate::budget::Meter;
use crate::collection::{Collection, CollectionRef, Edit, Kind, Lifetime, Word};
use crate::garbage::Garbage;
use crate::hash;
use crate::limits::{LENT_KEY_UNITS, LOAN_BYTES_MAX};
use crate::position::Locator;
use crate::ranges::Founding;
use crate::storage::{Entry, VERSION_MAX};
use crate::value::{Fresh, ValueRef};

const HEAD: u8 = 1;
const SLOTS: u8 = 2;
const ANSWER: u8 = 3;
const KEY: u8 = 4;
const SPLICE: u8 = 5;
const CONFIRMED: u8 = 6;
const FOUNDING: u8 = 7;

/// The reserved key under which a lending shard's map of answers holds the replies to tentative commands.
pub(crate) const REPLIES: &[u8] = b"";

const STRING: u8 = 0;
const AS_LENT: u8 = 254;
const ABSENT: u8 = 255;

/// The hasher and the work counter that decoding another shard's keys needs.
#[derive(Clone, Copy)]
pub(crate) struct ParcelTools<'a> {
    pub(crate) locator: &'a Locator,
    pub(crate) meter: &'a Meter,
}

/// One chunk of a parcel: the message that carries lent keys between two shards.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ParcelChunk {
    /// The Raft term of the primary that encoded the message. A later term starts the message over.
    pub stream: Term,
    /// The offset of this chunk in the whole message.
    pub offset: u64,
    pub is_last: bool,
    pub bytes: Bytes,
}

/// A key that one shard has lent to another. It is stored outside the table of ordinary keys.
#[derive(Default, Debug)]
pub(crate) struct LentKey {
    pub(crate) entry: Option<Entry>,
    /// The version of the entry, or of the key's absence.
    pub(crate) version: u64,
    /// True if the shard that owns the key did not send its value, so `entry` is a [`hollow`] placeholder.
    pub(crate) is_hollow: bool,
    pub(super) is_changed: bool,
    /// The key's entry before its first change here, to send back only a diff. Not replicated; may be absent.
    pub(crate) as_lent: Option<Entry>,
}

/// The message that carries lent keys between two shards, decoded as far as it has arrived.
#[derive(Default, Debug)]
pub(crate) struct Parcel {
    /// The sender's clock. It advances the receiver's, or a key could be expired at only one of them.
    pub(crate) clock: UnixMillis,
    /// The bytes of memory that the lending shard had free.
    pub(super) room: u64,
    /// The number of bytes by which the keys have grown at the borrowing shard.
    pub(super) growth: u64,
    /// The databases that a command has flushed, as a bit mask.
    pub(crate) flushed: u16,
    /// For each database that a command has switched to range sharding, the lending shard's initial ranges.
    pub(crate) foundings: Vec<Founding>,
    /// Set if the lending shard must commit the commands that it ran tentatively. If not empty, the bytes
    /// encode how many of them to commit.
    pub(crate) confirmation: Option<Vec<u8>>,
    /// The lending shard's slots, if all of their keys are locked.
    pub(crate) slots: Option<Box<SlotSet>>,
    pub(super) answers: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The keys, sorted by name, which is the order in which senders encode them.
    pub(crate) keys: ByName<LentKey>,
    /// The Raft term of the primary that sends the message, and the number of bytes received.
    pub(super) received: (Term, u64),
    /// The bytes of an incomplete record, waiting for the next chunk.
    partial: Vec<u8>,
}

impl ParcelChunk {
    /// Returns true if a receiver that has `received` (sender's term, bytes so far) needs this chunk next.
    pub fn follows(&self, received: (Term, u64)) -> bool {
        (self.stream, self.offset) == received || self.offset == 0 && self.stream > received.0
    }
}

impl LentKey {
    /// Returns the size of the key and its value, even if only a placeholder for the value was sent here.
    pub(crate) fn bytes(&self) -> u64 {
        let Some(entry) = &self.entry else { return 0 };
        let size = match entry.value() {
            _ if !self.is_hollow => return entry.weight().bytes,
            ValueRef::String(text) => text.chunk_at(0),
            ValueRef::Collection(hash) => &hash
                .row()
                .get(0)
                .map_or(Word::EMPTY, |field| field.value)
                .bytes(),
        };
        Reader::new(size).u64("bytes").unwrap_or(0)
    }

    fn flags(&self) -> u8 {
        u8::from(self.is_hollow) | u8::from(self.is_changed) << 1
    }

    pub(super) fn into_entries(self) -> impl Iterator<Item = Entry> {
        self.entry.into_iter().chain(self.as_lent)
    }
}

/// Returns a placeholder for a value that is not sent to the borrowing shard. It holds the value's size, as 8
/// bytes. If the value is a hash with field TTLs, the placeholder is a hash of two fields. They have the
/// earliest and the latest expiry time, so that the placeholder expires when the real value does.
pub(super) fn hollow(entry: &Entry, locator: &Locator) -> Entry {
    let (size, due) = (entry.weight().bytes.to_le_bytes(), entry.due());
    if due.first_field.is_none() {
        return Entry::new(entry.key(), Fresh::Text(&size), due.key, entry.version());
    }
    let mut edit = Edit::new(Collection::new(Kind::Hash), locator);
    for (field, expiry) in [(b"0", due.first_field), (b"1", due.last_field)] {
        let lifetime = expiry.map_or(Lifetime::Endless, Lifetime::Until);
        edit.put_field(field, &size, lifetime);
    }
    Entry::of_collection(entry.key(), edit.finish().0, due.key, entry.version())
}

fn put_record(out: &mut Vec<u8>, kind: u8, fields: impl FnOnce(&mut Vec<u8>)) {
    let at = out.len();
    out.extend_from_slice(&[0, 0, 0, 0, kind]);
    fields(out);
    let len = (out.len() - at - 4) as u32;
    out[at..at + 4].copy_from_slice(&len.to_le_bytes());
}

pub(super) fn put_head(out: &mut Vec<u8>, clock: UnixMillis, room: u64, growth: u64, flushed: u16) {
    out.reserve(128);
    put_record(out, HEAD, |out| {
        for number in [clock.get(), room, growth, flushed.into()] {
            put_varint(out, number);
        }
    });
}

pub(super) fn put_slots(out: &mut Vec<u8>, slots: &SlotSet) {
    let ends = slots.runs().flat_map(<[u16; 2]>::from);
    put_record(out, SLOTS, |out| {
        out.extend(ends.flat_map(u16::to_le_bytes));
    });
}

pub(super) fn put_answer(out: &mut Vec<u8>, question: &[u8], answer: &[u8]) {
    put_record(out, ANSWER, |out| {
        put_block(out, question);
        out.extend_from_slice(answer);
    });
}

/// Appends a key's records. A collection is sent as a diff against `known`, which the receiver has.
pub(super) fn put_key(
    out: &mut Vec<u8>,
    name: &[u8],
    key: &LentKey,
    known: Option<&Entry>,
    locator: &Locator,
) {
    let mut put = |form: u8, text: &[u8]| {
        put_record(out, KEY, |out| {
            put_block(out, name);
            out.push(key.flags());
            put_varint(out, key.version);
            let expiry = key.entry.as_ref().and_then(Entry::expiry);
            put_varint(out, expiry.map_or(0, |at| at.get().saturating_add(1)));
            out.push(form);
            out.extend_from_slice(text);
        });
    };
    let Some(entry) = &key.entry else {
        return put(ABSENT, b"");
    };
    let collection = match entry.value() {
        ValueRef::String(text) => return put(STRING, &text.whole()),
        ValueRef::Collection(collection) => collection,
    };
    let (splices, is_kept) = collection.splices_since(known.and_then(Entry::collection));
    match is_kept {
        true => put(AS_LENT, b""),
        false => put(collection.kind().number(), b""),
    }
    for mut splice in splices {
        while splice.removed + splice.added > 0 {
            let mut count = 0;
            put_record(out, SPLICE, |out| {
                put_block(out, name);
                put_varint(out, splice.index);
                put_varint(out, splice.removed);
                count = (collection.row()).encode_piece(splice.index, splice.added, locator, out);
            });
            (splice.index, splice.removed, splice.added) =
                (splice.index + count, 0, splice.added - count);
        }
    }
}

impl Parcel {
    pub(super) fn bytes(&self) -> u64 {
        self.received.1 + self.growth
    }

    pub(crate) fn units(&self) -> u64 {
        self.keys.len() as u64 * LENT_KEY_UNITS + self.bytes()
    }

    /// Adds a chunk to this message, if it is the next chunk. Returns true once the message is complete. A
    /// malformed message is discarded.
    pub(crate) fn receive(
        &mut self,
        chunk: &ParcelChunk,
        tools: ParcelTools<'_>,
        as_lent: impl Fn(&[u8]) -> Option<Entry>,
    ) -> bool {
        if !chunk.follows(self.received) {
            return false;
        }
        if chunk.offset == 0 {
            *self = Self::default();
        }
        self.received = (chunk.stream, chunk.offset + chunk.bytes.len() as u64);
        if self.unpack(&chunk.bytes, tools, &as_lent).is_err() || chunk.is_last && !self.is_whole()
        {
            *self = Self::default();
            return false;
        }
        chunk.is_last
    }

    /// Returns true if no record or collection is incomplete, so that commands may use all keys.
    pub(super) fn is_whole(&self) -> bool {
        let entries = self.keys.values().flat_map(|key| &key.entry);
        let mut collections = entries.filter_map(Entry::collection);
        self.partial.is_empty() && collections.all(CollectionRef::is_whole)
    }

    pub(super) fn unpack(
        &mut self,
        bytes: &[u8],
        tools: ParcelTools<'_>,
        as_lent: &dyn Fn(&[u8]) -> Option<Entry>,
    ) -> Result<(), Malformed> {
        let mut joined = std::mem::take(&mut self.partial);
        joined.extend_from_slice(bytes);
        let mut rest = &joined[..];
        while let Some((len, behind)) = rest.split_first_chunk()
            && let Some((record, behind)) =
                behind.split_at_checked(u32::from_le_bytes(*len) as usize)
        {
            self.read_record(&mut Reader::new(record), tools, as_lent)?;
            rest = behind;
        }
        self.partial = if rest.len() == joined.len() {
            joined
        } else {
            rest.to_vec()
        };
        Ok(())
    }

    fn read_record(
        &mut self,
        reader: &mut Reader<'_>,
        tools: ParcelTools<'_>,
        as_lent: &dyn Fn(&[u8]) -> Option<Entry>,
    ) -> Result<(), Malformed> {
        match reader.u8("kind of record")? {
            HEAD => {
                self.clock = UnixMillis(reader.varint("clock")?);
                self.room = reader.varint("room")?;
                self.growth = reader.varint("growth")?.min(LOAN_BYTES_MAX);
                self.flushed = reader.varint("flushed databases")? as u16;
            }
            CONFIRMED => self.confirmation = Some(reader.rest().to_vec()),
            FOUNDING => self.foundings.push(Founding::read(reader)?),
            SLOTS => {
                let mut runs = Vec::new();
                while !reader.is_empty() {
                    let (first, last) = (reader.u16("first slot")?, reader.u16("last slot")?);
                    if last < first || last >= SLOT_COUNT {
                        return Err(reader.malformed("run of slots"));
                    }
                    runs.push((first, last));
                }
                self.slots = Some(Box::new(SlotSet::of_runs(runs)));
            }
            ANSWER => {
                let question = reader.block("question")?.to_vec();
                self.answers.insert(question, reader.rest().to_vec());
            }
            KEY => {
                let name = reader.block("key")?;
                self.keys
                    .insert(name.into(), read_key(name, reader, as_lent)?);
                tools.meter.on_lookups(1);
            }
            SPLICE => {
                let key = self.keys.get_mut::<[u8]>(reader.block("key")?);
                let entry = key.and_then(|key| key.entry.as_mut());
                let (index, removed) = (reader.varint("place")?, reader.varint("removed")?);
                let fits = |entry: &&mut Entry| {
                    (entry.collection())
                        .is_some_and(|held| held.fits(tools.locator, index, removed, reader.rest()))
                };
                let entry = entry.filter(fits).ok_or(reader.malformed("splice"))?;
                let (_, units) = entry.splice(tools.locator, index, removed, reader.rest());
                tools.meter.add(units);
            }
            _ => return Err(reader.malformed("kind of record")),
        }
        Ok(())
    }

    /// Drops the unchanged keys, and all else that the shard which owns the keys does not need back.
    pub(super) fn keep_only_changes(&mut self, garbage: &mut Garbage) {
        let unchanged = self.keys.extract_if(.., |_, key| !key.is_changed);
        garbage.add_entries(unchanged.flat_map(|(_, key)| key.into_entries()));
        (self.answers, self.partial) = Default::default();
    }

    /// Encodes this message, which may be incomplete. `known` returns a key's old value if the receiver has
    /// it. For such a key only a diff is encoded.
    pub(crate) fn pack(
        &self,
        clock: UnixMillis,
        locator: &Locator,
        known: fn(&LentKey) -> Option<&Entry>,
    ) -> Vec<u8> {
        let Self {
            clock: _,
            room,
            growth,
            flushed,
            foundings,
            confirmation,
            slots,
            answers,
            keys,
            received: _,
            partial,
        } = self;
        let mut out = Vec::new();
        put_head(&mut out, clock, *room, *growth, *flushed);
        if let Some(confirmation) = confirmation {
            put_record(&mut out, CONFIRMED, |out| out.extend(confirmation));
        }
        for founding in foundings {
            put_record(&mut out, FOUNDING, |out| founding.put(out));
        }
        slots.iter().for_each(|slots| put_slots(&mut out, slots));
        answers
            .iter()
            .for_each(|(question, answer)| put_answer(&mut out, question, answer));
        keys.iter()
            .for_each(|(name, key)| put_key(&mut out, name, key, known(key), locator));
        out.extend_from_slice(partial);
        out
    }

    /// Hashes the message. `slots` and `answers` never change, so the received length stands in for them.
    pub(super) fn hash(&self) -> u64 {
        let (stream, bytes) = self.received;
        let head = hash::numbers([
            self.clock.get(),
            self.room,
            self.growth,
            self.flushed.into(),
            match self.confirmation.as_deref() {
                None => 0,
                Some([]) => 1,
                Some(counts) => hash::bytes(counts),
            },
            self.foundings.len() as u64,
            stream.get(),
            bytes,
        ]);
        self.keys.iter().fold(head, |sum, (name, key)| {
            let held = key.entry.as_ref().map_or(0, |entry| entry.weight().hash);
            hash::numbers([
                sum,
                hash::bytes(name),
                held,
                key.version,
                key.flags().into(),
            ])
        })
    }
}

fn read_key(
    name: &[u8],
    reader: &mut Reader<'_>,
    as_lent: &dyn Fn(&[u8]) -> Option<Entry>,
) -> Result<LentKey, Malformed> {
    let (flags, version) = (reader.u8("flags")?, reader.varint("version")?);
    if version > VERSION_MAX {
        return Err(reader.malformed("version"));
    }
    let expiry = reader.varint("deadline")?.checked_sub(1).map(UnixMillis);
    let entry = match reader.u8("form")? {
        ABSENT => None,
        STRING => {
            let text = Fresh::Text(reader.rest());
            Some(Entry::new(name, text, expiry, version))
        }
        AS_LENT => {
            let mut entry = as_lent(name).ok_or(reader.malformed("a key that was not lent"))?;
            entry.set_expiry(expiry);
            entry.set_version(version);
            Some(entry)
        }
        number => {
            let kind = Kind::of_number(number).ok_or(reader.malformed("form"))?;
            let empty = Collection::new(kind);
            Some(Entry::of_collection(name, empty, expiry, version))
        }
    };
    Ok(LentKey {
        entry,
        version,
        is_hollow: flags & 1 != 0,
        is_changed: flags & 2 != 0,
        as_lent: None,
    })
}
