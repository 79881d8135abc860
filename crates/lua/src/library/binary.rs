//! `struct`: packs values into C structures, and unpacks them.

use crate::library::{Arguments, Body, Failure, Results};
use crate::number;
use crate::run::Run;
use crate::value::Value;

pub(super) const FUNCTIONS: &[(&str, Body)] = &[("pack", pack), ("unpack", unpack), ("size", size)];

/// The largest size of an integer field, in bytes.
const INTEGER_BYTES_MAX: usize = 32;

/// The field that one letter of a format stands for.
#[derive(Clone, Copy)]
enum Field {
    Integer {
        len: usize,
        is_signed: bool,
    },
    Float,
    Double,
    /// A padding byte.
    Pad,
    /// A string of this length. For length 0, `struct.pack` writes the whole string, and `struct.unpack`
    /// takes the length from the number that it has just decoded.
    Characters(usize),
    /// A zero-terminated string.
    Text,
}

impl Field {
    /// Returns the field's size in bytes, or 0 if the format does not determine it.
    fn len(self) -> usize {
        match self {
            Field::Integer { len, .. } | Field::Characters(len) => len,
            Field::Float => 4,
            Field::Double => 8,
            Field::Pad => 1,
            Field::Text => 0,
        }
    }
}

/// The unparsed rest of a format, with its current endianness and alignment.
struct Format<'a> {
    rest: &'a [u8],
    is_big: bool,
    align: usize,
}

impl<'a> Format<'a> {
    fn new(rest: &'a [u8]) -> Self {
        Self {
            rest,
            is_big: false,
            align: 1,
        }
    }

    fn number(&mut self, default: usize) -> usize {
        let digits = self
            .rest
            .iter()
            .take_while(|byte| byte.is_ascii_digit())
            .count();
        let (number, rest) = self.rest.split_at(digits);
        self.rest = rest;
        match digits {
            0 => default,
            _ => number.iter().fold(0_usize, |number, digit| {
                number
                    .saturating_mul(10)
                    .saturating_add(usize::from(digit - b'0'))
            }),
        }
    }

    fn integer_len(&mut self, default: usize) -> Result<usize, Failure> {
        let len = self.number(default);
        if !(1..=INTEGER_BYTES_MAX).contains(&len) {
            let what = format!("integral size {len} is larger than limit of {INTEGER_BYTES_MAX}");
            return Err(what.into());
        }
        Ok(len)
    }

    /// Parses the next field of a `struct` format. Returns it, and the padding bytes that align it.
    fn next(
        &mut self,
        arguments: &Arguments<'_>,
        at: usize,
    ) -> Result<Option<(Field, usize)>, Failure> {
        loop {
            let Some((letter, rest)) = self.rest.split_first() else {
                return Ok(None);
            };
            self.rest = rest;
            let integer = |len, is_signed| Field::Integer { len, is_signed };
            let field = match letter {
                b' ' => continue,
                b'<' | b'>' | b'=' => {
                    self.is_big = *letter == b'>';
                    continue;
                }
                b'!' => {
                    self.align = self.number(8);
                    if !self.align.is_power_of_two() {
                        return Err("alignment is not a power of 2".into());
                    }
                    continue;
                }
                b'b' | b'B' => integer(1, *letter == b'b'),
                b'h' | b'H' => integer(2, *letter == b'h'),
                b'l' | b'L' => integer(8, *letter == b'l'),
                b'T' => integer(8, false),
                b'i' | b'I' => integer(self.integer_len(4)?, *letter == b'i'),
                b'f' => Field::Float,
                b'd' => Field::Double,
                b'x' => Field::Pad,
                b'c' => Field::Characters(self.number(1)),
                b's' => Field::Text,
                other => {
                    let option = char::from(*other);
                    let what = format!("invalid format option '{option}'");
                    return Err(arguments.wrong(0, &what));
                }
            };
            let align = match field {
                Field::Integer { len, .. } => len.min(self.align),
                Field::Float | Field::Double => field.len().min(self.align),
                _ => 1,
            };
            let left_out = if align.is_power_of_two() {
                at.wrapping_neg() & (align - 1)
            } else {
                0
            };
            return Ok(Some((field, left_out)));
        }
    }
}

