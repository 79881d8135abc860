//! The errors of reading a file, with messages for the operator.

use std::{fmt, io};

use crate::limits::TEMPLATES_BYTES_MAX;

/// The advice for a file that cannot be read to its end, although it may be sound.
const BY_COMMANDS: &str = "Import from the running server instead, without --follow";

#[derive(Debug)]
pub enum Error {
    /// An I/O error.
    Io(io::Error),
    /// The file is empty.
    Empty,
    /// The file is compressed with the named tool.
    Compressed(&'static str),
    /// The file is not an RDB or AOF file.
    Foreign,
    /// Valkey has compressed the file as a whole.
    CompressedByValkey,
    /// The file ends too early, after this many bytes.
    Truncated(u64),
    /// The file is corrupt. Holds the offset that reading had reached, and the reason.
    Damaged(u64, &'static str),
    /// The file has this unknown type byte before this offset.
    UnknownType(u64, u8),
    /// This key, of this database, has this unknown type byte. So the end of its value is unknown too.
    UnknownKey(Vec<u8>, u64, u8),
    /// The templates of hashes exceed their [limit](TEMPLATES_BYTES_MAX).
    Templates,
    /// Valkey wrote the file while it was importing slots, so it has only some of their keys.
    SlotsMoving,
    /// The strings in a DUMP payload decompress to more bytes than the caller allows.
    TooLarge,
}

impl Error {
    /// Returns the error for a file that is not RDB, and recognizes compressed files by their first bytes.
    pub(crate) fn of_beginning(bytes: &[u8]) -> Self {
        match bytes {
            [] => Self::Empty,
            [0x1f, 0x8b, ..] => Self::Compressed("gzip"),
            [0x28, 0xb5, 0x2f, 0xfd, ..] => Self::Compressed("zstd"),
            [0xfd, b'7', b'z', b'X', b'Z', ..] => Self::Compressed("xz"),
            [b'B', b'Z', b'h', ..] => Self::Compressed("bzip2"),
            [0x04, 0x22, 0x4d, 0x18, ..] => Self::Compressed("lz4"),
            [b'P', b'K', 3, 4, ..] => Self::Compressed("zip"),
            [b'V', b'C', b'S', ..] => Self::CompressedByValkey,
            _ => Self::Foreign,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io(error) => write!(out, "the file cannot be read: {error}"),
            Self::Empty => write!(out, "the file is empty"),
            Self::Compressed(by) => {
                write!(out, "the file is compressed with {by}: unpack it first")
            }
            Self::Foreign => write!(out, "this is no RDB or AOF file of Redis or Valkey"),
            Self::CompressedByValkey => write!(
                out,
                "Valkey has compressed the whole file: save it again after CONFIG SET rdbcompression yes"
            ),
            Self::Truncated(at) => write!(
                out,
                "the file is truncated: more must follow after {at} bytes"
            ),
            Self::Damaged(at, what) => write!(out, "the file is damaged before byte {at}: {what}"),
            Self::UnknownType(at, code) => write!(
                out,
                "kvorum does not know the code {code} before byte {at}: the data is damaged, or from a \
                 newer server. {BY_COMMANDS}"
            ),
            Self::UnknownKey(name, database, code) => write!(
                out,
                "kvorum does not know the type {code} of the key {:.1024} (database {database}), and \
                 cannot read past it: the file is damaged, or from a newer server. {BY_COMMANDS}",
                name.escape_ascii().to_string()
            ),
            Self::Templates => write!(
                out,
                "the templates of hashes take over {} MiB. {BY_COMMANDS}",
                TEMPLATES_BYTES_MAX >> 20
            ),
            Self::SlotsMoving => write!(
                out,
                "Valkey wrote the file during a migration of slots: save it again when that has ended"
            ),
            Self::TooLarge => write!(out, "the payload holds more than kvorum takes"),
        }
    }
}

impl std::error::Error for Error {}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl From<Error> for String {
    fn from(error: Error) -> Self {
        error.to_string()
    }
}
