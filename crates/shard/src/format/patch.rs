//! A patch: an incremental snapshot file, with only the changes since an earlier full one, its *base*.
//!
//! A patch has the items of [`chunk`](super::chunk), except for runs of items that the base has too. Only a
//! keyspace above the first level has patches.
//!
//! | kind | item | fields |
//! |---|---|---|
//! | 64 | base, once, before all others | the number of its file, varint |
//! | 65 | kept | how many items of the base to skip, and how many to copy then (varints) |
//!
//! The writer reads the base alongside the view, and reuses an item only if its bytes are equal. Key versions
//! only say where to look: a wrong guess costs bytes, never data. So each patch also proves that the base is
//! still readable. A collection that changed is written in full.

use kvorum_base::{Malformed, Reader, Slot};
use kvorum_kv::{Versions, View};

use super::chunk::{ChunkWriter, ItemWriter, SnapshotHeader, Subject};
use super::framing::{ChunkCutter, ChunkError, ItemReader};

const BASE: u8 = 64;
const KEPT: u8 = 65;
/// The kind byte of the snapshot item that describes a slot.
const SLOT: u8 = 3;

/// The result of one step of a snapshot writer.
#[derive(Debug)]
pub enum Progress {
    /// The next bytes of the file.
    Chunk(Vec<u8>),
    /// The writer needs the next bytes of the base snapshot, the group's file with this number.
    WantsBase(u64),
    /// The file is complete.
    Done,
}

/// A stretch of the base snapshot: `passed` items to skip, then `kept` items to reuse.
#[derive(Clone, Copy, Default, Debug)]
struct Run {
    passed: u64,
    kept: u64,
}

/// Writes the chunks of a patch: a snapshot with only the changes since a base snapshot.
#[derive(Debug)]
pub struct PatchWriter {
    items: ItemWriter,
    /// True if the item being written has yet to be looked up in the base snapshot.
    is_seeking: bool,
    chunks: ChunkCutter,
    base_number: u64,
    base: ItemReader,
    /// The version of each slot when the base snapshot was written.
    versions: Versions,
    run: Run,
}

impl PatchWriter {
    /// Creates a writer of an incremental snapshot: the changes from an earlier (base) snapshot to `view`.
    /// `base_number` is the base's file number, and `versions` are the slots' versions when it was written.
    #[must_use]
    pub fn new(
        header: SnapshotHeader,
        view: View,
        chunk_bytes: usize,
        base_number: u64,
        versions: Versions,
    ) -> Self {
        let mut chunks = ChunkCutter::new(view.meta().level, chunk_bytes);
        chunks.push(&item_of(BASE, &[base_number]));
        let (items, base) = (ItemWriter::new(header, view), ItemReader::default());
        Self {
            items,
            is_seeking: false,
            chunks,
            base_number,
            base,
            versions,
            run: Run::default(),
        }
    }

    /// Continues writing until a chunk is full, or more bytes of the base snapshot are needed.
    ///
    /// # Errors
    /// If the base is malformed.
    pub fn progress(&mut self) -> Result<Progress, ChunkError> {
        while self.is_seeking || !self.items.is_ended && !self.chunks.is_full() {
            if !std::mem::replace(&mut self.is_seeking, true) {
                self.items.advance();
            }
            match self.seek()? {
                None => return Ok(Progress::WantsBase(self.base_number)),
                Some(true) => self.run.kept += 1,
                Some(false) => {
                    self.close_run();
                    self.chunks.push(&self.items.item);
                }
            }
            self.is_seeking = false;
        }
        Ok(self
            .chunks
            .take(self.items.is_ended)
            .map_or(Progress::Done, Progress::Chunk))
    }

    /// Supplies the next bytes of the base snapshot.
    ///
    /// # Errors
    /// If `bytes` is damaged or empty.
    pub fn feed_base(&mut self, bytes: &[u8]) -> Result<(), ChunkError> {
        feed(&mut self.base, bytes)
    }

