//! BITFIELD: integers of any width, anywhere in a string.
//!
//! A request is a list of steps that see each other's effect. They are parsed before logging, and are logged
//! as sixteen bytes each:
//!
//! ```text
//! | verb 1 | overflow 1 | sign 1 | bits 1 | offset in bits 4 | operand 8 |
//! ```

use std::ops::Range;

use kvorum_keyspace::{KeyAccess, Located, Rule, Text};
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, Keyword, Replies};

use crate::encode::{Encoder, number};
use crate::limits::VALUE_BYTES_MAX;
use crate::refusal::{Refusal, SYNTAX};
use crate::spec::{Clock, Cost, Event, Flags, Group, ONE_KEY, Spec};
use crate::types::strings::bits::{WRONG_OFFSET, parse_offset};
use crate::types::strings::{has_arg, string_bytes_max, text, text_or_reply};

const BITFIELD: u16 = 25;
const BITFIELD_RO: u16 = 26;

pub(super) const SPECS: &[Spec] = &[
    Spec::write(BITFIELD, "bitfield", -2, resolve_bitfield, apply_bitfield)
        .flags(Flags::DENYOOM)
        .keys(ONE_KEY, &["RW", "access", "update", "variable_flags"])
        .access_notes("This command allows both access and modification of the key")
        .clock(Clock::Unused)
        .cost(|_| Cost::Anything)
        .less_access(|args| only_gets(args).then_some(&["RO", "access"]))
        .event(Event::Named("setbit"))
        .docs(Group::Bitmap, "3.2.0")
        .summary("Reads, sets and increments integers of any width in a string.")
        .complexity("O(N) in the number of operations"),
    Spec::read(BITFIELD_RO, "bitfield_ro", -2, bitfield_ro)
        .flags(Flags::FAST)
        .keys(ONE_KEY, &["RO", "access"])
        .clock(Clock::Unused)
        .docs(Group::Bitmap, "6.0.0")
        .summary("Reads integers of any width in a string.")
        .complexity("O(N) in the number of operations"),
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Verb {
    Get = 0,
    Set = 1,
    Add = 2,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Overflow {
    /// On overflow, the field keeps the lowest bits of the result.
    Wrap = 0,
    /// Clamps to the nearest value that fits.
    Saturate = 1,
    /// On overflow, nothing is written.
    Fail = 2,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Step {
    verb: Verb,
    overflow: Overflow,
    is_signed: bool,
    /// The field's width: 1 to 64 bits; at most 63 if unsigned.
    width: u8,
    /// The offset of the field's first bit.
    offset: u32,
    operand: i64,
}

const STEP_BYTES: usize = 16;

impl Step {
    fn put(self, out: &mut Vec<u8>) {
        let kind = [self.verb as u8, self.overflow as u8];
        out.extend_from_slice(&kind);
        out.extend_from_slice(&[u8::from(self.is_signed), self.width]);
        out.extend_from_slice(&self.offset.to_le_bytes());
        out.extend_from_slice(&self.operand.to_le_bytes());
    }

    fn take(bytes: &[u8]) -> Self {
        Self {
            verb: match bytes[0] {
                0 => Verb::Get,
                1 => Verb::Set,
                _ => Verb::Add,
            },
            overflow: match bytes[1] {
                0 => Overflow::Wrap,
                1 => Overflow::Saturate,
                _ => Overflow::Fail,
            },
            is_signed: bytes[2] != 0,
            width: bytes[3],
            offset: u32::from_le_bytes([bytes[4], bytes[5], bytes[6], bytes[7]]),
            operand: number(&bytes[8..STEP_BYTES]) as i64,
        }
    }

    /// Returns the half-open range of bytes that the operation touches.
    fn bytes(self) -> (usize, usize) {
        let last = self.offset as usize + usize::from(self.width) - 1;
        (self.offset as usize / 8, last / 8 + 1)
    }

    /// Runs the operation on `text`, the part of the string from byte `begin` on. Bytes past its end read as
    /// zeros. Returns `None` on an overflow under OVERFLOW FAIL.
    fn run(self, text: &mut [u8], begin: usize) -> Option<i64> {
        let offset = self.offset as usize - begin * 8;
        let old = self.signed(read(text, offset, self.width));
        let wanted = match self.verb {
            Verb::Get => return Some(old),
            Verb::Add => i128::from(old) + i128::from(self.operand),
            Verb::Set if self.is_signed => i128::from(self.operand),
            // A negative operand is read as a large unsigned number.
            Verb::Set => i128::from(self.operand as u64),
        };
        let new = self.fit(wanted)?;
        write(text, offset, self.width, new as u64);
        Some(if self.verb == Verb::Set { old } else { new })
    }

    /// Interprets the lowest `width` bits as this field's integer type, with sign extension if it is signed.
    fn signed(self, bits: u64) -> i64 {
        let unused = 64 - u32::from(self.width);
        match self.is_signed {
            true => (bits << unused) as i64 >> unused,
            false => bits as i64,
        }
    }

    fn fit(self, wanted: i128) -> Option<i64> {
        let (low, high) = match self.is_signed {
            true => (-1i128 << (self.width - 1), (1i128 << (self.width - 1)) - 1),
            false => (0, (1i128 << self.width) - 1),
        };
        if (low..=high).contains(&wanted) {
            return Some(wanted as i64);
        }
        match self.overflow {
            Overflow::Wrap => Some(self.signed(wanted as u64 & u64::MAX >> (64 - self.width))),
            Overflow::Saturate => Some(wanted.clamp(low, high) as i64),
            Overflow::Fail => None,
        }
    }
}

/// The most bytes that a field spans: 64 unaligned bits.
const SPAN_BYTES: usize = 9;

/// Loads the bytes that a field at bit `offset` may span, as one big-endian number.
fn span(text: &[u8], offset: usize) -> u128 {
    let mut span = [0; 16];
    let from = text.get(offset / 8..).unwrap_or_default();
    let len = from.len().min(SPAN_BYTES);
    span[..len].copy_from_slice(&from[..len]);
    u128::from_be_bytes(span)
}

/// Returns the right shift that moves a field to the lowest bits of the number that `span` loads.
fn shift(offset: usize, width: u8) -> usize {
    128 - offset % 8 - usize::from(width)
}

fn read(text: &[u8], offset: usize, width: u8) -> u64 {
    let low = span(text, offset) >> shift(offset, width);
    low as u64 & u64::MAX >> (64 - width)
}

fn write(text: &mut [u8], offset: usize, width: u8, bits: u64) {
    let (shift, mask) = (shift(offset, width), u64::MAX >> (64 - width));
    let others = span(text, offset) & !(u128::from(mask) << shift);
    let span = (others | u128::from(bits & mask) << shift).to_be_bytes();
    let place = &mut text[offset / 8..];
    let len = place.len().min(SPAN_BYTES);
    place[..len].copy_from_slice(&span[..len]);
}

/// Parses the operations of a BITFIELD request, with errors in Redis's order.
fn parse(args: Args<'_>, has_long_strings: bool) -> Result<Vec<Step>, Refusal> {
    let (mut steps, mut overflow, mut rest) = (Vec::new(), Overflow::Wrap, args.cursor_from(2));
    while let Some(arg) = rest.keyword() {
        let verb = match &*arg {
            b"get" if rest.has(2) => Verb::Get,
            b"set" if rest.has(3) => Verb::Set,
            b"incrby" if rest.has(3) => Verb::Add,
            b"overflow" => {
                overflow = match &*Keyword::of(rest.value()?) {
                    b"wrap" => Overflow::Wrap,
                    b"sat" => Overflow::Saturate,
                    b"fail" => Overflow::Fail,
                    _ => return Err(Refusal::new("ERR Invalid OVERFLOW type specified")),
                };
                continue;
            }
            _ => return Err(SYNTAX),
        };
        let (is_signed, width) = parse_type(rest.value()?)?;
        let offset = parse_offset(rest.value()?, Some(width), has_long_strings)?;
        let last_byte = (offset + u64::from(width) - 1) / 8;
        if verb != Verb::Get && last_byte >= string_bytes_max(has_long_strings) as u64 {
            return Err(Refusal::new(WRONG_OFFSET));
        }
        let operand = match verb {
            Verb::Get => 0,
            _ => rest.integer()?,
        };
        steps.push(Step {
            verb,
            overflow,
            is_signed,
            width,
            offset: offset as u32,
            operand,
        });
    }
    Ok(steps)
}

fn parse_type(text: &[u8]) -> Result<(bool, u8), Refusal> {
    let parsed = match text.split_first() {
        Some((b'i', width)) => Some((true, width, 64)),
        Some((b'u', width)) => Some((false, width, 63)),
        _ => None,
    };
    let width = parsed.and_then(|(is_signed, width, width_max)| {
        let width = parse_integer(width).filter(|width| (1..=width_max).contains(width))?;
        Some((is_signed, width as u8))
    });
    width.ok_or_else(|| {
        Refusal::new(
            "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
        )
    })
}

fn resolve_bitfield(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let mut steps = Vec::new();
    for step in parse(args, out.follows(Rule::LongStrings))? {
        step.put(&mut steps);
    }
    out.begin(BITFIELD, 2)
        .argument(args.get(1))
        .argument(&steps);
    Ok(())
}

fn apply_bitfield(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let (steps, _) = args.get(1).as_chunks::<STEP_BYTES>();
    let steps: Vec<Step> = steps.iter().map(|step| Step::take(step)).collect();
    let at = keyspace.locate(args.get(0));
    // In a long string, run the operations one by one. A joint run would copy all bytes between their fields.
    let is_long = reach(&steps).end > VALUE_BYTES_MAX && keyspace.follows(Rule::LongStrings);
    let runs = steps.chunks(if is_long { 1 } else { usize::MAX });
    runs.clone()
        .for_each(|steps| keyspace.meter().on_bytes(reach(steps).len()));
    if text_or_reply(keyspace.settled(at), replies).is_some() {
        write_reply(
            &runs
                .flat_map(|steps| run_together(keyspace, at, steps))
                .collect::<Vec<_>>(),
            replies,
        );
    }
}

/// Runs BITFIELD operations as one change of a string.
fn run_together(keyspace: &mut KeyAccess, at: Located<'_>, steps: &[Step]) -> Vec<Option<i64>> {
    let (reach, old) = (
        reach(steps),
        text(keyspace.found(at)).ok().flatten().unwrap_or_default(),
    );
    let writes = steps.iter().filter(|step| step.verb != Verb::Get);
    // The string grows to cover every write, even one that fails.
    let len = writes.map(|step| step.bytes().1).max();
    let (mut window, begin) = (window(&reach, old), reach.start);
    let results: Vec<_> = (steps.iter())
        .map(|step| step.run(&mut window, begin))
        .collect();
    if let Some(len) = len {
        let end = len.max(old.len()).min(begin + window.len());
        let new = &window[..end - begin];
        if *old.part(begin..end) != *new {
            keyspace.write(at, begin, new);
        }
    }
    results
}

/// Returns the bytes from the first to the last that any operation touches.
fn reach(steps: &[Step]) -> Range<usize> {
    let begin = steps.iter().map(|step| step.bytes().0).min().unwrap_or(0);
    let end = steps.iter().map(|step| step.bytes().1).max().unwrap_or(0);
    begin..end
}

/// Returns a range of a string's bytes, padded with zeros past its end.
fn window(reach: &Range<usize>, text: Text<'_>) -> Vec<u8> {
    let mut window = text.part(reach.clone()).into_owned();
    window.resize(reach.len(), 0);
    window
}

fn write_reply(results: &[Option<i64>], replies: &mut Replies<'_>) {
    replies.array(results.len());
    for result in results {
        match result {
            Some(number) => replies.integer(*number),
            None => replies.null(),
        }
    }
}

fn bitfield_ro(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let steps = match parse(args, keyspace.follows(Rule::LongStrings)) {
        Ok(steps) => steps,
        Err(refusal) => return refusal.reply(replies),
    };
    if steps.iter().any(|step| step.verb != Verb::Get) {
        return replies.error("ERR BITFIELD_RO only supports the GET subcommand");
    }
    let Some(text) = text_or_reply(keyspace.get(args.get(1)), replies) else {
        return;
    };
    let bytes_of = |step: &Step| {
        text.unwrap_or_default()
            .part(step.bytes().0..step.bytes().1)
    };
    let results: Vec<_> = (steps.iter())
        .map(|step| Some(step.signed(read(&bytes_of(step), step.offset as usize % 8, step.width))))
        .collect();
    write_reply(&results, replies);
}

fn only_gets(request: Args<'_>) -> bool {
    !has_arg(request, 2, b"set") && !has_arg(request, 2, b"incrby")
}
#[cfg(test)]
mod tests {
    use kvorum_base::Prng;

    use super::*;

    /// Compares with a bit-by-bit model.
    #[test]
    fn what_is_written_is_read_and_nothing_else_changes() {
        let mut prng = Prng::new(1);
        for _ in 0..20_000 {
            let mut text: Vec<u8> = (0..20).map(|_| prng.below(256) as u8).collect();
            let before = text.clone();
            let width = prng.range(1, 64) as u8;
            let offset = prng.below(160 - u64::from(width) + 1) as usize;
            let bits = prng.next_u64() & u64::MAX >> (64 - width);
            write(&mut text, offset, width, bits);
            assert_eq!(read(&text, offset, width), bits);
            for at in 0..160 {
                let bit = |text: &[u8]| text[at / 8] >> (7 - at % 8) & 1;
                let expected = if (offset..offset + usize::from(width)).contains(&at) {
                    (bits >> (offset + usize::from(width) - 1 - at)) as u8 & 1
                } else {
                    bit(&before)
                };
                assert_eq!(bit(&text), expected, "bit {at}, {width} bits at {offset}");
            }
        }
    }

    #[test]
    fn steps_come_back() {
        let step = Step {
            verb: Verb::Add,
            overflow: Overflow::Fail,
            is_signed: true,
            width: 64,
            offset: 268_435_455,
            operand: -5,
        };
        let mut bytes = Vec::new();
        step.put(&mut bytes);
        assert_eq!(bytes.len(), STEP_BYTES);
        assert_eq!(Step::take(&bytes), step);
    }
}
