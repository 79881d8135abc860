//! Strings as bitmaps: bit 0 is the most significant bit of the first byte.
//!
//! Missing bits count as zeros: past the end, in the shorter of several strings, and in an absent key. Only
//! BITPOS distinguishes an absent key from an empty string, as in Redis.

use kvorum_keyspace::{KeyAccess, Rule, Text, Value};
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, Replies};

use crate::encode::{Encoder, number};
use crate::limits::{BITOP_BYTES_MAX, VALUE_BYTES_MAX};
use crate::refusal::{NOT_AN_INTEGER, Refusal, STOPPED, SYNTAX};
use crate::spec::{Clock, Cost, Event, Flags, Group, Keys, ONE_KEY, Spec, Traits};
use crate::types::strings::{put_made, string_bytes_max, text, text_or_reply};
use crate::work::Work;

const SETBIT: u16 = 20;
const GETBIT: u16 = 21;
const BITCOUNT: u16 = 22;
const BITPOS: u16 = 23;
const BITOP: u16 = 24;

pub(super) const SPECS: &[Spec] = &[
    Spec::write(SETBIT, "setbit", 4, resolve_setbit, apply_setbit)
        .flags(Flags::DENYOOM)
        .keys(ONE_KEY, &["RW", "access", "update"])
        .clock(Clock::Unused)
        .cost(|args| Cost::of_offset(number(args.get(1)) / 8))
        .docs(Group::Bitmap, "2.2.0")
        .summary("Sets a bit of a string, and returns its old value."),
    Spec::read(GETBIT, "getbit", 3, getbit)
        .flags(Flags::FAST)
        .keys(ONE_KEY, &["RO", "access"])
        .clock(Clock::Unused)
        .docs(Group::Bitmap, "2.2.0")
        .summary("Returns a bit of a string."),
    Spec::long(BITCOUNT, "bitcount", -2, |keys, args| bitcount(keys, args))
        .keys(ONE_KEY, &["RO", "access"])
        .clock(Clock::Unused)
        .cost(|_| Cost::Reply)
        .docs(Group::Bitmap, "2.6.0")
        .summary("Counts the bits that are set in a string.")
        .complexity("O(N) in the length of the string"),
    Spec::long(BITPOS, "bitpos", -3, |keys, args| bitpos(keys, args))
        .keys(ONE_KEY, &["RO", "access"])
        .clock(Clock::Unused)
        .cost(|_| Cost::Reply)
        .docs(Group::Bitmap, "2.8.7")
        .summary("Finds the first 0 or 1 bit in a string.")
        .complexity("O(N) in the length of the string"),
    Spec::write(BITOP, "bitop", -4, resolve_bitop, apply_bitop)
        .flags(Flags::DENYOOM)
        .keys(TARGET_AND_SOURCES, &["RO", "access"])
        .first_key(&["OW", "update"])
        .clock(Clock::Unused)
        .event(Event::Named("set"))
        .traits(Traits::ONLY_DEL_EVENT)
        .docs(Group::Bitmap, "2.6.0")
        .summary("Stores a bitwise combination of strings in another key.")
        .complexity("O(N) in the length of the strings"),
];

const TARGET_AND_SOURCES: Keys = Keys::range(2, -1, 1);

pub(super) const WRONG_OFFSET: &str = "ERR bit offset is not an integer or out of range";

/// Parses a bit offset. `#N`, where allowed, is N times the field width.
pub(super) fn parse_offset(
    text: &[u8],
    width: Option<u8>,
    has_long_strings: bool,
) -> Result<u64, Refusal> {
    let (digits, scale) = match (width, text.strip_prefix(b"#")) {
        (Some(width), Some(digits)) => (digits, i64::from(width)),
        _ => (text, 1),
    };
    parse_integer(digits)
        .map(|offset| offset.wrapping_mul(scale))
        .filter(|offset| *offset >= 0 && offset >> 3 < string_bytes_max(has_long_strings) as i64)
        .map(|offset| offset as u64)
        .ok_or_else(|| Refusal::new(WRONG_OFFSET))
}

fn resolve_setbit(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let offset = parse_offset(args.get(2), None, out.follows(Rule::LongStrings))?;
    let bit = match parse_integer(args.get(3)) {
        Some(bit @ 0..=1) => bit as u8,
        _ => {
            return Err(Refusal::new("ERR bit is not an integer or out of range"));
        }
    };
    out.begin(SETBIT, 3)
        .argument(args.get(1))
        .argument(&offset.to_le_bytes())
        .argument(&[bit]);
    Ok(())
}

