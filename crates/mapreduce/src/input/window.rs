//! A read buffer over a file, in which a line or a row is contiguous.

use std::io::Read;

/// A line counts as the last if at most this many blank bytes follow it.
const BLANK_END_BYTES: usize = 256;

/// Bytes of a file, from some offset on, in a window that moves forward.
pub(super) struct Window {
    reader: Box<dyn Read>,
    bytes: Vec<u8>,
    /// `bytes[..used]` is already consumed, and `bytes[used..filled]` is read from the file but not consumed.
    used: usize,
    filled: usize,
    /// The offset in the file of the first byte that is not consumed yet, `bytes[used]`.
    offset: u64,
    bytes_max: usize,
    over: bool,
}

impl Window {
    /// Creates a window for a `reader` at `offset`. It grows from `bytes_min` to `bytes_max` as records need.
    pub(super) fn new(
        reader: Box<dyn Read>,
        offset: u64,
        bytes_min: usize,
        bytes_max: usize,
    ) -> Self {
        Self {
            reader,
            bytes: vec![0; bytes_min],
            used: 0,
            filled: 0,
            offset,
            bytes_max: bytes_max.max(bytes_min),
            over: false,
        }
    }

    pub(super) fn offset(&self) -> u64 {
        self.offset
    }

    pub(super) fn unread(&self) -> &[u8] {
        &self.bytes[self.used..self.filled]
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.over
    }

    pub(super) fn is_full(&self) -> bool {
        self.unread().len() == self.bytes_max
    }

    /// Reads until the unconsumed bytes have doubled, if possible, so a long row is not reparsed after each
    /// read.
    pub(super) fn read_ahead(&mut self) -> std::io::Result<()> {
        let wanted = (2 * self.unread().len()).clamp(1, self.bytes_max);
        while !self.over && self.unread().len() < wanted {
            self.refill()?;
        }
        Ok(())
    }

    /// Returns true if the file has only blanks after the next `len` bytes, which must be in the window.
    #[inline]
    pub(super) fn ends_after(&mut self, len: usize) -> std::io::Result<bool> {
        loop {
            let rest = &self.unread()[len..];
            let is_blank = rest.len() <= BLANK_END_BYTES && rest.trim_ascii().is_empty();
            if !is_blank || self.over || self.is_full() {
                return Ok(is_blank);
            }
            self.read_ahead()?;
        }
    }

    pub(super) fn skip_line(&mut self) -> std::io::Result<()> {
        while let Some(line) = self.line()? {
            let (Ok((_, len)) | Err(len)) = line;
            self.consume(len);
            if line.is_ok() {
                break;
            }
        }
        Ok(())
    }

    /// Moves the unread bytes to the front, and reads more after them.
    fn refill(&mut self) -> std::io::Result<()> {
        self.bytes.copy_within(self.used..self.filled, 0);
        self.filled -= self.used;
        self.used = 0;
        if self.filled == self.bytes.len() && self.bytes.len() < self.bytes_max {
            let larger = (self.bytes.len() * 2).min(self.bytes_max);
            self.bytes.resize(larger, 0);
        }
        while self.filled < self.bytes.len() {
            match self.reader.read(&mut self.bytes[self.filled..]) {
                Ok(0) => {
                    self.over = true;
                    break;
                }
                Ok(read) => {
                    self.filled += read;
                    break;
                }
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    pub(super) fn consume(&mut self, bytes: usize) {
        self.used += bytes;
        self.offset += bytes as u64;
    }

    /// Returns the next line's length without and with its line ending; `None` at the end of the file. If the
    /// line is longer than the window, returns `Err` with the number of bytes that are buffered.
    #[inline]
    pub(super) fn line(&mut self) -> std::io::Result<Option<Result<(usize, usize), usize>>> {
        let mut searched = 0;
        loop {
            let have = &self.bytes[self.used..self.filled];
            if let Some(at) = memchr::memchr(b'\n', &have[searched..]) {
                let len = searched + at;
                return Ok(Some(Ok((len, len + 1))));
            }
            searched = have.len();
            if self.over {
                let rest = (searched > 0).then_some(Ok((searched, searched)));
                return Ok(rest);
            }
            if searched == self.bytes_max {
                return Ok(Some(Err(searched)));
            }
            self.refill()?;
        }
    }
}
