//! Reads the numbers and strings of an RDB file, and tracks the offset and the checksum.
//!
//! ```text
//! number  00 + 6 bits | 01 + 14 bits | 0x80 + 4 bytes | 0x81 + 8 bytes        big-endian
//! string  length, bytes | 0xc0, 0xc1, 0xc2 + an integer of 1, 2, 4 bytes      little-endian
//!         | 0xc3, compressed length, length, LZF
//! ```

use std::io::BufRead;

use crc::{Digest, Table};

use crate::Error;
use crate::code::{CHECKSUM, COMPRESSED, NUMBER_32, NUMBER_64};
use crate::limits::{CHUNK_BYTES_MAX, STRING_BYTES_MAX};
use crate::lzf::expand;

pub(crate) struct Input<R> {
    from: R,
    pub(crate) offset: u64,
    /// How many more bytes compressed strings may expand to. Only a DUMP payload has this limit.
    pub(crate) allowance: Option<u64>,
    bytes_max: u64,
    digest: Digest<'static, u64, Table<16>>,
}

impl<R: BufRead> Input<R> {
    pub(crate) fn new(from: R) -> Self {
        Self {
            from,
            offset: 0,
            allowance: None,
            bytes_max: STRING_BYTES_MAX,
            digest: CHECKSUM.digest(),
        }
    }

    pub(crate) fn checksum(&self) -> u64 {
        self.digest.clone().finalize()
    }

    pub(crate) fn damaged(&self, what: &'static str) -> Error {
        Error::Damaged(self.offset, what)
    }

    pub(crate) fn is_at_end(&mut self) -> Result<bool, Error> {
        Ok(self.from.fill_buf()?.is_empty())
    }

    /// Streams the next `len` bytes to `take`, chunk by chunk.
    fn pass(&mut self, mut len: u64, mut take: impl FnMut(&[u8])) -> Result<(), Error> {
        while len > 0 {
            let held = self.from.fill_buf()?;
            let count = len.min(held.len() as u64) as usize;
            if count == 0 {
                return Err(Error::Truncated(self.offset));
            }
            self.digest.update(&held[..count]);
            take(&held[..count]);
            self.from.consume(count);
            self.offset += count as u64;
            len -= count as u64;
        }
        Ok(())
    }

    pub(crate) fn skip(&mut self, len: u64) -> Result<(), Error> {
        self.pass(len, |_| {})
    }

    /// Reads the next `len` bytes; `None` if they exceed the limit and were skipped.
    pub(crate) fn bytes(&mut self, len: u64) -> Result<Option<Vec<u8>>, Error> {
        // A DUMP payload is wholly in memory, so refuse a length beyond its end before allocating.
        if self.allowance.is_some() && len > self.from.fill_buf()?.len() as u64 {
            return Err(Error::Truncated(self.offset));
        }
        if len > self.bytes_max {
            return self.skip(len).map(|()| None);
        }
        let mut bytes = Vec::with_capacity(len.min(CHUNK_BYTES_MAX) as usize);
        self.pass(len, |more| bytes.extend_from_slice(more))?;
        Ok(Some(bytes))
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let (mut bytes, mut at) = ([0; N], 0);
        self.pass(N as u64, |more| {
            bytes[at..at + more.len()].copy_from_slice(more);
            at += more.len();
        })?;
        Ok(bytes)
    }

    pub(crate) fn byte(&mut self) -> Result<u8, Error> {
        self.array().map(u8::from_le_bytes)
    }

    pub(crate) fn time(&mut self) -> Result<i64, Error> {
        self.array().map(i64::from_le_bytes)
    }

    pub(crate) fn number(&mut self) -> Result<u64, Error> {
        let first = self.byte()?;
        self.number_from(first)
    }

    pub(crate) fn skip_numbers(&mut self, count: usize) -> Result<(), Error> {
        (0..count).try_for_each(|_| self.number().map(drop))
    }

    fn number_from(&mut self, first: u8) -> Result<u64, Error> {
        Ok(match first {
            0..0x40 => first.into(),
            0x40..0x80 => u16::from_be_bytes([first & 0x3f, self.byte()?]).into(),
            NUMBER_32 => u32::from_be_bytes(self.array()?).into(),
            NUMBER_64 => u64::from_be_bytes(self.array()?),
            _ => return Err(self.damaged("a length is malformed")),
        })
    }

    /// Reads the next string; `None` if it exceeds the limit and was skipped.
    pub(crate) fn string(&mut self) -> Result<Option<Vec<u8>>, Error> {
        let integer: i32 = match self.byte()? {
            0xc0 => i8::from_le_bytes(self.array()?).into(),
            0xc1 => i16::from_le_bytes(self.array()?).into(),
            0xc2 => i32::from_le_bytes(self.array()?),
            COMPRESSED => return self.compressed(),
            first => return self.number_from(first).and_then(|len| self.bytes(len)),
        };
        Ok(Some(integer.to_string().into_bytes()))
    }

    /// Like [`Self::string`], with `bytes_max` as the limit.
    pub(crate) fn string_within(&mut self, bytes_max: u64) -> Result<Option<Vec<u8>>, Error> {
        self.bytes_max = bytes_max;
        let string = self.string();
        self.bytes_max = STRING_BYTES_MAX;
        string
    }

    fn compressed(&mut self) -> Result<Option<Vec<u8>>, Error> {
        let (compressed_len, len) = (self.number()?, self.number()?);
        if let Some(allowance) = &mut self.allowance {
            *allowance = allowance.checked_sub(len).ok_or(Error::TooLarge)?;
        }
        let compressed = self
            .bytes(compressed_len)?
            .filter(|_| len <= self.bytes_max);
        let wrong = self.damaged("a compressed string is malformed");
        compressed
            .map(|bytes| expand(&bytes, len as usize).ok_or(wrong))
            .transpose()
    }
}
