//! The encoding of commands in the log.
//!
//! ```text
//! | operation, u16 LE | argument count, varint | count times: length, varint | bytes |
//! ```
//!
//! The encoding holds only facts: whatever can be checked or parsed from the request alone is done before
//! logging. Keys keep their request positions, minus one for the name, so that the command table finds them
//! here too. An encoded read (inside a session's command) keeps all its arguments, with an empty one for the
//! name.

use std::ops::Range;

use kvorum_base::cursor::{Reader, put_block, put_varint};
use kvorum_base::{Malformed, UnixMillis};
use kvorum_keyspace::{LEVEL_MAX, Rule};
use kvorum_resp::Args;

use crate::refusal::Refusal;

/// The number of arguments that can be decoded without allocating.
const FEW: usize = 8;

/// Appends one encoded command, argument by argument.
#[derive(Debug)]
pub struct Encoder<'a> {
    out: &'a mut Vec<u8>,
    /// An outer command, such as KVORUM.ONCE, to encode around this one: its operation number, and the bytes
    /// that begin its first argument.
    wrapping: Option<(u16, &'a [u8])>,
    level: u32,
}

impl<'a> Encoder<'a> {
    pub(crate) fn new(out: &'a mut Vec<u8>) -> Self {
        Self {
            out,
            wrapping: None,
            level: LEVEL_MAX,
        }
    }

    /// Sets the feature level for encoding a script's command. A client's command is validated once, by the
    /// primary. A script's command is validated by each replica, so it must follow the shard's feature level.
    pub(crate) fn at_level(self, level: u32) -> Self {
        Self { level, ..self }
    }

    pub(crate) fn follows(&self, rule: Rule) -> bool {
        rule.holds_at(self.level)
    }

    pub(crate) fn level(&self) -> u32 {
        self.level
    }

    /// Returns an encoder that nests its command in the outer command `operation`. The outer command's first
    /// argument is `head` followed by the inner operation number. The inner command's arguments come next.
    pub(crate) fn wrapped_in<'b>(&'b mut self, operation: u16, head: &'b [u8]) -> Encoder<'b> {
        Encoder {
            out: self.out,
            wrapping: Some((operation, head)),
            level: self.level,
        }
    }

    /// Opens the command; exactly `count` calls of [`Encoder::argument`] follow.
    pub(crate) fn begin(&mut self, operation: u16, count: usize) -> &mut Self {
        let Some((outer, head)) = self.wrapping else {
            self.out.extend_from_slice(&operation.to_le_bytes());
            put_varint(self.out, count as u64);
            return self;
        };
        self.out.extend_from_slice(&outer.to_le_bytes());
        put_varint(self.out, count as u64 + 1);
        put_varint(self.out, head.len() as u64 + 2);
        self.out.extend_from_slice(head);
        self.out.extend_from_slice(&operation.to_le_bytes());
        self
    }

    #[inline]
    pub(crate) fn argument(&mut self, bytes: &[u8]) -> &mut Self {
        put_block(self.out, bytes);
        self
    }

    pub(crate) fn arguments(&mut self, args: Args<'_>, from: usize) {
        for argument in args.iter().skip(from) {
            self.argument(argument);
        }
    }
}

/// One command from the log: its bytes, and the ranges of its arguments.
#[derive(Debug)]
pub(crate) struct Decoded<'a> {
    pub(crate) operation: u16,
    bytes: &'a [u8],
    few: [Range<u32>; FEW],
    many: Vec<Range<u32>>,
    count: usize,
}

impl<'a> Decoded<'a> {
    /// An empty placeholder, to be filled by [`Self::read`].
    pub(crate) const BLANK: Self = Self {
        operation: 0,
        bytes: &[],
        few: [const { 0..0 }; FEW],
        many: Vec::new(),
        count: 0,
    };

    /// Decodes a command by locating its arguments. Fails if bytes follow the last one.
    #[inline]
    pub(crate) fn new(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut decoded = Self::BLANK;
        decoded.read(bytes).map(|()| decoded)
    }

