//! A group's whole state as a stream of chunks: for a snapshot file, a snapshot sent to a follower, or any
//! other consistent copy.
//!
//! The state is a header and a sequence of items, in the order in which a view of the keyspace yields them.
//! The chunks of [`chunks`](super::chunks) carry them. Each item is a kind and its fields.
//!
//! | kind | item | fields |
//! |---|---|---|
//! | 1 | header | group 8, index 8, term 8, membership, order 8, refused 1, moves as in `moves`, block: the
//! | | | shard manager as in the `cluster` crate, empty in all groups but its own; then, only if |
//! | | | any is there: block: the parts of an unfinished long entry; a block for each script's text |
//! | 2 | meta | clock 8, level 4, next session, count (varints), per end: end 8, count varint; count |
//! | | | (varint) of runs of served slots, per run: first 2, last 2; pinned views and fences as in `jobs`; |
//! | | | loans to the end, as in the `keyspace` crate |
//! | 3 | slot | slot 2, version, last removal, sessions, keys (varints), hash 8 |
//! | 4 | session | id, end, last sequence, count (varints), per reply: sequence varint, hash 8, block |
//! | 5 | string | version varint, key block, value block |
//! | 6 | string with a TTL | the same with the expiry time (varint) after the version |
//! | 7 | end | items before it varint, hash 8: the sum of the slots' hashes |
//! | 10 | collection | version varint, type 1 (list 1, set 2, sorted set 3, hash 4, stream 5), key block |
//! | 11 | collection with a TTL | the same with the expiry time (varint) after the version |
//! | 12 | elements | block: some of the last collection's, as below |
//! | 17 | catalog | block, as in the `keyspace` crate; behind the meta item, if there is one |
//! | 18 | ranges | block, as in the `keyspace` crate; behind those two, if a database is ordered |
//! | 19 | string part | offset varint, block: of the last string, whose own item is empty if it has parts |
//!
//! Kinds 8, 9 and 13 to 16 belong to changes ([`delta`](super::delta)) and to a [`patch`](super::patch). An
//! element is a field's expiry time, if it has one, the lengths of its key and its value (varints), its key,
//! and its value; the keyspace defines their meaning. An elements item is short, or holds one long element,
//! so no item is as large as a collection can be.
//!
//! Corruption is detected in three ways. A chunk's checksum catches a flipped bit. Its number and the
//! previous chunk's checksum catch a chunk that is missing, repeated or from another snapshot. The flag of
//! the last chunk and the count in the end item catch truncation. Finally, the keyspace recomputes the slots'
//! hashes while it loads, which proves that the state is the right one.
//!
//! The format assumes nothing of the disk: a file is read back in full before the log refers to it.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::cursor::{put_block, put_varint};
use kvorum_base::texts::KeptTexts;
use kvorum_base::{GroupId, Index, Malformed, Reader, SessionId, Slot, Term, UnixMillis};
use kvorum_kv::value::Text;
use kvorum_kv::{
    CollectionRef, Item, KeyItem, Keyspace, Kind, LEVEL_FIRST, Loader, MetaItem, Recorded,
    SessionRow, SlotItem, ValueRef, View,
};
use kvorum_raft::Membership;

use super::entry::{put_taken, read_taken};
use super::framing::{ChunkCutter, ChunkError, ItemReader};
use super::jobs::{put_fences, put_pinned, read_fences, read_pinned};
use super::membership::{put_membership, read_membership};
use super::moves::{put_moves, read_moves};
use super::patch::Patching;
use super::{put_numbers, put_slots, put_version, read_slots, read_version};
use crate::moves::Moves;
use crate::orders::Taken;
use crate::rope::Rope;

/// The state in a snapshot other than the keyspace.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SnapshotHeader {
    pub group: GroupId,
    pub index: Index,
    pub term: Term,
    /// The membership as of `index`. The log may already hold a newer one.
    pub membership: Arc<Membership>,
    /// The last membership change from the shard manager that the group has accepted or refused.
    pub taken: Taken,
    /// The replicated state of slot moves.
    pub moves: Arc<Moves>,
    /// The shard manager's state; `None` in all groups but the manager's.
    pub manager: Option<Arc<kvorum_manager::State>>,
    /// The parts so far of a batch of commands that spans several entries, until its last part arrives.
    pub parts: Rope,
    /// The script texts that later entries refer to by number; see [`short`](super::short).
    pub texts: KeptTexts,
}

