//! Writes numbers and strings, and fills in counts afterwards.
//!
//! The format puts a count before its elements. A collection that is read in parts while clients change it
//! has no count until its last part, so the writer leaves room and comes back.

use std::io::{self, Seek, SeekFrom, Write};

use crate::Dialect;
use crate::code::{COMPRESSED, FUNCTIONS, NUMBER_32, NUMBER_64};
use crate::lzf::Compressor;

/// The number of bytes that are buffered before a write.
const HELD_BYTES: usize = 256 << 10;

/// A file, or a cursor in memory, that is written from its beginning.
pub(crate) struct Output<W> {
    to: W,
    pub(crate) dialect: Dialect,
    /// The file offset at which the buffer `held` begins.
    written: u64,
    held: Vec<u8>,
    /// The LZF compressor. `None` for a DUMP payload: scripts see its bytes, so those must not change.
    compressor: Option<Compressor>,
}

impl<W: Write + Seek> Output<W> {
    pub(crate) fn new(to: W, dialect: Dialect) -> Self {
        Self {
            to,
            dialect,
            written: 0,
            held: Vec::new(),
            compressor: None,
        }
    }

    pub(crate) fn compressing(to: W, dialect: Dialect) -> Self {
        Self {
            compressor: Some(Compressor::new()),
            ..Self::new(to, dialect)
        }
    }

    pub(crate) fn offset(&self) -> u64 {
        self.written + self.held.len() as u64
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        self.held.extend_from_slice(bytes);
    }

    pub(crate) fn number(&mut self, number: u64) {
        let bytes = number.to_be_bytes();
        let (first, from) = match number {
            0..0x40 => (bytes[7], 8),
            0x40..0x4000 => (0x40 | bytes[6], 7),
            0x4000..0x1_0000_0000 => (NUMBER_32, 4),
            _ => (NUMBER_64, 0),
        };
        self.held.push(first);
        self.bytes(&bytes[from..]);
    }

    pub(crate) fn string(&mut self, text: &[u8]) {
        let compressed = self.compressor.as_mut().and_then(|lzf| lzf.compress(text));
        if let Some(compressed) = &compressed {
            self.bytes(&[COMPRESSED]);
            self.number(compressed.len() as u64);
        }
        self.number(text.len() as u64);
        self.bytes(compressed.as_deref().unwrap_or(text));
    }

    pub(crate) fn library(&mut self, source: &[u8]) {
        self.bytes(&[FUNCTIONS]);
        self.string(source);
    }

    /// Writes a placeholder for a count, and returns its offset for [`Self::fill`].
    pub(crate) fn room(&mut self) -> u64 {
        self.bytes(&[NUMBER_32, 0, 0, 0, 0]);
        self.offset() - 4
    }

    pub(crate) fn fill(&mut self, room: u64, count: u64) -> io::Result<()> {
        let count = u32::try_from(count)
            .map_err(io::Error::other)?
            .to_be_bytes();
        if let Some(at) = room.checked_sub(self.written) {
            self.held[at as usize..][..4].copy_from_slice(&count);
            return Ok(());
        }
        self.to.seek(SeekFrom::Start(room))?;
        self.to.write_all(&count)
    }

    /// Rewinds to `offset`, so that the next bytes overwrite everything from there on.
    pub(crate) fn go_back(&mut self, offset: u64) {
        self.written = self.written.min(offset);
        self.held.truncate((offset - self.written) as usize);
    }

    pub(crate) fn maybe_flush(&mut self) -> io::Result<()> {
        match self.held.len() < HELD_BYTES {
            true => Ok(()),
            false => self.flush(),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.seek(SeekFrom::Start(self.written))?;
        self.to.write_all(&self.held)?;
        self.written = self.offset();
        self.held.clear();
        Ok(())
    }

    pub(crate) fn finish(mut self) -> io::Result<W> {
        self.flush().map(|()| self.to)
    }
}
