//! Writes an RDB file of version 10, which Redis 7.0, Valkey and all their successors load.

use std::io::{self, BufReader, Read, Seek, Write};

use crate::input::Input;
use crate::{Dialect, Kind, Output, ValueWriter, code};

/// Takes keys in any order. Redis refuses a file that has one of them twice.
pub struct Writer<W> {
    out: Output<W>,
    database: Option<u64>,
    /// Where the last key begins.
    key_offset: u64,
}

impl<W: Read + Write + Seek> Writer<W> {
    /// Begins a file.
    pub fn new(to: W, dialect: Dialect) -> Self {
        let mut out = Output::new(to, dialect);
        out.bytes(b"REDIS0010");
        Self {
            key_offset: out.offset(),
            out,
            database: None,
        }
    }

    /// How many bytes the file has so far.
    pub fn offset(&self) -> u64 {
        self.out.offset()
    }

    /// Begins a key, with its deadline in milliseconds since 1970.
    pub fn key(
        &mut self,
        database: u64,
        name: &[u8],
        end: Option<i64>,
        kind: Kind,
    ) -> ValueWriter<'_, W> {
        if self.database.replace(database) != Some(database) {
            self.out.bytes(&[code::DATABASE]);
            self.out.number(database);
        }
        self.key_offset = self.out.offset();
        if let Some(end) = end {
            self.out.bytes(&[code::END_MS]);
            self.out.bytes(&end.to_le_bytes());
        }
        ValueWriter::new(&mut self.out, kind, Some(name))
    }

    /// Takes the last key back, finished or not.
    pub fn take_back(&mut self) {
        self.out.go_back(self.key_offset);
    }

    /// Ends the file, and reads it once for its checksum. The caller cuts it to the length that this gives:
    /// a key that was taken back may have reached further.
    ///
    /// # Errors
    /// If writing or reading fails.
    pub fn finish(mut self) -> io::Result<u64> {
        self.out.bytes(&[code::LAST]);
        let len = self.offset();
        let mut file = self.out.finish()?;
        file.rewind()?;
        let mut input = Input::new(BufReader::new((&mut file).take(len)));
        input.skip(len).map_err(io::Error::other)?;
        let checksum = input.checksum().to_le_bytes();
        file.write_all(&checksum)?;
        Ok(len + checksum.len() as u64)
    }
}