fn apply_setbit(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let at = keyspace.locate(args.get(0));
    let (offset, is_set) = (number(args.get(1)), args.get(2) == [1]);
    let (index, mask) = ((offset / 8) as usize, 0x80 >> (offset % 8));
    let Some(old) = text_or_reply(keyspace.settled(at), replies) else {
        return;
    };
    let byte = old.unwrap_or_default().chunk_at(index).first().copied();
    let changed = byte.unwrap_or(0) & !mask | if is_set { mask } else { 0 };
    if byte != Some(changed) {
        keyspace.write(at, index, &[changed]);
    }
    replies.integer(i64::from(byte.unwrap_or(0) & mask != 0));
}

fn getbit(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let offset = match parse_offset(args.get(2), None, keyspace.follows(Rule::LongStrings)) {
        Ok(offset) => offset,
        Err(refusal) => return refusal.reply(replies),
    };
    if let Some(text) = text_or_reply(keyspace.get(args.get(1)), replies) {
        let chunk = text.unwrap_or_default().chunk_at((offset / 8) as usize);
        let byte = chunk.first().copied().unwrap_or(0);
        replies.integer(i64::from(byte & 0x80 >> (offset % 8) != 0));
    }
}

/// An inclusive range of a string, in bytes or bits. Negative positions count from the end.
#[derive(Clone, Copy)]
struct Part {
    start: i64,
    end: Option<i64>,
    is_of_bits: bool,
}

const WHOLE: Part = Part {
    start: 0,
    end: None,
    is_of_bits: false,
};

impl Part {
    /// Parses start, end and unit from argument `at` on. Redis checks the unit before the end for BITPOS, and
    /// after it for BITCOUNT.
    fn parse(args: Args<'_>, at: usize, unit_first: bool) -> Result<Self, Refusal> {
        let number = |at: usize| parse_integer(args.get(at)).ok_or(NOT_AN_INTEGER);
        let end = || (args.len() > at + 1).then(|| number(at + 1)).transpose();
        let unit = || match args.cursor_from(at + 2).keyword().as_deref() {
            None | Some(b"byte") => Ok(false),
            Some(b"bit") => Ok(true),
            Some(_) => Err(SYNTAX),
        };
        let start = number(at)?;
        let (end, is_of_bits) = if unit_first {
            let unit = unit()?;
            (end()?, unit)
        } else {
            (end()?, unit()?)
        };
        Ok(Self {
            start,
            end,
            is_of_bits,
        })
    }