/// Encodes a snapshot item by item, from a copy-on-write view of the keyspace that it releases as it goes.
#[derive(Debug)]
pub(super) struct ItemWriter {
    /// The snapshot's header, until it has been encoded.
    header: Option<SnapshotHeader>,
    view: View,
    pub(super) item: Vec<u8>,
    pub(super) subject: Subject,
    slot: Slot,
    items: u64,
    hash: u64,
    pub(super) is_ended: bool,
}

/// What a snapshot item describes. An incremental snapshot uses this to find the item in its base.
#[derive(Clone, Copy, Debug)]
pub(super) enum Subject {
    Key {
        slot: Slot,
        version: u64,
    },
    /// Some elements of a collection whose key an earlier snapshot item has introduced.
    Elements,
    Other,
}

impl ItemWriter {
    pub(super) fn new(header: SnapshotHeader, view: View) -> Self {
        Self {
            header: Some(header),
            view,
            item: Vec::new(),
            subject: Subject::Other,
            slot: Slot(0),
            items: 0,
            hash: 0,
            is_ended: false,
        }
    }

    pub(super) fn advance(&mut self) {
        self.item.clear();
        self.subject = Subject::Other;
        if let Some(header) = self.header.take() {
            put_header(&mut self.item, &header);
        } else if let Some(item) = self.view.next_item() {
            match item {
                Item::Slot(slot) => {
                    (self.slot, self.hash) = (slot.slot, self.hash.wrapping_add(slot.hash));
                }
                Item::Key(key) => {
                    self.subject = Subject::Key {
                        slot: self.slot,
                        version: key.version,
                    }
                }
                Item::Elements(_) | Item::Chunk(..) => self.subject = Subject::Elements,
                Item::Meta(_) | Item::Catalog(_) | Item::Ranges(_) | Item::Session(_) => {}
            }
            put_item(&mut self.item, item);
        } else {
            self.is_ended = true;
            self.item.push(7);
            put_varint(&mut self.item, self.items);
            self.item.extend_from_slice(&self.hash.to_le_bytes());
        }
        self.items += 1;
    }
}

/// Serializes a copy-on-write view of the keyspace into snapshot chunks. It can run on any thread.
#[derive(Debug)]
pub struct ChunkWriter {
    items: ItemWriter,
    chunks: ChunkCutter,
}

impl ChunkWriter {
    /// Creates a writer that cuts the snapshot into chunks of `chunk_bytes`. The last may be shorter.
    ///
    /// # Panics
    /// If a chunk of that size has no room beyond its header.
    #[must_use]
    pub fn new(header: SnapshotHeader, view: View, chunk_bytes: usize) -> Self {
        Self {
            chunks: ChunkCutter::new(view.meta().level, chunk_bytes),
            items: ItemWriter::new(header, view),
        }
    }

    #[must_use]
    pub fn is_done(&self) -> bool {
        self.chunks.is_done()
    }

    /// Returns the next chunk, or `None` after the last.
    pub fn next_chunk(&mut self) -> Option<Vec<u8>> {
        while !self.items.is_ended && !self.chunks.is_full() {
            self.items.advance();
            self.chunks.push(&self.items.item);
        }
        self.chunks.take(self.items.is_ended)
    }
}

fn put_header(out: &mut Vec<u8>, header: &SnapshotHeader) {
    let SnapshotHeader {
        group,
        index,
        term,
        membership,
        taken,
        moves,
        manager,
        parts,
        texts,
    } = header;
    out.push(1);
    for number in [group.0, index.0, term.0] {
        out.extend_from_slice(&number.to_le_bytes());
    }
    put_membership(out, membership);
    put_taken(out, *taken);
    put_moves(out, moves);
    let manager = manager.as_ref().map(|manager| manager.encode());
    put_block(out, &manager.unwrap_or_default());
    if !parts.is_empty() || !texts.is_empty() {
        parts.put_block(out);
    }
    texts.iter().for_each(|text| put_block(out, text));
}

