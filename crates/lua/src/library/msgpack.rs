//! `cmsgpack`: encodes and decodes MessagePack.

use crate::library::{Arguments, Body, Failure, Results};
use crate::number;
use crate::run::Run;
use crate::value::{TableId, Value};

pub(super) const FUNCTIONS: &[(&str, Body)] = &[
    ("pack", pack),
    ("unpack", |run, arguments| unpack(run, arguments, None)),
    ("unpack_one", |run, arguments| {
        let offset = arguments.integer_or(1, 0)?;
        unpack(run, arguments, Some((1, offset)))
    }),
    ("unpack_limit", |run, arguments| {
        let limit = arguments.integer(1)?;
        let offset = arguments.integer_or(2, 0)?;
        unpack(run, arguments, Some((limit, offset)))
    }),
];

/// The deepest nesting of tables that is encoded. Deeper tables are written as nil.
const DEPTH_MAX: usize = 16;

/// The deepest nesting that is decoded.
const READ_DEPTH_MAX: usize = 1000;

/// The kilobytes of thread stack that are reserved for decoding and for encoding MessagePack.
const READING_LEVELS: u32 = 700;
const WRITING_LEVELS: u32 = 50;

fn pack(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    if arguments.values.is_empty() {
        return Err(arguments.wrong(0, "MessagePack pack needs input."));
    }
    run.room_for(WRITING_LEVELS)?;
    let mut out = Vec::new();
    for value in arguments.values {
        write(run, value, 0, &mut out)?;
    }
    run.take(out.len())?;
    Ok(Value::Text(out.into()).into())
}

/// Writes a length with the first type byte in `marks` that is wide enough: 8, 16 or 32 bits.
fn write_len(len: usize, marks: [Option<u8>; 3], out: &mut Vec<u8>) {
    match (marks, len) {
        ([Some(mark), ..], ..=0xff) => out.extend([mark, len as u8]),
        ([_, Some(mark), _], ..=0xffff) => {
            out.push(mark);
            out.extend((len as u16).to_be_bytes());
        }
        _ => {
            out.push(marks[2].unwrap_or_default());
            out.extend((len as u32).to_be_bytes());
        }
    }
}

fn write(run: &mut Run<'_>, value: &Value, depth: usize, out: &mut Vec<u8>) -> Result<(), Failure> {
    run.spend(10)?;
    match value {
        Value::Boolean(value) => out.push(0xc2 + u8::from(*value)),
        Value::Number(number) => write_number(*number, out),
        Value::Text(text) => {
            run.take(text.len())?;
            match text.len() {
                len @ ..32 => out.push(0xa0 | len as u8),
                len => write_len(len, [Some(0xd9), Some(0xda), Some(0xdb)], out),
            }
            out.extend_from_slice(text);
        }
        Value::Table(id) if depth < DEPTH_MAX => return write_table(run, *id, depth + 1, out),
        _ => out.push(0xc0),
    }
    Ok(())
}

fn write_number(number: f64, out: &mut Vec<u8>) {
    let number = number::settled(number);
    let whole = number as i64;
    if whole as f64 != number {
        let short = number as f32;
        if f64::from(short) == number {
            out.push(0xca);
            out.extend(short.to_be_bytes());
        } else {
            out.push(0xcb);
            out.extend(number.to_be_bytes());
        }
        return;
    }
    match whole {
        -32..=127 => out.push(whole as u8),
        128..=0xff => out.extend([0xcc, whole as u8]),
        -128..=-33 => out.extend([0xd0, whole as u8]),
        0x100..=0xffff => {
            out.push(0xcd);
            out.extend((whole as u16).to_be_bytes());
        }
        -0x8000..=-129 => {
            out.push(0xd1);
            out.extend((whole as i16).to_be_bytes());
        }
        0x1_0000..=0xffff_ffff => {
            out.push(0xce);
            out.extend((whole as u32).to_be_bytes());
        }
        -0x8000_0000..=-0x8001 => {
            out.push(0xd2);
            out.extend((whole as i32).to_be_bytes());
        }
        _ => {
            out.push(if whole < 0 { 0xd3 } else { 0xcf });
            out.extend(whole.to_be_bytes());
        }
    }
}

fn write_table(
    run: &mut Run<'_>,
    id: TableId,
    depth: usize,
    out: &mut Vec<u8>,
) -> Result<(), Failure> {
    let pairs = run.pairs_of(id)?;
    let is_list = pairs.len() == run.heap.table(id).len();
    match (pairs.len(), is_list) {
        (len @ ..16, true) => out.push(0x90 | len as u8),
        (len @ ..16, false) => out.push(0x80 | len as u8),
        (len, true) => write_len(len, [None, Some(0xdc), Some(0xdd)], out),
        (len, false) => write_len(len, [None, Some(0xde), Some(0xdf)], out),
    }
    for (key, value) in &pairs {
        if !is_list {
            write(run, key, depth, out)?;
        }
        write(run, value, depth, out)?;
    }
    Ok(())
}

