//! Writes an RDB file: of version 10, which Redis 7.0, Valkey and all their successors load, or of a later
//! one that some hashes and streams need.

use std::io::{self, BufReader, Read, Seek, Write};

use crate::input::Input;
use crate::output::Output;
use crate::{Dialect, Kind, ValueWriter, code};

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum Version {
    /// Version 10, without expiry times of hash fields.
    #[default]
    Common,
    /// Version 12, with expiry times of hash fields.
    Redis74,
    /// Version 14, whose streams have the state of XNACK and XADD IDMP.
    Redis88,
    /// Valkey's version 80.
    Valkey9,
}

/// A writer of an RDB file. Keys may come in any order, but Redis refuses a file with a duplicate.
pub struct Writer<W> {
    out: Output<W>,
    version: Version,
    database: Option<u64>,
    /// Where the last key begins.
    key_offset: u64,
}

impl<W: Read + Write + Seek> Writer<W> {
    pub fn new(to: W, version: Version, dialect: Dialect) -> Self {
        let mut out = Output::compressing(to, dialect);
        out.bytes(match version {
            Version::Common => b"REDIS0010",
            Version::Redis74 => b"REDIS0012",
            Version::Redis88 => b"REDIS0014",
            Version::Valkey9 => b"VALKEY080",
        });
        Self {
            key_offset: out.offset(),
            out,
            version,
            database: None,
        }
    }

    pub fn offset(&self) -> u64 {
        self.out.offset()
    }

    pub fn library(&mut self, source: &[u8]) {
        self.out.library(source);
    }

    /// Begins a key. `end` is its expiry time in milliseconds since 1970.
    pub fn key(
        &mut self,
        database: u64,
        name: &[u8],
        end: Option<i64>,
        kind: Kind,
    ) -> ValueWriter<'_, W> {
        self.begin_key(database, end);
        ValueWriter::new(&mut self.out, kind, Version::Common, Some(name))
    }

    /// Like [`Self::key`], for a hash whose fields have expiry times, if the version supports those.
    pub fn timed_hash(
        &mut self,
        database: u64,
        name: &[u8],
        end: Option<i64>,
    ) -> ValueWriter<'_, W> {
        self.begin_key(database, end);
        ValueWriter::new(&mut self.out, Kind::Hash, self.version, Some(name))
    }

    /// Like [`Self::key`], for a stream in the format of Redis 8.8. Older servers then cannot load the file.
    pub fn extended_stream(
        &mut self,
        database: u64,
        name: &[u8],
        end: Option<i64>,
    ) -> ValueWriter<'_, W> {
        self.begin_key(database, end);
        ValueWriter::new(&mut self.out, Kind::Stream, Version::Redis88, Some(name))
    }

    fn begin_key(&mut self, database: u64, end: Option<i64>) {
        if self.database.replace(database) != Some(database) {
            self.out.bytes(&[code::DATABASE]);
            self.out.number(database);
        }
        self.key_offset = self.out.offset();
        if let Some(end) = end {
            self.out.bytes(&[code::END_MS]);
            self.out.bytes(&end.to_le_bytes());
        }
    }

    /// Removes the last key from the file, finished or not.
    pub fn take_back(&mut self) {
        self.out.go_back(self.key_offset);
    }

    /// Ends the file, and reads it back to compute its checksum. The caller must truncate the file to the
    /// returned length, since bytes of a key that [`Self::take_back`] removed may lie beyond it.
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