/// Appends an item. Every field is destructured by name, so that a new one cannot be forgotten here.
pub(super) fn put_item(out: &mut Vec<u8>, item: Item<'_>) {
    match item {
        Item::Meta(MetaItem {
            clock,
            level,
            next_session,
            open_sessions,
            served,
            pinned,
            fences,
            loans,
        }) => {
            out.push(2);
            out.extend_from_slice(&clock.get().to_le_bytes());
            out.extend_from_slice(&level.to_le_bytes());
            put_varint(out, next_session.get());
            put_varint(out, open_sessions.len() as u64);
            for (end, count) in open_sessions {
                out.extend_from_slice(&end.get().to_le_bytes());
                put_varint(out, *count);
            }
            put_slots(out, served);
            put_pinned(out, pinned);
            put_fences(out, fences);
            out.extend_from_slice(loans);
        }
        Item::Slot(SlotItem {
            slot,
            version,
            last_removal,
            sessions,
            keys,
            hash,
        }) => {
            out.push(3);
            out.extend_from_slice(&slot.get().to_le_bytes());
            put_numbers(out, &[version, last_removal, sessions, keys]);
            out.extend_from_slice(&hash.to_le_bytes());
        }
        Item::Session(item) => put_session(out, item),
        Item::Key(item) => put_key(out, item),
        Item::Catalog(catalog) => {
            out.push(17);
            put_block(out, catalog);
        }
        Item::Ranges(ranges) => {
            out.push(18);
            put_block(out, ranges);
        }
        Item::Chunk(offset, bytes) => {
            out.push(19);
            put_varint(out, offset);
            put_block(out, bytes);
        }
        Item::Elements(elements) => {
            out.push(12);
            put_block(out, elements);
        }
    }
}

fn put_key(out: &mut Vec<u8>, item: KeyItem<'_>) {
    let KeyItem {
        key,
        value,
        expiry,
        version,
    } = item;
    let kind = match value {
        ValueRef::String(_) => 5,
        ValueRef::Collection(_) => 10,
    };
    put_version(out, kind, version, expiry);
    match value {
        ValueRef::String(text) => {
            put_block(out, key);
            put_block(out, text.flat().unwrap_or_default());
        }
        ValueRef::Collection(collection) => {
            out.push(collection.kind().number());
            put_block(out, key);
        }
    }
}

fn put_session(out: &mut Vec<u8>, row: &SessionRow) {
    let SessionRow {
        session,
        end,
        last_sequence,
        replies,
    } = row;
    out.push(4);
    put_numbers(out, &[session.get(), end.get(), *last_sequence]);
    put_varint(out, replies.len() as u64);
    for Recorded {
        sequence,
        command_hash,
        reply,
    } in replies
    {
        put_varint(out, *sequence);
        out.extend_from_slice(&command_hash.to_le_bytes());
        put_block(out, reply);
    }
}

#[derive(Debug)]
pub struct Loaded {
    pub header: SnapshotHeader,
    pub keyspace: Keyspace,
    /// The total size of the chunks read.
    pub bytes: u64,
    /// For a patch (an incremental snapshot), the file number of its base snapshot.
    pub base: Option<u64>,
}

/// Rebuilds a shard's state from the chunks of a snapshot.
#[derive(Debug)]
pub struct ChunkReader {
    items: ItemReader,
    patching: Patching,
    state: Building,
    bytes: u64,
}

/// A shard's state under construction, from the snapshot items read so far.
#[derive(Debug)]
struct Building {
    group: GroupId,
    header: Option<SnapshotHeader>,
    loader: Loader,
    items: u64,
    hash: u64,
    ended: bool,
}