    /// Decodes the command in `bytes` into `self`, reusing the allocation of the previous command.
    #[inline]
    pub(crate) fn read(&mut self, bytes: &'a [u8]) -> Result<(), Malformed> {
        let mut reader = Reader::new(bytes);
        self.operation = reader.u16("operation")?;
        let count = reader.varint("argument count")? as usize;
        if count > reader.remaining() {
            return Err(reader.malformed("argument count"));
        }
        (self.bytes, self.count) = (bytes, count);
        let ranges = self.few.get_mut(..count).unwrap_or_else(|| {
            self.many.resize(count, 0..0);
            &mut self.many
        });
        for range in ranges {
            let len = reader.block("argument")?.len();
            let end = reader.position();
            *range = (end - len) as u32..end as u32;
        }
        reader.end("command")
    }

    #[inline]
    pub(crate) fn args(&self) -> Args<'_> {
        Args::new(self.bytes, self.ranges())
    }

    /// Returns `argument`, a slice of this command, with the lifetime of the underlying bytes.
    pub(crate) fn lasting(&self, argument: &[u8]) -> &'a [u8] {
        &self.bytes[argument.as_ptr().addr() - self.bytes.as_ptr().addr()..][..argument.len()]
    }

    pub(crate) fn argument(&self, at: usize) -> &'a [u8] {
        let range = &self.ranges()[at];
        &self.bytes[range.start as usize..range.end as usize]
    }

    fn ranges(&self) -> &[Range<u32>] {
        if self.count > FEW {
            &self.many
        } else {
            &self.few[..self.count]
        }
    }
}

/// Fuzz target: panics unless the input is refused, or is the only encoding of what it decodes to.
pub fn fuzz(data: &[u8]) {
    if let Ok(decoded) = Decoded::new(data) {
        let args = decoded.args();
        let mut again = Vec::new();
        let mut encoder = Encoder::new(&mut again);
        encoder.begin(decoded.operation, args.len());
        encoder.arguments(args, 0);
        assert_eq!(again, data, "a command has one encoding");
    }
    if let Ok(expiry) = LoggedExpiry::take(&mut Reader::new(data)) {
        let mut again = Vec::new();
        expiry.put(&mut again);
        assert!(data.starts_with(&again), "an end has one encoding");
    }
}

/// A key's expiry as the log encodes it. A relative time stays relative, because it counts from the log
/// entry's clock, which is not known yet when the command is encoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LoggedExpiry {
    /// The key does not expire.
    Never,
    /// The key keeps its current expiry time (KEEPTTL).
    AsBefore,
    /// This many milliseconds after the log entry's clock; before it if negative.
    After(i64),
    /// At this Unix time in milliseconds. A negative time is in the past.
    At(i64),
    /// The request's expiry is invalid, which is an error only if the key exists.
    Invalid,
}

/// The largest relative expiry in milliseconds. Redis refuses one that overflows an `i64` when added to the
/// current time; this fixed bound avoids that overflow for the next hundred years.
pub(crate) const RELATIVE_MS_MAX: i64 = i64::MAX - (1 << 42);

impl LoggedExpiry {
    /// Appends the encoded expiry: at most nine bytes, and none for `Never`.
    pub(crate) fn put(self, out: &mut Vec<u8>) {
        let (kind, number) = match self {
            LoggedExpiry::Never => return,
            LoggedExpiry::AsBefore => (1, None),
            LoggedExpiry::After(ms) => (2, Some(ms)),
            LoggedExpiry::At(ms) => (3, Some(ms)),
            LoggedExpiry::Invalid => (4, None),
        };
        out.push(kind);
        if let Some(number) = number {
            out.extend_from_slice(&number.to_le_bytes());
        }
    }

    pub(crate) fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        if reader.is_empty() {
            return Ok(LoggedExpiry::Never);
        }
        Ok(match reader.u8("kind of end")? {
            1 => LoggedExpiry::AsBefore,
            2 => LoggedExpiry::After(reader.u64("relative end")? as i64),
            3 => LoggedExpiry::At(reader.u64("absolute end")? as i64),
            4 => LoggedExpiry::Invalid,
            _ => return Err(reader.malformed("kind of end")),
        })
    }

    /// Reads an expiry from a logged argument.
    ///
    /// # Panics
    /// If it is malformed: the argument was encoded here.
    pub(crate) fn logged(reader: &mut Reader<'_>) -> Self {
        match Self::take(reader) {
            Ok(expiry) => expiry,
            Err(error) => panic!("a logged end: {error}"),
        }
    }

    /// Returns the absolute expiry time, if any, given the log entry's `clock`. Times before 1970 give 0.
    pub(crate) fn expiry(self, clock: UnixMillis) -> Option<UnixMillis> {
        let clock = i64::try_from(clock.get()).unwrap_or(i64::MAX);
        let ms = match self {
            LoggedExpiry::After(ms) => clock.saturating_add(ms),
            LoggedExpiry::At(ms) => ms,
            LoggedExpiry::Never | LoggedExpiry::AsBefore | LoggedExpiry::Invalid => return None,
        };
        Some(UnixMillis(ms.max(0) as u64))
    }
}

