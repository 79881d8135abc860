//! Assembles a snapshot that arrives from the leader in chunks.
//!
//! Each chunk goes both into a new in-memory state and into a file. The chunks are the bytes of a snapshot
//! file, so the file is complete as soon as the state is.

use std::fmt;

use bytes::Bytes;
use kvorum_base::GroupId;
use kvorum_raft::{Chunk, SnapshotId};

use crate::effect::Effect;
use crate::format::chunk::{ChunkReader, Loaded};
use crate::format::framing::ChunkError;
use crate::limits::UNWRITTEN_CHUNKS_MAX;

#[derive(Debug)]
pub(crate) enum Unreadable {
    Mixed,
    Damaged(ChunkError),
    WrongIndex,
    TooNew,
}

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Mixed => f.write_str("its chunks belong to different snapshots"),
            Self::Damaged(error) => error.fmt(f),
            Self::WrongIndex => {
                f.write_str("its index differs from the index that the primary announced")
            }
            Self::TooNew => f.write_str("a newer kvorum wrote the snapshot"),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Receiver {
    id: SnapshotId,
    group: GroupId,
    file_number: u64,
    reader: ChunkReader,
    chunks: u64,
    stored_chunks: u64,
    /// When a chunk last arrived, or was written to the disk.
    progress_tick: u64,
}

impl Receiver {
    pub(crate) fn new(
        id: SnapshotId,
        group: GroupId,
        file_number: u64,
        hash_key: [u8; 16],
    ) -> Self {
        Self {
            id,
            group,
            file_number,
            reader: ChunkReader::new(group, hash_key),
            chunks: 0,
            stored_chunks: 0,
            progress_tick: 0,
        }
    }

    pub(crate) fn load(&mut self, chunk: &Chunk, now_tick: u64) -> Result<(), Unreadable> {
        if (chunk.snapshot, chunk.seq) != (self.id, self.chunks) {
            return Err(Unreadable::Mixed);
        }
        self.reader.feed(&chunk.data).map_err(Unreadable::Damaged)?;
        self.chunks += 1;
        self.progress_tick = now_tick;
        Ok(())
    }

    pub(crate) fn store(&self, chunk: Bytes, is_last: bool) -> Effect {
        Effect::StoreChunk {
            group: self.group,
            number: self.file_number,
            chunk,
            is_last,
        }
    }

    pub(crate) fn abandon(&self) -> Effect {
        Effect::AbandonSnapshot {
            group: self.group,
            number: self.file_number,
        }
    }

    pub(crate) fn chunk_stored(&mut self, now_tick: u64) {
        self.stored_chunks += 1;
        self.progress_tick = now_tick;
    }

    /// Returns the received shard state. Fails if it is damaged, or its format is newer than `level_max`.
    pub(crate) fn finish(self, level_max: u16) -> Result<Loaded, Unreadable> {
        let loaded = self.reader.finish().map_err(Unreadable::Damaged)?;
        if (loaded.header.index, loaded.header.term) != (self.id.index, self.id.term) {
            return Err(Unreadable::WrongIndex);
        }
        match loaded.keyspace.level() > u32::from(level_max) {
            true => Err(Unreadable::TooNew),
            false => Ok(loaded),
        }
    }

    pub(crate) fn id(&self) -> SnapshotId {
        self.id
    }

    pub(crate) fn file_number(&self) -> u64 {
        self.file_number
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.reader.memory_bytes()
    }

    /// Returns whether too many chunks are unwritten, so that further ones should wait for the disk.
    pub(crate) fn is_disk_behind(&self) -> bool {
        self.chunks - self.stored_chunks >= UNWRITTEN_CHUNKS_MAX
    }

    pub(crate) fn idle_ticks(&self, now_tick: u64) -> u64 {
        now_tick - self.progress_tick
    }
}