fn pack(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let format = arguments.text(0)?;
    run.spend(10 * format.len())?;
    let mut format = Format::new(&format);
    let (mut out, mut index) = (Vec::new(), 1);
    while let Some((field, left_out)) = format.next(arguments, out.len())? {
        out.resize(out.len() + left_out, 0);
        let mut add = |bytes: &mut [u8]| {
            if format.is_big {
                bytes.reverse();
            }
            out.extend_from_slice(bytes);
        };
        match field {
            Field::Integer { len, .. } => {
                let number = arguments.number(index)?;
                let number = if number < 0.0 {
                    (number as i64).cast_unsigned()
                } else {
                    number as u64
                };
                // In a field wider than 64 bits, the extra high bytes are zero.
                let mut bytes = [0; INTEGER_BYTES_MAX];
                bytes[..8].copy_from_slice(&number.to_le_bytes());
                add(&mut bytes[..len]);
            }
            Field::Float => {
                let number = number::settled(arguments.number(index)?);
                add(&mut (number as f32).to_le_bytes());
            }
            Field::Double => {
                let number = number::settled(arguments.number(index)?);
                add(&mut number.to_le_bytes());
            }
            Field::Pad => {
                out.push(0);
                continue;
            }
            Field::Characters(len) => {
                let text = arguments.text(index)?;
                let len = if len == 0 { text.len() } else { len };
                let part = text
                    .get(..len)
                    .ok_or_else(|| arguments.wrong(index, "string too short"))?;
                run.take(part.len())?;
                out.extend_from_slice(part);
            }
            Field::Text => {
                let text = arguments.text(index)?;
                run.take(text.len())?;
                out.extend_from_slice(&text);
                out.push(0);
            }
        }
        index += 1;
        run.spend(40)?;
    }
    run.take(out.len())?;
    Ok(Value::Text(out.into()).into())
}

fn unpack(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let (format, text) = (arguments.text(0)?, arguments.text(1)?);
    run.spend(format.len())?;
    let at = arguments.integer_or(2, 1)? - 1;
    let mut at =
        usize::try_from(at).map_err(|_| arguments.wrong(2, "offset must be 1 or greater"))?;
    let mut format = Format::new(&format);
    let mut values: Vec<Value> = Vec::new();
    while let Some((field, left_out)) = format.next(arguments, at)? {
        at = at.saturating_add(left_out);
        let mut len = field.len();
        if let Field::Characters(0) = field {
            let before = values.pop().and_then(|value| match value {
                Value::Number(number) if number >= 0.0 => Some(number as usize),
                _ => None,
            });
            len = before.ok_or("format 'c0' needs a previous size")?;
        }
        let rest = text.get(at..).unwrap_or_default();
        let bytes = rest
            .get(..len)
            .ok_or_else(|| arguments.wrong(1, "data string too short"))?;
        at += len;
        let value = match field {
            Field::Pad => continue,
            Field::Integer { is_signed, .. } => {
                read_integer(bytes, is_signed, format.is_big).into()
            }
            Field::Float => {
                f64::from(f32::from_bits(read_bits(bytes, format.is_big) as u32)).into()
            }
            Field::Double => f64::from_bits(read_bits(bytes, format.is_big)).into(),
            Field::Characters(_) => Value::text(bytes),
            Field::Text => {
                let end = rest.iter().position(|byte| *byte == 0);
                let end = end.ok_or("unfinished string in data")?;
                run.take(end)?;
                at += end + 1;
                Value::text(&rest[..end])
            }
        };
        run.take(len + size_of::<Value>())?;
        values.push(value);
    }
    values.push((at + 1).into());
    Ok(Results::Many(values))
}

/// Decodes an integer field, keeping its lowest 64 bits.
fn read_bits(bytes: &[u8], is_big: bool) -> u64 {
    let join = |number: u64, byte: &u8| number << 8 | u64::from(*byte);
    match is_big {
        true => bytes.iter().fold(0, join),
        false => bytes.iter().rev().fold(0, join),
    }
}

fn read_integer(bytes: &[u8], is_signed: bool, is_big: bool) -> f64 {
    let bits = read_bits(bytes, is_big);
    if !is_signed {
        return bits as f64;
    }
    let unused = 64 - 8 * bytes.len().min(8) as u32;
    ((bits << unused).cast_signed() >> unused) as f64
}

fn size(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let format = arguments.text(0)?;
    run.spend(10 * format.len())?;
    let mut format = Format::new(&format);
    let mut at = 0_usize;
    while let Some((field, left_out)) = format.next(arguments, at)? {
        if matches!(field, Field::Text | Field::Characters(0)) {
            return Err(arguments.wrong(0, "variable-size format in calculating size"));
        }
        at = at.saturating_add(left_out + field.len());
    }
    Ok(at.into())
}
