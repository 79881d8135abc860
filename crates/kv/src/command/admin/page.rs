//! Pages of a pinned view: its keys with everything that a backup needs, in replies of bounded size.
//!
//! A page is a sequence of records. A key is a [`Head`] followed by parts, which may continue in the next
//! page. The reply gives the start of that page, which is valid on every replica of the view.
//!
//! | record | bytes: numbers are varints, texts are blocks, an optional number is 0 or its value + 1 |
//! |---|---|
//! | head | the type's code, 0 for a deleted key, or one of the two codes below; name; expiry time |
//! | part | 16 and up; its numbers, then its texts |
//! | piece | 24; a chunk of a long string, whose part record has only the last chunk |
//!
//! No page is stored, and only `ctl` reads them.

use std::ops::RangeInclusive;

use kvorum_base::cursor::{put_block, put_varint};
use kvorum_base::name::key_of;
use kvorum_base::{Malformed, Reader, Slot, UnixMillis};
use kvorum_keyspace::collection::Pair;
use kvorum_keyspace::{Position, StoredKey, Text, ValueRef};
use kvorum_rdb::{Counters, Id, Kind, Part};
use kvorum_resp::{Args, Replies};

use crate::command::admin::cursor::{Cursor, pair, put_numbers};
use crate::command::admin::view::{SYNTAX, shown_with};
use crate::glob;
use crate::limits::{PAGE_BYTES, PAGE_KEYS};
use crate::state::Keyspace;
use crate::types::ValueType;
use crate::types::rdb::{self, PartPosition};

const GONE: u8 = 0;
/// The type code of a hash with field TTLs.
const TIMED_HASH: u8 = 7;
/// The type code of a stream that needs the format of Redis 8.8.
const EXTENDED_STREAM: u8 = 15;
const TEXT: u8 = 16;
const FIELD: u8 = 17;
const SCORED: u8 = 18;
const ENTRY: u8 = 19;
const COUNTERS: u8 = 20;
const GROUP: u8 = 21;
const CONSUMER: u8 = 22;
const PENDING: u8 = 23;
const FRAGMENT: u8 = 24;
const CHUNK: u8 = 25;
const RELEASED: u8 = 26;
const RETENTION: u8 = 27;
const REQUEST: u8 = 28;
const REQUEST_COUNTERS: u8 = 29;

/// Visiting a slot counts as much work as visiting this many keys, even if the slot has fewer.
const SLOT_KEYS: u64 = 16;

/// The header of one key in a page of a snapshot's keys. The records with its value follow.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Head {
    /// The key's full name: database and key.
    pub name: Vec<u8>,
    /// The kind of the value; `None` if the page is a diff of two snapshots and the key was deleted.
    pub kind: Option<Kind>,
    /// True if the value needs a newer RDB format: a hash with field TTLs, or a stream of Redis 8.8.
    pub is_extended: bool,
    /// The key's expiry time, in Unix milliseconds.
    pub end: Option<i64>,
}

struct Filling<'a> {
    bytes: Vec<u8>,
    pattern: &'a [u8],
    clock: UnixMillis,
    is_difference: bool,
    /// The number of keys visited and not skipped.
    met: u64,
}

impl Filling<'_> {
    fn add(
        &mut self,
        key: Pair<StoredKey<'_>>,
        begun: Option<PartPosition>,
    ) -> Result<(), Option<PartPosition>> {
        if self.bytes.len() >= PAGE_BYTES || self.met >= PAGE_KEYS {
            return Err(None);
        }
        self.met += 1;
        let is_gone = matches!(key, Pair::Removed(_));
        self.put(key.latest(), is_gone, begun).map_err(Some)
    }

    /// Writes a key to the page. If the page fills up, `Err` is the position of the first part left out.
    fn put(
        &mut self,
        key: StoredKey<'_>,
        is_gone: bool,
        begun: Option<PartPosition>,
    ) -> Result<(), PartPosition> {
        let is_gone = is_gone || key.is_expired_at(self.clock);
        let is_named = self.pattern == b"*" || glob::matches(self.pattern, key_of(key.name()));
        if !is_named || is_gone && !self.is_difference {
            return Ok(());
        }
        if begun.is_none() {
            self.bytes.push(match key.value() {
                _ if is_gone => GONE,
                value if rdb::is_timed(value, self.clock) => TIMED_HASH,
                value if rdb::is_extended(value, self.clock) => EXTENDED_STREAM,
                value => ValueType::of(value).page_code,
            });
            put_block(&mut self.bytes, key.name());
            put_varint(&mut self.bytes, key.expiry().map_or(0, |end| end.get() + 1));
        }
        if is_gone {
            return Ok(());
        }
        let (mut position, out) = (begun.unwrap_or_default(), &mut self.bytes);
        if let ValueRef::String(text @ Text::Chunked(_)) = key.value() {
            return put_fragments(out, text, position);
        }
        let told = rdb::save(key.value(), self.clock, &mut position, &mut |part| {
            (out.len() < PAGE_BYTES).then(|| put_part(out, part))
        });
        told.ok_or(position)
    }
}