impl ChunkReader {
    /// Creates a reader for a snapshot of `group`. `secret` is the cluster's seed for hashing keys.
    #[must_use]
    pub fn new(group: GroupId, secret: [u8; 16]) -> Self {
        let state = Building {
            group,
            header: None,
            loader: Loader::new(secret),
            items: 0,
            hash: 0,
            ended: false,
        };
        Self {
            items: ItemReader::default(),
            patching: Patching::default(),
            state,
            bytes: 0,
        }
    }

    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        self.state.loader.memory_bytes()
    }

    /// Loads the snapshot's next bytes, which need not end at a chunk boundary.
    ///
    /// # Errors
    /// If the bytes are damaged or out of order. Nothing can be fed after that.
    pub fn feed(&mut self, bytes: &[u8]) -> Result<(), ChunkError> {
        self.bytes += bytes.len() as u64;
        self.items.feed(bytes)?;
        self.load_items()
    }

    /// Returns the base snapshot's file number, if an incremental snapshot needs more of its bytes.
    #[must_use]
    pub fn wanted_base(&self) -> Option<u64> {
        self.patching.wanted_base()
    }

    /// Loads the next bytes of the base snapshot that [`Self::wanted_base`] names.
    ///
    /// # Errors
    /// As [`Self::feed`]; also if `bytes` is empty.
    pub fn feed_base(&mut self, bytes: &[u8]) -> Result<(), ChunkError> {
        self.bytes += bytes.len() as u64;
        self.patching.feed_base(bytes)?;
        self.load_items()
    }

    fn load_items(&mut self) -> Result<(), ChunkError> {
        loop {
            while let Some(kept) = self.patching.next_kept()? {
                self.state.load(kept)?;
            }
            if self.wanted_base().is_some() {
                return Ok(());
            }
            let Some(item) = self.items.next_item()? else {
                return Ok(());
            };
            if !self.patching.take(item)? {
                self.state.load(item)?;
            }
        }
    }

    /// Returns the loaded state, after all chunks have been fed.
    ///
    /// # Errors
    /// If chunks are missing, or their contents are inconsistent.
    pub fn finish(self) -> Result<Loaded, ChunkError> {
        let is_whole = self.items.has_all_chunks() && self.wanted_base().is_none();
        let Some(header) = self.state.header.filter(|_| is_whole) else {
            return Err(ChunkError::Truncated);
        };
        if !self.state.ended || self.items.bytes_left() > 0 {
            return Err(ChunkError::Malformed(Malformed {
                what: "end of the items",
                at: self.items.bytes_left(),
            }));
        }
        let keyspace = self.state.loader.finish().map_err(ChunkError::Keyspace)?;
        Ok(Loaded {
            header,
            keyspace,
            bytes: self.bytes,
            base: self.patching.base(),
        })
    }
}

impl Building {
    fn load(&mut self, item: &[u8]) -> Result<(), ChunkError> {
        let mut reader = Reader::new(item);
        let kind = reader.u8("item kind")?;
        let is_header = kind == 1;
        if self.ended || is_header != self.header.is_none() {
            return Err(reader.malformed("order of items").into());
        }
        match kind {
            1 => {
                let header = read_header(&mut reader)?;
                if header.group != self.group {
                    return Err(reader.malformed("the snapshot's group").into());
                }
                self.header = Some(header);
            }
            2 => self.read_meta(&mut reader)?,
            3 => {
                let slot = read_slot(&mut reader)?;
                self.hash = self.hash.wrapping_add(slot.hash);
                self.take(Item::Slot(slot))?;
            }
            4 => self.take(Item::Session(&read_session(&mut reader)?))?,
            5 | 6 => self.take(Item::Key(read_string(&mut reader, kind == 6)?))?,
            10 | 11 => self.take(Item::Key(read_collection(&mut reader, kind == 11)?))?,
            17 => self.take(Item::Catalog(reader.block("catalog")?))?,
            18 => self.take(Item::Ranges(reader.block("ranges")?))?,
            19 => self.take(Item::Chunk(
                reader.varint("offset")?,
                reader.block("chunk")?,
            ))?,
            12 => self.take(Item::Elements(reader.block("elements")?))?,
            7 => {
                let items = reader.varint("item count")?;
                let hash = reader.u64("state hash")?;
                if (items, hash) != (self.items, self.hash) {
                    return Err(reader.malformed("end item").into());
                }
                self.ended = true;
            }
            _ => return Err(reader.malformed("item kind").into()),
        }
        reader.end("item")?;
        self.items += 1;
        Ok(())
    }

    fn take(&mut self, item: Item<'_>) -> Result<(), ChunkError> {
        self.loader.load(item).map_err(ChunkError::Keyspace)
    }

    fn read_meta(&mut self, reader: &mut Reader<'_>) -> Result<(), ChunkError> {
        let (clock, level) = (UnixMillis(reader.u64("clock")?), reader.u32("level")?);
        let next_session = SessionId(reader.varint("next session")?);
        let mut open_sessions = Vec::new();
        for _ in 0..reader.varint("open sessions")? {
            let end = UnixMillis(reader.u64("end of sessions")?);
            open_sessions.push((end, reader.varint("open sessions")?));
        }
        let meta = MetaItem {
            clock,
            level,
            next_session,
            open_sessions,
            served: Arc::new(read_slots(reader)?),
            pinned: read_pinned(reader)?,
            fences: Arc::new(read_fences(reader)?),
            loans: reader.take(reader.remaining(), "loans")?.to_vec(),
        };
        self.take(Item::Meta(&meta))
    }
}