    /// Returns the range's first and last bit in a string of `len` bytes; `None` if the range is empty.
    fn within(self, len: usize) -> Option<(usize, usize)> {
        let total = len as i64 * if self.is_of_bits { 8 } else { 1 };
        let from_end = |position: i64| match position {
            ..0 => total.saturating_add(position).max(0),
            _ => position,
        };
        let start = from_end(self.start);
        let end = self.end.map_or(total, from_end).min(total - 1);
        if start > end {
            return None;
        }
        let (start, end) = (start as usize, end as usize);
        Some(match self.is_of_bits {
            true => (start, end),
            false => (start * 8, end * 8 + 7),
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Wanted {
    /// Count the set bits.
    Count,
    /// Find the first set or clear bit.
    First { set: bool },
}

/// An incremental scan over a range of bits.
#[derive(Debug)]
struct BitScan {
    string: Value,
    /// The offsets of the first and the last bit to scan.
    bits: (usize, usize),
    /// The offset of the next byte to scan.
    at: usize,
    wanted: Wanted,
    /// BITCOUNT's count or BITPOS's position so far. Initially the reply for a scan that finds nothing.
    result: i64,
}

/// The bytes that BITCOUNT or BITPOS scans per unit of work, which is about a nanosecond.
const BYTES_PER_UNIT: u64 = 3;

impl BitScan {
    fn new(string: Value, bits: (usize, usize), wanted: Wanted, otherwise: i64) -> Self {
        let mut scan = Self {
            string,
            bits,
            at: bits.0 / 8,
            wanted,
            result: otherwise,
        };
        if wanted == Wanted::Count {
            // The scan counts whole bytes, so subtract the edge bytes' set bits outside the range.
            let (first, last) = (bits.0 / 8, bits.1 / 8);
            let edges = if first == last {
                &[first][..]
            } else {
                &[first, last]
            };
            let outside = edges
                .iter()
                .map(|at| scan.string.text().chunk_at(*at)[0] & !scan.mask(*at));
            scan.result -= ones(&outside.collect::<Vec<u8>>());
        }
        scan
    }

    /// Returns the mask of the bits of byte `at` that are inside the range.
    fn mask(&self, at: usize) -> u8 {
        let (first, last) = self.bits;
        let from_first = if at == first / 8 {
            0xff >> (first % 8)
        } else {
            0xff
        };
        let to_last = if at == last / 8 {
            0xff << (7 - last % 8)
        } else {
            0xff
        };
        from_first & to_last
    }

    /// Finds the first set or clear bit before byte `end`. It skips whole blocks, since most are uniform.
    fn find(&mut self, end: usize, set: bool) -> Option<usize> {
        const BLOCK: usize = 64;
        let other = if set { 0 } else { 0xff };
        let is_plain =
            |block: &[u8]| block.iter().fold(0, |found, byte| found | (byte ^ other)) == 0;
        while self.at < end {
            let block = self
                .string
                .text()
                .chunks(self.at..end.min(self.at + BLOCK))
                .next()?;
            if !is_plain(block) {
                for at in self.at..self.at + block.len() {
                    let hits = (block[at - self.at] ^ other) & self.mask(at);
                    if hits != 0 {
                        return Some(at * 8 + hits.leading_zeros() as usize);
                    }
                }
            }
            self.at += block.len();
        }
        None
    }
}

/// Counts the set bits, eight bytes at a time.
fn ones(text: &[u8]) -> i64 {
    let (words, rest) = text.as_chunks();
    let mut count = 0;
    for word in words {
        count += i64::from(u64::from_le_bytes(*word).count_ones());
    }
    let rest = rest.iter();
    count + rest.map(|byte| i64::from(byte.count_ones())).sum::<i64>()
}

impl Work for BitScan {
    fn step(&mut self, units: u64) -> bool {
        let all = self.bits.1 / 8 + 1;
        let end = all.min(self.at + (units * BYTES_PER_UNIT) as usize);
        match self.wanted {
            Wanted::Count => {
                self.result += self
                    .string
                    .text()
                    .chunks(self.at..end)
                    .map(ones)
                    .sum::<i64>();
                self.at = end;
            }
            Wanted::First { set } => {
                if let Some(found) = self.find(end, set) {
                    self.result = found as i64;
                    return true;
                }
            }
        }
        self.at == all
    }

    fn reply(&self, replies: &mut Replies<'_>) {
        replies.integer(self.result);
    }

    fn units(&self) -> u64 {
        (self.bits.1 / 8 - self.bits.0 / 8) as u64 / BYTES_PER_UNIT + 1
    }

    fn bytes(&self) -> u64 {
        // A long string is shared copy-on-write, so only chunks overwritten during the scan take extra
        // memory.
        self.string.text().len().min(VALUE_BYTES_MAX) as u64
    }
}

/// A BITCOUNT or BITPOS result that is known without scanning the string.
#[derive(Debug)]
struct Known(i64);

impl Work for Known {
    fn step(&mut self, _: u64) -> bool {
        true
    }

    fn reply(&self, replies: &mut Replies<'_>) {
        replies.integer(self.0);
    }

    fn units(&self) -> u64 {
        1
    }
}

fn bitcount(keyspace: &KeyAccess, args: Args<'_>) -> Box<dyn Work> {
    let part = match args.len() {
        2 => Ok(WHOLE),
        4 | 5 => Part::parse(args, 2, false),
        _ => Err(SYNTAX),
    };
    let (part, text) = match part.and_then(|part| Ok((part, text(keyspace.get(args.get(1)))?))) {
        Ok(found) => found,
        Err(refusal) => return Box::new(refusal),
    };
    // Check for a reversed range before clamping, which moves all positions before the start to 0.
    let is_backwards = part.start < 0 && part.end.is_some_and(|end| end < 0 && part.start > end);
    let bits = text.and_then(|text| Some((text, part.within(text.len())?)));
    match bits {
        Some((text, bits)) if !is_backwards => {
            Box::new(BitScan::new(text.to_value(), bits, Wanted::Count, 0))
        }
        _ => Box::new(Known(0)),
    }
}

fn bitpos(keyspace: &KeyAccess, args: Args<'_>) -> Box<dyn Work> {
    let wanted = match parse_integer(args.get(2)) {
        Some(bit @ 0..=1) => Ok(bit == 1),
        Some(_) => Err(Refusal::new("ERR The bit argument must be 1 or 0.")),
        None => Err(NOT_AN_INTEGER),
    };
    let part = wanted.and_then(|set| match args.len() {
        3 => Ok((set, WHOLE)),
        4..=6 => Ok((set, Part::parse(args, 3, true)?)),
        _ => Err(SYNTAX),
    });
    let found = part.and_then(|(set, part)| Ok((set, part, text(keyspace.get(args.get(1)))?)));
    let (set, part, text) = match found {
        Ok(found) => found,
        Err(refusal) => return Box::new(refusal),
    };
    let Some(text) = text else {
        return Box::new(Known(if set { -1 } else { 0 }));
    };
    let len = text.len();
    let Some(bits) = part.within(len) else {
        return Box::new(Known(-1));
    };
    // Without an explicit end, the string counts as zero-padded.
    let otherwise = match (set, part.end) {
        (false, None) => len as i64 * 8,
        _ => -1,
    };
    let wanted = Wanted::First { set };
    Box::new(BitScan::new(text.to_value(), bits, wanted, otherwise))
}

/// The operators of BITOP, as they are encoded in the log.
mod operation {
    pub(super) const AND: u8 = 0;
    pub(super) const OR: u8 = 1;
    pub(super) const XOR: u8 = 2;
    pub(super) const NOT: u8 = 3;
    /// BITOP DIFF: the result has the bits that are set in the first string and in no other.
    pub(super) const DIFF: u8 = 4;
    /// BITOP DIFF1: the result has the bits that are set in any other string but not in the first.
    pub(super) const DIFF1: u8 = 5;
    /// BITOP ANDOR: the result has the bits that are set in the first string and in any other.
    pub(super) const ANDOR: u8 = 6;
    /// BITOP ONE: the result has the bits that are set in exactly one string.
    pub(super) const ONE: u8 = 7;
}

fn resolve_bitop(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let known = [
        (&b"and"[..], operation::AND),
        (b"or", operation::OR),
        (b"xor", operation::XOR),
        (b"not", operation::NOT),
        (b"diff", operation::DIFF),
        (b"diff1", operation::DIFF1),
        (b"andor", operation::ANDOR),
        (b"one", operation::ONE),
    ];
    let is_known = |operation| operation <= operation::NOT || out.follows(Rule::NewerCommands);
    let mut known = known.into_iter().filter(|(_, one)| is_known(*one));
    let (name, operation) = known
        .find(|(name, _)| args.get(1).eq_ignore_ascii_case(name))
        .ok_or(SYNTAX)?;
    if operation == operation::NOT && args.len() != 4 {
        return Err(Refusal::new(
            "ERR BITOP NOT must be called with a single source key.",
        ));
    }
    if (operation::DIFF..=operation::ANDOR).contains(&operation) && args.len() < 5 {
        let text = b" must be called with at least two source keys.";
        let name = name.to_ascii_uppercase();
        return Err(Refusal::new([b"ERR BITOP ", &name[..], text].concat()));
    }
    out.begin(BITOP, args.len() - 1).argument(&[operation]);
    out.arguments(args, 2);
    Ok(())
}

fn apply_bitop(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let result = match combined(keyspace, args.get(0)[0], args.skip(2)) {
        Ok(result) => result,
        Err(refusal) => return refusal.reply(replies),
    };
    let (at, len) = (keyspace.locate(args.get(1)), result.len());
    if len > 0 {
        put_made(keyspace, at, result);
    } else if keyspace.settled(at).is_some() {
        keyspace.remove(at);
    }
    replies.integer(len as i64);
}

/// Computes BITOP DIFF, DIFF1, ANDOR or ONE of `first` and `others`, none of which is longer than `first`.
fn against_others(operation: u8, mut first: Vec<u8>, others: &[&[u8]]) -> Vec<u8> {
    let (mut any, mut several) = (vec![0; first.len()], vec![0; first.len()]);
    for other in others {
        for ((any, several), byte) in any.iter_mut().zip(&mut several).zip(*other) {
            *several |= *any & byte;
            *any |= byte;
        }
    }
    for ((byte, any), several) in first.iter_mut().zip(any).zip(several) {
        *byte = match operation {
            operation::DIFF => *byte & !any,
            operation::DIFF1 => !*byte & any,
            operation::ANDOR => *byte & any,
            _ => (*byte ^ any) & !several,
        };
    }
    first
}

fn combined(keyspace: &KeyAccess, operation: u8, keys: Args<'_>) -> Result<Vec<u8>, Refusal> {
    let texts = keys.iter().map(|key| {
        let text = text(keyspace.get(key))?;
        Ok(text.unwrap_or_default())
    });
    let mut texts = texts.collect::<Result<Vec<Text<'_>>, Refusal>>()?;
    let bytes: usize = texts.iter().map(|text| text.len()).sum();
    if !keyspace.permits(bytes <= BITOP_BYTES_MAX, bytes as u64 / 2) {
        return Err(Refusal::new(format!(
            "ERR BITOP of {bytes} bytes would hold up everything else: at most {BITOP_BYTES_MAX} bytes at \
             once, so combine fewer or shorter strings in each call"
        )));
    }
    let len = texts.iter().map(|text| text.len()).max().unwrap_or(0);
    if !keyspace.has_room_for(2 * len as u64) {
        return Err(STOPPED);
    }
    keyspace.guard().note_written(len as u64);
    keyspace.meter().on_bytes(bytes + len);
    if operation > operation::NOT {
        keyspace.meter().on_bytes(2 * len);
    }
    // Sort by falling length, so that the loop can drop the strings whose end it has passed. Those all read
    // as zeros, so it needs only one of them.
    texts[1..].sort_by_key(|text| std::cmp::Reverse(text.len()));
    let mut result = Vec::with_capacity(len);
    for start in (0..len).step_by(COMBINED_BYTES) {
        let range = start..len.min(start + COMBINED_BYTES);
        texts.truncate(2 + texts[1..].partition_point(|text| text.len() > start));
        let parts: Vec<_> = texts.iter().map(|text| text.part(range.clone())).collect();
        result.extend(combined_parts(
            operation,
            &parts.iter().map(AsRef::as_ref).collect::<Vec<_>>(),
            range.len(),
        ));
    }
    Ok(result)
}

/// The bytes of each string that BITOP processes at a time.
const COMBINED_BYTES: usize = 64 << 10;

fn combined_parts(operation: u8, texts: &[&[u8]], len: usize) -> Vec<u8> {
    let mut result = texts[0].to_vec();
    result.resize(len, 0);
    if operation > operation::NOT {
        return against_others(operation, result, &texts[1..]);
    }
    if operation == operation::NOT {
        result.iter_mut().for_each(|byte| *byte = !*byte);
    }
    for text in &texts[1..] {
        let pairs = result.iter_mut().zip(text.iter());
        match operation {
            operation::AND => pairs.for_each(|(byte, other)| *byte &= other),
            operation::OR => pairs.for_each(|(byte, other)| *byte |= other),
            _ => pairs.for_each(|(byte, other)| *byte ^= other),
        }
    }
    if operation == operation::AND {
        let shortest = texts.iter().map(|text| text.len()).min().unwrap_or(0);
        result[shortest..].fill(0);
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks every range of a short string, in steps of every size, against a bit-by-bit model.
    #[test]
    fn bits_are_counted_and_found_as_one_by_one() {
        let texts: [&[u8]; 5] = [
            b"\x00\x00\x07\xff",
            b"\xff\xff\xfe",
            b"\x80",
            b"\x5a\x00\xa5",
            &[0; 150],
        ];
        for text in texts {
            let bit = |at: usize| text[at / 8] & 0x80 >> (at % 8) != 0;
            let len = text.len() * 8;
            for first in (0..len).step_by(if len > 100 { 37 } else { 1 }) {
                for last in first..len {
                    for (wanted, expected) in [
                        (
                            Wanted::Count,
                            (first..=last).filter(|at| bit(*at)).count() as i64,
                        ),
                        (Wanted::First { set: true }, index(first, last, bit)),
                        (
                            Wanted::First { set: false },
                            index(first, last, |at| !bit(at)),
                        ),
                    ] {
                        let none = if wanted == Wanted::Count { 0 } else { -1 };
                        let text = Text::Inline(text).to_value();
                        let mut scan = BitScan::new(text, (first, last), wanted, none);
                        let mut steps = 0;
                        while !scan.step(1) {
                            steps += 1;
                            assert!(steps < 200, "{wanted:?} of {first} to {last} does not end");
                        }
                        assert_eq!(scan.result, expected, "{wanted:?} of {first} to {last}");
                    }
                }
            }
        }
    }

    fn index(first: usize, last: usize, is: impl Fn(usize) -> bool) -> i64 {
        (first..=last).find(|at| is(*at)).map_or(-1, |at| at as i64)
    }
}