pub(super) fn dump(
    keyspace: &Keyspace,
    args: Args<'_>,
    slots: &RangeInclusive<u16>,
    replies: &mut Replies<'_>,
) -> Result<(), &'static str> {
    let show = |name| shown_with(keyspace, name, slots);
    let (view, keys) = show(args.get(2))?;
    let earlier = args.iter().nth(7).map(show).transpose()?;
    let (Ok(mut cursor), ..=8) = (Cursor::decode(args.get(5)), args.len()) else {
        return Err(SYNTAX);
    };
    let mut page = Filling {
        bytes: Vec::new(),
        pattern: args.get(6),
        clock: view.taken,
        is_difference: earlier.is_some(),
        met: 0,
    };
    let (begin, mut examined) = (cursor.start(*slots.start()), 0);
    for slot in (begin.slot().get()..=*slots.end()).map(Slot) {
        let begin = begin.max(Position::first_of(slot));
        if examined >= PAGE_KEYS {
            cursor.stop_before(begin);
        } else {
            examined += SLOT_KEYS
                + keys.changes(earlier.map(|(_, keys)| keys), begin, slot, |key| {
                    cursor.visit(key.latest().position(), |begun| page.add(key, begun))
                });
        }
        if cursor.next_page().is_some() {
            break;
        }
    }
    replies.array(2);
    replies.bulk_or_null(cursor.next_page().as_deref());
    replies.bulk(&page.bytes);
    Ok(())
}

/// Calls `each` with every part of a key's value, for a keyspace in the caller's own process. Returns `None`
/// if the key is absent or `each` stops.
pub fn each_part(
    keyspace: &Keyspace,
    name: &[u8],
    each: &mut dyn FnMut(Part<'_>) -> Option<()>,
) -> Option<()> {
    let value = keyspace.get(name)?.value;
    rdb::save(value, keyspace.clock(), &mut PartPosition::default(), each)
}

/// Writes a string in chunks, from the byte offset in `position`. `Err` is where the next page resumes.
fn put_fragments(
    out: &mut Vec<u8>,
    text: Text<'_>,
    mut position: PartPosition,
) -> Result<(), PartPosition> {
    for fragment in text.chunks(position.step as usize..text.len()) {
        if out.len() >= PAGE_BYTES {
            return Err(position);
        }
        position.step += fragment.len() as u64;
        out.push(if position.step == text.len() as u64 {
            TEXT
        } else {
            FRAGMENT
        });
        put_block(out, fragment);
    }
    Ok(())
}

fn put_part(out: &mut Vec<u8>, part: Part<'_>) {
    let mut put = |code: u8, numbers: &[u64], texts: &[&[u8]]| {
        out.push(code);
        put_numbers(out, numbers);
        texts.iter().for_each(|text| put_block(out, text));
    };
    match part {
        Part::Text(text) => put(TEXT, &[], &[text]),
        Part::Field(field, value, end) => {
            put(
                FIELD,
                &[end.map_or(0, |end| end as u64 + 1)],
                &[field, value],
            );
        }
        Part::Scored(member, score) => put(SCORED, &[score.to_bits()], &[member]),
        Part::Chunk(cursor, chunk) => put(CHUNK, &[cursor], &[chunk]),
        Part::Entry(id, args) => put(ENTRY, &[id.0, id.1, args.len() as u64], args),
        Part::Counters(Counters {
            last,
            deleted,
            added,
        }) => {
            put(
                COUNTERS,
                &[last.0, last.1, deleted.0, deleted.1, added],
                &[],
            );
        }
        Part::Group(name, last, read) => {
            put(
                GROUP,
                &[last.0, last.1, read.map_or(0, |read| read.wrapping_add(1))],
                &[name],
            );
        }
        Part::Consumer(name, seen_ms) => put(CONSUMER, &[seen_ms as u64], &[name]),
        Part::Pending {
            id,
            consumer: Some(consumer),
            delivered_ms,
            times,
        } => {
            put(
                PENDING,
                &[id.0, id.1, delivered_ms as u64, times],
                &[consumer],
            );
        }
        Part::Pending { id, times, .. } => put(RELEASED, &[id.0, id.1, times], &[]),
        Part::Retention(seconds, requests) => put(RETENTION, &[seconds, requests], &[]),
        Part::Request(producer, name, id) => put(REQUEST, &[id.0, id.1], &[producer, name]),
        Part::RequestCounters(added, duplicates) => {
            put(REQUEST_COUNTERS, &[added, duplicates], &[]);
        }
        Part::Foreign(_) | Part::TooLarge => {
            unreachable!("no value has {part:?}")
        }
    }
}

fn id(reader: &mut Reader<'_>) -> Result<Id, Malformed> {
    pair(reader).map(|(ms, sequence)| Id(ms, sequence))
}

fn optional(reader: &mut Reader<'_>) -> Result<Option<u64>, Malformed> {
    Ok(reader.varint("number")?.checked_sub(1))
}

/// Returns true if the next record of a page continues a key's value, instead of starting a new key.
#[must_use]
pub fn is_at_part(page: &[u8]) -> bool {
    page.first().is_some_and(|code| *code >= TEXT)
}

/// Reads a chunk of a long string, if the next record is one.
pub fn read_fragment<'a>(reader: &mut Reader<'a>) -> Option<&'a [u8]> {
    let mut behind = reader.clone();
    let fragment = (behind.u8("piece") == Ok(FRAGMENT)).then(|| behind.block("piece").ok())??;
    *reader = behind;
    Some(fragment)
}

