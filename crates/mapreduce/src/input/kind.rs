//! Detects a file's format from its first bytes. Its name does not matter.

use encoding_rs::{Encoding, UTF_8};

use crate::error::Error;
use crate::input::format::Dialect;

/// The bytes at the start of a file that are inspected.
pub(crate) const HEAD_BYTES: usize = 8 << 10;
/// The byte order mark of UTF-8.
pub(crate) const MARK: &[u8] = b"\xef\xbb\xbf";

/// The formats that a job cannot read: the offset of each one's signature, the signature, and its name.
const FOREIGN: &[(usize, &[u8], &str)] = &[
    (0, b"PAR1", "a Parquet file"),
    (0, b"ORC", "an ORC file"),
    (0, b"Obj\x01", "an Avro file"),
    (0, b"ARROW1", "an Arrow file"),
    (0, b"SEQ\x06", "a Hadoop sequence file"),
    (0, b"SQLite format 3\0", "an SQLite database"),
    (0, b"\xd0\xcf\x11\xe0", "an office document"),
    (0, b"\x89PNG", "an image"),
    (0, b"\xff\xd8\xff", "an image"),
    (0, b"\x7fELF", "a program"),
    (257, b"ustar", "a tar archive"),
    (0, b"7z\xbc\xaf\x27\x1c", "a 7z archive"),
    (0, b"Rar!\x1a\x07", "a RAR archive"),
    (0, b"\x1f\x9d", "packed by compress"),
    (0, b"\x5d\0\0", "packed by lzma"),
    (0, b"LZIP\x01", "packed by lzip"),
    (0, b"\x89LZO", "packed by lzop"),
    (0, b"\x02\x21\x4c\x18", "packed in the legacy format of lz4"),
    (4, b"sNaPpY", "packed by Snappy"),
    (0, b"\xff\xfe\0\0", "UTF-32 text"),
    (0, b"\0\0\xfe\xff", "UTF-32 text"),
];

/// A file's compression or format, as detected from its first bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    Gzip,
    Zstd,
    Bzip2,
    Xz,
    Lz4,
    Zip,
    /// Text, with its encoding unless that is UTF-8.
    Text(Option<&'static Encoding>),
    /// A format that a job cannot read as text, with its name.
    Foreign(&'static str),
}

impl Kind {
    pub(crate) fn of(head: &[u8], dialect: &Dialect) -> Self {
        match head {
            [0x1f, 0x8b, ..] => Self::Gzip,
            // The magic number of a normal zstd frame, or of a skippable one.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Self::Zstd,
            // After the bzip2 signature and block size comes the magic of a block or of the stream's end.
            [b'B', b'Z', b'h', b'1'..=b'9', b'1', b'A', b'Y', ..]
            | [b'B', b'Z', b'h', b'1'..=b'9', 0x17, ..] => Self::Bzip2,
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Self::Xz,
            [0x04, 0x22, 0x4d, 0x18, ..] => Self::Lz4,
            [b'P', b'K', 3, 4, ..] | [b'P', b'K', 5, 6, ..] => Self::Zip,
            [b'%', b'P', b'D', b'F', b'-', b'1'..=b'2', b'.', ..] => {
                Self::Foreign("a PDF document")
            }
            _ => Self::of_unpacked(head, dialect),
        }
    }

    fn of_unpacked(head: &[u8], dialect: &Dialect) -> Self {
        let controls = head
            .iter()
            .filter(|byte| matches!(byte, 2..=6 | 14..=26))
            .count();
        let zeros = memchr::memchr_iter(0, head).count();
        // One control character is allowed if it is Ctrl-Z, which ends DOS text files.
        let has_controls = controls > usize::from(head.contains(&0x1a));
        let is_utf8 = !std::str::from_utf8(head).is_err_and(|error| error.error_len().is_some());
        // Plain text may begin with a printable signature such as `ORC`, so require binary bytes too.
        let signed = FOREIGN.iter().find(|(at, signature, _)| {
            head.get(*at..)
                .is_some_and(|rest| rest.starts_with(signature))
                && (zeros > 0
                    || (has_controls && !is_utf8)
                    || !signature.iter().all(u8::is_ascii_graphic))
        });
        let encoding = Encoding::for_bom(head)
            .map(|(marked, _)| marked)
            .or(dialect.named_encoding());
        if let Some((.., name)) = signed {
            Self::Foreign(name)
        } else if encoding.is_none()
            && (zeros * 4 > head.len() || zeros > 0 && controls * 32 > head.len())
        {
            Self::Foreign("binary data (or UTF-16 that needs --encoding utf-16le or utf-16be)")
        } else {
            Self::Text(encoding.filter(|encoding| *encoding != UTF_8))
        }
    }
}

/// Returns true if the lines of a text end with a carriage return alone.
pub(crate) fn ends_lines_with_return(head: &[u8]) -> bool {
    head.trim_ascii_end().contains(&b'\r') && !head.contains(&b'\n')
}

/// Returns the error for a file of the unreadable format `what`.
pub(crate) fn refusal(name: &str, what: &str) -> Error {
    Error::Lasting(format!(
        "{name} is {what}, which a job does not read as text: unpack or convert it, leave it out of \
         --input, or pass its bytes on with --encoding bytes"
    ))
}
