//! Commands in compressed frames, so that no reader or writer holds more than about a megabyte of them.
//!
//! ```text
//! | CRC32C of the rest, 4 LE | packed bytes, 4 LE | plain bytes, 4 LE | an LZ4 block |
//! ```
//!
//! The plain bytes are RESP commands with one key each. Every frame begins with a SELECT.

use std::fs::File;
use std::io::{self, Cursor, Read, Seek, Write};
use std::path::{Path, PathBuf};

use kvorum_base::crc::{crc32c, crc32c_from};
use kvorum_resp::answer::Elements;
use kvorum_resp::request::put_args;

use crate::dump::{scratch_file, unwritten};
use crate::error::{Error, Result};
use crate::file::known_database;
use crate::store::parsed;

/// A frame (a block of commands that is compressed as a unit) takes no more commands once it has this size.
const FRAME_BYTES: usize = 512 << 10;
/// The hard size limit of a frame, which may exceed `FRAME_BYTES` if its last command has a huge element.
const FRAME_BYTES_MAX: u32 = 640 << 20;
/// A spool keeps this many compressed bytes in memory before it spills to a file.
const SPOOL_MEMORY_BYTES: usize = 1 << 20;

pub(crate) struct Command<'a> {
    pub(crate) database: u8,
    pub(crate) key: &'a [u8],
    pub(crate) args: &'a [&'a [u8]],
}

#[derive(Default)]
pub(crate) struct Frame {
    plain: Vec<u8>,
    database: Option<u8>,
}

pub(crate) struct Spool {
    scratch: PathBuf,
    file: Option<File>,
    packed: Vec<u8>,
    open: Frame,
    /// The number of frames (blocks of commands), including the unfinished one.
    pub(crate) frames: u64,
}

pub(crate) fn pack(plain: &[u8]) -> Vec<u8> {
    let block = lz4_flex::block::compress(plain);
    let lens = [block.len(), plain.len()].map(|len| (len as u32).to_le_bytes());
    let crc = crc32c_from(crc32c(lens.as_flattened()), &block);
    [&crc.to_le_bytes(), lens.as_flattened(), &block].concat()
}

/// Reads and decompresses one block of commands. Corruption fails with `InvalidData` or `UnexpectedEof`.
pub(crate) fn unpack(from: &mut impl Read) -> io::Result<Vec<u8>> {
    let (mut head, mut block) = ([[0; 4]; 3], Vec::new());
    from.read_exact(head.as_flattened_mut())?;
    let [crc, packed_len, plain_len] = head.map(u32::from_le_bytes);
    from.take(packed_len.min(FRAME_BYTES_MAX).into())
        .read_to_end(&mut block)?;
    let is_sound = plain_len <= FRAME_BYTES_MAX
        && crc == crc32c_from(crc32c(head[1..].as_flattened()), &block);
    let plain = is_sound.then(|| lz4_flex::block::decompress(&block, plain_len as usize).ok());
    plain.flatten().ok_or(io::ErrorKind::InvalidData.into())
}

/// Parses a decompressed block of RESP commands, and passes each to `take` with its database and key.
pub(crate) fn each_command(
    plain: &[u8],
    mut take: impl FnMut(&Command<'_>) -> Result<()>,
) -> Result<()> {
    let (mut elements, mut database, mut args) = (Elements::new(plain), None, Vec::new());
    while !elements.rest().is_empty() {
        args.clear();
        for _ in 0..elements.array().ok_or(Error::Protocol)? {
            args.push(elements.text().ok_or(Error::Protocol)?);
        }
        match (&args[..], database) {
            ([b"SELECT", number], _) => database = parsed(number).and_then(known_database),
            (args @ ([b"XGROUP", _, key, ..] | [_, key, ..]), Some(database)) => {
                take(&Command {
                    database,
                    key,
                    args,
                })?;
            }
            _ => return Err(Error::Protocol),
        }
    }
    Ok(())
}

impl Frame {
    /// Adds a command. If the frame is then full, returns its uncompressed bytes and starts a new one.
    pub(crate) fn add(&mut self, database: u8, args: &[&[u8]]) -> Option<Vec<u8>> {
        if self.database.replace(database) != Some(database) {
            put_args(
                &mut self.plain,
                &[b"SELECT", database.to_string().as_bytes()],
            );
        }
        put_args(&mut self.plain, args);
        (self.plain.len() >= FRAME_BYTES).then(|| std::mem::take(self).plain)
    }

    /// Returns the frame's uncompressed bytes, or `None` if it has no command.
    pub(crate) fn finish(self) -> Option<Vec<u8>> {
        self.database.map(|_| self.plain)
    }
}

impl Spool {
    pub(crate) fn new(scratch: &Path) -> Self {
        Self {
            scratch: scratch.to_owned(),
            file: None,
            packed: Vec::new(),
            open: Frame::default(),
            frames: 0,
        }
    }

    pub(crate) fn add(&mut self, command: &Command<'_>) -> Result<()> {
        self.frames += u64::from(self.open.database.is_none());
        if let Some(plain) = self.open.add(command.database, command.args) {
            self.packed.extend(pack(&plain));
        }
        if self.packed.len() >= SPOOL_MEMORY_BYTES {
            let file = match &mut self.file {
                Some(file) => file,
                none => none.insert(scratch_file(&self.scratch)?.0),
            };
            file.write_all(&std::mem::take(&mut self.packed))
                .map_err(unwritten(&self.scratch))?;
        }
        Ok(())
    }

    /// Returns a reader of all compressed frames, from the first one on.
    pub(crate) fn read(&mut self) -> Result<Box<dyn Read + '_>> {
        if let Some(plain) = std::mem::take(&mut self.open).finish() {
            self.packed.extend(pack(&plain));
        }
        let rest = Cursor::new(&self.packed);
        let Some(file) = &mut self.file else {
            return Ok(Box::new(rest));
        };
        file.rewind().map_err(unwritten(&self.scratch))?;
        Ok(Box::new(file.chain(rest)))
    }

    pub(crate) fn each_command(
        mut self,
        mut take: impl FnMut(&Command<'_>) -> Result<()>,
    ) -> Result<()> {
        let (frames, scratch) = (self.frames, self.scratch.clone());
        let mut packed = self.read()?;
        (0..frames).try_for_each(|_| {
            let plain = unpack(&mut packed).map_err(|error| Error::Read(scratch.clone(), error))?;
            each_command(&plain, &mut take)
        })
    }
}