/// Decodes all MessagePack values in a string. If `part` gives a limit and an offset, decodes at most that
/// many values from that offset, and returns the next offset (-1 at the end) before the values.
fn unpack(
    run: &mut Run<'_>,
    arguments: &Arguments<'_>,
    part: Option<(i64, i64)>,
) -> Result<Results, Failure> {
    let text = arguments.text(0)?;
    run.room_for(READING_LEVELS)?;
    let (limit, offset) = part.unwrap_or((0, 0));
    if limit < 0 || offset < 0 {
        let what = format!(
            "Invalid request to unpack with offset of {offset} and limit of {}.",
            text.len()
        );
        return Err(what.into());
    }
    let rest = text
        .get(offset as usize..)
        .filter(|rest| !rest.is_empty() || offset == 0);
    let Some(mut rest) = rest else {
        let what = format!(
            "Start offset {offset} greater than input length {}.",
            text.len()
        );
        return Err(what.into());
    };
    let mut values = Vec::new();
    while !rest.is_empty() && (limit == 0 || values.len() < limit as usize) {
        values.push(read(run, &mut rest, 0)?);
    }
    if part.is_some() {
        let next = match rest.is_empty() {
            true => -1.0,
            false => (text.len() - rest.len()) as f64,
        };
        values.insert(0, next.into());
    }
    Ok(Results::Many(values))
}

fn cut<'a>(rest: &mut &'a [u8], len: usize) -> Result<&'a [u8], Failure> {
    let (part, behind) = rest
        .split_at_checked(len)
        .ok_or("Missing bytes in input.")?;
    *rest = behind;
    Ok(part)
}

fn unsigned(rest: &mut &[u8], len: usize) -> Result<u64, Failure> {
    let bytes = cut(rest, len)?;
    Ok(bytes
        .iter()
        .fold(0, |number, byte| number << 8 | u64::from(*byte)))
}

fn signed(rest: &mut &[u8], len: usize) -> Result<Value, Failure> {
    let unused = 64 - 8 * len as u32;
    let number = unsigned(rest, len)? << unused;
    Ok(Value::Number((number.cast_signed() >> unused) as f64))
}

fn read(run: &mut Run<'_>, rest: &mut &[u8], depth: usize) -> Result<Value, Failure> {
    run.spend(10)?;
    if depth > READ_DEPTH_MAX {
        return Err("Bad data format in input.".into());
    }
    let mark = cut(rest, 1)?[0];
    let width = |first: u8| 1 << (mark - first);
    match mark {
        0x00..=0x7f => Ok(f64::from(mark).into()),
        0xe0..=0xff => Ok(f64::from(mark.cast_signed()).into()),
        0xc0 => Ok(Value::Nil),
        0xc2 | 0xc3 => Ok((mark == 0xc3).into()),
        0xca => Ok(f64::from(f32::from_bits(unsigned(rest, 4)? as u32)).into()),
        0xcb => Ok(f64::from_bits(unsigned(rest, 8)?).into()),
        0xcc..=0xcf => Ok((unsigned(rest, width(0xcc))? as f64).into()),
        0xd0..=0xd3 => signed(rest, width(0xd0)),
        0xa0..=0xbf => read_text(run, rest, usize::from(mark & 0x1f)),
        0xc4..=0xc6 => {
            let len = unsigned(rest, width(0xc4))?;
            read_text(run, rest, len as usize)
        }
        0xd9..=0xdb => {
            let len = unsigned(rest, width(0xd9))?;
            read_text(run, rest, len as usize)
        }
        0x90..=0x9f => read_list(run, rest, u64::from(mark & 0xf), depth),
        0xdc | 0xdd => {
            let len = unsigned(rest, 2 * width(0xdc))?;
            read_list(run, rest, len, depth)
        }
        0x80..=0x8f => read_map(run, rest, u64::from(mark & 0xf), depth),
        0xde | 0xdf => {
            let len = unsigned(rest, 2 * width(0xde))?;
            read_map(run, rest, len, depth)
        }
        _ => Err("Bad data format in input.".into()),
    }
}

fn read_text(run: &mut Run<'_>, rest: &mut &[u8], len: usize) -> Result<Value, Failure> {
    let text = cut(rest, len)?;
    run.take(len)?;
    Ok(Value::text(text))
}

fn read_list(
    run: &mut Run<'_>,
    rest: &mut &[u8],
    len: u64,
    depth: usize,
) -> Result<Value, Failure> {
    let id = run.heap.new_table();
    for index in 1..=len {
        let value = read(run, rest, depth + 1)?;
        run.heap.set(id, &(index as usize).into(), value);
    }
    Ok(Value::Table(id))
}

fn read_map(run: &mut Run<'_>, rest: &mut &[u8], len: u64, depth: usize) -> Result<Value, Failure> {
    let id = run.heap.new_table();
    for _ in 0..len {
        let key = read(run, rest, depth + 1)?;
        let value = read(run, rest, depth + 1)?;
        if !run.heap.set(id, &key, value) {
            return Err("table index is nil".into());
        }
    }
    Ok(Value::Table(id))
}