/// Decodes a logged argument that holds a little-endian `u64`.
pub(crate) fn number(bytes: &[u8]) -> u64 {
    let mut number = [0; 8];
    number.copy_from_slice(bytes);
    u64::from_le_bytes(number)
}

/// Logs a write with its arguments unchanged. For commands whose arguments need no parsing, and for those
/// where Redis reports an error about the key before one about the arguments.
pub(crate) fn as_it_is<const OPERATION: u16>(
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Result<(), Refusal> {
    out.begin(OPERATION, args.len() - 1).arguments(args, 1);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_come_back() {
        for count in [0, 1, 8, 9, 100] {
            let mut out = Vec::new();
            let mut encoder = Encoder::new(&mut out);
            encoder.begin(517, count);
            for number in 0..count {
                encoder.argument(format!("a{number}").as_bytes());
            }
            let decoded = Decoded::new(&out).expect("well formed");
            assert_eq!(decoded.operation, 517);
            let args: Vec<_> = decoded.args().iter().map(<[u8]>::to_vec).collect();
            let expected: Vec<_> = (0..count).map(|n| format!("a{n}").into_bytes()).collect();
            assert_eq!(args, expected);
            for end in 0..out.len() {
                assert!(Decoded::new(&out[..end]).is_err(), "cut at {end}");
            }
            fuzz(&out);
            out.push(0);
            assert!(Decoded::new(&out).is_err(), "a rest");
        }
    }

    #[test]
    fn nothing_stays_of_the_command_that_was_read_before() {
        let commands = [3, 100, 9, 0, 20, 8, 1].map(|count: usize| {
            let args: kvorum_resp::ArgsBuf = (0..count).map(|n| "a".repeat(n + count)).collect();
            let mut out = Vec::new();
            Encoder::new(&mut out)
                .begin(2, count)
                .arguments(args.as_args(), 0);
            (out, args)
        });
        let mut decoded = Decoded::BLANK;
        for (bytes, args) in &commands {
            decoded.read(bytes).expect("well formed");
            assert_eq!(decoded.args(), args.as_args());
        }
    }

    #[test]
    fn any_bytes_are_read_without_panic() {
        let mut prng = kvorum_base::Prng::new(1);
        for _ in 0..20_000 {
            let len = prng.below(40);
            let data: Vec<u8> = (0..len).map(|_| prng.below(256) as u8 % 12).collect();
            fuzz(&data);
        }
    }

    #[test]
    fn a_command_has_these_bytes() {
        let mut out = Vec::new();
        Encoder::new(&mut out)
            .begin(0x0102, 2)
            .argument(b"key")
            .argument(b"");
        assert_eq!(out, b"\x02\x01\x02\x03key\x00");
    }

    #[test]
    fn ends_come_back() {
        for expiry in [
            LoggedExpiry::Never,
            LoggedExpiry::AsBefore,
            LoggedExpiry::After(-5),
            LoggedExpiry::At(i64::MAX),
            LoggedExpiry::Invalid,
        ] {
            let mut out = Vec::new();
            expiry.put(&mut out);
            assert_eq!(LoggedExpiry::take(&mut Reader::new(&out)), Ok(expiry));
        }
        assert!(LoggedExpiry::take(&mut Reader::new(&[9])).is_err());
        assert_eq!(
            LoggedExpiry::After(5).expiry(UnixMillis(10)),
            Some(UnixMillis(15))
        );
        assert_eq!(
            LoggedExpiry::After(-50).expiry(UnixMillis(10)),
            Some(UnixMillis(0))
        );
        assert_eq!(LoggedExpiry::AsBefore.expiry(UnixMillis(10)), None);
    }
}
