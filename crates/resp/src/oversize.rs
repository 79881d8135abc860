//! A request that is too large to be kept, read to its end and dropped.
//!
//! Clients write a whole request before they read. If the server refused it at its header and closed the
//! connection, the client would report a broken pipe and never see the reason.

use crate::error::ProtocolError;
use crate::limits::{DROPPED_BYTES_MAX, LINE_BYTES_MAX};
use crate::number::parse_integer;

/// The longest valid header of a bulk string, with its line end.
const HEADER_BYTES_MAX: usize = 24;

/// The part of an oversized request that is still to be skipped.
#[derive(Clone, Debug)]
pub(crate) struct Oversize {
    /// The remaining bytes of the current bulk string, its line end included.
    bytes: usize,
    /// The number of bulk strings after the current one.
    bulks: u32,
    /// The bytes of the next header received so far.
    header: Vec<u8>,
    /// The most bytes that the remaining bulk strings may have together.
    room: usize,
}

impl Oversize {
    /// Starts skipping `bytes` bytes, followed by `bulks` bulk strings.
    pub(crate) fn new(bytes: usize, bulks: u32) -> Self {
        Self {
            bytes,
            bulks,
            header: Vec::new(),
            // Even after a value of the maximum size, allow a few more bytes for options such as `EX 10`.
            room: DROPPED_BYTES_MAX.saturating_sub(bytes).max(LINE_BYTES_MAX),
        }
    }

    /// Advances `data` past the bytes of the oversized request. Returns whether the request has ended.
    pub(crate) fn pass(&mut self, data: &mut &[u8]) -> Result<bool, ProtocolError> {
        loop {
            let passed = self.bytes.min(data.len());
            self.bytes -= passed;
            *data = &data[passed..];
            if self.bytes == 0 && self.bulks == 0 {
                return Ok(true);
            }
            let Some(byte) = data.split_off_first() else {
                return Ok(false);
            };
            self.header.push(*byte);
            match &self.header[..] {
                [b'$', digits @ .., b'\r', _] => {
                    let len = parse_integer(digits).and_then(|len| usize::try_from(len).ok());
                    self.bytes = len
                        .ok_or(ProtocolError::InvalidBulkLength)?
                        .saturating_add(2);
                    self.room =
                        (self.room.checked_sub(self.bytes)).ok_or(ProtocolError::TooBigRequest)?;
                    self.bulks -= 1;
                    self.header.clear();
                }
                [b'$', ..] if self.header.len() < HEADER_BYTES_MAX => {}
                [b'$', ..] => return Err(ProtocolError::InvalidBulkLength),
                _ => return Err(ProtocolError::ExpectedBulk(*byte)),
            }
        }
    }
}