pub fn read_head(reader: &mut Reader<'_>) -> Result<Head, Malformed> {
    let (kind, is_extended) = match reader.u8("head")? {
        GONE => (None, false),
        TIMED_HASH => (Some(Kind::Hash), true),
        EXTENDED_STREAM => (Some(Kind::Stream), true),
        code => match ValueType::find(|one| one.page_code == code) {
            Some(found) => (Some(found.rdb), false),
            None => return Err(reader.malformed("head")),
        },
    };
    Ok(Head {
        name: reader.block("name")?.to_vec(),
        kind,
        is_extended,
        end: optional(reader)?.map(|end| end as i64),
    })
}

/// Reads one part of a value, such as a field or a stream entry, and maps it with `take`.
pub fn read_part<T>(
    reader: &mut Reader<'_>,
    take: impl FnOnce(Part<'_>) -> T,
) -> Result<T, Malformed> {
    let mut args = Vec::new();
    Ok(take(match reader.u8("part")? {
        TEXT => Part::Text(reader.block("text")?),
        FIELD => {
            let end = optional(reader)?.map(|end| end as i64);
            Part::Field(reader.block("field")?, reader.block("value")?, end)
        }
        SCORED => {
            let score = f64::from_bits(reader.varint("score")?);
            Part::Scored(reader.block("member")?, score)
        }
        CHUNK => Part::Chunk(reader.varint("cursor")?, reader.block("chunk")?),
        ENTRY => {
            let id = id(reader)?;
            for _ in 0..reader.varint("words")? {
                args.push(reader.block("word")?);
            }
            Part::Entry(id, &args)
        }
        COUNTERS => Part::Counters(Counters {
            last: id(reader)?,
            deleted: id(reader)?,
            added: reader.varint("added")?,
        }),
        GROUP => {
            let (last, read) = (id(reader)?, optional(reader)?);
            Part::Group(reader.block("group")?, last, read)
        }
        CONSUMER => {
            let seen_ms = reader.varint("seen")? as i64;
            Part::Consumer(reader.block("consumer")?, seen_ms)
        }
        PENDING => Part::Pending {
            id: id(reader)?,
            delivered_ms: reader.varint("delivered")? as i64,
            times: reader.varint("times")?,
            consumer: Some(reader.block("consumer")?),
        },
        RELEASED => Part::Pending {
            id: id(reader)?,
            delivered_ms: 0,
            times: reader.varint("times")?,
            consumer: None,
        },
        RETENTION => Part::Retention(reader.varint("seconds")?, reader.varint("requests")?),
        REQUEST => {
            let id = id(reader)?;
            Part::Request(reader.block("producer")?, reader.block("request")?, id)
        }
        REQUEST_COUNTERS => {
            Part::RequestCounters(reader.varint("added")?, reader.varint("duplicates")?)
        }
        _ => return Err(reader.malformed("part")),
    }))
}
