//! Why a file cannot be read, in words for the operator.

use std::{fmt, io};

use crate::code::{VERSION_REDIS_MAX, VERSION_VALKEY};

/// Why a file cannot be read.
#[derive(Debug)]
pub enum Error {
    /// The system failed.
    Io(io::Error),
    /// It has no bytes.
    Empty,
    /// This program has packed it.
    Compressed(&'static str),
    /// It is no file of Redis.
    Foreign,
    /// It has this version, which is not known.
    Version(u16),
    /// It ends too early, after so many bytes.
    Truncated(u64),
    /// Before this byte, this is wrong.
    Damaged(u64, &'static str),
    /// Before this byte stands this type, which is not known.
    UnknownType(u64, u8),
    /// Valkey wrote it while slots came in, so it has only some of their keys.
    SlotsMoving,
    /// The strings of a payload are longer than its reader allows.
    TooLarge,
}

impl Error {
    /// What a file is that begins with these bytes, and not as an RDB file does.
    pub(crate) fn of_beginning(bytes: &[u8]) -> Self {
        match bytes {
            [] => Self::Empty,
            [0x1f, 0x8b, ..] => Self::Compressed("gzip"),
            [0x28, 0xb5, 0x2f, 0xfd, ..] => Self::Compressed("zstd"),
            [0xfd, b'7', b'z', b'X', b'Z', ..] => Self::Compressed("xz"),
            [b'B', b'Z', b'h', ..] => Self::Compressed("bzip2"),
            [0x04, 0x22, 0x4d, 0x18, ..] => Self::Compressed("lz4"),
            [b'P', b'K', 3, 4, ..] => Self::Compressed("zip"),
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
            Self::Version(version) => write!(
                out,
                "the file has RDB version {version}; kvorum reads those up to {VERSION_REDIS_MAX} and \
                 Valkey's {VERSION_VALKEY}. Import from the running server instead"
            ),
            Self::Truncated(at) => write!(
                out,
                "the file is truncated: more must follow after {at} bytes"
            ),
            Self::Damaged(at, what) => write!(out, "the file is damaged before byte {at}: {what}"),
            Self::UnknownType(at, code) => write!(
                out,
                "type {code} before byte {at} is not known: the file is damaged, or neither Redis nor \
                 Valkey wrote it"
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