    /// Returns whether the base snapshot has the item being written; `None` if more of the base must be fed.
    fn seek(&mut self) -> Result<Option<bool>, Malformed> {
        // Both snapshots list keys in the same order, so a key is found by scanning the base forward. An item
        // that continues a collection's elements is only compared with the next item of the base.
        let slot = match self.items.subject {
            Subject::Key { slot, version } if version <= self.versions.of(slot) => Some(slot),
            Subject::Elements if self.run.kept > 0 => None,
            _ => return Ok(Some(false)),
        };
        while let Some(item) = self.base.peek()? {
            if item == self.items.item {
                self.base.next_item()?;
                return Ok(Some(true));
            }
            if slot.is_none_or(|slot| opens_later_slot(item, slot)) {
                return Ok(Some(false));
            }
            self.base.next_item()?;
            self.close_run();
            self.run.passed += 1;
        }
        Ok(self.base.has_all_chunks().then_some(false))
    }

    fn close_run(&mut self) {
        if self.run.kept > 0 {
            let Run { passed, kept } = std::mem::take(&mut self.run);
            self.chunks.push(&item_of(KEPT, &[passed, kept]));
        }
    }
}

fn item_of(kind: u8, numbers: &[u64]) -> Vec<u8> {
    let mut item = vec![kind];
    super::put_numbers(&mut item, numbers);
    item
}

fn opens_later_slot(item: &[u8], slot: Slot) -> bool {
    matches!(item, [SLOT, low, high, ..] if u16::from_le_bytes([*low, *high]) > slot.get())
}

fn feed(base: &mut ItemReader, bytes: &[u8]) -> Result<(), ChunkError> {
    if bytes.is_empty() {
        Err(ChunkError::Truncated)
    } else {
        base.feed(bytes)
    }
}

/// The state for reading an incremental snapshot, which reuses items of an earlier (base) snapshot.
#[derive(Debug, Default)]
pub(super) struct Patching {
    number: Option<u64>,
    base: ItemReader,
    /// How many items of the base snapshot remain to be skipped, and how many to be reused after those. The
    /// last `KEPT` item that was read has set both numbers.
    run: Run,
}

impl Patching {
    /// Consumes a `BASE` or `KEPT` item, which only incremental snapshots have. `false` for other items.
    pub(super) fn take(&mut self, item: &[u8]) -> Result<bool, Malformed> {
        let mut reader = Reader::new(item);
        match (reader.u8("item kind")?, self.number) {
            (BASE, None) => self.number = Some(reader.varint("base")?),
            (KEPT, Some(_)) => {
                self.run = Run {
                    passed: reader.varint("passed items")?,
                    kept: reader.varint("kept items")?,
                }
            }
            _ => return Ok(false),
        }
        reader.end("item")?;
        Ok(true)
    }

    /// Returns the next item that the incremental snapshot reuses from its base, if one is available yet.
    pub(super) fn next_kept(&mut self) -> Result<Option<&[u8]>, Malformed> {
        if self.run.kept == 0 {
            return Ok(None);
        }
        while self.run.passed > 0 && self.base.next_item()?.is_some() {
            self.run.passed -= 1;
        }
        let item = self.base.next_item()?;
        self.run.kept -= u64::from(item.is_some());
        Ok(item)
    }

    pub(super) fn base(&self) -> Option<u64> {
        self.number
    }

    pub(super) fn wanted_base(&self) -> Option<u64> {
        self.number.filter(|_| self.run.kept > 0)
    }

    pub(super) fn feed_base(&mut self, bytes: &[u8]) -> Result<(), ChunkError> {
        feed(&mut self.base, bytes)
    }
}

/// Produces a full or incremental snapshot file, chunk by chunk. It can run on any thread.
#[derive(Debug)]
pub enum SnapshotWriter {
    /// Writes the whole state.
    Whole(ChunkWriter),
    /// Writes only the changes since an earlier snapshot.
    Patch(PatchWriter),
}

impl SnapshotWriter {
    /// Continues writing the snapshot, for at most about 1 MiB.
    ///
    /// # Errors
    /// If the base of a patch is damaged.
    pub fn progress(&mut self) -> Result<Progress, ChunkError> {
        match self {
            Self::Whole(writer) => Ok(writer.next_chunk().map_or(Progress::Done, Progress::Chunk)),
            Self::Patch(writer) => writer.progress(),
        }
    }

    /// Supplies the bytes of the base snapshot that [`Progress::WantsBase`] requested.
    ///
    /// # Errors
    /// If `bytes` is damaged or empty.
    pub fn feed_base(&mut self, bytes: &[u8]) -> Result<(), ChunkError> {
        match self {
            Self::Whole(_) => unreachable!("a whole file has no base"),
            Self::Patch(writer) => writer.feed_base(bytes),
        }
    }
}