fn read_header(reader: &mut Reader<'_>) -> Result<SnapshotHeader, Malformed> {
    Ok(SnapshotHeader {
        group: GroupId(reader.u64("group")?),
        index: super::read_index(reader)?,
        term: super::read_term(reader)?,
        membership: Arc::new(read_membership(reader)?),
        taken: read_taken(reader)?,
        moves: Arc::new(read_moves(reader)?),
        manager: match reader.block("shard manager")? {
            [] => None,
            bytes => Some(Arc::new(kvorum_manager::State::decode(bytes)?)),
        },
        parts: match reader.is_empty() {
            true => Rope::default(),
            false => Rope::of(reader.block("parts of an entry")?),
        },
        texts: read_texts(reader)?,
    })
}

fn read_texts(reader: &mut Reader<'_>) -> Result<KeptTexts, Malformed> {
    let mut texts = KeptTexts::default();
    while !reader.is_empty() {
        if !texts.push(reader.block("text of a script")?) {
            return Err(reader.malformed("text of a script"));
        }
    }
    Ok(texts)
}

pub(super) fn read_slot(reader: &mut Reader<'_>) -> Result<SlotItem, Malformed> {
    Ok(SlotItem {
        slot: Slot(reader.u16("slot")?),
        version: reader.varint("slot version")?,
        last_removal: reader.varint("last removal")?,
        sessions: reader.varint("session count")?,
        keys: reader.varint("key count")?,
        hash: reader.u64("slot hash")?,
    })
}

pub(super) fn read_session(reader: &mut Reader<'_>) -> Result<SessionRow, Malformed> {
    let mut row = SessionRow {
        session: SessionId(reader.varint("session")?),
        end: UnixMillis(reader.varint("session end")?),
        last_sequence: reader.varint("last sequence")?,
        replies: Vec::new(),
    };
    for _ in 0..reader.varint("reply count")? {
        row.replies.push(Recorded {
            sequence: reader.varint("sequence")?,
            command_hash: reader.u64("command hash")?,
            reply: Bytes::copy_from_slice(reader.block("reply")?),
        });
    }
    Ok(row)
}

/// Reads a string item. `timed` says whether it has an expiry time.
pub(super) fn read_string<'a>(
    reader: &mut Reader<'a>,
    timed: bool,
) -> Result<KeyItem<'a>, Malformed> {
    let (version, expiry) = read_version(reader, timed)?;
    Ok(KeyItem {
        key: reader.block("key")?,
        value: ValueRef::String(Text::Inline(reader.block("value")?)),
        expiry,
        version,
    })
}

/// Reads a collection item, without its elements. `timed` says whether it has an expiry time.
pub(super) fn read_collection<'a>(
    reader: &mut Reader<'a>,
    timed: bool,
) -> Result<KeyItem<'a>, Malformed> {
    let (version, expiry) = read_version(reader, timed)?;
    let kind = Kind::of_number(reader.u8("type")?);
    let kind = kind.ok_or_else(|| reader.malformed("type"))?;
    Ok(KeyItem {
        key: reader.block("key")?,
        value: ValueRef::Collection(CollectionRef::empty(kind)),
        expiry,
        version,
    })
}

/// Fuzz target: any bytes decode or are refused, and a decoded snapshot survives a round trip.
pub fn fuzz(bytes: &[u8]) {
    const SECRET: [u8; 16] = [3; 16];
    // The checksum would reject nearly all inputs, so also try the bytes wrapped in one valid chunk.
    let chunk = ChunkCutter::only_chunk(LEVEL_FIRST, bytes);
    for input in [bytes, &chunk] {
        let mut reader = ChunkReader::new(GroupId(1), SECRET);
        if reader.feed(input).is_err() {
            continue;
        }
        if let Ok(loaded) = reader.finish() {
            let Loaded {
                header, keyspace, ..
            } = loaded;
            keyspace.check();
            let mut writer = ChunkWriter::new(header.clone(), keyspace.view(), 100);
            let mut reader = ChunkReader::new(GroupId(1), SECRET);
            while let Some(chunk) = writer.next_chunk() {
                assert_eq!(reader.feed(&chunk), Ok(()));
            }
            let again = reader.finish().expect("what was just written");
            assert_eq!(again.header, header);
            assert_eq!(again.keyspace.state_hash(), keyspace.state_hash());
        }
    }
}
